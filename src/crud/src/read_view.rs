//! A read view: a consistent snapshot of an instance's tables, for scans that take several slices.
//!
//! Tarantool shows each slice of a scan the current rows. A `ReadView` records the old version of every row that
//! changes after the view began. A `ReadViewScan` skips those rows in the index, and at its end returns the old
//! versions that it had not returned before they changed. So all scans of a read view see the same state, without
//! blocking writers.
//!
//! For example, with rows 1 to 4:
//!
//! 1. The scan returns rows 1 and 2 in its first slice.
//! 2. A writer updates rows 1 and 3. The view records both old versions, and the scan notes that it has returned row 1.
//! 3. The scan skips row 3 in the index and returns row 4.
//! 4. At the end of the index, the scan returns the old version of row 3.
//!
//! A read view that is part of a cluster-wide snapshot has a timestamp, and records only the changes that are stamped
//! above it. They reach it through `history`.

use crate::chunks::{CachedChunk, ChunkCache, ChunkContent, ChunkLookup, ChunkPosition};
use crate::compare::TupleOrder;
use crate::key::Key;
use crate::layout::Layout;
use crate::overlay::{Overlay, SharedOverlay, Version};
use crate::scan::IndexCursor;
use crate::slice::{SLICE_BYTES_MAX, SLICE_ROWS_MAX, SliceEnd, SliceRequest, Slicer, index_order};
use foldhash::{HashMap, HashSet};
use model::{Code, Error, Result, TableId, Timestamp};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// Maximum size of the tuples and keys that a read view records.
pub const BYTES_MAX: usize = 64 << 20;

/// A change of one row. All read views share its tuples.
#[derive(Clone, Debug)]
pub struct Change {
    pub table: TableId,
    pub at: Timestamp,
    pub old: Option<Rc<[u8]>>,
    pub new: Option<Rc<[u8]>>,
}

impl Change {
    pub fn tuples(&self) -> impl Iterator<Item = &Rc<[u8]>> {
        self.old.iter().chain(&self.new)
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.tuples().map(|tuple| tuple.len()).sum::<usize>()
    }
}

/// A snapshot of the tables, kept as the old versions of the rows that have changed since it began.
#[derive(Debug, Default)]
pub struct ReadView {
    tables: HashMap<TableId, ChangedRows>,
    bytes: usize,
    /// The logical time at which the read view began, on a clock that counts row changes.
    began: u64,
    /// The read view includes the changes that are stamped up to here, even if they happen after it began.
    timestamp: Timestamp,
    /// The tables that can no longer be read in the read view, each with the reason.
    invalid_tables: Vec<(TableId, Error)>,
    /// The reason why the read view is no longer valid.
    invalidated_by: Option<Error>,
    /// Set if each table is scanned only once: the limit on `bytes` in place of `BYTES_MAX`.
    read_once_bytes_max: Option<usize>,
}

/// The rows of one table that have changed since the read view began.
#[derive(Debug)]
struct ChangedRows {
    old_versions: SharedOverlay,
    scans: Vec<Weak<RefCell<ScanProgress>>>,
}

/// The progress of a scan.
#[derive(Debug)]
struct ScanProgress {
    order: TupleOrder,
    /// The last tuple that the scan returned; empty before the first.
    last: Vec<u8>,
    is_index_exhausted: bool,
    /// Rows that the scan returned before they changed.
    returned: HashSet<Key>,
}

impl ScanProgress {
    /// Whether the scan has passed the position of a tuple in the index.
    fn has_passed(&self, tuple: &[u8]) -> bool {
        self.is_index_exhausted || (!self.last.is_empty() && self.order.compare(tuple, &self.last).is_le())
    }

    fn set_last(&mut self, tuple: &[u8]) {
        self.last.clear();
        self.last.extend_from_slice(tuple);
    }
}

impl ReadView {
    /// Creates a read view of the state at this logical time.
    pub fn starting_at(began: u64) -> Self {
        Self { began, ..Self::default() }
    }

    /// Makes the read view include the changes that are stamped up to a timestamp. Must precede all changes.
    pub fn set_timestamp(&mut self, timestamp: Timestamp) {
        self.timestamp = timestamp;
    }

