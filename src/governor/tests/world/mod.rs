//! A model cluster that executes the governor's steps at once.
#![allow(dead_code)] // Each test file uses only a part.

use catalog::{Entry, InstanceState, JoiningInstance, Op, Outcome, State, TierSpec};
use governor::placement_plan::PlacementPlan;
use governor::survey::{SizeReport, SizeSurvey, SurveyReason};
use governor::{Action, CaughtUpReplicas, FenceReport, InstanceReport, RaftMembership, Step, Upstream, View};
use model::{
    Column, ColumnType, Distribution, Durability, Engine, Format, InstanceName, SchemaChange, Table, TableState, Value,
};
use replication::{MemberPosition, Vclock};
use sharding::MovePhase;
use sharding::sizes::{CellGrid, StorageSize};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write;
use std::sync::Arc;

/// The number of steps after which a run that has not converged fails.
const STEPS_MAX: usize = 1_000;

type TestResult<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Clone, Default)]
pub struct World {
    pub state: State,
    pub raft: RaftMembership,
    observed: BTreeMap<InstanceName, InstanceReport>,
    /// Reports that a new leader has not received yet.
    unheard: BTreeMap<InstanceName, InstanceReport>,
    alive: BTreeSet<InstanceName>,
    /// The number of rows of each instance, all written by member 1.
    pub positions: BTreeMap<InstanceName, u64>,
    /// The last term in which each instance followed a master or was one.
    seen: BTreeMap<InstanceName, u64>,
    /// The error with which each instance rejects schema changes.
    pub refusals: BTreeMap<InstanceName, String>,
    /// Members that follow and acknowledge nothing.
    pub stuck: BTreeSet<InstanceName>,
    /// Instances whose disk is full.
    pub full: BTreeSet<InstanceName>,
    /// Instances that never finish a schema change.
    pub busy: BTreeSet<InstanceName>,
    /// Instances that run the newest build; the others run the first.
    pub upgraded: BTreeSet<InstanceName>,
    /// Instances of which the leader has only the last report.
    pub muted: BTreeSet<InstanceName>,
    /// Whether moves start and do not finish.
    pub moves_held: bool,
    /// Whether all instances run the newest build.
    pub is_new: bool,
    /// Buckets of the first tier, if not 3000.
    pub bucket_count: Option<u32>,
    /// Bytes and requests a second of the buckets that have any.
    pub rows: BTreeMap<u32, (u64, u32)>,
    /// `memtx_memory` in MiB, where it is not 1024.
    pub memory: BTreeMap<InstanceName, u64>,
    /// The bytes of all moves that were finished.
    pub moved_bytes: u64,
    survey: Arc<SizeSurvey>,
    pending_ms: u64,
    moves_ms: BTreeMap<u64, u64>,
}

impl World {
    /// The instance i1 of the newest build, with a table.
    pub fn with_table(dc: &str, factor: u32, bucket_count: u32) -> TestResult<Self> {
        let mut world = Self { is_new: true, bucket_count: Some(bucket_count), ..Self::default() };
        world.bootstrap("i1", dc, factor)?;
        world.run_plans(None, &mut String::new())?;
        world.propose(create_table("t"))?;
        world.rebalance(&mut String::new()).map(|()| world)
    }

    pub fn bootstrap(&mut self, name: &str, dc: &str, replication_factor: u32) -> TestResult {
        self.propose(Op::Bootstrap {
            cluster: "scene".into(),
            format: model::Format::FIRST,
            id: "b1a5e5c0-0000-4000-8000-000000000001".into(),
            instance: joining_instance(name, dc),
            tier: TierSpec {
                name: "default".into(),
                replication_factor,
                bucket_count: self.bucket_count.unwrap_or(3000),
                can_vote: true,
            },
            settings: BTreeMap::new(),
        })?;
        self.raft = RaftMembership { leader: 1, voters: BTreeSet::from([1]), ..RaftMembership::default() };
        self.appear(name);
        if self.is_new {
            self.propose(Op::RaiseFormat { format: Format::NEWEST })?;
        }
        Ok(())
    }

