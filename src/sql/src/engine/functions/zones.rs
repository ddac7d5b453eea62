//! `value AT TIME ZONE zone`, which is `timezone(zone, value)`: converts between an instant and the local time of a
//! zone. DataFusion's own only relabels the zone of a timestamp.
//!
//! | value                    | result                   |
//! |--------------------------|--------------------------|
//! | TIMESTAMP WITH TIME ZONE | TIMESTAMP, in local time |
//! | TIMESTAMP                | TIMESTAMP WITH TIME ZONE |
//!
//! A local time that is repeated or skipped at a clock change uses the smaller of the two offsets, as in PostgreSQL.

use crate::engine::errors::to_datafusion_error;
use crate::engine::functions::{Function, nullable, out_of_range, wrong_types, wrong_value};
use chrono::{DateTime, Offset};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use datafusion::arrow::datatypes::{
    DataType, Field, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, TimeUnit, TimestampMicrosecondType,
};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND};
use model::{Code, Error};
use std::sync::Arc;

/// The function name of `a AT TIME ZONE b`.
pub const NAME: &str = "timezone";
const UTC: &str = "+00:00";
/// Instants further from 1970 have no calendar date.
const MICROS_MAX: u64 = 8_000_000_000_000_000_000;
const MINUTE: i64 = 60 * MICROS_PER_SECOND;

/// PostgreSQL's abbreviations, in minutes east of Greenwich. They take precedence over zones of the same name.
const ABBREVIATIONS: [(&str, i64); 43] = [
    ("GMT", 0),
    ("UT", 0),
    ("UTC", 0),
    ("Z", 0),
    ("ZULU", 0),
    ("WET", 0),
    ("BST", 60),
    ("CET", 60),
    ("MET", 60),
    ("MEZ", 60),
    ("CEST", 120),
    ("MEST", 120),
    ("MESZ", 120),
    ("EET", 120),
    ("EEST", 180),
    ("IST", 120),
    ("IDT", 180),
    ("SAST", 120),
    ("EAT", 180),
    ("PKT", 300),
    ("ICT", 420),
    ("HKT", 480),
    ("PHT", 480),
    ("AWST", 480),
    ("JST", 540),
    ("KST", 540),
    ("ACST", 570),
    ("ACDT", 630),
    ("AEST", 600),
    ("AEDT", 660),
    ("NZST", 720),
    ("NZDT", 780),
    ("BRT", -180),
    ("AST", -240),
    ("ADT", -180),
    ("EST", -300),
    ("EDT", -240),
    ("CST", -360),
    ("CDT", -300),
    ("MST", -420),
    ("MDT", -360),
    ("PST", -480),
    ("PDT", -420),
];

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new(NAME, coerce, returns, run).udf()]
}

/// Whether a name means a fixed offset, which does not depend on the system's time zone data.
pub fn is_fixed(name: &str) -> bool {
    matches!(Zone::named(name), Ok(Zone::Fixed(_)))
}

fn moment(zone: Option<&str>) -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, zone.map(Into::into))
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let [zone, value] = types else { return wrong_types(NAME) };
    let zone = match zone {
        DataType::Interval(_) => DataType::Interval(IntervalUnit::MonthDayNano),
        zone if zone.is_string() || zone.is_null() => DataType::Utf8View,
        _ => return wrong_types(NAME),
    };
    let value = match value {
        DataType::Timestamp(_, None) => moment(None),
        DataType::Timestamp(_, Some(_)) | DataType::Date32 | DataType::Null => moment(Some(UTC)),
        value if value.is_string() => moment(Some(UTC)),
        _ => return wrong_types(NAME),
    };
    Ok(vec![zone, value])
}

fn returns(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    match args.arg_fields {
        [_, value] => Ok(nullable(match value.data_type() {
            DataType::Timestamp(_, None) => moment(Some(UTC)),
            _ => moment(None),
        })),
        _ => wrong_types(NAME),
    }
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let has_zone = matches!(args[1].data_type(), DataType::Timestamp(_, Some(_)));
    let moved = |zone: &Zone, at: i64| if has_zone { zone.to_local(at) } else { zone.to_instant(at) };
    let timestamps = args[1].as_primitive::<TimestampMicrosecondType>().iter();
    let values: Int64Array = match args[0].data_type() {
        DataType::Interval(_) => {
            let pairs = args[0].as_primitive::<IntervalMonthDayNanoType>().iter().zip(timestamps);
            let each = pairs.map(|pair| match pair {
                (Some(offset), Some(at)) => moved(&Zone::from_offset(offset)?, at).map(Some).ok_or_else(out_of_range),
                _ => Ok(None),
            });
            each.collect::<DfResult<_>>()?
        }
        _ => {
            let mut known: Option<(&str, Zone)> = None;
            let each = args[0].as_string_view().iter().zip(timestamps).map(|pair| {
                let (Some(name), Some(at)) = pair else { return Ok(None) };
                let zone = match known {
                    Some((before, zone)) if before == name => zone,
                    _ => known.insert((name, Zone::named(name)?)).1,
                };
                moved(&zone, at).map(Some).ok_or_else(out_of_range)
            });
            each.collect::<DfResult<_>>()?
        }
    };
    let timestamps = values.reinterpret_cast::<TimestampMicrosecondType>();
    Ok(Arc::new(match call.return_type() {
        DataType::Timestamp(_, zone) => timestamps.with_timezone_opt(zone.clone()),
        _ => return wrong_types(NAME),
    }))
}

#[derive(Clone, Copy)]
enum Zone {
    /// Microseconds east of Greenwich.
    Fixed(i64),
    Named(::zones::Zone),
}

