//! CAST, where PostgreSQL's differs from DataFusion's.
//!
//! `convert_to(value, 'type')` names its target type in a constant, so that the result type follows from the call. A
//! string is parsed as it is when stored in a column of that type. Numbers are rounded where DataFusion truncates, and
//! the lengths of CHAR and VARCHAR are enforced.
//!
//! `as_written(CAST(value AS type), 'type')` and `as_written((a - b), '()')` return their first argument. They stay in
//! a plan until our type rules are applied, because DataFusion names a CAST after its operand and omits parentheses
//! from names: it would take `sum(CAST(a AS BIGINT))` and `sum(a)` for one column.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, arrays, call, casts, interval_text, intervals, nullable, rows, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use crate::types::{
    TYPE_MARK, arrow_type, column_type_from_metadata, column_type_of, parse_type, type_text, with_type_mark,
};
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryViewArray, BooleanArray, Decimal128Array, Float64Array, Int64Array, PrimitiveArray,
    StringViewArray,
};
use datafusion::arrow::compute::{CastOptions, cast, cast_with_options};
use datafusion::arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, DecimalType, Field, Float32Type, Float64Type,
    IntervalMonthDayNanoType, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::Cast;
use datafusion::logical_expr::{Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use model::{Code, ColumnType, Error, Value, sqlstate, text};
use std::sync::{Arc, LazyLock};

pub const NAME: &str = "convert_to";
const AS_WRITTEN: &str = "as_written";

static CONVERT: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [value, DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8] => {
            Ok(vec![canonical_type(value), DataType::Utf8])
        }
        _ => wrong_types_error(NAME),
    };
    Function::new(NAME, coerce, returns, run).passing_times().udf()
});

static WRITTEN: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [_, DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8] => Ok(types.to_vec()),
        _ => wrong_types_error(AS_WRITTEN),
    };
    let returns = |args: &ReturnFieldArgs<'_>| match args.arg_fields.first() {
        Some(field) => Ok(field.as_ref().clone()),
        None => wrong_types_error(AS_WRITTEN),
    };
    Function::new(AS_WRITTEN, coerce, returns, |args, _| Ok(args[0].clone())).passing_times().udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![CONVERT.clone(), WRITTEN.clone()]
}

/// Builds a call that returns the value unchanged.
pub fn identity(value: Expr) -> Expr {
    WRITTEN.call(vec![value, lit("()")])
}

/// Returns the one Arrow type that we use for all strings, all binaries, or all time units.
fn canonical_type(ty: &DataType) -> DataType {
    match ty {
        DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::Binary | DataType::LargeBinary | DataType::FixedSizeBinary(_) => DataType::BinaryView,
        DataType::Time32(_) | DataType::Time64(_) => DataType::Time64(TimeUnit::Microsecond),
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
        DataType::Float16 => DataType::Float32,
        other => other.clone(),
    }
}

/// Builds an expression that converts `value` to `ty`.
pub fn convert_to(value: Expr, ty: ColumnType) -> Expr {
    call(CONVERT.clone(), vec![value, lit(type_text(ty))])
}

/// Returns the wrapped expression if this is a call of `as_written`.
pub fn unwrap_as_written(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::ScalarFunction(call) if call.func.name() == AS_WRITTEN => call.args.first(),
        _ => None,
    }
}

/// Rewrites a planned CAST as a call of our function; None if DataFusion's own is correct.
pub fn rewrite_cast(cast: &Cast, schema: &DFSchema) -> Option<Expr> {
    if *arrays::dimensions_and_element_type(cast.field.data_type()).1 == DataType::LargeUtf8 {
        return None; // Users cannot write this cast: see `json_build`.
    }
    let (_, from) = cast.expr.to_field(schema).ok()?;
    let is_text = matches!(from.data_type(), DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8);
    if is_text && matches!(cast.field.data_type(), DataType::Interval(_)) {
        return Some(intervals::parse_interval_expr(cast.expr.as_ref().clone()));
    }
    if matches!(cast.field.data_type(), DataType::List(_)) {
        return arrays::rewrite_cast(&cast.expr, from.data_type(), cast.field.data_type());
    }
    let to = target(&cast.field)?;
    let differs = needs_own_cast(from.data_type(), column_type_from_metadata(&from), to);
    differs.then(|| convert_to(cast.expr.as_ref().clone(), to))
}

