//! The *form* of a value is the Arrow type that holds it. Each type has a general form, which holds all its values.
//!
//! | type            | general form                       | other forms                                        |
//! |-----------------|------------------------------------|----------------------------------------------------|
//! | `numeric`       | `PACKED`: bytes, for any size      | a decimal, if all values are finite and of one scale |
//! | arrays, records | `PACKED`, for any dimensions       | a list, as scans and aggregates make it            |
//! | vectors         | `PACKED`                           | a list, as scans make it                           |
//! | OIDs            | Int64                              |                                                    |
//! | all others      | that of a table's column           |                                                    |

use datafusion::arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, AsArray, BinaryArray, BinaryViewBuilder, BooleanArray, ListArray,
    PrimitiveArray, StringViewBuilder,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Decimal256Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
    IntervalMonthDayNanoType, Time64MicrosecondType, TimestampMicrosecondType,
};
use model::interval::IntervalUnitName;
use model::msgpack::Reader;
use model::temporal::widen_date;
use model::{ColumnType, Decimal, Error, Result, Value};
use scalar::call::{FromValue, IntoValue, from_value};
use scalar::{Base, Modifier, Numeric, Type};
use sql_functions::functions::packed_numbers::{pack, unpack_decimal};
use sql_functions::functions::{interval_text, intervals};
use sql_functions::types::arrow_type;
use std::sync::Arc;

pub const PACKED: DataType = DataType::BinaryView;
/// MessagePack as clients get it. Only the columns of a result have this form, and nothing reads it.
pub const ENCODED: DataType = DataType::Binary;
pub const NARROW_DIGITS_MAX: u8 = 38;
const WIDE_DIGITS_MAX: u8 = 76;

pub fn general_form(ty: &Type) -> DataType {
    match ty {
        Type::Array(_) | Type::Record(_) | Type::Base(Base::NUMERIC | Base::RECORD, _) => PACKED,
        Type::Base(Base::INTERVAL, _) => arrow_type(ColumnType::Interval),
        Type::Base(Base::INT2VECTOR | Base::OIDVECTOR, _) => PACKED,
        Type::Base(base, _) if matches!(*base, Base::OID | Base::XID) || base.is_oid_alias() => DataType::Int64,
        Type::Base(base, _) => base.column_type().map_or(DataType::Utf8View, arrow_type),
        Type::Enum(_) => DataType::Utf8View,
    }
}

/// The most digits that the values of a form have before the point, and those that all have after it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Digits {
    pub whole: u8,
    pub scale: u8,
}

impl Digits {
    pub fn of(form: &DataType) -> Option<Self> {
        let (precision, scale) = match *form {
            DataType::Int16 => (5, 0),
            DataType::Int32 => (10, 0),
            DataType::Int64 => (19, 0),
            DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
                (precision, scale.try_into().ok()?)
            }
            _ => return None,
        };
        Some(Self { whole: precision.checked_sub(scale)?, scale })
    }

    pub fn of_constant(number: Decimal) -> Self {
        let digits = number.unscaled.unsigned_abs().checked_ilog10().map_or(1, |exponent| exponent as u8 + 1);
        Self { whole: digits.saturating_sub(number.scale), scale: number.scale }
    }

    pub fn max(self, other: Self) -> Self {
        Self { whole: self.whole.max(other.whole), scale: self.scale.max(other.scale) }
    }

    pub fn of_sum(self, other: Self) -> Self {
        Self { whole: self.max(other).whole + 1, ..self.max(other) }
    }

    pub fn of_product(self, other: Self) -> Self {
        Self { whole: self.whole + other.whole, scale: self.scale + other.scale }
    }

    /// Those that hold the values of all alternatives. None unless they have one scale.
    pub fn common(all: impl Iterator<Item = Option<Self>>) -> Option<Self> {
        all.reduce(|all, next| all.zip(next).filter(|(a, b)| a.scale == b.scale).map(|(a, b)| a.max(b))).flatten()
    }

    /// None if no decimal has so many.
    pub fn form(self) -> Option<DataType> {
        let precision = self.whole.checked_add(self.scale).filter(|digits| *digits <= WIDE_DIGITS_MAX)?;
        let form = if precision <= NARROW_DIGITS_MAX { DataType::Decimal128 } else { DataType::Decimal256 };
        Some(form(precision, self.scale as i8))
    }
}

pub fn mismatch() -> Error {
    Error::internal("a value does not fit the form of its column")
}

