//! Adds indentation that our YAML parser requires and Tarantool's does not, so that files written for Tarantool stay
//! valid.
//!
//! Most often this is a closing bracket at the beginning of a line, or a list in brackets that is indented with tabs.
//! Spaces are added only where the parser reports that they are missing: at the beginning of a line within brackets or
//! quotes. They mean nothing there, and line numbers stay the same.

use saphyr_parser::{Parser, ScanError};
use std::collections::BTreeSet;

/// The number of spaces added to an under-indented line: more than the indentation of any enclosing block.
const INDENT: usize = 128;
/// The text is parsed again after each change. This limits the bytes of all passes together.
const PARSED_BYTES_MAX: usize = 4 << 20;

/// Returns the text with the missing spaces added. Other errors are left for the caller's own parse.
pub(crate) fn insert_missing_spaces(text: &str) -> String {
    let mut lines: Vec<String> = text.replace("\r\n", "\n").split(['\n', '\r']).map(str::to_owned).collect();
    let (mut indented, mut parsed_bytes) = (BTreeSet::new(), 0);
    loop {
        let text = lines.join("\n");
        parsed_bytes += text.len();
        let error = Parser::new_from_str(&text).find_map(Result::err);
        if parsed_bytes > PARSED_BYTES_MAX || error.and_then(|at| add_spaces(&mut lines, &mut indented, &at)).is_none()
        {
            return text;
        }
    }
}

/// Indents the line that caused `error`; None if the error has another cause. `indented` has the lines already
/// indented.
fn add_spaces(lines: &mut [String], indented: &mut BTreeSet<usize>, error: &ScanError) -> Option<()> {
    let reported = error.marker().line().checked_sub(1)?;
    let at = match error.info() {
        "invalid indentation" | "invalid indentation in flow construct" => reported,
        // The parser reports where the string begins.
        "invalid indentation in quoted scalar" => (reported + 1..lines.len()).find(|at| !indented.contains(at))?,
        _ if is_tab_indentation_error(error) => {
            let has_tab = |at: &usize| lines[*at].trim_start_matches(' ').starts_with('\t');
            let at = (reported..lines.len()).find(|at| !indented.contains(at) && has_tab(at))?;
            // Outside of brackets and quotes the width of a tab would decide the nesting.
            ends_within_value(&lines[..at]).then_some(at)?
        }
        _ => return None,
    };
    let line = lines.get_mut(at)?;
    indented.insert(at).then(|| line.insert_str(0, &" ".repeat(INDENT)))
}

/// Whether the parser has refused a tab as indentation.
pub(crate) fn is_tab_indentation_error(error: &ScanError) -> bool {
    let messages =
        ["tabs disallowed", "tab cannot be used as indentation", "while scanning a plain scalar, found a tab"];
    messages.iter().any(|message| error.info().starts_with(message))
}

/// Whether a bracket or a quote is open after these lines, which are valid as the beginning of a text.
fn ends_within_value(lines: &[String]) -> bool {
    Parser::new_from_str(&lines.join("\n")).any(|event| event.is_err())
}
