//! Runs the operations of `crud::wire` on keys in the in-memory cluster, as masters run them for transactions and
//! scripts.

use super::cluster::Shared;
use super::store::encode;
use crud::wire::{self, Op, OpKind};
use model::msgpack::{Reader, write_array_len};
use model::{BucketId, Code, ColumnType, Error, Result, Table, Value};
use sql_cluster::RowChange;
use sql_front::routine::ScriptStorage;

impl Shared {
    /// Runs an operation, and appends its response.
    pub fn operate(&self, table: &Table, bucket: BucketId, operation: &[u8], response: &mut Vec<u8>) -> Result<()> {
        let op = Op::read(&mut Reader::new(operation))?;
        if !matches!(op.verb, OpKind::Get | OpKind::Update | OpKind::Delete) {
            let count = self.write(table, vec![change_of(table, &op, Vec::new())?])?;
            wire::write_count_result(response, count);
            return Ok(());
        }
        let Some(row) = self.row(table, &values_of(table, op.payload, &table.primary_key)?)? else {
            wire::write_empty_result(response);
            return Ok(());
        };
        write_array_len(response, 1);
        response.extend(encode(table, bucket, &row));
        if op.verb.is_write() {
            self.write(table, vec![change_of(table, &op, row)?])?;
        }
        Ok(())
    }
}

/// The storage of a script.
pub(super) struct ScriptRows<'s>(pub &'s Shared);

impl ScriptStorage for ScriptRows<'_> {
    fn operate(
        &mut self,
        layout: &crud::Layout,
        bucket: BucketId,
        operation: &[u8],
        response: &mut Vec<u8>,
    ) -> Result<()> {
        self.0.operate(&layout.table, bucket, operation, response)
    }
}

/// The values of a tuple or key, of these columns.
pub(super) fn values_of(table: &Table, mut payload: Reader<'_>, columns: &[usize]) -> Result<Vec<Value>> {
    payload.array_len()?;
    if !table.is_global() {
        payload.skip()?;
    }
    columns.iter().map(|at| Value::read_stored(&mut payload, table.columns[*at].ty)).collect()
}

/// The change that a write makes. Only an update needs the `old` row.
pub(super) fn change_of(table: &Table, op: &Op<'_>, old: Vec<Value>) -> Result<RowChange> {
    let row = || values_of(table, op.payload, &Vec::from_iter(0..table.columns.len()));
    let key = || values_of(table, op.payload, &table.primary_key);
    Ok(match op.verb {
        OpKind::Insert => RowChange::Insert { row: row()? },
        OpKind::InsertOrSkip => RowChange::InsertOrSkip { row: row()? },
        OpKind::Replace => RowChange::Replace { row: row()? },
        OpKind::Delete => RowChange::Delete { key: key()?, expected: Vec::new() },
        OpKind::Update => {
            let mut operations = op.payload;
            operations.skip()?;
            RowChange::Update { key: key()?, expected: Vec::new(), set: updated(table, old, operations)? }
        }
        other => return Err(Error::internal(format!("{other:?} is not an operation on one key"))),
    })
}

/// The new values, as Tarantool computes them and the storage checks them.
fn updated(table: &Table, mut row: Vec<Value>, mut operations: Reader<'_>) -> Result<Vec<(usize, Value)>> {
    let mut set = Vec::new();
    for _ in 0..operations.array_len()? {
        operations.array_len()?;
        let operator = operations.str()?;
        let column = operations.uint()? as usize - 1 - table.first_column_field();
        let ty = table.columns[column].ty;
        let argument = Value::read_stored(&mut operations, ty)?;
        row[column] = match (operator, &row[column], argument) {
            ("+", Value::Integer(a), Value::Integer(b)) => summed(a.checked_add(b), ty)?,
            ("-", Value::Integer(a), Value::Integer(b)) => summed(a.checked_sub(b), ty)?,
            (_, _, argument) => argument,
        };
        set.push((column, row[column].clone()));
    }
    Ok(set)
}

fn summed(sum: Option<i64>, ty: ColumnType) -> Result<Value> {
    let sum = sum.ok_or_else(|| Error::new(Code::ValueOutOfRange, "the sum does not fit"))?;
    Value::Integer(sum).coerce(ty)
}
