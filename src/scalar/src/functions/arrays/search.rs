//! The functions that compare the elements of an array with a value.
//!
//! For `@>`, `<@` and `&&`, NULL equals nothing. For the others it equals NULL.

use super::{Array, footprint, null_error};
use crate::array;
use crate::call::{Body, IntoValue, body};
use crate::errors::{check_allocation, unsupported};
use crate::order::{check_comparable, compare};
use crate::table::Table;
use model::budget::Meter;
use model::{Result, Value};
use std::cell::Cell;

pub(super) fn register(table: &mut Table) {
    let operators: [(&str, &str, Body); 3] = [
        ("@>", "arraycontains", body!(|whole, part| !any_element(part, whole, false)?)),
        ("<@", "arraycontained", body!(|part, whole| !any_element(part, whole, false)?)),
        ("&&", "arrayoverlap", body!(|first, second| any_element(first, second, true)?)),
    ];
    for (operator, function, body) in operators {
        table.operator(&format!("{operator}(anyarray, anyarray) -> bool"), body);
        table.function(&format!("{function}(anyarray, anyarray) -> bool"), body);
    }
    let mut add = |signature, body: Body| _ = table.function(signature, body).called_on_null();
    add(
        "array_position(anycompatiblearray, anycompatible) -> int4",
        body!(|array, wanted| position(array, wanted, Some(1))?),
    );
    add(
        "array_position(anycompatiblearray, anycompatible, int4) -> int4",
        body!(|array, wanted, start| position(array, wanted, start)?),
    );
    add(
        "array_positions(anycompatiblearray, anycompatible) -> int4[]",
        body!(|array, wanted| positions(array, wanted)?),
    );
    add(
        "array_remove(anycompatiblearray, anycompatible) -> anycompatiblearray",
        body!(|array, unwanted| remove(array, unwanted)?),
    );
    add(
        "array_replace(anycompatiblearray, anycompatible, anycompatible) -> anycompatiblearray",
        body!(|array, old, new| replace(array, old, new)?),
    );
}

/// Yields for each element whether it equals `wanted`. A comparison may have to read all of both values.
fn matches(array: Array<'_>, wanted: &Value, meter: &mut Meter) -> impl Iterator<Item = Result<bool>> {
    let steps = footprint(wanted);
    array.elements().map(move |element| {
        meter.add(steps + footprint(element))?;
        Ok(compare(element, wanted, array.element_type)?.is_eq())
    })
}

/// Whether any element of `array` is present in `other`, or else whether any is absent.
fn any_element(array: Array<'_>, other: Array<'_>, is_present: bool) -> Result<bool> {
    check_comparable(array.ty)?;
    let mut meter = Meter::default();
    for element in array.elements() {
        let is_found = !element.is_null()
            && matches(other, element, &mut meter).find(|it| !matches!(it, Ok(false))).unwrap_or(Ok(false))?;
        if is_found == is_present {
            return Ok(true);
        }
    }
    Ok(false)
}

fn check_searchable(array: Array<'_>) -> Result<()> {
    if array.is_multidimensional() {
        return Err(unsupported("searching for elements in a multidimensional array"));
    }
    if array.items.is_empty() { Ok(()) } else { check_comparable(array.ty) }
}

fn position(array: Array<'_>, wanted: &Value, start: Option<i32>) -> Result<Option<i32>> {
    check_searchable(array)?;
    // PostgreSQL answers these cases before it looks at the start.
    if array.items.is_empty() || wanted.is_null() && !array.items.contains(wanted) {
        return Ok(None);
    }
    let start = start.ok_or_else(|| null_error("the initial position"))?.max(1);
    let rest = Array { items: array.items.get(start as usize - 1..).unwrap_or_default(), ..array };
    for (is_equal, position) in matches(rest, wanted, &mut Meter::default()).zip(start..=i32::MAX) {
        if is_equal? {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

fn positions(array: Array<'_>, wanted: &Value) -> Result<Option<Vec<Value>>> {
    check_searchable(array)?;
    let mut found = Vec::new();
    for (is_equal, position) in matches(array, wanted, &mut Meter::default()).zip(1_usize..) {
        found.extend(is_equal?.then(|| position.into_value()));
    }
    Ok((!array.is_null).then_some(found))
}

fn remove(array: Array<'_>, unwanted: &Value) -> Result<Option<Vec<Value>>> {
    check_searchable(array)?;
    let mut kept = Vec::with_capacity(array.items.len());
    for (is_equal, element) in matches(array, unwanted, &mut Meter::default()).zip(array.items) {
        kept.extend((!is_equal?).then(|| element.clone()));
    }
    Ok((!array.is_null).then_some(kept))
}

fn replace(array: Array<'_>, old: &Value, new: &Value) -> Result<Value> {
    if array.items.is_empty() {
        return Ok(if array.is_null { Value::Null } else { Value::Array(Vec::new()) });
    }
    check_comparable(array.ty)?;
    let added_bytes = Cell::new(0);
    array::map(array.items, array.ty, &|element| {
        if compare(element, old, array.element_type)?.is_ne() {
            return Ok(element.clone());
        }
        added_bytes.set(added_bytes.get() + footprint(new));
        check_allocation(added_bytes.get()).map(|()| new.clone())
    })
}
