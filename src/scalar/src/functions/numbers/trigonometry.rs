//! Trigonometric functions, in radians and in degrees, and hyperbolic functions.
//!
//! Those in degrees are exact wherever the result is a simple number, as in `sind(30)` and `atand(1)`. For this, each
//! is scaled by what the same formula gives at such a point.

use super::c_library;
use super::floats::{divide, multiply};
use crate::call::{Body, body};
use crate::errors::data_error;
use crate::table::Table;
use model::{Result, sqlstate};
use std::f64::consts::{FRAC_PI_4, PI};
use std::hint::black_box;
use std::ops::RangeBounds;

const RADIANS_PER_DEGREE: f64 = PI / 180.0;

pub(super) fn register(table: &mut Table) {
    let functions: &[(&str, Body)] = &[
        ("degrees", body!(|x| divide(x, RADIANS_PER_DEGREE)?)),
        ("radians", body!(|x| multiply(x, RADIANS_PER_DEGREE)?)),
        ("sin", body!(|x| angle(x)?.sin())),
        ("cos", body!(|x| angle(x)?.cos())),
        ("tan", body!(|x| angle(x)?.tan())),
        ("cot", body!(|x| angle(x)?.tan().recip())),
        ("asin", body!(|x| within(x, -1.0..=1.0)?.asin())),
        ("acos", body!(|x| within(x, -1.0..=1.0)?.acos())),
        ("atan", body!(|x: f64| x.atan())),
        ("sind", body!(|x| sind(angle(x)?))),
        ("cosd", body!(|x| cosd(angle(x)?))),
        ("tand", body!(|x| ratio(sind, cosd, angle(x)?))),
        ("cotd", body!(|x| ratio(cosd, sind, angle(x)?))),
        ("asind", body!(|x| asind(within(x, -1.0..=1.0)?))),
        ("acosd", body!(|x| acosd(within(x, -1.0..=1.0)?))),
        ("atand", body!(|x: f64| x.atan() / FRAC_PI_4 * 45.0)),
        ("sinh", body!(|x: f64| x.sinh())),
        ("cosh", body!(|x: f64| x.cosh())),
        ("tanh", body!(|x: f64| x.tanh())),
        ("asinh", body!(|x| c_library::asinh(x))),
        ("acosh", body!(|x| c_library::acosh(within(x, 1.0..)?))),
        ("atanh", body!(|x| c_library::atanh(within(x, -1.0..=1.0)?))),
    ];
    for (name, body) in functions {
        table.function(&format!("{name}(float8) -> float8"), *body);
    }
    table.function("atan2(float8, float8) -> float8", body!(|y: f64, x| y.atan2(x)));
    table.function("atan2d(float8, float8) -> float8", body!(|y: f64, x| y.atan2(x) / FRAC_PI_4 * 45.0));
    table.function("pi() -> float8", body!(|| PI));
}

fn within(x: f64, domain: impl RangeBounds<f64>) -> Result<f64> {
    if x.is_nan() || domain.contains(&x) {
        return Ok(x);
    }
    Err(data_error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range"))
}

fn angle(x: f64) -> Result<f64> {
    within(x, f64::MIN..=f64::MAX)
}

/// The result is exactly 1 at `anchor`, provided that the compiler does not compute the divisor with its own library.
fn relative(function: impl Fn(f64) -> f64, x: f64, anchor: f64) -> f64 {
    function(x) / function(black_box(anchor))
}

fn sine_up_to_30(degrees: f64) -> f64 {
    relative(|x| (x * RADIANS_PER_DEGREE).sin(), degrees, 30.0) / 2.0
}

fn cosine_up_to_60(degrees: f64) -> f64 {
    1.0 - relative(|x| 1.0 - (x * RADIANS_PER_DEGREE).cos(), degrees, 60.0) / 2.0
}

/// Reflects the angle into the first quadrant, which takes at most three steps.
fn sind(degrees: f64) -> f64 {
    match degrees % 360.0 {
        x if x < 0.0 => -sind(-x),
        x if x > 180.0 => -sind(360.0 - x),
        x if x > 90.0 => sind(180.0 - x),
        x if x > 30.0 => cosine_up_to_60(90.0 - x),
        x => sine_up_to_30(x),
    }
}

fn cosd(degrees: f64) -> f64 {
    match degrees.abs() % 360.0 {
        x if x > 180.0 => cosd(360.0 - x),
        x if x > 90.0 => -cosd(180.0 - x),
        x if x > 60.0 => sine_up_to_30(90.0 - x),
        x => cosine_up_to_60(x),
    }
}

/// The tangent or the cotangent. Adding zero removes the sign of a zero.
fn ratio(dividend: fn(f64) -> f64, divisor: fn(f64) -> f64, degrees: f64) -> f64 {
    relative(|x| dividend(x) / divisor(x), degrees, 45.0) + 0.0
}

fn asind(x: f64) -> f64 {
    match x {
        ..0.0 => -asind(-x),
        0.0..=0.5 => relative(f64::asin, x, 0.5) * 30.0,
        _ => 90.0 - acosd(x),
    }
}

fn acosd(x: f64) -> f64 {
    if x <= 0.5 { 90.0 - asind(x) } else { relative(f64::acos, x, 0.5) * 60.0 }
}
