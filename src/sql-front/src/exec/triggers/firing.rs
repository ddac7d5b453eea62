//! The state of one statement that fires triggers, and the steps that all kinds of statements have in common.

use super::events::EventTriggers;
use super::queue::AfterQueue;
use crate::dml::{Arbiter, ChangedKeys, change_between, check_complete_row, coerce_to_column};
use crate::exec::Execution;
use crate::exec::compound::tables_of;
use crate::statement::Statement;
use crate::trigger_call::TriggerCall;
use crate::triggered::TableEvent;
use light::value::compare;
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, Table, TableId, Value, sqlstate};
use sql_cluster::{ReferentialWrite, RowChange, RowVersions, TableChanges, WriteGroup};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(super) struct Firing<'f> {
    pub execution: &'f Execution<'f>,
    pub group: WriteGroup,
    /// The changes that are decided but not written yet, in their order.
    pending: Vec<TableChanges>,
    /// The tables to which the statement has written.
    written: BTreeMap<TableId, Arc<Table>>,
    /// The rows that the statement has changed, under their old and new keys.
    pub changed: ChangedKeys,
    pub queue: AfterQueue,
    /// The tables of the snapshot that the parts of a compound statement share.
    pub shared_tables: Option<Vec<TableId>>,
    /// The number of changed rows, and the rows themselves if RETURNING needs them.
    pub count: u64,
    pub returned: Option<ReturnedRows>,
}

#[derive(Default)]
pub(super) struct ReturnedRows {
    pub rows: Vec<Vec<Value>>,
    /// Whether each of them has an older version.
    pub are_updated: Vec<bool>,
}

impl<'f> Firing<'f> {
    pub async fn begin(execution: &'f Execution<'f>) -> Result<Self> {
        execution.context.call.session_user(&**execution.cluster);
        execution.require_transaction().await?;
        let group = execution.cluster.begin_group(execution.deadline).await?;
        Ok(Self::new(execution, group))
    }

    fn new(execution: &'f Execution<'f>, group: WriteGroup) -> Self {
        Self {
            execution,
            group,
            pending: Vec::new(),
            written: BTreeMap::new(),
            changed: ChangedKeys::default(),
            queue: AfterQueue::default(),
            shared_tables: None,
            count: 0,
            returned: None,
        }
    }

    /// Makes the following queries see the rows that other transactions have committed by now.
    pub fn renew_snapshot(&self) {
        self.execution.cluster.share_snapshot(self.shared_tables.clone());
    }

    /// Fires the BEFORE STATEMENT triggers of an event, unless the statement has fired them already.
    pub async fn begin_event(&mut self, triggers: &EventTriggers) -> Result<()> {
        let execution = self.execution;
        // Triggers may send messages and use sequences, so an unknown name must not run the statement again.
        execution.context.began_writing.store(true, Ordering::Relaxed);
        if !self.queue.begin_event(triggers) {
            return Ok(());
        }
        for &position in &triggers.before_statement {
            self.flush().await?;
            let call = triggers.call(position);
            if execution.trigger_applies(&call).await? {
                execution.call_trigger(&call).await?;
            }
        }
        Ok(())
    }

    /// Takes a row through both `prepare_row` and `add_row`.
    pub async fn change_row(&mut self, triggers: &EventTriggers, row: RowVersions) -> Result<()> {
        match self.prepare_row(triggers, row).await? {
            Some(row) => self.add_row(triggers, row, &[]).await,
            None => Ok(()),
        }
    }

    /// Fires the BEFORE ROW triggers, and then completes and checks the new version. Returns None if a trigger has
    /// skipped the row.
    pub async fn prepare_row(&mut self, triggers: &EventTriggers, mut row: RowVersions) -> Result<Option<RowVersions>> {
        let (execution, table) = (self.execution, &*triggers.table);
        execution.check_interrupts().await?;
        if let Some(new) = &mut row.new {
            table.generated_columns().for_each(|(at, _)| new[at] = Value::Null);
        }
        for trigger in &triggers.before_row {
            let (old, new) = (triggers.visible(row.old.as_ref()), triggers.visible(row.new.as_ref()));
            let call = TriggerCall { old: old.as_deref(), new: new.as_deref(), ..triggers.call(trigger.position) };
            if trigger.condition_reads {
                self.flush().await?;
            }
            if !execution.trigger_applies(&call).await? {
                continue;
            }
            if trigger.function_reads {
                self.flush().await?;
            }
            let Some(returned) = execution.call_trigger(&call).await? else { return Ok(None) };
            if let Some(whole) = &mut row.new {
                assign_visible(table, whole, returned)?;
                // In an UPDATE, the next trigger does not see what this one has put into a generated column.
                if row.old.is_some() {
                    table.generated_columns().for_each(|(at, _)| whole[at] = Value::Null);
                }
            }
        }
        if let Some(new) = &mut row.new {
            check_complete_row(table, new)?;
        }
        Ok(Some(row))
    }

    /// Adds a prepared row to the pending changes, and queues its AFTER triggers. `arbiters` are the keys that were
    /// looked up for an insertion.
    pub async fn add_row(&mut self, triggers: &EventTriggers, row: RowVersions, arbiters: &[Arbiter]) -> Result<()> {
        let table = &triggers.table;
        self.queue.add_row(self.execution, triggers, &row).await?;
        for version in row.old.iter().chain(&row.new) {
            self.changed.add_row(table, version);
        }
        self.count += 1;
        if let Some(returned) = &mut self.returned {
            returned.rows.extend(row.new.as_ref().or(row.old.as_ref()).cloned());
            returned.are_updated.push(row.old.is_some());
        }
        self.add_change(table, change_between(table, row, arbiters)?);
        Ok(())
    }

