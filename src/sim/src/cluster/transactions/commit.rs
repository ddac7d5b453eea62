//! A participant's steps of a commit. Mirrors the module's `storage::transactions::commit`.

use super::fibers::Fiber;
use super::instance::InstanceState;
use super::recovery::CHECK_US;
use super::tables;
use crate::cluster::node::{OnDurable, Process};
use crate::cluster::store::Change;
use crate::scenario::Defect;
use model::{Code, Error, ReplicasetName, Result, Timestamp, TransactionId};
use transactions::Phase;
use transactions::intents::serialization_error;
use transactions::participant::lost_error;
use transactions::protocol::{Home, Outcome, TRANSACTION_SNAPSHOT};
use transactions::record::{Decision, PreparedHead, write_entry};

/// The setting `ack_timeout_ms` of the scenario.
const ACK_US: u64 = 3_000_000;

impl InstanceState {
    /// Checks that a transaction's intents are valid for the present definition of their table.
    pub fn check_definitions(&mut self, id: TransactionId) -> Result<()> {
        let now = self.tables()?.sharded;
        for intents in self.participants.get_mut().get(id)?.intents.values() {
            let mut rows = intents.rows.borrow_mut();
            if now.table.version != rows.layout().table.version {
                if !now.accepts_tuples_of(rows.layout()) {
                    return Err(serialization_error("the table was changed"));
                }
                rows.set_layout(now.clone());
            }
        }
        Ok(())
    }

    /// Checks that the transaction's reads would return the same rows at its commit timestamp.
    fn validate_reads(&self, id: TransactionId, at: Timestamp) -> Result<()> {
        let participants = self.participants.borrow();
        let reads = &participants.find(id).ok_or_else(lost_error)?.reads;
        if reads.is_empty() {
            return Ok(());
        }
        let snapshot = self.snapshots.get(&(id, TRANSACTION_SNAPSHOT)).filter(|it| !it.has_lost_keys);
        let (snapshot, tables) = (snapshot.ok_or_else(lost_error)?, self.tables()?);
        for layout in [&tables.sharded, &tables.global] {
            snapshot.old_versions(layout, &[])?;
            let check = |tuple: &[u8]| match reads.covers(layout, tuple)? {
                true => Err(serialization_error("a row that was read has changed")),
                false => Ok(()),
            };
            let is_between = |time: Timestamp| snapshot.view.timestamp() < time && time <= at;
            let changes = snapshot.changes.iter().filter(|it| it.table == layout.table.id && is_between(it.at));
            changes.flat_map(|change| change.tuples()).try_for_each(|tuple| check(tuple))?;
            let commits = participants.commits().filter(|(other, from, _)| *other != id && *from <= at);
            for rows in commits.filter_map(|(.., other)| other.rows_of(layout.table.id)) {
                rows.borrow().after(&[]).try_for_each(|(_, version)| check(&version.tuple))?;
            }
        }
        Ok(())
    }
}

impl Process {
    /// Stamps a transaction's rows, and returns the changes that apply them.
    ///
    /// Errors: `WrongBucket` when one of them cannot be written here.
    fn stamp_intents(&mut self, id: TransactionId, at: Timestamp) -> Result<Vec<Change>> {
        let mut rows = Vec::new();
        for intents in self.transactions.participants.get_mut().get(id)?.sharded_intents() {
            rows.extend(intents.rows.borrow().after(&[]).map(|(_, version)| tables::parse(&version.tuple)));
        }
        if !rows.iter().all(|(key, _)| self.may_read_and_write(*key).0) {
            return Err(Error::new(Code::WrongBucket, "the bucket is elsewhere"));
        }
        for (key, new) in &rows {
            self.transactions.record_change(*key, self.version_of(*key), new.last, at);
            self.transactions.committed_at.insert(*key, self.store.own_row_count() + 1);
            self.moves.record_write(*key);
        }
        Ok(rows.into_iter().map(|(key, new)| Change::Append { key, id: new.last }).collect())
    }
}

