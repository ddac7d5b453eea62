//! Arithmetic without allocation for numbers of up to 38 digits.
//!
//! Each function returns what `Numeric` would, or None to leave the result or the error to it.

use super::GROUP_DIGITS;
use super::arithmetic::{FirstGroup, quotient_scale};
use crate::Decimal;
use crate::decimal::DIGITS_MAX;

static POWERS_OF_TEN: [i128; DIGITS_MAX + 1] = {
    let mut powers = [1; DIGITS_MAX + 1];
    let mut exponent = 1;
    while exponent <= DIGITS_MAX {
        powers[exponent] = 10 * powers[exponent - 1];
        exponent += 1;
    }
    powers
};

pub(super) fn decimal(unscaled: i128, scale: u32) -> Option<Decimal> {
    let fits = unscaled.checked_abs()? < POWERS_OF_TEN[DIGITS_MAX] && scale as usize <= DIGITS_MAX;
    fits.then_some(Decimal { unscaled, scale: scale as u8 })
}

/// The digits at a scale that is at least the number's.
fn unscaled_at(number: Decimal, scale: u32) -> Option<i128> {
    match scale - u32::from(number.scale) {
        0 => Some(number.unscaled),
        added => number.unscaled.checked_mul(*POWERS_OF_TEN.get(added as usize)?),
    }
}

fn at_common_scale(a: Decimal, b: Decimal, operation: impl Fn(i128, i128) -> Option<i128>) -> Option<Decimal> {
    let scale = a.scale.max(b.scale).into();
    decimal(operation(unscaled_at(a, scale)?, unscaled_at(b, scale)?)?, scale)
}

pub fn add(a: Decimal, b: Decimal) -> Option<Decimal> {
    at_common_scale(a, b, i128::checked_add)
}

pub fn subtract(a: Decimal, b: Decimal) -> Option<Decimal> {
    at_common_scale(a, b, i128::checked_sub)
}

pub fn remainder(a: Decimal, b: Decimal) -> Option<Decimal> {
    at_common_scale(a, b, i128::checked_rem)
}

pub fn multiply(a: Decimal, b: Decimal) -> Option<Decimal> {
    decimal(a.unscaled.checked_mul(b.unscaled)?, u32::from(a.scale) + u32::from(b.scale))
}

pub fn divide(a: Decimal, b: Decimal) -> Option<Decimal> {
    let scale = quotient_scale(first_group(a), first_group(b), a.scale.max(b.scale).into());
    let (dividend, divisor) = (unscaled_at(a, scale + u32::from(b.scale))?, b.unscaled);
    let half = divisor.checked_abs()? / 2 * dividend.signum();
    decimal(dividend.checked_add(half)?.checked_div(divisor)?, scale)
}

fn first_group(number: Decimal) -> FirstGroup {
    let (magnitude, scale) = (number.unscaled.unsigned_abs(), i32::from(number.scale));
    let Some(unscaled_exponent) = magnitude.checked_ilog10() else { return FirstGroup::default() };
    let weight = (unscaled_exponent as i32 - scale).div_euclid(GROUP_DIGITS);
    let digits_after = weight * GROUP_DIGITS + scale;
    let factor = 10u128.pow(digits_after.unsigned_abs());
    FirstGroup { weight, value: if digits_after < 0 { magnitude * factor } else { magnitude / factor } as u16 }
}

pub fn round(number: Decimal, scale: i32) -> Option<Decimal> {
    number.rescaled(u8::try_from(scale).ok().filter(|scale| usize::from(*scale) <= DIGITS_MAX)?)
}

pub fn fit(number: Decimal, precision: u16, scale: i16) -> Option<Decimal> {
    let limit = POWERS_OF_TEN[usize::from(precision).min(DIGITS_MAX)];
    round(number, scale.into()).filter(|rounded| rounded.unscaled.unsigned_abs() < limit.unsigned_abs())
}

/// The quotient of two exact floats is rounded correctly.
pub(super) fn to_f64(number: Decimal) -> Option<f64> {
    const EXACT_POWER_MAX: u8 = 22;
    let is_exact = number.unscaled.unsigned_abs() < 1 << f64::MANTISSA_DIGITS && number.scale <= EXACT_POWER_MAX;
    is_exact.then(|| number.unscaled as f64 / POWERS_OF_TEN[usize::from(number.scale)] as f64)
}
