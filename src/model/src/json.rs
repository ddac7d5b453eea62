//! JSON as text: writes strings, validates documents, and extracts their parts as written, without building a tree.
//! Nesting is limited.
//!
//! `jsonb` parses a document into a tree, by PostgreSQL's stricter rules. `crud::json` converts MessagePack.

use crate::error::{Code, Error};
use crate::jsonb::{self, DEPTH_MAX};
use crate::sqlstate;
use std::fmt::Write;

impl From<jsonb::Error> for Error {
    fn from(error: jsonb::Error) -> Self {
        use jsonb::Error as E;
        let wrong = |state: &str, message: &str| Error::precise(Code::WrongType, state, message);
        match error {
            E::Syntax => wrong(sqlstate::INVALID_TEXT_REPRESENTATION, "the text is not JSON"),
            E::NulCharacter => wrong(sqlstate::UNTRANSLATABLE_CHARACTER, "jsonb cannot hold the character \\u0000")
                .with_hint("use the type json, which keeps the escape"),
            E::NumberOutOfRange => Error::new(Code::ValueOutOfRange, "a number has too many digits for jsonb"),
            E::TooDeep => Error::new(Code::LimitExceeded, format!("JSON is nested more than {DEPTH_MAX} levels deep")),
            E::Limit(message) => Error::new(Code::LimitExceeded, message),
            E::Operand(message) => wrong(sqlstate::INVALID_PARAMETER_VALUE, message),
            E::NullStep(at) => wrong(sqlstate::NULL_VALUE_NOT_ALLOWED, &format!("step {at} of the path is NULL")),
            E::NotAnIndex(at) => {
                wrong(sqlstate::INVALID_TEXT_REPRESENTATION, &format!("step {at} of the path must be an integer"))
            }
        }
    }
}

/// Adds the reason to the error for a text that `is_json` has refused, if that is its nesting.
pub fn with_depth_hint(error: Error, text: &str) -> Error {
    match jsonb::normalize(text) {
        Err(jsonb::Error::TooDeep) => error.with_hint(format!("JSON can be nested at most {DEPTH_MAX} levels deep")),
        _ => error,
    }
}

/// Appends a JSON string, with quotes and with the escapes that PostgreSQL writes.
pub fn write_string(text: &str, out: &mut String) {
    write_quoted(text, b"\n\r\t\x08\x0c", out)
}

/// Like `write_string`, but of the control characters only a line feed gets a short escape, as in exported files.
pub fn write_string_with_hex_escapes(text: &str, out: &mut String) {
    write_quoted(text, b"\n", out)
}

/// Appends a JSON string. Control characters that are not in `short_escapes` are written as `\u00XX`.
fn write_quoted(text: &str, short_escapes: &[u8], out: &mut String) {
    out.push('"');
    let mut copied = 0;
    for (at, byte) in text.bytes().enumerate().filter(|(_, byte)| matches!(byte, b'"' | b'\\' | 0..=0x1f)) {
        out.push_str(&text[copied..at]);
        copied = at + 1;
        match (byte, short_escapes.contains(&byte)) {
            (b'"', _) => out.push_str("\\\""),
            (b'\\', _) => out.push_str("\\\\"),
            (b'\n', true) => out.push_str("\\n"),
            (b'\r', true) => out.push_str("\\r"),
            (b'\t', true) => out.push_str("\\t"),
            (0x08, true) => out.push_str("\\b"),
            (0x0c, true) => out.push_str("\\f"),
            // Writing to a String cannot fail.
            _ => _ = write!(out, "\\u{byte:04x}"),
        }
    }
    out.push_str(&text[copied..]);
    out.push('"');
}

/// Whether a string is exactly one JSON value.
pub fn is_json(text: &str) -> bool {
    let mut cursor = Cursor { bytes: text.as_bytes(), at: 0 };
    cursor.skip_whitespace();
    cursor.value(0).is_some() && {
        cursor.skip_whitespace();
        cursor.at == cursor.bytes.len()
    }
}

