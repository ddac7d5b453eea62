//! Positions in SQL text, and error messages that point at them.
//!
//! A message ends with the line and column from the tokenizer, followed by an excerpt of that line with a caret below
//! it. Long lines are truncated.

use model::{Code, Error};
use sqlparser::parser::ParserError;
use sqlparser::tokenizer::Location;

/// The maximum length of an excerpt, in characters.
const EXCERPT_CHARS_MAX: usize = 72;

/// A position in SQL text. Lines and columns start at 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: u64,
    pub column: u64,
}

impl Position {
    /// The position of a token; None for generated tokens.
    pub fn of(location: Location) -> Option<Position> {
        (location.line > 0).then_some(Position { line: location.line, column: location.column })
    }

    /// Just past the last character.
    pub fn end(text: &str) -> Position {
        let text = text.trim_end();
        let last = text.rsplit('\n').next().unwrap_or("");
        Position { line: text.matches('\n').count() as u64 + 1, column: last.chars().count() as u64 + 1 }
    }
}

/// Builds an error that points at a position in the SQL text.
pub fn error_at(code: Code, message: impl AsRef<str>, text: &str, at: Option<Position>) -> Error {
    let message = message.as_ref();
    let Some(at) = at else { return Error::new(code, message) };
    Error::new(code, format!("{message} at line {}, column {}{}", at.line, at.column, excerpt(text, at)))
}

/// Builds a syntax error that points at a position in the SQL text.
pub fn syntax_error(message: impl AsRef<str>, text: &str, at: Option<Position>) -> Error {
    // The parser sees each `?` as `$1`, `$2` and so on.
    let is_question_mark = at.and_then(|at| rest_of_line(text, at)?.next()) == Some('?');
    let error = match message.as_ref().split_once(", found ").filter(|_| is_question_mark) {
        Some((expected, _)) => error_at(Code::Syntax, format!("{expected}, found ?"), text, at),
        None => error_at(Code::Syntax, message.as_ref(), text, at),
    };
    match at.and_then(|at| look_alike_hint(text, at)) {
        Some(hint) => error.with_hint(hint),
        None => error,
    }
}

fn rest_of_line(text: &str, at: Position) -> Option<impl Iterator<Item = char>> {
    let line = text.lines().nth(usize::try_from(at.line).ok()?.checked_sub(1)?)?;
    Some(line.chars().skip(usize::try_from(at.column).ok()?.checked_sub(1)?))
}

/// Returns a hint if the word at a position contains a typographic quote, an unusual space or an invisible character.
/// SQL pasted from web pages and word processors often does.
fn look_alike_hint(text: &str, at: Position) -> Option<String> {
    rest_of_line(text, at)?.take_while(|c| !c.is_ascii_whitespace()).find_map(|c| match c {
        '\u{2018}'..='\u{201f}' => {
            Some(format!("{c} is not an SQL quote: write ' around strings, and \" around names"))
        }
        '\u{200b}'..='\u{200f}' | '\u{feff}' => {
            Some(format!("the statement contains the invisible character {}", c.escape_unicode()))
        }
        c if c.is_whitespace() => {
            Some(format!("replace the special space {} with an ordinary space", c.escape_unicode()))
        }
        _ => None,
    })
}

/// Converts a parser or tokenizer error. `near` is used when its message has no position.
pub fn from_parser(error: ParserError, text: &str, near: Option<Position>) -> Error {
    match error {
        ParserError::RecursionLimitExceeded => {
            error_at(Code::LimitExceeded, "the statement nests too deeply", text, near)
                .with_hint("move parts of it into common table expressions (WITH)")
        }
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => {
            let (what, at) = split_position(&message);
            syntax_error(reformat_message(what), text, at.or(near))
        }
    }
}

/// Splits the position off `... at Line: 1, Column: 8`.
fn split_position(message: &str) -> (&str, Option<Position>) {
    let place = || {
        let (what, place) = message.rsplit_once(" at Line: ")?;
        let (line, column) = place.split_once(", Column: ")?;
        let at = Position { line: line.parse().ok()?, column: column.trim().parse().ok()? };
        Some((what, (at.line > 0).then_some(at)))
    };
    place().unwrap_or((message, None))
}

