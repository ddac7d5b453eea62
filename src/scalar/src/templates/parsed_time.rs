//! The fields that were parsed from a date or time string, and their conversion to a timestamp.

use crate::templates::Rules;
use crate::templates::fields::Pattern;
use crate::templates::write_time::{UNIX_EPOCH_JULIAN_DAY, first_iso_week_start};
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, civil_from_days, days_from_civil};
use model::{Code, Error, Result, sqlstate};

/// The maximum hours of a zone offset.
const OFFSET_HOURS_MAX: i64 = 15;

/// A parsed field. Each pattern sets one; a field that was not read is 0.
#[derive(Clone, Copy, PartialEq)]
pub enum TimeField {
    Year,
    Century,
    Month,
    Week,
    WeekOfMonth,
    Day,
    DayOfYear,
    /// The day of the week, where Sunday is 1.
    Weekday,
    Julian,
    Hour,
    Minute,
    Second,
    SecondOfDay,
    Millis,
    Micros,
    /// The half of the day: 1 for PM.
    Meridiem,
    /// The era: 1 for BC.
    Era,
    OffsetHours,
    OffsetMinutes,
}

const SLOTS: usize = TimeField::OffsetMinutes as usize + 1;

pub struct ParsedTime {
    pub rules: Rules,
    slots: [i64; SLOTS],
    /// The number of digits in the year's pattern.
    pub year_digits: u32,
    /// Whether hours go from 1 to 12.
    pub is_12_hour: bool,
    /// Whether the template uses ISO weeks or calendar months.
    uses_iso_weeks: Option<bool>,
    /// The sign of the zone offset; 0 without one.
    pub sign: i64,
    /// The fractional second digits that FF1 to FF6 keep.
    pub precision: Option<u32>,
}

pub fn invalid_value(message: impl Into<String>) -> Error {
    Error::new(Code::ValueOutOfRange, message)
}

impl ParsedTime {
    pub fn new(rules: Rules) -> Self {
        Self {
            rules,
            slots: [0; SLOTS],
            year_digits: 4,
            is_12_hour: false,
            uses_iso_weeks: None,
            sign: 0,
            precision: None,
        }
    }

    pub(super) fn invalid_format(&self, message: impl Into<String>) -> Error {
        self.rules.refine(invalid_value(message), sqlstate::INVALID_DATETIME_FORMAT)
    }

    pub(super) fn overflow(&self, message: impl Into<String>) -> Error {
        self.rules.refine(invalid_value(message), sqlstate::DATETIME_FIELD_OVERFLOW)
    }

    /// Errors: `ValueOutOfRange` if the field already has a different value.
    pub fn set(&mut self, slot: TimeField, value: i64, pattern: &Pattern) -> Result<()> {
        let known = &mut self.slots[slot as usize];
        if *known != 0 && *known != value {
            return Err(invalid_value(format!("{} conflicts with an earlier field", pattern.name)));
        }
        *known = value;
        Ok(())
    }

    /// Like `set`, for a value that is not the written number. PostgreSQL checks the latter for a conflict.
    pub fn set_converted(&mut self, slot: TimeField, written: i64, value: i64, pattern: &Pattern) -> Result<()> {
        self.set(slot, if self.rules == Rules::Postgres { written } else { value }, pattern)?;
        self.slots[slot as usize] = value;
        Ok(())
    }

    /// Multiplies a fraction by `10^digits`.
    pub fn multiply_by_power_of_ten(&mut self, slot: TimeField, digits: u32) {
        self.slots[slot as usize] *= 10_i64.pow(digits);
    }

    fn get(&self, slot: TimeField) -> i64 {
        self.slots[slot as usize]
    }

    /// Records whether the template uses ISO week dates, which cannot be mixed with calendar dates.
    ///
    /// Errors: `InvalidStatement`.
    pub fn set_uses_iso_weeks(&mut self, by_weeks: bool) -> Result<()> {
        if *self.uses_iso_weeks.get_or_insert(by_weeks) == by_weeks {
            return Ok(());
        }
        let message = "a template cannot mix ISO week patterns with calendar date patterns";
        Err(Error::new(Code::InvalidStatement, message))
    }

    /// Returns the microseconds since midnight.
    pub(crate) fn time(&self) -> Result<i64> {
        let of_day = self.get(TimeField::SecondOfDay);
        let or = |slot, other| if self.get(slot) == 0 { other } else { self.get(slot) };
        let mut hour = or(TimeField::Hour, of_day / 3600);
        let (minute, second) = (or(TimeField::Minute, of_day / 60 % 60), or(TimeField::Second, of_day % 60));
        if self.is_12_hour {
            if !(1..=12).contains(&hour) {
                let message = format!("hour {hour} is invalid for the 12-hour clock");
                return Err(self.invalid_format(message).with_hint("HH24 reads hours to 23"));
            }
            hour = hour % 12 + 12 * self.get(TimeField::Meridiem);
        }
        let micros = self.get(TimeField::Millis) * 1000 + self.get(TimeField::Micros);
        let is_time = (0..24).contains(&hour)
            && (0..60).contains(&minute)
            && (0..60).contains(&second)
            && (0..MICROS_PER_SECOND).contains(&micros);
        if !is_time {
            return Err(self.overflow(format!("{hour}:{minute}:{second} is not a valid time of day")));
        }
        Ok(((hour * 60 + minute) * 60 + second) * MICROS_PER_SECOND + micros)
    }

