//! Assigns the tokens of a date or a time to fields. The meaning of a number depends on its length and on the fields
//! that are known by then: `0405` is a year in `Jan 8 0405`, and a time in `Jan 8 1999 0405`.

use super::tokens::{Keyword, Token, next_token};
use super::{DateContext, DateOrder};
use model::temporal::{MICROS_PER_DAY, MICROS_PER_SECOND, civil_from_days, days_from_civil};
use zones::TimeZone;

const MICROS_PER_HOUR: i64 = 3_600 * MICROS_PER_SECOND;
/// The Julian day of 1970-01-01.
const EPOCH_JULIAN_DAY: i64 = 2_440_588;
const OFFSET_HOURS_MAX: i64 = 15;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Problem {
    Format,
    FieldRange,
    OffsetRange,
    UnknownZone,
    OutsideCalendar,
    NeedsSession,
}

type Result<T> = std::result::Result<T, Problem>;

#[derive(Default)]
pub struct Fields {
    year: Option<i64>,
    month: Option<i64>,
    day: Option<i64>,
    /// Whether `day` counts from the start of the year.
    is_ordinal: bool,
    has_short_year: bool,
    has_month_name: bool,
    is_bc: Option<bool>,
    time_us: Option<i64>,
    is_pm: Option<bool>,
    pub zone: Option<TimeZone>,
}

/// No field may be given twice.
fn set<T>(field: &mut Option<T>, value: T) -> Result<()> {
    field.replace(value).map_or(Ok(()), |_| Err(Problem::Format))
}

/// Reads digits. None at all are 0, as in `11:`.
fn integer(digits: &str) -> Result<i64> {
    digits.chars().try_fold(0, |number, c| {
        let number = number * 10 + i64::from(c.to_digit(10).ok_or(Problem::Format)?);
        if number > i64::from(i32::MAX) { Err(Problem::FieldRange) } else { Ok(number) }
    })
}

fn split_fraction(text: &str) -> Result<(&str, Option<f64>)> {
    match text.find('.').map(|point| text.split_at(point)) {
        None => Ok((text, None)),
        Some((whole, ".")) => Ok((whole, Some(0.0))),
        Some((whole, fraction)) => Ok((whole, Some(fraction.parse().map_err(|_| Problem::Format)?))),
    }
}

/// Reads up to three numbers between colons, and returns them with their count.
fn split_colons(text: &str) -> Result<([i64; 3], usize)> {
    let (mut numbers, mut count) = ([0; 3], 0);
    for part in text.split(':') {
        *numbers.get_mut(count).ok_or(Problem::Format)? = integer(part)?;
        count += 1;
    }
    Ok((numbers, count))
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
}

impl Fields {
    /// `is_time`: whether a time of day is wanted, so that digits alone are never a date.
    pub fn read(mut text: &str, context: DateContext, order: DateOrder, is_time: bool) -> Result<Self> {
        let mut fields = Self::default();
        while let Some((token, part)) = next_token(&mut text) {
            let is_after_date = fields.month.is_some() && fields.day.is_some()
                || is_time && (fields.time_us.is_some() || text.trim().is_empty());
            match token {
                Token::Clock => fields.read_time(part),
                Token::Offset => fields.read_offset(part),
                Token::Compound if !is_after_date => fields.read_date(part, order),
                Token::Compound if starts_with_digit(part) => fields.read_time(part),
                Token::Compound => set(&mut fields.zone, TimeZone::parse(part).ok_or(Problem::UnknownZone)?),
                Token::Number if is_time && !text.contains(':') => fields.read_time(part),
                Token::Number => fields.read_number(part, order),
                Token::Word => match Keyword::named(part) {
                    Some(Keyword::Epoch | Keyword::Infinity) if is_time => Err(Problem::Format),
                    Some(Keyword::Time) if !is_time && !fields.has_date() => Err(Problem::Format),
                    Some(keyword) => fields.read_keyword(keyword, &mut text, context),
                    None => set(&mut fields.zone, TimeZone::parse_with_abbreviations(part).ok_or(Problem::Format)?),
                },
                Token::Invalid => Err(Problem::Format),
            }?;
        }
        Ok(fields)
    }

