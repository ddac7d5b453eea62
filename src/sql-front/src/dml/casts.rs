//! The part of an assignment that depends on the type of its source, which a `Value` does not show.
//!
//! A CHAR is a padded string, a REAL is a double, and on the light executor a UUID is a string, as a timestamp is
//! in DataFusion's results. Both executors apply these casts to the rows of their queries; `coerce_to_column` does the
//! rest.

use crate::plain_numeric::PADDED_SCALE;
use model::conversion::convert;
use model::{ColumnType, Result, Table, Value, text};
use sql_cluster::Schema;

/// For each column of a query, the type of the column that it is assigned to; None if it is not assigned.
pub(crate) type TargetTypes = Vec<Option<ColumnType>>;

/// Returns the target types of a query whose first `skipped` values are not assigned, and whose others go to these
/// columns.
pub(crate) fn target_types(table: &Table, skipped: usize, columns: &[usize]) -> TargetTypes {
    std::iter::repeat_n(None, skipped).chain(columns.iter().map(|at| Some(table.columns[*at].ty))).collect()
}

/// Positions in a row, each with its type and the intermediate type that it is converted to.
#[derive(Debug, Default)]
pub(crate) struct SourceCasts(Vec<(usize, ColumnType, ColumnType)>);

impl SourceCasts {
    pub fn new(sources: &[Option<ColumnType>], targets: &[Option<ColumnType>]) -> Self {
        let pairs = sources.iter().copied().zip(targets.iter().copied()).enumerate();
        Self(pairs.filter_map(|(at, (from, to))| Some((at, from?, intermediate_type(from?, to?)?))).collect())
    }

    /// Like `new`, for the rows of a query. Without the binder, it pads the numbers that it computes to one scale.
    pub fn of_query(sources: &[Option<ColumnType>], targets: &[Option<ColumnType>], schema: &dyn Schema) -> Self {
        let mut casts = Self::new(sources, targets);
        let pairs = sources.iter().zip(targets).enumerate().filter(|_| !schema.uses_binder());
        casts.0.extend(pairs.filter_map(|(at, (from, to))| match from.zip(*to)? {
            (from @ ColumnType::Decimal { scale: PADDED_SCALE.., .. }, to @ ColumnType::NUMERIC) => {
                Some((at, from, to))
            }
            _ => None,
        }));
        casts
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Converts the row's values in place to their intermediate types.
    ///
    /// Errors: `WrongType`, `ValueOutOfRange`.
    pub fn apply(&self, row: &mut [Value]) -> Result<()> {
        for &(at, from, to) in &self.0 {
            match (from, &mut row[at]) {
                (ColumnType::Decimal { scale, .. }, Value::Decimal(padded)) if padded.scale == scale => {
                    *padded = padded.normalized();
                }
                (_, value) if from.scalar() == ColumnType::Real => round_reals(value),
                _ => {}
            }
            row[at] = convert(std::mem::replace(&mut row[at], Value::Null), Some(from), to)?;
        }
        Ok(())
    }
}

/// A CAST to DECIMAL keeps only the digits that every REAL has, as in PostgreSQL.
fn round_reals(value: &mut Value) {
    match value {
        Value::Double(real) => *real = format!("{real:.*e}", f32::DIGITS as usize - 1).parse().unwrap_or(*real),
        Value::Array(items) => items.iter_mut().for_each(round_reals),
        _ => {}
    }
}

fn intermediate_type(from: ColumnType, to: ColumnType) -> Option<ColumnType> {
    use ColumnType as T;
    match (from.scalar(), to.scalar()) {
        _ if from.element().is_some() != to.element().is_some() => None,
        (T::Char { .. }, T::Char { .. }) | (T::Uuid, T::Uuid) => None,
        (T::Char { .. }, _) if from.element().is_none() => Some(T::Text),
        (T::Real, T::Decimal { .. }) | (T::Real | T::Double, T::Numeric { .. }) => Some(to),
        (T::Bit { .. }, other) if !other.is_bit_string() && !text::is_text(other) => Some(to),
        (T::Timestamp | T::TimestampTz, T::Time) => Some(from),
        (T::Uuid, to) if !text::is_text(to) => Some(from),
        _ => None,
    }
}