    /// Joins an instance; returns its replicaset.
    pub fn join(&mut self, name: &str, dc: &str, tier: &str) -> TestResult<String> {
        let instance = JoiningInstance { max_format: self.reads(name), ..joining_instance(name, dc) };
        let known =
            self.state.topology.instances.get(&instance.name).filter(|known| known.state != InstanceState::Expelled);
        let instance = JoiningInstance { uuid: known.map_or(&instance.uuid, |known| &known.uuid).clone(), ..instance };
        self.propose(Op::Join { instance, tier: tier.into(), replaces: None })?;
        self.appear(name);
        Ok(self.state.topology.instance(&name.into())?.replicaset.to_string())
    }

    fn reads(&self, name: &str) -> Format {
        if self.is_new || self.upgraded.contains(&InstanceName::from(name)) { Format::NEWEST } else { Format::FIRST }
    }

    /// A fresh process, which follows no other.
    fn appear(&mut self, name: &str) {
        let (name, reads) = (InstanceName::from(name), self.reads(name));
        let Some(instance) = self.state.topology.instances.get(&name) else { return };
        let incarnation = instance.incarnation;
        self.alive.insert(name.clone());
        self.unheard.remove(&name);
        let follows = Some(Upstream::default());
        let observed = InstanceReport {
            incarnation: Some(incarnation),
            ready: true,
            max_format: reads,
            follows,
            ..InstanceReport::default()
        };
        self.observed.insert(name, observed);
    }

    /// A diverged instance has discarded its data and rejoins without data.
    pub fn wipe(&mut self, name: &str) -> TestResult {
        let known = self.state.topology.instance(&name.into())?;
        let (old, dc) = (known.uuid.clone(), domains_of(known));
        let tier = known.tier.clone();
        let uuid = format!("{}{}", &old[..old.len() - 12], format_args!("{:012x}", known.raft_id + 0xa000));
        let instance = JoiningInstance { uuid, max_format: self.reads(name), ..joining_instance(name, &dc) };
        self.propose(Op::Join { instance, tier, replaces: Some(old) })?;
        let (term, rows) = self.master_of(&name.into());
        self.seen.insert(name.into(), term);
        self.positions.insert(name.into(), rows);
        self.appear(name);
        Ok(())
    }

    /// A master writes this many rows; those that follow it get all but a few of them.
    pub fn write(&mut self, name: &str, rows: u64) {
        let (name, topology) = (InstanceName::from(name), &self.state.topology);
        let Some(instance) = topology.instances.get(&name) else { return };
        let is_master = |r: &&catalog::Replicaset| r.master.as_ref() == Some(&name);
        let Some(replicaset) = topology.replicasets.get(&instance.replicaset).filter(is_master) else { return };
        if !self.alive.contains(&name) {
            return;
        }
        let written = self.positions.entry(name.clone()).or_default();
        *written += rows;
        let written = *written;
        for member in topology.members(&replicaset.name).filter(|member| self.alive.contains(&member.name)) {
            let follows = self.observed.get(&member.name).and_then(|o| o.follows.as_ref());
            if follows.is_some_and(|f| f.term == replicaset.master_term && f.peers.contains(&instance.address)) {
                let has = self.positions.entry(member.name.clone()).or_default();
                *has = (*has).max(written.saturating_sub(rows % 4));
            }
        }
    }

    /// Live diverged instances that do not vote, and so may discard their data.
    pub fn diverged_instances(&mut self) -> Vec<String> {
        self.refresh_reports();
        let topology = &self.state.topology;
        let is_diverged = |name: &&InstanceName| self.observed.get(*name).is_some_and(|o| o.diverged);
        let votes =
            |name: &InstanceName| topology.instances.get(name).is_some_and(|i| self.raft.voters.contains(&i.raft_id));
        let diverged = self.alive.iter().filter(is_diverged).filter(|name| !votes(name));
        diverged.map(ToString::to_string).collect()
    }

    /// The term of an instance's replicaset, and how many rows its master has.
    fn master_of(&self, name: &InstanceName) -> (u64, u64) {
        let topology = &self.state.topology;
        let replicaset = topology.instances.get(name).and_then(|i| topology.replicasets.get(&i.replicaset));
        let rows = replicaset.and_then(|r| self.positions.get(r.master.as_ref()?));
        (replicaset.map_or(0, |r| r.master_term), rows.copied().unwrap_or(0))
    }

