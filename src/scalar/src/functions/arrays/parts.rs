//! Reads arrays: their dimensions, their elements and their slices.

use super::{Array, subscript_error};
use crate::call::{Body, Call, IntoValue, Typed, body, from_value};
use crate::errors::check_allocation;
use crate::table::Table;
use crate::{array, text_format};
use model::{Result, Value};
use std::ops::Range;

pub(super) fn register(table: &mut Table) {
    table.syntax("subscript(anyarray, VARIADIC any) -> any", body!(|array, indexes| subscript(array, indexes)));
    table.syntax("slice(anyarray, VARIADIC any) -> any", body!(|array, bounds| slice(array, bounds)?));
    table.function("trim_array(anyarray, int4) -> anyarray", body!(|array, count| trim(array, count)?));

    table.function("array_ndims(anyarray) -> int4", body!(|array| dimensions(array).map(|all| all.len())));
    table.function("array_dims(anyarray) -> text", body!(|array| dimensions(array).map(|all| bounds_text(&all))));
    table.function("array_length(anyarray, int4) -> int4", body!(|array, dimension| length(array, dimension)));
    table.function("array_upper(anyarray, int4) -> int4", body!(|array, dimension| length(array, dimension)));
    table.function("array_lower(anyarray, int4) -> int4", body!(|it, dimension| length(it, dimension).map(|_| 1)));
    table.function(
        "cardinality(anyarray) -> int4",
        body!(|array| dimensions(array).map_or(0, |all| all.iter().product::<usize>())),
    );

    table.function("unnest(anyarray) -> SETOF anyelement", body!(|it: Array| Vec::from_iter(it.elements().cloned())));
    let generate: Body = body!(|array, dimension, is_reversed| subscripts(array, dimension, is_reversed));
    table.function("generate_subscripts(anyarray, int4) -> SETOF int4", generate);
    table.function("generate_subscripts(anyarray, int4, bool) -> SETOF int4", generate);
    let to_string: Body = body!(|call, array, separator, null_text| join(call, array, separator, null_text)?);
    table.function("array_to_string(anyarray, text) -> text", to_string).stable();
    table.function("array_to_string(anyarray, text, text) -> text", to_string).stable().called_on_null();
}

/// Returns the item with this number, counted from 1.
fn nth<T>(items: &[T], number: i32) -> Option<&T> {
    items.get(usize::try_from(number).ok()?.checked_sub(1)?)
}

/// None unless there is exactly one index for each dimension, and each is within its bounds.
fn subscript<'a>(whole: Typed<'a>, indexes: Vec<Typed<'_>>) -> Option<&'a Value> {
    let (mut item, mut items) = (None, from_value(whole.value).ok());
    for index in indexes {
        item = nth(items?, from_value(index.value).ok()?);
        items = array::subarray(item?, whole.ty);
    }
    item.filter(|_| items.is_none())
}

/// Bounds are clipped to those of the array. A dimension without bounds is taken whole.
fn slice(array: Array<'_>, bounds: Vec<Typed<'_>>) -> Result<Vec<Value>> {
    let (mut lengths, mut ranges) = (array.dimensions().into_iter(), Vec::new());
    for [lower, upper] in bounds.as_chunks().0 {
        let (lower, upper): (i32, i32) = (from_value(lower.value)?, from_value(upper.value)?);
        ranges.push(lower.max(1) as usize - 1..lengths.next().unwrap_or(0).min(upper.max(0) as usize));
    }
    Ok(if ranges.iter().any(Range::is_empty) { Vec::new() } else { copy_ranges(array.items, &ranges) })
}

fn copy_ranges(items: &[Value], ranges: &[Range<usize>]) -> Vec<Value> {
    let Some((range, inner)) = ranges.split_first() else { return items.to_vec() };
    let copy = |item: &Value| match item {
        Value::Array(items) => Value::Array(copy_ranges(items, inner)),
        element => element.clone(),
    };
    items.get(range.clone()).unwrap_or_default().iter().map(copy).collect()
}

fn trim(array: Array<'_>, count: i32) -> Result<Vec<Value>> {
    let length = array.items.len();
    match usize::try_from(count) {
        Ok(count) if count <= length => Ok(array.items[..length - count].to_vec()),
        _ => Err(subscript_error(format!("the number of elements to trim must be between 0 and {length}"))),
    }
}

/// None for an empty array.
fn dimensions(array: Array<'_>) -> Option<Vec<usize>> {
    Some(array.dimensions()).filter(|all| !all.is_empty())
}

fn bounds_text(lengths: &[usize]) -> String {
    lengths.iter().map(|length| format!("[1:{length}]")).collect()
}

fn length(array: Array<'_>, dimension: i32) -> Option<usize> {
    nth(&array.dimensions(), dimension).copied()
}

fn subscripts(array: Array<'_>, dimension: i32, is_reversed: Option<bool>) -> Vec<Value> {
    let all = (1..=length(array, dimension).unwrap_or(0)).map(usize::into_value);
    if is_reversed == Some(true) { all.rev().collect() } else { all.collect() }
}

/// Without `null_text`, the elements that are NULL are left out.
fn join(call: &Call<'_>, array: Array<'_>, separator: Option<&str>, null_text: Option<&str>) -> Result<Option<String>> {
    let Some(separator) = separator.filter(|_| !array.is_null) else { return Ok(None) };
    let (mut out, mut prefix) = (String::new(), "");
    for element in array.elements() {
        let text = match (element, null_text) {
            (Value::Null, None) => continue,
            (Value::Null, Some(text)) => text.into(),
            _ => text_format::write(element, array.element_type, call.style)?,
        };
        check_allocation(out.len() + prefix.len() + text.len())?;
        out.extend([prefix, &text]);
        prefix = separator;
    }
    Ok(Some(out))
}
