//! The columnar copy: a cache of decoded columns, in DataFusion's format, for tables that are often scanned in full.
//!
//! A copy is created at the second full scan of a table that has more rows than a slice. Scans fill it with the columns
//! that they decode, and later scans use those without reading any row (`crud::chunks`). A write invalidates its chunk
//! of a few thousand rows. A copy that is written much more often than it is read is dropped, so that write-heavy
//! tables do not pay for it. When memory is short, copies that have not been read for long are dropped too.

use super::watching;
use crate::bridge;
use crate::host::{Space, inbox};
use catalog::{Setting, State};
use crud::Layout;
use crud::chunks::{CachedChunk, ChunkCache, ChunkContent, ChunkPosition};
use crud::read_view::{CachedScan, ReadViewScan};
use crud::scan::IndexCursor;
use crud::slice::SLICE_ROWS_MAX;
use model::{Result, TableId};
use sharding::BucketRange;
use sql::cluster::{ColumnarCopyState, TupleBatch};
use sql::columns::{ColumnCacheBudget, ColumnCacheEntry};
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

/// The number of writes between two scans at which a columnar copy is dropped: this base, plus `WRITES_PER_CHUNK_MAX`
/// for each chunk.
const WRITES_MAX: usize = 1_024;
const WRITES_PER_CHUNK_MAX: usize = 512;
/// When memory is short, a copy is evicted if it was not read during this many scans of any table.
const SCANS_UNUSED_MAX: u64 = 256;
/// The number of scans of a different set of buckets that a table's columnar copy survives.
const SCANS_OF_OTHER_BUCKETS_MAX: u64 = 16;

static BUDGET: LazyLock<Arc<ColumnCacheBudget>> = LazyLock::new(Arc::default);

tx_local! {
    static COPIES: RefCell<Copies> = RefCell::default();
}

#[derive(Default)]
struct Copies {
    by_table: HashMap<TableId, ColumnarCopy>,
    /// The versions of tables that were scanned in full at least once.
    scanned_versions: HashMap<TableId, u64>,
    /// The number of full scans so far, used as a clock to find columnar copies that were not read recently.
    scans: u64,
}

struct ColumnarCopy {
    chunks: ChunkCache<ChunkColumns>,
    /// The sequence number of the last scan that read this copy.
    last_scan: u64,
    /// The number of writes to the table since the last scan. Too many cause the columnar copy to be dropped.
    writes: usize,
    /// Whether the copy is about to be dropped.
    is_being_dropped: bool,
}

/// The cached columns of a chunk.
#[derive(Clone)]
struct ChunkColumns(Arc<ColumnCacheEntry>);

impl ChunkContent for ChunkColumns {
    fn with_rows(rows: usize) -> Self {
        Self(Arc::new(ColumnCacheEntry::new(rows, Arc::clone(&BUDGET))))
    }

    fn has_columns(&self, columns: &[usize]) -> bool {
        self.0.has(columns)
    }
}

/// Bytes of all columns that are kept on this instance.
pub fn cached_bytes() -> usize {
    BUDGET.used()
}

/// Whether a full scan of these buckets would take most values of these columns from the table's copy.
pub fn is_mostly_cached(table: TableId, buckets: &[BucketRange], columns: &[usize]) -> bool {
    COPIES.with_borrow(|copies| {
        copies.by_table.get(&table).is_some_and(|copy| copy.chunks.is_mostly_cached(buckets, columns))
    })
}

/// Applies the memory limit and drops outdated copies. `version` returns the current version of each table that this
/// instance may read.
pub fn apply_catalog(state: &State, version: impl Fn(TableId) -> Option<u64>) {
    BUDGET.set_max(state.settings.integer_as_usize(Setting::SqlColumnarMaxMb) << 20);
    let evicted = COPIES.with_borrow_mut(|copies| {
        copies.scanned_versions.retain(|table, read| version(*table) == Some(*read));
        let is_too_much = BUDGET.used() > BUDGET.max();
        copies.take(|table, copy| is_too_much || version(table) != Some(copy.chunks.version()))
    });
    drop_copies(evicted);
}

/// Drops copies that were removed from the cache. Must not be called inside the trigger.
fn drop_copies(copies: Vec<(TableId, ColumnarCopy)>) {
    copies.iter().for_each(|(table, _)| watching::unsubscribe(*table));
    discard(copies);
}

/// Frees memory on a worker thread, because there may be many allocations.
fn discard<T: Send + 'static>(memory: Vec<T>) {
    if !memory.is_empty() {
        // Without worker threads the spawn fails, and the memory is freed here.
        let _ = bridge::spawn(async move { drop(memory) });
    }
}

/// Returns the start position of a full scan in the table's columnar copy; None when the table has no such copy.
///
/// Errors: any Tarantool error.
pub fn begin_cached_scan(layout: &Arc<Layout>, buckets: &[BucketRange]) -> Result<Option<ChunkPosition>> {
    let table = layout.table.id;
    if BUDGET.max() == 0 || Space(table).len(0)? <= SLICE_ROWS_MAX {
        return Ok(None);
    }
    let (position, evicted) = COPIES.with_borrow_mut(|copies| copies.begin(layout, buckets));
    drop_copies(evicted);
    if position.is_some() || !COPIES.with_borrow_mut(|copies| copies.should_create(layout)) {
        return Ok(position);
    }
    let chunks = ChunkCache::new(Arc::clone(layout), buckets.to_vec())?;
    if let Err(error) = watching::subscribe(table) {
        log::warn!("table {table} gets no columnar copy: {error}");
        return Ok(None);
    }
    // Writes from before the trigger was set may still be waiting for the WAL.
    watching::mark_external_txns_in_flight();
    let copy = ColumnarCopy { chunks, last_scan: 0, writes: 0, is_being_dropped: false };
    Ok(COPIES.with_borrow_mut(|copies| {
        copies.by_table.insert(table, copy);
        copies.begin(layout, buckets).0
    }))
}

