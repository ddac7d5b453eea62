//! Roots, logarithms and powers of NUMERIC: their special cases, and the scales of their results.
//!
//! PostgreSQL derives each scale from a rough estimate of the result. Clients see the scale, so the estimates here have
//! the same errors.

use super::arithmetic::words;
use super::{
    Finite, GROUP_DIGITS, INEXACT_SCALE_MAX, Numeric, Rounding, Undefined, WHOLE_DIGITS_MAX, fixed_point,
    inexact_scale, overflow, power_of_ten,
};
use crate::Result;
use crate::budget::Meter;
use num_bigint::BigInt;
use std::cmp::Ordering;
use std::f64::consts::{LN_10, LOG10_2, LOG10_E};

/// From this magnitude on, an exponential overflows or is zero.
const EXP_ARGUMENT_LIMIT: f64 = 6_000.0;
/// The additional digits of an intermediate logarithm.
const GUARD_DIGITS: i32 = 8;
/// Those of repeated squaring, whose error grows with an exponent of up to 10 digits.
const SQUARING_GUARD_DIGITS: u32 = 40;

impl Numeric {
    pub fn sqrt(&self) -> Result<Self> {
        self.sqrt_with_scale(|x| inexact_scale(x.first_group().weight * GROUP_DIGITS / 2 + 1, x.scale))
    }

    /// A standard deviation has the scale of its variance.
    pub fn sqrt_at_own_scale(&self) -> Result<Self> {
        self.sqrt_with_scale(|x| x.scale)
    }

    fn sqrt_with_scale(&self, scale_for: fn(&Finite) -> u32) -> Result<Self> {
        if self.is_negative() {
            return Err(Undefined::RootOfNegative.into());
        }
        let Self::Finite(x) = self else { return Ok(self.clone()) };
        let scale = scale_for(x);
        // One more exact digit decides the rounding.
        let root = integer_sqrt(&x.round(2 * (scale as i32 + 1), Rounding::TowardZero).unscaled)?;
        Finite::new(root, scale + 1).round(scale as i32, Rounding::Nearest).checked()
    }

    pub fn exp(&self) -> Result<Self> {
        match self {
            Self::Finite(x) => x.exp(inexact_scale(x.exponent_of_exp(), x.scale))?.checked(),
            Self::NegativeInfinity => Ok(0.into()),
            Self::Infinity | Self::NaN => Ok(self.clone()),
        }
    }

    pub fn ln(&self) -> Result<Self> {
        let Self::Finite(x) = self.logarithm_argument()? else { return Ok(self.clone()) };
        fixed_point::ln(x, inexact_scale(x.exponent_of_ln(), x.scale))?.checked()
    }

    pub fn log(&self, base: &Self) -> Result<Self> {
        if self.is_nan() || base.is_nan() {
            return Ok(Self::NaN);
        }
        match (base.logarithm_argument()?, self.logarithm_argument()?) {
            (Self::Finite(base), Self::Finite(x)) => x.log(base)?.checked(),
            (Self::Finite(_), _) => Ok(Self::Infinity),
            (_, Self::Finite(_)) => Ok(0.into()),
            _ => Ok(Self::NaN),
        }
    }

    fn logarithm_argument(&self) -> Result<&Self> {
        if self.is_zero() {
            return Err(Undefined::LogarithmOfZero.into());
        }
        if self.is_negative() { Err(Undefined::LogarithmOfNegative.into()) } else { Ok(self) }
    }

    pub fn power(&self, exponent: &Self) -> Result<Self> {
        if self.is_nan() || exponent.is_nan() {
            return Ok(if exponent.is_zero() || *self == 1.into() { 1.into() } else { Self::NaN });
        }
        if self.is_zero() && exponent.is_negative() {
            return Err(Undefined::NegativePowerOfZero.into());
        }
        let integer = exponent.exact_integer();
        if self.is_negative() && exponent.is_finite() && integer.is_none() {
            return Err(Undefined::FractionalPowerOfNegative.into());
        }
        let is_negative = self.is_negative() && integer.as_ref().is_some_and(|integer| integer.bit(0));
        let magnitude = match (self.clone().abs(), exponent, integer.and_then(|integer| integer.try_into().ok())) {
            (Self::Finite(base), _, Some(exponent)) => base.integer_power(exponent)?.checked()?,
            (Self::Finite(base), Self::Finite(exponent), None) => base.real_power(exponent)?.checked()?,
            (base, ..) => match (base.cmp(&1.into()), exponent.cmp(&0.into())) {
                (Ordering::Equal, _) | (_, Ordering::Equal) => 1.into(),
                (base_side, exponent_side) if base_side == exponent_side => Self::Infinity,
                _ => 0.into(),
            },
        };
        Ok(if is_negative { magnitude.negate() } else { magnitude })
    }

    fn exact_integer(&self) -> Option<BigInt> {
        let Self::Finite(x) = self else { return None };
        Some(x.round(0, Rounding::TowardZero)).filter(|whole| whole == x).map(|whole| whole.unscaled)
    }
}

impl Finite {
    /// The nearest float, which may be infinite.
    pub(super) fn approximate(&self) -> f64 {
        format!("{}e-{}", self.unscaled, self.scale).parse().unwrap_or(f64::NAN)
    }

