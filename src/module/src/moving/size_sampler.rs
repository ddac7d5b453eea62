//! Estimates the sizes of this replicaset's buckets and reports them through `picodata.peer.census`.
//!
//! The master counts and samples as described in `sharding::sizes`. Replicas copy its figures, and every member saves
//! them in a file, so that the next master can start from them. They are only hints, and are not written to any log.

use super::sweep::{self, BucketCursor};
use super::{relocation, stalls};
use crate::host::lua::internal;
use crate::host::{Call, Deadline, WorkSignal, clock, fiber, random};
use crate::local::{folder, memory, restart};
use crate::node::Node;
use crate::replication::history;
use crate::storage::{self, Storage};
use catalog::State;
use crud::Layout;
use governor::survey::SizeReport;
use model::{Code, Engine, Error, InstanceName, Result, TableId};
use sharding::BucketRange;
use sharding::sizes::{CellEstimates, CellGrid, CellMeasurement, StorageSize};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use wire::message::{decode, encode};

/// The RPC that returns an instance's bucket sizes as a `SizeReport`. It takes the revision of the sizes that the
/// caller already has.
pub const SIZE_REPORT_RPC: &str = "picodata.peer.census";

const FILE_NAME: &str = "picodata.sizes";
/// How often a replica fetches the bucket sizes from its master, and changed sizes are saved to a file.
const SAVE_INTERVAL_MS: u64 = 5_000;
/// Sizes below this total are not saved: measuring them again is fast.
const SAVED_BYTES_MIN: u64 = 1 << 20;
const REQUEST_TIMEOUT_MS: u64 = 500;
/// The memory overhead of a tuple, and of its entry in each index.
const TUPLE_BYTES: u64 = 16;
const ENTRY_BYTES: u64 = 20;
/// The time spent on size sampling between sleeps. Each sleep lasts a multiple of it, a smaller one when no other
/// estimate exists.
const SLICE_NS: u64 = 200_000;
const PAUSE_FACTOR: f64 = 50.0;
const URGENT_PAUSE_FACTOR: f64 = 5.0;
const TABLES_PER_CALL: usize = 200;

#[derive(Default)]
struct SizeEstimates {
    tally: CellEstimates,
    /// The versions of the bucket placement and the schema that the estimates are based on.
    versions: (u64, u64),
    /// The tables that have rows.
    tables: Rc<[Arc<Layout>]>,
    /// The memory used by those tables at the last count, and the time of that count. None if it included rows of
    /// buckets that are not served here.
    bytes: Option<u64>,
    counted_s: f64,
    /// The estimated and the measured total size of the bucket ranges sampled since the last report.
    corrected: (u64, u64),
    reported: (u64, Vec<CellMeasurement>),
    saved: Vec<CellMeasurement>,
}

struct SizeSampler {
    node: &'static Node,
    storage: &'static Storage,
    figures: RefCell<SizeEstimates>,
    worked_ns: Cell<u64>,
    due: WorkSignal,
}

tx_local! {
    static SAMPLER: Cell<Option<&'static SizeSampler>> = const { Cell::new(None) };
}

/// Starts the fiber that samples bucket sizes.
pub fn start(node: &'static Node) -> Result<()> {
    let (figures, worked_ns) = Default::default();
    let sampler = &*Box::leak(Box::new(SizeSampler {
        node,
        storage: storage::get()?,
        figures,
        worked_ns,
        due: WorkSignal::new()?,
    }));
    SAMPLER.set(Some(sampler));
    on_catalog_change(&node.state());
    let kept = std::fs::read(restart::data_folder()?.join(FILE_NAME)).unwrap_or_default();
    sampler.figures.borrow_mut().tally.import_measurements(&decode::<Vec<CellMeasurement>>(&kept).unwrap_or_default());
    fiber::spawn("pico_meter", move || {
        while !fiber::is_cancelled() {
            let until = Deadline::after_ms(SAVE_INTERVAL_MS);
            while !until.has_passed() && !fiber::is_cancelled() {
                if !sampler.measure_next().inspect_err(|error| log::debug!("sizes: {error}")).unwrap_or(false) {
                    sampler.due.wait_until(until);
                }
            }
            sampler.sync_and_save().unwrap_or_else(|error| log::debug!("sizes are not kept: {error}"));
        }
    })
    .map(drop)
}

