//! The coordinator of one transaction. Mirrors `snapshot` and `requests` of `router::coordinator`.

use super::fibers::Fiber;
use super::messages::{Answer, Call, Reply, answer_of};
use super::tables::is_global;
use crate::cluster::store::Key;
use crate::cluster::tiers::bucket_of;
use crate::cluster::world::World;
use crate::invariants::history::RowVersion;
use crate::scenario::Defect;
use model::{Code, Error, IsolationLevel, ReplicasetName, Result, TableId, Timestamp, TransactionId, Validity};
use std::collections::BTreeMap;
use transactions::commit::Holdings;
use transactions::intents::serialization_error;
use transactions::participant::lost_error;
use transactions::protocol::{Context, Request, Response, SnapshotRef, TRANSACTION_SNAPSHOT, unexpected_response};

/// The timeouts of a pin, and of any other request.
const PIN_US: u64 = 200_000;
pub const CALL_US: u64 = 600_000;

type PinAnswers = BTreeMap<u64, Result<Timestamp>>;
pub type Rows = Vec<(Key, RowVersion)>;

/// An instance that the transaction has sent something to.
#[derive(Clone, Default)]
pub struct Member {
    pub replicaset: Option<ReplicasetName>,
    pub holdings: Holdings,
    pub needs_release: bool,
    is_left_out: bool,
}

/// A transaction. Its number is also the write that it appends to keys.
pub struct Transaction<'f> {
    pub fiber: &'f Fiber,
    pub id: TransactionId,
    started_us: i64,
    pub isolation: IsolationLevel,
    pub members: BTreeMap<u64, Member>,
    pub snapshot: Option<SnapshotRef>,
    snapshots_taken: u32,
    pub may_have_committed: bool,
    /// Whether it may have a record in the catalog, so that the Raft log decides its commit.
    pub has_record: bool,
}

impl<'f> Transaction<'f> {
    pub fn begin(fiber: &'f Fiber, isolation: IsolationLevel) -> Self {
        let id = TransactionId { coordinator: fiber.process(|it| it.raft_id), number: fiber.world(World::next_call) };
        fiber.state(|all| all.open.insert(id));
        let started_us = fiber.now_us() as i64;
        Self {
            fiber,
            id,
            started_us,
            isolation,
            members: BTreeMap::new(),
            snapshot: None,
            snapshots_taken: 0,
            may_have_committed: false,
            has_record: false,
        }
    }

    /// Ends the transaction on all instances that have not ended it themselves.
    pub async fn release(self) {
        let (id, may_have_committed) = (self.id, self.may_have_committed);
        self.fiber.state(|all| all.open.remove(&id));
        let members = self.members.iter().filter(|(_, member)| member.needs_release);
        self.fiber
            .ask_all(members.map(|(to, _)| (*to, Request::Release { id, may_have_committed })).collect(), 0)
            .await;
    }

    pub fn context(&mut self, to: u64, snapshot: Option<SnapshotRef>) -> Context {
        let member = self.members.entry(to).or_default();
        member.needs_release = true;
        Context {
            id: self.id,
            started_us: self.started_us,
            command: 0,
            is_member: member.holdings != Holdings::default(),
            snapshot,
            is_serializable: self.isolation == IsolationLevel::Serializable,
            locks_reads: false,
            reads_before: None,
        }
    }

    /// Returns the master of a replicaset, and records it as a member.
    pub fn member_of(&mut self, replicaset: ReplicasetName) -> Result<u64> {
        let master = self.fiber.process(|process| process.master_of(&replicaset))?;
        let is_earlier = |(other, member): (&u64, &Member)| {
            *other != master && member.holdings.has_locks && member.replicaset.as_ref() == Some(&replicaset)
        };
        if self.members.iter().any(is_earlier) {
            return Err(lost_error());
        }
        let member = self.members.entry(master).or_default();
        member.replicaset.get_or_insert(replicaset);
        if member.is_left_out { Err(serialization_error("the snapshot was taken without it")) } else { Ok(master) }
    }

