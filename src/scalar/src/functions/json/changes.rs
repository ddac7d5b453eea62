//! The functions that return a changed document: `||`, `-`, `#-`, `jsonb_set` and their relatives.

use super::{add_operator, strings, text};
use crate::call::{Body, body};
use crate::errors::{data_error, invalid_parameter};
use crate::functions::arrays::{Array, subscript_error};
use crate::table::Table;
use model::jsonb::{self, Jsonb, PathChange};
use model::{Result, sqlstate};
use std::collections::BTreeSet;

/// The first parameters of the functions that put a value at a path.
const PLACEMENT: &str = "jsonb_in jsonb, path text[], replacement jsonb";

pub(super) fn register(table: &mut Table) {
    let operators: [(&str, &str, Body); 5] = [
        ("||", "jsonb_concat(jsonb, jsonb)", body!(|first, second| jsonb::concatenate(first, second)?)),
        ("-", "jsonb_delete(jsonb, text)", body!(|document, key| delete_keys(document, [key].into())?)),
        (
            "-",
            "jsonb_delete(from_json jsonb, VARIADIC path_elems text[])",
            body!(|document, keys| delete_keys(document, string_list(keys)?.flatten().collect())?),
        ),
        ("-", "jsonb_delete(jsonb, int4)", body!(|document, index| change(document, |it| it.delete_element(index))?)),
        ("#-", "jsonb_delete_path(jsonb, text[])", body!(|it, path| change_path(it, path, PathChange::Delete)?)),
    ];
    for (operator, function, body) in operators {
        add_operator(table, operator, &format!("{function} -> jsonb"), body);
    }
    table.function(
        &format!("jsonb_set({PLACEMENT}, create_if_missing bool = true) -> jsonb"),
        body!(|document, path, value, creates| set(document, path, value, creates)?),
    );
    let options = "create_if_missing bool = true, null_value_treatment text = use_json_null";
    let lax: Body = body!(|it, path, value, creates, treatment| set_lax(it, path, value, creates, treatment)?);
    table.function(&format!("jsonb_set_lax({PLACEMENT}, {options}) -> jsonb"), lax).called_on_null();
    table.function(
        &format!("jsonb_insert({PLACEMENT}, insert_after bool = false) -> jsonb"),
        body!(|document, path, value, is_after| {
            change_path(document, path, PathChange::Insert { value: Jsonb::parse(value)?, is_after })?
        }),
    );
    table.function("json_strip_nulls(json) -> json", body!(|document| text::strip_nulls(document)?));
    table.function("jsonb_strip_nulls(jsonb) -> jsonb", body!(|document| strip_nulls(document)?));
    table.function("jsonb_pretty(jsonb) -> text", body!(|document| Jsonb::parse(document)?.to_indented_text()?));
}

fn string_list(array: Array<'_>) -> Result<impl Iterator<Item = Option<&str>>> {
    if array.is_multidimensional() {
        return Err(subscript_error("an array of keys must have one dimension"));
    }
    Ok(strings(array))
}

fn change<'a>(document: &'a str, apply: impl FnOnce(&mut Jsonb<'a>) -> jsonb::Result<()>) -> Result<String> {
    let mut tree = Jsonb::parse(document)?;
    apply(&mut tree)?;
    Ok(tree.to_text()?)
}

fn strip_nulls(document: &str) -> Result<String> {
    change(document, |tree| {
        tree.strip_nulls();
        Ok(())
    })
}

fn delete_keys(document: &str, keys: BTreeSet<&str>) -> Result<String> {
    change(document, |tree| tree.delete_keys(&keys))
}

fn change_path(document: &str, path: Array<'_>, at_end: PathChange<'_>) -> Result<String> {
    let steps: Vec<_> = string_list(path)?.collect();
    change(document, |tree| tree.change_path(&steps, at_end))
}

fn set(document: &str, path: Array<'_>, value: &str, creates: bool) -> Result<String> {
    let value = Jsonb::parse(value)?;
    change_path(document, path, if creates { PathChange::Set(value) } else { PathChange::Replace(value) })
}

fn set_lax(
    document: Option<&str>,
    path: Array<'_>,
    value: Option<&str>,
    creates: Option<bool>,
    null_treatment: Option<&str>,
) -> Result<Option<String>> {
    let (Some(document), Some(creates), false) = (document, creates, path.is_null) else { return Ok(None) };
    let changed = match (value, null_treatment) {
        (Some(value), Some(_)) => set(document, path, value, creates),
        (None, Some("use_json_null")) => set(document, path, "null", creates),
        (None, Some("delete_key")) => change_path(document, path, PathChange::Delete),
        (None, Some("return_target")) => Ok(document.to_owned()),
        (None, Some("raise_exception")) => Err(data_error(sqlstate::NULL_VALUE_NOT_ALLOWED, "the JSON value is NULL")),
        _ => Err(invalid_parameter(
            "null_value_treatment must be delete_key, return_target, use_json_null or raise_exception",
        )),
    };
    changed.map(Some)
}
