//! Sort keys, for the types whose order is not that of their Arrow values: `jsonb`, `inet`, enums and intervals.
//!
//! A key is a string whose bytes have PostgreSQL's order, and that of an array is the array of its elements' keys.
//! `with_sort_key` puts the key before the value's text, so that `min` and the like can choose among such strings.
//! `index_key` computes the bytes that an index stores instead.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::{array_of, build_list_array, dimensions_and_element_type};
use crate::functions::convert::{convert_to, to_text, type_from_name};
use crate::functions::jsonb::Operation;
use crate::functions::{Function, interval_length, nullable, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use crate::types::{stored_type, type_text};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, Int32Array, make_comparator};
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit,
};
use model::interval::Interval;
use model::{ColumnType, Error, Result, Value, canonical_text, index_key};
use std::sync::{Arc, LazyLock};

const NAME: &str = "sort_key";
/// `index_key(text, type)`: the key of `model::index_key` for the text of a value.
pub const INDEX_KEY_FUNCTION: &str = "index_key";
/// Separates a sort key from the value that follows it. No key contains it.
const SEPARATOR: char = ' ';

static KEY: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Function::new(NAME, coerce, returns, |args, call| run(args, call, key_of)).passing_times().udf());

static WITH_KEY: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new("with_sort_key", coerce, returns, |args, call| run(args, call, add_key)).passing_times().udf()
});

static WITHOUT_KEY: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new("without_sort_key", coerce, returns, |args, call| run(args, call, remove_key)).passing_times().udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![KEY.clone(), WITH_KEY.clone(), WITHOUT_KEY.clone(), compare_arrays_function(), index_key_function()]
}

pub fn stored_type_of_expr(value: &Expr, schema: &DFSchema) -> Option<ColumnType> {
    stored_type(&value.to_field(schema).ok()?.1)
}

/// Whether equal values of a type may differ, such as `1 day` and `24:00:00`.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn equal_values_may_differ(ty: ColumnType) -> bool {
    use ColumnType as T;
    match ty.scalar() {
        T::Jsonb | T::Interval => true,
        model::canonical_text_types!() => false,
        T::Boolean | T::SmallInt | T::Integer | T::BigInt | T::Unsigned | T::Real | T::Double => false,
        T::Decimal { .. }
        | T::Numeric { .. }
        | T::Char { .. }
        | T::Varchar { .. }
        | T::Text
        | T::Varbinary
        | T::Uuid
        | T::Json => false,
        T::Date | T::Time | T::Timestamp | T::TimestampTz | T::Array(_) => false,
    }
}

/// Returns the expression by which values of a type are ordered.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn sort_key(value: Expr, ty: ColumnType) -> Expr {
    use ColumnType as T;
    match ty.scalar() {
        T::Jsonb => Operation::SortKey.call(vec![value.unalias()]),
        T::Interval if ty.element().is_none() => interval_length(value.unalias()),
        T::Interval | model::canonical_text_types!() => call(&KEY, value.unalias(), ty),
        T::Boolean | T::SmallInt | T::Integer | T::BigInt | T::Unsigned | T::Real | T::Double => value,
        T::Decimal { .. }
        | T::Numeric { .. }
        | T::Char { .. }
        | T::Varchar { .. }
        | T::Text
        | T::Varbinary
        | T::Uuid
        | T::Json => value,
        T::Date | T::Time | T::Timestamp | T::TimestampTz | T::Array(_) => value,
    }
}

/// Returns the expression by which a value is grouped and tested for equality.
pub fn equality_key(value: Expr, schema: &DFSchema) -> Expr {
    match stored_type_of_expr(&value, schema) {
        Some(ty) if equal_values_may_differ(ty) => sort_key(value, ty),
        _ => value,
    }
}

/// Whether `with_sort_key` applies to a type.
pub fn supports_sort_key_prefix(ty: ColumnType) -> bool {
    matches!(ty.scalar(), ColumnType::Interval | model::canonical_text_types!())
}

pub fn with_sort_key(value: Expr, ty: ColumnType) -> Expr {
    call(&WITH_KEY, value, ty)
}