    /// Declares that each table has only one scan, which lives as long as the read view is used. Rows that the scan has
    /// passed then need no old versions. Those of the other rows may take `bytes_max`.
    pub fn declare_single_scan(&mut self, bytes_max: usize) {
        self.read_once_bytes_max = Some(bytes_max);
    }

    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// Starts recording the changes of this table.
    pub fn watch(&mut self, layout: &Arc<Layout>) {
        self.tables.entry(layout.table.id).or_insert_with(|| ChangedRows {
            old_versions: Rc::new(RefCell::new(Overlay::new(Arc::clone(layout)))),
            scans: Vec::new(),
        });
    }

    /// The tables whose changes it records.
    pub fn tables(&self) -> Vec<TableId> {
        self.tables.keys().copied().collect()
    }

    /// Whether rows of the table have changed since the read view began.
    pub fn has_changes(&self, table: TableId) -> bool {
        self.check(table).is_err() || self.tables.get(&table).is_some_and(|rows| !rows.old_versions.borrow().is_empty())
    }

    /// Returns the old versions of a table's changed rows; None if the table is not watched.
    ///
    /// Errors: the reason why the read view was invalidated.
    pub fn old_versions(&self, table: TableId) -> Result<Option<&SharedOverlay>> {
        self.check(table).map(|()| self.tables.get(&table).map(|rows| &rows.old_versions))
    }

    /// Records a row change. Must be called for every change of a watched table, before or right after it happens.
    pub fn record_change(&mut self, change: &Change) {
        let is_valid = self.invalidated_by.is_none() && self.invalid_tables.iter().all(|(it, _)| *it != change.table);
        let Some(rows) = self.tables.get_mut(&change.table).filter(|_| is_valid) else { return };
        if change.at > self.timestamp && !(self.read_once_bytes_max.is_some() && rows.is_passed(change)) {
            self.bytes += rows.remember(change);
        }
        let bytes_max = self.read_once_bytes_max.unwrap_or(BYTES_MAX);
        if self.bytes > bytes_max {
            let message = format!("more than {} MiB of rows changed while a query read them", bytes_max >> 20);
            self.give_up_largest_table(
                Error::new(Code::Conflict, message).with_hint("try again, or read fewer rows in one query"),
            );
        }
    }

    /// Frees the old versions of the table that has most, so that the other tables stay readable. A view that is read
    /// once needs all of its tables.
    fn give_up_largest_table(&mut self, cause: Error) {
        let largest = self.tables.iter().map(|(table, rows)| (rows.old_versions.borrow().bytes(), *table)).max();
        let Some((bytes, table)) = largest.filter(|_| self.read_once_bytes_max.is_none()) else {
            return self.invalidate(cause);
        };
        self.tables.remove(&table);
        self.bytes = self.bytes.saturating_sub(bytes);
        self.invalidate_table(table, cause);
    }

    /// Invalidates the read view: its scans return `cause` from now on.
    pub fn invalidate(&mut self, cause: Error) {
        self.invalidated_by.get_or_insert(cause);
        self.bytes = 0;
        self.tables.clear();
    }

    /// Like `invalidate`, for one table.
    pub fn invalidate_table(&mut self, table: TableId, cause: Error) {
        if self.check(table).is_ok() {
            self.invalid_tables.push((table, cause));
        }
    }

    /// Checks that the table can still be read in this read view. Errors: the cause of its invalidation.
    pub fn check(&self, table: TableId) -> Result<()> {
        let of_table = || self.invalid_tables.iter().find(|(other, _)| *other == table).map(|(_, cause)| cause);
        self.invalidated_by.as_ref().or_else(of_table).cloned().map_or(Ok(()), Err)
    }

    fn has_changed(&self, table: TableId, tuple: &[u8]) -> bool {
        self.tables.get(&table).is_some_and(|rows| rows.old_versions.borrow().replaces(tuple))
    }
}

impl ChangedRows {
    /// Whether a scan has passed the changed row.
    fn is_passed(&self, change: &Change) -> bool {
        let mut scans = self.scans.iter().filter_map(Weak::upgrade);
        change.tuples().next().is_some_and(|tuple| scans.any(|scan| scan.borrow().has_passed(tuple)))
    }

    /// Records a row at its first change and returns the bytes used.
    fn remember(&mut self, change: &Change) -> usize {
        let Some(tuple) = change.tuples().next() else { return 0 };
        let mut old_versions = self.old_versions.borrow_mut();
        let key = old_versions.primary().encode_tuple(tuple);
        if old_versions.get(&key).is_some() {
            return 0;
        }
        let (key, exists, bytes) = (Key::from(key), change.old.is_some(), old_versions.bytes());
        if exists {
            self.scans.retain(|scan| scan.strong_count() > 0);
            for scan in self.scans.iter().filter_map(Weak::upgrade) {
                let mut progress = scan.borrow_mut();
                if progress.has_passed(tuple) {
                    progress.returned.insert(key.clone());
                }
            }
        }
        old_versions.set(key, Some(Version { tuple: Rc::clone(tuple), exists }));
        old_versions.bytes() - bytes
    }
}

