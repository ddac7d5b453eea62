//! Searches a table for rows with given values in some columns, wherever they are, for constraints.

use super::locking::yield_between_chunks;
use super::staging::chunks;
use super::{StatementScope, WorkOptions};
use crate::host::Deadline;
use crate::router::{self, ReplicasetRoute, TableRoute};
use crud::retry::{AttemptFailure, RequestKind};
use model::msgpack::{Reader, write_array_len};
use model::table_lock::{LockTarget, TableLockMode};
use model::{BucketId, Code, Error, LockMode, Result, Table, Value};
use serde_bytes::ByteBuf;
use std::rc::Rc;
use transactions::cascade::convert_exactly;
use transactions::protocol::{Probe, Work};

/// A search of one table by the same columns for several lists of values.
pub(super) struct Search<'s> {
    pub table: &'s Table,
    pub columns: &'s [usize],
    pub values: &'s [Vec<Value>],
    /// The most rows to return for each list, from each replicaset.
    pub rows_max: usize,
    pub lock: Option<LockMode>,
    /// See `Probe::requires_rows`.
    pub requires_rows: bool,
}

/// The index that a search uses, and for each list of values its key and, if the values determine it, its bucket.
struct SearchKeys {
    index: u32,
    /// None for values that the columns cannot hold.
    keys: Vec<Option<(ByteBuf, Option<BucketId>)>>,
}

impl Search<'_> {
    fn keys(&self, route: &TableRoute) -> Result<SearchKeys> {
        let (table, count) = (self.table, self.columns.len());
        let is_sharding_known = route.tier.is_some() && table.is_sharding_key_within(self.columns);
        // Without the bucket, the primary index would have to be searched in each of them.
        let (primary, secondary) = ([(0, &table.primary_key)], table.indexes.iter().map(|it| (it.id, &it.columns)));
        let indexes = primary.into_iter().filter(|_| is_sharding_known).chain(secondary).chain(primary);
        let begins = |(_, all): &(u32, &Vec<usize>)| {
            all.get(..count).is_some_and(|it| it.iter().all(|at| self.columns.contains(at)))
        };
        let no_index = || Error::internal(format!("table \"{}\" lacks the index of a constraint", table.name));
        let (index, index_columns) = indexes.into_iter().find(begins).ok_or_else(no_index)?;
        let key_of = |values: &Vec<Value>| -> Result<Option<(ByteBuf, Option<BucketId>)>> {
            let Some(stored) = self.stored(values) else { return Ok(None) };
            let of = |column: &usize| self.columns.iter().position(|at| at == column).map(|at| &stored[at][..]);
            let mut key = Vec::new();
            write_array_len(&mut key, count);
            index_columns[..count].iter().filter_map(of).for_each(|value| key.extend_from_slice(value));
            let sharding: Vec<&[u8]> = route.layout.sharding.iter().filter_map(of).collect();
            let bucket = is_sharding_known.then(|| route.writer().bucket_of_stored_values(&sharding)).transpose()?;
            Ok(Some((key.into(), bucket)))
        };
        Ok(SearchKeys { index, keys: self.values.iter().map(key_of).collect::<Result<_>>()? })
    }

    /// Converts values to the stored form of the searched columns; None if that would change one of them.
    fn stored(&self, values: &[Value]) -> Option<Vec<Vec<u8>>> {
        let stored = |(column, value): (&usize, &Value)| {
            let mut bytes = Vec::new();
            convert_exactly(value, self.table.columns[*column].ty)?.write_stored(&mut bytes);
            Some(bytes)
        };
        self.columns.iter().zip(values).map(stored).collect()
    }
}

impl StatementScope {
    /// Returns, for each list of values, the newest tuples that have them, including the transaction's own.
    pub(super) fn search(&self, search: &Search<'_>, deadline: Deadline) -> Result<Vec<Vec<Vec<u8>>>> {
        if search.values.is_empty() {
            return Ok(Vec::new());
        }
        self.take_weak_lock(LockTarget::Table(search.table.id), TableLockMode::RowShare, deadline)?;
        // All work on constraints passes here, and a request that needs no wait would not notice the deadline.
        if deadline.has_passed() {
            let message = format!("timed out searching table \"{}\" for a constraint", search.table.name);
            return Err(self.fail(Error::new(Code::Timeout, message)));
        }
        let router = router::get()?;
        router.with_retries(deadline, RequestKind::Read, || {
            let route = router.route_of(search.table).map_err(AttemptFailure::NotSent)?;
            let keys = search.keys(&route).map_err(AttemptFailure::NotSent)?;
            let mut targets: Vec<_> = route.tiers.iter().flat_map(|tier| &tier.targets).map(Some).collect();
            targets.sort_by_key(|target| target.map(|target| &target.replicaset));
            targets.extend(route.tier.is_none().then_some(None));
            let mut found = vec![Vec::new(); search.values.len()];
            for target in targets {
                self.search_at(target, search, &route, &keys, &mut found, deadline)?;
            }
            Ok(found)
        })
    }

    fn search_at(
        &self,
        target: Option<&Rc<ReplicasetRoute>>,
        search: &Search<'_>,
        route: &TableRoute,
        keys: &SearchKeys,
        found: &mut [Vec<Vec<u8>>],
        deadline: Deadline,
    ) -> Result<(), AttemptFailure> {
        let is_there = |bucket: BucketId| route.bucket_owner(bucket).zip(target).is_some_and(|(a, b)| Rc::ptr_eq(a, b));
        let is_wanted = |at: &usize| keys.keys[*at].as_ref().is_some_and(|(_, bucket)| bucket.is_none_or(is_there));
        let positions: Vec<usize> = (0..keys.keys.len()).filter(is_wanted).collect();
        for chunk in chunks(&positions, |_| 0) {
            let probe = Probe {
                table: search.table.id,
                version: route.layout.table.version,
                index: keys.index,
                searches: chunk.iter().filter_map(|at| keys.keys[*at].clone()).collect(),
                buckets: target.iter().flat_map(|target| &target.ranges).map(|it| (it.first, it.last)).collect(),
                rows_max: search.rows_max,
                lock: search.lock,
                requires_rows: search.requires_rows,
            };
            let answer =
                self.run_work_at(target.map(Rc::as_ref), Work::Probe(probe), WorkOptions::default(), deadline)?;
            let mut answer = Reader::new(&answer);
            let mut read = |at: &usize| {
                (0..answer.array_len()?).try_for_each(|_| answer.raw().map(|it| found[*at].push(it.to_vec())))
            };
            chunk.iter().try_for_each(&mut read).map_err(AttemptFailure::NoAnswer)?;
            yield_between_chunks(chunk, &positions);
        }
        Ok(())
    }
}
