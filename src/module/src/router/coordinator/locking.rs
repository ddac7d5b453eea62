//! Takes row locks for an open transaction, one replicaset after the other.

use super::staging::{Part, chunks, group_by_owner};
use super::{Statement, WorkOptions};
use crate::host::Deadline;
use crate::router::changes::EncodedChange;
use crate::router::{self, TableRoute};
use crud::ordered_key::KeyFormat;
use crud::retry::AttemptFailure;
use crud::wire::OpKind;
use model::msgpack::Reader;
use model::{BucketId, Code, Error, LockMode, Result, TableId};
use serde_bytes::ByteBuf;
use sql::cluster::{LockRequest, RowLock};
use std::rc::Rc;
use std::sync::Arc;
use transactions::protocol::{ChangedRow, RowLocks, Work};

/// Returns the key of the row that a change addresses, and the lock that the change needs.
fn key_of_change(route: &TableRoute, change: &[u8]) -> Result<(Vec<u8>, LockMode)> {
    let ((verb, row), mut key) = (super::staging::read_change(change)?, Vec::new());
    match verb {
        OpKind::Update | OpKind::Delete => key.extend_from_slice(row),
        _ => route.writer().key_of_stored(row, &mut key)?,
    }
    Ok((key, if verb == OpKind::Delete { LockMode::Update } else { LockMode::NoKeyUpdate }))
}

impl Statement {
    /// Locks the rows of a statement's changes, in the order of their replicasets and keys.
    pub(super) fn lock_changed_rows(
        &self,
        route: &TableRoute,
        changes: &[EncodedChange],
        parts: &[Rc<Part>],
        deadline: Deadline,
    ) -> Result<(), AttemptFailure> {
        let (table, format) = (&route.layout.table, KeyFormat::of_primary_key(&route.layout));
        for part in parts.iter().filter(|part| part.target.is_some()) {
            let mut sorted = std::collections::BTreeMap::new();
            for chunk in chunks(&part.positions, |_| 0) {
                for at in chunk {
                    let (key, mode) = key_of_change(route, &changes[*at].1).map_err(AttemptFailure::NotSent)?;
                    sorted.insert(format.of_array(&key).map_err(AttemptFailure::NotSent)?, (ByteBuf::from(key), mode));
                }
                yield_between(chunk, &part.positions);
            }
            let mut keys = sorted.into_values();
            for chunk in chunks(&part.positions, |_| 0) {
                let keys = keys.by_ref().take(chunk.len()).collect();
                let locks =
                    RowLocks { table: table.id, version: table.version, keys, count_max: usize::MAX, is_blind: true };
                self.work(part.target.as_deref(), Work::Lock(locks), WorkOptions::default(), deadline)?;
                yield_between(chunk, &part.positions);
            }
        }
        Ok(())
    }

    /// Implements `DataWriter::lock_rows`.
    pub fn lock_rows(&self, request: &LockRequest, deadline: Deadline) -> Result<Vec<RowLock>> {
        self.check_writable()?;
        self.open(deadline)?;
        let router = router::get()?;
        router.with_retries(deadline, false, || {
            let route = router.route_of(&request.table).map_err(AttemptFailure::NotSent)?;
            let encode = |values: &Vec<_>| {
                let mut key = Vec::new();
                route.writer().key_of_values(values, &mut key).map(|bucket| (bucket, key))
            };
            let keys: Vec<(BucketId, Vec<u8>)> =
                request.keys.iter().map(encode).collect::<Result<_>>().map_err(AttemptFailure::NotSent)?;
            let mut parts =
                group_by_owner(&route, keys.iter().map(|(bucket, _)| *bucket)).map_err(AttemptFailure::NotSent)?;
            // With a limit, the order of the keys decides which rows are locked.
            if request.count_max < keys.len() {
                let runs = |part: &Part| -> Vec<Part> {
                    let runs = part.positions.chunk_by(|a, b| a + 1 == *b);
                    runs.map(|run| Part { target: part.target.clone(), positions: run.to_vec() }).collect()
                };
                parts = parts.iter().flat_map(runs).collect();
                parts.sort_by_key(|part| part.positions[0]);
            }
            self.lock_parts(request, (&route, &keys), &parts, deadline)
        })
    }

