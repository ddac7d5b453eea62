//! Admits writes to memtx, and keeps the reservations of the commits that are not applied yet.
//!
//! Each write is charged to a `Forecast`, which starts from Tarantool's statistics and all reservations. Those are
//! available only through Lua, so the forecast is kept for a short time. It does not see deletions, and so a write is
//! refused only by a new one.

use super::headroom;
use crate::host::lua::internal;
use crate::host::{Space, clock, version};
use boot::memtx::{Allocator, ClassStats, Demand, Forecast, MemtxStats, Priority, SpaceStats};
use foldhash::HashMap;
use model::{Code, Error, Result, TableId, TransactionId, sqlstate};
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};

/// How long a forecast is used. Replication, Raft and `box.space` write without it.
const FORECAST_S: f64 = 0.25;
/// How long memory counts as full after a write was refused, unless it would fit earlier.
const FULL_S: f64 = 60.0;
/// Memory counts as short when rows may take less than this.
const SHORT_BYTES: i64 = 48 << 20;
/// The allocations of one call of `collect_garbage`. Each frees up to 100 tuples.
const COLLECTION_STEPS: usize = 200;
/// Tarantool's space `_schema`, which is never empty.
const SCHEMA_SPACE: Space = Space(272);

tx_local! {
    static ALLOCATOR: Cell<Allocator> =
        Cell::new(if version::groups_size_classes() { Allocator::Grouped } else { Allocator::Separate });
    /// The forecast, and the time at which it expires.
    static FORECAST: RefCell<Option<(Forecast, f64)>> = const { RefCell::new(None) };
    /// The spaces that were written during the forecast; None for those that are not on memtx.
    static SPACES: RefCell<HashMap<TableId, Option<SpaceStats>>> = RefCell::default();
    static RESERVATIONS: RefCell<HashMap<TransactionId, Demand>> = RefCell::default();
    /// The size that all indexes will have after the running build; 0 without one.
    static INDEX_BYTES_PLANNED: Cell<i64> = const { Cell::new(0) };
    /// The sum of all reservations for indexes.
    static INDEX_BYTES_RESERVED: Cell<i64> = const { Cell::new(0) };
    /// The last refused write, and the time of the refusal.
    static REFUSED: RefCell<Option<(Demand, f64)>> = const { RefCell::new(None) };
}

fn fetch<T: DeserializeOwned>(function: &str, args: &[u8]) -> Result<T> {
    let answer = internal::MEMORY.call_msgpack(function, args)?;
    rmp_serde::from_slice(&answer).map_err(|e| Error::internal(format!("cannot decode memory statistics: {e}")))
}

pub fn stats() -> Result<MemtxStats> {
    fetch("usage", &[0x90])
}

/// The bytes of `memtx_memory` that tuples and indexes use.
pub fn used_bytes() -> Result<u64> {
    stats().map(|memory| memory.used as u64)
}

/// Like `used_bytes`, with the free space of their slabs and blocks.
pub fn taken_bytes() -> Result<u64> {
    stats().map(|memory| memory.taken() as u64)
}

/// The bytes of `memtx_memory` that new rows may take.
pub fn free_bytes() -> Result<usize> {
    new_forecast().map(|forecast| usize::try_from(forecast.bytes_left(Priority::Growth)).unwrap_or(0))
}

/// Returns recent statistics of a space; None unless it is on memtx.
pub fn space_stats(space: TableId) -> Result<Option<SpaceStats>> {
    if let Some(known) = SPACES.with_borrow(|spaces| spaces.get(&space).copied()) {
        return Ok(known);
    }
    let found = fetch::<Vec<SpaceStats>>("space", &wire::message::encode(&[space])?)?.pop();
    // A space that does not exist yet must not be taken for one on vinyl.
    if found.is_some() || Space(space).len(0).is_ok() {
        SPACES.with_borrow_mut(|spaces| spaces.insert(space, found));
    }
    Ok(found)
}

/// The size class of a tuple of a space.
pub fn class_of(space: &SpaceStats, bytes: usize) -> i64 {
    ALLOCATOR.get().class_of(bytes, space.offsets)
}

/// Returns what new tuples of these sizes add to a space.
pub fn demand_of(space: TableId, sizes: impl IntoIterator<Item = usize>) -> Result<Demand> {
    let mut demand = Demand::default();
    if let Some(mut space) = space_stats(space)? {
        sizes.into_iter().for_each(|bytes| demand.add(class_of(&space, bytes), space.add_row()));
    }
    Ok(demand)
}

/// Discards the cached statistics.
pub fn refresh() {
    FORECAST.set(None);
    SPACES.with_borrow_mut(|spaces| spaces.clear());
}

fn new_forecast() -> Result<Forecast> {
    let (mut stats, classes) = (stats()?, fetch::<Vec<ClassStats>>("classes", &[0x90])?);
    stats.indexes = stats.indexes.max(INDEX_BYTES_PLANNED.get());
    let mut forecast = Forecast::new(ALLOCATOR.get(), stats.quota - headroom::added_bytes(), stats, &classes);
    RESERVATIONS.with_borrow(|all| all.values().for_each(|demand| _ = forecast.charge_all(demand, Priority::Growth)));
    Ok(forecast)
}

fn with_forecast(check: impl FnOnce(&mut Forecast) -> bool) -> Result<bool> {
    let now_s = clock::now_s();
    if FORECAST.with_borrow(|cached| cached.as_ref().is_none_or(|(_, until_s)| *until_s < now_s)) {
        refresh();
        FORECAST.set(Some((new_forecast()?, now_s + FORECAST_S)));
    }
    Ok(FORECAST.with_borrow_mut(|cached| cached.as_mut().is_some_and(|(forecast, _)| check(forecast))))
}

