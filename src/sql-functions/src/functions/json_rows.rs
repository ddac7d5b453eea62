//! `json_rows`, the array behind the functions that return the parts of JSON as rows (`sql_syntax::json_rows`), and
//! `json_strip_nulls`. Both keep the order and the duplicates of keys. `json_field` reads a column of `json_to_record`.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::build_list_array;
use crate::functions::{Function, each_row, is_text, json, nullable, text, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use crate::types::parse_type;
use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use model::json::{field, is_json, items, members, unquote, write_string};
use model::jsonb;
use model::{ColumnType, Error, Result, Value};
use sql_syntax::json_rows::{ELEMENT_TEXTS, ELEMENTS, JSON_FIELD, JSON_ROWS, KEYS, VALUE_TEXTS};
use std::sync::Arc;

/// The size of an element of an array, without the contents of its string.
const ELEMENT_BYTES: usize = 16;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        Function::new(JSON_ROWS, |types| texts(types, 2), |_| Ok(nullable(json::path_type())), rows).udf(),
        Function::new("json_strip_nulls", |types| texts(types, 1), json::json_result_field, strip_nulls).udf(),
        Function::new(JSON_FIELD, |types| texts(types, 3), text, fields).udf(),
    ]
}

fn texts(types: &[DataType], count: usize) -> DfResult<Vec<DataType>> {
    let are_texts = types.len() == count && types.iter().all(is_text);
    if are_texts { Ok(vec![DataType::Utf8View; count]) } else { wrong_types_error(JSON_ROWS) }
}

fn checked(text: &str) -> Result<&str> {
    if is_json(text) { Ok(text.trim_ascii()) } else { Err(model::text::invalid_input(text, ColumnType::Json)) }
}

fn rows(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (mut elements, mut lengths) = (LimitedStringBuilder::new(args[0].len()), Vec::new());
    for (text, part) in args[0].as_string_view().iter().zip(args[1].as_string_view()) {
        let found = text.zip(part).map(|(text, part)| parts_of(text, part)).transpose().map_err(to_datafusion_error)?;
        let found = found.unwrap_or_default();
        lengths.push(found.len());
        for element in found {
            elements.reserve(ELEMENT_BYTES + element.as_ref().map_or(0, String::len))?;
            elements.builder.append_option(element);
        }
    }
    Ok(Arc::new(build_list_array(elements.finish(), OffsetBuffer::from_lengths(lengths), None)?))
}

fn parts_of(text: &str, part: &str) -> Result<Vec<Option<String>>> {
    let (text, mut found) = (checked(text)?, Vec::new());
    let is_unquoted = [ELEMENT_TEXTS, VALUE_TEXTS].contains(&part);
    let shown = |value: &str| if is_unquoted { unquote(value) } else { Some(value.to_owned()) };
    if [ELEMENTS, ELEMENT_TEXTS].contains(&part) {
        items(text, &mut |item| found.push(shown(item))).ok_or(jsonb::Error::Operand("only an array has elements"))?;
    } else {
        members(text, &mut |key, value| found.push(if part == KEYS { Some(key) } else { shown(value) }))
            .ok_or(jsonb::Error::Operand("only an object has keys"))?;
    }
    Ok(found)
}

fn fields(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let [objects, keys, types] = [0, 1, 2].map(|at| args[at].as_string_view());
    let ty = types.iter().flatten().next().and_then(parse_type).unwrap_or(ColumnType::Text);
    each_row(args, |row, texts| {
        let found = field_of(objects.value(row), keys.value(row), ty).map_err(to_datafusion_error)?;
        texts.builder.append_option(found);
        Ok(())
    })
}

fn field_of(object: &str, key: &str, ty: ColumnType) -> Result<Option<String>> {
    if !object.trim_ascii_start().starts_with('{') {
        return Err(jsonb::Error::Operand("only an object can become a record").into());
    }
    field(object, key).map_or(Ok(None), |value| input_text(value, ty))
}

/// Returns the text from which a CAST makes a value of this type; None for null.
fn input_text(value: &str, ty: ColumnType) -> Result<Option<String>> {
    match ty {
        _ if value == "null" => Ok(None),
        ColumnType::Json | ColumnType::Jsonb => Ok(Some(value.to_owned())),
        ColumnType::Array(_) if value.starts_with('[') => array_literal(value, ty.scalar()).map(Some),
        ColumnType::Array(_) if !value.starts_with('"') => Err(model::text::invalid_input(value, ty)),
        // A CAST would truncate a long string.
        ColumnType::Char { .. } | ColumnType::Varchar { .. } => {
            let text = unquote(value);
            text.clone().map_or(Value::Null, Value::Text).coerce(ty).map(|_| text)
        }
        _ => Ok(unquote(value)),
    }
}

fn array_literal(array: &str, element: ColumnType) -> Result<String> {
    let mut written = Vec::new();
    items(array, &mut |item| written.push(item)).ok_or_else(|| Error::internal("a JSON array is malformed"))?;
    if written.first().is_some_and(|first| first.starts_with('[')) {
        return Err(model::array::multidimensional_array_error());
    }
    let quoted = |text: String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let texts = written.into_iter().map(|item| Ok(input_text(item, element)?.map_or("NULL".to_owned(), quoted)));
    Ok(format!("{{{}}}", texts.collect::<Result<Vec<String>>>()?.join(",")))
}

fn strip_nulls(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    each_row(args, |row, texts| {
        let mut stripped = String::new();
        write_without_nulls(checked(args[0].as_string_view().value(row)).map_err(to_datafusion_error)?, &mut stripped);
        texts.builder.append_value(stripped);
        Ok(())
    })
}

/// Appends valid JSON without its spaces, and without the members whose value is null.
fn write_without_nulls(text: &str, out: &mut String) {
    let separate = |out: &mut String| out.extend((!out.ends_with(['[', '{'])).then_some(','));
    if text.starts_with('[') {
        out.push('[');
        items(text, &mut |item| {
            separate(out);
            write_without_nulls(item, out);
        });
        out.push(']');
    } else if text.starts_with('{') {
        out.push('{');
        members(text, &mut |key, value| {
            if value != "null" {
                separate(out);
                write_string(&key, out);
                out.push(':');
                write_without_nulls(value, out);
            }
        });
        out.push('}');
    } else if text.starts_with('"') {
        write_string(&unquote(text).unwrap_or_default(), out);
    } else {
        out.push_str(text);
    }
}
