//! The fields that were parsed from a date or time string, and their conversion to a timestamp.

use crate::engine::functions::templates::fields::Pattern;
use crate::engine::functions::templates::write_time::{JULIAN_OF_1970, week_one};
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, civil_from_days, days_from_civil};
use model::{Code, Error, Result};

/// The maximum hours of a zone offset.
const OFFSET_HOURS_MAX: i64 = 15;

/// A parsed field. Each pattern sets one; a field that was not read is 0.
#[derive(Clone, Copy, PartialEq)]
pub enum Slot {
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
    /// 1 for PM.
    Half,
    /// 1 for BC.
    Era,
    OffsetHours,
    OffsetMinutes,
}

const SLOTS: usize = Slot::OffsetMinutes as usize + 1;

pub struct Found {
    slots: [i64; SLOTS],
    /// The number of digits in the year's pattern.
    pub year_digits: u32,
    /// Whether hours go from 1 to 12.
    pub has_half: bool,
    /// Whether the template uses ISO weeks or calendar months.
    by_weeks: Option<bool>,
    /// The sign of the zone offset; 0 without one.
    pub sign: i64,
    /// The fractional second digits that FF1 to FF6 keep.
    pub precision: Option<u32>,
}

impl Default for Found {
    fn default() -> Self {
        Self { slots: [0; SLOTS], year_digits: 4, has_half: false, by_weeks: None, sign: 0, precision: None }
    }
}

pub fn wrong(message: impl Into<String>) -> Error {
    Error::new(Code::ValueOutOfRange, message)
}

impl Found {
    /// Errors: `ValueOutOfRange` if the field already has a different value.
    pub fn set(&mut self, slot: Slot, value: i64, pattern: &Pattern) -> Result<()> {
        let known = &mut self.slots[slot as usize];
        if *known != 0 && *known != value {
            return Err(wrong(format!("{} conflicts with an earlier field", pattern.name)));
        }
        *known = value;
        Ok(())
    }

    /// Multiplies a fraction by `10^digits`.
    pub fn scale(&mut self, slot: Slot, digits: u32) {
        self.slots[slot as usize] *= 10_i64.pow(digits);
    }

    fn get(&self, slot: Slot) -> i64 {
        self.slots[slot as usize]
    }

    /// Records whether the template uses ISO week dates, which cannot be mixed with calendar dates.
    ///
    /// Errors: `InvalidStatement`.
    pub fn of_weeks(&mut self, by_weeks: bool) -> Result<()> {
        if *self.by_weeks.get_or_insert(by_weeks) == by_weeks {
            return Ok(());
        }
        let message = "a template cannot mix ISO week patterns with calendar date patterns";
        Err(Error::new(Code::InvalidStatement, message))
    }

    /// Returns the microseconds since midnight.
    fn time(&self) -> Result<i64> {
        let of_day = self.get(Slot::SecondOfDay);
        let or = |slot, other| if self.get(slot) == 0 { other } else { self.get(slot) };
        let mut hour = or(Slot::Hour, of_day / 3600);
        let (minute, second) = (or(Slot::Minute, of_day / 60 % 60), or(Slot::Second, of_day % 60));
        if self.has_half {
            if !(1..=12).contains(&hour) {
                return Err(
                    wrong(format!("hour {hour} is invalid for the 12-hour clock")).with_hint("HH24 reads hours to 23")
                );
            }
            hour = hour % 12 + 12 * self.get(Slot::Half);
        }
        let micros = self.get(Slot::Millis) * 1000 + self.get(Slot::Micros);
        let is_time = (0..24).contains(&hour)
            && (0..60).contains(&minute)
            && (0..60).contains(&second)
            && (0..MICROS_PER_SECOND).contains(&micros);
        if !is_time {
            return Err(wrong(format!("{hour}:{minute}:{second} is not a valid time of day")));
        }
        Ok(((hour * 60 + minute) * 60 + second) * MICROS_PER_SECOND + micros)
    }

