//! UPDATE of the primary key: a row is deleted under the old key and inserted under the new one.

use crate::cluster::RowChange;
use crate::front::dml::DmlExecution;
use model::{Code, Error, Result, Table, Value};
use std::sync::Arc;

/// The maximum number of rows that one statement may move between buckets. Each takes two sequential writes.
const ROWS_MAX: usize = 1_000;

/// The rows whose primary key changes.
#[derive(Default)]
pub(super) struct KeyChanges {
    /// Deletions, then insertions, of rows that keep their buckets: one transaction on each replicaset.
    in_place: (Vec<RowChange>, Vec<RowChange>),
    /// Rows that change buckets, each with its deletion and its insertion.
    across_buckets: Vec<(RowChange, RowChange)>,
}

impl KeyChanges {
    /// Adds an `Update`, which must carry the old value of every column.
    pub fn push(&mut self, table: &Table, change: RowChange) -> Result<()> {
        let RowChange::Update { key, expected, set } = change else {
            return Err(Error::internal("only an UPDATE can move a row to another bucket"));
        };
        let mut before = vec![Value::Null; table.columns.len()];
        table.primary_key.iter().zip(&key).for_each(|(at, value)| before[*at] = value.clone());
        expected.iter().for_each(|(at, value)| before[*at] = value.clone());
        let mut after = before.clone();
        set.into_iter().for_each(|(at, value)| after[at] = value);
        let keeps_bucket = table.sharding_key().is_none_or(|key| key.iter().all(|at| before[*at] == after[*at]));
        // The values of dropped columns are not written again.
        let is_dropped = |at: &usize| table.columns[*at].hidden && !table.primary_key.contains(at);
        (0..after.len()).filter(is_dropped).for_each(|at| after[at] = Value::Null);
        let (old, new) = (RowChange::Delete { key, expected }, RowChange::Insert { row: after });
        if keeps_bucket {
            self.in_place.0.push(old);
            self.in_place.1.push(new);
        } else {
            self.across_buckets.push((old, new));
        }
        Ok(())
    }
}

impl DmlExecution<'_> {
    /// Writes the rows under their new keys and deletes them under the old ones; returns how many there are.
    ///
    /// Errors: as `run`.
    pub(super) async fn move_rows(&self, table: &Arc<Table>, moved: KeyChanges) -> Result<u64> {
        if moved.across_buckets.len() > ROWS_MAX {
            let message = format!("one UPDATE moves at most {ROWS_MAX} rows to other buckets");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("change them in several statements"));
        }
        let (old, new) = moved.in_place;
        let mut count = old.len() as u64;
        if count > 0 {
            self.write(table, old.into_iter().chain(new).collect()).await?;
        }
        for (old, new) in moved.across_buckets {
            match self.cluster.move_row(table, old, new, self.deadline).await {
                Ok(()) => count += 1,
                Err(error) if count == 0 => return Err(error),
                Err(error) => return Err(super::partial_write_error(count, error)),
            }
        }
        Ok(count)
    }
}
