//! Converts the MessagePack values of a result to the bytes that a client receives.
//!
//! The client was told each column's type before the statement ran, and it decodes by that type. So a value of another
//! type is converted if that keeps its meaning, and is an error otherwise.

use super::input::{self, integer_fits_type};
use super::{
    ByteaOutput, IntervalStyle, JSONB_VERSION, Style, array, bits, float, inet, numeric, out_of_range, temporal,
};
use super::{write_digits, write_formatted};
use crate::encoding::Encoding;
use crate::types::{Field, Format, MODIFIER_OFFSET, Type};
use model::interval::{self, IntervalUnitName};
use model::msgpack::Reader;
use model::{Code, Decimal, Error, Result, Value};

/// Appends the next row of the reader as the body of a DataRow: the number of values, and each value with its size.
/// `formats` are those of a Bind message. After an error, `out` ends with a part of the row.
///
/// Errors: those of `write_value`; `WrongType` if the row has another number of values.
pub fn write_row(
    reader: &mut Reader<'_>,
    fields: &[Field],
    formats: &[Format],
    style: &Style,
    out: &mut Vec<u8>,
) -> Result<()> {
    let count = reader.array_len()?;
    if count != fields.len() {
        let message = format!("the result has {count} columns, but was described with {}", fields.len());
        return Err(Error::new(Code::WrongType, message).with_hint(PREPARE_AGAIN));
    }
    let too_wide = |_| Error::new(Code::LimitExceeded, format!("a result can have at most {} columns", i16::MAX));
    out.extend(i16::try_from(count).map_err(too_wide)?.to_be_bytes());
    for (at, field) in fields.iter().enumerate() {
        with_size(out, |out| write_field(reader, field, Format::of_column(formats, at), style, out))
            .map_err(|error| error.with_subject(format_args!("column \"{}\"", field.name)))?;
    }
    Ok(())
}

const PREPARE_AGAIN: &str = "cast the value to the type that you need, or prepare the statement again";

/// Like `write_value`, but puts the size before the value, or -1 for NULL.
pub(super) fn write_length_prefixed(
    reader: &mut Reader<'_>,
    ty: Type,
    format: Format,
    style: &Style,
    out: &mut Vec<u8>,
) -> Result<bool> {
    with_size(out, |out| write_value(reader, ty, format, style, out))
}

fn with_size(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Result<bool>) -> Result<bool> {
    out.extend((-1i32).to_be_bytes());
    let start = out.len();
    let is_present = write(out)?;
    if is_present {
        let too_long = |_| Error::new(Code::LimitExceeded, "a value takes more than 2 GB");
        let size = i32::try_from(out.len() - start).map_err(too_long)?;
        out[start - 4..start].copy_from_slice(&size.to_be_bytes());
    }
    Ok(is_present)
}

pub(super) fn is_array_next(reader: &Reader<'_>) -> bool {
    matches!(reader.rest(), [0x90..=0x9f | 0xdc | 0xdd, ..])
}

/// Like `write_value`, for a column of a result.
pub fn write_field(
    reader: &mut Reader<'_>,
    field: &Field,
    format: Format,
    style: &Style,
    out: &mut Vec<u8>,
) -> Result<bool> {
    if (field.is_padded || field.ty == Type::BPCHAR_ARRAY) && is_array_next(reader) {
        let (mut encoded, stored) = (Vec::new(), reader.value()?);
        let array = if field.is_padded { without_padding(stored) } else { with_spaces(stored, field.modifier) };
        array.write_external(&mut encoded);
        return write_value(&mut Reader::new(&encoded), field.ty, format, style, out);
    }
    // Only a decimal can have padding to remove. These bytes begin a MessagePack extension, which encodes it.
    if !field.is_padded || !matches!(reader.rest(), [0xc7..=0xc9 | 0xd4..=0xd8, ..]) {
        return write_value(reader, field.ty, format, style, out);
    }
    let value = without_padding(reader.value()?);
    Writer { ty: field.ty, format, style, out }.value(&value).map(|()| true)
}

