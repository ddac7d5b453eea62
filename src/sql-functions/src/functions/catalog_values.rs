//! Converts between Arrow and the values of `pgcatalog`.
//!
//! | PostgreSQL                                  | Arrow                  |
//! |---------------------------------------------|------------------------|
//! | `oid`, `xid`, `regclass` and its kin        | Int64                  |
//! | `int2vector`, `oidvector`, arrays           | a list of the elements |
//! | `interval`, given in microseconds           | MonthDayNano           |
//! | `name`, `"char"`, `aclitem`, `pg_node_tree` | Utf8View               |

use crate::errors::to_datafusion_error;
use crate::functions::arrays::build_list_array;
use crate::types::arrow_type;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryViewArray, BooleanArray, Float64Array, Int64Array, IntervalMonthDayNanoArray,
    StringViewArray, new_null_array,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Int64Type, IntervalMonthDayNano, IntervalUnit, TimestampMicrosecondType};
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::ColumnarValue;
use datafusion::scalar::ScalarValue;
use model::{Code, Decimal, Error, Value};
use postgres::types::Type;
use std::sync::Arc;

pub fn arrow_type_of(ty: Type) -> DataType {
    match ty.element() {
        Some(element) => DataType::new_list(arrow_type_of(element), true),
        None if ty == Type::OID || ty == Type::XID || ty.is_oid_alias() => DataType::Int64,
        None if ty == Type::INTERVAL => DataType::Interval(IntervalUnit::MonthDayNano),
        None => ty.column_type().map_or(DataType::Utf8View, arrow_type),
    }
}

fn unexpected_type() -> DataFusionError {
    let message = "the functions and types of the catalog take only strings, integers, booleans and arrays of them";
    to_datafusion_error(Error::new(Code::WrongType, message))
}

/// Converts one row of a column to a value of the catalog.
///
/// Errors: `WrongType` for a type that the catalog has no use for.
pub fn value_at(column: &ColumnarValue, row: usize) -> DfResult<Value> {
    match column {
        ColumnarValue::Scalar(scalar) => value_of(scalar.clone()),
        ColumnarValue::Array(array) => value_of(ScalarValue::try_from_array(array, row)?),
    }
}

fn value_of(scalar: ScalarValue) -> DfResult<Value> {
    use ScalarValue as S;
    Ok(match scalar {
        null if null.is_null() => Value::Null,
        S::Boolean(Some(flag)) => Value::Boolean(flag),
        S::Int16(Some(number)) => Value::Integer(number.into()),
        S::Int32(Some(number)) => Value::Integer(number.into()),
        S::Int64(Some(number)) => Value::Integer(number),
        S::Decimal128(Some(unscaled), _, scale @ 0..) => Value::Decimal(Decimal { unscaled, scale: scale as u8 }),
        S::Utf8(Some(text)) | S::Utf8View(Some(text)) | S::LargeUtf8(Some(text)) => Value::Text(text),
        S::List(list) => {
            let items = list.value(0);
            let values = (0..items.len()).map(|at| value_of(ScalarValue::try_from_array(&items, at)?));
            Value::Array(values.collect::<DfResult<_>>()?)
        }
        _ => return Err(unexpected_type()),
    })
}

/// Builds a column.
///
/// Errors: `WrongType` for a value of another type.
pub fn array_from_values(values: Vec<Value>, ty: &DataType) -> DfResult<ArrayRef> {
    macro_rules! collect {
        ($array:ty, $pattern:pat => $value:expr) => {{
            let cells = values.iter().map(|value| match value {
                $pattern => Ok(Some($value)),
                Value::Null => Ok(None),
                _ => Err(unexpected_type()),
            });
            Arc::new(cells.collect::<DfResult<$array>>()?)
        }};
    }
    let array: ArrayRef = match ty {
        _ if values.iter().all(Value::is_null) => new_null_array(ty, values.len()),
        DataType::List(item) => list_from(values, item.data_type())?,
        DataType::Boolean => collect!(BooleanArray, Value::Boolean(flag) => *flag),
        DataType::Utf8View => collect!(StringViewArray, Value::Text(text) => text.as_str()),
        DataType::BinaryView => collect!(BinaryViewArray, Value::Bytes(bytes) => bytes.as_slice()),
        DataType::Float32 | DataType::Float64 => collect!(Float64Array, Value::Double(number) => *number),
        DataType::Interval(_) => {
            let interval = |micros: i64| IntervalMonthDayNano::new(0, 0, micros * 1_000);
            collect!(IntervalMonthDayNanoArray, Value::Integer(micros) => interval(*micros))
        }
        _ => collect!(Int64Array, Value::Integer(number) | Value::TimestampTz(number) => *number),
    };
    if let (DataType::Timestamp(_, zone), Some(times)) = (ty, array.as_primitive_opt::<Int64Type>()) {
        let times = times.reinterpret_cast::<TimestampMicrosecondType>();
        return Ok(Arc::new(times.with_timezone_opt(zone.clone())));
    }
    Ok(cast_with_options(&array, ty, &CastOptions { safe: false, ..CastOptions::default() })?)
}

fn list_from(values: Vec<Value>, element: &DataType) -> DfResult<ArrayRef> {
    let nulls: NullBuffer = values.iter().map(|value| !value.is_null()).collect();
    let (mut elements, mut lengths) = (Vec::new(), Vec::with_capacity(values.len()));
    for value in values {
        let items = match value {
            Value::Array(items) => items,
            Value::Null => Vec::new(),
            _ => return Err(unexpected_type()),
        };
        lengths.push(items.len());
        elements.extend(items);
    }
    Ok(Arc::new(build_list_array(
        array_from_values(elements, element)?,
        OffsetBuffer::from_lengths(lengths),
        Some(nulls),
    )?))
}
