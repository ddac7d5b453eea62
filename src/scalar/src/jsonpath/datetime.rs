//! The items of the method `datetime`: dates, times and timestamps that are read from strings, and compared by value.

use crate::templates::fields::{self, Field, TimeTemplatePart};
use crate::templates::read_time::read_exactly;
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, format_date, format_time};
use model::{Code, Error, Result, sqlstate};
use postgres::local_time::{to_instant, to_local};
use postgres::values::Style;
use std::cmp::Ordering;
use std::sync::LazyLock;

pub const INVALID_ARGUMENT: &str = "22031";
/// The characters that a template may have outside its patterns and quotes.
const SEPARATORS: &str = "-./,':; ";

/// The templates that are tried if the method has none.
static ISO_TEMPLATES: LazyLock<Vec<Vec<TimeTemplatePart>>> = LazyLock::new(|| {
    let mut templates = vec![fields::parse("YYYY-MM-DD")];
    for date in ["", "YYYY-MM-DD ", "YYYY-MM-DD\"T\""] {
        for end in [".USTZH:TZM", ".USTZH", "TZH:TZM", "TZH", ".US", ""] {
            templates.push(fields::parse(&format!("{date}HH24:MI:SS{end}")));
        }
    }
    templates
});

/// It has a date, a time, or both. Only a time can have an offset.
#[derive(Clone, Copy)]
pub struct Datetime {
    days: Option<i64>,
    time_us: Option<i64>,
    /// East of Greenwich.
    offset_us: Option<i64>,
}

fn format_error(message: impl Into<String>) -> Error {
    Error::precise(Code::WrongType, sqlstate::INVALID_DATETIME_FORMAT, message)
}

/// Errors: `WrongType` for a character that is no separator.
pub fn parse_template(text: &str) -> Result<Vec<TimeTemplatePart>> {
    let parts = fields::parse(text);
    match parts.iter().find(|part| matches!(part, TimeTemplatePart::Text(c, false) if !SEPARATORS.contains(*c))) {
        Some(TimeTemplatePart::Text(c, _)) => {
            Err(format_error(format!("\"{c}\" is no separator in a template")).with_hint("put it in double quotes"))
        }
        _ => Ok(parts),
    }
}

impl Datetime {
    /// Errors: `WrongType` or `ValueOutOfRange` if the text does not match.
    pub fn read(text: &str, template: &[TimeTemplatePart]) -> Result<Self> {
        use Field as F;
        let parsed = read_exactly(text, template)?;
        let (mut has_date, mut has_time) = (false, false);
        for part in template {
            let TimeTemplatePart::Pattern(pattern) = part else { continue };
            match pattern.field {
                F::Meridiem(_) | F::Hour24 | F::Hour12 | F::Minute | F::Second | F::SecondOfDay | F::Fraction(_) => {
                    has_time = true;
                }
                F::Zone | F::Offset | F::OffsetHours | F::OffsetMinutes | F::FixedFormat => {}
                _ => has_date = true,
            }
        }
        let offset_us = parsed.offset_us()?;
        if !has_time && (!has_date || offset_us.is_some()) {
            return Err(format_error("the template of datetime needs a time, or a date without a time zone"));
        }
        let step = 10_i64.pow(6 - parsed.precision.unwrap_or(6).min(6));
        let time_us = has_time.then(|| parsed.time()).transpose()?.map(|time| (time + step / 2) / step * step);
        Ok(match (has_date.then(|| parsed.date()).transpose()?, time_us) {
            (Some(days), Some(MICROS_PER_DAY)) => Self { days: Some(days + 1), time_us: Some(0), offset_us },
            (days, _) => Self { days, time_us, offset_us },
        })
    }

    /// Errors: `WrongType` unless the text has one of the forms of ISO 8601.
    pub fn read_iso(text: &str) -> Result<Self> {
        ISO_TEMPLATES.iter().find_map(|template| Self::read(text, template).ok()).ok_or_else(|| {
            Error::precise(Code::WrongType, INVALID_ARGUMENT, format!("\"{text}\" is no date or time in ISO 8601"))
                .with_hint("pass a template to datetime")
        })
    }

    pub fn type_name(self) -> &'static str {
        match (self.days, self.time_us, self.offset_us) {
            (_, None, _) => "date",
            (None, _, None) => "time without time zone",
            (None, _, Some(_)) => "time with time zone",
            (Some(_), _, None) => "timestamp without time zone",
            (Some(_), _, Some(_)) => "timestamp with time zone",
        }
    }

    pub fn to_text(self) -> String {
        let date = self.days.map(format_date).unwrap_or_default();
        let (date, era) = date.split_at(date.find(' ').unwrap_or(date.len()));
        let separator = if self.days.is_some() && self.time_us.is_some() { "T" } else { "" };
        let time = self.time_us.map(format_time).unwrap_or_default();
        let offset = self.offset_us.map_or_else(String::new, |offset| {
            let (sign, minutes) = (if offset < 0 { '-' } else { '+' }, offset.abs() / MICROS_PER_SECOND / 60);
            format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
        });
        format!("{date}{separator}{time}{offset}{era}")
    }

    /// None for a time and a value with a date. `session` is None unless the function may use its time zone.
    ///
    /// Errors: `Unsupported` if only one value has an offset, and there is no session.
    pub fn compare(self, other: Self, session: Option<&Style>) -> Result<Option<Ordering>> {
        if self.days.is_some() != other.days.is_some() {
            return Ok(None);
        }
        if self.offset_us.is_none() && other.offset_us.is_none() {
            return Ok(Some(self.local_us().cmp(&other.local_us())));
        }
        // Two times that are equal in UTC are ordered by their offsets.
        let key = |it: Self| it.offset(session).map(|by| (it.local_us() - i128::from(by), it.days.map_or(-by, |_| 0)));
        Ok(Some(key(self)?.cmp(&key(other)?)))
    }

    fn local_us(self) -> i128 {
        i128::from(self.days.unwrap_or(0)) * i128::from(MICROS_PER_DAY) + i128::from(self.time_us.unwrap_or(0))
    }

    /// Its own offset, or else that of the session's time zone. A time gets that of today.
    fn offset(self, session: Option<&Style>) -> Result<i64> {
        let session = match (self.offset_us, session) {
            (Some(offset), _) => return Ok(offset),
            (None, Some(session)) => session,
            (None, None) => {
                let message =
                    format!("comparing a {} with a value that has an offset needs a time zone", self.type_name());
                return Err(Error::new(Code::Unsupported, message).with_hint("use the function whose name ends in _tz"));
            }
        };
        let zone = session.time_zone;
        let days = match self.days {
            Some(days) => days,
            None => to_local(session.now_us.unwrap_or(0), zone)?.div_euclid(MICROS_PER_DAY),
        };
        let local = days.saturating_mul(MICROS_PER_DAY).saturating_add(self.time_us.unwrap_or(0));
        Ok(local - to_instant(local, zone)?)
    }
}
