//! The sizes of values, and sizes that are written with a unit.

use crate::call::{Call, Typed, body};
use crate::errors::invalid_parameter;
use crate::table::Table;
use crate::{Numeric, Type, text_format};
use model::{Result, Value};

/// Each is 1,024 times the one before it.
const UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];
/// The word before a value of varying length, in PostgreSQL.
const LENGTH_BYTES: usize = 4;
const ENUM_BYTES: usize = 4;

pub(super) fn register(table: &mut Table) {
    table.function("pg_size_bytes(text) -> int8", body!(|text| read_size(text)?));
    table.function("pg_column_size(any) -> int4", body!(|value, call| estimated_bytes(value, call)?)).stable();
    // No value is compressed.
    table.function("pg_column_compression(any) -> text", body!(|| Value::Null)).stable();
}

/// Reads a text such as `1.5e3 kB`. No unit has a digit or a point, so the number ends with the last of these.
fn read_size(text: &str) -> Result<i64> {
    let invalid = || {
        invalid_parameter(format!("invalid size: \"{text:.64}\""))
            .with_hint(format!("write a number and one of the units {}", UNITS.join(", ")))
    };
    let end = text.rfind(|it: char| it.is_ascii_digit() || it == '.').ok_or_else(invalid)? + 1;
    let (number, unit) = (text[..end].trim_ascii(), text[end..].trim_ascii());
    let power =
        UNITS.iter().position(|known| unit.is_empty() || known.eq_ignore_ascii_case(unit)).ok_or_else(invalid)?;
    if number.parse::<f64>().is_err() {
        return Err(invalid());
    }
    number.parse::<Numeric>()?.multiply(&Numeric::from(1_i64 << (10 * power)))?.to_integer(Type::INT8)
}

/// As in PostgreSQL for a type of fixed length, and for a computed string. Any other value counts as its text.
fn estimated_bytes(Typed { value, ty }: Typed<'_>, call: &Call<'_>) -> Result<usize> {
    Ok(match (ty, value, usize::try_from(ty.base().length())) {
        (Type::Enum(_), ..) => ENUM_BYTES,
        (Type::Base(..), _, Ok(fixed)) => fixed,
        (_, Value::Bytes(bytes), _) => LENGTH_BYTES + bytes.len(),
        _ => LENGTH_BYTES + text_format::write(value, ty, call.style)?.len(),
    })
}