/// An array of CHAR(n) is stored without the padding of its elements.
fn with_spaces(value: Value, modifier: i32) -> Value {
    match value {
        Value::Text(text) => {
            let length = usize::try_from(modifier - MODIFIER_OFFSET).unwrap_or(0);
            let missing = length.saturating_sub(text.chars().count());
            Value::Text(text + &" ".repeat(missing))
        }
        Value::Array(items) => Value::Array(items.into_iter().map(|item| with_spaces(item, modifier)).collect()),
        other => other,
    }
}

fn without_padding(value: Value) -> Value {
    match value {
        Value::Decimal(decimal) => Value::Decimal(decimal.normalized()),
        Value::Array(items) => Value::Array(items.into_iter().map(without_padding).collect()),
        other => other,
    }
}

/// Appends the next value of the reader as a value of type `ty`. For NULL, appends nothing and returns false.
///
/// Errors: `WrongType` or `ValueOutOfRange` if the value is not one of that type; `Unsupported` if it has no binary
/// format; `Argument` for malformed MessagePack.
pub fn write_value(
    reader: &mut Reader<'_>,
    ty: Type,
    format: Format,
    style: &Style,
    out: &mut Vec<u8>,
) -> Result<bool> {
    if style.converts(ty, format) {
        let start = out.len();
        let is_present = write_value(reader, ty, format, &style.with_encoding(Encoding::UTF8), out)?;
        return style.encoding.encode_tail(out, start).map(|()| is_present);
    }
    let mut writer = Writer { ty, format, style, out };
    match reader.peek()? {
        0xc0 => return Ok(!reader.take_nil()),
        _ if ty == Type::VOID => reader.skip()?,
        0xa0..=0xbf | 0xd9..=0xdb => writer.string(reader.str_bytes()?)?,
        0xc4..=0xc6 => writer.bytes(reader.bin()?)?,
        _ if is_array_next(reader) => writer.array(reader)?,
        _ => writer.value(&reader.value()?)?,
    }
    Ok(true)
}

/// The destination of one value.
struct Writer<'a> {
    ty: Type,
    format: Format,
    style: &'a Style,
    out: &'a mut Vec<u8>,
}