    pub fn add_change(&mut self, table: &Arc<Table>, change: RowChange) {
        match self.pending.last_mut() {
            Some((last, changes)) if last.id == table.id => changes.push(change),
            _ => self.pending.push((Arc::clone(table), vec![change])),
        }
    }

    pub fn has_pending_changes(&self, table: &Table) -> bool {
        self.pending.iter().any(|(other, _)| other.id == table.id)
    }

    /// Writes the pending changes.
    ///
    /// Errors: `InvalidStatement` if a trigger has changed one of their rows; those of the changes.
    pub async fn flush(&mut self) -> Result<()> {
        let execution = self.execution;
        for (table, changes) in std::mem::take(&mut self.pending) {
            let expected = changes.len() as u64;
            match execution.cluster.write_in_group(self.group, &table, changes, execution.deadline).await {
                Ok(count) if count == expected => {}
                Err(error) if error.code != Code::Conflict => return Err(error),
                _ => return Err(changed_by_trigger_error(&table)),
            }
            self.written.insert(table.id, table);
        }
        Ok(())
    }

    pub fn has_written(&self) -> bool {
        !self.written.is_empty()
    }

    /// Checks that a part of the statement reads no table that the statement has written to. In PostgreSQL it would not
    /// see those rows, but here a transaction's queries see all its writes.
    ///
    /// Errors: `Unsupported`.
    pub fn check_reads_unwritten(&self, part: &Statement) -> Result<()> {
        if !self.has_written() {
            return Ok(());
        }
        let mut reads = part.clone();
        if let Statement::Insert(insert) = &mut reads {
            // An INSERT does not read its own table.
            insert.table.text.clear();
        }
        let read = tables_of(&reads, &*self.execution.cluster.schema())?;
        let Some(table) = read.iter().find_map(|id| self.written.get(id)) else { return Ok(()) };
        let message = format!(
            "a statement cannot read table \"{}\" after it has written rows to it for a BEFORE trigger to see",
            table.name
        );
        Err(Error::new(Code::Unsupported, message).with_hint("use separate statements in a transaction"))
    }

    /// Writes the remaining changes, enforces the foreign keys, and fires the AFTER triggers.
    pub async fn finish(mut self) -> Result<()> {
        let execution = self.execution;
        self.flush().await?;
        while let Some(write) = execution.cluster.check_group(self.group, execution.deadline).await? {
            Box::pin(self.run_action(write)).await?;
        }
        self.queue.fire(execution).await
    }

    /// Writes the changes of a referential action. As in PostgreSQL, its BEFORE triggers run as the table's owner.
    async fn run_action(&mut self, write: ReferentialWrite) -> Result<()> {
        let ReferentialWrite { table, owner, event, assigned, mut rows } = write;
        let (execution, as_owner) = (self.execution, self.execution.cluster.as_role(&owner)?);
        if let Some(cluster) = &as_owner {
            let on = PrivilegeTarget::Table(table.name.clone());
            let need = RequiredRights { on, rights: Rights::UPDATE.with(Rights::DELETE) };
            cluster.admit(&|_| Ok(vec![need.clone()]))?;
        }
        let cluster = as_owner.as_ref().unwrap_or(execution.cluster);
        let inner = Execution { cluster, nesting: execution.nesting.within_referential_action(), ..*execution };
        rows.sort_by(|a, b| compare_old_keys(&table, a, b));
        let triggers = EventTriggers::new(&TableEvent { table, event, assigned }, &*inner.cluster.schema());
        let mut action = Firing::new(&inner, self.group);
        action.queue = std::mem::take(&mut self.queue);
        action.begin_event(&triggers).await?;
        for row in rows {
            action.change_row(&triggers, row).await?;
        }
        action.flush().await?;
        action.queue.end_event(&triggers);
        self.queue = action.queue;
        Ok(())
    }
}

/// Orders existing rows by their primary keys, so that the order of the triggers does not depend on buckets.
pub(super) fn compare_old_keys(table: &Table, a: &RowVersions, b: &RowVersions) -> std::cmp::Ordering {
    let pairs = a.old.iter().zip(&b.old);
    let mut orders = pairs.flat_map(|(a, b)| table.primary_key.iter().map(move |at| compare(&a[*at], &b[*at])));
    orders.find(|order| order.is_ne()).unwrap_or(std::cmp::Ordering::Equal)
}

/// Puts the row that a trigger has returned into a row with all stored columns.
fn assign_visible(table: &Table, row: &mut [Value], returned: Vec<Value>) -> Result<()> {
    for (at, value) in table.visible_positions().zip(returned) {
        row[at] = if value == row[at] { value } else { coerce_to_column(table, at, value)? };
    }
    Ok(())
}

fn changed_by_trigger_error(table: &Table) -> Error {
    let message = format!("a trigger has changed a row of table \"{}\" before its statement could", table.name);
    Error::precise(Code::InvalidStatement, sqlstate::TRIGGERED_DATA_CHANGE_VIOLATION, message)
        .with_hint("use an AFTER trigger to pass changes on to other rows")
}
