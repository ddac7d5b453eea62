//! Changes the scale of a NUMERIC.

use super::data_error;
use super::{Finite, Numeric, SCALE_MAX, WHOLE_DIGITS_MAX, power_of_ten};
use crate::{Result, sqlstate};
use num_bigint::{BigInt, BigUint, Sign};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rounding {
    /// A half goes away from zero.
    Nearest,
    TowardZero,
    Floor,
    Ceiling,
}

impl Rounding {
    /// The divisor must not be zero.
    pub(super) fn divide(self, dividend: &BigInt, divisor: &BigInt) -> BigInt {
        let sign = dividend.sign() * divisor.sign();
        let bias = match (self, sign) {
            (Self::Nearest, _) => divisor.magnitude() >> 1u8,
            (Self::Floor, Sign::Minus) | (Self::Ceiling, Sign::Plus) => divisor.magnitude() - 1u8,
            _ => BigUint::ZERO,
        };
        BigInt::from_biguint(sign, (bias + dividend.magnitude()) / divisor.magnitude())
    }
}

impl Finite {
    pub(super) fn round(&self, scale: i32, rounding: Rounding) -> Self {
        let (dropped, places) = (self.scale as i32 - scale, scale.unsigned_abs());
        if dropped <= 0 {
            return Self::new(self.unscaled_at(places).into_owned(), places);
        }
        let kept = rounding.divide(&self.unscaled, &power_of_ten(dropped.unsigned_abs()));
        if scale < 0 { Self::new(kept * power_of_ten(places), 0) } else { Self::new(kept, places) }
    }

    pub(super) fn trim_scale(mut self) -> Self {
        // A binary search for the number of zeros, of which there can be thousands.
        let mut step = self.scale.next_power_of_two();
        while step > 0 {
            let factor = power_of_ten(step);
            if step <= self.scale && &self.unscaled % &factor == BigInt::ZERO {
                self = Self::new(self.unscaled / factor, self.scale - step);
            }
            step /= 2;
        }
        self
    }
}

impl Numeric {
    /// Gives the number `scale` digits after the point. A negative scale rounds it to tens, hundreds and so on.
    ///
    /// Errors: `ValueOutOfRange`.
    pub fn round(&self, scale: i32, rounding: Rounding) -> Result<Self> {
        let Self::Finite(finite) = self else { return Ok(self.clone()) };
        finite.round(scale.clamp(-(WHOLE_DIGITS_MAX as i32) - 1, SCALE_MAX as i32), rounding).checked()
    }

    /// Removes the zeros at the end of the fraction.
    pub fn trim_scale(self) -> Self {
        if let Self::Finite(finite) = self { Self::Finite(finite.trim_scale()) } else { self }
    }

    /// Rounds the number to NUMERIC(`precision`, `scale`).
    ///
    /// Errors: `ValueOutOfRange`.
    pub fn fit(&self, precision: u16, scale: i16) -> Result<Self> {
        let whole_digits = i32::from(precision) - i32::from(scale);
        match self.round(scale.into(), Rounding::Nearest)? {
            Self::Finite(finite) if finite.exponent() < Some(whole_digits) => Ok(Self::Finite(finite)),
            Self::NaN => Ok(Self::NaN),
            _ => Err(data_error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow")),
        }
    }
}
