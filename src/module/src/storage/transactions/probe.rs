//! Finds the rows with given values in an index, for foreign keys and cluster-wide unique indexes.
//!
//! A constraint must hold for the newest rows, so a probe does not read the transaction's snapshot. A long search
//! yields, and so does any on vinyl. Others can change the rows until they are locked, in two ways that matter:
//!
//! - A row loses the values after it was found. So each row is compared again under its lock.
//! - A row keeps the values, but escapes the cursor: a later column of the index changes, or a large commit has removed
//!   it and not yet written it again. So a search that may yield has a read view.

use super::ROWS_PER_SLICE;
use super::reads::Visibility;
use super::work::StorageAttempt;
use crate::host::{failpoint, fiber};
use crate::storage::BoxCursor;
use crate::storage::read_views::TableView;
use crud::ordered_key::KeyFormat;
use crud::overlay::MergeCursor;
use crud::overlay::SharedOverlay;
use crud::row::bucket_of_stored;
use crud::scan::{Direction, IndexCursor, contains};
use crud::selection::index_columns;
use crud::{Layout, RowWriter};
use model::msgpack::{self, Reader};
use model::{BucketId, Code, Engine, Error, LockMode, LockWait, Result};
use sharding::BucketRange;
use std::cell::Cell;
use std::collections::BTreeSet;
use transactions::intents::serialization_error;
use transactions::participant::ReadScope;
use transactions::protocol::Probe;

/// One of a probe's searches.
struct Search<'s> {
    attempt: &'s StorageAttempt<'s>,
    layout: &'s Layout,
    probe: &'s Probe,
    /// The searched columns, which begin the index, and their values.
    columns: &'s [usize],
    values: &'s [u8],
    buckets: &'s [BucketRange],
    /// The probe's seeks and rows since it last yielded between two searches.
    steps: &'s Cell<usize>,
}

/// Returns an array of tuples for each search.
pub(super) fn run(attempt: &StorageAttempt<'_>, probe: &Probe) -> Result<Vec<u8>> {
    let rows = attempt.committed;
    let layout = rows.layout(probe.table, probe.version)?;
    if !layout.is_sharded() {
        // Wait for the Raft log: the previous holder of a lock just taken may have written this global table.
        super::await_applied(crate::host::logical_clock::now(), rows.deadline)?;
    }
    let all: Vec<BucketRange> = probe.buckets.iter().map(|(first, last)| BucketRange::new(*first, *last)).collect();
    let (latest, mut answer, mut read) = (Visibility::stored(), Vec::new(), BTreeSet::new());
    let (indexed, steps) = (index_columns(layout, probe.index)?, Cell::new(0));
    for (values, bucket) in &probe.searches {
        let one = bucket.map(|bucket| [BucketRange::new(bucket, bucket)]);
        let (buckets, mut values) = (one.as_ref().map_or(&all[..], |one| one), Reader::new(values));
        let too_long = || Error::internal("a probe has more values than its index has columns");
        let columns = indexed.get(..values.array_len()?).ok_or_else(too_long)?;
        let search = Search { attempt, layout, probe, columns, values: values.rest(), buckets, steps: &steps };
        let found = search.run(&latest)?;
        read.extend(buckets);
        msgpack::write_array_len(&mut answer, found.len());
        found.iter().for_each(|tuple| answer.extend_from_slice(tuple));
    }
    // The transaction may commit on other replicasets only, so a failover here must not undo what it has found.
    if layout.is_replicated() {
        rows.storage.await_replicated(&read.into_iter().collect::<Vec<_>>())?;
    }
    Ok(answer)
}