/// The state of a scan that uses the chunk cache.
#[derive(Debug)]
pub struct CachedScan<'a, C> {
    pub chunks: &'a mut ChunkCache<C>,
    /// The scan's position; None once it can no longer use the cache.
    pub position: &'a mut Option<ChunkPosition>,
    pub columns: &'a [usize],
    /// The current logical time, on a clock that counts row changes.
    pub now: u64,
    /// Whether the rows that the scan reads may be cached: all writes so far are confirmed.
    pub may_cache: bool,
}

impl<C: ChunkContent> CachedScan<'_, C> {
    fn advance(&mut self) {
        self.position.iter_mut().for_each(ChunkPosition::advance);
    }

    fn truncate(&mut self) {
        self.position.iter_mut().for_each(|place| self.chunks.truncate(place));
    }

    fn end_here(&mut self) {
        self.position.iter_mut().for_each(|place| self.chunks.mark_last_chunk(place));
    }

    fn fill(&mut self, rows: usize) -> Option<C> {
        self.position.and_then(|place| self.chunks.get_or_create_content(place, rows, self.may_cache))
    }
}

/// The last tuple of a slice; empty when it has none.
fn last_of<'a>(bytes: &'a [u8], ends: &[u32]) -> &'a [u8] {
    let Some((_, before)) = ends.split_last() else { return &[] };
    &bytes[before.last().map_or(0, |end| *end as usize)..]
}

/// A scan of a read view.
#[derive(Debug)]
pub struct ReadViewScan {
    slicer: Slicer,
    table: TableId,
    read_view: Rc<RefCell<ReadView>>,
    progress: Rc<RefCell<ScanProgress>>,
    /// Whether the cursor may yield, so that rows can change in the middle of a slice.
    yields: bool,
    /// Rows that are not stored, and replace those of the read view. No row is in two of them.
    own_rows: Vec<SharedOverlay>,
    /// The versions that are returned after the index scan, each with the last key that was examined.
    remaining: Option<Vec<(SharedOverlay, Key)>>,
}

impl ReadViewScan {
    /// Starts a scan of the read view. Errors: `NoSuchIndex`.
    pub fn new(read_view: Rc<RefCell<ReadView>>, request: SliceRequest, yields: bool) -> Result<Self> {
        let order = index_order(&request.layout, request.index, request.descending)?;
        let progress =
            ScanProgress { order, last: Vec::new(), is_index_exhausted: false, returned: HashSet::default() };
        let (table, progress) = (request.layout.table.id, Rc::new(RefCell::new(progress)));
        {
            let mut read_view = read_view.borrow_mut();
            read_view.watch(&request.layout);
            if let Some(remembered) = read_view.tables.get_mut(&table) {
                remembered.scans.push(Rc::downgrade(&progress));
            }
        }
        Ok(Self {
            slicer: Slicer::new(request),
            table,
            read_view,
            progress,
            yields,
            own_rows: Vec::new(),
            remaining: None,
        })
    }

    /// Makes the scan see the intents of transactions. They must not change while it runs.
    pub fn with_own_rows(self, own_rows: impl IntoIterator<Item = SharedOverlay>) -> Self {
        Self { own_rows: own_rows.into_iter().collect(), ..self }
    }

    /// Appends the next slice to `bytes`, and the end offset of each tuple to `ends`. A slice may be empty. Returns
    /// false when there are no more slices.
    ///
    /// Errors: those of Tarantool; `Conflict`, or another reason why the read view was invalidated.
    pub fn next(&mut self, walk: &mut impl IndexCursor, bytes: &mut Vec<u8>, ends: &mut Vec<u32>) -> Result<bool> {
        if self.remaining.is_none() {
            let (ended, _) = self.walk(walk, bytes, ends)?;
            self.read_view.borrow().check(self.table)?;
            if ended != SliceEnd::AtEnd {
                return Ok(true);
            }
            self.end_index_scan()?;
        }
        self.read_view.borrow().check(self.table)?;
        self.append_remaining(bytes, ends)
    }

