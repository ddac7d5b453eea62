//! Turns rows into the data of COPY TO. Each row is one CopyData message, as clients expect from PostgreSQL.

use super::binary;
use super::fields::CONTROL_CHARACTERS;
use super::options::{CopyFormat, CopyOptions, Header};
use model::Result;
use model::msgpack::Reader;
use postgres::encoding::Encoding;
use postgres::types::{Field, Format};
use postgres::values::{Style, write_field, write_row};

/// Writes the messages of one COPY TO.
pub struct Encoder<'a> {
    fields: &'a [Field],
    options: &'a CopyOptions,
    style: Style,
    encoding: Encoding,
    forces_quote: Vec<bool>,
    /// The bytes that need an escape in text, or quotes in CSV.
    is_special: [bool; 256],
    /// The header of the binary format until it is written, in the message of the first row.
    binary_header: &'static [u8],
}

impl<'a> Encoder<'a> {
    /// Errors: `InvalidStatement` if an option names a column that is not among the fields.
    pub fn new(fields: &'a [Field], options: &'a CopyOptions, style: Style) -> Result<Self> {
        let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
        let mut is_special = [false; 256];
        let mut add = |byte: u8| is_special[usize::from(byte)] = true;
        match options.is_csv() {
            true => [options.quote, b'\n', b'\r'].into_iter().for_each(&mut add),
            false => CONTROL_CHARACTERS.iter().map(|(byte, _)| *byte).chain(*b"\\").for_each(&mut add),
        }
        add(options.delimiter);
        let forces_quote = options.force_quote.selected_columns(&names)?;
        let (encoding, style) = options.split_encoding(style);
        Ok(Self { fields, options, style, encoding, forces_quote, is_special, binary_header: binary::HEADER })
    }

    /// Appends the message before the first row, if there is one.
    ///
    /// Errors: `WrongType` for a name that the encoding cannot hold.
    pub fn write_header(&self, out: &mut Vec<u8>) -> Result<()> {
        if self.options.header == Header::Absent {
            return Ok(());
        }
        let start = begin_message(out);
        for (at, field) in self.fields.iter().enumerate() {
            out.extend((at > 0).then_some(self.options.delimiter));
            let name = out.len();
            out.extend_from_slice(field.name.as_bytes());
            self.protect(out, name, false);
        }
        out.push(b'\n');
        self.encoding.encode_tail(out, start)?;
        end_message(out, start);
        Ok(())
    }

    /// Consumes a MessagePack row, and appends its message. After an error `out` ends with a part of it.
    ///
    /// Errors: those of the values.
    pub fn write_row(&mut self, row: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<()> {
        let start = begin_message(out);
        if self.options.format == CopyFormat::Binary {
            out.extend_from_slice(std::mem::take(&mut self.binary_header));
            write_row(row, self.fields, &[Format::Binary], &self.style, out)?;
        } else {
            self.write_line(row, out)?;
            self.encoding.encode_tail(out, start)?;
        }
        end_message(out, start);
        Ok(())
    }

    /// Appends the message after the last row, if there is one.
    pub fn write_trailer(&self, out: &mut Vec<u8>) {
        if self.options.format == CopyFormat::Binary {
            let start = begin_message(out);
            out.extend(self.binary_header.iter().chain(&binary::TRAILER));
            end_message(out, start);
        }
    }

    fn write_line(&self, row: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<()> {
        if row.array_len()? != self.fields.len() {
            return Err(model::Error::internal("a row does not have the columns of its query"));
        }
        for (at, (field, forces_quote)) in self.fields.iter().zip(&self.forces_quote).enumerate() {
            if at > 0 {
                out.push(self.options.delimiter);
            }
            let value = out.len();
            match write_field(row, field, Format::Text, &self.style, out)? {
                true => self.protect(out, value, *forces_quote),
                false => out.extend_from_slice(self.options.null.as_bytes()),
            }
        }
        out.push(b'\n');
        Ok(())
    }

    /// Escapes or quotes the value that `out` has from `start` on, if it needs that.
    fn protect(&self, out: &mut Vec<u8>, start: usize, forces_quote: bool) {
        let (options, value) = (self.options, &out[start..]);
        let has_special = value.iter().fold(false, |found, byte| found | self.is_special[usize::from(*byte)]);
        if options.is_csv() {
            let is_end_marker = self.fields.len() == 1 && value == b"\\.";
            if has_special || forces_quote || is_end_marker || value == options.null.as_bytes() {
                quote(&out.split_off(start), options, out);
            }
        } else if has_special {
            for byte in out.split_off(start) {
                let letter =
                    CONTROL_CHARACTERS.iter().find(|(its, _)| *its == byte).map_or(byte, |(_, letter)| *letter);
                out.extend(self.is_special[usize::from(byte)].then_some(b'\\').into_iter().chain([letter]));
            }
        }
    }
}

fn quote(value: &[u8], options: &CopyOptions, out: &mut Vec<u8>) {
    out.push(options.quote);
    for byte in value {
        if *byte == options.quote || *byte == options.escape {
            out.push(options.escape);
        }
        out.push(*byte);
    }
    out.push(options.quote);
}

/// Appends the type of CopyData and room for its length. Returns the offset of the length.
fn begin_message(out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(b"d\0\0\0\0");
    out.len() - size_of::<u32>()
}

fn end_message(out: &mut [u8], start: usize) {
    let length = (out.len() - start) as u32;
    out[start..start + size_of::<u32>()].copy_from_slice(&length.to_be_bytes());
}
