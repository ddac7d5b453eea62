//! Converts dates and times between their stored integers and ISO 8601 strings.
//!
//! The calendar is the proleptic Gregorian one; years go from 1 to 9999. Dates and timestamps can also be infinite.

use crate::error::{Code, Error, Result};
use crate::sqlstate;
use std::ops::RangeInclusive;

pub const MICROS_PER_SECOND: i64 = 1_000_000;
pub const MICROS_PER_DAY: i64 = 86_400 * MICROS_PER_SECOND;
/// The range of valid dates, in days since 1970-01-01.
pub const DATE_RANGE_DAYS: RangeInclusive<i64> = -719_162..=2_932_896;
/// The days of a date, and the microseconds of a timestamp, that are later and earlier than all others. Stored since
/// format 23.
pub const INFINITY: i64 = i64::MAX;
pub const NEGATIVE_INFINITY: i64 = i64::MIN;
/// The length of the longest text of a valid timestamp.
const TEXT_BYTES: usize = "2013-01-01 05:00:00.123456+00".len();

#[inline]
pub fn is_infinite(number: i64) -> bool {
    matches!(number, INFINITY | NEGATIVE_INFINITY)
}

/// None for a finite date or timestamp.
pub fn infinity_name(number: i64) -> Option<&'static str> {
    is_infinite(number).then_some(if number < 0 { "-infinity" } else { "infinity" })
}

/// The inverse of `infinity_name`.
pub fn parse_infinity(text: &str) -> Option<i64> {
    let is_named = |number: &i64| infinity_name(*number).is_some_and(|name| name.eq_ignore_ascii_case(text.trim()));
    [INFINITY, NEGATIVE_INFINITY].into_iter().find(is_named)
}

/// The date of a timestamp.
pub fn day_of(micros: i64) -> i64 {
    if is_infinite(micros) { micros } else { micros.div_euclid(MICROS_PER_DAY) }
}

/// The timestamp at the start of a date; None if it is out of range.
pub fn midnight(days: i64) -> Option<i64> {
    if is_infinite(days) { Some(days) } else { days.checked_mul(MICROS_PER_DAY) }
}

/// Converts a date that has 32 bits, as in Arrow. The ends of that range are the infinities too.
#[inline]
pub fn widen_date(days: i32) -> i64 {
    match days {
        i32::MIN => NEGATIVE_INFINITY,
        i32::MAX => INFINITY,
        days => days.into(),
    }
}

/// The inverse of `widen_date`; None for a finite date that does not fit.
#[inline]
pub fn narrow_date(days: i64) -> Option<i32> {
    match days {
        NEGATIVE_INFINITY => Some(i32::MIN),
        INFINITY => Some(i32::MAX),
        days => days.try_into().ok(),
    }
}

/// Days since 1970-01-01 of a calendar date (Howard Hinnant's algorithm, in eras of 400 years).
pub fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let y = if month <= 2 { year - 1 } else { year };
    let era = y.div_euclid(400);
    let year_of_era = y.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

/// Year, month and day of a number of days since 1970-01-01.
pub fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let z = days.saturating_add(719_468);
    let era = z.div_euclid(146_097);
    let day_of_era = z.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 { shifted_month + 3 } else { shifted_month - 9 };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    (year, month, day)
}

pub fn format_date(days: i64) -> String {
    if let Some(name) = infinity_name(days) {
        return name.into();
    }
    let mut text = String::with_capacity(TEXT_BYTES);
    let era = push_date(days, &mut text);
    text + era
}

pub fn format_time(micros: i64) -> String {
    let mut text = String::with_capacity(TEXT_BYTES);
    push_time("", micros, &mut text);
    text
}

/// `2013-01-01 05:00:00`; with a zone, `+00` follows.
pub fn format_timestamp(micros: i64, with_zone: bool) -> String {
    if let Some(name) = infinity_name(micros) {
        return name.into();
    }
    let mut text = String::with_capacity(TEXT_BYTES);
    let era = push_date(micros.div_euclid(MICROS_PER_DAY), &mut text);
    push_time(" ", micros.rem_euclid(MICROS_PER_DAY), &mut text);
    text + if with_zone { "+00" } else { "" } + era
}

