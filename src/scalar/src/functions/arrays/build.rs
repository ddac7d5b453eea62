//! Builds arrays: `ARRAY[...]`, `||` and `array_fill`.

use super::{Array, check_dimension_count, footprint, null_error, subscript_error};
use crate::call::{Body, Call, Typed, body, from_value};
use crate::errors::{check_allocation, data_error, unsupported};
use crate::table::Table;
use model::{Result, Value, sqlstate};

pub(super) fn register(table: &mut Table) {
    table.syntax("array(VARIADIC any) -> any", body!(|operands| construct(operands)?)).called_on_null();
    let concatenations: [(&str, &str, Body); 3] = [
        ("append", "anycompatiblearray, anycompatible", body!(|array, last| copy(flat(array)?.iter().chain([last]))?)),
        (
            "prepend",
            "anycompatible, anycompatiblearray",
            body!(|first, array| copy(std::iter::once(first).chain(flat(array)?))?),
        ),
        ("cat", "anycompatiblearray, anycompatiblearray", body!(|first, second| concatenate(first, second)?)),
    ];
    for (name, parameters, body) in concatenations {
        table.function(&format!("array_{name}({parameters}) -> anycompatiblearray"), body).called_on_null();
        table.operator(&format!("||({parameters}) -> anycompatiblearray"), body).called_on_null();
    }
    let fills: [(&str, Body); 2] = [
        ("int4[]", body!(|call, value, lengths| fill(call, value, lengths, None)?)),
        ("int4[], int4[]", body!(|call, value, lengths, bounds| fill(call, value, lengths, Some(bounds))?)),
    ];
    for (shape, body) in fills {
        table.function(&format!("array_fill(anyelement, {shape}) -> anyarray"), body).called_on_null();
    }
}

/// Checks the size first, because a chain of calls can double it at each step.
fn copy<'a>(items: impl Iterator<Item = &'a Value> + Clone) -> Result<Vec<Value>> {
    check_allocation(items.clone().map(footprint).sum())?;
    Ok(items.cloned().collect())
}

fn construct(operands: Vec<Typed<'_>>) -> Result<Vec<Value>> {
    if let Some((first, others)) = operands.split_first()
        && first.ty.element().is_some()
    {
        let dimensions = Array::new(*first)?.dimensions();
        check_dimension_count(dimensions.len() + 1, first.ty)?;
        for other in others {
            if Array::new(*other)?.dimensions() != dimensions {
                return Err(subscript_error("the subarrays of an array must have the same dimensions"));
            }
        }
        if dimensions.is_empty() {
            return Ok(Vec::new());
        }
    }
    copy(operands.iter().map(|operand| operand.value))
}

fn flat(array: Array<'_>) -> Result<&[Value]> {
    if array.is_multidimensional() {
        return Err(data_error(sqlstate::DATA_EXCEPTION, "an element cannot be added to a multidimensional array"));
    }
    Ok(array.items)
}

/// An array with one dimension fewer than the other becomes one item of the result.
fn concatenate(first: Typed<'_>, second: Typed<'_>) -> Result<Option<Vec<Value>>> {
    let (left, right) = (Array::new(first)?, Array::new(second)?);
    if left.is_null && right.is_null {
        return Ok(None);
    }
    let (head, tail) = match (&left.dimensions()[..], &right.dimensions()[..]) {
        ([], _) | (_, []) => (left.items, right.items),
        ([_, inner @ ..], [_, other @ ..]) if inner == other => (left.items, right.items),
        ([_, inner @ ..], item) if inner == item => (left.items, std::slice::from_ref(second.value)),
        (item, [_, inner @ ..]) if inner == item => (std::slice::from_ref(first.value), right.items),
        _ => return Err(subscript_error("cannot concatenate arrays of incompatible dimensions")),
    };
    copy(head.iter().chain(tail)).map(Some)
}

fn fill(call: &Call<'_>, value: &Value, lengths: Array<'_>, lower_bounds: Option<Array<'_>>) -> Result<Value> {
    if lengths.is_null || lower_bounds.is_some_and(|bounds| bounds.is_null) {
        return Err(null_error("the dimensions of an array"));
    }
    let lengths = per_dimension(lengths)?;
    check_dimension_count(lengths.len(), call.result_type())?;
    let lower_bounds = lower_bounds.map(per_dimension).transpose()?;
    if lower_bounds.as_ref().is_some_and(|bounds| bounds.len() != lengths.len()) {
        return Err(subscript_error("an array must have one lower bound for each dimension"));
    }
    let Ok(lengths) = lengths.into_iter().map(usize::try_from).collect::<std::result::Result<Vec<_>, _>>() else {
        return Err(data_error(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the length of an array cannot be negative"));
    };
    if lengths.is_empty() || lengths.contains(&0) {
        return Ok(Value::Array(Vec::new()));
    }
    let repeated = |bytes: usize, length: &usize| bytes.saturating_mul(*length).saturating_add(size_of::<Value>());
    check_allocation(lengths.iter().rfold(footprint(value), repeated))?;
    if lower_bounds.iter().flatten().any(|bound| *bound != 1) {
        return Err(unsupported("an array with a lower bound other than 1"));
    }
    Ok(lengths.iter().rfold(value.clone(), |item, length| Value::Array(vec![item; *length])))
}

/// Reads a list of lengths or of lower bounds.
fn per_dimension(list: Array<'_>) -> Result<Vec<i32>> {
    if list.is_multidimensional() {
        return Err(subscript_error("a list of lengths or lower bounds must have one dimension"));
    }
    let number = |item| from_value::<Option<i32>>(item)?.ok_or_else(|| null_error("a dimension of an array"));
    list.items.iter().map(number).collect()
}
