//! Reads or deletes the rows of a range of buckets in small slices, so that other fibers can run in between.

use crate::host::{IteratorKind, Space, Transaction, clock, fiber};
use crate::replication::acks;
use crate::storage;
use crud::row::bucket_of_stored;
use crud::{Layout, RowWriter};
use model::msgpack::{write_array_len, write_uint};
use model::{BucketId, Result, TableId};
use serde::{Deserialize, Serialize};
use sharding::BucketRange;
use std::sync::Arc;

/// Limits for reading one slice and writing one transaction: about 0.2 ms of work on the master and again on each
/// replica, which may delay users' writes.
const READ_ROWS: usize = 1_024;
pub const ROWS_PER_TRANSACTION: usize = 128;
pub const SLICE_BYTES: usize = 128 << 10;

/// The longest pause between two deleting transactions. The pause equals the last transaction's duration up to this
/// limit: waiting for slow replicas already leaves the CPU idle.
const DELETE_PAUSE_S_MAX: f64 = 0.002;

pub const ALL_BUCKETS: BucketRange = BucketRange { first: 1, last: BucketId::MAX };

/// The sharded tables, sorted by id.
pub fn sharded_tables() -> Result<Vec<Arc<Layout>>> {
    let mut layouts: Vec<_> = storage::get()?.tables().iter().filter(|layout| layout.is_sharded()).cloned().collect();
    layouts.sort_by_key(|layout| layout.table.id);
    Ok(layouts)
}

pub fn bucket_key(bucket: BucketId) -> Vec<u8> {
    let mut key = Vec::with_capacity(6);
    write_array_len(&mut key, 1);
    write_uint(&mut key, bucket.into());
    key
}

pub fn key_of(layout: &Layout, tuple: &[u8]) -> Result<Vec<u8>> {
    let mut key = Vec::with_capacity(32);
    RowWriter::new(layout, 0).key_of_stored(tuple, &mut key).map(|()| key)
}

/// A resumable cursor over a range of buckets of a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BucketCursor {
    pub table: TableId,
    buckets: BucketRange,
    behind: Option<serde_bytes::ByteBuf>,
}

impl BucketCursor {
    pub fn new(table: TableId, buckets: BucketRange) -> Self {
        Self { table, buckets, behind: None }
    }

    /// Visits the rows of the next slice; returns false if it was the last. Yields only for vinyl.
    ///
    /// Errors: those of `visit`; any Tarantool error.
    pub fn next(&mut self, layout: &Layout, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<bool> {
        let mut tuples = match &self.behind {
            None => Space(self.table).iterate(0, IteratorKind::Ge, &bucket_key(self.buckets.first))?,
            Some(key) => Space(self.table).iterate(0, IteratorKind::Gt, key)?,
        };
        let (mut tuple, mut bytes) = (Vec::new(), 0);
        while bytes < SLICE_BYTES {
            tuple.clear();
            if !tuples.copy_next(&mut tuple)? || bucket_of_stored(&tuple)? > self.buckets.last {
                return Ok(false);
            }
            visit(&tuple)?;
            bytes += tuple.len().max(SLICE_BYTES / READ_ROWS);
        }
        self.behind = Some(key_of(layout, &tuple)?.into());
        Ok(true)
    }

    /// Deletes the matching rows of the next slice. Nothing else may write these rows.
    pub fn delete_next(&mut self, layout: &Layout, should_delete: impl Fn(&[u8]) -> bool) -> Result<bool> {
        let mut keys = Vec::new();
        let has_more = self.next(layout, |tuple| {
            if should_delete(tuple) { key_of(layout, tuple).map(|key| keys.push(key)) } else { Ok(()) }
        })?;
        for keys in keys.chunks(ROWS_PER_TRANSACTION) {
            let began_ns = clock::precise_ns();
            write_and_await_replicas(|| keys.iter().try_for_each(|key| Space(self.table).delete(0, key).map(drop)))?;
            // This is background work: leave the CPU to client requests.
            fiber::sleep(((clock::precise_ns() - began_ns) as f64 / 1e9).min(DELETE_PAUSE_S_MAX));
        }
        Ok(has_more)
    }
}

/// Runs one transaction and waits for the members in sync, so that they never lag by more than one.
pub fn write_and_await_replicas(statements: impl FnOnce() -> Result<()>) -> Result<()> {
    let transaction = Transaction::begin()?;
    statements()?;
    transaction.commit()?;
    acks::await_in_sync()
}

/// Deletes the matching rows of these buckets on all members in sync. Stops when `is_wanted` returns an error.
pub fn delete_bucket_rows(
    layouts: &[Arc<Layout>],
    buckets: BucketRange,
    should_delete: impl Fn(&Layout, &[u8]) -> bool,
    is_wanted: impl Fn() -> Result<()>,
) -> Result<()> {
    for layout in layouts {
        let (mut sweep, mut has_more) = (BucketCursor::new(layout.table.id, buckets), true);
        while has_more {
            is_wanted()?;
            has_more = sweep.delete_next(layout, |tuple| should_delete(layout, tuple))?;
            fiber::sleep_zero();
        }
    }
    // An earlier attempt may have deleted rows on this instance only.
    acks::await_visible_rows_replicated()
}
