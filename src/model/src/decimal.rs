//! Exact decimals of up to 38 digits: an unscaled integer and the digits after the point.
//!
//! The wire form is Tarantool's: MessagePack extension 1, the scale as an integer, then the digits packed two to a byte
//! with a sign nibble at the end (0x0c plus, 0x0d minus).

use crate::error::{Code, Error, Result};
use crate::sqlstate;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// MessagePack's extension type for decimals in Tarantool.
pub const EXT_TYPE: i8 = 1;
/// The maximum number of digits in a decimal.
pub const DIGITS_MAX: usize = 38;

/// A decimal: `unscaled` / 10^`scale`. Equality and order are by value: 1.0 equals 1.00.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Decimal {
    pub unscaled: i128,
    #[serde(deserialize_with = "read_scale")]
    pub scale: u8,
}

fn read_scale<'de, D: serde::Deserializer<'de>>(from: D) -> std::result::Result<u8, D::Error> {
    let scale = Some(u8::deserialize(from)?).filter(|scale| usize::from(*scale) <= DIGITS_MAX);
    scale.ok_or_else(|| serde::de::Error::custom("a decimal has too many places"))
}

impl Decimal {
    pub fn new(unscaled: i128, scale: u8) -> Self {
        assert!(usize::from(scale) <= DIGITS_MAX);
        Self { unscaled, scale }
    }

    /// The same value without zeros at the end of the fraction.
    pub fn normalized(self) -> Self {
        let mut d = self;
        if d.unscaled == 0 {
            return Self { unscaled: 0, scale: 0 };
        }
        while d.scale > 0 && d.unscaled % 10 == 0 {
            d.unscaled /= 10;
            d.scale -= 1;
        }
        d
    }

    /// The value as an integer, if it is one that fits.
    pub fn to_i64(self) -> Option<i64> {
        let d = self.normalized();
        if d.scale == 0 { i64::try_from(d.unscaled).ok() } else { None }
    }

    pub fn to_f64(self) -> f64 {
        // Convert through a string, so that the result is the closest double.
        self.to_string().parse().unwrap_or(f64::NAN)
    }

    /// Returns the nearest decimal towards zero, and the number's order relative to it. The double is interpreted as
    /// its shortest round-trip string; NaN is greater than all decimals.
    pub fn from_f64_toward_zero(number: f64) -> (Self, Ordering) {
        let text = number.to_string();
        if let Ok(exact) = text.parse() {
            return (exact, Ordering::Equal);
        }
        let beyond = if number < 0.0 { Ordering::Less } else { Ordering::Greater };
        let places = text.find('.').map(|point| (point + 1 + DIGITS_MAX).min(text.len()));
        // A number below 1 has too many fractional digits, so truncate it. Any other number is too large, and
        // saturates.
        if let Some(Ok(cut)) = places.filter(|_| number.abs() < 1.0).map(|end| text[..end].parse()) {
            return (cut, beyond);
        }
        let most = 10i128.pow(DIGITS_MAX as u32) - 1;
        (Self { unscaled: if beyond.is_lt() { -most } else { most }, scale: 0 }, beyond)
    }

    /// Truncates the value to another scale. Saturates at the largest magnitude if it has too many digits.
    pub fn truncated(self, scale: u8) -> Self {
        let power = |places: u8| 10i128.checked_pow(u32::from(places)).unwrap_or(i128::MAX);
        let unscaled = match scale.checked_sub(self.scale) {
            Some(more) => self.unscaled.saturating_mul(power(more)),
            None => self.unscaled / power(self.scale - scale),
        };
        let most = 10i128.pow(DIGITS_MAX as u32) - 1;
        Self { unscaled: unscaled.clamp(-most, most), scale }
    }

