//! Logarithms and exponentials to any number of places.
//!
//! Both sum a power series in binary fixed point, where rescaling a product is a shift.

use super::arithmetic::words;
use super::{Finite, Rounding, power_of_ten};
use crate::Result;
use crate::budget::Meter;
use num_bigint::BigInt;
use std::f64::consts::LOG2_10;

/// These absorb the rounding errors of all steps, which add up to less than 40 bits.
const GUARD_BITS: u64 = 96;
/// The argument of the exponential series is halved until it begins with this many zero bits after the point.
const LEADING_ZERO_BITS: u64 = 8;

/// Computes with integers that stand for multiples of 2^-`fraction_bits`.
struct FixedPoint {
    fraction_bits: u64,
    meter: Meter,
}

/// The natural logarithm of a positive number.
pub(super) fn ln(x: &Finite, scale: u32) -> Result<Finite> {
    let mut fixed = FixedPoint::with_digits(scale);
    // The series converges quickly only near 1, so the nearest power of two is taken out.
    let twos = (x.approximate_log10() * LOG2_10).round() as i64;
    let mut logarithm = fixed.ln_of_ratio(&x.unscaled << (-twos).max(0), power_of_ten(x.scale) << twos.max(0))?;
    if twos != 0 {
        logarithm += fixed.ln_of_ratio(2.into(), 1.into())? * twos;
    }
    Ok(fixed.to_finite(logarithm, scale))
}

/// The exponential of a number whose magnitude is at most some thousands.
pub(super) fn exp(x: &Finite, scale: u32) -> Result<Finite> {
    let whole_digits = (x.approximate() * std::f64::consts::LOG10_E).ceil() as u32;
    let mut fixed = FixedPoint::with_digits(whole_digits + scale);
    let argument = (&x.unscaled << fixed.fraction_bits) / power_of_ten(x.scale);
    let halvings = (argument.bits() + LEADING_ZERO_BITS).saturating_sub(fixed.fraction_bits);
    let mut result = fixed.exp_series(&(argument >> halvings))?;
    for _ in 0..halvings {
        result = fixed.multiply(&result, &result)?;
    }
    Ok(fixed.to_finite(result, scale))
}

impl FixedPoint {
    fn with_digits(digits: u32) -> Self {
        Self { fraction_bits: (f64::from(digits) * LOG2_10) as u64 + GUARD_BITS, meter: Meter::default() }
    }

    fn one(&self) -> BigInt {
        BigInt::from(1) << self.fraction_bits
    }

    fn to_finite(&self, x: BigInt, scale: u32) -> Finite {
        Finite::new(Rounding::Nearest.divide(&(x * power_of_ten(scale)), &self.one()), scale)
    }

    fn multiply(&mut self, a: &BigInt, b: &BigInt) -> Result<BigInt> {
        self.meter.add(words(a) * words(b))?;
        Ok((a * b) >> self.fraction_bits)
    }

    /// ln(a / b) = 2 (z + z^3 / 3 + z^5 / 5 + ...), where z = (a - b) / (a + b).
    fn ln_of_ratio(&mut self, a: BigInt, b: BigInt) -> Result<BigInt> {
        let mut power = ((&a - &b) << self.fraction_bits) / (a + b);
        let square = self.multiply(&power, &power)?;
        let (mut sum, mut divisor) = (BigInt::ZERO, 1u32);
        // A shift rounds down, so a negative power ends at -1.
        while power.bits() > 1 {
            sum += &power / divisor;
            power = self.multiply(&power, &square)?;
            divisor += 2;
        }
        Ok(sum * 2)
    }

    /// exp(x) = 1 + x + x^2 / 2! + x^3 / 3! + ...
    fn exp_series(&mut self, x: &BigInt) -> Result<BigInt> {
        let (mut sum, mut term, mut divisor) = (BigInt::ZERO, self.one(), 1u32);
        while term != BigInt::ZERO {
            sum += &term;
            term = self.multiply(&term, x)? / divisor;
            divisor += 1;
        }
        Ok(sum)
    }
}
