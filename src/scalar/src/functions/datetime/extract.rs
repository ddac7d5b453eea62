//! EXTRACT, which returns an exact number; `date_part`, which returns a float; and `isfinite`.

use super::units::{Unit, unsupported_unit};
use super::values::{
    Date, EPOCH_JULIAN_DAY, MICROS_PER_HOUR, MICROS_PER_MINUTE, Time, Timestamp, TimestampTz, is_infinite, local_time,
    monday_of, split_day,
};
use crate::call::{Body, FromValue, IntoValue, body};
use crate::table::Table;
use crate::{Base, Numeric};
use model::interval::Interval;
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, civil_from_days, days_from_civil};
use model::{Decimal, Result, Value};
use zones::TimeZone;

const SECONDS_PER_DAY: i64 = 86_400;
/// A year of 365.25 days.
const SECONDS_PER_YEAR: i64 = 31_557_600;

pub(super) fn register(table: &mut Table) {
    table.function("extract(text, date) -> numeric", extract::<Date>());
    table.function("extract(text, time) -> numeric", extract::<Time>());
    table.function("extract(text, timestamp) -> numeric", extract::<Timestamp>());
    table.function("extract(text, timestamptz) -> numeric", extract::<TimestampTz>()).stable();
    table.function("extract(text, interval) -> numeric", extract::<Interval>());

    // Unlike EXTRACT, it gives a date the fields of a time.
    table.function(
        "date_part(text, date) -> float8",
        body!(|name, date: Date, zone| field_named(name, date.midnight()?, zone)?.to_float()),
    );
    table.function("date_part(text, time) -> float8", date_part::<Time>());
    table.function("date_part(text, timestamp) -> float8", date_part::<Timestamp>());
    table.function("date_part(text, timestamptz) -> float8", date_part::<TimestampTz>()).stable();
    table.function("date_part(text, interval) -> float8", date_part::<Interval>());

    table.function("isfinite(date) -> bool", body!(|date: Date| !is_infinite(date.0)));
    table.function("isfinite(timestamp) -> bool", body!(|at: Timestamp| !is_infinite(at.0)));
    table.function("isfinite(timestamptz) -> bool", body!(|at: TimestampTz| !is_infinite(at.0)));
    table.function("isfinite(interval) -> bool", body!(|| true));
}

fn extract<S: Source>() -> Body {
    body!(|name, source: S, zone| field_named(name, source, zone)?.to_numeric())
}

fn date_part<S: Source>() -> Body {
    body!(|name, source: S, zone| field_named(name, source, zone)?.to_float())
}

fn field_named<S: Source>(name: &str, source: S, zone: TimeZone) -> Result<Field> {
    source.field(Unit::for_extraction(name, S::TYPE)?, zone).ok_or_else(|| unsupported_unit(name, S::TYPE))
}

#[derive(Clone, Copy)]
enum Field {
    Whole(i64),
    /// The float is not always the nearest to the exact number, because PostgreSQL computes it in steps.
    Fractional(Decimal, f64),
    Infinite {
        is_negative: bool,
    },
    Null,
}

impl Field {
    fn to_numeric(self) -> Value {
        match self {
            Self::Whole(number) => Value::Decimal(Decimal::new(number.into(), 0)),
            Self::Fractional(exact, _) => Value::Decimal(exact),
            Self::Infinite { is_negative: true } => Numeric::NegativeInfinity.into_value(),
            Self::Infinite { is_negative: false } => Numeric::Infinity.into_value(),
            Self::Null => Value::Null,
        }
    }

    fn to_float(self) -> Option<f64> {
        match self {
            Self::Whole(number) => Some(number as f64),
            Self::Fractional(_, float) => Some(float),
            Self::Infinite { is_negative } => Some(if is_negative { f64::NEG_INFINITY } else { f64::INFINITY }),
            Self::Null => None,
        }
    }
}

trait Source: for<'a> FromValue<'a> {
    const TYPE: Base;

    /// None for a unit that the type does not have.
    fn field(self, unit: Unit, zone: TimeZone) -> Option<Field>;
}

impl Source for Date {
    const TYPE: Base = Base::DATE;

    fn field(self, unit: Unit, _: TimeZone) -> Option<Field> {
        // An infinity has the same units as any other date.
        if is_infinite(self.0) {
            date_field(0, unit).and(Some(infinite_field(self.0, unit)))
        } else {
            date_field(self.0, unit)
        }
    }
}

impl Source for Time {
    const TYPE: Base = Base::TIME;

    fn field(self, unit: Unit, _: TimeZone) -> Option<Field> {
        if unit == Unit::Epoch { Some(epoch(self.0)) } else { time_field(self.0, unit) }
    }
}

impl Source for Timestamp {
    const TYPE: Base = Base::TIMESTAMP;

    fn field(self, unit: Unit, _: TimeZone) -> Option<Field> {
        let (days, time_us) = split_day(self.0);
        match unit {
            _ if is_infinite(self.0) => Some(infinite_field(self.0, unit)),
            Unit::Epoch => Some(epoch(self.0)),
            Unit::Julian => Some(julian_date(days + EPOCH_JULIAN_DAY, time_us)),
            _ => time_field(time_us, unit).or_else(|| date_field(days, unit)),
        }
    }
}

impl Source for TimestampTz {
    const TYPE: Base = Base::TIMESTAMPTZ;

