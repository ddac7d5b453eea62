//! Letter case, code points and normal forms.
//!
//! `lower` and `upper` have Unicode's full mappings, as with PostgreSQL's ICU collations, because the keys of existing
//! indexes have them. ILIKE and `initcap` map one character to one.

use super::output::append;
use crate::call::body;
use crate::errors::{data_error, invalid_parameter, unsupported};
use crate::posix::characters;
use crate::table::Table;
use model::budget::Meter;
use model::text::quoted;
use model::{Code, Error, Result, letter_case, sqlstate};
use std::ops::Range;
use unicode_normalization::UnicodeNormalization;

const HIGH_SURROGATES: Range<u32> = 0xd800..0xdc00;
const LOW_SURROGATES: Range<u32> = 0xdc00..0xe000;

pub(super) fn register(table: &mut Table) {
    table.function("lower(text) -> text", body!(|text| letter_case::lower(text)));
    table.function("upper(text) -> text", body!(|text| letter_case::upper(text)));
    table.syntax("fold_case(text) -> text", body!(|text| fold_case(text)));
    table.function("initcap(text) -> text", body!(|text| initcap(text)));
    table.function("ascii(text) -> int4", body!(|text: &str| text.chars().next().map_or(0, |first| first as i32)));
    table.function("chr(int4) -> text", body!(|code| chr(code)?));
    table.function("unistr(text) -> text", body!(|text| unistr(text)?));
    table.function("normalize(text, text = NFC) -> text", body!(|text, form| normalize(text, form)?));
    table.function("is_normalized(text, text = NFC) -> bool", body!(|text: &str, form| normalize(text, form)? == text));
    // PostgreSQL has this conversion only for strings in a few encodings with one byte for each character.
    for parameters in ["text", "text, int4", "text, name"] {
        table.function(&format!("to_ascii({parameters}) -> text"), |_| Err(unsupported("to_ascii of UTF8")));
    }
}

/// Gives the same text for all that differ only in their case.
pub fn fold_case(text: &str) -> String {
    // The capital of the dotless i is that of the plain one.
    let fold = |c| if c == 'ı' { c } else { characters::lower(characters::upper(c)) };
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.chars().map(fold).collect() }
}

fn capital(c: char) -> char {
    // For Greek letters with a iota below, Rust knows only the mapping to two letters.
    let distance = match c {
        '\u{1f80}'..='\u{1f87}' | '\u{1f90}'..='\u{1f97}' | '\u{1fa0}'..='\u{1fa7}' => 8,
        '\u{1fb3}' | '\u{1fc3}' | '\u{1ff3}' => 9,
        _ => return characters::upper(c),
    };
    char::from_u32(u32::from(c) + distance).unwrap_or(c)
}

fn initcap(text: &str) -> String {
    let mut is_in_word = false;
    let convert = |c| {
        let converted = if is_in_word { characters::lower(c) } else { capital(c) };
        is_in_word = characters::is_letter_or_digit(converted);
        converted
    };
    text.chars().map(convert).collect()
}

fn chr(code: i32) -> Result<String> {
    let code = u32::try_from(code).map_err(|_| invalid_parameter("the code of a character cannot be negative"))?;
    let invalid = || data_error(sqlstate::PROGRAM_LIMIT_EXCEEDED, format!("a string cannot have the character {code}"));
    char::from_u32(code).filter(|c| *c != '\0').map(String::from).ok_or_else(invalid)
}

fn normalize(text: &str, form: &str) -> Result<String> {
    let normalized: &mut dyn Iterator<Item = char> = match form.to_ascii_uppercase().as_str() {
        "NFC" => &mut text.nfc(),
        "NFD" => &mut text.nfd(),
        "NFKC" => &mut text.nfkc(),
        "NFKD" => &mut text.nfkd(),
        _ => return Err(invalid_parameter(format!("{} is not a normal form of Unicode", quoted(form)))),
    };
    if text.is_ascii() {
        return Ok(text.into());
    }
    let (mut out, mut meter) = (String::with_capacity(text.len()), Meter::default());
    for c in normalized {
        meter.add(1)?;
        append(&mut out, c.encode_utf8(&mut [0; 4]))?;
    }
    Ok(out)
}

fn unistr(mut text: &str) -> Result<String> {
    let mut out = String::with_capacity(text.len());
    while let Some(offset) = text.find('\\') {
        out.push_str(&text[..offset]);
        text = &text[offset..];
        let mut code = take_escape(&mut text)?;
        if HIGH_SURROGATES.contains(&code) {
            let low = Some(take_escape(&mut text)?).filter(|low| LOW_SURROGATES.contains(low));
            let low = low.ok_or_else(invalid_escape)?;
            code = 0x10000 + ((code - HIGH_SURROGATES.start) << 10) + (low - LOW_SURROGATES.start);
        }
        out.push(char::from_u32(code).ok_or_else(invalid_escape)?);
    }
    Ok(out + text)
}

/// Removes an escape from the start of a text, and returns its code point.
fn take_escape(text: &mut &str) -> Result<u32> {
    let digits = match text.as_bytes() {
        [b'\\', b'\\', ..] => {
            *text = &text[2..];
            return Ok('\\'.into());
        }
        [b'\\', b'u', ..] => 2..6,
        [b'\\', b'+', ..] => 2..8,
        [b'\\', b'U', ..] => 2..10,
        [b'\\', ..] => 1..5,
        _ => return Err(invalid_escape()),
    };
    let number = |digits: &str| digits.chars().try_fold(0, |code, digit| Some(code << 4 | digit.to_digit(16)?));
    let code = text.get(digits.clone()).and_then(number).ok_or_else(invalid_escape)?;
    if code == 0 || code > u32::from(char::MAX) {
        return Err(invalid_parameter(format!("{code:04X} is not a valid code point")));
    }
    *text = &text[digits.end..];
    Ok(code)
}

fn invalid_escape() -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::SYNTAX_ERROR, "invalid Unicode escape or surrogate pair")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_maps_one_character_to_one() {
        assert_eq!(fold_case("İΟΣςßı"), "iοσσßı");
        assert_eq!(initcap("éCOLE ǆ-ёЖ"), "École Ǆ-Ёж");
    }
}