    fn owner_of(&mut self, key: Key) -> Result<u64> {
        let owner = self.fiber.process(|it| it.state.placement.owner(bucket_of(&it.state, key)?).cloned());
        self.member_of(owner.ok_or_else(|| Error::new(Code::NotReady, "the bucket has no owner"))?)
    }

    /// Groups keys by the instance that reads them. Global rows are read beside the first sharded one, as in a join.
    fn route(&mut self, keys: &[Key]) -> Result<BTreeMap<u64, Vec<Key>>> {
        let mut sites: BTreeMap<u64, Vec<Key>> = BTreeMap::new();
        let joined = keys.iter().find(|key| !is_global(**key));
        for key in keys {
            let sharded = if is_global(*key) { joined } else { Some(key) };
            let site = sharded.map_or(Ok(self.fiber.number), |key| self.owner_of(*key))?;
            if self.members.get(&site).is_some_and(|member| member.is_left_out) {
                return Err(serialization_error("the snapshot was taken without this instance"));
            }
            sites.entry(site).or_default().push(*key);
        }
        Ok(sites)
    }

    /// Pins instances, this one first, and returns the answer of each. `number` identifies the snapshot, which has all
    /// tables if `tables` is None.
    async fn pin_all(
        &mut self,
        sites: &[u64],
        number: u32,
        tables: Option<Vec<TableId>>,
        is_partial: bool,
    ) -> PinAnswers {
        let (local, remote): (Vec<u64>, Vec<u64>) = sites.iter().partition(|site| **site == self.fiber.number);
        let mut answers = BTreeMap::new();
        for sites in [local, remote] {
            let request = |to: &u64| {
                let context = self.context(*to, None);
                let as_master = tables.is_none() && self.members.get(to).is_some_and(|it| it.replicaset.is_some());
                (*to, Request::Pin { context, number, tables: tables.clone(), as_master, is_partial })
            };
            let requests = sites.iter().map(request).collect();
            answers.extend(sites.into_iter().zip(self.fiber.ask_all(requests, PIN_US).await.into_iter().map(clock_of)));
        }
        answers
    }

    fn sharded_table(&self) -> Result<Vec<TableId>> {
        Ok(vec![self.fiber.state(|all| all.tables())?.sharded.table.id])
    }

    /// Takes the snapshot of a statement, on the instances that it reads.
    pub async fn pin_statement(&mut self, keys: &[Key]) -> Result<SnapshotRef> {
        let mut sites: Vec<u64> = self.route(keys)?.into_keys().collect();
        if keys.iter().any(|key| is_global(*key)) && !sites.contains(&self.fiber.number) {
            sites.push(self.fiber.number);
        }
        self.snapshots_taken += 1;
        let answers = self.pin_all(&sites, self.snapshots_taken, Some(self.sharded_table()?), false).await;
        answers.values().try_for_each(|answer| answer.clone().map(drop))?;
        Ok(SnapshotRef { number: self.snapshots_taken, at: latest_pin(&answers) })
    }

