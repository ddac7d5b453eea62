//! Process startup. An instance without data asks for a replicaset, copies the master's rows, and then runs as a
//! member.

use super::message::{CallId, JoinAssignment, Message};
use super::node::{PendingJoin, Process, ProcessState, ProposalOrigin};
use super::raft::RaftInput;
use super::store::Store;
use super::world::World;
use crate::invariants::CheckResult;
use crate::scenario::Defect;
use catalog::{Entry, InstanceState, Op, State};
use consensus::{Config, Log, Node as Raft};
use governor::Upstream;
use model::{Format, InstanceName};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A joining instance that gets no response for this long asks another instance.
const JOIN_US: u64 = 3_000_000;
/// An instance that cannot announce itself to the cluster in this time exits and is restarted.
const ANNOUNCE_US: u64 = 10_000_000;

impl World {
    /// Starts a process from the contents of its disk.
    pub fn start(&mut self, number: u64) -> CheckResult {
        let (seed, now_us) = (self.rng.next_u64(), self.now_us);
        let Some(node) = self.nodes.get_mut(&number).filter(|node| !node.is_up()) else { return Ok(()) };
        node.starts += 1;
        // Each machine is upgraded to the newest build at one of its first four starts, depending on the seed.
        if self.options.are_upgraded && node.starts > (self.options.seed + 5 * number) % 4 {
            node.reads = Format::NEWEST;
        }
        node.frozen_until_us = 0;
        self.invariants.accuracy.record_outage(number, now_us);
        let is_member = node.identity.raft_id.is_some() && node.disk.image.store.number > 0;
        match is_member {
            true => self.start_member(number, seed)?,
            false => node.run = ProcessState::Joining(PendingJoin::default()),
        }
        let start = self.nodes.get(&number).map_or(0, |node| node.starts);
        self.begin_ticking(number, start, now_us);
        Ok(())
    }

    fn start_member(&mut self, number: u64, seed: u64) -> CheckResult {
        let terms = self.scenario.clone();
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        let Some(raft_id) = node.identity.raft_id else { return Ok(()) };
        let image = &node.disk.image;
        let log = Log::restore(image.raft.rows.values().cloned(), image.raft.state.clone())
            .map_err(super::world::error_text)?;
        let (commit_seen, state) = (log.applied(), image.raft.machine.state().clone());
        let config = Config { snapshot_ticks: 40, ..Config::new(raft_id, seed) };
        let config = Config { message_bytes_max: terms.message_bytes_max, ..config };
        let raft = Raft::new(config, log).map_err(super::world::error_text)?;
        let store = image.store.clone();
        let mut process = Process {
            raft,
            raft_id,
            uuid: node.uuid(),
            name: super::node::name_of(number),
            inbox: VecDeque::new(),
            is_writing: false,
            commit_seen,
            proposals: BTreeMap::new(),
            incarnation: 0,
            has_just_joined: false,
            is_founder: number == 1
                && (node.identity.generation == 0 || node.is_in_second_cluster())
                && state.cluster.is_none(),
            announced: None,
            is_writable: false,
            lease_end_us: 0,
            follows: Upstream::default(),
            fenced: None,
            schema: Default::default(),
            is_diverged: false,
            is_changing: false,
            fencing: None,
            pull: None,
            master_contact_us: None,
            acks: super::acks::Acks { durable: store.own_row_count(), ..Default::default() },
            moves: super::moves::Moves::default(),
            relocating: Default::default(),
            transactions: Default::default(),
            singleton: Default::default(),
            last_reports: BTreeMap::new(),
            was_ready: false,
            pending_reports: BTreeMap::new(),
            pending_joins: Vec::new(),
            leader_state: None,
            state,
            store,
        };
        process.acks.on_change(&process.name, process.store.number, &process.state, self.now_us);
        let (applied, digest) =
            (process.raft.applied(), super::raft::digest_after_entry(&process.state, self.options)?);
        node.run = ProcessState::Member(Box::new(process));
        self.on_entries_applied(number, applied);
        self.trace.log(self.now_us, || format!("i{number} starts at {applied} with Raft id {raft_id}"));
        if self.is_in_second_cluster(number) {
            return Ok(());
        }
        self.invariants.durability.check_restart(raft_id, applied)?;
        self.invariants.agreement.check_initial_state(raft_id, applied, digest)
    }

