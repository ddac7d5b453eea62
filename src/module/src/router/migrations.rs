//! Applies the row changes of a migration's statement exactly once, however often the statement is repeated.
//!
//! The changes commit together with a *receipt*, a row of the task table. A repetition finds it and changes nothing.

use super::Router;
use super::changes::{EncodedChange, encode_changes, encode_operation, read_count};
use super::coordinator::{LocksOnRollback, ReadLocks, StatementScope};
use crate::host::{Deadline, clock, logical_clock};
use crud::change::RowChange;
use crud::wire::{self, OpKind, OpResponse};
use model::msgpack::Reader;
use model::{BucketId, Code, Engine, Error, Result, Table};
use std::collections::{BTreeSet, HashMap};
use tasks::request::Request;
use tasks::rules::deduplication_receipt;
use tasks::{Task, TaskId};

impl Router {
    /// Applies changes unless the receipt with this number exists. Returns the number of changes.
    ///
    /// Errors: those of the changes.
    pub fn write_once(
        &'static self,
        statement: &StatementScope,
        table: &Table,
        mut changes: Vec<RowChange>,
        receipt: i64,
        deadline: Deadline,
    ) -> Result<u64> {
        let changes_keys = changes.iter().any(|change| matches!(change, RowChange::Rekey { .. }));
        if !logical_clock::cluster_has_transactions() && !changes_keys {
            return self.write_once_by_bucket(table, changes, receipt, deadline);
        }
        let (command, count) = (statement.transaction.next_command(), changes.len() as u64);
        if !self.stage_receipt(statement, receipt, deadline)? {
            return Ok(count);
        }
        // Skip the buckets that have a receipt: an attempt without transactions may have changed only some.
        if !changes_keys && !table.is_global() && !table.is_relocating() {
            let encoded = encode_changes(&*self.route_of(table)?, changes.clone())?.changes;
            let buckets = encoded.iter().map(|(bucket, _)| *bucket);
            let applied = self.buckets_with_receipt(statement, buckets.clone().collect(), receipt, deadline)?;
            let mut is_left = buckets.map(|bucket| !applied.contains(&bucket));
            changes.retain(|_| is_left.next() == Some(true));
        }
        // After a conflict the statement comes here again, and must not find its own receipt.
        let written = if changes.is_empty() { Ok(0) } else { self.write_changes(statement, table, changes, deadline) };
        written
            .map(|_| count)
            .or_else(|error| statement.rollback_to(command, LocksOnRollback::Keep, deadline).and(Err(error)))
    }

    /// Opens the statement's transaction, and adds a receipt to it. Returns false if the receipt exists already.
    pub fn stage_receipt(&'static self, statement: &StatementScope, receipt: i64, deadline: Deadline) -> Result<bool> {
        self.ensure_task_table(deadline)?;
        statement.open(deadline)?;
        let row = deduplication_receipt(TaskId { home: receipt, number: receipt }, clock::wall_us());
        Ok(read_count(&self.stage_task_row(statement, row, OpKind::InsertOrSkip, deadline)?) != Ok(0))
    }

    fn buckets_with_receipt(
        &self,
        statement: &StatementScope,
        buckets: BTreeSet<BucketId>,
        receipt: i64,
        deadline: Deadline,
    ) -> Result<BTreeSet<BucketId>> {
        let route = self.task_table().ok_or_else(|| Error::new(Code::SchemaChanged, "the task table is missing"))?;
        let mut found = BTreeSet::new();
        for bucket in buckets {
            let (mut row, mut get) = (Vec::new(), Vec::new());
            Task { bucket, ..deduplication_receipt(TaskId::in_bucket(bucket, receipt), 0) }.write_tuple(&mut row)?;
            wire::write_op_head(&mut get, OpKind::Get, 0, &route.layout.table, 1);
            route.writer().key_of_stored(&row, &mut get)?;
            let response = statement.run_step(&route.layout.table, bucket, &get, ReadLocks::Skip, deadline)?;
            if matches!(wire::read_response(&mut Reader::new(&response))?, OpResponse::Done(done) if done.first.is_some())
            {
                found.insert(bucket);
            }
            crate::host::fiber::sleep_zero();
        }
        Ok(found)
    }

    /// Like `write_once`, before the cluster has transactions. Each bucket stores `receipt`, an idempotency marker, and
    /// buckets that already have it are skipped, so a repeated statement changes no row twice.
    ///
    /// Errors: the first error of any bucket; `Unsupported` for vinyl, which cannot share a transaction with the
    /// markers.
    fn write_once_by_bucket(
        &'static self,
        table: &Table,
        changes: Vec<RowChange>,
        receipt: i64,
        deadline: Deadline,
    ) -> Result<u64> {
        if table.engine == Engine::Vinyl {
            let message = format!("table \"{}\" is on vinyl: a migration cannot change its rows", table.name);
            return Err(Error::new(Code::Unsupported, message).with_hint("run the statement by itself"));
        }
        if table.is_relocating() {
            return Err(Error::new(
                Code::InUse,
                format!("rows of table \"{}\" are moving to another tier", table.name),
            ));
        }
        self.ensure_task_table(deadline)?;
        let mut by_bucket: HashMap<BucketId, Vec<EncodedChange>> = HashMap::new();
        let (count, changes) = (changes.len(), encode_changes(&*self.route_of(table)?, changes)?.changes);
        for change in changes {
            by_bucket.entry(change.0).or_default().push(change);
        }
        let request = |(bucket, changes): (BucketId, Vec<EncodedChange>)| Request::Once {
            receipt: TaskId::in_bucket(bucket, receipt),
            operation: encode_operation(table, changes.iter()).into(),
        };
        let answers = self.run_task_requests(by_bucket.into_iter().map(request).collect(), deadline)?;
        answers.into_iter().find_map(Result::err).map_or(Ok(count as u64), Err)
    }
}
