//! Functions that build JSON from values: objects, arrays, `json_agg` and `json_object_agg`.
//!
//! The aggregates collect lists of `json_value` and `json_member`, which `json_joined` and `json_object_of` then join.

use crate::functions::convert::to_text;
use crate::functions::json::check_json_size;
use crate::functions::{Function, arrays, each_row, nullable, wrong_types_error, wrong_value};
use crate::limits::value_size::LimitedStringBuilder;
use crate::types::{column_type_from_metadata, parse_type, with_type_mark};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StructArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, cast as cast_to};
use model::ColumnType;
use model::json::write_string;
use sql_syntax::whole_rows::JSON_LINE_BREAK;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The internal functions that the aggregates are rewritten to.
pub const JSON_VALUE_FUNCTION: &str = "json_value";
pub const JSON_MEMBER_FUNCTION: &str = "json_member";
pub const ARRAY_FROM_LIST_FUNCTION: &str = "json_joined";
pub const OBJECT_FUNCTION: &str = "json_object_of";

/// The type of an argument that is already JSON. No other argument has this type. A type mark would not do, since it is
/// lost when a plan is sent to another instance.
pub const JSON: DataType = DataType::LargeUtf8;

/// Whether a function converts its arguments to JSON.
pub fn converts_arguments_to_json(function: &str) -> bool {
    ["to_json", "json_build_array", "json_build_object", JSON_VALUE_FUNCTION, JSON_MEMBER_FUNCTION].contains(&function)
}

/// Casts an argument of a JSON-building function so that its type distinguishes JSON from plain strings.
pub fn prepare_argument(value: Expr, schema: &DFSchema) -> Expr {
    let Ok((_, field)) = value.to_field(schema) else { return value };
    let (depth, element) = arrays::dimensions_and_element_type(field.data_type());
    match &value {
        Expr::Cast(_) if *element == JSON => value,
        _ if holds_json(&value, schema) => cast_to(value, arrays::array_of(JSON, depth)),
        // The result of `string_agg` has the same Arrow type as JSON, so cast it to a plain string.
        _ if *element == JSON => cast_to(value, arrays::array_of(DataType::Utf8View, depth)),
        _ => value,
    }
}

/// Whether a value is JSON or an array of it. An array that is built or cast here has no mark.
pub fn holds_json(value: &Expr, schema: &DFSchema) -> bool {
    let mark = match value {
        Expr::ScalarFunction(call) if call.name() == "make_array" => {
            return call.args.iter().any(|element| holds_json(element, schema));
        }
        Expr::ScalarFunction(call) if call.name() == arrays::NAME => {
            call.args.get(1).and_then(|name| parse_type(name.as_literal()?.try_as_str()??))
        }
        _ => value.to_field(schema).ok().and_then(|(_, field)| column_type_from_metadata(&field)),
    };
    mark.is_some_and(|ty| ty.scalar().is_json())
}

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        Function::new("to_json", |types| values(types, "to_json", 1..=1), json, to_json).udf(),
        Function::new("json_build_array", |types| values(types, "json_build_array", 0..=usize::MAX), json, build_array)
            .udf(),
        Function::new(
            "json_build_object",
            |types| values(types, "json_build_object", 0..=usize::MAX),
            json,
            build_object,
        )
        .udf(),
        Function::new(JSON_VALUE_FUNCTION, |types| values(types, JSON_VALUE_FUNCTION, 1..=1), json, element).udf(),
        Function::new(JSON_MEMBER_FUNCTION, |types| values(types, JSON_MEMBER_FUNCTION, 2..=2), json, member).udf(),
        Function::new(ARRAY_FROM_LIST_FUNCTION, list, json, |args, _| joined(args, ["[", "]"])).udf(),
        Function::new(OBJECT_FUNCTION, list, json, |args, _| joined(args, ["{ ", " }"])).udf(),
    ]
}

fn json(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(with_type_mark(nullable(DataType::Utf8View), ColumnType::Json))
}

fn values(types: &[DataType], name: &str, count: RangeInclusive<usize>) -> DfResult<Vec<DataType>> {
    let plain = |ty: &DataType| match ty {
        ty if *ty == JSON => JSON,
        ty if ty.is_string() || ty.is_null() => DataType::Utf8View,
        ty => ty.clone(),
    };
    if count.contains(&types.len()) { Ok(types.iter().map(plain).collect()) } else { wrong_types_error(name) }
}

fn list(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [DataType::List(_)] => Ok(vec![DataType::new_list(DataType::Utf8View, true)]),
        _ => wrong_types_error(ARRAY_FROM_LIST_FUNCTION),
    }
}

/// Writes the value of a row.
type Writer = Box<dyn Fn(usize, &mut String)>;

