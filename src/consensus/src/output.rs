//! The node's output: builds each `Ready` for the driver, and handles the report that it was persisted.

use crate::codec;
use crate::config::SNAPSHOT_BYTES_PER_TICK;
use crate::log::{to_committed_entry, to_log_row};
use crate::membership::Membership;
use crate::message;
use crate::node::{Node, encode};
use crate::ready::{LogPosition, OutgoingMessage, Ready, Snapshot, StateKey, WriteBatch};
use model::{Code, Error, Result};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{INVALID_ID, StateRole};

/// The node state that takes effect when a `Ready` becomes durable.
#[derive(Debug)]
pub(crate) struct OutstandingReady {
    number: u64,
    applied: u64,
    membership: Membership,
    is_snapshot: bool,
}

impl Node {
    /// Whether `ready` has work to return.
    pub fn has_ready(&self) -> bool {
        self.raw.has_ready()
            || self.is_compaction_due
            || self.is_snapshot_request_due()
            || self.reads.is_request_due()
            || self.reads.is_servable(self.last_returned)
    }

    /// Returns the pending work; see `Ready` for its order. The node continues as if the work were done, but counts
    /// nothing as written before `persisted`. Errors: `Corrupted`, after which the node is unusable.
    pub fn ready(&mut self) -> Result<Ready> {
        let ready = self.run_with_panic_guard(Self::build_ready);
        self.is_broken |= ready.is_err();
        ready
    }

    /// Reports that the `Ready` with this number and all earlier ones are durable. Errors: `Argument` for an unknown
    /// number.
    pub fn persisted(&mut self, number: u64) -> Result<()> {
        self.run_with_panic_guard(|node| {
            if !node.outstanding.iter().any(|outstanding| outstanding.number == number) {
                return Err(Error::new(Code::Argument, format!("no Raft Ready batch {number} awaits persistence")));
            }
            node.raw.on_persist_ready(number);
            node.unpersisted_vote = node.unpersisted_vote.filter(|vote| *vote > number);
            while let Some(done) = node.outstanding.pop_front_if(|outstanding| outstanding.number <= number) {
                node.applied = done.applied;
                node.applied_membership = done.membership;
                if done.is_snapshot {
                    node.raw.advance_apply_to(done.applied);
                }
            }
            Ok(())
        })
    }

    fn build_ready(&mut self) -> Result<Ready> {
        if self.reads.is_request_due() {
            self.request_read_index();
        }
        let mut raw = self.raw.ready();
        let mut ready = Ready { number: raw.number(), ..Ready::default() };
        if let Some(soft) = raw.ss() {
            let leader = Some(soft.leader_id).filter(|id| *id != INVALID_ID);
            ready.leadership = Some((leader, soft.raft_state.into(), self.raw.raft.term));
        }
        let mut persist = WriteBatch::default();
        let snapshot = raw.snapshot();
        if !snapshot.is_empty() {
            let metadata = snapshot.get_metadata();
            let position = LogPosition { index: metadata.index, term: metadata.term };
            let membership = Membership::from(metadata.get_conf_state());
            let data = snapshot.data.clone();
            self.install(position, membership, &mut persist);
            ready.snapshot = Some(Snapshot { position, data });
        }
        self.append(raw.take_entries(), &mut persist);
        if let Some(hard_state) = raw.hs() {
            let before = std::mem::replace(&mut self.raw.mut_store().hard_state, hard_state.clone());
            if (before.term, before.vote) != (hard_state.term, hard_state.vote) {
                self.unpersisted_vote = Some(ready.number);
            }
            persist.state.push((StateKey::HardState, codec::encode_hard_state(hard_state)));
        }
        let entries = raw.take_committed_entries();
        ready.messages = self.outgoing(raw.take_messages());
        ready.messages_after = self.outgoing(raw.take_persisted_messages());
        // raft-rs assumes that a leader's vote is on disk, since the others would not have responded earlier. A sole
        // voter needs no responses, so hold its messages back: after a crash it could start the same term again.
        if self.unpersisted_vote.is_some() {
            ready.messages_after.splice(..0, std::mem::take(&mut ready.messages));
        }
        for answer in raw.take_read_states() {
            self.reads.on_response(&answer.request_ctx, answer.index);
        }
        // raft-rs requires that everything can be read from the in-memory log at this point.
        self.raw.advance_append_async(raw);

        if ready.snapshot.is_some() || self.apply(&entries)? {
            ready.membership = Some(self.membership.clone());
        }
        self.persist_state(ready.membership.is_some(), ready.snapshot.is_some() || !entries.is_empty(), &mut persist);
        ready.committed = entries.into_iter().map(to_committed_entry).collect();
        ready.reads = self.reads.take_servable(self.last_returned);
        ready.snapshot_wanted = self.is_snapshot_request_due();
        self.is_snapshot_announced |= ready.snapshot_wanted;
        self.outstanding.push_back(OutstandingReady {
            number: ready.number,
            applied: self.last_returned,
            membership: self.membership.clone(),
            is_snapshot: ready.snapshot.is_some(),
        });
        ready.persist = persist;
        Ok(ready)
    }

