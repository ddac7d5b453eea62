//! The values of `ColumnType::Numeric`. One is a decimal if it has at most 38 digits. Otherwise it is *wide*, and is the
//! text that PostgreSQL prints.
//!
//! An index of Tarantool compares decimals by value, and puts all strings after them. So it finds equal values only in
//! their *key form*, in which a wide value has no zeros at the end of its fraction. Values of a declared scale need
//! none, because equal ones have the same text.

use super::Numeric;
use crate::program::{CompiledExpression, Step};
use crate::types::DECIMAL_PRECISION_MAX;
use crate::{Check, Code, ColumnType, Comparand, Decimal, Error, Result, Table, Value};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// The precision and the scale of a NUMERIC that `ColumnType::Decimal` cannot have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeclaredDigits {
    pub precision: u16,
    pub scale: i16,
}

impl From<Numeric> for Value {
    fn from(number: Numeric) -> Self {
        number.to_decimal().map_or_else(|| Self::Text(number.to_string()), Self::Decimal)
    }
}

impl ColumnType {
    /// NUMERIC without a precision.
    pub const NUMERIC: Self = Self::Numeric { digits: None };

    /// Whether this is `Numeric`, or an array of it.
    pub fn has_wide_numbers(self) -> bool {
        matches!(self.scalar(), Self::Numeric { .. })
    }

    /// Returns the decimal that stands for a `Numeric` where the binder does not plan, and any other type as it is.
    pub fn with_numeric_as_decimal(self) -> Self {
        match self {
            Self::Numeric { digits } => {
                let scale = digits.map_or(10, |it| it.scale.clamp(0, DECIMAL_PRECISION_MAX.into()) as u8);
                Self::Decimal { precision: DECIMAL_PRECISION_MAX, scale }
            }
            Self::Array(element) => Self::from(element).with_numeric_as_decimal().array(),
            other => other,
        }
    }
}

/// Whether a value of a numeric type, or an element of such an array, is wide.
pub fn is_wide(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(is_wide),
        other => matches!(other, Value::Text(_)),
    }
}

/// A double stands for the shortest number that is read back as it, which is what the user wrote.
///
/// Errors: `WrongType`, `ValueOutOfRange`.
pub fn number_of(value: &Value) -> Result<Numeric> {
    match value {
        Value::Integer(integer) => Ok((*integer).into()),
        Value::Decimal(decimal) => Ok((*decimal).into()),
        Value::Double(double) => double.to_string().parse(),
        Value::Text(text) => text.parse(),
        other => Err(other.wrong_type(ColumnType::NUMERIC)),
    }
}

/// Converts a value that is not NULL for a column.
pub(crate) fn coerce(value: Value, digits: Option<DeclaredDigits>) -> Result<Value> {
    match (value, digits) {
        (Value::Integer(integer), None) => Ok(Value::Decimal(Decimal::from(integer))),
        (Value::Decimal(decimal), None) if decimal.fit(DECIMAL_PRECISION_MAX, decimal.scale).is_some() => {
            Ok(Value::Decimal(decimal))
        }
        (other, None) => number_of(&other).map(Value::from),
        (other, Some(DeclaredDigits { precision, scale })) => number_of(&other)?.fit(precision, scale).map(Value::from),
    }
}

/// Returns the form under which an index has the values that equal this one.
pub(crate) fn comparand(searched: Value, digits: Option<DeclaredDigits>) -> Result<Comparand> {
    let value = match (coerce(searched, None)?, digits) {
        (decimal @ Value::Decimal(_), None) => decimal,
        (other, _) => {
            let number = number_of(&other)?;
            let fitted = digits.and_then(|it| number.fit(it.precision, it.scale).ok()).filter(|it| *it == number);
            fitted.unwrap_or_else(|| number.trim_scale()).into()
        }
    };
    Ok(Comparand { value, side: Ordering::Equal })
}

pub(crate) fn has_key_form(value: &Value) -> bool {
    !matches!(value, Value::Text(text) if text.ends_with('0') && text.contains('.'))
}

impl Table {
    /// The columns whose values must have the key form, because constraints look them up in indexes.
    pub fn numeric_key_columns(&self) -> impl Iterator<Item = usize> {
        let unique = self.unique_indexes().flat_map(|index| &index.columns);
        let foreign = self.constraints.foreign_keys.iter().flat_map(|key| &key.columns);
        let all = self.primary_key.iter().chain(unique).chain(foreign).copied();
        all.filter(|at| self.columns.get(*at).is_some_and(|column| column.ty == ColumnType::NUMERIC))
    }
}

impl Check {
    /// Returns a temporary constraint for a column that is becoming one of `Table::numeric_key_columns`.
    pub fn numeric_key(column: &str, position: usize) -> Self {
        let steps = vec![Step::Column(position), Step::HasKeyForm];
        Self { name: format!("{column} can be a key"), program: CompiledExpression { text: column.into(), steps } }
    }
}

pub(crate) fn key_form_error(column: &str) -> Error {
    let message = format!(
        "column \"{column}\" is in a primary, unique or foreign key, where a number of more than \
         {DECIMAL_PRECISION_MAX} digits cannot end in a zero after the point"
    );
    Error::new(Code::ValueOutOfRange, message).with_hint("apply trim_scale, or declare the column's scale")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NUMBER: &str = "(-?[019]{1,3}(\\.[019]{0,3}0{0,45})?(e-?[0-4]?[0-2])?|NaN|-?inf)";

    fn stored(text: &str, digits: Option<(u16, i16)>) -> Result<Value> {
        let digits = digits.map(|(precision, scale)| DeclaredDigits { precision, scale });
        Value::Text(text.into()).coerce(ColumnType::Numeric { digits })
    }

    #[test]
    fn a_value_keeps_its_scale_or_gets_the_declared_one() {
        let shown = |text, digits| stored(text, digits).map(|it| it.to_string()).map_err(|error| error.code);
        assert_eq!(shown("19.90", None).as_deref(), Ok("19.90"));
        assert_eq!(shown("3.5e-12", None).as_deref(), Ok("0.0000000000035"));
        assert_eq!(shown(" -inf", None).as_deref(), Ok("'-Infinity'"));
        assert_eq!(shown("1e38", None), Ok(format!("'1{}'", "0".repeat(38))));
        assert_eq!(shown("1.005", Some((50, 2))).as_deref(), Ok("1.01"));
        assert_eq!(shown("1250", Some((2, -2))).as_deref(), Ok("1300"));
        assert_eq!(shown("1e48", Some((50, 2))), Err(Code::ValueOutOfRange));
        assert_eq!(shown("1,5", None), Err(Code::WrongType));
    }

    proptest! {
        #[test]
        fn a_search_finds_exactly_the_equal_keys(first in NUMBER, second in NUMBER, scale in prop::option::of(0..45i16)) {
            let digits = scale.map(|scale| DeclaredDigits { precision: 100, scale });
            if let Ok(key) = stored(&first, scale.map(|scale| (100, scale)))
                && (digits.is_some() || has_key_form(&key))
            {
                for searched in [Value::Text(second.clone()), key.clone()] {
                    let is_equal = number_of(&searched).unwrap() == number_of(&key).unwrap();
                    prop_assert_eq!(comparand(searched, digits).unwrap().value == key, is_equal);
                }
            }
        }
    }
}
