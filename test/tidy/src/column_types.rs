//! Rules that make a new column type show up wherever it needs a decision and the compiler is silent: in lists of
//! names, in Lua and JavaScript, and in matches over pairs, which clippy's `wildcard_enum_match_arm` does not see.

use crate::{Finding, Source};
use model::ColumnType;

const TYPES: &str = "src/model/src/types.rs";
const SUGGESTIONS: &str = "src/sql-syntax/src/types.rs";
const CRUD_FIELDS: &str = "lua/picodata/compat/crud_space.lua";
const CONSOLE_NUMBERS: &str = "src/web/console/files.js";

/// The variants that cannot be written as a bare name.
const UNNAMED: [&str; 3] = ["char", "enum", "array"];
/// The attribute of a function in which each type needs its own decision.
const EXHAUSTIVE: &str = "#[deny(clippy::wildcard_enum_match_arm)]";

pub fn check(sources: &[Source]) -> Vec<Finding> {
    let mut findings = missing_names(sources);
    findings.extend(sources.iter().filter(|source| source.extension() == "rs").flat_map(catch_all_arms));
    findings
}

/// Returns the text between `start` and the next `end`; it is empty if the file or `start` is missing.
fn section<'a>(sources: &'a [Source], path: &str, start: &str, end: &str) -> &'a str {
    let text = sources.iter().find(|source| source.path == path).map_or("", |source| source.text.as_str());
    text.split_once(start).and_then(|(_, rest)| rest.split(end).next()).unwrap_or("")
}

/// Checks that each variant of `ColumnType` is in the lists that need it. Lua and JavaScript take any other type's
/// values for strings.
fn missing_names(sources: &[Source]) -> Vec<Finding> {
    let variants = section(sources, TYPES, "pub enum ColumnType {", "\n}");
    let suggestions = section(sources, SUGGESTIONS, "const NAMES: &[&str] = &[", "]");
    let fields = section(sources, CRUD_FIELDS, "local TYPE_OF_SQL = {", "}");
    let numbers = section(sources, CONSOLE_NUMBERS, "const NUMERIC = [", "]");

    let mut findings = Vec::new();
    let mut report = |path: &str, what: String| findings.push(Finding { path: path.to_owned(), line: 1, what });
    if variants.is_empty() {
        report(TYPES, "has no enum ColumnType".to_owned());
    }
    for line in variants.lines().map(str::trim_start).filter(|line| line.starts_with(char::is_uppercase)) {
        let name = line.chars().take_while(char::is_ascii_alphanumeric).collect::<String>().to_lowercase();
        let Some(ty) = ColumnType::from_name(&name) else {
            if !UNNAMED.contains(&name.as_str()) {
                report(TYPES, format!("from_name does not know the type {name}"));
            }
            continue;
        };
        if !suggestions.contains(&format!("\"{name}\"")) && !suggestions.contains(&format!("\"{name} ")) {
            report(SUGGESTIONS, format!("NAMES lacks the type {name}"));
        }
        if ty.tarantool_type() != "string" && !ty.is_temporal() && !fields.contains(&format!(" {name} = ")) {
            report(CRUD_FIELDS, format!("TYPE_OF_SQL lacks the type {name}"));
        }
        let is_number = ty.is_integer() || matches!(ty.tarantool_type(), "double" | "decimal");
        if is_number != numbers.contains(&format!("'{name}'")) {
            report(CONSOLE_NUMBERS, format!("NUMERIC is wrong about the type {name}"));
        }
    }
    findings
}

/// Finds arms such as `_ =>` and `(_, value) =>` in the functions that have the attribute `EXHAUSTIVE`.
fn catch_all_arms(source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut closing: Option<String> = None;
    for (at, line) in source.text.lines().enumerate() {
        if line.trim_start() == EXHAUSTIVE {
            closing = Some(line.replace(EXHAUSTIVE, "}"));
        } else if closing.as_deref() == Some(line) {
            closing = None;
        } else if closing.as_deref().is_some_and(|closing| is_catch_all(line, closing.len() - 1)) {
            findings.push(Finding::new(source, at + 1, "a new type would silently take this arm: list the variants"));
        }
    }
    findings
}

/// Whether the line is a catch-all arm of an outermost `match` in a function that is indented by `indent` spaces.
fn is_catch_all(line: &str, indent: usize) -> bool {
    let arm = line.strip_prefix(" ".repeat(indent + 8).as_str()).filter(|arm| !arm.starts_with(' '));
    let Some((pattern, _)) = arm.and_then(|arm| arm.split_once(" =>")) else { return false };
    let is_binding =
        |part: &str| !matches!(part, "true" | "false") && part.chars().all(|c| c == '_' || c.is_ascii_lowercase());
    pattern.trim_matches(['(', ')']).split(", ").all(is_binding)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(path: &str, text: &str) -> Source {
        Source { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn finds_types_missing_from_a_list() {
        let mut sources = [
            source(TYPES, "pub enum ColumnType {\n    /// A number.\n    Real,\n    Inet,\n    Enum(EnumType),\n}\n"),
            source(SUGGESTIONS, "const NAMES: &[&str] = &[\"real\", \"inet\"];"),
            source(CRUD_FIELDS, "local TYPE_OF_SQL = { real = 'double' }"),
            source(CONSOLE_NUMBERS, "const NUMERIC = ['real'];"),
        ];
        assert!(check(&sources).is_empty(), "{:?}", check(&sources));
        sources[0].text = sources[0].text.replace("Inet", "Unheard");
        assert_eq!(check(&sources).len(), 1);
        sources[0].text = sources[0].text.replace("Unheard", "SmallInt");
        assert_eq!(check(&sources).len(), 3);
    }

    #[test]
    fn finds_catch_all_arms_only_in_marked_functions() {
        let count = |arm: &str| {
            let function = format!("fn f() {{\n    match pair {{\n        {arm} => 1,\n    }}\n}}\n");
            catch_all_arms(&source("a.rs", &format!("{function}{EXHAUSTIVE}\n{function}{function}"))).len()
        };
        assert_eq!(["_", "other", "(_, value)"].map(count), [1; 3]);
        assert_eq!(["true", "(_, Value::Null)", "ty if is_text(ty)", "some_types!()"].map(count), [0; 4]);
    }
}
