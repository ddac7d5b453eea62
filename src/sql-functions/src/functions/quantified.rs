//! `value op ANY (array)` and `value op ALL (array)`, with SQL's three-valued logic. DataFusion's own forms ignore
//! NULL elements.
//!
//! The call is `compare_with_elements(value, array, 'op', is_all)`. With a constant array, `= ANY` and `<> ALL` become
//! IN lists, which can select an index.

use crate::functions::array_rows::{element_count, leading_elements};
use crate::functions::arrays::{array_of, dimensions_and_element_type};
use crate::functions::{Function, floats, nullable, wrong_types_error};
use crate::limits::value_size::with_size_limit;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, UInt32Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, lit};
use datafusion::physical_expr_common::datum::apply_cmp;
use datafusion::scalar::ScalarValue;
use std::iter::repeat_n;
use std::sync::Arc;

pub const NAME: &str = "compare_with_elements";
/// The name in error messages.
pub const NAME_IN_ERRORS: &str = "ANY or ALL";

/// Above this average length, each array is compared in place, without a copy of the value for each element.
const LONG_ELEMENTS: usize = 256;

const OPERATORS: [(&str, Operator); 10] = [
    ("=", Operator::Eq),
    ("<>", Operator::NotEq),
    ("<", Operator::Lt),
    ("<=", Operator::LtEq),
    (">", Operator::Gt),
    (">=", Operator::GtEq),
    ("~~", Operator::LikeMatch),
    ("~~*", Operator::ILikeMatch),
    ("!~~", Operator::NotLikeMatch),
    ("!~~*", Operator::NotILikeMatch),
];

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let function =
        Function::new(NAME, coerce, |_| Ok(nullable(DataType::Boolean)), run).passing_times().simplified_by(as_in_list);
    // A constant array is copied for each row, so a long one is compared with a few rows at a time.
    vec![with_size_limit(&function.udf())]
}

pub fn operator_named(sign: &str) -> Option<Operator> {
    OPERATORS.iter().find(|(known, _)| *known == sign).map(|(_, operator)| *operator)
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let [value, array, sign, DataType::Boolean] = types else { return wrong_types_error(NAME) };
    let ((value_depth, value), (depth, element)) =
        (dimensions_and_element_type(value), dimensions_and_element_type(array));
    if !sign.is_string() || depth <= value_depth && !array.is_null() {
        return wrong_types_error(NAME);
    }
    let Some(common) = floats::common_type([value, element]).or_else(|| comparison_coercion(value, element)) else {
        return wrong_types_error(NAME);
    };
    let common = if common.is_null() { DataType::Boolean } else { common };
    let array = array_of(common.clone(), depth.max(value_depth + 1));
    Ok(vec![array_of(common, value_depth), array, sign.clone(), DataType::Boolean])
}

/// Returns the operator, and whether the quantifier is ALL.
fn comparison(sign: &ScalarValue, is_all: &ScalarValue) -> Option<(Operator, bool)> {
    Some((operator_named(sign.try_as_str()??)?, *is_all == ScalarValue::Boolean(Some(true))))
}

/// Returns the elements of all rows and their number in each row. Dimensions beyond `depth` are flattened.
fn elements_of(array: &ArrayRef, depth: usize) -> DfResult<(ArrayRef, Vec<usize>)> {
    let list = array.as_list::<i32>();
    let lengths: Vec<usize> = (0..list.len()).map(|row| element_count(list, row)).collect();
    let elements = leading_elements(list, &lengths)?;
    if dimensions_and_element_type(elements.data_type()).0 <= depth {
        return Ok((elements, lengths));
    }
    let (elements, inner) = elements_of(&elements, depth)?;
    let mut inner = inner.into_iter();
    Ok((elements, lengths.into_iter().map(|length| inner.by_ref().take(length).sum()).collect()))
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let [_, _, ColumnarValue::Scalar(sign), ColumnarValue::Scalar(is_all)] = &call.args[..] else {
        return wrong_types_error(NAME);
    };
    let (Some((operator, is_all)), DataType::List(_)) = (comparison(sign, is_all), args[1].data_type()) else {
        return wrong_types_error(NAME);
    };
    let decide = |results: &BooleanArray| {
        let is_decided = if is_all { results.false_count() > 0 } else { results.true_count() > 0 };
        (is_decided || results.null_count() == 0).then_some(is_decided != is_all)
    };
    let lists = args[1].as_list::<i32>();
    if !lists.value_type().is_nested() && lists.offsets().lengths().sum::<usize>() > LONG_ELEMENTS * lists.len() {
        let of_row = |(row, elements): (usize, Option<ArrayRef>)| {
            let Some(elements) = elements else { return Ok(None) };
            let (value, length) = (ScalarValue::try_from_array(&args[0], row)?, elements.len());
            Ok(decide(apply_cmp(operator, &value.into(), &elements.into())?.into_array(length)?.as_boolean()))
        };
        return Ok(Arc::new(lists.iter().enumerate().map(of_row).collect::<DfResult<BooleanArray>>()?));
    }
    let (elements, lengths) = elements_of(&args[1], dimensions_and_element_type(args[0].data_type()).0)?;
    let rows: UInt32Array =
        lengths.iter().enumerate().flat_map(|(row, length)| repeat_n(row as u32, *length)).collect();
    let values = ColumnarValue::Array(take(&args[0], &rows, None)?);
    let compared = apply_cmp(operator, &values, &ColumnarValue::Array(elements))?.into_array(rows.len())?;
    let mut first = 0;
    let results = lengths.iter().enumerate().map(|(row, length)| {
        let results = compared.as_boolean().slice(first, *length);
        first += length;
        decide(&results).filter(|_| args[1].is_valid(row))
    });
    Ok(Arc::new(results.collect::<BooleanArray>()))
}

fn as_in_list(args: &[Expr]) -> Option<Expr> {
    let [value, Expr::Literal(ScalarValue::List(list), _), sign, is_all] = args else { return None };
    let is_all = match comparison(sign.as_literal()?, is_all.as_literal()?)? {
        (Operator::Eq, false) => false,
        (Operator::NotEq, true) => true,
        _ => return None,
    };
    let elements = list.iter().next().flatten().filter(|elements| !elements.data_type().is_nested())?;
    let items = (0..elements.len()).filter(|at| elements.is_valid(*at));
    let items = items.map(|at| ScalarValue::try_from_array(&elements, at).ok().map(lit)).collect::<Option<Vec<_>>>()?;
    if items.is_empty() {
        return None;
    }
    // NULL stays out of the list, because DataFusion merges lists as if it were an ordinary value.
    let (listed, unknown) = (value.clone().in_list(items, is_all), lit(ScalarValue::Boolean(None)));
    Some(match (elements.null_count(), is_all) {
        (0, _) => listed,
        (_, true) => listed.and(unknown),
        (_, false) => listed.or(unknown),
    })
}
