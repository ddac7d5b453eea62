//! Columns that change their type: how a value is converted, and what a table keeps of it.
//!
//! Values are never converted in place. The column gets a successor behind all others, which storages derive for every
//! row, and which then takes its name and its place among the columns that users see.

use crate::error::Result;
use crate::program::{Program, Surroundings};
use crate::temporal::MICROS_PER_DAY;
use crate::text;
use crate::types::ColumnType;
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What rewriting its rows adds to a table's definition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rewrites {
    /// Positions of the first columns in the order that users see; the others follow as they are stored.
    pub order: Vec<usize>,
    /// While a change is pending: the last columns by position, each derived from those before it in every write.
    pub derived: BTreeMap<usize, Program>,
    /// Requests made for an earlier version of the definition would use columns that are not kept up any more.
    pub version_min: u64,
}

impl Rewrites {
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// The position of the column that comes at this place for users, hidden ones counted.
    pub fn position(&self, place: usize) -> usize {
        self.order.get(place).copied().unwrap_or(place)
    }

    /// The position of the column that the one at `successor` was converted from: they have changed places.
    pub fn predecessor(&self, successor: usize) -> usize {
        self.position(successor)
    }

    /// Lets the last column, at `successor`, change places with the one at `position`.
    pub(crate) fn succeed(&mut self, position: usize, successor: usize) {
        let before = (0..successor).map(|place| self.position(place));
        self.order = before.map(|at| if at == position { successor } else { at }).chain([position]).collect();
    }

    /// The row with its derived columns, whatever it has in their positions.
    ///
    /// Errors: those of the expressions.
    pub fn derive<'a>(&self, row: &'a dyn Surroundings) -> Result<DerivedRow<'a>> {
        let mut whole = DerivedRow { row, derived: BTreeMap::new() };
        for (position, program) in &self.derived {
            let value = program.evaluate(&whole).map_err(|mut error| {
                error.message = format!("{}: {}", program.text, error.message);
                error
            })?;
            whole.derived.insert(*position, value);
        }
        Ok(whole)
    }
}

/// A row and the values that were derived from it, by position.
pub struct DerivedRow<'a> {
    row: &'a dyn Surroundings,
    pub derived: BTreeMap<usize, Value>,
}

impl Surroundings for DerivedRow<'_> {
    fn column(&self, position: usize) -> Result<Value> {
        self.derived.get(&position).map_or_else(|| self.row.column(position), |value| Ok(value.clone()))
    }
}

/// A value as one of type `to`. `from` is its declared type, where it has one.
///
/// Errors: `WrongType`, `ValueOutOfRange`. A text that is too long is not cut.
pub fn convert(value: Value, from: Option<ColumnType>, to: ColumnType) -> Result<Value> {
    use ColumnType as T;
    let value = match value {
        Value::Text(padded) if matches!(from, Some(T::Char { .. })) => Value::Text(padded.trim_end_matches(' ').into()),
        Value::Boolean(truth) if to.is_integer() => Value::Integer(truth.into()),
        Value::Integer(number) if to == T::Boolean => Value::Boolean(number != 0),
        Value::Timestamp(at) | Value::TimestampTz(at) if to == T::Time => Value::Time(at.rem_euclid(MICROS_PER_DAY)),
        Value::Double(number) if text::is_text(to) || matches!(to, T::Decimal { .. }) => {
            Value::Text(float_text(number, from == Some(T::Real)))
        }
        value => value,
    };
    text::assigned(value, to)
}

/// The shortest text that reads back as the number, with an exponent where PostgreSQL has one.
fn float_text(number: f64, is_real: bool) -> String {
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
