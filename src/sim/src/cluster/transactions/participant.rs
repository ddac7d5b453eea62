//! A participant's pins, reads and locks. Mirrors `snapshots`, `reads` and `work` of `storage::transactions`.

use super::fibers::Fiber;
use super::host::CHECK_US;
use super::instance::{InstanceState, LockWait, PinnedSnapshot};
use super::maintenance::DEADLOCK_CHECK_US;
use super::messages::{Answer, Call, DONE, Reply};
use super::tables::{self, Tables, is_global};
use crate::cluster::node::Process;
use crate::cluster::store::{Key, WriteId};
use crate::cluster::world::World;
use crate::invariants::history::RowVersion;
use crate::scenario::Defect;
use crud::Layout;
use crud::batch::Store;
use crud::overlay::SharedOverlay;
use crud::read_view::ReadView;
use model::{BucketId, Code, Error, LockMode, Result, TableId, Timestamp, TransactionId, Validity};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use transactions::commit::Holdings;
use transactions::held_tables::HeldTable;
use transactions::intents::{Attempt, CommittedRows, Interruption, serialization_error};
use transactions::participant::{Horizon, ReadScope, lost_error};
use transactions::protocol::{Context, Request, Response, SnapshotRef, unexpected_response};
use transactions::steps::participant as steps;
use transactions::{Participant, Phase};

/// How long a snapshot that lacks a replicaset waits for prepared transactions.
const IN_DOUBT_US: u64 = 50_000;

/// The committed row of one key, as a request of a transaction uses it.
struct CommittedRow<'a> {
    process: &'a Process,
    tables: Tables,
    context: &'a Context,
    key: Key,
}

impl CommittedRows for CommittedRow<'_> {
    fn table(&self, _: TableId) -> Result<(Arc<Layout>, u64)> {
        Ok((Arc::clone(&self.tables.sharded), 0))
    }

    fn get(&self, _: TableId, _: u32, _: &[u8]) -> Result<Option<Rc<[u8]>>> {
        Ok(Some(tables::tuple(self.key, self.process.version_of(self.key))))
    }

    fn updated(&self, _: &[u8], _: &[u8]) -> Result<Vec<u8>> {
        Err(Error::internal("simulated clients only replace rows"))
    }

    fn check_storable(&self, layout: &Layout, tuple: &[u8]) -> Result<()> {
        layout.check_format(tuple)
    }

    fn on_lock(&self, _: &[u8]) -> Result<()> {
        let mut participants = self.process.transactions.participants.borrow_mut();
        let (participant, table) = (participants.get(self.context.id)?, &self.tables.sharded.table);
        if !participant.held_tables.contains(table.id) {
            participant.hold(HeldTable { table: Arc::clone(table), truncation: 0 });
        }
        Ok(())
    }

    fn is_admitted(&self, _: BucketId) -> bool {
        let closing = self.process.moves.keys_of_closing_move(self.key);
        closing.is_none_or(|keys| self.process.transactions.holders_of(keys).contains(&self.context.id))
    }

    fn check_lockable(&self, bucket: BucketId) -> Result<()> {
        match self.process.may_read_and_write(self.key).1 && self.is_admitted(bucket) {
            true => Ok(()),
            false => Err(Error::new(Code::BucketLocked, "the bucket is closed")),
        }
    }

    fn snapshot(&self, layout: &Layout, _: BucketId) -> Result<Option<SharedOverlay>> {
        let old_versions =
            |at| self.process.transactions.snapshot(self.context.id, at)?.old_versions(layout, &[self.key]);
        self.context.snapshot.map(old_versions).transpose()
    }

    fn wait_confirmed(&self) -> Result<()> {
        Ok(())
    }
}

impl PinnedSnapshot {
    /// Errors: `Conflict` when the snapshot does not have these rows.
    pub fn old_versions(&self, layout: &Layout, keys: &[Key]) -> Result<SharedOverlay> {
        let versions = self.view.old_versions(layout.table.id)?;
        let versions = versions.filter(|versions| versions.borrow().layout().table.version == layout.table.version);
        let is_here = keys.iter().all(|key| is_global(*key) || self.keys.contains(key));
        versions.filter(|_| is_here).cloned().ok_or_else(|| serialization_error("the table has changed or moved"))
    }
}

impl InstanceState {
    pub fn snapshot(&self, id: TransactionId, snapshot: SnapshotRef) -> Result<&PinnedSnapshot> {
        self.snapshots.get(&(id, snapshot.number)).ok_or_else(lost_error)
    }

    fn set_timestamp(&mut self, id: TransactionId, snapshot: SnapshotRef) -> Result<()> {
        self.observe(snapshot.at);
        let pinned = self.snapshots.get_mut(&(id, snapshot.number)).ok_or_else(lost_error)?;
        if !std::mem::replace(&mut pinned.is_attached, true) {
            pinned.view.set_timestamp(snapshot.at);
            pinned.changes.iter().for_each(|change| pinned.view.record_change(change));
        }
        Ok(())
    }