/// Returns the writer for a column's values. Its field says whether strings are already JSON.
fn writer(array: &ArrayRef, field: &Field) -> DfResult<Writer> {
    let ty = array.data_type();
    let with_nulls = |array: ArrayRef, write: Writer| -> Writer {
        Box::new(move |row, out| if array.is_null(row) { out.push_str("null") } else { write(row, out) })
    };
    if let (DataType::List(item), Some(list)) = (ty, array.as_list_opt::<i32>()) {
        let (list, write) = (list.clone(), writer(list.values(), item)?);
        return Ok(with_nulls(
            array.clone(),
            Box::new(move |row, out| {
                out.push('[');
                for (at, item) in (list.value_offsets()[row]..list.value_offsets()[row + 1]).enumerate() {
                    out.push_str(if at > 0 { "," } else { "" });
                    write(item as usize, out);
                }
                out.push(']');
            }),
        ));
    }
    if let Some(rows) = array.as_struct_opt() {
        return Ok(with_nulls(array.clone(), row_writer(rows)?));
    }
    let is_number = ty.is_numeric();
    let is_plain =
        matches!(*ty, DataType::Boolean | JSON) || column_type_from_metadata(field).is_some_and(ColumnType::is_json);
    let (is_timestamp, has_zone) =
        (matches!(ty, DataType::Timestamp(..)), matches!(ty, DataType::Timestamp(_, Some(_))));
    let texts = cast(&to_text(array)?, &DataType::Utf8View)?;
    let write = move |row: usize, out: &mut String| {
        let text = texts.as_string_view().value(row);
        // JSON has no numbers for NaN and infinity.
        if is_plain || (is_number && text.ends_with(|c: char| c.is_ascii_digit())) {
            out.push_str(text);
        } else if is_timestamp {
            write_string(&(text.replacen(' ', "T", 1) + if has_zone { ":00" } else { "" }), out);
        } else {
            write_string(text, out);
        }
    };
    Ok(with_nulls(array.clone(), Box::new(write)))
}

/// Returns the writer of rows as objects. The fields of `ROW(...)` are `c0` and so on in a plan, and `f1` for users.
fn row_writer(rows: &StructArray) -> DfResult<Writer> {
    let is_unnamed = rows.fields().iter().enumerate().all(|(at, field)| *field.name() == format!("c{at}"));
    let mut members: Vec<(String, Writer)> = Vec::with_capacity(rows.num_columns());
    for (at, (field, column)) in rows.fields().iter().zip(rows.columns()).enumerate() {
        let mut key = String::from(if at > 0 { "," } else { "" });
        write_string(&if is_unnamed { format!("f{}", at + 1) } else { field.name().clone() }, &mut key);
        key.push(':');
        // A column of untyped NULLs does not report them.
        let column = if column.data_type().is_null() { cast(column, &DataType::Utf8View)? } else { column.clone() };
        members.push((key, writer(&column, field)?));
    }
    Ok(Box::new(move |row, out| {
        out.push('{');
        for (key, write) in &members {
            out.push_str(key);
            write(row, out);
        }
        out.push('}');
    }))
}

fn writers(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<Vec<Writer>> {
    args.iter().zip(&call.arg_fields).map(|(arg, field)| writer(arg, field)).collect()
}

/// Builds a string column by calling `write` for each row, including rows with NULLs.
fn rows(
    args: &[ArrayRef],
    call: &ScalarFunctionArgs,
    write: impl Fn(usize, &mut String) -> DfResult<()>,
) -> DfResult<ArrayRef> {
    let count = args.first().map_or(call.number_rows, |arg| arg.len());
    let (mut texts, mut buffer) = (LimitedStringBuilder::new(count), String::new());
    for row in 0..count {
        buffer.clear();
        write(row, &mut buffer)?;
        check_json_size(buffer.len())?;
        texts.reserve(buffer.len())?;
        texts.builder.append_value(&buffer);
    }
    Ok(texts.finish())
}

fn value(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let writers = writers(args, call)?;
    rows(args, call, |row, out| {
        writers[0](row, out);
        Ok(())
    })
}

/// Computes an element of `json_agg`.
fn element(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let writers = writers(args, call)?;
    rows(args, call, |row, out| {
        out.push_str(if args[0].data_type().is_nested() && args[0].is_valid(row) { JSON_LINE_BREAK } else { "" });
        writers[0](row, out);
        Ok(())
    })
}

fn to_json(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let values = value(args, call)?;
    each_row(args, |row, texts| {
        texts.builder.append_value(values.as_string_view().value(row));
        Ok(())
    })
}

fn build_array(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let writers = writers(args, call)?;
    rows(args, call, |row, out| {
        out.push('[');
        for (at, write) in writers.iter().enumerate() {
            out.push_str(if at > 0 { ", " } else { "" });
            write(row, out);
        }
        out.push(']');
        Ok(())
    })
}

/// Writes alternating keys and values.
fn write_members(args: &[ArrayRef], call: &ScalarFunctionArgs, around: [&str; 2]) -> DfResult<ArrayRef> {
    if !args.len().is_multiple_of(2) {
        return Err(wrong_value("a JSON object requires a value for each key"));
    }
    let writers = writers(args, call)?;
    let names = args.iter().step_by(2).map(|name| Ok(cast(&to_text(name)?, &DataType::Utf8View)?));
    let names = names.collect::<DfResult<Vec<ArrayRef>>>()?;
    rows(args, call, |row, out| {
        out.push_str(around[0]);
        for (at, name) in names.iter().enumerate() {
            if name.is_null(row) {
                return Err(wrong_value("a key of a JSON object cannot be NULL"));
            }
            out.push_str(if at > 0 { ", " } else { "" });
            write_string(name.as_string_view().value(row), out);
            out.push_str(" : ");
            writers[at * 2 + 1](row, out);
        }
        out.push_str(around[1]);
        Ok(())
    })
}

fn build_object(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    write_members(args, call, ["{", "}"])
}

fn member(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    write_members(args, call, ["", ""])
}

fn joined(args: &[ArrayRef], around: [&str; 2]) -> DfResult<ArrayRef> {
    let list = args[0].as_list::<i32>();
    each_row(args, |row, texts| {
        let items = list.value(row);
        let items = items.as_string_view();
        let bytes = items.iter().flatten().map(|item| item.len() + 2).sum();
        check_json_size(bytes)?;
        texts.reserve(bytes)?;
        let items = items.iter().flatten().collect::<Vec<&str>>().join(", ");
        let items = items.strip_prefix(JSON_LINE_BREAK).unwrap_or(&items);
        texts.builder.append_value([around[0], items, around[1]].concat());
        Ok(())
    })
}
