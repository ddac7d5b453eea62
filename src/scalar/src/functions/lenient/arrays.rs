//! Functions of arrays as lists, as sets and as vectors. An item of an array of several dimensions is an array itself.

use crate::call::{Body, IntoValue, Typed, body, from_value};
use crate::errors::{check_allocation, invalid_parameter, type_mismatch, unsupported};
use crate::functions::arrays::footprint;
use crate::order::check_comparable;
use crate::table::Table;
use crate::{Type, array, sort_key};
use model::budget::Meter;
use model::{Result, Value};
use std::collections::BTreeSet;

const PAIR: &str = "anycompatiblearray, anycompatiblearray";

pub(super) fn register(table: &mut Table) {
    register_lists(table);
    register_sets(table);
    register_vectors(table);
    table.syntax("array_lengths(anyarray) -> int8[]", body!(|array| lengths(array)?));
    table.syntax("subarray(anyarray, VARIADIC any) -> anyarray", body!(|array, indexes| subarray(array, indexes)?));
}

/// None for an empty array.
fn lengths(array: Typed<'_>) -> Result<Option<Vec<Value>>> {
    let items: &[Value] = from_value(array.value)?;
    let lengths = array::dimensions(items, array.ty).into_iter().map(IntoValue::into_value);
    Ok((!items.is_empty()).then(|| lengths.collect()))
}

/// The item at these positions, if it is an array.
fn subarray(whole: Typed<'_>, indexes: Vec<Typed<'_>>) -> Result<Option<Vec<Value>>> {
    let mut items: Option<&[Value]> = Some(from_value(whole.value)?);
    for index in indexes {
        let at = usize::try_from(from_value::<i32>(index.value)?).ok().and_then(|number| number.checked_sub(1));
        items = items.zip(at).and_then(|(items, at)| array::subarray(items.get(at)?, whole.ty));
    }
    Ok(items.map(<[Value]>::to_vec))
}

fn register_lists(table: &mut Table) {
    let mut add = |signature: &str, body: Body| _ = table.function(signature, body);
    add("array_length(anyarray) -> int4", body!(|items: &[Value]| items.len()));
    add("empty(anyarray) -> bool", body!(|items: &[Value]| items.is_empty()));
    add("array_any_value(anyarray) -> anyelement", body!(|array| present(array)?.next()));
    add("array_compact(anyarray) -> anyarray", body!(|items: &[Value]| list(items.iter().filter(|it| !it.is_null()))));
    add("array_min(anyarray) -> anyelement", body!(|array| ascending(array)?.first().copied()));
    add("array_max(anyarray) -> anyelement", body!(|array| ascending(array)?.last().copied()));
    add("array_pop_front(anyarray) -> anyarray", body!(|items: &[Value]| list(items.iter().skip(1))));
    add("array_pop_back(anyarray) -> anyarray", body!(|items: &[Value]| list(items.iter().rev().skip(1).rev())));
    add("array_reverse(anyarray) -> anyarray", body!(|items: &[Value]| list(items.iter().rev())));
    add("flatten(anyarray) -> anyarray", body!(|items| flatten(items)));
    for rest in ["", ", int8"] {
        let signature = format!("array_slice(anyarray, int8, int8{rest}) -> anyarray");
        add(&signature, body!(|items, first, last, step| slice(items, first, last, step)?));
    }
    for rest in ["", ", text", ", text, text"] {
        add(
            &format!("array_sort(anyarray{rest}) -> anyarray"),
            body!(|array, order, nulls| sort(array, order, nulls)?),
        );
    }
    add(
        "array_remove_n(anycompatiblearray, anycompatible, int8) -> anycompatiblearray",
        body!(|array, old, count| replace_first(array, old, None, count)?),
    );
    let signature = "array_replace_n(anycompatiblearray, anycompatible, anycompatible, int8) -> anycompatiblearray";
    table
        .function(signature, body!(|array, old, new: &Value, count| replace_first(array, old, Some(new), count)?))
        .called_on_null();
}

fn register_sets(table: &mut Table) {
    let mut add = |signature: &str, body: Body| _ = table.function(signature, body);
    add("array_distinct(anyarray) -> anyarray", body!(|array| distinct(&[array], |_| true)?));
    add(&format!("array_union({PAIR}) -> anycompatiblearray"), body!(|a, b| distinct(&[a, b], |_| true)?));
    add(&format!("array_intersect({PAIR}) -> anycompatiblearray"), body!(|a, b| intersection(a, b)?));
    add(&format!("array_except({PAIR}) -> anycompatiblearray"), body!(|a, b| filtered(a, b, false)?));
    add(&format!("array_has_all({PAIR}) -> bool"), body!(|a, b| has_all(a, b)?));
    add(&format!("array_has_any({PAIR}) -> bool"), body!(|a, b| !filtered(a, b, true)?.is_empty()));
    add("array_has(anycompatiblearray, anycompatible) -> bool", body!(|array, wanted| has(array, wanted)?));
}