    pub fn holdings(&self, id: TransactionId) -> Holdings {
        self.participants.borrow().find(id).map_or_else(Holdings::default, Participant::holdings)
    }

    /// Begins a request, and the transaction itself if this is its first.
    fn enter(&mut self, context: &Context, now_us: u64) -> Result<()> {
        if !context.is_member {
            self.participants.borrow_mut().join(context.id, context.started_us);
        }
        self.participants.borrow_mut().active(context.id)?;
        self.track(context.id, now_us + CHECK_US).requests += 1;
        Ok(())
    }

    fn forget_if_empty(&mut self, id: TransactionId) {
        let is_idle = self.tracked.get(&id).is_some_and(|tracked| tracked.requests == 0);
        let is_empty = self.holdings(id) == Holdings::default() && !self.snapshots.keys().any(|(of, _)| *of == id);
        if is_idle && is_empty && self.phase(id) == Some(Phase::Active) {
            self.end(id);
        }
    }

    /// The timestamps at which a read of a key's table would return the same rows as it does now.
    fn validity(&self, key: Key) -> Validity {
        // A commit of the key is under way that the read did not wait for, so it is valid at no timestamp.
        if self.awaited_commit(key, Horizon::Latest(Timestamp::MAX)).is_some() {
            return Validity::NEVER;
        }
        let from = self.last_changes[usize::from(is_global(key))];
        if is_global(key) {
            return Validity { from, until: Timestamp { index: self.applied, counter: u64::MAX } };
        }
        let participants = self.participants.borrow();
        let bounds = participants.commits().filter(|(.., it)| !it.intents.is_empty());
        let before = bounds.map(|(_, at, _)| Timestamp { counter: at.counter.saturating_sub(1), ..at });
        Validity { from, until: before.fold(self.clock, Timestamp::min) }
    }
}

impl Process {
    /// Runs one attempt to lock a row and to append to it. Returns the row as it was, or what to wait for.
    fn try_lock_row(
        &self,
        context: &Context,
        horizon: Horizon,
        key: Key,
        write: Option<WriteId>,
    ) -> Result<Result<RowVersion, Interruption>> {
        let row = CommittedRow { process: self, tables: self.transactions.tables()?, context, key };
        let attempt = Attempt {
            participants: &self.transactions.participants,
            committed: &row,
            id: context.id,
            horizon,
            locks_reads: false,
            is_serializable: context.is_serializable,
            interruption: RefCell::default(),
            events: RefCell::default(),
        };
        let (table, mode) = (row.tables.sharded.table.id, write.map_or(LockMode::Share, |_| LockMode::NoKeyUpdate));
        let locked = attempt.lock_row(table, &tables::stored_key(key), mode, model::LockWait::Wait, false);
        let result = locked.and_then(|tuple| {
            let (_, old) = tables::parse(&tuple.flatten().ok_or_else(unexpected_response)?);
            let new = write.map(|last| tables::tuple(key, RowVersion { length: old.length + 1, last }));
            new.map_or(Ok(()), |new| (&attempt).replace(table, &new)).map(|()| old)
        });
        attempt.interruption.take().map_or(result.map(Ok), |interruption| Ok(Err(interruption)))
    }

    fn read_row(&mut self, context: Option<&Context>, key: Key) -> Result<(Key, RowVersion)> {
        let (tables, all) = (self.transactions.tables()?, &mut self.transactions);
        let Some((context, snapshot)) = context.and_then(|context| Some((context, context.snapshot?))) else {
            return Ok((key, self.version_of(key)));
        };
        let (layout, ordered_key) = (tables.of_key(key), tables.ordered_key(key));
        let old_versions = all.snapshot(context.id, snapshot)?.old_versions(layout, &[key])?;
        if context.is_serializable {
            all.participants.borrow_mut().active(context.id)?.reads.add_key(layout.table.id, &ordered_key);
        }
        let old = old_versions.borrow().get(&ordered_key).map(|old| tables::parse(&old.tuple));
        Ok(old.unwrap_or((key, self.version_of(key))))
    }
}

