//! The row changes of SQL statements: how they are built from computed values, and encoded for `OpKind::Changes`.

use crate::RowWriter;
use crate::column_codec::ColumnCodec;
use crate::update::FIRST_FIELD_NUMBER;
use crate::wire::OpKind;
use model::computed::CompleteRow;
use model::{BucketId, ColumnType, Error, Result, Table, Value, msgpack, text};
use serde::{Deserialize, Serialize};

/// A change of one row, computed by a statement. Rows and keys are complete and already coerced to the column types.
#[derive(Clone, Debug, PartialEq)]
pub enum RowChange {
    /// Inserts a row; `DuplicateKey` when a row with the key is there.
    Insert {
        row: Vec<Value>,
    },
    /// Inserts a row whose key the statement found absent; `Conflict` when it exists now, so that the statement
    /// retries.
    InsertAbsent {
        row: Vec<Value>,
    },
    /// Inserts a row; counts as unchanged when a row with the key is there.
    InsertOrSkip {
        row: Vec<Value>,
    },
    Replace {
        row: Vec<Value>,
    },
    /// Changes the row at `key` when it still has the values of `expected` (column position, value): otherwise the
    /// whole request is refused with `Conflict` and the statement computes its changes again.
    Update {
        key: Vec<Value>,
        expected: Vec<(usize, Value)>,
        set: Vec<(usize, Value)>,
    },
    Delete {
        key: Vec<Value>,
        expected: Vec<(usize, Value)>,
    },
    /// An update of the primary key: deletes the row at `key` as `Delete` does, and inserts `row`. A write makes all
    /// such deletions before the insertions, and counts each pair as one changed row.
    Rekey {
        key: Vec<Value>,
        expected: Vec<(usize, Value)>,
        row: Vec<Value>,
    },
}

impl RowChange {
    /// Appends the change as an element of `OpKind::Changes`, and returns its bucket.
    ///
    /// Errors: those of `RowWriter::check`.
    pub fn encode(&self, writer: &RowWriter<'_>, out: &mut Vec<u8>) -> Result<BucketId> {
        let mut whole_row = |verb: OpKind, row: &[Value]| encode_whole_row(writer, verb, row, out);
        match self {
            RowChange::Insert { row } => whole_row(OpKind::Insert, row),
            RowChange::InsertAbsent { row } => whole_row(OpKind::InsertAbsent, row),
            RowChange::InsertOrSkip { row } => whole_row(OpKind::InsertOrSkip, row),
            RowChange::Replace { row } => whole_row(OpKind::Replace, row),
            RowChange::Rekey { .. } => Err(Error::internal("a change of a key must be split before it is encoded")),
            RowChange::Update { key, expected, set } => {
                let bucket = encode_expected(writer, OpKind::Update, key, expected, out)?;
                msgpack::write_array_len(out, set.len());
                for (column, value) in set {
                    writer.check(*column, value)?;
                    msgpack::write_array_len(out, 3);
                    msgpack::write_str(out, "=");
                    let field = column + writer.layout.table.first_column_field() + FIRST_FIELD_NUMBER as usize;
                    msgpack::write_uint(out, field as u64);
                    value.write_stored(out);
                }
                Ok(bucket)
            }
            RowChange::Delete { key, expected } => {
                let bucket = encode_expected(writer, OpKind::Delete, key, expected, out)?;
                msgpack::write_nil(out);
                Ok(bucket)
            }
        }
    }

    /// The values that the change knows of its row: the new ones, or the old ones of a deleted row. Others are NULL.
    pub fn known_values(&self, table: &Table) -> Vec<Value> {
        let (key, expected, set) = match self {
            RowChange::Update { key, expected, set } => (key, expected, &set[..]),
            RowChange::Delete { key, expected } => (key, expected, &[][..]),
            RowChange::Insert { row }
            | RowChange::InsertAbsent { row }
            | RowChange::InsertOrSkip { row }
            | RowChange::Rekey { row, .. }
            | RowChange::Replace { row } => return row.clone(),
        };
        let mut row = vec![Value::Null; table.columns.len()];
        table.primary_key.iter().zip(key).for_each(|(at, value)| row[*at] = value.clone());
        expected.iter().chain(set).for_each(|(at, value)| row[*at] = value.clone());
        row
    }
}

/// Like `RowChange::encode` of an `Insert`, for a borrowed row.
pub fn encode_insert(writer: &RowWriter<'_>, row: &[Value], out: &mut Vec<u8>) -> Result<BucketId> {
    encode_whole_row(writer, OpKind::Insert, row, out)
}

