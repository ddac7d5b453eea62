//! The clients of transactions. Each runs one random transaction or query through a random instance, and reports what
//! it is told to the invariants.

use super::coordinator::{Rows, Transaction};
use super::fibers::Fiber;
use super::tables::{GLOBAL_KEYS, is_global};
use crate::cluster::node::{Node, Process};
use crate::cluster::scenario::KEY_COUNT;
use crate::cluster::store::Key;
use crate::cluster::world::{Event, World};
use crate::invariants::CheckResult;
use crate::invariants::history::{Commit, Lists, Read};
use consensus::Rng;
use model::{Code, IsolationLevel, Result};
use std::collections::BTreeMap;
use transactions::commit::{CommitPlan, Holdings};

/// The mean interval between two clients, and the most that one instance serves at a time.
const CLIENT_US: u64 = 15_000;
const CLIENTS_MAX: usize = 4;

/// Counts of the transactions of a run, by kind and outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    /// Acknowledged commits: all that wrote, those with a prepare, with a confirmation, and through the Raft log.
    pub commits: u64,
    pub two_phase: u64,
    pub confirmed: u64,
    pub global: u64,
    /// Decisions whose rows are applied in slices.
    pub large: u64,
    /// Acknowledged commits in which children have followed their parents.
    pub cascades: u64,
    /// Transactions that had a lock while a relocation switched or was cancelled.
    pub across_relocations: u64,
    pub unknown: u64,
    pub deadlocks: u64,
    /// Prepared transactions whose participant had to ask for the outcome.
    pub recovered: u64,
    /// Answered reads: without a pin, at a statement's snapshot, and at a transaction's.
    pub unpinned_reads: u64,
    pub statement_reads: u64,
    pub transaction_reads: u64,
}

impl std::ops::AddAssign for TransactionCounts {
    fn add_assign(&mut self, other: Self) {
        self.commits += other.commits;
        self.two_phase += other.two_phase;
        self.confirmed += other.confirmed;
        self.global += other.global;
        self.large += other.large;
        self.cascades += other.cascades;
        self.across_relocations += other.across_relocations;
        self.unknown += other.unknown;
        self.deadlocks += other.deadlocks;
        self.recovered += other.recovered;
        self.unpinned_reads += other.unpinned_reads;
        self.statement_reads += other.statement_reads;
        self.transaction_reads += other.transaction_reads;
    }
}

impl World {
    pub fn start_transaction_client(&mut self) -> CheckResult {
        if self.is_healed() {
            return Ok(());
        }
        self.queue.schedule(self.now_us + self.rng.range(1, 2 * CLIENT_US), Event::Transaction);
        let (number, seed) = (self.rng.range(1, self.scenario.nodes + 1), self.rng.next_u64());
        let node = self.nodes.get_mut(&number).filter(|node| node.frozen_until_us <= self.now_us);
        let Some(all) = node.and_then(Node::process_mut).map(|process| &mut process.transactions) else {
            return Ok(());
        };
        if all.tables.is_none() {
            return Ok(());
        }
        let has_drafts = self.options.has_drafts;
        if all.clients < if has_drafts { 1 } else { CLIENTS_MAX } {
            all.clients += 1;
            self.spawn(number, async move |fiber| {
                match has_drafts {
                    true => fiber.run_draft_client(Rng::new(seed)).await,
                    false => fiber.run_client(Rng::new(seed)).await,
                }
                fiber.state(|all| all.clients -= 1);
            });
        }
        Ok(())
    }

    fn owner_of(&self, key: Key) -> Option<&Process> {
        self.nodes.values().find(|node| self.serves_reads_of_key(node, key))?.process()
    }

    /// Describes a transaction, a lock, a snapshot or a record that still exists.
    pub fn describe_unfinished_transactions(&self) -> Option<String> {
        if let Some(key) = (0..KEY_COUNT).find(|key| self.options.has_transactions && self.owner_of(*key).is_none()) {
            return Some(format!("key {key} has no master"));
        }
        self.nodes.values().find_map(|node| {
            let (process, all) = node.process().map(|process| (process, &process.transactions))?;
            let participants = all.participants.borrow();
            let counts = [
                ("clients", all.clients),
                ("transactions", participants.iter().count()),
                ("locks", participants.locks.iter_from(&[]).count()),
                ("snapshots", all.snapshots.len()),
                ("prepared transactions", process.store.prepared.len()),
                ("records of transactions", process.state.transactions.all.len()),
                ("table locks", process.state.transactions.locks.len()),
                (
                    "spaces without a table",
                    process.store.spaces.keys().filter(|id| process.state.table_by_id(**id).is_none()).count(),
                ),
                ("decisions", process.store.decisions.len()),
            ];
            let (what, count) = counts.into_iter().find(|(_, count)| *count > 0)?;
            Some(format!("i{} still has {count} {what}", node.number))
        })
    }