    fn clock(&self, name: &InstanceName) -> Vclock {
        [(1, self.positions.get(name).copied().unwrap_or(0))].into_iter().collect()
    }

    /// Updates the report of every live instance.
    fn refresh_reports(&mut self) {
        let topology = &self.state.topology;
        for name in self.alive.iter().filter(|name| !self.muted.contains(*name)) {
            let Some(instance) = topology.instances.get(name) else { continue };
            let Some(replicaset) = topology.replicasets.get(&instance.replicaset) else { continue };
            let seen = self.seen.entry(name.clone()).or_default();
            if replicaset.master.as_ref() == Some(name) {
                *seen = replicaset.master_term;
            }
            let rows = self.positions.get(name).copied().unwrap_or(0);
            let is_diverged = replicaset.history.divergence(*seen, &[(1, rows)].into_iter().collect()).is_some();
            if let Some(observed) = self.observed.get_mut(name) {
                observed.assignment_version = topology.assignment_version(instance);
                observed.diverged = is_diverged;
                observed.memory_bytes = self.is_new.then(|| self.memory.get(name).unwrap_or(&1024) << 20);
                observed.disk_full = self.full.contains(name);
            }
        }
    }

    pub fn leads(&self, name: &str) -> bool {
        self.state.topology.instance_by_raft_id(self.raft.leader).is_some_and(|leader| leader.name.as_str() == name)
    }

    /// Elects another leader, which has no reports yet.
    pub fn elect_leader(&mut self, name: &str) -> TestResult {
        self.raft.leader = self.state.topology.instance(&name.into())?.raft_id;
        self.unheard.append(&mut self.observed);
        let nothing = |name: &InstanceName| (name.clone(), InstanceReport::default());
        self.observed = self.unheard.keys().map(nothing).collect();
        Ok(())
    }

    /// Delivers an instance's first report to the leader.
    pub fn deliver_first_report(&mut self, name: &str) {
        if let Some((name, observed)) = self.unheard.remove_entry(&InstanceName::from(name)) {
            self.observed.insert(name, observed);
        }
    }

    pub fn kill(&mut self, name: &str) {
        self.alive.remove(&InstanceName::from(name));
    }

    pub fn restart(&mut self, name: &str) -> TestResult {
        let known = self.state.topology.instance(&name.into())?;
        let dc = domains_of(known);
        let tier = known.tier.to_string();
        self.join(name, &dc, &tier).map(|_| ())
    }

    pub fn pass(&mut self, ms: u64) {
        self.pending_ms += ms;
        self.state.placement.moves.keys().for_each(|id| *self.moves_ms.entry(*id).or_default() += ms);
        for (name, observed) in &mut self.observed {
            observed.silent_ms = if self.alive.contains(name) { 0 } else { observed.silent_ms + ms };
            observed.absent_ms = observed.silent_ms;
        }
    }

