//! Sends the row changes of an SQL statement to the storages. Each replicaset gets one operation, which applies all of
//! its changes or none.

use super::execute::run_on_master;
use super::{ReplicasetRoute, Router, TableRoute, global};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, fiber};
use crud::Layout;
use crud::report::WriteReport;
use crud::retry::{self, AttemptFailure, RetryDecision};
use crud::wire::{self, OpKind, OpResponse};
use model::msgpack::{self, Reader};
use model::{BucketId, Code, Engine, Error, Result, Table};
use sql::cluster::RowChange;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use tasks::TaskId;
use tasks::request::Request;

/// Maximum number of replicasets that one statement writes to concurrently.
const TARGETS_MAX: usize = 64;
/// Bytes of changes to encode between two yields.
const BYTES_PER_YIELD: usize = 4 << 20;

/// A change in its wire form.
type EncodedChange = (BucketId, Vec<u8>);

/// The changes sent to one replicaset, and their result.
struct ReplicasetOutcome {
    target: Rc<ReplicasetRoute>,
    changes: Vec<EncodedChange>,
    result: Result<u64, AttemptFailure>,
}

impl Router {
    /// Applies changes to one table, in one transaction per replicaset, concurrently. Returns the number of changed
    /// rows.
    ///
    /// Errors: `Conflict` when a row does not have the expected values and nothing was changed; `SchemaChanged` when
    /// the table's definition has changed and nothing was changed; `DuplicateKey`; `Unknown`. After a failure on one
    /// replicaset the message lists the outcome on each, and a retryable code becomes `Unknown` if any row was changed.
    pub fn write_changes(&'static self, table: &Table, changes: Vec<RowChange>, deadline: Deadline) -> Result<u64> {
        let mut route = self.route_of(table)?;
        let encoded = encode_all(&route, &changes)?;
        let is_whole = |change: &RowChange| {
            matches!(change, RowChange::Insert { .. } | RowChange::InsertOrSkip { .. } | RowChange::Replace { .. })
        };
        let are_whole = changes.iter().all(is_whole);
        drop(changes);
        if route.tier.is_none() {
            let mut list = Vec::new();
            write_list(&encoded, &mut list);
            return global::write(&route.layout.table, list, deadline);
        }
        self.check_sizes(table.id, encoded.iter().map(|(bucket, bytes)| (*bucket, bytes.len())), deadline)?;
        let mut remaining = encoded;
        let mut report = WriteReport::default();
        let result = self.with_retries(deadline, true, || {
            let present = self.snapshot().table_by_id(table.id).cloned().map_err(AttemptFailure::NotSent)?;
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
                    Err(failure) => match retry::decide(failure.clone(), true) {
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

    /// Applies changes to a sharded table bucket by bucket. Each bucket stores `receipt`, an idempotency marker, and
    /// buckets that already have it are skipped, so a repeated statement changes no row twice.
    ///
    /// Errors: the first error of any bucket; `Unsupported` for vinyl, which cannot share a transaction with the
    /// markers.
    pub fn write_once(
        &'static self,
        table: &Table,
        changes: &[RowChange],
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
        for change in encode_all(&*self.route_of(table)?, changes)? {
            by_bucket.entry(change.0).or_default().push(change);
        }
        let request = |(bucket, changes): (BucketId, Vec<EncodedChange>)| Request::Once {
            receipt: TaskId::in_bucket(bucket, receipt),
            operation: operation(table, &changes).into(),
        };
        let answers = self.run_task_requests(by_bucket.into_iter().map(request).collect(), deadline)?;
        answers.into_iter().find_map(Result::err).map_or(Ok(changes.len() as u64), Err)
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
    let answer = run_on_master(target, &operation(table, changes), table.durability, deadline)?;
    match wire::read_response(&mut Reader::new(&answer)).map_err(AttemptFailure::NoAnswer)? {
        OpResponse::Refused(error, version) => Err(AttemptFailure::Refused(error, version)),
        OpResponse::Done(done) => {
            let count =
                done.first.map(|count| Reader::new(count).uint()).transpose().map_err(AttemptFailure::NoAnswer)?;
            Ok(count.unwrap_or(0))
        }
    }
}

fn operation(table: &Table, changes: &[EncodedChange]) -> Vec<u8> {
    let mut operation = Vec::with_capacity(changes.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() + 32);
    wire::write_op_head(&mut operation, OpKind::Changes, 0, table, 1);
    write_list(changes, &mut operation);
    operation
}

fn write_list(changes: &[EncodedChange], out: &mut Vec<u8>) {
    msgpack::write_array_len(out, changes.len());
    changes.iter().for_each(|(_, bytes)| out.extend_from_slice(bytes));
}

/// Encodes all changes, yielding after every few megabytes.
fn encode_all(route: &TableRoute, changes: &[RowChange]) -> Result<Vec<EncodedChange>> {
    let mut encoded = Vec::with_capacity(changes.len());
    let mut bytes = 0;
    for change in changes {
        let mut out = Vec::new();
        encoded.push((change.encode(&route.writer(), &mut out)?, out));
        bytes += encoded.last().map_or(0, |(_, change)| change.len());
        if bytes > BYTES_PER_YIELD {
            bytes = 0;
            fiber::sleep_zero();
        }
    }
    Ok(encoded)
}
