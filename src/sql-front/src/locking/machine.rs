//! The steps of a locking query: reads candidates, and locks them in order until enough rows are held.
//!
//! A row may change between the read and the lock. The query then runs again, and sees the held rows as they will stay.
//! Those that still match keep their places, as in PostgreSQL. A query that keeps its snapshot runs again only for the
//! changed rows (`rechecks`).

use super::rechecks::{Rechecks, RowId, TargetRows};
use super::targets::Target;
use crate::row_identity;
use foldhash::{HashMap, HashSet};
use model::msgpack::{Reader, write_array_len};
use model::{Error, LockWait, Result, Value, text};
use sql_cluster::result::{ResultColumns, RowSet};
use sql_cluster::{LockRequest, RowLock};
use std::ops::Range;
use std::sync::Arc;

/// The number of candidates that SKIP LOCKED reads at first beyond those that it needs.
const SPARE_CANDIDATES: usize = 32;
/// The factor by which the number of candidates grows when too few could be locked.
const WINDOW_GROWTH: usize = 4;

/// What the driver must do next.
#[derive(Debug)]
pub enum Step {
    /// Run the rewritten query with this LIMIT, and call `on_rows`.
    Query(Option<usize>),
    /// Lock the rows, and call `on_locks`.
    Lock(LockRequest),
    /// Run the rewritten query without LIMIT on these rows in place of its targets, and call `on_rechecked`.
    Recheck(TargetRows),
    Done(RowSet),
}

/// A row of the query.
struct Candidate {
    /// The identities of the candidate's rows, and the number of earlier candidates that have the same rows.
    identity: (Vec<u8>, usize),
    /// The bytes of the user's columns.
    output: Range<usize>,
    /// For each target, its row and the values of `Target::columns`.
    rows: Vec<(RowId, Vec<Value>)>,
}

/// One execution of a locking query.
pub struct Locking {
    targets: Arc<[Target]>,
    /// Whether the query has ORDER BY.
    is_ordered: bool,
    offset: usize,
    /// LIMIT plus OFFSET: skipped rows are locked too.
    needed: usize,
    window: Option<usize>,
    /// Whether the query must read no candidate that it does not need.
    is_window_exact: bool,
    /// The last result of the query.
    columns: ResultColumns,
    bytes: Vec<u8>,
    candidates: Vec<Candidate>,
    /// The places of candidates in the order in which they were first seen, by their identities.
    ranks: HashMap<(Vec<u8>, usize), usize>,
    /// Whether a result had all matching rows. Rows that match only later are then no candidates.
    is_complete: bool,
    /// True for a held row; false for one that was deleted or skipped.
    is_held: HashMap<RowId, bool>,
    /// Whether a held row differs from what the last query read, or a missing one may have a new key.
    is_stale: bool,
    rechecks: Option<Rechecks>,
    /// The target and the candidates of the request in progress.
    requested: (usize, Vec<usize>),
}

impl Locking {
    pub fn start(targets: Arc<[Target]>, is_ordered: bool, limit: Option<usize>, offset: usize) -> (Self, Step) {
        let needed = limit.map(|limit| if limit == 0 { 0 } else { limit.saturating_add(offset) });
        let skips = targets.iter().any(|target| target.wait == LockWait::SkipLocked);
        let window = needed.map(|needed| needed.saturating_add(if skips { SPARE_CANDIDATES } else { 0 }));
        let locking = Self {
            targets,
            is_ordered,
            offset,
            needed: needed.unwrap_or(usize::MAX),
            window,
            is_window_exact: false,
            columns: ResultColumns::default(),
            bytes: Vec::new(),
            candidates: Vec::new(),
            ranks: HashMap::default(),
            is_complete: false,
            is_held: HashMap::default(),
            is_stale: false,
            rechecks: None,
            requested: (0, Vec::new()),
        };
        let step = locking.query();
        (locking, step)
    }

    fn query(&self) -> Step {
        Step::Query(self.window.map(|window| window.min(i64::MAX as usize)))
    }

    /// Leaves out the spare candidates, for a query whose calls have effects for each. Returns the first step again.
    pub fn use_exact_window(&mut self) -> Step {
        self.is_window_exact = true;
        self.window = self.window.map(|_| self.needed);
        self.query()
    }

    /// Makes changed rows lead to `Step::Recheck` instead of another `Step::Query`.
    pub fn enable_row_rechecks(&mut self) {
        self.rechecks = Some(Rechecks::default());
    }

