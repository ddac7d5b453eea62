//! Writes the row changes of an SQL statement, all or none.
//!
//! A few changes on one replicaset are one operation, which commits by itself. Anything else opens the statement's
//! transaction. While the cluster is being upgraded to transactions, each replicaset commits its part by itself.

use super::coordinator::{LocksOnRollback, StatementScope};
use super::execute::run_on_master;
use super::{ReplicasetRoute, Router, TableRoute, global};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, fiber, logical_clock};
use crud::Layout;
use crud::report::WriteReport;
use crud::retry::{self, AttemptFailure, RequestKind, RetryDecision};
use crud::wire::{self, OpKind, OpResponse};
use model::msgpack::{self, Reader};
use model::{BucketId, Code, Error, Result, Table};
use sql::cluster::{RowChange, TableChanges, check_fires_no_trigger};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// Maximum number of replicasets that one statement writes to concurrently.
const TARGETS_MAX: usize = 64;
/// Bytes of changes to encode between two yields.
const BYTES_PER_YIELD: usize = 4 << 20;
/// The work for one change apart from its bytes, counted as bytes.
const CHANGE_COST_BYTES: usize = 1 << 10;

/// The most changes that commit in one box transaction, without locks.
const DIRECT_CHANGES_MAX: usize = 4_096;

/// A change in its wire form.
pub type EncodedChange = (BucketId, Vec<u8>);

/// The changes of one table in their wire form.
pub struct EncodedChanges {
    pub changes: Vec<EncodedChange>,
    /// The number of rows whose primary key changes. Each is a deletion at the start and an insertion at the end.
    pub rekeyed: usize,
}

impl EncodedChanges {
    /// Wraps changes of which none alters a primary key.
    pub fn keeping_keys(changes: Vec<EncodedChange>) -> Self {
        Self { changes, rekeyed: 0 }
    }
}

/// The changes sent to one replicaset, and their result.
struct ReplicasetOutcome {
    target: Rc<ReplicasetRoute>,
    changes: Vec<EncodedChange>,
    result: Result<u64, AttemptFailure>,
}

impl Router {
    /// Implements `DataWriter::write`.
    pub fn write_changes(
        &'static self,
        statement: &StatementScope,
        table: &Table,
        changes: Vec<RowChange>,
        deadline: Deadline,
    ) -> Result<u64> {
        check_fires_no_trigger(table, &changes)?;
        self.write_after_triggers(statement, table, changes, deadline)
    }

    /// Like `write_changes`, for a caller that has fired the triggers of this version of the table.
    pub fn write_after_triggers(
        &'static self,
        statement: &StatementScope,
        table: &Table,
        changes: Vec<RowChange>,
        deadline: Deadline,
    ) -> Result<u64> {
        statement.check_writable()?;
        let route = self.route_of(table)?;
        let is_whole = |change: &RowChange| {
            matches!(change, RowChange::Insert { .. } | RowChange::InsertOrSkip { .. } | RowChange::Replace { .. })
        };
        let are_whole = !logical_clock::cluster_has_transactions() && changes.iter().all(is_whole);
        let EncodedChanges { changes: encoded, rekeyed } = encode_changes(&route, changes)?;
        let table = &route.layout.table;
        let may_commit = !statement.is_open() && table.constraints.is_empty();
        if may_commit && route.tier.is_none() {
            let mut list = Vec::new();
            write_list(encoded.iter(), &mut list);
            if !crate::storage::global::is_slow_to_check(&route.layout, &list)? {
                return global::write(table, list, deadline).map(|count| count - rekeyed as u64);
            }
        }
        if may_commit && !logical_clock::cluster_has_transactions() && (rekeyed == 0 || has_one_owner(&route, &encoded))
        {
            return self
                .write_by_replicaset(Rc::clone(&route), encoded, are_whole, deadline)
                .map(|count| count - rekeyed as u64);
        }
        self.write_encoded(statement, &route, EncodedChanges { changes: encoded, rekeyed }, deadline)
    }

    /// Like `write_changes`, in a cluster that has transactions.
    pub fn write_encoded(
        &self,
        statement: &StatementScope,
        route: &TableRoute,
        encoded: EncodedChanges,
        deadline: Deadline,
    ) -> Result<u64> {
        let (table, changes, rekeyed) = (&route.layout.table, &encoded.changes, encoded.rekeyed);
        let is_tracked = rekeyed > 0 && table.constraints.needs_primary_key_change_tracking();
        let may_commit = !statement.is_open() && route.is_checked_by_masters && !is_tracked;
        // Vinyl yields between rows, and only the commit of an open transaction gives them all one timestamp.
        let count_max = if table.engine == model::Engine::Vinyl { 1 } else { DIRECT_CHANGES_MAX };
        if may_commit && changes.len() <= count_max && has_one_owner(route, changes) {
            self.check_sizes(table.id, changes.iter().map(|(bucket, bytes)| (*bucket, bytes.len())), deadline)?;
            if let Some(count) = self.write_directly(statement, route, changes, deadline)? {
                return Ok(count - rekeyed as u64);
            }
        }
        let bucket = changes.first().map_or(0, |(bucket, _)| *bucket);
        statement.open(deadline)?;
        let command = statement.transaction.next_command();
        let count = statement.stage(table, encoded, deadline).map_err(|error| table.add_tier_context(bucket, error))?;
        // An upsert that meets a duplicate is computed again, so nothing of it may be left.
        let undo = |error| statement.rollback_to(command, LocksOnRollback::Keep, deadline).and(Err(error));
        statement.check_constraints(deadline).map(|()| count).or_else(undo)
    }