    /// Returns the days since 1970; None without a date.
    pub fn days(&self) -> Result<Option<i64>> {
        let (Some(year), Some(month), Some(day)) = (self.year, self.month, self.day) else {
            return self.year.or(self.month).or(self.day).map_or(Ok(None), |_| Err(Problem::Format));
        };
        let year = match year {
            _ if self.is_bc == Some(true) => return Err(Problem::OutsideCalendar),
            _ if self.has_short_year => year + if year < 70 { 2000 } else { 1900 },
            0 => return Err(Problem::FieldRange),
            _ => year,
        };
        let days = days_from_civil(year, month, day);
        if self.is_ordinal || civil_from_days(days) == (year, month, day) {
            Ok(Some(days))
        } else {
            Err(Problem::FieldRange)
        }
    }

    /// Returns the microseconds since midnight, up to a whole day.
    pub fn time_of_day(&self) -> Result<Option<i64>> {
        match (self.time_us, self.is_pm) {
            (time_us, None) => Ok(time_us),
            (None, Some(_)) => Err(Problem::Format),
            (Some(time_us), Some(_)) if time_us >= 13 * MICROS_PER_HOUR => Err(Problem::FieldRange),
            (Some(time_us), Some(is_pm)) => {
                Ok(Some(time_us % (MICROS_PER_DAY / 2) + i64::from(is_pm) * MICROS_PER_DAY / 2))
            }
        }
    }

    fn has_date(&self) -> bool {
        self.year.and(self.month).and(self.day).is_some()
    }

    fn set_date(&mut self, year: i64, month: i64, day: i64) -> Result<()> {
        set(&mut self.year, year).and(set(&mut self.month, month)).and(set(&mut self.day, day))
    }

    fn set_days(&mut self, days: i64) -> Result<()> {
        let (year, month, day) = civil_from_days(days);
        self.set_date(year, month, day)
    }

    fn set_instant(&mut self, instant: i64, zone: TimeZone) -> Result<()> {
        let local = zone.to_local(instant).ok_or(Problem::OutsideCalendar)?;
        self.set_days(local.div_euclid(MICROS_PER_DAY))?;
        set(&mut self.time_us, local.rem_euclid(MICROS_PER_DAY))?;
        set(&mut self.zone, TimeZone::Fixed(local - instant))
    }

    fn read_keyword(&mut self, keyword: Keyword, rest: &mut &str, context: DateContext) -> Result<()> {
        let now_us = context.now_us.ok_or(Problem::NeedsSession);
        let mut digits =
            || next_token(rest).map(|(_, part)| part).filter(|it| starts_with_digit(it)).ok_or(Problem::Format);
        match keyword {
            Keyword::Month(month) => {
                // The number in `8 Jan` was taken for a month.
                if !std::mem::replace(&mut self.has_month_name, true) && self.day.is_none() {
                    self.day = self.month.take();
                }
                set(&mut self.month, month)
            }
            Keyword::Weekday | Keyword::Filler => Ok(()),
            Keyword::Meridiem { is_pm } => set(&mut self.is_pm, is_pm),
            Keyword::Era { is_bc } => set(&mut self.is_bc, is_bc),
            Keyword::DaysFromToday(days) => {
                let local = context.zone.to_local(now_us?).ok_or(Problem::OutsideCalendar)?;
                self.set_days(local.div_euclid(MICROS_PER_DAY) + days)
            }
            Keyword::Now => self.set_instant(now_us?, context.zone),
            Keyword::Epoch => self.set_instant(0, TimeZone::UTC),
            Keyword::Midnight => set(&mut self.time_us, 0).and(set(&mut self.zone, TimeZone::UTC)),
            Keyword::Infinity => Err(Problem::OutsideCalendar),
            Keyword::DaylightSaving => match self.zone.take() {
                Some(TimeZone::Fixed(offset_us)) => set(&mut self.zone, TimeZone::Fixed(offset_us + MICROS_PER_HOUR)),
                _ => Err(Problem::Format),
            },
            Keyword::Julian => {
                let (day, fraction) = split_fraction(self.take_offset(digits()?)?)?;
                self.set_days(integer(day)? - EPOCH_JULIAN_DAY)?;
                fraction.map_or(Ok(()), |fraction| set(&mut self.time_us, (fraction * MICROS_PER_DAY as f64) as i64))
            }
            Keyword::Time => self.read_time(digits()?),
        }
    }

