//! Sorts lists of values by their keys. An aggregate with ORDER BY is computed as an unordered list followed by these
//! functions.

use crate::functions::{Function, call, is_text, nullable, wrong_types_error};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray, StringViewBuilder, UInt32Array};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::{SortColumn, SortOptions, lexsort_to_indices, take};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, SortExpr, lit};
use std::sync::{Arc, LazyLock};

static LIST: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Function::new("sorted_list", |types| entries(types, 2), list_type, list).passing_times().udf());

static TEXT: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new("sorted_text", |types| entries(types, 3), |_| Ok(nullable(DataType::Utf8View)), text)
        .passing_times()
        .udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![LIST.clone(), TEXT.clone()]
}

/// Builds an expression that sorts a list of structs by their other fields, and returns their first fields.
pub fn sorted_list(entries: Expr, order: &[SortExpr]) -> Expr {
    call(LIST.clone(), vec![entries, lit(encode_order(order))])
}

/// Builds an expression that joins the sorted list into one string, skipping NULLs.
pub fn sorted_string_agg(entries: Expr, order: &[SortExpr], delimiter: Expr) -> Expr {
    call(TEXT.clone(), vec![entries, lit(encode_order(order)), delimiter])
}

/// Encodes an order as two letters per key: its direction, and whether NULLs come first.
fn encode_order(order: &[SortExpr]) -> String {
    let letters = |key: &SortExpr| [if key.asc { 'a' } else { 'd' }, if key.nulls_first { 'f' } else { 'l' }];
    order.iter().flat_map(letters).collect()
}

/// Checks for `count` arguments: a list of entries, followed by strings.
fn entries(types: &[DataType], count: usize) -> DfResult<Vec<DataType>> {
    let are_entries = |ty: &DataType| match ty {
        DataType::List(entry) => matches!(entry.data_type(), DataType::Struct(parts) if parts.len() > 1),
        _ => false,
    };
    match types {
        [list, texts @ ..] if types.len() == count && are_entries(list) && texts.iter().all(is_text) => {
            Ok(types.to_vec())
        }
        _ => wrong_types_error("sorted_list"),
    }
}

fn list_type(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    match args.arg_fields[0].data_type() {
        DataType::List(entry) => match entry.data_type() {
            DataType::Struct(parts) if !parts.is_empty() => {
                let value = Field::new_list_field(parts[0].data_type().clone(), true);
                Ok(nullable(DataType::List(Arc::new(value))))
            }
            _ => wrong_types_error("sorted_list"),
        },
        _ => wrong_types_error("sorted_list"),
    }
}

fn list(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    Ok(Arc::new(sort_lists(args[0].as_list(), call)?))
}

fn text(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let lists = sort_lists(args[0].as_list(), call)?;
    let delimiter = match call.args.get(2) {
        Some(ColumnarValue::Scalar(value)) if is_text(&value.data_type()) => value.try_as_str().flatten().unwrap_or(""),
        _ => return wrong_types_error("sorted_text"),
    };
    let mut builder = StringViewBuilder::with_capacity(lists.len());
    for row in 0..lists.len() {
        let values = if lists.is_valid(row) { Some(lists.value(row)) } else { None };
        let joined = values.and_then(|values| {
            let values = datafusion::arrow::compute::cast(&values, &DataType::Utf8View).ok()?;
            let texts: Vec<&str> = values.as_string_view().iter().flatten().collect();
            (!texts.is_empty()).then(|| texts.join(delimiter))
        });
        builder.append_option(joined);
    }
    Ok(Arc::new(builder.finish()))
}

fn sort_lists(lists: &ListArray, call: &ScalarFunctionArgs) -> DfResult<ListArray> {
    let Some(ColumnarValue::Scalar(order)) = call.args.get(1) else { return wrong_types_error("sorted_list") };
    let letters = order.try_as_str().flatten().unwrap_or_default().as_bytes();
    let options: Vec<SortOptions> = letters
        .chunks(2)
        .map(|key| SortOptions { descending: key[0] == b'd', nulls_first: key.get(1) == Some(&b'f') })
        .collect();
    let entries = lists.values().as_struct();
    let (mut positions, mut lengths) = (Vec::with_capacity(entries.len()), Vec::with_capacity(lists.len()));
    for (row, range) in lists.offsets().windows(2).enumerate() {
        let (first, length) = (range[0] as usize, (range[1] - range[0]) as usize);
        if lists.is_null(row) || length == 0 {
            lengths.push(0);
            continue;
        }
        let keys = entries.columns().iter().skip(1).zip(&options);
        let keys = keys.map(|(key, options)| SortColumn { values: key.slice(first, length), options: Some(*options) });
        let sorted = lexsort_to_indices(&keys.collect::<Vec<_>>(), None)?;
        positions.extend(sorted.values().iter().map(|position| first as u32 + position));
        lengths.push(length);
    }
    let values = take(entries.column(0), &UInt32Array::from(positions), None)?;
    let item = Arc::new(Field::new_list_field(values.data_type().clone(), true));
    Ok(ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), values, lists.nulls().cloned())?)
}