/// The inverse of `with_sort_key`.
pub fn without_sort_key(value: Expr, ty: ColumnType) -> Expr {
    convert_to(call(&WITHOUT_KEY, value, ty), ty)
}

fn call(function: &ScalarUDF, value: Expr, ty: ColumnType) -> Expr {
    function.call(vec![value, lit(type_text(ty.scalar()))])
}

fn coerce(types: &[DataType]) -> DfResult<Vec<DataType>> {
    match types {
        [value, ty] if ty.is_string() => Ok(vec![value.clone(), ty.clone()]),
        _ => wrong_types_error(NAME),
    }
}

fn returns(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let depth = args.arg_fields.first().map_or(0, |value| dimensions_and_element_type(value.data_type()).0);
    Ok(nullable(array_of(DataType::Utf8View, depth)))
}

fn run(
    args: &[ArrayRef],
    call: &ScalarFunctionArgs,
    compute: fn(&str, ColumnType) -> Result<String>,
) -> DfResult<ArrayRef> {
    if let Some(list) = args[0].as_list_opt::<i32>() {
        let elements = run(std::slice::from_ref(list.values()), call, compute)?;
        return Ok(Arc::new(build_list_array(elements, list.offsets().clone(), list.nulls().cloned())?));
    }
    let ColumnarValue::Scalar(name) = &call.args[1] else { return wrong_types_error(NAME) };
    let (ty, mut out) = (type_from_name(Some(name))?, LimitedStringBuilder::new(args[0].len()));
    for text in to_text(&args[0])?.as_string_view() {
        let result = text.map(|text| compute(text, ty)).transpose().map_err(to_datafusion_error)?;
        out.reserve(result.as_ref().map_or(0, String::len))?;
        out.builder.append_option(result);
    }
    Ok(out.finish())
}

fn key_of(text: &str, ty: ColumnType) -> Result<String> {
    if ty == ColumnType::Interval {
        return Ok(format!("{:032x}", text.parse::<Interval>()?.length_us() ^ i128::MIN));
    }
    canonical_text::sort_key(text, ty)
}

fn add_key(text: &str, ty: ColumnType) -> Result<String> {
    Ok(format!("{}{SEPARATOR}{text}", key_of(text, ty)?))
}

fn remove_key(text: &str, _: ColumnType) -> Result<String> {
    text.split_once(SEPARATOR)
        .map(|(_, value)| value.to_owned())
        .ok_or_else(|| Error::internal("a sort key is missing"))
}

fn index_key_function() -> Arc<ScalarUDF> {
    Function::new(INDEX_KEY_FUNCTION, coerce, |_| Ok(nullable(DataType::BinaryView)), index_keys).passing_times().udf()
}

fn index_keys(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let ColumnarValue::Scalar(name) = &call.args[1] else { return wrong_types_error(INDEX_KEY_FUNCTION) };
    let (ty, texts) = (type_from_name(Some(name))?, to_text(&args[0])?);
    let key = |text: &str| index_key::encode(&Value::Text(text.to_owned()).coerce(ty)?, ty);
    let keys = texts.as_string_view().iter().map(|text| text.map(key).transpose());
    Ok(Arc::new(keys.collect::<Result<BinaryViewArray>>().map_err(to_datafusion_error)?))
}

/// `array_order(a, b)`: -1, 0 or 1. A NULL element is greater than all others; for DataFusion's `<` it is less.
pub fn compare_arrays_function() -> Arc<ScalarUDF> {
    let common = |types: &[DataType]| match types {
        [a, b] => comparison_coercion(a, b).map_or_else(|| wrong_types_error(NAME), |ty| Ok(vec![ty; 2])),
        _ => wrong_types_error(NAME),
    };
    Function::new("array_order", common, |_| Ok(nullable(DataType::Int32)), compare_arrays).passing_times().udf()
}

fn compare_arrays(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (a, b) = (args[0].as_ref(), args[1].as_ref());
    let compare = make_comparator(a, b, SortOptions { descending: false, nulls_first: false })?;
    let orders = (0..a.len()).map(|row| (a.is_valid(row) && b.is_valid(row)).then(|| compare(row, row) as i32));
    Ok(Arc::new(orders.collect::<Int32Array>()))
}
