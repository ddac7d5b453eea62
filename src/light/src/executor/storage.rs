//! The storage's side of a gather: runs the fragments of a request on the local rows, without yielding.
//!
//! The result of a part has, for each row of arguments, the count of rows, their size in bytes, and their values. The
//! `RowCounts` follow, if the fragment has counters. The response ends with the number of rows that its last part read.

use super::{Execution, Flow, RowCounts};
use crate::plan::Fragment;
use crate::protocol::{Part, Request, digest};
use crate::value::{compare, decode, encode, take_length, take_length_prefixed};
use crate::{Abort, Budget, Outcome};
use crud::Layout;
use crud::change::{ChangeColumns, RowChange};
use crud::scan::Direction;
use model::{Code, Error, Result, Table, TableId, Value};
use sharding::BucketRange;
use std::cmp::Ordering;
use std::sync::Arc;

/// The rows of one instance. Keys are whole MessagePack arrays. No method may yield.
pub trait Storage {
    /// Returns a table's layout, and the number of buckets in its own tier.
    ///
    /// Errors: `SchemaChanged` unless the table is served here with this version.
    fn table(&self, id: TableId, version: u64) -> Result<(Arc<Layout>, u32)>;

    /// Checks that this instance serves these buckets, and notes that the request reads them.
    ///
    /// Errors: `NoMaster`, `WrongBucket`.
    fn begin_read(&self, buckets: &[BucketRange], is_replicated: bool) -> Result<()>;

    /// Appends the tuple with this key of the primary index, if there is one.
    fn get(&self, table: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool>;

    fn seek(&self, table: TableId, index: u32, direction: Direction, key: &[u8]) -> Result<Box<dyn Cursor + '_>>;
}

/// A position in an index.
pub trait Cursor {
    /// Appends the next tuple; false at the end.
    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool>;
}

/// The rows that a fragment may see.
pub(super) struct LocalRows<'a> {
    pub storage: &'a dyn Storage,
    pub buckets: &'a [BucketRange],
    tables: Vec<(Arc<Layout>, u32)>,
}

impl LocalRows<'_> {
    pub fn table(&self, id: TableId) -> Result<(&Layout, u32)> {
        let found = self.tables.iter().find(|(layout, _)| layout.table.id == id);
        found.map(|(layout, count)| (&**layout, *count)).ok_or_else(|| Error::internal("a scan's table is not listed"))
    }
}

/// Runs a request, and returns the rows of its last part.
pub fn run_request(request: &Request, storage: &dyn Storage, budget: &Budget) -> Outcome<Vec<u8>> {
    let mut rows = Vec::with_capacity(256);
    for (part, expected) in &request.earlier {
        run_part(part, storage, budget, &mut rows)?;
        if digest(&rows) != *expected {
            return Err(Abort::RowsChanged);
        }
        rows.clear();
    }
    let rows_read = run_part(&request.part, storage, budget, &mut rows)?;
    if request.part.fragment.reports_rows_read {
        rows.extend((rows_read as u32).to_le_bytes());
    }
    Ok(rows)
}

/// Returns the number of rows read.
fn run_part(part: &Part, storage: &dyn Storage, budget: &Budget, out: &mut Vec<u8>) -> Outcome<usize> {
    let fragment = &*part.fragment;
    let tables = fragment.tables.iter().map(|(id, version)| storage.table(*id, *version));
    let local = LocalRows { storage, buckets: &part.buckets, tables: tables.collect::<Result<_>>()? };
    storage.begin_read(&part.buckets, local.tables.iter().any(|(layout, _)| layout.is_replicated()))?;
    let frame = vec![Value::Null; fragment.slot_count];
    let mut execution =
        Execution { frame, budget, local: Some(&local), exchange: None, counts: RowCounts::default(), rows_read: 0 };
    let mut arguments = &part.arguments[..];
    budget.charge_bytes(arguments.len())?;
    for _ in 0..part.argument_rows {
        budget.charge(2)?;
        fragment.inputs.iter().try_for_each(|slot| decode(&mut arguments, &mut execution.frame[*slot]))?;
        let (header, mut count) = (out.len(), 0_u32);
        out.extend_from_slice(&[0; 8]);
        execution.run(&fragment.root, &mut |this| {
            this.charge_slots(&fragment.outputs)?;
            fragment.outputs.iter().for_each(|slot| encode(&this.frame[*slot], out));
            count += 1;
            Ok(Flow::Continue)
        })?;
        let length = (out.len() - header - 8) as u32;
        out[header..][..4].copy_from_slice(&count.to_le_bytes());
        out[header + 4..][..4].copy_from_slice(&length.to_le_bytes());
    }
    execution.counts.encode(out);
    Ok(execution.rows_read)
}

/// The changes that a write request has found.
pub struct FoundChanges {
    pub layout: Arc<Layout>,
    pub bucket_count: u32,
    pub changes: Vec<RowChange>,
}

/// Converts the rows that `run_request` returned for a write request to changes.
pub fn changes_from_rows(fragment: &Fragment, mut rows: &[u8], storage: &dyn Storage) -> Outcome<FoundChanges> {
    let no_changes = || Error::internal("a write request has a fragment without changes");
    let (id, columns) = fragment.changes.as_ref().ok_or_else(no_changes)?;
    let (_, version) = fragment.tables.iter().find(|(table, _)| table == id).ok_or_else(no_changes)?;
    let (layout, bucket_count) = storage.table(*id, *version)?;
    let (count, mut values) = (take_length(&mut rows)?, take_length_prefixed(&mut rows)?);
    let mut rows = vec![vec![Value::Null; fragment.outputs.len()]; count];
    rows.iter_mut().flatten().try_for_each(|value| decode(&mut values, value))?;
    // Every statement locks its rows by ascending primary key, with which each row begins.
    if count > 1 && !depends_on_order(&layout.table, columns) {
        rows.sort_by(|a, b| {
            let mut parts = a.iter().zip(b).take(layout.table.primary_key.len()).map(|(a, b)| compare(a, b));
            parts.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
    }
    let changes = rows.into_iter().map(|row| columns.change(&layout.table, row).map_err(Abort::from_assignment_error));
    Ok(FoundChanges { changes: changes.collect::<Outcome<_>>()?, layout, bucket_count })
}

/// Whether a row may get a unique value that another has just given up, as in `SET position = position - 1`.
fn depends_on_order(table: &Table, columns: &ChangeColumns) -> bool {
    let Some(set) = &columns.set else { return false };
    let mut unique = table.indexes.iter().filter(|index| index.unique).flat_map(|index| &index.columns);
    unique.any(|at| set.contains(at) || table.columns[*at].expression.is_some())
}

impl Abort {
    /// The abort for a computed value that its column does not accept. DataFusion's results are converted through text,
    /// which allows a few more conversions, so a wrong type is left for it to judge.
    pub fn from_assignment_error(error: Error) -> Abort {
        if error.code == Code::WrongType { Abort::evaluation(error) } else { error.into() }
    }
}