    /// Returns the rows of the rewritten query, and the number of the user's columns.
    fn read_candidates(&self, set: &RowSet) -> Result<(Vec<Candidate>, usize)> {
        let added: usize = self.targets.iter().map(|target| target.columns.len()).sum();
        let width = set.columns.len().checked_sub(added).ok_or_else(|| Error::internal("the query lacks keys"))?;
        let (mut reader, mut repeats) = (Reader::new(&set.rows), HashMap::default());
        let mut candidates = Vec::with_capacity(set.count);
        for _ in 0..set.count {
            reader.array_len()?;
            let start = set.rows.len() - reader.rest().len();
            (0..width).try_for_each(|_| reader.skip().map(drop))?;
            let output = start..set.rows.len() - reader.rest().len();
            let rows = self.targets.iter().enumerate().map(|(at, target)| read_row(at, target, &mut reader));
            let rows = rows.collect::<Result<Vec<_>>>()?;
            let mut keys = Vec::new();
            for (target, (_, values)) in self.targets.iter().zip(&rows) {
                row_identity::write(&target.table, values, &mut keys);
            }
            let repeat = *repeats.entry(keys.clone()).and_modify(|count| *count += 1).or_insert(0);
            candidates.push(Candidate { identity: (keys, repeat), output, rows });
        }
        Ok((candidates, width))
    }

    /// Takes the result of `Step::Query`, and returns the next step.
    ///
    /// Errors: `Internal` for rows that are not those of the rewritten query.
    pub fn on_rows(&mut self, set: RowSet) -> Result<Step> {
        let (mut candidates, width) = self.read_candidates(&set)?;
        candidates.retain(|candidate| !self.is_complete || self.ranks.contains_key(&candidate.identity));
        for candidate in &candidates {
            let next = self.ranks.len();
            self.ranks.entry(candidate.identity.clone()).or_insert(next);
        }
        candidates.sort_by_cached_key(|candidate| self.ranks.get(&candidate.identity).copied());
        self.candidates = candidates;
        self.is_complete |= self.window.is_none_or(|window| set.count < window);
        self.is_stale = false;
        (self.columns, self.bytes) = (set.columns[..width].iter().cloned().collect(), set.rows);
        Ok(self.next())
    }

    /// Whether a result has the held rows as they were when they were locked.
    ///
    /// Errors: as `on_rows`.
    pub fn has_newest_rows(&self, set: &RowSet) -> Result<bool> {
        let is_newest = |(id, read): &(RowId, Vec<Value>)| {
            let newest = self.rechecks.as_ref().and_then(|rechecks| rechecks.newest(id));
            newest.is_none_or(|row| !differs(&self.targets[id.0], read, row))
        };
        Ok(self.read_candidates(set)?.0.iter().flat_map(|candidate| &candidate.rows).all(is_newest))
    }

    /// Takes the result of `Step::Recheck`, and returns the next step.
    ///
    /// Errors: as `on_rows`.
    pub fn on_rechecked(&mut self, set: &RowSet) -> Result<Step> {
        for Candidate { identity: (keys, _), output, .. } in self.read_candidates(set)?.0 {
            self.rechecks.get_or_insert_default().on_row(keys, &set.rows[output]);
        }
        Ok(self.next())
    }

    /// Takes the outcomes of `Step::Lock`, and returns the next step.
    ///
    /// Errors: `Internal` if no row has an outcome; with rechecks, `Conflict` if a missing row may have a new key.
    pub fn on_locks(&mut self, locks: Vec<RowLock>) -> Result<Step> {
        if locks.is_empty() {
            return Err(Error::internal("a request for row locks has no outcome"));
        }
        let (target, requested) = std::mem::take(&mut self.requested);
        for (at, lock) in requested.into_iter().zip(locks) {
            let (id, read) = &self.candidates[at].rows[target];
            self.is_held.insert(id.clone(), matches!(lock, RowLock::Locked(_)));
            match lock {
                RowLock::Locked(row) => {
                    let is_changed = differs(&self.targets[target], read, &row);
                    match &mut self.rechecks {
                        Some(rechecks) => rechecks.on_lock(id.clone(), row, is_changed),
                        None => self.is_stale |= is_changed,
                    }
                }
                RowLock::Deleted if row_identity::survives_key_change(&self.targets[target].table) => {
                    if self.rechecks.is_some() {
                        return Err(row_identity::missing_row_error());
                    }
                    self.is_stale = true;
                }
                RowLock::Deleted | RowLock::Skipped => {}
            }
        }
        Ok(self.next())
    }

