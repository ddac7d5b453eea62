//! The options of a pattern, which come from a function's flags and from a prefix such as `(?i)`.

use super::invalid;
use model::Result;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Syntax {
    #[default]
    Advanced,
    Extended,
    Basic,
    Literal,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Options {
    pub(super) syntax: Syntax,
    pub(super) ignores_case: bool,
    /// Whether white space and comments are skipped.
    pub(super) is_expanded: bool,
    /// Whether `.` and `[^a]` exclude a newline.
    pub(super) stops_at_newline: bool,
    /// Whether `^` and `$` match at a newline.
    pub(super) anchors_at_newline: bool,
}

impl Options {
    /// Reads the flags of a function; None if one is unknown.
    pub fn from_flags(mut flags: impl Iterator<Item = char>) -> Option<Self> {
        // PostgreSQL's functions read `e` as `b`, although its manual says otherwise.
        flags.try_fold(Self::default(), |options, flag| options.with(if flag == 'e' { 'b' } else { flag }))
    }

    fn with(mut self, letter: char) -> Option<Self> {
        match letter {
            'b' => self.syntax = Syntax::Basic,
            'e' => self.syntax = Syntax::Extended,
            'q' => self.syntax = Syntax::Literal,
            'c' | 'i' => self.ignores_case = letter == 'i',
            't' | 'x' => self.is_expanded = letter == 'x',
            'm' | 'n' | 'p' | 's' | 'w' => {
                self.stops_at_newline = matches!(letter, 'm' | 'n' | 'p');
                self.anchors_at_newline = matches!(letter, 'm' | 'n' | 'w');
            }
            _ => return None,
        }
        Some(self)
    }

    /// Applies `***=`, `***:` and embedded options, and returns the rest of the pattern.
    pub(super) fn read_prefix<'p>(&mut self, mut pattern: &'p str) -> Result<&'p str> {
        if self.syntax == Syntax::Literal {
            return Ok(pattern);
        }
        if let Some(rest) = pattern.strip_prefix("***=") {
            (self.syntax, pattern) = (Syntax::Literal, rest);
        } else if let Some(rest) = pattern.strip_prefix("***:") {
            (self.syntax, pattern) = (Syntax::Advanced, rest);
        }
        match pattern.strip_prefix("(?") {
            Some(rest) if self.syntax == Syntax::Advanced && rest.starts_with(char::is_alphabetic) => {
                let unknown = || invalid("an embedded option is not known");
                let (letters, rest) = rest.split_once(')').ok_or_else(unknown)?;
                *self = letters.chars().try_fold(*self, Self::with).ok_or_else(unknown)?;
                Ok(rest)
            }
            _ => Ok(pattern),
        }
    }
}