    pub fn view(&mut self) -> View<'_> {
        self.refresh_reports();
        self.observe_masters();
        View {
            state: &self.state,
            raft: self.raft.clone(),
            instances: self.observed.clone(),
            pending_ms: self.state.schema.pending.iter().map(|pending| (pending.id, self.pending_ms)).collect(),
            moves_ms: self.moves_ms.clone(),
            busy: BTreeSet::new(),
            survey: Arc::clone(&self.survey),
            topology_stable_ms: self.state.topology.tiers.keys().map(|tier| (tier.clone(), u64::MAX)).collect(),
        }
    }

    /// Makes the masters report the sizes of their buckets, which are steady.
    pub fn take_survey(&mut self) {
        let size_report = |entry: &catalog::placement::TierMap| {
            let grid = CellGrid::new(entry.map.buckets());
            let reading = |cell| {
                let (memory, load) = self.rows.get(&grid.buckets_of(cell).first).copied().unwrap_or_default();
                (cell, StorageSize { memory, disk: 0 }, Some(load))
            };
            (
                entry.map.ranges()[0].replicaset.clone(),
                SizeReport { readings: (0..grid.cell_count()).map(reading).collect(), ..SizeReport::default() },
            )
        };
        let answers: Vec<_> = self.state.placement.maps.values().map(size_report).collect();
        Arc::make_mut(&mut self.survey).record(&self.state, SurveyReason::Periodic, answers);
        Arc::make_mut(&mut self.survey).record(&self.state, SurveyReason::Periodic, []);
    }

    /// Makes transferred instances discard their data as soon as nothing relies on them.
    fn follow_transfers(&mut self) -> TestResult {
        let is_free = |i: &&catalog::Instance| {
            i.transfer.is_some()
                && i.state == InstanceState::Offline
                && self.alive.contains(&i.name)
                && !self.raft.voters.contains(&i.raft_id)
        };
        let free: Vec<String> =
            self.state.topology.instances.values().filter(is_free).map(|i| i.name.to_string()).collect();
        free.iter().try_for_each(|name| self.wipe(name))
    }

    /// Makes masters report as caught up all live replicas that follow only them.
    fn observe_masters(&mut self) {
        for replicaset in self.state.topology.replicasets.values() {
            let members = || self.state.topology.members(&replicaset.name);
            let Some(master) = members().find(|member| replicaset.master.as_ref() == Some(&member.name)) else {
                continue;
            };
            let term = replicaset.master_term;
            let star = Some(Upstream { term, peers: BTreeSet::from([master.address.clone()]) });
            let connected = |name: &InstanceName| {
                let follows = self.observed.get(name).is_some_and(|o| o.follows == star);
                self.alive.contains(name) && (*name == master.name || follows)
            };
            // Members in sync are waited for in any case.
            let waits_for = |name: &InstanceName| !self.stuck.contains(name) || replicaset.in_sync.contains(name);
            let followers = members().filter(|member| connected(&member.name) && waits_for(&member.name));
            let in_step = CaughtUpReplicas { term, members: followers.map(|m| (m.name.clone(), m.version)).collect() };
            if connected(&master.name) && !self.muted.contains(&master.name) {
                let observed = self.observed.entry(master.name.clone()).or_default();
                observed.caught_up = Some(in_step);
                observed.stuck = replicaset.in_sync.intersection(&self.stuck).cloned().collect();
            }
        }
    }

    fn propose(&mut self, op: Op) -> TestResult {
        self.apply(&Entry::new(op)).map_err(|error| error.into())
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), String> {
        match self.state.apply(self.state.index + 1, entry) {
            Outcome::Applied { changes, .. } if changes.is_empty() => Err("nothing changed".into()),
            Outcome::Applied { .. } => Ok(()),
            Outcome::Conflict(error) => Err(format!("conflict: {error}")),
            Outcome::Refused(error) => Err(format!("refused: {error}")),
        }
    }

    /// Applies an operation that a user requested.
    pub fn request(&mut self, op: Op, out: &mut String) -> TestResult {
        self.pending_ms = 0;
        if let Err(error) = self.propose(op) {
            writeln!(out, "{error}")?;
        }
        Ok(())
    }

    pub fn execute(&mut self, action: Action, out: &mut String) -> TestResult {
        match action.step {
            // Every step must be one that the catalog accepts: the governor sees all that the catalog checks.
            Step::Propose(entry) => self.apply(&entry)?,
            Step::ChangeMembership { voters, learners } => {
                self.raft = RaftMembership { voters, learners, ..self.raft.clone() }
            }
            Step::TransferLeadership { to } => self.raft.leader = to,
            Step::ConfigureReplication { instance, term, peers, .. } => {
                let (_, rows) = self.master_of(&instance);
                self.seen.insert(instance.clone(), term);
                let behind = self.positions.entry(instance.clone()).or_default();
                *behind = (*behind).max(rows);
                self.report(&instance, |o| o.follows = Some(Upstream { term, peers }));
            }
            Step::Fence { term, instances, reach, .. } => {
                for instance in instances {
                    if let Some(reach) = &reach {
                        self.positions.insert(instance.clone(), reach.get(1));
                    }
                    let kept = MemberPosition::new(100, self.clock(&instance));
                    self.report(&instance, |o| o.fenced = Some(FenceReport { term, kept }));
                }
            }
            Step::ApplySchema { id, instances } => {
                for instance in instances {
                    if self.busy.contains(&instance) {
                        continue;
                    }
                    let error = self.refusals.get(&instance).cloned();
                    self.report(&instance, |o| _ = o.schema.insert(id, error));
                }
            }
        }
        if !self.moves_held {
            self.finish_moves(out)?;
        }
        // Instances that do not respond are found silent before the next plan.
        self.pass(600);
        Ok(())
    }

    /// Plans and executes steps until there is nothing to do.
    pub fn run_plans(&mut self, steps: Option<usize>, out: &mut String) -> Result<(), Box<dyn Error>> {
        for _ in 0..steps.unwrap_or(STEPS_MAX) {
            self.follow_transfers()?;
            let Some(action) = governor::plan(&self.view()) else { return Ok(()) };
            writeln!(out, "{}: {}", action.rule, action.step)?;
            self.execute(action, out)?;
        }
        if steps.is_none() {
            return Err(format!("no rest after {STEPS_MAX} steps:\n{out}").into());
        }
        Ok(())
    }

    fn report(&mut self, instance: &InstanceName, change: impl FnOnce(&mut InstanceReport)) {
        if let Some(observed) = self.observed.get_mut(instance).filter(|_| self.alive.contains(instance)) {
            change(observed);
        }
    }

    pub fn finish_moves(&mut self, out: &mut String) -> TestResult {
        let moves: Vec<_> = self.state.placement.moves.values().cloned().collect();
        for record in moves {
            let topology = &self.state.topology;
            if record.phase == MovePhase::Copying {
                let (Some(source), Some(destination)) = (topology.tenure(&record.from), topology.tenure(&record.to))
                else {
                    continue; // One side has no master just now.
                };
                self.propose(Op::MoveFinish { id: record.id, source, destination })?;
                self.moved_bytes += self
                    .rows
                    .range(record.buckets.first..=record.buckets.last)
                    .map(|(_, (bytes, _))| bytes)
                    .sum::<u64>();
                writeln!(out, "  moved {} to {}, epoch {}", record.buckets, record.to, record.epoch)?;
            }
            self.propose(Op::MoveDone { id: record.id })?;
        }
        Ok(())
    }

    /// Runs until convergence, and prints the totals of the moves.
    pub fn rebalance(&mut self, out: &mut String) -> TestResult {
        let before = self.state.placement.clone();
        self.take_survey();
        self.run_plans(None, &mut String::new())?;
        let mut moved = BTreeMap::<_, (u32, u64)>::new();
        for (bucket, (bytes, _)) in &self.rows {
            if let Some(way) =
                before.owner(*bucket).zip(self.state.placement.owner(*bucket)).filter(|(from, to)| from != to)
            {
                let sums = moved.entry(way).or_default();
                *sums = (sums.0 + 1, sums.1 + bytes);
            }
        }
        for ((from, to), (buckets, bytes)) in moved {
            writeln!(out, "{from} gave {to} {} MiB in {buckets} buckets", bytes >> 20)?;
        }
        Ok(())
    }

    /// Prints the size of each replicaset, and the placement plan.
    pub fn status(&mut self, out: &mut String) -> TestResult {
        self.take_survey();
        let plan = PlacementPlan::of(&self.view());
        for (name, bytes) in &plan.bytes {
            let own = self.rows.iter().filter(|(bucket, _)| self.state.placement.owner(**bucket) == Some(name));
            let load = Some(own.map(|(_, (_, load))| load).sum::<u32>()).filter(|load| *load > 0);
            let members: Vec<_> = self.state.topology.members(name).map(|member| member.name.as_str()).collect();
            let load = load.map_or_else(String::new, |load| format!(", {load} requests a second"));
            writeln!(out, "{name} ({}): {} MiB{load}", members.join(" "), bytes >> 20)?;
        }
        plan.work.iter().try_for_each(|work| writeln!(out, "{}: {}", work.name, work.why))?;
        Ok(plan.reasons.iter().try_for_each(|reason| writeln!(out, "{reason}"))?)
    }

    pub fn show(&self, out: &mut String) -> TestResult {
        let topology = &self.state.topology;
        let voters = &self.raft.voters;
        if !self.state.format.is_first() {
            writeln!(out, "format {}", self.state.format)?;
        }
        for i in topology.instances.values() {
            let vote = if voters.contains(&i.raft_id) { "voter" } else { "learner" };
            let vote = if i.state == InstanceState::Expelled { "out" } else { vote };
            let leads = if i.raft_id == self.raft.leader { ", leader" } else { "" };
            writeln!(out, "{} {} {} {}, {vote}{leads}", i.name, i.state.name(), i.incarnation, i.replicaset)?;
        }
        for r in topology.replicasets.values() {
            let master = r.master.as_ref().map_or("none", InstanceName::as_str);
            let in_sync: Vec<&str> = r.in_sync.iter().map(InstanceName::as_str).collect();
            writeln!(
                out,
                "{} {:?}: master {master} in term {}, in sync {}",
                r.name,
                r.state,
                r.master_term,
                in_sync.join(" ")
            )?;
        }
        for (tier, entry) in &self.state.placement.maps {
            let ranges = entry.map.ranges().iter().map(|r| format!(" {} {} @{}", r.buckets, r.replicaset, r.epoch));
            writeln!(out, "{tier}:{}", ranges.collect::<Vec<_>>().join(","))?;
        }
        for table in self.state.schema.tables.values() {
            writeln!(out, "table {} {} {:?}", table.id, table.name, table.state)?;
        }
        Ok(())
    }
}

