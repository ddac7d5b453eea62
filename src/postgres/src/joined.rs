//! Statements of a script that run as one text, and whose errors must still name lines of the script.

use crate::excerpt::{LineColumn, move_location};
use model::Error;

/// Begins with a line feed, because a statement may end with a line comment.
const SEPARATOR: &str = "\n;\n";

#[derive(Debug, Default, PartialEq, Eq)]
pub struct JoinedStatements {
    text: String,
    /// The number of lines that precede the next statement.
    lines: u64,
    /// The first line of each statement in `text`, and its start in the script.
    starts: Vec<(u64, LineColumn)>,
}

impl JoinedStatements {
    pub fn push(&mut self, statement: &str, start: LineColumn) {
        self.text.extend([if self.starts.is_empty() { "" } else { SEPARATOR }, statement]);
        self.starts.push((self.lines + 1, start));
        self.lines += (statement.matches('\n').count() + SEPARATOR.matches('\n').count()) as u64;
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Makes an error of the joined text name its line and column in the script.
    pub fn locate(&self, error: Error) -> Error {
        let start = error.location().and_then(|(line, _)| self.starts.iter().rfind(|(first, _)| *first <= line));
        match start {
            Some(&(first_line, start)) => move_location(error.without_position(), first_line, start),
            None => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::excerpt::syntax_error;

    #[test]
    fn an_error_names_its_place_in_the_script_whatever_it_quotes() {
        let mut joined = JoinedStatements::default();
        joined.push("DROP\na --", (3, 5));
        joined.push("DROP b", (20, 2));
        let what = "found 'x at line 7, column 7'";
        for (at, (line, column)) in [((1, 2), (3, 6)), ((2, 1), (4, 1)), ((4, 6), (20, 7))] {
            let error = joined.locate(syntax_error(what, joined.text(), at));
            assert!(error.message.starts_with(&format!("{what} at line {line}, column {column}\n")), "{error}");
        }
        assert_eq!(joined.locate(Error::internal(what)).message, what);
    }
}