impl Search<'_> {
    fn run(&self, latest: &Visibility) -> Result<Vec<Vec<u8>>> {
        let deadline = self.attempt.committed.deadline;
        loop {
            if self.steps.get() >= ROWS_PER_SLICE.get() {
                self.steps.set(0);
                fiber::sleep_zero();
                if deadline.has_passed() {
                    return Err(Error::new(Code::Timeout, "timed out searching for the rows of a constraint"));
                }
            }
            latest.await_commits(self.layout, ReadScope::Buckets(self.buckets), deadline)?;
            let found = self.find()?;
            let (count, Some(mode)) = (found.len(), self.probe.lock) else { return Ok(found) };
            let locked = self.lock(found, mode)?;
            // Fewer rows than the limit tell the coordinator that there are no more.
            if locked.len() == count || count < self.probe.rows_max {
                return Ok(locked);
            }
        }
    }

    fn check_buckets(&self) -> Result<()> {
        if self.layout.is_sharded() {
            let storage = self.attempt.committed.storage;
            storage.check_lease();
            storage.guard.borrow_mut().begin_reads(self.buckets)?;
        }
        Ok(())
    }

    fn find(&self) -> Result<Vec<Vec<u8>>> {
        let (Self { layout, probe, .. }, visibility) = (self, self.attempt.committed.visibility);
        self.check_buckets()?;
        let own = visibility.own_rows(probe.table);
        let mut found = self.scan_newest(own.as_ref())?;
        if probe.requires_rows
            && let Some(old) = visibility.old_versions(layout, self.buckets)?
        {
            let visible = self.scan([&old].into_iter().chain(&own))?;
            let primary = KeyFormat::of_primary_key(layout);
            // For a parent, compare primary keys too: the referenced value may have passed to another row.
            let is_same =
                |old: &[u8], new: &[u8]| probe.lock.is_none() || primary.encode_tuple(old) == primary.encode_tuple(new);
            if visible.first().is_some_and(|old| !found.iter().any(|new| is_same(old, new))) {
                let cause =
                    format!("a row of table \"{}\" lost its key after the transaction's snapshot", layout.table.name);
                return Err(serialization_error(&cause));
            }
            // A child must not reference a parent that its own snapshot lacks.
            found.truncate(visible.len());
        }
        // The buckets may have moved while the search yielded.
        self.check_buckets().map(|()| found)
    }

    fn scan_newest(&self, own: Option<&SharedOverlay>) -> Result<Vec<Vec<u8>>> {
        let (probe, tables) = (self.probe, &self.attempt.committed.tables);
        let may_yield = probe.rows_max > ROWS_PER_SLICE.get() || self.layout.table.engine == Engine::Vinyl;
        let Some(layout) = tables.get(probe.table).filter(|_| may_yield) else { return self.scan(own.into_iter()) };
        let view = TableView::begin(layout)?;
        let found = self.scan(view.old_versions()?.iter().chain(own))?;
        // Check the read view again: it is invalid if it has missed changes during the scan.
        view.old_versions().map(|_| found)
    }

    fn scan<'o>(&self, overlays: impl Iterator<Item = &'o SharedOverlay> + Clone) -> Result<Vec<Vec<u8>>> {
        let Self { layout, probe, buckets, .. } = *self;
        let (format, mut found) = (KeyFormat::of_index(layout, probe.index)?, Vec::new());
        // The primary index of a sharded table is searched in each bucket.
        let starts: Vec<Option<BucketId>> = match layout.is_sharded() && probe.index == 0 {
            true => buckets.iter().flat_map(|range| range.first..=range.last).map(Some).collect(),
            false => vec![None],
        };
        for bucket in &starts {
            let mut key = Vec::new();
            bucket.iter().for_each(|bucket| msgpack::write_uint(&mut key, (*bucket).into()));
            key.extend_from_slice(self.values);
            let parts = self.columns.len() + usize::from(bucket.is_some());
            let (prefix, mut tuple) = (format.encode_values(parts, &key)?, Vec::new());
            let mut cursor: Box<dyn IndexCursor> = Box::new(BoxCursor::new(probe.table, probe.index));
            for overlay in overlays.clone() {
                cursor = Box::new(MergeCursor::new(cursor, overlay.clone(), probe.index)?.within(&prefix));
            }
            cursor.seek(Direction::GreaterOrEqual, parts, &key)?;
            while found.len() < probe.rows_max
                && cursor.next_into(&mut tuple)?
                && format.encode_tuple(&tuple).starts_with(&prefix)
            {
                let tuple = std::mem::take(&mut tuple);
                if !layout.is_sharded() || contains(buckets, bucket_of_stored(&tuple)?) && layout.is_visible(&tuple) {
                    found.push(tuple);
                    if found.len().is_multiple_of(ROWS_PER_SLICE.get()) {
                        cursor.pause()?;
                        failpoint::trigger("probe.searching");
                    }
                }
            }
        }
        self.steps.update(|steps| steps + starts.len() + found.len());
        Ok(found)
    }

    /// Locks rows, and returns the newest versions of those that still have the values. A wait interrupts the probe,
    /// which then searches again.
    fn lock(&self, found: Vec<Vec<u8>>, mode: LockMode) -> Result<Vec<Vec<u8>>> {
        let (format, mut locked) = (KeyFormat::of_columns(self.layout, self.columns), Vec::with_capacity(found.len()));
        for (at, tuple) in found.into_iter().enumerate() {
            let mut key = Vec::new();
            RowWriter::new(self.layout, 0).key_of_stored(&tuple, &mut key)?;
            if (at + 1).is_multiple_of(ROWS_PER_SLICE.get()) {
                fiber::sleep_zero();
            }
            match self.attempt.lock_row(self.probe.table, &key, mode, LockWait::Wait, true)?.flatten() {
                Some(newest) if *newest == *tuple => locked.push(tuple),
                Some(newest) if format.encode_tuple(&newest) == format.encode_tuple(&tuple) => {
                    locked.push(newest.to_vec())
                }
                _ => {}
            }
        }
        Ok(locked)
    }
}
