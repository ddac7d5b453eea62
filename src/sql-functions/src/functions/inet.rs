//! The functions and operators of `inet`. They read any string as an address: `model::inet` has the logic.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::{array_of, build_list_array, dimensions_and_element_type};
use crate::functions::convert::to_text;
use crate::functions::{Function, is_text, nullable, text, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int32Array, StringViewArray};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::planner::RawBinaryExpr;
use datafusion::logical_expr::{Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use model::inet::Inet;
use std::sync::Arc;

type NetworkTest = fn(Inet, Inet) -> bool;

const OPERATORS: [(&str, NetworkTest); 5] = [
    ("<<", |a, b| b.contains(a) && !a.contains(b)),
    ("<<=", |a, b| b.contains(a)),
    (">>", |a, b| a.contains(b) && !b.contains(a)),
    (">>=", Inet::contains),
    ("&&", |a, b| a.contains(b) || b.contains(a)),
];

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        Function::new("host", strings::<1>, text, |args, _| each::<StringViewArray, _>(args, Inet::host)).udf(),
        Function::new("family", strings::<1>, integer, |args, _| {
            each::<Int32Array, _>(args, |it| i32::from(it.family()))
        })
        .udf(),
        Function::new("masklen", strings::<1>, integer, |args, _| {
            each::<Int32Array, _>(args, |it| i32::from(it.prefix_bits()))
        })
        .udf(),
        cast_to_text(),
        comparison(),
    ]
}

/// Returns the function that prints an address, or each one of an array, with its prefix.
pub fn cast_to_text() -> Arc<ScalarUDF> {
    let coerce = |types: &[DataType]| match types {
        [DataType::List(item)] if item.data_type().is_string() => Ok(types.to_vec()),
        _ => strings::<1>(types),
    };
    let returns = |args: &ReturnFieldArgs<'_>| {
        let depth = args.arg_fields.first().map_or(0, |value| dimensions_and_element_type(value.data_type()).0);
        Ok(nullable(array_of(DataType::Utf8View, depth)))
    };
    Function::new("inet_text", coerce, returns, |args, _| with_prefixes(&args[0])).udf()
}

fn with_prefixes(values: &ArrayRef) -> DfResult<ArrayRef> {
    let Some(list) = values.as_list_opt::<i32>() else {
        return each::<StringViewArray, _>(&[to_text(values)?], Inet::with_prefix);
    };
    Ok(Arc::new(build_list_array(with_prefixes(list.values())?, list.offsets().clone(), list.nulls().cloned())?))
}

/// Returns the function `inet_compare(a, b, operator)`, which implements the operators of `inet`.
fn comparison() -> Arc<ScalarUDF> {
    Function::new("inet_compare", strings::<3>, |_| Ok(nullable(DataType::Boolean)), compare).udf()
}

/// Plans the operators that only `inet` has among the string types.
pub fn plan_operator(expr: &RawBinaryExpr, left: &DataType, right: &DataType) -> Option<Expr> {
    let sign =
        (is_text(left) && is_text(right) && (left.is_string() || right.is_string())).then(|| expr.op.to_string())?;
    OPERATORS
        .iter()
        .any(|(known, _)| *known == sign)
        .then(|| comparison().call(vec![expr.left.clone(), expr.right.clone(), lit(sign)]))
}

fn strings<const COUNT: usize>(types: &[DataType]) -> DfResult<Vec<DataType>> {
    if types.len() == COUNT && types.iter().all(is_text) {
        Ok(vec![DataType::Utf8View; COUNT])
    } else {
        wrong_types_error("inet")
    }
}

fn integer(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(DataType::Int32))
}

fn addresses(texts: &ArrayRef) -> DfResult<Vec<Option<Inet>>> {
    texts.as_string_view().iter().map(|text| text.map(str::parse).transpose().map_err(to_datafusion_error)).collect()
}

fn each<A: Array + FromIterator<Option<T>> + 'static, T>(
    args: &[ArrayRef],
    compute: fn(Inet) -> T,
) -> DfResult<ArrayRef> {
    Ok(Arc::new(addresses(&args[0])?.into_iter().map(|address| address.map(compute)).collect::<A>()))
}

fn compare(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = addresses(&args[0])?.into_iter().zip(addresses(&args[1])?).zip(args[2].as_string_view());
    let results = rows.map(|((a, b), sign)| {
        let (_, test) = OPERATORS.iter().find(|(known, _)| Some(*known) == sign)?;
        Some(test(a?, b?))
    });
    Ok(Arc::new(results.collect::<BooleanArray>()))
}
