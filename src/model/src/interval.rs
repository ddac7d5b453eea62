//! Parses and prints intervals as PostgreSQL does, for columns, the engine's literals and casts, and the wire.

use crate::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND};
use crate::{Code, Error};
use std::fmt;

/// The longest time in an interval. The engine counts it in nanoseconds, in 64 bits.
pub const MICROS_MAX: u64 = i64::MAX as u64 / 1_000;

/// A length of time. Its parts are separate, because months and days vary in length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval {
    pub months: i32,
    pub days: i32,
    pub micros: i64,
}

/// The unit of a number in an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntervalUnitName {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Year,
    Decade,
    Century,
    Millennium,
}

impl IntervalUnitName {
    /// Parses the name of a unit or its abbreviation.
    pub fn from_name(word: &str) -> Option<Self> {
        Some(match word.to_ascii_lowercase().as_str() {
            "us" | "usec" | "usecs" | "microsecond" | "microseconds" => IntervalUnitName::Microsecond,
            "ms" | "msec" | "msecs" | "millisecond" | "milliseconds" => IntervalUnitName::Millisecond,
            "s" | "sec" | "secs" | "second" | "seconds" => IntervalUnitName::Second,
            "m" | "min" | "mins" | "minute" | "minutes" => IntervalUnitName::Minute,
            "h" | "hr" | "hrs" | "hour" | "hours" => IntervalUnitName::Hour,
            "d" | "day" | "days" => IntervalUnitName::Day,
            "w" | "week" | "weeks" => IntervalUnitName::Week,
            "mon" | "mons" | "month" | "months" => IntervalUnitName::Month,
            "y" | "yr" | "yrs" | "year" | "years" => IntervalUnitName::Year,
            "dec" | "decs" | "decade" | "decades" => IntervalUnitName::Decade,
            "c" | "cent" | "century" | "centuries" => IntervalUnitName::Century,
            "mil" | "mils" | "millennium" | "millennia" => IntervalUnitName::Millennium,
            _ => return None,
        })
    }

    /// Returns the length in microseconds of a unit below a day.
    fn micros(self) -> Option<i64> {
        Some(match self {
            IntervalUnitName::Microsecond => 1,
            IntervalUnitName::Millisecond => 1_000,
            IntervalUnitName::Second => MICROS_PER_SECOND,
            IntervalUnitName::Minute => 60 * MICROS_PER_SECOND,
            IntervalUnitName::Hour => 3_600 * MICROS_PER_SECOND,
            _ => return None,
        })
    }
}

/// The parts of an interval that have been parsed so far.
#[derive(Default)]
struct IntervalBuilder {
    months: i64,
    days: i64,
    micros: i64,
}

impl IntervalBuilder {
    /// Adds a number of units. A fraction is carried into the smaller units.
    fn add(&mut self, whole: i64, fraction: f64, unit: IntervalUnitName) -> Option<()> {
        if let Some(micros) = unit.micros() {
            self.micros = self.micros.checked_add(whole.checked_mul(micros)?)?;
            return self.add_micros(fraction * micros as f64);
        }
        let years = match unit {
            IntervalUnitName::Day => {
                self.days = self.days.checked_add(whole)?;
                return self.add_days(fraction);
            }
            IntervalUnitName::Week => {
                self.days = self.days.checked_add(whole.checked_mul(7)?)?;
                return self.add_days(fraction * 7.0);
            }
            IntervalUnitName::Month => {
                self.months = self.months.checked_add(whole)?;
                return self.add_days(fraction * 30.0);
            }
            IntervalUnitName::Decade => 10,
            IntervalUnitName::Century => 100,
            IntervalUnitName::Millennium => 1_000,
            _ => 1,
        };
        let months = whole.checked_mul(12 * years)?.checked_add((fraction * (12 * years) as f64).round() as i64)?;
        self.months = self.months.checked_add(months)?;
        Some(())
    }

