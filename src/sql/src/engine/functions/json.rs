//! `->`, `->>` and other functions that read JSON. They work on the JSON text, and return its parts as they were
//! written.

use crate::engine::errors::to_datafusion_error;
use crate::engine::functions::{Function, call, is_text, nullable, text, wrong_types};
use crate::engine::types::{column_type_from_metadata, with_type_mark};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int32Array, Int64Array, StringViewArray};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::planner::RawBinaryExpr;
use datafusion::logical_expr::{Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::json::{field, item, items, unquote};
use model::{Code, ColumnType, Error};
use sqlparser::ast::BinaryOperator;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};

/// The maximum number of arguments of a function, as in PostgreSQL.
const ARGS_MAX: usize = 100;

static PART: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| Function::new("json_part", coerce_part, json, part).udf());
static PART_TEXT: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Function::new("json_part_text", coerce_part, text, part_text).udf());

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        PART.clone(),
        PART_TEXT.clone(),
        Function::new("json_extract_path", |types| texts(types, 2..=ARGS_MAX, "json_extract_path"), json, path).udf(),
        Function::new(
            "json_extract_path_text",
            |types| texts(types, 2..=ARGS_MAX, "json_extract_path_text"),
            text,
            path_text,
        )
        .udf(),
        Function::new("msgpack_to_json", coerce_bytes, json, from_msgpack).udf(),
        Function::new("json_typeof", |types| texts(types, 1..=1, "json_typeof"), text, type_of).udf(),
        Function::new(
            "json_array_length",
            |types| texts(types, 1..=1, "json_array_length"),
            |_| Ok(nullable(DataType::Int32)),
            array_length,
        )
        .udf(),
    ]
}

/// Plans `->` and `->>` with a string or an integer on the right.
pub fn plan_arrow_operator(expr: &RawBinaryExpr, left: &DataType, right: &DataType) -> Option<Expr> {
    let function = match expr.op {
        BinaryOperator::Arrow => &PART,
        BinaryOperator::LongArrow => &PART_TEXT,
        _ => return None,
    };
    (is_text(left) && (is_text(right) || right.is_integer()))
        .then(|| call(Arc::clone(function), vec![expr.left.clone(), expr.right.clone()]))
}

/// Rejects PostgreSQL's other JSON operators with a clear message.
///
/// Errors: `Unsupported`.
pub fn check_operator(expr: &RawBinaryExpr, left: &DataType, right: &DataType, schema: &DFSchema) -> DfResult<()> {
    use BinaryOperator as O;
    let is_json = |side: &Expr| {
        side.to_field(schema).is_ok_and(|(_, field)| column_type_from_metadata(&field) == Some(ColumnType::Json))
    };
    let is_of_json = match expr.op {
        O::HashArrow | O::HashLongArrow => true,
        // Reject `@>` and `<@` only on strings, because arrays support them.
        O::AtArrow | O::ArrowAt => left.is_string() && right.is_string(),
        O::Minus => is_json(&expr.left),
        _ => false,
    };
    if !is_of_json {
        return Ok(());
    }
    let error = Error::new(Code::Unsupported, format!("the operator {} is not supported for JSON", expr.op));
    Err(to_datafusion_error(error.with_hint("use ->, ->>, json_extract_path or json_build_object")))
}

/// Coerces all arguments to strings.
fn texts(types: &[DataType], taken: RangeInclusive<usize>, name: &str) -> DfResult<Vec<DataType>> {
    if taken.contains(&types.len()) { Ok(vec![DataType::Utf8View; types.len()]) } else { wrong_types(name) }
}

fn coerce_part(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [_, key] if key.is_integer() => Ok(vec![DataType::Utf8View, DataType::Int64]),
        [_, _] => Ok(vec![DataType::Utf8View, DataType::Utf8View]),
        _ => wrong_types("->"),
    }
}

fn coerce_bytes(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [bytes] if bytes.is_binary() || bytes.is_null() => Ok(vec![DataType::BinaryView]),
        _ => wrong_types("msgpack_to_json"),
    }
}

fn from_msgpack(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let texts = args[0].as_binary_view().iter().map(|bytes| crud::json::display_text(bytes?).ok());
    Ok(Arc::new(texts.collect::<StringViewArray>()))
}

fn json(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(with_type_mark(nullable(DataType::Utf8View), ColumnType::Json))
}

fn parts(args: &[ArrayRef], show: impl Fn(&str) -> Option<String>) -> ArrayRef {
    let (texts, key) = (args[0].as_string_view(), &args[1]);
    let found = (0..texts.len()).map(|row| {
        if texts.is_null(row) || key.is_null(row) {
            return None;
        }
        let found = match key.data_type() {
            DataType::Int64 => item(texts.value(row), key.as_primitive::<Int64Type>().value(row)),
            _ => field(texts.value(row), key.as_string_view().value(row)),
        };
        found.and_then(&show)
    });
    Arc::new(found.collect::<StringViewArray>())
}

fn part(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Ok(parts(args, |part| Some(part.to_owned())))
}

fn part_text(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Ok(parts(args, unquote))
}

fn paths(args: &[ArrayRef], show: impl Fn(&str) -> Option<String>) -> ArrayRef {
    let texts: Vec<&StringViewArray> = args.iter().map(|arg| arg.as_string_view()).collect();
    let found = (0..texts[0].len()).map(|row| {
        if texts.iter().any(|text| text.is_null(row)) {
            return None;
        }
        let step = |json, key: &&StringViewArray| {
            let key = key.value(row);
            field(json, key).or_else(|| item(json, key.parse().ok()?))
        };
        texts[1..].iter().try_fold(texts[0].value(row), step).and_then(&show)
    });
    Arc::new(found.collect::<StringViewArray>())
}

fn path(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Ok(paths(args, |part| Some(part.to_owned())))
}

fn path_text(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Ok(paths(args, unquote))
}

fn type_of(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let name = |text: &str| match text.trim_start().bytes().next()? {
        b'{' => Some("object"),
        b'[' => Some("array"),
        b'"' => Some("string"),
        b't' | b'f' => Some("boolean"),
        b'n' => Some("null"),
        _ => Some("number"),
    };
    Ok(Arc::new(args[0].as_string_view().iter().map(|text| text.and_then(name)).collect::<StringViewArray>()))
}

fn array_length(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let lengths = args[0].as_string_view().iter().map(|text| {
        let Some(text) = text else { return Ok(None) };
        let mut count = 0;
        match items(text, &mut |_| count += 1) {
            Some(()) => Ok(Some(count)),
            None => Err(crate::engine::functions::wrong_value("the argument of json_array_length is not a JSON array")),
        }
    });
    let lengths = lengths.collect::<DfResult<Int64Array>>()?;
    Ok(Arc::new(lengths.iter().map(|n| n.and_then(|n| i32::try_from(n).ok())).collect::<Int32Array>()))
}
