//! The global table: commits through the Raft log, and the freshness of each instance's copy. Mirrors the module's
//! `coordinator::global_rows`, `router::global` and `access::latest`.
//!
//! The rows are not part of the simulated Raft snapshots. An instance takes them from the run's history, up to the
//! entry that it has applied.

use super::coordinator::CALL_US;
use super::fibers::Fiber;
use super::host::{CHECK_US, FINISH_US};
use super::instance::InstanceState;
use super::messages::{Call, answer_of};
use super::tables::{self, last_fields};
use crate::cluster::node::{Node, Process, number_of};
use crate::cluster::raft::RaftInput;
use crate::cluster::store::Key;
use crate::cluster::world::World;
use crate::invariants::history::RowVersion;
use crate::scenario::Defect;
use catalog::global_commits::{GlobalTableWrite, PreparedTransaction};
use catalog::{Instance, Op};
use governor::instance::OfflineLeases;
use model::{Code, Error, ReplicasetName, Result, Timestamp, TransactionId};
use std::collections::BTreeMap;
use transactions::intents::serialization_error;
use transactions::protocol::Request;

/// How long a committed write waits for the other instances.
const EVERYWHERE_US: u64 = 5_000_000;
const FINISH_ATTEMPTS_MAX: usize = 10;

#[derive(Default)]
pub struct GlobalState {
    pub rows: BTreeMap<Key, RowVersion>,
    /// Counts the times that the lease has expired. `caught_up_in` is its value at the last read through Raft.
    pub expirations: u64,
    caught_up_in: Option<u64>,
    /// Whether each pending read through Raft has completed.
    reads: BTreeMap<u64, bool>,
    /// By transaction number, the outcome of the commit entry or the abort entry that a fiber is waiting for.
    commits: BTreeMap<u64, Option<Result<u64>>>,
    aborts: BTreeMap<u64, bool>,
    pub offline: OfflineLeases,
}

impl InstanceState {
    pub fn on_lease_expired(&mut self) {
        self.global.expirations += 1;
    }
}

impl World {
    /// Handles an entry that the catalog of an instance has applied or rejected.
    pub fn on_transaction_entry(&mut self, number: u64, index: u64, op: &Op, outcome: &catalog::Outcome) {
        self.on_draft_entry(number, op, outcome);
        let Some(process) = self.nodes.get_mut(&number).and_then(Node::process_mut) else { return };
        let (global, history) = (&mut process.transactions.global, &mut self.invariants.history);
        match op {
            Op::AbortTransaction { id } => _ = global.aborts.entry(id.number).and_modify(|it| *it = true),
            Op::CommitGlobalRows { writes, .. } => {
                for [key, _, write] in writes.iter().map(|write| last_fields(&write.changes)) {
                    let result = outcome.clone().into_result().map(|_| index);
                    let list = history.global_writes.entry(key).or_default();
                    if result.is_ok() && list.last().is_none_or(|(last, _)| *last < index) {
                        list.push((index, write));
                        history.record_timestamp(write, Timestamp::of_entry(index));
                    }
                    global.commits.entry(write).and_modify(|slot| *slot = Some(result));
                }
            }
            _ => {}
        }
    }

    /// Brings an instance's logical clock and global rows up to an entry.
    pub fn on_entries_applied(&mut self, number: u64, index: u64) {
        let Some(process) = self.nodes.get_mut(&number).and_then(Node::process_mut) else { return };
        let all = &mut process.transactions;
        all.applied = index;
        if self.options.defect != Some(Defect::KeepsOldClock) {
            all.observe(Timestamp::of_entry(index));
        }
        for (key, writes) in &self.invariants.history.global_writes {
            let mut row = all.global.rows.get(key).copied().unwrap_or_default();
            while let Some((at, write)) = writes.get(row.length).filter(|(at, _)| *at <= index) {
                all.observe(Timestamp::of_entry(*at));
                all.record_change(*key, row, *write, Timestamp::of_entry(*at));
                row = RowVersion { length: row.length + 1, last: *write };
            }
            all.global.rows.insert(*key, row);
        }
    }

    pub fn on_caught_up(&mut self, number: u64, context: u64) {
        let Some(process) = self.process(number) else { return };
        process.transactions.global.reads.entry(context).and_modify(|is_done| *is_done = true);
    }
}

impl Fiber {
    pub fn propose(&self, op: Op) {
        self.require(self.world(|world| world.propose(self.number, op)));
    }

    /// Waits until this instance has applied everything that is committed now.
    async fn catch_up(&self) -> Result<()> {
        let context = self.world(World::next_call);
        self.state(|all| all.global.reads.insert(context, false));
        self.require(self.world(|world| world.push_input(self.number, RaftInput::Read(context))));
        let is_done = |process: &mut Process| process.transactions.global.reads.get(&context) == Some(&true);
        let result = self.wait_until(self.now_us() + CALL_US, is_done).await;
        self.state(|all| all.global.reads.remove(&context));
        result
    }

