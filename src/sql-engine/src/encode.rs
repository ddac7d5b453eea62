//! Encodes result batches as MessagePack rows, in the form that users see (the rules of `model::Value::write_result`).
//!
//! Rows are written one by one, but the writer for each column is chosen once per batch.

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryViewArray, BooleanArray, Decimal128Array, PrimitiveArray, RecordBatch,
    StringViewArray,
};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Field, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type,
    Int64Type, IntervalMonthDayNanoType, IntervalUnit, Schema, Time64MicrosecondType, TimeUnit,
    TimestampMicrosecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use model::msgpack::{
    write_array_len, write_bin, write_bool, write_double, write_int, write_nil, write_str, write_uint,
};
use model::value::parse_uuid;
use model::{Code, ColumnType, Decimal, Error, Result, Value};
use sql_functions::errors::from_datafusion_error;
use sql_functions::functions::{convert::to_text, interval_text};
use sql_functions::types::{ENCODED_MARK, column_type_from_metadata};

/// Appends each row of a batch as an array. `schema` is the result's, which has type marks that the batch may lack.
pub fn write_batch(batch: &RecordBatch, schema: &Schema, out: &mut Vec<u8>) -> Result<()> {
    let columns: Vec<ArrayRef> = batch.columns().iter().map(to_output_type).collect::<Result<_>>()?;
    let writers = columns.iter().zip(schema.fields()).map(|(array, field)| writer(array, field));
    let writers = writers.collect::<Result<Vec<_>>>()?;
    for row in 0..batch.num_rows() {
        write_array_len(out, writers.len());
        for (write, array) in writers.iter().zip(&columns) {
            if array.is_null(row) { write_nil(out) } else { write(row, out) }
        }
    }
    Ok(())
}

/// Casts a column to the one Arrow type that is used to output its kind: strings, binaries, times and so on.
fn to_output_type(array: &ArrayRef) -> Result<ArrayRef> {
    let to = match array.data_type() {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Dictionary(..) => DataType::Utf8View,
        DataType::Binary | DataType::LargeBinary | DataType::FixedSizeBinary(_) => DataType::BinaryView,
        DataType::Decimal32(p, s) | DataType::Decimal64(p, s) => DataType::Decimal128(*p, *s),
        DataType::Decimal256(_, s) => DataType::Decimal128(38, *s),
        DataType::Float16 => DataType::Float32,
        DataType::Date64 => DataType::Date32,
        DataType::Time32(_) | DataType::Time64(_) => DataType::Time64(TimeUnit::Microsecond),
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
        DataType::Interval(_) | DataType::Duration(_) => DataType::Interval(IntervalUnit::MonthDayNano),
        _ => return Ok(array.clone()),
    };
    if *array.data_type() == to {
        return Ok(array.clone());
    }
    let options = CastOptions { safe: false, ..CastOptions::default() };
    cast_with_options(array, &to, &options)
        .map_err(|error| Error::new(Code::ValueOutOfRange, format!("a result value is out of range: {error}")))
}

type Writer<'a> = Box<dyn Fn(usize, &mut Vec<u8>) + 'a>;