    /// Sends or repeats the join request of a process without data.
    pub fn ask_to_join(&mut self, number: u64) {
        let now_us = self.now_us;
        let others: Vec<u64> =
            self.nodes.values().filter(|node| node.member().is_some()).map(|node| node.number).collect();
        let Some(member) = self.rng.pick(&others).copied() else { return };
        let succeeds = self.instance_replaced_by(number);
        let Some(node) = self.nodes.get_mut(&number) else { return };
        let (instance, replaces) = (
            catalog::JoiningInstance { predecessor: succeeds, ..node.joining_instance() },
            node.identity.replaces.clone(),
        );
        let ProcessState::Joining(joining) = &mut node.run else { return };
        if joining.call > 0 && now_us < joining.since_us + if self.is_forming { JOIN_US / 10 } else { JOIN_US } {
            return;
        }
        // An instance may have been refused for its old build, so upgrade it before the retry.
        if self.options.are_upgraded && joining.call > 0 {
            node.reads = Format::NEWEST;
        }
        self.calls += 1;
        let call = self.calls;
        *joining = PendingJoin { call, since_us: now_us, is_copying: false };
        let op = Op::Join { instance, tier: node.tier.clone(), replaces };
        let Ok(entry) = Entry::new(op).to_bytes() else { return };
        self.send(number, member, Message::Join { call, from: number, entry });
    }

