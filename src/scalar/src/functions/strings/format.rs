//! Makes strings of values of any type: `||`, `concat`, `format` and the functions that quote for SQL.

use super::casts::cast_to_text;
use super::editing::repeat;
use super::output::{append, concatenate};
use super::positions::Sequence;
use crate::call::{Body, Call, Typed, body, from_value};
use crate::errors::{check_allocation, data_error, invalid_parameter, out_of_range};
use crate::functions::spread::Spread;
use crate::quoting::{quote_identifier, quote_literal};
use crate::table::Table;
use crate::{Type, text_format};
use model::budget::Meter;
use model::{Error, Result, sqlstate};
use std::borrow::Cow;

pub(super) fn register(table: &mut Table) {
    table.operator("||(text, text) -> text", body!(|left, right| concatenate(&[left, right])?));
    let mixed: Body =
        body!(|call, left, right| concatenate(&[&cast_to_text(call, left)?, &cast_to_text(call, right)?])?);
    table.operator("||(text, anynonarray) -> text", mixed).stable();
    table.operator("||(anynonarray, text) -> text", mixed).stable();

    let printing: [(&str, Body); 4] = [
        ("concat(VARIADIC any) -> text", body!(|call, all| join(call, Some(""), all)?)),
        ("concat_ws(text, VARIADIC any) -> text", body!(|call, separator, all| join(call, separator, all)?)),
        ("format(text) -> text", body!(|call, template| format(call, template, Vec::new())?)),
        ("format(text, VARIADIC any) -> text", body!(|call, template, all| format(call, template, all)?)),
    ];
    for (signature, body) in printing {
        table.function(signature, body).stable().called_on_null();
    }
    let spreading: [(&str, Body); 3] = [
        ("concat(anyarray)", body!(|call, all: Spread| all.0.map(|all| join(call, Some(""), all)).transpose()?)),
        (
            "concat_ws(text, anyarray)",
            body!(|call, separator, all: Spread| all.0.map(|all| join(call, separator, all)).transpose()?),
        ),
        (
            "format(text, anyarray)",
            body!(|call, template, all: Spread| format(call, template, all.0.unwrap_or_default())?),
        ),
    ];
    for (signature, body) in spreading {
        table.syntax(&format!("variadic_{signature} -> text"), body).stable().called_on_null();
    }

    let literal: Body = body!(|call, value| literal(call, value)?);
    table.function("quote_literal(text) -> text", literal);
    table.function("quote_literal(anyelement) -> text", literal).stable();
    table.function("quote_nullable(text) -> text", literal).called_on_null();
    table.function("quote_nullable(anyelement) -> text", literal).stable().called_on_null();
    table.function("quote_ident(text) -> text", body!(|text| Quoting::Identifier.apply(Some(text))?));
    table.function("to_hex(int4) -> text", body!(|number: i32| format!("{number:x}")));
    table.function("to_hex(int8) -> text", body!(|number: i64| format!("{number:x}")));
}

/// Leaves out the NULLs.
fn join(call: &Call<'_>, separator: Option<&str>, arguments: Vec<Typed<'_>>) -> Result<Option<String>> {
    let Some(separator) = separator else { return Ok(None) };
    let mut out = String::new();
    for (position, argument) in arguments.iter().filter(|it| !it.value.is_null()).enumerate() {
        append(&mut out, if position > 0 { separator } else { "" })?;
        append(&mut out, &text_format::write(argument.value, argument.ty, call.style)?)?;
    }
    Ok(Some(out))
}

fn literal(call: &Call<'_>, argument: Typed<'_>) -> Result<String> {
    let text = (!argument.value.is_null()).then(|| cast_to_text(call, argument)).transpose()?;
    Quoting::Literal.apply(text.as_deref()).map(Cow::into_owned)
}

#[derive(Clone, Copy)]
enum Quoting {
    None,
    Identifier,
    Literal,
}

