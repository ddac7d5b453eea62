//! Compares Tarantool's spaces, formats, indexes, users and grants with the catalog whenever either changes.
//! `picodata.status()` shows the differences, and a master repairs all of them except lost rows.

use super::reconciler::{self, TABLES_PER_YIELD};
use crate::access::logins;
use crate::host::{Deadline, WorkSignal, fiber, local_writes, space};
use crate::node::{self, Node, SchemaInspection};
use crate::router;
use crate::storage::{self, spaces};
use catalog::State;
use model::{Result, Table, TableState};
use std::cell::{Cell, OnceCell};
use std::ffi::c_int;
use tlua::ffi::lua_State;
use xxhash_rust::xxh3::Xxh3;

/// The delay that lets one inspection cover a burst of changes. It grows with the time that an inspection takes.
const GATHER_S: f64 = 0.1;
const GATHER_PER_TABLE_S: f64 = 0.000_2;
/// How often the delay is repeated while a migration goes on.
const GATHERINGS_MAX: usize = 10;
/// The first and the maximum pause before differences are checked again.
const RECHECK_FIRST_MS: u64 = 300;
const RECHECK_MAX_MS: u64 = 30_000;
/// How long the first report of differences waits for a master to create and replicate what a new release needs.
const FIRST_REPORT_DELAY_MS: u64 = 10_000;
/// Maximum number of reported differences: they are sent with every report.
const REPORTED_MAX: usize = 10;

tx_local! {
    static DUE: Cell<Option<&'static WorkSignal>> = const { Cell::new(None) };
    /// The catalog version for which an inspection was last requested.
    static REQUESTED_VERSION: Cell<u64> = const { Cell::new(0) };
    static FIRST_REPORT_AT: OnceCell<Deadline> = const { OnceCell::new() };
}

/// Starts the fiber that compares Tarantool's schema with the catalog and repairs differences.
pub fn start(node: &'static Node) -> Result<()> {
    let due: &'static WorkSignal = Box::leak(Box::new(WorkSignal::new()?));
    DUE.set(Some(due));
    fiber::spawn("pico_inspector", move || {
        let (mut last, mut pause_ms) = (None, RECHECK_FIRST_MS);
        while !fiber::is_cancelled() {
            due.wait();
            gather_changes(node);
            let outcome =
                inspect_once(node, &mut last).inspect_err(|error| log::warn!("schema: not repaired: {error}"));
            if outcome == Ok(true) {
                pause_ms = RECHECK_FIRST_MS;
            } else {
                due.retry_after_ms(pause_ms);
                pause_ms = (pause_ms * 2).min(RECHECK_MAX_MS);
            }
        }
    })
    .map(drop)
}

fn gather_changes(node: &Node) {
    for _ in 0..GATHERINGS_MAX {
        let state = node.state();
        fiber::sleep(GATHER_S + GATHER_PER_TABLE_S * state.table_count() as f64);
        if node.state().spaces_version() == state.spaces_version() {
            break;
        }
    }
}

/// Schedules a comparison of Tarantool's schema with the catalog, if the catalog's schema or logins have changed.
pub fn on_catalog_change(state: &State) {
    if REQUESTED_VERSION.replace(version(state)) != version(state) {
        wake();
    }
}

/// Called by Tarantool's triggers on its system spaces.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn schema_changed(_: *mut lua_State) -> c_int {
    local_writes::end();
    if let Ok(node) = node::get() {
        node.storage_changed.notify_all();
        node.raft.retry_deferred_writes();
        wake();
    }
    0
}

fn wake() {
    DUE.get().inspect(|due| due.wake());
}

fn version(state: &State) -> u64 {
    state.schema.version.max(state.access.logins_version)
}

