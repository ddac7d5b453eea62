//! The part of an assignment that depends on the type of its source, which a `Value` does not show.
//!
//! A CHAR is a padded string, a REAL is a double, and on the light executor a UUID is a string, as a timestamp is
//! in DataFusion's results. Both executors apply these casts to the rows of their queries; `coerce_to_column` does the
//! rest.

use crate::plain_numeric::PADDED_SCALE;
use model::conversion::convert;
use model::interval::Interval;
use model::temporal::MICROS_PER_DAY;
use model::{ColumnType, Result, Table, Value, array, text};
use postgres::values::Style;
use scalar::{Type, text_format};
use sql_cluster::Schema;

/// For each column of a query, the type of the column that it is assigned to; None if it is not assigned.
pub(crate) type TargetTypes = Vec<Option<ColumnType>>;

/// Returns the target types of a query whose first `skipped` values are not assigned, and whose others go to these
/// columns.
pub(crate) fn target_types(table: &Table, skipped: usize, columns: &[usize]) -> TargetTypes {
    std::iter::repeat_n(None, skipped).chain(columns.iter().map(|at| Some(table.columns[*at].ty))).collect()
}

/// The positions in a row whose values are converted.
#[derive(Debug, Default)]
pub(crate) struct SourceCasts {
    /// Each with its type and the intermediate type that it is converted to.
    to_intermediate: Vec<(usize, ColumnType, ColumnType)>,
    /// Those for `typed_cast`, each with its type and that of its target.
    typed: Vec<(usize, ColumnType, ColumnType)>,
    /// The vectors of the catalog that become text.
    vectors: Vec<usize>,
    style: Style,
}

impl SourceCasts {
    pub fn new(sources: &[Option<ColumnType>], targets: &[Option<ColumnType>]) -> Self {
        let pairs = sources.iter().copied().zip(targets.iter().copied()).enumerate();
        let to_intermediate = pairs.filter_map(|(at, (from, to))| Some((at, from?, intermediate_type(from?, to?)?)));
        Self { to_intermediate: to_intermediate.collect(), ..Self::default() }
    }

    /// Like `new`, for the rows of a query. Without the binder, it pads the numbers that it computes to one scale.
    pub fn of_query(sources: &[Option<ColumnType>], targets: &[Option<ColumnType>], schema: &dyn Schema) -> Self {
        let mut casts = Self::new(sources, targets);
        let pairs = sources.iter().zip(targets).enumerate().filter_map(|(at, (from, to))| Some((at, (*from)?, (*to)?)));
        if schema.uses_binder() {
            casts.typed.extend(pairs.filter(|(_, from, to)| needs_typed_cast(*from, *to)));
            if !casts.typed.is_empty() {
                casts.style = schema.style();
            }
        } else {
            let is_padded = |ty| matches!(ty, ColumnType::Decimal { scale: PADDED_SCALE.., .. });
            casts.to_intermediate.extend(pairs.filter(|(_, from, to)| is_padded(*from) && *to == ColumnType::NUMERIC));
        }
        casts
    }

    /// See `RowStream::is_vector`.
    pub fn with_vectors(mut self, is_vector: impl Fn(usize) -> bool) -> Self {
        let printed = self.typed.extract_if(.., |(at, _, to)| is_vector(*at) && text::is_text(*to));
        self.vectors = printed.map(|(at, ..)| at).collect();
        self
    }

    pub fn is_empty(&self) -> bool {
        self.to_intermediate.is_empty() && self.typed.is_empty() && self.vectors.is_empty()
    }

    /// Converts the row's values in place to their intermediate types.
    ///
    /// Errors: `WrongType`, `ValueOutOfRange`.
    pub fn apply(&self, row: &mut [Value]) -> Result<()> {
        for &at in &self.vectors {
            if let Value::Array(numbers) = &row[at] {
                row[at] = Value::Text(numbers.iter().map(Value::to_string).collect::<Vec<_>>().join(" "));
            }
        }
        for &(at, from, to) in &self.typed {
            row[at] = typed_cast(std::mem::replace(&mut row[at], Value::Null), from, to, &self.style)?;
        }
        for &(at, from, to) in &self.to_intermediate {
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

/// Whether a setting other than the time zone affects the text of a type's values.
pub(crate) fn has_styles(ty: ColumnType) -> bool {
    matches!(ty.scalar(), ColumnType::Interval | ColumnType::Varbinary | ColumnType::Real | ColumnType::Double)
}

/// Whether the storage lacks PostgreSQL's assignment cast between these types, or has another one.
pub(crate) fn needs_typed_cast(from: ColumnType, to: ColumnType) -> bool {
    use ColumnType as T;
    match (from.element(), to.element()) {
        (Some(T::Char { .. }), Some(to)) => matches!(to, T::Text | T::Varchar { .. }),
        (Some(from), Some(to)) => needs_typed_cast(from, to),
        (Some(_), None) => text::is_text(to),
        (None, Some(_)) => false,
        (None, None) => {
            text::is_text(to) && (has_styles(from) || from == T::Inet) || (from, to) == (T::Interval, T::Time)
        }
    }
}

/// Applies a cast for which `needs_typed_cast` holds to a value as a query returns it, apart from the length of its target.
pub(crate) fn typed_cast(value: Value, from: ColumnType, to: ColumnType, style: &Style) -> Result<Value> {
    use ColumnType as T;
    Ok(match value {
        Value::Null => Value::Null,
        Value::Array(items) if to.element().is_some() => {
            let cast = |item| typed_cast(item, from.scalar(), to.scalar(), style);
            Value::Array(items.into_iter().map(cast).collect::<Result<_>>()?)
        }
        Value::Array(_) if from.element().is_none() => return Err(array::multidimensional_array_error()),
        Value::Text(span) if to == T::Time => Value::Time(span.parse::<Interval>()?.micros.rem_euclid(MICROS_PER_DAY)),
        value if matches!(from, T::Inet | T::Char { .. }) => convert(value, Some(from), T::Text)?,
        value => {
            // A result has its dates and times as strings.
            let value = if from.scalar().is_temporal() { value.coerce(from)? } else { value };
            Value::Text(text_format::write(&value, &Type::of_column(from, None), style)?.into_owned())
        }
    })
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
