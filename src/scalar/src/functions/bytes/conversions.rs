//! Converts bytes to and from other types: by a format such as base64, by an encoding, or as the wire has them.

use crate::byte_formats::{self, DIGITS, LINE};
use crate::call::{Body, body};
use crate::errors::{check_allocation, data_error, invalid_parameter, type_mismatch};
use crate::table::Table;
use model::text::quoted;
use model::{Error, Result, Value, sqlstate};
use postgres::encoding::Encoding;
use postgres::values::checked_utf8;

const WHITE_SPACE: [char; 4] = [' ', '\t', '\n', '\r'];
/// The encodings of PostgreSQL that `Encoding` lacks.
const UNSUPPORTED_ENCODINGS: &str = "BIG5 EUCCN EUCJIS2004 EUCTW GB18030 JOHAB MULEINTERNAL SHIFTJIS2004";
const UTF8: Option<Encoding> = Some(Encoding::UTF8);

pub(super) fn register(table: &mut Table) {
    table.function("encode(bytea, text) -> text", body!(|bytes, format| encode(bytes, format)?));
    table.function("decode(text, text) -> bytea", body!(|text, format| decode(text, format)?));

    let conversions: [(&str, Body); 4] = [
        ("convert(bytea, name, name) -> bytea", body!(|bytes, from, to| convert(bytes, named(from)?, named(to)?)?)),
        ("convert_to(text, name) -> bytea", body!(|text: &str, to| convert(text.as_bytes(), UTF8, named(to)?)?)),
        ("convert_from(bytea, name) -> text", body!(|bytes, from| read(bytes, named(from)?.unwrap_or_default())?)),
        ("length(bytea, name) -> int4", body!(|bytes, encoding| length(bytes, named(encoding)?)?)),
    ];
    for (signature, body) in conversions {
        table.function(signature, body).stable();
    }

    table.function("int2send(int2) -> bytea", body!(|number: i16| number.to_be_bytes().to_vec()));
    table.function("int4send(int4) -> bytea", body!(|number: i32| number.to_be_bytes().to_vec()));
    table.function("int8send(int8) -> bytea", body!(|number: i64| number.to_be_bytes().to_vec()));
    table.function("uuid_send(uuid) -> bytea", body!(|uuid| bytes_of_uuid(uuid)?));
}

fn bytes_of_uuid(uuid: &Value) -> Result<&[u8]> {
    if let Value::Uuid(bytes) = uuid { Ok(bytes) } else { Err(type_mismatch()) }
}

fn encode(bytes: &[u8], format: &str) -> Result<String> {
    let (write, growth_max): (fn(&[u8]) -> String, usize) = match format.to_ascii_lowercase().as_str() {
        "hex" => (byte_formats::hex, 2),
        "base64" => (to_base64, 2),
        "escape" => (byte_formats::escaped, 4),
        _ => return Err(unknown_format(format)),
    };
    check_allocation(bytes.len().saturating_mul(growth_max))?;
    Ok(write(bytes))
}

fn decode(text: &str, format: &str) -> Result<Vec<u8>> {
    let (bytes, state) = match format.to_ascii_lowercase().as_str() {
        "hex" => (from_hex(text), sqlstate::INVALID_PARAMETER_VALUE),
        "base64" => (from_base64(text), sqlstate::INVALID_PARAMETER_VALUE),
        "escape" => (byte_formats::unescaped(text), sqlstate::INVALID_TEXT_REPRESENTATION),
        _ => return Err(unknown_format(format)),
    };
    bytes.ok_or_else(|| data_error(state, format!("{} is not valid in the format {format}", quoted(text))))
}

fn unknown_format(format: &str) -> Error {
    invalid_parameter(format!("unknown encoding {}: use hex, base64 or escape", quoted(format)))
}

/// A newline follows the last line too, if that is full.
fn to_base64(bytes: &[u8]) -> String {
    let is_full = !bytes.is_empty() && bytes.len().is_multiple_of(LINE / 4 * 3);
    byte_formats::base64(bytes) + if is_full { "\n" } else { "" }
}

/// White space may stand between the bytes.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len() / 2);
    for digits in text.split(WHITE_SPACE) {
        out.extend(byte_formats::from_hex(digits)?);
    }
    Some(out)
}

/// As in PostgreSQL, digits may follow the padding, which then shortens each later group too.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    let digits = text.replace(WHITE_SPACE, "");
    let (groups, []) = digits.as_bytes().as_chunks::<4>() else { return None };
    let padding = digits.find('=').unwrap_or(digits.len());
    if padding < digits.len() && padding % 4 < 2 {
        return None;
    }
    let value = |digit: u8| if digit == b'=' { Some(0) } else { DIGITS.iter().position(|known| *known == digit) };
    let mut out = Vec::with_capacity(groups.len() * 3);
    for (index, group) in groups.iter().enumerate() {
        let bits = group.iter().try_fold(0, |bits, digit| Some(bits << 6 | value(*digit)? as u32))?;
        out.extend(&u32::to_be_bytes(bits)[1..if index < padding / 4 { 4 } else { padding % 4 }]);
    }
    Some(out)
}

/// None is SQL_ASCII, whose bytes are never converted.
fn named(name: &str) -> Result<Option<Encoding>> {
    let letters = name.replace(|c: char| !c.is_ascii_alphanumeric(), "").to_ascii_uppercase();
    match Encoding::named(name) {
        Ok(encoding) => Ok((letters != "SQLASCII").then_some(encoding)),
        Err(error) if UNSUPPORTED_ENCODINGS.split(' ').any(|known| known == letters) => Err(error),
        Err(_) => Err(invalid_parameter(format!("{} is not the name of an encoding", quoted(name)))),
    }
}

/// Counts the characters, and checks that each is complete and none is NUL.
fn length(bytes: &[u8], encoding: Option<Encoding>) -> Result<usize> {
    if encoding == UTF8 {
        return Ok(checked_utf8(bytes)?.chars().count());
    }
    let (mut count, mut offset) = (0, 0);
    while let Some(first) = bytes.get(offset) {
        offset += encoding.map_or(1, |encoding| encoding.character_length(*first));
        count += 1;
    }
    if offset > bytes.len() || bytes.contains(&0) {
        let message =
            format!("invalid byte sequence for encoding \"{}\"", encoding.map_or("SQL_ASCII", Encoding::name));
        return Err(data_error(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message));
    }
    Ok(count)
}

fn read(bytes: &[u8], encoding: Encoding) -> Result<String> {
    if !encoding.is_utf8() {
        // No character of these encodings needs more than three bytes in UTF-8.
        check_allocation(length(bytes, Some(encoding))?.saturating_mul(3))?;
    }
    checked_utf8(&encoding.decode(bytes)?).map(str::to_owned)
}

fn convert(bytes: &[u8], from: Option<Encoding>, to: Option<Encoding>) -> Result<Vec<u8>> {
    match (from, to) {
        (Some(from), Some(to)) if from != to => {
            let mut out = read(bytes, from)?.into_bytes();
            to.encode_tail(&mut out, 0)?;
            Ok(out)
        }
        _ => length(bytes, from.or(to)).map(|_| bytes.to_vec()),
    }
}
