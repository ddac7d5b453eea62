//! Computes DataFusion's functions whose time is the product of two arguments' lengths, if both are long. Most need
//! only a hash set to be linear; `levenshtein` checks the budget.

use crate::limits::{budget_error, check_budget};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, StringViewArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs};
use datafusion::scalar::ScalarValue;
use model::budget::{Exceeded, Meter, check_room};
use std::collections::HashSet;
use std::sync::Arc;

/// Up to this length of one argument, in bytes or elements, DataFusion's loops are fast.
const SHORT_LENGTH: usize = 64;

/// Returns the result of a call; None if it is left to DataFusion.
pub(super) fn call_if_long(name: &str, call: &ScalarFunctionArgs) -> DfResult<Option<ColumnarValue>> {
    let compute = match name {
        "levenshtein" => edit_distances,
        "btrim" | "ltrim" | "rtrim" => trim,
        "array_has_all" | "array_has_any" => has_elements,
        _ => return Ok(None),
    };
    let [left, right] = &call.args[..] else { return Ok(None) };
    if !is_long(right)? || !is_long(left)? {
        return Ok(None);
    }
    let arrays = ColumnarValue::values_to_arrays(&call.args)?;
    let result = cast(&compute(name, &arrays[0], &arrays[1])?, call.return_type())?;
    Ok(Some(match (left, right) {
        (ColumnarValue::Scalar(_), ColumnarValue::Scalar(_)) => ScalarValue::try_from_array(&result, 0)?.into(),
        _ => result.into(),
    }))
}

fn is_long(argument: &ColumnarValue) -> DfResult<bool> {
    let values = argument.to_array(1)?;
    Ok(match values.as_list_opt::<i32>() {
        Some(lists) => lists.offsets().lengths().any(|length| length > SHORT_LENGTH),
        None => values.data_type().is_string() && texts(&values)?.lengths().any(|it| it as usize > SHORT_LENGTH),
    })
}

fn texts(values: &ArrayRef) -> DfResult<StringViewArray> {
    Ok(cast(values, &DataType::Utf8View)?.as_string_view().clone())
}

fn edit_distances(_: &str, left: &ArrayRef, right: &ArrayRef) -> DfResult<ArrayRef> {
    let (left, right, mut meter) = (texts(left)?, texts(right)?, Meter::default());
    let pairs = left.iter().zip(&right);
    let distances =
        pairs.map(|(from, to)| from.zip(to).map(|(from, to)| edit_distance(from, to, &mut meter)).transpose());
    Ok(Arc::new(distances.collect::<Result<Int64Array, _>>().map_err(budget_error)?))
}

fn edit_distance(from: &str, to: &str, meter: &mut Meter) -> Result<i64, Exceeded> {
    let (long, short) = if from.len() < to.len() { (to, from) } else { (from, to) };
    check_room(short.len() * size_of::<(char, u32)>())?;
    // Each letter of `short`, with the distance from the prefix that it ends to the part of `long` read so far.
    let mut cells: Vec<(char, u32)> = short.chars().zip(1..).collect();
    let mut distance = cells.len() as u32;
    for (letter, mut diagonal) in long.chars().zip(0_u32..) {
        meter.add(cells.len())?;
        distance = diagonal + 1;
        for (other, above) in &mut cells {
            distance = (diagonal + u32::from(letter != *other)).min(distance.min(*above) + 1);
            diagonal = std::mem::replace(above, distance);
        }
    }
    Ok(distance.into())
}

fn trim(name: &str, values: &ArrayRef, letters: &ArrayRef) -> DfResult<ArrayRef> {
    let (values, letters) = (texts(values)?, texts(letters)?);
    let (mut listed, mut set, mut results) = ("", HashSet::new(), Vec::with_capacity(values.len()));
    for (text, letters) in values.iter().zip(&letters) {
        check_budget()?;
        results.push(text.zip(letters).map(|(text, letters)| {
            if letters != listed {
                listed = letters;
                set.clear();
                letters.chars().for_each(|letter| _ = set.insert(letter));
            }
            let is_listed = |letter: char| set.contains(&letter);
            let text = if name == "rtrim" { text } else { text.trim_start_matches(is_listed) };
            if name == "ltrim" { text } else { text.trim_end_matches(is_listed) }
        }));
    }
    Ok(Arc::new(StringViewArray::from(results)))
}

fn has_elements(name: &str, arrays: &ArrayRef, sought: &ArrayRef) -> DfResult<ArrayRef> {
    let (arrays, sought) = (arrays.as_list::<i32>(), sought.as_list::<i32>());
    let converter = RowConverter::new(vec![SortField::new(arrays.value_type())])?;
    let has = |(array, sought): (ArrayRef, ArrayRef)| -> DfResult<bool> {
        check_budget()?;
        let sought = converter.convert_columns(&[cast(&sought, array.data_type())?])?;
        let elements = converter.convert_columns(&[array])?;
        let elements: HashSet<_> = elements.iter().collect();
        let mut found = sought.iter().map(|element| elements.contains(&element));
        Ok(if name == "array_has_all" { found.all(|it| it) } else { found.any(|it| it) })
    };
    let results = arrays.iter().zip(sought.iter()).map(|(array, sought)| array.zip(sought).map(has).transpose());
    Ok(Arc::new(results.collect::<DfResult<BooleanArray>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::common::utils::datafusion_strsim::levenshtein;

    proptest::proptest! {
        #[test]
        fn the_edit_distance_equals_that_of_short_strings(from in "[abé]{0,9}", to in "[abé]{0,9}") {
            assert_eq!(edit_distance(&from, &to, &mut Meter::default()), Ok(levenshtein(&from, &to) as i64));
        }
    }
}
