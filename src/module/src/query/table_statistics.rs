//! Keeps the planner's statistics of the tables that this instance's statements read.
//!
//! They are computed from rows that the masters draw at random, and are kept only in memory. So writes do not pay for
//! them, and they need no care after a failover, a restore or an upgrade. A statement that needs them checks first that
//! they are current:
//!
//! | the table | is sampled |
//! |---|---|
//! | has become large, has a new definition, or its size has changed by a quarter | before the statement is planned |
//! | was last sampled over a minute ago | in the background |
//! | had far more rows than a plan expected | at once, unless that was just done |

use super::{estimates, schema};
use crate::host::{Call, Deadline, fiber};
use crate::storage::sample::{self, SAMPLE_RPC, Sample};
use crate::{bridge, node};
use catalog::State;
use crud::Layout;
use light::statistics::{LARGE_TABLE_ROWS, TableStatistics, are_similar_row_counts};
use model::{Engine, InstanceName, Result, Table, TableId};
use sql::cluster::Schema;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};
use std::time::{Duration, Instant};
use wire::message::{decode, encode};

pub const ANALYZE_RPC: &str = "picodata.peer.analyze";

/// The age at which statistics are stale, and that at which a sample is repeated if it has failed or misled a plan.
const AGE_MAX: Duration = Duration::from_secs(60);
const AGE_MIN: Duration = Duration::from_secs(5);
/// The time that a statement waits for a sample, and that which ANALYZE and background work wait.
const WAIT_MAX: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of masters that are asked for one sample.
const MASTERS_MAX: usize = 8;
/// The memory of all statistics. Those that were sampled longest ago are dropped first.
const BYTES_MAX: usize = 256 << 20;

struct Entry {
    /// The version of the table's definition.
    version: u64,
    /// None until a sample has arrived.
    statistics: Option<Arc<TableStatistics>>,
    /// The start of the last sampling, the estimated size of the table then, and whether all masters responded.
    sampled_at: Instant,
    estimated_rows: u64,
    is_complete: bool,
}

static ENTRIES: RwLock<BTreeMap<TableId, Entry>> = RwLock::new(BTreeMap::new());

tx_local! {
    /// The version of the schema in which all entries had a table.
    static SCHEMA_VERSION: Cell<u64> = const { Cell::new(0) };
}

fn entries_mut() -> RwLockWriteGuard<'static, BTreeMap<TableId, Entry>> {
    ENTRIES.write().unwrap_or_else(PoisonError::into_inner)
}

fn with_entry<T>(table: &Table, read: impl FnOnce(Option<&Entry>) -> T) -> T {
    let entries = ENTRIES.read().unwrap_or_else(PoisonError::into_inner);
    read(entries.get(&table.id).filter(|entry| entry.version == table.version))
}

/// Returns the statistics of a table, on any thread.
pub fn get(table: &Table) -> Option<Arc<TableStatistics>> {
    with_entry(table, |entry| entry?.statistics.clone())
}

