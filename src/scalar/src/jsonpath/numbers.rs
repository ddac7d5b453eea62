//! Exact arithmetic on the numbers of `jsonb`, with the scales that PostgreSQL's NUMERIC gives to results.
//!
//! Operands and results are normal texts. They may have far more digits than a DECIMAL.

use super::tree::Operator;
use model::jsonb;
use model::{Code, Error, Result};
use num_bigint::{BigInt, Sign};
use std::cmp::Ordering;

/// PostgreSQL stores digits in groups of this many.
const GROUP_DIGITS: i64 = 4;
/// A quotient has at least this many significant digits, but no larger scale than `QUOTIENT_SCALE_MAX`.
const QUOTIENT_DIGITS: i64 = 16;
const QUOTIENT_SCALE_MAX: i64 = 1_000;

/// Returns the normal text of a JSON number.
///
/// Errors: `ValueOutOfRange`, `LimitExceeded`.
pub fn normalize(written: &str) -> Result<String> {
    Ok(jsonb::normalize(written)?)
}

/// Returns the whole part and the fraction, without the sign.
fn parts(number: &str) -> (&str, &str) {
    let magnitude = number.trim_start_matches('-');
    magnitude.split_once('.').unwrap_or((magnitude, ""))
}

fn is_zero(number: &str) -> bool {
    !number.contains(|c: char| matches!(c, '1'..='9'))
}

pub fn negate(number: &str) -> String {
    match number.strip_prefix('-') {
        Some(magnitude) => magnitude.to_owned(),
        None if is_zero(number) => number.to_owned(),
        None => format!("-{number}"),
    }
}

pub fn compare(left: &str, right: &str) -> Ordering {
    fn magnitude(number: &str) -> (usize, &str, &str) {
        let (whole, fraction) = parts(number);
        (whole.len(), whole, fraction.trim_end_matches('0'))
    }
    match (left.starts_with('-'), right.starts_with('-')) {
        (false, false) => magnitude(left).cmp(&magnitude(right)),
        (true, true) => magnitude(right).cmp(&magnitude(left)),
        (is_left_negative, is_right_negative) => is_right_negative.cmp(&is_left_negative),
    }
}

/// Returns the whole part; None if it is not an INTEGER.
pub fn to_index(number: &str) -> Option<i32> {
    number.split('.').next()?.parse().ok()
}

/// Rounds to an integer, upward or downward.
pub fn round(number: &str, is_upward: bool) -> Result<String> {
    let Some((whole, fraction)) = number.split_once('.') else { return Ok(number.to_owned()) };
    if is_zero(fraction) || is_upward == number.starts_with('-') {
        return normalize(whole);
    }
    compute(whole, if is_upward { Operator::Add } else { Operator::Subtract }, "1")
}

/// Reads a number or a string as a DOUBLE PRECISION; None unless it is a finite one.
pub fn to_double(text: &str) -> Option<f64> {
    let double = text.trim_ascii().parse::<f64>().ok().filter(|double| double.is_finite())?;
    let is_underflow = double == 0.0 && !is_zero(text.split(['e', 'E']).next()?);
    (!is_underflow).then_some(double)
}

/// Keeps the digits that every DOUBLE PRECISION has.
pub fn from_double(double: f64) -> Result<String> {
    let rounded = format!("{double:.*e}", f64::DIGITS as usize - 1);
    let (digits, exponent) = rounded.split_once('e').unwrap_or((rounded.as_str(), "0"));
    normalize(&format!("{}e{exponent}", digits.trim_end_matches('0').trim_end_matches('.')))
}

/// A number as PostgreSQL stores it.
pub struct Groups {
    /// The position of the first group that is not zero. That of the units is 0.
    pub weight: i64,
    /// The value of that group.
    pub first: u32,
    /// The number of groups from there to the last one that is not zero.
    pub count: usize,
    pub scale: usize,
}

impl Groups {
    pub fn of(number: &str) -> Self {
        let (whole, fraction) = parts(number);
        let digits = [whole, fraction].concat();
        let (Some(first), Some(last)) = (digits.find(|c: char| c != '0'), digits.rfind(|c: char| c != '0')) else {
            return Self { weight: 0, first: 0, count: 0, scale: fraction.len() };
        };
        let [high, low] = [first, last].map(|at| whole.len() as i64 - 1 - at as i64);
        let weight = high.div_euclid(GROUP_DIGITS);
        let leading = digits.bytes().skip(first).chain(std::iter::repeat(b'0'));
        let leading = leading.take(high.rem_euclid(GROUP_DIGITS) as usize + 1);
        Self {
            weight,
            first: leading.fold(0, |group, digit| group * 10 + u32::from(digit - b'0')),
            count: (weight - low.div_euclid(GROUP_DIGITS) + 1) as usize,
            scale: fraction.len(),
        }
    }
}

fn quotient_scale(dividend: &Groups, divisor: &Groups) -> usize {
    let weight = dividend.weight - divisor.weight - i64::from(dividend.first <= divisor.first);
    let scale = (QUOTIENT_DIGITS - weight * GROUP_DIGITS).max(dividend.scale.max(divisor.scale) as i64);
    scale.min(QUOTIENT_SCALE_MAX) as usize
}

/// Returns the number times 10 to the power of `scale`, which must be at least its own scale.
fn units(number: &str, scale: usize) -> Result<BigInt> {
    let digits = number.replacen('.', "", 1) + "0".repeat(scale.saturating_sub(parts(number).1.len())).as_str();
    digits.parse().map_err(|_| Error::internal("a number of a JSON path is malformed"))
}

fn to_text(units: &BigInt, scale: usize) -> Result<String> {
    let digits = units.magnitude().to_string();
    let padded = "0".repeat((scale + 1).saturating_sub(digits.len())) + digits.as_str();
    let (whole, fraction) = padded.split_at(padded.len() - scale);
    let sign = if units.sign() == Sign::Minus { "-" } else { "" };
    normalize(&[sign, whole, if scale > 0 { "." } else { "" }, fraction].concat())
}

/// Applies an arithmetic operator. The time is quadratic in the number of digits.
///
/// Errors: `DivisionByZero`, `ValueOutOfRange`.
pub fn compute(left: &str, operator: Operator, right: &str) -> Result<String> {
    let [left_scale, right_scale] = [left, right].map(|number| parts(number).1.len());
    let scale = left_scale.max(right_scale);
    match operator {
        Operator::Add => to_text(&(units(left, scale)? + units(right, scale)?), scale),
        Operator::Subtract => to_text(&(units(left, scale)? - units(right, scale)?), scale),
        Operator::Multiply => {
            to_text(&(units(left, left_scale)? * units(right, right_scale)?), left_scale + right_scale)
        }
        Operator::Divide | Operator::Remainder if is_zero(right) => {
            Err(Error::new(Code::DivisionByZero, "division by zero"))
        }
        Operator::Remainder => to_text(&(units(left, scale)? % units(right, scale)?), scale),
        Operator::Divide => {
            let result_scale = quotient_scale(&Groups::of(left), &Groups::of(right));
            // One more digit decides the rounding, which is away from zero.
            let longer = units(left, scale + result_scale + 1)? / units(right, scale)?;
            let half = BigInt::from(if longer.sign() == Sign::Minus { -5_i32 } else { 5 });
            to_text(&((longer + half) / BigInt::from(10_i32)), result_scale)
        }
        _ => Err(Error::internal("an operator of a JSON path is not arithmetic")),
    }
}