    /// The same value at another scale, rounded half away from zero; None when it has too many digits.
    pub fn rescaled(self, scale: u8) -> Option<Self> {
        if scale >= self.scale {
            let factor = 10i128.checked_pow(u32::from(scale - self.scale))?;
            let unscaled = self.unscaled.checked_mul(factor)?;
            return (digits(unscaled) <= DIGITS_MAX).then_some(Self { unscaled, scale });
        }
        let factor = 10i128.checked_pow(u32::from(self.scale - scale))?;
        let (quotient, remainder) = (self.unscaled / factor, self.unscaled % factor);
        let up = remainder.unsigned_abs() >= factor.unsigned_abs().div_ceil(2);
        Some(Self { unscaled: quotient + if up { self.unscaled.signum() } else { 0 }, scale })
    }

    /// Rounds the value to DECIMAL(precision, scale); None if it does not fit.
    pub fn fit(self, precision: u8, scale: u8) -> Option<Self> {
        let d = self.rescaled(scale)?;
        (digits(d.unscaled) <= usize::from(precision)).then_some(d)
    }

    /// Appends the extension's payload (without MessagePack's header).
    pub fn write_payload(self, out: &mut Vec<u8>) {
        self.write_digits(1, out);
    }

    /// Appends the whole extension for a client, with a digit for each place after the point: npm's tarantool-driver
    /// reads
    /// 0.05 as 0.5 without its leading zero. Stored values keep the shortest form, because vinyl hashes the bytes of
    /// keys.
    pub fn write_result(self, out: &mut Vec<u8>) {
        let mut payload = Vec::with_capacity(24);
        self.write_digits(if self.unscaled == 0 { 1 } else { self.scale.into() }, &mut payload);
        crate::msgpack::write_ext(out, EXT_TYPE, &payload);
    }

    /// Appends a payload of at least `digits_min` digits.
    fn write_digits(self, digits_min: usize, out: &mut Vec<u8>) {
        out.push(self.scale); // A positive fixint: scales end at 38.
        let negative = self.unscaled < 0;
        let mut text = [0u8; 40];
        let count = digits_of(self.unscaled.unsigned_abs(), &mut text).len().max(digits_min);
        let digits = &text[text.len().saturating_sub(count)..];
        let sign = if negative { 0x0d } else { 0x0c };
        let mut nibbles = digits.iter().copied().chain([sign]);
        if digits.len().is_multiple_of(2) {
            out.push(nibbles.next().unwrap_or(0)); // Digits plus sign are an odd count: pad with a zero nibble.
        }
        while let (Some(high), Some(low)) = (nibbles.next(), nibbles.next()) {
            out.push(high << 4 | low);
        }
    }

    /// Reads the extension's payload.
    pub fn read_payload(payload: &[u8]) -> Result<Self> {
        let bad = || Error::new(Code::Corrupted, "the bytes of a decimal are malformed");
        let mut rest = payload;
        let scale = rmp::decode::read_int::<i32, _>(&mut rest).map_err(|_| bad())?;
        let mut unscaled: i128 = 0;
        let (last, body) = rest.split_last().ok_or_else(bad)?;
        let nibbles = body.iter().flat_map(|b| [b >> 4, b & 15]).chain([last >> 4]);
        for nibble in nibbles {
            if nibble > 9 {
                return Err(bad());
            }
            unscaled = unscaled.checked_mul(10).and_then(|u| u.checked_add(i128::from(nibble))).ok_or_else(bad)?;
        }
        match last & 15 {
            0x0a | 0x0c | 0x0e | 0x0f => {}
            0x0b | 0x0d => unscaled = -unscaled,
            _ => return Err(bad()),
        }
        if scale < 0 {
            let factor = 10i128.checked_pow(scale.unsigned_abs()).ok_or_else(bad)?;
            unscaled = unscaled.checked_mul(factor).ok_or_else(bad)?;
        }
        let scale = u8::try_from(scale.max(0)).map_err(|_| bad())?;
        if usize::from(scale) > DIGITS_MAX {
            return Err(bad());
        }
        Ok(Self { unscaled, scale })
    }
}

