//! A simulated machine: a clock, a disk that survives crashes, and at most one running process.

use super::acks::Acks;
use super::journal::Journal;
use super::leader::LeaderState;
use super::message::CallId;
use super::moves::Moves;
use super::store::Store;
use catalog::{Instance, JoiningInstance, Replicaset, State};
use consensus::{Node as Raft, OutgoingMessage};
use governor::{FenceReport, InstanceReport, SchemaReport, Upstream};
use model::{Format, InstanceName, RaftId, TierName};
use replication::Vclock;
use std::collections::{BTreeMap, VecDeque};

/// A machine's clock, with its own offset and speed relative to simulated time.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    pub ahead_us: u64,
    /// The clock's rate, in microseconds per simulated second; 1,000,000 means no drift.
    pub rate_ppm: u64,
}

impl Clock {
    pub fn at(&self, now_us: u64) -> u64 {
        self.ahead_us + now_us * self.rate_ppm / 1_000_000
    }
}

/// The identity of the instance on this machine, kept in a file of its own, which is replaced as a whole.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Counts how often the instance discarded its data.
    pub generation: u64,
    /// The UUID of the data that it discarded, until it has joined again.
    pub replaces: Option<String>,
    pub raft_id: Option<RaftId>,
}

pub struct Node {
    pub number: u64,
    pub tier: TierName,
    pub failure_domain: BTreeMap<String, String>,
    pub identity: Identity,
    pub folder: super::identity::FolderState,
    pub disk: Journal<OnDurable>,
    pub run: ProcessState,
    /// The number of process starts. Events for an earlier process are ignored.
    pub starts: u64,
    /// The newest format that the build on this machine reads.
    pub reads: Format,
    /// The time until which the process is paused, as by SIGSTOP.
    pub frozen_until_us: u64,
    pub tick_us: u64,
    pub clock: Clock,
}

pub enum ProcessState {
    Down,
    /// The process has no data yet. It requests a replicaset assignment, then a copy of the master's rows.
    Joining(PendingJoin),
    Member(Box<Process>),
}

#[derive(Clone, Debug, Default)]
pub struct PendingJoin {
    pub call: CallId,
    pub since_us: u64,
    pub is_copying: bool,
}

/// The action that a process takes once one of its writes is durable.
#[derive(Clone, Debug)]
pub enum OnDurable {
    Raft(Box<PersistedReady>),
    /// A client's write, or rows that were pulled.
    Write(super::acks::PendingAck),
    Pulled,
    Written,
    Copied {
        to: u64,
        call: CallId,
        uuid: String,
    },
    Fenced {
        term: u64,
    },
    Followed {
        follows: Upstream,
    },
    TermRecorded {
        follows: Upstream,
        term: u64,
    },
    TookOver {
        term: u64,
    },
}

/// The remaining work of a `Ready`, to do once it is on disk.
#[derive(Clone, Debug)]
pub struct PersistedReady {
    pub number: u64,
    pub messages: Vec<OutgoingMessage>,
    pub is_snapshot_wanted: bool,
    pub leads: Option<u64>,
    pub reads: Vec<u64>,
    pub snapshot: Option<(u64, Vec<u8>)>,
    pub committed: Vec<consensus::CommittedEntry>,
}

/// The origin of a proposal, which receives its outcome.
#[derive(Clone, Debug)]
pub enum ProposalOrigin {
    Detached,
    Governor { key: String },
    Other { to: u64, call: CallId },
    JoiningInstance { to: u64, call: CallId, name: InstanceName },
    Announcement,
}

/// The state of a member that is being fenced for a change of master, and waits for the old master's last rows. A
/// member has at most one.
#[derive(Clone, Debug)]
pub struct PendingFence {
    pub term: u64,
    pub reach: Vclock,
    pub until_us: u64,
}

