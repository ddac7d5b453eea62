//! A simulated instance: a disk that survives crashes, and at most one running process.

use crate::disk::{Disk, DiskImage};
use crate::machine::StateMachine;
use crate::scenario::Scenario;
use consensus::{Config, Log, Node, OutgoingMessage};
use model::RaftId;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug)]
pub struct Instance<M> {
    pub raft_id: RaftId,
    pub disk: Disk<M>,
    pub process: Option<Process<M>>,
    /// The number of process starts. Events for an earlier process are ignored.
    pub starts: u64,
    /// The time until which the process is paused, as by SIGSTOP.
    pub frozen_until_us: u64,
    /// The length of a Raft tick, which differs between instances.
    pub tick_us: u64,
}

/// The in-memory state of an instance, which a crash loses.
pub struct Process<M> {
    pub node: Node,
    pub machine: M,
    /// The number of commands that the state machine has applied.
    pub version: u64,
    /// The highest commit index reported to the invariants.
    pub commit_seen: u64,
    /// Writes proposed here, by index.
    pub writes: BTreeMap<u64, PendingWrite>,
    /// Pending reads: context -> the length of the history when the read began.
    pub reads: BTreeMap<u64, u64>,
    /// The remaining work of each unsynced disk write, oldest first.
    pub syncing: VecDeque<PendingSync>,
}

#[derive(Clone, Copy, Debug)]
pub struct PendingWrite {
    pub id: u64,
    pub term: u64,
    pub floor: u64,
}

#[derive(Debug)]
pub struct PendingSync {
    pub number: u64,
    pub messages: Vec<OutgoingMessage>,
    pub is_snapshot_wanted: bool,
    /// The term in which the node became the leader, if it did.
    pub leads: Option<u64>,
}

impl<M: StateMachine> Instance<M> {
    pub fn new(raft_id: RaftId, tick_us: u64) -> Self {
        Self { raft_id, disk: Disk::default(), process: None, starts: 0, frozen_until_us: 0, tick_us }
    }

    /// Starts a process from the contents of the disk.
    pub fn start(&mut self, scenario: &Scenario, seed: u64) -> Result<(), String> {
        let image: &DiskImage<M> = &self.disk.image;
        let log = Log::restore(image.rows.values().cloned(), image.state.clone()).map_err(|error| error.to_string())?;
        let config = Config {
            snapshot_ticks: 40,
            message_bytes_max: scenario.message_bytes_max,
            committed_bytes_max: scenario.committed_bytes_max,
            inflight_messages_max: scenario.inflight_messages_max,
            ..Config::new(self.raft_id, seed)
        };
        let commit_seen = log.applied();
        self.process = Some(Process {
            node: Node::new(config, log).map_err(|error| error.to_string())?,
            machine: image.machine.clone(),
            version: image.version,
            commit_seen,
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            syncing: VecDeque::new(),
        });
        self.starts += 1;
        self.frozen_until_us = 0;
        Ok(())
    }
}

impl<M> std::fmt::Debug for Process<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Process").field("status", &self.node.status()).finish_non_exhaustive()
    }
}