    /// Reads a whole date with separators. The name of a month counts before the numbers.
    fn read_date(&mut self, text: &str, order: DateOrder) -> Result<()> {
        for word in text.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty()) {
            let Some(Keyword::Month(month)) = Keyword::named(word) else { return Err(Problem::Format) };
            self.has_month_name = true;
            set(&mut self.month, month)?;
        }
        for digits in text.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty()) {
            self.read_date_part(digits, order)?;
        }
        if self.has_date() { Ok(()) } else { Err(Problem::Format) }
    }

    fn read_number(&mut self, text: &str, order: DateOrder) -> Result<()> {
        let has_point = text.contains('.');
        if has_point && self.year.or(self.month).or(self.day).is_none() {
            self.read_date(text, order)
        } else if has_point || self.has_date() {
            self.read_time(text)
        } else if text.len() >= 6 {
            let (year, rest) = text.split_at(text.len() - 4);
            self.has_short_year = year.len() == 2;
            self.set_date(integer(year)?, integer(&rest[..2])?, integer(&rest[2..])?)
        } else {
            self.read_date_part(text, order)
        }
    }

    fn read_date_part(&mut self, digits: &str, order: DateOrder) -> Result<()> {
        let (number, is_short) = (Some(integer(digits)?), digits.len() <= 2);
        let may_be_year = !is_short || order == DateOrder::Ymd;
        match (self.year, self.month, self.day) {
            (None, month, None) if may_be_year && (month.is_none() || self.has_month_name) => {
                (self.year, self.has_short_year) = (number, is_short);
            }
            (None, Some(_), Some(_)) => (self.year, self.has_short_year) = (number, is_short),
            (None, None, None) if order == DateOrder::Dmy => self.day = number,
            (Some(_), None, None) if digits.len() == 3 && matches!(number, Some(1..=366)) => {
                (self.month, self.day, self.is_ordinal) = (Some(1), number, true);
            }
            // The first number in `08-Jan-1999` was taken for a year.
            (Some(_), Some(_), None) if self.has_month_name && self.has_short_year && !is_short => {
                (self.day, self.year, self.has_short_year) = (self.year, number, false);
            }
            (_, None, _) => self.month = number,
            (_, Some(_), None) => self.day = number,
            (Some(_), Some(_), Some(_)) => return Err(Problem::Format),
        }
        Ok(())
    }

    /// Reads a time with or without colons. It may be 24:00, or have a leap second.
    fn read_time(&mut self, text: &str) -> Result<()> {
        let (whole, fraction) = split_fraction(self.take_offset(text)?)?;
        let [hours, minutes, seconds] = match split_colons(whole)? {
            ([all, ..], 1) if whole.len() == 6 => [all / 10_000, all / 100 % 100, all % 100],
            ([all, ..], 1) if whole.len() == 4 => [all / 100, all % 100, 0],
            (_, 1) => return Err(Problem::Format),
            ([minutes, seconds, _], 2) if fraction.is_some() => [0, minutes, seconds],
            (numbers, _) => numbers,
        };
        let fraction_us = (fraction.unwrap_or(0.0) * MICROS_PER_SECOND as f64).round_ties_even() as i64;
        let time_us = ((hours * 60 + minutes) * 60 + seconds) * MICROS_PER_SECOND + fraction_us;
        if minutes > 59 || seconds > 60 || time_us > MICROS_PER_DAY {
            return Err(Problem::FieldRange);
        }
        set(&mut self.time_us, time_us)
    }

    /// Reads the offset in a token such as `040506-08`, and returns what precedes it.
    fn take_offset<'t>(&mut self, text: &'t str) -> Result<&'t str> {
        text.find('-').map_or(Ok(text), |sign| self.read_offset(&text[sign..]).map(|()| &text[..sign]))
    }

    fn read_offset(&mut self, text: &str) -> Result<()> {
        let digits = Some(text[1..].trim_start()).filter(|digits| starts_with_digit(digits)).ok_or(Problem::Format)?;
        let [hours, minutes, seconds] = match split_colons(digits)? {
            ([both, ..], 1) if digits.len() > 2 => [both / 100, both % 100, 0],
            (numbers, _) => numbers,
        };
        if hours > OFFSET_HOURS_MAX || minutes > 59 || seconds > 59 {
            return Err(Problem::OffsetRange);
        }
        let offset_us = ((hours * 60 + minutes) * 60 + seconds) * MICROS_PER_SECOND;
        set(&mut self.zone, TimeZone::Fixed(if text.starts_with('-') { -offset_us } else { offset_us }))
    }
}