impl Quoting {
    fn apply(self, text: Option<&str>) -> Result<Cow<'_, str>> {
        let quoted = match (self, text) {
            (Self::None, text) => return Ok(text.unwrap_or_default().into()),
            (Self::Literal, None) => return Ok("NULL".into()),
            (Self::Identifier, None) => {
                return Err(data_error(sqlstate::NULL_VALUE_NOT_ALLOWED, "NULL cannot be formatted as an identifier"));
            }
            (Self::Literal, Some(text)) => quote_literal(text),
            (Self::Identifier, Some(text)) => quote_identifier(text),
        };
        check_allocation(quoted.len())?;
        Ok(quoted.into())
    }
}

/// What follows a percent sign: `[position$][-][width]`, and one of `s`, `I` and `L`.
struct Specifier {
    position: Position,
    is_left_aligned: bool,
    width: Width,
    quoting: Quoting,
}

/// The number of an argument, from 1. None is the one after the argument that was used last.
type Position = Option<usize>;

enum Width {
    Fixed(i32),
    /// Written `*` or `*position$`.
    Argument(Position),
}

impl Specifier {
    fn take(text: &mut &str) -> Result<Self> {
        let position = take_position(text)?;
        let is_left_aligned = text.starts_with('-');
        *text = text.trim_start_matches('-');
        let width = match text.strip_prefix('*') {
            Some(rest) => {
                *text = rest;
                Width::Argument(take_position(text)?)
            }
            None => Width::Fixed(take_number(text)?),
        };
        let quoting = match text.bytes().next() {
            Some(b's') => Quoting::None,
            Some(b'I') => Quoting::Identifier,
            Some(b'L') => Quoting::Literal,
            _ => return Err(invalid_parameter("a format specifier must be %s, %I, %L or %%")),
        };
        *text = &text[1..];
        Ok(Self { position, is_left_aligned, width, quoting })
    }
}

/// Returns 0 if the text begins with no digit.
fn take_number(text: &mut &str) -> Result<i32> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    *text = rest;
    if digits.is_empty() { Ok(0) } else { digits.parse().map_err(|_| too_large()) }
}

fn take_position(text: &mut &str) -> Result<Position> {
    let mut ahead = *text;
    let number = take_number(&mut ahead)?;
    let Some(rest) = ahead.strip_prefix('$') else { return Ok(None) };
    if number == 0 {
        return Err(invalid_parameter("the arguments of format are numbered from 1"));
    }
    *text = rest;
    Ok(Some(number as usize))
}

fn too_large() -> Error {
    out_of_range(&Type::INT4)
}

fn format(call: &Call<'_>, template: Option<&str>, arguments: Vec<Typed<'_>>) -> Result<Option<String>> {
    let Some(mut template) = template else { return Ok(None) };
    let (mut out, mut last, mut meter) = (String::with_capacity(template.len()), 0, Meter::default());
    let mut printed = |position: Position| {
        last = position.unwrap_or(last + 1);
        let Typed { value, ty } =
            arguments.get(last - 1).ok_or_else(|| invalid_parameter("too few arguments for format"))?;
        (!value.is_null()).then(|| text_format::write(value, ty, call.style)).transpose()
    };
    while let Some((before, after)) = template.split_once('%') {
        append(&mut out, before)?;
        if let Some(rest) = after.strip_prefix('%') {
            out.push('%');
            template = rest;
            continue;
        }
        template = after;
        let specifier = Specifier::take(&mut template)?;
        let width = match specifier.width {
            Width::Fixed(width) => width,
            Width::Argument(position) => {
                let digits = printed(position)?.unwrap_or("0".into());
                meter.add(digits.len())?;
                from_value(&text_format::read(&digits, &Type::INT4, call.style)?)?
            }
        };
        let text = printed(specifier.position)?;
        let text = specifier.quoting.apply(text.as_deref())?;
        let length = width.checked_abs().ok_or_else(too_large)? as usize;
        let spaces = repeat(" ", length.saturating_sub(text.length()))?;
        let parts: [&str; 2] = if specifier.is_left_aligned || width < 0 { [&text, &spaces] } else { [&spaces, &text] };
        parts.into_iter().try_for_each(|part| append(&mut out, part))?;
    }
    append(&mut out, template)?;
    Ok(Some(out))
}
