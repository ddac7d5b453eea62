//! A participant's steps of a commit: prepare, confirm, decide and finish.
//!
//! Each step that writes first sets the phase to `Writing`, so that nothing else ends the transaction while it waits
//! for the log. Locks are released as soon as the local log has the rows. The next reader waits for the
//! replicas, because their buckets count as written until then.

use super::definitions::truncation_of;
use super::{ROWS_PER_SLICE, Transactions, await_applied, records, recovery};
use crate::host::{Deadline, failpoint, fiber, logical_clock};
use crate::local::memory;
use crate::node;
use crate::replication::acks;
use crate::storage::{self, BoxStore, Storage};
use crud::batch::Store;
use crud::ordered_key::KeyFormat;
use crud::overlay::Version;
use crud::row::bucket_of_stored;
use crud::{Key, Layout, RowWriter};
use model::{BucketId, Code, Durability, Engine, Error, ReplicasetName, Result, Timestamp, TransactionId};
use std::cell::Cell;
use std::collections::BTreeSet;
use transactions::Phase;
use transactions::intents::serialization_error;
use transactions::participant::{TableIntents, lost_error};
use transactions::protocol::{Home, Outcome};
use transactions::record::Decision;

/// The size of the rows after which a slice of a large transaction ends.
const SLICE_BYTES: usize = 4 << 20;

thread_local! {
    static TASK_OBSERVER: Cell<TaskObserver> = const { Cell::new(|_| ()) };
}

/// Is told of each row that a commit adds to the task table, and with None that such rows were rolled back.
pub type TaskObserver = fn(Option<&[u8]>);

pub fn set_task_observer(observer: TaskObserver) {
    TASK_OBSERVER.set(observer);
}

fn on_failed_write(intents: &[TableIntents]) {
    if intents.iter().any(|intents| intents.rows.borrow().layout().table.is_internal()) {
        TASK_OBSERVER.get()(None);
    }
}

/// The buckets that a commit has written, until the members in sync have its rows.
struct WrittenBuckets {
    storage: &'static Storage,
    buckets: BTreeSet<BucketId>,
    is_in_doubt: bool,
}

impl WrittenBuckets {
    fn new() -> Result<Self> {
        Ok(Self { storage: storage::get()?, buckets: BTreeSet::new(), is_in_doubt: false })
    }

    fn add(&mut self, tuple: &[u8]) -> Result<()> {
        let bucket = bucket_of_stored(tuple)?;
        if !self.buckets.contains(&bucket) {
            self.storage.guard.borrow_mut().begin_locked_write(bucket)?;
            self.buckets.insert(bucket);
        }
        Ok(())
    }

    /// Errors: `Unknown`.
    fn await_replicas(mut self) -> Result<()> {
        acks::await_in_sync().inspect_err(|_| self.is_in_doubt = true)
    }
}

impl Drop for WrittenBuckets {
    fn drop(&mut self) {
        let mut guard = self.storage.guard.borrow_mut();
        for bucket in &self.buckets {
            if self.is_in_doubt { guard.end_write_in_doubt(*bucket) } else { guard.end_write(*bucket) }
        }
        self.storage.operation_ended.notify_all();
    }
}

/// The two passes over a table's intents. Values of a unique index may change places between rows, so all old ones are
/// removed before any new one is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Remove,
    Write,
}

fn apply_row(store: &mut BoxStore, layout: &Layout, version: &Version, pass: Pass) -> Result<()> {
    let (table, mut unique) = (layout.table.id, layout.table.indexes.iter().filter(|index| index.unique).peekable());
    if pass == Pass::Write {
        let Some(tuple) = version.row() else { return Ok(()) };
        if !layout.table.is_internal() {
            return store.replace(table, tuple);
        }
        // The row of a task exists already if this is the repetition of an interrupted commit.
        return match store.insert(table, tuple) {
            Err(error) if error.code == Code::DuplicateKey => Ok(()),
            result => result.map(|()| TASK_OBSERVER.get()(Some(tuple))),
        };
    }
    if version.exists && unique.peek().is_none() {
        return Ok(());
    }
    let (mut key, mut old) = (Vec::new(), Vec::new());
    RowWriter::new(layout, 0).key_of_stored(&version.tuple, &mut key)?;
    let differs = |old: &[u8], format: KeyFormat| format.of_tuple(old) != format.of_tuple(&version.tuple);
    let is_removed = store.get(table, &key, &mut old)?
        && (!version.exists || unique.any(|index| differs(&old, KeyFormat::of_columns(layout, &index.columns))));
    if is_removed { store.delete(table, &key, None).map(drop) } else { Ok(()) }
}