/// The decimal digits of `n` as numbers, most significant first; at least one.
fn digits_of(mut n: u128, buffer: &mut [u8; 40]) -> &[u8] {
    let mut at = buffer.len();
    loop {
        at -= 1;
        // A division of 128 bits is a slow call, and few values need it.
        (n, buffer[at]) = match u64::try_from(n) {
            Ok(small) => ((small / 10).into(), (small % 10) as u8),
            Err(_) => (n / 10, (n % 10) as u8),
        };
        if n == 0 {
            return &buffer[at..];
        }
    }
}

fn digits(n: i128) -> usize {
    n.unsigned_abs().checked_ilog10().map_or(1, |exponent| exponent as usize + 1)
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Decimal {}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.scale == other.scale {
            return self.unscaled.cmp(&other.unscaled);
        }
        // Whole parts first; then fractions, brought to one scale, which always fits.
        let whole = |d: &Self| {
            10i128.checked_pow(u32::from(d.scale)).map_or((0, d.unscaled), |p| (d.unscaled / p, d.unscaled % p))
        };
        let ((a, a_rest), (b, b_rest)) = (whole(self), whole(other));
        let lift = |rest: i128, from: u8, to: u8| rest * 10i128.pow(u32::from(to - from));
        let scale = self.scale.max(other.scale);
        a.cmp(&b).then_with(|| lift(a_rest, self.scale, scale).cmp(&lift(b_rest, other.scale, scale)))
    }
}

impl From<i64> for Decimal {
    fn from(value: i64) -> Self {
        Self { unscaled: value.into(), scale: 0 }
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.unscaled < 0 { "-" } else { "" };
        let digits = self.unscaled.unsigned_abs().to_string();
        let scale = usize::from(self.scale);
        if scale == 0 {
            return write!(f, "{sign}{digits}");
        }
        let padded = format!("{digits:0>width$}", width = scale + 1);
        let (whole, fraction) = padded.split_at(padded.len() - scale);
        write!(f, "{sign}{whole}.{fraction}")
    }
}

impl FromStr for Decimal {
    type Err = Error;

