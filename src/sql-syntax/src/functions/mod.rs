//! The list of functions that users may call, from which `docs/functions.md` is generated.
//!
//! A function that is not listed here cannot be called, even if DataFusion has it. Each line gives a function's names,
//! arguments, result type and description. The first name is the preferred one.

mod aggregates;
mod catalog;
mod locks;
mod reserved;
mod scalars;
mod session;
#[cfg(test)]
mod tests;

use model::error::closest_name;
use model::{Code, Error, Result};
use std::collections::HashSet;
use std::sync::LazyLock;

/// The section titles of the page, each with its functions.
const GROUPS: [(&str, &str); 15] = [
    ("Numbers", scalars::NUMERIC_FUNCTIONS),
    ("Strings", scalars::TEXT_FUNCTIONS),
    ("Bytes and UUIDs", scalars::BINARY_FUNCTIONS),
    ("Dates and times", scalars::TIME_FUNCTIONS),
    ("Arrays", scalars::ARRAY_FUNCTIONS),
    ("JSON", scalars::JSON_FUNCTIONS),
    ("Enums and network addresses", scalars::TYPE_FUNCTIONS),
    ("Records and maps", scalars::RECORD_FUNCTIONS),
    ("Others", scalars::OTHER_FUNCTIONS),
    ("Locks and sessions", locks::LOCK_FUNCTIONS),
    ("The catalog", catalog::CATALOG_FUNCTIONS),
    ("PostgreSQL sessions", session::SESSION_FUNCTIONS),
    ("Aggregates", aggregates::AGGREGATES),
    ("Window functions", aggregates::WINDOW_FUNCTIONS),
    ("Functions that return rows", aggregates::TABLE_FUNCTIONS),
];

static NAMES: LazyLock<HashSet<&'static str>> = LazyLock::new(|| names().collect());

/// The names of all functions, including aliases.
/// Returns the names of all listed functions.
pub fn names() -> impl Iterator<Item = &'static str> {
    GROUPS
        .iter()
        .flat_map(|(_, lines)| lines.lines())
        .flat_map(|line| names_of(line).split(", "))
        .filter(|n| !n.is_empty())
}

fn names_of(line: &'static str) -> &'static str {
    line.split_once(" |").map_or("", |(names, _)| names)
}

/// Keywords that the parser treats as functions.
const SYNTAX: [&str; 4] = ["all", "array", "cube", "rollup"];

/// Whether users may call a function. `array_...` functions have `list_...` aliases, and `json_...` have `jsonb_...`.
pub fn is_callable_by_users(name: &str) -> bool {
    let is_known = |name: &str| NAMES.contains(name);
    let also =
        |prefix: &str, own: &str| name.strip_prefix(prefix).is_some_and(|rest| is_known(&format!("{own}{rest}")));
    is_known(name) || SYNTAX.contains(&name) || also("list_", "array_") || also("jsonb_", "json_") || name == "to_jsonb"
}

/// Whether a new user-defined function cannot have this name.
pub fn is_reserved(name: &str) -> bool {
    SYNTAX.contains(&name) || reserved::RESERVED_NAMES.split_whitespace().any(|reserved| reserved == name)
}

/// Whether a function describes the objects of `pg_catalog`.
pub fn is_catalog_function(name: &str) -> bool {
    catalog::CATALOG_FUNCTIONS.lines().flat_map(|line| names_of(line).split(", ")).any(|listed| listed == name)
}

/// Whether a built-in function is an aggregate.
pub fn is_aggregate(name: &str) -> bool {
    aggregates::AGGREGATES.lines().flat_map(|line| names_of(line).split(", ")).any(|listed| listed == name)
}

/// Whether a non-aggregate function accepts OVER.
pub fn is_window_function(name: &str) -> bool {
    aggregates::WINDOW_FUNCTIONS.lines().flat_map(|line| names_of(line).split(", ")).any(|listed| listed == name)
}

/// The listed name that `list_...` stands for; None for any other name.
pub fn resolve_list_alias(name: &str) -> Option<String> {
    let own = format!("array_{}", name.strip_prefix("list_")?);
    NAMES.contains(own.as_str()).then_some(own)
}

/// Whether a DataFusion function takes a lambda expression, which the dialect does not support.
fn takes_lambda(name: &str) -> bool {
    let rest = name.strip_prefix("array_").or_else(|| name.strip_prefix("list_"));
    name == "any_match" || rest.is_some_and(|rest| ["any_match", "filter", "first", "transform"].contains(&rest))
}

/// Errors: `NoSuchFunction`; `Unsupported` for functions that take a lambda expression, and for those of
/// features that only PostgreSQL has.
pub fn check_supported(name: &str) -> Result<()> {
    if is_callable_by_users(name) {
        return Ok(());
    }
    if takes_lambda(name) {
        let message = format!("function \"{name}\" takes a lambda expression, which is not supported");
        return Err(Error::new(Code::Unsupported, message).with_hint("use unnest and array_agg"));
    }
    if let Some(error) = postgres::refusals::unsupported_function_error(name) {
        return Err(error);
    }
    let is_text_search = name.ends_with("to_tsvector")
        || name.ends_with("to_tsquery")
        || ["setweight", "ts_rank", "ts_rank_cd", "ts_headline"].contains(&name);
    let reason = if is_text_search { ": full-text search is not supported" } else { "" };
    let error = Error::new(Code::NoSuchFunction, format!("function \"{name}\" does not exist{reason}"));
    Err(match closest_name(name, NAMES.iter().copied()) {
        Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
        None => error,
    })
}