impl Transactions {
    fn intents(&self, id: TransactionId) -> Result<Vec<TableIntents>> {
        Ok(self.participants.borrow_mut().get(id)?.sharded_intents().cloned().collect())
    }

    /// Whether the rows can be applied in one box transaction that also has the records.
    fn is_small(intents: &[TableIntents]) -> bool {
        let rows = || intents.iter().map(|intents| intents.rows.borrow());
        rows().all(|rows| rows.layout().table.engine == Engine::Memtx)
            && rows().map(|rows| rows.len()).sum::<usize>() <= ROWS_PER_SLICE.get()
            && rows().map(|rows| rows.bytes()).sum::<usize>() <= SLICE_BYTES
    }

    /// Checks that this master may commit the transaction's rows now.
    ///
    /// Errors: `Conflict`, `NoMaster`, `TooFewInSync`.
    fn check_committable(&self, id: TransactionId, is_prepared_first: bool) -> Result<()> {
        let storage = storage::get()?;
        if !matches!(self.phase(id), Some(Phase::Active | Phase::Marked)) {
            return Err(lost_error());
        }
        storage.check_serving()?;
        self.check_definitions(id, &storage.served_tables())?;
        let (state, intents) = (node::get()?.state(), self.intents(id)?);
        let tables: Vec<_> = intents.iter().map(|intents| intents.rows.borrow().layout().table.clone()).collect();
        // The rows of a prepared transaction must be applied, so they must not meet an index that rejects them.
        let pending = if is_prepared_first { state.schema.pending_table_work() } else { Vec::new() };
        if let Some(work) =
            pending.iter().find(|work| work.adds_unique && tables.iter().any(|it| it.id == work.table.id))
        {
            return Err(serialization_error(&format!("table \"{}\" is getting a unique index", work.table.name)));
        }
        let is_replicated = is_prepared_first || tables.iter().any(|table| table.durability == Durability::Replicated);
        if is_replicated { acks::check_in_sync() } else { Ok(()) }
    }

    /// Makes readers and barriers wait for the transaction. Returns the lower bound of its timestamp.
    fn mark(&self, id: TransactionId, phase: Phase) -> Result<Timestamp> {
        let (at, in_flight) = (logical_clock::tick(), storage::get()?.in_flight.begin_transaction());
        let at = self.participants.borrow_mut().mark(id, at)?;
        self.track(id, |tracked| tracked.in_flight = Some(in_flight));
        self.set_phase(id, phase).map(|()| at)
    }

    /// Runs a step that writes. If all transactions are forgotten meanwhile, the step's result does not count.
    fn in_epoch<T>(&self, step: impl FnOnce() -> Result<T>) -> Result<Result<T>> {
        let epoch = self.epoch.get();
        let result = step();
        if self.epoch.get() == epoch { Ok(result) } else { Err(lost_error()) }
    }

    /// Writes the record, and checks that the rows will fit beside it: applying them must not fail. Those of a small
    /// transaction fit in the reserve.
    fn write_prepared(&self, id: TransactionId, home: &Home, at: Timestamp) -> Result<()> {
        // An obsolete record may lock the same rows, and a new master could not restore both.
        recovery::delete_obsolete_records()?;
        records::write_prepared(self, id, home, at)?;
        let added_bytes = self.participants.borrow_mut().get(id)?.added_bytes;
        if Self::is_small(&self.intents(id)?) { Ok(()) } else { memory::check_rows_fit(added_bytes) }
    }

