//! Functions of numbers, strings and times, and the conversions that lenient forms need.

use crate::call::{Body, Call, Typed, body, from_value};
use crate::errors::{division_by_zero, invalid_parameter, out_of_range, type_mismatch};
use crate::evaluate::Inputs;
use crate::table::{Kind, Table};
use crate::{Base, Expr, Modifier, Operation, Type, builtins};
use model::interval::IntervalUnitName;
use model::{Code, Result, Value};

/// The engine's kernel of the same name computes each of these.
const KERNELS: [&str; 18] = [
    "arrow_field_part(any, text) -> text",
    "arrow_metadata(any, text) -> text",
    "arrow_typeof(any) -> text",
    "date_format(date, text) -> text",
    "date_format(time, text) -> text",
    "date_format(timestamp, text) -> text",
    "date_format(timestamptz, text) -> text",
    "date_format(interval, text) -> text",
    "from_unixtime(int8) -> timestamp",
    "from_unixtime(int8, text) -> timestamptz",
    "levenshtein(text, text) -> int4",
    "msgpack_to_json(bytea) -> json",
    "to_time(VARIADIC any) -> time",
    "to_timestamp_seconds(VARIADIC any) -> timestamp",
    "to_timestamp_millis(VARIADIC any) -> timestamp",
    "to_timestamp_micros(VARIADIC any) -> timestamp",
    "to_timestamp_nanos(VARIADIC any) -> timestamp",
    "to_unixtime(VARIADIC any) -> int8",
];

pub(super) fn register(table: &mut Table) {
    KERNELS.iter().for_each(|signature| _ = table.declare(Kind::Function, signature));
    register_numbers(table);
    table.function("contains(text, text) -> bool", body!(|text: &str, part: &str| text.contains(part)));
    table.function("ends_with(text, text) -> bool", body!(|text: &str, end: &str| text.ends_with(end)));
    table.function(
        "find_in_set(text, text) -> int4",
        body!(|text: &str, list: &str| list.split(',').position(|item| item == text).map_or(0, |at| at + 1)),
    );
    table.function(
        "substr_index(text, text, int8) -> text",
        body!(|text, separator, count| fields(text, separator, count)),
    );
    table.function("date_bin(interval, timestamp) -> timestamp", date_bin);
    table.function("date_bin(interval, timestamptz) -> timestamptz", date_bin);
    table.syntax("bin_of_any_stride(interval, timestamp, timestamp) -> timestamp", date_bin);
    table.syntax("bin_of_any_stride(interval, timestamptz, timestamptz) -> timestamptz", date_bin);
    table.syntax("try_cast(any) -> any", body!(|call, value| try_cast(call, value)?)).stable();
    table.syntax("saturated(int8) -> int4", body!(|count: i64| count.clamp((-i32::MAX).into(), i32::MAX.into())));
}

fn register_numbers(table: &mut Table) {
    table.function("isnan(float8) -> bool", body!(|number: f64| number.is_nan()));
    table.function("iszero(float8) -> bool", body!(|number: f64| number == 0.0));
    let nanvl: Body =
        body!(|number: Option<f64>, other: Option<f64>| if number.is_some_and(f64::is_nan) { other } else { number });
    table.function("nanvl(float8, float8) -> float8", nanvl).called_on_null();
    table.function("log2(float8) -> float8", body!(|number| positive(number)?.log2()));
    table.function(
        "log(float8, float8) -> float8",
        body!(|base, number| positive(number)?.ln() / divisor(positive(base)?.ln())?),
    );
    table.operator("%(float8, float8) -> float8", body!(|a: f64, b| a % divisor(b)?));
    table.function("mod(float8, float8) -> float8", body!(|a: f64, b| a % divisor(b)?));
    table.function("div(float8, float8) -> float8", body!(|a, b| whole_quotient(a, b)?));
    table.function("round(float8, int4) -> float8", body!(|number, digits| to_digits(number, digits, f64::round)));
    table.function("trunc(float8, int4) -> float8", body!(|number, digits| to_digits(number, digits, f64::trunc)));
}

fn positive(number: f64) -> Result<f64> {
    if number <= 0.0 {
        return Err(
            invalid_parameter("cannot take the logarithm of zero or of a negative number").with_sqlstate("2201E")
        );
    }
    Ok(number)
}

fn divisor(number: f64) -> Result<f64> {
    if number == 0.0 { Err(division_by_zero()) } else { Ok(number) }
}

fn whole_quotient(dividend: f64, by: f64) -> Result<f64> {
    let quotient = (dividend / divisor(by)?).trunc();
    if quotient.is_infinite() && dividend.is_finite() { Err(out_of_range(&Base::FLOAT8.into())) } else { Ok(quotient) }
}

