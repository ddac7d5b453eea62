//! The decimal that stands for NUMERIC without a precision in signatures, over IPROTO, and in columns before format 23.

use model::msgpack::{Reader, write_array_len};
use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Result, Value};
use sql_cluster::result::{ResultColumn, RowSet};

/// Its scale. The zeros at the end of a value are padding.
pub const PADDED_SCALE: u8 = 10;

pub const PLAIN_NUMERIC: ColumnType = ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, scale: PADDED_SCALE };

/// Replaces `PLAIN_NUMERIC`, also as an element, with the type that it stands for.
pub fn with_all_digits(ty: ColumnType) -> ColumnType {
    match ty {
        PLAIN_NUMERIC => ColumnType::NUMERIC,
        _ if ty.scalar() == PLAIN_NUMERIC => ColumnType::NUMERIC.array(),
        _ => ty,
    }
}

/// Removes the zeros at the end of a number, also in an array.
pub fn without_padding(value: &Value) -> Value {
    match value {
        Value::Decimal(number) => Value::Decimal(number.normalized()),
        Value::Array(items) => Value::Array(items.iter().map(without_padding).collect()),
        other => other.clone(),
    }
}

/// Gives stored values the scales that the binder's scans give them.
pub fn rows_without_padding(set: RowSet) -> Result<RowSet> {
    if !set.columns.iter().any(|column| column.ty.is_padded()) {
        return Ok(set);
    }
    let (mut reader, mut rows) = (Reader::new(&set.rows), Vec::with_capacity(set.rows.len()));
    for _ in 0..set.count {
        write_array_len(&mut rows, reader.array_len()?);
        for column in set.columns.iter() {
            let value = reader.value()?;
            if column.ty.is_padded() { without_padding(&value) } else { value }.write_result(&mut rows);
        }
    }
    let column = |it: &ResultColumn| ResultColumn { name: it.name.clone(), ty: it.ty.without_padding() };
    Ok(RowSet { columns: set.columns.iter().map(column).collect(), rows, count: set.count })
}

/// The type of a parameter's constant default since format 23. As in PostgreSQL, a declared scale does not round it.
pub fn exact_default_type(declared: ColumnType) -> ColumnType {
    match declared.scalar() {
        ColumnType::Decimal { .. } if declared.element().is_some() => ColumnType::NUMERIC.array(),
        ColumnType::Decimal { .. } => ColumnType::NUMERIC,
        _ => declared,
    }
}

/// The most digits after the point that a NUMERIC without a precision has among inputs of these types.
pub fn plain_scale_max(inputs: impl IntoIterator<Item = ColumnType>) -> Option<u32> {
    inputs.into_iter().all(|ty| ty.scalar() != ColumnType::NUMERIC).then_some(PADDED_SCALE.into())
}
