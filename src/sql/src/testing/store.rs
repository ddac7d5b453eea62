//! The rows of one replicaset: real stored tuples, ordered by their keys.

use ::catalog::{ExistingRowsAction, PendingTableWork};
use model::msgpack::{Reader, write_array_len, write_uint};
use model::program::EvalContext;
use model::{BucketId, Code, ColumnType, Error, Index, Result, Table, TableId, Value};
use sql_cluster::{Bound, ScanRequest, TupleBatch};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The number of tuples in a batch, as in the real storage.
const SLICE_ROWS: usize = 4096;

/// Compares two values of one column; NULL comes first, as in Tarantool's indexes.
pub fn compare(a: &Value, b: &Value) -> Ordering {
    if matches!(a, Value::Array(_)) {
        return light::value::compare(a, b);
    }
    order(a, b).unwrap_or_else(|| panic!("values of different types in one column: {a} and {b}"))
}

fn order(a: &Value, b: &Value) -> Option<Ordering> {
    use Value::*;
    Some(match (a, b) {
        (Null, Null) => Ordering::Equal,
        (Null, _) => Ordering::Less,
        (_, Null) => Ordering::Greater,
        (Boolean(a), Boolean(b)) => a.cmp(b),
        (Integer(a), Integer(b)) => a.cmp(b),
        (Double(_), Double(_)) => light::value::compare(a, b),
        (Decimal(a), Decimal(b)) => a.cmp(b),
        (Integer(a), Decimal(b)) => model::Decimal::from(*a).cmp(b),
        (Decimal(a), Integer(b)) => a.cmp(&model::Decimal::from(*b)),
        (Integer(a), Double(b)) => (*a as f64).total_cmp(b),
        (Double(a), Integer(b)) => a.total_cmp(&(*b as f64)),
        (Text(a), Text(b)) => a.cmp(b),
        (Bytes(a), Bytes(b)) => a.cmp(b),
        (Uuid(a), Uuid(b)) => a.cmp(b),
        (Date(a), Date(b)) | (Time(a), Time(b)) | (Timestamp(a), Timestamp(b)) | (TimestampTz(a), TimestampTz(b)) => {
            a.cmp(b)
        }
        _ => return None,
    })
}

pub(super) fn compare_keys(a: &[Value], b: &[Value]) -> Ordering {
    a.iter().zip(b).map(|(a, b)| compare(a, b)).find(|o| o.is_ne()).unwrap_or(Ordering::Equal)
}

/// A row's values, as conditions read them.
struct Row<'a>(&'a [Value]);

impl EvalContext for Row<'_> {
    fn column(&self, position: usize) -> Result<Value> {
        self.0.get(position).cloned().ok_or_else(|| Error::internal("a row is shorter than its table"))
    }
}

/// A stored row: its bucket (0 in global tables), its values, and the tuple as Tarantool would keep it.
#[derive(Clone, Debug)]
struct Stored {
    bucket: BucketId,
    row: Vec<Value>,
    tuple: Vec<u8>,
}

/// The rows of one replicaset.
#[derive(Clone, Debug, Default)]
pub struct Store {
    tables: BTreeMap<TableId, Vec<Stored>>,
}

impl Store {
    /// Adds a row whose values are already coerced.
    ///
    /// Errors: `DuplicateKey` when the primary key or a unique key already exists.
    pub fn insert(&mut self, table: &Table, bucket: BucketId, mut row: Vec<Value>) -> Result<()> {
        table.complete_row(&mut row)?;
        let stored = Stored { bucket, tuple: encode(table, bucket, &row), row };
        match self.find(table, bucket, &key_of(table, &stored.row)) {
            Ok(_) => {
                let message = format!("table \"{}\" already has a row with this primary key", table.name);
                Err(Error::new(Code::DuplicateKey, message))
            }
            Err(at) => {
                self.check_unique(table, &stored.row)?;
                self.tables.entry(table.id).or_default().insert(at, stored);
                Ok(())
            }
        }
    }

