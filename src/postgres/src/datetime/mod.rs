//! Reads dates and times in all the forms that PostgreSQL accepts, such as `3/28/21 9:05 PM EST` or `tomorrow`.
//!
//! `tokens` splits the text, `fields` assigns each token to a field, and this file makes a value of the fields. Storages
//! know no session and read only ISO 8601, so SQL converts other forms with `to_iso` before they get there.

mod fields;
mod tokens;

use crate::types::Type;
use fields::{Fields, Problem};
use model::temporal::{MICROS_PER_DAY, is_infinite, parse_infinity};
use model::text::{self, quoted};
use model::{Code, ColumnType, Error, Result, Value, array, sqlstate};
use zones::TimeZone;

/// The order of the numbers in a date such as `01/02/03`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DateOrder {
    Mdy,
    Dmy,
    Ymd,
}

impl DateOrder {
    const ALL: [Self; 3] = [Self::Mdy, Self::Dmy, Self::Ymd];

    pub fn name(self) -> &'static str {
        ["MDY", "DMY", "YMD"][self as usize]
    }

    /// Finds the order at the end of a value of `DateStyle`.
    pub fn of_style(style: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|order| style.ends_with(order.name()))
    }
}

/// The settings that the meaning of a date may depend on. A text that needs a missing part is refused.
#[derive(Clone, Copy, Debug, Default)]
pub struct DateContext {
    pub zone: TimeZone,
    pub order: Option<DateOrder>,
    /// The start of the transaction, in microseconds since 1970.
    pub now_us: Option<i64>,
}

/// Whether this module reads the values of a type, or its elements.
pub fn is_date_or_time(ty: ColumnType) -> bool {
    matches!(ty.scalar(), ColumnType::Date | ColumnType::Time | ColumnType::Timestamp | ColumnType::TimestampTz)
}

/// Whether an error is that of a text in an unknown form, which this module may be able to read with a full context.
pub fn is_format_error(error: &Error) -> bool {
    error.sqlstate() == sqlstate::INVALID_DATETIME_FORMAT
}

/// Makes a value of days or microseconds. None outside the range that columns can hold.
pub(crate) fn value_of(number: i64, ty: Type) -> Option<Value> {
    let value = match ty {
        Type::DATE => Value::Date(number),
        Type::TIME => Value::Time(number),
        Type::TIMESTAMP => Value::Timestamp(number),
        _ => Value::TimestampTz(number),
    };
    value.is_in_calendar_range().then_some(value)
}

impl DateContext {
    /// Errors: `WrongType`; `ValueOutOfRange` for a value that only PostgreSQL can hold.
    pub fn read(self, text: &str, ty: Type) -> Result<Value> {
        let number = self.order.map_or_else(|| self.in_any_order(text, ty), |order| self.number(text, ty, order));
        number
            .and_then(|number| value_of(number, ty).ok_or(Problem::OutsideCalendar))
            .map_err(|it| error_of(it, text, ty))
    }

    /// Rewrites the text of a value or of an array in ISO 8601. Returns None if storages can read it as it is.
    ///
    /// Errors: those of `read`.
    pub fn to_iso(self, written: &str, ty: ColumnType) -> Result<Option<String>> {
        if !is_date_or_time(ty) || text::read(written, ty).is_ok() {
            return Ok(None);
        }
        let value = match ty.element().map(|_| array::parse_strings(written)) {
            None => Value::Text(written.to_owned()),
            Some(Ok(items)) => Value::Array(items),
            Some(Err(_)) => return Ok(None),
        };
        self.iso_text(&value, Type::of_column(ty.scalar()).0).map(Some)
    }

    /// Applies `to_iso` to a value that will be assigned to a type.
    ///
    /// Errors: those of `read`.
    pub fn prepare_assignment(self, value: &mut Value, ty: ColumnType) -> Result<()> {
        if let Value::Text(written) = value
            && let Some(iso) = self.to_iso(written, ty)?
        {
            *written = iso;
        }
        Ok(())
    }

