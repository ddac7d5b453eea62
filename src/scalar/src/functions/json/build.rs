//! Makes documents of SQL values: `to_json`, `json_build_object`, `json_object` and their relatives.
//!
//! Each function has its own spacing in PostgreSQL, which a `json` result shows. A `jsonb` result is the normal form of
//! the same text.

use super::DOCUMENT_TYPES;
use crate::call::{Body, Call, Typed, body};
use crate::errors::{check_allocation, data_error, invalid_parameter, type_mismatch};
use crate::functions::arrays::{Array, subscript_error};
use crate::functions::spread::Spread;
use crate::table::Table;
use crate::{Base, Type, array, text_format};
use model::json::{is_json, write_string};
use model::{Result, Value, jsonb, sqlstate};
use postgres::values::Style;
use std::borrow::Cow;

pub(super) fn register(table: &mut Table) {
    let convert: Body = body!(|call, value, is_pretty: Option<bool>| to_json(call, value, is_pretty == Some(true))?);
    table.function("array_to_json(anyarray) -> json", convert).stable();
    table.function("array_to_json(anyarray, bool) -> json", convert).stable();
    table.function("row_to_json(record) -> json", convert).stable();
    table.function("row_to_json(record, bool) -> json", convert).stable();
    let builders: [(&str, Body, Body); 2] = [
        (
            "array",
            body!(|call, all| build_array(call, all)?),
            body!(|call, all: Spread| build_array(call, all.0.unwrap_or_default())?),
        ),
        (
            "object",
            body!(|call, all| build_object(call, all)?),
            body!(|call, all: Spread| build_object(call, all.0.unwrap_or_default())?),
        ),
    ];
    for ty in DOCUMENT_TYPES {
        table.function(&format!("to_{ty}(anyelement) -> {ty}"), convert).stable();
        for (kind, body, spreading) in builders {
            table.syntax(&format!("variadic_{ty}_build_{kind}(anyarray) -> {ty}"), spreading).stable();
            table.function(&format!("{ty}_build_{kind}() -> {ty}"), body).stable().called_on_null();
            table.function(&format!("{ty}_build_{kind}(VARIADIC any) -> {ty}"), body).stable().called_on_null();
        }
        table.function(&format!("{ty}_object(text[]) -> {ty}"), body!(|call, pairs| object_of_pairs(call, pairs)?));
        table.function(
            &format!("{ty}_object(text[], text[]) -> {ty}"),
            body!(|call, keys, values| object_of_lists(call, keys, values)?),
        );
    }
}

fn to_json(call: &Call<'_>, argument: Typed<'_>, is_pretty: bool) -> Result<String> {
    build(call, |writer| writer.separated(argument.value, argument.ty, if is_pretty { ",\n " } else { "," }))
}

fn build_array(call: &Call<'_>, elements: Vec<Typed<'_>>) -> Result<String> {
    build(call, |writer| writer.list(BRACKETS, ", ", elements, |writer, it| writer.value(it.value, it.ty)))
}

fn build_object(call: &Call<'_>, arguments: Vec<Typed<'_>>) -> Result<String> {
    let (members, []) = arguments.as_chunks() else {
        return Err(invalid_parameter("the keys and values of a JSON object must come in pairs"));
    };
    build(call, |writer| writer.object(members.iter().copied(), sqlstate::INVALID_PARAMETER_VALUE))
}

fn object_of_pairs(call: &Call<'_>, pairs: Array<'_>) -> Result<String> {
    match pairs.dimensions()[..] {
        [] | [_, 2] => {}
        [length] if length.is_multiple_of(2) => {}
        _ => return Err(subscript_error("the array must have an even number of elements, or two columns")),
    }
    object_of_strings(call, pairs.elements().zip(pairs.elements().skip(1)).step_by(2))
}

fn object_of_lists(call: &Call<'_>, keys: Array<'_>, values: Array<'_>) -> Result<String> {
    if keys.is_multidimensional() || keys.dimensions() != values.dimensions() {
        return Err(subscript_error("the arrays of keys and values must have one dimension and the same length"));
    }
    object_of_strings(call, keys.elements().zip(values.elements()))
}

fn object_of_strings<'a>(call: &Call<'_>, members: impl Iterator<Item = (&'a Value, &'a Value)>) -> Result<String> {
    let ty = &Type::TEXT;
    let members = members.map(|(key, value)| [Typed { value: key, ty }, Typed { value, ty }]);
    build(call, |writer| writer.object(members, sqlstate::NULL_VALUE_NOT_ALLOWED))
}

/// Returns what `write` writes, as a value of the call's result type.
fn build(call: &Call<'_>, write: impl FnOnce(&mut Writer<'_>) -> Result<()>) -> Result<String> {
    let mut writer = Writer { out: String::new(), style: call.style };
    write(&mut writer)?;
    if call.result_type().base() == Base::JSONB {
        return Ok(jsonb::normalize(&writer.out)?);
    }
    check_depth(&writer.out).map(|()| writer.out)
}

