//! The options of COPY, with PostgreSQL's defaults, rules and SQLSTATEs.

use model::{Code, Error, Result, sqlstate};
use postgres::encoding::Encoding;
use postgres::values::Style;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyDirection {
    /// FROM STDIN
    In,
    /// TO STDOUT
    Out,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    Text,
    Csv,
    Binary,
}

/// The option HEADER: whether the first line of the data has the names of the columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    Absent,
    Present,
    /// The first line must have the names of the columns.
    Match,
}

/// The value of an option, as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OptionValue {
    Absent,
    Text(String),
    AllColumns,
    Columns(Vec<String>),
}

/// The columns that a FORCE option applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnSet {
    option: &'static str,
    /// None for all columns.
    names: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyOptions {
    pub format: CopyFormat,
    pub header: Header,
    /// None for the client's encoding.
    pub encoding: Option<Encoding>,
    pub delimiter: u8,
    pub null: String,
    pub quote: u8,
    pub escape: u8,
    pub force_quote: ColumnSet,
    pub force_not_null: ColumnSet,
    pub force_null: ColumnSet,
}

impl CopyOptions {
    /// Validates the options of a COPY statement, and fills in the defaults.
    ///
    /// Errors: `Syntax`, `Argument`, `Unsupported`.
    pub fn new(written: Vec<(String, OptionValue)>, direction: CopyDirection) -> Result<Self> {
        let mut written = Written::new(written)?;
        let format = match written.text("format")?.as_deref() {
            None | Some("text") => CopyFormat::Text,
            Some("csv") => CopyFormat::Csv,
            Some("binary") => CopyFormat::Binary,
            Some(other) => return Err(invalid(format!("COPY has no format \"{other}\"")).with_hint(FORMATS)),
        };
        written.check_applicable(format, direction)?;
        // FREEZE is accepted and ignored, because there is no vacuum that new rows would need.
        written.switch("freeze", false)?;
        let encoding = written.text("encoding")?.map(|name| Encoding::named(&name)).transpose()?;
        let (is_csv, quote) = (format == CopyFormat::Csv, written.byte("quote")?.unwrap_or(b'"'));
        let options = Self {
            format,
            encoding,
            header: written.switch("header", true)?,
            delimiter: written.byte("delimiter")?.unwrap_or(if is_csv { b',' } else { b'\t' }),
            null: written.text("null")?.unwrap_or_else(|| if is_csv { "" } else { "\\N" }.into()),
            quote,
            escape: written.byte("escape")?.unwrap_or(quote),
            force_quote: written.columns("force_quote")?,
            force_not_null: written.columns("force_not_null")?,
            force_null: written.columns("force_null")?,
        };
        match written.0.into_keys().next() {
            Some(name) => Err(Error::new(Code::Syntax, format!("COPY has no option \"{name}\""))),
            None => options.check(direction).map(|()| options),
        }
    }

    /// Returns the encoding of lines, and the style of the values in them. As in PostgreSQL, the strings of the binary
    /// format always have the client's encoding.
    pub(super) fn split_encoding(&self, client: Style) -> (Encoding, Style) {
        match self.format {
            CopyFormat::Binary => (Encoding::UTF8, client),
            _ => (self.encoding.unwrap_or(client.encoding), client.with_encoding(Encoding::UTF8)),
        }
    }

    pub fn is_csv(&self) -> bool {
        self.format == CopyFormat::Csv
    }