    fn iso_text(self, value: &Value, ty: Type) -> Result<String> {
        Ok(match value {
            Value::Text(written) => self.read(written, ty)?.to_string(),
            Value::Array(items) => {
                let texts = items.iter().map(|item| self.iso_text(item, ty)).collect::<Result<Vec<_>>>()?;
                format!("{{{}}}", texts.join(","))
            }
            _ => "NULL".to_owned(),
        })
    }

    fn in_any_order(self, text: &str, ty: Type) -> Result<i64, Problem> {
        let first = self.number(text, ty, DateOrder::Mdy);
        if text.as_bytes().get(..4).is_some_and(|year| year.iter().all(u8::is_ascii_digit)) {
            return first;
        }
        let others = [DateOrder::Dmy, DateOrder::Ymd].map(|order| self.number(text, ty, order));
        if others.iter().all(|other| other.is_err() || *other == first) { first } else { Err(Problem::NeedsSession) }
    }

    /// Returns days for a date, and otherwise microseconds.
    fn number(self, text: &str, ty: Type, order: DateOrder) -> Result<i64, Problem> {
        if let Some(infinity) = parse_infinity(text).filter(|_| ty != Type::TIME) {
            return Ok(infinity);
        }
        let fields = Fields::read(text, self, order, ty == Type::TIME)?;
        let (days, time) = (fields.days()?, fields.time_of_day()?);
        if ty == Type::TIME {
            return time.ok_or(Problem::Format);
        }
        let days = days.ok_or(Problem::Format)?;
        let local = days.saturating_mul(MICROS_PER_DAY).saturating_add(time.unwrap_or(0));
        match ty {
            Type::DATE => Ok(days),
            _ if is_infinite(local) => Err(Problem::OutsideCalendar),
            Type::TIMESTAMP => Ok(local),
            _ => fields.zone.unwrap_or(self.zone).to_instant(local).ok_or(Problem::OutsideCalendar),
        }
    }
}

#[cold]
fn error_of(problem: Problem, text: &str, ty: Type) -> Error {
    let wrong = |state: &str, what: &str| Error::precise(Code::WrongType, state, format!("{what}: {}", quoted(text)));
    match problem {
        Problem::Format => crate::values::invalid_text(text, ty),
        Problem::NeedsSession => crate::values::invalid_text(text, ty)
            .with_hint("the current time and DateStyle are not known here: write now(), or a date such as 2024-01-31"),
        Problem::FieldRange => wrong(sqlstate::DATETIME_FIELD_OVERFLOW, "date/time field value out of range"),
        Problem::OffsetRange => {
            wrong(sqlstate::INVALID_TIME_ZONE_DISPLACEMENT_VALUE, "time zone displacement out of range")
        }
        Problem::UnknownZone => wrong(sqlstate::INVALID_PARAMETER_VALUE, "the time zone is not known"),
        Problem::OutsideCalendar => crate::values::outside_calendar(text, ty),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_text_that_depends_on_the_session_is_refused_without_one() {
        let iso = |text| DateContext::default().to_iso(text, ColumnType::Date);
        assert_eq!(iso("2024-01-31"), Ok(None));
        assert_eq!(iso("Jan 31, 2024"), Ok(Some("2024-01-31".into())));
        for text in ["1/2/2024", "31/1/2024", "01-Feb-03", "today", "now"] {
            assert!(is_format_error(&iso(text).unwrap_err()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_gives_a_storable_value_or_an_error(text in "([0-9]{1,11}|[-+./: é]|j|t|jan|pm|dst|utc){0,9}") {
            for ty in [ColumnType::Date, ColumnType::Time, ColumnType::TimestampTz] {
                if let Ok(Some(iso)) = DateContext::default().to_iso(&text, ty) {
                    prop_assert!(text::read(&iso, ty).is_ok());
                }
            }
        }
    }
}
