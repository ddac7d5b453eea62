//! `value AT TIME ZONE zone`, which is `timezone(zone, value)`: converts between an instant and the local time of a
//! zone. DataFusion's own only relabels the zone of a timestamp.
//!
//! | value                    | result                   |
//! |--------------------------|--------------------------|
//! | TIMESTAMP WITH TIME ZONE | TIMESTAMP, in local time |
//! | TIMESTAMP                | TIMESTAMP WITH TIME ZONE |
//!
//! A local time that is repeated or skipped at a clock change uses the smaller of the two offsets, as in PostgreSQL.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, nullable, out_of_range, wrong_types_error, wrong_value};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use datafusion::arrow::datatypes::{
    DataType, Field, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, TimeUnit, TimestampMicrosecondType,
};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::{Code, Error};
use sql_syntax::time_zone::AT_TIME_ZONE;
use std::sync::Arc;
use zones::TimeZone;

const UTC: &str = "+00:00";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Function::new(AT_TIME_ZONE, coerce, returns, run).udf()]
}

fn moment(zone: Option<&str>) -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, zone.map(Into::into))
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let [zone, value] = types else { return wrong_types_error(AT_TIME_ZONE) };
    let zone = match zone {
        DataType::Interval(_) => DataType::Interval(IntervalUnit::MonthDayNano),
        zone if zone.is_string() || zone.is_null() => DataType::Utf8View,
        _ => return wrong_types_error(AT_TIME_ZONE),
    };
    let value = match value {
        DataType::Timestamp(_, None) => moment(None),
        DataType::Timestamp(_, Some(_)) | DataType::Date32 | DataType::Null => moment(Some(UTC)),
        value if value.is_string() => moment(Some(UTC)),
        _ => return wrong_types_error(AT_TIME_ZONE),
    };
    Ok(vec![zone, value])
}

fn returns(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    match args.arg_fields {
        [_, value] => Ok(nullable(match value.data_type() {
            DataType::Timestamp(_, None) => moment(Some(UTC)),
            _ => moment(None),
        })),
        _ => wrong_types_error(AT_TIME_ZONE),
    }
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let has_zone = matches!(args[1].data_type(), DataType::Timestamp(_, Some(_)));
    let moved = |zone: &TimeZone, at: i64| if has_zone { zone.to_local(at) } else { zone.to_instant(at) };
    let timestamps = args[1].as_primitive::<TimestampMicrosecondType>().iter();
    let values: Int64Array = match args[0].data_type() {
        DataType::Interval(_) => {
            let pairs = args[0].as_primitive::<IntervalMonthDayNanoType>().iter().zip(timestamps);
            let each = pairs.map(|pair| match pair {
                (Some(offset), Some(at)) => moved(&zone_of_offset(offset)?, at).map(Some).ok_or_else(out_of_range),
                _ => Ok(None),
            });
            each.collect::<DfResult<_>>()?
        }
        _ => {
            let mut known: Option<(&str, TimeZone)> = None;
            let each = args[0].as_string_view().iter().zip(timestamps).map(|pair| {
                let (Some(name), Some(at)) = pair else { return Ok(None) };
                let zone = match known {
                    Some((before, zone)) if before == name => zone,
                    _ => known.insert((name, zone_named(name)?)).1,
                };
                moved(&zone, at).map(Some).ok_or_else(out_of_range)
            });
            each.collect::<DfResult<_>>()?
        }
    };
    let timestamps = values.reinterpret_cast::<TimestampMicrosecondType>();
    Ok(Arc::new(match call.return_type() {
        DataType::Timestamp(_, zone) => timestamps.with_timezone_opt(zone.clone()),
        _ => return wrong_types_error(AT_TIME_ZONE),
    }))
}

fn zone_of_offset(offset: IntervalMonthDayNano) -> DfResult<TimeZone> {
    match (offset.months, offset.days) {
        (0, 0) => Ok(TimeZone::Fixed(offset.nanoseconds / 1_000)),
        _ => Err(wrong_value("an interval used as a time zone cannot have months or days")),
    }
}

fn zone_named(name: &str) -> DfResult<TimeZone> {
    TimeZone::parse_with_abbreviations(name).ok_or_else(|| {
        let error = Error::new(Code::ValueOutOfRange, format!("time zone \"{name}\" is not known"));
        to_datafusion_error(error.with_hint("write it as 'Europe/Berlin', 'UTC', or as INTERVAL '2 hours'"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::temporal::{MICROS_PER_DAY, format_timestamp, parse_timestamp};

    fn clock(moment: &str, zone: &str) -> String {
        let at = parse_timestamp(moment).unwrap();
        format_timestamp(zone_named(zone).unwrap().to_local(at).unwrap(), false)
    }

    fn moment(clock: &str, zone: &str) -> String {
        let at = parse_timestamp(clock).unwrap();
        format_timestamp(zone_named(zone).unwrap().to_instant(at).unwrap(), false)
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
            assert!(zone_named(zone).is_err(), "{zone}");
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
        assert_eq!(TimeZone::Fixed(0).to_instant(i64::MAX - MICROS_PER_DAY), None);
    }
}