    /// Sets the number of rows per slice, in place of `SLICE_ROWS_MAX`.
    pub fn with_slice_rows(mut self, rows: usize) -> Self {
        self.slicer.slice_rows = rows;
        self
    }

    /// Whether this is a full scan that does not yield, and so may use the chunk cache.
    pub fn is_full_scan(&self) -> bool {
        !self.yields && self.own_rows.is_empty() && self.slicer.is_full_scan()
    }

    /// Like `next`, but uses cached chunks where possible and caches the chunks that it reads. Requires `is_full_scan`.
    pub fn next_by_chunks<C: ChunkContent>(
        &mut self,
        walk: &mut impl IndexCursor,
        mut cached: CachedScan<'_, C>,
        bytes: &mut Vec<u8>,
        ends: &mut Vec<u32>,
    ) -> Result<(bool, Option<CachedChunk<C>>)> {
        self.read_view.borrow().check(self.table)?;
        let began = self.read_view.borrow().began;
        let (Some(position), false) = (*cached.position, self.is_index_exhausted()) else {
            return Ok((self.next(walk, bytes, ends)?, None));
        };
        let kept = match cached.chunks.find(position, began) {
            ChunkLookup::Chunk { end, content: Some(content) } if content.has_columns(cached.columns) => {
                let content = content.clone();
                self.skip_past(end)?;
                cached.advance();
                Some(CachedChunk { content, is_complete: true })
            }
            ChunkLookup::Chunk { end, .. } => {
                let end = end.to_vec();
                self.read_chunk(walk, &mut cached, &end, bytes, ends)?
            }
            ChunkLookup::Unread => {
                let (_, skipped) = self.walk(walk, bytes, ends)?;
                self.append_chunk(&mut cached, skipped, bytes, ends)?
            }
            ChunkLookup::AtEnd => {
                self.skip_past(&[])?;
                None
            }
            ChunkLookup::Invalidated => {
                *cached.position = None;
                return Ok((self.next(walk, bytes, ends)?, None));
            }
        };
        if !self.is_index_exhausted() {
            return Ok((true, kept));
        }
        Ok((self.end_index_scan()?, kept))
    }

    /// Reads the rows of an existing chunk. The chunk is cached only if none of its rows has changed since the read
    /// view began.
    fn read_chunk<C: ChunkContent>(
        &mut self,
        walk: &mut impl IndexCursor,
        cached: &mut CachedScan<'_, C>,
        end: &[u8],
        bytes: &mut Vec<u8>,
        ends: &mut Vec<u32>,
    ) -> Result<Option<CachedChunk<C>>> {
        let chunks = &*cached.chunks;
        let (ended, skipped) = self.walk_until(walk, |tuple| chunks.is_after(tuple, end), bytes, ends)?;
        match ended {
            SliceEnd::Full => {
                cached.truncate();
                return self.append_chunk(cached, skipped, bytes, ends);
            }
            SliceEnd::Reached => self.skip_past(end)?,
            SliceEnd::AtEnd => {
                cached.end_here();
                self.skip_past(&[])?;
            }
        }
        let content = if skipped == 0 { cached.fill(ends.len()) } else { None };
        cached.advance();
        Ok(content.map(|content| CachedChunk { content, is_complete: false }))
    }

    /// Appends a chunk for the slice that was just read.
    fn append_chunk<C: ChunkContent>(
        &mut self,
        cached: &mut CachedScan<'_, C>,
        skipped: usize,
        bytes: &[u8],
        ends: &[u32],
    ) -> Result<Option<CachedChunk<C>>> {
        let end = if self.is_index_exhausted() { &[][..] } else { last_of(bytes, ends) };
        if end.is_empty() && !self.is_index_exhausted() {
            // An empty slice gives no boundary for a chunk, so changes before the next slice could not be tracked.
            *cached.position = None;
            return Ok(None);
        }
        // Resume from the chunk's end, not from the cursor's position: rows may be inserted between the two.
        self.skip_past(end)?;
        let content = (skipped == 0 && cached.may_cache).then(|| C::with_rows(ends.len()));
        cached.chunks.push(end, content.clone(), cached.now)?;
        cached.advance();
        Ok(content.map(|content| CachedChunk { content, is_complete: false }))
    }

    fn is_index_exhausted(&self) -> bool {
        self.progress.borrow().is_index_exhausted
    }

