//! The formats of dates, times, timestamps and intervals.
//!
//! Results carry them as text in PostgreSQL's ISO style, with instants in UTC, so most are sent unchanged. The binary
//! format counts days or microseconds from 2000-01-01.

use super::{Style, exactly, invalid_binary, out_of_range, take, write_digits};
use crate::datetime::{DateContext, value_of};
use crate::types::Type;
use model::interval::{self, Interval};
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, civil_from_days, days_from_civil};
use model::temporal::{infinity_name, is_infinite, narrow_date, parse_infinity, widen_date};
use model::{Error, Result, Value};

/// The days from 1970-01-01 to 2000-01-01.
const EPOCH_DAYS: i64 = 10_957;
const EPOCH_MICROS: i64 = EPOCH_DAYS * MICROS_PER_DAY;

/// Reads the fixed forms that results have, without allocating.
struct Scanner<'a>(&'a [u8]);

impl Scanner<'_> {
    fn skip(&mut self, expected: &[u8]) -> bool {
        self.0.strip_prefix(expected).map(|rest| self.0 = rest).is_some()
    }

    /// Reads a number with a count of digits in a range, and returns it with that count.
    fn digits(&mut self, counts: std::ops::RangeInclusive<usize>) -> Option<(i64, usize)> {
        let count = self.0.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.0.split_at(Some(count).filter(|count| counts.contains(count))?);
        self.0 = rest;
        Some((digits.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')), count))
    }

    fn two_digits_after(&mut self, separator: &[u8], end: i64) -> Option<i64> {
        self.skip(separator).then(|| self.digits(2..=2))?.map(|(number, _)| number).filter(|number| *number < end)
    }

    fn date(&mut self) -> Option<i64> {
        let is_before_christ = self.0.strip_suffix(b" BC").map(|rest| self.0 = rest).is_some();
        let year = self.digits(4..=7).map(|(year, _)| if is_before_christ { 1 - year } else { year })?;
        let (month, day) = (self.two_digits_after(b"-", 13)?, self.two_digits_after(b"-", 32)?);
        let days = days_from_civil(year, month, day);
        (month > 0 && ((1..=28).contains(&day) || civil_from_days(days) == (year, month, day))).then_some(days)
    }

    fn time(&mut self, separator: &[u8]) -> Option<i64> {
        let hours = self.two_digits_after(separator, 24)?;
        let seconds = (hours * 60 + self.two_digits_after(b":", 60)?) * 60 + self.two_digits_after(b":", 60)?;
        let (fraction, count) = if self.skip(b".") { self.digits(1..=6)? } else { (0, 0) };
        Some(seconds * MICROS_PER_SECOND + fraction * 10i64.pow(6 - count as u32))
    }
}

/// Parses a date or a time in the text form of results. Returns days for a date, and otherwise microseconds.
pub(super) fn parse_result_text(text: &[u8], ty: Type) -> Option<i64> {
    if ty != Type::TIME && text.ends_with(b"infinity") {
        return parse_infinity(str::from_utf8(text).ok()?);
    }
    let mut scanner = Scanner(text);
    let number = match ty {
        Type::DATE => scanner.date()?,
        Type::TIME => scanner.time(b"")?,
        _ => scanner.date()?.checked_mul(MICROS_PER_DAY)?.checked_add(scanner.time(b" ")?)?,
    };
    let has_right_offset = scanner.skip(b"+00") == (ty == Type::TIMESTAMPTZ);
    (has_right_offset && scanner.0.is_empty()).then_some(number)
}

/// Appends the result of `parse_result_text` in the binary format. None if it is out of range.
pub(super) fn write_binary(number: i64, ty: Type, out: &mut Vec<u8>) -> Option<()> {
    match ty {
        Type::DATE if is_infinite(number) => out.extend(narrow_date(number)?.to_be_bytes()),
        Type::DATE => out.extend(i32::try_from(number - EPOCH_DAYS).ok()?.to_be_bytes()),
        _ if ty == Type::TIME || is_infinite(number) => out.extend(number.to_be_bytes()),
        _ => out.extend(number.checked_sub(EPOCH_MICROS)?.to_be_bytes()),
    }
    Some(())
}

/// Appends an instant as the local time at an offset east of Greenwich, followed by that offset.
pub(super) fn write_instant(instant_us: i64, offset_s: i32, out: &mut Vec<u8>) {
    if let Some(name) = infinity_name(instant_us) {
        return out.extend_from_slice(name.as_bytes());
    }
    let local = instant_us.saturating_add(i64::from(offset_s) * MICROS_PER_SECOND);
    let ((year, month, day), time) =
        (civil_from_days(local.div_euclid(MICROS_PER_DAY)), local.rem_euclid(MICROS_PER_DAY));
    let part = |separator: u8, number: i64, width: usize, out: &mut Vec<u8>| {
        out.push(separator);
        write_digits(number.unsigned_abs(), width, out);
    };
    write_digits(if year < 1 { 1 - year } else { year }.unsigned_abs(), 4, out);
    let (seconds, fraction) = (time / MICROS_PER_SECOND, time % MICROS_PER_SECOND);
    for (separator, number) in b"-- ::".iter().zip([month, day, seconds / 3_600, seconds / 60 % 60, seconds % 60]) {
        part(*separator, number, 2, out);
    }
    if fraction != 0 {
        part(b'.', fraction, 6, out);
        while out.pop_if(|digit| *digit == b'0').is_some() {}
    }
    let offset = i64::from(offset_s);
    part(if offset < 0 { b'-' } else { b'+' }, offset / 3_600, 2, out);
    if offset % 3_600 != 0 {
        part(b':', offset / 60 % 60, 2, out);
    }
    if offset % 60 != 0 {
        part(b':', offset % 60, 2, out);
    }
    if year < 1 {
        out.extend_from_slice(b" BC");
    }
}

#[cold]
pub(crate) fn outside_calendar(text: &str, ty: Type) -> Error {
    let hint = if ty == Type::TIME { "a time is below 24:00" } else { "the years are 1 to 9999" };
    out_of_range(text, ty).with_hint(hint)
}

pub(super) fn read_binary(bytes: &[u8], ty: Type) -> Result<Value> {
    let (sent, epoch) = match ty {
        Type::DATE => (widen_date(i32::from_be_bytes(exactly(bytes, ty)?)), EPOCH_DAYS),
        Type::TIME => (i64::from_be_bytes(exactly(bytes, ty)?), 0),
        _ => (i64::from_be_bytes(exactly(bytes, ty)?), EPOCH_MICROS),
    };
    let number = if is_infinite(sent) { Some(sent) } else { sent.checked_add(epoch).filter(|it| !is_infinite(*it)) };
    number.and_then(|number| value_of(number, ty)).ok_or_else(|| outside_calendar(&sent.to_string(), ty))
}

/// Tries the form of results first, which most values have.
pub(super) fn read_text(text: &str, ty: Type, style: &Style) -> Result<Value> {
    match parse_result_text(text.as_bytes(), ty) {
        Some(number) => value_of(number, ty).ok_or_else(|| outside_calendar(text, ty)),
        None => DateContext { zone: style.time_zone, order: style.date_order, now_us: style.now_us }.read(text, ty),
    }
}

pub(super) fn write_binary_interval(interval: Interval, out: &mut Vec<u8>) {
    out.extend(interval.micros.to_be_bytes());
    out.extend(interval.days.to_be_bytes());
    out.extend(interval.months.to_be_bytes());
}

pub(super) fn read_binary_interval(mut bytes: &[u8]) -> Result<Interval> {
    let ty = Type::INTERVAL;
    if bytes.len() != 16 {
        return Err(invalid_binary(ty));
    }
    let micros = i64::from_be_bytes(take(&mut bytes, ty)?);
    let (days, months) = (i32::from_be_bytes(take(&mut bytes, ty)?), i32::from_be_bytes(take(&mut bytes, ty)?));
    let interval = Interval { months, days, micros };
    if micros.unsigned_abs() > interval::MICROS_MAX {
        return Err(out_of_range(&interval.to_string(), ty));
    }
    Ok(interval)
}
