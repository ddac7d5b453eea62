//! Reads and prints a NUMERIC.

use super::{Finite, Numeric, SCALE_MAX, WHOLE_DIGITS_MAX, overflow, power_of_ten};
use crate::{Code, Error, Result, sqlstate};
use num_bigint::{BigInt, Sign};
use std::fmt;

impl std::str::FromStr for Numeric {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            let message = format!("invalid input syntax for type numeric: {}", crate::text::quoted(text));
            Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, message)
        };
        let signed = text.trim_ascii();
        let (is_negative, unsigned) = (signed.starts_with('-'), signed.strip_prefix(['-', '+']).unwrap_or(signed));
        if signed.eq_ignore_ascii_case("nan") {
            return Ok(Self::NaN);
        }
        if unsigned.eq_ignore_ascii_case("inf") || unsigned.eq_ignore_ascii_case("infinity") {
            return Ok(if is_negative { Self::NegativeInfinity } else { Self::Infinity });
        }
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        let are_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if !are_digits(&digits) || !are_digits(exponent.strip_prefix(['-', '+']).unwrap_or(exponent)) {
            return Err(invalid());
        }
        let scale = fraction.len() as i64 - i64::from(exponent.parse::<i32>().map_err(|_| overflow())?);
        let digits = digits.trim_start_matches('0');
        // The limits come first, because the conversion takes quadratic time.
        if scale > SCALE_MAX.into() || !digits.is_empty() && digits.len() as i64 - scale > WHOLE_DIGITS_MAX.into() {
            return Err(overflow());
        }
        let magnitude = digits.parse().map_or(BigInt::ZERO, |it: BigInt| it * power_of_ten((-scale).max(0) as u32));
        Ok(Self::Finite(Finite {
            unscaled: if is_negative { -magnitude } else { magnitude },
            scale: scale.max(0) as u32,
        }))
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Finite { unscaled, scale } = match self {
            Self::NegativeInfinity => return f.write_str("-Infinity"),
            Self::Infinity => return f.write_str("Infinity"),
            Self::NaN => return f.write_str("NaN"),
            Self::Finite(finite) => finite,
        };
        let digits = format!("{:0>width$}", unscaled.magnitude().to_string(), width = *scale as usize + 1);
        let (whole, fraction) = digits.split_at(digits.len() - *scale as usize);
        let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
        write!(f, "{sign}{whole}{}{fraction}", if *scale == 0 { "" } else { "." })
    }
}
