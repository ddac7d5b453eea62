//! EXCLUDE in the frame of a window. The syntax tree has no place for it, so it takes that of the frame's end:
//!
//! | written                              | in the tree                                                         |
//! |--------------------------------------|---------------------------------------------------------------------|
//! | `... AND 2 FOLLOWING EXCLUDE TIES`   | `... AND ('pico$exclude', 'TIES', 'FOLLOWING', 2) FOLLOWING`        |
//! | `ROWS 1 PRECEDING EXCLUDE GROUP`     | `... AND ('pico$exclude', 'GROUP', 'CURRENT ROW') FOLLOWING`        |
//!
//! A row is no valid offset, so code that does not know this form fails, and cannot ignore the clause.

use crate::walk::{self, ReadingVisitor};
use model::Result;
use sqlparser::ast::{Expr, Query, Value, ValueWithSpan};

pub const MARK: &str = "pico$exclude";

/// The rows that leave the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    CurrentRow,
    /// The current row and its peers.
    Group,
    /// Only its peers.
    Ties,
}

impl Exclusion {
    pub const ALL: [Self; 3] = [Self::CurrentRow, Self::Group, Self::Ties];

    pub fn words(self) -> &'static str {
        match self {
            Self::CurrentRow => "CURRENT ROW",
            Self::Group => "GROUP",
            Self::Ties => "TIES",
        }
    }
}

/// The end of a frame, with the EXCLUDE that follows it.
pub struct ExcludingBound<'a> {
    pub offset: Option<&'a Expr>,
    /// The words after the offset, or all words of a bound without one.
    pub words: &'a str,
    pub exclusion: Exclusion,
}

impl<'a> ExcludingBound<'a> {
    /// None for a real offset, and for any other expression.
    pub fn of(offset: &'a Expr) -> Option<Self> {
        let Expr::Tuple(items) = offset else { return None };
        let [mark, exclusion, words, offset @ ..] = &items[..] else { return None };
        let exclusion = Exclusion::ALL.into_iter().find(|it| string(exclusion) == Some(it.words()))?;
        let words = string(words).filter(|words| match offset {
            [] => ["CURRENT ROW", "UNBOUNDED PRECEDING", "UNBOUNDED FOLLOWING"].contains(words),
            [_] => ["PRECEDING", "FOLLOWING"].contains(words),
            _ => false,
        })?;
        (string(mark)? == MARK).then(|| Self { offset: offset.first(), words, exclusion })
    }
}

impl std::fmt::Display for ExcludingBound<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.offset.iter().try_for_each(|offset| write!(out, "{offset} "))?;
        write!(out, "{} EXCLUDE {}", self.words, self.exclusion.words())
    }
}

fn string(expr: &Expr) -> Option<&str> {
    let Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(text), .. }) = expr else { return None };
    Some(text)
}

pub fn has_exclusion(query: &Query) -> Result<bool> {
    struct Finder(bool);
    impl ReadingVisitor for Finder {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.0 |= ExcludingBound::of(expr).is_some();
            Ok(())
        }
    }
    let mut finder = Finder(false);
    walk::read(query, &mut finder).map(|()| finder.0)
}