/// Whether DataFusion's CAST differs from PostgreSQL's. `mark` is the type mark of a string.
fn needs_own_cast(from: &DataType, mark: Option<ColumnType>, to: ColumnType) -> bool {
    let is_cut = matches!(to, ColumnType::Char { .. } | ColumnType::Varchar { .. });
    match from {
        from if is_forbidden_cast(from, to) => true,
        from if from.is_string() && to == ColumnType::Text => mark.is_some(),
        from if from.is_string() || is_cut || to == ColumnType::Jsonb => true,
        from if from.is_numeric() => !casts::is_lossless(from, to),
        // DataFusion's planner would try to cast the time back to a timestamp, and fail.
        DataType::Timestamp(..) => matches!(to, ColumnType::Text | ColumnType::Time),
        DataType::Date32 | DataType::Time64(_) | DataType::Time32(_) | DataType::Interval(_) => to == ColumnType::Text,
        from if from.is_binary() || from.is_nested() => to == ColumnType::Text,
        _ => false,
    }
}

/// Converts a column as CAST converts each of its values.
pub fn cast_array(array: &ArrayRef, ty: ColumnType) -> DfResult<ArrayRef> {
    check_cast(array.data_type(), ty)?;
    if needs_own_cast(array.data_type(), None, ty) {
        return convert_array(array, ty, None);
    }
    Ok(cast_with_options(array, &arrow_type(ty), &CastOptions { safe: false, ..CastOptions::default() })?)
}

/// Errors: `WrongType` if PostgreSQL has no such cast.
pub fn check_cast(from: &DataType, to: ColumnType) -> DfResult<()> {
    if is_forbidden_cast(from, to) {
        let message = format!("{} cannot be cast to {to}", kind_of(from));
        return Err(to_datafusion_error(Error::new(Code::WrongType, message).with_sqlstate(sqlstate::CANNOT_COERCE)));
    }
    Ok(())
}

/// Whether PostgreSQL has no cast between these types, although DataFusion does.
fn is_forbidden_cast(from: &DataType, to: ColumnType) -> bool {
    use ColumnType as T;
    let to_number = to.is_integer() || matches!(to, T::Real | T::Double | T::Decimal { .. });
    match from {
        _ if to.is_canonical_text() => from.is_primitive() || *from == DataType::Boolean,
        _ if from.is_numeric() || *from == DataType::Boolean => {
            to.is_temporal() || matches!(to, T::Uuid | T::Varbinary)
        }
        DataType::Date32 | DataType::Date64 if to == T::Time => true,
        DataType::Time32(_) | DataType::Time64(_) if matches!(to, T::Date | T::Timestamp | T::TimestampTz) => true,
        _ if from.is_temporal() => to_number || matches!(to, T::Boolean | T::Uuid | T::Varbinary),
        _ => false,
    }
}

/// Returns the description of a type for error messages.
fn kind_of(ty: &DataType) -> &'static str {
    match ty {
        DataType::Boolean => "a boolean",
        DataType::Date32 | DataType::Date64 => "a date",
        DataType::Time32(_) | DataType::Time64(_) => "a time",
        DataType::Timestamp(..) => "a timestamp",
        DataType::Interval(_) | DataType::Duration(_) => "an interval",
        _ => "a number",
    }
}

/// Returns the column type of a CAST's target field.
fn target(field: &Field) -> Option<ColumnType> {
    if let Some(ty) = field.metadata().get(TYPE_MARK).and_then(|mark| parse_type(mark)) {
        return Some(ty);
    }
    column_type_of(field.data_type())
}