    /// The common logarithm of the magnitude, also beyond the range of floats.
    pub(super) fn approximate_log10(&self) -> f64 {
        let dropped_bits = self.unscaled.bits().saturating_sub(u64::BITS.into());
        let leading = (self.unscaled.magnitude() >> dropped_bits).iter_u64_digits().next().unwrap_or(0);
        (leading as f64).log10() + dropped_bits as f64 * LOG10_2 - f64::from(self.scale)
    }

    /// Estimates the power of ten of this number's exponential.
    fn exponent_of_exp(&self) -> i32 {
        // PostgreSQL has this factor with 15 digits.
        let log10_e = (LOG10_E * 1e15).round() / 1e15;
        (self.approximate().clamp(-EXP_ARGUMENT_LIMIT, EXP_ARGUMENT_LIMIT) * log10_e) as i32
    }

    /// Estimates the power of ten of the natural logarithm of this positive number.
    fn exponent_of_ln(&self) -> i32 {
        if (Self::new(9, 1)..=Self::new(11, 1)).contains(self) {
            return self.subtract(&Self::new(1, 0)).exponent().unwrap_or(0);
        }
        let weight = self.first_group().weight - 1;
        let ln = f64::from(self.leading_groups(weight)).ln() + f64::from(weight * GROUP_DIGITS) * LN_10;
        ln.abs().log10() as i32
    }

    /// The scale at which the natural logarithm has `digits` significant digits and the guard digits.
    fn scale_of_ln(&self, digits: i32) -> u32 {
        (digits + GUARD_DIGITS - self.exponent_of_ln()).max(0).unsigned_abs()
    }

    fn exp(&self, scale: u32) -> Result<Self> {
        match self.approximate() {
            x if x >= EXP_ARGUMENT_LIMIT => Err(overflow()),
            x if x <= -EXP_ARGUMENT_LIMIT => Ok(Self::new(0, scale)),
            _ => fixed_point::exp(self, scale),
        }
    }

    fn log(&self, base: &Self) -> Result<Self> {
        let result_exponent = self.exponent_of_ln() - base.exponent_of_ln();
        let scale = inexact_scale(result_exponent, self.scale.max(base.scale));
        let ln = |x: &Self| fixed_point::ln(x, x.scale_of_ln(scale as i32 + result_exponent));
        ln(self)?.divide(&ln(base)?, scale, Rounding::Nearest)
    }

    /// Computes exp(`exponent` ln x) for an x that is not negative.
    fn real_power(&self, exponent: &Self) -> Result<Self> {
        if self.is_zero() {
            return Ok(Self::new(0, inexact_scale(0, 0)));
        }
        let ln_of_result = |digits| {
            let scale = self.scale_of_ln(digits);
            fixed_point::ln(self, scale).map(|ln| ln.multiply(exponent).round(scale as i32, Rounding::Nearest))
        };
        let result_exponent = ln_of_result(0)?.exponent_of_exp();
        let scale = inexact_scale(result_exponent, self.scale.max(exponent.scale));
        ln_of_result((scale as i32 + result_exponent).max(0))?.exp(scale)
    }

    /// The number must not be negative.
    fn integer_power(&self, exponent: i32) -> Result<Self> {
        let (one, scale) = (Self::new(1, 0), inexact_scale(0, self.scale));
        let result_exponent = if exponent == 0 { 0.0 } else { self.approximate_log10() * f64::from(exponent) };
        if result_exponent > f64::from(WHOLE_DIGITS_MAX + 1) {
            return Err(overflow());
        }
        if result_exponent < -f64::from(INEXACT_SCALE_MAX + 1) {
            return Ok(Self::new(0, scale));
        }
        let digits = result_exponent as u32 + scale + SQUARING_GUARD_DIGITS;
        let (mut power, mut meter, count) = (one.clone(), Meter::default(), exponent.unsigned_abs());
        for bit in (0..u32::BITS - count.leading_zeros()).rev() {
            meter.add(words(&power.unscaled).pow(2))?;
            let square = power.multiply(&power);
            power = if (count >> bit) & 1 == 1 { square.multiply(self) } else { square }.shorten(digits);
        }
        let (dividend, divisor) = if exponent < 0 { (one, power) } else { (power, one) };
        dividend.divide(&divisor, scale, Rounding::Nearest)
    }

    /// Drops the digits of the fraction that follow about `digits` significant ones.
    fn shorten(self, digits: u32) -> Self {
        let dropped = ((self.unscaled.bits() as f64 * LOG10_2) as u32).saturating_sub(digits).min(self.scale);
        if dropped == 0 { self } else { Self::new(self.unscaled / power_of_ten(dropped), self.scale - dropped) }
    }
}

/// The square root, rounded down. Unlike `BigInt::sqrt`, it divides only once at full length, and checks the budget.
fn integer_sqrt(square: &BigInt) -> Result<BigInt> {
    const SHORT_BITS_MAX: u64 = 1_024;
    if square.bits() <= SHORT_BITS_MAX {
        return Ok(square.magnitude().sqrt().into());
    }
    // More than half of the estimate's bits are right, so one step of Newton's method leaves an excess of at most 1.
    let shift = square.bits() / 4 - 2;
    let estimate = integer_sqrt(&(square >> (2 * shift)))? << shift;
    crate::budget::check_after((square.bits() as usize / 128).pow(2))?;
    let root = (square / &estimate + estimate) >> 1u8;
    Ok(if &root * &root > *square { root - 1 } else { root })
}