    fn set_prepared(&self, id: TransactionId, home: Home) -> Result<()> {
        self.track(id, |tracked| tracked.check_at = Deadline::after_ms(recovery::CHECK_MS));
        self.set_phase(id, Phase::Prepared { home })
    }

    pub(super) fn prepare(&self, id: TransactionId, home: Option<Home>, deadline: Deadline) -> Result<Timestamp> {
        await_applied(logical_clock::now(), deadline)?;
        self.check_committable(id, true)?;
        let Some(home) = home else { return self.mark(id, Phase::Marked) };
        failpoint::trigger("participant.preparing");
        self.check_committable(id, true)?;
        let at = self.mark(id, Phase::Writing)?;
        self.participants.borrow_mut().get(id)?.is_decided_by_raft = home == Home::RaftLog;
        let written = self.in_epoch(|| self.write_prepared(id, &home, at))?;
        // Even after an error some of the record may exist, and only an abort removes it.
        self.set_prepared(id, home)?;
        written.and_then(|()| acks::await_in_sync())?;
        failpoint::trigger("participant.prepared");
        Ok(at)
    }

    pub(super) fn confirm(&self, id: TransactionId, at: Timestamp, validates: bool, deadline: Deadline) -> Result<()> {
        await_applied(at, deadline)?;
        if validates {
            self.validate_most_reads(id, at)?;
        }
        let phase = self.phase(id).filter(|phase| *phase != Phase::Ending).ok_or_else(lost_error)?;
        let storage = storage::get()?;
        // A coordinator that is no master has only reads of global tables.
        if storage.guard.borrow().is_master() {
            storage.check_serving()?;
        }
        if validates {
            self.validate_reads(id, at)?;
        }
        if phase == Phase::Active {
            // The other phases were checked when they began.
            self.check_definitions(id, &storage.served_tables())?;
            self.end(id);
        }
        Ok(())
    }

    /// Commits a transaction as its home, and returns its timestamp.
    ///
    /// Errors: `Unknown` when the decision is in the local log but perhaps not on the replicas. After any other error
    /// the transaction is not committed and never will be.
    pub(super) fn decide(
        &'static self,
        id: TransactionId,
        at: Option<Timestamp>,
        participants: Vec<ReplicasetName>,
        deadline: Deadline,
    ) -> Result<Timestamp> {
        if !participants.is_empty() {
            failpoint::trigger("home.deciding");
        }
        if !participants.is_empty() || self.holdings(id).has_reads {
            await_applied(logical_clock::now(), deadline)?;
            self.validate_most_reads(id, at.unwrap_or(Timestamp::MAX))?;
        }
        let intents = self.intents(id)?;
        let is_small = Self::is_small(&intents);
        self.check_committable(id, !is_small)?;
        if !is_small {
            self.mark(id, Phase::Marked)?;
        }
        let at = at.unwrap_or_else(logical_clock::tick);
        logical_clock::observe(at);
        self.validate_reads(id, at)?;
        self.snapshots.unpin(id, 0..=u32::MAX);
        let decision = Decision { at, participants };
        if is_small {
            self.decide_with_rows(id, &intents, decision)?;
        } else {
            // Intents are freed in steps only if nothing else refers to them.
            drop(intents);
            self.decide_then_apply(id, decision, deadline)?;
        }
        Ok(at)
    }