pub(super) fn type_from_name(scalar: Option<&ScalarValue>) -> DfResult<ColumnType> {
    let name = match scalar {
        Some(ScalarValue::Utf8(Some(name)) | ScalarValue::Utf8View(Some(name))) => name,
        _ => return wrong_types_error(NAME),
    };
    parse_type(name).map_or_else(|| wrong_types_error(NAME), Ok)
}

fn returns(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let ty = type_from_name(args.scalar_arguments.get(1).copied().flatten())?;
    if let Some(from) = args.arg_fields.first() {
        check_cast(from.data_type(), ty)?;
    }
    Ok(with_type_mark(nullable(arrow_type(ty)), ty))
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let datafusion::logical_expr::ColumnarValue::Scalar(name) = &call.args[1] else { return wrong_types_error(NAME) };
    convert_array(&args[0], type_from_name(Some(name))?, column_type_from_metadata(&call.arg_fields[0]))
}

/// Converts a column to a type. `mark` is the type mark of a string column.
pub fn convert_array(array: &ArrayRef, ty: ColumnType, mark: Option<ColumnType>) -> DfResult<ArrayRef> {
    let value = cast(array, &canonical_type(array.data_type()))?;
    match value.data_type() {
        DataType::Utf8View => from_text(value.as_string_view(), ty, mark),
        DataType::List(item) if ty.element().is_some() && !item.data_type().is_nested() => {
            arrays::convert_elements(&value, ty.scalar())
        }
        DataType::Timestamp(..) if ty == ColumnType::Time => Ok(cast(&value, &arrow_type(ty))?),
        _ => match casts::convert_numbers(&value, ty)? {
            Some(converted) => Ok(converted),
            None => from_text(to_text(&value)?.as_string_view(), ty, None),
        },
    }
}

/// Converts any column to text, as PostgreSQL prints it.
pub fn to_text(array: &ArrayRef) -> DfResult<ArrayRef> {
    let shown = |value: Value| value.to_string();
    Ok(match array.data_type() {
        DataType::Float32 => texts::<Float32Type>(array, |f| float_text(f64::from(f), &format!("{f:e}"), 6)),
        DataType::Float64 => texts::<Float64Type>(array, |f| float_text(f, &format!("{f:e}"), 15)),
        // Arrow cuts a value at its type's precision, which the result of arithmetic can exceed.
        DataType::Decimal128(_, scale) => {
            texts::<Decimal128Type>(array, |unscaled| Decimal128Type::format_decimal(unscaled, u8::MAX, *scale))
        }
        DataType::Date32 => texts::<Date32Type>(array, |day| shown(Value::Date(model::temporal::widen_date(day)))),
        DataType::Time64(_) => texts::<Time64MicrosecondType>(array, |time| shown(Value::Time(time))),
        // Cast to microseconds first: DataFusion gives an array that mixes dates and timestamps another unit.
        DataType::Timestamp(unit, zone) if *unit != TimeUnit::Microsecond => {
            to_text(&cast(array, &DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))?)?
        }
        DataType::Timestamp(_, None) => texts::<TimestampMicrosecondType>(array, |at| shown(Value::Timestamp(at))),
        DataType::Timestamp(_, Some(_)) => texts::<TimestampMicrosecondType>(array, |at| shown(Value::TimestampTz(at))),
        DataType::Interval(_) => {
            let intervals = cast(array, &DataType::Interval(datafusion::arrow::datatypes::IntervalUnit::MonthDayNano))?;
            texts::<IntervalMonthDayNanoType>(&intervals, interval_text)
        }
        DataType::List(_) => arrays::format_arrays(array)?,
        DataType::Struct(_) => rows::format_rows(array.as_struct())?,
        ty if ty.is_binary() => {
            let shown = |bytes: &[u8]| format!("\\x{}", scalar::byte_formats::hex(bytes));
            let values = cast(array, &DataType::BinaryView)?;
            Arc::new(values.as_binary_view().iter().map(|bytes| bytes.map(shown)).collect::<StringViewArray>())
        }
        _ => cast_with_options(array, &DataType::Utf8View, &CastOptions { safe: false, ..CastOptions::default() })?,
    })
}

