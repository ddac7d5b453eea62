//! The text format of `real` and `double precision`.

use super::{invalid_text, out_of_range, write_digits, write_formatted};
use crate::types::Type;
use model::Result;

/// A positive decimal number: `digits` * 10^`exponent`.
#[derive(Clone, Copy)]
struct Scaled {
    digits: u64,
    exponent: i32,
}

/// A finite float without its sign.
#[derive(Clone, Copy)]
struct Magnitude {
    value: f64,
    is_real: bool,
}

impl Magnitude {
    /// Rounds to `count` significant digits, or to the fewest that read back as the same float. The end of `scratch`
    /// is used and given back.
    fn to_decimal(self, count: Option<usize>, scratch: &mut Vec<u8>) -> Scaled {
        let start = scratch.len();
        match count {
            Some(count) => write_formatted(format_args!("{:.*e}", count - 1, self.value), scratch),
            None if self.is_real => write_formatted(format_args!("{:e}", self.value as f32), scratch),
            None => write_formatted(format_args!("{:e}", self.value), scratch),
        }
        let text = std::str::from_utf8(&scratch[start..]).unwrap_or_default();
        let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
        let digits = mantissa.bytes().filter(u8::is_ascii_digit).fold(0, |sum, byte| sum * 10 + u64::from(byte - b'0'));
        let exponent = exponent.parse::<i32>().unwrap_or(0) - mantissa.len().saturating_sub(2) as i32;
        scratch.truncate(start);
        Scaled { digits, exponent }
    }

    /// Returns `(m, e)` of m * 2^e for a normal number, where m has all bits of the type's significand.
    fn to_binary(self) -> (u64, i32) {
        let bits = self.value.to_bits();
        let unused = if self.is_real { f64::MANTISSA_DIGITS - f32::MANTISSA_DIGITS } else { 0 };
        ((bits & ((1 << 52) - 1) | 1 << 52) >> unused, (bits >> 52) as i32 - 1_075 + unused as i32)
    }

    /// Whether a decimal is less than half a step away from this float. Only large integers can be exactly halfway.
    fn is_nearest_to(self, decimal: Scaled) -> bool {
        let (significand, exponent) = self.to_binary();
        let exact = || {
            let power = 10u128.checked_pow(decimal.exponent.try_into().ok()?)?;
            let half_step = 1u128.checked_shl((exponent - 1).try_into().ok()?)?;
            let float = half_step.checked_mul(2 * u128::from(significand))?;
            Some(power.checked_mul(decimal.digits.into())?.abs_diff(float) < half_step)
        };
        exact().unwrap_or(true)
    }

    fn is_read_from(self, decimal: Scaled) -> bool {
        let text = format!("{}e{}", decimal.digits, decimal.exponent);
        if self.is_real { text.parse() == Ok(self.value as f32) } else { text.parse() == Ok(self.value) }
    }

    /// Returns the shortest digits that identify the float. Unlike Rust, PostgreSQL avoids a decimal that is halfway
    /// to the next float, and takes the even one of two decimals that are equally near.
    fn shortest(self, scratch: &mut Vec<u8>) -> Scaled {
        let mut decimal = self.to_decimal(None, scratch);
        let mut count = decimal.digits.checked_ilog10().unwrap_or(0) as usize + 1;
        let (significand, exponent) = self.to_binary();
        let is_tie = exponent + significand.trailing_zeros() as i32 == decimal.exponent - 1;
        if is_tie && decimal.exponent < 0 {
            // Below a power of two the floats are twice as dense, so the even decimal may belong to another one.
            let even = self.to_decimal(Some(count), scratch);
            return if significand.is_power_of_two() && !self.is_read_from(even) { decimal } else { even };
        }
        while !self.is_nearest_to(decimal) && count < 17 {
            count += 1;
            decimal = self.to_decimal(Some(count), scratch);
        }
        decimal
    }
}

/// Appends a value of type `FLOAT4` or `FLOAT8`.
pub(super) fn write_text(value: f64, ty: Type, extra_digits: i32, out: &mut Vec<u8>) {
    if value.is_nan() {
        return out.extend_from_slice(b"NaN");
    }
    if value.is_sign_negative() {
        out.push(b'-');
    }
    if value.is_infinite() || value == 0.0 {
        return out.extend_from_slice(if value == 0.0 { b"0" } else { b"Infinity" });
    }
    let magnitude = Magnitude { value: value.abs(), is_real: ty == Type::FLOAT4 };
    let precision = (if magnitude.is_real { f32::DIGITS } else { f64::DIGITS } as i32 + extra_digits.min(0)).max(1);
    let Scaled { mut digits, mut exponent } = match extra_digits {
        1.. => magnitude.shortest(out),
        _ => magnitude.to_decimal(Some(precision as usize), out),
    };
    while digits > 0 && digits.is_multiple_of(10) {
        (digits, exponent) = (digits / 10, exponent + 1);
    }
    let start = out.len();
    write_digits(digits, 1, out);
    let count = out.len() - start;
    let leading = exponent + count as i32 - 1;
    if !(-4..precision).contains(&leading) {
        if count > 1 {
            out.insert(start + 1, b'.');
        }
        out.extend_from_slice(if leading < 0 { b"e-" } else { b"e+" });
        write_digits(leading.unsigned_abs().into(), 2, out);
    } else if exponent >= 0 {
        out.resize(out.len() + exponent as usize, b'0');
    } else if leading >= 0 {
        out.insert(start + leading as usize + 1, b'.');
    } else {
        out.splice(start..start, b"0.000"[..leading.unsigned_abs() as usize + 1].iter().copied());
    }
}

/// Reads a value of type `FLOAT4` or `FLOAT8`. A number that would become infinite or zero is out of range.
pub(super) fn read_text(text: &str, ty: Type) -> Result<f64> {
    let number = text.trim_ascii();
    let parsed = if ty == Type::FLOAT4 { number.parse::<f32>().map(f64::from) } else { number.parse() };
    let value = parsed.map_err(|_| invalid_text(text, ty))?;
    let mut mantissa = number.bytes().take_while(|byte| !matches!(byte, b'e' | b'E'));
    if (value.is_infinite() || value == 0.0) && mantissa.any(|byte| matches!(byte, b'1'..=b'9')) {
        return Err(out_of_range(text, ty));
    }
    Ok(value)
}