    pub fn check_history_of_transactions(&self) -> CheckResult {
        let history = &self.invariants.history;
        let writes = |list: &Vec<(u64, u64)>| list.iter().map(|(_, write)| *write).collect();
        let mut lists: Lists = history.global_writes.iter().map(|(key, list)| (*key, writes(list))).collect();
        for key in 0..KEY_COUNT {
            lists.extend(self.owner_of(key).map(|owner| (key, owner.store.writes_of_key(key).to_vec())));
        }
        history.check_final(&lists)?;
        self.invariants.references.check_final(history, &lists)
    }
}

/// One client, with its transaction.
pub struct Client<'f> {
    pub transaction: Transaction<'f>,
    pub rng: Rng,
    /// The keys that it has not used yet.
    keys: Vec<Key>,
    pub commit: Commit,
}

impl Fiber {
    async fn run_client(&self, mut rng: Rng) {
        let isolation = match rng.chance(self.world(|world| world.scenario.snapshots_percent), 100) {
            false => IsolationLevel::ReadCommitted,
            true if rng.chance(2, 3) => IsolationLevel::RepeatableRead,
            true => IsolationLevel::Serializable,
        };
        let transaction = Transaction::begin(self, isolation);
        let mut client = Client { transaction, rng, keys: (0..KEY_COUNT).collect(), commit: Commit::default() };
        let result = client.run().await;
        self.log(|| {
            format!("ends {} ({}) at {isolation:?}: {result:?}", client.transaction.id, client.transaction.id.number)
        });
        self.count(|counts| counts.deadlocks += u64::from(result.is_err_and(|error| error.code == Code::Deadlock)));
        client.transaction.release().await;
    }

    pub fn count(&self, change: impl FnOnce(&mut TransactionCounts)) {
        self.world(|world| change(&mut world.report.transactions));
    }

    /// The number of each key's writes that a snapshot must have if it begins now.
    fn floors(&self) -> BTreeMap<Key, usize> {
        self.world(|world| (0..GLOBAL_KEYS.end).map(|key| (key, world.min_visible_writes(key))).collect())
    }

    fn check_read(&self, read: Read, floors: &BTreeMap<Key, usize>) {
        self.require(self.world(|world| world.invariants.history.check_read(read, floors)));
    }
}