fn register_vectors(table: &mut Table) {
    let mut add = |signature: &str, body: Body| _ = table.function(signature, body);
    add("array_sum(float8[]) -> float8", body!(|items| numbers(items)?.into_iter().flatten().reduce(|a, b| a + b)));
    add("array_product(float8[]) -> float8", body!(|items| numbers(items)?.into_iter().flatten().reduce(|a, b| a * b)));
    add("array_avg(float8[]) -> float8", body!(|items| average(items)?));
    add("array_add(float8[], float8[]) -> float8[]", body!(|a, b| vector(paired(a, b, |a, b| a + b)?)));
    add("array_subtract(float8[], float8[]) -> float8[]", body!(|a, b| vector(paired(a, b, |a, b| a - b)?)));
    add("array_scale(float8[], float8) -> float8[]", body!(|items, by: f64| mapped(items, |it| it * by)?));
    add(
        "array_normalize(float8[]) -> float8[]",
        body!(|items| norm(items)?.map(|norm| mapped(items, |it| it / norm)).transpose()?),
    );
    add("inner_product(float8[], float8[]) -> float8", body!(|a, b| total(a, b, |a, b| a * b)?));
    add(
        "array_distance(float8[], float8[]) -> float8",
        body!(|a, b| total(a, b, |a, b| (a - b).powi(2))?.map(f64::sqrt)),
    );
    add("cosine_distance(float8[], float8[]) -> float8", body!(|a, b| cosine_distance(a, b)?));
}

fn list<'a>(items: impl Iterator<Item = &'a Value>) -> Vec<Value> {
    items.cloned().collect()
}

/// The items of an array of one dimension, and their type.
fn elements(array: Typed<'_>) -> Result<(&[Value], &Type)> {
    let items: &[Value] = from_value(array.value)?;
    if array::dimensions(items, array.ty).len() > 1 {
        return Err(unsupported("a multidimensional array in this function"));
    }
    Ok((items, array.ty.element().ok_or_else(type_mismatch)?))
}

fn present(array: Typed<'_>) -> Result<impl Iterator<Item = &Value>> {
    Ok(elements(array)?.0.iter().filter(|it| !it.is_null()))
}

fn key(value: &Value, ty: &Type, meter: &mut Meter) -> Result<Vec<u8>> {
    meter.add(footprint(value))?;
    if value.is_null() {
        return Ok(Vec::new());
    }
    let mut key = vec![0];
    sort_key::write(value, ty, &mut key).map(|()| key)
}

pub(super) fn sorted<'a>(values: impl Iterator<Item = &'a Value>, ty: &Type) -> Result<Vec<&'a Value>> {
    check_comparable(ty)?;
    let mut meter = Meter::default();
    let mut keyed = values.map(|it| Ok((key(it, ty, &mut meter)?, it))).collect::<Result<Vec<_>>>()?;
    keyed.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(keyed.into_iter().map(|(_, value)| value).collect())
}

/// Leaves out the NULLs.
fn ascending(array: Typed<'_>) -> Result<Vec<&Value>> {
    sorted(present(array)?, elements(array)?.1)
}

fn sort(array: Typed<'_>, order: Option<&str>, nulls: Option<&str>) -> Result<Vec<Value>> {
    let is_second = |given: Option<&str>, [first, second]: [&str; 2]| match given {
        Some(word) if word.eq_ignore_ascii_case(second) => Ok(true),
        Some(word) if !word.eq_ignore_ascii_case(first) => {
            Err(invalid_parameter(format!("array_sort takes '{first}' or '{second}' here")))
        }
        _ => Ok(false),
    };
    let mut values = list(ascending(array)?.into_iter());
    if is_second(order, ["ASC", "DESC"])? {
        values.reverse();
    }
    let null_count = elements(array)?.0.len() - values.len();
    values.resize(values.len() + null_count, Value::Null);
    if !is_second(nulls, ["NULLS FIRST", "NULLS LAST"])? {
        values.rotate_right(null_count);
    }
    Ok(values)
}

/// Removes the first dimension.
fn flatten(items: &[Value]) -> Vec<Value> {
    list(items.iter().flat_map(|item| if let Value::Array(inner) = item { inner } else { std::slice::from_ref(item) }))
}

/// A negative position counts from the end, and a negative step goes backward.
fn slice(items: &[Value], first: i64, last: i64, step: Option<i64>) -> Result<Vec<Value>> {
    let (count, step) = (items.len() as i64, step.unwrap_or(1));
    let [first, last] = [first, last].map(|position| if position < 0 { position + count + 1 } else { position });
    let (low, high) = if step < 0 { (last, first) } else { (first, last) };
    let part = items.get(low.max(1) as usize - 1..high.clamp(0, count) as usize).unwrap_or_default().iter();
    match step {
        0 => Err(invalid_parameter("the step of array_slice cannot be 0")),
        1.. => Ok(list(part.step_by(step as usize))),
        _ => Ok(list(part.rev().step_by(step.unsigned_abs() as usize))),
    }
}

