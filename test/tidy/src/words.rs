//! Rejects words that a standard term has replaced, so that each concept has one name in code and documentation.

use crate::{Finding, Source};

/// Each rejected word, with the term to use. Words that remain in the names of RPCs, failpoints or fibers, or in
/// messages, are not listed.
const REPLACED: &[(&str, &str)] = &[
    ("anew", "again, or a verb such as recreate"),
    ("asker", "caller"),
    ("bulletin", "placement report"),
    ("crew", "members"),
    ("errand", "delivery"),
    ("heir", "successor"),
    ("patiently", "with retries"),
    ("upkeep", "placement operation"),
    ("whoever", "a noun, such as the caller"),
];

/// Each rejected identifier or path, with its replacement. Their single words have other uses, so they cannot be in
/// `REPLACED`.
const RENAMED: &[(&str, &str)] = &[
    ("coordinator::Statement", "coordinator::StatementScope"),
    ("holder_over_limit", "snapshot_over_limit"),
    ("logical_clock::is_shared", "cluster_has_transactions"),
    ("of_array", "encode_array"),
    ("read_exports", "read_backup_scans"),
    ("standalone::expression", "lower_expression"),
];

/// Whether the rule applies to the file. The changelog and the compatibility data record earlier releases, and the
/// values of the Join Order Benchmark are those that its queries name.
fn is_checked(source: &Source) -> bool {
    matches!(source.extension(), "rs" | "lua" | "py" | "md")
        && source.path != "CHANGELOG.md"
        && source.path != "test/tidy/src/words.rs"
        && source.path != "test/cluster/bench/join_order/values.py"
        && !source.path.starts_with("test/compat/")
}

pub fn check(source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !is_checked(source) {
        return findings;
    }
    for (at, line) in source.text.lines().enumerate() {
        // Stored and transmitted names cannot change.
        if line.contains("serde(rename") {
            continue;
        }
        let words = words_of(line);
        for &(old, new) in REPLACED {
            if words.iter().any(|word| matches!(word.strip_prefix(old), Some("" | "s"))) {
                findings.push(Finding::new(source, at + 1, format!("{old}: use {new}")));
            }
        }
        for &(old, new) in RENAMED.iter().filter(|(old, _)| has_identifier(line, old)) {
            findings.push(Finding::new(source, at + 1, format!("{old}: use {new}")));
        }
    }
    findings
}

/// Whether the line has this identifier or path, other than as a part of a longer identifier.
fn has_identifier(line: &str, name: &str) -> bool {
    let is_in_identifier = |c: char| c.is_ascii_alphanumeric() || c == '_';
    line.match_indices(name).any(|(at, _)| {
        !line[..at].ends_with(is_in_identifier) && !line[at + name.len()..].starts_with(is_in_identifier)
    })
}

/// Returns the words of a line in lower case, without the file names of decision records. Identifiers are split at
/// underscores, digits and changes of case.
fn words_of(line: &str) -> Vec<String> {
    let tokens = line.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let mut spaced = String::new();
    for token in tokens.filter(|token| !is_decision_name(token)) {
        let bytes = token.as_bytes();
        for (at, byte) in bytes.iter().enumerate() {
            let follows_lower = at > 0 && bytes[at - 1].is_ascii_lowercase();
            let precedes_lower = bytes.get(at + 1).is_some_and(u8::is_ascii_lowercase);
            if byte.is_ascii_uppercase() && (follows_lower || precedes_lower) {
                spaced.push(' ');
            }
            spaced.push(if byte.is_ascii_alphabetic() { char::from(*byte) } else { ' ' });
        }
        spaced.push(' ');
    }
    spaced.split_whitespace().map(str::to_ascii_lowercase).collect()
}

/// Whether the token has the form `0012-some-title`. Decision records keep their file names, so that links stay valid.
fn is_decision_name(token: &str) -> bool {
    token.split_once('-').is_some_and(|(number, _)| number.len() == 4 && number.bytes().all(|b| b.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<String> {
        check(&Source { path: path.into(), text: text.into() }).into_iter().map(|f| f.what).collect()
    }

    #[test]
    fn finds_words_and_parts_of_identifiers() {
        for text in ["The Heir.", "two heirs", "old_heir", "OldHeirName", "HEIR_MAX", "RPCHeir", "heir2", "co-heir"] {
            for path in ["a.rs", "a.lua", "a.py", "a.md"] {
                assert_eq!(findings(path, text), ["heir: use successor"], "{text} in {path}");
            }
        }
        assert_eq!(findings("a.md", "their screw, THEIRS"), Vec::<String>::new());
    }

    #[test]
    fn finds_whole_renamed_identifiers() {
        assert_eq!(findings("a.rs", "format.of_array(key)"), ["of_array: use encode_array"]);
        assert_eq!(findings("a.md", "`router::coordinator::Statement`").len(), 1);
        for text in ["type_of_array(ty)", "of_arrays", "coordinator::StatementScope", "a Statement"] {
            assert_eq!(findings("a.rs", text), Vec::<String>::new(), "{text}");
        }
    }

    #[test]
    fn skips_exempt_files_and_names() {
        for path in ["CHANGELOG.md", "test/compat/a.py", "test/tidy/src/words.rs", "a.slt"] {
            assert_eq!(findings(path, "heir"), Vec::<String>::new(), "{path}");
        }
        assert_eq!(findings("a.rs", "#[serde(rename = \"heir\")]"), Vec::<String>::new());
        assert_eq!(findings("a.md", "[0012](../decisions/0012-the-heir.md)"), Vec::<String>::new());
        assert_eq!(findings("a.md", "[the heir](0012-the-heir.md)").len(), 1);
    }
}
