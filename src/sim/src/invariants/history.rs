//! Transactions are atomic, and each read is the state of the whole cluster at one timestamp.
//!
//! The value of a key is the list of its writes, and a transaction appends its number to each key that it writes. So
//! the final lists tell which transactions have committed, and a length tells which version a read has seen. Only then
//! is every outcome known, so most checks run at the end.

use super::CheckResult;
use model::Timestamp;
use std::collections::BTreeMap;

/// The length of a key's list, and its last write or 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowVersion {
    pub length: usize,
    pub last: u64,
}

impl RowVersion {
    pub fn of(list: &[u64]) -> Self {
        Self { length: list.len(), last: list.last().copied().unwrap_or(0) }
    }
}

/// A transaction that has begun to commit, or a write outside transactions.
#[derive(Debug, Default)]
pub struct Commit {
    /// When its client began to commit it.
    pub began_us: u64,
    /// The keys that it appends to, each with the version that it replaces.
    pub writes: Vec<(u64, RowVersion)>,
    /// The rows that it has locked, or read at SERIALIZABLE. They must not change before it commits.
    pub depends_on: Vec<(u64, RowVersion)>,
    /// Its timestamp, once some instance has tried to commit it.
    pub at: Option<Timestamp>,
    /// The outcome that its client was told; None for an unknown outcome.
    pub is_committed: Option<bool>,
}

/// The rows that a client has got from one snapshot.
#[derive(Debug)]
pub struct Read {
    pub rows: Vec<(u64, RowVersion)>,
    /// None for a query that needed no pin.
    pub at: Option<Timestamp>,
    /// When the client got the first answer from the snapshot.
    pub answered_us: u64,
}

pub type Lists = BTreeMap<u64, Vec<u64>>;

#[derive(Debug, Default)]
pub struct TransactionHistory {
    pub commits: BTreeMap<u64, Commit>,
    reads: Vec<Read>,
    /// By key, the length of its list after the last acknowledged transaction.
    acknowledged: BTreeMap<u64, usize>,
    /// The keys of the last acknowledged transaction that has written several.
    pub last_acknowledged: Vec<u64>,
    /// The writes of each global row, with the indexes of their Raft entries.
    pub global_writes: BTreeMap<u64, Vec<(u64, u64)>>,
}

impl TransactionHistory {
    pub fn min_visible_writes(&self, key: u64) -> usize {
        self.acknowledged.get(&key).copied().unwrap_or(0)
    }

    pub fn record_timestamp(&mut self, number: u64, at: Timestamp) {
        self.commits.entry(number).or_default().at = Some(at);
    }

    pub fn record_answer(&mut self, number: u64, is_committed: bool) {
        let commit = self.commits.entry(number).or_default();
        commit.is_committed = Some(is_committed);
        if is_committed && commit.writes.len() > 1 {
            self.last_acknowledged = commit.writes.iter().map(|(key, _)| *key).collect();
        }
        for (key, old) in commit.writes.iter().filter(|_| is_committed) {
            let length = self.acknowledged.entry(*key).or_default();
            *length = (*length).max(old.length + 1);
        }
    }

    /// Records a read. `floors` has the number of each key's writes that were acknowledged before its snapshot began.
    pub fn check_read(&mut self, read: Read, floors: &BTreeMap<u64, usize>) -> CheckResult {
        for (key, seen) in &read.rows {
            if let Some(floor) = floors.get(key).filter(|floor| seen.length < **floor) {
                return Err(format!("fresh: {read:?} lacks some of the {floor} acknowledged writes of key {key}"));
            }
        }
        self.reads.push(read);
        Ok(())
    }

    /// Checks the whole history against the final value of every key.
    pub fn check_final(&self, lists: &Lists) -> CheckResult {
        self.commits.iter().try_for_each(|(number, commit)| check_atomic(*number, commit, lists))?;
        self.reads.iter().try_for_each(|read| self.check_snapshot(read, lists))?;
        self.commits.iter().try_for_each(|(number, commit)| self.check_isolated(*number, commit, lists))
    }

    fn commit_at(&self, lists: &Lists, key: u64, position: usize) -> Option<&Commit> {
        self.commits.get(lists.get(&key)?.get(position)?)
    }