    fn decide_with_rows(&'static self, id: TransactionId, intents: &[TableIntents], decision: Decision) -> Result<()> {
        let is_distributed = !decision.participants.is_empty();
        let (phase, _in_flight) =
            (self.phase(id).ok_or_else(lost_error)?, storage::get()?.in_flight.begin_transaction());
        if is_distributed {
            acks::check_in_sync()?;
        }
        let mut written = WrittenBuckets::new()?;
        self.set_phase(id, Phase::Writing)?;
        let epoch = self.epoch.get();
        let logged = logical_clock::with_stamp(decision.at, || {
            BoxStore::default().atomically(|store| {
                apply_all(store, intents, &mut written)?;
                if is_distributed { records::write_decision(store, id, &decision) } else { Ok(()) }
            })
        });
        let logged = logged.inspect_err(|_| on_failed_write(intents));
        match (&logged, self.epoch.get() == epoch) {
            (Ok(()), true) => self.end(id),
            // The table's new index is being finished, and the coordinator tries again.
            (Err(error), true) if error.code == Code::NotReady => self.set_phase(id, phase)?,
            (Err(_), true) => self.end(id),
            (_, false) => {}
        }
        logged?;
        let is_replicated = |intents: &TableIntents| intents.rows.borrow().layout().is_replicated();
        let acknowledged =
            if is_distributed || intents.iter().any(is_replicated) { written.await_replicas() } else { Ok(()) };
        if is_distributed && self.epoch.get() == epoch {
            failpoint::trigger("home.decided");
            self.deliver(id, decision);
        }
        acknowledged
    }

    /// Commits rows that do not fit in one box transaction: the home prepares like any other participant.
    fn decide_then_apply(&'static self, id: TransactionId, mut decision: Decision, deadline: Deadline) -> Result<()> {
        let home = node::get()?.instance_record().ok_or_else(lost_error)?.replicaset;
        let (at, prepared_at) = (decision.at, self.mark(id, Phase::Writing)?);
        decision.participants.push(home.clone());
        let home = Home::Replicaset(home);
        let logged = self.in_epoch(|| {
            self.write_prepared(id, &home, prepared_at)?;
            self.participants.borrow_mut().get(id)?;
            BoxStore::default().atomically(|store| records::write_decision(store, id, &decision))
        });
        let logged = logged.map_err(|error| Error { code: Code::Unknown, ..error })?;
        self.set_prepared(id, home)?;
        logged?;
        let acknowledged = acks::await_in_sync();
        failpoint::trigger("home.decided");
        // Applying now spares the client's next statement the wait. After an error, the delivery applies the rows.
        _ = acknowledged.as_ref().map(|()| self.finish(id, at, deadline));
        self.deliver(id, decision);
        acknowledged
    }

    /// Applies the rows of a prepared transaction that is committed, and waits until the replicas have them.
    pub(super) fn finish(&self, id: TransactionId, at: Timestamp, deadline: Deadline) -> Result<()> {
        logical_clock::observe(at);
        failpoint::trigger("participant.finishing");
        // The transaction's global rows must be visible here no later than its sharded ones.
        if self.participants.borrow().find(id).is_some_and(|it| it.is_decided_by_raft) {
            await_applied(at, deadline)?;
        }
        let is_settled = || (self.phase(id) != Some(Phase::Writing)).then_some(());
        self.changed.wait_until(deadline, "another step of the commit", is_settled)?;
        storage::get()?.check_serving()?;
        let Some(Phase::Prepared { home }) = self.phase(id) else {
            // An earlier request has applied them.
            return acks::await_visible_rows_replicated().and_then(|()| acks::await_in_sync());
        };
        self.snapshots.unpin(id, 0..=u32::MAX);
        if home == Home::RaftLog {
            self.snapshots.last_raft_commit.update(|last| last.max(at));
        }
        self.set_phase(id, Phase::Writing)?;
        let mut written = WrittenBuckets::new()?;
        if let Err(error) = self.in_epoch(|| logical_clock::with_stamp(at, || self.apply_prepared(id, &mut written)))? {
            on_failed_write(&self.intents(id)?);
            return self.set_prepared(id, home).and(Err(error));
        }
        self.end(id);
        written.await_replicas()?;
        failpoint::trigger("participant.finished");
        Ok(())
    }

