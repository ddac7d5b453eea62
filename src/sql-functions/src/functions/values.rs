//! Converts between DataFusion's scalars and the values that expressions see outside it. An interval is its text.

use crate::functions::intervals::{self, IntervalUnitName, interval_text};
use crate::functions::packed_numbers::pack;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use model::temporal::{narrow_date, widen_date};
use model::{Decimal, Value};

pub fn value_of(scalar: ScalarValue) -> Option<Value> {
    use ScalarValue as S;
    Some(match scalar {
        null if null.is_null() => Value::Null,
        S::Boolean(value) => Value::Boolean(value?),
        S::Int16(value) => Value::Integer(value?.into()),
        S::Int32(value) => Value::Integer(value?.into()),
        S::Int64(value) => Value::Integer(value?),
        S::Float32(value) => Value::Double(value?.into()),
        S::Float64(value) => Value::Double(value?),
        S::Decimal128(value, _, scale) => Value::Decimal(Decimal { unscaled: value?, scale: scale.try_into().ok()? }),
        S::Utf8(value) | S::Utf8View(value) | S::LargeUtf8(value) => Value::Text(value?),
        S::Binary(value) | S::BinaryView(value) => Value::Bytes(value?),
        S::IntervalMonthDayNano(value) => Value::Text(interval_text(value?)),
        S::List(list) => {
            let items = list.value(0);
            Value::Array(
                (0..items.len()).map(|at| value_of(S::try_from_array(&items, at).ok()?)).collect::<Option<_>>()?,
            )
        }
        S::Date32(value) => Value::Date(widen_date(value?)),
        S::Time64Microsecond(value) => Value::Time(value?),
        S::TimestampMicrosecond(value, None) => Value::Timestamp(value?),
        S::TimestampMicrosecond(value, Some(_)) => Value::TimestampTz(value?),
        // Some of DataFusion's functions, such as `date_bin`, return other units.
        S::TimestampNanosecond(value, zone) => value_of(S::TimestampMicrosecond(Some(value?.div_euclid(1_000)), zone))?,
        S::TimestampMillisecond(value, zone) => {
            value_of(S::TimestampMicrosecond(Some(value?.checked_mul(1_000)?), zone))?
        }
        S::TimestampSecond(value, zone) => value_of(S::TimestampMillisecond(Some(value?.checked_mul(1_000)?), zone))?,
        S::Time64Nanosecond(value) => Value::Time(value? / 1_000),
        _ => return None,
    })
}

pub fn scalar_of(value: &Value, ty: &DataType) -> Option<ScalarValue> {
    use {DataType as T, ScalarValue as S};
    let decimal = |decimal: Decimal, precision: u8, scale: i8| {
        Some(S::Decimal128(Some(decimal.rescaled(scale.try_into().ok()?)?.unscaled), precision, scale))
    };
    Some(match (value, ty) {
        (Value::Null, _) => S::try_new_null(ty).ok()?,
        (Value::Boolean(value), T::Boolean) => S::Boolean(Some(*value)),
        (Value::Integer(value), T::Int16) => S::Int16(Some((*value).try_into().ok()?)),
        (Value::Integer(value), T::Int32) => S::Int32(Some((*value).try_into().ok()?)),
        (Value::Integer(value), T::Int64) => S::Int64(Some(*value)),
        (Value::Integer(value), T::Float64) => S::Float64(Some(*value as f64)),
        (Value::Integer(value), T::Decimal128(precision, scale)) => decimal((*value).into(), *precision, *scale)?,
        (Value::Decimal(value), T::Decimal128(precision, scale)) => decimal(*value, *precision, *scale)?,
        (Value::Decimal(_), T::BinaryView) => {
            let mut packed = Vec::new();
            pack(value, &mut packed);
            S::BinaryView(Some(packed))
        }
        (Value::Double(value), T::Float32) => S::Float32(Some(*value as f32)),
        (Value::Double(value), T::Float64) => S::Float64(Some(*value)),
        (Value::Text(value), T::Utf8) => S::Utf8(Some(value.clone())),
        (Value::Text(value), T::Utf8View) => S::Utf8View(Some(value.clone())),
        (Value::Uuid(_), T::Utf8View) => S::Utf8View(Some(value.to_string())),
        (Value::Text(value), T::LargeUtf8) => S::LargeUtf8(Some(value.clone())),
        (Value::Bytes(value), T::Binary) => S::Binary(Some(value.clone())),
        (Value::Bytes(value), T::BinaryView) => S::BinaryView(Some(value.clone())),
        (Value::Text(value), T::Interval(_)) => {
            S::IntervalMonthDayNano(Some(intervals::parse(value, IntervalUnitName::Second).ok()?))
        }
        (Value::Array(items), T::List(item)) => {
            let items = items.iter().map(|value| scalar_of(value, item.data_type())).collect::<Option<Vec<_>>>()?;
            S::List(S::new_list_nullable(&items, item.data_type()))
        }
        (Value::Date(value), T::Date32) => S::Date32(Some(narrow_date(*value)?)),
        (Value::Time(value), T::Time64(_)) => S::Time64Microsecond(Some(*value)),
        (Value::Timestamp(value) | Value::TimestampTz(value), T::Timestamp(_, zone)) => {
            S::TimestampMicrosecond(Some(*value), zone.clone())
        }
        _ => return None,
    })
}
