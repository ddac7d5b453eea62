//! The types BIT and BIT VARYING. A value is stored and computed as the string of its digits, leftmost bit first, so
//! the order of these strings is that of the values.

use crate::{Code, ColumnType, Error, Result, sqlstate, text};
use std::iter::repeat_n;

/// The maximum n in BIT(n) and BIT VARYING(n). A cast pads to this length, and may run on the tx thread.
pub const LENGTH_MAX: u32 = 65_536;
/// BIT VARYING without a length, which holds every bit string.
pub const VARBIT: ColumnType = ColumnType::Bit { length: None, is_varying: true };

impl ColumnType {
    /// Whether this is BIT or BIT VARYING.
    pub fn is_bit_string(self) -> bool {
        matches!(self, Self::Bit { .. })
    }

    /// Returns a bit string type without its length, and any other type as it is.
    pub fn without_bit_length(self) -> Self {
        match self {
            Self::Bit { is_varying, .. } => Self::Bit { length: None, is_varying },
            other => other,
        }
    }

    /// Returns `VARBIT` for every bit string type, its array for their arrays, and any other type as it is.
    pub fn with_bits_as_varbit(self) -> Self {
        match (self.scalar(), self.element()) {
            (Self::Bit { .. }, None) => VARBIT,
            (Self::Bit { .. }, Some(_)) => VARBIT.array(),
            _ => self,
        }
    }
}

/// Returns the digits of a value that is written in binary, optionally after `b`, or in hexadecimal after `x`.
///
/// Errors: `WrongType`.
pub fn parse(written: &str) -> Result<String> {
    let digits: Option<String> = match written.strip_prefix(['x', 'X']) {
        Some(hex) => hex.chars().map(|digit| digit.to_digit(16).map(|nibble| format!("{nibble:04b}"))).collect(),
        None => {
            let binary = written.strip_prefix(['b', 'B']).unwrap_or(written);
            binary.bytes().all(|digit| matches!(digit, b'0' | b'1')).then(|| binary.to_owned())
        }
    };
    digits.ok_or_else(|| text::invalid_input(written, VARBIT))
}

/// Like `parse`, for a value that is assigned to the type `ty`.
///
/// Errors: `WrongType`; `ValueOutOfRange` if the type does not allow its length.
pub(crate) fn normalize(written: &str, ty: ColumnType) -> Result<String> {
    let bits = parse(written)?;
    let state = match ty {
        ColumnType::Bit { length: Some(length), is_varying: false } if bits.len() != length as usize => {
            sqlstate::STRING_DATA_LENGTH_MISMATCH
        }
        ColumnType::Bit { length: Some(length), .. } if bits.len() > length as usize => {
            sqlstate::STRING_DATA_RIGHT_TRUNCATION
        }
        _ => return Ok(bits),
    };
    Err(Error::precise(Code::ValueOutOfRange, state, format!("a string of {} bits does not fit {ty}", bits.len())))
}

/// Like `parse`, for a CAST to the type `ty`, which truncates and pads on the right.
///
/// Errors: `WrongType`.
pub fn cast(written: &str, ty: ColumnType) -> Result<String> {
    let mut bits = parse(written)?;
    if let ColumnType::Bit { length: Some(length), is_varying } = ty {
        bits.truncate(length as usize);
        let missing = if is_varying { 0 } else { length as usize - bits.len() };
        bits.extend(repeat_n('0', missing));
    }
    Ok(bits)
}

/// Returns the lowest `length` bits of an integer, whose sign is extended.
pub fn of_integer(integer: i64, length: usize) -> String {
    (0..length).rev().map(|place| digit((integer >> place.min(63)) & 1 == 1)).collect()
}

/// Reads digits as an INTEGER or a BIGINT. They have a sign only if they fill the type.
///
/// Errors: `ValueOutOfRange` for more bits than the type has; `WrongType` for any other type.
pub fn to_integer(bits: &str, ty: ColumnType) -> Result<i64> {
    let unsigned = bits.bytes().fold(0_u64, |number, digit| (number << 1) | u64::from(digit == b'1'));
    match (ty, bits.len()) {
        (ColumnType::Integer, ..=32) => Ok((unsigned as i32).into()),
        (ColumnType::BigInt, ..=64) => Ok(unsigned as i64),
        (ColumnType::Integer | ColumnType::BigInt, length) => {
            Err(Error::new(Code::ValueOutOfRange, format!("a string of {length} bits does not fit {ty}")))
        }
        _ => {
            let message = format!("a bit string cannot be cast to {ty}");
            Err(Error::precise(Code::WrongType, sqlstate::CANNOT_COERCE, message).with_hint("cast it to bigint first"))
        }
    }
}

/// Applies an operation to the bits at each position of two strings.
///
/// Errors: `ValueOutOfRange` if their lengths differ.
pub fn combine(left: &str, right: &str, operation: fn(bool, bool) -> bool) -> Result<String> {
    if left.len() != right.len() {
        let message = format!("cannot combine strings of {} and {} bits", left.len(), right.len());
        return Err(Error::precise(Code::ValueOutOfRange, sqlstate::STRING_DATA_LENGTH_MISMATCH, message));
    }
    Ok(left.bytes().zip(right.bytes()).map(|(a, b)| digit(operation(a == b'1', b == b'1'))).collect())
}

/// Shifts to the left, or to the right for a negative distance. The length stays the same.
pub fn shift_left(bits: &str, distance: i64) -> String {
    let count = usize::try_from(distance.unsigned_abs()).map_or(bits.len(), |count| count.min(bits.len()));
    match distance < 0 {
        true => repeat_n('0', count).chain(bits.chars()).take(bits.len()).collect(),
        false => bits.chars().skip(count).chain(repeat_n('0', count)).collect(),
    }
}

/// Packs digits into bytes, from the highest bit on. The last byte is padded with zeros.
pub fn pack(bits: &str) -> impl Iterator<Item = u8> {
    let byte = |digits: &[u8]| -> u8 {
        digits.iter().enumerate().map(|(at, digit)| u8::from(*digit == b'1') << (7 - at)).sum()
    };
    bits.as_bytes().chunks(8).map(byte)
}

/// The inverse of `pack`. Returns None unless the bytes are as many as `length` bits need.
pub fn unpack(bytes: &[u8], length: usize) -> Option<String> {
    (bytes.len() == length.div_ceil(8))
        .then(|| (0..length).map(|at| digit(bytes[at / 8] & (0x80 >> (at % 8)) != 0)).collect())
}

fn digit(is_set: bool) -> char {
    if is_set { '1' } else { '0' }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn extreme_shifts_clear_all_bits() {
        assert_eq!(shift_left("101", i64::MAX), "000");
        assert_eq!(shift_left("101", i64::MIN), "000");
    }

    proptest! {
        #[test]
        fn integers_round_trip(wide in any::<i64>(), narrow in any::<i32>()) {
            prop_assert_eq!(to_integer(&of_integer(wide, 64), ColumnType::BigInt), Ok(wide));
            prop_assert_eq!(to_integer(&of_integer(narrow.into(), 32), ColumnType::Integer), Ok(i64::from(narrow)));
        }

        #[test]
        fn packed_bits_round_trip(bits in "[01]{0,40}") {
            prop_assert_eq!(unpack(&pack(&bits).collect::<Vec<_>>(), bits.len()), Some(bits));
        }
    }
}
