//! The text and binary formats of values, byte for byte as PostgreSQL 15 has them.
//!
//! `output` converts the MessagePack of a result for the wire, and allocates nothing for the types of columns. `input`
//! converts the wire's bytes to parameters and to values of columns. The other files each have both directions of a
//! family of types.

mod array;
mod bits;
mod budget;
mod float;
mod inet;
mod input;
mod numeric;
mod output;
mod temporal;
#[cfg(test)]
mod tests;

pub use budget::ValueSizeBudget;
pub use input::{checked_utf8, read_column, read_value, write_parameter};
pub use output::{write_field, write_row, write_value};
pub(crate) use temporal::outside_calendar;

use crate::datetime::DateOrder;
use crate::encoding::Encoding;
use crate::types::{Format, Type};
use model::text::quoted;
use model::{Code, Error, sqlstate};
use zones::TimeZone;

/// The byte before the text in the binary formats of `jsonb` and `jsonpath`.
const JSONB_VERSION: u8 = 1;

/// The run-time parameters that affect the text format.
#[derive(Clone, Copy, Debug)]
pub struct Style {
    /// The zone in which instants are printed, and in which those without an offset are read.
    pub time_zone: TimeZone,
    /// See `DateContext`, also for `now_us`.
    pub date_order: Option<DateOrder>,
    pub now_us: Option<i64>,
    /// If positive, floats have the fewest digits that identify them. Otherwise it is added to their 6 or 15 digits.
    pub extra_float_digits: i32,
    pub bytea_output: ByteaOutput,
    pub interval_style: IntervalStyle,
    pub encoding: Encoding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteaOutput {
    Hex,
    Escape,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntervalStyle {
    Postgres,
    Iso8601,
}

impl Default for Style {
    fn default() -> Self {
        Self {
            time_zone: TimeZone::UTC,
            date_order: None,
            now_us: None,
            extra_float_digits: 1,
            bytea_output: ByteaOutput::Hex,
            interval_style: IntervalStyle::Postgres,
            encoding: Encoding::UTF8,
        }
    }
}

impl Style {
    pub fn with_encoding(self, encoding: Encoding) -> Self {
        Self { encoding, ..self }
    }

    /// Whether floats, bytes and intervals are printed as in a session that has set nothing.
    pub fn has_default_formats(&self) -> bool {
        self.extra_float_digits > 0
            && self.bytea_output == ByteaOutput::Hex
            && self.interval_style == IntervalStyle::Postgres
    }

    /// Whether a value's bytes are text that needs a conversion. A binary array converts its elements one by one.
    #[inline]
    fn converts(&self, ty: Type, format: Format) -> bool {
        !self.encoding.is_utf8()
            && (format == Format::Text
                || ty.is_string()
                || ty.is_enum()
                || matches!(ty, Type::JSON | Type::JSONB | Type::JSONPATH))
    }
}

fn is_temporal(ty: Type) -> bool {
    matches!(ty, Type::DATE | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ | Type::INTERVAL)
}

#[cold]
pub(crate) fn invalid_text(text: &str, ty: Type) -> Error {
    let state = if is_temporal(ty) { sqlstate::INVALID_DATETIME_FORMAT } else { sqlstate::INVALID_TEXT_REPRESENTATION };
    Error::precise(Code::WrongType, state, format!("invalid input syntax for type {ty}: {}", quoted(text)))
}

#[cold]
fn invalid_binary(ty: Type) -> Error {
    let message = format!("incorrect binary data format for type {ty}");
    Error::precise(Code::WrongType, sqlstate::INVALID_BINARY_REPRESENTATION, message)
}

#[cold]
fn out_of_range(text: &str, ty: Type) -> Error {
    let state = if is_temporal(ty) { sqlstate::DATETIME_FIELD_OVERFLOW } else { sqlstate::NUMERIC_VALUE_OUT_OF_RANGE };
    Error::precise(Code::ValueOutOfRange, state, format!("value {} is out of range for type {ty}", quoted(text)))
}

/// Appends a number in decimal digits, with leading zeros up to a width of at most 20.
fn write_digits(mut number: u64, width: usize, out: &mut Vec<u8>) {
    let mut digits = [b'0'; 20];
    let mut start = digits.len();
    while number > 0 {
        start -= 1;
        digits[start] += (number % 10) as u8;
        number /= 10;
    }
    out.extend_from_slice(&digits[start.min(digits.len() - width)..]);
}

/// Appends formatted text.
fn write_formatted(text: std::fmt::Arguments<'_>, out: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    let _ = std::io::Write::write_fmt(out, text);
}

/// Takes the next `N` bytes of a binary value.
fn take<const N: usize>(bytes: &mut &[u8], ty: Type) -> model::Result<[u8; N]> {
    let (head, rest) = bytes.split_first_chunk().ok_or_else(|| invalid_binary(ty))?;
    *bytes = rest;
    Ok(*head)
}

/// Checks that a binary value has exactly `N` bytes.
fn exactly<const N: usize>(bytes: &[u8], ty: Type) -> model::Result<[u8; N]> {
    bytes.try_into().map_err(|_| invalid_binary(ty))
}