    fn lock_parts(
        &self,
        request: &LockRequest,
        (route, keys): (&TableRoute, &[(BucketId, Vec<u8>)]),
        parts: &[Part],
        deadline: Deadline,
    ) -> Result<Vec<RowLock>, AttemptFailure> {
        let (table, options) = (&route.layout.table, WorkOptions { wait: request.wait, ..WorkOptions::default() });
        let (mut results, mut left) = (vec![None; keys.len()], request.count_max);
        for (part, chunk) in parts.iter().flat_map(|part| chunks(&part.positions, |_| 0).map(move |it| (part, it))) {
            if left == 0 {
                break;
            }
            let keys = chunk.iter().map(|at| (ByteBuf::from(&keys[*at].1[..]), request.mode)).collect();
            let locks = RowLocks { table: table.id, version: table.version, keys, count_max: left, is_blind: false };
            let answers =
                self.work(part.target.as_deref(), Work::Lock(locks), options, deadline).map_err(|failure| {
                    let is_final = failure.error().code == Code::LockNotAvailable;
                    if is_final { AttemptFailure::NotSent(self.fail(failure.error().clone())) } else { failure }
                })?;
            let mut answers = Reader::new(&answers);
            for at in chunk {
                if answers.is_empty() {
                    break;
                }
                let result = self.read_lock(route, answers.raw()).map_err(AttemptFailure::NotSent)?;
                left -= usize::from(matches!(result, RowLock::Locked(_)));
                results[*at] = Some(result);
            }
            yield_between(chunk, &part.positions);
        }
        Ok(results.into_iter().map_while(|result| result).collect())
    }

    fn read_lock(&self, route: &TableRoute, answer: Result<&[u8]>) -> Result<RowLock> {
        let tuple = match answer? {
            [0xc0] => return Ok(RowLock::Deleted),
            [0xc2] => return Ok(RowLock::Skipped),
            tuple => tuple,
        };
        if route.tier.is_none() {
            let row = ChangedRow {
                table: route.layout.table.id,
                old: Some(tuple.to_vec().into()),
                new: Some(tuple.to_vec().into()),
            };
            self.transaction.global_rows.push(self.transaction.command.get(), Arc::clone(&route.layout), row);
        }
        route.layout.values_of_stored(tuple).map(RowLock::Locked)
    }

    /// Locks values that belong to no single row of a sharded table. Each is locked on the owner of the bucket of its
    /// hash, in the first tier, so that all transactions meet there.
    pub(super) fn lock_values(
        &self,
        (table, index): (TableId, u32),
        mut values: Vec<Vec<u8>>,
        mode: LockMode,
        deadline: Deadline,
    ) -> Result<()> {
        values.sort_unstable();
        values.dedup();
        let router = router::get()?;
        router.with_retries(deadline, false, || {
            let routes = router.snapshot();
            let no_buckets =
                || AttemptFailure::Refused(Error::new(Code::NotReady, "the cluster has no buckets yet"), 0);
            let tier = routes.first_tier().ok_or_else(no_buckets)?;
            let bucket_of = |value: &[u8]| bucket_of_value(&tier.buckets, value);
            let mut targets: Vec<_> = tier.targets.iter().collect();
            targets.sort_by_key(|target| &target.replicaset);
            for target in targets {
                let is_there =
                    |at: &usize| tier.bucket_owner(bucket_of(&values[*at])).is_some_and(|it| Rc::ptr_eq(it, target));
                let positions: Vec<usize> = (0..values.len()).filter(is_there).collect();
                for chunk in chunks(&positions, |at| values[at].len()) {
                    let values = chunk.iter().map(|at| (bucket_of(&values[*at]), values[*at].clone().into())).collect();
                    self.work(
                        Some(target),
                        Work::LockValues { table, index, mode, values },
                        WorkOptions::default(),
                        deadline,
                    )?;
                    yield_between(chunk, &positions);
                }
            }
            Ok(())
        })
    }
}

fn bucket_of_value(buckets: &model::TierBuckets, value: &[u8]) -> BucketId {
    sharding::bucket_in(buckets, xxhash_rust::xxh3::xxh3_64(value))
}

/// The replicaset on which `lock_values` locks a value.
pub(super) fn owner_of_value(value: &[u8]) -> Option<Rc<router::ReplicasetRoute>> {
    let routes = router::get().ok()?.snapshot();
    let tier = routes.first_tier()?;
    tier.bucket_owner(bucket_of_value(&tier.buckets, value)).cloned()
}

/// Waits for one turn in the queue of a lock on this instance, for work that cannot hold locks and is then run again.
///
/// Errors: `Timeout`, `Cancelled`.
pub fn await_turn(lock: &[u8], deadline: Deadline) -> Result<()> {
    let waiter = super::Transaction::new(model::access::ADMIN, false)?;
    waiter.begin_call().open(deadline)?;
    crate::storage::transactions::locks::await_turn(waiter.id, lock, deadline)
}

/// Lets other fibers run after a chunk that is not the only one: a local request does not yield by itself.
pub(super) fn yield_between<T>(chunk: &[T], all: &[T]) {
    if chunk.len() < all.len() {
        crate::host::fiber::sleep_zero();
    }
}