    /// Writes the rows and deletes the record. After a crash in between, all rows are written again.
    fn apply_prepared(&self, id: TransactionId, written: &mut WrittenBuckets) -> Result<()> {
        let (mut intents, tables, epoch) = (self.intents(id)?, storage::get()?.tables(), self.epoch.get());
        // A table that was dropped or emptied after the prepare has lost these rows with all others.
        intents.retain(|intents| {
            let table = intents.rows.borrow().layout().table.id;
            tables.get(table).is_some() && truncation_of(table).is_ok_and(|now| now == intents.truncation)
        });
        if Self::is_small(&intents) {
            return BoxStore::for_prepared_rows().atomically(|store| {
                apply_all(store, &intents, written).and_then(|()| records::delete_prepared(store, id))
            });
        }
        self.participants.borrow_mut().get(id)?.is_partly_applied = true;
        for (rows, pass) in intents.iter().flat_map(|it| [(&it.rows, Pass::Remove), (&it.rows, Pass::Write)]) {
            let (layout, mut last) = (rows.borrow().layout().clone(), Key::default());
            let has_unique = layout.table.indexes.iter().any(|index| index.unique);
            if pass == Pass::Remove && !has_unique && !rows.borrow().may_have_absent_rows() {
                continue;
            }
            loop {
                let slice = next_slice(rows.borrow().after(&last));
                let Some((end, _)) = slice.last() else { break };
                last = end.clone();
                BoxStore::for_prepared_rows().atomically(|store| {
                    slice.iter().try_for_each(|(_, row)| {
                        written.add(&row.tuple).and_then(|()| apply_row(store, &layout, row, pass))
                    })
                })?;
                // A slice without changes does not yield by itself.
                fiber::sleep_zero();
                if self.epoch.get() != epoch {
                    return Err(lost_error());
                }
            }
        }
        BoxStore::for_prepared_rows().atomically(|store| records::delete_prepared(store, id))
    }

    /// Ends a transaction that will not commit, unless a fiber is writing it.
    pub(super) fn release(&self, id: TransactionId) -> Result<()> {
        match self.phase(id) {
            Some(Phase::Active | Phase::Marked) => self.end(id),
            // A home that is prepared may have decided to commit.
            Some(Phase::Prepared { .. }) if records::read_decision(id)?.is_none() => {
                self.set_phase(id, Phase::Writing)?;
                // The abort is final, so a full disk need not keep the rows locked.
                recovery::add_obsolete_record(id);
                _ = self.in_epoch(recovery::delete_obsolete_records)?;
                self.end(id);
            }
            _ => {}
        }
        Ok(())
    }

    /// Tells a participant the outcome of a transaction whose home this is. One that is unknown here is aborted: only
    /// the home's memory could have committed it.
    pub(super) fn outcome(&self, id: TransactionId) -> Result<Outcome> {
        let storage = storage::get()?;
        storage.check_serving()?;
        if matches!(self.phase(id), Some(Phase::Active | Phase::Marked | Phase::Writing)) {
            return Ok(Outcome::Open);
        }
        let outcome = records::read_decision(id)?.map_or(Outcome::Aborted, |decision| Outcome::Committed(decision.at));
        // A failover must not be able to change the answer.
        acks::await_visible_rows_replicated().and_then(|()| acks::await_in_sync())?;
        storage.check_serving().map(|()| outcome)
    }
}

fn apply_all(store: &mut BoxStore, intents: &[TableIntents], written: &mut WrittenBuckets) -> Result<()> {
    for (rows, pass) in
        intents.iter().flat_map(|it| [(it.rows.borrow(), Pass::Remove), (it.rows.borrow(), Pass::Write)])
    {
        for (_, version) in rows.after(&[]) {
            written.add(&version.tuple)?;
            apply_row(store, rows.layout(), version, pass)?;
        }
    }
    Ok(())
}

fn next_slice<'r>(rows: impl Iterator<Item = (&'r Key, &'r Version)>) -> Vec<(Key, Version)> {
    let mut bytes = 0;
    let is_within = |(_, version): &(&Key, &Version)| {
        bytes += version.tuple.len();
        bytes - version.tuple.len() < SLICE_BYTES
    };
    rows.take(ROWS_PER_SLICE.get()).take_while(is_within).map(|(key, version)| (key.clone(), version.clone())).collect()
}
