//! `->`, `#>`, subscripts and functions that read JSON. They work on the JSON text, and return its parts as they were
//! written.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, arrays, call, is_text, nullable, text, wrong_types_error};
use crate::types::{column_type_from_metadata, with_type_mark};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int32Array, Int64Array, StringViewArray};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::planner::{RawBinaryExpr, RawFieldAccessExpr};
use datafusion::logical_expr::{
    Expr, ExprSchemable, GetFieldAccess, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit,
};
use model::ColumnType;
use model::json::{field, item, items, unquote};
use sqlparser::ast::BinaryOperator;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};

/// The maximum number of arguments of a function, as in PostgreSQL.
const ARGS_MAX: usize = 100;

static PART: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Function::new("json_part", coerce_part, json_result_field, part).udf());
static PART_TEXT: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Function::new("json_part_text", coerce_part, text, part_text).udf());
static PATH: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new("json_extract_path", |types| texts(types, 2..=ARGS_MAX, "json_extract_path"), json_result_field, path)
        .udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        PART.clone(),
        PART_TEXT.clone(),
        PATH.clone(),
        Function::new(
            "json_extract_path_text",
            |types| texts(types, 2..=ARGS_MAX, "json_extract_path_text"),
            text,
            path_text,
        )
        .udf(),
        Function::new("msgpack_to_json", coerce_bytes, json_result_field, from_msgpack).udf(),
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

/// Plans `->` and `->>` with a string or an integer on the right, and `#>` and `#>>` with an array of them.
pub fn plan_arrow_operator(expr: &RawBinaryExpr, left: &DataType, right: &DataType) -> Option<Expr> {
    let function = match expr.op {
        BinaryOperator::Arrow | BinaryOperator::HashArrow => &PART,
        BinaryOperator::LongArrow | BinaryOperator::HashLongArrow => &PART_TEXT,
        _ => return None,
    };
    let takes_path = matches!(expr.op, BinaryOperator::HashArrow | BinaryOperator::HashLongArrow);
    let key = match right {
        _ if takes_path && right.is_string() => arrays::rewrite_cast(&expr.right, right, &path_type())?,
        DataType::List(_) if takes_path => expr.right.clone(),
        _ if is_text(right) || right.is_integer() && !takes_path => expr.right.clone(),
        _ => return None,
    };
    is_text(left).then(|| call(Arc::clone(function), vec![expr.left.clone(), key]))
}

/// Plans `value[key]` if the value is JSON. The key is one step of a path, so `'0'` also selects an element.
pub fn plan_subscript(access: &RawFieldAccessExpr, schema: &DFSchema) -> Option<Expr> {
    let key = match &access.field_access {
        _ if !yields_json(&access.expr, schema) => return None,
        GetFieldAccess::NamedStructField { name } => lit(name.clone()),
        GetFieldAccess::ListIndex { key } => key.as_ref().clone(),
        GetFieldAccess::ListRange { .. } => return None,
    };
    Some(call(PATH.clone(), vec![access.expr.clone(), key]))
}

/// Like `is_json`, but also for the expressions whose type mark the planner drops.
fn yields_json(expr: &Expr, schema: &DFSchema) -> bool {
    let is_string = || expr.get_type(schema).is_ok_and(|ty| ty.is_string());
    let operands: Vec<&Expr> = match expr {
        Expr::Case(case) => {
            case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr).map(|it| &**it).collect()
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nullif" | "greatest" | "least") => {
            call.args.iter().collect()
        }
        Expr::BinaryExpr(binary) if binary.op == Operator::StringConcat => vec![&*binary.left, &*binary.right],
        _ => return is_json(expr, schema),
    };
    is_string() && operands.into_iter().any(|operand| yields_json(operand, schema))
}

fn is_json(expr: &Expr, schema: &DFSchema) -> bool {
    let field = expr.to_field(schema).ok().map(|(_, field)| field).filter(|field| field.data_type().is_string());
    field.is_some_and(|field| column_type_from_metadata(&field).is_some_and(ColumnType::is_json))
}

/// Errors: `LimitExceeded` for a JSON value whose text has this size.
pub(super) fn check_json_size(bytes: usize) -> DfResult<()> {
    model::jsonb::check_size(bytes).map_err(|error| to_datafusion_error(error.into()))
}

pub(super) fn path_type() -> DataType {
    DataType::new_list(DataType::Utf8View, true)
}

/// Coerces all arguments to strings.
fn texts(types: &[DataType], taken: RangeInclusive<usize>, name: &str) -> DfResult<Vec<DataType>> {
    if taken.contains(&types.len()) { Ok(vec![DataType::Utf8View; types.len()]) } else { wrong_types_error(name) }
}

fn coerce_part(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [_, key] if key.is_integer() => Ok(vec![DataType::Utf8View, DataType::Int64]),
        [_, DataType::List(_)] => Ok(vec![DataType::Utf8View, path_type()]),
        [_, _] => Ok(vec![DataType::Utf8View, DataType::Utf8View]),
        _ => wrong_types_error("->"),
    }
}

fn coerce_bytes(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [bytes] if bytes.is_binary() || bytes.is_null() => Ok(vec![DataType::BinaryView]),
        _ => wrong_types_error("msgpack_to_json"),
    }
}

fn from_msgpack(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let texts = args[0].as_binary_view().iter().map(|bytes| crud::json::display_text(bytes?).ok());
    Ok(Arc::new(texts.collect::<StringViewArray>()))
}

pub(super) fn json_result_field(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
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
            DataType::List(_) => {
                let path = key.as_list::<i32>().value(row);
                path.as_string_view_opt()?.iter().try_fold(texts.value(row), |json, key| step(json, key?))
            }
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

/// Follows one step of a path: the name of a field, or the index of an element.
fn step<'j>(json: &'j str, key: &str) -> Option<&'j str> {
    field(json, key).or_else(|| item(json, key.parse().ok()?))
}

fn paths(args: &[ArrayRef], show: impl Fn(&str) -> Option<String>) -> ArrayRef {
    let texts: Vec<&StringViewArray> = args.iter().map(|arg| arg.as_string_view()).collect();
    let found = (0..texts[0].len()).map(|row| {
        if texts.iter().any(|text| text.is_null(row)) {
            return None;
        }
        texts[1..].iter().try_fold(texts[0].value(row), |json, key| step(json, key.value(row))).and_then(&show)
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
            None => Err(crate::functions::wrong_value("the argument of json_array_length is not a JSON array")),
        }
    });
    let lengths = lengths.collect::<DfResult<Int64Array>>()?;
    Ok(Arc::new(lengths.iter().map(|n| n.and_then(|n| i32::try_from(n).ok())).collect::<Int32Array>()))
}
