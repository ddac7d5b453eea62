//! The built-in functions that return a set of rows. Each is planned as `unnest` of an array with its rows, both in a
//! select list and in FROM.

use crate::call::builtin_call;
use crate::json_rows::JsonRows;
use sqlparser::ast::Expr;

pub const UNNEST: &str = "unnest";
/// Returns the elements of an array as rows with the fields `EXPANDED_FIELDS`.
pub const EXPAND_ARRAY: &str = "_pg_expandarray";
/// The element, and its position from 1.
pub const EXPANDED_FIELDS: [&str; 2] = ["x", "n"];

pub const SERIES_ARRAY: &str = "series_as_array";
pub const SUBSCRIPTS_ARRAY: &str = "subscripts_as_array";
pub const MATCHES_ARRAY: &str = "all_matches";
pub const EXPANDED_ARRAY: &str = "expanded_array";
pub const ANCESTORS_ARRAY: &str = "partition_ancestors_as_array";
pub const LISTENING_CHANNELS: &str = "pg_listening_channels";
/// No function has this name: `rewrite::session` replaces its calls with their value.
pub const CHANNELS_ARRAY: &str = "listening_channels_as_array";

/// Each function except `unnest` and those of `json_rows`, with the function that returns its rows as an array.
const AS_ARRAYS: [(&str, &str); 8] = [
    ("generate_series", SERIES_ARRAY),
    ("generate_subscripts", SUBSCRIPTS_ARRAY),
    ("regexp_matches", MATCHES_ARRAY),
    ("regexp_split_to_table", "regexp_split_to_array"),
    ("string_to_table", "string_to_array"),
    (EXPAND_ARRAY, EXPANDED_ARRAY),
    (LISTENING_CHANNELS, CHANNELS_ARRAY),
    ("pg_partition_ancestors", ANCESTORS_ARRAY),
];

pub fn returns_set(name: &str) -> bool {
    name == UNNEST || AS_ARRAYS.iter().any(|(known, _)| *known == name) || JsonRows::of(name).is_some()
}

/// Returns the array with the rows of a call; None for `unnest`, and for a function that returns one value.
pub fn rows_as_array(name: &str, arguments: &[Expr]) -> Option<Expr> {
    let (_, function) = AS_ARRAYS.iter().find(|(known, _)| *known == name)?;
    Some(builtin_call(function, arguments.iter().cloned()))
}

/// Returns the function whose rows `function` returns as an array.
pub fn set_function_of_array_function(function: &str) -> Option<&'static str> {
    AS_ARRAYS.iter().find(|(_, array)| *array == function).map(|(name, _)| *name)
}