    /// Implements `DataWriter::write_together`.
    pub fn write_together(
        &self,
        statement: &StatementScope,
        writes: Vec<TableChanges>,
        deadline: Deadline,
    ) -> Result<Vec<u64>> {
        statement.check_writable()?;
        statement.open(deadline)?;
        let command = statement.transaction.next_command();
        let stage = |(table, changes): TableChanges| -> Result<u64> {
            let route = self.route_of(&table)?;
            check_fires_no_trigger(&table, &changes)?;
            statement.stage(&route.layout.table, encode_changes(&route, changes)?, deadline)
        };
        let counts: Result<Vec<u64>> = writes.into_iter().map(stage).collect();
        // After a conflict the statement is computed again. It keeps its locks, so that those rows stay as they are.
        counts
            .and_then(|counts| statement.check_constraints(deadline).map(|()| counts))
            .or_else(|error| statement.rollback_to(command, LocksOnRollback::Keep, deadline).and(Err(error)))
    }

    /// Sends changes to the one replicaset that owns them all. Returns None, with nothing changed, if they need locks
    /// or no longer have one owner.
    fn write_directly(
        &self,
        statement: &StatementScope,
        route: &TableRoute,
        changes: &[EncodedChange],
        deadline: Deadline,
    ) -> Result<Option<u64>> {
        let (table, operation) = (&route.layout.table, encode_operation(&route.layout.table, changes.iter()));
        let attempt = || {
            let present = self.route_for_encoded(table).map_err(AttemptFailure::NotSent)?;
            let mut owners = changes.iter().map(|(bucket, _)| present.bucket_owner(*bucket));
            let Some(Some(target)) = owners.next() else { return Ok(None) };
            if !owners.all(|owner| owner.is_some_and(|owner| Rc::ptr_eq(owner, target))) {
                return Ok(None);
            }
            read_count(&run_on_master(target, &operation, table.durability, Some(statement), deadline)?).map(Some)
        };
        match self.with_retries(deadline, RequestKind::Write, attempt) {
            Err(error) if matches!(error.code, Code::Conflict | Code::NeedsTransaction) => Ok(None),
            result => result.map_err(|error| explain_error(route, changes, error)),
        }
    }

    /// Applies changes in one box transaction per replicaset, concurrently. Returns the number of changed rows.
    ///
    /// Errors: `Conflict` when a row does not have the expected values and nothing was changed; `SchemaChanged` when
    /// the table's definition has changed and nothing was changed; `DuplicateKey`; `Unknown`. After a failure on one
    /// replicaset the message lists the outcome on each, and a retryable code becomes `Unknown` if any row was changed.
    fn write_by_replicaset(
        &'static self,
        mut route: Rc<TableRoute>,
        encoded: Vec<EncodedChange>,
        are_whole: bool,
        deadline: Deadline,
    ) -> Result<u64> {
        let table = Arc::clone(&route.layout.table);
        self.check_sizes(table.id, encoded.iter().map(|(bucket, bytes)| (*bucket, bytes.len())), deadline)?;
        let mut remaining = encoded;
        let mut report = WriteReport::default();
        let result = self.with_retries(deadline, RequestKind::Write, || {
            let present = self.routes().table_by_id(table.id).cloned().map_err(AttemptFailure::NotSent)?;
            present.layout.for_request(table.version, || are_whole).map_err(AttemptFailure::NotSent)?;
            if present.is_relocated_since(&route.layout.table) {
                let rebucketed = remaining.iter().map(|(_, change)| present.writer().rebucket_change(change));
                remaining = rebucketed.collect::<Result<_>>().map_err(AttemptFailure::NotSent)?;
                route = present;
            }
            let mut last = None;
            for outcome in self.send_changes(&route.layout, std::mem::take(&mut remaining), deadline)? {
                match outcome.result {
                    Ok(changed) => report.record_success(&outcome.target.replicaset, changed),
                    Err(failure) => match retry::decide(failure.clone(), RequestKind::Write) {
                        RetryDecision::Wait { .. } => {
                            remaining.extend(outcome.changes);
                            last = Some(failure);
                        }
                        RetryDecision::Fail(error) => report
                            .record_failure(&outcome.target.replicaset, explain_error(&route, &outcome.changes, error)),
                    },
                }
            }
            // Do not retry the remaining changes once the statement has failed.
            match last {
                Some(failure) if !report.has_failed() => Err(failure),
                _ => Ok(()),
            }
        });
        // The remaining changes were not applied.
        report.record_skipped(remaining.len());
        report.into_result(result.err().map(|error| explain_error(&route, &remaining, error)))
    }

