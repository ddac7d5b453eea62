//! Respells the parts of a text that the tokenizer would misread. All tokens keep their lines and columns.
//!
//! - A comment right after an operator, as in `||/* and */`, would become a part of that operator. It becomes spaces.
//! - The bytes of a character in an escape string, as in `E'\xc3\xb6'`, would be refused. They become the character.

use postgres::split::{PieceKind, first_piece};
use std::borrow::Cow;

const OPERATOR_CHARACTERS: &[char] = &['+', '-', '*', '/', '<', '>', '=', '~', '!', '@', '#', '%', '^', '&', '|', '?'];
/// The length of `\xc3` and of `\303`.
const ESCAPE_LEN: usize = 4;

pub(super) fn respell(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') && !text.contains("/*") {
        return text.into();
    }
    let (mut out, mut rest, mut follows_operator) = (String::with_capacity(text.len()), text, false);
    while !rest.is_empty() {
        let (kind, length) = first_piece(rest.as_bytes());
        let (piece, after) = rest.split_at(length);
        match kind {
            // A comment at the end of the text may be unclosed, which the tokenizer must report.
            PieceKind::Comment if follows_operator && piece.starts_with("/*") && !after.is_empty() => {
                out.extend(piece.chars().map(|c| if c == '\n' { c } else { ' ' }));
            }
            PieceKind::Quoted if piece.starts_with(['e', 'E']) => {
                out.push_str(decode_bytes(piece).as_deref().unwrap_or(piece));
            }
            _ => out.push_str(piece),
        }
        (rest, follows_operator) = (after, kind == PieceKind::Code && piece.ends_with(OPERATOR_CHARACTERS));
    }
    out.into()
}

/// Decodes the escapes of bytes above 127, and pads the literal to its old end. Returns None if they are not UTF-8.
fn decode_bytes(literal: &str) -> Option<String> {
    let (mut bytes, mut at) = (Vec::with_capacity(literal.len()), 0);
    while at < literal.len() {
        if let Some(byte) = literal.get(at..at + ESCAPE_LEN).and_then(escaped_byte) {
            bytes.push(byte);
            at += ESCAPE_LEN;
        } else {
            let length = 1 + usize::from(literal.as_bytes()[at] == b'\\');
            bytes.extend_from_slice(literal.as_bytes().get(at..at + length)?);
            at += length;
        }
    }
    let decoded = String::from_utf8(bytes).ok()?;
    let last_line_len = |text: &str| text.chars().rev().take_while(|c| *c != '\n').count();
    let padding = " ".repeat(last_line_len(literal) - last_line_len(&decoded));
    Some(decoded + &padding)
}

fn escaped_byte(escape: &str) -> Option<u8> {
    let digits = escape.strip_prefix('\\')?;
    let (digits, radix) = digits.strip_prefix('x').map_or((digits, 8), |digits| (digits, 16));
    u8::from_str_radix(digits, radix).ok().filter(|byte| !byte.is_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_tokens_keep_their_places() {
        assert_eq!(respell("a ||/* é\n*/ b"), "a ||    \n   b");
        assert_eq!(respell(r"E'\xc3\266\n', 1"), r"E'ö\n'       , 1");
    }

    #[test]
    fn other_strings_and_invalid_bytes_stay() {
        for text in [r"'\xc3\xb6'", r"E'\\xc3\\xb6'", r"E'\xc3'", r"E'\é\", "'|/* */' a", "$$|/* */$$ a", "a */* b"] {
            assert_eq!(respell(text), text);
        }
    }
}