    /// Catches up, unless every writer of the global table has waited for this instance.
    pub async fn await_fresh_global_rows(&self) -> Result<()> {
        let clock_us = self.world(|world| world.local_time_us(self.number));
        let is_awaited =
            self.process(|it| clock_us < it.lease_end_us && it.catalog_entry().is_some_and(Instance::is_online));
        let (lease, caught_up_in) = self.state(|all| (all.global.expirations, all.global.caught_up_in));
        if !is_awaited || caught_up_in != Some(lease) {
            self.catch_up().await?;
            self.state(|all| all.global.caught_up_in = Some(lease));
        }
        Ok(())
    }

    /// Waits until an entry is applied on every instance that may have a lease.
    pub async fn await_applied_everywhere(&self, index: u64) -> Result<()> {
        let (deadline_us, mut behind) = (self.now_us() + EVERYWHERE_US, self.instances_with_leases());
        while self.now_us() < deadline_us {
            let calls = behind.iter().map(|to| (*to, Call::CatchUp(index))).collect();
            let mut answers = self.call_all(calls, CHECK_US).await.into_iter().map(answer_of);
            let included = self.instances_with_leases();
            behind.retain(|instance| answers.next().is_none_or(|it| it.is_err()) && included.contains(instance));
            if behind.is_empty() {
                return Ok(());
            }
        }
        Err(Error::new(Code::Unknown, "the write has not reached all instances"))
    }

    pub fn instances_with_leases(&self) -> Vec<u64> {
        let clock_us = self.world(|world| world.local_time_us(self.number));
        self.process(|process| {
            let offline = &process.transactions.global.offline;
            let may_read = |it: &&Instance| offline.may_have_lease(it, clock_us * 1_000);
            process.state.topology.instances.values().filter(may_read).map(|it| number_of(it.name.as_str())).collect()
        })
    }

    pub async fn propose_abort(&self, id: TransactionId, deadline_us: u64) -> Result<()> {
        self.state(|all| all.global.aborts.insert(id.number, false));
        self.propose(Op::AbortTransaction { id });
        let is_applied = |process: &mut Process| process.transactions.global.aborts.get(&id.number) == Some(&true);
        let applied = self.wait_until(deadline_us, is_applied).await;
        self.state(|all| all.global.aborts.remove(&id.number));
        applied
    }

    /// Tells the participants of a commit, and then removes its outcome from the catalog.
    pub async fn finish_through_raft(&self, id: TransactionId, index: u64, mut replicasets: Vec<ReplicasetName>) {
        let tell = async |replicaset: &ReplicasetName| {
            let master = self.process(|process| process.master_of(replicaset))?;
            self.ask(master, Request::Finish { id, at: Timestamp::of_entry(index) }, FINISH_US).await
        };
        for _ in 0..FINISH_ATTEMPTS_MAX {
            for replicaset in std::mem::take(&mut replicasets) {
                if tell(&replicaset).await.is_err() {
                    replicasets.push(replicaset);
                }
            }
            if replicasets.is_empty() {
                return self.propose(Op::ForgetTransaction { id });
            }
            self.sleep(CHECK_US).await;
        }
    }

    /// Returns the index of the entry that has committed the row.
    pub async fn propose_global_row(
        &self,
        number: u64,
        key: Key,
        old: RowVersion,
        prepared: Option<PreparedTransaction>,
    ) -> Result<u64> {
        let table = self.state(|all| all.tables())?.global.table.clone();
        loop {
            if self.process(|process| process.version_of(key)) != old {
                return Err(serialization_error("another transaction has changed the global row"));
            }
            let last_write = self.process(|process| process.state.global_commits.last_write(table.id));
            let changes = tables::tuple(key, RowVersion { length: old.length + 1, last: number }).to_vec();
            let write = GlobalTableWrite { table: table.id, table_version: table.version, last_write, changes };
            self.state(|all| all.global.commits.insert(number, None));
            self.propose(Op::CommitGlobalRows { writes: vec![write], prepared });
            let outcome = |process: &mut Process| process.transactions.global.commits.get_mut(&number)?.take();
            let outcome = self.wait_for(self.now_us() + CALL_US, outcome).await;
            self.state(|all| all.global.commits.remove(&number));
            match outcome.map_err(|error| Error { code: Code::Unknown, ..error })? {
                // This instance has applied the rejected entry, and so the write that it lost to.
                Err(error) if error.code == Code::Conflict => {}
                result => return result,
            }
        }
    }
}
