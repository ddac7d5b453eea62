//! The formats `hex`, `base64` and `escape`, which write bytes as text. A decoder returns None for invalid text.

pub use model::text::hex;
use std::fmt::Write;

/// The length of a line of base64.
pub(crate) const LINE: usize = 76;
pub(crate) const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

pub fn base64(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len().div_ceil(3) * 4 + bytes.len() / 57);
    for (at, group) in bytes.chunks(3).enumerate() {
        if at > 0 && (at * 4).is_multiple_of(LINE) {
            out.push('\n');
        }
        let bits = group.iter().fold(0_u32, |bits, byte| bits << 8 | u32::from(*byte)) << (8 * (3 - group.len()));
        let digit = |place: usize| match place <= group.len() {
            true => char::from(DIGITS[(bits >> (18 - 6 * place) & 63) as usize]),
            false => '=',
        };
        out.extend((0..4).map(digit));
    }
    out
}

pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let mut out = Vec::with_capacity(digits.len() / 4 * 3);
    let groups = digits.len() / 4;
    for (at, group) in digits.chunks(4).enumerate() {
        let padding = group.iter().rev().take_while(|digit| **digit == b'=').count();
        if group.len() < 4 || padding > 2 || (padding > 0 && at + 1 < groups) {
            return None;
        }
        let value = |digit: &u8| DIGITS.iter().position(|known| known == digit);
        let bits = group[..4 - padding].iter().try_fold(0, |bits, digit| Some(bits << 6 | value(digit)?))?;
        let bytes = ((bits << (6 * padding)) as u32).to_be_bytes();
        out.extend(&bytes[1..4 - padding]);
    }
    Some(out)
}

pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let nibbles: Option<Vec<u8>> = text.chars().map(|c| c.to_digit(16).map(|nibble| nibble as u8)).collect();
    let nibbles = nibbles.filter(|nibbles| nibbles.len().is_multiple_of(2))?;
    Some(nibbles.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect())
}

/// Formats bytes in the `escape` encoding: zero and non-ASCII bytes become octal numbers.
pub fn escaped(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len()), |mut out, byte| {
        match byte {
            b'\\' => out.push_str("\\\\"),
            0 | 0x80.. => {
                // Writing to a String cannot fail.
                model::budget::checkpoint();
                let _ = write!(out, "\\{byte:03o}");
            }
            byte => out.push(char::from(*byte)),
        }
        out
    })
}

pub fn unescaped(text: &str) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        rest = match (first, tail) {
            (b'\\', [b'\\', tail @ ..]) => {
                out.push(b'\\');
                tail
            }
            (b'\\', [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', tail @ ..]) => {
                out.push((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
                tail
            }
            (b'\\', _) => return None,
            (byte, tail) => {
                out.push(*byte);
                tail
            }
        };
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn base64_is_padded_and_in_lines() {
        assert_eq!(base64(b""), "");
        assert_eq!(base64(b"a"), "YQ==");
        assert_eq!(base64(&[0, 255]), "AP8=");
        assert_eq!(base64(b"abc"), "YWJj");
        assert_eq!(base64(&[0; 57]).len(), 76);
        assert_eq!(base64(&[0; 58]), format!("{}\nAA==", "A".repeat(76)));
        for text in ["YQ", "YQ=", "Y===", "YQ==YQ==", "Y?==", "Y"] {
            assert_eq!(from_base64(text), None, "{text}");
        }
    }

    #[test]
    fn bytes_are_escaped_as_octal_numbers() {
        assert_eq!(escaped(b"\x00\xffA\\"), "\\000\\377A\\\\");
        for text in ["\\", "\\9", "\\400", "\\12"] {
            assert_eq!(unescaped(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn encodings_round_trip(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert_eq!(from_base64(&base64(&bytes)), Some(bytes.clone()));
            prop_assert_eq!(unescaped(&escaped(&bytes)), Some(bytes));
        }
    }
}