fn to_digits(number: f64, digits: i32, to_whole: fn(f64) -> f64) -> f64 {
    let factor = 10_f64.powi(digits);
    match number * factor {
        scaled if !scaled.is_finite() => number,
        _ if factor == 0.0 => 0.0,
        scaled => to_whole(scaled) / factor,
    }
}

/// The first fields of a text, or for a negative count the last ones.
fn fields<'a>(text: &'a str, separator: &str, count: i64) -> &'a str {
    let skipped = usize::try_from(count.unsigned_abs().saturating_sub(1)).unwrap_or(usize::MAX);
    match count {
        _ if separator.is_empty() => "",
        0 => "",
        1.. => text.match_indices(separator).nth(skipped).map_or(text, |(at, _)| &text[..at]),
        _ => text.rmatch_indices(separator).nth(skipped).map_or(text, |(at, _)| &text[at + separator.len()..]),
    }
}

/// Without an origin, the bins are counted from 1970. Unlike PostgreSQL's, the stride may be a number of months.
fn date_bin(call: &Call<'_>) -> Result<Value> {
    let ty = call.result_type().clone();
    let typed =
        |micros| if ty.base() == Base::TIMESTAMP { Value::Timestamp(micros) } else { Value::TimestampTz(micros) };
    let micros_of = |value: &Value| match value {
        Value::Timestamp(micros) | Value::TimestampTz(micros) => Ok(*micros),
        _ => Err(type_mismatch()),
    };
    let origin = call.values.get(2).map_or(Ok(0), |origin| micros_of(origin))?;
    let stride = model::interval::parse(from_value(&call.values[0])?, IntervalUnitName::Second)?;
    if stride.months > 0 && (stride.days, stride.micros) == (0, 0) {
        return bin_of_months(call, stride.months, micros_of(&call.values[1])?, origin).map(typed);
    }
    let entry = builtins().by_id(&format!("date_bin(interval,{ty:#},{ty:#})")).ok_or_else(type_mismatch)?;
    let given = call.values.iter().zip(&call.node.operands).take(2);
    let mut operands: Vec<_> = given.map(|(value, node)| Expr::constant((**value).clone(), node.ty.clone())).collect();
    operands.push(Expr::constant(typed(origin), ty.clone()));
    evaluate(call, &Expr::new(Operation::Call(entry), operands, ty))
}

/// The months of instants are those of UTC.
fn bin_of_months(call: &Call<'_>, months: i32, source: i64, origin: i64) -> Result<i64> {
    const MEAN_MONTH_US: i64 = 2_629_746_000_000;
    let (sum, timestamp) =
        (builtins().by_id("+(timestamp,interval)").ok_or_else(type_mismatch)?, Type::from(Base::TIMESTAMP));
    let start_of = |bin: i64| {
        let period = Expr::constant(Value::Text(format!("{} mons", bin * i64::from(months))), Base::INTERVAL.into());
        let operands = [Expr::constant(Value::Timestamp(origin), timestamp.clone()), period];
        match evaluate(call, &Expr::new(Operation::Call(sum), operands, timestamp.clone()))? {
            Value::Timestamp(start) => Ok(start),
            _ => Err(type_mismatch()),
        }
    };
    // Months differ in length, so the estimate may be off by one bin.
    let estimate = source.saturating_sub(origin).div_euclid(MEAN_MONTH_US).div_euclid(months.into());
    for bin in [estimate + 1, estimate] {
        if let Some(start) = start_of(bin).ok().filter(|start| *start <= source) {
            return Ok(start);
        }
    }
    start_of(estimate - 1)
}

fn evaluate(call: &Call<'_>, tree: &Expr) -> Result<Value> {
    Inputs::new(&[], &[], call.style).evaluate(tree).map(std::borrow::Cow::into_owned)
}

/// Returns NULL for a value that the type of the result does not hold.
fn try_cast(call: &Call<'_>, source: Typed<'_>) -> Result<Value> {
    let target = call.result_type();
    let mut tree = Expr::constant(source.value.clone(), source.ty.clone());
    if !source.ty.is_same(target) {
        let cast = builtins().find_cast(source.ty.base(), target.base());
        tree = Expr::new(cast.map_or(Operation::CastViaText, Operation::Call), [tree], target.clone());
    }
    if target.modifier() != Modifier::None {
        let entry = builtins().find_cast(target.base(), target.base()).ok_or_else(type_mismatch)?;
        tree = Expr::new(Operation::Call(entry), [tree, Expr::boolean(true)], target.clone());
    }
    match evaluate(call, &tree) {
        Err(error) if error.sqlstate().starts_with("22") || error.code == Code::WrongType => Ok(Value::Null),
        result => result,
    }
}