fn writer<'a>(array: &'a ArrayRef, field: &Field) -> Result<Writer<'a>> {
    Ok(match array.data_type() {
        DataType::Null => Box::new(|_, out| write_nil(out)),
        DataType::Boolean => {
            let array: &BooleanArray = array.as_boolean();
            Box::new(move |row, out| write_bool(out, array.value(row)))
        }
        DataType::Int8 => integer_writer::<Int8Type>(array),
        DataType::Int16 => integer_writer::<Int16Type>(array),
        DataType::Int32 => integer_writer::<Int32Type>(array),
        DataType::Int64 => integer_writer::<Int64Type>(array),
        DataType::UInt8 => integer_writer::<UInt8Type>(array),
        DataType::UInt16 => integer_writer::<UInt16Type>(array),
        DataType::UInt32 => integer_writer::<UInt32Type>(array),
        DataType::UInt64 => primitive_writer::<UInt64Type>(array, |value, out| write_uint(out, value)),
        DataType::Float32 => primitive_writer::<Float32Type>(array, |value, out| write_double(out, value.into())),
        DataType::Float64 => primitive_writer::<Float64Type>(array, |value, out| write_double(out, value)),
        DataType::Decimal128(_, scale) => decimal_writer(array, *scale)?,
        DataType::Utf8View => string_writer(array, field),
        DataType::BinaryView if field.metadata().contains_key(ENCODED_MARK) => {
            let array: &BinaryViewArray = array.as_binary_view();
            Box::new(move |row, out| out.extend_from_slice(array.value(row)))
        }
        DataType::BinaryView => {
            let array: &BinaryViewArray = array.as_binary_view();
            Box::new(move |row, out| write_bin(out, array.value(row)))
        }
        DataType::Date32 => primitive_writer::<Date32Type>(array, |day, out| {
            Value::Date(model::temporal::widen_date(day)).write_external(out)
        }),
        DataType::Time64(_) => {
            primitive_writer::<Time64MicrosecondType>(array, |time, out| Value::Time(time).write_external(out))
        }
        DataType::Timestamp(_, None) => {
            primitive_writer::<TimestampMicrosecondType>(array, |time, out| Value::Timestamp(time).write_external(out))
        }
        DataType::Timestamp(_, Some(_)) => primitive_writer::<TimestampMicrosecondType>(array, |time, out| {
            Value::TimestampTz(time).write_external(out)
        }),
        DataType::List(item) => {
            let array = array.as_list::<i32>();
            let item = item.clone();
            Box::new(move |row, out| write_list(&array.value(row), &item, out))
        }
        DataType::Interval(_) => primitive_writer::<IntervalMonthDayNanoType>(array, |by, out| {
            write_str(out, &interval_text(by));
        }),
        // A struct with named fields is printed with the names, by the arm below.
        DataType::Struct(fields) if fields.iter().all(|field| is_numbered(field.name())) => {
            let rows = to_text(array).map_err(from_datafusion_error)?.as_string_view().clone();
            Box::new(move |row, out| write_str(out, rows.value(row)))
        }
        _ => formatted_writer(array)?,
    })
}

/// Whether a struct field has a positional name that DataFusion generated: `c0`, or `1`.
fn is_numbered(name: &str) -> bool {
    name.strip_prefix('c').unwrap_or(name).parse::<u32>().is_ok()
}

fn primitive_writer<'a, T: ArrowPrimitiveType>(
    array: &'a ArrayRef,
    write: impl Fn(T::Native, &mut Vec<u8>) + 'a,
) -> Writer<'a> {
    let array: &PrimitiveArray<T> = array.as_primitive();
    Box::new(move |row, out| write(array.value(row), out))
}

fn integer_writer<'a, T: ArrowPrimitiveType>(array: &'a ArrayRef) -> Writer<'a>
where
    T::Native: Into<i64>,
{
    primitive_writer::<T>(array, |value, out| write_int(out, value.into()))
}

fn decimal_writer(array: &ArrayRef, scale: i8) -> Result<Writer<'_>> {
    let array: &Decimal128Array = array.as_primitive();
    let scale = u8::try_from(scale).map_err(|_| Error::internal("a decimal has a negative scale"))?;
    Ok(Box::new(move |row, out| Decimal { unscaled: array.value(row), scale }.write_result(out)))
}

fn string_writer<'a>(array: &'a ArrayRef, field: &Field) -> Writer<'a> {
    let array: &StringViewArray = array.as_string_view();
    if column_type_from_metadata(field) == Some(ColumnType::Uuid) {
        return Box::new(move |row, out| match parse_uuid(array.value(row)) {
            Ok(uuid) => Value::Uuid(uuid).write_external(out),
            Err(_) => write_str(out, array.value(row)),
        });
    }
    Box::new(move |row, out| write_str(out, array.value(row)))
}

/// Writes a list as an array, or as NULL if its items have no output format.
fn write_list(items: &ArrayRef, field: &Field, out: &mut Vec<u8>) {
    let mut inner = Vec::new();
    let written = to_output_type(items).and_then(|items| {
        let write = writer(&items, field)?;
        write_array_len(&mut inner, items.len());
        for row in 0..items.len() {
            if items.is_null(row) { write_nil(&mut inner) } else { write(row, &mut inner) }
        }
        Ok(())
    });
    match written {
        Ok(()) => out.extend_from_slice(&inner),
        Err(_) => write_nil(out),
    }
}

/// Returns a writer that uses Arrow's text format, for maps and other types without an output format.
fn formatted_writer(array: &ArrayRef) -> Result<Writer<'_>> {
    const OPTIONS: &FormatOptions<'static> = &FormatOptions::new();
    let formatter = ArrayFormatter::try_new(array.as_ref(), OPTIONS)
        .map_err(|error| Error::new(Code::Unsupported, format!("cannot format a result value: {error}")))?;
    Ok(Box::new(move |row, out| write_str(out, &formatter.value(row).to_string())))
}
