//! Splits strings at a delimiter, and qualified names at their dots.

use super::output::ListSize;
use crate::call::body;
use crate::errors::invalid_parameter;
use crate::quoting::first_identifier;
use crate::table::Table;
use model::text::quoted;
use model::{Result, Value};

pub(super) fn register(table: &mut Table) {
    for parameters in ["text, text", "text, text, text"] {
        for (name, result) in [("string_to_array", "text[]"), ("string_to_table", "SETOF text")] {
            let signature = format!("{name}({parameters}) -> {result}");
            table.function(&signature, body!(|text, delimiter, null| split(text, delimiter, null)?)).called_on_null();
        }
    }
    table.function(
        "split_part(text, text, int4) -> text",
        body!(|text, delimiter, number| split_part(text, delimiter, number)?),
    );
    table.function(
        "parse_ident(str text, strict bool = true) -> text[]",
        body!(|name, is_strict| parse_ident(name, is_strict)?),
    );
}

/// An empty delimiter occurs nowhere.
fn fields<'a>(text: &'a str, delimiter: &str) -> impl Iterator<Item = &'a str> {
    text.splitn(if delimiter.is_empty() { 1 } else { usize::MAX }, delimiter)
}

/// Without a delimiter, each character is a field. Fields that equal `null` become NULL.
fn split(text: Option<&str>, delimiter: Option<&str>, null: Option<&str>) -> Result<Option<Vec<Value>>> {
    let mut size = ListSize::default();
    let item = |field: &str| size.item(Some(field).filter(|field| Some(*field) != null));
    Ok(match (text, delimiter) {
        (None, _) => None,
        (Some(""), _) => Some(Vec::new()),
        (Some(text), None) => Some(text.split_inclusive(|_| true).map(item).collect::<Result<_>>()?),
        (Some(text), Some(delimiter)) => Some(fields(text, delimiter).map(item).collect::<Result<_>>()?),
    })
}

fn split_part<'a>(text: &'a str, delimiter: &str, number: i32) -> Result<&'a str> {
    let index = match number {
        0 => return Err(invalid_parameter("the number of a field cannot be zero")),
        1.. => Some(number as usize - 1),
        // A search from the end would find other fields where delimiters overlap.
        _ => fields(text, delimiter).count().checked_sub(number.unsigned_abs() as usize),
    };
    Ok(index.and_then(|index| fields(text, delimiter).nth(index)).unwrap_or_default())
}

/// Unless it is strict, it ignores what follows the last identifier.
fn parse_ident(name: &str, is_strict: bool) -> Result<Vec<Value>> {
    let invalid = || invalid_parameter(format!("{} is not a valid identifier", quoted(name)));
    let (mut parts, mut size, mut rest) = (Vec::new(), ListSize::default(), name);
    loop {
        let (part, after) = first_identifier(rest.trim_ascii_start()).ok_or_else(invalid)?;
        parts.push(size.item(Some(&part))?);
        let after = after.trim_ascii_start();
        match after.strip_prefix('.') {
            Some(next) => rest = next,
            None if is_strict && !after.is_empty() => return Err(invalid()),
            None => return Ok(parts),
        }
    }
}
