//! The operators and functions of floats, other than trigonometry.
//!
//! Unlike in IEEE 754, it is an error if a result is too large for its type, or so small that it becomes zero.

use super::c_library;
use crate::call::{Body, body};
use crate::errors::{data_error, division_by_zero};
use crate::numeric::Undefined;
use crate::table::Table;
use model::{Error, Result, sqlstate};

pub(super) fn register(table: &mut Table) {
    // A double has more than twice the digits of a `real`, so rounding twice does not change these results.
    let operators: [(&str, Body, Body); 4] = [
        ("+", body!(|a, b| add(a, b)?), body!(|a, b| to_real(add(a, b)?)?)),
        ("-", body!(|a, b: f64| add(a, -b)?), body!(|a, b: f64| to_real(add(a, -b)?)?)),
        ("*", body!(|a, b| multiply(a, b)?), body!(|a, b| to_real(multiply(a, b)?)?)),
        ("/", body!(|a, b| divide(a, b)?), body!(|a, b| to_real(divide(a, b)?)?)),
    ];
    for (name, double, real) in operators {
        table.operator(&format!("{name}(float4, float4) -> float4"), real);
        for operands in ["float8, float8", "float4, float8", "float8, float4"] {
            table.operator(&format!("{name}({operands}) -> float8"), double);
        }
    }
    for ty in ["float4", "float8"] {
        table.operator(&format!("+({ty}) -> {ty}"), body!(|x: f64| x));
        table.operator(&format!("-({ty}) -> {ty}"), body!(|x: f64| -x));
        table.operator(&format!("@({ty}) -> {ty}"), body!(|x: f64| x.abs()));
        table.function(&format!("abs({ty}) -> {ty}"), body!(|x: f64| x.abs()));
    }
    table.function("ceil(float8) -> float8", body!(|x: f64| x.ceil()));
    table.function("ceiling(float8) -> float8", body!(|x: f64| x.ceil()));
    table.function("floor(float8) -> float8", body!(|x: f64| x.floor()));
    table.function("round(float8) -> float8", body!(|x: f64| x.round_ties_even()));
    table.function("trunc(float8) -> float8", body!(|x: f64| x.trunc()));
    table.function("sign(float8) -> float8", body!(|x: f64| f64::from(x > 0.0) - f64::from(x < 0.0)));

    table.operator("|/(float8) -> float8", body!(|x| sqrt(x)?));
    table.function("sqrt(float8) -> float8", body!(|x| sqrt(x)?));
    table.operator("||/(float8) -> float8", body!(|x| c_library::cbrt(x)));
    table.function("cbrt(float8) -> float8", body!(|x| c_library::cbrt(x)));
    table.operator("^(float8, float8) -> float8", body!(|a, b| power(a, b)?));
    table.function("pow(float8, float8) -> float8", body!(|a, b| power(a, b)?));
    table.function("power(float8, float8) -> float8", body!(|a, b| power(a, b)?));
    table.function("exp(float8) -> float8", body!(|x: f64| checked(x.exp(), &[x])?));
    table.function("ln(float8) -> float8", body!(|x| logarithm_argument(x)?.ln()));
    table.function("log(float8) -> float8", body!(|x| logarithm_argument(x)?.log10()));
    table.function("log10(float8) -> float8", body!(|x| logarithm_argument(x)?.log10()));
}

#[cold]
fn range_error(result: f64) -> Error {
    let fault = if result == 0.0 { "underflow" } else { "overflow" };
    data_error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, format!("value out of range: {fault}"))
}

/// Checks a result that may be zero or infinite only if an operand is one of the two.
#[inline]
fn checked(result: f64, operands: &[f64]) -> Result<f64> {
    let is_extreme = |x: &f64| *x == 0.0 || x.is_infinite();
    if is_extreme(&result) && !operands.iter().any(is_extreme) { Err(range_error(result)) } else { Ok(result) }
}

pub(super) fn to_real(x: f64) -> Result<f64> {
    checked((x as f32).into(), &[x])
}

fn add(a: f64, b: f64) -> Result<f64> {
    let sum = a + b;
    if sum == 0.0 { Ok(sum) } else { checked(sum, &[a, b]) }
}

pub(super) fn multiply(a: f64, b: f64) -> Result<f64> {
    checked(a * b, &[a, b])
}

pub(super) fn divide(a: f64, b: f64) -> Result<f64> {
    if b == 0.0 && !a.is_nan() { Err(division_by_zero()) } else { checked(a / b, &[a, b]) }
}

fn sqrt(x: f64) -> Result<f64> {
    if x < 0.0 { Err(Undefined::RootOfNegative.into()) } else { Ok(x.sqrt()) }
}

fn power(base: f64, exponent: f64) -> Result<f64> {
    if base == 0.0 && exponent < 0.0 {
        return Err(Undefined::NegativePowerOfZero.into());
    }
    if base < 0.0 && exponent.floor() < exponent {
        return Err(Undefined::FractionalPowerOfNegative.into());
    }
    checked(base.powf(exponent), &[base, exponent])
}

fn logarithm_argument(x: f64) -> Result<f64> {
    match x {
        0.0 => Err(Undefined::LogarithmOfZero.into()),
        ..0.0 => Err(Undefined::LogarithmOfNegative.into()),
        _ => Ok(x),
    }
}