/// Appends a date, and returns the suffix ` BC` if it is before the year 1, as a computed date may be.
fn push_date(days: i64, text: &mut String) -> &'static str {
    let (year, month, day) = civil_from_days(days);
    let (year, era) = if year < 1 { (1 - year, " BC") } else { (year, "") };
    push_number("", year, 4, text);
    push_number("-", month, 2, text);
    push_number("-", day, 2, text);
    era
}

fn push_time(separator: &str, micros: i64, text: &mut String) {
    let (seconds, fraction) = (micros.div_euclid(MICROS_PER_SECOND), micros.rem_euclid(MICROS_PER_SECOND));
    push_number(separator, seconds / 3600, 2, text);
    push_number(":", seconds / 60 % 60, 2, text);
    push_number(":", seconds % 60, 2, text);
    if fraction != 0 {
        push_number(".", fraction, 6, text);
        text.truncate(text.trim_end_matches('0').len());
    }
}

/// Appends a number with leading zeros. It avoids `format!`, which is slow for the millions of values of a result.
#[inline]
fn push_number(separator: &str, number: i64, width: u32, text: &mut String) {
    text.push_str(separator);
    match (0..10_i64.pow(width)).contains(&number) {
        true => {
            (0..width).rev().for_each(|place| text.push(char::from(b'0' + (number / 10_i64.pow(place) % 10) as u8)))
        }
        false => text.push_str(&number.to_string()),
    }
}

/// Parses `2013-01-31`, `2013-1-31`, `2013/1/31`, `2013.1.31` or `20130131` as days since 1970-01-01. A trailing time
/// is ignored.
pub fn parse_date(text: &str) -> Result<i64> {
    parse_infinity(text).map_or_else(|| parse_finite_date(text), Ok)
}

fn parse_finite_date(text: &str) -> Result<i64> {
    let bad = || format_error(text, "date", "2013-01-31");
    let (date, clock) = split_clock(text);
    let mut parts = date_parts(date).ok_or_else(bad)?.into_iter();
    let mut number = |widths: RangeInclusive<usize>| -> Option<i64> {
        let part = parts.next()?;
        (widths.contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit())).then(|| part.parse().ok()).flatten()
    };
    let (year, month, day) = (number(4..=4), number(1..=2), number(1..=2));
    let (Some(year), Some(month), Some(day)) = (year, month, day) else { return Err(bad()) };
    let days = days_from_civil(year, month, day);
    let is_clock = clock.is_none_or(|clock| split_offset(clock).and_then(|(clock, _)| micros_of(clock)).is_some());
    if year < 1 || !(1..=12).contains(&month) || civil_from_days(days) != (year, month, day) {
        return Err(bad().with_sqlstate(sqlstate::DATETIME_FIELD_OVERFLOW));
    }
    if is_clock { Ok(days) } else { Err(bad()) }
}

fn format_error(text: &str, kind: &str, example: &str) -> Error {
    Error::precise(Code::WrongType, sqlstate::INVALID_DATETIME_FORMAT, format!("\"{text}\" is not a {kind}"))
        .with_hint(format!("write it as {example}"))
}

/// Splits a date into year, month and day.
fn date_parts(date: &str) -> Option<[&str; 3]> {
    let (year, rest) = date.split_at_checked(4)?;
    let (month, day) = match rest.chars().next()? {
        separator @ ('-' | '/' | '.') => rest[1..].split_once(separator)?,
        _ => rest.split_at_checked(2).filter(|_| rest.len() == 4)?,
    };
    Some([year, month, day])
}

/// Parses `5:00`, `05:00:00` or `05:00:00.123456` as microseconds since midnight. A trailing offset is ignored.
pub fn parse_time(text: &str) -> Result<i64> {
    let micros = split_offset(text.trim()).and_then(|(clock, _)| micros_of(clock));
    micros.filter(|micros| *micros < MICROS_PER_DAY).ok_or_else(|| format_error(text, "time", "05:00:00.25"))
}

