//! Parses templates of dates and times: `DD.MM.YYYY HH24:MI`.
//!
//! A pattern is written in upper or lower case, and names are output in the same case. Text in double quotes is
//! literal, and so is anything that is not a pattern.

/// The field that a pattern denotes. A number in a variant is a count of digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// BC or AD, and whether with periods.
    Era(bool),
    /// AM or PM, and whether with periods.
    Meridiem(bool),
    Century,
    Year(u32),
    YearWithComma,
    IsoYear(u32),
    Quarter,
    Month,
    MonthName,
    ShortMonthName,
    RomanMonth,
    Week,
    IsoWeek,
    WeekOfMonth,
    DayName,
    ShortDayName,
    DayOfYear,
    IsoDayOfYear,
    Day,
    /// The day of the week, where Sunday is 1.
    Weekday,
    /// The day of the week, where Monday is 1.
    IsoWeekday,
    Julian,
    Hour24,
    Hour12,
    Minute,
    Second,
    SecondOfDay,
    Fraction(u32),
    Zone,
    Offset,
    OffsetHours,
    OffsetMinutes,
    /// FX: the rest of the input must match the template exactly.
    FixedFormat,
}

/// The letter case of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetterCase {
    Upper,
    Capitalised,
    Lower,
}

impl LetterCase {
    pub fn apply(self, name: &str) -> String {
        match self {
            LetterCase::Upper => name.to_uppercase(),
            LetterCase::Capitalised => name.to_owned(),
            LetterCase::Lower => name.to_lowercase(),
        }
    }
}

/// A pattern with its modifiers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pattern {
    pub field: Field,
    /// The pattern's name in messages.
    pub name: &'static str,
    pub case: LetterCase,
    /// FM: no padding with zeros or spaces.
    pub is_fill_mode: bool,
    /// TM: names are not padded with spaces.
    pub is_translated: bool,
    /// The suffix TH or th.
    pub ordinal: Option<LetterCase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeTemplatePart {
    Pattern(Pattern),
    /// A literal character, and whether it was quoted.
    Text(char, bool),
}

/// All patterns. Among those with a common prefix, the longest comes first.
const PATTERNS: [(&str, Field); 54] = [
    ("A.D.", Field::Era(true)),
    ("A.M.", Field::Meridiem(true)),
    ("AD", Field::Era(false)),
    ("AM", Field::Meridiem(false)),
    ("B.C.", Field::Era(true)),
    ("BC", Field::Era(false)),
    ("CC", Field::Century),
    ("DAY", Field::DayName),
    ("DDD", Field::DayOfYear),
    ("DD", Field::Day),
    ("DY", Field::ShortDayName),
    ("D", Field::Weekday),
    ("FF1", Field::Fraction(1)),
    ("FF2", Field::Fraction(2)),
    ("FF3", Field::Fraction(3)),
    ("FF4", Field::Fraction(4)),
    ("FF5", Field::Fraction(5)),
    ("FF6", Field::Fraction(6)),
    ("FX", Field::FixedFormat),
    ("HH24", Field::Hour24),
    ("HH12", Field::Hour12),
    ("HH", Field::Hour12),
    ("IDDD", Field::IsoDayOfYear),
    ("ID", Field::IsoWeekday),
    ("IW", Field::IsoWeek),
    ("IYYY", Field::IsoYear(4)),
    ("IYY", Field::IsoYear(3)),
    ("IY", Field::IsoYear(2)),
    ("I", Field::IsoYear(1)),
    ("J", Field::Julian),
    ("MI", Field::Minute),
    ("MM", Field::Month),
    ("MONTH", Field::MonthName),
    ("MON", Field::ShortMonthName),
    ("MS", Field::Fraction(3)),
    ("OF", Field::Offset),
    ("P.M.", Field::Meridiem(true)),
    ("PM", Field::Meridiem(false)),
    ("Q", Field::Quarter),
    ("RM", Field::RomanMonth),
    ("SSSSS", Field::SecondOfDay),
    ("SSSS", Field::SecondOfDay),
    ("SS", Field::Second),
    ("TZH", Field::OffsetHours),
    ("TZM", Field::OffsetMinutes),
    ("TZ", Field::Zone),
    ("US", Field::Fraction(6)),
    ("WW", Field::Week),
    ("W", Field::WeekOfMonth),
    ("Y,YYY", Field::YearWithComma),
    ("YYYY", Field::Year(4)),
    ("YYY", Field::Year(3)),
    ("YY", Field::Year(2)),
    ("Y", Field::Year(1)),
];

