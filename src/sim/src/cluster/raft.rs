//! Raft and the catalog on one instance, driven as in the module. Each `Ready` is one transaction, during which the
//! node is paused, and the catalog is published once it is on disk.

use super::journal::Transaction;
use super::message::Message;
use super::node::{OnDurable, PersistedReady, ProposalOrigin};
use super::world::{Event, World, error_text};
use crate::disk::Transaction as RaftTransaction;
use crate::invariants::CheckResult;
use crate::scenario::Options;
use catalog::{Entry, Outcome, State};
use consensus::{CommittedEntry, EntryPayload, OutgoingMessage, Ready, Role, describe};
use model::{Code, Error, Format, RaftId};

/// An input for the Raft node.
#[derive(Clone, Debug)]
pub enum RaftInput {
    Message(Vec<u8>),
    Tick,
    Propose { entry: Vec<u8>, origin: ProposalOrigin },
    Members { voters: Vec<RaftId>, learners: Vec<RaftId> },
    Read(u64),
    Transfer(RaftId),
    Unreachable(RaftId),
    SnapshotOutcome { to: RaftId, is_sent: bool },
    Campaign,
}

impl World {
    pub fn push_input(&mut self, number: u64, input: RaftInput) -> CheckResult {
        let Some(process) = self.process(number) else { return Ok(()) };
        process.inbox.push_back(input);
        self.process_raft_ready(number)
    }

    /// Processes the node's inputs and `Ready`s, up to the next disk write.
    pub fn process_raft_ready(&mut self, number: u64) -> CheckResult {
        loop {
            let Some(process) = self.process(number).filter(|process| !process.is_writing) else { return Ok(()) };
            if let Some(input) = process.inbox.pop_front() {
                self.handle_input(number, input)?;
                continue;
            }
            if !process.raft.has_ready() {
                return Ok(());
            }
            let ready = process.raft.ready().map_err(error_text)?;
            self.process_ready(number, ready)?;
        }
    }

    fn handle_input(&mut self, number: u64, input: RaftInput) -> CheckResult {
        let Some(process) = self.process(number) else { return Ok(()) };
        let raft = &mut process.raft;
        match input {
            RaftInput::Message(bytes) => match raft.step(&bytes) {
                Err(error) if error.code == Code::Corrupted => return Err(format!("durability: i{number}: {error}")),
                // A read that reaches a former leader is retried.
                Err(error) if !error.message.ends_with("it is a read for the leader") => {
                    return Err(format!("i{number} refuses {}: {error}", describe(&bytes)));
                }
                _ => {}
            },
            RaftInput::Tick => raft.tick().map_err(error_text)?,
            RaftInput::Propose { entry, origin } => match raft.propose(entry, Vec::new()) {
                Ok(position) => {
                    let lost = process.proposals.insert(position.index, (position.term, origin));
                    return lost.map_or(Ok(()), |(_, origin)| self.finish_proposal(number, origin, None));
                }
                Err(_) => return self.finish_proposal(number, origin, None),
            },
            // Another change may be under way, or another leader: the governor plans again.
            RaftInput::Members { voters, learners } => _ = raft.propose_members(&voters, &learners, Vec::new()),
            RaftInput::Read(context) => _ = raft.read_index(context),
            RaftInput::Transfer(to) => _ = raft.transfer_leader(to),
            RaftInput::Unreachable(to) => raft.report_unreachable(to).map_err(error_text)?,
            RaftInput::SnapshotOutcome { to, is_sent: true } => raft.snapshot_finished(to).map_err(error_text)?,
            RaftInput::SnapshotOutcome { to, is_sent: false } => raft.snapshot_failed(to).map_err(error_text)?,
            RaftInput::Campaign => _ = raft.campaign(),
        }
        Ok(())
    }