    /// Rejects options under which the data would be ambiguous.
    fn check(&self, direction: CopyDirection) -> Result<()> {
        let (delimiter, null) = (self.delimiter, self.null.as_bytes());
        let is_in_escapes = matches!(delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9');
        Err(if self.header != Header::Absent && self.format == CopyFormat::Binary {
            unsupported("the binary format of COPY has no HEADER")
        } else if self.header == Header::Match && direction == CopyDirection::Out {
            unsupported("HEADER MATCH applies only to COPY FROM")
        } else if null.iter().chain([&delimiter]).any(|byte| matches!(byte, b'\r' | b'\n')) {
            invalid("DELIMITER and NULL cannot contain a line end")
        } else if !self.is_csv() && is_in_escapes {
            invalid(format!("the DELIMITER of the text format cannot be \"{}\"", char::from(delimiter)))
        } else if self.is_csv() && delimiter == self.quote {
            invalid("DELIMITER and QUOTE must differ")
        } else if null.contains(&delimiter) || self.is_csv() && null.contains(&self.quote) {
            unsupported("the string of NULL cannot contain the DELIMITER or the QUOTE")
        } else {
            return Ok(());
        })
    }
}

impl ColumnSet {
    /// Returns for each column of the data whether the option applies to it.
    ///
    /// Errors: `InvalidStatement` if the set has another column.
    pub fn selected_columns(&self, columns: &[&str]) -> Result<Vec<bool>> {
        let Some(names) = &self.names else { return Ok(vec![true; columns.len()]) };
        if let Some(name) = names.iter().find(|name| !columns.contains(&name.as_str())) {
            let message = format!("column \"{name}\" of {} is not among the copied ones", self.option.to_uppercase());
            return Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_COLUMN_REFERENCE, message));
        }
        Ok(columns.iter().map(|column| names.iter().any(|name| name == column)).collect())
    }
}

const FORMATS: &str = "the formats are text, csv and binary";

/// The options that are not read yet.
struct Written(BTreeMap<String, OptionValue>);

impl Written {
    fn new(options: Vec<(String, OptionValue)>) -> Result<Self> {
        let mut all = BTreeMap::new();
        for (name, value) in options {
            if all.contains_key(&name) {
                return Err(Error::new(Code::Syntax, format!("the option {} is given twice", name.to_uppercase())));
            }
            all.insert(name, value);
        }
        Ok(Self(all))
    }

    fn check_applicable(&self, format: CopyFormat, direction: CopyDirection) -> Result<()> {
        self.0.keys().try_for_each(|name| {
            let (code, scope) = match name.as_str() {
                "delimiter" | "null" if format == CopyFormat::Binary => (Code::Syntax, "the formats text and csv"),
                "quote" | "escape" | "force_quote" | "force_not_null" | "force_null" if format != CopyFormat::Csv => {
                    (Code::Unsupported, "the format csv")
                }
                "force_quote" if direction == CopyDirection::In => (Code::Unsupported, "COPY TO"),
                "force_not_null" | "force_null" if direction == CopyDirection::Out => (Code::Unsupported, "COPY FROM"),
                _ => return Ok(()),
            };
            Err(Error::new(code, format!("the option {} applies only to {scope}", name.to_uppercase())))
        })
    }

    fn text(&mut self, name: &str) -> Result<Option<String>> {
        match self.0.remove(name) {
            None => Ok(None),
            Some(OptionValue::Text(text)) => Ok(Some(text)),
            Some(_) => Err(Error::new(Code::Syntax, format!("the option {} needs a string", name.to_uppercase()))),
        }
    }

    fn byte(&mut self, name: &str) -> Result<Option<u8>> {
        match self.text(name)?.as_deref().map(str::as_bytes) {
            None => Ok(None),
            Some([byte]) => Ok(Some(*byte)),
            Some(_) => Err(unsupported(format!("{} must be one ASCII character", name.to_uppercase()))),
        }
    }

    /// Reads a Boolean option, for which `allows_match` adds the value MATCH.
    fn switch(&mut self, name: &str, allows_match: bool) -> Result<Header> {
        let value = match self.0.remove(name) {
            None => return Ok(Header::Absent),
            Some(OptionValue::Absent) => return Ok(Header::Present),
            Some(OptionValue::Text(text)) => text.to_lowercase(),
            Some(_) => String::new(),
        };
        match value.as_str() {
            "false" | "off" | "0" => Ok(Header::Absent),
            "true" | "on" | "1" => Ok(Header::Present),
            "match" if allows_match => Ok(Header::Match),
            _ => Err(Error::new(Code::Syntax, format!("the option {} needs true or false", name.to_uppercase()))),
        }
    }

    fn columns(&mut self, option: &'static str) -> Result<ColumnSet> {
        let names = match self.0.remove(option) {
            None => Some(Vec::new()),
            Some(OptionValue::Columns(names)) => Some(names),
            Some(OptionValue::AllColumns) if option == "force_quote" => None,
            Some(_) => return Err(invalid(format!("the option {} needs a list of columns", option.to_uppercase()))),
        };
        Ok(ColumnSet { option, names })
    }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::precise(Code::Argument, sqlstate::INVALID_PARAMETER_VALUE, message)
}

fn unsupported(message: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, message)
}
