//! Reads and prints dates and times, including those that no column can hold: 24:00, and the years outside 1 to 9999.
//!
//! `postgres::values` knows all the forms but refuses those years. So `0044-03-15 BC` is read as `0757-03-15`, which
//! has the same calendar, and then moved back by 800 years.

use super::values::{CYCLE_DAYS, CYCLE_YEARS, Date, check_timestamp, is_infinite, join_day, local_time};
use crate::Base;
use crate::call::IntoValue;
use crate::errors::data_error;
use model::interval::Interval;
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, format_timestamp};
use model::text::quoted;
use model::{Code, Error, Result, Value, sqlstate};
use postgres::encoding::Encoding;
use postgres::types::Format;
use postgres::values::{Style, read_value};
use std::ops::Range;
use zones::TimeZone;

/// The first years of two cycles that columns can hold: before all changes of the zones' rules, and after them.
const EARLY_CYCLE: i64 = 400;
const LATE_CYCLE: i64 = 9_200;

/// Reads a date, a time or a timestamp of either type.
pub fn read(text: &str, ty: Base, style: &Style) -> Result<Value> {
    let style = style.with_encoding(Encoding::UTF8);
    let read_storable = |text: &str| read_value(text.as_bytes(), ty, Format::Text, &style);
    match read_storable(text) {
        Err(error) if error.code == Code::ValueOutOfRange => {}
        result => return result,
    }
    let lower = text.trim().to_ascii_lowercase();
    let value = match ty {
        // A later time has a field out of range, which is another error.
        Base::TIME if !lower.contains("bc") => Some(Value::Time(MICROS_PER_DAY)),
        _ => with_storable_year(&lower).and_then(|moved| add_cycles(read_storable(&moved.text).ok()?, moved.cycles)),
    };
    value.ok_or_else(|| out_of_range(text, ty))
}

/// The parser reports an overflow as a syntax error. It was an overflow if the text is valid with smaller numbers.
pub fn read_interval(text: &str) -> Result<Value> {
    text.parse().map(Interval::into_value).map_err(|error| {
        let with_zeros = text.replace(|c: char| c.is_ascii_digit(), "0");
        if with_zeros.parse::<Interval>().is_ok() { out_of_range(text, Base::INTERVAL) } else { error }
    })
}

#[cold]
fn out_of_range(text: &str, ty: Base) -> Error {
    data_error(sqlstate::DATETIME_FIELD_OVERFLOW, format!("value {} is out of range for type {ty}", quoted(text)))
}

/// The text of a date in another cycle of the calendar.
struct Moved {
    text: String,
    /// The distance from there to the original date.
    cycles: i64,
}

fn with_storable_year(text: &str) -> Option<Moved> {
    let digits = find_year(text)?;
    let written = i64::from(text[digits.clone()].parse::<i32>().ok().filter(|year| *year > 0)?);
    let year = if text.contains("bc") { 1 - written } else { written };
    let substitute = year.rem_euclid(CYCLE_YEARS) + if year < LATE_CYCLE { EARLY_CYCLE } else { LATE_CYCLE };
    let text = format!("{}{substitute:04}{}", &text[..digits.start], &text[digits.end..]).replacen("bc", "ad", 1);
    Some(Moved { text, cycles: (year - substitute) / CYCLE_YEARS })
}

/// Finds the first number that is too long for a month or a day, or the last one in `January 8, 99 BC`.
fn find_year(text: &str) -> Option<Range<usize>> {
    let (mut end, mut last) = (0, None);
    while let Some(skipped) = text[end..].find(|c: char| c.is_ascii_digit()) {
        let start = end + skipped;
        end = start + text[start..].bytes().take_while(u8::is_ascii_digit).count();
        if text[end..].starts_with(':') {
            // A time and its offset have no year.
            end += text[end..].bytes().take_while(|byte| b"0123456789:.+-".contains(byte)).count();
        } else if end - start > 2 {
            return Some(start..end);
        } else {
            last = Some(start..end);
        }
    }
    last.filter(|digits| text[..digits.start].ends_with(", "))
}

fn add_cycles(value: Value, cycles: i64) -> Option<Value> {
    let days = cycles * CYCLE_DAYS;
    Some(match value {
        Value::Date(date) => Value::Date(Date::checked(date + days).ok()?.0),
        Value::Timestamp(local) => Value::Timestamp(check_timestamp(join_day(days, local)).ok()?),
        Value::TimestampTz(instant) => Value::TimestampTz(check_timestamp(join_day(days, instant)).ok()?),
        time => time,
    })
}

/// Prints a date, a time or a timestamp of either type.
pub fn write(value: &Value, zone: TimeZone) -> String {
    match *value {
        Value::TimestampTz(instant) if !zone.is_utc() && !is_infinite(instant) => {
            let local = local_time(instant, zone);
            let offset = TimeZone::format_offset(((local - instant) / MICROS_PER_SECOND) as i32);
            let mut text = format_timestamp(local, false);
            text.insert_str(text.trim_end_matches(" BC").len(), &offset);
            text
        }
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::values::TIMESTAMPS;
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_printed_instant_is_read_again(micros in TIMESTAMPS, shift in 0..9) {
            let style = Style { time_zone: TimeZone::parse("America/New_York").unwrap(), ..Style::default() };
            let value = Value::TimestampTz(micros >> shift);
            prop_assert_eq!(read(&write(&value, style.time_zone), Base::TIMESTAMPTZ, &style), Ok(value));
        }
    }
}