/// Refuses a well-formed text that is nested too deeply to be read again.
pub fn check_depth(document: &str) -> Result<()> {
    let is_shallow = document.len() <= 2 * jsonb::DEPTH_MAX || is_json(document);
    if is_shallow { Ok(()) } else { Err(jsonb::Error::TooDeep.into()) }
}

const BRACKETS: [char; 2] = ['[', ']'];
const BRACES: [char; 2] = ['{', '}'];

/// It recurses as deeply as the type of the value is nested.
struct Writer<'a> {
    out: String,
    style: &'a Style,
}

impl Writer<'_> {
    fn value(&mut self, value: &Value, ty: &Type) -> Result<()> {
        self.separated(value, ty, ",")
    }

    /// Writes a value with this separator between its outermost elements or fields.
    fn separated(&mut self, value: &Value, ty: &Type, separator: &str) -> Result<()> {
        match (value, ty) {
            (Value::Array(values), Type::Record(fields)) => {
                self.list(BRACES, separator, fields.iter().zip(values), |writer, pair| {
                    let (field, value) = pair;
                    writer.string(&field.name)?;
                    writer.out.push(':');
                    writer.value(value, &field.ty)
                })
            }
            (Value::Array(items), Type::Array(element)) => self.list(BRACKETS, separator, items, |writer, item| {
                writer.value(item, if array::subarray(item, ty).is_some() { ty } else { element })
            }),
            (Value::Array(_), vector) => {
                let element = vector.base().element().ok_or_else(type_mismatch)?;
                self.separated(value, &Type::from(element).array(), separator)
            }
            _ => self.scalar(value, ty),
        }
    }

    fn scalar(&mut self, value: &Value, ty: &Type) -> Result<()> {
        let text = scalar_text(value, ty, self.style)?;
        let is_bare = match ty.base() {
            _ if value.is_null() => true,
            Base::BOOL | Base::INT2 | Base::INT4 | Base::INT8 | Base::JSON | Base::JSONB => true,
            // JSON has no numbers for NaN and the infinities.
            Base::FLOAT4 | Base::FLOAT8 | Base::NUMERIC => text.ends_with(|last: char| last.is_ascii_digit()),
            _ => false,
        };
        if !is_bare {
            return self.string(&text);
        }
        self.out.push_str(&text);
        Ok(())
    }

    fn string(&mut self, text: &str) -> Result<()> {
        let escapes = text.bytes().filter(|byte| matches!(byte, ..b' ' | b'"' | b'\\')).count();
        check_allocation(text.len() + escapes * "u0000".len())?;
        write_string(text, &mut self.out);
        Ok(())
    }

    fn object<'v>(&mut self, members: impl Iterator<Item = [Typed<'v>; 2]>, null_key_state: &str) -> Result<()> {
        self.list(BRACES, ", ", members, |writer, pair| {
            let [key, member] = pair;
            if key.value.is_null() {
                return Err(data_error(null_key_state, "the key of a JSON object cannot be NULL"));
            }
            if matches!(key.value, Value::Array(_)) || matches!(key.ty.base(), Base::JSON | Base::JSONB) {
                return Err(invalid_parameter(format!("the key of a JSON object cannot have the type {}", key.ty)));
            }
            writer.string(&scalar_text(key.value, key.ty, writer.style)?)?;
            writer.out.push_str(" : ");
            writer.value(member.value, member.ty)
        })
    }

    fn list<T>(
        &mut self,
        ends: [char; 2],
        separator: &str,
        entries: impl IntoIterator<Item = T>,
        write: impl Fn(&mut Self, T) -> Result<()>,
    ) -> Result<()> {
        self.out.push(ends[0]);
        for (position, entry) in entries.into_iter().enumerate() {
            self.out.push_str(if position > 0 { separator } else { "" });
            write(self, entry)?;
            check_allocation(self.out.len())?;
        }
        self.out.push(ends[1]);
        Ok(())
    }
}

fn scalar_text<'a>(value: &'a Value, ty: &Type, style: &Style) -> Result<Cow<'a, str>> {
    Ok(match value {
        Value::Null => "null".into(),
        Value::Boolean(truth) => if *truth { "true" } else { "false" }.into(),
        Value::Timestamp(_) | Value::TimestampTz(_) => iso_8601(&text_format::write(value, ty, style)?).into(),
        _ => text_format::write(value, ty, style)?,
    })
}

/// Turns `2020-01-02 03:04:05+06` into `2020-01-02T03:04:05+06:00`.
fn iso_8601(timestamp: &str) -> String {
    let Some((date, rest)) = timestamp.split_once(' ') else { return timestamp.to_owned() };
    let (time, era) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
    let lacks_minutes = time.split_once(['+', '-']).is_some_and(|(_, offset)| !offset.contains(':'));
    [date, "T", time, if lacks_minutes { ":00" } else { "" }, era].concat()
}