    /// Moves the scan past the tuple `end`, or to the end of the table if `end` is empty.
    fn skip_past(&mut self, end: &[u8]) -> Result<()> {
        let mut progress = self.progress.borrow_mut();
        if end.is_empty() {
            progress.is_index_exhausted = true;
            self.slicer.finish();
            return Ok(());
        }
        progress.set_last(end);
        self.slicer.resume_after(end)
    }

    fn walk(
        &mut self,
        walk: &mut impl IndexCursor,
        bytes: &mut Vec<u8>,
        ends: &mut Vec<u32>,
    ) -> Result<(SliceEnd, usize)> {
        self.read(bytes, ends, |slicer, is_wanted, bytes, ends| {
            let has_more = slicer.next(walk, is_wanted, bytes, ends)?;
            Ok(if has_more { SliceEnd::Full } else { SliceEnd::AtEnd })
        })
    }

    fn walk_until(
        &mut self,
        walk: &mut impl IndexCursor,
        is_beyond: impl Fn(&[u8]) -> bool,
        bytes: &mut Vec<u8>,
        ends: &mut Vec<u32>,
    ) -> Result<(SliceEnd, usize)> {
        self.read(bytes, ends, |slicer, is_wanted, bytes, ends| {
            slicer.next_slice_until(walk, is_wanted, is_beyond, bytes, ends)
        })
    }

    /// Reads a slice. Returns how it ended, and the number of tuples skipped because they changed after the read view
    /// began.
    fn read(
        &mut self,
        bytes: &mut Vec<u8>,
        ends: &mut Vec<u32>,
        slice: impl FnOnce(&mut Slicer, &dyn Fn(&[u8]) -> Result<bool>, &mut Vec<u8>, &mut Vec<u32>) -> Result<SliceEnd>,
    ) -> Result<(SliceEnd, usize)> {
        let (read_view, progress, table, yields) = (&self.read_view, &self.progress, self.table, self.yields);
        let (skipped, own_rows) = (Cell::new(0), &self.own_rows);
        let is_wanted = |tuple: &[u8]| -> Result<bool> {
            let is_own = own_rows.iter().any(|own| own.borrow().replaces(tuple));
            if is_own || read_view.borrow().has_changed(table, tuple) {
                skipped.set(skipped.get() + 1);
                return Ok(false);
            }
            if yields {
                progress.borrow_mut().set_last(tuple);
            }
            Ok(true)
        };
        let ended = slice(&mut self.slicer, &is_wanted, bytes, ends)?;
        let mut progress = self.progress.borrow_mut();
        progress.is_index_exhausted = ended == SliceEnd::AtEnd;
        if !ends.is_empty() {
            progress.set_last(last_of(bytes, ends));
        }
        Ok((ended, skipped.get()))
    }

    /// Lists the versions that are not in the index; returns whether there are any.
    fn end_index_scan(&mut self) -> Result<bool> {
        let read_view = self.read_view.borrow();
        let all = self.own_rows.iter().chain(read_view.old_versions(self.table)?);
        let filled = all.filter(|overlay| !overlay.borrow().is_empty());
        Ok(!self.remaining.insert(filled.map(|overlay| (Rc::clone(overlay), Key::default())).collect()).is_empty())
    }

    /// Appends the next old versions and own rows in the scan's range that it has not returned yet.
    fn append_remaining(&mut self, bytes: &mut Vec<u8>, ends: &mut Vec<u32>) -> Result<bool> {
        let Some(remaining) = &mut self.remaining else { return Ok(false) };
        let Some((overlay, last)) = remaining.last_mut() else { return Ok(false) };
        let (versions, progress) = (overlay.borrow(), self.progress.borrow());
        let is_own = self.own_rows.iter().any(|own| Rc::ptr_eq(own, overlay));
        let is_replaced = |key: &Key| self.own_rows.iter().any(|own| own.borrow().get(key).is_some());
        for (examined, (key, version)) in versions.after(last).enumerate() {
            if examined >= SLICE_ROWS_MAX || bytes.len() >= SLICE_BYTES_MAX || !self.slicer.is_below_limit() {
                return Ok(self.slicer.is_below_limit());
            }
            *last = key.clone();
            let is_wanted = version.exists && (is_own || !progress.returned.contains(key) && !is_replaced(key));
            if is_wanted && self.slicer.is_in_scan_range(&version.tuple)? {
                bytes.extend_from_slice(&version.tuple);
                ends.push(bytes.len() as u32);
                self.slicer.count_row();
            }
        }
        drop(versions);
        remaining.pop();
        Ok(!remaining.is_empty() && self.slicer.is_below_limit())
    }
}