/// Charges a write to the forecast if it fits. After false, the next call sees new statistics.
pub fn try_charge(demand: &Demand, priority: Priority) -> Result<bool> {
    let fits = with_forecast(|forecast| forecast.charge_all(demand, priority))?;
    if !fits {
        refresh();
    }
    Ok(fits)
}

/// Admits a write that is made without a yield. Errors: `Storage` when it does not fit.
pub fn charge(demand: &Demand, priority: Priority) -> Result<()> {
    if try_charge(demand, priority)? {
        return Ok(());
    }
    collect_garbage()?;
    if try_charge(demand, priority)? {
        return Ok(());
    }
    REFUSED.set(Some((demand.clone(), clock::now_s())));
    let error = Error::new(Code::Storage, "memtx_memory is full, except for the reserve for the Raft log");
    Err(error.with_sqlstate(sqlstate::OUT_OF_MEMORY).with_hint(match priority {
        Priority::Record | Priority::Deletion => {
            "change fewer rows in one transaction, or start this instance with more memtx_memory"
        }
        _ => "delete rows, add instances, or start this instance with more memtx_memory",
    }))
}

/// Like `charge`, for one new row. A row on vinyl always fits.
pub fn charge_row(space: TableId, bytes: usize, priority: Priority) -> Result<()> {
    let add_row = |stats: &mut SpaceStats| (class_of(stats, bytes), stats.add_row());
    let add_to_cached = || SPACES.with_borrow_mut(|spaces| spaces.get_mut(&space)?.as_mut().map(add_row));
    let added = match add_to_cached() {
        None => space_stats(space)?.and_then(|_| add_to_cached()),
        added => added,
    };
    let Some((class, index_bytes)) = added else { return Ok(()) };
    if with_forecast(|forecast| forecast.charge([(class, 1)], index_bytes, priority))? {
        return Ok(());
    }
    refresh();
    charge(&demand_of(space, [bytes])?, priority)
}

/// Frees some of the tuples that were deleted during a checkpoint, and returns whether there were any. Tarantool does
/// that only while it allocates other tuples, which an instance that refuses all rows would never do.
pub fn collect_garbage() -> Result<bool> {
    let Ok(Some(tuple)) = SCHEMA_SPACE.random(0, 0) else { return Ok(false) };
    let allocate = |count| (0..count).for_each(|_| tuple.allocate_copy());
    allocate(1);
    let before = stats()?.used;
    allocate(1);
    let has_garbage = stats()?.used < before;
    allocate(if has_garbage { COLLECTION_STEPS } else { 0 });
    Ok(has_garbage)
}

/// Keeps other writes from taking the memory of a commit until `release`. The caller has charged it, or refreshes.
pub fn reserve(id: TransactionId, demand: Demand) {
    RESERVATIONS.with_borrow_mut(|all| all.insert(id, demand));
}

/// Takes rows that are now in their table out of a reservation.
pub fn release_part(id: TransactionId, written: &Demand) {
    RESERVATIONS.with_borrow_mut(|all| all.get_mut(&id).into_iter().for_each(|demand| demand.subtract(written)));
}

pub fn release(id: TransactionId) {
    RESERVATIONS.with_borrow_mut(|all| all.remove(&id));
}

/// Keeps other writes from taking the memory of indexes that are being built, until dropped.
pub struct IndexReservation {
    index_bytes: i64,
}

impl IndexReservation {
    /// Errors: `Storage` when the indexes do not fit.
    pub fn new(index_bytes: i64) -> Result<Self> {
        charge(&Demand { index_bytes, ..Demand::default() }, Priority::Growth)?;
        INDEX_BYTES_PLANNED.set(stats()?.indexes.max(INDEX_BYTES_PLANNED.get()) + index_bytes);
        INDEX_BYTES_RESERVED.set(INDEX_BYTES_RESERVED.get() + index_bytes);
        Ok(Self { index_bytes })
    }
}

impl Drop for IndexReservation {
    fn drop(&mut self) {
        let of_others = INDEX_BYTES_RESERVED.get() - self.index_bytes;
        let planned_max = if of_others > 0 { stats().map_or(i64::MAX, |now| now.indexes + of_others) } else { 0 };
        INDEX_BYTES_RESERVED.set(of_others);
        INDEX_BYTES_PLANNED.set(INDEX_BYTES_PLANNED.get().min(planned_max));
    }
}

/// Whether a few large slabs would fill the memory.
pub fn is_short() -> bool {
    with_forecast(|forecast| forecast.bytes_left(Priority::Growth) < SHORT_BYTES).unwrap_or(true)
}

/// Whether a write was refused recently, and would be refused again. One that is simply too large does not count.
pub fn is_full() -> bool {
    let refused = REFUSED.take().filter(|(demand, at_s)| {
        clock::now_s() - at_s < FULL_S
            && is_short()
            && new_forecast().is_ok_and(|mut it| !it.charge_all(demand, Priority::Growth))
    });
    let is_full = refused.is_some();
    REFUSED.set(refused);
    is_full
}

/// Whether a write has failed for lack of memtx memory, here or in Tarantool.
pub fn is_out_of_memory(error: &Error) -> bool {
    error.code == Code::Storage && error.sqlstate() == sqlstate::OUT_OF_MEMORY
}