/// Returns the unescaped content of a JSON string, or any other value as written; None for null.
pub fn unquote(json: &str) -> Option<String> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inside) => Some(unescaped(inside)),
        None if json == "null" => None,
        None => Some(json.to_owned()),
    }
}

fn unescaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    let mut high = None;
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('n') => out.push('\n'),
            Some('t') => out.push('\t'),
            Some('r') => out.push('\r'),
            Some('b') => out.push('\u{8}'),
            Some('f') => out.push('\u{c}'),
            Some('u') => {
                let digits: String = chars.by_ref().take(4).collect();
                let unit = u32::from_str_radix(&digits, 16).unwrap_or(0xfffd);
                match (high.take(), unit) {
                    (_, 0xd800..=0xdbff) => high = Some(unit),
                    (Some(first), 0xdc00..=0xdfff) => {
                        let point = 0x10000 + ((first - 0xd800) << 10) + (unit - 0xdc00);
                        out.push(char::from_u32(point).unwrap_or('\u{fffd}'));
                    }
                    (_, unit) => out.push(char::from_u32(unit).unwrap_or('\u{fffd}')),
                }
            }
            Some(other) => out.push(other),
            None => {}
        }
    }
    out
}

/// Returns the value of an object's field; of duplicate names the last one, as in PostgreSQL.
pub fn field<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    let mut found = None;
    members(json, &mut |name, value| found = if name == key { Some(value) } else { found })?;
    found
}

/// Calls `each` with the names and values of an object; None if the input is not an object.
pub fn members<'a>(json: &'a str, each: &mut dyn FnMut(String, &'a str)) -> Option<()> {
    let mut cursor = Cursor { bytes: json.as_bytes(), at: 0 };
    cursor.skip_whitespace();
    cursor.expect_byte(b'{')?;
    cursor.skip_whitespace();
    if cursor.expect_byte(b'}').is_some() {
        return Some(());
    }
    loop {
        cursor.skip_whitespace();
        let start = cursor.at;
        cursor.string()?;
        let name = unescaped(json.get(start + 1..cursor.at - 1)?);
        cursor.skip_whitespace();
        cursor.expect_byte(b':')?;
        cursor.skip_whitespace();
        let start = cursor.at;
        cursor.value(0)?;
        each(name, json.get(start..cursor.at)?);
        cursor.skip_whitespace();
        if cursor.expect_byte(b',').is_none() {
            return cursor.expect_byte(b'}');
        }
    }
}

/// Returns an array's item, counted from 0, or from the end if `at` is negative.
pub fn item(json: &str, at: i64) -> Option<&str> {
    let mut all = Vec::new();
    items(json, &mut |item| all.push(item))?;
    let at = if at < 0 { at.checked_add(i64::try_from(all.len()).ok()?)? } else { at };
    all.get(usize::try_from(at).ok()?).copied()
}

/// Calls `each` with the items of an array; None if the input is not an array.
pub fn items<'a>(json: &'a str, each: &mut dyn FnMut(&'a str)) -> Option<()> {
    let mut cursor = Cursor { bytes: json.as_bytes(), at: 0 };
    cursor.skip_whitespace();
    cursor.expect_byte(b'[')?;
    cursor.skip_whitespace();
    if cursor.expect_byte(b']').is_some() {
        return Some(());
    }
    loop {
        cursor.skip_whitespace();
        let start = cursor.at;
        cursor.value(0)?;
        each(json.get(start..cursor.at)?);
        cursor.skip_whitespace();
        if cursor.expect_byte(b',').is_none() {
            return cursor.expect_byte(b']');
        }
    }
}