fn domains_of(instance: &catalog::Instance) -> String {
    instance.failure_domain.values().cloned().collect::<Vec<_>>().join("/")
}

/// `dc` may include a host: `a/h1`.
fn joining_instance(name: &str, dc: &str) -> JoiningInstance {
    // The UUID comes from the name, so a restart has the same one.
    let digits: String = name.bytes().map(|byte| format!("{byte:02x}")).collect();
    JoiningInstance {
        name: name.into(),
        uuid: format!("{digits:0>32}"),
        address: format!("{name}:3301"),
        failure_domain: ["dc", "host"]
            .into_iter()
            .zip(dc.split_terminator('/'))
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        lost_power: false,
        labels: Default::default(),
        predecessor: None,
        max_format: Format::FIRST,
    }
}

pub fn expel(name: &str) -> Op {
    Op::Expel { instance: name.into() }
}

pub fn hand_over(replicaset: &str, to: &str) -> Op {
    Op::HandOver { replicaset: replicaset.into(), to: to.into() }
}

pub fn weight(replicaset: &str, weight: u32) -> Op {
    Op::SetWeight { replicaset: replicaset.into(), weight }
}

pub fn setting(name: &str, value: i64) -> Op {
    Op::PutSetting { name: name.into(), value: Value::Integer(value) }
}

