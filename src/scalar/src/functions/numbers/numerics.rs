//! The operators and functions of NUMERIC. The module `numeric` computes them.

use crate::call::{Body, IntoValue, body, from_value};
use crate::errors::unsupported;
use crate::numeric::{Rounding, narrow};
use crate::table::Table;
use crate::{Numeric, RANGE_KEY_DIGITS};
use model::{Decimal, Result, Value};

pub(super) fn register(table: &mut Table) {
    add_arithmetic(table);
    add_rounding(table);
    add_powers(table);
}

fn add_arithmetic(table: &mut Table) {
    let remainder: Body = body!(|a, b| compute(a, b, narrow::remainder, Numeric::remainder)?);
    let operators: [(&str, Body); 5] = [
        ("+", body!(|a, b| compute(a, b, narrow::add, Numeric::add)?)),
        ("-", body!(|a, b| compute(a, b, narrow::subtract, Numeric::subtract)?)),
        ("*", body!(|a, b| compute(a, b, narrow::multiply, Numeric::multiply)?)),
        ("/", body!(|a, b| compute(a, b, narrow::divide, Numeric::divide)?)),
        ("%", remainder),
    ];
    for (name, body) in operators {
        table.operator(&format!("{name}(numeric, numeric) -> numeric"), body);
    }
    table.operator("+(numeric) -> numeric", body!(|x: &Value| x));
    table.operator("-(numeric) -> numeric", body!(|x: Numeric| x.negate()));
    table.operator("@(numeric) -> numeric", body!(|x: Numeric| x.abs()));
    table.function("abs(numeric) -> numeric", body!(|x: Numeric| x.abs()));
    table.function("sign(numeric) -> numeric", body!(|x: Numeric| x.signum()));
    table.function("mod(numeric, numeric) -> numeric", remainder);
    table.function("div(numeric, numeric) -> numeric", body!(|a: Numeric, b| a.divide_whole(&b)?));
    table.function("gcd(numeric, numeric) -> numeric", body!(|a: Numeric, b| a.gcd(&b)?));
    table.function("lcm(numeric, numeric) -> numeric", body!(|a: Numeric, b| a.lcm(&b)?));
    table.function("factorial(int8) -> numeric", body!(|x| Numeric::factorial(x)?));
}

fn add_rounding(table: &mut Table) {
    table.function("round(numeric) -> numeric", body!(|x| round(x, 0)?));
    table.function("round(numeric, int4) -> numeric", body!(|x, scale| round(x, scale)?));
    table.function("trunc(numeric) -> numeric", body!(|x: Numeric| x.round(0, Rounding::TowardZero)?));
    table.function("trunc(numeric, int4) -> numeric", body!(|x: Numeric, scale| x.round(scale, Rounding::TowardZero)?));
    table.function("ceil(numeric) -> numeric", body!(|x: Numeric| x.round(0, Rounding::Ceiling)?));
    table.function("ceiling(numeric) -> numeric", body!(|x: Numeric| x.round(0, Rounding::Ceiling)?));
    table.function("floor(numeric) -> numeric", body!(|x: Numeric| x.round(0, Rounding::Floor)?));
    table.function("scale(numeric) -> int4", body!(|x: Numeric| x.scale().map(i64::from)));
    table.function("min_scale(numeric) -> int4", body!(|x: Numeric| x.trim_scale().scale().map(i64::from)));
    table.syntax("range_key(numeric) -> text", body!(|x: Numeric| range_key(x)?));
    table.function("trim_scale(numeric) -> numeric", body!(|x: Numeric| x.trim_scale()));
}

fn add_powers(table: &mut Table) {
    table.operator("^(numeric, numeric) -> numeric", body!(|a: Numeric, b| a.power(&b)?));
    table.function("pow(numeric, numeric) -> numeric", body!(|a: Numeric, b| a.power(&b)?));
    table.function("power(numeric, numeric) -> numeric", body!(|a: Numeric, b| a.power(&b)?));
    table.function("sqrt(numeric) -> numeric", body!(|x: Numeric| x.sqrt()?));
    table.function("exp(numeric) -> numeric", body!(|x: Numeric| x.exp()?));
    table.function("ln(numeric) -> numeric", body!(|x: Numeric| x.ln()?));
    table.function("log(numeric) -> numeric", body!(|x: Numeric| x.log(&10.into())?));
    table.function("log10(numeric) -> numeric", body!(|x: Numeric| x.log(&10.into())?));
    table.function("log(numeric, numeric) -> numeric", body!(|base, x: Numeric| x.log(&base)?));
}

/// Tries the form of an operation that does not allocate, and then the general one.
#[inline]
fn compute(
    left: &Value,
    right: &Value,
    narrow: impl Fn(Decimal, Decimal) -> Option<Decimal>,
    general: impl Fn(&Numeric, &Numeric) -> Result<Numeric>,
) -> Result<Value> {
    if let (Value::Decimal(left), Value::Decimal(right)) = (left, right)
        && let Some(result) = narrow(*left, *right)
    {
        return Ok(Value::Decimal(result));
    }
    Ok(general(&from_value(left)?, &from_value(right)?)?.into_value())
}

fn round(value: &Value, scale: i32) -> Result<Value> {
    if let Value::Decimal(decimal) = value
        && let Some(rounded) = narrow::round(*decimal, scale)
    {
        return Ok(Value::Decimal(rounded));
    }
    Ok(from_value::<Numeric>(value)?.round(scale, Rounding::Nearest)?.into_value())
}

/// Prints the key of a window's RANGE, which the planner reads as a decimal with `RANGE_KEY_DIGITS` on each side of the
/// point.
fn range_key(number: Numeric) -> Result<String> {
    let number = number.trim_scale();
    let text = number.to_string();
    if number.is_finite() && text.trim_start_matches('-').split('.').all(|it| it.len() <= RANGE_KEY_DIGITS) {
        return Ok(text);
    }
    let what = format!(
        "RANGE with an offset over a number that is not finite or has over {RANGE_KEY_DIGITS} digits on a side"
    );
    Err(unsupported(what))
}
