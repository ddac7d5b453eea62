//! Writes rows as intents of an open transaction.
//!
//! A statement's changes are first sent to all their replicasets at once, without waiting for locks. If one is taken,
//! the statement gives its locks back and takes them in the order of their primary keys, so that two such statements
//! cannot deadlock.

use super::{LocksOnRollback, StatementScope, WorkOptions, WorkTarget};
use crate::host::concurrently::{self, Task};
use crate::host::failpoint::BatchSize;
use crate::host::{Deadline, fiber};
use crate::router::changes::{EncodedChange, EncodedChanges, encode_operation, read_count};
use crate::router::{self, ReplicasetRoute, TableRoute};
use crate::storage::transactions::messages::TARGETS_MAX;
use crud::ordered_key::KeyFormat;
use crud::retry::{self, AttemptFailure, RequestKind, RetryDecision};
use crud::wire::{self, Op, OpResponse};
use model::msgpack::Reader;
use model::table_lock::{LockTarget, TableLockMode};
use model::{BucketId, Code, Error, LockWait, Result, Table};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use transactions::protocol::Work;

/// The limits of one request, which a master runs without yielding.
const CHUNK_ROWS: BatchSize = BatchSize(512);
const CHUNK_BYTES: usize = 1 << 20;
/// The number of changes that are sorted or freed between two yields.
const CHANGES_PER_YIELD: BatchSize = BatchSize(32_768);

/// Whether an operation locks the rows that it only reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLocks {
    Take,
    Skip,
}

/// The changes for one site, in their order.
pub(super) struct Part {
    pub target: Option<Rc<ReplicasetRoute>>,
    /// Positions in the statement's changes.
    pub positions: Vec<usize>,
}

/// Groups items by the owners of their buckets, in the order of the replicasets' names.
pub(super) fn group_by_owner(route: &TableRoute, buckets: impl Iterator<Item = BucketId>) -> Result<Vec<Part>> {
    let mut parts = BTreeMap::new();
    for (position, bucket) in buckets.enumerate() {
        let no_owner = || Error::internal(format!("bucket {bucket} does not belong to the table's tier"));
        let target = route.tier.as_ref().map(|_| route.bucket_owner(bucket).ok_or_else(no_owner)).transpose()?;
        let new = || Part { target: target.cloned(), positions: Vec::new() };
        parts.entry(target.map(|target| &target.replicaset)).or_insert_with(new).positions.push(position);
    }
    Ok(parts.into_values().collect())
}

/// Like `group_by_owner`. Many changes are also sorted by bucket, which keeps the order of those of one row. Locks and
/// intents are sorted that way too, so a master then finds most of them in its processor's cache. Yields.
fn group_changes(route: &TableRoute, changes: &[EncodedChange]) -> Result<Vec<Part>> {
    if changes.len() <= CHANGES_PER_YIELD.get() {
        return group_by_owner(route, changes.iter().map(|(bucket, _)| *bucket));
    }
    let mut by_bucket: BTreeMap<BucketId, Vec<usize>> = BTreeMap::new();
    for (position, (bucket, _)) in changes.iter().enumerate() {
        by_bucket.entry(*bucket).or_default().push(position);
        if (position + 1).is_multiple_of(CHANGES_PER_YIELD.get()) {
            fiber::sleep_zero();
        }
    }
    let mut parts = group_by_owner(route, by_bucket.keys().copied())?;
    let mut lists: Vec<Vec<usize>> = by_bucket.into_values().collect();
    for part in &mut parts {
        fiber::sleep_zero();
        part.positions = part.positions.iter().flat_map(|at| std::mem::take(&mut lists[*at])).collect();
    }
    Ok(parts)
}

fn free_in_steps(mut changes: Vec<EncodedChange>) {
    while changes.len() > CHANGES_PER_YIELD.get() {
        changes.truncate(changes.len() - CHANGES_PER_YIELD.get());
        fiber::sleep_zero();
    }
}