    fn process_ready(&mut self, number: u64, mut ready: Ready) -> CheckResult {
        self.observe(number, &ready)?;
        self.send_raft_messages(number, std::mem::take(&mut ready.messages));
        let has_writes = ready.has_writes();
        let mut transaction = RaftTransaction::default();
        let snapshot = ready.snapshot.take().map(|snapshot| (snapshot.position.index, snapshot.data));
        transaction.snapshot = snapshot.as_ref().map(|(_, bytes)| (bytes.clone(), 0));
        transaction.commands = ready.committed.iter().filter_map(command).collect();
        transaction.persist = std::mem::take(&mut ready.persist);
        let written = PersistedReady {
            number: ready.number,
            messages: ready.messages_after,
            is_snapshot_wanted: ready.snapshot_wanted,
            leads: ready.leadership.filter(|(_, role, _)| *role == Role::Leader).map(|(_, _, term)| term),
            reads: ready.reads,
            snapshot,
            committed: ready.committed,
        };
        if !has_writes {
            return self.on_ready_durable(number, written);
        }
        if let Some(process) = self.process(number) {
            process.is_writing = true;
        }
        let then = OnDurable::Raft(Box::new(written));
        self.start_disk_write(
            number,
            Transaction { raft: Some(transaction), rows: vec![], followed_term: None, on_durable: then },
        );
        Ok(())
    }

    /// Reports the node's leadership and commit index to the invariants.
    fn observe(&mut self, number: u64, ready: &Ready) -> CheckResult {
        let Some(node) = self.nodes.get_mut(&number).filter(|node| !node.is_in_second_cluster()) else { return Ok(()) };
        let start = node.starts;
        let Some(process) = node.process_mut() else { return Ok(()) };
        let (raft_id, term) = (process.raft_id, process.raft.term());
        // Only a leader sends messages before their contents are durable.
        if !ready.messages.is_empty() {
            self.invariants.one_leader.check_leader(raft_id, start, term)?;
        }
        let Some(process) = self.nodes.get_mut(&number).and_then(super::node::Node::process_mut) else { return Ok(()) };
        for index in process.commit_seen + 1..=process.raft.commit_index() {
            if let Some(position) = process.raft.position(index) {
                self.invariants.commit.check_commit(raft_id, position)?;
            }
        }
        process.commit_seen = process.raft.commit_index();
        Ok(())
    }

    /// Finishes a `Ready` whose writes are now on disk.
    pub fn on_ready_durable(&mut self, number: u64, written: PersistedReady) -> CheckResult {
        let start = self.nodes.get(&number).map_or(0, |node| node.starts);
        let Some(process) = self.process(number) else { return Ok(()) };
        let raft_id = process.raft_id;
        process.is_writing = false;
        process.raft.persisted(written.number).map_err(error_text)?;
        let has_changes = written.snapshot.is_some() || !written.committed.is_empty();
        if let Some((index, bytes)) = written.snapshot {
            self.load(number, index, &bytes)?;
        }
        for entry in written.committed {
            self.apply(number, entry)?;
        }
        let log_entries_max = self.scenario.log_entries_max;
        let rows = self.nodes.get(&number).map_or(0, |node| node.disk.image.raft.rows.len() as u64);
        let Some(process) = self.process(number) else { return Ok(()) };
        let applied = process.raft.applied();
        if written.is_snapshot_wanted && applied > 0 {
            let bytes = process.state.to_bytes().map_err(error_text)?;
            process.raft.provide_snapshot(applied, bytes, 0).map_err(error_text)?;
        }
        if rows > log_entries_max {
            process.raft.compact(applied.saturating_sub(log_entries_max / 2)).map_err(error_text)?;
        }
        if !self.is_in_second_cluster(number) {
            self.invariants.durability.record_durable(raft_id, applied);
            written.leads.map_or(Ok(()), |term| self.invariants.one_leader.check_leader(raft_id, start, term))?;
        }
        self.send_raft_messages(number, written.messages);
        for context in written.reads {
            self.on_leadership_confirmed(number, context);
            self.on_lease_confirmed(number, context);
            self.on_caught_up(number, context);
        }
        if has_changes {
            self.on_catalog_change(number)?;
        }
        Ok(())
    }

    fn load(&mut self, number: u64, index: u64, bytes: &[u8]) -> CheckResult {
        let state = State::from_bytes(bytes, self.reads(number)).map_err(unreadable)?;
        let digest = digest_after_entry(&state, self.options)?;
        let Some(process) = self.process(number) else { return Ok(()) };
        let raft_id = process.raft_id;
        process.state = state;
        let lost = process.proposals.split_off(&(index + 1));
        let passed = std::mem::replace(&mut process.proposals, lost);
        self.report.snapshots += 1;
        self.on_entries_applied(number, index);
        self.invariants.agreement.check_initial_state(raft_id, index, digest)?;
        // The outcome of these proposals is unknown; their callers find out from the catalog.
        drop(passed);
        Ok(())
    }