/// Parses a template.
pub fn parse(template: &str) -> Vec<TimeTemplatePart> {
    let (mut parts, mut rest) = (Vec::new(), template);
    while !rest.is_empty() {
        model::budget::checkpoint();
        let [plain, translated] = ["FM", "TM"].map(|word| without_word(rest, word));
        let tail = plain.or(translated).unwrap_or(rest);
        let Some((name, field, case)) = pattern_at(tail) else {
            rest = take_text(tail, &mut parts);
            continue;
        };
        rest = &tail[name.len()..];
        let ordinal =
            [("TH", LetterCase::Upper), ("th", LetterCase::Lower)].into_iter().find(|(word, _)| rest.starts_with(word));
        rest = &rest[ordinal.map_or(0, |(word, _)| word.len())..];
        parts.push(TimeTemplatePart::Pattern(Pattern {
            field,
            name,
            case,
            is_fill_mode: plain.is_some(),
            is_translated: translated.is_some(),
            ordinal: ordinal.map(|(_, case)| case),
        }));
    }
    parts
}

/// Strips a prefix in upper or lower case.
fn without_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    text.strip_prefix(word).or_else(|| text.strip_prefix(word.to_lowercase().as_str()))
}

fn pattern_at(text: &str) -> Option<(&'static str, Field, LetterCase)> {
    PATTERNS.iter().find_map(|(name, field)| {
        let written = text.get(..name.len()).filter(|written| written.eq_ignore_ascii_case(name))?;
        let is_name = matches!(field, Field::DayName | Field::ShortDayName | Field::MonthName | Field::ShortMonthName);
        let case = if written == *name {
            LetterCase::Upper
        } else if written.bytes().all(|byte| !byte.is_ascii_uppercase()) {
            LetterCase::Lower
        } else if is_name && written[1..].bytes().all(|byte| byte.is_ascii_lowercase()) {
            LetterCase::Capitalised
        } else {
            return None;
        };
        Some((*name, *field, case))
    })
}

/// Consumes a quoted text or one character. Inside quotes a backslash escapes any character; outside, only a quote.
fn take_text<'a>(text: &'a str, parts: &mut Vec<TimeTemplatePart>) -> &'a str {
    let mut chars = text.chars();
    match chars.next() {
        Some('"') => {
            while let Some(c) = chars.next() {
                model::budget::checkpoint();
                match c {
                    '"' => break,
                    '\\' => parts.push(TimeTemplatePart::Text(chars.next().unwrap_or(c), true)),
                    c => parts.push(TimeTemplatePart::Text(c, true)),
                }
            }
        }
        Some('\\') if chars.as_str().starts_with('"') => {
            parts.extend(chars.next().map(|c| TimeTemplatePart::Text(c, false)))
        }
        c => parts.extend(c.map(|c| TimeTemplatePart::Text(c, false))),
    }
    chars.as_str()
}

/// Returns the ordinal suffix of a number.
pub fn ordinal_suffix(digits: &str, case: LetterCase) -> &'static str {
    let mut last = digits.bytes().rev();
    let (ones, tens) = (last.next(), last.next());
    let endings = match ones {
        _ if tens == Some(b'1') => ["TH", "th"],
        Some(b'1') => ["ST", "st"],
        Some(b'2') => ["ND", "nd"],
        Some(b'3') => ["RD", "rd"],
        _ => ["TH", "th"],
    };
    endings[usize::from(case == LetterCase::Lower)]
}

pub const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// The names of the days, starting with Sunday.
pub const DAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

pub const ROMAN_MONTHS: [&str; 12] = ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];