    /// Handles a join request: proposes it on the leader, or forwards it there.
    pub fn join(&mut self, number: u64, call: CallId, from: u64, entry: Vec<u8>) -> CheckResult {
        let Some(process) = self.process(number) else { return Ok(()) };
        match process.raft.leader() {
            Some(leader) if leader == process.raft_id => {
                let origin = ProposalOrigin::JoiningInstance { to: from, call, name: super::node::name_of(from) };
                self.push_input(number, RaftInput::Propose { entry, origin })
            }
            Some(leader) => {
                let known = process.state.topology.instance_by_raft_id(leader);
                let Some(leader) = known.map(|leader| super::node::number_of(leader.name.as_str())) else {
                    return Ok(());
                };
                self.send(number, leader, Message::Join { call, from, entry });
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Responds to joining instances whose replicaset now has a master, or that are its first member.
    pub fn assign_joining_instances(&mut self, number: u64) {
        let Some(process) = self.process(number) else { return };
        let mut messages = Vec::new();
        let state = process.state.clone();
        process.pending_joins.retain(|(to, call, name, index)| {
            let Some(place) = assignment_of(&state, name, *index) else { return true };
            messages.push((*to, Message::Assigned { call: *call, place }));
            false
        });
        for (to, message) in messages {
            self.send(number, to, message);
        }
    }

    /// Handles a joining instance's replicaset assignment.
    pub fn on_assigned(&mut self, number: u64, call: CallId, place: JoinAssignment) -> CheckResult {
        let next = self.calls + 1;
        let now_us = self.now_us;
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        let uuid = node.uuid();
        let ProcessState::Joining(joining) = &mut node.run else { return Ok(()) };
        if joining.call != call || joining.is_copying {
            return Ok(());
        }
        let (donor, index) = (place.donor, place.index);
        node.identity.raft_id = Some(place.raft_id);
        *joining = PendingJoin { call: next, since_us: now_us, is_copying: true };
        self.calls = next;
        self.joined_in.insert(number, place.term);
        match donor {
            Some(donor) => self.send(number, donor, Message::Copy { call: next, uuid, index }),
            None => return self.become_member(number, Store::for_first_member(&uuid), Upstream::default()),
        }
        Ok(())
    }

    /// Handles the arrival of the master's copy at a joining instance.
    pub fn on_copy_received(&mut self, number: u64, from: u64, call: CallId, store: Store) -> CheckResult {
        let Some(node) = self.nodes.get(&number) else { return Ok(()) };
        if !matches!(&node.run, ProcessState::Joining(joining) if joining.is_copying && joining.call == call) {
            return Ok(());
        }
        let term = self.joined_in.get(&number).copied().unwrap_or(0);
        let follows = Upstream { term, peers: BTreeSet::from([super::node::address_of(from)]) };
        self.become_member(number, Store { last_term: term, ..store }, follows)
    }

    fn become_member(&mut self, number: u64, store: Store, follows: Upstream) -> CheckResult {
        let seed = self.rng.next_u64();
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        node.identity.replaces = None;
        node.disk.image.store = store;
        self.start_member(number, seed)?;
        if let Some(process) = self.process(number) {
            process.follows = follows;
            process.has_just_joined = true;
        }
        self.request_rows_from_master(number);
        Ok(())
    }

    /// Announces this process to the cluster, with a new incarnation if the instance has run before.
    pub fn announce(&mut self, number: u64) -> CheckResult {
        let (now_us, next) = (self.now_us, self.calls + 1);
        let forgets = self.options.defect == Some(Defect::ForgetsEarlierIncarnations);
        let adopts = self.options.defect != Some(Defect::KeepsIncarnation);
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        let (instance, tier) = (node.joining_instance(), node.tier.clone());
        let Some(process) = node.process_mut() else { return Ok(()) };
        if process.is_founder && process.state.cluster.is_none() {
            return self.propose_bootstrap(number, instance);
        }
        let Some(record) = process.catalog_entry().filter(|record| record.uuid == process.uuid) else { return Ok(()) };
        // After a restart the local catalog may be stale, and still list the instance as joining.
        let is_joining = (process.has_just_joined || forgets) && record.state == InstanceState::Joining;
        let (is_first, incarnation) = (is_joining || process.is_founder, record.incarnation);
        if process.incarnation > 0 {
            // A delayed request from an earlier attempt may have incremented the incarnation again.
            if adopts && process.incarnation != incarnation {
                process.incarnation = incarnation;
                return self.on_catalog_change(number);
            }
            return Ok(());
        }
        match process.announced {
            None if is_first => {
                process.incarnation = incarnation;
                self.on_catalog_change(number)
            }
            None => {
                let op = Op::Join { instance, tier, replaces: None };
                let entry = Entry::new(op).to_bytes().map_err(super::world::error_text)?;
                let leader = process.raft.leader();
                let is_me = leader == Some(process.raft_id);
                let known = leader.and_then(|leader| process.state.topology.instance_by_raft_id(leader));
                let Some(leader) = known.map(|leader| super::node::number_of(leader.name.as_str())) else {
                    return Ok(());
                };
                process.announced = Some((now_us, next, None));
                self.calls = next;
                match is_me {
                    true => self.push_input(number, RaftInput::Propose { entry, origin: ProposalOrigin::Announcement }),
                    false => {
                        self.send(number, leader, Message::Propose { call: next, entry });
                        Ok(())
                    }
                }
            }
            Some((_, _, Some(index))) if process.raft.applied() >= index => {
                process.incarnation = incarnation;
                self.on_catalog_change(number)
            }
            Some((at_us, _, _)) if now_us > at_us + ANNOUNCE_US => self.crash(number),
            Some(_) => Ok(()),
        }
    }

    /// Proposes the bootstrap entry, after campaigning if there is no leader.
    fn propose_bootstrap(&mut self, number: u64, instance: catalog::JoiningInstance) -> CheckResult {
        let (tier, settings) = (self.scenario.tier.clone(), self.scenario.settings.clone());
        let Some(process) = self.process(number).filter(|process| process.proposals.is_empty()) else { return Ok(()) };
        if process.raft.leader().is_none() {
            return self.push_input(number, RaftInput::Campaign);
        }
        let id = self.nodes.get(&number).map(super::node::Node::cluster_id).unwrap_or_default();
        let op =
            Op::Bootstrap { cluster: "simulated".into(), format: model::Format::FIRST, id, instance, tier, settings };
        let entry = Entry::new(op).to_bytes().map_err(super::world::error_text)?;
        self.push_input(number, RaftInput::Propose { entry, origin: ProposalOrigin::Detached })
    }
}

/// Returns the assignment for a joining instance; None while its replicaset has no master to copy from.
fn assignment_of(state: &State, name: &InstanceName, index: u64) -> Option<JoinAssignment> {
    let place = state.topology.join_target(name)?;
    let donor = place.donor.map(|donor| super::node::number_of(donor.name.as_str()));
    Some(JoinAssignment { raft_id: place.instance.raft_id, donor, term: place.replicaset.master_term, index })
}
