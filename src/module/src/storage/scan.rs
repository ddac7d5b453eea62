//! Scans of this instance's rows for the crate `sql`: slices of raw tuples, copied on the tx thread.

use super::replica::PlacementVersions;
use super::select::ScanRegistration;
use super::transactions::history::Attachment;
use super::transactions::reads::Visibility;
use super::{BoxCursor, Storage, columns};
use crate::host::Space;
use crate::replication::lease;
use crud::Layout;
use crud::batch::Tables;
use crud::chunks::ChunkPosition;
use crud::read_view::{ReadView, ReadViewScan};
use crud::selection::{Condition, Operator, index_columns};
use crud::slice::{SLICE_ROWS_MAX, SliceRange, SliceRequest};
use model::{Code, Engine, Error, Result, Table};
use sharding::BucketRange;
use sql::cluster::{Bound, KeyRange, ScanRequest, TupleBatch};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// A running scan, owned by the tx thread. Dropping it closes it, and allows the rows of moved buckets to be deleted.
pub struct ScanCursor {
    storage: &'static Storage,
    /// The table definition used to read the rows.
    table: Arc<Table>,
    scan: ReadViewScan,
    /// Keeps the read view of a snapshot up to date.
    _attachment: Option<Attachment>,
    walk: BoxCursor,
    /// The position in the table's columnar copy, while the scan uses the copy.
    copy_position: Option<ChunkPosition>,
    /// Positions of the requested columns.
    columns: Vec<usize>,
    registration: Option<ScanRegistration>,
    /// On a replica, the placement that must still hold when the scan ends.
    as_replica: Option<(Arc<Layout>, PlacementVersions)>,
    /// The row count, when only that is requested and Tarantool knows it.
    known_count: Option<usize>,
    last_slice_bytes: usize,
}

impl ScanCursor {
    /// Returns the next slice of up to a few thousand tuples (possibly empty), and whether there may be more. Does not
    /// yield for memtx.
    ///
    /// Errors: `NoMaster` when another master may have taken over; `Conflict` when the read view is no longer valid;
    /// `SchemaChanged` when the table was dropped, or altered so that this scan would misread its rows; any Tarantool
    /// error.
    pub fn next_slice(&mut self) -> Result<(TupleBatch, bool)> {
        if self.registration.is_some() && !lease::is_valid() {
            return Err(Error::new(Code::NoMaster, "this master has lost contact with the Raft leader"));
        }
        if let Err(error) = self.storage.check_definition(&self.table) {
            // After a relocation or a compatible change the scan can continue on its read view, but without the
            // columnar copy. A scan of the task table must fail, because the current catalog decides which tasks are
            // hidden.
            let served = self.storage.served_tables();
            served
                .get(self.table.id)
                .filter(|now| {
                    now.table.is_unchanged_apart_from_tiers(self.table.version) || can_scan_as(&self.table, &now.table)
                })
                .filter(|now| !now.table.is_internal())
                .ok_or(error)?;
            self.copy_position = None;
        }
        if let Some(counted) = self.known_count.take() {
            return Ok((TupleBatch { counted, ..TupleBatch::default() }, false));
        }
        let mut batch = TupleBatch {
            bytes: Vec::with_capacity(self.last_slice_bytes),
            ends: Vec::with_capacity(if self.last_slice_bytes == 0 { 0 } else { SLICE_ROWS_MAX }),
            ..TupleBatch::default()
        };
        let Self { table, scan, walk, copy_position: place, columns, .. } = self;
        let has_more = match place {
            Some(_) => columns::next_slice(table.id, place, columns, scan, walk, &mut batch)?,
            None => scan.next(walk, &mut batch.bytes, &mut batch.ends)?,
        };
        if !has_more {
            self.walk.check_index()?;
            // The master does not wait for a replica's scan before it deletes the rows of buckets that have moved.
            self.as_replica
                .iter()
                .try_for_each(|(layout, planned)| self.storage.check_replica_scan(layout, *planned))?;
        }
        self.last_slice_bytes = batch.bytes.len();
        Ok((batch, has_more))
    }
}

/// Whether a read view from the time of the definition `old` can still be scanned with that.
fn can_scan_as(old: &Table, now: &Table) -> bool {
    let is_kept =
        |index: &model::Index| now.indexes.iter().any(|it| (it.id, &it.columns) == (index.id, &index.columns));
    super::transactions::redefinition::has_same_rows(old, now) && old.indexes.iter().all(is_kept)
}

impl Storage {
    /// The layout for a late scan of a query that began before a compatible change, and may have sent rows already.
    fn earlier_layout(
        &self,
        table: &Arc<Table>,
        view: &RefCell<ReadView>,
        visibility: &Visibility,
    ) -> Option<Arc<Layout>> {
        self.served_tables()
            .committed(table.id)
            .filter(|now| !table.is_internal() && can_scan_as(table, &now.table))?;
        let layout = Arc::new(Layout::new(Arc::clone(table)));
        let is_in_snapshot = visibility.old_versions(&layout, &[]).ok()?.is_some();
        (is_in_snapshot || view.borrow().old_versions(table.id).ok()??.borrow().layout().table.version == table.version)
            .then_some(layout)
    }

