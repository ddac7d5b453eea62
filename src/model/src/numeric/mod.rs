//! NUMERIC as in PostgreSQL: an exact number with a scale of its own, NaN, or an infinity.

mod arithmetic;
pub mod column;
mod convert;
mod fixed_point;
pub mod narrow;
mod powers;
mod rounding;
#[cfg(test)]
mod tests;
mod text;
mod undefined;

pub use rounding::Rounding;
pub use undefined::Undefined;

use crate::{Code, Error, Result, sqlstate};
use num_bigint::{BigInt, Sign};
use std::borrow::Cow;
use std::cmp::Ordering;

/// The maximum numbers of digits before and after the point.
pub const WHOLE_DIGITS_MAX: u32 = 131_072;
pub const SCALE_MAX: u32 = 16_383;
const INEXACT_SCALE_MAX: u32 = 1_000;
const SIGNIFICANT_DIGITS_MIN: i32 = 16;
/// PostgreSQL stores digits in groups, counted from the point, and this shows in the scales of quotients and roots.
const GROUP_DIGITS: i32 = 4;

/// Equality and order are by value: 1.0 equals 1.00. NaN equals itself, and follows all numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Numeric {
    NegativeInfinity,
    Finite(Finite),
    Infinity,
    NaN,
}

/// `unscaled` / 10^`scale`.
#[derive(Clone, Debug)]
pub struct Finite {
    unscaled: BigInt,
    scale: u32,
}

fn power_of_ten(exponent: u32) -> BigInt {
    10u128.checked_pow(exponent).map_or_else(|| BigInt::from(10).pow(exponent), BigInt::from)
}

/// The scale of a result that cannot be exact and is about 10^`exponent`: enough for the digits of a float, and no less
/// than the scale of the operands.
fn inexact_scale(exponent: i32, operand_scale: u32) -> u32 {
    u32::try_from(SIGNIFICANT_DIGITS_MIN - exponent).unwrap_or(0).max(operand_scale).min(INEXACT_SCALE_MAX)
}

#[cold]
fn data_error(sqlstate: &str, message: impl Into<String>) -> Error {
    Error::precise(Code::ValueOutOfRange, sqlstate, message)
}

#[cold]
pub fn division_by_zero() -> Error {
    Error::new(Code::DivisionByZero, "division by zero")
}

#[cold]
fn overflow() -> Error {
    data_error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format")
}

impl Numeric {
    /// Returns `unscaled` / 10^`scale`.
    pub fn new(unscaled: i128, scale: u8) -> Self {
        Self::Finite(Finite { unscaled: unscaled.into(), scale: scale.into() })
    }

    pub fn is_finite(&self) -> bool {
        matches!(self, Self::Finite(_))
    }

    pub fn is_nan(&self) -> bool {
        matches!(self, Self::NaN)
    }

    pub fn is_zero(&self) -> bool {
        matches!(self, Self::Finite(finite) if finite.is_zero())
    }

    pub fn is_negative(&self) -> bool {
        self.sign() == Sign::Minus
    }

    /// The number of digits after the point; None unless the number is finite.
    pub fn scale(&self) -> Option<u32> {
        if let Self::Finite(finite) = self { Some(finite.scale) } else { None }
    }

    /// Zero and NaN have none.
    fn sign(&self) -> Sign {
        match self {
            Self::NegativeInfinity => Sign::Minus,
            Self::Finite(finite) => finite.unscaled.sign(),
            Self::Infinity => Sign::Plus,
            Self::NaN => Sign::NoSign,
        }
    }

    /// An infinity without a sign is NaN.
    fn infinity(sign: Sign) -> Self {
        match sign {
            Sign::Minus => Self::NegativeInfinity,
            Sign::NoSign => Self::NaN,
            Sign::Plus => Self::Infinity,
        }
    }
}

impl Finite {
    fn new(unscaled: impl Into<BigInt>, scale: u32) -> Self {
        Self { unscaled: unscaled.into(), scale }
    }

    fn is_zero(&self) -> bool {
        self.unscaled.sign() == Sign::NoSign
    }

    /// The digits at a scale that is at least this number's.
    fn unscaled_at(&self, scale: u32) -> Cow<'_, BigInt> {
        match scale - self.scale {
            0 => Cow::Borrowed(&self.unscaled),
            added => Cow::Owned(&self.unscaled * power_of_ten(added)),
        }
    }

    /// The power of ten of the first digit; None for zero.
    fn exponent(&self) -> Option<i32> {
        let magnitude = self.unscaled.magnitude();
        let unscaled_exponent = if let Ok(narrow) = u128::try_from(magnitude) {
            narrow.checked_ilog10()?
        } else {
            let upper_bound = (magnitude.bits() as f64 * std::f64::consts::LOG10_2) as u32;
            upper_bound - u32::from(magnitude < power_of_ten(upper_bound).magnitude())
        };
        Some(unscaled_exponent as i32 - self.scale as i32)
    }

    /// Ends a computation, whose steps may exceed the limits of the type.
    fn checked(self) -> Result<Numeric> {
        const SHORT_BITS_MAX: u64 = 4_096;
        if self.unscaled.bits() > SHORT_BITS_MAX {
            // A product of two such numbers takes a step for each pair of their words.
            crate::budget::check_after((self.unscaled.bits() as usize / 128).pow(2))?;
        }
        // A digit takes more than three bits, and bits are cheaper to count.
        if self.unscaled.bits() / 3 >= WHOLE_DIGITS_MAX.into() && self.exponent() >= Some(WHOLE_DIGITS_MAX as i32) {
            return Err(overflow());
        }
        Ok(Numeric::Finite(self))
    }
}

impl Ord for Finite {
    fn cmp(&self, other: &Self) -> Ordering {
        let scale = self.scale.max(other.scale);
        self.unscaled_at(scale).cmp(&other.unscaled_at(scale))
    }
}

impl PartialOrd for Finite {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Finite {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Finite {}
