//! The units that EXTRACT and `date_trunc` take, and their names.

use super::values::{MICROS_PER_HOUR, MICROS_PER_MINUTE};
use crate::Base;
use crate::errors::invalid_parameter;
use model::interval::IntervalUnitName;
use model::temporal::MICROS_PER_SECOND;
use model::text::quoted;
use model::{Code, Error, Result};

/// PostgreSQL ignores the rest of a name.
const SIGNIFICANT_BYTES: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
    Zone,
    ZoneHour,
    ZoneMinute,
    DayOfWeek,
    IsoDayOfWeek,
    DayOfYear,
    IsoYear,
    Julian,
    Epoch,
}

impl Unit {
    /// Parses the unit of `date_trunc`. The type is for the message.
    pub fn for_truncation(name: &str, ty: Base) -> Result<Self> {
        Self::find(name, ty, Self::common)
    }

    /// Parses the field of EXTRACT, which has more names.
    pub fn for_extraction(name: &str, ty: Base) -> Result<Self> {
        Self::find(name, ty, |key| match key {
            b"dow" => Some(Self::DayOfWeek),
            b"isodow" => Some(Self::IsoDayOfWeek),
            b"doy" => Some(Self::DayOfYear),
            b"isoyear" => Some(Self::IsoYear),
            b"j" | b"jd" | b"julian" => Some(Self::Julian),
            b"epoch" => Some(Self::Epoch),
            b"mm" => Some(Self::Minute),
            _ => Self::common(key),
        })
    }

    fn find(name: &str, ty: Base, look_up: impl FnOnce(&[u8]) -> Option<Self>) -> Result<Self> {
        let mut buffer = [0; SIGNIFICANT_BYTES];
        let key = &mut buffer[..name.len().min(SIGNIFICANT_BYTES)];
        key.copy_from_slice(&name.as_bytes()[..key.len()]);
        key.make_ascii_lowercase();
        look_up(key).ok_or_else(|| invalid_parameter(format!("unit {} not recognized for type {ty}", quoted(name))))
    }

    fn common(key: &[u8]) -> Option<Self> {
        Some(match key {
            b"us" | b"usec" | b"usecs" | b"usecond" | b"useconds" | b"microsecon" => Self::Microsecond,
            b"ms" | b"msec" | b"msecs" | b"msecond" | b"mseconds" | b"millisecon" => Self::Millisecond,
            b"s" | b"sec" | b"secs" | b"second" | b"seconds" => Self::Second,
            b"m" | b"min" | b"mins" | b"minute" | b"minutes" => Self::Minute,
            b"h" | b"hr" | b"hrs" | b"hour" | b"hours" => Self::Hour,
            b"d" | b"day" | b"days" => Self::Day,
            b"w" | b"week" | b"weeks" => Self::Week,
            b"mon" | b"mons" | b"month" | b"months" => Self::Month,
            b"qtr" | b"quarter" => Self::Quarter,
            b"y" | b"yr" | b"yrs" | b"year" | b"years" => Self::Year,
            b"dec" | b"decs" | b"decade" | b"decades" => Self::Decade,
            b"c" | b"cent" | b"century" | b"centuries" => Self::Century,
            b"mil" | b"mils" | b"millennium" | b"millennia" => Self::Millennium,
            b"timezone" => Self::Zone,
            b"timezone_h" => Self::ZoneHour,
            b"timezone_m" => Self::ZoneMinute,
            _ => return None,
        })
    }

    /// The length of a unit below a day.
    pub fn micros(self) -> Option<i64> {
        Some(match self {
            Self::Microsecond => 1,
            Self::Millisecond => 1_000,
            Self::Second => MICROS_PER_SECOND,
            Self::Minute => MICROS_PER_MINUTE,
            Self::Hour => MICROS_PER_HOUR,
            _ => return None,
        })
    }

    /// The length of a unit that consists of months.
    pub fn months(self) -> Option<i32> {
        Some(match self {
            Self::Month => 1,
            Self::Quarter => 3,
            Self::Year => 12,
            Self::Decade => 120,
            Self::Century => 1_200,
            Self::Millennium => 12_000,
            _ => return None,
        })
    }
}

impl From<IntervalUnitName> for Unit {
    fn from(name: IntervalUnitName) -> Self {
        match name {
            IntervalUnitName::Microsecond => Self::Microsecond,
            IntervalUnitName::Millisecond => Self::Millisecond,
            IntervalUnitName::Second => Self::Second,
            IntervalUnitName::Minute => Self::Minute,
            IntervalUnitName::Hour => Self::Hour,
            IntervalUnitName::Day => Self::Day,
            IntervalUnitName::Week => Self::Week,
            IntervalUnitName::Month => Self::Month,
            IntervalUnitName::Year => Self::Year,
            IntervalUnitName::Decade => Self::Decade,
            IntervalUnitName::Century => Self::Century,
            IntervalUnitName::Millennium => Self::Millennium,
        }
    }
}

/// For a unit that only other types have.
#[cold]
pub fn unsupported_unit(name: &str, ty: Base) -> Error {
    Error::new(Code::Unsupported, format!("unit {} not supported for type {ty}", quoted(name)))
}