    /// Takes the snapshot of the whole transaction, on all masters.
    pub async fn take_snapshot(&mut self) {
        let (fiber, id, me) = (self.fiber, self.id, self.fiber.number);
        let mut targets: Vec<_> = fiber.process(|it| it.state.topology.replicasets.keys().cloned().collect());
        let mut is_partial = false;
        let pinned = loop {
            let mut sites: Vec<u64> = targets.iter().filter_map(|name| self.member_of(name.clone()).ok()).collect();
            if !sites.contains(&me) && !self.members.entry(me).or_default().is_left_out {
                sites.push(me);
            }
            let mut answers = self.pin_all(&sites, TRANSACTION_SNAPSHOT, None, is_partial).await;
            for (site, _) in answers.extract_if(.., |_, answer| answer.is_err()) {
                self.members.entry(site).or_default().is_left_out = true;
            }
            let count = targets.len();
            let pinned = || answers.keys().filter_map(|site| self.members.get(site)?.replicaset.as_ref());
            targets.retain(|target| pinned().any(|replicaset| replicaset == target));
            // The others must now wait for their prepared transactions, whose home may be one that has not answered.
            let is_repeated = targets.len() < count;
            if !is_repeated || std::mem::replace(&mut is_partial, true) {
                break answers;
            }
        };
        let snapshot = SnapshotRef { number: TRANSACTION_SNAPSHOT, at: latest_pin(&pinned) };
        let is_told = !fiber.has_defect(Defect::WithholdsSnapshotTimestamp);
        let is_behind = |site: &&u64| is_told && (pinned.get(*site) != Some(&Ok(snapshot.at)) || **site == me);
        let behind: Vec<u64> = pinned.keys().filter(is_behind).copied().collect();
        let requests = behind.iter().map(|to| (*to, Request::SetTimestamp { id, snapshot })).collect();
        for (site, answer) in behind.into_iter().zip(fiber.ask_all(requests, PIN_US).await) {
            self.members.entry(site).or_default().is_left_out = answer.is_err();
        }
        self.snapshot = Some(snapshot);
    }

    fn accept(&mut self, from: u64, reply: Option<Reply>) -> Result<(Rows, Validity)> {
        // A master that has lost the transaction holds nothing, but must go on being asked for what it had.
        if let Some(Reply { holdings, answer: Ok(_) }) = &reply {
            self.members.entry(from).or_default().holdings = *holdings;
        }
        match answer_of(reply)? {
            Answer::Rows(rows, validity) => Ok((rows, validity)),
            _ => Err(unexpected_response()),
        }
    }

    /// Reads rows at a snapshot. Without one it reads the newest, and returns None if they belong to no single state.
    pub async fn read(&mut self, keys: &[Key], snapshot: Option<SnapshotRef>) -> Result<Option<Rows>> {
        let (sites, entry) = (self.route(keys)?, self.fiber.state(|all| all.applied));
        let mut calls = Vec::new();
        for (to, keys) in &sites {
            let context = snapshot.map(|_| self.context(*to, snapshot));
            let applied = if keys.iter().any(|key| is_global(*key)) { entry } else { 0 };
            calls.push((*to, Call::Read { context, keys: keys.clone(), applied }));
        }
        let (mut all, mut common) = (Vec::new(), Validity::ALWAYS);
        for (from, reply) in sites.keys().zip(self.fiber.call_all(calls, CALL_US).await) {
            // The reply to a read outside the transaction says nothing about its holdings.
            let holdings = self.members.entry(*from).or_default().holdings;
            let reply = reply.map(|reply| if snapshot.is_some() { reply } else { Reply { holdings, ..reply } });
            let (rows, validity) = self.accept(*from, reply)?;
            all.extend(rows);
            common = common.intersection(validity);
        }
        let is_join = keys.iter().any(|key| is_global(*key));
        let is_checked = sites.len() > 1 || is_join || common == Validity::NEVER;
        Ok((!is_checked || !common.is_empty()).then_some(all))
    }

    /// Locks a sharded row, and appends to it if `is_write`. Returns the row as it was.
    pub async fn lock(&mut self, key: Key, is_write: bool) -> Result<Rows> {
        let to = self.owner_of(key)?;
        let call =
            Call::Lock { context: self.context(to, self.snapshot), key, write: is_write.then_some(self.id.number) };
        let reply = self.fiber.call_all(vec![(to, call)], CALL_US).await.pop().flatten();
        self.accept(to, reply).map(|(rows, _)| rows)
    }
}

fn clock_of(answer: Result<Answer>) -> Result<Timestamp> {
    if let Answer::Protocol(Response::Timestamp(at)) = answer? { Ok(at) } else { Err(unexpected_response()) }
}

fn latest_pin(answers: &PinAnswers) -> Timestamp {
    answers.values().flatten().max().copied().unwrap_or_default()
}
