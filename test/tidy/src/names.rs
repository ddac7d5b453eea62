//! Checks that the paths and identifiers which the architecture chapters and the decision records put in backticks
//! exist in the code, so that a rename reaches the pages. Comments do not count as code, because they go stale too.
//!
//! The check compares words and does not resolve names: it misses an old name that something else still has.

use crate::markdown::{code_spans, prose_lines};
use crate::{Finding, Source};
use std::collections::HashSet;

/// Names that belong to other software or to the build's output, and files that must not exist.
const FOREIGN: &[&str] = &[
    "FairSpillPool",
    "Partitioning::Hash",
    "SO_REUSEPORT",
    "chrono::TimeZone",
    "innerHTML",
    "no_std",
    "picodata.lua",
    "picodata/core.so",
    "picodata/init.lua",
    "sched_setattr",
    "tree_iterator_next",
    "unique_rowid",
    "writev",
];

/// The words of one file, outside its comment lines.
struct FileWords<'a> {
    all: HashSet<&'a str>,
    /// The words that can precede `::` for an item of this file: those of its path, and the types and modules that it
    /// declares or implements.
    owners: HashSet<&'a str>,
}

impl<'a> FileWords<'a> {
    fn read(source: &'a Source) -> Self {
        let mut owners: HashSet<&str> = words(&source.path).collect();
        owners.extend(source.path.split('/').nth(1));
        let mut all = owners.clone();
        for line in source.text.lines().map(str::trim_start).filter(|l| !l.starts_with("//") && !l.starts_with("--")) {
            let mut is_declaration = false;
            for word in words(line) {
                all.insert(word);
                if is_declaration {
                    owners.insert(word);
                }
                is_declaration |= matches!(word, "struct" | "enum" | "trait" | "impl" | "mod");
            }
        }
        Self { all, owners }
    }
}

fn is_in_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c| !is_in_word(c)).filter(|word| !word.is_empty())
}

/// Whether the text is a relative path. `picodata.sql` is a function, so `sql` is not among the extensions.
fn is_path(text: &str) -> bool {
    let has_extension = [".rs", ".lua", ".py", ".js", ".md", ".slt", ".toml"].iter().any(|end| text.ends_with(end));
    (has_extension || text.contains('/'))
        && text.starts_with(is_in_word)
        && text.chars().all(|c| is_in_word(c) || matches!(c, '/' | '.' | '-'))
}

/// Returns the names of a file and of its folders, each with any number of its leading folders. The file's extension
/// may be left out.
fn path_names(path: &str) -> impl Iterator<Item = &str> {
    let starts = [0].into_iter().chain(path.match_indices('/').map(|(at, _)| at + 1));
    starts
        .map(|at| &path[at..])
        .flat_map(|rest| rest.match_indices(['/', '.']).map(|(at, _)| &rest[..at]).chain([rest]))
}

/// The names that the checkout has.
struct KnownNames<'a> {
    paths: HashSet<&'a str>,
    files: Vec<FileWords<'a>>,
}

impl<'a> KnownNames<'a> {
    fn read(sources: &'a [Source]) -> Self {
        let is_code = |s: &&Source| matches!(s.extension(), "rs" | "lua" | "py" | "js" | "toml");
        let files = sources.iter().filter(is_code).filter(|source| !source.path.starts_with("test/tidy/"));
        let paths = sources.iter().flat_map(|source| path_names(&source.path)).collect();
        Self { paths, files: files.map(FileWords::read).collect() }
    }

    /// Whether a path, or an identifier such as `apply`, `State::apply` or `output.show`, exists. Other texts pass.
    fn accept(&self, text: &str) -> bool {
        if is_path(text) {
            return self.paths.contains(text.trim_end_matches('/'));
        }
        if !text.chars().all(|c| is_in_word(c) || matches!(c, ':' | '.')) {
            return true;
        }
        let segments: Vec<&str> = text.split("::").filter(|segment| !segment.is_empty()).collect();
        // A crate's folder has hyphens where its name has underscores.
        let owns = |file: &FileWords<'_>, name: &str| {
            file.owners.contains(name) || file.owners.contains(&*name.replace('_', "-"))
        };
        let has_item = |pair: &[&str]| self.files.iter().any(|f| f.all.contains(pair[1]) && owns(f, pair[0]));
        words(text).all(|word| self.files.iter().any(|file| file.all.contains(word)))
            && segments.windows(2).all(has_item)
    }
}

pub fn check(sources: &[Source]) -> Vec<Finding> {
    let known = KnownNames::read(sources);
    let is_page = |s: &&Source| s.path.starts_with("docs/architecture/") || s.path.starts_with("docs/decisions/");
    let mut findings = Vec::new();
    for page in sources.iter().filter(is_page) {
        for (line, text) in prose_lines(&page.text) {
            // Of a call or a generic type, only the name is checked.
            let names = code_spans(text).filter_map(|span| span.split(['(', '<', '{']).next());
            for name in names.filter(|name| !FOREIGN.contains(name) && !known.accept(name)) {
                let what = format!("the code has no {name}; a foreign name belongs in test/tidy/src/names.rs");
                findings.push(Finding::new(page, line, what));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(span: &str) -> bool {
        let source = |path: &str, text: &str| Source { path: path.into(), text: text.into() };
        let sources = [
            source("src/catalog/src/state.rs", "/// Once `update`.\nimpl State {\n    pub fn apply() {}\n}"),
            source("src/wire/src/frame.rs", "pub struct Frame;\nfn read(state: State) {}"),
            source("lua/cli/output.lua", "function output.show() end"),
            source("docs/architecture/a.md", &format!("See `{span}`.")),
        ];
        check(&sources).is_empty()
    }

    #[test]
    fn paths_may_lack_leading_folders_and_the_extension() {
        for span in ["state.rs", "src/catalog", "cli/", "cli/output", "lua/cli/output.lua", "/metrics"] {
            assert!(is_accepted(span), "{span}");
        }
        for span in ["tate.rs", "state.lua", "lua/output.lua", "cli/out"] {
            assert!(!is_accepted(span), "{span}");
        }
    }

    #[test]
    fn an_item_must_be_in_a_file_of_its_owner() {
        for span in ["apply", "State::apply(entry)", "catalog::State::apply", "output.show", "SELECT x", "writev"] {
            assert!(is_accepted(span), "{span}");
        }
        for span in ["update", "State::read", "Frame::apply", "catalog::Frame", "output.print", "Shared<T>"] {
            assert!(!is_accepted(span), "{span}");
        }
    }
}
