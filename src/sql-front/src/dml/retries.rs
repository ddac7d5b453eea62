//! Decides whether a statement is computed again after its write has failed.
//!
//! An upsert may wait for one transaction after another, each of which inserts one of its keys. It then has fewer rows
//! to insert each time. Only retries without such progress are limited.

use model::{Code, Error, Result};
use sql_cluster::RowChange;

/// The maximum number of retries after a duplicate that no lookup finds, such as one in another unique index.
const DUPLICATES_MAX: u32 = 3;

/// Decides whether a statement whose write has failed is computed again.
pub(crate) struct Retries {
    conflicts_max: u32,
    /// The retries since the statement last made progress.
    count: u32,
    /// The fewest rows that an attempt had to insert.
    insertions_min: usize,
    has_looked_up_keys: bool,
}

impl Retries {
    pub fn new(conflicts_max: u32) -> Self {
        Self { conflicts_max, count: 0, insertions_min: usize::MAX, has_looked_up_keys: false }
    }

    /// Notes the changes of an attempt, and whether their keys were looked up in secondary unique indexes.
    pub fn before_write<'c>(&mut self, changes: impl IntoIterator<Item = &'c RowChange>, has_looked_up_keys: bool) {
        let inserts = |change: &&RowChange| matches!(change, RowChange::Insert { .. } | RowChange::InsertAbsent { .. });
        let insertions = changes.into_iter().filter(inserts).count();
        if insertions < self.insertions_min {
            (self.insertions_min, self.count) = (insertions, 0);
        }
        self.has_looked_up_keys = has_looked_up_keys;
    }

    /// Returns Ok if the statement should be retried after this error of its write, and else the error to report.
    pub fn check(&mut self, error: Error) -> Result<()> {
        self.count += 1;
        match error.code {
            Code::Conflict if self.count <= self.conflicts_max => Ok(()),
            _ if self.has_looked_up_keys && error.hint.as_deref() == Some(crud::references::NEWER_DUPLICATE_HINT) => {
                let message = "could not serialize access: ON CONFLICT met a row that its snapshot does not have";
                Err(Error::new(Code::Conflict, message).with_hint("run the transaction again"))
            }
            // Another row may have been inserted with the key since the lookup.
            Code::DuplicateKey if self.has_looked_up_keys && self.count <= DUPLICATES_MAX => Ok(()),
            _ => Err(error),
        }
    }
}