impl Copies {
    /// Removes and returns the matching copies.
    fn take(&mut self, is_wanted: impl Fn(TableId, &ColumnarCopy) -> bool) -> Vec<(TableId, ColumnarCopy)> {
        self.by_table.extract_if(|table, copy| is_wanted(*table, copy)).collect()
    }

    /// Starts a full scan. Returns its start position in the columnar copy of these buckets, if there is one, and the
    /// copies that were evicted.
    fn begin(
        &mut self,
        layout: &Layout,
        buckets: &[BucketRange],
    ) -> (Option<ChunkPosition>, Vec<(TableId, ColumnarCopy)>) {
        self.scans += 1;
        let (now, table) = (self.scans, layout.table.id);
        match self.by_table.get_mut(&table) {
            Some(copy) if copy.chunks.matches(layout, buckets) => {
                watching::spawn_external_txn_waiter();
                (copy.last_scan, copy.writes) = (now, 0);
                return (Some(copy.chunks.begin_scan()), Vec::new());
            }
            _ => {}
        }
        let is_full = BUDGET.used() > BUDGET.max() / 10 * 9;
        let evicted = self.take(|of, copy| {
            let unused = now - copy.last_scan;
            unused > SCANS_UNUSED_MAX && is_full || of == table && unused > SCANS_OF_OTHER_BUCKETS_MAX
        });
        (None, evicted)
    }

    /// Records a full scan, and returns whether a copy of the table should be created now.
    fn should_create(&mut self, layout: &Layout) -> bool {
        let (table, version) = (layout.table.id, layout.table.version);
        // While a draft changes a table, it is read with two definitions.
        super::get().is_ok_and(|storage| !storage.tables().is_drafted(table))
            && !self.by_table.contains_key(&table)
            && self.scanned_versions.insert(table, version) == Some(version)
    }
}

/// Reads the next slice of a full scan through the table's copy. Sets `position` to None once the copy cannot be used.
///
/// Errors: as `ReadViewScan::next`.
pub fn next_slice(
    table: TableId,
    position: &mut Option<ChunkPosition>,
    columns: &[usize],
    scan: &mut ReadViewScan,
    walk: &mut impl IndexCursor,
    batch: &mut TupleBatch,
) -> Result<bool> {
    COPIES.with_borrow_mut(|copies| {
        let Some(copy) = copies.by_table.get_mut(&table) else {
            *position = None;
            return scan.next(walk, &mut batch.bytes, &mut batch.ends);
        };
        let (now, keeps) = (watching::last_change_time(), watching::are_all_rollbacks_tracked());
        let course = CachedScan { chunks: &mut copy.chunks, position, columns, now, may_cache: keeps };
        let (has_more, kept) = scan.next_by_chunks(walk, course, &mut batch.bytes, &mut batch.ends)?;
        discard(copy.chunks.take_discarded());
        batch.columnar = kept.map(|CachedChunk { content: ChunkColumns(columns), is_complete }| match is_complete {
            true => ColumnarCopyState::Complete(columns),
            false => ColumnarCopyState::ToFill(columns),
        });
        Ok(has_more)
    })
}

/// Invalidates the chunk of a row that changed at time `now`.
pub fn on_row_change(table: TableId, old: Option<&[u8]>, new: Option<&[u8]>, now: u64) {
    let is_too_much = COPIES.with_borrow_mut(|copies| {
        let Some(copy) = copies.by_table.get_mut(&table) else { return false };
        // Either tuple identifies the chunk, because the old and the new one have the same primary key.
        old.or(new).into_iter().for_each(|tuple| copy.chunks.invalidate(tuple, now));
        copy.writes += 1;
        !copy.is_being_dropped && copy.writes >= WRITES_MAX + copy.chunks.count() * WRITES_PER_CHUNK_MAX
    });
    if is_too_much {
        // Drop the columnar copy later: that removes this trigger, which cannot be done while it runs.
        let is_going = inbox::post(move || {
            drop_copies(COPIES.with_borrow_mut(|copies| {
                copies.scanned_versions.remove(&table);
                copies.take(|of, _| of == table)
            }));
        });
        COPIES.with_borrow_mut(|copies| {
            if let Some(copy) = copies.by_table.get_mut(&table) {
                copy.is_being_dropped = is_going;
            }
        });
    }
}

/// Clears the copies of a table, or of all tables, whose rows changed without firing the trigger.
pub fn invalidate(table: Option<TableId>) {
    COPIES.with_borrow_mut(|copies| {
        let lost = copies.by_table.iter_mut().filter(|(of, _)| table.is_none_or(|table| table == **of));
        discard(lost.map(|(_, copy)| copy.chunks.reset()).collect());
    });
}
