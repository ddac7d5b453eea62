//! Formats dates, times and intervals by a template, for `to_char`.

use crate::templates::Rules;
use crate::templates::fields::{DAYS, Field, MONTHS, Pattern, ROMAN_MONTHS, TimeTemplatePart, ordinal_suffix};
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, civil_from_days, days_from_civil};
use model::{Code, Error, Result};
use zones::TimeZone;

/// The Julian day of 1970-01-01, counted from 4714 BC.
pub const UNIX_EPOCH_JULIAN_DAY: i64 = 2_440_588;
const DAYS_PER_MONTH: i64 = 30;

/// The fields of a timestamp or an interval. All of them may be negative.
#[derive(Clone, Copy, Debug)]
pub struct TimeParts {
    year: i64,
    month: i64,
    day: i64,
    /// Microseconds of the day. An interval may have more than a day's.
    micros: i64,
    /// Days since 1970; None for an interval, which has no date.
    days: Option<i64>,
    /// The zone and the instant, unless the value is a local time.
    instant: Option<(TimeZone, i64)>,
    rules: Rules,
}

impl TimeParts {
    /// Splits a timestamp, in microseconds since 1970, into fields. With a zone it is an instant.
    pub fn timestamp(micros: i64, zone: Option<TimeZone>) -> Self {
        let instant = zone.map(|zone| (zone, micros));
        let micros = zone.and_then(|zone| zone.to_local(micros)).unwrap_or(micros);
        let days = micros.div_euclid(MICROS_PER_DAY);
        let (year, month, day) = civil_from_days(days);
        Self {
            year,
            month,
            day,
            micros: micros.rem_euclid(MICROS_PER_DAY),
            days: Some(days),
            instant,
            rules: Rules::Kernel,
        }
    }

    pub fn interval(months: i64, days: i64, micros: i64) -> Self {
        Self {
            year: months / 12,
            month: months % 12,
            day: days,
            micros,
            days: None,
            instant: None,
            rules: Rules::Kernel,
        }
    }

    pub fn with_rules(self, rules: Rules) -> Self {
        Self { rules, ..self }
    }

    fn offset_s(&self) -> i32 {
        self.instant.map_or(0, |(zone, at)| zone.offset_s(at))
    }

    /// Returns the days since 1970. Fails for an interval.
    fn days(&self, pattern: &Pattern) -> Result<i64> {
        self.days.ok_or_else(|| {
            let message = format!("pattern {} is invalid for an interval, which has no calendar date", pattern.name);
            Error::new(Code::InvalidStatement, message)
        })
    }

    /// Returns the year as displayed: BC years are positive, and there is no year 0.
    fn displayed_year(&self) -> i64 {
        if self.days.is_some() && self.year <= 0 { 1 - self.year } else { self.year }
    }

    fn day_of_year(&self) -> i64 {
        match self.days {
            Some(days) => days - days_from_civil(self.year, 1, 1) + 1,
            None => (self.year * 12 + self.month) * DAYS_PER_MONTH + self.day,
        }
    }

    fn century(&self) -> i64 {
        match self.days {
            None => self.year / 100,
            Some(_) if self.year > 0 => (self.year + 99) / 100,
            Some(_) => self.year / 100 - 1,
        }
    }

    fn second(&self) -> i64 {
        self.micros / MICROS_PER_SECOND
    }

    fn number(&self, pattern: &Pattern) -> Result<Option<(i64, usize)>> {
        let hour = self.second() / 3600;
        Ok(Some(match pattern.field {
            Field::Century => (self.century(), 2),
            Field::Year(digits) => (last_digits(self.displayed_year(), digits), digits as usize),
            Field::IsoYear(digits) => {
                let (year, _) = iso_week(self.days(pattern)?);
                (last_digits(if year <= 0 { 1 - year } else { year }, digits), digits as usize)
            }
            Field::Quarter if self.month == 0 => return Ok(None),
            Field::Quarter => ((self.month - 1) / 3 + 1, 0),
            Field::Month => (self.month, 2),
            Field::Week => ((self.day_of_year() - 1) / 7 + 1, 2),
            Field::IsoWeek => (iso_week(self.days(pattern)?).1 / 7 + 1, 2),
            Field::WeekOfMonth => ((self.day - 1) / 7 + 1, 0),
            Field::DayOfYear => (self.day_of_year(), 3),
            Field::IsoDayOfYear => (iso_week(self.days(pattern)?).1 + 1, 3),
            Field::Day => (self.day, 2),
            Field::Weekday => (weekday(self.days(pattern)?) + 1, 0),
            Field::IsoWeekday => ((weekday(self.days(pattern)?) + 6) % 7 + 1, 0),
            Field::Julian => (self.days(pattern)? + UNIX_EPOCH_JULIAN_DAY, 0),
            Field::Hour24 => (hour, 2),
            // PostgreSQL leaves room for the sign that 12 has lost.
            Field::Hour12 if hour < 0 && hour % 12 == 0 && self.rules == Rules::Postgres => (12, 3),
            Field::Hour12 => (if hour % 12 == 0 { 12 } else { hour % 12 }, 2),
            Field::Minute => (self.second() / 60 % 60, 2),
            Field::Second => (self.second() % 60, 2),
            Field::SecondOfDay => (self.second(), 0),
            _ => return Ok(None),
        }))
    }