    fn send_changes(
        &'static self,
        layout: &Arc<Layout>,
        changes: Vec<EncodedChange>,
        deadline: Deadline,
    ) -> Result<Vec<ReplicasetOutcome>, AttemptFailure> {
        let mut parts: HashMap<*const ReplicasetRoute, (Rc<ReplicasetRoute>, Vec<EncodedChange>)> = HashMap::new();
        for change in changes {
            let target = self.bucket_owner(layout.table.id, change.0).map_err(AttemptFailure::NotSent)?;
            parts.entry(Rc::as_ptr(&target)).or_insert_with(|| (target, Vec::new())).1.push(change);
        }
        let task = |(target, changes): (Rc<ReplicasetRoute>, Vec<EncodedChange>)| -> Task<ReplicasetOutcome> {
            let layout = Arc::clone(layout);
            Box::new(move || ReplicasetOutcome {
                result: send(&layout.table, &target, &changes, deadline),
                target,
                changes,
            })
        };
        concurrently::run("pico_write", TARGETS_MAX, parts.into_values().map(task).collect())
            .map_err(AttemptFailure::NoAnswer)
    }
}

fn has_one_owner(route: &TableRoute, changes: &[EncodedChange]) -> bool {
    let owner = |(bucket, _): &EncodedChange| route.bucket_owner(*bucket).map(Rc::as_ptr);
    changes.windows(2).all(|pair| owner(&pair[0]) == owner(&pair[1]))
}

fn explain_error(route: &TableRoute, changes: &[EncodedChange], error: Error) -> Error {
    route.layout.table.add_tier_context(changes.first().map_or(0, |(bucket, _)| *bucket), error)
}

/// Sends one replicaset its changes; returns how many rows changed.
fn send(
    table: &Table,
    target: &ReplicasetRoute,
    changes: &[EncodedChange],
    deadline: Deadline,
) -> Result<u64, AttemptFailure> {
    read_count(&run_on_master(target, &encode_operation(table, changes.iter()), table.durability, None, deadline)?)
}

/// Reads the number of changed rows from the response to `OpKind::Changes`.
pub fn read_count(response: &[u8]) -> Result<u64, AttemptFailure> {
    match wire::read_response(&mut Reader::new(response)).map_err(AttemptFailure::NoAnswer)? {
        OpResponse::Refused(error, version) => Err(AttemptFailure::Refused(error, version)),
        OpResponse::Done(done) => {
            let count =
                done.first.map(|count| Reader::new(count).uint()).transpose().map_err(AttemptFailure::NoAnswer)?;
            Ok(count.unwrap_or(0))
        }
    }
}

/// Encodes changes of one table as a single operation of `crud::wire`.
pub fn encode_operation<'c>(
    table: &Table,
    changes: impl ExactSizeIterator<Item = &'c EncodedChange> + Clone,
) -> Vec<u8> {
    let mut operation = Vec::with_capacity(changes.clone().map(|(_, bytes)| bytes.len()).sum::<usize>() + 32);
    wire::write_op_head(&mut operation, OpKind::Changes, 0, table, 1);
    write_list(changes, &mut operation);
    operation
}

fn write_list<'c>(changes: impl ExactSizeIterator<Item = &'c EncodedChange>, out: &mut Vec<u8>) {
    msgpack::write_array_len(out, changes.len());
    changes.for_each(|(_, bytes)| out.extend_from_slice(bytes));
}

/// Encodes changes, and yields in between.
pub(super) fn encode_changes(route: &TableRoute, changes: Vec<RowChange>) -> Result<EncodedChanges> {
    let mut deletions = Vec::new();
    let (mut encoded, mut insertions, mut work) = (Vec::with_capacity(changes.len()), Vec::new(), 0);
    let mut encode = |change: RowChange| {
        let mut out = Vec::new();
        let bucket = change.encode(&route.writer(), &mut out)?;
        work += CHANGE_COST_BYTES + out.len();
        if work > BYTES_PER_YIELD {
            work = 0;
            fiber::sleep_zero();
        }
        Ok::<_, Error>((bucket, out))
    };
    for change in changes {
        let RowChange::Rekey { key, expected, row } = change else {
            encoded.push(encode(change)?);
            continue;
        };
        deletions.push(encode(RowChange::Delete { key, expected })?);
        insertions.push(encode(RowChange::Insert { row })?);
    }
    let rekeyed = insertions.len();
    encoded.splice(..0, deletions);
    encoded.append(&mut insertions);
    Ok(EncodedChanges { changes: encoded, rekeyed })
}