/// Updates the owned buckets after a catalog change, and marks the sizes as uncertain if the schema changed.
pub(super) fn on_catalog_change(state: &State) {
    let Some(sampler) = SAMPLER.get() else { return };
    let Some(me) = state.topology.instances.get(&sampler.node.me.name) else { return };
    let mut figures = sampler.figures.borrow_mut();
    let (placement, schema) = std::mem::replace(&mut figures.versions, (state.placement.version, state.schema.version));
    if let Some(map) = state.placement.map(&me.tier).filter(|_| placement != state.placement.version) {
        figures.tally.set_owned(CellGrid::new(map.buckets()), map.owned_by(&me.replicaset).map(|range| range.buckets));
        figures.bytes = None;
    }
    if schema != state.schema.version {
        figures.tally.mark_all_stale();
    }
}

pub fn serve_bucket_sizes(call: &mut Call<'_>) -> Result<()> {
    let [known]: [u64; 1] = decode(call.args())?;
    let sampler = SAMPLER
        .get()
        .filter(|sampler| sampler.is_master())
        .ok_or_else(|| Error::new(Code::NoMaster, "this instance is not a master"))?;
    call.reply(&encode_compact(&sampler.report(known)?)?)
}

/// Requests a master's size report. Readings are omitted if their revision equals `known`.
pub fn request_report(node: &Node, master: &InstanceName, known: u64) -> Result<SizeReport> {
    decode(&node.request(master, SIZE_REPORT_RPC, &encode(&[known])?, Deadline::after_ms(REQUEST_TIMEOUT_MS))?)
}

/// Encodes without field names, which would make up most of the size.
fn encode_compact(value: &impl serde::Serialize) -> Result<Vec<u8>> {
    rmp_serde::to_vec(value).map_err(|error| Error::internal(format!("sizes cannot be encoded: {error}")))
}

/// The memory that a row of this table uses in addition to its fields.
pub(super) fn row_overhead(layout: &Layout) -> u64 {
    TUPLE_BYTES + ENTRY_BYTES * (1 + layout.table.built_indexes().count() as u64)
}

fn is_on_disk(layout: &Layout) -> bool {
    layout.table.engine == Engine::Vinyl
}

impl SizeSampler {
    fn is_master(&self) -> bool {
        self.storage.guard.borrow().is_master()
    }

    /// The tables that have rows here, and the bytes of those in memory.
    fn totals(&self) -> Result<(Rc<[Arc<Layout>]>, u64)> {
        let (mut tables, mut bytes) = (Vec::new(), 0);
        for (turn, some) in sweep::sharded_tables()?.chunks(TABLES_PER_CALL).enumerate() {
            if turn > 0 {
                fiber::sleep_zero();
            }
            let mut in_memory: Vec<TableId> = Vec::new();
            for layout in some {
                let Ok(rows @ 1..) = self.storage.row_count(layout.table.id) else { continue };
                tables.push(Arc::clone(layout));
                if !is_on_disk(layout) {
                    in_memory.push(layout.table.id);
                    bytes += rows * row_overhead(layout);
                }
            }
            if !in_memory.is_empty() {
                bytes += decode::<u64>(&internal::MEMORY.call_msgpack("tuple_bytes", &encode(&[in_memory])?)?)?;
            }
        }
        Ok((tables.into(), bytes))
    }

    fn report(&self, known: u64) -> Result<SizeReport> {
        let ((tables, row_bytes), state, used_bytes) = (self.totals()?, self.node.state(), memory::used_bytes()?);
        let figures = &mut *self.figures.borrow_mut();
        let passed_s = clock::now_s() - std::mem::replace(&mut figures.counted_s, clock::now_s());
        figures.tally.count_requests(
            &self.storage.guard.borrow_mut().take_request_counts(),
            (passed_s * 1e3).min(SAVE_INTERVAL_MS as f64) as u64,
        );
        let before = std::mem::replace(&mut figures.bytes, (!self.storage.has_unserved_rows()).then_some(row_bytes));
        if tables.is_empty() {
            figures.tally.clear();
        } else if figures.bytes.is_some() {
            figures.tally.adjust_to_total(before.unwrap_or(row_bytes), row_bytes);
        }
        figures.tables = tables;
        self.due.wake();
        let readings = figures.tally.measurements();
        if readings != figures.reported.1 {
            figures.reported = (random::number() as u64, readings);
        }
        let (estimated, found) = std::mem::take(&mut figures.corrected);
        Ok(SizeReport {
            version: state.version,
            revision: figures.reported.0,
            readings: if figures.reported.0 == known { Vec::new() } else { figures.reported.1.clone() },
            is_rough: estimated.abs_diff(found) * 20 > found,
            used_bytes,
            row_bytes,
            taken_bytes: memory::taken_bytes().ok(),
            sending: relocation::progress(),
            problem: stalls::first_reason(),
        })
    }

