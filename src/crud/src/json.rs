//! MessagePack as JSON text, and back.

use model::msgpack::{self, DEPTH_MAX, Reader};
use model::{Code, Error, Result, Value};

/// Consumes one object.
///
/// Errors: `WrongType` for what JSON has no form for, `LimitExceeded` for structures nested too deep, `Argument` for broken
/// MessagePack.
pub fn text_of(reader: &mut Reader<'_>) -> Result<String> {
    let mut out = String::new();
    write(reader, 0, |reader, out| write_scalar(&reader.value()?, out), &mut out)?;
    Ok(out)
}

/// The same for people to read: values that JSON has no form for become strings.
pub fn shown(bytes: &[u8]) -> Result<String> {
    let leaf = |reader: &mut Reader<'_>, out: &mut String| {
        match reader.peek()? {
            0xa0..=0xbf | 0xd9..=0xdb => push_string(&reader.str_lossy()?, out),
            0xcf => out.push_str(&reader.uint()?.to_string()),
            _ => {
                let value = reader.value()?;
                write_scalar(&value, out).unwrap_or_else(|_| push_string(&value.to_string(), out));
            }
        }
        Ok(())
    };
    let mut out = String::new();
    write(&mut Reader::new(bytes), 0, leaf, &mut out)?;
    Ok(out)
}

/// Appends the MessagePack of a JSON text. On a worker thread: the parser recurses.
///
/// Errors: `WrongType`.
pub fn pack(text: &str, out: &mut Vec<u8>) -> Result<()> {
    let value = serde_json::from_str(text).map_err(|error| Error::new(Code::WrongType, format!("no JSON: {error}")))?;
    pack_value(&value, out);
    Ok(())
}

fn pack_value(value: &serde_json::Value, out: &mut Vec<u8>) {
    use serde_json::Value::{Array, Bool, Null, Number, Object, String};
    match value {
        Null => msgpack::write_nil(out),
        Bool(flag) => msgpack::write_bool(out, *flag),
        Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(whole), _) => msgpack::write_uint(out, whole),
            (_, Some(whole)) => msgpack::write_int(out, whole),
            _ => msgpack::write_double(out, number.as_f64().unwrap_or(f64::NAN)),
        },
        String(text) => msgpack::write_str(out, text),
        Array(items) => {
            msgpack::write_array_len(out, items.len());
            items.iter().for_each(|item| pack_value(item, out));
        }
        Object(members) => {
            msgpack::write_map_len(out, members.len());
            for (name, member) in members {
                msgpack::write_str(out, name);
                pack_value(member, out);
            }
        }
    }
}

/// Writes a value that is no map and no array.
type Leaf = fn(&mut Reader<'_>, &mut String) -> Result<()>;

fn write(reader: &mut Reader<'_>, depth: usize, leaf: Leaf, out: &mut String) -> Result<()> {
    if depth > DEPTH_MAX {
        return Err(Error::new(Code::LimitExceeded, format!("maps and arrays nest deeper than {DEPTH_MAX}")));
    }
    match reader.peek()? {
        0x80..=0x8f | 0xde | 0xdf => {
            out.push('{');
            for at in 0..reader.map_len()? {
                if at > 0 {
                    out.push(',');
                }
                write_name(reader, out)?;
                out.push(':');
                write(reader, depth + 1, leaf, out)?;
            }
            out.push('}');
        }
        0x90..=0x9f | 0xdc | 0xdd => {
            out.push('[');
            for at in 0..reader.array_len()? {
                if at > 0 {
                    out.push(',');
                }
                write(reader, depth + 1, leaf, out)?;
            }
            out.push(']');
        }
        _ => leaf(reader, out)?,
    }
    Ok(())
}

/// The name of a member; Lua's tables may have numbers there.
fn write_name(reader: &mut Reader<'_>, out: &mut String) -> Result<()> {
    match reader.value()? {
        Value::Text(name) => push_string(&name, out),
        Value::Integer(number) => push_string(&number.to_string(), out),
        other => {
            let message = format!("the names in a JSON object are strings, not {}", other.kind());
            return Err(Error::new(Code::WrongType, message));
        }
    }
    Ok(())
}

fn write_scalar(value: &Value, out: &mut String) -> Result<()> {
    match value {
        Value::Null => out.push_str("null"),
        Value::Text(text) => push_string(text, out),
        Value::Uuid(_) => push_string(&value.to_string(), out),
        Value::Double(number) if number.is_finite() => out.push_str(&serde_json::Value::from(*number).to_string()),
        Value::Boolean(_) | Value::Integer(_) | Value::Decimal(_) => out.push_str(&value.to_string()),
        other => return Err(Error::new(Code::WrongType, format!("JSON has no form for {} {other}", other.kind()))),
    }
    Ok(())
}

fn push_string(text: &str, out: &mut String) {
    out.push_str(&serde_json::Value::from(text).to_string());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: &[u8]) -> Result<String, Code> {
        text_of(&mut Reader::new(bytes)).map_err(|error| error.code)
    }

    #[test]
    fn structures_become_text() {
        let object = b"\x84\xa1a\x01\xa2\"b\x92\xc0\xc3\x07\x90\xa1c\xcb\x3f\xe0\x00\x00\x00\x00\x00\x00";
        assert_eq!(text(object).unwrap(), r#"{"a":1,"\"b":[null,true],"7":[],"c":0.5}"#);
        assert_eq!(text(b"\x91\xcb\x7f\xf0\x00\x00\x00\x00\x00\x00"), Err(Code::WrongType));
        assert_eq!(text(b"\x91\xc4\x01a"), Err(Code::WrongType));
        assert_eq!(text(b"\x81\xc0\x01"), Err(Code::WrongType));
        assert_eq!(text(b"\x82\xa1a\x01"), Err(Code::Argument));
        assert_eq!(text(&[0x91; 100]), Err(Code::LimitExceeded));
    }
}
