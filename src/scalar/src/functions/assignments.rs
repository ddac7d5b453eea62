//! The values that `SET a[i] = x` and `SET a[i:j] = x` store. The arguments are the old value, `x` and the subscripts.

use super::arrays::{Array, footprint, subscript_error};
use crate::call::{Body, Typed, body, from_value};
use crate::errors::{check_allocation, data_error, unsupported};
use crate::table::Table;
use model::array::{ELEMENTS_MAX, too_many_elements};
use model::jsonb::Jsonb;
use model::{Result, Value, sqlstate};

pub(super) fn register(table: &mut Table) {
    let entries: [(&str, Body); 3] = [
        ("assign_element(anyarray, any, int4) -> any", body!(|old, new, index| assign_element(old, new, index)?)),
        // A bound that is left out is a boolean, because NULL is an error.
        (
            "assign_slice(anyarray, anyarray, any, any) -> any",
            body!(|old, new, lower, upper| assign_slice(old, new, [lower, upper])?),
        ),
        ("assign_path(jsonb, jsonb, VARIADIC any) -> jsonb", body!(|old, new, steps| assign_path(old, new, steps)?)),
    ];
    for (declaration, body) in entries {
        table.syntax(declaration, body).called_on_null();
    }
}

fn subscript(value: &Value) -> Result<i64> {
    from_value::<Option<i64>>(value)?
        .ok_or_else(|| data_error(sqlstate::NULL_VALUE_NOT_ALLOWED, "a subscript in an assignment cannot be NULL"))
}

fn assign_element(old: Array<'_>, new: &Value, index: &Value) -> Result<Vec<Value>> {
    replace(old, subscript(index)?, vec![new.clone()])
}

fn assign_slice(old: Array<'_>, new: Array<'_>, bounds: [&Value; 2]) -> Result<Vec<Value>> {
    let [lower, upper] = bounds.map(|bound| (!matches!(bound, Value::Boolean(_))).then(|| subscript(bound)));
    let (lower, upper, length) = (lower.transpose()?, upper.transpose()?, old.elements().count());
    if new.is_null {
        return replace(old, 1, Vec::new());
    }
    if length == 0 && (lower.is_none() || upper.is_none()) {
        return Err(subscript_error("a slice of an empty array needs both bounds in an assignment"));
    }
    let (lower, upper) = (lower.unwrap_or(1), upper.unwrap_or(length as i64));
    let count = usize::try_from(upper - lower + 1).ok().filter(|count| *count > 0 || length == 0);
    let count = count.ok_or_else(|| subscript_error("the upper bound of a slice is less than its lower bound"))?;
    let elements: Vec<Value> = new.elements().take(count).cloned().collect();
    if elements.len() < count {
        return Err(subscript_error("the assigned array has fewer elements than the slice"));
    }
    replace(old, lower, elements)
}

/// Puts elements at the subscript `first`. The array grows with NULLs up to there.
fn replace(old: Array<'_>, first: i64, new: Vec<Value>) -> Result<Vec<Value>> {
    if old.is_multidimensional() {
        return Err(unsupported("an assignment to a part of a multidimensional array"));
    }
    let mut elements: Vec<Value> = old.elements().cloned().collect();
    let start = usize::try_from(first - 1).ok().filter(|start| *start == 0 || !elements.is_empty());
    let start = start.ok_or_else(|| unsupported(format_args!("an array that begins at subscript {first}")))?;
    let end = start + new.len();
    if end > ELEMENTS_MAX {
        return Err(too_many_elements());
    }
    elements.resize(elements.len().max(end), Value::Null);
    elements.splice(start..end, new);
    check_allocation(elements.iter().map(footprint).sum()).map(|()| elements)
}

fn assign_path(old: Option<&str>, new: Option<&str>, steps: Vec<Typed<'_>>) -> Result<String> {
    let text = |step: &Typed<'_>| match step.value {
        Value::Text(key) => Ok(Some(key.clone())),
        index => subscript(index).map(|index| Some(index.to_string())),
    };
    let path = steps.iter().map(text).collect::<Result<Vec<_>>>()?;
    let mut document = match old {
        Some(old) => Jsonb::parse(old)?,
        None => Jsonb::empty_for_subscript(steps.first().is_some_and(|it| matches!(it.value, Value::Integer(_)))),
    };
    document.assign(&path, Jsonb::parse(new.unwrap_or("null"))?)?;
    Ok(document.to_text()?)
}
