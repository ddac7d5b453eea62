//! Ties temporary schemas (`model::temporary`) to their sessions.
//!
//! The catalog treats such a schema like any other. Here other sessions are kept out of it, whatever their privileges,
//! and the objects that a transaction has left are dropped. `orphans` drops the schemas of sessions that have ended.

pub mod orphans;

use crate::bridge;
use crate::host::Deadline;
use crate::node::{self, schema_change};
use catalog::State;
use model::access::ADMIN;
use model::temporary;
use model::trigger::TriggerChange;
use model::{Alteration, Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, SchemaChange};
use postgres::session::ClientSession;

/// The time for one cleanup of a session's objects.
const CLEANUP_MS: u64 = 30_000;

pub fn cleanup_deadline() -> Deadline {
    Deadline::after_ms(CLEANUP_MS)
}

/// Checks that an object is permanent or belongs to the caller's session, which then remembers a write.
///
/// Errors: `Unsupported`.
#[inline]
pub fn check_use(client: Option<&ClientSession>, name: &str, rights: Rights) -> Result<()> {
    let Some(schema) = temporary::schema_of(name) else { return Ok(()) };
    let Some(client) = client.filter(|client| client.temporary.name() == schema) else {
        let error = Error::new(Code::Unsupported, format!("\"{name}\" is a temporary object of another session"));
        return Err(error.with_hint("only the connection that has created it can use it"));
    };
    if !rights.without(Rights::SELECT).is_empty() {
        client.temporary.note_written(name);
    }
    Ok(())
}

/// Like `check_use`, for all objects that a statement needs.
pub fn check_needs(client: Option<&ClientSession>, needs: &[RequiredRights]) -> Result<()> {
    needs.iter().try_for_each(|need| match &need.on {
        PrivilegeTarget::Table(name) => check_use(client, name, need.rights),
        PrivilegeTarget::Sequence(name) | PrivilegeTarget::Routine(name) => check_use(client, name, Rights::NONE),
        _ => Ok(()),
    })
}

/// Like `check_use`, for a schema change. A CASCADE may drop the views and triggers of other sessions, and an
/// administrator all their objects.
pub fn check_change(client: Option<&ClientSession>, change: &SchemaChange, is_admin: bool) -> Result<()> {
    change.parts().iter().try_for_each(|part| match part {
        SchemaChange::DropView { .. }
        | SchemaChange::AlterTable { alteration: Alteration::Trigger(TriggerChange::Drop { .. }), .. }
            if is_admin || change.parts().len() > 1 =>
        {
            Ok(())
        }
        SchemaChange::DropTable { .. } | SchemaChange::DropSequence { .. } | SchemaChange::DropRoutine { .. }
            if is_admin =>
        {
            Ok(())
        }
        _ => check_use(client, part.object_name(), Rights::NONE),
    })
}

/// Runs a schema change of a session, and records the temporary objects that it creates or drops, also if it fails.
/// Returns whether there are any, with its result. Yields.
pub fn track(client: Option<&ClientSession>, change: impl FnOnce() -> Result<()>) -> (bool, Result<()>) {
    let (Some(client), Ok(node)) = (client.filter(|client| client.temporary.is_in_use()), node::get()) else {
        return (false, change());
    };
    let objects = || node.state().temporary_objects(client.temporary.name());
    let (before, result, after) = (objects(), change(), objects());
    client.temporary.note_created(after.keys().filter(|object| !before.contains_key(object)).cloned());
    for (object, name) in before.iter().filter(|(object, _)| !after.contains_key(object)) {
        client.temporary.note_dropped(name, object);
    }
    (before != after, result)
}

/// Applies the changes that `plan` computes from the catalog. It runs on a worker thread, as it tries each of them.
fn change_as_admin(deadline: Deadline, plan: impl FnOnce(&State) -> Vec<SchemaChange> + Send + 'static) -> Result<()> {
    let node = node::get()?;
    // A table that is still being created or dropped would be missed.
    let is_settled = |state: &State| {
        let pending = state.schema.pending.as_ref();
        pending.is_none_or(|it| !it.change.parts().iter().any(|part| temporary::is_temporary(part.object_name())))
    };
    node.wait_for(deadline, "another schema change to end", |state| is_settled(state).then_some(()))?;
    let state = node.state();
    let changes = bridge::run(deadline, async move { Ok(plan(&state)) })?;
    if changes.is_empty() {
        return Ok(());
    }
    schema_change::propose_and_wait(SchemaChange::Batch { changes, based_on: Vec::new() }, ADMIN, deadline)
}

/// Drops and empties the objects that the session's transactions have left, if there are any. Yields.
///
/// Errors: those of a schema change. The work then stays due.
#[inline]
pub fn clean(client: &ClientSession, deadline: impl FnOnce() -> Deadline) -> Result<()> {
    let Some(due) = client.temporary.due_cleanup() else { return Ok(()) };
    let (schema, work) = (client.temporary.name().to_owned(), due.clone());
    change_as_admin(deadline(), move |state| {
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

fn drop_schema(schema: &str, deadline: Deadline) -> Result<()> {
    let schema = schema.to_owned();
    change_as_admin(deadline, move |state| match state.schema.namespaces.contains(&schema) {
        true => state.drops_of_temporary_schema(&schema),
        false => Vec::new(),
    })
}

/// Implements DISCARD TEMP. Yields.
///
/// Errors: those of a schema change.
pub fn discard(client: &ClientSession) -> Result<()> {
    let own = &client.temporary;
    // A session ends if it loses a schema that is in use.
    own.set_in_use(false);
    drop_schema(own.name(), cleanup_deadline()).inspect_err(|_| own.set_in_use(true))?;
    own.clear();
    Ok(())
}
