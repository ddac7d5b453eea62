//! The values of the date and time types, their ranges, and the conversions between them.
//!
//! The ranges are PostgreSQL's, which are wider than those of columns. Only timestamps end 30 years earlier, because
//! they count from 1970 and not from 2000. Years are astronomical: the year 0 is 1 BC.

use crate::call::{FromValue, IntoValue};
use crate::errors::data_error;
pub use model::temporal::{INFINITY, NEGATIVE_INFINITY, is_infinite};
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, days_from_civil};
use model::{Error, Result, Value, sqlstate};
use std::ops::Range;
use zones::TimeZone;

pub const MICROS_PER_MINUTE: i64 = 60 * MICROS_PER_SECOND;
pub const MICROS_PER_HOUR: i64 = 60 * MICROS_PER_MINUTE;
/// The Julian day of 1970-01-01.
pub const EPOCH_JULIAN_DAY: i64 = 2_440_588;
/// The period after which the calendar repeats, with its weekdays.
pub const CYCLE_YEARS: i64 = 400;
pub const CYCLE_DAYS: i64 = 146_097;

/// From 4714-11-24 BC to the end of the year 5874897.
pub const DATES: Range<i64> = -EPOCH_JULIAN_DAY..2_145_042_906;
/// To the end of the year 294246, which leaves room for the offset of any zone.
pub const TIMESTAMPS: Range<i64> = DATES.start * MICROS_PER_DAY..106_751_982 * MICROS_PER_DAY;

macro_rules! value_types {
    ($($(#[$comment:meta])* $name:ident;)*) => {$(
        $(#[$comment])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name(pub i64);

        impl FromValue<'_> for $name {
            fn from_value(value: &Value) -> Option<Self> {
                if let Value::$name(number) = value { Some(Self(*number)) } else { None }
            }
        }

        impl IntoValue for $name {
            fn into_value(self) -> Value {
                Value::$name(self.0)
            }
        }
    )*};
}

value_types! {
    /// Days since 1970.
    Date;
    /// Microseconds since midnight, up to a whole day.
    Time;
    /// A local time, in microseconds since 1970.
    Timestamp;
    /// An instant, in microseconds since 1970 in UTC.
    TimestampTz;
}

#[cold]
pub fn overflow(what: &str) -> Error {
    data_error(sqlstate::DATETIME_FIELD_OVERFLOW, format!("{what} out of range"))
}

/// Checks the range of a finite timestamp of either type.
pub fn check_timestamp(micros: impl TryInto<i64>) -> Result<i64> {
    micros.try_into().ok().filter(|micros| TIMESTAMPS.contains(micros)).ok_or_else(|| overflow("timestamp"))
}

/// The microseconds at a time of a day, which may be out of range.
pub fn join_day(days: i64, time_us: i64) -> i128 {
    i128::from(days) * i128::from(MICROS_PER_DAY) + i128::from(time_us)
}

/// The days and the time of day of a finite timestamp.
pub fn split_day(micros: i64) -> (i64, i64) {
    (micros.div_euclid(MICROS_PER_DAY), micros.rem_euclid(MICROS_PER_DAY))
}

pub fn days_in_month(year: i64, month: i64) -> i64 {
    days_from_civil(year + month / 12, month % 12 + 1, 1) - days_from_civil(year, month, 1)
}

/// The first day of the ISO week that has a day.
pub fn monday_of(days: i64) -> i64 {
    days - (days + 3).rem_euclid(7)
}

/// The local time of an instant. At the ends of the range of timestamps it may be a little outside.
pub fn local_time(instant: i64, zone: TimeZone) -> i64 {
    convert_in_zone(instant, |instant| zone.to_local(instant))
}

/// The reverse of `local_time`.
pub fn instant_of(local: i64, zone: TimeZone) -> i64 {
    convert_in_zone(local, |local| zone.to_instant(local))
}

/// Zones do not know the last 40,000 years of the range, but their rules repeat with the calendar.
fn convert_in_zone(micros: i64, convert: impl Fn(i64) -> Option<i64>) -> i64 {
    const SHIFT_US: i64 = 200 * CYCLE_DAYS * MICROS_PER_DAY;
    if is_infinite(micros) {
        return micros;
    }
    convert(micros).or_else(|| convert(micros.checked_sub(SHIFT_US)?)?.checked_add(SHIFT_US)).unwrap_or(micros)
}

/// Changes a timestamp of either type and checks the result. An infinity stays as it is.
pub fn map_finite<T: TryInto<i64>>(micros: i64, change: impl FnOnce(i64) -> Result<T>) -> Result<i64> {
    if is_infinite(micros) { Ok(micros) } else { check_timestamp(change(micros)?) }
}

impl Date {
    pub fn checked(days: i64) -> Result<Self> {
        if DATES.contains(&days) { Ok(Self(days)) } else { Err(overflow("date")) }
    }

    pub fn at(self, time: Time) -> Result<Timestamp> {
        map_finite(self.0, |days| Ok(join_day(days, time.0))).map(Timestamp)
    }

    pub fn midnight(self) -> Result<Timestamp> {
        self.at(Time(0))
    }
}

impl Timestamp {
    pub fn date(self) -> Date {
        Date(model::temporal::day_of(self.0))
    }

    /// None for an infinity.
    pub fn time(self) -> Option<Time> {
        (!is_infinite(self.0)).then(|| Time(split_day(self.0).1))
    }

    pub fn to_instant(self, zone: TimeZone) -> Result<TimestampTz> {
        map_finite(self.0, |local| Ok(instant_of(local, zone))).map(TimestampTz)
    }
}

impl TimestampTz {
    pub fn to_local(self, zone: TimeZone) -> Result<Timestamp> {
        map_finite(self.0, |instant| Ok(local_time(instant, zone))).map(Timestamp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_end_with_whole_years() {
        assert_eq!(DATES, days_from_civil(-4713, 11, 24)..days_from_civil(5_874_898, 1, 1));
        assert_eq!(split_day(TIMESTAMPS.end), (days_from_civil(294_247, 1, 1), 0));
    }
}