    fn check_unique(&self, table: &Table, row: &[Value]) -> Result<()> {
        let rows = self.tables.get(&table.id).map_or(&[][..], Vec::as_slice);
        for index in table.indexes.iter().filter(|index| index.unique) {
            check_key_is_free(table, index, rows.iter(), row)?;
        }
        Ok(())
    }

    /// Validates and rewrites the rows of a table, as a master does for a pending schema change.
    ///
    /// Errors: those of `insert`.
    pub fn apply_table_work(&mut self, work: &PendingTableWork) -> Result<()> {
        let table = &work.table;
        self.add_columns(table);
        if work.rows == ExistingRowsAction::None && !work.adds_unique {
            return Ok(());
        }
        for Stored { bucket, row, .. } in self.tables.remove(&table.id).unwrap_or_default() {
            self.insert(table, bucket, row)?;
        }
        Ok(())
    }

    /// Returns the rows of a table, with the columns that its interim definition derives.
    pub fn complete_rows(&self, table: &Table) -> Result<Vec<Vec<Value>>> {
        let complete = |stored: &Stored| {
            let mut row = stored.row.clone();
            let derived = table.compute_columns(&Row(&stored.row))?.computed;
            derived.into_iter().for_each(|(position, value)| row[position] = value);
            Ok(row)
        };
        self.tables.get(&table.id).into_iter().flatten().map(complete).collect()
    }

    /// Extends the rows with columns that were added later. The tuples stay unchanged, as in Tarantool.
    pub fn add_columns(&mut self, table: &Table) {
        for Stored { row, .. } in self.tables.get_mut(&table.id).into_iter().flatten() {
            row.extend(table.columns[row.len()..].iter().map(|column| column.added.clone().unwrap_or(Value::Null)));
        }
    }

    /// Removes a row by its primary key.
    pub fn remove(&mut self, table: &Table, bucket: BucketId, key: &[Value]) -> Option<Vec<Value>> {
        let at = self.find(table, bucket, key).ok()?;
        Some(self.tables.get_mut(&table.id)?.remove(at).row)
    }

    /// The row with this primary key.
    pub fn get(&self, table: &Table, bucket: BucketId, key: &[Value]) -> Option<&[Value]> {
        let at = self.find(table, bucket, key).ok()?;
        Some(&self.tables.get(&table.id)?[at].row)
    }

    pub fn truncate(&mut self, table: TableId) {
        self.tables.remove(&table);
    }

    /// The index of the row with this key, or the index at which to insert it.
    fn find(&self, table: &Table, bucket: BucketId, key: &[Value]) -> std::result::Result<usize, usize> {
        let rows = self.tables.get(&table.id).map_or(&[][..], Vec::as_slice);
        rows.binary_search_by(|s| s.bucket.cmp(&bucket).then_with(|| compare_keys(&key_of(table, &s.row), key)))
    }

    /// The key and the tuple of each row, in the order of an index.
    pub(super) fn index_entries(&self, table: &Table, index: u32) -> Vec<(Vec<Value>, &[u8])> {
        let key = |stored: &Stored| {
            let bucket = (index == 0 && !table.is_global()).then_some(Value::Integer(stored.bucket.into()));
            bucket.into_iter().chain(index_columns(table, index).iter().map(|at| stored.row[*at].clone())).collect()
        };
        let rows = self.tables.get(&table.id).into_iter().flatten();
        let mut entries: Vec<(Vec<Value>, &[u8])> = rows.map(|stored| (key(stored), &stored.tuple[..])).collect();
        entries.sort_by(|(a, _), (b, _)| compare_keys(a, b));
        entries
    }

