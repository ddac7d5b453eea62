//! `to_char`, `to_date`, `to_timestamp` and `to_number`, with PostgreSQL's templates.
//!
//! These are the kernels over Arrow's arrays. `scalar::templates` does most of the work.

mod read_number;

use crate::errors::to_datafusion_error;
use crate::functions::convert::convert_array;
use crate::functions::local_time::zone_argument;
use crate::functions::{Function, each_row, is_text, nullable, out_of_range, text, wrong_types_error, wrong_value};
use crate::types::arrow_type;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, Date32Array, Decimal128Array, StringViewArray, TimestampMicrosecondArray,
};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Decimal128Type, Field, Float32Type, Float64Type, Int64Type, IntervalMonthDayNanoType, IntervalUnit,
    Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use datafusion::scalar::ScalarValue;
use model::{ColumnType, Value};
use scalar::templates::fields::TimeTemplatePart;
use scalar::templates::numbers::NumberTemplate;
use scalar::templates::write_time::TimeParts;
use scalar::templates::{fields, read_time, write_number};
use std::sync::Arc;

/// `to_date` and `to_timestamp` with a template. DataFusion's functions of these names take strftime patterns.
pub const TO_DATE: &str = "date_by_template";
pub const TO_TIMESTAMP: &str = "moment_by_template";

const NANOS_PER_MICRO: i64 = 1_000;
/// The significant digits of a REAL and a DOUBLE PRECISION.
const REAL_DIGITS: usize = 6;
const DOUBLE_DIGITS: usize = 15;
/// The maximum digits of a DECIMAL.
const DIGITS_MAX: u8 = 38;
/// The approximate limit of timestamps: the end of the year 9999.
const MICROS_MAX: f64 = 253_402_300_800e6;
/// The scale of `to_number` when its template is not a constant.
const SCALE_DEFAULT: u8 = 10;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let day = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::Date32));
    vec![
        Function::new("to_char", to_char_types, text, to_char).udf(),
        Function::new(TO_DATE, two_texts, day, to_date).udf(),
        Function::new(TO_TIMESTAMP, text_or_seconds, timestamp_type, to_timestamp).udf(),
        Function::new("to_number", two_texts, number_type, to_number).udf(),
    ]
}

/// An instant may have the name of a time zone after its template.
fn to_char_types(types: &[DataType]) -> DfResult<Vec<DataType>> {
    if let [DataType::Timestamp(_, Some(_)), template, zone] = types
        && is_text(template)
    {
        return Ok(vec![arrow_type(ColumnType::TimestampTz), DataType::Utf8View, zone.clone()]);
    }
    let [value, template] = types else { return wrong_types_error("to_char") };
    let value = match value {
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
        DataType::Date32 | DataType::Date64 | DataType::Null => arrow_type(ColumnType::TimestampTz),
        DataType::Time32(_) | DataType::Time64(_) => DataType::Time64(TimeUnit::Microsecond),
        DataType::Interval(_) | DataType::Duration(_) => DataType::Interval(IntervalUnit::MonthDayNano),
        DataType::Decimal128(..) | DataType::Float32 | DataType::Float64 => value.clone(),
        value if value.is_integer() => DataType::Int64,
        _ => return wrong_types_error("to_char"),
    };
    if is_text(template) { Ok(vec![value, DataType::Utf8View]) } else { wrong_types_error("to_char") }
}

fn two_texts(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [left, right] if is_text(left) && is_text(right) => Ok(vec![DataType::Utf8View; 2]),
        _ => wrong_types_error("of a text and a template"),
    }
}