    /// Whether a vinyl dump is running, or an index build may start one. Tarantool 2.6 can crash when a dump ends
    /// during a read from disk.
    fn may_dump(&self) -> Result<bool> {
        Ok(!self.node.state().schema.pending.is_empty()
            || decode(&internal::MEMORY.call_msgpack("is_dumping", &[0x90])?)?)
    }

    /// Measures the size of the next cell, a range of adjacent buckets. Returns false when none is due, or measuring
    /// must wait.
    fn measure_next(&self) -> Result<bool> {
        let (tables, grid, (cell, is_unknown)) = {
            let SizeEstimates { tables, tally, .. } = &mut *self.figures.borrow_mut();
            let Some(due) = (self.is_master() && !tables.is_empty()).then(|| tally.next_cell_to_measure()).flatten()
            else {
                return Ok(false);
            };
            (Rc::clone(tables), tally.grid(), due)
        };
        let BucketRange { first, last } = grid.buckets_of(cell);
        let is_here = |bucket| self.storage.guard.borrow().is_readable(bucket);
        let (mut size, owned) = (StorageSize::default(), (first..=last).filter(|bucket| is_here(*bucket)).count());
        for layout in tables.iter() {
            let (mut sweep, mut has_more) = (BucketCursor::new(layout.table.id, BucketRange { first, last }), true);
            let bytes = if is_on_disk(layout) { &mut size.disk } else { &mut size.memory };
            while has_more {
                if is_on_disk(layout) && self.may_dump()? {
                    return Ok(false);
                }
                let began_ns = clock::precise_ns();
                has_more = sweep.next(layout, |tuple| {
                    *bytes += u64::from(is_here(crud::row::bucket_of_stored(tuple)?))
                        * (tuple.len() as u64 + row_overhead(layout));
                    Ok(())
                })?;
                self.throttle(began_ns, is_unknown || is_on_disk(layout));
            }
        }
        let SizeEstimates { tally, corrected, .. } = &mut *self.figures.borrow_mut();
        if let Some(estimated) = tally.set_measured(cell, owned as u32, size) {
            *corrected = (corrected.0 + estimated.total(), corrected.1 + size.total());
        }
        Ok(true)
    }

    fn throttle(&self, began_ns: u64, is_urgent: bool) {
        self.worked_ns.set(self.worked_ns.get() + clock::precise_ns() - began_ns);
        if self.worked_ns.get() >= SLICE_NS {
            // Cap the pause: a very long measurement mostly means that the OS was running other processes.
            fiber::sleep(
                self.worked_ns.take().min(5 * SLICE_NS) as f64 / 1e9
                    * if is_urgent { URGENT_PAUSE_FACTOR } else { PAUSE_FACTOR },
            );
        }
    }

    /// Copies the master's sizes if this is a replica, and saves the sizes to the file.
    fn sync_and_save(&self) -> Result<()> {
        let state = self.node.state();
        let master = &state.topology.replicaset(&state.topology.instance(&self.node.me.name)?.replicaset)?.master;
        if let Some(master) = master.as_ref().filter(|master| state.has_tiers() && **master != self.node.me.name) {
            let report = request_report(self.node, master, 0)?;
            // A replica that is out of memory can rejoin: the master's current rows may fit where its WAL, which
            // includes since-deleted rows, does not.
            let fits = report.used_bytes < governor::fill_limit(self.node.config.memtx_memory_bytes);
            if fits && !self.node.status.lacks_memory_until.get().has_passed() {
                history::force_rejoin(self.node, "its log needs more memory than its present rows".into())?;
            }
            let mut figures = self.figures.borrow_mut();
            figures.tally.import_measurements(&report.readings);
            figures.bytes = None;
        }
        let mut figures = self.figures.borrow_mut();
        let readings: Vec<CellMeasurement> =
            figures.tally.measurements().into_iter().map(|(cell, size, _)| (cell, size, None)).collect();
        if readings != figures.saved && readings.iter().map(|(_, size, _)| size.total()).sum::<u64>() >= SAVED_BYTES_MIN
        {
            let (path, bytes) = (restart::data_folder()?, encode_compact(&readings)?);
            // Save on a worker thread and do not wait: a busy disk must not block the tx thread, and lost sizes can be
            // measured again.
            crate::bridge::threads::handle()?.spawn_blocking(move || folder::save_small_file(&path, FILE_NAME, &bytes));
            figures.saved = readings;
        }
        Ok(())
    }
}