impl Fiber {
    pub async fn serve(&self, call: &Call, deadline_us: u64) -> Reply {
        let context = match call {
            Call::Protocol(Request::Pin { context, .. }) | Call::Lock { context, .. } => Some(context),
            Call::Read { context, .. } | Call::Table(context, _) => context.as_ref(),
            Call::Protocol(_) | Call::CatchUp(_) => None,
        };
        let now_us = self.now_us();
        if let Some(Err(error)) = context.map(|context| self.state(|all| all.enter(context, now_us))) {
            return Reply { holdings: Holdings::default(), answer: Err(error) };
        }
        let answer = match call {
            Call::Protocol(request) => self.serve_request(request, deadline_us).await,
            Call::Lock { context, key, write } => self.lock_row(context, *key, *write, deadline_us).await,
            Call::Read { context, keys, applied } => self.read(context.as_ref(), keys, *applied, deadline_us).await,
            Call::Table(context, call) => self.serve_table(context.as_ref(), call, deadline_us).await,
            Call::CatchUp(index) => self.await_entry(*index, deadline_us).await.map(|()| DONE),
        };
        // The transaction may have ended while the request waited for replicas.
        let is_lost = context.is_some_and(|context| self.state(|all| all.phase(context.id)) != Some(Phase::Active));
        let answer = if is_lost { answer.and(Err(lost_error())) } else { answer };
        let leave = |all: &mut InstanceState, id| {
            all.tracked.entry(id).and_modify(|tracked| tracked.requests = tracked.requests.saturating_sub(1));
            all.forget_if_empty(id);
            all.holdings(id)
        };
        Reply { holdings: context.map(|context| self.state(|all| leave(all, context.id))).unwrap_or_default(), answer }
    }

    async fn serve_request(&self, request: &Request, deadline_us: u64) -> Result<Answer> {
        let (host, answer) = (&self.as_participant(), |response| Ok(Answer::Protocol(response)));
        match request {
            Request::Pin { context, number, tables, as_master, is_partial } => {
                let pin = self.pin(context.id, *number, tables.is_some(), *as_master, *is_partial, deadline_us);
                return answer(Response::Timestamp(pin.await?));
            }
            Request::SetTimestamp { id, snapshot } => self.state(|all| all.set_timestamp(*id, *snapshot))?,
            Request::Release { id, may_have_committed: true } => steps::release_unprepared(host, *id).await?,
            Request::Release { id, .. } => steps::release(host, *id).await?,
            Request::Prepare { id, home } => {
                return answer(Response::Timestamp(steps::prepare(host, *id, home.clone(), deadline_us).await?));
            }
            Request::Confirm { id, at, validates } => steps::confirm(host, *id, *at, *validates, deadline_us).await?,
            Request::Decide { id, at, participants } => {
                let at = steps::decide(host, *id, *at, participants.clone(), deadline_us).await?;
                return answer(Response::Timestamp(at));
            }
            Request::Finish { id, at } => steps::finish(host, *id, *at, deadline_us).await?,
            Request::Outcome { id } => return answer(Response::Outcome(steps::outcome(host, *id).await?)),
            Request::AreOpen(ids) => {
                let is_open = |id: &TransactionId| self.state(|all| all.open.contains(id));
                return answer(Response::Open(ids.iter().copied().filter(is_open).collect()));
            }
            Request::Waits => return answer(Response::Waits(self.process(|process| process.list_waits()))),
            Request::FailWait { id, number } => self.state(|all| {
                all.waits.get_mut(id).into_iter().for_each(|wait| wait.is_victim |= wait.number == *number);
            }),
            _ => return Err(unexpected_response()),
        }
        Ok(DONE)
    }

    pub fn state<T>(&self, step: impl FnOnce(&mut InstanceState) -> T) -> T {
        self.process(|process| step(&mut process.transactions))
    }

    /// Errors: `NoMaster` unless this instance is the master and has its lease.
    pub fn check_serving(&self) -> Result<()> {
        let clock_us = self.world(|world| world.local_time_us(self.number));
        let is_serving = self.process(|process| process.is_serving_master(clock_us));
        if is_serving { Ok(()) } else { Err(Error::new(Code::NoMaster, "not serving")) }
    }

    fn check_readable(&self, keys: &[Key]) -> Result<()> {
        for key in keys.iter().filter(|key| !is_global(**key)) {
            self.check_serving()?;
            if !self.process(|process| process.may_read_and_write(*key).0) {
                return Err(Error::new(Code::WrongBucket, "the bucket is elsewhere"));
            }
        }
        Ok(())
    }

    pub async fn await_entry(&self, index: u64, deadline_us: u64) -> Result<()> {
        self.wait_until(deadline_us, |process| process.transactions.applied >= index).await
    }

    pub async fn await_applied(&self, at: Timestamp, deadline_us: u64) -> Result<()> {
        self.state(|all| all.observe(at));
        self.await_entry(at.index, deadline_us).await
    }

