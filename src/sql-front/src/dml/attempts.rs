//! The rows that an UPDATE or DELETE may change when it runs again after a conflict.

use crate::row_identity;
use model::{Table, Value};

/// The state that one statement keeps between its executions.
///
/// As at PostgreSQL's READ COMMITTED, the first pass decides which rows the statement may change. Later passes evaluate
/// the newest versions of those rows, which are locked by then, and ignore rows that have come to match meanwhile.
#[derive(Debug, Default)]
pub struct Attempts {
    /// The identities of the rows of the first pass.
    keys: Option<Vec<Vec<u8>>>,
}

impl Attempts {
    pub(crate) fn is_first(&self) -> bool {
        self.keys.is_none()
    }

    /// Remembers the rows of the first pass, or drops those that were not in it. Each row begins with its primary key.
    pub(crate) fn keep_first_pass_rows(&mut self, table: &Table, rows: &mut Vec<Vec<Value>>) {
        let key_of = |row: &Vec<Value>| {
            let mut key = Vec::new();
            row_identity::write(table, row, &mut key);
            key
        };
        match &mut self.keys {
            None => self.keys = Some(rows.iter().map(key_of).collect()),
            Some(keys) => {
                keys.sort_unstable();
                rows.retain(|row| keys.binary_search(&key_of(row)).is_ok());
            }
        }
    }
}