/// Splits positions into chunks for one request each.
pub(super) fn chunks(mut positions: &[usize], size_of: impl Fn(usize) -> usize) -> impl Iterator<Item = &[usize]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let is_within = |at: &&usize| {
            bytes += size_of(**at);
            bytes - size_of(**at) < CHUNK_BYTES
        };
        let count = positions.iter().take(CHUNK_ROWS.get()).take_while(is_within).count();
        positions.split_off(..count).filter(|chunk| !chunk.is_empty())
    })
}

/// Returns the new tuple of each row whose primary key changes, by its old ordered key.
fn rekeyed_tuples(route: &TableRoute, changes: &[EncodedChange], rekeyed: usize) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let (format, insertions) = (KeyFormat::of_primary_key(&route.layout), &changes[changes.len() - rekeyed..]);
    let pair = |((_, deletion), (_, insertion)): (&EncodedChange, &EncodedChange)| {
        Ok((format.encode_array(read_change(deletion)?.1)?, read_change(insertion)?.1.to_vec()))
    };
    changes.iter().zip(insertions).map(pair).collect()
}

/// Returns the verb of an encoded change, and its key or tuple.
pub(super) fn read_change(change: &[u8]) -> Result<(wire::OpKind, &[u8])> {
    let mut change = Reader::new(change);
    change.array_len()?;
    Ok((wire::read_op_kind(&mut change)?, change.raw()?))
}

impl StatementScope {
    /// Runs an operation of `crud::wire` at a site, once, and returns its response.
    pub fn run_operation(
        &self,
        site: WorkTarget<'_>,
        operation: &[u8],
        locks_reads: bool,
        deadline: Deadline,
    ) -> Result<Vec<u8>, AttemptFailure> {
        let is_write = Op::read(&mut Reader::new(operation)).map_err(AttemptFailure::NotSent)?.verb.is_write();
        if is_write {
            self.check_writable().map_err(AttemptFailure::NotSent)?;
        }
        let locks_reads = locks_reads && !self.transaction.is_read_only();
        let options = WorkOptions { is_write, locks_reads, ..WorkOptions::default() };
        self.run_work_at(site, Work::Operation(operation.to_vec().into()), options, deadline)
    }

    /// Runs an operation on the owner of its bucket, and returns its response. A step of a procedure or of a
    /// transaction in one text locks the rows that it reads.
    ///
    /// Errors: the operation's.
    pub fn run_step(
        &self,
        table: &Table,
        bucket: BucketId,
        operation: &[u8],
        read_locks: ReadLocks,
        deadline: Deadline,
    ) -> Result<Vec<u8>> {
        let (router, locks_reads) = (router::get()?, read_locks == ReadLocks::Take);
        let attempt = || {
            let route = router.route_for_encoded(table).map_err(AttemptFailure::NotSent)?;
            let response =
                self.run_operation(route.bucket_owner(bucket).map(Rc::as_ref), operation, locks_reads, deadline)?;
            match wire::read_response(&mut Reader::new(&response)).map_err(AttemptFailure::NoAnswer)? {
                OpResponse::Done(_) => Ok(response),
                OpResponse::Refused(error, version) => Err(AttemptFailure::Refused(error, version)),
            }
        };
        // Nothing takes effect before the commit, so the request is retried like a read.
        router.with_retries(deadline, RequestKind::Read, attempt).map_err(|error| table.add_tier_context(bucket, error))
    }

