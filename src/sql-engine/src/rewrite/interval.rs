//! Normalizes interval literals to a form that the planner reads correctly.

use datafusion::arrow::datatypes::IntervalMonthDayNano;
use model::temporal::MICROS_PER_SECOND;
use model::{Code, Error, Result};
use sql_functions::functions::intervals::{IntervalUnitName, parse};
use sqlparser::ast::{DateTimeField as F, Expr, Interval, Value};

const NANOS_PER_MICRO: i64 = 1_000;
/// The number of fractional digits of a second.
const MICRO_DIGITS: u32 = 6;

/// `INTERVAL '1-2' YEAR TO MONTH` becomes `INTERVAL '14 months 0 days 0.000000 seconds'`, and so on.
///
/// Errors: `WrongType` for a string that is not an interval.
pub fn normalize(interval: &mut Interval) -> Result<()> {
    let Expr::Value(value) = &mut *interval.value else { return Ok(()) };
    let Value::SingleQuotedString(text) = &mut value.value else { return Ok(()) };
    let last = interval.last_field.as_ref().or(interval.leading_field.as_ref());
    let unit = match last {
        None => IntervalUnitName::Second,
        Some(field) => IntervalUnitName::from_name(&field.to_string()).ok_or_else(|| {
            let message = format!("INTERVAL has no field {field}");
            Error::new(Code::WrongType, message).with_hint("write the unit in the text: INTERVAL '3 months'")
        })?,
    };
    // With MINUTE TO SECOND, `10:20` is minutes and seconds; otherwise it is hours and minutes.
    let is_minutes = matches!((&interval.leading_field, &interval.last_field), (Some(F::Minute), Some(F::Second)));
    if is_minutes && let (Some(colon), 1) = (text.find(':'), text.matches(':').count()) {
        // Insert the hours before the minutes, after any number of days.
        let digits = text[..colon].rfind(|c: char| !c.is_ascii_digit()).map_or(0, |before| before + 1);
        text.insert_str(digits, "00:");
    }
    let mut value = parse(text, unit)?;
    // For `SECOND (2)`, the parser stores the fractional digits as the leading precision.
    let digits = match interval.leading_field {
        Some(F::Second) => interval.leading_precision.take(),
        _ => interval.fractional_seconds_precision.take(),
    };
    if let Some(digits) = digits.and_then(|digits| u32::try_from(digits).ok()).filter(|digits| *digits < MICRO_DIGITS) {
        value.nanoseconds = rounded(value.nanoseconds, NANOS_PER_MICRO * 10_i64.pow(MICRO_DIGITS - digits));
    }
    if last.is_some() {
        value = truncate(value, unit);
    }
    *text = to_literal_text(value);
    (interval.leading_field, interval.last_field) = (None, None);
    Ok(())
}

/// Rounds to the nearest multiple of a unit, halves away from zero.
fn rounded(value: i64, unit: i64) -> i64 {
    let half = value.signum() * (unit / 2);
    value.saturating_add(half) / unit * unit
}

/// Drops the parts that are smaller than the literal's last field.
fn truncate(value: IntervalMonthDayNano, unit: IntervalUnitName) -> IntervalMonthDayNano {
    let nanos_of =
        |seconds: i64| value.nanoseconds - value.nanoseconds % (seconds * MICROS_PER_SECOND * NANOS_PER_MICRO);
    match unit {
        IntervalUnitName::Year => IntervalMonthDayNano::new(value.months - value.months % 12, 0, 0),
        IntervalUnitName::Month => IntervalMonthDayNano::new(value.months, 0, 0),
        IntervalUnitName::Day => IntervalMonthDayNano::new(value.months, value.days, 0),
        IntervalUnitName::Hour => IntervalMonthDayNano::new(value.months, value.days, nanos_of(3_600)),
        IntervalUnitName::Minute => IntervalMonthDayNano::new(value.months, value.days, nanos_of(60)),
        _ => value,
    }
}

fn to_literal_text(value: IntervalMonthDayNano) -> String {
    let micros = value.nanoseconds / NANOS_PER_MICRO;
    let (sign, whole) = (if micros < 0 { "-" } else { "" }, micros.unsigned_abs());
    let second = MICROS_PER_SECOND.unsigned_abs();
    format!("{} months {} days {sign}{}.{:06} seconds", value.months, value.days, whole / second, whole % second)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sql_syntax::dialect::PicodataDialect;
    use sqlparser::parser::Parser;

    fn respelled(text: &str) -> String {
        let mut expr = Parser::new(&PicodataDialect).try_with_sql(text).unwrap().parse_expr().unwrap();
        let Expr::Interval(interval) = &mut expr else { panic!("{expr}") };
        normalize(interval).map_or_else(|error| error.message, |()| interval.to_string())
    }

    #[test]
    fn interval_literals_are_rewritten_with_explicit_units() {
        for (text, spelled) in [
            ("INTERVAL '-1-2' YEAR TO MONTH", "-14 months 0 days 0.000000 seconds"),
            ("INTERVAL '3 04:05:06.5' DAY TO SECOND", "0 months 3 days 14706.500000 seconds"),
            ("INTERVAL '10:20' MINUTE TO SECOND", "0 months 0 days 620.000000 seconds"),
            ("INTERVAL '10:20' HOUR TO MINUTE", "0 months 0 days 37200.000000 seconds"),
            ("INTERVAL '1.5' HOUR", "0 months 0 days 3600.000000 seconds"),
            ("INTERVAL '-6'", "0 months 0 days -6.000000 seconds"),
            ("INTERVAL '1 -2:03' MINUTE TO SECOND", "0 months 1 days -123.000000 seconds"),
            ("INTERVAL '-1.2345' SECOND (3)", "0 months 0 days -1.235000 seconds"),
            ("INTERVAL '01:02:03.96' HOUR TO SECOND (1)", "0 months 0 days 3724.000000 seconds"),
        ] {
            assert_eq!(respelled(text), format!("INTERVAL '{spelled}'"));
        }
        assert_eq!(respelled("INTERVAL '1:62'"), "\"1:62\" is not a valid interval");
    }
}
