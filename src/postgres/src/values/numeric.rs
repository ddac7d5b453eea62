//! The formats of `numeric`.
//!
//! The binary one is four 16-bit numbers, and then the digits in base 10,000 without leading or trailing zeros. The
//! numbers are the count of digits, the power of the first one, the sign, and the decimal places to show.

use super::{invalid_binary, take, write_digits, write_formatted};
use crate::types::Type;
use model::decimal::DIGITS_MAX;
use model::numeric::{Numeric, SCALE_MAX};
use model::{Decimal, Result, Value};

const BASE: u128 = 10_000;
const BASE_DIGITS: i32 = 4;
const POSITIVE: u16 = 0;
const NEGATIVE: u16 = 0x4000;
/// The signs of NaN and of the infinities.
const SPECIAL_SIGNS: [u16; 3] = [0xc000, 0xd000, 0xf000];
const SPECIAL_NAMES: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

pub(super) fn write_text(decimal: Decimal, out: &mut Vec<u8>) {
    if decimal.unscaled < 0 {
        out.push(b'-');
    }
    let (magnitude, scale) = (decimal.unscaled.unsigned_abs(), usize::from(decimal.scale));
    match u64::try_from(magnitude) {
        Ok(small) if scale < 20 => write_digits(small, scale + 1, out),
        _ => write_formatted(format_args!("{magnitude:0width$}", width = scale + 1), out),
    }
    if scale > 0 {
        out.insert(out.len() - scale, b'.');
    }
}

pub(super) fn write_binary(decimal: Decimal, out: &mut Vec<u8>) {
    let scale = i32::from(decimal.scale);
    let mut rest = decimal.unscaled.unsigned_abs();
    // The least significant digit comes first here. It is padded with zeros, so that the point is between two digits.
    let padding = (-scale).rem_euclid(BASE_DIGITS);
    let first_base = 10u128.pow((BASE_DIGITS - padding) as u32);
    let (mut digits, mut count) = ([0u16; 12], 1);
    digits[0] = (rest % first_base * (BASE / first_base)) as u16;
    rest /= first_base;
    while rest > 0 {
        digits[count] = (rest % BASE) as u16;
        (rest, count) = (rest / BASE, count + 1);
    }
    let digits = &digits[digits.iter().position(|digit| *digit != 0).unwrap_or(count)..count];
    let weight = if digits.is_empty() { 0 } else { count as i32 - 1 - (scale + padding) / BASE_DIGITS };
    let sign = if decimal.unscaled < 0 { NEGATIVE } else { POSITIVE };
    let header = [digits.len() as u16, weight as u16, sign, scale as u16];
    header.iter().chain(digits.iter().rev()).for_each(|number| out.extend(number.to_be_bytes()));
}

/// The numbers of the binary format, for the text that a result has in place of a number that no decimal holds. None for
/// any other text.
pub(super) fn wide_header_and_digits(text: &str) -> Option<Vec<u16>> {
    if let Some(special) = SPECIAL_NAMES.iter().position(|name| *name == text) {
        return Some(vec![0, 0, SPECIAL_SIGNS[special], 0]);
    }
    let (sign, magnitude) = text.strip_prefix('-').map_or((POSITIVE, text), |rest| (NEGATIVE, rest));
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let written = || whole.bytes().chain(fraction.bytes());
    if whole.is_empty() || !written().all(|byte| byte.is_ascii_digit()) || text.parse::<Decimal>().is_ok() {
        return None;
    }
    let width = BASE_DIGITS as usize;
    let padding = |part: &str| std::iter::repeat_n(b'0', part.len().next_multiple_of(width) - part.len());
    let padded: Vec<u8> = padding(whole).chain(written()).chain(padding(fraction)).collect();
    let digit = |group: &[u8]| group.iter().fold(0, |sum: u16, byte| sum * 10 + u16::from(byte - b'0'));
    let all: Vec<u16> = padded.chunks(width).map(digit).collect();
    let first = all.iter().position(|digit| *digit != 0).unwrap_or(0);
    let digits = &all[first..all.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1)];
    let weight = if digits.is_empty() { 0 } else { whole.len().div_ceil(width) as i64 - 1 - first as i64 };
    let (count, scale) = (u16::try_from(digits.len()).ok()?, u16::try_from(fraction.len()).ok()?);
    Some([&[count, i16::try_from(weight).ok()? as u16, sign, scale][..], digits].concat())
}

/// Returns a decimal, or the text of a number that none holds.
pub(super) fn read_text(text: &str) -> Result<Value> {
    text.parse().map(Value::Decimal).or_else(|_| text.parse::<Numeric>().map(Value::from))
}

/// Like `read_text`.
pub(super) fn read_binary(mut bytes: &[u8]) -> Result<Value> {
    let mut next = || take(&mut bytes, Type::NUMERIC).map(u16::from_be_bytes);
    let (count, weight, sign, scale) = (next()?, next()? as i16, next()?, next()?);
    if let Some(special) = SPECIAL_SIGNS.iter().position(|it| *it == sign) {
        return Ok(Value::Text(SPECIAL_NAMES[special].into()));
    }
    let digits = || bytes.as_chunks().0.iter().map(|pair| u128::from(u16::from_be_bytes(*pair)));
    let is_valid = matches!(sign, POSITIVE | NEGATIVE) && bytes.len() == 2 * usize::from(count);
    if !is_valid || u32::from(scale) > SCALE_MAX || digits().any(|digit| digit >= BASE) {
        return Err(invalid_binary(Type::NUMERIC));
    }
    // The power of ten of each digit in the unscaled number. As in PostgreSQL, digits beyond the scale are dropped.
    let places = |at: usize| (i32::from(weight) - at as i32) * BASE_DIGITS + i32::from(scale);
    let unscaled = digits().enumerate().try_fold(0u128, |sum, (at, digit)| {
        let power = 10u128.checked_pow(places(at).unsigned_abs());
        match places(at) < 0 || digit == 0 {
            true => sum.checked_add(power.map_or(0, |power| digit / power)),
            false => sum.checked_add(power?.checked_mul(digit)?),
        }
    });
    if let Some(unscaled) = unscaled.filter(|it| *it < 10u128.pow(DIGITS_MAX as u32))
        && usize::from(scale) <= DIGITS_MAX
    {
        let signed = if sign == NEGATIVE { -(unscaled as i128) } else { unscaled as i128 };
        return Ok(Value::Decimal(Decimal::new(signed, scale as u8)));
    }
    let mut text: String = digits().map(|digit| format!("{digit:04}")).collect();
    let length = usize::try_from(places(0) + BASE_DIGITS).unwrap_or(0);
    text.truncate(length);
    text.extend(std::iter::repeat_n('0', length - text.len()));
    read_text(&format!("{}0{text}e-{scale}", if sign == NEGATIVE { "-" } else { "" }))
}