    async fn pin(
        &self,
        id: TransactionId,
        number: u32,
        is_of_statement: bool,
        as_master: bool,
        is_partial: bool,
        deadline_us: u64,
    ) -> Result<Timestamp> {
        let (arrival, tables) = (Horizon::Latest(self.state(|all| all.clock)), self.state(|all| all.tables())?);
        let (table, mut view) = (tables.sharded.table.id, ReadView::default());
        let is_free = |process: &mut Process| {
            process.transactions.participants.borrow().awaited_commit(table, ReadScope::Table, arrival).is_none()
        };
        if is_of_statement && !self.has_defect(Defect::PinsWithoutWaiting) {
            self.wait_until(deadline_us, is_free).await?;
        }
        if is_partial && self.wait_until(self.now_us() + IN_DOUBT_US, is_free).await.is_err() {
            view.invalidate_table(table, serialization_error("a commit was in doubt"));
        }
        if as_master {
            self.check_serving()?;
        }
        self.process(|process| {
            let (keys, all) = (process.readable_keys(), &mut process.transactions);
            all.participants.borrow_mut().active(id)?;
            all.tables.iter().flat_map(|it| [&it.sharded, &it.global]).for_each(|layout| view.watch(layout));
            let snapshot = PinnedSnapshot { view, is_attached: false, changes: Vec::new(), keys, has_lost_keys: false };
            all.snapshots.insert((id, number), snapshot);
            Ok(all.clock)
        })
    }

    /// Returns which commits a request must see, once it can read its snapshot.
    async fn horizon(&self, context: Option<&Context>, deadline_us: u64) -> Result<Horizon> {
        let Some((id, snapshot)) = context.and_then(|context| Some((context.id, context.snapshot?))) else {
            return Ok(Horizon::Latest(self.state(|all| all.clock)));
        };
        self.await_applied(snapshot.at, deadline_us).await?;
        self.state(|all| all.set_timestamp(id, snapshot)).map(|()| Horizon::Snapshot(snapshot.at))
    }

    async fn read(&self, context: Option<&Context>, keys: &[Key], applied: u64, deadline_us: u64) -> Result<Answer> {
        self.await_entry(applied, deadline_us).await?;
        let horizon = self.horizon(context, deadline_us).await?;
        if !self.has_defect(Defect::ReadsPastPreparedRows) {
            let is_free =
                |it: &mut Process| keys.iter().all(|key| it.transactions.awaited_commit(*key, horizon).is_none());
            self.wait_until(deadline_us, is_free).await?;
        }
        self.check_readable(keys)?;
        let rows =
            self.process(|process| keys.iter().map(|key| process.read_row(context, *key)).collect::<Result<_>>())?;
        let unpinned = keys.iter().filter(|_| matches!(horizon, Horizon::Latest(_)));
        let validity =
            unpinned.map(|key| self.state(|all| all.validity(*key))).fold(Validity::ALWAYS, Validity::intersection);
        if !keys.iter().all(|key| is_global(*key)) {
            self.await_replicas(false).await?;
        }
        Ok(Answer::Rows(rows, validity))
    }

    async fn lock_row(&self, context: &Context, key: Key, write: Option<WriteId>, deadline_us: u64) -> Result<Answer> {
        let (id, horizon) = (context.id, self.horizon(Some(context), deadline_us).await?);
        let old = loop {
            self.check_readable(&[key])?;
            self.check_definitions(id)?;
            match self.process(|process| process.try_lock_row(context, horizon, key, write))? {
                Ok(old) => break old,
                Err(Interruption::Lock(name, mode)) => self.wait_for_lock(id, &name, mode, deadline_us).await?,
                Err(Interruption::Commit(_)) => {
                    self.wait_until(deadline_us, |it| it.transactions.awaited_commit(key, horizon).is_none()).await?;
                }
                Err(Interruption::Failure(error)) => return Err(error),
            }
        };
        // Only a lock without a write waits here. A write's commit comes after the row in the log, so it waits for the
        // row's replication anyway.
        if write.is_none() {
            self.await_replicas(false).await?;
        }
        Ok(Answer::Rows(vec![(key, old)], Validity::ALWAYS))
    }

    async fn wait_for_lock(&self, id: TransactionId, name: &[u8], mode: LockMode, deadline_us: u64) -> Result<()> {
        let (number, check_at_us) = (self.world(World::next_call), self.now_us() + DEADLOCK_CHECK_US);
        self.state(|all| all.participants.borrow_mut().begin_wait(id, name, mode))?;
        self.state(|all| all.waits.insert(id, LockWait { number, check_at_us, is_victim: false }));
        let outcome = |process: &mut Process| {
            let all = &mut process.transactions;
            match all.waits.get(&id) {
                None => Some(Err(lost_error())),
                Some(wait) if wait.is_victim => Some(Err(Error::new(Code::Deadlock, "deadlock detected"))),
                Some(_) => {
                    all.participants.borrow_mut().try_lock(id, name, mode).map(|it| it.then_some(())).transpose()
                }
            }
        };
        let result = self.wait_for(deadline_us, outcome).await;
        self.state(|all| {
            all.waits.remove(&id);
            all.participants.borrow_mut().end_wait(id);
        });
        result?
    }
}
