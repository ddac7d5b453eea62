//! Spaces and indexes follow the catalog: what a finished change took away goes, and an instance that was away catches
//! up.
//!
//! A master does the work in Tarantool's own schema; a replica receives it. What is to be done is found by comparing,
//! never remembered: a master that dies in the middle, or whose disk is full, leaves it to the next attempt.

use crate::host::{Deadline, Due, failpoint, fiber, space};
use crate::local::box_cfg;
use crate::node::Node;
use crate::node::raft::disk;
use crate::node::schema_change;
use crate::router;
use crate::storage::{self, spaces, truncation};
use catalog::State;
use catalog::schema::TABLE_ID_FIRST;
use model::access::ADMIN;
use model::{Code, Error, Result, Table, TableId, TableState};
use std::cell::Cell;
use std::collections::HashMap;
use std::fmt::Display;

/// How soon work that failed is tried again.
const RETRY_MS: u64 = 200;
/// How long members that are behind may keep an index of a global table.
const MEMBERS_TIMEOUT_MS: u64 = 1_000;
/// Tables that are compared with their spaces in one turn of the loop.
pub(super) const SLICE_TABLES: usize = 100;

thread_local! {
    static DUE: Cell<Option<&'static Due>> = const { Cell::new(None) };
}

/// Starts the fiber that takes away what finished changes left over.
pub fn start(node: &'static Node) -> Result<()> {
    let due: &'static Due = Box::leak(Box::new(Due::new()?));
    DUE.set(Some(due));
    fiber::spawn("pico_schema", move || {
        while !fiber::is_cancelled() {
            due.wait();
            if let Err(error) = follow(node) {
                log::error!("schema: this instance's spaces are not yet what the catalog says: {error}");
                due.retry_after_ms(RETRY_MS);
            }
        }
    })
    .map(drop)
}

/// The catalog changed.
pub fn on_change() {
    DUE.get().inspect(|due| due.wake());
}

/// As the master, makes Tarantool's schema what the catalog says, if it is not known to be.
///
/// Errors: Tarantool's.
pub fn follow(node: &Node) -> Result<()> {
    let wanted = || {
        let term = node.master_term().filter(|_| !space::is_read_only());
        term.map(|term| (term, node.state().schema.finished_last()))
    };
    let conformed = &node.facts.conformed;
    if wanted().is_none_or(|wanted| wanted == conformed.get()) {
        return Ok(());
    }
    node.schema_work.run(Deadline::NEVER, || {
        let Some((term, last)) = wanted() else { return Ok(()) };
        if term != conformed.get().0 {
            create_services(node)?;
        }
        failpoint::reach("schema.conforming");
        conform(node)?;
        failpoint::reach("schema.conformed");
        conformed.set((term, last));
        Ok(())
    })?;
    router::install(&node.state(), &node.me.name, !space::is_read_only(), &node.pool)?;
    node.storage_changed.notify_all();
    Ok(())
}

/// The same after somebody has changed it by hand.
///
/// Errors: Tarantool's.
pub(super) fn mend(node: &Node) -> Result<()> {
    node.schema_work.run(Deadline::NEVER, || create_services(node).and_then(|()| conform(node)))
}

/// Makes our own users, functions and spaces where they are missing.
fn create_services(node: &Node) -> Result<()> {
    // The one of the configuration counts until ALTER USER has set another.
    let is_in_catalog = node.state().access.roles.get(&ADMIN).is_some_and(|admin| admin.verifier.is_some());
    let password = node.config.admin_password.as_deref().filter(|_| !is_in_catalog);
    box_cfg::create(&node.config, password, disk::SPACES)
}

/// Makes tables that should be here, drops spaces and indexes that the catalog does not know, and empties tables that
/// were truncated. On a writable instance.
fn conform(node: &Node) -> Result<()> {
    let state = &*node.state();
    let work = state.schema.work();
    let tables =
        || state.schema.tables.values().map(|table| &**table).filter(|table| table.state != TableState::Preparing);
    // First what is not needed any more: its name may be another's by now.
    let needed = tables().chain(work.iter().map(|work| &work.table));
    drop_others(node, state, &needed.map(|table| (table.id, table)).collect())?;
    let mut failures = Failures::default();
    failures.note("renamed tables", spaces::rename_spaces(tables()));
    let storage = storage::get()?;
    for (done, table) in (1..).zip(tables()) {
        let is_ahead = work.iter().any(|work| work.table.id == table.id) && spaces::has_index(table.id, 0)?;
        if spaces::is_lost(table.id, state.schema.truncated.get(&table.id).copied())? {
            storage.note_lost(table.id);
        } else if !is_ahead {
            let made = spaces::align(table).and_then(|()| spaces::make(table));
            failures.note(format_args!("table \"{}\"", table.name), made);
        }
        if done % SLICE_TABLES == 0 {
            fiber::sleep_zero();
        }
    }
    storage.truncations.due(state).into_iter().try_for_each(|(table, change)| {
        match state.schema.table_by_id(table).is_some_and(|table| table.is_global()) {
            // Each instance has emptied its own copy.
            true => truncation::set_mark(table, change),
            false => storage.truncations.empty(table, change),
        }
    })?;
    failures.first_transient.map_or(Ok(()), Err)
}

/// The failures of one pass over the tables. One table never keeps the others from following the catalog.
#[derive(Default)]
struct Failures {
    /// Makes the whole pass run again.
    first_transient: Option<Error>,
}

impl Failures {
    /// Trying again does not help when Tarantool refuses a name, or rows do not fit their definition. The inspector shows
    /// such a table in `status`, and later schema changes do not wait for it.
    fn note(&mut self, subject: impl Display, result: Result<()>) {
        let Err(error) = result else { return };
        if error.code.is_retryable() || matches!(error.code, Code::Storage | Code::Cancelled) {
            self.first_transient.get_or_insert(error);
        } else {
            log::error!("schema: Tarantool refuses the definition of {subject}: {error}");
        }
    }
}

/// Drops the spaces of tables, and their indexes, but for these.
fn drop_others(node: &Node, state: &State, needed: &HashMap<TableId, &Table>) -> Result<()> {
    for (table, index) in spaces::made_indexes(TABLE_ID_FIRST)? {
        match needed.get(&table) {
            None if spaces::is_of_table(table)? => {
                failpoint::reach("schema.dropping");
                spaces::drop_space(table)?;
            }
            Some(known) if index != 0 && known.indexes.iter().all(|i| i.id != index) => {
                // What was written before the end of a unique index was held to it, and members may not have come so
                // far.
                let deadline = Deadline::after_ms(MEMBERS_TIMEOUT_MS);
                if known.is_global()
                    && spaces::is_unique(table, index)?
                    && let Err(error) = await_members(node, state.index, deadline)
                {
                    log::warn!("schema: an index is dropped under a member that is behind: {error}");
                }
                spaces::drop_index(table, index)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Waits until the other members of the replicaset have applied an entry of the log. Nothing is written to a global
/// table between the announcement of a unique index and its end, so all instances find the same rows under it; but a
/// member gets the index by replication, whether or not it has heard of the announcement.
///
/// Errors: what keeps one that is online from it.
pub(super) fn await_members(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    let state = node.state();
    let replicaset = &state.topology.instance(&node.me.name)?.replicaset;
    let others = state.topology.members(replicaset).filter(|member| member.is_online() && member.name != node.me.name);
    others.map(|member| &member.name).try_for_each(|member| schema_change::ask(node, member, index, deadline))
}