/// Forgets the tables that were dropped.
pub fn on_catalog_change(state: &State) {
    if SCHEMA_VERSION.replace(state.schema.version) != state.schema.version {
        entries_mut().retain(|id, _| state.table_by_id(*id).is_some());
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    Current,
    Old,
    Outdated,
}

/// Judges the statistics of a table that has about this many rows. Runs on any thread.
pub fn freshness(table: &Table, estimated_rows: u64) -> Freshness {
    with_entry(table, |entry| match entry {
        None if estimated_rows < LARGE_TABLE_ROWS || table.engine != Engine::Memtx => Freshness::Current,
        Some(entry) if are_similar_row_counts(entry.estimated_rows, estimated_rows) => {
            let age_max = if entry.is_complete { AGE_MAX } else { AGE_MIN };
            if entry.sampled_at.elapsed() < age_max { Freshness::Current } else { Freshness::Old }
        }
        _ => Freshness::Outdated,
    })
}

/// Samples a table if that is due. Yields only then.
pub fn refresh(table: &Arc<Table>, deadline: Deadline) {
    let estimated_rows = estimates::row_count(table, deadline);
    match freshness(table, estimated_rows) {
        Freshness::Current => {}
        Freshness::Old => {
            let table = Arc::clone(table);
            begin_sampling(&table, estimated_rows);
            if let Err(error) = fiber::spawn("pico_sample", move || try_to_sample(&table, TIMEOUT)) {
                log::debug!("sql: a table cannot be sampled in the background: {error}");
            }
        }
        Freshness::Outdated => sample_for_statement(table, deadline),
    }
}

/// Samples a table of a plan that has turned out far larger than estimated. Yields.
pub fn correct(table: &Arc<Table>, deadline: Deadline) {
    if with_entry(table, |entry| entry.is_none_or(|entry| entry.sampled_at.elapsed() >= AGE_MIN)) {
        sample_for_statement(table, deadline);
    }
}

fn sample_for_statement(table: &Arc<Table>, deadline: Deadline) {
    begin_sampling(table, estimates::row_count(table, deadline));
    // Leave most of the time to the statement itself.
    try_to_sample(table, Duration::from_secs_f64(deadline.left_s().clamp(0.0, 4.0 * WAIT_MAX.as_secs_f64()) / 4.0));
}

/// Records that a table is being sampled, so that other statements go on with the statistics that it has.
fn begin_sampling(table: &Table, estimated_rows: u64) {
    let (statistics, sampled_at) = (get(table), Instant::now());
    entries_mut()
        .insert(table.id, Entry { version: table.version, statistics, sampled_at, estimated_rows, is_complete: false });
}

/// A failure is only logged: statements are planned without the new statistics.
fn try_to_sample(table: &Arc<Table>, timeout: Duration) {
    match sample(table, timeout) {
        Ok(Some((new, is_complete))) => {
            // Keep similar statistics, and with them the plans.
            let kept = get(table).filter(|old| old.is_similar_to(&new));
            store(table, kept.unwrap_or_else(|| Arc::new(new)), is_complete);
        }
        Ok(None) => {}
        Err(error) => log::debug!("sql: table \"{}\" cannot be sampled: {error}", table.name),
    }
}

fn store(table: &Table, statistics: Arc<TableStatistics>, is_complete: bool) {
    let mut entries = entries_mut();
    if let Some(entry) = entries.get_mut(&table.id).filter(|entry| entry.version == table.version) {
        (entry.statistics, entry.is_complete) = (Some(statistics), is_complete);
    }
    let size = |entry: &Entry| entry.statistics.as_ref().map_or(0, |statistics| statistics.size_bytes);
    let mut bytes: usize = entries.values().map(size).sum();
    while bytes > BYTES_MAX
        && let Some(oldest) = entries.iter().min_by_key(|(_, entry)| entry.sampled_at).map(|(id, _)| *id)
    {
        bytes -= entries.remove(&oldest).as_ref().map_or(0, size);
    }
}

/// Computes new statistics, and says whether all masters that were asked responded. Returns None if none did.
fn sample(table: &Arc<Table>, timeout: Duration) -> Result<Option<(TableStatistics, bool)>> {
    let (node, Some(schema)) = (node::get()?, schema::current()) else { return Ok(None) };
    let (topology, owners) = (&schema.state.topology, schema.owners(table));
    let replicasets: BTreeSet<_> = owners.iter().map(|range| &range.replicaset).collect();
    let masters = replicasets.iter().filter_map(|name| topology.replicasets.get(*name)?.master.clone());
    let online = masters.filter(|name| topology.instances.get(name).is_some_and(|instance| instance.is_online()));
    let asked: Vec<InstanceName> = match table.is_global() {
        true => vec![schema.me.clone()],
        false => online.step_by(replicasets.len().div_ceil(MASTERS_MAX).max(1)).collect(),
    };
    let (asked_count, wanted) = (asked.len(), 2 * sample::ROWS_MAX / asked.len().max(1));
    let responses = node.request_each(asked, SAMPLE_RPC, &encode(&(table.id, table.version, wanted))?, timeout)?;
    let responses: Vec<Vec<u8>> = responses.into_iter().filter_map(|(_, response)| response.ok()).collect();
    if responses.is_empty() {
        return Ok(None);
    }
    let (table, is_complete) = (Arc::clone(table), responses.len() == asked_count);
    let owner_count = if table.is_global() { 1 } else { replicasets.len() };
    let statistics = bridge::run(Deadline::after(timeout), async move { summarize(table, &responses, owner_count) })?;
    Ok(Some((statistics, is_complete)))
}

/// Merges the samples of some of a table's owners. Runs on a worker thread.
fn summarize(table: Arc<Table>, responses: &[Vec<u8>], owner_count: usize) -> Result<TableStatistics> {
    let samples = responses.iter().map(|response| Sample::decode(response)).collect::<Result<Vec<_>>>()?;
    let sampled_rows: u64 = samples.iter().map(|sample| sample.row_count).sum();
    // Every row must have the same chance, whichever replicaset has it.
    let chances = samples.iter().filter(|it| it.row_count > 0).map(|it| it.tuples.len() as f64 / it.row_count as f64);
    let chance = chances.fold(1.0, f64::min);
    let kept = |sample: Sample| sample.tuples.into_iter().take((chance * sample.row_count as f64).ceil() as usize);
    let tuples: Vec<Vec<u8>> = samples.into_iter().flat_map(kept).collect();
    let rows = sampled_rows.saturating_mul(owner_count as u64) / responses.len() as u64;
    TableStatistics::from_sample(&Layout::new(table), rows, &tuples)
}

/// Implements ANALYZE: makes every instance that is online sample these tables now. One that cannot, such as one of an
/// older build, is skipped, unless it is this one.
pub fn analyze_everywhere(tables: &[TableId], deadline: Deadline) -> Result<()> {
    let node = node::get()?;
    analyze_here(tables)?;
    let state = node.state();
    let others = state.topology.instances.values().filter(|it| it.is_online() && it.name != node.me.name);
    let timeout = Duration::from_secs_f64(deadline.left_s().clamp(0.0, 4.0 * TIMEOUT.as_secs_f64()) / 2.0);
    node.request_each(others.map(|it| it.name.clone()).collect(), ANALYZE_RPC, &encode(&(tables,))?, timeout).map(drop)
}

/// `picodata.peer.analyze([table id, ...])`
pub fn serve_analyze(call: &mut Call<'_>) -> Result<()> {
    let (tables,): (Vec<TableId>,) = decode(call.args())?;
    analyze_here(&tables)
}

fn analyze_here(tables: &[TableId]) -> Result<()> {
    let Some(schema) = schema::current() else { return Ok(()) };
    for table in tables.iter().filter_map(|id| schema.table_by_id(*id)).filter(|table| table.engine == Engine::Memtx) {
        begin_sampling(&table, estimates::row_count(&table, Deadline::after(TIMEOUT)));
        if let Some((statistics, is_complete)) = sample(&table, TIMEOUT)? {
            store(&table, Arc::new(statistics), is_complete);
        }
    }
    Ok(())
}
