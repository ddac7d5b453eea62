//! Settles the constraints of a schema statement that has ended before it has validated them.
//!
//! A stopped statement undoes its change if it can. Otherwise a fiber of its instance validates the constraints, and so
//! does the online instance with the lowest Raft id after a crash. That fiber completes the change rather than undoing
//! it, because a client may rely on it by then, as after a retry with IF NOT EXISTS.

use super::schema;
use crate::host::session::{SessionOrigin, Settings};
use crate::host::{Deadline, Session, WorkSignal, fiber};
use crate::node::{self, Node, propose, schema_change};
use crate::router::coordinator::StatementScope;
use catalog::transactions::UnvalidatedChange;
use catalog::{SchemaChangeId, Shared, State};
use model::access::ADMIN;
use model::validation::Validation;
use model::{Code, Error, Result, SchemaChange};
use sql::cluster::Schema;
use sql::front::exec::validation::{drop_of_constraint, inverse};
use sql::syntax::parts::quoted_text;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// How long a stopped statement may take to undo its change.
const UNDO_MS: u64 = 5_000;
const DROP_MS: u64 = 30_000;
/// The pause after a failure doubles between these limits.
const RETRY_MIN_MS: u64 = 250;
const RETRY_MAX_MS: u64 = 600_000;

tx_local! {
    static SIGNAL: Cell<Option<&'static WorkSignal>> = const { Cell::new(None) };
    /// The changes whose statements have failed on this instance.
    static ABANDONED: RefCell<BTreeSet<SchemaChangeId>> = const { RefCell::new(BTreeSet::new()) };
}

pub fn start(node: &'static Node) -> Result<()> {
    let signal: &'static WorkSignal = Box::leak(Box::new(WorkSignal::new()?));
    SIGNAL.set(Some(signal));
    fiber::spawn("pico_validation", move || {
        // A converted constraint that rows violate stays in the catalog's records.
        let (mut checked, mut pause_ms) = (BTreeSet::new(), RETRY_MIN_MS);
        while !fiber::is_cancelled() {
            let mut due = due_changes(node, &node.state());
            checked.retain(|id| due.iter().any(|it| it.id == *id));
            due.retain(|it| !checked.contains(&it.id));
            for change in &due {
                match change.validations.iter().try_for_each(|it| validate_or_drop(node, change, it)) {
                    Ok(()) => _ = checked.insert(change.id),
                    Err(error) => log::warn!("schema change {} is not validated yet: {error}", change.id),
                }
            }
            if due.iter().all(|it| checked.contains(&it.id)) {
                pause_ms = RETRY_MIN_MS;
                signal.wait();
            } else {
                let is_new = |id| !checked.contains(&id) && due.iter().all(|failed| failed.id != id);
                let has_news = |state: &State| due_changes(node, state).iter().any(|it| is_new(it.id));
                _ = node.wait_for(Deadline::after_ms(pause_ms), "a retry", |state| has_news(state).then_some(()));
                pause_ms = RETRY_MAX_MS.min(2 * pause_ms);
            }
        }
    })
    .map(drop)
}

pub(super) fn on_catalog_change(state: &State) {
    let all = &state.transactions.unvalidated;
    ABANDONED.with_borrow_mut(|abandoned| abandoned.retain(|id| all.iter().any(|it| it.id == *id)));
    SIGNAL.get().filter(|_| !all.is_empty()).inspect(|signal| signal.wake());
}

/// Deals with what a failed statement has left. Returns whether it has undone the statement's change.
pub(super) fn undo_or_abandon(session: &Session, statement: &StatementScope) -> bool {
    let (Some(client), Ok(node)) = (session.client_session(), node::get()) else { return false };
    let state = node.state();
    let own = || state.transactions.unvalidated.iter().filter(|it| it.session == client.identity.pid);
    let committed = own().find(|it| it.statement == statement.transaction.id && !it.is_pending(&state));
    let is_undone = committed.filter(|_| !statement.is_open()).is_some_and(|it| {
        inverse(&it.change).is_some_and(|changes| {
            let (undo, state) = (SchemaChange::Batch { changes, based_on: Vec::new() }, state.in_database(it.database));
            statement.undo_change(client, &undo, it.by, &state, Deadline::after_ms(UNDO_MS)).is_ok()
        })
    });
    ABANDONED.with_borrow_mut(|abandoned| abandoned.extend(own().map(|it| it.id)));
    on_catalog_change(&node.state());
    is_undone
}

/// The changes that this instance must complete.
fn due_changes(node: &Node, state: &State) -> Vec<Shared<UnvalidatedChange>> {
    let online = state.topology.instances.values().filter(|it| it.is_online());
    let is_first = online.map(|it| it.raft_id).min() == Some(node.me.raft_id) && node.is_online(state);
    let is_due = |change: &&Shared<UnvalidatedChange>| match change.is_orphan(state) {
        _ if change.is_pending(state) => false,
        true => is_first,
        false => ABANDONED.with_borrow(|abandoned| abandoned.contains(&change.id)),
    };
    state.transactions.unvalidated.iter().filter(is_due).cloned().collect()
}

fn validate_or_drop(node: &'static Node, change: &UnvalidatedChange, validation: &Validation) -> Result<()> {
    // The query may begin only when every instance checks new rows.
    schema_change::await_definitions(node, Deadline::after_ms(DROP_MS))?;
    let state = node.state();
    let is_recorded = state.transactions.unvalidated.iter().any(|it| it.id == change.id);
    let Some(table) = change.table_awaiting(validation, &state).filter(|_| is_recorded) else { return Ok(()) };
    let settings = Settings { timeout: Some(super::STORED_TIMEOUT_MAX), ..Settings::default() };
    let session = Session::new(ADMIN, SessionOrigin::default()).with_database(change.database).with_settings(settings);
    let schema = schema::of_session(&session).ok_or_else(|| Error::new(Code::NotReady, "the schema is not known"))?;
    let (namespace, name) = schema.split_name(&table.name);
    let [namespace, name, constraint] = [namespace, name, &validation.constraint].map(quoted_text);
    match super::execute(&session, &format!("ALTER TABLE {namespace}.{name} VALIDATE CONSTRAINT {constraint}"), &[]) {
        Err(error) if matches!(error.code, Code::DuplicateKey | Code::ForeignKeyViolation) => {
            log::warn!("rows of {namespace}.{name} violate the constraint {constraint} of an interrupted statement");
            drop_if_new(&node.state(), change, validation)
        }
        result => result.map(drop),
    }
}

fn drop_if_new(state: &State, change: &UnvalidatedChange, validation: &Validation) -> Result<()> {
    let is_droppable = validation.is_new && state.transactions.unvalidated.iter().any(|it| it.id == change.id);
    let Some(table) = change.table_awaiting(validation, state).filter(|_| is_droppable) else { return Ok(()) };
    let dropped = drop_of_constraint(table, &validation.constraint);
    propose::in_database(change.database, || {
        schema_change::propose_and_wait(dropped, ADMIN, Deadline::after_ms(DROP_MS))
    })
}
