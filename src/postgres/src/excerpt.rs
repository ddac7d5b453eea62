//! Error messages that point at a position in SQL text.
//!
//! A message ends with the line and column, followed by an excerpt of that line with a caret below it. Long lines are
//! truncated.

use model::{Code, Error};

/// The maximum length of an excerpt, in characters.
const EXCERPT_CHARS_MAX: usize = 72;

/// A line and a column. Both start at 1, and columns count characters.
pub type LineColumn = (u64, u64);

/// The position just past the last character.
pub fn end_position(text: &str) -> LineColumn {
    let last = text.rsplit('\n').next().unwrap_or("");
    (text.matches('\n').count() as u64 + 1, last.chars().count() as u64 + 1)
}

/// Builds an error that points at a position in the SQL text.
pub fn error_at(code: Code, message: &str, text: &str, at: LineColumn) -> Error {
    let error = Error::new(code, format!("{message}{}{}", location_text(at), excerpt(text, at))).with_location(at);
    with_position_of(error, text, at)
}

fn with_position_of(error: Error, text: &str, at: LineColumn) -> Error {
    let earlier_lines = text.split_inclusive('\n').take(at.0.saturating_sub(1) as usize);
    let position = earlier_lines.map(|line| line.chars().count() as u64).sum::<u64>().saturating_add(at.1);
    error.with_position(u32::try_from(position).unwrap_or(u32::MAX))
}

/// Sets the character position of an error about a name, from its line and column. These may be in the body of a view
/// or a routine, so the position is set only if `text` has a name there that the message has too.
pub fn with_position_of_name(error: Error, text: &str) -> Error {
    let Some(at) = error.location().filter(|_| error.position().is_none() && !message_has_location(&error)) else {
        return error;
    };
    let rest = rest_of_line(text, at).into_iter().flatten().filter(|it| *it != '"');
    let name: String = rest.take_while(|it| it.is_alphanumeric() || matches!(it, '_' | '.')).collect();
    let (name, message) = (name.to_lowercase(), error.message.to_lowercase());
    let is_named = name.split('.').any(|part| !part.is_empty() && message.contains(&format!("\"{part}")))
        || name.contains('.') && message.contains(&format!(" {name} "));
    if is_named { with_position_of(error, text, at) } else { error }
}

fn location_text(at: LineColumn) -> String {
    format!(" at line {}, column {}", at.0, at.1)
}

/// Whether the message names a line and a column. One that is rewritten to hide a password may have lost them.
pub fn message_has_location(error: &Error) -> bool {
    error.location().is_some_and(|at| error.message.contains(&location_text(at)))
}

/// Returns the message without its line, column and excerpt, if it ends with those.
pub fn without_location(error: &Error) -> &str {
    let location = error.location().filter(|_| error.message.ends_with('^'));
    let parts = location.and_then(|at| error.message.rsplit_once(&(location_text(at) + "\n")));
    parts.map_or(&error.message, |(plain, _)| plain)
}

/// Translates the line and column of an error to those in a script. The failed statement begins on line `first_line` of
/// the text that was run, and at `start` in the script.
pub fn move_location(error: Error, first_line: u64, start: LineColumn) -> Error {
    let Some(old @ (line, column)) = error.location() else { return error };
    let new = match line.saturating_sub(first_line) {
        0 => (start.0, start.1.saturating_add(column.saturating_sub(1))),
        lines => (start.0.saturating_add(lines), column),
    };
    Error { message: error.message.replacen(&location_text(old), &location_text(new), 1), ..error }.with_location(new)
}

/// Builds a syntax error that points at a position in the SQL text.
pub fn syntax_error(message: &str, text: &str, at: LineColumn) -> Error {
    // The parser sees each `?` as `$1`, `$2` and so on.
    let is_question_mark = rest_of_line(text, at).and_then(|mut rest| rest.next()) == Some('?');
    let error = match message.split_once(", found ").filter(|_| is_question_mark) {
        Some((expected, _)) => error_at(Code::Syntax, &format!("{expected}, found ?"), text, at),
        None => error_at(Code::Syntax, message, text, at),
    };
    match look_alike_hint(text, at) {
        Some(hint) => error.with_hint(hint),
        None => error,
    }
}

fn rest_of_line(text: &str, at: LineColumn) -> Option<impl Iterator<Item = char>> {
    let line = text.lines().nth(usize::try_from(at.0).ok()?.checked_sub(1)?)?;
    Some(line.chars().skip(usize::try_from(at.1).ok()?.checked_sub(1)?))
}

/// Returns a hint if the word at a position contains a typographic quote, an unusual space or an invisible character.
/// SQL pasted from web pages and word processors often does.
fn look_alike_hint(text: &str, at: LineColumn) -> Option<String> {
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

/// The line of the text and a caret under the column, on lines of their own.
fn excerpt(text: &str, at: LineColumn) -> String {
    let line = usize::try_from(at.0).ok().and_then(|n| n.checked_sub(1)).and_then(|n| text.lines().nth(n));
    let column = usize::try_from(at.1).unwrap_or(1).max(1) - 1;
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
        let error = syntax_error("odd", "SELECT 1\nFORM\tt", (2, 6));
        assert_eq!(error.message, "odd at line 2, column 6\n  FORM t\n       ^");
        assert_eq!(error.code, Code::Syntax);
    }

    #[test]
    fn a_question_mark_is_shown_as_it_was_written() {
        let error = syntax_error("expected AND, found $1", "a ?", (1, 3));
        assert!(error.message.starts_with("expected AND, found ? at"), "{error}");
    }

    #[test]
    fn look_alike_characters_get_a_hint() {
        let hint = |text: &str, column| syntax_error("odd", text, (1, column)).hint;
        assert!(hint("CREATE\u{a0}TABLE t", 1).unwrap().contains("\\u{a0}"));
        assert!(hint("SELECT \u{2019}a\u{2019}", 8).unwrap().contains("not an SQL quote"));
        assert!(hint("\u{feff}SELECT", 1).unwrap().contains("invisible"));
        assert_eq!(hint("SELEC '\u{a0}'", 1), None);
        assert_eq!(hint("SELECT gr\u{f6}\u{df}e x", 8), None);
    }

    #[test]
    fn long_lines_are_truncated_around_the_position() {
        let text = format!("{}X{}", "a".repeat(500), "b".repeat(500));
        let message = syntax_error("odd", &text, (1, 501)).message;
        let lines: Vec<&str> = message.lines().collect();
        assert!(lines[1].len() < 90);
        assert_eq!(lines[1].find('X'), lines[2].find('^'));
    }

    #[test]
    fn a_name_is_located_only_in_a_text_that_has_it() {
        let error = Error::new(Code::NoSuchColumn, "column \"nope\" does not exist").with_location((2, 3));
        let position_in = |text| with_position_of_name(error.clone(), text).position();
        assert_eq!(position_in("SELECT 'é',\n  Nope"), Some(15));
        assert_eq!(position_in("SELECT\n  \"nope\""), Some(10));
        assert_eq!(["CALL\n  p()", "SELECT\n  * FROM v", "TABLE v"].map(position_in), [None; 3]);
    }

    #[test]
    fn positions_outside_the_text_show_no_excerpt() {
        for at in [(9, 1), (u64::MAX, u64::MAX)] {
            assert!(!syntax_error("odd", "SELECT", at).message.contains('^'));
        }
    }
}