/// A JSON scanner. Its methods return None on invalid input.
struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Cursor<'_> {
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn skip_whitespace(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn expect_byte(&mut self, sign: u8) -> Option<()> {
        (self.peek()? == sign).then(|| self.at += 1)
    }

    fn word(&mut self, word: &str) -> Option<()> {
        self.bytes[self.at..].starts_with(word.as_bytes()).then(|| self.at += word.len())
    }

    fn string(&mut self) -> Option<()> {
        self.expect_byte(b'"')?;
        loop {
            match self.peek()? {
                b'"' => return self.expect_byte(b'"'),
                b'\\' => {
                    self.at += 1;
                    match self.peek()? {
                        b'u' => {
                            let digits = self.bytes.get(self.at + 1..self.at + 5)?;
                            digits.iter().all(u8::is_ascii_hexdigit).then_some(())?;
                            self.at += 5;
                        }
                        b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't' => self.at += 1,
                        _ => return None,
                    }
                }
                0..=0x1f => return None,
                _ => self.at += 1,
            }
        }
    }

    fn digits(&mut self) -> Option<()> {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        (self.at > start).then_some(())
    }

    fn number(&mut self) -> Option<()> {
        let _ = self.expect_byte(b'-');
        let start = self.at;
        self.digits()?;
        if self.bytes[start] == b'0' && self.at > start + 1 {
            return None;
        }
        if self.expect_byte(b'.').is_some() {
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            self.at += 1;
            if matches!(self.peek(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digits()?;
        }
        Some(())
    }

    fn value(&mut self, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            return None;
        }
        match self.peek()? {
            b'{' => self.list(b'{', b'}', depth, true),
            b'[' => self.list(b'[', b']', depth, false),
            b'"' => self.string(),
            b't' => self.word("true"),
            b'f' => self.word("false"),
            b'n' => self.word("null"),
            _ => self.number(),
        }
    }

    fn list(&mut self, open: u8, close: u8, depth: usize, named: bool) -> Option<()> {
        self.expect_byte(open)?;
        self.skip_whitespace();
        if self.expect_byte(close).is_some() {
            return Some(());
        }
        loop {
            self.skip_whitespace();
            if named {
                self.string()?;
                self.skip_whitespace();
                self.expect_byte(b':')?;
                self.skip_whitespace();
            }
            self.value(depth + 1)?;
            self.skip_whitespace();
            if self.expect_byte(b',').is_none() {
                return self.expect_byte(close);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_written_with_short_or_hex_escapes() {
        let text = "é\"\\/\n\r\t\u{8}\u{c}\u{1f}z";
        let (mut short, mut hex) = (String::new(), String::new());
        write_string(text, &mut short);
        write_string_with_hex_escapes(text, &mut hex);
        assert_eq!(short, r#""é\"\\/\n\r\t\b\f\u001fz""#);
        assert_eq!(hex, r#""é\"\\/\n\u000d\u0009\u0008\u000c\u001fz""#);
    }

    #[test]
    fn only_valid_json_is_accepted() {
        for text in ["{}", " [1, 2.5e-3, -0] ", "null", "\"a\\u00e4\\n\"", "{\"a\": {\"b\": [true, false]}}"] {
            assert!(is_json(text), "{text}");
        }
        for text in ["", "{", "[1,]", "{a: 1}", "01", "1.", "\"a", "nul", "[1] 2", "\"\\x\"", "{\"a\" 1}"] {
            assert!(!is_json(text), "{text}");
        }
        assert!(!is_json(&"[".repeat(100_000)));
    }

    #[test]
    fn fields_and_items_are_extracted_as_written() {
        let json = r#"{"a": 1, "b" : [1, {"x": "y\"z"}], "a": 2}"#;
        assert_eq!(field(json, "a"), Some("2"));
        assert_eq!(field(json, "b"), Some(r#"[1, {"x": "y\"z"}]"#));
        assert_eq!(field(json, "c"), None);
        assert_eq!(item("[1, \"two\", null]", -1), Some("null"));
        assert_eq!(item("[1]", 5), None);
        assert_eq!(unquote(r#""y\"z\ud83d\ude00""#).as_deref(), Some("y\"z😀"));
        assert_eq!(unquote("null"), None);
    }
}