    fn is_snapshot_request_due(&self) -> bool {
        self.raw.store().is_snapshot_wanted() && !self.is_snapshot_announced
    }

    /// Restarts the log after a snapshot.
    fn install(&mut self, position: LogPosition, membership: Membership, persist: &mut WriteBatch) {
        self.raw.mut_store().reset_to_snapshot(position);
        self.membership = membership;
        self.last_returned = position.index;
        self.is_compaction_due = true;
        persist.truncate_from = Some(0);
    }

    fn append(&mut self, entries: Vec<Entry>, persist: &mut WriteBatch) {
        let Some(first) = entries.first() else { return };
        let log = self.raw.mut_store();
        if persist.truncate_from.is_none() && first.index <= log.last().index {
            persist.truncate_from = Some(first.index);
        }
        persist.entries = entries.iter().map(to_log_row).collect();
        log.append(entries);
    }

    /// Records committed entries and applies the membership changes among them. Returns whether the membership changed.
    fn apply(&mut self, entries: &[Entry]) -> Result<bool> {
        let Some(last) = entries.last() else { return Ok(false) };
        let before = self.membership.clone();
        for entry in entries.iter().filter(|entry| entry.entry_type == EntryType::EntryConfChangeV2 as i32) {
            let change =
                message::decode_change(&entry.data).map_err(|error| codec::corrupted_log_error(&error.message))?;
            match self.raw.apply_conf_change(&change) {
                Ok(state) => self.membership = Membership::from(&state),
                // The error depends only on earlier entries, so every node skips the change.
                Err(error) => log::warn!("a change of the Raft members is void: {error}"),
            }
        }
        self.last_returned = last.index;
        let log_end = self.raw.raft.raft_log.last_index();
        self.raw.advance_apply_to(last.index);
        // The leader has appended the entry that ends a joint configuration; raft-rs would not send it before the next
        // heartbeat.
        if self.raw.raft.raft_log.last_index() > log_end {
            self.raw.raft.bcast_append();
        }
        self.step_down_if_removed();
        Ok(before != self.membership)
    }

    /// Steps down if this node is the leader but no longer a voter, which raft-rs does not do itself.
    fn step_down_if_removed(&mut self) {
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::Leader && !self.membership.is_voter(self.config.raft_id) {
            let term = raft.term;
            raft.become_follower(term, INVALID_ID);
        }
    }

    /// Adds the changed membership, applied index and compaction point to `persist`.
    fn persist_state(&mut self, is_membership_new: bool, is_applied_new: bool, persist: &mut WriteBatch) {
        if is_membership_new {
            persist.state.push((StateKey::Membership, codec::encode_membership(&self.membership)));
        }
        if is_applied_new {
            persist.state.push((StateKey::Applied, codec::encode_applied(self.last_returned)));
        }
        if std::mem::take(&mut self.is_compaction_due) {
            let compacted = self.raw.store().compacted();
            persist.compact_to = Some(compacted.index);
            persist.state.push((StateKey::Compacted, codec::encode_compacted(compacted)));
        }
    }

    /// Corrects the previous index and term of an append. raft-rs batches entries into an unsent append; if that is
    /// empty, it may add entries from an earlier position after the follower rejected the later one. Returns false if
    /// the previous entry is compacted: the message is dropped, and the leader retries later.
    fn fix_previous_entry(&self, message: &mut Message) -> bool {
        let Some(first) = message.entries.first() else { return true };
        let before = first.index.saturating_sub(1);
        if message.msg_type != MessageType::MsgAppend as i32 || before == message.index {
            return true;
        }
        let Some(term) = self.raw.store().term_at(before) else { return false };
        (message.index, message.log_term) = (before, term);
        true
    }

    fn outgoing(&mut self, messages: Vec<Message>) -> Vec<OutgoingMessage> {
        let mut out = Vec::with_capacity(messages.len());
        for mut message in messages {
            if !self.fix_previous_entry(&mut message) {
                continue;
            }
            let is_snapshot = message.msg_type == MessageType::MsgSnapshot as i32;
            let bytes = encode(&message);
            if is_snapshot {
                let more =
                    u32::try_from((bytes.len() + self.offer_extra_bytes) / SNAPSHOT_BYTES_PER_TICK).unwrap_or(u32::MAX);
                self.snapshots.insert(message.to, self.config.snapshot_ticks.saturating_add(more));
            }
            out.push(OutgoingMessage { to: message.to, bytes, is_snapshot });
        }
        out
    }
}
