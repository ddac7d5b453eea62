//! The statements of one transaction. Mirrors the waits and messages of the module's `coordinator::{table_locks,
//! draft}`. A deadlock ends with `lock_timeout`.

use super::TableCall;
use super::record::release_op;
use crate::cluster::node::Process;
use crate::cluster::transactions::coordinator::{CALL_US, Transaction};
use crate::cluster::transactions::fibers::Fiber;
use crate::cluster::transactions::messages::{Answer, Call, Reply, answer_of};
use crate::cluster::world::World;
use crate::invariants::drafts::{Effect, Shard, check_stable};
use crate::invariants::exclusion::{HeldLock, Lease};
use crate::scenario::Defect;
use catalog::transactions::{Action, DraftChange, QueuedChange, StepRequest, busy_error, lost_error};
use governor::instance::{LockRequest, LockStep, WeakLocks};
use model::access::ADMIN;
use model::table_lock::{LockTarget, TableLockMode};
use model::{Code, DatabaseId, IsolationLevel, Result, SchemaChange, Table, TableId, TransactionId};
use std::rc::Rc;
use std::sync::Arc;
use transactions::protocol::{Context, unexpected_response};

/// How long an instance waits for its holders before it answers.
const ROUND_US: u64 = 100_000;
/// The timeout of a step, and of ROLLBACK TO.
const STEP_US: u64 = 2_000_000;

#[derive(Clone, Copy)]
pub struct Savepoint {
    command: u32,
    effects: usize,
}

pub struct Session<'f> {
    fiber: &'f Fiber,
    pub id: TransactionId,
    transaction: Transaction<'f>,
    weak_locks: Rc<WeakLocks>,
    lock_timeout_us: u64,
    command: u32,
    /// The last command that has proposed anything.
    last_proposed: u32,
    effects: Vec<Effect>,
}

impl World {
    /// The lease under which an instance trusts its catalog now.
    fn lease_of(&self, machine: u64) -> Option<Lease> {
        let node = self.nodes.get(&machine)?;
        let process = node.process().filter(|it| self.local_time_us(machine) < it.lease_end_us)?;
        let lease = Lease { machine, start: node.starts, expirations: process.transactions.global.expirations };
        process.catalog_entry()?.is_online().then_some(lease)
    }

    fn has_record(&self, id: TransactionId) -> bool {
        self.invariants.drafts.newest.transactions.find(id).is_some()
    }
}

impl<'f> Session<'f> {
    pub fn begin(fiber: &'f Fiber, lock_timeout_us: u64) -> Self {
        let transaction = Transaction::begin(fiber, IsolationLevel::ReadCommitted);
        let (id, weak_locks) = (transaction.id, Rc::new(WeakLocks::default()));
        weak_locks.set_holder(id);
        fiber.state(|all| all.drafts.weak_locks.insert(id, Rc::clone(&weak_locks)));
        Self { fiber, id, transaction, weak_locks, lock_timeout_us, command: 0, last_proposed: 0, effects: Vec::new() }
    }

    fn next_command(&mut self) -> u32 {
        self.command += 1;
        self.command
    }

    /// Begins a statement, and returns the point before it.
    pub fn savepoint(&mut self) -> Savepoint {
        let command = self.next_command();
        self.weak_locks.begin_call(command);
        Savepoint { command, effects: self.effects.len() }
    }

    /// A table as the transaction sees it.
    pub fn table(&self, name: &str) -> Arc<Table> {
        self.fiber.process(|process| process.state.view(self.id).schema.tables[name].arc())
    }

    async fn propose(&mut self, action: Action) -> Result<u64> {
        (self.transaction.has_record, self.last_proposed) = (true, self.next_command());
        self.fiber.propose_action(self.id, self.command, action).await
    }

    async fn call(&mut self, to: u64, call: TableCall) -> Result<Answer> {
        let context = Context { command: self.next_command(), ..self.transaction.context(to, None) };
        let reply = self.fiber.call_all(vec![(to, Call::Table(Some(context), call))], CALL_US).await.pop().flatten();
        if let Some(Reply { holdings, answer: Ok(_) }) = &reply {
            self.transaction.members.entry(to).or_default().holdings = *holdings;
        }
        answer_of(reply)
    }

