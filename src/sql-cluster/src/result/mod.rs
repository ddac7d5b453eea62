//! The result of a statement. Every way to run a statement returns this type, and each protocol encodes it once, when
//! it replies (`encode`).
//!
//! Columns, counts and warnings are typed. Rows stay MessagePack, the form in which storages and the engine deliver
//! them, so that a reply over IPROTO needs no work for each value.

mod columns;
mod encode;
mod sink;

pub use columns::{ResultColumn, ResultColumns, ResultType};
pub use sink::RowSink;

use model::TransactionId;
use model::msgpack::{write_array_len, write_str};

/// The result of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StatementResult {
    Rows(RowSet),
    /// The number of changed rows; 0 for a schema change.
    Count(u64),
    /// The warnings of a statement that succeeded and changed no rows, such as a change of placement.
    Warnings(Vec<String>),
    /// The results of a transaction's statements.
    Transaction(Vec<StatementResult>),
    /// The transaction that BEGIN has opened.
    Begun(TransactionId),
}

/// A complete result set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowSet {
    pub columns: ResultColumns,
    /// The rows, as consecutive MessagePack arrays.
    pub rows: Vec<u8>,
    pub count: usize,
}

impl StatementResult {
    /// Builds a result with one text column, and a row for each value.
    pub fn of_texts(column: &str, values: &[String]) -> Self {
        let mut rows = Vec::new();
        for value in values {
            write_array_len(&mut rows, 1);
            write_str(&mut rows, value);
        }
        let columns = [ResultColumn { name: column.to_owned(), ty: ResultType::Text }].into_iter().collect();
        Self::Rows(RowSet { columns, rows, count: values.len() })
    }

    /// The number of rows that the result has, or reports as changed.
    pub fn returned_or_changed_rows(&self) -> u64 {
        match self {
            Self::Rows(set) => set.count as u64,
            Self::Transaction(results) => results.iter().map(Self::returned_or_changed_rows).sum(),
            other => other.changed_rows(),
        }
    }

    /// The number of changed rows that the result reports.
    pub fn changed_rows(&self) -> u64 {
        match self {
            Self::Rows(_) | Self::Warnings(_) | Self::Begun(_) => 0,
            Self::Count(count) => *count,
            Self::Transaction(results) => results.iter().map(Self::changed_rows).sum(),
        }
    }
}