    /// The batches that a scan reads. Bounds apply to a prefix of the index's columns, regardless of buckets.
    pub fn scan(&self, request: &ScanRequest) -> Vec<TupleBatch> {
        let table = &request.table;
        let rows = self.tables.get(&table.id).map_or(&[][..], Vec::as_slice);
        let columns = index_columns(table, request.index);
        let mut hits: Vec<(Vec<Value>, &Stored)> = rows
            .iter()
            .filter(|s| table.is_global() || request.buckets.iter().any(|range| range.contains(s.bucket)))
            .map(|s| (columns.iter().map(|at| s.row[*at].clone()).collect::<Vec<_>>(), s))
            .filter(|(key, _)| request.ranges.iter().any(|r| within(key, r.lower.as_ref(), r.upper.as_ref())))
            .collect();
        if request.index != 0 {
            hits.sort_by(|(a, _), (b, _)| compare_keys(a, b));
        }
        if request.descending {
            hits.reverse();
        }
        hits.truncate(request.rows_max.unwrap_or(usize::MAX));
        hits.chunks(SLICE_ROWS).map(slice).collect()
    }
}

/// Checks the global unique indexes of a table, given the stores of all replicasets.
///
/// Errors: `DuplicateKey`.
pub(super) fn check_global_unique(table: &Table, stores: &[&Store]) -> Result<()> {
    let rows = || stores.iter().filter_map(|store| store.tables.get(&table.id)).flatten();
    for index in table.indexes.iter().filter(|index| table.global_unique(index).is_some()) {
        for (at, stored) in rows().enumerate() {
            check_key_is_free(table, index, rows().take(at), &stored.row)?;
        }
    }
    Ok(())
}

fn check_key_is_free<'s>(
    table: &Table,
    index: &Index,
    mut others: impl Iterator<Item = &'s Stored>,
    row: &[Value],
) -> Result<()> {
    let has_null = index.columns.iter().any(|at| row[*at].is_null());
    if !has_null && others.any(|other| index.columns.iter().all(|at| other.row[*at] == row[*at])) {
        let message = format!("table \"{}\" already has a row with this key of \"{}\"", table.name, index.name);
        return Err(Error::new(Code::DuplicateKey, message));
    }
    Ok(())
}

fn slice(hits: &[(Vec<Value>, &Stored)]) -> TupleBatch {
    let mut batch = TupleBatch::default();
    for (_, stored) in hits {
        batch.bytes.extend_from_slice(&stored.tuple);
        batch.ends.push(batch.bytes.len() as u32);
    }
    batch
}

fn within(key: &[Value], lower: Option<&Bound>, upper: Option<&Bound>) -> bool {
    let holds = |bound: &Bound, wanted: Ordering| {
        // A bound comes from another instance, and may be of any type.
        let mut orders = key.iter().zip(&bound.values).map(|(a, b)| order(a, b));
        orders.find(|order| *order != Some(Ordering::Equal)).map_or(bound.inclusive, |order| order == Some(wanted))
    };
    lower.is_none_or(|bound| holds(bound, Ordering::Greater)) && upper.is_none_or(|bound| holds(bound, Ordering::Less))
}

/// The types of the parts of an index's key.
pub(super) fn key_types(table: &Table, index: u32) -> Vec<ColumnType> {
    let bucket = (index == 0 && !table.is_global()).then_some(ColumnType::Unsigned);
    bucket.into_iter().chain(index_columns(table, index).iter().map(|at| table.columns[*at].ty)).collect()
}

fn index_columns(table: &Table, index: u32) -> &[usize] {
    match table.indexes.iter().find(|i| i.id == index) {
        Some(index) => &index.columns,
        None => &table.primary_key,
    }
}

fn key_of(table: &Table, row: &[Value]) -> Vec<Value> {
    table.primary_key.iter().map(|at| row[*at].clone()).collect()
}

/// A tuple as Tarantool keeps it: the bucket id first, in sharded tables.
pub fn encode(table: &Table, bucket: BucketId, row: &[Value]) -> Vec<u8> {
    let mut tuple = Vec::new();
    write_array_len(&mut tuple, row.len() + table.first_column_field());
    if !table.is_global() {
        write_uint(&mut tuple, bucket.into());
    }
    row.iter().for_each(|value| value.write_stored(&mut tuple));
    debug_assert!(Reader::new(&tuple).array_len().is_ok());
    tuple
}
