//! The Raft node and its inputs. Its output is built in `output.rs`.

use crate::config::Config;
use crate::log::Log;
use crate::logger::logger;
use crate::membership::Membership;
use crate::message::{self, ReceiverState};
use crate::output::OutstandingReady;
use crate::reads::PendingReads;
use crate::ready::{CommittedEntry, LogPosition};
use crate::rng::Rng;
use crate::status::{FollowerProgress, Role, Status};
use model::{Code, Error, RaftId, Result};
use prost::Message as _;
use raft::eraftpb::{ConfChangeV2, Message, MessageType};
use raft::{ProgressState, RawNode, SnapshotStatus, StateRole};
use std::collections::{BTreeMap, VecDeque};

/// The delay between the election attempts of successive voters after the leader's process has exited.
const ELECTION_STAGGER_TICKS: usize = 2;

/// One Raft node.
///
/// If a call panics, which takes a bug here or in raft-rs, the node refuses all later calls with `Internal`: a
/// half-updated node must not vote.
pub struct Node {
    pub(crate) config: Config,
    pub(crate) raw: RawNode<Log>,
    pub(crate) reads: PendingReads,
    rng: Rng,
    /// The ticks without a leader after which this node starts an election; randomised again for each election.
    election_timeout_ticks: u32,
    /// The Raft membership as of the log index `last_returned`.
    pub(crate) membership: Membership,
    /// The last entry returned to the driver for applying.
    pub(crate) last_returned: u64,
    /// The last applied entry that the driver reported durable, and the members as of that entry.
    pub(crate) applied: u64,
    pub(crate) applied_membership: Membership,
    /// The `Ready`s that are not reported durable yet, oldest first.
    pub(crate) outstanding: VecDeque<OutstandingReady>,
    /// The number of the last `Ready` with a new term or vote, until it is durable.
    pub(crate) unpersisted_vote: Option<u64>,
    /// Whether the in-memory log was compacted and the compaction is not in a `Ready` yet.
    pub(crate) is_compaction_due: bool,
    /// For each follower that a snapshot was sent to, the ticks left until the transfer times out.
    pub(crate) snapshots: BTreeMap<RaftId, u32>,
    offer_ticks_left: u32,
    /// The bytes of the current snapshot that the driver sends outside the Raft message.
    pub(crate) offer_extra_bytes: usize,
    /// Whether a `Ready` has requested a snapshot; reset on each tick, so that the request is repeated.
    pub(crate) is_snapshot_announced: bool,
    pub(crate) is_broken: bool,
}

impl Node {
    /// Creates a follower on this log. Errors: `Config`.
    pub fn new(config: Config, log: Log) -> Result<Self> {
        config.check()?;
        let (applied, membership) = (log.applied(), log.membership.clone());
        let raw = RawNode::new(&config.to_raft(applied), log, &logger(&config))
            .map_err(|error| Error::new(Code::Config, format!("raft: {error}")))?;
        let mut rng = Rng::new(config.seed);
        let reads = PendingReads::new(&config, &mut rng);
        let mut node = Self {
            raw,
            reads,
            rng,
            election_timeout_ticks: 0,
            last_returned: applied,
            applied,
            applied_membership: membership.clone(),
            membership,
            outstanding: VecDeque::new(),
            unpersisted_vote: None,
            is_compaction_due: false,
            snapshots: BTreeMap::new(),
            offer_ticks_left: 0,
            offer_extra_bytes: 0,
            is_snapshot_announced: false,
            is_broken: false,
            config,
        };
        node.draw_election_timeout();
        Ok(node)
    }

