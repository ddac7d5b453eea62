//! Drops the temporary objects that a session's transactions have left, and its whole schema on DISCARD. `orphans`
//! drops the schemas of sessions that have ended.

pub mod orphans;

use crate::bridge;
use crate::host::Deadline;
use crate::node::{self, propose, schema_change};
use catalog::State;
use model::access::ADMIN;
use model::temporary;
use model::{DatabaseId, Result, SchemaChange};
use postgres::session::ClientSession;

/// The time for one cleanup of a session's objects.
const CLEANUP_MS: u64 = 30_000;

pub fn cleanup_deadline() -> Deadline {
    Deadline::after_ms(CLEANUP_MS)
}

/// Runs a schema change of a session, and records the temporary objects that it creates or drops, also if it fails.
/// Returns whether there are any, with its result. Yields.
pub fn track(client: Option<&ClientSession>, change: impl FnOnce() -> Result<()>) -> (bool, Result<()>) {
    let (Some(client), Ok(node)) = (client.filter(|client| client.temporary.is_in_use()), node::get()) else {
        return (false, change());
    };
    let objects = || node.state().in_database(client.identity.database_id).temporary_objects(client.temporary.name());
    let (before, result, after) = (objects(), change(), objects());
    client.temporary.note_created(after.keys().filter(|object| !before.contains_key(object)).cloned());
    for (object, name) in before.iter().filter(|(object, _)| !after.contains_key(object)) {
        client.temporary.note_dropped(name, object);
    }
    (before != after, result)
}

/// Applies the changes that `plan` computes from the catalog. It runs on a worker thread, as it tries each of them.
fn change_as_admin(
    database: DatabaseId,
    deadline: Deadline,
    plan: impl FnOnce(&State) -> Vec<SchemaChange> + Send + 'static,
) -> Result<()> {
    let node = node::get()?;
    // A table that is still being created or dropped would be missed.
    let is_settled = |state: &State| {
        let mut parts = state.schema.pending.iter().flat_map(|pending| pending.change.parts());
        !parts.any(|part| temporary::is_temporary(part.object_name()))
    };
    node.wait_for(deadline, "another schema change to end", |state| is_settled(state).then_some(()))?;
    let state = node.state();
    let changes = bridge::run(deadline, async move { Ok(plan(&state.in_database(database))) })?;
    if changes.is_empty() {
        return Ok(());
    }
    let batch = SchemaChange::Batch { changes, based_on: Vec::new() };
    propose::in_database(database, || schema_change::propose_and_wait(batch, ADMIN, deadline))
}

/// Drops and empties the objects that the session's transactions have left, if there are any. Yields.
///
/// Errors: those of a schema change. The work then stays due.
#[inline]
pub fn clean(client: &ClientSession, deadline: impl FnOnce() -> Deadline) -> Result<()> {
    let Some(due) = client.temporary.due_cleanup() else { return Ok(()) };
    let (schema, work) = (client.temporary.name().to_owned(), due.clone());
    change_as_admin(client.identity.database_id, deadline(), move |state| {
        let mut changes = state.drops_of_temporary_objects(&schema, |object| work.drops.contains(object));
        for (object, table) in state.temporary_objects(&schema) {
            if matches!(&object, temporary::TemporaryObject::Table(id) if work.truncations.contains(id))
                && !work.drops.contains(&object)
            {
                changes.push(SchemaChange::Truncate { table });
            }
        }
        changes
    })?;
    client.temporary.finish_cleanup(&due);
    Ok(())
}

fn drop_schema(database: DatabaseId, schema: &str, deadline: Deadline) -> Result<()> {
    let schema = schema.to_owned();
    change_as_admin(database, deadline, move |state| match state.schema.namespaces.contains(&schema) {
        true => state.drops_of_temporary_schema(&schema),
        false => Vec::new(),
    })
}

/// Implements DISCARD TEMP. Yields.
///
/// Errors: those of a schema change.
pub fn discard(client: &ClientSession) -> Result<()> {
    let (own, draft, state) = (&client.temporary, *client.draft(), node::get()?.state());
    if draft.is_some_and(|id| state.transactions.draft_of(id).is_some()) {
        return Err(postgres::control::schema_change_in_transaction_error());
    }
    // A session ends if it loses a schema that is in use.
    own.set_in_use(false);
    drop_schema(client.identity.database_id, own.name(), cleanup_deadline()).inspect_err(|_| own.set_in_use(true))?;
    own.clear();
    Ok(())
}