    fn add_days(&mut self, days: f64) -> Option<()> {
        self.days = self.days.checked_add(days.trunc() as i64)?;
        self.add_micros(days.fract() * MICROS_PER_DAY as f64)
    }

    fn add_micros(&mut self, micros: f64) -> Option<()> {
        self.micros = self.micros.checked_add(micros.round_ties_even() as i64)?;
        Some(())
    }

    fn interval(self, sign: i64) -> Option<Interval> {
        let micros = self.micros.checked_mul(sign).filter(|micros| micros.unsigned_abs() <= MICROS_MAX)?;
        let [months, days] = [self.months, self.days].map(|count| i32::try_from(count.checked_mul(sign)?).ok());
        Some(Interval { months: months?, days: days?, micros })
    }
}

/// Parses `1 year 2 days 03:04:05.5`, `1-2`, `2h30m`, `P1Y2DT3H`. A number without a unit is in `unit`.
///
/// Errors: `WrongType`.
pub fn parse(text: &str, unit: IntervalUnitName) -> crate::Result<Interval> {
    let parsed = match text.trim().strip_prefix('P') {
        Some(designated) => parse_iso_8601(designated),
        None => parse_verbose(text.trim(), unit),
    };
    parsed.ok_or_else(|| {
        let text: String = text.chars().take(60).collect();
        Error::new(Code::WrongType, format!("\"{text}\" is not a valid interval"))
            .with_sqlstate(crate::sqlstate::INVALID_DATETIME_FORMAT)
            .with_hint("write it as '1 day 02:30:00'")
    })
}

fn parse_verbose(text: &str, unit: IntervalUnitName) -> Option<Interval> {
    let mut sum = IntervalBuilder::default();
    let mut rest = text.strip_prefix('@').unwrap_or(text).trim_start();
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        if rest.eq_ignore_ascii_case("ago") {
            return sum.interval(-1);
        }
        let (number, tail) = Number::split(rest)?;
        let is_letter = |c: char| c.is_ascii_alphabetic();
        let word_ends = tail.find(|c| !is_letter(c)).unwrap_or(tail.len());
        let (word, after_word) = tail.split_at(word_ends);
        rest = match IntervalUnitName::from_name(word) {
            _ if number.clock.contains([':', '-']) => {
                number.add_clock(&mut sum)?;
                tail
            }
            Some(unit) => {
                number.add(&mut sum, unit)?;
                after_word
            }
            None if !word.is_empty() => return None,
            // `1 02:30` is a day and a time.
            None => {
                number.add(&mut sum, if tail.is_empty() { unit } else { IntervalUnitName::Day })?;
                if !tail.is_empty() && !Number::split(tail)?.0.clock.contains(':') {
                    return None;
                }
                tail
            }
        }
        .trim_start_matches([' ', ',', '\t', '\n']);
    }
    sum.interval(1)
}

/// Parses the ISO 8601 form `1Y2M3DT4H5M6.5S`.
fn parse_iso_8601(text: &str) -> Option<Interval> {
    let mut sum = IntervalBuilder::default();
    let (mut rest, mut is_time) = (text, false);
    while !rest.is_empty() {
        if let Some(time) = rest.strip_prefix('T').filter(|time| !is_time && !time.is_empty()) {
            (rest, is_time) = (time, true);
        }
        let (number, tail) = Number::split(rest)?;
        let unit = match (tail.chars().next()?, is_time) {
            ('Y', false) => IntervalUnitName::Year,
            ('M', false) => IntervalUnitName::Month,
            ('W', false) => IntervalUnitName::Week,
            ('D', false) => IntervalUnitName::Day,
            ('H', true) => IntervalUnitName::Hour,
            ('M', true) => IntervalUnitName::Minute,
            ('S', true) => IntervalUnitName::Second,
            _ => return None,
        };
        number.add(&mut sum, unit)?;
        rest = &tail[1..];
    }
    if text.is_empty() { None } else { sum.interval(1) }
}

/// A number, a time, or years and months: `-1.5`, `02:30`, `1-2`.
struct Number<'a> {
    sign: i64,
    clock: &'a str,
}