    fn write_name(&self, pattern: &Pattern, out: &mut String) -> Result<()> {
        // Negative months of an interval count from the end of the year.
        let last = if self.month < 0 || self.year < 0 && self.month == 0 { 12 } else { 11 };
        let month = |names: &[&'static str; 12]| names[(self.month + last).rem_euclid(12) as usize];
        let (name, width) = match pattern.field {
            Field::Era(dots) => {
                self.days(pattern)?;
                (pick(self.year > 0, dots, ["AD", "A.D.", "BC", "B.C."]), 0)
            }
            Field::Meridiem(dots) => {
                let is_morning = self.second() / 3600 % 24 < 12;
                (pick(is_morning, dots, ["AM", "A.M.", "PM", "P.M."]), 0)
            }
            Field::MonthName => {
                self.days(pattern)?;
                (month(&MONTHS), 9)
            }
            Field::ShortMonthName => {
                self.days(pattern)?;
                (&month(&MONTHS)[..3], 0)
            }
            Field::RomanMonth if self.month == 0 && self.year == 0 => return Ok(()),
            Field::RomanMonth => (month(&ROMAN_MONTHS), 4),
            Field::DayName => (DAYS[weekday(self.days(pattern)?) as usize], 9),
            Field::ShortDayName => (&DAYS[weekday(self.days(pattern)?) as usize][..3], 0),
            _ => return Ok(()),
        };
        let is_filled = !(pattern.is_fill_mode || pattern.is_translated && pattern.field != Field::RomanMonth);
        out.push_str(&format!("{:<1$}", pattern.case.apply(name), if is_filled { width } else { 0 }));
        Ok(())
    }

    fn write(&self, pattern: &Pattern, out: &mut String) -> Result<()> {
        let begin = out.len();
        let fill = |width: usize| if pattern.is_fill_mode { 0 } else { width };
        match pattern.field {
            Field::Zone => {
                self.days(pattern)?;
                let name = self.instant.map(|(zone, at)| zone.abbreviation(at));
                out.push_str(&pattern.case.apply(&name.unwrap_or_default()));
            }
            Field::Offset | Field::OffsetHours | Field::OffsetMinutes => {
                self.days(pattern)?;
                let (sign, minutes) =
                    (if self.offset_s() < 0 { '-' } else { '+' }, self.offset_s().unsigned_abs() / 60);
                let (hours, minutes, width) = (minutes / 60, minutes % 60, fill(2));
                out.push_str(&match pattern.field {
                    Field::OffsetHours => format!("{sign}{hours:02}"),
                    Field::OffsetMinutes => format!("{minutes:02}"),
                    _ if minutes == 0 => format!("{sign}{hours:0width$}"),
                    _ => format!("{sign}{hours:0width$}:{minutes:02}"),
                });
            }
            Field::YearWithComma => {
                let year = self.displayed_year();
                out.push_str(&format!("{},{:03}", year / 1000, year % 1000));
            }
            Field::Fraction(digits) => {
                let fraction = self.micros % MICROS_PER_SECOND / 10_i64.pow(6 - digits);
                out.push_str(&format!("{fraction:00$}", digits as usize));
            }
            _ => match self.number(pattern)? {
                Some((number, width)) => {
                    // A minus sign widens the field, except for days and weeks.
                    let is_wider = !matches!(pattern.field, Field::Day | Field::DayOfYear | Field::Week) && width > 0;
                    let width = fill(width + usize::from(number < 0 && is_wider));
                    out.push_str(&format!("{number:0width$}"));
                }
                None => return self.write_name(pattern, out),
            },
        }
        if let Some(case) = pattern.ordinal
            && out[begin..].ends_with(|c: char| c.is_ascii_digit())
            && !matches!(pattern.field, Field::Offset | Field::OffsetHours | Field::OffsetMinutes)
        {
            out.push_str(ordinal_suffix(&out[begin..], case));
        }
        Ok(())
    }

    /// Formats the value by a template.
    ///
    /// Errors: `InvalidStatement` for a pattern that is invalid for an interval.
    pub fn format(&self, parts: &[TimeTemplatePart]) -> Result<String> {
        let mut out = String::new();
        for part in parts {
            match part {
                TimeTemplatePart::Pattern(pattern) => self.write(pattern, &mut out)?,
                TimeTemplatePart::Text(c, _) => out.push(*c),
            }
        }
        Ok(out)
    }
}

fn pick(is_first: bool, dots: bool, names: [&'static str; 4]) -> &'static str {
    names[usize::from(!is_first) * 2 + usize::from(dots)]
}

/// Returns the last digits of a year, or the whole year for four digits.
fn last_digits(year: i64, digits: u32) -> i64 {
    if digits < 4 { year % 10_i64.pow(digits) } else { year }
}

/// Returns the day of the week, where Sunday is 0.
fn weekday(days: i64) -> i64 {
    (days + 4).rem_euclid(7)
}

/// Returns a day's ISO year, which begins with the week of its first Thursday, and the days since that year began.
fn iso_week(days: i64) -> (i64, i64) {
    let thursday = days - (weekday(days) + 6) % 7 + 3;
    let (year, ..) = civil_from_days(thursday);
    (year, days - first_iso_week_start(year))
}

/// Returns the Monday of the first ISO week of a year.
pub fn first_iso_week_start(year: i64) -> i64 {
    let fourth = days_from_civil(year, 1, 4);
    fourth - (weekday(fourth) + 6) % 7
}