fn encode_whole_row(writer: &RowWriter<'_>, verb: OpKind, row: &[Value], out: &mut Vec<u8>) -> Result<BucketId> {
    msgpack::write_array_len(out, 2);
    out.push(verb as u8);
    writer.row_of_values(row, out)
}

/// Writes the verb, the key and the row's expected values. The caller must append Tarantool's update operations.
fn encode_expected(
    writer: &RowWriter<'_>,
    verb: OpKind,
    key: &[Value],
    expected: &[(usize, Value)],
    out: &mut Vec<u8>,
) -> Result<BucketId> {
    msgpack::write_array_len(out, 4);
    out.push(verb as u8);
    let bucket = writer.key_of_values(key, out)?;
    msgpack::write_array_len(out, expected.len() * 2);
    for (column, value) in expected {
        msgpack::write_uint(out, (column + writer.layout.table.first_column_field()) as u64);
        value.write_stored(out);
    }
    Ok(bucket)
}

/// The meaning of the rows of the query behind an UPDATE or DELETE. Each has the primary key, the old values of `read`,
/// and the new values of `set`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeColumns {
    pub read: Vec<usize>,
    /// The positions of the assigned columns; None for a DELETE.
    pub set: Option<Vec<usize>>,
}

impl ChangeColumns {
    /// The number of values in a row.
    pub fn width(&self, table: &Table) -> usize {
        table.primary_key.len() + self.read.len() + self.set.as_ref().map_or(0, Vec::len)
    }

    /// Like `RowChange::known_values`, with the new value of each generated column whose inputs are known.
    ///
    /// Errors: those of the expressions.
    pub fn changed_row(&self, table: &Table, change: &RowChange) -> Result<Vec<Value>> {
        let mut row = change.known_values(table);
        let Some(set) = &self.set else { return Ok(row) };
        let is_known = |at: usize| [&table.primary_key, &self.read, set].iter().any(|known| known.contains(&at));
        for (at, program) in table.generated_columns().filter(|(_, program)| program.columns().all(is_known)) {
            row[at] = program.evaluate(&CompleteRow(&row))?;
        }
        Ok(row)
    }

    /// Returns the change that a row of the query stands for.
    ///
    /// Errors: `NullViolation`, and those of `coerce_to_column`.
    pub fn change(&self, table: &Table, row: Vec<Value>) -> Result<RowChange> {
        let mut values = row.into_iter();
        let mut take = |column: usize| -> Result<Value> {
            let value = values.next().ok_or_else(|| Error::internal("a row of the query is too short"))?;
            coerce_to_column(table, column, value)
        };
        let key = table.primary_key.iter().map(|column| take(*column)).collect::<Result<Vec<_>>>()?;
        let expected = self.read.iter().map(|at| Ok((*at, take(*at)?))).collect::<Result<Vec<_>>>()?;
        let Some(set) = &self.set else { return Ok(RowChange::Delete { key, expected }) };
        let set = set.iter().map(|column| {
            let value = take(*column)?;
            if value.is_null() && !table.columns[*column].accepts_null() {
                return Err(null_violation(table, *column));
            }
            Ok((*column, value))
        });
        let set = set.collect::<Result<Vec<_>>>()?;
        Ok(RowChange::Update { key, expected, set })
    }
}

/// Converts a value that a statement assigns to a column.
///
/// Errors: `WrongType`, `ValueOutOfRange`.
pub fn coerce_to_column(table: &Table, column: usize, value: Value) -> Result<Value> {
    let column = &table.columns[column];
    let checked = array_as_json(value, column.ty).and_then(|value| text::assignment_cast(value, column.ty));
    let checked = checked.and_then(|value| {
        if column.ty == ColumnType::Json && !value.is_null() {
            let mut stored = Vec::new();
            value.write_stored(&mut stored);
            ColumnCodec::new(column.ty).check_stored(&stored)?;
        }
        model::precision::fit(value, column.spelling)
    });
    checked.map_err(|mut error| {
        error.message = format!("column \"{}\": {}", column.name, error.message);
        error
    })
}

/// Converts an array that is assigned to a JSON column, as `ColumnCodec::read` does for the statements on keys.
fn array_as_json(value: Value, ty: ColumnType) -> Result<Value> {
    if !ty.is_json() || !matches!(value, Value::Array(_)) {
        return Ok(value);
    }
    let mut encoded = Vec::new();
    value.write_external(&mut encoded);
    ColumnCodec::new(ty).read(&mut msgpack::Reader::new(&encoded))
}

pub fn null_violation(table: &Table, column: usize) -> Error {
    table.null_violation(&table.columns[column].name)
}
