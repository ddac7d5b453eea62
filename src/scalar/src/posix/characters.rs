//! Sets and classes of characters, as a PostgreSQL database with the locale `C.UTF-8` has them.

pub use model::letter_case::{lower_letter as lower, upper_letter as upper};
use std::ops::RangeInclusive;
use std::sync::LazyLock;

pub type Class = fn(char) -> bool;

type Category = LazyLock<Option<regex::Regex>>;
static DIGITS: Category = LazyLock::new(|| regex::Regex::new(r"\p{Nd}").ok());
static UNPRINTABLE: Category = LazyLock::new(|| regex::Regex::new(r"[\p{Cn}\p{Zl}\p{Zp}]").ok());

fn is_in(category: &Category, c: char) -> bool {
    !c.is_ascii() && category.as_ref().is_some_and(|category| category.is_match(c.encode_utf8(&mut [0; 4])))
}

/// POSIX allows only 0 to 9 as digits, so those of other scripts count as letters.
fn is_letter(c: char) -> bool {
    c.is_alphabetic() || c.is_numeric() && is_in(&DIGITS, c)
}

pub fn is_letter_or_digit(c: char) -> bool {
    c.is_ascii_digit() || is_letter(c)
}

pub fn is_word(c: char) -> bool {
    c == '_' || is_letter_or_digit(c)
}

pub fn is_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

fn is_printable(c: char) -> bool {
    !c.is_control() && !is_in(&UNPRINTABLE, c)
}

/// Returns the class of `[:name:]`.
pub fn class_named(name: &str, ignores_case: bool) -> Option<Class> {
    Some(match name {
        "alnum" => is_letter_or_digit,
        "alpha" => is_letter,
        "ascii" => |c| c.is_ascii(),
        "blank" => |c| c == ' ' || c == '\t',
        "cntrl" => char::is_control,
        "digit" => |c| c.is_ascii_digit(),
        "graph" => |c| is_printable(c) && !is_space(c),
        "lower" | "upper" if ignores_case => is_letter,
        "lower" => |c| c.is_lowercase() || upper(c) != c,
        "print" => is_printable,
        "punct" => |c| is_printable(c) && !is_space(c) && !is_letter_or_digit(c),
        "space" => is_space,
        "upper" => |c| c.is_uppercase() || lower(c) != c,
        "word" => is_word,
        "xdigit" => |c| c.is_ascii_hexdigit(),
        _ => return None,
    })
}

/// Returns the class of an escape such as `\d`.
pub fn class_of_escape(letter: char) -> Option<Class> {
    Some(match letter {
        'd' => |c| c.is_ascii_digit(),
        'D' => |c| !c.is_ascii_digit(),
        's' => is_space,
        'S' => |c| !is_space(c),
        'w' => is_word,
        'W' => |c| !is_word(c),
        _ => return None,
    })
}

#[derive(Default)]
pub struct CharacterSet {
    /// Numbers, because an escape may name a code that no character has.
    pub ranges: Vec<RangeInclusive<u32>>,
    pub classes: Vec<Class>,
    pub is_negated: bool,
    pub ignores_case: bool,
}

impl CharacterSet {
    pub fn add(&mut self, code: u32) {
        self.ranges.push(code..=code);
        if let Some(c) = char::from_u32(code).filter(|c| self.ignores_case && !c.is_ascii()) {
            self.ranges.extend([lower(c), upper(c)].map(|other| u32::from(other)..=u32::from(other)));
        }
    }

    /// The steps that `contains` takes beyond those for a small set.
    pub fn cost(&self) -> usize {
        (self.ranges.len() + self.classes.len()) / 8
    }

    pub fn contains(&self, c: char) -> bool {
        let is_listed = |c: char| self.ranges.iter().any(|range| range.contains(&u32::from(c)));
        // The Kelvin sign has the lower case `k`, but is not a case of that letter.
        let is_case_of = |other: char| is_listed(other) && (lower(other) == c || upper(other) == c);
        let is_found = is_listed(c)
            || self.classes.iter().any(|class| class(c))
            || self.ignores_case && (is_case_of(lower(c)) || is_case_of(upper(c)));
        is_found != self.is_negated
    }
}
