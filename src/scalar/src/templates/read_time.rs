//! Parses dates and times by a template, for `to_date` and `to_timestamp`.
//!
//! Unless the template has FX, spaces may surround each field, and a separator in the template matches any separator or
//! none. A number takes all its digits, unless another number follows directly; then it takes as many as its pattern
//! has.

use crate::templates::Rules;
use crate::templates::fields::{DAYS, Field, MONTHS, Pattern, ROMAN_MONTHS, TimeTemplatePart};
use crate::templates::parsed_time::{ParsedTime, TimeField, invalid_value};
use model::{Code, Error, Result, sqlstate};

struct Reader<'a> {
    rest: &'a str,
    /// The number of spaces and separators skipped beyond those in the template.
    skipped: i64,
    /// The last skipped character before `rest`.
    last: char,
    is_exact: bool,
    parsed: ParsedTime,
}

/// Whether a character is a separator, in a template or in the input.
fn is_separator(c: char) -> bool {
    c.is_ascii_punctuation()
}

/// Parses the fields of a string by a template.
///
/// Errors: `ValueOutOfRange` if the string does not match the template, `InvalidStatement` for incompatible patterns.
pub fn read(text: &str, parts: &[TimeTemplatePart]) -> Result<ParsedTime> {
    read_with(Rules::Kernel, text, parts)
}

/// Like `read`, with a choice of rules.
pub fn read_with(rules: Rules, text: &str, parts: &[TimeTemplatePart]) -> Result<ParsedTime> {
    let mut reader = Reader { rest: text, skipped: 0, last: ' ', is_exact: false, parsed: ParsedTime::new(rules) };
    for (at, part) in parts.iter().enumerate() {
        if reader.rest.is_empty() {
            break;
        }
        match part {
            TimeTemplatePart::Text(c, is_quoted) => reader.skip_literal(*c, *is_quoted, at == 0),
            TimeTemplatePart::Pattern(pattern) => {
                if !reader.is_exact && pattern.field != Field::FixedFormat {
                    reader.skip_spaces();
                }
                reader.pattern(pattern, ends_number(pattern, parts.get(at + 1)))?;
                let leaves_ordinal = matches!(pattern.field, Field::IsoWeekday | Field::Quarter | Field::YearWithComma);
                if leaves_ordinal && rules == Rules::Postgres {
                    reader.skip_ordinal(pattern);
                }
                if !reader.is_exact {
                    reader.skipped = 0;
                    reader.skip_spaces();
                }
            }
        }
    }
    Ok(reader.parsed)
}

/// Like `read`, by the rules of the SQL standard: the text has each part of the template, and nothing else.
pub fn read_exactly(text: &str, parts: &[TimeTemplatePart]) -> Result<ParsedTime> {
    let parsed = ParsedTime::new(Rules::Postgres);
    let mut reader = Reader { rest: text, skipped: 0, last: ' ', is_exact: true, parsed };
    for (at, part) in parts.iter().enumerate() {
        match part {
            _ if reader.rest.is_empty() => {
                return Err(reader.parsed.invalid_format("the text ends before its template"));
            }
            TimeTemplatePart::Text(c, _) if reader.rest.starts_with(*c) => reader.skip_one(),
            TimeTemplatePart::Text(c, _) => {
                return Err(reader.parsed.invalid_format(format!("the text lacks the \"{c}\" of its template")));
            }
            TimeTemplatePart::Pattern(pattern) => reader
                .pattern(pattern, ends_number(pattern, parts.get(at + 1)))
                .map_err(|error| Rules::Postgres.refine(error, sqlstate::INVALID_DATETIME_FORMAT))?,
        }
    }
    if !reader.rest.trim_ascii().is_empty() {
        return Err(reader.parsed.invalid_format("the text goes on after its template"));
    }
    Ok(reader.parsed)
}