/// Without a new value, the old ones are removed.
fn replace_first(array: Typed<'_>, old: &Value, new: Option<&Value>, count: Option<i64>) -> Result<Value> {
    let Some(mut remaining) = count.filter(|_| !array.value.is_null()) else { return Ok(Value::Null) };
    let ((items, ty), mut meter) = (elements(array)?, Meter::default());
    let (old, mut result, mut added_bytes) = (key(old, ty, &mut meter)?, Vec::new(), 0);
    for item in items {
        if remaining > 0 && key(item, ty, &mut meter)? == old {
            (remaining, added_bytes) = (remaining - 1, added_bytes + new.map_or(0, footprint));
            check_allocation(added_bytes)?;
            result.extend(new.cloned());
        } else {
            result.push(item.clone());
        }
    }
    Ok(Value::Array(result))
}

fn keys(array: Typed<'_>) -> Result<BTreeSet<Vec<u8>>> {
    let ((items, ty), mut meter) = (elements(array)?, Meter::default());
    items.iter().map(|item| key(item, ty, &mut meter)).collect()
}

/// The first of each kind among the elements whose keys pass a test. NULL counts as a value.
fn distinct(arrays: &[Typed<'_>], is_wanted: impl Fn(&[u8]) -> bool) -> Result<Vec<Value>> {
    let (mut seen, mut result, mut meter) = (BTreeSet::new(), Vec::new(), Meter::default());
    for array in arrays {
        let (items, ty) = elements(*array)?;
        for item in items {
            let key = key(item, ty, &mut meter)?;
            result.extend((is_wanted(&key) && seen.insert(key)).then(|| item.clone()));
        }
    }
    Ok(result)
}

fn filtered(array: Typed<'_>, other: Typed<'_>, is_in_other: bool) -> Result<Vec<Value>> {
    let others = keys(other)?;
    distinct(&[array], |key| others.contains(key) == is_in_other)
}

/// The result has the order of the longer array.
fn intersection(first: Typed<'_>, second: Typed<'_>) -> Result<Vec<Value>> {
    let is_first_shorter = elements(first)?.0.len() < elements(second)?.0.len();
    if is_first_shorter { filtered(second, first, true) } else { filtered(first, second, true) }
}

/// As for `@>`, no array contains a NULL.
fn has_all(whole: Typed<'_>, part: Typed<'_>) -> Result<bool> {
    Ok(!elements(part)?.0.iter().any(Value::is_null) && filtered(part, whole, false)?.is_empty())
}

fn has(array: Typed<'_>, wanted: &Value) -> Result<bool> {
    Ok(keys(array)?.contains(&key(wanted, elements(array)?.1, &mut Meter::default())?))
}

fn numbers(items: &[Value]) -> Result<Vec<Option<f64>>> {
    items.iter().map(|item| from_value(item).map_err(|_| unsupported("a vector of several dimensions"))).collect()
}

fn vector(numbers: Vec<Option<f64>>) -> Vec<Value> {
    numbers.into_iter().map(IntoValue::into_value).collect()
}

fn mapped(items: &[Value], change: impl Fn(f64) -> f64) -> Result<Vec<Value>> {
    Ok(vector(numbers(items)?.into_iter().map(|number| number.map(&change)).collect()))
}

fn average(items: &[Value]) -> Result<Option<f64>> {
    let numbers: Vec<f64> = numbers(items)?.into_iter().flatten().collect();
    Ok((!numbers.is_empty()).then(|| numbers.iter().sum::<f64>() / numbers.len() as f64))
}

fn paired(first: &[Value], second: &[Value], combine: fn(f64, f64) -> f64) -> Result<Vec<Option<f64>>> {
    if first.len() != second.len() {
        return Err(invalid_parameter(format!("the vectors have the lengths {} and {}", first.len(), second.len())));
    }
    Ok(numbers(first)?.into_iter().zip(numbers(second)?).map(|(a, b)| Some(combine(a?, b?))).collect())
}

/// None if an element is NULL.
fn total(first: &[Value], second: &[Value], combine: fn(f64, f64) -> f64) -> Result<Option<f64>> {
    Ok(paired(first, second, combine)?.into_iter().try_fold(0.0, |sum, term| Some(sum + term?)))
}

/// None if the vector has no direction.
fn norm(items: &[Value]) -> Result<Option<f64>> {
    Ok(total(items, items, |a, b| a * b)?.map(f64::sqrt).filter(|norm| *norm != 0.0))
}

fn cosine_distance(first: &[Value], second: &[Value]) -> Result<Option<f64>> {
    let (product, norms) = (total(first, second, |a, b| a * b)?, norm(first)?.zip(norm(second)?));
    Ok(product.zip(norms).map(|(product, (a, b))| 1.0 - product / (a * b)))
}
