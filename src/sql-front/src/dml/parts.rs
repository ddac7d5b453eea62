//! Collects the changes of all parts of a statement, and writes them together.
//!
//! Nothing is written before the last part has been computed, so no part sees the changes of another. As in PostgreSQL,
//! a row that an earlier part changes is left alone by the later ones, but is an error for a MERGE.

use crate::dml::{Attempts, DmlExecution, Retries, coerce_to_column};
use crate::statement::{OnConflict, Statement};
use model::{Code, Error, Result, Table, TableId, Value, sqlstate};
use sql_cluster::result::RowSet;
use sql_cluster::{Cluster, RowChange, TableChanges};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

#[derive(Default)]
pub(crate) struct PendingWrites {
    writes: Vec<TableChanges>,
    /// The position of the main statement's write.
    main: Option<usize>,
    pub changed: ChangedKeys,
    /// Whether the keys of new rows were looked up in secondary unique indexes.
    has_looked_up_keys: bool,
    /// The names of the tables that an INSERT or an UPDATE writes.
    with_new_rows: HashSet<String>,
}

/// The rows that a statement has changed so far.
#[derive(Clone, Default)]
pub(crate) struct ChangedKeys {
    /// Their encoded primary keys.
    keys: HashSet<(TableId, Vec<u8>)>,
    /// Whether the part that is being computed is an action of a MERGE.
    pub is_merging: bool,
}

fn encode_key<'v>(table: &Table, key: impl Iterator<Item = &'v Value>) -> (TableId, Vec<u8>) {
    let mut bytes = Vec::new();
    key.for_each(|value| value.write_key(&mut bytes));
    (table.id, bytes)
}

impl ChangedKeys {
    /// Adds a row that has all stored columns.
    pub fn add_row(&mut self, table: &Table, row: &[Value]) {
        self.keys.insert(encode_key(table, table.primary_key.iter().map(|at| &row[*at])));
    }

    pub fn has_row(&self, table: &Table, row: &[Value]) -> bool {
        self.keys.contains(&encode_key(table, table.primary_key.iter().map(|at| &row[*at])))
    }

    /// Drops the rows that are changed already. Each row begins with its primary key, as a query has returned it.
    ///
    /// Errors: `InvalidStatement` if a MERGE meets a row twice; those of `coerce_to_column`.
    pub(super) fn unchanged_rows(&self, table: &Table, rows: Vec<Vec<Value>>) -> Result<Vec<Vec<Value>>> {
        let (mut unchanged, mut seen) = (Vec::with_capacity(rows.len()), HashSet::new());
        for row in rows {
            let key = table.primary_key.iter().zip(&row).map(|(at, value)| coerce_to_column(table, *at, value.clone()));
            let key = encode_key(table, key.collect::<Result<Vec<_>>>()?.iter());
            let is_changed = self.keys.contains(&key);
            if self.is_merging && (is_changed || !seen.insert(key)) {
                let message = "MERGE cannot change a row twice";
                return Err(Error::precise(Code::InvalidStatement, sqlstate::CARDINALITY_VIOLATION, message)
                    .with_hint("make sure that at most one row of the source matches each row of the table"));
            }
            if !is_changed {
                unchanged.push(row);
            }
        }
        Ok(unchanged)
    }
}

impl PendingWrites {
    fn add(&mut self, table: Arc<Table>, changes: Vec<RowChange>, is_main: bool) {
        for change in &changes {
            if let RowChange::Update { key, .. } | RowChange::Delete { key, .. } | RowChange::Rekey { key, .. } = change
            {
                self.changed.keys.insert(encode_key(&table, key.iter()));
            }
        }
        if is_main {
            // The actions of a MERGE are one write, which locks its rows in one order.
            if let Some(at) = self.main {
                self.writes[at].1.extend(changes);
                return;
            }
            self.main = Some(self.writes.len());
        }
        self.writes.push((table, changes));
    }

    /// Writes all changes or none. Returns the number of rows that the main statement has changed.
    ///
    /// Errors: those of `DataWriter::write_together`.
    pub async fn write(self, cluster: &Arc<dyn Cluster>, retries: &mut Retries, deadline: Instant) -> Result<u64> {
        retries.before_write(self.writes.iter().flat_map(|(_, changes)| changes), self.has_looked_up_keys);
        let (positions, mut writes): (Vec<usize>, Vec<TableChanges>) =
            self.writes.into_iter().enumerate().filter(|(_, (_, changes))| !changes.is_empty()).unzip();
        let counts = match writes.len() {
            0 => Vec::new(),
            // A single write takes the ordinary path, which may commit without locks.
            1 => {
                let (table, changes) = writes.remove(0);
                let count = cluster.write(&table, changes, deadline).await?;
                vec![count]
            }
            _ => cluster.write_together(writes, deadline).await?,
        };
        Ok(positions.into_iter().zip(counts).find(|(at, _)| Some(*at) == self.main).map_or(0, |(_, count)| count))
    }
}

impl DmlExecution<'_> {
    /// Adds the changes of one part to `pending`, and returns the rows of its RETURNING.
    ///
    /// Errors: `Unsupported` for ON CONFLICT after a change of the same table, except DO NOTHING after DELETE;
    /// `LimitExceeded` if the parts together change too many rows; those of the statement.
    pub(crate) async fn plan_part(
        &self,
        statement: &Statement,
        is_main: bool,
        pending: &mut PendingWrites,
    ) -> Result<Option<RowSet>> {
        let plan = match statement {
            Statement::Insert(insert) => {
                // The lookups of ON CONFLICT would miss the rows that the earlier parts insert. Only DO NOTHING knows
                // to disregard those that they delete.
                let name = &insert.table.text;
                let is_refused = match insert.on_conflict {
                    OnConflict::Fail => false,
                    OnConflict::Skip => pending.with_new_rows.contains(name),
                    _ => pending.writes.iter().any(|(table, _)| table.name == *name),
                };
                if is_refused {
                    let message = format!("ON CONFLICT is not supported after another part has changed \"{name}\"");
                    return Err(Error::new(Code::Unsupported, message).with_hint("use two statements in a transaction"));
                }
                self.plan_insert(insert, &pending.changed).await?
            }
            _ => self.plan_update_or_delete(statement, &mut Attempts::default(), Some(&pending.changed)).await?,
        };
        pending.has_looked_up_keys |= plan.has_looked_up_keys;
        if !matches!(statement, Statement::Delete(_)) {
            pending.with_new_rows.insert(plan.table.name.clone());
        }
        pending.add(plan.table, plan.changes, is_main);
        self.check_row_count(pending.writes.iter().map(|(_, changes)| changes.len()).sum())?;
        Ok(plan.returned)
    }
}
