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
//! A row is identified by the bytes of its primary key. Keys that are equal but encoded differently, such as decimals
//! 1.0 and 1.00, are recorded separately.

use crate::chunks::{CachedChunk, ChunkCache, ChunkContent, ChunkLookup, ChunkPosition};
use crate::compare::TupleOrder;
use crate::layout::Layout;
use crate::scan::IndexCursor;
use crate::slice::{SLICE_BYTES_MAX, SLICE_ROWS_MAX, SliceEnd, SliceRequest, Slicer, order_of};
use foldhash::{HashMap, HashSet};
use model::{Code, Error, Result, TableId};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// Maximum size of the tuples and keys that a read view records.
pub const BYTES_MAX: usize = 64 << 20;
/// The approximate overhead of one entry, in bytes.
const ENTRY_BYTES: usize = 96;

type Key = Rc<[u8]>;

/// A snapshot of the tables, kept as the old versions of the rows that have changed since it began.
#[derive(Debug, Default)]
pub struct ReadView {
    tables: HashMap<TableId, ChangedRows>,
    bytes: usize,
    /// The logical time at which the read view began, on a clock that counts row changes.
    began: u64,
    /// The reason why the read view is no longer valid.
    invalidated_by: Option<Error>,
}

/// The rows of one table that have changed since the read view began.
#[derive(Debug)]
struct ChangedRows {
    layout: Arc<Layout>,
    /// Old versions by key; None for a row that did not exist.
    rows: HashMap<Key, Option<Rc<[u8]>>>,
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
    /// Creates a read view that begins at this logical time.
    pub fn starting_at(began: u64) -> Self {
        Self { began, ..Self::default() }
    }

    /// Starts recording the changes of this table.
    pub fn watch(&mut self, layout: Arc<Layout>) {
        let id = layout.table.id;
        self.tables.entry(id).or_insert_with(|| ChangedRows { layout, rows: HashMap::default(), scans: Vec::new() });
    }

    /// Whether rows of the table have changed since the read view began.
    pub fn has_changes(&self, table: TableId) -> bool {
        self.invalidated_by.is_some() || self.tables.get(&table).is_some_and(|remembered| !remembered.rows.is_empty())
    }

    /// Records a row change. Must be called for every change of a watched table, before or right after it happens.
    pub fn record_change(&mut self, table: TableId, old: Option<&[u8]>, new: Option<&[u8]>) {
        let Some(remembered) = self.tables.get_mut(&table).filter(|_| self.invalidated_by.is_none()) else { return };
        let mut remember = || -> Result<usize> {
            let mut bytes = 0;
            if let Some(old) = old {
                bytes += remembered.remember(old, true)?;
            }
            if let Some(new) = new {
                bytes += remembered.remember(new, false)?;
            }
            Ok(bytes)
        };
        match remember() {
            Ok(bytes) => self.bytes += bytes,
            Err(error) => self.invalidate(error),
        }
        if self.bytes > BYTES_MAX {
            let message = format!("more than {} MiB of rows changed while a query read them", BYTES_MAX >> 20);
            self.invalidate(
                Error::new(Code::Conflict, message).with_hint("try again, or read fewer rows in one query"),
            );
        }
    }

    /// Invalidates the read view: its scans return `cause` from now on.
    pub fn invalidate(&mut self, cause: Error) {
        self.invalidated_by.get_or_insert(cause);
        self.bytes = 0;
        self.tables.values_mut().for_each(|remembered| remembered.rows = HashMap::default());
    }

    fn check(&self) -> Result<()> {
        self.invalidated_by.clone().map_or(Ok(()), Err)
    }

    fn has_changed(&self, table: TableId, tuple: &[u8]) -> Result<bool> {
        match self.tables.get(&table) {
            Some(remembered) if !remembered.rows.is_empty() => {
                Ok(remembered.rows.contains_key(remembered.layout.primary_key_of(tuple)?.as_slice()))
            }
            _ => Ok(false),
        }
    }
}

