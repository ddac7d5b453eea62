//! Functions on binary strings, which DataFusion lacks or treats as text.

use crate::errors::to_datafusion_error;
use crate::functions::{Function, nullable, text, wrong_types_error, wrong_value};
use crate::limits::value_size::{LimitedStringBuilder, check_allocation};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, StringViewArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use std::fmt::Write;
use std::sync::Arc;

/// The length of a line of base64.
const LINE: usize = 76;
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// The internal name of `convert_to(text, 'UTF8')`, since our CAST function is already named `convert_to`.
pub const CONVERT_TO: &str = "bytes_of_text";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let bytes = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::BinaryView));
    vec![
        Function::new("encode", |types| with_format(types, true), text, encode).udf(),
        Function::new("decode", |types| with_format(types, false), bytes, decode).udf(),
        Function::new("convert_from", |types| with_format(types, true), text, convert_from).udf(),
        Function::new(CONVERT_TO, |types| with_format(types, false), bytes, convert_to).udf(),
    ]
}

/// Coerces the arguments: a value and the name of its encoding.
fn with_format(types: &[DataType], is_binary: bool) -> DfResult<Vec<DataType>> {
    let is_text = |ty: &DataType| ty.is_string() || ty.is_null();
    match types {
        [value, format] if is_text(format) && is_binary && value.is_binary() => {
            Ok(vec![DataType::BinaryView, DataType::Utf8View])
        }
        [value, format] if is_text(value) && is_text(format) => Ok(vec![DataType::Utf8View; 2]),
        _ => wrong_types_error("encode"),
    }
}

/// Returns a column as bytes. A string is parsed as it would be for a binary column.
pub(super) fn bytes_of(array: &ArrayRef) -> DfResult<ArrayRef> {
    let Some(texts) = array.as_string_view_opt() else { return Ok(cast(array, &DataType::BinaryView)?) };
    let read = |text: &str| model::text::read(text, model::ColumnType::Varbinary).map_err(to_datafusion_error);
    let values = texts.iter().map(|text| text.map(read).transpose()).collect::<DfResult<Vec<_>>>()?;
    let bytes = values.iter().map(|value| match value {
        Some(model::Value::Bytes(bytes)) => Some(&bytes[..]),
        _ => None,
    });
    Ok(Arc::new(bytes.collect::<BinaryViewArray>()))
}

fn encode(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (values, formats) = (bytes_of(&args[0])?, args[1].as_string_view());
    let mut texts = LimitedStringBuilder::new(values.len());
    for pair in values.as_binary_view().iter().zip(formats) {
        let (Some(bytes), Some(format)) = pair else {
            texts.builder.append_null();
            continue;
        };
        // Reserve for the worst case, in which every byte becomes an octal escape of four characters.
        texts.reserve(bytes.len().saturating_mul(4))?;
        texts.builder.append_value(match format.to_ascii_lowercase().as_str() {
            "hex" => hex(bytes),
            "base64" | "base64pad" => base64(bytes),
            "escape" => escaped(bytes),
            _ => return Err(unknown(format)),
        });
    }
    Ok(texts.finish())
}

fn decode(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (values, formats) = (args[0].as_string_view(), args[1].as_string_view());
    let decoded = values.iter().zip(formats).map(|pair| {
        let (Some(text), Some(format)) = pair else { return Ok(None) };
        let bytes = match format.to_ascii_lowercase().as_str() {
            "hex" => from_hex(text),
            "base64" | "base64pad" => from_base64(text),
            "escape" => unescaped(text),
            _ => return Err(unknown(format)),
        };
        bytes.map(Some).ok_or_else(|| wrong_value(format!("the string is not valid {format}")))
    });
    let decoded = decoded.collect::<DfResult<Vec<Option<Vec<u8>>>>>()?;
    check_allocation(decoded.iter().flatten().map(Vec::len).sum())?;
    Ok(Arc::new(decoded.iter().map(Option::as_deref).collect::<BinaryViewArray>()))
}

fn unknown(format: &str) -> datafusion::error::DataFusionError {
    wrong_value(format!("unknown encoding \"{format}\": use hex, base64 or escape"))
}

/// Errors: `ValueOutOfRange` for any encoding other than UTF-8.
fn check_encoding(encoding: &str) -> DfResult<()> {
    match ["utf8", "utf-8"].contains(&encoding.to_ascii_lowercase().as_str()) {
        true => Ok(()),
        false => Err(wrong_value(format!("encoding {encoding} is not supported, only UTF8"))),
    }
}

fn convert_to(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    args[1].as_string_view().iter().flatten().try_for_each(check_encoding)?;
    let pairs = args[0].as_string_view().iter().zip(args[1].as_string_view());
    Ok(Arc::new(pairs.map(|pair| pair.0.filter(|_| pair.1.is_some()).map(str::as_bytes)).collect::<BinaryViewArray>()))
}

/// Decodes bytes as UTF-8.
fn convert_from(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (values, encodings) = (bytes_of(&args[0])?, args[1].as_string_view());
    let texts = values.as_binary_view().iter().zip(encodings).map(|pair| {
        let (Some(bytes), Some(encoding)) = pair else { return Ok(None) };
        check_encoding(encoding)?;
        std::str::from_utf8(bytes).map(Some).map_err(|_| wrong_value("the bytes are not valid UTF8"))
    });
    Ok(Arc::new(texts.collect::<DfResult<StringViewArray>>()?))
}

/// Formats each byte as two hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() * 2);
    for part in bytes.chunks(4 << 10) {
        model::budget::checkpoint();
        let digits = part.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        out.extend(digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    }
    out
}

fn base64(bytes: &[u8]) -> String {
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

fn from_base64(text: &str) -> Option<Vec<u8>> {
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

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let nibbles: Option<Vec<u8>> = text.chars().map(|c| c.to_digit(16).map(|nibble| nibble as u8)).collect();
    let nibbles = nibbles.filter(|nibbles| nibbles.len().is_multiple_of(2))?;
    Some(nibbles.chunks_exact(2).map(|pair| pair[0] << 4 | pair[1]).collect())
}

/// Formats bytes in the `escape` encoding: zero and non-ASCII bytes become octal numbers.
fn escaped(bytes: &[u8]) -> String {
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

fn unescaped(text: &str) -> Option<Vec<u8>> {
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
