//! Finds the rows with given values in an index, for foreign keys and cluster-wide unique indexes.
//!
//! A constraint must hold for the newest rows, so a probe does not read the transaction's snapshot.

use super::ROWS_PER_SLICE;
use super::reads::Visibility;
use super::work::BoxAttempt;
use crate::host::fiber;
use crate::storage::BoxCursor;
use crud::ordered_key::KeyFormat;
use crud::overlay::MergeCursor;
use crud::overlay::SharedOverlay;
use crud::row::bucket_of_stored;
use crud::scan::{Direction, IndexCursor, contains};
use crud::{Layout, RowWriter};
use model::msgpack::{self, Reader};
use model::{BucketId, LockWait, Result};
use sharding::BucketRange;
use std::collections::BTreeSet;
use transactions::intents::serialization_error;
use transactions::participant::ReadScope;
use transactions::protocol::Probe;

/// Returns an array of tuples for each search.
pub(super) fn run(attempt: &BoxAttempt<'_>, probe: &Probe) -> Result<Vec<u8>> {
    let rows = attempt.committed;
    let layout = rows.layout(probe.table, probe.version)?;
    if !layout.is_sharded() {
        // The last holder of a lock that this transaction has just taken may have written the table.
        super::await_applied(crate::host::logical_clock::now(), rows.deadline)?;
    }
    let all: Vec<BucketRange> = probe.buckets.iter().map(|(first, last)| BucketRange::new(*first, *last)).collect();
    let (latest, mut answer, mut read) = (Visibility::latest(), Vec::new(), BTreeSet::new());
    let mut unyielded = 0;
    for (values, bucket) in &probe.searches {
        let one = bucket.map(|bucket| [BucketRange::new(bucket, bucket)]);
        let buckets = one.as_ref().map_or(&all[..], |one| one);
        latest.await_commits(layout, ReadScope::Buckets(buckets), rows.deadline)?;
        if layout.is_sharded() {
            rows.storage.check_lease();
            rows.storage.guard.borrow_mut().begin_reads(buckets)?;
        }
        let own = rows.visibility.own_rows(probe.table);
        let mut found = search((layout, probe), own.iter(), values, buckets)?;
        if let Some(old) =
            probe.requires_rows.then(|| rows.visibility.old_versions(layout, buckets)).transpose()?.flatten()
        {
            let visible = search((layout, probe), [&old].into_iter().chain(&own), values, buckets)?.len();
            if visible > 0 && found.is_empty() {
                let cause =
                    format!("a row of table \"{}\" was deleted after the transaction's snapshot", layout.table.name);
                return Err(serialization_error(&cause));
            }
            // A child must not reference a parent that its own snapshot lacks.
            found.truncate(visible);
        }
        if layout.is_sharded() {
            // A long search yields, and its buckets may have moved meanwhile.
            rows.storage.guard.borrow_mut().begin_reads(buckets)?;
        }
        read.extend(buckets);
        if let Some(mode) = probe.lock {
            found = lock(attempt, layout, found, mode)?;
        }
        msgpack::write_array_len(&mut answer, found.len());
        found.iter().for_each(|tuple| answer.extend_from_slice(tuple));
        unyielded += found.len();
        if unyielded >= ROWS_PER_SLICE {
            unyielded = 0;
            fiber::sleep_zero();
        }
    }
    // The transaction may commit on other replicasets only, so a failover here must not undo what it has found.
    if layout.is_replicated() {
        rows.storage.await_replicated(&read.into_iter().collect::<Vec<_>>())?;
    }
    Ok(answer)
}

fn search<'o>(
    (layout, probe): (&Layout, &Probe),
    overlays: impl Iterator<Item = &'o SharedOverlay> + Clone,
    values: &[u8],
    buckets: &[BucketRange],
) -> Result<Vec<Vec<u8>>> {
    let (format, mut values) = (KeyFormat::of_index(layout, probe.index)?, Reader::new(values));
    let (parts, mut found) = (values.array_len()?, Vec::new());
    // The primary index of a sharded table is searched in each bucket.
    let starts: Vec<Option<BucketId>> = match layout.is_sharded() && probe.index == 0 {
        true => buckets.iter().flat_map(|range| range.first..=range.last).map(Some).collect(),
        false => vec![None],
    };
    for bucket in starts {
        let mut key = Vec::new();
        bucket.into_iter().for_each(|bucket| msgpack::write_uint(&mut key, bucket.into()));
        key.extend_from_slice(values.rest());
        let parts = parts + usize::from(bucket.is_some());
        let (prefix, mut tuple) = (format.of_values(parts, &key)?, Vec::new());
        let mut cursor: Box<dyn IndexCursor> = Box::new(BoxCursor::new(probe.table, probe.index));
        for overlay in overlays.clone() {
            cursor = Box::new(MergeCursor::new(cursor, overlay.clone(), probe.index)?.within(&prefix));
        }
        cursor.seek(Direction::GreaterOrEqual, parts, &key)?;
        while found.len() < probe.rows_max
            && cursor.next_into(&mut tuple)?
            && format.of_tuple(&tuple).starts_with(&prefix)
        {
            let tuple = std::mem::take(&mut tuple);
            if !layout.is_sharded() || contains(buckets, bucket_of_stored(&tuple)?) && layout.is_visible(&tuple) {
                found.push(tuple);
                if found.len().is_multiple_of(ROWS_PER_SLICE) {
                    cursor.pause()?;
                }
            }
        }
    }
    Ok(found)
}

/// Locks the rows that a search has found. A wait interrupts the probe, which then searches again.
fn lock(attempt: &BoxAttempt<'_>, layout: &Layout, found: Vec<Vec<u8>>, mode: model::LockMode) -> Result<Vec<Vec<u8>>> {
    let mut locked = Vec::with_capacity(found.len());
    for tuple in found {
        let mut key = Vec::new();
        RowWriter::new(layout, 0).key_of_stored(&tuple, &mut key)?;
        if (locked.len() + 1).is_multiple_of(ROWS_PER_SLICE) {
            fiber::sleep_zero();
        }
        locked.extend(
            attempt.lock_row((layout.table.id, &key), (mode, LockWait::Wait), true)?.flatten().map(|it| it.to_vec()),
        );
    }
    Ok(locked)
}