    fn reads(&self, number: u64) -> Format {
        self.nodes.get(&number).map_or(Format::FIRST, |node| node.reads)
    }

    fn apply(&mut self, number: u64, entry: CommittedEntry) -> CheckResult {
        let (position, reads) = (entry.position, self.reads(number));
        let Some(process) = self.process(number) else { return Ok(()) };
        let raft_id = process.raft_id;
        let mut applied = None;
        if let EntryPayload::Data { data, .. } = &entry.payload {
            let decoded = Entry::from_bytes(data, reads).map_err(unreadable)?;
            let outcome = process.state.apply(position.index, &decoded);
            self.on_transaction_entry(number, position.index, &decoded.op, &outcome);
            applied = matches!(outcome, Outcome::Applied { .. }).then_some(decoded.op);
        }
        self.on_entries_applied(number, position.index);
        let options = self.options;
        let Some(process) = self.process(number) else { return Ok(()) };
        let digest = digest_after_entry(&process.state, options)?;
        let proposal = process.proposals.remove(&position.index);
        if !self.is_in_second_cluster(number) {
            self.invariants.agreement.check_apply(raft_id, position, digest)?;
        }
        if let Some((op, state)) =
            applied.as_ref().zip(self.nodes.get(&number).and_then(|node| Some(&node.member()?.state)))
        {
            self.invariants
                .in_sync
                .check(&state.topology, |name| state.has_tiers() && !state.needs_replicaset(name))?;
            self.invariants.copies.check_after_op(op, state)?;
        }
        let Some((term, origin)) = proposal else { return Ok(()) };
        let index = (term == position.term && applied.is_some()).then_some(position.index);
        self.finish_proposal(number, origin, index)
    }

    /// Reports the outcome of a proposal to its origin.
    fn finish_proposal(&mut self, number: u64, origin: ProposalOrigin, index: Option<u64>) -> CheckResult {
        match origin {
            ProposalOrigin::Detached => {}
            ProposalOrigin::Governor { key } => self.step_ended(number, &key, index.is_some()),
            ProposalOrigin::Other { to, call } => self.send(number, to, Message::Proposed { call, index }),
            ProposalOrigin::JoiningInstance { to, call, name } => {
                let Some((process, index)) = self.process(number).zip(index) else { return Ok(()) };
                process.pending_joins.push((to, call, name, index));
            }
            ProposalOrigin::Announcement => {
                let Some(process) = self.process(number) else { return Ok(()) };
                process.announced =
                    process.announced.take().zip(index).map(|((at, call, _), index)| (at, call, Some(index)));
            }
        }
        Ok(())
    }

    /// Sends Raft messages to the instances that currently have the target Raft ids.
    fn send_raft_messages(&mut self, number: u64, messages: Vec<OutgoingMessage>) {
        for OutgoingMessage { to, bytes, is_snapshot, .. } in messages {
            let target = self.nodes.values().find(|node| node.identity.raft_id == Some(to)).map(|node| node.number);
            let Some(target) = target else { continue };
            let is_lost = !self.try_send(number, target, Message::Raft { to, bytes, is_snapshot });
            if is_lost && self.rng.chance(1, 2) {
                let input = match is_snapshot {
                    true => RaftInput::SnapshotOutcome { to, is_sent: false },
                    false => RaftInput::Unreachable(to),
                };
                let start = self.nodes.get(&number).map_or(0, |node| node.starts);
                self.queue.schedule(self.now_us + 1_000, Event::Input { number, start, input });
            }
        }
    }
}

fn command(entry: &CommittedEntry) -> Option<(u64, Vec<u8>)> {
    match &entry.payload {
        EntryPayload::Data { data, .. } => Some((entry.position.index, data.clone())),
        _ => None,
    }
}

pub fn digest(state: &State) -> Result<u64, String> {
    Ok(state.digest().map_err(error_text)? ^ state.version.rotate_left(32))
}

/// The digest that instances compare after each entry. Runs with transactions have many entries, so they compare only
/// versions, and whole catalogs at their end.
pub fn digest_after_entry(state: &State, options: Options) -> Result<u64, String> {
    if options.has_transactions { Ok(state.version) } else { digest(state) }
}

/// Returns the violation for an instance that received data which its build cannot read.
fn unreadable(error: Error) -> String {
    format!("format: {error}")
}