impl Zone {
    fn from_offset(offset: IntervalMonthDayNano) -> DfResult<Self> {
        match (offset.months, offset.days) {
            (0, 0) => Ok(Zone::Fixed(offset.nanoseconds / 1_000)),
            _ => Err(wrong_value("an interval used as a time zone cannot have months or days")),
        }
    }

    fn named(name: &str) -> DfResult<Self> {
        let is_same = |(known, _): &&(&str, i64)| known.eq_ignore_ascii_case(name);
        if let Some((_, minutes)) = ABBREVIATIONS.iter().find(is_same) {
            return Ok(Zone::Fixed(minutes * MINUTE));
        }
        if let Some(seconds) = west_of_greenwich(name) {
            return Ok(Zone::Fixed(-seconds * MICROS_PER_SECOND));
        }
        ::zones::find(name).map(Zone::Named).ok_or_else(|| {
            let error = Error::new(Code::ValueOutOfRange, format!("time zone \"{name}\" is not known"));
            to_datafusion_error(error.with_hint("write it as 'Europe/Berlin', 'UTC', or as INTERVAL '2 hours'"))
        })
    }

    /// Converts an instant to the zone's local time.
    fn to_local(self, instant: i64) -> Option<i64> {
        if instant.unsigned_abs() > MICROS_MAX {
            return None;
        }
        match self {
            Zone::Fixed(offset) => instant.checked_add(offset),
            Zone::Named(zone) => {
                let offset = DateTime::from_timestamp_micros(instant)?.with_timezone(&zone).offset().fix();
                instant.checked_add(i64::from(offset.local_minus_utc()) * MICROS_PER_SECOND)
            }
        }
    }

    /// Converts a local time of the zone to an instant.
    fn to_instant(self, clock: i64) -> Option<i64> {
        if clock.unsigned_abs() > MICROS_MAX {
            return None;
        }
        let offset_at = |instant: i64| Some(self.to_local(instant)? - instant);
        let (before, after) = (offset_at(clock - MICROS_PER_DAY)?, offset_at(clock + MICROS_PER_DAY)?);
        let is_right = |offset: i64| Some(offset_at(clock - offset)? == offset);
        let offset = match (is_right(before)?, is_right(after)?) {
            (true, false) => before,
            (false, true) => after,
            _ => before.min(after),
        };
        Some(clock - offset)
    }
}

/// Parses a POSIX zone, which counts westwards, to seconds: `+2`, `-03:30`, `EST5`, `UTC+3`. None for other names.
fn west_of_greenwich(name: &str) -> Option<i64> {
    let offset = name.trim_start_matches(|c: char| c.is_ascii_alphabetic());
    let (sign, clock) = match offset.strip_prefix('-') {
        Some(clock) => (-1, clock),
        None => (1, offset.strip_prefix('+').unwrap_or(offset)),
    };
    let mut seconds = 0;
    let mut fields = clock.split(':');
    for (unit, max) in [(3_600, 24), (60, 59), (1, 59)] {
        let Some(digits) = fields.next() else { break };
        let is_number = (1..=2).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_digit());
        seconds += digits.parse::<i64>().ok().filter(|number| is_number && *number <= max)? * unit;
    }
    fields.next().is_none().then_some(sign * seconds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::temporal::{format_timestamp, parse_timestamp};

    fn clock(moment: &str, zone: &str) -> String {
        let at = parse_timestamp(moment).unwrap();
        format_timestamp(Zone::named(zone).unwrap().to_local(at).unwrap(), false)
    }

    fn moment(clock: &str, zone: &str) -> String {
        let at = parse_timestamp(clock).unwrap();
        format_timestamp(Zone::named(zone).unwrap().to_instant(at).unwrap(), false)
    }

    #[test]
    fn instants_are_converted_to_local_time() {
        for (zone, shown) in [
            ("Europe/Berlin", "2024-07-01 14:00:00"),
            ("europe/berlin", "2024-07-01 14:00:00"),
            ("America/New_York", "2024-07-01 08:00:00"),
            ("CET", "2024-07-01 13:00:00"),
            ("utc", "2024-07-01 12:00:00"),
            ("+02", "2024-07-01 10:00:00"),
            ("-03:30:15", "2024-07-01 15:30:15"),
            ("EST5", "2024-07-01 07:00:00"),
            ("Etc/GMT+3", "2024-07-01 09:00:00"),
        ] {
            assert_eq!(clock("2024-07-01 12:00:00", zone), shown, "{zone}");
        }
        for zone in ["Mars", "", "+", "+25", "+1:60", "1:2:3:4", "+1h"] {
            assert!(Zone::named(zone).is_err(), "{zone}");
        }
    }

    #[test]
    fn repeated_and_skipped_local_times_are_resolved() {
        assert_eq!(moment("2024-10-27 01:59:59", "Europe/Berlin"), "2024-10-26 23:59:59");
        assert_eq!(moment("2024-10-27 02:30:00", "Europe/Berlin"), "2024-10-27 01:30:00");
        assert_eq!(moment("2024-10-27 03:00:00", "Europe/Berlin"), "2024-10-27 02:00:00");
        assert_eq!(moment("2024-03-31 02:30:00", "Europe/Berlin"), "2024-03-31 01:30:00");
        assert_eq!(moment("2024-03-31 03:00:00", "Europe/Berlin"), "2024-03-31 01:00:00");
        assert_eq!(moment("9999-12-31 00:00:00", "Europe/Berlin"), "9999-12-30 23:00:00");
        assert_eq!(Zone::Fixed(0).to_instant(i64::MAX - MICROS_PER_DAY), None);
    }
}
