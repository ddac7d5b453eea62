//! Writes the rows and tasks that worker threads have computed, through the router.

use super::ClusterAdapter;
use crate::bridge;
use crate::host::Deadline;
use crate::host::context::CallContext;
use crate::host::random;
use crate::node::propose;
use crate::node::sequences;
use crate::query::schema;
use crate::router;
use async_trait::async_trait;
use model::{Code, Error, Result, Rights, Sequence, Table};
use sql::cluster::{DataWriter, Operation, RowChange, move_row};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The timeout for the remaining writes of a row that changes its bucket, whatever the statement's deadline.
const MOVE_MS: u64 = 10_000;
const WRITES: Rights = Rights::INSERT.with(Rights::UPDATE).with(Rights::DELETE);

#[async_trait]
impl DataWriter for ClusterAdapter {
    fn requires_single_write(&self) -> bool {
        self.once.is_some()
    }

    async fn write(&self, table: &Arc<Table>, changes: Vec<RowChange>, deadline: Instant) -> Result<u64> {
        self.admission.check(table.id, WRITES)?;
        if self.once.is_some() && self.has_generated_values.load(Ordering::Relaxed) {
            check_repeatable(table, &changes)?;
        }
        let (table, once) = (Arc::clone(table), self.once.clone());
        bridge::on_tx_fiber(move || {
            let (router, deadline) = (router::get()?, shortly_before(deadline));
            match once {
                Some(once) if !table.is_global() => router.write_once(&table, &changes, once.receipt, deadline),
                once => propose::with_cas_guard(once.map(|once| once.guard), || {
                    router.write_changes(&table, changes, deadline)
                }),
            }
        })
        .await
    }

    async fn move_row(&self, table: &Arc<Table>, old: RowChange, new: RowChange, deadline: Instant) -> Result<()> {
        self.admission.check(table.id, Rights::UPDATE)?;
        if self.once.is_some() {
            let error = Error::new(Code::Unsupported, "a migration cannot change sharding keys");
            return Err(error.with_hint("insert the rows into a new table"));
        }
        let table = Arc::clone(table);
        bridge::on_tx_fiber(move || {
            let mut deadline = Deadline::at(deadline);
            let mut writes = 0;
            move_row(&table, old, new, |change| {
                writes += 1;
                // The definition may have changed since the row was read.
                let present = schema::current().and_then(|schema| schema.state.schema.table_by_id(table.id).cloned());
                // A key change inserts the new row, deletes the old one, and on failure undoes the insert. Only that
                // third write may follow a change of a column's type.
                let present =
                    present.filter(|present| writes == 3 || present.check_request_version(table.version).is_ok());
                let written =
                    router::get()?.write_changes(present.as_deref().unwrap_or(&table), vec![change], deadline);
                // Once begun, the move must be completed, even past the statement's deadline.
                deadline = Deadline::after_ms(MOVE_MS);
                written
            })
        })
        .await
    }

    async fn transaction(&self, operations: Vec<Operation>, deadline: Instant) -> Result<Vec<u8>> {
        operations.iter().try_for_each(|operation| self.admission.check(operation.table.id, Rights::ALL))?;
        bridge::on_tx_fiber(move || router::get()?.transaction(operations, shortly_before(deadline))).await
    }

    async fn submit(
        &self,
        rows: Vec<Operation>,
        tasks: Vec<Vec<u8>>,
        until: Instant,
    ) -> Result<(Vec<u8>, Vec<String>)> {
        rows.iter().try_for_each(|operation| self.admission.check(operation.table.id, Rights::ALL))?;
        let (by, context) = (self.role(), CallContext::of_caller(self.caller));
        let submit = move || router::get()?.submit(&rows, &tasks, by, Deadline::at(until));
        bridge::on_tx_fiber(move || context.enter(submit)).await
    }

    async fn next_sequence_values(&self, sequence: &Sequence, count: usize, deadline: Instant) -> Result<Vec<i64>> {
        self.has_generated_values.store(true, Ordering::Relaxed);
        let sequence = sequence.clone();
        bridge::on_tx_fiber(move || sequences::next_values(&sequence, count, Deadline::at(deadline))).await
    }

    fn random(&self) -> Result<[u8; 16]> {
        self.has_generated_values.store(true, Ordering::Relaxed);
        random::bytes()
    }
}

/// Returns a deadline slightly before the statement's, so that a write's error says what it was waiting for.
fn shortly_before(deadline: Instant) -> Deadline {
    let margin = (deadline.saturating_duration_since(Instant::now()) / 10).min(Duration::from_millis(100));
    Deadline::at(deadline - margin)
}

/// Checks that a migration does not insert rows with generated sharding keys: a retry would generate other keys, and
/// insert the rows again in other buckets. Errors: `Unsupported`.
fn check_repeatable(table: &Table, changes: &[RowChange]) -> Result<()> {
    let model::Distribution::Sharded { key, .. } = &table.distribution else { return Ok(()) };
    let inserts = changes.iter().any(|change| !matches!(change, RowChange::Update { .. } | RowChange::Delete { .. }));
    if inserts && key.iter().any(|at| table.columns[*at].generated.is_some()) {
        let message = format!("a migration cannot generate the sharding keys of table \"{}\"", table.name);
        return Err(Error::new(Code::Unsupported, message).with_hint("give the keys, or run the statement by itself"));
    }
    Ok(())
}