/// Inspects, reports and repairs. Returns whether there is nothing to do until the next change.
fn inspect_once(node: &Node, last: &mut Option<SchemaInspection>) -> Result<bool> {
    let state = node.state();
    let mut findings = Findings::collect(node, &state)?;
    // The end of a draft's step changes no version, and so wakes nobody.
    if state.schema.pending.has_step() {
        return Ok(false);
    }
    if !state.schema.pending.is_empty() || version(&node.state()) != version(&state) {
        return Ok(true);
    }
    let can_repair = findings.differs.len() > findings.lost;
    if can_repair && !has_taken_role(node, &state) {
        *last = None;
        return Ok(false);
    }
    findings.differs.truncate(REPORTED_MAX);
    let found = SchemaInspection {
        version: version(&state),
        digest: findings.digest.digest(),
        differs: findings.differs,
        users_by_hand: logins::manually_created_users()?,
    };
    // A difference seen only once may be a change that is still being replicated.
    let is_certain = last.replace(found.clone()).as_ref() == Some(&found) || !can_repair;
    if !is_certain {
        return Ok(false);
    }
    let is_early = can_repair
        && node.status.inspection.borrow().is_none()
        && !FIRST_REPORT_AT.with(|at| at.get_or_init(|| Deadline::after_ms(FIRST_REPORT_DELAY_MS)).has_passed());
    if is_early || node.status.inspection.replace(Some(found.clone())).as_ref() != Some(&found) {
        found.differs.iter().for_each(|what| log::warn!("schema: {what}"));
    }
    if can_repair && node.master_term().is_some() && !space::is_read_only() {
        log::info!("schema: repairing differences from the catalog");
        reconciler::force_reconcile(node).and(logins::force_sync_users(node))?;
    }
    Ok(!can_repair)
}

/// Whether this instance is a writable master, or follows the current one. Until then it may lack what a master creates
/// at its start, such as the functions of a new release.
fn has_taken_role(node: &Node, state: &State) -> bool {
    let record = state.topology.instances.get(&node.me.name);
    let term = record.and_then(|it| state.topology.replicasets.get(&it.replicaset)).map(|it| it.master_term);
    match node.master_term() {
        Some(_) => !space::is_read_only(),
        None => node.status.follows.borrow().as_ref().is_some_and(|(of, peers)| Some(*of) == term && !peers.is_empty()),
    }
}

#[derive(Default)]
struct Findings {
    digest: Xxh3,
    differs: Vec<String>,
    /// The number of entries in `differs` that are tables whose space is missing.
    lost: usize,
}

impl Findings {
    fn collect(node: &Node, state: &State) -> Result<Self> {
        let mut findings = Self::default();
        let spaces = state.spaces();
        let tables = state.all_tables().filter(|table| table.state == TableState::Operable);
        for (done, table) in (1..).zip(tables) {
            if spaces::has_space_disappeared(table.id, state.schema.truncated.get(&table.id).copied())? {
                findings.lost += 1;
                findings.differs.push(format!("table {} has lost its space, with its rows", table.name));
                if storage::get()?.mark_space_missing(table.id) {
                    router::install(&node.state(), &node.me.name, !space::is_read_only(), &node.pool)?;
                }
            } else if spaces.get(&table.id).is_some_and(|space| space.indexes.len() > table.indexes.len()) {
                // A draft has added indexes. Digests of one version must be equal with and without them.
                findings.digest.update(&spaces::space_row(table));
                spaces::defined_index_rows(table).values().for_each(|row| findings.digest.update(row));
            } else {
                findings.add_table(table)?;
            }
            if done % TABLES_PER_YIELD == 0 {
                fiber::sleep_zero();
                // The findings would be discarded.
                if version(&node.state()) != version(state) {
                    break;
                }
            }
        }
        // A routine's body is compiled on first call and cached under this version.
        for routine in state.schema.routines.values() {
            findings.digest.update(routine.name.as_bytes());
            findings.digest.update(&routine.version.to_be_bytes());
        }
        let (present, differs) = logins::compare_users_with_catalog(state)?;
        findings.digest.update(present.as_bytes());
        findings.differs.extend(differs);
        Ok(findings)
    }

    fn add_table(&mut self, table: &Table) -> Result<()> {
        let name = &table.name;
        let Some(space) = spaces::find_space(table.id)? else {
            self.differs.push(format!("table {name} is missing"));
            return Ok(());
        };
        self.digest.update(&space);
        if space != spaces::space_row(table) {
            self.differs.push(format!("the space of {name} has another name or format"));
        }
        let mut defined = spaces::defined_index_rows(table);
        for (id, row) in spaces::index_rows(table.id)? {
            self.digest.update(&row);
            match defined.remove(&id) {
                Some(wanted) if wanted == row => {}
                Some(wanted) => self.differs.push(format!("index {} of {name} differs", spaces::name_of(&wanted)?)),
                None => self.differs.push(format!("index {} of {name} is not in the catalog", spaces::name_of(&row)?)),
            }
        }
        for wanted in defined.values() {
            self.differs.push(format!("index {} of {name} is missing", spaces::name_of(wanted)?));
        }
        Ok(())
    }
}