    /// Handles a message from another node. Errors, which leave the node unchanged: `Argument` for a message that no
    /// correct node sends; `Corrupted` if the leader relies on entries that this node lost, or has lost entries that
    /// are committed here.
    pub fn step(&mut self, bytes: &[u8]) -> Result<()> {
        self.run_with_panic_guard(|node| {
            let message = message::decode(bytes, node.receiver())?;
            node.check_committed(&message)?;
            let is_vote = matches!(
                message.get_msg_type(),
                MessageType::MsgTimeoutNow
                    | MessageType::MsgRequestVoteResponse
                    | MessageType::MsgRequestPreVoteResponse
            );
            // raft-rs panics if a node wins an election before its log is on disk.
            if is_vote && !node.is_log_on_disk() {
                return Ok(());
            }
            match node.raw.step(message) {
                Ok(()) | Err(raft::Error::StepPeerNotFound) => Ok(()),
                Err(error) => Err(Error::internal(format!("raft: {error}"))),
            }
        })
    }

    /// Advances the node's clock by one tick.
    pub fn tick(&mut self) -> Result<()> {
        self.run_with_panic_guard(|node| {
            if node.reads.tick(node.config.heartbeat_ticks) {
                node.request_read_index();
            }
            node.tick_snapshots();
            node.raw.tick();
            let is_due = node.raw.raft.state != StateRole::Leader
                && node.raw.raft.promotable()
                && node.raw.raft.election_elapsed >= node.election_timeout_ticks as usize;
            if is_due && node.is_log_on_disk() {
                node.stand_for_election()?;
            }
            Ok(())
        })
    }

    /// Appends an entry to the leader's log. The proposal succeeds when an entry with the returned position is
    /// committed, and is lost when another term's entry is committed at that index. `context` is delivered with the
    /// entry on every node. Errors, with nothing appended: `NoLeader` if this node is not the leader or has no
    /// majority, `LimitExceeded`, `Argument`.
    pub fn propose(&mut self, data: Vec<u8>, context: Vec<u8>) -> Result<LogPosition> {
        self.run_with_panic_guard(|node| {
            node.check_leader()?;
            let bytes = data.len() + context.len();
            if bytes == 0 {
                return Err(Error::new(Code::Argument, "a proposal cannot be empty"));
            }
            if bytes > node.config.entry_bytes_max {
                let limit = node.config.entry_bytes_max;
                return Err(Error::new(
                    Code::LimitExceeded,
                    format!("the change has {bytes} bytes, the limit is {limit}"),
                ));
            }
            node.raw.propose(context, data).map_err(|_| no_majority(&node.config))?;
            Ok(node.last_position())
        })
    }

    /// Proposes a change to exactly these voters and learners; None if they are the members already. A change of more
    /// than one member uses a joint configuration, which the leader leaves automatically. Errors: as for `propose`, and
    /// `Conflict` while an earlier change may still be in progress.
    pub fn propose_members(
        &mut self,
        voters: &[RaftId],
        learners: &[RaftId],
        context: Vec<u8>,
    ) -> Result<Option<LogPosition>> {
        self.run_with_panic_guard(|node| {
            node.check_leader()?;
            if node.membership.is_joint() || node.raw.raft.has_pending_conf() {
                return Err(Error::new(Code::Conflict, "another change of the Raft members is in progress"));
            }
            let change: ConfChangeV2 = node.membership.changes_to(voters, learners)?;
            if change.changes.is_empty() {
                return Ok(None);
            }
            node.raw.propose_conf_change(context, change).map_err(|_| no_majority(&node.config))?;
            Ok(Some(node.last_position()))
        })
    }

    /// Starts a linearizable read. `context`, the caller's id for it, appears in `Ready::reads` once the state includes
    /// everything that was committed anywhere before this call. Without a majority the read waits. Errors:
    /// `LimitExceeded`.
    pub fn read_index(&mut self, context: u64) -> Result<()> {
        self.run_with_panic_guard(|node| node.reads.add(context))
    }

    /// Drops a read that nobody waits for any more, so that it causes no further requests to the leader.
    pub fn forget_read(&mut self, context: u64) {
        self.reads.forget(context);
    }

