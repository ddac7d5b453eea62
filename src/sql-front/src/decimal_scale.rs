//! Finds the type for decimals that a query has computed, when they go into another query as literals.
//!
//! The scale of a wide product depends on its values (docs/decisions/0072), so a query without rows may give it another.

use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Value};

/// The digits that the decimals of a column need before and after the point.
#[derive(Clone, Copy, Default)]
pub struct NeededDigits {
    whole: u8,
    fraction: u8,
}

impl NeededDigits {
    #[must_use]
    pub fn with(self, value: &Value) -> Self {
        match value {
            Value::Decimal(decimal) => {
                let decimal = decimal.normalized();
                let digits = decimal.unscaled.unsigned_abs().checked_ilog10().map_or(0, |power| power as u8 + 1);
                let whole = self.whole.max(digits.saturating_sub(decimal.scale));
                Self { whole, fraction: self.fraction.max(decimal.scale) }
            }
            Value::Array(items) => items.iter().fold(self, Self::with),
            _ => self,
        }
    }

    /// Like `with`, for a NUMERIC of the binder, which is a text if no decimal holds it.
    #[must_use]
    pub fn with_numeric(self, value: &Value) -> Self {
        match value {
            Value::Text(text) => {
                let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
                let count = |digits: &str| digits.len().min(DECIMAL_PRECISION_MAX.into()) as u8;
                Self {
                    whole: self.whole.max(count(whole.trim_start_matches(['-', '0']))),
                    fraction: self.fraction.max(count(fraction.trim_end_matches('0'))),
                }
            }
            Value::Array(items) => items.iter().fold(self, Self::with_numeric),
            other => self.with(other),
        }
    }

    /// Returns the type with the nearest scale that holds all the values.
    pub fn adjust(self, ty: ColumnType) -> ColumnType {
        match ty {
            ColumnType::Decimal { precision: precision @ DECIMAL_PRECISION_MAX, scale } => {
                let scale = scale.max(self.fraction).min(precision.saturating_sub(self.whole));
                ColumnType::Decimal { precision, scale }
            }
            ColumnType::Array(element) => self.adjust(element.into()).array(),
            other => other,
        }
    }
}