/// Rewrites a parser message in our style: it begins in lower case, and EOF is spelled out.
fn reformat_message(sentence: &str) -> String {
    let sentence = sentence.replace(", found: EOF", ", found: the end of the text");
    if let Some(rest) = sentence.strip_prefix("Expected: ") {
        return format!("expected {}", rest.replacen(", found: ", ", found ", 1));
    }
    let mut chars = sentence.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

/// The line of the text and a caret under the column, on lines of their own.
fn excerpt(text: &str, at: Position) -> String {
    let line = usize::try_from(at.line).ok().and_then(|n| n.checked_sub(1)).and_then(|n| text.lines().nth(n));
    let column = usize::try_from(at.column).unwrap_or(1).max(1) - 1;
    let Some(line) = line else { return String::new() };
    let skipped = column.saturating_sub(EXCERPT_CHARS_MAX * 2 / 3);
    // A tab or another control character would move the caret.
    let shown: String =
        line.chars().skip(skipped).take(EXCERPT_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
    let (before, dots) = if skipped > 0 { ("...", 3) } else { ("", 0) };
    let after = if line.chars().count() > skipped + EXCERPT_CHARS_MAX { "..." } else { "" };
    format!("\n  {before}{shown}{after}\n  {:>width$}", "^", width = column - skipped + dots + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caret_is_under_the_column() {
        let error = syntax_error("odd", "SELECT 1\nFORM\tt", Some(Position { line: 2, column: 6 }));
        assert_eq!(error.message, "odd at line 2, column 6\n  FORM t\n       ^");
        assert_eq!(error.code, Code::Syntax);
    }

    #[test]
    fn a_question_mark_is_shown_as_it_was_written() {
        let error = syntax_error("expected AND, found $1", "a ?", Some(Position { line: 1, column: 3 }));
        assert!(error.message.starts_with("expected AND, found ? at"), "{error}");
    }

    #[test]
    fn look_alike_characters_get_a_hint() {
        let hint = |text: &str, column| syntax_error("odd", text, Some(Position { line: 1, column })).hint;
        assert!(hint("CREATE\u{a0}TABLE t", 1).unwrap().contains("\\u{a0}"));
        assert!(hint("SELECT \u{2019}a\u{2019}", 8).unwrap().contains("not an SQL quote"));
        assert!(hint("\u{feff}SELECT", 1).unwrap().contains("invisible"));
        assert_eq!(hint("SELEC '\u{a0}'", 1), None);
        assert_eq!(hint("SELECT gr\u{f6}\u{df}e x", 8), None);
    }

    #[test]
    fn long_lines_are_truncated_around_the_position() {
        let text = format!("{}X{}", "a".repeat(500), "b".repeat(500));
        let message = syntax_error("odd", &text, Some(Position { line: 1, column: 501 })).message;
        let lines: Vec<&str> = message.lines().collect();
        assert!(lines[1].len() < 90);
        assert_eq!(lines[1].find('X'), lines[2].find('^'));
    }

    #[test]
    fn positions_outside_the_text_show_no_excerpt() {
        for at in [Position { line: 9, column: 1 }, Position { line: u64::MAX, column: u64::MAX }] {
            assert!(!syntax_error("odd", "SELECT", Some(at)).message.contains('^'));
        }
        assert_eq!(syntax_error("odd", "x", None).message, "odd");
    }

    #[test]
    fn parser_messages_are_reformatted() {
        let error = |m: &str| from_parser(ParserError::ParserError(m.into()), "SELECT 1", None);
        let message = error("Expected: end of statement, found: x at Line: 1, Column: 8").message;
        assert!(message.starts_with("expected end of statement, found x at line 1, column 8\n"), "{message}");
        assert_eq!(error("Odd thing").message, "odd thing");
        assert_eq!(from_parser(ParserError::RecursionLimitExceeded, "", None).code, Code::LimitExceeded);
    }
}