impl<'a> Number<'a> {
    /// Splits off the number at the start of a string. Also returns the rest, without leading spaces.
    fn split(text: &'a str) -> Option<(Self, &'a str)> {
        let (sign, digits) = match text.strip_prefix('-') {
            Some(rest) => (-1, rest),
            None => (1, text.strip_prefix('+').unwrap_or(text)),
        };
        let digits = digits.trim_start();
        let is_part = |c: char| c.is_ascii_digit() || matches!(c, '.' | ':' | '-');
        let end = digits.find(|c| !is_part(c)).unwrap_or(digits.len());
        let (clock, tail) = digits.split_at(end);
        let is_number = clock.starts_with(|c: char| c.is_ascii_digit() || c == '.');
        is_number.then(|| (Number { sign, clock }, tail.trim_start()))
    }

    fn add(&self, sum: &mut IntervalBuilder, unit: IntervalUnitName) -> Option<()> {
        let (whole, fraction) = self.clock.split_once('.').unwrap_or((self.clock, ""));
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        let digits = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_digit());
        let whole: i64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
        let fraction: f64 = if digits(fraction) { format!("0.{fraction}0").parse().ok()? } else { return None };
        sum.add(whole * self.sign, fraction * self.sign as f64, unit)
    }

    /// Adds `hours:minutes[:seconds]`, `minutes:seconds.fraction` or `years-months`.
    fn add_clock(&self, sum: &mut IntervalBuilder) -> Option<()> {
        let part = |clock| Number { sign: self.sign, clock };
        if let Some((years, months)) = self.clock.split_once('-') {
            months.parse::<u8>().ok().filter(|months| *months < 12)?;
            part(years).add(sum, IntervalUnitName::Year)?;
            return part(months).add(sum, IntervalUnitName::Month);
        }
        let fields: Vec<&str> = self.clock.split(':').collect();
        let units: &[IntervalUnitName] = match &fields[..] {
            [_, seconds] if seconds.contains('.') => &[IntervalUnitName::Minute, IntervalUnitName::Second],
            [_, _] => &[IntervalUnitName::Hour, IntervalUnitName::Minute],
            [_, _, _] => &[IntervalUnitName::Hour, IntervalUnitName::Minute, IntervalUnitName::Second],
            _ => return None,
        };
        let (last, before) = fields.split_last()?;
        let is_below_60 = |digits: &str| digits.len() <= 2 && digits.parse::<u8>().is_ok_and(|number| number < 60);
        let whole = last.split('.').next().unwrap_or(last);
        if before.iter().any(|field| field.contains('.'))
            || !fields[1..fields.len() - 1].iter().chain([&whole]).all(|field| is_below_60(field))
        {
            return None;
        }
        fields.iter().zip(units).try_for_each(|(field, unit)| part(field).add(sum, *unit))
    }
}

impl std::str::FromStr for Interval {
    type Err = Error;

    fn from_str(text: &str) -> crate::Result<Self> {
        parse(text, IntervalUnitName::Second)
    }
}

impl fmt::Display for Interval {
    /// PostgreSQL's default style: `1 year 2 mons 3 days 04:05:06.5`. The alternate form is ISO 8601's.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return self.write_iso_8601(f);
        }
        let (mut blank, mut plus) = ("", "");
        for (count, unit) in [(self.months / 12, "year"), (self.months % 12, "mon"), (self.days, "day")] {
            if count != 0 {
                let (sign, plural) = (if count > 0 { plus } else { "" }, if count == 1 { "" } else { "s" });
                write!(f, "{blank}{sign}{count} {unit}{plural}")?;
                (blank, plus) = (" ", if count < 0 { "+" } else { "" });
            }
        }
        if self.micros == 0 && !blank.is_empty() {
            return Ok(());
        }
        let (sign, micros) = (if self.micros < 0 { "-" } else { plus }, self.micros.unsigned_abs());
        let seconds = micros / 1_000_000;
        write!(f, "{blank}{sign}{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)?;
        write_fraction(micros % 1_000_000, f)
    }
}

