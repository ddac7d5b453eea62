//! The options that tell how to read a file. Each has a flag of `picodata import`, which messages refer to.

use crate::file_error;
use model::Result;
use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum FileFormat {
    #[serde(rename = "csv")]
    Csv,
    #[serde(rename = "json")]
    JsonLines,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DecimalMark {
    Point,
    Comma,
}

/// The order of day, month and year in dates that do not begin with a year of four digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DateOrder {
    Dmy,
    Mdy,
    Ymd,
}

/// The character that can enclose a value of CSV.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Quote {
    Double,
    None,
}

/// An option that is None is detected from the file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReadOptions {
    pub file_format: Option<FileFormat>,
    /// A label of the WHATWG Encoding Standard, such as `windows-1252`.
    pub encoding: Option<String>,
    pub delimiter: Option<String>,
    /// By default a file has double quotes, unless it has `backslash_escapes`.
    pub quote: Option<Quote>,
    pub backslash_escapes: bool,
    /// The number of lines before the header.
    pub skip: Option<u64>,
    /// The names of the columns, for a file without a header.
    pub columns: Option<Vec<String>>,
    /// Whether the table is created for this file.
    pub create: bool,
    /// Names of columns with their SQL types, which a new table gets instead of the inferred ones.
    pub types: Vec<(String, String)>,
    /// Further spellings of NULL.
    pub nulls: Vec<String>,
    pub decimal: Option<DecimalMark>,
    pub date_order: Option<DateOrder>,
    /// The first of the hundred years that a year of two digits can mean.
    pub first_year: Option<u16>,
    pub trim: bool,
    pub ignore_extra_columns: bool,
    pub unescape_formulas: bool,
    pub batch_rows: Option<usize>,
}

/// Reads the name of a delimiter: one character, or `tab`.
///
/// Errors: `Argument`.
pub fn parse_delimiter(text: &str) -> Result<u8> {
    match text.as_bytes() {
        b"tab" | b"\\t" | b"\t" => Ok(b'\t'),
        [byte] if byte.is_ascii_punctuation() && !b"\"\\".contains(byte) => Ok(*byte),
        _ => Err(file_error("the delimiter must be `tab`, or one punctuation mark other than \" and \\")),
    }
}
