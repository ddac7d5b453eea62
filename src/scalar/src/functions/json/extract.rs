//! Takes documents apart: `->`, `#>`, subscripts, and the functions that return a row for each element or member.

use super::text::{decodable, elements, members, type_name, wrong_kind};
use super::{DOCUMENT_TYPES, add_operator};
use crate::Base;
use crate::call::{Call, IntoValue, Typed, body, from_value};
use crate::functions::arrays::Array;
use crate::table::Table;
use model::{Result, Value, json};

pub(super) fn register(table: &mut Table) {
    for ty in DOCUMENT_TYPES {
        register_selections(table, ty, ty);
        register_selections(table, ty, "text");
        table.function(&format!("{ty}_typeof({ty}) -> text"), body!(|document| type_name(document)));
        table.function(&format!("{ty}_array_length({ty}) -> int4"), body!(|document| array_length(document)?));
        table.function(&format!("{ty}_object_keys({ty}) -> SETOF text"), body!(|document| keys(document)?));
        table.function(
            &format!("{ty}_each(from_json {ty}) -> SETOF (key text, value {ty})"),
            body!(|document| each(document, as_document)?),
        );
        table.function(
            &format!("{ty}_each_text(from_json {ty}) -> SETOF (key text, value text)"),
            body!(|document| each(document, as_text)?),
        );
        table.function(
            &format!("{ty}_array_elements(from_json {ty}) -> SETOF (value {ty})"),
            body!(|document| Vec::from_iter(elements(document)?.into_iter().map(as_document))),
        );
        table.function(
            &format!("{ty}_array_elements_text(from_json {ty}) -> SETOF (value text)"),
            body!(|document| Vec::from_iter(elements(decodable(document)?)?.into_iter().map(as_text))),
        );
    }
    table.syntax(
        "subscript(jsonb, VARIADIC any) -> jsonb",
        body!(|document, steps: Vec<Typed>| steps.iter().map(|step| step.value).try_fold(document, follow)),
    );
}

fn register_selections(table: &mut Table, ty: &str, result: &str) {
    let (arrow, suffix) = if result == ty { (">", "") } else { (">>", "_text") };
    add_operator(
        table,
        &format!("-{arrow}"),
        &format!("{ty}_object_field{suffix}(from_json {ty}, field_name text) -> {result}"),
        body!(|call, document, key| as_result(call, json::field(decodable(document)?, key))),
    );
    add_operator(
        table,
        &format!("-{arrow}"),
        &format!("{ty}_array_element{suffix}(from_json {ty}, element_index int4) -> {result}"),
        body!(|call, document, index| as_result(call, element(document, index)?)),
    );
    add_operator(
        table,
        &format!("#{arrow}"),
        &format!("{ty}_extract_path{suffix}(from_json {ty}, VARIADIC path_elems text[]) -> {result}"),
        body!(|call, document, path| as_result(call, at_path(document, path)?)),
    );
}

fn as_document(part: &str) -> Value {
    part.into_value()
}

fn as_text(part: &str) -> Value {
    json::unquote(part).into_value()
}

fn as_result(call: &Call<'_>, part: Option<&str>) -> Option<Value> {
    part.map(if call.result_type().base() == Base::TEXT { as_text } else { as_document })
}

fn element(document: Typed<'_>, index: i64) -> Result<Option<&str>> {
    let text = decodable(from_value(document.value)?)?;
    // PostgreSQL stores a scalar as an array of one element, and only this operator shows it.
    if document.ty.base() == Base::JSONB && !text.starts_with(['[', '{']) {
        return Ok(matches!(index, 0 | -1).then_some(text));
    }
    Ok(json::item(text, index))
}

fn at_path<'a>(document: &'a str, path: Array<'_>) -> Result<Option<&'a str>> {
    if path.elements().any(Value::is_null) {
        return Ok(None);
    }
    Ok(path.elements().try_fold(decodable(document)?, follow))
}

/// Takes one step of a path. The document decides whether that is a key or an index.
fn follow<'a>(document: &'a str, step: &Value) -> Option<&'a str> {
    match (step, document.starts_with('[')) {
        (Value::Text(index), true) => json::item(document, index.trim_ascii_start().parse().ok()?),
        (Value::Text(key), false) => json::field(document, key),
        (Value::Integer(index), true) => json::item(document, *index),
        (Value::Integer(key), false) => json::field(document, &key.to_string()),
        _ => None,
    }
}

fn array_length(document: &str) -> Result<usize> {
    let mut length = 0;
    json::items(document, &mut |_| length += 1).ok_or_else(|| wrong_kind("array", document))?;
    Ok(length)
}

fn keys(document: &str) -> Result<Vec<Value>> {
    Ok(members(decodable(document)?)?.into_iter().map(|(key, _)| Value::Text(key)).collect())
}

fn each(document: &str, convert: fn(&str) -> Value) -> Result<Vec<Value>> {
    let members = members(decodable(document)?)?.into_iter();
    Ok(members.map(|(key, value)| Value::Array(vec![Value::Text(key), convert(value)])).collect())
}
