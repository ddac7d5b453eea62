//! How tables and queries hold a NUMERIC without a precision.

use model::ColumnType;
use model::types::DECIMAL_PRECISION_MAX;

/// Its scale. The zeros at the end of a value are padding.
pub const PADDED_SCALE: u8 = 10;

pub const PLAIN_NUMERIC: ColumnType = ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, scale: PADDED_SCALE };