impl ChangedRows {
    /// Records a row at its first change and returns the bytes used. `existed`: the tuple is the row's old version;
    /// otherwise the row is new.
    fn remember(&mut self, tuple: &[u8], existed: bool) -> Result<usize> {
        let key = self.layout.primary_key_of(tuple)?;
        if self.rows.contains_key(key.as_slice()) {
            return Ok(0);
        }
        let key: Key = key.into();
        let mut bytes = ENTRY_BYTES + key.len();
        if existed {
            bytes += tuple.len();
            self.scans.retain(|scan| scan.strong_count() > 0);
            for scan in self.scans.iter().filter_map(Weak::upgrade) {
                let mut progress = scan.borrow_mut();
                if progress.has_passed(tuple) {
                    progress.returned.insert(Rc::clone(&key));
                }
            }
        }
        self.rows.insert(key, existed.then(|| tuple.into()));
        Ok(bytes)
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
    /// The old versions that remain to be returned after the index scan.
    old_versions: Option<std::vec::IntoIter<Rc<[u8]>>>,
}

impl ReadViewScan {
    /// Errors: `NoSuchIndex`.
    pub fn new(read_view: Rc<RefCell<ReadView>>, request: SliceRequest, yields: bool) -> Result<Self> {
        let order = order_of(&request.layout, request.index, request.descending)?;
        let progress =
            ScanProgress { order, last: Vec::new(), is_index_exhausted: false, returned: HashSet::default() };
        let (table, progress) = (request.layout.table.id, Rc::new(RefCell::new(progress)));
        {
            let mut read_view = read_view.borrow_mut();
            read_view.watch(Arc::clone(&request.layout));
            if let Some(remembered) = read_view.tables.get_mut(&table) {
                remembered.scans.push(Rc::downgrade(&progress));
            }
        }
        Ok(Self { slicer: Slicer::new(request), table, read_view, progress, yields, old_versions: None })
    }

    /// Appends the next slice to `bytes`, and the end offset of each tuple to `ends`. A slice may be empty. Returns
    /// false when there are no more slices.
    ///
    /// Errors: those of Tarantool; `Conflict`, or another reason why the read view was invalidated.
    pub fn next(&mut self, walk: &mut impl IndexCursor, bytes: &mut Vec<u8>, ends: &mut Vec<u32>) -> Result<bool> {
        if self.old_versions.is_none() {
            let (ended, _) = self.walk(walk, bytes, ends)?;
            self.read_view.borrow().check()?;
            if ended != SliceEnd::AtEnd {
                return Ok(true);
            }
            self.old_versions = Some(self.pending_old_versions()?.into_iter());
        }
        self.read_view.borrow().check()?;
        Ok(self.append_old_versions(bytes, ends))
    }

    /// Sets the number of rows per slice, in place of `SLICE_ROWS_MAX`.
    pub fn with_slice_rows(mut self, rows: usize) -> Self {
        self.slicer.slice_rows = rows;
        self
    }

    /// Whether this is a full scan that does not yield, and so may use the chunk cache.
    pub fn is_full(&self) -> bool {
        !self.yields && self.slicer.is_full()
    }

    /// Like `next`, but uses cached chunks where possible and caches the chunks that it reads. Requires `is_full`.
    pub fn next_by_chunks<C: ChunkContent>(
        &mut self,
        walk: &mut impl IndexCursor,
        mut cached: CachedScan<'_, C>,
        bytes: &mut Vec<u8>,
        ends: &mut Vec<u32>,
    ) -> Result<(bool, Option<CachedChunk<C>>)> {
        self.read_view.borrow().check()?;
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
        let remembered = self.pending_old_versions()?;
        let has_more = !remembered.is_empty();
        self.old_versions = Some(remembered.into_iter());
        Ok((has_more, kept))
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
        let skipped = Cell::new(0);
        let is_wanted = |tuple: &[u8]| -> Result<bool> {
            if read_view.borrow().has_changed(table, tuple)? {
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

    /// Returns the old versions in the scan's range that it has not returned yet.
    fn pending_old_versions(&self) -> Result<Vec<Rc<[u8]>>> {
        let (read_view, progress) = (self.read_view.borrow(), self.progress.borrow());
        let mut tuples = Vec::new();
        for (key, tuple) in read_view.tables.get(&self.table).iter().flat_map(|remembered| &remembered.rows) {
            if let Some(tuple) = tuple
                && !progress.returned.contains(key)
                && self.slicer.is_in_scan_range(tuple)?
            {
                tuples.push(Rc::clone(tuple));
            }
        }
        Ok(tuples)
    }

    fn append_old_versions(&mut self, bytes: &mut Vec<u8>, ends: &mut Vec<u32>) -> bool {
        let Some(remembered) = &mut self.old_versions else { return false };
        while ends.len() < SLICE_ROWS_MAX && bytes.len() < SLICE_BYTES_MAX && self.slicer.is_below_limit() {
            let Some(tuple) = remembered.next() else { return false };
            bytes.extend_from_slice(&tuple);
            ends.push(bytes.len() as u32);
            self.slicer.count_row();
        }
        self.slicer.is_below_limit() && remembered.len() > 0
    }
}