    /// The user's columns of a candidate; None if it cannot be locked, or no longer matches.
    fn output(&self, at: usize) -> Option<&[u8]> {
        let Candidate { identity: (keys, repeat), output, rows } = &self.candidates[at];
        if rows.iter().any(|(id, _)| self.is_held.get(id) == Some(&false)) {
            return None;
        }
        match self.rechecks.as_ref().and_then(|rechecks| rechecks.outputs(keys)) {
            Some(outputs) => outputs.get(*repeat).map(Vec::as_slice),
            None => Some(&self.bytes[output.clone()]),
        }
    }

    fn next(&mut self) -> Step {
        let available: Vec<usize> = (0..self.candidates.len()).filter(|at| self.output(*at).is_some()).collect();
        let (wanted, spare) = available.split_at(self.needed.min(available.len()));
        if let Some(request) = (0..self.targets.len()).find_map(|target| self.request(target, wanted, spare)) {
            return Step::Lock(request);
        }
        let held = wanted.iter().map(|at| &self.candidates[*at]).map(|it| (&it.identity.0, &it.rows[..]));
        if let Some(rows) = self.rechecks.as_mut().and_then(|rechecks| rechecks.begin(held, self.targets.len())) {
            return Step::Recheck(rows);
        }
        if self.is_stale {
            // The number of candidates is known to be small, but rows that have come to match must not displace them.
            self.window =
                self.window.map(|window| window.saturating_mul(if self.is_complete { WINDOW_GROWTH } else { 1 }));
            return self.query();
        }
        if wanted.len() < self.needed && !self.is_complete {
            self.window = self.window.map(|window| match self.is_window_exact {
                true => window.saturating_add(self.needed - wanted.len()),
                false => window.saturating_mul(WINDOW_GROWTH),
            });
            return self.query();
        }
        let mut set = RowSet { columns: self.columns.clone(), rows: Vec::new(), count: 0 };
        for output in wanted.iter().skip(self.offset).filter_map(|at| self.output(*at)) {
            write_array_len(&mut set.rows, set.columns.len());
            set.rows.extend_from_slice(output);
            set.count += 1;
        }
        Step::Done(set)
    }

    /// Returns the request for a target's rows among `wanted` that are not held yet, if there are any.
    fn request(&mut self, target: usize, wanted: &[usize], spare: &[usize]) -> Option<LockRequest> {
        let mut seen = HashSet::default();
        let mut is_new = |at: &usize| {
            let id = &self.candidates[*at].rows[target].0;
            !self.is_held.contains_key(id) && seen.insert(id)
        };
        let mut requested: Vec<usize> = wanted.iter().copied().filter(&mut is_new).collect();
        let count_max = Some(requested.len()).filter(|count| *count > 0)?;
        // If each lock yields one row, the storage can go on to the next candidates by itself.
        if self.targets.len() == 1 {
            requested.extend(spare.iter().copied().filter(&mut is_new));
            if seen.len() < wanted.iter().chain(spare).filter(|at| !self.holds(**at)).count() {
                requested.truncate(count_max);
            }
        }
        let Target { table, mode, wait, .. } = &self.targets[target];
        let key = |at: &usize| self.candidates[*at].rows[target].1[..table.primary_key.len()].to_vec();
        let keys = requested.iter().map(key).collect();
        self.requested = (target, requested);
        Some(LockRequest {
            table: Arc::clone(table),
            keys,
            mode: *mode,
            wait: *wait,
            count_max,
            is_ordered: self.is_ordered,
        })
    }

    fn holds(&self, candidate: usize) -> bool {
        self.candidates[candidate].rows.iter().all(|(id, _)| self.is_held.contains_key(id))
    }
}

/// Whether a locked row differs from the values that the query has read of it.
fn differs(target: &Target, read: &[Value], row: &[Value]) -> bool {
    target
        .columns
        .iter()
        .zip(read)
        .any(|(column, value)| target.conflicts_with_change_of(*column) && row.get(*column) != Some(value))
}

fn read_row(at: usize, target: &Target, reader: &mut Reader<'_>) -> Result<(RowId, Vec<Value>)> {
    let value = |column: &usize| text::assignment_cast(reader.value()?, target.table.columns[*column].ty);
    let values = target.columns.iter().map(value).collect::<Result<Vec<_>>>()?;
    let mut key = Vec::new();
    values[..target.table.primary_key.len()].iter().for_each(|value| value.write_stored(&mut key));
    Ok(((at, key), values))
}