    fn field(self, unit: Unit, zone: TimeZone) -> Option<Field> {
        if is_infinite(self.0) || unit == Unit::Epoch {
            return Timestamp(self.0).field(unit, zone);
        }
        let local = local_time(self.0, zone);
        match unit {
            Unit::Zone => Some(Field::Whole((local - self.0) / MICROS_PER_SECOND)),
            Unit::ZoneHour => time_field(local - self.0, Unit::Hour),
            Unit::ZoneMinute => time_field(local - self.0, Unit::Minute),
            _ => Timestamp(local).field(unit, zone),
        }
    }
}

impl Source for Interval {
    const TYPE: Base = Base::INTERVAL;

    fn field(self, unit: Unit, _: TimeZone) -> Option<Field> {
        let count = match unit {
            Unit::Day => self.days,
            Unit::Month => self.months % 12,
            Unit::Quarter => self.months % 12 / 3 + 1,
            Unit::Year | Unit::Decade | Unit::Century | Unit::Millennium => self.months / unit.months()?,
            Unit::Epoch => return Some(interval_epoch(self)),
            _ => return time_field(self.micros, unit),
        };
        Some(Field::Whole(count.into()))
    }
}

/// Fields that only grow with time are infinite too, and those that repeat have no value.
fn infinite_field(infinity: i64, unit: Unit) -> Field {
    match unit {
        Unit::Year | Unit::IsoYear | Unit::Decade | Unit::Century | Unit::Millennium | Unit::Julian | Unit::Epoch => {
            Field::Infinite { is_negative: infinity < 0 }
        }
        _ => Field::Null,
    }
}

fn date_field(days: i64, unit: Unit) -> Option<Field> {
    let (year, month, day) = civil_from_days(days);
    // An ISO week belongs to the year that has its Thursday.
    let thursday = monday_of(days) + 3;
    let iso_year = || civil_from_days(thursday).0;
    Some(Field::Whole(match unit {
        Unit::Day => day,
        Unit::Week => (thursday - days_from_civil(iso_year(), 1, 1)) / 7 + 1,
        Unit::Month => month,
        Unit::Quarter => (month + 2) / 3,
        Unit::Year => ordinal(year, 1),
        Unit::IsoYear => ordinal(iso_year(), 1),
        Unit::Decade => year.div_euclid(10),
        Unit::Century => ordinal(year, 100),
        Unit::Millennium => ordinal(year, 1_000),
        Unit::DayOfWeek => (days - monday_of(days) + 1) % 7,
        Unit::IsoDayOfWeek => days - monday_of(days) + 1,
        Unit::DayOfYear => days - days_from_civil(year, 1, 1) + 1,
        Unit::Julian => days + EPOCH_JULIAN_DAY,
        Unit::Epoch => days * SECONDS_PER_DAY,
        _ => return None,
    }))
}

/// The number of the period of `length` years that has a year. The one before the first is -1.
fn ordinal(year: i64, length: i64) -> i64 {
    (year - 1).div_euclid(length) + i64::from(year > 0)
}

fn time_field(time_us: i64, unit: Unit) -> Option<Field> {
    let micros = time_us % MICROS_PER_MINUTE;
    Some(match unit {
        Unit::Microsecond => Field::Whole(micros),
        Unit::Millisecond => Field::Fractional(Decimal::new(micros.into(), 3), float_count(micros, 1e3)),
        Unit::Second => Field::Fractional(Decimal::new(micros.into(), 6), float_count(micros, 1e6)),
        Unit::Minute => Field::Whole(time_us / MICROS_PER_MINUTE % 60),
        Unit::Hour => Field::Whole(time_us / MICROS_PER_HOUR),
        _ => return None,
    })
}

/// Converts the whole seconds and their fraction to a unit separately.
fn float_count(micros: i64, unit_us: f64) -> f64 {
    let fraction = micros % MICROS_PER_SECOND;
    (micros - fraction) as f64 / unit_us + fraction as f64 / unit_us
}

fn epoch(micros: i64) -> Field {
    Field::Fractional(Decimal::new(micros.into(), 6), micros as f64 / 1e6)
}

fn interval_epoch(span: Interval) -> Field {
    let (months, days) = (i64::from(span.months), i64::from(span.days));
    let seconds = [months / 12 * SECONDS_PER_YEAR, months % 12 * 30 * SECONDS_PER_DAY, days * SECONDS_PER_DAY];
    let micros = i128::from(seconds.iter().sum::<i64>()) * i128::from(MICROS_PER_SECOND) + i128::from(span.micros);
    let float = seconds.iter().fold(span.micros as f64 / 1e6, |sum, part| sum + *part as f64);
    Field::Fractional(Decimal::new(micros, 6), float)
}

fn julian_date(day: i64, time_us: i64) -> Field {
    // The scale that a NUMERIC division by the microseconds of a day chooses.
    let scale: u8 = match time_us {
        ..865 => 28,
        865..8_650_000 => 24,
        _ => 20,
    };
    let (one, day_us) = (10_i128.pow(scale.into()), i128::from(MICROS_PER_DAY));
    let unscaled = i128::from(day) * one + (i128::from(time_us) * one + day_us / 2) / day_us;
    Field::Fractional(Decimal::new(unscaled, scale), day as f64 + float_count(time_us, 1e6) / SECONDS_PER_DAY as f64)
}
