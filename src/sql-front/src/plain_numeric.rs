//! The decimal that stands for NUMERIC without a precision in signatures, over IPROTO, and in columns before format 23.

use model::ColumnType;
use model::types::DECIMAL_PRECISION_MAX;

/// Its scale. The zeros at the end of a value are padding.
pub const PADDED_SCALE: u8 = 10;

pub const PLAIN_NUMERIC: ColumnType = ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, scale: PADDED_SCALE };

/// Replaces `PLAIN_NUMERIC`, also as an element, with the type that it stands for.
pub fn with_all_digits(ty: ColumnType) -> ColumnType {
    match ty {
        PLAIN_NUMERIC => ColumnType::NUMERIC,
        _ if ty.scalar() == PLAIN_NUMERIC => ColumnType::NUMERIC.array(),
        _ => ty,
    }
}

/// The most digits after the point that a NUMERIC without a precision has among inputs of these types.
pub fn plain_scale_max(inputs: impl IntoIterator<Item = ColumnType>) -> Option<u32> {
    inputs.into_iter().all(|ty| ty.scalar() != ColumnType::NUMERIC).then_some(PADDED_SCALE.into())
}