impl Fiber {
    /// Writes one box transaction, and waits for the local log.
    ///
    /// Errors: `Unknown` when the instance has forgotten its transactions meanwhile.
    pub async fn write(&self, changes: Vec<Change>) -> Result<()> {
        let epoch = self.state(|all| all.epoch);
        if changes.iter().any(|change| matches!(change, Change::Prepared(..) | Change::Decided(..))) {
            self.world(|world| world.before_commit_write(self.number));
        }
        let target =
            self.world(|world| world.write_rows(self.number, vec![Change::Atomic(changes)], OnDurable::Written));
        self.wait_until(u64::MAX, |process| Some(process.acks.durable) >= target).await?;
        if self.state(|all| all.epoch) == epoch { Ok(()) } else { Err(Error::new(Code::Unknown, "deposed")) }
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

    fn check_committable(&self, id: TransactionId) -> Result<()> {
        if !matches!(self.state(|all| all.phase(id)), Some(Phase::Active | Phase::Marked)) {
            return Err(lost_error());
        }
        self.check_serving()?;
        self.state(|all| all.check_definitions(id))?;
        let has_members = self.process(|process| process.acks.rules.has_enough_in_sync(true));
        if has_members { Ok(()) } else { Err(Error::new(Code::TooFewInSync, "too few members in sync")) }
    }

    fn validate_reads(&self, id: TransactionId, at: Timestamp) -> Result<()> {
        if self.has_defect(Defect::SkipsValidation) { Ok(()) } else { self.state(|all| all.validate_reads(id, at)) }
    }

    pub async fn prepare(&self, id: TransactionId, home: Option<Home>, deadline_us: u64) -> Result<()> {
        self.await_applied(self.state(|all| all.clock), deadline_us).await?;
        self.check_committable(id)?;
        let at = self.state(InstanceState::tick);
        let prepared_at = self.state(|all| all.participants.get_mut().mark(id, at))?;
        let Some(home) = home else { return self.state(|all| all.set_phase(id, Phase::Marked)) };
        let mut entries = Vec::new();
        self.state(|all| {
            let participants = all.participants.borrow();
            let names = participants.find(id).into_iter().flat_map(|participant| participant.lock_names(0)).flatten();
            names.for_each(|name| write_entry(&participants, id, name, &mut entries));
        });
        self.state(|all| all.set_phase(id, Phase::Writing))?;
        self.state(|all| all.participants.get_mut().get(id).map(|it| it.is_decided_by_raft = home == Home::RaftLog))?;
        let head = PreparedHead { home: home.clone(), prepared_at, truncations: Vec::new() };
        self.write(vec![Change::Prepared(id, Some(Box::new((head, entries))))]).await?;
        let check_at_us = self.now_us() + CHECK_US;
        self.state(|all| {
            all.tracked.entry(id).and_modify(|tracked| tracked.check_at_us = check_at_us);
            all.set_phase(id, Phase::Prepared { home })
        })?;
        self.await_replicas(true).await
    }

    pub async fn confirm(&self, id: TransactionId, at: Timestamp, validates: bool, deadline_us: u64) -> Result<()> {
        self.await_applied(at, deadline_us).await?;
        let phase = self.state(|all| all.phase(id)).ok_or_else(lost_error)?;
        if self.state(|all| all.term.is_some()) {
            self.check_serving()?;
        }
        if validates {
            self.validate_reads(id, at)?;
        }
        if phase == Phase::Active {
            self.state(|all| all.end(id));
        }
        Ok(())
    }

    /// Errors: `Unknown` when the decision is in the local log. After any other, the transaction never commits.
    pub async fn decide(
        &self,
        id: TransactionId,
        at: Option<Timestamp>,
        participants: Vec<ReplicasetName>,
        deadline_us: u64,
    ) -> Result<()> {
        if !participants.is_empty() || self.state(|all| all.holdings(id).has_reads) {
            self.await_applied(self.state(|all| all.clock), deadline_us).await?;
        }
        self.check_committable(id)?;
        let at = at.unwrap_or_else(|| self.state(InstanceState::tick));
        self.state(|all| all.observe(at));
        self.validate_reads(id, at)?;
        self.state(|all| all.unpin_all(id));
        let mut changes = self.process(|process| process.stamp_intents(id, at))?;
        let decision = (!participants.is_empty()).then_some(Decision { at, participants });
        changes.extend(decision.clone().map(|decision| Change::Decided(id, Some(decision))));
        self.world(|world| world.invariants.history.record_timestamp(id.number, at));
        let epoch = self.state(|all| all.set_phase(id, Phase::Writing).map(|()| all.epoch))?;
        if self.write(changes).await.is_ok() {
            self.state(|all| all.end(id));
        }
        let deliver = || {
            decision.clone().into_iter().for_each(|it| self.world(|world| world.deliver_decision(self.number, id, it)))
        };
        if self.has_defect(Defect::TellsOutcomeEarly) && self.state(|all| all.epoch) == epoch {
            deliver();
            return self.await_replicas(true).await;
        }
        let acknowledged = self.await_replicas(true).await;
        if self.state(|all| all.epoch) == epoch {
            deliver();
        }
        acknowledged
    }

    /// Applies the rows of a prepared transaction that is committed, and waits until the replicas have them.
    pub async fn finish(&self, id: TransactionId, at: Timestamp, deadline_us: u64) -> Result<()> {
        self.state(|all| all.observe(at));
        if self.state(|all| all.participants.borrow().find(id).is_some_and(|it| it.is_decided_by_raft)) {
            self.await_applied(at, deadline_us).await?;
        }
        self.wait_until(deadline_us, |process| process.transactions.phase(id) != Some(Phase::Writing)).await?;
        self.check_serving()?;
        if let Some(Phase::Prepared { .. }) = self.state(|all| all.phase(id)) {
            self.state(|all| all.unpin_all(id));
            let mut changes = self.process(|process| process.stamp_intents(id, at))?;
            changes.push(Change::Prepared(id, None));
            self.write_and_end(id, changes).await?;
        }
        self.await_replicas(true).await
    }

    async fn write_and_end(&self, id: TransactionId, changes: Vec<Change>) -> Result<()> {
        self.state(|all| all.set_phase(id, Phase::Writing))?;
        self.write(changes).await.map(|()| self.state(|all| all.end(id)))
    }

    /// Ends a transaction that will not commit, unless a fiber is writing it.
    pub async fn release(&self, id: TransactionId) -> Result<()> {
        if let Some(Phase::Prepared { .. }) = self.state(|all| all.phase(id)) {
            return self.write_and_end(id, vec![Change::Prepared(id, None)]).await;
        }
        self.state(|all| all.abort_unprepared(id));
        Ok(())
    }

    /// Tells a participant the outcome of a transaction whose home this is.
    pub async fn outcome(&self, id: TransactionId) -> Result<Outcome> {
        self.check_serving()?;
        if matches!(self.state(|all| all.phase(id)), Some(Phase::Active | Phase::Marked | Phase::Writing)) {
            return Ok(Outcome::Open);
        }
        let decided_at = self.process(|process| process.store.decisions.get(&id).map(|decision| decision.at));
        if !self.has_defect(Defect::TellsOutcomeEarly) {
            self.await_replicas(true).await?;
        }
        self.check_serving().map(|()| decided_at.map_or(Outcome::Aborted, Outcome::Committed))
    }
}
