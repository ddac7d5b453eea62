//! The casts between `json` and `jsonb`, and from a `jsonb` scalar to a number or a boolean.

use super::text::type_name;
use crate::call::{Call, body};
use crate::errors::{invalid_parameter, out_of_range};
use crate::table::CastContext::{Assignment, Explicit};
use crate::table::Table;
use crate::text_format;
use model::{Result, Value, jsonb};

pub(super) fn register(table: &mut Table) {
    table.cast(Assignment, "json", "jsonb", body!(|document| jsonb::normalize(document)?));
    table.cast(Assignment, "jsonb", "json", body!(|document: &str| document));
    table.cast(Explicit, "jsonb", "bool", body!(|call, document| of_kind(call, document, "boolean")? == "true"));
    table.cast(Explicit, "jsonb", "int2", body!(|call, document| to_integer::<i16>(call, document)?));
    table.cast(Explicit, "jsonb", "int4", body!(|call, document| to_integer::<i32>(call, document)?));
    table.cast(Explicit, "jsonb", "int8", body!(|call, document| to_integer::<i64>(call, document)?));
    for target in ["numeric", "float4", "float8"] {
        table.cast(Explicit, "jsonb", target, body!(|call, document| to_number(call, document)?));
    }
}

fn of_kind<'a>(call: &Call<'_>, document: &'a str, wanted: &str) -> Result<&'a str> {
    match type_name(document) {
        kind if kind == wanted => Ok(document),
        kind => Err(invalid_parameter(format!("cannot cast jsonb {kind} to type {}", call.result_type()))),
    }
}

fn to_number(call: &Call<'_>, document: &str) -> Result<Value> {
    text_format::read(of_kind(call, document, "number")?, call.result_type(), call.style)
}

/// Rounds a half away from zero.
fn to_integer<T: TryFrom<i64>>(call: &Call<'_>, document: &str) -> Result<T> {
    let number = of_kind(call, document, "number")?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let carry = i64::from(fraction >= "5") * if whole.starts_with('-') { -1 } else { 1 };
    let rounded = whole.parse().ok().and_then(|whole: i64| whole.checked_add(carry)?.try_into().ok());
    rounded.ok_or_else(|| out_of_range(call.result_type()))
}