/// Reads a column of any form.
pub fn read(array: &dyn Array, ty: &Type) -> Result<Vec<Value>> {
    fn each<T>(items: impl IntoIterator<Item = Option<T>>, value: impl Fn(T) -> Result<Value>) -> Result<Vec<Value>> {
        items.into_iter().map(|item| item.map_or(Ok(Value::Null), &value)).collect()
    }
    fn numbers<T: ArrowPrimitiveType>(array: &dyn Array, value: impl Fn(T::Native) -> Value) -> Result<Vec<Value>> {
        let array = array.as_primitive_opt::<T>().ok_or_else(mismatch)?;
        Ok(array.iter().map(|item| item.map_or(Value::Null, &value)).collect())
    }
    match array.data_type() {
        DataType::Null => Ok(vec![Value::Null; array.len()]),
        DataType::Boolean => each(array.as_boolean(), |truth| Ok(Value::Boolean(truth))),
        DataType::Int16 => numbers::<Int16Type>(array, IntoValue::into_value),
        DataType::Int32 => numbers::<Int32Type>(array, IntoValue::into_value),
        DataType::Int64 => numbers::<Int64Type>(array, Value::Integer),
        DataType::Float32 => numbers::<Float32Type>(array, IntoValue::into_value),
        DataType::Float64 => numbers::<Float64Type>(array, Value::Double),
        DataType::Decimal128(_, scale @ 0..=38) => {
            numbers::<Decimal128Type>(array, |it| Value::Decimal(Decimal::new(it, *scale as u8)))
        }
        DataType::Decimal256(_, scale) => each(array.as_primitive::<Decimal256Type>(), |it| {
            Ok(format!("{it}e-{scale}").parse::<Numeric>()?.into_value())
        }),
        DataType::Date32 => numbers::<Date32Type>(array, |days| Value::Date(widen_date(days))),
        DataType::Time64(_) => numbers::<Time64MicrosecondType>(array, Value::Time),
        DataType::Timestamp(_, None) => numbers::<TimestampMicrosecondType>(array, Value::Timestamp),
        DataType::Timestamp(..) => numbers::<TimestampMicrosecondType>(array, Value::TimestampTz),
        DataType::Interval(_) => numbers::<IntervalMonthDayNanoType>(array, |it| Value::Text(interval_text(it))),
        DataType::Utf8 => each(array.as_string::<i32>(), |text| read_text(text, ty)),
        DataType::Utf8View => each(array.as_string_view(), |text| read_text(text, ty)),
        DataType::BinaryView if ty.base() == Base::BYTEA => each(array.as_binary_view(), |it| Ok(it.into_value())),
        DataType::BinaryView => each(array.as_binary_view(), |it| unpack(it, ty)),
        DataType::List(_) => {
            let of_vector = || ty.base().element().map(Type::from);
            let element = &ty.element().cloned().or_else(of_vector).ok_or_else(mismatch)?;
            each(array.as_list::<i32>().iter(), |items| read(&items, element).map(Value::Array))
        }
        _ => Err(mismatch()),
    }
}

fn read_text(text: &str, ty: &Type) -> Result<Value> {
    match *ty {
        Type::Base(Base::UUID, _) => model::value::parse_uuid(text).map(Value::Uuid),
        // The elements of a stored array have no padding.
        Type::Base(Base::BPCHAR, Modifier::Length(length)) => text.into_value().coerce(ColumnType::Char { length }),
        _ => Ok(text.into_value()),
    }
}

