//! Turns the data of COPY FROM into the values of rows, piece by piece. An error names the line and the column.

use super::binary::TupleSplitter;
use super::fields::LineFields;
use super::input::{InputBuffer, format_error};
use super::lines::LineSplitter;
use super::options::{CopyFormat, CopyOptions, Header};
use model::{ColumnType, Error, Result, Value};
use postgres::copy::{CopyRows, line_context};
use postgres::encoding::Encoding;
use postgres::types::Format;
use postgres::values::{Style, ValueSizeBudget, checked_utf8, read_column};

/// The most bytes of the data that the context of an error shows.
const EXCERPT_BYTES_MAX: usize = 100;

/// The state of decoding the data of one COPY FROM.
#[derive(Debug)]
pub struct Decoder {
    input: InputBuffer,
    encoding: Encoding,
    lines: LineSplitter,
    tuples: TupleSplitter,
    fields: LineFields,
    /// The header that is still to be read.
    header: Header,
    rows: RowFormat,
}

/// Everything that converting a row's fields depends on.
#[derive(Debug)]
struct RowFormat {
    table: String,
    columns: Vec<Column>,
    options: CopyOptions,
    style: Style,
}

#[derive(Debug)]
struct Column {
    name: String,
    ty: ColumnType,
    forces_not_null: bool,
    forces_null: bool,
}

impl Decoder {
    /// Errors: `InvalidStatement` if an option names a column that is not among these.
    pub fn new(table: &str, columns: Vec<(String, ColumnType)>, options: CopyOptions, style: Style) -> Result<Self> {
        let names: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).collect();
        let flags = options
            .force_not_null
            .selected_columns(&names)?
            .into_iter()
            .zip(options.force_null.selected_columns(&names)?);
        let column = |((name, ty), (forces_not_null, forces_null))| Column { name, ty, forces_not_null, forces_null };
        let columns = columns.into_iter().zip(flags).map(column).collect();
        let (encoding, style) = options.split_encoding(style);
        Ok(Self {
            encoding,
            input: InputBuffer::default(),
            lines: LineSplitter::new(&options, encoding),
            tuples: TupleSplitter::default(),
            fields: LineFields::default(),
            header: options.header,
            rows: RowFormat { table: table.to_owned(), columns, options, style },
        })
    }

    /// Returns the rows that end in the next piece of the data. None stands for the end of the data.
    ///
    /// Errors: `Argument` for data of another format; `LimitExceeded`; those of the values.
    pub fn decode(&mut self, piece: Option<&[u8]>) -> Result<CopyRows> {
        let (mut rows, is_binary) = (CopyRows::default(), self.rows.options.format == CopyFormat::Binary);
        self.input.is_complete = piece.is_none();
        let decoded = self.input.push(piece.unwrap_or_default()).and_then(|()| match is_binary {
            true => self.decode_tuples(&mut rows),
            false => self.decode_lines(&mut rows),
        });
        decoded.map(|()| rows).map_err(|error| {
            let line = if is_binary { self.tuples.number() } else { self.lines.number };
            let has_context = error.details.as_ref().is_some_and(|details| details.context.is_some());
            if has_context || line == 0 { error } else { error.with_context(line_context(&self.rows.table, line)) }
        })
    }

    fn decode_tuples(&mut self, rows: &mut CopyRows) -> Result<()> {
        let budget = ValueSizeBudget::default();
        while let Some((line, tuple)) = self.tuples.next_tuple(&mut self.input, self.rows.columns.len())? {
            for (column, field) in self.rows.columns.iter().zip(tuple) {
                rows.values.push(budget.admit(self.rows.value(column, field, Format::Binary, line)?)?);
            }
            rows.lines.push(line);
        }
        Ok(())
    }

    fn decode_lines(&mut self, rows: &mut CopyRows) -> Result<()> {
        let budget = ValueSizeBudget::default();
        loop {
            let text = match self.lines.next_line(&mut self.input)? {
                Some(text) => text,
                None if self.header == Header::Match && self.lines.has_ended() => b"",
                None => return Ok(()),
            };
            let text = &*self.encoding.decode(text)?;
            let (format, fields, line) = (&self.rows, &mut self.fields, self.lines.number);
            let header = std::mem::replace(&mut self.header, Header::Absent);
            if header != Header::Absent {
                // psql cuts each line at a zero byte, so the header may be all that arrives of a file in UTF-16.
                checked_utf8(text)?;
            }
            if header == Header::Present {
                continue;
            }
            let in_line = |error: Error| {
                error.with_context(format!("{}: \"{}\"", line_context(&format.table, line), excerpt(text)))
            };
            fields.split(text, &format.options, format.columns.len() + 1).map_err(in_line)?;
            if fields.count() > format.columns.len() {
                return Err(in_line(format_error("the line has extra data after the last column")));
            }
            if header == Header::Match {
                format.check_header(fields).map_err(in_line)?;
                continue;
            }
            for (column, field) in format.columns.iter().zip(fields.iter()) {
                let value = format.value(column, format.forced(column, field), Format::Text, line)?;
                rows.values.push(budget.admit(value)?);
            }
            if let Some(column) = format.columns.get(fields.count()) {
                return Err(in_line(format_error(format!("the line has no data for column \"{}\"", column.name))));
            }
            rows.lines.push(line);
        }
    }
}

impl RowFormat {
    fn check_header(&self, fields: &LineFields) -> Result<()> {
        let mut fields = fields.iter();
        for (number, Column { name, .. }) in (1..).zip(&self.columns) {
            let found = match fields.next() {
                Some(Some(field)) if field == name.as_bytes() => continue,
                Some(Some(field)) => format!("\"{}\"", excerpt(field)),
                Some(None) => "NULL".into(),
                None => "missing".into(),
            };
            return Err(format_error(format!("field {number} of the header is {found}, but \"{name}\" is expected")));
        }
        Ok(())
    }

    /// Applies FORCE_NOT_NULL and FORCE_NULL.
    fn forced<'a>(&'a self, column: &Column, field: Option<&'a [u8]>) -> Option<&'a [u8]> {
        let null = self.options.null.as_bytes();
        match field {
            None => column.forces_not_null.then_some(null),
            Some(field) => Some(field).filter(|field| !(column.forces_null && *field == null)),
        }
    }

    fn value(&self, column: &Column, field: Option<&[u8]>, format: Format, line: u64) -> Result<Value> {
        let Some(bytes) = field else { return Ok(Value::Null) };
        read_column(bytes, column.ty, format, &self.style).map_err(|error| {
            let place = format!("{}, column {}", line_context(&self.table, line), column.name);
            error.with_context(if format == Format::Text { format!("{place}: \"{}\"", excerpt(bytes)) } else { place })
        })
    }
}

fn excerpt(bytes: &[u8]) -> String {
    // A field of ErrorResponse ends at a zero byte.
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(EXCERPT_BYTES_MAX + 4)]).replace('\0', "\u{fffd}");
    match text.len() > EXCERPT_BYTES_MAX {
        true => format!("{}...", &text[..text.floor_char_boundary(EXCERPT_BYTES_MAX)]),
        false => text,
    }
}