    /// Starts an election now. Errors: `NotReady` if this node is not a voter or its log is not on disk yet.
    pub fn campaign(&mut self) -> Result<()> {
        self.run_with_panic_guard(|node| {
            if node.raw.raft.state == StateRole::Leader {
                return Ok(());
            }
            if !node.raw.raft.promotable() || !node.is_log_on_disk() {
                return Err(Error::new(Code::NotReady, "this instance cannot stand for election now"));
            }
            node.stand_for_election()
        })
    }

    /// Reports that the leader's process has exited, so that this node need not wait for the election timeout. It
    /// grants votes from now on, and starts an election in a few ticks, staggered by Raft id.
    pub fn on_leader_exit(&mut self, leader: RaftId) -> Result<()> {
        self.run_with_panic_guard(|node| {
            if node.raw.raft.state != StateRole::Follower || node.raw.raft.leader_id != leader {
                return Ok(());
            }
            node.raw.raft.leader_id = raft::INVALID_ID;
            let others = node.membership.voters.iter().filter(|id| **id != leader && **id < node.config.raft_id);
            let turn = 1 + ELECTION_STAGGER_TICKS * others.count();
            node.election_timeout_ticks = (node.raw.raft.election_elapsed + turn) as u32;
            Ok(())
        })
    }

    /// Transfers the leadership to another voter as soon as that has the whole log. Proposals are refused meanwhile;
    /// the attempt is abandoned after an election timeout. Errors: `NoLeader`, `Argument`.
    pub fn transfer_leader(&mut self, to: RaftId) -> Result<()> {
        self.run_with_panic_guard(|node| {
            node.check_leader()?;
            if to == node.config.raft_id || !node.membership.voters.contains(&to) {
                let message = format!("cannot transfer leadership: Raft id {to} is not another voter");
                return Err(Error::new(Code::Argument, message));
            }
            node.raw.transfer_leader(to);
            Ok(())
        })
    }

    /// Reports that messages to a node were lost. The leader stops pipelining and probes for the last matching entry.
    pub fn report_unreachable(&mut self, raft_id: RaftId) -> Result<()> {
        self.run_with_panic_guard(|node| {
            node.raw.report_unreachable(raft_id);
            Ok(())
        })
    }

    /// Reports that the follower has been sent its whole snapshot.
    pub fn snapshot_finished(&mut self, raft_id: RaftId) -> Result<()> {
        self.report_snapshot(raft_id, SnapshotStatus::Finish)
    }

    /// Reports that the snapshot did not reach the follower, which will be sent another.
    pub fn snapshot_failed(&mut self, raft_id: RaftId) -> Result<()> {
        self.report_snapshot(raft_id, SnapshotStatus::Failure)
    }

    /// Supplies the snapshot that `Ready::snapshot_wanted` requested. `data` is the state at `index`, which must be
    /// `Status::applied`. It is kept for `snapshot_ticks`. `bytes_beside` is the size of the state that the driver
    /// transfers separately, which extends the timeout. Errors: `Argument`.
    pub fn provide_snapshot(&mut self, index: u64, data: Vec<u8>, bytes_beside: usize) -> Result<()> {
        self.run_with_panic_guard(|node| {
            let term = node.raw.store().term_at(index).filter(|_| index == node.applied && index > 0);
            let Some(term) = term else {
                let applied = node.applied;
                let text = format!("the snapshot is of entry {index}, but {applied} are applied");
                return Err(Error::new(Code::Argument, text));
            };
            let membership = node.applied_membership.clone();
            node.raw.mut_store().set_outgoing_snapshot(LogPosition { index, term }, &membership, data);
            node.offer_ticks_left = node.config.snapshot_ticks;
            node.offer_extra_bytes = bytes_beside;
            node.is_snapshot_announced = false;
            for raft_id in node.raw.mut_store().take_snapshot_waiters() {
                let is_follower = node.raw.raft.prs().get(raft_id).is_some();
                if node.raw.raft.state == StateRole::Leader && is_follower {
                    node.raw.raft.send_append(raft_id);
                }
            }
            Ok(())
        })
    }

    /// Whether the last snapshot that was provided is still kept for followers.
    pub fn has_outgoing_snapshot(&self) -> bool {
        self.raw.store().has_outgoing_snapshot()
    }

