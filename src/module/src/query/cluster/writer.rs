//! Writes the rows and tasks that worker threads have computed, through the router.

use super::ClusterAdapter;
use crate::bridge;
use crate::host::Deadline;
use crate::host::context::CallContext;
use crate::host::random;
use crate::node::propose;
use crate::router::changes::{EncodedChange, EncodedChanges};
use crate::router::{self, sequences};
use async_trait::async_trait;
use model::{Code, Error, Result, Rights, Sequence, Table, TransactionModes};
use sql::cluster::{DataWriter, LockRequest, Operation, RowChange, RowLock, TableChanges};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const WRITES: Rights = Rights::INSERT.with(Rights::UPDATE).with(Rights::DELETE);

#[async_trait]
impl DataWriter for ClusterAdapter {
    async fn write(&self, table: &Arc<Table>, changes: Vec<RowChange>, deadline: Instant) -> Result<u64> {
        self.admission.check(table.id, WRITES)?;
        let has_generated_values = self.has_generated_values.load(Ordering::Relaxed);
        let migration = &self.call.migration;
        let once = self.once.clone().filter(|_| !migration.writes_in_steps.load(Ordering::Relaxed));
        let (table, has_receipt, keeps_snapshot) = (Arc::clone(table), once.is_some(), self.has_shared_snapshot());
        let write = self.in_statement(move |statement| {
            let (router, deadline) = (router::get()?, shortly_before(deadline));
            // A write that commits by itself ends the statement's snapshot on its master, even if it fails.
            if keeps_snapshot && !table.is_global() {
                statement.open(deadline)?;
            }
            if once.is_some() && has_generated_values && !crate::host::logical_clock::cluster_has_transactions() {
                check_repeatable(&table, &changes)?;
            }
            match once {
                Some(once) if !table.is_global() || statement.is_open() || !table.constraints.is_empty() => {
                    router.write_once(statement, &table, changes, once.receipt, deadline)
                }
                once => propose::with_cas_guard(once.map(|once| once.guard), || {
                    router.write_changes(statement, &table, changes, deadline)
                }),
            }
        });
        write.await.inspect(|_| _ = migration.has_receipt.fetch_or(has_receipt, Ordering::Relaxed))
    }

    async fn write_together(&self, writes: Vec<TableChanges>, deadline: Instant) -> Result<Vec<u64>> {
        writes.iter().try_for_each(|(table, _)| self.admission.check(table.id, WRITES))?;
        self.in_statement(move |statement| router::get()?.write_together(statement, writes, shortly_before(deadline)))
            .await
    }

    async fn stage(&self, table: &Arc<Table>, insertions: Vec<EncodedChange>, deadline: Instant) -> Result<u64> {
        self.admission.check(table.id, Rights::INSERT)?;
        let table = Arc::clone(table);
        // COPY reads its next batch meanwhile.
        self.in_statement_concurrently(move |statement| {
            let deadline = shortly_before(deadline);
            statement
                .open(deadline)
                .and_then(|()| statement.stage(&table, EncodedChanges::keeping_keys(insertions), deadline))
        })
        .await
    }

    async fn lock_rows(&self, request: LockRequest, deadline: Instant) -> Result<Vec<RowLock>> {
        self.admission.check(request.table.id, Rights::ALL)?;
        self.in_statement(move |statement| statement.lock_rows(&request, shortly_before(deadline))).await
    }

    fn avoid_lock_waits(&self, avoids: bool) {
        self.avoids_lock_waits.store(avoids, Ordering::Relaxed);
    }

    async fn begin_transaction(&self, modes: TransactionModes, deadline: Instant) -> Result<()> {
        self.call.migration.writes_in_steps.store(true, Ordering::Relaxed);
        self.in_statement(move |statement| {
            if statement.transaction.is_interactive && modes.has_effect() {
                return Err(Error::new(Code::InvalidStatement, "there is already a transaction in progress"));
            }
            statement.transaction.set_modes(modes)?;
            statement.open(Deadline::at(deadline)).and_then(|()| statement.begin_statement(Deadline::at(deadline)))
        })
        .await
    }

    async fn set_constraints(&self, names: Option<Vec<String>>, is_deferred: bool, deadline: Instant) -> Result<()> {
        self.in_statement(move |statement| {
            let deadline = shortly_before(deadline);
            // The earlier statements of the call are checked under the old setting.
            statement.check_constraints(deadline)?;
            statement.set_constraints(names, is_deferred, deadline)
        })
        .await
    }

    async fn undo_call(&self, deadline: Instant) -> Result<()> {
        self.call.migration.has_receipt.store(false, Ordering::Relaxed);
        self.in_statement(move |statement| statement.undo_call(Deadline::at(deadline))).await
    }

    async fn transaction(&self, operations: Vec<Operation>, deadline: Instant) -> Result<Vec<u8>> {
        operations.iter().try_for_each(|operation| self.admission.check(operation.table.id, Rights::ALL))?;
        self.in_statement(move |statement| router::get()?.transaction(statement, &operations, shortly_before(deadline)))
            .await
    }

    async fn submit(
        &self,
        rows: Vec<Operation>,
        tasks: Vec<Vec<u8>>,
        until: Instant,
    ) -> Result<(Vec<u8>, Vec<String>)> {
        rows.iter().try_for_each(|operation| self.admission.check(operation.table.id, Rights::ALL))?;
        let (by, context) = (self.role(), CallContext::of_caller(self.caller));
        self.in_statement(move |statement| {
            context.enter(|| router::get()?.submit(statement, &rows, &tasks, by, Deadline::at(until)))
        })
        .await
    }

    async fn next_sequence_values(&self, sequence: &Sequence, count: usize, deadline: Instant) -> Result<Vec<i64>> {
        self.has_generated_values.store(true, Ordering::Relaxed);
        self.call.changes_sequence.store(true, Ordering::Relaxed);
        let (sequence, client) = (sequence.clone(), self.client_session.clone());
        let key = self.call.key();
        bridge::on_tx_fiber(move || {
            let statement = key.map(|key| key.statement()).transpose()?;
            // Only PostgreSQL clients are refused `nextval` in a read-only transaction: others may rely on it.
            statement.as_ref().filter(|_| client.is_some()).map_or(Ok(()), |it| it.check_writable())?;
            sequences::next_values(&sequence, count, statement.as_ref(), client.as_deref(), Deadline::at(deadline))
        })
        .await
    }

    fn random(&self) -> Result<[u8; 16]> {
        self.has_generated_values.store(true, Ordering::Relaxed);
        random::bytes()
    }
}

/// Returns a deadline slightly before the statement's, so that a write's error says what it was waiting for.
pub(super) fn shortly_before(deadline: Instant) -> Deadline {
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
