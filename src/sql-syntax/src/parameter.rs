//! The types of a statement's parameters, for plans that are made before the values are known.
//!
//! A parameter means the same as a literal of its value. So its type has everything that the rules for literals look
//! at: whether an integer fits 32 bits, and how many digits a number has.

use model::Value;

/// The longest fraction of a number in a string that `ParameterType::Text` tells apart from longer ones.
pub const FRACTION_DIGITS_MAX: usize = 31;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterType {
    /// A value that is only stored in a column, so that its type does not affect the plan.
    Unknown,
    Boolean,
    /// A BIGINT that becomes an INTEGER in arithmetic.
    Integer,
    BigInt,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// A string, with the number of digits after its point if it begins like a number.
    Text {
        fraction_digits: u8,
        /// Whether it is an operand of `||` and is not JSON, so that it cannot be merged with JSONB.
        is_plain_operand: bool,
    },
    Bytes,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    /// The time when the statement began, or the transaction of a PostgreSQL client.
    StatementTime,
    /// The time when a PostgreSQL client sent the statement.
    ClientStatementTime,
}

/// The placeholders of a statement that is planned without their values.
#[derive(Clone, Debug, Default)]
pub struct Parameters {
    /// The number of placeholders before that of the first argument. Those belong to the SQL text, and are substituted.
    pub skipped: usize,
    /// The type of each argument, and whether it is an array with elements of that type.
    pub types: Vec<(ParameterType, bool)>,
}

impl ParameterType {
    /// The type of a value, or of an array's elements. None for NULL, and for an array without one type.
    pub fn of(value: &Value) -> Option<Self> {
        Some(match value {
            Value::Boolean(_) => Self::Boolean,
            Value::Integer(integer) if i32::try_from(*integer).is_ok() => Self::Integer,
            Value::Integer(_) => Self::BigInt,
            Value::Double(_) => Self::Double,
            Value::Decimal(decimal) => {
                let digits = decimal.unscaled.unsigned_abs().checked_ilog10().map_or(1, |log| log as u8 + 1);
                Self::Decimal { precision: digits.max(decimal.scale), scale: decimal.scale }
            }
            Value::Text(text) => Self::Text {
                fraction_digits: fraction_digits(text).min(FRACTION_DIGITS_MAX) as u8,
                is_plain_operand: false,
            },
            Value::Bytes(_) => Self::Bytes,
            Value::Date(_) => Self::Date,
            Value::Time(_) => Self::Time,
            Value::Timestamp(_) => Self::Timestamp,
            Value::TimestampTz(_) => Self::TimestampTz,
            Value::Array(items) => {
                let is_scalar = |item: &&Value| !matches!(item, Value::Array(_));
                let mut types =
                    items.iter().filter(|item| !item.is_null()).map(|item| Self::of(Some(item).filter(is_scalar)?));
                let first = types.next()??;
                types.try_fold(first, |common, ty| common.widened(ty?))?
            }
            Value::Null | Value::Uuid(_) => return None,
        })
    }

    /// The type that holds the values of both types.
    fn widened(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Integer | Self::BigInt, Self::Integer | Self::BigInt) => Some(Self::BigInt),
            (Self::Text { fraction_digits: a, .. }, Self::Text { fraction_digits: b, .. }) => {
                Some(Self::Text { fraction_digits: a.max(b), is_plain_operand: false })
            }
            (Self::Decimal { precision: p, scale: s }, Self::Decimal { precision: q, scale: t }) => {
                let (precision, scale) = ((p - s).max(q - t) + s.max(t), s.max(t));
                (usize::from(precision) <= model::decimal::DIGITS_MAX).then_some(Self::Decimal { precision, scale })
            }
            _ => (self == other).then_some(self),
        }
    }
}

/// The number of digits after the point of a string that may be a number, once its exponent is applied.
pub fn fraction_digits(text: &str) -> usize {
    let rest = text.trim().trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '_'));
    let fraction = rest.strip_prefix('.').unwrap_or(rest);
    let rest = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
    let exponent = rest.strip_prefix(['e', 'E']).and_then(|exponent| exponent.parse::<i32>().ok()).unwrap_or(0);
    (fraction.len() - rest.len()).saturating_add_signed(-(exponent as isize))
}

impl Parameters {
    /// The placeholder of an argument.
    pub fn placeholder(&self, argument: usize) -> String {
        format!("${}", self.skipped + argument + 1)
    }

    /// The argument of a placeholder.
    pub fn argument(&self, placeholder: &str) -> Option<usize> {
        placeholder.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(self.skipped + 1)
    }

    /// Whether an argument is an array, of whose elements the statement has the type.
    pub fn is_array(&self, argument: usize) -> bool {
        self.types.get(argument).is_some_and(|(_, is_array)| *is_array)
    }

    /// The placeholder of one of the current times.
    pub fn time_placeholder(&self, time: ParameterType) -> Option<String> {
        self.types.iter().position(|(ty, _)| *ty == time).map(|at| self.placeholder(at))
    }
}
