//! The handle through which fibers use the Raft node. Only the fiber of `driver` touches the node itself.
//!
//! Other fibers put peers' messages, proposals and reads into the inbox, wake the driver, and wait for an outcome.

mod driver;

use super::applied::{applied_index, publish_applied};
use crate::host::{Deadline, Event, WaitOutcome, clock, fiber};
use crate::node::raft::deferred::DeferredWrites;
use crate::node::raft::disk;
use crate::node::raft::leadership::Leadership;
use crate::node::raft::machine::StateMachine;
use crate::node::raft::proposals::{CommittedProposal, ResultSlot};
use crate::node::raft::transport::Transport;
use consensus::snapshot_rows::{IncomingSnapshot, RowChunk};
use consensus::{Node, Role, Status};
use driver::Driver;
use model::{Code, Error, InstanceName, RaftId, Result, TableId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// No election takes this long: a cluster without a leader for this time has lost its majority.
const ELECTION_S_MAX: f64 = 10.0;
/// The inbox length beyond which peers' messages are dropped; Raft resends them.
const INBOX_MAX: usize = 10_000;

/// A request from another fiber to the Raft fiber.
enum Input {
    Message(Vec<u8>),
    /// A message with a snapshot, and the rows that belong to it.
    Snapshot {
        message: Vec<u8>,
        index: u64,
        rows: Vec<RowChunk<'static>>,
    },
    Propose {
        entry: Vec<u8>,
        reply: Rc<ResultSlot<CommittedProposal>>,
    },
    Members {
        voters: Vec<RaftId>,
        learners: Vec<RaftId>,
        reply: Rc<ResultSlot<()>>,
    },
    Read {
        reply: Rc<ResultSlot<u64>>,
    },
    Unreachable(RaftId),
    SnapshotSent {
        to: RaftId,
        ok: bool,
    },
    TransferLeader(RaftId),
    LeaderGone(RaftId),
    Campaign,
    /// The encoded catalog as of an entry, ready to be written as a snapshot.
    Encoded {
        index: u64,
        bytes: Result<Vec<u8>>,
    },
    Recover {
        lost: BTreeSet<InstanceName>,
        term: u64,
        reply: Rc<ResultSlot<()>>,
    },
}

/// The numbers of Raft snapshots sent and installed since the process started.
#[derive(Clone, Copy, Debug, Default)]
pub struct SnapshotCounts {
    /// The number of snapshots that followers received completely.
    pub sent: u64,
    pub installed: u64,
}

/// The handle through which other fibers use the Raft node.
pub struct RaftRuntime {
    inbox: RefCell<VecDeque<Input>>,
    wakeup: Event,
    status: RefCell<Status>,
    /// Fires when the leader, the role, the members or the applied index change.
    pub changed: Event,
    /// The time since which no leader has been known.
    leaderless_s: Cell<Option<f64>>,
    leadership: Cell<Option<Leadership>>,
    /// The commit index. It is set before the messages that announce it are sent, and so before `status` has it.
    committed: Cell<u64>,
    /// How many fibers wait for the outcome of a proposal.
    proposing: Cell<usize>,
    /// Writes to global tables that wait until their tables are ready.
    deferred: DeferredWrites,
    snapshot_counts: Cell<SnapshotCounts>,
    arriving: RefCell<IncomingSnapshot>,
    /// The error for all requests while the node is stopped, permanently or until disk writes succeed again.
    stopped: RefCell<Option<Error>>,
    /// The time when the fiber last began a loop iteration.
    last_iteration_s: Cell<f64>,
}

impl RaftRuntime {
    /// Starts the fiber that drives the Raft node, and returns the handle to it.
    pub fn start(node: Node, machine: StateMachine, transport: Rc<dyn Transport>) -> Result<Rc<Self>> {
        publish_applied(machine.applied());
        let runtime = Rc::new(Self {
            inbox: RefCell::new(VecDeque::new()),
            wakeup: Event::new()?,
            status: RefCell::new(node.status()),
            changed: Event::new()?,
            leaderless_s: Cell::new(Some(clock::now_s())),
            leadership: Cell::new(Leadership::after(None, &node.status())),
            committed: Cell::new(node.commit_index()),
            proposing: Cell::default(),
            deferred: machine.deferred_writes(),
            snapshot_counts: Cell::default(),
            arriving: RefCell::default(),
            stopped: RefCell::new(None),
            last_iteration_s: Cell::new(clock::now_s()),
        });
        let driver = Driver::new(Rc::clone(&runtime), node, machine, transport);
        fiber::spawn("pico_raft", move || driver.run())?;
        Ok(runtime)
    }

    /// Returns the node's status after its last step.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    pub fn is_leader(&self) -> bool {
        self.status.borrow().role == Role::Leader
    }

    pub fn leadership(&self) -> Option<Leadership> {
        self.leadership.get()
    }

    pub fn leader(&self) -> Option<RaftId> {
        self.status.borrow().leader
    }

    /// Returns the time after which it is pointless to wait for a leader.
    pub fn leader_wait_deadline(&self) -> Deadline {
        let leaderless_s = self.leaderless_s.get().map_or(0.0, |since_s| clock::now_s() - since_s);
        Deadline::after(Duration::from_secs_f64((ELECTION_S_MAX - leaderless_s).max(0.0)))
    }

    /// The index of the last entry that is applied on this instance.
    pub fn applied(&self) -> u64 {
        applied_index()
    }

    /// The index of the last entry that this instance knows to be committed. A leader announces it before it has
    /// applied the entry, so a follower's catalog can be newer than its leader's.
    pub fn committed(&self) -> u64 {
        self.committed.get()
    }

    pub fn snapshot_counts(&self) -> SnapshotCounts {
        self.snapshot_counts.get()
    }

    /// Queues a message from a peer.
    pub fn step(&self, message: Vec<u8>) {
        if self.inbox.borrow().len() < INBOX_MAX && self.stopped.borrow().is_none() {
            self.push(Input::Message(message));
        }
    }

    /// Stores chunk `number` of the rows of a snapshot from `sender`.
    ///
    /// Errors: `NotReady` when an earlier chunk is missing.
    pub fn receive_snapshot_rows(
        &self,
        sender: RaftId,
        index: u64,
        number: usize,
        rows: RowChunk<'static>,
    ) -> Result<()> {
        self.arriving.borrow_mut().add_chunk((sender, index), number, rows, clock::now_s())
    }

    /// Queues the message of a snapshot whose rows arrived before it, in `portions` chunks.
    ///
    /// Errors: `NotReady` when some are missing.
    pub fn step_snapshot(&self, sender: RaftId, message: Vec<u8>, index: u64, portions: usize) -> Result<()> {
        let rows = self.arriving.borrow_mut().finish((sender, index), portions)?;
        self.check_running()?;
        self.push(Input::Snapshot { message, index, rows });
        Ok(())
    }

    /// Appends an entry to the log, if this node leads, and waits until it is applied here.
    ///
    /// Errors: `NoLeader` when it does not lead or lost the entry to another leader, and `Storage` when its disk writes
    /// fail; nothing has happened then. `LimitExceeded` for an entry that is too large for the log, and `Storage` for a
    /// large one while memory is short here. `Unknown` when the deadline passed first.
    pub fn propose(&self, entry: Vec<u8>, deadline: Deadline) -> Result<CommittedProposal> {
        self.check_running()?;
        disk::check_size(entry.len())?;
        super::admission::check_entry_fits(&entry)?;
        let reply = ResultSlot::new()?;
        self.proposing.set(self.proposing.get() + 1);
        self.push(Input::Propose { entry, reply: Rc::clone(&reply) });
        let outcome = self.outcome(&reply, deadline);
        self.proposing.set(self.proposing.get() - 1);
        self.changed.notify_all();
        outcome
    }

    /// Whether any fiber is waiting for the outcome of a local proposal.
    pub fn is_proposing(&self) -> bool {
        self.proposing.get() > 0
    }

    /// Changes voters and learners; returns once the change is in the log.
    pub fn change_members(&self, voters: Vec<RaftId>, learners: Vec<RaftId>, deadline: Deadline) -> Result<()> {
        self.check_running()?;
        let reply = ResultSlot::new()?;
        self.push(Input::Members { voters, learners, reply: Rc::clone(&reply) });
        self.outcome(&reply, deadline)
    }

    /// Waits until this instance has applied everything that was committed before the call.
    ///
    /// Errors: `NoLeader` when no majority responds in time; `Storage` when this instance's disk writes fail.
    pub fn catch_up(&self, deadline: Deadline) -> Result<()> {
        self.check_running()?;
        let reply = ResultSlot::new()?;
        self.push(Input::Read { reply: Rc::clone(&reply) });
        match reply.wait(deadline) {
            Some(result) => result.map(|_| ()),
            None => Err(self.no_leader()),
        }
    }

    /// Waits until the entry is applied here. Returns whether it was in time.
    pub fn wait_applied(&self, index: u64, deadline: Deadline) -> bool {
        while self.applied() < index {
            if self.changed.wait(deadline) != WaitOutcome::Woken {
                return self.applied() >= index;
            }
        }
        true
    }

    /// Waits until the global write at `index` is applied and its rows are written here. Returns false on timeout.
    pub fn wait_written(&self, index: u64, deadline: Deadline) -> bool {
        while self.applied() < index || self.deferred.has_entry(index) {
            if self.changed.wait(deadline) != WaitOutcome::Woken {
                return self.applied() >= index && !self.deferred.has_entry(index);
            }
        }
        true
    }

    /// Retries the deferred writes, because spaces have changed.
    pub fn retry_deferred_writes(&self) {
        if !self.deferred.is_empty() {
            self.wakeup.notify_all();
        }
    }

    pub fn report_unreachable(&self, raft_id: RaftId) {
        self.push(Input::Unreachable(raft_id));
    }

    pub fn snapshot_sent(&self, to: RaftId, ok: bool) {
        let SnapshotCounts { sent, installed } = self.snapshot_counts.get();
        self.snapshot_counts.set(SnapshotCounts { sent: sent + u64::from(ok), installed });
        self.push(Input::SnapshotSent { to, ok });
    }

    pub fn transfer_leader(&self, to: RaftId) {
        self.push(Input::TransferLeader(to));
    }

    /// Reports that the leader's process has exited.
    pub fn on_leader_exit(&self, raft_id: RaftId) {
        self.push(Input::LeaderGone(raft_id));
    }

    /// Starts an election without waiting for the election timeout.
    pub fn campaign(&self) {
        self.push(Input::Campaign);
    }

    /// Starts a new log without the lost instances, in a term that no other instance has seen. The node stops
    /// afterwards, and the process must restart.
    ///
    /// Errors: the catalog's rejections and disk errors; nothing has changed then.
    pub fn recover(&self, lost: BTreeSet<InstanceName>, term: u64, deadline: Deadline) -> Result<()> {
        self.check_running()?;
        let reply = ResultSlot::new()?;
        self.push(Input::Recover { lost, term, reply: Rc::clone(&reply) });
        self.outcome(&reply, deadline)
    }

    fn push(&self, input: Input) {
        self.inbox.borrow_mut().push_back(input);
        self.wakeup.notify_all();
    }

    /// Checks that the local Raft node is running.
    ///
    /// Errors: the reason why the node is stopped.
    pub fn check_running(&self) -> Result<()> {
        self.stopped.borrow().as_ref().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Seconds since the fiber last began a loop iteration, which it normally does on every tick.
    pub fn stalled_for_s(&self) -> f64 {
        clock::now_s() - self.last_iteration_s.get()
    }

    /// Whether committed rows of a global table wait to be written here.
    pub fn has_deferred_writes(&self, table: TableId) -> bool {
        self.deferred.has(table)
    }

    /// Returns the table whose deferred writes have waited longest, and for how many seconds.
    pub fn oldest_deferred_write(&self) -> Option<(TableId, f64)> {
        self.deferred.oldest()
    }

    fn outcome<T>(&self, reply: &ResultSlot<T>, deadline: Deadline) -> Result<T> {
        reply.wait(deadline).unwrap_or_else(|| {
            Err(Error::new(
                Code::Unknown,
                "it is not known whether the change was made: no majority confirmed it in time",
            )
            .with_hint("check the state of the cluster before trying again"))
        })
    }

    fn no_leader(&self) -> Error {
        Error::new(Code::NoLeader, "the cluster has no Raft leader that a majority follows")
            .with_hint("check that most voters run and reach one another: picodata.status()")
    }
}
