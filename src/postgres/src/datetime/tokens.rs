//! Splits the text of a date or a time into tokens, and knows its words.

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Token {
    /// Digits with at most one point.
    Number,
    /// Digits with colons.
    Clock,
    /// Parts joined by `-`, `/` or `.`: a date, the name of a zone, or a time with an offset, as in `040506-08`.
    Compound,
    /// A sign and what follows it.
    Offset,
    Word,
    Invalid,
}

/// A word other than the name of a zone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Keyword {
    Month(i64),
    /// It is not compared with the date.
    Weekday,
    Meridiem {
        is_pm: bool,
    },
    Era {
        is_bc: bool,
    },
    DaysFromToday(i64),
    Now,
    Epoch,
    Midnight,
    Infinity,
    DaylightSaving,
    /// The next token is a Julian day.
    Julian,
    /// The next token is a time.
    Time,
    Filler,
}

const MONTHS: &str = "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday tues wednesday weds thursday thur thurs friday saturday sunday";

impl Keyword {
    pub fn named(word: &str) -> Option<Self> {
        let mut buffer = [0; "wednesday".len()];
        let lower = buffer.get_mut(..word.len())?;
        lower.copy_from_slice(word.as_bytes());
        lower.make_ascii_lowercase();
        let word = std::str::from_utf8(lower).ok()?;
        let position = |names: &str| names.split(' ').position(|name| word == name || word == &name[..3]);
        Some(match word {
            "t" => Self::Time,
            "am" | "pm" => Self::Meridiem { is_pm: word == "pm" },
            "ad" | "bc" => Self::Era { is_bc: word == "bc" },
            "yesterday" => Self::DaysFromToday(-1),
            "today" => Self::DaysFromToday(0),
            "tomorrow" => Self::DaysFromToday(1),
            "now" => Self::Now,
            "epoch" => Self::Epoch,
            "allballs" => Self::Midnight,
            "infinity" => Self::Infinity,
            "dst" => Self::DaylightSaving,
            "j" | "jd" | "julian" => Self::Julian,
            "at" | "on" => Self::Filler,
            "sept" => Self::Month(9),
            _ if position(WEEKDAYS).is_some() => Self::Weekday,
            _ => Self::Month(position(MONTHS)? as i64 + 1),
        })
    }
}

/// Skips digits and the given characters.
fn after_digits<'t>(text: &'t str, others: &str) -> &'t str {
    text.trim_start_matches(|c: char| c.is_ascii_digit() || others.chars().any(|other| other == c))
}

fn after_alphanumerics<'t>(text: &'t str, others: &str) -> &'t str {
    text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || others.contains(c))
}

/// Removes the first token from a text.
pub fn next_token<'t>(rest: &mut &'t str) -> Option<(Token, &'t str)> {
    let text = rest.trim_start_matches(|c: char| c.is_whitespace() || c.is_ascii_punctuation() && !"+-.".contains(c));
    let (token, after) = match text.bytes().next()? {
        b'0'..=b'9' => numeric_token(after_digits(text, "")),
        b'.' => (Token::Number, after_digits(&text[1..], "")),
        b'+' | b'-' if Keyword::named(text[1..].trim()) == Some(Keyword::Infinity) => {
            return Some((Token::Word, std::mem::take(rest).trim_matches(|c: char| !c.is_ascii_alphabetic())));
        }
        b'+' | b'-' => (Token::Offset, after_digits(text[1..].trim_start(), ":.-")),
        first if first.is_ascii_alphabetic() => {
            let after = text.trim_start_matches(|c: char| c.is_ascii_alphabetic());
            let continues = match after.bytes().next() {
                Some(b'+' | b'0'..=b'9') => Keyword::named(&text[..text.len() - after.len()]).is_none(),
                next => matches!(next, Some(b'-' | b'/' | b'.')),
            };
            if continues { (Token::Compound, after_alphanumerics(after, "+-/_.:")) } else { (Token::Word, after) }
        }
        _ => (Token::Invalid, ""),
    };
    *rest = after;
    Some((token, &text[..text.len() - after.len()]))
}

/// Classifies a token by what follows its first digits, and returns the text after it.
fn numeric_token(text: &str) -> (Token, &str) {
    match text.as_bytes() {
        [b':', ..] => (Token::Clock, after_digits(text, ":.")),
        [b'-' | b'/' | b'.', b'0'..=b'9', ..] => match (&text[..1], after_digits(&text[1..], "")) {
            (".", after) if !after.starts_with('.') => (Token::Number, after),
            (separator, after) => (Token::Compound, after_digits(after, separator)),
        },
        [b'-' | b'/' | b'.', ..] => (Token::Compound, after_alphanumerics(text, &text[..1])),
        _ => (Token::Number, text),
    }
}