impl Interval {
    /// The length by which intervals are compared: a month has 30 days, and a day 24 hours.
    pub fn length_us(self) -> i128 {
        (i128::from(self.months) * 30 + i128::from(self.days)) * i128::from(MICROS_PER_DAY) + i128::from(self.micros)
    }

    fn write_iso_8601(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |f: &mut fmt::Formatter<'_>, count: i64, unit| match count {
            0 => Ok(()),
            count => write!(f, "{count}{unit}"),
        };
        f.write_str("P")?;
        part(f, (self.months / 12).into(), 'Y')?;
        part(f, (self.months % 12).into(), 'M')?;
        part(f, self.days.into(), 'D')?;
        if self.micros == 0 {
            return f.write_str(if (self.months, self.days) == (0, 0) { "T0S" } else { "" });
        }
        let minute = 60 * MICROS_PER_SECOND;
        f.write_str("T")?;
        part(f, self.micros / minute / 60, 'H')?;
        part(f, self.micros / minute % 60, 'M')?;
        let micros = (self.micros % minute).unsigned_abs();
        if micros == 0 {
            return Ok(());
        }
        write!(f, "{}{}", if self.micros < 0 { "-" } else { "" }, micros / 1_000_000)?;
        write_fraction(micros % 1_000_000, f)?;
        f.write_str("S")
    }
}

/// Writes a fraction of a second without trailing zeros.
fn write_fraction(mut micros: u64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if micros == 0 {
        return Ok(());
    }
    let mut width = 6;
    while micros.is_multiple_of(10) {
        (micros, width) = (micros / 10, width - 1);
    }
    write!(f, ".{micros:0width$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_shown_as_postgresql_shows_them() {
        let shown = |months, days, micros: i64| Interval { months, days, micros }.to_string();
        assert_eq!(shown(14, 3, 14_706_500_000), "1 year 2 mons 3 days 04:05:06.5");
        assert_eq!(shown(0, -1, 7_200_000_000), "-1 days +02:00:00");
        assert_eq!(shown(0, 0, 0), "00:00:00");
        assert_eq!(shown(0, 1, 0), "1 day");
        assert_eq!(shown(-1, 0, -1_000_000), "-1 mons -00:00:01");
        assert_eq!(shown(0, 0, 90_000_000_000), "25:00:00");
    }

    #[test]
    fn intervals_are_read_as_postgresql_reads_them() {
        let read =
            |text| parse(text, IntervalUnitName::Second).map(|by| by.to_string()).unwrap_or_else(|error| error.message);
        for (text, shown) in [
            ("1.5 weeks", "10 days 12:00:00"),
            ("1.5 months", "1 mon 15 days"),
            ("1.7 years", "1 year 8 mons"),
            ("1.123456789 days", "1 day 02:57:46.66657"),
            ("-1-2", "-1 years -2 mons"),
            ("1 -2:03", "1 day -02:03:00"),
            ("2:03.5", "00:02:03.5"),
            ("100:30:15", "100:30:15"),
            ("6", "00:00:06"),
            ("1 day 2", "1 day 00:00:02"),
            ("2h30m", "02:30:00"),
            ("1 day, -2 hours ago", "-1 days +02:00:00"),
            ("@ 1 minute", "00:01:00"),
            ("- 1 day", "-1 days"),
            ("P1Y2M3DT4H5M6.5S", "1 year 2 mons 3 days 04:05:06.5"),
            ("1 decade 1 century", "110 years"),
        ] {
            assert_eq!(read(text), shown, "{text}");
        }
        for text in [
            "",
            "x",
            "1 2",
            "1 2 day",
            "1:70",
            "1:2:3:4",
            "1 day and 2 hours",
            "P",
            "P1",
            "1e3 s",
            "9999999999999 hours",
        ] {
            assert!(parse(text, IntervalUnitName::Second).is_err(), "{text}");
        }
    }
}
