//! Brings spaces and indexes in line with the catalog: drops those that a finished change removed, and lets an instance
//! catch up after downtime.
//!
//! A master changes Tarantool's schema, and replicas receive the changes by replication. The work is always derived by
//! comparison and never stored, so after a crash or a full disk the next attempt simply continues it.

use super::{claims, provisional_indexes, stale_spaces};
use crate::host::{Deadline, WorkSignal, failpoint, fiber, space};
use crate::local::box_cfg;
use crate::node::Node;
use crate::node::raft::disk;
use crate::node::schema_change;
use crate::router;
use crate::storage::{self, spaces, truncation};
use catalog::schema::TABLE_ID_FIRST;
use catalog::{SchemaChangeId, State};
use model::access::ADMIN;
use model::{Code, Error, Result, Table, TableId, TableState};
use std::cell::Cell;
use std::collections::{BTreeSet, HashMap};
use std::fmt::Display;

/// The pause before failed work is retried.
const RETRY_MS: u64 = 200;
/// How long lagging members may delay dropping an index of a global table.
const MEMBERS_TIMEOUT_MS: u64 = 1_000;
/// The number of tables compared with their spaces in one event loop iteration.
pub(super) const TABLES_PER_YIELD: usize = 100;

tx_local! {
    static DUE: Cell<Option<&'static WorkSignal>> = const { Cell::new(None) };
}

/// Starts the fiber that reconciles the schema after catalog changes.
pub fn start(node: &'static Node) -> Result<()> {
    let due: &'static WorkSignal = Box::leak(Box::new(WorkSignal::new()?));
    DUE.set(Some(due));
    fiber::spawn("pico_schema", move || {
        while !fiber::is_cancelled() {
            due.wait();
            if let Err(error) = provisional_indexes::drop_stale(node).and(reconcile(node)) {
                log::error!("schema: this instance's spaces do not match the catalog yet: {error}");
                due.retry_after_ms(RETRY_MS);
            }
        }
    })
    .map(drop)
}

/// Wakes the fiber after a catalog change.
pub fn on_catalog_change() {
    DUE.get().inspect(|due| due.wake());
}

/// On a master, brings Tarantool's schema in line with the catalog, unless it is known to match.
///
/// Errors: any Tarantool error.
pub fn reconcile(node: &Node) -> Result<()> {
    if due_version(node).is_none() {
        return Ok(());
    }
    let may_run = || due_version(node).is_none() || claims::spaces_to_skip(node).is_some();
    let pass = || claims::spaces_to_skip(node).map(|skipped| run_pass(node, &skipped)).transpose();
    while node.beside_builds(may_run, pass)?.is_none() && due_version(node).is_some() {}
    Ok(())
}

/// The master term and the `State::spaces_version` to reach; None if there is nothing to do.
fn due_version(node: &Node) -> Option<(u64, u64)> {
    let term = node.master_term().filter(|_| !space::is_read_only())?;
    Some((term, node.state().spaces_version())).filter(|wanted| *wanted != node.status.reconciled.get())
}

fn run_pass(node: &Node, skipped: &BTreeSet<TableId>) -> Result<()> {
    if let Some((term, last)) = due_version(node) {
        if term != node.status.reconciled.get().0 {
            create_services(node).and_then(|()| mark_all_stale(node))?;
        }
        failpoint::trigger("schema.conforming");
        apply_catalog(node, skipped)?;
        failpoint::trigger("schema.conformed");
        node.status.reconciled.set((term, last));
    }
    router::install(&node.state(), &node.me.name, !space::is_read_only(), &node.pool)?;
    node.storage_changed.notify_all();
    Ok(())
}

/// Waits for the running operations, in the build of a change. The commit of a draft may be among them, and need its
/// spaces changed.
pub(super) fn await_operations(node: &Node, change: SchemaChangeId) -> Result<()> {
    let is_due = || due_version(node).is_some();
    claims::suspended(node, change, || storage::get()?.await_operations(is_due, || reconcile(node)))
}

/// Reconciles unconditionally, after Tarantool's schema was changed by hand.
///
/// Errors: any Tarantool error.
pub(super) fn force_reconcile(node: &Node) -> Result<()> {
    node.schema_work.run(Deadline::NEVER, || {
        create_services(node)?;
        mark_all_stale(node)?;
        apply_catalog(node, &BTreeSet::new())
    })
}

fn mark_all_stale(node: &Node) -> Result<()> {
    let existing = spaces::existing_indexes(TABLE_ID_FIRST)?.into_iter().map(|(space, _)| space);
    stale_spaces::mark(existing.chain(node.state().all_tables().map(|table| table.id)));
    Ok(())
}

/// Creates picodata's own users, functions and spaces if they are missing.
fn create_services(node: &Node) -> Result<()> {
    // The configured password applies until ALTER USER sets another.
    let is_in_catalog = node.state().access.roles.get(&ADMIN).is_some_and(|admin| admin.verifier.is_some());
    let password = node.config.admin_password.as_deref().filter(|_| !is_in_catalog);
    box_cfg::create(password, disk::SPACES)
}

