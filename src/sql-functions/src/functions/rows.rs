//! The single-row check of scalar subqueries, and the text form of row values.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::format_booleans;
use crate::functions::convert::to_text;
use crate::functions::{Function, call, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StructArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::{Code, Error, sqlstate};
use std::sync::{Arc, LazyLock};

static ONLY_ROW: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new(
        "only_row",
        |types| match types {
            [value, _] => Ok(vec![value.clone(), DataType::Int64]),
            _ => wrong_types_error("only_row"),
        },
        |args: &ReturnFieldArgs<'_>| Ok(args.arg_fields[0].as_ref().clone().with_nullable(true)),
        check,
    )
    .passing_times()
    .udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![ONLY_ROW.clone()]
}

/// Builds an expression that returns `value`, and fails if `rows` is more than one.
pub fn single_row_value(value: Expr, rows: Expr) -> Expr {
    call(ONLY_ROW.clone(), vec![value, rows])
}

/// Returns the error for a scalar subquery with more than one row.
pub fn too_many_rows() -> Error {
    Error::new(Code::InvalidStatement, "a scalar subquery returned more than one row")
        .with_sqlstate(sqlstate::CARDINALITY_VIOLATION)
        .with_hint("add LIMIT 1, or an aggregate")
}

/// Formats rows as PostgreSQL prints them: `(1,"a b",)`.
pub fn format_rows(rows: &StructArray) -> DfResult<ArrayRef> {
    let columns = rows.columns().iter().map(|column| match column.as_boolean_opt() {
        Some(booleans) => Ok(format_booleans(booleans)),
        None => Ok(cast(&to_text(column)?, &DataType::Utf8View)?),
    });
    let columns = columns.collect::<DfResult<Vec<_>>>()?;
    let mut texts = LimitedStringBuilder::new(rows.len());
    for row in 0..rows.len() {
        if rows.is_null(row) {
            texts.builder.append_null();
            continue;
        }
        let mut text = String::from("(");
        for (at, column) in columns.iter().enumerate() {
            text.push_str(if at > 0 { "," } else { "" });
            match column.is_valid(row).then(|| column.as_string_view().value(row)) {
                None => {}
                Some(value) if needs_quotes(value) => {
                    text.push_str(&format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\"\"")));
                }
                Some(value) => text.push_str(value),
            }
        }
        text.push(')');
        texts.reserve(text.len())?;
        texts.builder.append_value(text);
    }
    Ok(texts.finish())
}

fn needs_quotes(value: &str) -> bool {
    value.is_empty() || value.contains(|c: char| c.is_whitespace() || matches!(c, '(' | ')' | ',' | '"' | '\\'))
}

fn check(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = args[1].as_primitive::<Int64Type>();
    let several = (0..rows.len()).any(|at| rows.is_valid(at) && rows.value(at) > 1);
    if several { Err(to_datafusion_error(too_many_rows())) } else { Ok(args[0].clone()) }
}