pub fn add_tier(name: &str, replication_factor: u32) -> Op {
    Op::AddTier { tier: TierSpec { name: name.into(), replication_factor, bucket_count: 100, can_vote: false } }
}

pub fn alter_tier(option: &str, value: &str) -> Op {
    let options = vec![(option.into(), value.parse().map_or_else(|_| Value::Text(value.into()), Value::Integer))];
    Op::ChangePlacement {
        change: model::PlacementChange::AlterTier { name: "default".into(), options },
        by: model::access::ADMIN,
    }
}

pub fn create_table(name: &str) -> Op {
    let id = Column::new("id", ColumnType::BigInt, false);
    let table = Table {
        id: 0,
        name: name.into(),
        version: 0,
        engine: Engine::Memtx,
        distribution: Distribution::Sharded { key: vec![0], tier: "default".into() },
        columns: vec![id],
        primary_key: vec![0],
        indexes: vec![],
        state: TableState::Preparing,
        checks: vec![],
        primary_key_name: None,
        rewrites: Default::default(),
        location: Default::default(),
        constraints: Default::default(),
        durability: Durability::Replicated,
        triggers: Vec::new(),
    };
    Op::SchemaPrepare { change: SchemaChange::CreateTable { table }, timeout_ms: 0, by: model::access::ADMIN }
}

pub fn drop_table(name: &str) -> Op {
    Op::SchemaPrepare {
        change: SchemaChange::DropTable { table: name.into(), cascade: false },
        timeout_ms: 0,
        by: model::access::ADMIN,
    }
}