/// Coerces the arguments of `to_timestamp`: a string, a template and optionally a time zone, or one value (seconds
/// since 1970, a string or a time).
fn text_or_seconds(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [seconds] if seconds.is_numeric() || seconds.is_null() => Ok(vec![DataType::Float64]),
        [text] if is_text(text) => Ok(vec![DataType::Utf8View]),
        [DataType::Timestamp(_, zone)] => Ok(vec![DataType::Timestamp(TimeUnit::Microsecond, zone.clone())]),
        [DataType::Date32] => Ok(vec![arrow_type(ColumnType::Timestamp)]),
        [_] => wrong_types_error("to_timestamp"),
        [_, _, zone] => two_texts(&types[..2]).map(|texts| [texts, vec![zone.clone()]].concat()),
        types => two_texts(types),
    }
}

/// Returns the result type of `to_timestamp`. A string without a template gives a timestamp without a zone.
fn timestamp_type(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(match args.arg_fields {
        [value] if is_text(value.data_type()) => arrow_type(ColumnType::Timestamp),
        [value] if value.data_type().is_temporal() => value.data_type().clone(),
        _ => arrow_type(ColumnType::TimestampTz),
    }))
}

/// Parses the templates of a column, caching the last one: most rows have the same.
struct TemplateCache<'a, T> {
    texts: &'a StringViewArray,
    parse: fn(&str) -> model::Result<T>,
    last: Option<(&'a str, T)>,
}

impl<'a, T> TemplateCache<'a, T> {
    fn new(column: &'a ArrayRef, parse: fn(&str) -> model::Result<T>) -> Self {
        Self { texts: column.as_string_view(), parse, last: None }
    }

    /// Returns the parsed template of a row, or the error of parsing it.
    fn for_row(&mut self, row: usize) -> DfResult<&T> {
        let text = self.texts.value(row);
        let known = self.last.take().filter(|(last, _)| *last == text);
        let known =
            known.map_or_else(|| (self.parse)(text).map(|parsed| (text, parsed)).map_err(to_datafusion_error), Ok)?;
        Ok(&self.last.insert(known).1)
    }
}

fn fields_of(template: &str) -> model::Result<Vec<TimeTemplatePart>> {
    Ok(fields::parse(template))
}

fn to_char(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let value = &args[0];
    let ty = value.data_type();
    if ty.is_numeric() {
        let mut templates = TemplateCache::new(&args[1], NumberTemplate::parse);
        return each_row(args, |row, texts| {
            let template = templates.for_row(row)?;
            let shown = match ty {
                DataType::Float32 => write_number::format_float(
                    template,
                    value.as_primitive::<Float32Type>().value(row).into(),
                    REAL_DIGITS,
                ),
                DataType::Float64 => {
                    write_number::format_float(template, value.as_primitive::<Float64Type>().value(row), DOUBLE_DIGITS)
                }
                DataType::Decimal128(_, scale) => {
                    let unscaled = value.as_primitive::<Decimal128Type>().value(row);
                    write_number::format_decimal(template, unscaled, scale.unsigned_abs().into())
                }
                _ => write_number::format_decimal(template, value.as_primitive::<Int64Type>().value(row).into(), 0),
            };
            let shown = shown.map_err(to_datafusion_error)?;
            texts.reserve(shown.len())?;
            texts.builder.append_value(shown);
            Ok(())
        });
    }
    let (mut templates, time_zone) = (TemplateCache::new(&args[1], fields_of), zone_argument(call, 2)?);
    each_row(args, |row, texts| {
        let template = templates.for_row(row)?;
        let shown = match ty {
            DataType::Timestamp(_, zone) => {
                let micros = value.as_primitive::<TimestampMicrosecondType>().value(row);
                TimeParts::timestamp(micros, zone.is_some().then_some(time_zone))
            }
            DataType::Time64(_) => TimeParts::interval(0, 0, value.as_primitive::<Time64MicrosecondType>().value(row)),
            _ => {
                let by = value.as_primitive::<IntervalMonthDayNanoType>().value(row);
                TimeParts::interval(by.months.into(), by.days.into(), by.nanoseconds / NANOS_PER_MICRO)
            }
        };
        let shown = shown.format(template).map_err(to_datafusion_error)?;
        texts.reserve(shown.len())?;
        // An empty template gives NULL, as in PostgreSQL.
        texts.builder.append_option((!template.is_empty()).then_some(shown));
        Ok(())
    })
}

