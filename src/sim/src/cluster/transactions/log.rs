//! Writes the rows and the records of a commit to a master's log, and waits for its replicas.

use super::fibers::Fiber;
use super::{drafts, tables};
use crate::cluster::node::{OnDurable, Process};
use crate::cluster::store::{Change, Key};
use crate::invariants::history::RowVersion;
use model::{Code, Error, Result, Timestamp};
use transactions::participant::TableIntents;

/// The setting `ack_timeout_ms` of the scenario.
const ACK_US: u64 = 3_000_000;

pub fn rows_of(intents: &[TableIntents]) -> Vec<(Key, RowVersion)> {
    let mut rows = Vec::new();
    for intents in intents.iter().filter(|it| !drafts::is_changed_by_drafts(&it.rows.borrow().layout().table)) {
        rows.extend(intents.rows.borrow().after(&[]).map(|(_, version)| tables::parse(&version.tuple)));
    }
    rows
}

impl Process {
    /// Stamps rows, and returns the changes that apply those which are not applied yet. All of them count as written
    /// by the next box transaction.
    ///
    /// Errors: `WrongBucket` when one of them cannot be written here.
    fn stamp_rows(&mut self, rows: &[(Key, RowVersion)], at: Timestamp) -> Result<Vec<Change>> {
        if !rows.iter().all(|(key, _)| self.may_read_and_write_in_commit(*key).0) {
            return Err(Error::new(Code::WrongBucket, "the bucket is elsewhere"));
        }
        let mut changes = Vec::new();
        for &(key, new) in rows {
            self.transactions.committed_at.insert(key, self.store.own_row_count() + 1);
            if self.version_of(key) != new {
                self.transactions.record_change(key, self.version_of(key), new.last, at);
                self.moves.record_write(key);
                self.relocating.record_write(key);
                changes.push(Change::Append { key, id: new.last });
            }
        }
        Ok(changes)
    }
}

impl Fiber {
    pub async fn write_records(&self, records: Vec<Change>) -> Result<()> {
        self.write(&[], Timestamp::default(), records).await
    }

    /// Writes rows and records in one box transaction, and waits for the local log. After an error nothing is written.
    pub async fn write(&self, rows: &[(Key, RowVersion)], at: Timestamp, records: Vec<Change>) -> Result<()> {
        if !self.process(|process| process.is_writable) {
            return Err(Error::new(Code::NoMaster, "the instance is read-only"));
        }
        self.fail_one_in(100, Code::Storage)?;
        let mut changes = self.process(|process| process.stamp_rows(rows, at))?;
        if records.iter().any(|record| !matches!(record, Change::Decided(_, None))) {
            self.world(|world| world.before_commit_write(self.number));
        }
        changes.extend(records);
        let target =
            self.world(|world| world.write_rows(self.number, vec![Change::Atomic(changes)], OnDurable::Written));
        self.wait_until(u64::MAX, |process| Some(process.acks.durable) >= target).await
    }

    /// Waits until the members in sync have everything that this instance has written so far.
    ///
    /// Errors: `Unknown`.
    pub async fn await_replicas(&self, is_write: bool) -> Result<()> {
        let (target, epoch) = self.process(|process| (process.store.own_row_count(), process.transactions.epoch));
        let deadline_us = self.now_us() + ACK_US;
        let outcome = |Process { acks, state, store, transactions, .. }: &mut Process, now_us| {
            if acks.rules.is_deposed() || transactions.epoch != epoch {
                return Some(acks.rules.is_deposed() && acks.rules.was_replicated_up_to(target));
            }
            let is_reached = acks.durable >= target && acks.acknowledged(state, store.number, now_us) >= target;
            (is_reached && acks.rules.has_enough_in_sync(is_write)).then_some(true)
        };
        let is_replicated = self.wait_at(deadline_us, outcome).await.unwrap_or(false);
        if is_replicated { Ok(()) } else { Err(Error::new(Code::Unknown, "the replicas lack rows")) }
    }
}