    fn request(&self, table: TableId, mode: TableLockMode) -> LockRequest<'_> {
        let (id, target) = (self.id, LockTarget::Table(table));
        LockRequest { id, target, mode, weak_locks: &self.weak_locks, may_pass_queue: false }
    }

    fn check_grant(&self, table: TableId, mode: TableLockMode, lease: Option<Lease>) {
        self.fiber.require(self.fiber.world(|world| {
            let mut exclusion = std::mem::take(&mut world.invariants.exclusion);
            let counts = |it: &HeldLock| {
                it.lease.map_or(world.has_record(it.holder), |lease| world.lease_of(lease.machine) == Some(lease))
            };
            let checked =
                exclusion.check_grant(HeldLock { holder: self.id, command: self.command, table, mode, lease }, counts);
            world.invariants.exclusion = exclusion;
            checked
        }));
    }

    /// Takes the lock of a query or a write, and returns the id that the table has then.
    pub async fn take_weak_lock(&self, name: &str, mode: TableLockMode) -> Result<TableId> {
        let fiber = self.fiber;
        // An instance that cannot reach the leader goes on with its old catalog.
        let lease = fiber.world(|world| world.lease_of(fiber.number));
        let lease = fiber.await_fresh_global_rows().await.ok().and(lease);
        loop {
            let (table, since) = (self.table(name).id, fiber.process(|process| process.state.index));
            let request = self.request(table, mode);
            let is_new = !self.weak_locks.list().iter().any(|held| held.0 == request.target && held.1 >= mode);
            if !fiber.process(|it| self.weak_locks.try_take(request.target, mode, || Some(&it.state))) {
                let deadline_us = fiber.now_us() + self.lock_timeout_us;
                fiber.wait_until(deadline_us, |it| request.blockers(&it.state, since).is_empty()).await?;
                self.weak_locks.take(request.target, mode);
            }
            fiber.check_record(self.id)?;
            if is_new && lease.is_some() {
                self.check_grant(table, mode, lease);
            }
            if self.table(name).id == table {
                return Ok(table);
            }
        }
    }

    /// LOCK TABLE. Returns the id that the table has then.
    pub async fn lock_table(&mut self, name: &str, mode: TableLockMode) -> Result<TableId> {
        loop {
            let table = self.table(name).id;
            self.take_lock(table, mode).await?;
            if self.table(name).id == table {
                return Ok(table);
            }
        }
    }

    async fn take_lock(&mut self, table: TableId, mode: TableLockMode) -> Result<()> {
        let (fiber, mut has_holders) = (self.fiber, false);
        if fiber.process(|process| process.state.transactions.holds(self.id, LockTarget::Table(table), mode)) {
            return Ok(());
        }
        let deadline_us = fiber.now_us() + self.lock_timeout_us;
        loop {
            let index = fiber.process(|process| process.state.index);
            match fiber.process(|process| self.request(table, mode).next_step(&process.state, has_holders)) {
                LockStep::Propose(action) => _ = self.propose(action).await?,
                LockStep::Await(_) => fiber.wait_until(deadline_us, |process| process.state.index > index).await?,
                LockStep::FindHolders { is_granted } => {
                    let call = TableCall::Holders { index, requester: self.id, table, mode, waits: !is_granted };
                    has_holders = self.has_holders(call).await;
                    if is_granted && !has_holders {
                        break;
                    }
                }
                LockStep::Done => break,
            }
            if fiber.now_us() >= deadline_us {
                return Err(busy_error());
            }
        }
        fiber.world(|world| world.report.drafts.locks += 1);
        fiber.check_record(self.id).map(|()| self.check_grant(table, mode, None))
    }

    /// An instance that does not answer counts as a holder.
    async fn has_holders(&self, call: TableCall) -> bool {
        let calls = self.fiber.instances_with_leases().into_iter().map(|to| (to, Call::Table(None, call))).collect();
        let skips_silent = self.fiber.has_defect(Defect::GrantsBeforeLeaseEnds);
        let replies = self.fiber.call_all(calls, ROUND_US).await;
        replies.into_iter().any(|reply| reply.map_or(!skips_silent, |reply| reply.answer.is_err()))
    }

    pub async fn insert(&mut self, shard: Shard) -> Result<()> {
        let space = self.take_weak_lock(shard.table, TableLockMode::RowExclusive).await?;
        let (to, row) = (self.transaction.member_of(shard.replicaset.clone())?, self.fiber.world(World::next_call));
        self.call(to, TableCall::Insert { table: space, row }).await?;
        self.effects.push(Effect::Insert { shard, space, row });
        Ok(())
    }

    /// Locks a table against writers, and checks its rows.
    pub async fn read_locked(&mut self, shard: Shard) -> Result<()> {
        let (fiber, table) = (self.fiber, self.lock_table(shard.table, TableLockMode::Share).await?);
        let committed = fiber.world(|world| world.invariants.drafts.committed());
        let to = self.transaction.member_of(shard.replicaset.clone())?;
        let Answer::Space(rows) = self.call(to, TableCall::Read(table)).await? else {
            return Err(unexpected_response());
        };
        // Without its record the transaction cannot commit.
        if fiber.world(|world| world.has_record(self.id)) {
            fiber.world(|world| world.report.drafts.reads += 1);
            fiber.require(check_stable(&shard, &rows, &self.effects));
            fiber.require(
                fiber.world(|it| it.invariants.drafts.check_contents(&shard, &rows, &committed, &self.effects)),
            );
            self.effects.push(Effect::Read { shard, rows });
        }
        Ok(())
    }

    pub async fn truncate(&mut self, table: &'static str) -> Result<()> {
        self.change_schema(SchemaChange::Truncate { table: table.into() }).await?;
        self.effects.push(Effect::Truncate { table, successor: self.table(table).id });
        Ok(())
    }

    pub async fn change_schema(&mut self, change: SchemaChange) -> Result<()> {
        let (fiber, change, written) = (self.fiber, Box::new(change), self.weak_locks.written_tables());
        let request =
            StepRequest { change: DraftChange::Schema(change.clone()), by: ADMIN, database: DatabaseId::MAIN, written };
        while let Some(&(LockTarget::Table(table), mode)) =
            fiber.process(|process| process.state.plan_step(self.id, 0, &request))?.missing_locks.first()
        {
            self.take_lock(table, mode).await?;
        }
        let deadline_us = fiber.now_us() + STEP_US;
        let queued = QueuedChange::Step { id: self.id, request: &request };
        fiber.wait_until(deadline_us, |process| process.state.has_turn(queued)).await?;
        let index = self.propose(Action::Stage(Box::new(request))).await?;
        if let Some(pending) = fiber.process(|process| process.state.schema.prepared.get(&index).copied()) {
            let outcome = |process: &mut Process| process.state.schema.finished.get(&pending).cloned();
            fiber.wait_for(deadline_us, outcome).await?.map_or(Ok(()), |it| Err(model::abort_reason::to_error(&it)))?;
        }
        self.await_catalog().await.map(|()| self.effects.push(Effect::Change(change)))
    }

    async fn await_catalog(&self) -> Result<()> {
        self.fiber.await_applied_everywhere(self.fiber.process(|process| process.state.index)).await?;
        self.fiber.check_record(self.id)
    }

    /// ROLLBACK TO. After an error the transaction is lost.
    pub async fn roll_back(&mut self, Savepoint { command: to, effects }: Savepoint) -> Result<()> {
        let (fiber, id) = (self.fiber, self.id);
        fiber.world(|world| world.invariants.exclusion.release_from(id, to));
        self.effects.truncate(effects);
        for member in Vec::from_iter(self.transaction.members.keys().copied()) {
            self.call(member, TableCall::RollBack { to }).await?;
        }
        if self.last_proposed >= to {
            let (deadline_us, first) = (fiber.now_us() + STEP_US, self.next_command());
            loop {
                let command = if fiber.has_defect(Defect::RepeatsRollback) { first } else { self.next_command() };
                match fiber.propose_record_op(fiber.record_op(id, command, Action::RollBack { to })).await {
                    Ok(_) => break,
                    Err(error) if error.code == Code::Unknown && fiber.now_us() < deadline_us => {}
                    Err(_) => return Err(lost_error()),
                }
            }
            self.last_proposed = to - 1;
            fiber.world(|world| world.report.drafts.rollbacks += 1);
            self.await_catalog().await?;
        }
        self.weak_locks.release_from(to);
        Ok(())
    }

    /// The coordinator does not check the record first: the catalog must refuse a late commit by itself.
    pub async fn commit(&mut self) -> Result<()> {
        let (fiber, number) = (self.fiber, self.id.number);
        fiber.world(|world| world.invariants.drafts.effects.insert(number, self.effects.clone()));
        let result = self.transaction.commit(None).await;
        if !result.as_ref().is_err_and(|error| error.code == Code::Unknown) {
            fiber.world(|world| world.invariants.drafts.record_outcome(number, result.is_ok()));
        }
        result
    }

    pub async fn release(self) {
        let (fiber, id) = (self.fiber, self.id);
        fiber.world(|world| world.invariants.exclusion.release_from(id, 0));
        fiber.state(|all| all.drafts.weak_locks.remove(&id));
        if fiber.state(|all| all.drafts.known.contains(id)) {
            fiber.propose(release_op(id));
        }
        self.transaction.release().await;
    }
}