/// Calls `make` for each row. A row with a NULL argument gives None.
fn read_each<T>(args: &[ArrayRef], mut make: impl FnMut(usize) -> DfResult<T>) -> DfResult<Vec<Option<T>>> {
    let has_null = |row| args.iter().any(|arg: &ArrayRef| arg.is_null(row));
    (0..args[0].len()).map(|row| if has_null(row) { Ok(None) } else { make(row).map(Some) }).collect()
}

fn to_date(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (texts, mut templates) = (args[0].as_string_view(), TemplateCache::new(&args[1], fields_of));
    let days = read_each(args, |row| {
        let parsed_time = read_time::read(texts.value(row), templates.for_row(row)?).map_err(to_datafusion_error)?;
        // The time must be valid, although it is not used.
        let days = parsed_time.timestamp().and_then(|_| parsed_time.date()).map_err(to_datafusion_error)?;
        i32::try_from(days).map_err(|_| out_of_range())
    })?;
    Ok(Arc::new(Date32Array::from(days)))
}

fn to_timestamp(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    if args.len() == 1 && *args[0].data_type() != DataType::Float64 {
        return convert_array(&args[0], ColumnType::Timestamp, None).and_then(|at| Ok(cast(&at, call.return_type())?));
    }
    let micros = if args.len() == 1 {
        let seconds = args[0].as_primitive::<Float64Type>();
        read_each(args, |row| {
            let micros = (seconds.value(row) * 1e6).round_ties_even();
            let is_known = micros.abs() < MICROS_MAX;
            if is_known {
                Ok(micros as i64)
            } else {
                Err(wrong_value("the number of seconds is out of range for a timestamp"))
            }
        })?
    } else {
        let (texts, mut templates) = (args[0].as_string_view(), TemplateCache::new(&args[1], fields_of));
        let zone = zone_argument(call, 2)?;
        read_each(args, |row| {
            read_time::read(texts.value(row), templates.for_row(row)?)
                .and_then(|parsed_time| parsed_time.instant(zone))
                .map_err(to_datafusion_error)
        })?
    };
    Ok(Arc::new(TimestampMicrosecondArray::from(micros).with_data_type(call.return_type().clone())))
}

/// Returns the result type of `to_number`, with the scale of the template.
fn number_type(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let scale = match args.scalar_arguments.get(1).copied().flatten() {
        Some(ScalarValue::Utf8View(Some(template)) | ScalarValue::Utf8(Some(template))) => {
            let template = NumberTemplate::parse(template).map_err(to_datafusion_error)?;
            u8::try_from(template.fraction + template.shift).unwrap_or(u8::MAX).min(DIGITS_MAX)
        }
        _ => SCALE_DEFAULT,
    };
    Ok(nullable(DataType::Decimal128(DIGITS_MAX, scale as i8)))
}

fn to_number(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let DataType::Decimal128(precision, scale) = call.return_type() else { return wrong_types_error("to_number") };
    let (texts, mut templates) = (args[0].as_string_view(), TemplateCache::new(&args[1], NumberTemplate::parse));
    let ty = ColumnType::Decimal { precision: *precision, scale: scale.unsigned_abs() };
    let numbers = read_each(args, |row| {
        let number = read_number::read(texts.value(row), templates.for_row(row)?).map_err(to_datafusion_error)?;
        match Value::Decimal(number).coerce(ty).map_err(to_datafusion_error)? {
            Value::Decimal(number) => Ok(number.unscaled),
            _ => Err(out_of_range()),
        }
    })?;
    Ok(Arc::new(Decimal128Array::from(numbers).with_precision_and_scale(*precision, *scale)?))
}