/// Parses a time of day as microseconds. Rounding a fraction of more than six digits can yield a full day.
fn micros_of(clock: &str) -> Option<i64> {
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, ""));
    let mut fields = [0i64; 3];
    let parts: Vec<&str> = clock.split(':').collect();
    let are_digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    if !(2..=3).contains(&parts.len()) || !are_digits(fraction) {
        return None;
    }
    // As in PostgreSQL, two numbers with a fraction are minutes and seconds.
    let first = usize::from(parts.len() == 2 && !fraction.is_empty());
    for (field, part) in fields[first..].iter_mut().zip(&parts) {
        *field = part.parse().ok().filter(|_| part.len() <= 2 && are_digits(part))?;
    }
    let [hours, minutes, seconds] = fields;
    if hours > 23 || minutes > 59 || seconds > 59 {
        return None;
    }
    // PostgreSQL rounds the fraction as a double, which decides the direction of a half.
    let fraction: f64 = format!("0.{fraction}0").parse().ok()?;
    let micros = (fraction * MICROS_PER_SECOND as f64).round_ties_even() as i64;
    Some((hours * 3600 + minutes * 60 + seconds) * MICROS_PER_SECOND + micros)
}

/// Reads `2013-01-31 05:00:00[.25][Z|+02|+02:00]` (a `T` may stand for the space, the time may be left out) as
/// microseconds since 1970-01-01 UTC.
pub fn parse_timestamp(text: &str) -> Result<i64> {
    let finite = || parse_clock(text).and_then(|(clock, offset)| check_year_range(clock - offset, text));
    parse_infinity(text).map_or_else(finite, Ok)
}

/// Like `parse_timestamp`, but ignores the UTC offset.
pub fn parse_local_timestamp(text: &str) -> Result<i64> {
    parse_infinity(text).map_or_else(|| parse_clock(text).and_then(|(clock, _)| check_year_range(clock, text)), Ok)
}

/// MessagePack's extension type for Tarantool's datetime.
pub const DATETIME_EXT_TYPE: i8 = 4;

/// Reads the payload of Tarantool's datetime as microseconds since 1970-01-01 UTC. It has the seconds since then in 8
/// bytes, least significant first, and may go on with 4 bytes of nanoseconds and 4 that name the zone in which it is
/// shown.
///
/// Errors: `Argument` for other bytes, `ValueOutOfRange`.
pub fn read_datetime(payload: &[u8]) -> Result<i64> {
    let malformed = || Error::new(Code::Argument, "the bytes of a datetime are malformed");
    let (seconds, rest) = payload.split_first_chunk().ok_or_else(malformed)?;
    let nanos = match *rest {
        [] => 0,
        [a, b, c, d, _, _, _, _] => u32::from_le_bytes([a, b, c, d]),
        _ => return Err(malformed()),
    };
    if nanos >= 1_000_000_000 {
        return Err(malformed());
    }
    let fraction = i64::from((nanos + 500) / 1_000);
    check_year_range(
        i64::from_le_bytes(*seconds).saturating_mul(MICROS_PER_SECOND).saturating_add(fraction),
        "datetime",
    )
}

/// Checks the year range, which an offset or rounding may have exceeded.
fn check_year_range(micros: i64, text: &str) -> Result<i64> {
    if DATE_RANGE_DAYS.contains(&micros.div_euclid(MICROS_PER_DAY)) {
        return Ok(micros);
    }
    let message = format!("\"{text}\" is outside the years 1 to 9999");
    Err(Error::precise(Code::ValueOutOfRange, sqlstate::DATETIME_FIELD_OVERFLOW, message))
}

/// Parses a timestamp into its local time and its UTC offset, both in microseconds.
fn parse_clock(text: &str) -> Result<(i64, i64)> {
    let bad = || format_error(text, "timestamp", "2013-01-31 05:00:00");
    let (date, clock) = split_clock(text);
    let midnight = parse_finite_date(date).map_err(|error| bad().with_sqlstate(error.sqlstate()))? * MICROS_PER_DAY;
    let Some(clock) = clock else { return Ok((midnight, 0)) };
    let (clock, offset_minutes) = split_offset(clock).ok_or_else(bad)?;
    let micros = micros_of(clock).ok_or_else(bad)?;
    Ok((midnight + micros, offset_minutes * 60 * MICROS_PER_SECOND))
}

/// Splits `2013-01-31 05:00` into the date and the time.
fn split_clock(text: &str) -> (&str, Option<&str>) {
    let trimmed = text.trim();
    trimmed.split_once(['T', 't', ' ']).map_or((trimmed, None), |(date, clock)| (date, Some(clock)))
}