/// Whether a number takes all its digits instead of a fixed width.
fn ends_number(pattern: &Pattern, next: Option<&TimeTemplatePart>) -> bool {
    let is_number = |next: &Pattern| {
        use Field as F;
        let is_name = matches!(next.field, F::Era(_) | F::Meridiem(_) | F::DayName | F::ShortDayName | F::MonthName);
        let is_other = matches!(
            next.field,
            F::ShortMonthName | F::RomanMonth | F::Zone | F::Offset | F::OffsetHours | F::FixedFormat
        );
        !is_name && !is_other
    };
    pattern.is_fill_mode
        || pattern.ordinal.is_some()
        || match next {
            None => true,
            Some(TimeTemplatePart::Text(c, _)) => !c.is_ascii_digit(),
            Some(TimeTemplatePart::Pattern(next)) => !is_number(next),
        }
}

impl Reader<'_> {
    fn skip(&mut self, bytes: usize) {
        self.last = self.rest[..bytes].chars().next_back().unwrap_or(self.last);
        self.rest = &self.rest[bytes..];
    }

    fn skip_one(&mut self) {
        self.skip(self.rest.chars().next().map_or(0, char::len_utf8));
    }

    fn skip_ordinal(&mut self, pattern: &Pattern) {
        let is_offset = matches!(pattern.field, Field::OffsetHours | Field::OffsetMinutes);
        if pattern.ordinal.is_some() && !(is_offset && self.parsed.rules == Rules::Postgres) {
            (0..2).for_each(|_| self.skip_one());
        }
    }

    fn skip_spaces(&mut self) {
        while self.rest.starts_with(|c: char| c.is_ascii_whitespace()) {
            self.skip(1);
            self.skipped += 1;
        }
    }

    /// Consumes the input for a literal character of the template.
    fn skip_literal(&mut self, c: char, is_quoted: bool, is_first: bool) {
        if self.is_exact {
            return self.skip_one();
        }
        if is_first {
            self.skip_spaces();
        }
        if !is_quoted && (is_separator(c) || c.is_ascii_whitespace()) {
            self.skipped -= 1;
            if self.rest.starts_with(|c: char| is_separator(c) || c.is_ascii_whitespace()) {
                self.skip(1);
                self.skipped += 1;
            }
        } else if self.skipped > 0 {
            self.skipped -= 1;
        } else {
            self.skip_one();
        }
    }

    /// Reads an integer of `width` digits, or of all digits if `is_open`. Also returns the number of bytes consumed.
    fn digits(&mut self, width: usize, is_open: bool, pattern: &Pattern) -> Result<(i64, usize)> {
        let spaces = self.rest.len() - self.rest.trim_start_matches(|c: char| c.is_ascii_whitespace()).len();
        let text = &self.rest[spaces..];
        let sign = usize::from(text.starts_with(['+', '-']));
        let end = text[sign..].find(|c: char| !c.is_ascii_digit()).map_or(text.len(), |end| end + sign);
        let end = if is_open { end } else { end.min(width) };
        if end <= sign || (!is_open && end < width) {
            let found: String = text.chars().take(width.max(1)).collect();
            return Err(invalid_value(format!(
                "\"{found}\" is not a number of {}, as {} requires",
                digit_count_text(width),
                pattern.name
            )));
        }
        let number =
            text[..end].parse::<i32>().map_err(|_| self.parsed.overflow(format!("{} is too large", pattern.name)))?;
        self.skip(spaces + end);
        Ok((number.into(), if is_open { spaces + end } else { end }))
    }

    fn number(&mut self, slot: TimeField, width: usize, is_open: bool, pattern: &Pattern) -> Result<usize> {
        let (number, taken) = self.digits(width, is_open, pattern)?;
        self.parsed.set(slot, number, pattern)?;
        self.skip_ordinal(pattern);
        Ok(taken)
    }

    /// Reads one of `names`, and returns its index.
    fn name(&mut self, names: &[&str], pattern: &Pattern) -> Result<i64> {
        let is_next = |name: &&str| self.rest.get(..name.len()).is_some_and(|next| next.eq_ignore_ascii_case(name));
        match names.iter().position(is_next) {
            Some(at) => {
                self.skip(names[at].len());
                Ok(at as i64)
            }
            None => {
                let found: String = self.rest.chars().take(12).collect();
                Err(invalid_value(format!("\"{found}\" does not begin with a valid name for {}", pattern.name)))
            }
        }
    }

    fn pattern(&mut self, pattern: &Pattern, is_open: bool) -> Result<()> {
        use Field as F;
        if let Some(is_iso) = is_iso_week_field(pattern.field) {
            self.parsed.set_uses_iso_weeks(is_iso)?;
        }
        let width = pattern.name.len();
        match pattern.field {
            F::FixedFormat => {
                self.is_exact = true;
                Ok(())
            }
            F::Meridiem(_)
            | F::Era(_)
            | F::MonthName
            | F::ShortMonthName
            | F::RomanMonth
            | F::DayName
            | F::ShortDayName => self.named(pattern),
            F::Year(digits) | F::IsoYear(digits) => self.year(digits, pattern, is_open),
            F::YearWithComma => self.year_with_comma(pattern),
            F::OffsetHours | F::OffsetMinutes => self.offset(pattern, is_open),
            F::Zone | F::Offset => {
                let error = Error::new(Code::Unsupported, format!("{} is not supported for input", pattern.name));
                Err(error.with_hint("use TZH and TZM to read a time zone"))
            }
            F::Hour12 => {
                self.parsed.is_12_hour = true;
                self.number(TimeField::Hour, 2, is_open, pattern).map(drop)
            }
            F::Fraction(digits) => {
                let slot = if pattern.name == "MS" { TimeField::Millis } else { TimeField::Micros };
                if pattern.name.starts_with("FF") {
                    self.parsed.precision = Some(digits);
                }
                let wanted = if slot == TimeField::Millis { 3 } else { 6 };
                let taken = self.number(slot, digits as usize, is_open, pattern)?;
                self.parsed.multiply_by_power_of_ten(slot, u32::saturating_sub(wanted, taken as u32));
                Ok(())
            }
            F::IsoWeekday => {
                let (day, _) = self.digits(1, is_open, pattern)?;
                let weekday = if self.parsed.rules == Rules::Postgres && day > 7 { 1 } else { day % 7 + 1 };
                self.parsed.set_converted(TimeField::Weekday, day, weekday, pattern)
            }
            F::Quarter => self.digits(width, is_open, pattern).map(drop),
            F::IsoDayOfYear => self.number(TimeField::DayOfYear, 3, is_open, pattern).map(drop),
            F::Hour24 => self.number(TimeField::Hour, 2, is_open, pattern).map(drop),
            field => self.number(slot_of(field), width, is_open, pattern).map(drop),
        }
    }

    /// Reads a field that is written as a name.
    fn named(&mut self, pattern: &Pattern) -> Result<()> {
        use Field as F;
        let (slot, value) = match pattern.field {
            F::Meridiem(dots) => {
                let half = self.name(if dots { &["A.M.", "P.M."] } else { &["AM", "PM"] }, pattern)?;
                self.parsed.is_12_hour = true;
                (TimeField::Meridiem, half)
            }
            F::Era(dots) => (TimeField::Era, self.name(if dots { &["A.D.", "B.C."] } else { &["AD", "BC"] }, pattern)?),
            F::MonthName => (TimeField::Month, self.name(&MONTHS, pattern)? + 1),
            F::ShortMonthName => (TimeField::Month, self.name(&MONTHS.map(|month| &month[..3]), pattern)? + 1),
            F::RomanMonth => {
                // Try the longest first, since I is a prefix of several.
                let mut names = ROMAN_MONTHS;
                names.sort_by_key(|name| std::cmp::Reverse(name.len()));
                let name = names[self.name(&names, pattern)? as usize];
                let month = ROMAN_MONTHS.iter().position(|month| *month == name).unwrap_or_default();
                (TimeField::Month, month as i64 + 1)
            }
            F::DayName => (TimeField::Weekday, self.name(&DAYS, pattern)? + 1),
            _ => (TimeField::Weekday, self.name(&DAYS.map(|day| &day[..3]), pattern)? + 1),
        };
        self.parsed.set(slot, value, pattern)
    }

    fn year(&mut self, digits: u32, pattern: &Pattern, is_open: bool) -> Result<()> {
        let (year, taken) = self.digits(pattern.name.len(), is_open, pattern)?;
        self.parsed.year_digits = digits;
        self.skip_ordinal(pattern);
        let whole_year = if digits < 4 && taken < 4 { complete_year(year, self.parsed.rules) } else { year };
        self.parsed.set_converted(TimeField::Year, year, whole_year, pattern)
    }

    fn year_with_comma(&mut self, pattern: &Pattern) -> Result<()> {
        let (thousands, _) = self.digits(1, true, pattern)?;
        if !self.rest.starts_with(',') {
            return Err(invalid_value("Y,YYY requires a comma after the thousands"));
        }
        self.skip(1);
        let digits = self.rest.bytes().take(3).take_while(u8::is_ascii_digit).count();
        let (year, _) = self.digits(digits, false, pattern)?;
        self.parsed.year_digits = 4;
        self.parsed.set(TimeField::Year, thousands * 1000 + year, pattern)
    }

    fn offset(&mut self, pattern: &Pattern, is_open: bool) -> Result<()> {
        if pattern.field == Field::OffsetMinutes {
            self.parsed.sign = if self.parsed.sign == 0 { 1 } else { self.parsed.sign };
            return self.number(TimeField::OffsetMinutes, 2, is_open, pattern).map(drop);
        }
        let is_east = self.parsed.rules == Rules::Postgres && self.rest.starts_with(['+', ' ']);
        let is_west = self.rest.starts_with('-') || (!is_east && self.skipped > 0 && self.last == '-');
        self.parsed.sign = if is_west { -1 } else { 1 };
        if self.rest.starts_with(['+', '-', ' ']) {
            self.skip(1);
        }
        self.number(TimeField::OffsetHours, 2, is_open, pattern).map(drop)
    }
}