    /// Returns the astronomical year, in which 1 BC is 0.
    fn year(&self) -> i64 {
        let before = self.get(Slot::Era) == 1;
        let (year, century) = (self.get(Slot::Year), self.get(Slot::Century));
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
        let mut day_of_year = self.get(Slot::DayOfYear);
        let by_weeks = self.by_weeks == Some(true);
        if self.get(Slot::Julian) != 0 {
            (year, month, day) = civil_from_days(self.get(Slot::Julian) - JULIAN_OF_1970);
            is_whole = true;
        }
        match self.get(Slot::Week) {
            0 => {}
            week if by_weeks => {
                // The week starts on Monday, which is the default, and ends on Sunday.
                let weekday = match self.get(Slot::Weekday) {
                    0 => 0,
                    day => (day + 5) % 7,
                };
                (year, month, day) = civil_from_days(week_one(year) + (week - 1) * 7 + weekday);
                is_whole = true;
            }
            week => day_of_year = (week - 1) * 7 + 1,
        }
        let week_of_month = self.get(Slot::WeekOfMonth);
        let day_read = if week_of_month == 0 { self.get(Slot::Day) } else { (week_of_month - 1) * 7 + 1 };
        if day_read != 0 {
            day = day_read;
        }
        if self.get(Slot::Month) != 0 {
            month = self.get(Slot::Month);
        }
        if day_of_year != 0 && (month <= 1 || day <= 1) {
            if year == 0 && self.get(Slot::Era) == 0 {
                return Err(wrong("a day of the year needs a year"));
            }
            let first = if by_weeks { week_one(year) } else { days_from_civil(year, 1, 1) };
            let (counted_year, counted_month, counted_day) = civil_from_days(first + day_of_year - 1);
            if by_weeks {
                return Ok(first + day_of_year - 1);
            }
            if counted_year != year {
                return Err(wrong(format!("the year has no day {day_of_year}")));
            }
            month = if month <= 1 { counted_month } else { month };
            day = if day <= 1 { counted_day } else { day };
        }
        let days = days_from_civil(year, month, day);
        let is_date = (1..=12).contains(&month) && (1..=31).contains(&day);
        let has_all = is_whole || (self.get(Slot::Year) | self.get(Slot::Century) != 0 && self.get(Slot::Month) != 0);
        if !is_date || (has_all && civil_from_days(days) != (year, month, day)) {
            return Err(wrong(format!("{year:04}-{month:02}-{day:02} is not a valid date")));
        }
        // A template without a year gives only a time of day, or a day in any year.
        let has_year = [Slot::Year, Slot::Century, Slot::Julian].iter().any(|slot| self.get(*slot) != 0);
        if year > 9999 || (year < 1 && has_year) {
            return Err(wrong("the year must be from 1 to 9999"));
        }
        Ok(days)
    }

    /// Returns the microseconds since 1970 in UTC.
    ///
    /// Errors: `ValueOutOfRange`.
    pub fn moment(&self) -> Result<i64> {
        let (time, days) = (self.time()?, self.date()?);
        let (hours, minutes) = (self.get(Slot::OffsetHours), self.get(Slot::OffsetMinutes));
        if !(0..=OFFSET_HOURS_MAX).contains(&hours) || !(0..60).contains(&minutes) {
            return Err(wrong("a time zone offset must be at most 15 hours and 59 minutes"));
        }
        let offset = self.sign * (hours * 60 + minutes) * 60 * MICROS_PER_SECOND;
        let micros = days.checked_mul(MICROS_PER_DAY).and_then(|day| day.checked_add(time - offset));
        let micros = micros.ok_or_else(|| wrong("the date is out of range"))?;
        let step = 10_i64.pow(6 - self.precision.unwrap_or(6).min(6));
        let half = step / 2 * micros.signum();
        Ok((micros + half) / step * step)
    }
}