/// Builds a column. `ty` is the type of each value, or of each item if the form is a list.
pub fn write(values: &[Value], ty: &Type, form: &DataType) -> Result<ArrayRef> {
    fn numbers<T: ArrowPrimitiveType>(
        values: &[Value],
        form: &DataType,
        number: fn(&Value) -> Option<T::Native>,
    ) -> Result<ArrayRef> {
        let item =
            |value: &Value| if value.is_null() { Ok(None) } else { number(value).map(Some).ok_or_else(mismatch) };
        let array = values.iter().map(item).collect::<Result<PrimitiveArray<T>>>()?;
        PrimitiveArray::<T>::is_compatible(form)
            .then(|| Arc::new(array.with_data_type(form.clone())) as _)
            .ok_or_else(mismatch)
    }
    match form {
        DataType::Boolean => {
            Ok(Arc::new(values.iter().map(from_value::<Option<bool>>).collect::<Result<BooleanArray>>()?))
        }
        DataType::Int16 => numbers::<Int16Type>(values, form, |it| i16::from_value(it)),
        DataType::Int32 => numbers::<Int32Type>(values, form, |it| i32::from_value(it)),
        DataType::Int64 => numbers::<Int64Type>(values, form, |it| i64::from_value(it)),
        DataType::Float32 => numbers::<Float32Type>(values, form, |it| Some(float(it)? as f32)),
        DataType::Float64 => numbers::<Float64Type>(values, form, float),
        DataType::Decimal128(..) => {
            numbers::<Decimal128Type>(
                values,
                form,
                |it| if let Value::Decimal(it) = it { Some(it.unscaled) } else { None },
            )
        }
        DataType::Date32 => {
            numbers::<Date32Type>(values, form, |it| Some(ticks(it)?.clamp(i32::MIN.into(), i32::MAX.into()) as i32))
        }
        DataType::Time64(_) => numbers::<Time64MicrosecondType>(values, form, ticks),
        DataType::Timestamp(..) => numbers::<TimestampMicrosecondType>(values, form, ticks),
        DataType::Interval(_) => numbers::<IntervalMonthDayNanoType>(values, form, |it| {
            intervals::parse(FromValue::from_value(it)?, IntervalUnitName::Second).ok()
        }),
        DataType::Utf8View => write_texts(values),
        DataType::BinaryView => Ok(write_binary(values, ty.base() != Base::BYTEA)),
        DataType::Binary => {
            let encoded = |value: &Value| {
                let mut bytes = Vec::new();
                value.write_result(&mut bytes);
                (!value.is_null()).then_some(bytes)
            };
            Ok(Arc::new(values.iter().map(encoded).collect::<BinaryArray>()))
        }
        DataType::List(item) => {
            let lists = values
                .iter()
                .map(|it| Ok(from_value::<Option<&[Value]>>(it)?.unwrap_or_default()))
                .collect::<Result<Vec<_>>>()?;
            let offsets = OffsetBuffer::from_lengths(lists.iter().map(|list| list.len()));
            let nulls = values.iter().any(Value::is_null).then(|| values.iter().map(|it| !it.is_null()).collect());
            let items = write(&lists.concat(), ty, item.data_type())?;
            Ok(Arc::new(ListArray::try_new(item.clone(), offsets, items, nulls).map_err(|_| mismatch())?))
        }
        _ => Err(mismatch()),
    }
}

/// Arrow would sort a NaN with the sign bit before all numbers.
fn float(value: &Value) -> Option<f64> {
    f64::from_value(value).map(|float| if float.is_nan() { f64::NAN } else { float })
}

fn ticks(value: &Value) -> Option<i64> {
    match value {
        Value::Date(it) | Value::Time(it) | Value::Timestamp(it) | Value::TimestampTz(it) => Some(*it),
        _ => None,
    }
}

/// Like `write`, without copying long strings.
pub fn write_owned(values: Vec<Value>, ty: &Type, form: &DataType) -> Result<ArrayRef> {
    const MOVED_BYTES_MIN: usize = 1 << 20;
    let is_long = |value: &Value| matches!(value, Value::Text(text) if text.len() >= MOVED_BYTES_MIN);
    if *form != DataType::Utf8View || !values.iter().any(is_long) {
        return write(&values, ty, form);
    }
    let mut builder = StringViewBuilder::with_capacity(values.len());
    for value in values {
        match value {
            Value::Text(text) if text.len() >= MOVED_BYTES_MIN => {
                let length = u32::try_from(text.len()).map_err(|_| mismatch())?;
                let block = builder.append_block(text.into_bytes().into());
                builder.try_append_view(block, 0, length).map_err(|_| mismatch())?;
            }
            other => builder.append_option(from_value::<Option<&str>>(&other)?),
        }
    }
    Ok(Arc::new(builder.finish()))
}

fn write_texts(values: &[Value]) -> Result<ArrayRef> {
    let mut builder = StringViewBuilder::with_capacity(values.len());
    for value in values {
        match value {
            Value::Uuid(_) => builder.append_value(value.to_string()),
            _ => builder.append_option(from_value::<Option<&str>>(value)?),
        }
    }
    Ok(Arc::new(builder.finish()))
}

fn unpack(bytes: &[u8], ty: &Type) -> Result<Value> {
    unpack_decimal(bytes)
        .map_or_else(|| scalar::encoding::read_value(&mut Reader::new(bytes), ty), |it| Ok(Value::Decimal(it)))
}

fn write_binary(values: &[Value], is_packed: bool) -> ArrayRef {
    let (mut builder, mut packed) = (BinaryViewBuilder::with_capacity(values.len()), Vec::new());
    for value in values {
        match value {
            Value::Null => builder.append_null(),
            Value::Bytes(bytes) if !is_packed => builder.append_value(bytes),
            _ => {
                packed.clear();
                pack(value, &mut packed);
                builder.append_value(&packed);
            }
        }
    }
    Arc::new(builder.finish())
}