fn texts<T: ArrowPrimitiveType>(array: &ArrayRef, show: impl Fn(T::Native) -> String) -> ArrayRef {
    let array: &PrimitiveArray<T> = array.as_primitive();
    Arc::new(array.iter().map(|value| value.map(&show)).collect::<StringViewArray>())
}

/// Formats a float with the shortest digits that round-trip, using an exponent from `digits` digits on. `shortest` is
/// Rust's scientific notation of it.
fn float_text(value: f64, shortest: &str, digits: i32) -> String {
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "Infinity" } else { "-Infinity" }.into();
    }
    let (mantissa, exponent) = shortest.split_once('e').unwrap_or((shortest, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if value != 0.0 && !(-4..digits).contains(&exponent) {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{mantissa}e{sign}{:02}", exponent.unsigned_abs());
    }
    // Shifting the point of the shortest digits keeps them the shortest.
    let (sign, mantissa) = mantissa.strip_prefix('-').map_or(("", mantissa), |rest| ("-", rest));
    let all: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    let point = exponent + 1;
    if point <= 0 {
        return format!("{sign}0.{}{all}", "0".repeat(point.unsigned_abs() as usize));
    }
    let point = point as usize;
    if all.len() <= point {
        return format!("{sign}{all}{}", "0".repeat(point - all.len()));
    }
    format!("{sign}{}.{}", &all[..point], &all[point..])
}

#[deny(clippy::wildcard_enum_match_arm)]
fn from_text(texts: &StringViewArray, ty: ColumnType, mark: Option<ColumnType>) -> DfResult<ArrayRef> {
    use ColumnType as T;
    let is_padded = matches!(mark, Some(T::Char { .. }));
    match ty {
        T::Interval => intervals::parse_intervals(texts),
        T::Numeric { .. } => from_text(texts, ty.with_numeric_as_decimal(), mark),
        T::Array(element) => arrays::parse_array_texts(texts, element.into(), 1),
        T::Text
        | T::Json
        | T::Jsonb
        | T::Varchar { .. }
        | T::Char { .. }
        | T::Uuid
        | model::canonical_text_types!() => {
            let mut out = LimitedStringBuilder::new(texts.len());
            for text in texts {
                let text = text.map(|text| as_text(text, ty, is_padded)).transpose()?;
                // Check the size limit, because CHAR(n) padding may make the string far longer.
                out.reserve(text.as_ref().map_or(0, String::len))?;
                out.builder.append_option(text);
            }
            Ok(out.finish())
        }
        T::Boolean
        | T::SmallInt
        | T::Integer
        | T::BigInt
        | T::Unsigned
        | T::Real
        | T::Double
        | T::Decimal { .. }
        | T::Varbinary
        | T::Date
        | T::Time
        | T::Timestamp
        | T::TimestampTz => {
            let read =
                |text: Option<&str>| text.map(|text| text::read(text, ty)).transpose().map_err(to_datafusion_error);
            column_of(&texts.iter().map(read).collect::<DfResult<Vec<_>>>()?, ty)
        }
    }
}

/// Builds a column of a non-string type from values.
fn column_of(values: &[Option<Value>], ty: ColumnType) -> DfResult<ArrayRef> {
    use ColumnType as T;
    let integers = values.iter().map(|value| match value {
        Some(Value::Integer(n) | Value::Date(n) | Value::Time(n) | Value::Timestamp(n) | Value::TimestampTz(n)) => {
            Some(*n)
        }
        _ => None,
    });
    let integers: Int64Array = integers.collect();
    Ok(match ty {
        T::Boolean => {
            let booleans = values.iter().map(|value| if let Some(Value::Boolean(b)) = value { Some(*b) } else { None });
            Arc::new(booleans.collect::<BooleanArray>())
        }
        T::Real | T::Double => {
            let doubles = values.iter().map(|value| if let Some(Value::Double(d)) = value { Some(*d) } else { None });
            cast(&doubles.collect::<Float64Array>(), &arrow_type(ty))?
        }
        T::Decimal { precision, scale } => {
            let unscaled = values.iter().map(|v| if let Some(Value::Decimal(d)) = v { Some(d.unscaled) } else { None });
            let decimals: Decimal128Array = unscaled.collect();
            Arc::new(decimals.with_precision_and_scale(precision, scale as i8)?)
        }
        T::Varbinary => {
            let bytes = values.iter().map(|value| if let Some(Value::Bytes(b)) = value { Some(&b[..]) } else { None });
            Arc::new(bytes.collect::<BinaryViewArray>())
        }
        T::Date => Arc::new(integers.unary_opt::<_, Date32Type>(model::temporal::narrow_date)),
        T::Time => Arc::new(integers.reinterpret_cast::<Time64MicrosecondType>()),
        T::Timestamp => Arc::new(integers.reinterpret_cast::<TimestampMicrosecondType>()),
        T::TimestampTz => Arc::new(integers.reinterpret_cast::<TimestampMicrosecondType>().with_timezone("+00:00")),
        T::SmallInt | T::Integer | T::BigInt | T::Unsigned => cast(&integers, &arrow_type(ty))?,
        other => return Err(to_datafusion_error(Error::internal(format!("cannot build a column of type {other}")))),
    })
}

fn as_text(text: &str, ty: ColumnType, is_padded: bool) -> DfResult<String> {
    let text = if is_padded { text.trim_end_matches(' ') } else { text };
    Ok(match ty {
        // CAST truncates, whereas storing a value fails.
        ColumnType::Varchar { length } => text.chars().take(length as usize).collect(),
        ColumnType::Char { length } => {
            let cut: String = text.chars().take(length as usize).collect();
            let missing = (length as usize).saturating_sub(cut.chars().count());
            cut + &" ".repeat(missing)
        }
        ColumnType::Uuid => {
            Value::Uuid(model::value::parse_uuid(text.trim()).map_err(to_datafusion_error)?).to_string()
        }
        ColumnType::Json if !model::json::is_json(text) => {
            let error = Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, "the text is not JSON");
            return Err(to_datafusion_error(model::json::with_depth_hint(error, text)));
        }
        ColumnType::Jsonb => model::jsonb::normalize(text).map_err(|error| to_datafusion_error(error.into()))?,
        _ if ty.is_bit_string() => model::bits::cast(text, ty).map_err(to_datafusion_error)?,
        model::canonical_text_types!() => model::canonical_text::normalize(text, ty).map_err(to_datafusion_error)?,
        ColumnType::Json => super::json::check_json_size(text.len()).map(|()| text.to_owned())?,
        ColumnType::Text => text.to_owned(),
        other => return Err(to_datafusion_error(Error::internal(format!("the type {other} is not a string type")))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_are_shown_as_postgresql_shows_them() {
        let double = |value: f64| float_text(value, &format!("{value:e}"), 15);
        let single = |value: f32| float_text(value.into(), &format!("{value:e}"), 6);
        assert_eq!(double(1.0), "1");
        assert_eq!(double(-0.5), "-0.5");
        assert_eq!(double(123.25), "123.25");
        assert_eq!(double(1e300), "1e+300");
        assert_eq!(double(1.5e-7), "1.5e-07");
        assert_eq!(double(0.0001), "0.0001");
        assert_eq!(double(100_000.0), "100000");
        assert_eq!(double(1e15), "1e+15");
        assert_eq!(double(0.0), "0");
        assert_eq!(single(0.1), "0.1");
        assert_eq!(single(1e6), "1e+06");
        assert_eq!(double(f64::INFINITY), "Infinity");
    }

    #[test]
    fn type_names_round_trip() {
        for ty in [
            ColumnType::Text,
            ColumnType::Integer,
            ColumnType::Char { length: 3 },
            ColumnType::Varchar { length: 12 },
            ColumnType::Decimal { precision: 10, scale: 2 },
            ColumnType::TimestampTz,
            ColumnType::Uuid,
        ] {
            assert_eq!(parse_type(&ty.to_string()), Some(ty));
        }
    }
}