    /// Returns the astronomical year, in which 1 BC is 0.
    fn year(&self) -> i64 {
        let before = self.get(TimeField::Era) == 1;
        let (year, century) = (self.get(TimeField::Year), self.get(TimeField::Century));
        let signed = |number: i64| if before { -number } else { number };
        match (year, signed(century)) {
            (0, 0) => 0,
            (0, century) if century > 0 => (century - 1) * 100 + 1,
            (0, century) => century * 100 + 1,
            (year, century) if century != 0 && self.year_digits <= 2 => match (year % 100, century > 0) {
                (0, true) => century * 100,
                (0, false) => century * 100 + 1,
                (year, true) => (century - 1) * 100 + year,
                (year, false) => (century + 1) * 100 - year + 1,
            },
            (year, _) => signed(year) + i64::from(signed(year) < 0),
        }
    }

    /// Returns the days since 1970.
    ///
    /// Errors: `ValueOutOfRange`.
    pub fn date(&self) -> Result<i64> {
        let (mut year, mut month, mut day) = (self.year(), 1, 1);
        let mut is_whole = false;
        let mut day_of_year = self.get(TimeField::DayOfYear);
        let by_weeks = self.uses_iso_weeks == Some(true);
        if self.get(TimeField::Julian) != 0 {
            (year, month, day) = civil_from_days(self.get(TimeField::Julian) - UNIX_EPOCH_JULIAN_DAY);
            is_whole = true;
        }
        match self.get(TimeField::Week) {
            0 => {}
            week if by_weeks => {
                // The week starts on Monday, which is the default, and ends on Sunday.
                let weekday = match self.get(TimeField::Weekday) {
                    0 => 0,
                    day => (day + 5) % 7,
                };
                (year, month, day) = civil_from_days(first_iso_week_start(year) + (week - 1) * 7 + weekday);
                is_whole = true;
            }
            week => day_of_year = (week - 1) * 7 + 1,
        }
        let week_of_month = self.get(TimeField::WeekOfMonth);
        let day_read = if week_of_month == 0 { self.get(TimeField::Day) } else { (week_of_month - 1) * 7 + 1 };
        if day_read != 0 {
            day = day_read;
        }
        if self.get(TimeField::Month) != 0 {
            month = self.get(TimeField::Month);
        }
        if day_of_year != 0 && (month <= 1 || day <= 1) {
            if year == 0 && self.get(TimeField::Era) == 0 {
                return Err(self.invalid_format("a day of the year needs a year"));
            }
            let first = if by_weeks { first_iso_week_start(year) } else { days_from_civil(year, 1, 1) };
            let (counted_year, counted_month, counted_day) = civil_from_days(first + day_of_year - 1);
            if by_weeks {
                return Ok(first + day_of_year - 1);
            }
            if counted_year != year {
                return Err(self.overflow(format!("the year has no day {day_of_year}")));
            }
            month = if month <= 1 { counted_month } else { month };
            day = if day <= 1 { counted_day } else { day };
        }
        let days = days_from_civil(year, month, day);
        let is_date = (1..=12).contains(&month) && (1..=31).contains(&day);
        let has_all = is_whole
            || (self.get(TimeField::Year) | self.get(TimeField::Century) != 0 && self.get(TimeField::Month) != 0);
        if !is_date || (has_all && civil_from_days(days) != (year, month, day)) {
            return Err(self.overflow(format!("{year:04}-{month:02}-{day:02} is not a valid date")));
        }
        // A template without a year gives only a time of day, or a day in any year.
        let has_year = [TimeField::Year, TimeField::Century, TimeField::Julian].iter().any(|slot| self.get(*slot) != 0);
        if self.rules == Rules::Kernel && (year > 9999 || (year < 1 && has_year)) {
            return Err(invalid_value("the year must be from 1 to 9999"));
        }
        Ok(days)
    }

    /// Returns the offset east of Greenwich, if the string has one.
    pub(crate) fn offset_us(&self) -> Result<Option<i64>> {
        let (hours, minutes) = (self.get(TimeField::OffsetHours), self.get(TimeField::OffsetMinutes));
        if !(0..=OFFSET_HOURS_MAX).contains(&hours) || !(0..60).contains(&minutes) {
            let error = invalid_value("a time zone offset must be at most 15 hours and 59 minutes");
            return Err(self.rules.refine(error, sqlstate::INVALID_TIME_ZONE_DISPLACEMENT_VALUE));
        }
        Ok((self.sign != 0).then_some(self.sign * (hours * 60 + minutes) * 60 * MICROS_PER_SECOND))
    }

    /// Like `timestamp`, but a time without an offset is a local time of the zone.
    pub fn instant(&self, zone: zones::TimeZone) -> Result<i64> {
        let micros = self.timestamp()?;
        if self.sign == 0 { postgres::local_time::to_instant(micros, zone) } else { Ok(micros) }
    }

    /// Returns the microseconds since 1970 in UTC.
    ///
    /// Errors: `ValueOutOfRange`.
    pub fn timestamp(&self) -> Result<i64> {
        let (time, days, offset) = (self.time()?, self.date()?, self.offset_us()?.unwrap_or(0));
        let micros = days.checked_mul(MICROS_PER_DAY).and_then(|day| day.checked_add(time - offset));
        let micros = micros.ok_or_else(|| invalid_value("the date is out of range"))?;
        let step = 10_i64.pow(6 - self.precision.unwrap_or(6).min(6));
        let half = step / 2 * micros.signum();
        Ok((micros + half) / step * step)
    }
}