/// Splits `05:00:00+02:30` into the time and the offset in minutes.
fn split_offset(clock: &str) -> Option<(&str, i64)> {
    if let Some(clock) = clock.strip_suffix(['Z', 'z']) {
        return Some((clock.trim_end(), 0));
    }
    let Some(at) = clock.rfind(['+', '-']) else { return Some((clock, 0)) };
    let sign = if clock.as_bytes()[at] == b'-' { -1 } else { 1 };
    let offset = &clock[at + 1..];
    let (hours, minutes) = match offset.split_once(':') {
        Some(parts) => parts,
        // An offset without a colon, such as `+0230`.
        None if offset.len() == 4 && offset.is_ascii() => offset.split_at(2),
        None => (offset, "0"),
    };
    let hours: i64 = hours.parse().ok().filter(|h| (0..=15).contains(h))?;
    let minutes: i64 = minutes.parse().ok().filter(|m| (0..60).contains(m))?;
    Some((clock[..at].trim_end(), sign * (hours * 60 + minutes)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn dates_round_trip(days in -719_162i64..2_932_896) {
            prop_assert_eq!(parse_date(&format_date(days)).unwrap(), days);
        }

        #[test]
        fn timestamps_round_trip(micros in -62_135_596_800_000_000i64..253_402_300_800_000_000) {
            prop_assert_eq!(parse_timestamp(&format_timestamp(micros, false)).unwrap(), micros);
            prop_assert_eq!(parse_timestamp(&format_timestamp(micros, true)).unwrap(), micros);
        }

        #[test]
        fn any_text_is_read_or_refused(text in "\\PC{0,30}") {
            let _ = (parse_date(&text), parse_time(&text), parse_timestamp(&text));
        }
    }

    #[test]
    fn known_dates_and_times_are_parsed_and_formatted() {
        assert_eq!(parse_date("1970-01-01").unwrap(), 0);
        assert_eq!(parse_date("2013-12-31").unwrap(), 16_070);
        assert_eq!(parse_timestamp("1970-1-2 0:0:3").unwrap(), MICROS_PER_DAY + 3_000_000);
        assert!(parse_time("5:").is_err() && parse_time("005:00").is_err() && parse_date("1970--1").is_err());
        assert_eq!(parse_timestamp("2013-01-01T05:00:00Z").unwrap(), 1_357_016_400_000_000);
        assert_eq!(parse_timestamp("2013-01-01 05:00:00+02:30").unwrap(), 1_357_016_400_000_000 - 9_000_000_000);
        assert_eq!(parse_timestamp("2013-01-01 05:00:00-0230").unwrap(), 1_357_016_400_000_000 + 9_000_000_000);
        assert_eq!(parse_local_timestamp("2013-01-01 05:00:00+02:30").unwrap(), 1_357_016_400_000_000);
        assert_eq!(parse_timestamp("2013-01-01 23:59:59.9999996").unwrap(), 1_357_084_800_000_000);
        assert_eq!(parse_date("1970-01-02T23:30:00.000Z").unwrap(), 1);
        assert_eq!(parse_time("00:00:01+02").unwrap(), 1_000_000);
        assert_eq!(format_timestamp(1_357_016_400_250_000, false), "2013-01-01 05:00:00.25");
        assert_eq!(format_timestamp(days_from_civil(0, 2, 3) * MICROS_PER_DAY, true), "0001-02-03 00:00:00+00 BC");
        assert_eq!(format_date(days_from_civil(12_345, 10, 9)), "12345-10-09");
        assert_eq!(format_time(36_000_000_010), "10:00:00.00001");
        assert_eq!(format_date(days_from_civil(-43, 3, 15)), "0044-03-15 BC");
        for text in ["9999-12-31 23:59:59-01", "0001-01-01 00:59:59+01", "9999-12-31 23:59:59.9999999"] {
            assert_eq!(parse_timestamp(text).unwrap_err().code, Code::ValueOutOfRange, "{text}");
        }
        assert_eq!(parse_local_timestamp("0001-01-01 00:00:00+01").unwrap(), DATE_RANGE_DAYS.start() * MICROS_PER_DAY);
        for text in ["2013-02-29", "2013-13-01", "0000-01-01", "13-01-01", "", "2013-01-01x", "2013-01-01 x"] {
            assert!(parse_date(text).is_err(), "{text}");
        }
    }
}