impl Client<'_> {
    fn take_key(&mut self) -> Key {
        self.keys.swap_remove(self.rng.range(0, self.keys.len() as u64) as usize)
    }

    fn global_key(&mut self) -> Key {
        self.rng.range(GLOBAL_KEYS.start, GLOBAL_KEYS.end)
    }

    /// Chooses the rows of a query, among those that the transaction has not locked.
    fn query_keys(&mut self) -> Vec<Key> {
        let (share, mut keys) = (self.rng.range(1, 5), self.keys.clone());
        keys.retain(|_| self.rng.chance(share * share, 16));
        // Rows of the last acknowledged commit may still be prepared.
        if self.rng.chance(1, 2) {
            keys = self.transaction.fiber.world(|world| world.invariants.history.last_acknowledged.clone());
            keys.retain(|key| self.keys.contains(key) && self.rng.chance(2, 3));
        }
        let is_serializable = self.transaction.isolation == IsolationLevel::Serializable;
        if is_serializable {
            keys.truncate(3);
        }
        if keys.is_empty() || self.rng.chance(1, 3) {
            keys.extend(GLOBAL_KEYS);
        }
        keys
    }

    /// Sometimes pauses between two statements, and rarely for as long as a failover or a move takes.
    pub async fn pause(&mut self) {
        let pause_max_us = match self.rng.range(0, 200) {
            0 => 1_500_000,
            1..=25 => 40_000,
            _ => return,
        };
        self.transaction.fiber.sleep(self.rng.range(1, pause_max_us)).await;
    }

    async fn run(&mut self) -> Result<()> {
        match self.transaction.isolation {
            IsolationLevel::ReadCommitted if self.rng.chance(1, 2) => return self.query().await,
            IsolationLevel::ReadCommitted if self.rng.chance(1, 12) => return self.update_parents().await,
            IsolationLevel::ReadCommitted if self.rng.chance(1, 12) => return self.reassign_child().await,
            IsolationLevel::ReadCommitted => {}
            _ => self.read_at_snapshot().await?,
        }
        let is_serializable = self.transaction.isolation == IsolationLevel::Serializable;
        if self.transaction.snapshot.is_some() && !is_serializable && self.rng.chance(1, 2) {
            return Ok(());
        }
        for statement in 0..[1, 2, 2, 2, 3, 3][self.rng.range(0, 6) as usize] {
            let (key, is_write) = (self.take_key(), self.rng.chance(if statement == 0 { 6 } else { 9 }, 10));
            let old = self.transaction.lock(key, is_write).await?;
            if is_write { &mut self.commit.writes } else { &mut self.commit.depends_on }.extend(old);
            if !is_write {
                self.transaction.fiber.after_shared_lock().await;
            }
            self.pause().await;
        }
        if !is_serializable && self.rng.chance(1, 6) {
            let key = self.global_key();
            self.commit.writes.push((key, self.transaction.fiber.process(|process| process.version_of(key))));
        }
        if self.rng.chance(1, 20) { Ok(()) } else { self.commit().await }
    }

    /// Runs a query at READ COMMITTED: first without a pin, as the light executor does, or with one at once.
    async fn query(&mut self) -> Result<()> {
        let (fiber, keys) = (self.transaction.fiber, self.query_keys());
        let floors = fiber.floors();
        if keys.iter().any(|key| is_global(*key)) {
            fiber.await_fresh_global_rows().await?;
        }
        let unpinned = if self.rng.chance(1, 2) { self.transaction.read(&keys, None).await? } else { None };
        let (rows, at) = match unpinned {
            Some(rows) => (rows, None),
            None => {
                let snapshot = self.transaction.pin_statement(&keys).await?;
                (self.transaction.read(&keys, Some(snapshot)).await?.unwrap_or_default(), Some(snapshot.at))
            }
        };
        fiber.count(|counts| *if at.is_some() { &mut counts.statement_reads } else { &mut counts.unpinned_reads } += 1);
        fiber.check_read(Read { rows, at, answered_us: fiber.now_us() }, &floors);
        Ok(())
    }

    /// Takes the transaction's snapshot, and runs queries at it.
    async fn read_at_snapshot(&mut self) -> Result<()> {
        let (fiber, floors) = (self.transaction.fiber, self.transaction.fiber.floors());
        fiber.await_fresh_global_rows().await?;
        self.transaction.take_snapshot().await;
        // Sometimes pause before the first read, as when the first statement reads no table.
        let (snapshot, answered_us) = (self.transaction.snapshot, fiber.now_us());
        if self.rng.chance(1, 3) {
            fiber.sleep(self.rng.range(1, 60_000)).await;
        }
        for _ in 0..self.rng.range(1, 3) {
            self.pause().await;
            let keys = self.query_keys();
            let rows: Rows = self.transaction.read(&keys, snapshot).await?.unwrap_or_default();
            if self.transaction.isolation == IsolationLevel::Serializable {
                self.commit.depends_on.extend(&rows);
            }
            fiber.count(|counts| counts.transaction_reads += 1);
            fiber.check_read(Read { rows, at: snapshot.map(|snapshot| snapshot.at), answered_us }, &floors);
        }
        Ok(())
    }

    pub async fn commit(&mut self) -> Result<()> {
        let (fiber, number) = (self.transaction.fiber, self.transaction.id.number);
        let has_only_locks = |it: Holdings| it.has_locks && it.intent_bytes == 0;
        let lock_holder = self.transaction.members.iter().find(|(_, member)| has_only_locks(member.holdings));
        if let Some((lock_holder, _)) = lock_holder.filter(|_| !self.commit.writes.is_empty()) {
            fiber.before_commit(*lock_holder).await;
        }
        let commit = Commit { began_us: fiber.now_us(), ..std::mem::take(&mut self.commit) };
        let global_row = commit.writes.iter().find(|(key, _)| is_global(*key)).copied();
        fiber.world(|world| world.invariants.history.commits.insert(number, commit));
        let holdings: Vec<_> = self.transaction.members.values().map(|member| member.holdings).collect();
        let result = self.transaction.commit(global_row).await;
        match &result {
            Err(error) if error.code == Code::Unknown => fiber.count(|counts| counts.unknown += 1),
            _ => fiber.world(|world| world.invariants.history.record_answer(number, result.is_ok())),
        }
        result?;
        let plan = global_row.is_none().then(|| CommitPlan::new(&holdings));
        fiber.count(|counts| {
            counts.commits += u64::from(plan.as_ref().is_none_or(|plan| plan.home.is_some()));
            counts.two_phase += u64::from(plan.as_ref().is_some_and(|plan| !plan.prepares.is_empty()));
            counts.confirmed +=
                u64::from(plan.as_ref().is_some_and(|plan| plan.home.is_some() && !plan.confirms.is_empty()));
            counts.global += u64::from(plan.is_none());
        });
        Ok(())
    }
}
