//! The basic operations of NUMERIC, and the functions that are built on them alone.
//!
//! All fail with `ValueOutOfRange` if the result has too many digits, and with the errors of the statement's budget.

use super::{Finite, GROUP_DIGITS, Numeric, Rounding, SCALE_MAX, inexact_scale, overflow, power_of_ten};
use super::{data_error, division_by_zero};
use crate::budget::Meter;
use crate::{Result, sqlstate};
use num_bigint::{BigInt, Sign};

/// The factorial of the next number has too many digits.
const FACTORIAL_ARGUMENT_MAX: i64 = 32_177;

/// The first digit of a number in base 10,000, with its power of that base. Zero has the default.
#[derive(Clone, Copy, Default)]
pub(super) struct FirstGroup {
    pub value: u16,
    pub weight: i32,
}

pub(super) fn quotient_scale(dividend: FirstGroup, divisor: FirstGroup, operand_scale: u32) -> u32 {
    let weight = dividend.weight - divisor.weight - i32::from(dividend.value <= divisor.value);
    inexact_scale(weight * GROUP_DIGITS, operand_scale)
}

/// The size of a number in machine words, as a measure of work.
pub(super) fn words(number: &BigInt) -> usize {
    number.iter_u64_digits().len()
}

impl Finite {
    pub(super) fn first_group(&self) -> FirstGroup {
        let weight = self.exponent().unwrap_or(0).div_euclid(GROUP_DIGITS);
        FirstGroup { value: self.leading_groups(weight) as u16, weight }
    }

    /// The digits up to the end of the group with this weight, which must be the first or the second.
    pub(super) fn leading_groups(&self, weight: i32) -> u32 {
        let digits_after = weight * GROUP_DIGITS + self.scale as i32;
        let factor = power_of_ten(digits_after.unsigned_abs());
        let leading = if digits_after < 0 { &self.unscaled * factor } else { &self.unscaled / factor };
        leading.iter_u32_digits().next().unwrap_or(0)
    }

    fn at_common_scale(&self, other: &Self, operation: impl Fn(&BigInt, &BigInt) -> BigInt) -> Self {
        let scale = self.scale.max(other.scale);
        Self::new(operation(&self.unscaled_at(scale), &other.unscaled_at(scale)), scale)
    }

    pub(super) fn subtract(&self, other: &Self) -> Self {
        self.at_common_scale(other, |a, b| a - b)
    }

    pub(super) fn multiply(&self, other: &Self) -> Self {
        Self::new(&self.unscaled * &other.unscaled, self.scale + other.scale)
    }

    pub(super) fn divide(&self, divisor: &Self, scale: u32, rounding: Rounding) -> Result<Self> {
        if divisor.is_zero() {
            return Err(division_by_zero());
        }
        let dividend_scale = self.scale.max(divisor.scale + scale);
        let quotient = rounding.divide(&self.unscaled_at(dividend_scale), &divisor.unscaled_at(dividend_scale - scale));
        Ok(Self::new(quotient, scale))
    }
}

impl Numeric {
    pub fn negate(self) -> Self {
        match self {
            Self::Finite(finite) => Self::Finite(Finite::new(-finite.unscaled, finite.scale)),
            _ => Self::infinity(-self.sign()),
        }
    }

    pub fn abs(self) -> Self {
        if self.is_negative() { self.negate() } else { self }
    }

    /// Returns -1, 0, 1 or NaN.
    pub fn signum(&self) -> Self {
        if self.is_nan() { Self::NaN } else { Self::from(self.sign().cmp(&Sign::NoSign) as i64) }
    }

    pub fn add(&self, other: &Self) -> Result<Self> {
        match (self, other) {
            (Self::Finite(a), Self::Finite(b)) => a.at_common_scale(b, |a, b| a + b).checked(),
            (Self::Finite(_), special) | (special, Self::Finite(_)) => Ok(special.clone()),
            _ => Ok(if self == other { self.clone() } else { Self::NaN }),
        }
    }

    pub fn subtract(&self, other: &Self) -> Result<Self> {
        self.add(&other.clone().negate())
    }

    pub fn multiply(&self, other: &Self) -> Result<Self> {
        let (Self::Finite(a), Self::Finite(b)) = (self, other) else {
            return Ok(Self::infinity(self.sign() * other.sign()));
        };
        match a.multiply(b) {
            product if product.scale > SCALE_MAX => product.round(SCALE_MAX as i32, Rounding::Nearest).checked(),
            product => product.checked(),
        }
    }

    /// The quotient with at least 16 significant digits.
    pub fn divide(&self, divisor: &Self) -> Result<Self> {
        let (Self::Finite(a), Self::Finite(b)) = (self, divisor) else { return self.divide_whole(divisor) };
        let scale = quotient_scale(a.first_group(), b.first_group(), a.scale.max(b.scale));
        a.divide(b, scale, Rounding::Nearest)?.checked()
    }

    /// The quotient without its fraction.
    pub fn divide_whole(&self, divisor: &Self) -> Result<Self> {
        match (self, divisor) {
            (Self::NaN, _) | (_, Self::NaN) => Ok(Self::NaN),
            _ if divisor.is_zero() => Err(division_by_zero()),
            (Self::Finite(a), Self::Finite(b)) => a.divide(b, 0, Rounding::TowardZero)?.checked(),
            (Self::Finite(_), _) => Ok(0.into()),
            (_, Self::Finite(_)) => Ok(Self::infinity(self.sign() * divisor.sign())),
            _ => Ok(Self::NaN),
        }
    }

    /// It has the sign of the dividend.
    pub fn remainder(&self, divisor: &Self) -> Result<Self> {
        match (self, divisor) {
            (Self::NaN, _) | (_, Self::NaN) => Ok(Self::NaN),
            _ if divisor.is_zero() => Err(division_by_zero()),
            (Self::Finite(a), Self::Finite(b)) => a.at_common_scale(b, |a, b| a % b).checked(),
            (Self::Finite(_), _) => Ok(self.clone()),
            _ => Ok(Self::NaN),
        }
    }

    pub fn gcd(&self, other: &Self) -> Result<Self> {
        let (Self::Finite(a), Self::Finite(b)) = (self, other) else { return Ok(Self::NaN) };
        let (scale, mut meter) = (a.scale.max(b.scale), Meter::default());
        let [mut a, mut b] = [a, b].map(|number| number.unscaled_at(scale).into_owned());
        while b != BigInt::ZERO {
            meter.add(words(&a))?;
            a %= &b;
            std::mem::swap(&mut a, &mut b);
        }
        Ok(Self::Finite(Finite::new(a, scale)).abs())
    }

    pub fn lcm(&self, other: &Self) -> Result<Self> {
        match (self, other, self.gcd(other)?) {
            (Self::Finite(a), Self::Finite(b), Self::Finite(gcd)) if !gcd.is_zero() => {
                a.at_common_scale(b, |a, b| a / &gcd.unscaled * b).checked().map(Self::abs)
            }
            (.., zero_or_nan) => Ok(zero_or_nan),
        }
    }

    pub fn factorial(number: i64) -> Result<Self> {
        if number < 0 {
            let message = "factorial of a negative number is undefined";
            return Err(data_error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        if number > FACTORIAL_ARGUMENT_MAX {
            return Err(overflow());
        }
        let (mut product, mut meter) = (BigInt::from(1), Meter::default());
        for factor in 2..=number {
            meter.add(words(&product))?;
            product *= factor;
        }
        Finite::new(product, 0).checked()
    }
}
