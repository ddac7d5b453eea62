//! Changing a column's type: how values are converted, and what the table definition records about it.
//!
//! Values are never converted in place. A successor column is appended, and storages derive its value for every row. It
//! then takes over the old column's name and its place in the user-visible column order.

use crate::array;
use crate::error::Result;
use crate::inet::Inet;
use crate::numeric::Numeric;
use crate::program::CompiledExpression;
use crate::text;
use crate::types::ColumnType;
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The part of a table's definition that results from column type changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ColumnRewrites {
    /// The order in which users see the columns, as stored positions. Columns that are not listed follow in stored
    /// order.
    pub order: Vec<usize>,
    /// The expressions, by column position, with which every write computes the trailing columns from the earlier ones
    /// while a schema change is pending. One that renames labels reads its own column, and serves only to copy rows.
    pub derived: BTreeMap<usize, CompiledExpression>,
    /// Requests built for an older version of the definition are refused: they use columns that are no longer
    /// maintained, or would miss a trigger.
    pub version_min: u64,
}

impl ColumnRewrites {
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Maps a column's logical position, counting hidden columns, to its position in the stored tuple.
    pub fn stored_position(&self, place: usize) -> usize {
        self.order.get(place).copied().unwrap_or(place)
    }

    /// Returns the position of the column that the one at `successor` was converted from; the two have swapped places.
    pub fn source_column(&self, successor: usize) -> usize {
        self.stored_position(successor)
    }

    /// Swaps the last column, at `successor`, with the one at `position` in the user-visible order.
    pub(crate) fn swap_with_converted_column(&mut self, position: usize, successor: usize) {
        let before = (0..successor).map(|place| self.stored_position(place));
        self.order = before.map(|at| if at == position { successor } else { at }).chain([position]).collect();
    }
}

/// Converts a value to type `to`. `from` is its declared type, if it has one.
///
/// Errors: `WrongType`, `ValueOutOfRange`. A string that is too long is not truncated.
pub fn convert(value: Value, from: Option<ColumnType>, to: ColumnType) -> Result<Value> {
    use ColumnType as T;
    let value = match value {
        Value::Text(padded) if matches!(from, Some(T::Char { .. })) => Value::Text(padded.trim_end_matches(' ').into()),
        Value::Text(address) if from == Some(T::Inet) => Value::Text(address.parse::<Inet>()?.with_prefix()),
        Value::Text(bits) if from.is_some_and(T::is_bit_string) && !to.is_bit_string() && !text::is_text(to) => {
            Value::Integer(crate::bits::to_integer(&bits, to)?)
        }
        // A number that no decimal holds.
        Value::Text(digits) if matches!(from, Some(T::Decimal { .. } | T::Numeric { .. })) && to.is_integer() => {
            text::read(&digits, T::Decimal { precision: 38, scale: 0 })?
        }
        Value::Double(number) if matches!(to, T::Numeric { .. }) => {
            Numeric::from_float(number, if from == Some(T::Real) { f32::DIGITS } else { f64::DIGITS })?.into()
        }
        Value::Array(items) if text::is_text(to) => Value::Text(array::to_text(&items, from == Some(T::Real.array()))),
        Value::Array(items) if to.element().is_some() => {
            return array::convert(items, to, &|item, to| convert(item, from.map(T::scalar), to));
        }
        Value::Boolean(truth) if to.is_integer() => Value::Integer(truth.into()),
        Value::Integer(number) if to == T::Boolean => Value::Boolean(number != 0),
        Value::Double(number) if text::is_text(to) || matches!(to, T::Decimal { .. }) => {
            Value::Text(float_text(number, from == Some(T::Real)))
        }
        value => value,
    };
    text::assignment_cast(value, to)
}

/// Returns the shortest string that parses back to the number, with an exponent where PostgreSQL uses one.
pub(crate) fn float_text(number: f64, is_real: bool) -> String {
    let (plain, scientific, digits) = match is_real {
        true => ((number as f32).to_string(), format!("{:e}", number as f32), f32::DIGITS),
        false => (number.to_string(), format!("{number:e}"), f64::DIGITS),
    };
    match scientific.split_once('e').map(|(mantissa, exponent)| (mantissa, exponent.parse::<i64>())) {
        Some((mantissa, Ok(exponent))) if !(-4..digits.into()).contains(&exponent) => {
            format!("{mantissa}e{exponent:+03}")
        }
        _ => plain.replace("inf", "Infinity"),
    }
}