/// Returns the field that a plain numeric pattern sets.
fn slot_of(field: Field) -> TimeField {
    use Field as F;
    match field {
        F::Century => TimeField::Century,
        F::Month => TimeField::Month,
        F::Week | F::IsoWeek => TimeField::Week,
        F::WeekOfMonth => TimeField::WeekOfMonth,
        F::DayOfYear => TimeField::DayOfYear,
        F::Day => TimeField::Day,
        F::Weekday => TimeField::Weekday,
        F::Julian => TimeField::Julian,
        F::Minute => TimeField::Minute,
        F::Second => TimeField::Second,
        _ => TimeField::SecondOfDay,
    }
}

/// Whether a pattern belongs to ISO week dates or to calendar dates; None if it fits both.
fn is_iso_week_field(field: Field) -> Option<bool> {
    use Field as F;
    match field {
        F::Year(_) | F::YearWithComma | F::Month | F::MonthName | F::ShortMonthName | F::RomanMonth => Some(false),
        F::Week | F::WeekOfMonth | F::Day | F::DayOfYear | F::Weekday => Some(false),
        F::IsoYear(_) | F::IsoWeek | F::IsoWeekday | F::IsoDayOfYear => Some(true),
        _ => None,
    }
}

fn digit_count_text(digits: usize) -> String {
    if digits == 1 { "1 digit".into() } else { format!("{digits} digits") }
}

/// Completes an abbreviated year to the one nearest to 2020.
fn complete_year(year: i64, rules: Rules) -> i64 {
    match year {
        ..0 if rules == Rules::Kernel => year,
        ..70 => year + 2000,
        70..100 => year + 1900,
        100..520 => year + 2000,
        520..1000 => year + 1000,
        year => year,
    }
}