    /// Reads `-12.50`, `1e3`, `1.5E-2`.
    fn from_str(text: &str) -> Result<Self> {
        let bad = || {
            let message = format!("\"{text}\" is not a decimal number of up to {DIGITS_MAX} digits");
            Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, message)
        };
        let trimmed = text.trim();
        let (mantissa, exponent) = match trimmed.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().map_err(|_| bad())?),
            None => (trimmed, 0),
        };
        let (negative, unsigned) = match mantissa.as_bytes().first() {
            Some(b'-') => (true, &mantissa[1..]),
            Some(b'+') => (false, &mantissa[1..]),
            _ => (false, mantissa),
        };
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        if whole.is_empty() && fraction.is_empty() {
            return Err(bad());
        }
        let mut unscaled: i128 = 0;
        for c in whole.chars().chain(fraction.chars()) {
            let digit = c.to_digit(10).ok_or_else(bad)?;
            unscaled = unscaled.checked_mul(10).and_then(|u| u.checked_add(digit.into())).ok_or_else(bad)?;
        }
        let scale = i64::try_from(fraction.len()).map_err(|_| bad())? - i64::from(exponent);
        let mut result = Self { unscaled: if negative { -unscaled } else { unscaled }, scale: 0 };
        if scale < 0 {
            let power = u32::try_from(-scale).map_err(|_| bad())?;
            let factor = 10i128.checked_pow(power).ok_or_else(bad)?;
            result.unscaled = result.unscaled.checked_mul(factor).ok_or_else(bad)?;
        } else {
            result.scale = u8::try_from(scale).map_err(|_| bad())?;
        }
        if digits(result.unscaled) > DIGITS_MAX || usize::from(result.scale) > DIGITS_MAX {
            return Err(bad());
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BOUND: i128 = 10i128.pow(38) - 1;

    proptest! {
        #[test]
        fn payload_round_trips(unscaled in -BOUND..=BOUND, scale in 0u8..=38) {
            let mut bytes = Vec::new();
            let d = Decimal::new(unscaled, scale);
            d.write_payload(&mut bytes);
            let back = Decimal::read_payload(&bytes).unwrap();
            prop_assert_eq!((back.unscaled, back.scale), (unscaled, scale));
        }

        #[test]
        fn digits_are_those_of_the_text(unscaled in -BOUND..=BOUND, shift in 0..128u32) {
            let number = unscaled >> shift;
            let text: Vec<u8> = number.unsigned_abs().to_string().bytes().map(|digit| digit - b'0').collect();
            prop_assert_eq!(digits(number), text.len());
            prop_assert_eq!(digits_of(number.unsigned_abs(), &mut [0; 40]).to_vec(), text);
        }

        #[test]
        fn text_round_trips(unscaled in -BOUND..=BOUND, scale in 0u8..=38) {
            let d = Decimal::new(unscaled, scale);
            let back: Decimal = d.to_string().parse().unwrap();
            prop_assert_eq!((back.unscaled, back.scale), (unscaled, scale));
        }

        #[test]
        fn order_is_by_value(a in -BOUND..=BOUND, sa in 0u8..=38, b in -BOUND..=BOUND, sb in 0u8..=38) {
            let (x, y) = (Decimal::new(a, sa), Decimal::new(b, sb));
            prop_assert_eq!(x.cmp(&y), y.cmp(&x).reverse());
            prop_assert_eq!(x, x.normalized());
            if (x.to_f64() - y.to_f64()).abs() > x.to_f64().abs() * 1e-9 {
                prop_assert_eq!(x < y, x.to_f64() < y.to_f64());
            }
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..32)) {
            let _ = Decimal::read_payload(&bytes);
        }
    }

    #[test]
    fn rounding_is_half_away_from_zero() {
        let round = |text: &str, scale| text.parse::<Decimal>().unwrap().rescaled(scale).unwrap().to_string();
        assert_eq!(round("1.25", 1), "1.3");
        assert_eq!(round("-1.25", 1), "-1.3");
        assert_eq!(round("1.24", 1), "1.2");
        assert_eq!(round("0.05", 0), "0");
        assert_eq!(round("0.5", 0), "1");
    }

    #[test]
    fn doubles_map_to_adjacent_decimals() {
        let near = |number: f64| {
            let (decimal, side) = Decimal::from_f64_toward_zero(number);
            (decimal.to_string(), side)
        };
        let most = "9".repeat(38);
        assert_eq!(near(0.1), ("0.1".into(), Ordering::Equal));
        assert_eq!(near(1e37), (format!("1{}", "0".repeat(37)), Ordering::Equal));
        assert_eq!(near(1e38), (most.clone(), Ordering::Greater));
        assert_eq!(near(f64::NEG_INFINITY), (format!("-{most}"), Ordering::Less));
        assert_eq!(near(f64::NAN), (most, Ordering::Greater));
        assert_eq!(near(-1.25e-37), (format!("-0.{}12", "0".repeat(36)), Ordering::Less));
        assert_eq!(near(5e-324), (format!("0.{}", "0".repeat(38)), Ordering::Greater));
    }

    #[test]
    fn invalid_decimals_are_refused() {
        use serde::de::value::{Error, SeqDeserializer};
        let stored = |scale: u8| Decimal::deserialize(SeqDeserializer::<_, Error>::new([1, scale].into_iter()));
        assert!(stored(38).is_ok() && stored(39).is_err());
        for text in ["", "-", ".", "1.2.3", "abc", "1e", "1e99", "1e-99", &"9".repeat(39)] {
            assert!(text.parse::<Decimal>().is_err(), "{text}");
        }
    }
}
