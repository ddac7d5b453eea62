//! Maps and records with names, which have no type of their own and are shown as text; and arrays of records.

use crate::call::{Call, Typed, body, from_value};
use crate::errors::{check_allocation, invalid_parameter, type_mismatch};
use crate::table::Table;
use crate::text_format;
use model::{Result, Value};

pub(super) fn register(table: &mut Table) {
    table.syntax("map(any, any) -> text", body!(|call, keys, values| map(call, keys, values)?)).stable();
    table
        .syntax("named_struct(VARIADIC any) -> text", body!(|call, parts: Vec<Typed>| show(call, parts.into_iter())?))
        .stable()
        .called_on_null();
    table.syntax("arrays_zip(VARIADIC any) -> any", body!(|arrays| zip(arrays)?)).called_on_null();
}

fn items(array: Typed<'_>) -> Result<Vec<Typed<'_>>> {
    let ty = array.ty.element().ok_or_else(type_mismatch)?;
    Ok(from_value::<&[Value]>(array.value)?.iter().map(|value| Typed { value, ty }).collect())
}

fn map(call: &Call<'_>, keys: Typed<'_>, values: Typed<'_>) -> Result<String> {
    let (keys, values) = (items(keys)?, items(values)?);
    if keys.len() != values.len() || keys.iter().any(|key| key.value.is_null()) {
        return Err(invalid_parameter("a map needs a key that is not NULL for each value"));
    }
    show(call, keys.into_iter().zip(values).flat_map(<[Typed<'_>; 2]>::from))
}

/// Prints names and values in turn, as in `{a: 1, b: 2}`.
fn show<'a>(call: &Call<'_>, parts: impl Iterator<Item = Typed<'a>>) -> Result<String> {
    let mut text = String::from("{");
    for (position, part) in parts.enumerate() {
        text += if position == 0 { "" } else { [", ", ": "][position % 2] };
        if !part.value.is_null() {
            text += &text_format::write(part.value, part.ty, call.style)?;
        }
        check_allocation(text.len())?;
    }
    Ok(text + "}")
}

/// The shorter arrays are continued with NULLs.
fn zip(arrays: Vec<Typed<'_>>) -> Result<Option<Vec<Value>>> {
    let lists = arrays.iter().map(|it| from_value::<Option<&[Value]>>(it.value)).collect::<Result<Vec<_>>>()?;
    let Some(count) = lists.iter().flatten().map(|list| list.len()).max() else { return Ok(None) };
    check_allocation(count.saturating_mul(lists.len() * size_of::<Value>()))?;
    let record = |at: usize| {
        Value::Array(lists.iter().map(|it| it.and_then(|it| it.get(at)).cloned().unwrap_or(Value::Null)).collect())
    };
    Ok(Some((0..count).map(record).collect()))
}