    fn check_snapshot(&self, read: &Read, lists: &Lists) -> CheckResult {
        let (mut from, mut before) = (Timestamp::default(), Timestamp::MAX);
        for (key, seen) in &read.rows {
            if !has_version(lists, *key, *seen) {
                return Err(format!("snapshot: {read:?} has a version of key {key} that is not committed"));
            }
            let last = seen.length.checked_sub(1).and_then(|position| self.commit_at(lists, *key, position));
            if last.is_some_and(|last| last.began_us > read.answered_us) {
                return Err(format!("snapshot: {read:?} has a write of key {key} that began later: {last:?}"));
            }
            from = from.max(last.and_then(|last| last.at).unwrap_or_default());
            let next = self.commit_at(lists, *key, seen.length);
            before = before.min(next.and_then(|next| next.at).unwrap_or(Timestamp::MAX));
        }
        match (from..before).contains(&read.at.unwrap_or(from)) {
            true => Ok(()),
            false => Err(format!("snapshot: {read:?} has a write at {from:?}, and lacks one at {before:?}")),
        }
    }

    /// Checks that a commit follows the versions that it has used, and precedes those that replace them.
    fn check_isolated(&self, number: u64, commit: &Commit, lists: &Lists) -> CheckResult {
        let is_applied = commit.writes.first().is_some_and(|(key, old)| has_write(lists, *key, *old, number));
        for (key, seen) in commit.writes.iter().chain(&commit.depends_on).filter(|_| is_applied) {
            let last = seen.length.checked_sub(1).and_then(|position| self.commit_at(lists, *key, position));
            let next = self.commit_at(lists, *key, seen.length).filter(|_| !has_write(lists, *key, *seen, number));
            if last.is_some_and(|last| last.at > commit.at) || next.is_some_and(|next| next.at <= commit.at) {
                return Err(format!(
                    "isolated: for key {key}, {number} {commit:?} is not between {last:?} and {next:?}"
                ));
            }
        }
        Ok(())
    }
}

fn has_version(lists: &Lists, key: u64, version: RowVersion) -> bool {
    let list = lists.get(&key).map_or(&[][..], Vec::as_slice);
    list.get(..version.length).is_some_and(|prefix| RowVersion::of(prefix) == version)
}

fn has_write(lists: &Lists, key: u64, old: RowVersion, number: u64) -> bool {
    has_version(lists, key, old) && has_version(lists, key, RowVersion { length: old.length + 1, last: number })
}

/// Checks that all writes of a transaction directly follow the versions that they were computed from, or none exists.
fn check_atomic(number: u64, commit: &Commit, lists: &Lists) -> CheckResult {
    let count_in = |key| lists.get(key).map_or(0, |list| list.iter().filter(|write| **write == number).count());
    let found: usize = commit.writes.iter().map(|(key, _)| count_in(key)).sum();
    let is_whole =
        found == commit.writes.len() && commit.writes.iter().all(|(key, old)| has_write(lists, *key, *old, number));
    match commit.is_committed {
        Some(true) | None if is_whole => Ok(()),
        Some(false) | None if found == 0 => Ok(()),
        _ => Err(format!("atomic: the final rows have {found} writes of {number}, {commit:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: RowVersion = RowVersion { length: 0, last: 0 };
    const WRITTEN: RowVersion = RowVersion { length: 1, last: 7 };

    /// Transaction 7 has written the keys 1 and 2 at entry 5.
    fn history() -> (TransactionHistory, Lists) {
        let mut history = TransactionHistory::default();
        history.commits.insert(7, Commit { writes: vec![(1, EMPTY), (2, EMPTY)], ..Commit::default() });
        history.record_timestamp(7, Timestamp::of_entry(5));
        (history, [(1, vec![7]), (2, vec![7])].into())
    }

    #[test]
    fn a_commit_is_whole_or_absent_as_its_client_was_told() {
        let (mut history, lists) = history();
        history.check_final(&lists).unwrap();
        history.check_final(&Lists::new()).unwrap();
        assert!(history.check_final(&[(1, vec![7])].into()).is_err(), "torn");
        assert!(history.check_final(&[(1, vec![7]), (2, vec![3, 7])].into()).is_err(), "lost update");
        history.record_answer(7, false);
        assert!(history.check_final(&lists).is_err(), "aborted");
        history.record_answer(7, true);
        assert!(history.check_final(&Lists::new()).is_err(), "acknowledged");
    }

    #[test]
    fn a_read_is_the_state_at_its_timestamp() {
        let is_valid = |first, second, index: Option<u64>| {
            let (mut history, lists) = history();
            let read = Read { rows: vec![(1, first), (2, second)], at: index.map(Timestamp::of_entry), answered_us: 0 };
            history.check_read(read, &BTreeMap::new()).and_then(|()| history.check_final(&lists)).is_ok()
        };
        assert!(is_valid(EMPTY, EMPTY, Some(4)) && is_valid(WRITTEN, WRITTEN, Some(5)) && is_valid(EMPTY, EMPTY, None));
        assert!(!is_valid(EMPTY, EMPTY, Some(5)) && !is_valid(WRITTEN, WRITTEN, Some(4)));
        assert!(!is_valid(WRITTEN, EMPTY, None));
    }
}