    /// Drops the entries up to and including `index`, in memory now and on disk with the next `Ready`. A follower that
    /// lacks one of them will need a snapshot. Errors: `Argument` if they are not all applied.
    pub fn compact(&mut self, index: u64) -> Result<()> {
        self.run_with_panic_guard(|node| {
            if index > node.applied {
                let applied = node.applied;
                let text = format!("entries up to {index} cannot be compacted, {applied} are applied");
                return Err(Error::new(Code::Argument, text));
            }
            node.is_compaction_due |= node.raw.mut_store().compact(index);
            Ok(())
        })
    }

    /// Returns the entries after the applied ones, for a recovery that has only this log. They may be uncommitted.
    pub fn unapplied_entries(&self) -> Vec<CommittedEntry> {
        self.raw.store().entries_after(self.applied)
    }

    pub fn status(&self) -> Status {
        let raft = &self.raw.raft;
        let is_leader = raft.state == StateRole::Leader;
        let others = raft.prs().iter().filter(|(id, _)| is_leader && **id != self.config.raft_id);
        let mut followers: Vec<FollowerProgress> = others
            .map(|(id, progress)| FollowerProgress {
                raft_id: *id,
                matched: progress.matched,
                state: progress.state.into(),
                is_active: progress.recent_active,
            })
            .collect();
        followers.sort_by_key(|follower| follower.raft_id);
        Status {
            raft_id: self.config.raft_id,
            role: self.role(),
            term: raft.term,
            leader: self.leader().filter(|_| !self.is_leader_silent()),
            commit: raft.raft_log.committed,
            applied: self.applied,
            first_index: self.raw.store().compacted().index + 1,
            last_index: raft.raft_log.last_index(),
            last_term: raft.raft_log.last_term(),
            log_bytes: self.raw.store().bytes(),
            membership: self.membership.clone(),
            followers,
        }
    }

    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// The last entry known to be on a majority.
    pub fn commit_index(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    /// The last entry whose effects the driver has reported durable.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    pub fn role(&self) -> Role {
        self.raw.raft.state.into()
    }

    pub fn leader(&self) -> Option<RaftId> {
        Some(self.raw.raft.leader_id).filter(|id| *id != raft::INVALID_ID)
    }

    /// The position of an entry that is still in the log, for callers that wait for one.
    pub fn position(&self, index: u64) -> Option<LogPosition> {
        self.raw.store().term_at(index).map(|term| LogPosition { index, term })
    }

    /// Runs a step, and leaves the node marked as broken if it panics.
    pub(crate) fn run_with_panic_guard<T>(&mut self, step: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.is_broken {
            return Err(Error::internal("Raft has failed in this process").with_hint("restart the instance"));
        }
        self.is_broken = true;
        let result = step(self);
        self.is_broken = false;
        result
    }

    pub(crate) fn request_read_index(&mut self) {
        let ticket = self.reads.next_request();
        self.raw.read_index(ticket.to_vec());
    }

    /// Checks that the leader's append agrees with the entries committed here, as it must unless the leader lost the
    /// end of its log. Compacted entries are skipped, as are those replaced by a snapshot that is not on disk yet.
    fn check_committed(&self, message: &Message) -> Result<()> {
        if message.get_msg_type() != MessageType::MsgAppend || message.term < self.raw.raft.term {
            return Ok(());
        }
        let log = &self.raw.raft.raft_log;
        let differs = |index: u64, term: u64| {
            let here = if index <= log.committed { log.term(index).unwrap_or(0) } else { 0 };
            here > 0 && here != term
        };
        let before = (message.index, message.log_term);
        let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
        match std::iter::once(before).chain(entries).find(|(index, term)| differs(*index, *term)) {
            None => Ok(()),
            Some((index, _)) => Err(Error::new(
                Code::Corrupted,
                format!("the leader's entry {index} differs from the one committed here: it lost the end of its log"),
            )),
        }
    }