    /// Opens a scan on a read view. The rows of its buckets are kept until the scan is dropped, even if the buckets
    /// move.
    ///
    /// Errors: `WrongBucket`, `NoMaster`, `NoSuchIndex`, `SchemaChanged` when the table is not served here.
    pub fn open_scan(
        &'static self,
        request: &ScanRequest,
        view: Rc<RefCell<ReadView>>,
        visibility: &Visibility,
        as_replica: Option<PlacementVersions>,
    ) -> Result<ScanCursor> {
        let id = request.table.id;
        let current = self.check_definition(&request.table);
        let is_current = current.is_ok();
        let layout = current.or_else(|error| self.earlier_layout(&request.table, &view, visibility).ok_or(error))?;
        super::relocating::check_not_sealed(&layout)?;
        let mut buckets: Vec<BucketRange> =
            request.buckets.iter().map(|range| BucketRange::new(range.first, range.last)).collect();
        buckets.sort_unstable();
        if let Some(planned) = as_replica {
            self.check_replica_scan(&layout, planned)?;
            let mut each_bucket = buckets.iter().flat_map(|range| range.first..=range.last);
            each_bucket.try_for_each(|bucket| self.guard.borrow().check_stale_read(bucket))?;
        }
        let is_guarded = layout.is_sharded() && as_replica.is_none();
        let reading = if is_guarded { Some(self.begin_visible_scan(&buckets, visibility)?) } else { None };
        visibility.old_versions(&layout, &buckets)?;
        visibility.record(|reads| reads.add_table(id));
        visibility.check_definitions(&self.served_tables())?;
        let mut own_rows = visibility.stuck_rows(id);
        own_rows.extend(visibility.own_rows_for_scan(id)?);
        let counted =
            self.count_without_scan(request, &layout, &buckets, &view.borrow())?.filter(|_| own_rows.is_empty());
        let yields = request.table.engine == Engine::Vinyl;
        let slices = SliceRequest {
            index: request.index,
            descending: request.descending,
            ranges: request.ranges.iter().map(|part| range(&layout, request.index, part)).collect::<Result<_>>()?,
            buckets: buckets.clone(),
            rows_max: request.rows_max,
            layout: Arc::clone(&layout),
        };
        let scan = ReadViewScan::new(view, slices, yields)?.with_own_rows(own_rows);
        let goes_by_copy = is_current && scan.is_full_scan() && counted.is_none() && !layout.table.is_relocating();
        let place = if goes_by_copy { columns::begin_cached_scan(&layout, &buckets)? } else { None };
        Ok(ScanCursor {
            storage: self,
            table: Arc::clone(&request.table),
            scan,
            _attachment: visibility.attachment(),
            walk: BoxCursor::new(id, request.index),
            copy_position: place,
            columns: request.columns.clone(),
            registration: reading,
            as_replica: as_replica.map(|planned| (layout, planned)),
            known_count: counted,
            last_slice_bytes: 0,
        })
    }

    /// Returns the size of the space, if the scan only counts rows and covers all rows of the space.
    fn count_without_scan(
        &self,
        request: &ScanRequest,
        layout: &Layout,
        buckets: &[BucketRange],
        view: &ReadView,
    ) -> Result<Option<usize>> {
        let is_open = request.index == 0 && matches!(&request.ranges[..], [range] if *range == KeyRange::default());
        let id = layout.table.id;
        if !request.count_only || !is_open || !self.stores_only_these_buckets(layout, buckets) || view.has_changes(id) {
            return Ok(None);
        }
        Space(id).len(0).map(Some)
    }

    /// Returns the table's local layout, if it matches the definition that the statement was planned on.
    fn check_definition(&self, table: &Table) -> Result<Arc<Layout>> {
        match self.served_tables().for_reader(table.id, table.version) {
            Some(layout) if layout.table.version == table.version => Ok(Arc::clone(layout)),
            Some(_) => {
                let message = format!("table \"{}\" was changed while the statement ran", table.name);
                Err(Error::new(Code::SchemaChanged, message))
            }
            None => Err(self.served_tables().missing_table_error(table.id)),
        }
    }

    /// The approximate number of a table's rows on this instance.
    ///
    /// Errors: Tarantool's error when the space does not exist.
    pub fn row_count(&self, table: model::TableId) -> Result<u64> {
        Space(table).len(0).map(|len| len as u64)
    }
}

fn range(layout: &Layout, index: u32, range: &KeyRange) -> Result<SliceRange> {
    let lower = condition(layout, index, &range.lower, [Operator::GreaterOrEqual, Operator::Greater])?;
    let upper = condition(layout, index, &range.upper, [Operator::LessOrEqual, Operator::Less])?;
    Ok(SliceRange { lower, upper, bucket: range.bucket })
}

/// Converts a bound on a prefix of the index's columns. `operators` are for an inclusive and an exclusive bound.
fn condition(
    layout: &Layout,
    index: u32,
    bound: &Option<Bound>,
    operators: [Operator; 2],
) -> Result<Option<Condition>> {
    let Some(bound) = bound else { return Ok(None) };
    let columns = index_columns(layout, index)?;
    if bound.values.is_empty() || bound.values.len() > columns.len() {
        return Err(Error::internal("a bound of a scan has more values than the index has columns"));
    }
    let values = bound.values.iter().map(|value| {
        let mut bytes = Vec::new();
        value.write_stored(&mut bytes);
        bytes
    });
    let operator = operators[usize::from(!bound.inclusive)];
    Ok(Some(Condition { operator, columns: columns[..bound.values.len()].to_vec(), values: values.collect() }))
}
