//! Casts among the string types and to them, and the lengths of VARCHAR(n) and CHAR(n).

use super::positions::Sequence;
use crate::call::{Call, Typed, body, from_value};
use crate::errors::{check_allocation, data_error, out_of_range};
use crate::table::CastContext::{Assignment, Explicit, Implicit};
use crate::table::Table;
use crate::{Base, Modifier, Type, single_byte, text_format};
use model::inet::Inet;
use model::{Result, sqlstate};
use std::borrow::Cow;

const CHAR: &str = "\"char\"";

pub(super) fn register(table: &mut Table) {
    for (source, target) in [("text", "varchar"), ("text", "bpchar"), ("varchar", "text"), ("varchar", "bpchar")] {
        table.cast(Implicit, source, target, body!(|text: &str| text));
    }
    for ty in ["text", "varchar"] {
        table.cast(Implicit, "bpchar", ty, body!(|text| unpadded(text)));
        table.cast(Implicit, ty, "name", body!(|text| text_format::truncate_name(text)));
    }
    table.cast(Implicit, "bpchar", "name", body!(|text| unpadded(text_format::truncate_name(text))));
    for (ty, context) in [("text", Implicit), ("varchar", Assignment), ("bpchar", Assignment)] {
        table.cast(context, "name", ty, body!(|text: &str| text));
        table.cast(context, CHAR, ty, body!(|text: &str| text));
        table.cast(Assignment, ty, CHAR, body!(|text| single_byte::write(single_byte::read(text))));
        table.cast(Assignment, "bool", ty, body!(|call, value| cast_to_text(call, value)?));
        table.cast(Assignment, "inet", ty, body!(|call, value| cast_to_text(call, value)?));
    }
    table.cast(Explicit, CHAR, "int4", body!(|text| i32::from(single_byte::read(text).cast_signed())));
    table.cast(Explicit, "int4", CHAR, body!(|code| byte_of_integer(code)?));
    table.modifier("varchar", body!(|call: &Call, text, is_explicit| truncate(text, call.result_type(), is_explicit)?));
    table.modifier("bpchar", body!(|call: &Call, text, is_explicit| fit(text, call.result_type(), is_explicit)?));
}

pub fn unpadded(text: &str) -> &str {
    text.trim_end_matches(' ')
}

/// For a few types the result of a cast is not what the value prints as.
pub fn cast_to_text<'a>(call: &Call<'_>, argument: Typed<'a>) -> Result<Cow<'a, str>> {
    let Typed { value, ty } = argument;
    Ok(match ty {
        Type::Base(Base::BOOL, _) => Cow::Borrowed(if from_value(value)? { "true" } else { "false" }),
        Type::Base(Base::BPCHAR, _) => unpadded(from_value(value)?).into(),
        Type::Base(Base::INET, _) => from_value::<Inet>(value)?.with_prefix().into(),
        _ => text_format::write(value, ty, call.style)?,
    })
}

fn byte_of_integer(code: i32) -> Result<String> {
    let byte = i8::try_from(code).map_err(|_| out_of_range(&Base::CHAR.into()))?;
    Ok(single_byte::write(byte.cast_unsigned()))
}

/// An assignment may only cut off spaces.
fn truncate<'a>(text: &'a str, ty: &Type, is_explicit: bool) -> Result<&'a str> {
    let Modifier::Length(length) = ty.modifier() else { return Ok(text) };
    let (kept, excess) = text.split_after(length as usize);
    if !is_explicit && !unpadded(excess).is_empty() {
        let message = format!("value too long for type {ty}({length})");
        return Err(data_error(sqlstate::STRING_DATA_RIGHT_TRUNCATION, message));
    }
    Ok(kept)
}

/// Truncates or pads to the length of a CHAR(n).
fn fit(text: &str, ty: &Type, is_explicit: bool) -> Result<String> {
    let Modifier::Length(length) = ty.modifier() else { return Ok(text.into()) };
    let kept = truncate(text, ty, is_explicit)?;
    let missing = length as usize - kept.length();
    check_allocation(kept.len() + missing)?;
    let mut out = String::with_capacity(kept.len() + missing);
    out.push_str(kept);
    out.extend(std::iter::repeat_n(' ', missing));
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_cuts_off_only_spaces() {
        let ty = Type::Base(Base::BPCHAR, Modifier::Length(2));
        assert_eq!(fit("é", &ty, false).unwrap(), "é ");
        assert_eq!(fit("éa  ", &ty, false).unwrap(), "éa");
        assert!(fit("éa b", &ty, false).is_err());
    }
}