/// The in-memory state of an instance, which a crash loses.
pub struct Process {
    pub raft: Raft,
    pub raft_id: RaftId,
    pub uuid: String,
    pub name: InstanceName,
    /// The catalog state that the rest of the process sees, updated once Raft's changes are on disk.
    pub state: State,
    /// Inputs that are queued while the Raft node waits for the disk.
    pub inbox: VecDeque<super::raft::RaftInput>,
    pub is_writing: bool,
    pub commit_seen: u64,
    pub proposals: BTreeMap<u64, (u64, ProposalOrigin)>,
    pub store: Store,
    /// The incarnation that the cluster assigned to this process; 0 until then.
    pub incarnation: u64,
    /// Whether it joined and copied its rows in this incarnation.
    pub has_just_joined: bool,
    /// Whether the instance founded the cluster.
    pub is_founder: bool,
    /// The pending request that tells the cluster of this process's start: its time, its call id and, once applied, its
    /// log index.
    pub announced: Option<(u64, CallId, Option<u64>)>,
    pub is_writable: bool,
    pub lease_end_us: u64,
    pub follows: Upstream,
    pub fenced: Option<FenceReport>,
    pub schema: SchemaReport,
    pub is_diverged: bool,
    /// Whether a change of the master that it follows is under way.
    pub is_changing: bool,
    pub fencing: Option<PendingFence>,
    /// The pending request for rows: its call id and start time.
    pub pull: Option<(CallId, u64)>,
    /// The time of the master's last response.
    pub master_contact_us: Option<u64>,
    pub acks: Acks,
    pub moves: Moves,
    pub relocating: super::relocation::RelocationState,
    pub transactions: super::transactions::InstanceState,
    pub singleton: super::roles::SingletonState,
    /// The last report sent to each instance that acts as leader. `pending_reports` has their waiting requests, with
    /// arrival times.
    pub last_reports: BTreeMap<u64, InstanceReport>,
    pub pending_reports: BTreeMap<u64, (CallId, u64)>,
    /// Whether a report of this incarnation said that it is ready.
    pub was_ready: bool,
    /// Admitted instances that wait for a master to copy from.
    pub pending_joins: Vec<(u64, CallId, InstanceName, u64)>,
    pub leader_state: Option<LeaderState>,
}

impl Process {
    pub fn catalog_entry(&self) -> Option<&Instance> {
        self.state.topology.instances.get(&self.name)
    }

    pub fn replicaset(&self) -> Option<&Replicaset> {
        self.state.topology.replicasets.get(&self.catalog_entry()?.replicaset)
    }

    /// The term of this instance as the master, in this incarnation.
    pub fn master_term(&self) -> Option<u64> {
        let (record, replicaset) = (self.catalog_entry()?, self.replicaset()?);
        let is_master = replicaset.master.as_ref() == Some(&self.name);
        (is_master && self.incarnation > 0 && record.incarnation == self.incarnation).then_some(replicaset.master_term)
    }

    /// Extends the lease, at this time of the instance's own clock.
    pub fn extend_lease(&mut self, end_us: u64, clock_us: u64) {
        if clock_us >= self.lease_end_us {
            self.transactions.on_lease_expired();
        }
        self.lease_end_us = self.lease_end_us.max(end_us);
    }

    /// Whether the instance serves what its replicaset owns, at this time of its own clock.
    pub fn is_serving_master(&self, clock_us: u64) -> bool {
        clock_us < self.lease_end_us && self.is_writable && self.master_term().is_some()
    }
}

impl Node {
    pub fn uuid(&self) -> String {
        uuid(self.number, self.identity.generation)
    }

    pub fn process(&self) -> Option<&Process> {
        match &self.run {
            ProcessState::Member(process) => Some(process),
            ProcessState::Down | ProcessState::Joining(_) => None,
        }
    }

    pub fn process_mut(&mut self) -> Option<&mut Process> {
        match &mut self.run {
            ProcessState::Member(process) => Some(process),
            ProcessState::Down | ProcessState::Joining(_) => None,
        }
    }

    pub fn is_up(&self) -> bool {
        !matches!(self.run, ProcessState::Down)
    }

    /// Writes the initial data of a cluster's first instance.
    pub fn prepare_founding(&mut self) -> Result<(), String> {
        let (_, persist) = consensus::Log::bootstrap(1);
        self.identity.raft_id = Some(1);
        self.disk.image.store = Store::for_first_member(&self.uuid());
        self.disk.image.raft.write(&crate::disk::Transaction { persist, ..Default::default() })
    }

    /// Stops the process and empties the disk. `replaces` is the old UUID that the next process presents when it joins.
    pub fn discard_data(&mut self, replaces: Option<String>) {
        self.identity = Identity { generation: self.identity.generation + 1, replaces, raft_id: None };
        (self.disk, self.run) = (Journal::default(), ProcessState::Down);
    }

    /// Returns the description with which the instance joins.
    pub fn joining_instance(&self) -> JoiningInstance {
        JoiningInstance {
            name: name_of(self.number),
            uuid: self.uuid(),
            address: address_of(self.number),
            failure_domain: self.failure_domain.clone(),
            lost_power: false,
            labels: Default::default(),
            predecessor: None,
            max_format: self.reads,
        }
    }
}

pub fn uuid(number: u64, life: u64) -> String {
    format!("00000000-0000-0000-{life:04x}-{number:012x}")
}

pub fn name_of(number: u64) -> InstanceName {
    format!("i{number}").into()
}

pub fn address_of(number: u64) -> String {
    format!("i{number}:3301")
}

/// The machine of an instance or an address: the number in `i7` and `i7:3301`.
pub fn number_of(name: &str) -> u64 {
    let digits: String = name.chars().skip(1).take_while(char::is_ascii_digit).collect();
    digits.parse().unwrap_or(0)
}