impl Writer<'_> {
    #[cold]
    fn mismatch(&self, kind: &str) -> Error {
        let message = format!("a value of type {kind} cannot be sent as {}, which the client expects", self.ty);
        Error::new(Code::WrongType, message).with_hint(PREPARE_AGAIN)
    }

    /// Whether the value is sent as text. Strings have the same bytes in both formats.
    fn is_text(&self) -> bool {
        self.format == Format::Text || self.ty.is_string()
    }

    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    fn value(&mut self, value: &Value) -> Result<()> {
        let (ty, is_string) = (self.ty, self.ty.is_string());
        match (value, ty) {
            (Value::Integer(integer), Type::FLOAT4 | Type::FLOAT8) => self.float(*integer as f64),
            (Value::Integer(integer), Type::NUMERIC) => self.decimal(Decimal::from(*integer)),
            (Value::Integer(integer), _) => self.integer(*integer),
            (Value::Boolean(truth), Type::BOOL) if self.is_text() => self.put(if *truth { b"t" } else { b"f" }),
            (Value::Boolean(truth), Type::BOOL) => self.put(&[u8::from(*truth)]),
            (Value::Boolean(truth), _) if is_string => self.put(if *truth { b"true" } else { b"false" }),
            (Value::Double(double), _) if is_string || matches!(ty, Type::FLOAT4 | Type::FLOAT8) => self.float(*double),
            (Value::Double(double), Type::NUMERIC | Type::INT2 | Type::INT4 | Type::INT8) => {
                match numeric::read_text(&double.to_string())? {
                    Value::Text(wide) if ty == Type::NUMERIC => self.string(wide.as_bytes()),
                    number => self.value(&number),
                }
            }
            (Value::Decimal(decimal), _) if is_string || ty == Type::NUMERIC => self.decimal(*decimal),
            (Value::Decimal(decimal), Type::FLOAT4 | Type::FLOAT8) => self.float(decimal.to_f64()),
            (Value::Decimal(decimal), _) => self.integer(decimal.to_i64().ok_or_else(|| self.mismatch("numeric"))?),
            (Value::Uuid(uuid), _) if is_string || ty == Type::UUID => self.uuid(uuid),
            (Value::Bytes(bytes), _) => self.bytes(bytes),
            (Value::Date(number), Type::DATE)
            | (Value::Time(number), Type::TIME)
            | (Value::Timestamp(number), Type::TIMESTAMP)
            | (Value::TimestampTz(number), Type::TIMESTAMPTZ) => self.moment(*number, value.to_string().as_bytes()),
            _ => Err(self.mismatch(value.kind())),
        }
    }

    fn integer(&mut self, integer: i64) -> Result<()> {
        let ty = self.ty;
        if matches!(ty, Type::INT2 | Type::INT4 | Type::INT8 | Type::OID | Type::XID) || ty.is_oid_alias() {
            if !integer_fits_type(integer, ty) {
                return Err(out_of_range(&integer.to_string(), ty));
            }
        } else if !ty.is_string() {
            return Err(self.mismatch("integer"));
        }
        if !self.is_text() {
            return self.put(&integer.to_be_bytes()[8 - ty.length() as usize..]);
        }
        if integer == 0 && ty.is_oid_alias() {
            return self.put(b"-");
        }
        self.out.extend((integer < 0).then_some(b'-'));
        write_digits(integer.unsigned_abs(), 1, self.out);
        Ok(())
    }

    fn float(&mut self, double: f64) -> Result<()> {
        let is_real = self.ty == Type::FLOAT4;
        let rounded = if is_real { f64::from(double as f32) } else { double };
        if rounded.is_infinite() && double.is_finite() {
            return Err(out_of_range(&format!("{double:e}"), self.ty));
        }
        match self.is_text() {
            true => float::write_text(rounded, self.ty, self.style.extra_float_digits, self.out),
            false if is_real => self.out.extend((double as f32).to_be_bytes()),
            false => self.out.extend(double.to_be_bytes()),
        }
        Ok(())
    }

    fn decimal(&mut self, decimal: Decimal) -> Result<()> {
        if self.is_text() {
            numeric::write_text(decimal, self.out)
        } else {
            numeric::write_binary(decimal, self.out)
        }
        Ok(())
    }

    fn uuid(&mut self, uuid: &[u8; 16]) -> Result<()> {
        if !self.is_text() {
            return self.put(uuid);
        }
        for (at, byte) in uuid.iter().enumerate() {
            self.out.extend(matches!(at, 4 | 6 | 8 | 10).then_some(b'-'));
            self.out.extend(hexadecimal(*byte));
        }
        Ok(())
    }

    fn bytes(&mut self, bytes: &[u8]) -> Result<()> {
        if self.ty != Type::BYTEA && !self.ty.is_string() {
            return Err(self.mismatch("bytea"));
        }
        if !self.is_text() {
            return self.put(bytes);
        }
        if self.style.bytea_output == ByteaOutput::Hex {
            self.out.extend_from_slice(b"\\x");
            self.out.extend(bytes.iter().copied().flat_map(hexadecimal));
            return Ok(());
        }
        for byte in bytes {
            match byte {
                b'\\' => self.out.extend_from_slice(b"\\\\"),
                b' '..=b'~' => self.out.push(*byte),
                _ => self.out.extend([b'\\', b'0' + (byte >> 6), b'0' + (byte >> 3 & 7), b'0' + (byte & 7)]),
            }
        }
        Ok(())
    }

    /// Writes a date, a time or a timestamp, given as a number and as its text in UTC.
    fn moment(&mut self, number: i64, text: &[u8]) -> Result<()> {
        let zone = self.style.time_zone;
        match self.format {
            Format::Binary => temporal::write_binary(number, self.ty, self.out)
                .ok_or_else(|| out_of_range(&String::from_utf8_lossy(text), self.ty)),
            Format::Text if self.ty == Type::TIMESTAMPTZ && !zone.is_utc() => {
                temporal::write_instant(number, zone.offset_s(number), self.out);
                Ok(())
            }
            Format::Text => self.put(text),
        }
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        let (ty, is_text) = (self.ty, self.format == Format::Text);
        match ty {
            _ if ty.is_string() || ty.is_enum() => self.put(bytes),
            Type::JSON | Type::PG_NODE_TREE => self.put(bytes),
            Type::DATE | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ => {
                match temporal::parse_result_text(bytes, ty) {
                    Some(number) => self.moment(number, bytes),
                    None => self.parsed(bytes),
                }
            }
            Type::INTERVAL => self.interval(bytes),
            Type::NUMERIC => match numeric::wide_header_and_digits(input::checked_utf8(bytes)?) {
                Some(_) if is_text => self.put(bytes),
                Some(numbers) => self.put(&numbers.into_iter().flat_map(u16::to_be_bytes).collect::<Vec<u8>>()),
                None => self.parsed(bytes),
            },
            Type::JSONB => {
                // A value that is only described as `jsonb`, such as an element of an array, may have another text.
                let normal = input::checked_utf8(bytes).ok().and_then(|text| model::jsonb::normalize(text).ok());
                let normal = normal.ok_or_else(|| self.mismatch("text"))?;
                self.out.extend((!is_text).then_some(JSONB_VERSION));
                self.put(normal.as_bytes())
            }
            Type::JSONPATH => {
                self.out.extend((!is_text).then_some(JSONB_VERSION));
                self.put(bytes)
            }
            Type::CHAR if !is_text => self.put(&[bytes.first().copied().unwrap_or(0)]),
            Type::BIT | Type::VARBIT if is_text => self.put(bytes),
            Type::BIT | Type::VARBIT => bits::write_binary(input::checked_utf8(bytes)?, self.out),
            Type::INET if !is_text => {
                input::checked_utf8(bytes)?.parse().map(|address| inet::write_binary(address, self.out))
            }
            _ if ty.is_oid_alias()
                || matches!(ty, Type::CHAR | Type::ACLITEM | Type::INET | Type::RECORD | Type::ANYARRAY) =>
            {
                if is_text {
                    return self.put(bytes);
                }
                let error = Error::new(Code::Unsupported, format!("this value of type {ty} has no binary format"));
                Err(error.with_hint("cast it to text"))
            }
            _ => self.parsed(bytes),
        }
    }

    /// Writes a string as a value of a type that is not a string, as a CAST would.
    fn parsed(&mut self, bytes: &[u8]) -> Result<()> {
        match input::read_text(input::checked_utf8(bytes)?, self.ty, self.style)? {
            array @ Value::Array(_) => {
                let mut encoded = Vec::new();
                array.write_external(&mut encoded);
                self.array(&mut Reader::new(&encoded))
            }
            Value::Text(wide) if self.ty == Type::NUMERIC => self.string(wide.as_bytes()),
            value => self.value(&value),
        }
    }

    fn interval(&mut self, bytes: &[u8]) -> Result<()> {
        let interval = interval::parse(input::checked_utf8(bytes)?, IntervalUnitName::Second)?;
        match (self.format, self.style.interval_style) {
            (Format::Binary, _) => temporal::write_binary_interval(interval, self.out),
            (Format::Text, IntervalStyle::Postgres) => write_formatted(format_args!("{interval}"), self.out),
            (Format::Text, IntervalStyle::Iso8601) => write_formatted(format_args!("{interval:#}"), self.out),
        }
        Ok(())
    }

    fn array(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        match self.ty {
            ty if ty.element().is_some() => array::write(reader, ty, self.format, self.style, self.out),
            ty if ty.is_string() || ty == Type::ANYARRAY && self.is_text() => {
                array::write(reader, Type::TEXT_ARRAY, Format::Text, self.style, self.out)
            }
            // An OID with the name of its object.
            ty if ty.is_oid_alias() && reader.array_len()? == 2 => {
                let (oid, name) = (reader.int()?, reader.str_bytes()?);
                if self.is_text() { self.put(name) } else { self.integer(oid) }
            }
            _ => Err(self.mismatch("array")),
        }
    }
}

fn hexadecimal(byte: u8) -> [u8; 2] {
    [byte >> 4, byte & 15].map(|nibble| b"0123456789abcdef"[usize::from(nibble)])
}
