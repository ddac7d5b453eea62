//! Implements the light executor's `Storage` on box, for the rows that one request sees.

use super::store::iterator_kind;
use super::transactions::reads::Visibility;
use super::{BoxCursor, Storage, TableSet, UnconfirmedReads, spaces};
use crate::host::{Space, TupleIterator};
use crud::Layout;
use crud::batch::Tables;
use crud::scan::{Direction, IndexCursor};
use model::msgpack::Reader;
use model::{Code, Error, Result, TableId, Validity};
use sharding::BucketRange;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use transactions::participant::ReadScope;

/// The most rows of an overlay that a search may have to index or to skip. It has no way to yield.
const OVERLAY_ROWS_MAX: usize = 2_000;
/// Each seek may have to pass all rows of its overlays, and a request must not pass more than this many in total.
const SKIPPED_ROWS_MAX: usize = 50_000;

pub(super) struct VisibleRows<'v> {
    storage: &'static Storage,
    tables: Rc<TableSet>,
    visibility: &'v Visibility,
    /// The buckets of the running part, if the request must know them.
    buckets: RefCell<Vec<BucketRange>>,
    validity: Cell<Validity>,
    pub unconfirmed: RefCell<UnconfirmedReads>,
    /// Whether a search was refused because of the size of an overlay.
    pub is_too_large: Cell<bool>,
    /// The sum of the sizes of the overlays of all seeks so far.
    overlaid_rows: Cell<usize>,
}

impl<'v> VisibleRows<'v> {
    pub fn new(storage: &'static Storage, visibility: &'v Visibility) -> Self {
        Self {
            storage,
            tables: storage.served_tables(),
            visibility,
            buckets: RefCell::default(),
            validity: Cell::new(Validity::ALWAYS),
            unconfirmed: RefCell::default(),
            is_too_large: Cell::new(false),
            overlaid_rows: Cell::new(0),
        }
    }

    /// The timestamps at which the reads so far would have returned the same rows.
    pub fn validity(&self) -> Validity {
        self.validity.get()
    }

    fn layout(&self, table: TableId) -> Result<&Layout> {
        self.tables.get(table).map(Arc::as_ref).ok_or_else(|| self.tables.missing_table_error(table))
    }
}

impl light::Storage for VisibleRows<'_> {
    fn table(&self, id: TableId, version: u64) -> Result<(Arc<Layout>, u32)> {
        let layout = self.tables.for_reader(id, version).filter(|_| self.tables.layout(id).is_some());
        let layout = layout.ok_or_else(|| self.tables.missing_table_error(id))?;
        if layout.table.version != version {
            let message = format!("table \"{}\" was changed while the statement ran", layout.table.name);
            return Err(Error::new(Code::SchemaChanged, message));
        }
        self.validity.update(|validity| validity.intersection(self.visibility.validity(layout)));
        Ok((Arc::clone(layout), self.tables.bucket_count(id)))
    }

    fn begin_read(&self, buckets: &[BucketRange], is_replicated: bool) -> Result<()> {
        match self.storage.guard.borrow_mut().begin_reads(buckets) {
            Err(refusal) if self.visibility.can_read_despite(&refusal) => {}
            checked => checked?,
        }
        if is_replicated {
            self.storage.note_reads(buckets, &mut self.unconfirmed.borrow_mut());
        }
        if !self.visibility.is_latest_without_commits() {
            self.buckets.replace(buckets.to_vec());
        }
        Ok(())
    }

    fn get(&self, table: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        if !self.visibility.is_latest_without_commits()
            && let Some(version) = self.visibility.overlaid_version(self.layout(table)?, &self.buckets.borrow(), key)?
        {
            return Ok(version.row().inspect(|tuple| out.extend_from_slice(tuple)).is_some());
        }
        let tuple = Space(table).get(0, key).map_err(spaces::missing_as_schema_changed)?;
        Ok(tuple.inspect(|tuple| tuple.copy_to(out)).is_some())
    }

    fn seek(
        &self,
        table: TableId,
        index: u32,
        direction: Direction,
        key: &[u8],
    ) -> Result<Box<dyn light::Cursor + '_>> {
        if self.visibility.is_latest_without_commits() {
            let iterator = Space(table).iterate(index, iterator_kind(direction), key);
            return Ok(Box::new(iterator.map_err(spaces::missing_as_schema_changed)?));
        }
        let (layout, buckets) = (self.layout(table)?, self.buckets.borrow());
        self.visibility.check_commits(layout, ReadScope::Buckets(&buckets))?;
        let overlaid: usize = self.visibility.overlays(layout, &buckets)?.iter().map(|rows| rows.borrow().len()).sum();
        self.overlaid_rows.update(|rows| rows + overlaid);
        if overlaid > OVERLAY_ROWS_MAX || self.overlaid_rows.get() > SKIPPED_ROWS_MAX {
            self.is_too_large.set(true);
            return Err(Error::new(Code::LimitExceeded, "too many rows differ from the newest ones"));
        }
        let mut cursor = self.visibility.cursor(layout, index, &buckets, BoxCursor::non_yielding(table, index))?;
        let mut values = Reader::new(key);
        cursor.seek(direction, values.array_len()?, values.rest())?;
        Ok(Box::new(OverlaidCursor(cursor)))
    }
}

impl light::Cursor for TupleIterator {
    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        self.copy_next(out)
    }
}

struct OverlaidCursor<'v>(Box<dyn IndexCursor + 'v>);

impl light::Cursor for OverlaidCursor<'_> {
    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        self.0.next_into(out)
    }
}