    /// Stages the changes of one table, all or none. Returns the number of changed rows.
    ///
    /// Errors: `Conflict` when rows lack their expected values; all rows are locked then. Those of the changes.
    pub fn stage(&self, table: &Arc<Table>, encoded: EncodedChanges, deadline: Deadline) -> Result<u64> {
        // A referential action or a schema change writes tables that its statement has not locked.
        self.take_weak_lock(LockTarget::Table(table.id), TableLockMode::RowExclusive, deadline)?;
        self.check_writable()?;
        let (router, changes, rekeyed) = (router::get()?, Rc::new(encoded.changes), encoded.rekeyed);
        // Staged rows take no effect before the commit, so the request is retried like a read.
        let count = router.with_retries(deadline, RequestKind::Read, || {
            let route = router.route_for_encoded(table).map_err(AttemptFailure::NotSent)?;
            let parts = group_changes(&route, &changes).map_err(AttemptFailure::NotSent)?;
            let parts: Vec<Rc<Part>> = parts.into_iter().map(Rc::new).collect();
            let command = self.transaction.next_command();
            let undo = |locks| self.rollback_to(command, locks, deadline).map_err(AttemptFailure::NotSent);
            let wait = if changes.len() > 1 { LockWait::NoWait } else { LockWait::Wait };
            let mut staged = self.stage_parts(table, &changes, rekeyed > 0, &parts, wait, deadline);
            let code = |staged: &Result<u64, AttemptFailure>| staged.as_ref().err().map(|failure| failure.error().code);
            if matches!(code(&staged), Some(Code::LockNotAvailable | Code::Conflict)) && changes.len() > 1 {
                undo(LocksOnRollback::Release)?;
                self.lock_changed_rows(&route, &changes, deadline)?;
                staged = self.stage_parts(table, &changes, rekeyed > 0, &parts, LockWait::Wait, deadline);
            }
            // Roll back only if there were several requests: a single one that fails undoes its own changes.
            if staged.is_err()
                && (parts.len() > 1
                    || changes.len() > CHUNK_ROWS.get()
                    || changes.iter().map(|it| it.1.len()).sum::<usize>() > CHUNK_BYTES)
            {
                let is_conflict = code(&staged) == Some(Code::Conflict);
                undo(if is_conflict { LocksOnRollback::Keep } else { LocksOnRollback::Release })?;
            }
            if staged.is_ok() && rekeyed > 0 && route.layout.table.constraints.needs_primary_key_change_tracking() {
                let new_tuples = rekeyed_tuples(&route, &changes, rekeyed).map_err(AttemptFailure::NotSent)?;
                self.transaction.checks.mark_rekeyed(command, &route.layout, new_tuples);
            }
            staged.map(|count| count - rekeyed as u64)
        });
        Rc::into_inner(changes).into_iter().for_each(free_in_steps);
        count
    }

    fn stage_parts(
        &self,
        table: &Arc<Table>,
        changes: &Rc<Vec<EncodedChange>>,
        changes_keys: bool,
        parts: &[Rc<Part>],
        wait: LockWait,
        deadline: Deadline,
    ) -> Result<u64, AttemptFailure> {
        let task = |part: &Rc<Part>| -> Task<Result<u64, AttemptFailure>> {
            let (statement, table, changes, part) =
                (self.clone(), Arc::clone(table), Rc::clone(changes), Rc::clone(part));
            Box::new(move || {
                let stage = |chunk: &[usize]| {
                    let work = Work::Operation(encode_operation(&table, chunk.iter().map(|at| &changes[*at])).into());
                    let options = WorkOptions { is_write: true, wait, ..WorkOptions::default() };
                    let count = read_count(&statement.run_work_at(part.target.as_deref(), work, options, deadline)?);
                    super::locking::yield_between_chunks(chunk, &part.positions);
                    count
                };
                chunks(&part.positions, |at| changes[at].1.len()).map(stage).sum()
            })
        };
        let results = concurrently::run("pico_write", TARGETS_MAX, parts.iter().map(task).collect());
        let results = results.map_err(|error| AttemptFailure::NotSent(self.fail(error)))?;
        let failures = || results.iter().filter_map(|result| result.as_ref().err());
        let is_contended =
            |failure: &&AttemptFailure| matches!(failure.error().code, Code::LockNotAvailable | Code::Conflict);
        // An error of the statement itself comes before one that a retry may remove.
        let is_final = |failure: &&AttemptFailure| {
            !is_contended(failure)
                && matches!(retry::decide((*failure).clone(), RequestKind::Read), RetryDecision::Fail(_))
        };
        match failures().find(is_final) {
            // Prefer a lock conflict to a violation: the new row may be computed from an old one that has changed.
            Some(failure)
                if changes_keys && matches!(failure.error().code, Code::DuplicateKey | Code::CheckViolation) =>
            {
                Err(failures().find(is_contended).unwrap_or(failure).clone())
            }
            Some(failure) => Err(failure.clone()),
            None => results.into_iter().sum(),
        }
    }
}
