//! The fiber that drives the Raft node.
//!
//! It steps the node with the inputs of the inbox, persists each `Ready` and applies committed entries in one box
//! transaction, sends messages before or after that as the node requires, and wakes the fibers that wait for an outcome.
//!
//! While disk writes fail, the node is stalled: its peers see it as silent and elect another leader, and local requests
//! are refused. It resumes with the first successful write.

use super::{Input, RaftRuntime, SnapshotCounts};
use crate::bridge;
use crate::host::{Deadline, clock, failpoint, fiber};
use crate::local::{format, headroom, memory, restart};
use crate::node;
use crate::node::raft::applied::publish_applied;
use crate::node::raft::compaction::{Compaction, CompactionStep};
use crate::node::raft::leader_watch::describe_leader;
use crate::node::raft::leadership::Leadership;
use crate::node::raft::machine::{AppliedEntry, StateMachine};
use crate::node::raft::proposals::{Proposals, ResultSlot};
use crate::node::raft::snapshot::{SnapshotContents, SnapshotRows};
use crate::node::raft::transport::Transport;
use boot::Address;
use catalog::{Instance, InstanceState};
use consensus::snapshot_rows::RowChunk;
use consensus::{FollowerState, LogPosition, Node, OutgoingMessage, Ready, Role, Status};
use model::{Code, Error, Format, InstanceName, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The length of a tick: with `consensus::Config::new`, elections start after 0.5 to 1 s of silence.
const TICK_S: f64 = 0.05;
/// The most missed ticks that are replayed after the whole process has paused.
const TICKS_LATE_MAX: u32 = 2;
/// The log is compacted when it holds this many bytes or entries beyond the snapshot.
const LOG_BYTES_MAX: u64 = 16 << 20;
const LOG_ENTRIES_MAX: u64 = 10_000;
/// How many entries are deleted in one transaction.
const DELETE_BATCH_ENTRIES: u64 = 500;
/// The pause after a compaction that failed on a disk write.
const COMPACT_AGAIN_S: f64 = 1.0;
/// The first format in which a catalog snapshot may be written next to the current one.
const TWO_SLOT_FORMAT: Format = Format(2);
/// Multiplies the Raft log's compaction threshold while a snapshot is being sent.
const SENDING_LOG_FACTOR: u64 = 8;
/// The first and the longest pause before a failed write is retried. There is no notification of free disk space.
const STALL_FIRST_S: f64 = 0.05;
const STALL_MAX_S: f64 = 1.0;

/// The state of the fiber that drives the Raft node.
pub(super) struct Driver {
    runtime: Rc<RaftRuntime>,
    node: Node,
    machine: StateMachine,
    transport: Rc<dyn Transport>,
    proposals: Proposals,
    reads: BTreeMap<u64, Rc<ResultSlot<u64>>>,
    next_read: u64,
    /// The log index of the catalog snapshot on disk.
    snapshot_index: u64,
    /// Whether a worker thread is encoding the next snapshot.
    is_encoding: bool,
    compaction: Option<Compaction>,
    /// The earliest time of the next compaction.
    compacts_at_s: f64,
    /// Whether a follower is waiting for a snapshot.
    is_snapshot_due: bool,
    /// The global table rows of the snapshot that the Raft node holds for lagging followers.
    offered: Option<Rc<SnapshotRows>>,
    /// The rows of the snapshots that were passed to the node in this turn, by log index.
    arrived: BTreeMap<u64, Vec<RowChunk<'static>>>,
}

impl Driver {
    pub(super) fn new(
        runtime: Rc<RaftRuntime>,
        node: Node,
        machine: StateMachine,
        transport: Rc<dyn Transport>,
    ) -> Self {
        Self {
            runtime,
            node,
            machine,
            transport,
            proposals: Proposals::default(),
            reads: BTreeMap::new(),
            next_read: 0,
            snapshot_index: 0,
            is_encoding: false,
            compaction: None,
            compacts_at_s: 0.0,
            is_snapshot_due: false,
            offered: None,
            arrived: BTreeMap::new(),
        }
    }

    pub(super) fn run(mut self) {
        self.snapshot_index = self.machine.snapshot_index();
        let result = self.drive();
        let error = match result {
            Ok(()) => Error::new(Code::NotReady, "the instance is stopping"),
            Err(error) => {
                log::error!("raft stopped: {error}");
                error
            }
        };
        self.refuse(&error);
    }

    /// Marks the node as stopped and leaderless, and fails all waiting and future requests with `error`.
    fn refuse(&mut self, error: &Error) {
        *self.runtime.stopped.borrow_mut() = Some(error.clone());
        self.proposals.fail_all(error);
        for (_, slot) in std::mem::take(&mut self.reads) {
            slot.set(Err(error.clone()));
        }
        let inputs = std::mem::take(&mut *self.runtime.inbox.borrow_mut());
        let kept = inputs.into_iter().filter_map(|input| match input {
            Input::Message(_) | Input::Snapshot { .. } => None,
            Input::Propose { reply, .. } => {
                reply.set(Err(error.clone()));
                None
            }
            Input::Members { reply, .. } => {
                reply.set(Err(error.clone()));
                None
            }
            Input::Read { reply } => {
                reply.set(Err(error.clone()));
                None
            }
            Input::Recover { reply, .. } => {
                reply.set(Err(error.clone()));
                None
            }
            other => Some(other),
        });
        self.runtime.inbox.borrow_mut().extend(kept);
        self.publish_status(Status { leader: None, role: Role::Follower, ..self.node.status() });
    }

    fn drive(&mut self) -> Result<()> {
        let mut next_tick_s = clock::now_s() + TICK_S;
        loop {
            self.runtime.last_iteration_s.set(clock::now_s());
            let is_idle = self.runtime.inbox.borrow().is_empty() && !self.node.has_ready();
            if is_idle && self.compaction.is_none() {
                let left_ms = ((next_tick_s - clock::now_s()) * 1e3).max(1.0);
                self.runtime.wakeup.wait(Deadline::after_ms(left_ms as u64));
            }
            if fiber::is_cancelled() {
                return Ok(());
            }
            let late_ticks = ((clock::now_s() - next_tick_s) / TICK_S).floor() + 1.0;
            if late_ticks >= 1.0 {
                for _ in 0..(late_ticks as u32).min(TICKS_LATE_MAX) {
                    self.node.tick()?;
                }
                next_tick_s += late_ticks * TICK_S;
                self.forget_reads();
                self.runtime.arriving.borrow_mut().drop_if_stalled(clock::now_s());
            }
            let inputs = std::mem::take(&mut *self.runtime.inbox.borrow_mut());
            for input in inputs {
                self.take(input)?;
            }
            while self.node.has_ready() {
                let ready = self.node.ready()?;
                self.handle(ready)?;
            }
            self.arrived.clear();
            self.apply_deferred()?;
            self.provide_snapshot()?;
            if !self.node.has_outgoing_snapshot() {
                self.offered = None;
            }
            self.publish();
            self.compact()?;
        }
    }

    fn take(&mut self, input: Input) -> Result<()> {
        match input {
            Input::Message(message) => self.step(&message)?,
            Input::Snapshot { message, index, rows } => {
                self.arrived.insert(index, rows);
                self.step(&message)?;
            }
            Input::Propose { entry, reply } => match self.node.propose(entry, Vec::new()) {
                Ok(position) => {
                    failpoint::trigger("raft.proposed");
                    self.proposals.add(position, reply);
                }
                Err(error) => reply.set(Err(error)),
            },
            Input::Members { voters, learners, reply } => {
                reply.set(self.node.propose_members(&voters, &learners, Vec::new()).map(|_| ()));
            }
            Input::Read { reply } => {
                self.next_read += 1;
                match self.node.read_index(self.next_read) {
                    Ok(()) => {
                        self.reads.insert(self.next_read, reply);
                    }
                    Err(error) => reply.set(Err(error)),
                }
            }
            Input::Unreachable(raft_id) => self.node.report_unreachable(raft_id)?,
            Input::SnapshotSent { to, ok: true } => self.node.snapshot_finished(to)?,
            Input::SnapshotSent { to, ok: false } => self.node.snapshot_failed(to)?,
            Input::TransferLeader(to) => {
                if let Err(error) = self.node.transfer_leader(to) {
                    log::warn!("raft: cannot transfer leadership: {error}");
                }
            }
            Input::LeaderGone(raft_id) => {
                log::info!("raft: the leader {raft_id} has exited");
                self.node.on_leader_exit(raft_id)?;
            }
            Input::Encoded { index, bytes } => {
                self.is_encoding = false;
                // A snapshot from another instance may have been installed meanwhile.
                if index > self.snapshot_index {
                    match bytes.and_then(|bytes| Compaction::new(index, bytes)) {
                        Ok(compaction) => self.compaction = Some(compaction),
                        Err(error) => log::warn!("raft: the log is not compacted: {error}"),
                    }
                }
            }
            Input::Recover { lost, term, reply } => {
                let result = self.recover(lost, term);
                let is_done = result.is_ok();
                reply.set(result);
                if is_done {
                    return Err(Error::new(
                        Code::NotReady,
                        "the instance is restarting as the only voter of the recovered cluster",
                    ));
                }
            }
            Input::Campaign => {
                if let Err(error) = self.node.campaign() {
                    log::info!("raft: cannot start an election: {error}");
                }
            }
        }
        Ok(())
    }

    fn step(&mut self, message: &[u8]) -> Result<()> {
        match self.node.step(message) {
            Err(error) if error.code == Code::Internal => return Err(error),
            Err(error) => {
                log::warn!("raft: a message was refused: {error}");
                if error.code == Code::Corrupted {
                    rejoin_without_log();
                }
            }
            Ok(()) => {}
        }
        Ok(())
    }

    /// Drops the reads whose callers have timed out; they would otherwise be sent to the leader forever.
    fn forget_reads(&mut self) {
        let node = &mut self.node;
        self.reads.retain(|read, reply| {
            let is_awaited = Rc::strong_count(reply) > 1;
            if !is_awaited {
                node.forget_read(*read);
            }
            is_awaited
        });
    }

    /// Treats the whole log as committed, and starts a new log after it.
    fn recover(&mut self, lost: BTreeSet<InstanceName>, term: u64) -> Result<()> {
        let status = self.node.status();
        let rest = self.node.unapplied_entries();
        let position = LogPosition { index: status.last_index + 1, term: term.max(status.term + 1) };
        self.machine.recover(&rest, position, lost, status.raft_id)
    }

    /// Processes a `Ready`, in the order that Raft requires.
    fn handle(&mut self, mut ready: Ready) -> Result<()> {
        self.runtime.committed.set(self.node.commit_index());
        self.send(std::mem::take(&mut ready.messages));
        if let Some((leader, role, term)) = ready.leadership {
            log::info!("raft: {role:?} in term {term}, {}", describe_leader(leader));
        }
        let applied = self.write(&ready)?;
        self.node.persisted(ready.number)?;
        failpoint::trigger("raft.written");
        self.send(ready.messages_after);
        if let Some(snapshot) = &ready.snapshot {
            self.snapshot_index = snapshot.position.index;
            // The snapshot that was being written is obsolete.
            self.compaction = None;
            let SnapshotCounts { sent, installed } = self.runtime.snapshot_counts();
            self.runtime.snapshot_counts.set(SnapshotCounts { sent, installed: installed + 1 });
        }
        publish_applied(self.machine.applied());
        // Publish first: a fiber that gets its outcome may read the status.
        self.publish();
        self.proposals.on_applied(applied);
        self.proposals.fail_discarded(&self.runtime.deferred);
        for read in ready.reads {
            if let Some(slot) = self.reads.remove(&read) {
                slot.set(Ok(self.machine.applied()));
            }
        }
        self.is_snapshot_due |= ready.snapshot_wanted;
        Ok(())
    }

    /// Gives the node a snapshot for a follower, once all rows are here.
    fn provide_snapshot(&mut self) -> Result<()> {
        if !self.is_snapshot_due || !self.machine.has_all_rows() {
            return Ok(());
        }
        self.is_snapshot_due = false;
        let (data, rows) = self.machine.snapshot()?;
        self.node.provide_snapshot(rows.index, data, rows.bytes)?;
        self.offered = Some(Rc::new(rows));
        failpoint::trigger("snapshot.provided");
        Ok(())
    }

    /// Persists and applies a `Ready`, retrying until the disk accepts it.
    fn write(&mut self, ready: &Ready) -> Result<Vec<AppliedEntry>> {
        let snapshot = ready.snapshot.as_ref();
        let snapshot =
            snapshot.map(|snapshot| SnapshotContents::read(snapshot, self.arrived.remove(&snapshot.position.index)));
        let snapshot = snapshot.transpose()?;
        let mut pause_s = STALL_FIRST_S;
        loop {
            match self.machine.write(&ready.persist, snapshot.as_ref(), &ready.committed) {
                Err(error) if memory::is_out_of_memory(&error) && headroom::raise(headroom::STEPS_MAX) => continue,
                Err(error) if error.code == Code::Storage && !fiber::is_cancelled() => self.stall(&error),
                result => {
                    if self.runtime.stopped.take().is_some() {
                        log::info!("raft: disk writes succeed again");
                        self.publish();
                    }
                    return result;
                }
            }
            fiber::sleep(pause_s);
            pause_s = (pause_s * 2.0).min(STALL_MAX_S);
        }
    }

    /// Stops the node until disk writes succeed again.
    fn stall(&mut self, cause: &Error) {
        if self.runtime.stopped.borrow().is_none() {
            log::error!("raft: stalled until disk writes succeed: {cause}");
        }
        let message = format!("this instance cannot write the cluster's log: {}", cause.message);
        let hint = "it resumes automatically when there is free space on the disk of its data_dir, and in memtx_memory";
        self.refuse(&Error::new(Code::Storage, message).with_hint(hint));
    }

    fn send(&self, messages: Vec<OutgoingMessage>) {
        for message in messages {
            let snapshot = self.offered.clone().filter(|_| message.is_snapshot);
            self.transport.send(message.to, message.bytes, snapshot);
        }
    }

    /// Applies the deferred writes of global tables that have become ready.
    fn apply_deferred(&mut self) -> Result<()> {
        loop {
            match self.machine.apply_deferred() {
                Ok(None) => return Ok(()),
                Ok(Some(written)) => {
                    written.into_iter().for_each(|(index, rows)| self.proposals.on_deferred_written(index, rows))
                }
                Err(error) if memory::is_out_of_memory(&error) && headroom::raise(1) => {}
                // The next iteration of the Raft loop retries the deferred writes.
                Err(error) if error.code == Code::Storage => {
                    log::warn!("raft: rows of global tables have to wait: {error}");
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
            self.runtime.changed.notify_all();
        }
    }

    fn publish(&mut self) {
        self.publish_status(self.node.status());
    }

    fn publish_status(&self, status: Status) {
        let changed = *self.runtime.status.borrow() != status;
        if changed {
            let since_s = || self.runtime.leaderless_s.get().unwrap_or_else(clock::now_s);
            self.runtime.leaderless_s.set(status.leader.is_none().then(since_s));
            self.runtime.leadership.update(|before| Leadership::after(before, &status));
            *self.runtime.status.borrow_mut() = status;
            self.runtime.changed.notify_all();
        }
    }

    /// Compacts the log, one step in each turn: writes a catalog snapshot, then deletes the entries before it.
    fn compact(&mut self) -> Result<()> {
        if let Some(compaction) = &mut self.compaction {
            match compaction.step() {
                Ok(CompactionStep::Written) => {}
                Ok(CompactionStep::Switched) => {
                    self.snapshot_index = compaction.index;
                    self.machine.set_snapshot_index(compaction.index);
                }
                Ok(CompactionStep::Done) => self.compaction = None,
                Err(error) => self.postpone_compaction(error)?,
            }
            return Ok(());
        }
        if self.delete_compacted_entries()? || self.is_encoding || !self.is_compaction_due() {
            return Ok(());
        }
        if !format::is_enabled_on_disk(TWO_SLOT_FORMAT) {
            // Write the snapshot in place, because older builds read only the first of the two snapshot slots on disk.
            match self.machine.write_snapshot() {
                Ok(index) => self.snapshot_index = index,
                Err(error) => self.postpone_compaction(error)?,
            }
            return Ok(());
        }
        self.encode_state()
    }

    fn is_compaction_due(&self) -> bool {
        let status = self.runtime.status.borrow();
        let entries = status.applied.saturating_sub(self.snapshot_index);
        // A follower that is receiving a snapshot needs the entries after it, or it would need another snapshot.
        let is_sending = status.followers.iter().any(|follower| follower.state == FollowerState::Snapshot);
        let factor = if is_sending { SENDING_LOG_FACTOR } else { 1 };
        let is_long = entries >= LOG_ENTRIES_MAX * factor;
        let is_due = is_long || (status.log_bytes >= LOG_BYTES_MAX * factor && entries > LOG_ENTRIES_MAX / 100);
        is_due && clock::now_s() >= self.compacts_at_s
    }

    /// Schedules a retry of a log compaction that failed with a storage error; returns any other error.
    fn postpone_compaction(&mut self, error: Error) -> Result<()> {
        if error.code != Code::Storage {
            return Err(error);
        }
        if memory::is_out_of_memory(&error) {
            headroom::raise_in_background(headroom::STEPS_MAX);
        }
        log::warn!("raft: the log is not compacted: {error}");
        (self.compaction, self.compacts_at_s) = (None, clock::now_s() + COMPACT_AGAIN_S);
        Ok(())
    }

    /// Encodes the current state on a worker thread.
    fn encode_state(&mut self) -> Result<()> {
        let (index, state) = self.machine.published();
        let runtime = Rc::clone(&self.runtime);
        self.is_encoding = true;
        fiber::spawn("pico_compact", move || {
            let bytes = bridge::run(Deadline::NEVER, async move { state.to_bytes() });
            runtime.push(Input::Encoded { index, bytes });
        })
        .map(drop)
    }

    /// Deletes a batch of the entries that the snapshot covers. Returns whether there were any.
    fn delete_compacted_entries(&mut self) -> Result<bool> {
        let first = self.node.status().first_index;
        if first > self.snapshot_index {
            return Ok(false);
        }
        self.node.compact(self.snapshot_index.min(first + DELETE_BATCH_ENTRIES))?;
        failpoint::trigger("compact.done");
        Ok(true)
    }
}

/// Restarts without the Raft log. Called when this instance has lost entries that it acknowledged, or the leader has
/// lost entries that were committed here. The instance keeps its rows and rejoins Raft under a new id. A failure is
/// retried on the leader's next message.
fn rejoin_without_log() {
    let Ok(node) = node::get() else { return };
    let state = node.state();
    let is_other = |other: &&Instance| other.name != node.me.name && other.state != InstanceState::Expelled;
    let others = state.topology.instances.values().filter(is_other);
    let others: BTreeSet<Address> = others.filter_map(|other| other.address.parse().ok()).collect();
    if others.is_empty() {
        return;
    }
    log::warn!("instance {} restarts without its Raft log, under another Raft id", node.me.name);
    if let Err(error) = restart::restart_without_log(node.me.raft_id, others) {
        log::error!("this instance cannot restart: {error}");
    }
}