/// Creates missing tables, drops spaces and indexes that are not in the catalog, and empties truncated tables. The
/// instance must be writable.
fn apply_catalog(node: &Node, skipped: &BTreeSet<TableId>) -> Result<()> {
    let state = &*node.state();
    let work = state.pending_table_work();
    let storage = storage::get()?;
    // TRUNCATE also brings back a space that was lost.
    stale_spaces::mark(storage.truncations.pending(state).into_iter().map(|(table, _)| table));
    let stale = &stale_spaces::find(state) - skipped;
    let all = state.spaces_among(&stale);
    let tables = || all.values().copied().filter(|table| table.state != TableState::Preparing);
    // Drop first: a dropped object's name may now belong to another.
    let needed = tables().chain(work.iter().map(|work| &work.table));
    drop_others(node, state, &stale, &needed.map(|table| (table.id, table)).collect())?;
    let mut failures = Failures::default();
    failures.record("renamed tables", spaces::rename_spaces(tables()));
    for (done, table) in (1..).zip(tables()) {
        let is_ahead = work.iter().any(|work| work.table.id == table.id)
            && spaces::has_index(table.id, 0)?
            && !storage::table_locks::is_unsettled(table.id);
        if spaces::has_space_disappeared(table.id, state.schema.truncated.get(&table.id).copied())? {
            storage.mark_space_missing(table.id);
        } else if !is_ahead {
            let made = spaces::update_format(table).and_then(|()| spaces::create_or_update(table));
            failures.record(format_args!("table \"{}\"", table.name), made);
        }
        if done % TABLES_PER_YIELD == 0 {
            fiber::sleep_zero();
        }
    }
    storage.truncations.pending(state).into_iter().try_for_each(|(table, change)| {
        match state.table_by_id(table).is_some_and(|table| table.is_global()) {
            // A global table needs only the truncation mark, because each instance has already emptied its own copy.
            true => truncation::set_last_applied(table, change),
            false => storage.truncations.truncate(table, change),
        }
    })?;
    if !failures.has_any {
        stale_spaces::confirm(state, &stale);
    }
    failures.first_transient.map_or(Ok(()), Err)
}

/// The errors of one reconciliation pass. An error in one table does not stop the other tables from being reconciled.
#[derive(Default)]
struct Failures {
    /// The first transient error. If set, the whole pass is retried.
    first_transient: Option<Error>,
    has_any: bool,
}

impl Failures {
    /// Records a transient error for a retry, and only logs a permanent one, such as a name that Tarantool rejects or
    /// rows that do not fit their definition. The inspector shows such a table in `status`, and later schema changes do
    /// not wait for it.
    fn record(&mut self, subject: impl Display, result: Result<()>) {
        let Err(error) = result else { return };
        self.has_any = true;
        if error.code.is_retryable() || matches!(error.code, Code::Storage | Code::Cancelled) {
            self.first_transient.get_or_insert(error);
        } else {
            log::error!("schema: Tarantool refuses the definition of {subject}: {error}");
        }
    }
}

/// Drops the stale spaces, and their indexes, that are not in `needed`.
fn drop_others(node: &Node, state: &State, stale: &BTreeSet<TableId>, needed: &HashMap<TableId, &Table>) -> Result<()> {
    let mut existing = Vec::new();
    for table in stale {
        existing.extend(spaces::index_rows(*table)?.into_keys().map(|index| (*table, index)));
    }
    for (table, index) in existing {
        match needed.get(&table) {
            None if spaces::is_table_space(table)? => {
                failpoint::trigger("schema.dropping");
                spaces::drop_space(table)?;
            }
            Some(known) if index != 0 && known.indexes.iter().all(|i| i.id != index) => {
                // Writes logged before a unique index was dropped must be checked against it, and some members may not
                // have applied them yet.
                let deadline = Deadline::after_ms(MEMBERS_TIMEOUT_MS);
                if known.is_global()
                    && spaces::is_unique(table, index)?
                    && let Err(error) = await_replicas_applied(node, state.index, deadline)
                {
                    log::warn!("schema: an index is dropped while a member is lagging: {error}");
                }
                spaces::drop_index(table, index)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Waits until the other members of the replicaset have applied a Raft entry. A global table accepts no writes while a
/// unique index is being added, so all instances index the same rows. But a member receives the index by replication,
/// whether or not it has applied the entry that began the change.
///
/// Errors: any error of a member that is online.
pub(super) fn await_replicas_applied(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    let state = node.state();
    let replicaset = &state.topology.instance(&node.me.name)?.replicaset;
    let others = state.topology.members(replicaset).filter(|member| member.is_online() && member.name != node.me.name);
    others
        .map(|member| &member.name)
        .try_for_each(|member| schema_change::wait_applied_on(node, member, index, deadline))
}
