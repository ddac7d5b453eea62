//! The functions, operators and casts of `json`, `jsonb` and `jsonpath`.
//!
//! Both kinds of documents are texts, and each part of a normal text is normal too. So the functions that only take
//! a document apart have one body for both types, and build no tree.

mod build;
mod casts;
mod changes;
mod extract;
mod populate;
mod search;
mod text;

use super::arrays::Array;
use crate::call::{Body, FromValue};
use crate::table::Table;

const DOCUMENT_TYPES: [&str; 2] = ["json", "jsonb"];

pub(super) fn register(table: &mut Table) {
    build::register(table);
    casts::register(table);
    changes::register(table);
    extract::register(table);
    populate::register(table);
    search::register(table);
}

/// Adds an operator and the function behind it. Applications call that where their driver takes `?` for a parameter.
fn add_operator(table: &mut Table, operator: &str, function: &str, body: Body) {
    let signature = &table.function(function, body).signature;
    let types: Vec<String> = signature.parameters.iter().map(|parameter| parameter.pattern.to_string()).collect();
    let declaration = format!("{operator}({}) -> {}", types.join(", "), signature.result);
    table.operator(&declaration, body);
}

/// The elements of a `text[]` of any dimensions.
fn strings(array: Array<'_>) -> impl Iterator<Item = Option<&str>> {
    array.elements().map(FromValue::from_value)
}
