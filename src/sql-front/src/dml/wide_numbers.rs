//! The binder computes a NUMERIC with all its digits, and a result has one that no decimal holds as its text. The
//! storage reads only decimals, so such a value is first rounded to the scale of its column.

use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Result, Value};
use scalar::Numeric;

/// Rounds the values of a row that are stored in columns of exact numbers.
///
/// Errors: `ValueOutOfRange`.
pub(super) fn round_row(
    row: &mut [Value],
    sources: &[Option<ColumnType>],
    targets: &[Option<ColumnType>],
) -> Result<()> {
    for (value, types) in row.iter_mut().zip(sources.iter().zip(targets)) {
        let (Some(source), Some(target)) = types else { continue };
        match (source.scalar(), target.scalar()) {
            (ColumnType::Decimal { .. }, ColumnType::Decimal { scale, .. }) => round(value, scale)?,
            (ColumnType::Decimal { .. }, target) if target.is_integer() => round(value, 0)?,
            _ => {}
        }
    }
    Ok(())
}

fn round(value: &mut Value, scale: u8) -> Result<()> {
    match value {
        Value::Array(items) => items.iter_mut().try_for_each(|item| round(item, scale))?,
        Value::Text(text) => {
            // The storage refuses NaN.
            if let Some(decimal) =
                text.parse::<Numeric>()?.fit(DECIMAL_PRECISION_MAX.into(), scale.into())?.to_decimal()
            {
                *value = Value::Decimal(decimal);
            }
        }
        _ => {}
    }
    Ok(())
}
