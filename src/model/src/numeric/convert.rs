//! Converts a NUMERIC from and to the other kinds of numbers.

use super::{Finite, Numeric, Rounding, data_error, narrow};
use crate::{Code, Decimal, Error, Result, sqlstate};
use std::fmt::Display;
use std::str::FromStr;

#[cold]
fn out_of_range(ty: impl Display) -> Error {
    data_error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, format!("{ty} out of range"))
}

impl From<i64> for Numeric {
    fn from(integer: i64) -> Self {
        Self::new(integer.into(), 0)
    }
}

impl From<Decimal> for Numeric {
    fn from(decimal: Decimal) -> Self {
        Self::new(decimal.unscaled, decimal.scale)
    }
}

impl Numeric {
    /// Keeps the first `digits` digits of a float, without zeros at the end of the fraction.
    pub fn from_float(float: f64, digits: u32) -> Result<Self> {
        Ok(format!("{float:.*e}", digits as usize - 1).parse::<Self>()?.trim_scale())
    }

    /// None unless the value fits 38 digits with its scale.
    pub fn to_decimal(&self) -> Option<Decimal> {
        let Self::Finite(Finite { unscaled, scale }) = self else { return None };
        narrow::decimal(unscaled.try_into().ok()?, *scale)
    }

    /// The nearest integer. `ty` is the name of `T` in messages.
    ///
    /// Errors: `ValueOutOfRange`; `Unsupported` unless the number is finite.
    pub fn to_integer<T: TryFrom<i64>>(&self, ty: impl Display) -> Result<T> {
        let Self::Finite(finite) = self else {
            return Err(Error::new(Code::Unsupported, format!("a cast of {self} to {ty} is not supported")));
        };
        let integer = i64::try_from(finite.round(0, Rounding::Nearest).unscaled).ok();
        integer.and_then(|integer| integer.try_into().ok()).ok_or_else(|| out_of_range(ty))
    }

    /// The nearest float.
    ///
    /// Errors: `ValueOutOfRange` if a finite number has none.
    pub fn to_f64(&self) -> Result<f64> {
        self.to_decimal().and_then(narrow::to_f64).map_or_else(|| self.to_float("double precision"), Ok)
    }

    /// Like `to_f64`, whose result would be rounded twice if it were narrowed.
    pub fn to_f32(&self) -> Result<f32> {
        self.to_float("real")
    }

    fn to_float<T: FromStr + Copy + Into<f64>>(&self, ty: &str) -> Result<T> {
        let fits = |float: f64| float.is_finite() == self.is_finite() && (float == 0.0) == self.is_zero();
        self.to_string().parse::<T>().ok().filter(|float| fits((*float).into())).ok_or_else(|| out_of_range(ty))
    }
}