    /// Whether the leader has been silent for too long. A voter forgets such a leader when it starts an election, but a
    /// learner never starts one, so raft-rs would report that leader forever.
    fn is_leader_silent(&self) -> bool {
        let raft = &self.raw.raft;
        raft.state == StateRole::Follower && raft.election_elapsed > 2 * self.config.election_ticks as usize
    }

    fn receiver(&self) -> ReceiverState {
        ReceiverState {
            raft_id: self.config.raft_id,
            term: self.raw.raft.term,
            last_index: self.raw.raft.raft_log.last_index(),
            is_leader: self.raw.raft.state == StateRole::Leader,
        }
    }

    fn is_log_on_disk(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.persisted == log.last_index() && log.unstable_snapshot().is_none()
    }

    fn stand_for_election(&mut self) -> Result<()> {
        self.draw_election_timeout();
        self.raw.raft.election_elapsed = 0;
        self.raw.campaign().map_err(|error| Error::internal(format!("raft: {error}")))
    }

    fn draw_election_timeout(&mut self) {
        let ticks = u64::from(self.config.election_ticks);
        self.election_timeout_ticks = self.rng.range(ticks, 2 * ticks) as u32;
    }

    fn check_leader(&self) -> Result<()> {
        let refused = |text: String| Err(Error::new(Code::NoLeader, text));
        match (self.raw.raft.state == StateRole::Leader, self.leader()) {
            (true, _) if self.raw.raft.lead_transferee.is_some() => {
                refused("the Raft leadership is being handed over".into())
            }
            (true, _) => Ok(()),
            (false, Some(leader)) => refused(format!("this instance does not lead Raft, {leader} does")),
            (false, None) => refused("Raft has no leader just now".into()),
        }
    }

    fn last_position(&self) -> LogPosition {
        LogPosition { index: self.raw.raft.raft_log.last_index(), term: self.raw.raft.term }
    }

    fn report_snapshot(&mut self, raft_id: RaftId, status: SnapshotStatus) -> Result<()> {
        self.run_with_panic_guard(|node| {
            node.snapshots.remove(&raft_id);
            node.raw.report_snapshot(raft_id, status);
            Ok(())
        })
    }

    /// Advances the snapshot timers: frees an expired offer, repeats an unfulfilled snapshot request, and fails
    /// transfers that have timed out.
    fn tick_snapshots(&mut self) {
        if self.offer_ticks_left > 0 {
            self.offer_ticks_left -= 1;
            if self.offer_ticks_left == 0 {
                self.raw.mut_store().clear_outgoing_snapshot();
            }
        }
        let wanting = self.raw.mut_store().take_snapshot_waiters();
        let is_leader = self.raw.raft.state == StateRole::Leader;
        let progress = self.raw.raft.prs();
        let still = wanting.into_iter().filter(|id| is_leader && progress.get(*id).is_some()).collect();
        self.raw.store().add_snapshot_waiters(still);
        self.is_snapshot_announced = false;
        self.fail_late_snapshots();
    }

    fn fail_late_snapshots(&mut self) {
        let progress = self.raw.raft.prs();
        let is_on_its_way = |id| progress.get(id).is_some_and(|progress| progress.state == ProgressState::Snapshot);
        self.snapshots.retain(|id, _| is_on_its_way(*id));
        self.snapshots.values_mut().for_each(|ticks_left| *ticks_left = ticks_left.saturating_sub(1));
        let late: Vec<RaftId> =
            self.snapshots.extract_if(.., |_, ticks_left| *ticks_left == 0).map(|late| late.0).collect();
        for raft_id in late {
            self.raw.report_snapshot(raft_id, SnapshotStatus::Failure);
        }
    }
}

/// Encodes an outgoing raft-rs message.
pub(crate) fn encode(message: &Message) -> Vec<u8> {
    message.encode_to_vec()
}

fn no_majority(config: &Config) -> Error {
    let limit = config.uncommitted_bytes_max;
    Error::new(Code::NoLeader, format!("more than {limit} bytes of changes already wait for a majority"))
}
