//! The rows of COPY FROM STDIN, as the statement that stores them receives them from the client's connection.

use model::{ColumnType, Result, Value};
use std::fmt::Debug;
use std::pin::Pin;

/// The decoded data of one COPY. The statement's worker thread drives it, so decoding costs the connection nothing.
pub trait CopySource: Debug + Send {
    /// Tells the client to send rows with these columns. The statement calls it once it is known to be valid.
    ///
    /// Errors: those of options that name columns.
    fn begin(&mut self, columns: Vec<(String, ColumnType)>) -> Result<()>;

    /// Waits for the next piece of the data, and returns the rows that end in it. Returns None after the last.
    ///
    /// Errors: those of invalid data; `Cancelled` if the client has given up.
    fn read(&mut self) -> Pin<Box<dyn Future<Output = Result<Option<CopyRows>>> + Send + '_>>;
}

#[derive(Debug, Default, PartialEq)]
pub struct CopyRows {
    /// The values of all rows, row after row.
    pub values: Vec<Value>,
    /// For each row, the number of its last line in the data.
    pub lines: Vec<u64>,
}

/// The context of an error in a line of the data.
pub fn line_context(table: &str, line: u64) -> String {
    format!("COPY {table}, line {line}")
}
