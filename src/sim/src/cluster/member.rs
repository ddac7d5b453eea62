//! An instance as a member of its replicaset: it reports to the leader, follows a master, takes over as master, and
//! discards diverged data. Mirrors the module's `governor::report`, `replication::history` and `mastership`.

use super::acks::FOLLOWER_TIMEOUT_US;
use super::journal::Transaction;
use super::message::{CallId, Message};
use super::node::{OnDurable, PendingFence, Process, ProcessState, number_of};
use super::store::Change;
use super::world::World;
use crate::invariants::CheckResult;
use crate::scenario::Defect;
use catalog::{Instance, InstanceState, Setting};
use governor::{CaughtUpReplicas, FenceReport, InstanceReport, Upstream};
use model::{Format, ReplicasetName};
use replication::{MemberPosition, Vclock, lease};
use std::collections::BTreeSet;

/// The longest time that a report is held back while nothing changes.
const PING_US: u64 = 100_000;
/// The time that a member may take to catch up with the old master.
const CATCH_UP_US: u64 = 500_000;

impl World {
    /// Handles the leader's request for a report.
    pub fn on_report_request(&mut self, number: u64, from: u64, call: CallId, stamp_us: u64, lease_us: u64) {
        let (now_us, clock_us, is_me) = (self.now_us, self.local_time_us(number), number == from);
        let Some(process) = self.process(number) else { return };
        if !is_me {
            process.extend_lease(lease::expiry_time(stamp_us, lease_us), clock_us);
        }
        process.pending_reports.insert(from, (call, now_us));
        self.send_reports(number);
    }

    /// Responds to pending report requests if the report has changed or they have waited long enough.
    pub fn send_reports(&mut self, number: u64) {
        let (now_us, clock_us) = (self.now_us, self.local_time_us(number));
        let Some(node) = self.nodes.get(&number) else { return };
        let (is_full, reads, defect) = (node.disk.is_full(now_us), node.reads, self.options.defect);
        let Some(process) = self.process(number) else { return };
        if process.pending_reports.is_empty() {
            return;
        }
        let report = InstanceReport { disk_full: is_full, max_format: reads, ..process.report(now_us, defect) };
        let last_reports = &mut process.last_reports;
        let is_answered = |from: &u64, (_, since_us): &mut (CallId, u64)| {
            last_reports.insert(*from, report.clone()).as_ref() != Some(&report) || now_us >= *since_us + PING_US
        };
        let answered: Vec<(u64, (CallId, u64))> = process.pending_reports.extract_if(.., is_answered).collect();
        process.was_ready |= report.ready && !answered.is_empty();
        for (from, (call, _)) in answered {
            let report = Box::new(report.clone());
            self.send(number, from, Message::Report { call, report, stamp_us: clock_us });
        }
    }

    /// Reacts to a catalog change on this instance.
    pub fn on_catalog_change(&mut self, number: u64) -> CheckResult {
        let now_us = if self.options.defect == Some(Defect::BlamesNewFollowers) { 0 } else { self.now_us };
        let Some(process) = self.process(number) else { return Ok(()) };
        process.acks.on_change(&process.name, process.store.number, &process.state, now_us);
        if process.master_term().is_none() {
            process.is_writable = false;
        }
        let is_set_free = process.catalog_entry().is_some_and(|me| me.uuid == process.uuid && me.transfer.is_some());
        process.is_diverged |= is_set_free && process.incarnation > 0;
        let seen = process.store.last_term;
        let is_past = process.replicaset().is_some_and(|replicaset| replicaset.history.has_switch_after(seen));
        if is_past && process.incarnation > 0 {
            self.check_history(number);
        }
        self.take_over(number);
        self.update_moves(number)?;
        self.update_participant(number)?;
        self.relocate(number)?;
        self.assign_joining_instances(number);
        self.send_reports(number);
        self.respond_to_clients(number)?;
        self.run_governor_steps(number)
    }

    /// Returns whether this instance's rows match its replicaset's history. If they do not, marks it as diverged for
    /// good.
    fn check_history(&mut self, number: u64) -> bool {
        let skips_check = self.options.defect == Some(Defect::IgnoresSwitchPoints);
        let Some(process) = self.process(number) else { return false };
        let is_master = process.replicaset().is_some_and(|r| r.master.as_ref() == Some(&process.name));
        let divergence =
            process.replicaset().and_then(|r| r.history.divergence(process.store.last_term, &process.store.clock));
        let Some(divergence) = divergence.filter(|_| !is_master && !skips_check) else { return !process.is_diverged };
        if !process.is_diverged {
            process.is_diverged = true;
            process.stop_following(0);
            self.trace.log(self.now_us, || format!("i{number} has diverged: {divergence}"));
        }
        false
    }

    /// Discards the data of a diverged instance once the cluster does not need it and it is not a voter. A process that
    /// reported ready may be about to become a voter, so it restarts first.
    pub fn wipe_if_diverged(&mut self, number: u64) -> CheckResult {
        let is_trusting = self.options.defect == Some(Defect::WipesAtOnce);
        let Some(process) = self.process(number).filter(|process| process.is_diverged) else { return Ok(()) };
        let Some(me) = process.catalog_entry() else { return Ok(()) };
        let is_counted_on = me.is_online_or_new_incarnation(process.incarnation) && !is_trusting;
        let is_voter = process.raft.membership().is_voter(process.raft_id);
        if is_counted_on || is_voter || !process.state.topology.can_discard_data(me) {
            return Ok(());
        }
        let was_ready = process.was_ready;
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        if was_ready && !is_trusting {
            self.trace.log(self.now_us, || format!("i{number} restarts because it has diverged"));
            node.run = ProcessState::Down;
            node.disk.crash(0, self.now_us)?;
            return self.start(number);
        }
        self.trace.log(self.now_us, || format!("i{number} discards its data"));
        self.wipes += 1;
        node.discard_data(Some(node.uuid()));
        self.start(number)
    }

    /// Takes over as the master of a new term: stops following, records the term, then accepts writes.
    fn take_over(&mut self, number: u64) {
        let Some(process) = self.process(number) else { return };
        let Some(term) = process.master_term().filter(|_| !process.is_writable && !process.is_changing) else { return };
        process.is_changing = true;
        process.stop_following(term);
        let seen = Some(term).filter(|term| *term > process.store.last_term);
        self.start_disk_write(
            number,
            Transaction { raft: None, rows: vec![], followed_term: seen, on_durable: OnDurable::TookOver { term } },
        );
    }

    pub fn on_takeover_durable(&mut self, number: u64, term: u64) -> CheckResult {
        let Some(process) = self.process(number) else { return Ok(()) };
        process.is_changing = false;
        process.store.last_term = process.store.last_term.max(term);
        process.is_writable = process.master_term().is_some();
        if process.is_writable {
            // Write a marker row for the new term. Reads wait until it is replicated, because a member that has it also
            // has all earlier data.
            self.write_rows(number, vec![Change::Term(term)], OnDurable::Written);
            self.changes_of_master += 1;
            self.trace.log(self.now_us, || format!("i{number} accepts writes as the master of term {term}"));
        }
        self.on_catalog_change(number)
    }

    /// Stops this instance from following any other, for a term that has no master yet.
    pub fn fence(&mut self, number: u64, replicaset: &ReplicasetName, term: u64, reach: Option<Vclock>) -> CheckResult {
        let now_us = self.now_us;
        let Some(process) = self.process(number).filter(|process| !process.is_changing) else { return Ok(()) };
        let is_due = process.state.topology.replicasets.get(replicaset);
        if !is_due.is_some_and(|replicaset| replicaset.master_term == term && replicaset.master.is_none()) {
            return Ok(());
        }
        process.is_changing = true;
        process.is_writable = false;
        process.fencing = Some(PendingFence { term, reach: reach.unwrap_or_default(), until_us: now_us + CATCH_UP_US });
        self.continue_fencing(number);
        Ok(())
    }

    /// Stops replicating from the old master, once its rows have arrived or after a short timeout. This completes the
    /// fencing.
    pub fn continue_fencing(&mut self, number: u64) {
        let now_us = self.now_us;
        let Some(process) = self.process(number) else { return };
        let is_due = |f: &mut PendingFence| process.store.clock.covers(&f.reach) || now_us >= f.until_us;
        let Some(PendingFence { term, .. }) = process.fencing.take_if(is_due) else { return };
        process.stop_following(term);
        self.start_disk_write(
            number,
            Transaction { raft: None, rows: vec![], followed_term: None, on_durable: OnDurable::Fenced { term } },
        );
    }

    /// Finishes a fence, once all rows received before it are on disk.
    pub fn on_fence_durable(&mut self, number: u64, term: u64) -> CheckResult {
        let matches_history = self.check_history(number);
        let Some(process) = self.process(number) else { return Ok(()) };
        process.is_changing = false;
        if matches_history {
            let kept = MemberPosition::new(process.store.number, process.store.clock.clone());
            process.fenced = Some(FenceReport { term, kept });
        }
        self.on_catalog_change(number)
    }

    /// Starts to follow the master of a term.
    pub fn follow(&mut self, number: u64, replicaset: &ReplicasetName, follows: Upstream) -> CheckResult {
        let is_early = self.options.defect == Some(Defect::FollowsEarly);
        let Some(process) = self.process(number).filter(|process| !process.is_changing) else { return Ok(()) };
        let Some(record) = process.state.topology.replicasets.get(replicaset) else { return Ok(()) };
        let is_me = record.master.as_ref() == Some(&process.name);
        // The term's switch point is known only once the term has a master.
        let is_known = record.master.is_some() || is_early;
        if record.master_term != follows.term || !is_known || is_me || process.follows == follows {
            return Ok(());
        }
        process.is_changing = true;
        process.stop_following(0);
        self.start_disk_write(
            number,
            Transaction { raft: None, rows: vec![], followed_term: None, on_durable: OnDurable::Followed { follows } },
        );
        Ok(())
    }

    /// Continues a change of master, once all rows received from the old master are on disk.
    pub fn on_old_master_rows_durable(&mut self, number: u64, follows: Upstream) -> CheckResult {
        let matches_history = self.check_history(number);
        let Some(process) = self.process(number) else { return Ok(()) };
        if !matches_history {
            process.is_changing = false;
            return self.on_catalog_change(number);
        }
        let term = follows.term;
        let seen = Some(term).filter(|term| *term > process.store.last_term);
        self.start_disk_write(
            number,
            Transaction {
                raft: None,
                rows: vec![],
                followed_term: seen,
                on_durable: OnDurable::TermRecorded { follows, term },
            },
        );
        Ok(())
    }

    pub fn on_term_recorded(&mut self, number: u64, follows: Upstream, term: u64) -> CheckResult {
        let Some(process) = self.process(number) else { return Ok(()) };
        process.is_changing = false;
        process.store.last_term = process.store.last_term.max(term);
        process.follows = follows;
        self.request_rows_from_master(number);
        self.on_catalog_change(number)
    }

    /// Reports a pending schema change as applied on this instance.
    pub fn change_schema(&mut self, number: u64, id: u64) {
        let Some(process) = self.process(number) else { return };
        if process.state.schema.pending.has(id) {
            process.schema.retain(|id, _| process.state.schema.pending.has(*id));
            process.schema.insert(id, None);
            self.send_reports(number);
        }
    }
}

impl Process {
    pub fn stop_following(&mut self, term: u64) {
        self.follows = Upstream { term, peers: BTreeSet::new() };
        self.pull = None;
        self.master_contact_us = None;
    }

    /// The number of the machine that this instance follows.
    pub fn upstream_node_number(&self) -> Option<u64> {
        self.follows.peers.first().map(|peer| number_of(peer))
    }

    fn is_linked(&self, now_us: u64) -> bool {
        self.master_contact_us.is_some_and(|at_us| now_us < at_us + FOLLOWER_TIMEOUT_US)
    }

    fn report(&mut self, now_us: u64, defect: Option<Defect>) -> InstanceReport {
        let topology = &self.state.topology;
        let Some(record) = topology.instances.get(&self.name) else { return InstanceReport::default() };
        let Some(replicaset) = topology.replicasets.get(&record.replicaset) else { return InstanceReport::default() };
        let is_master = replicaset.master.as_ref() == Some(&self.name);
        let members = topology.members(&replicaset.name).filter(|member| member.is_online());
        let seen =
            |uuid: &str| self.acks.followers.get(uuid).is_some_and(|seen| now_us < seen.at_us + FOLLOWER_TIMEOUT_US);
        let followers: Vec<_> = members.filter(|member| seen(&member.uuid)).collect();
        let in_step = is_master.then(|| CaughtUpReplicas {
            term: replicaset.master_term,
            members: self.acks.add_in_sync_candidates(&followers, &self.store.clock, self.store.number, defect),
        });
        let follows = |master: &Instance| {
            self.upstream_node_number() == Some(number_of(master.name.as_str())) && self.is_linked(now_us)
        };
        let is_in_place = topology.is_replicating(record, follows);
        let after_us = self.state.settings.integer_as_usize(Setting::OfflineAfterMs) as u64 * 1_000;
        let stuck = self.acks.stalled_members(&self.state, self.store.number, after_us, now_us);
        InstanceReport {
            incarnation: Some(self.incarnation),
            silent_ms: 0,
            absent_ms: 0,
            memory_bytes: None,
            lease_left_ms: 0,
            assignment_version: topology.assignment_version(record),
            ready: self.incarnation > 0 && is_in_place && !self.is_diverged && record.state != InstanceState::Expelled,
            diverged: self.is_diverged,
            disk_full: false,
            lacks_memory: false,
            missing_buckets: 0,
            max_format: Format::FIRST,
            follows: Some(self.follows.clone()),
            schema: self.schema.clone(),
            fenced: self.fenced.clone(),
            stuck: if is_master { stuck } else { BTreeSet::new() },
            caught_up: in_step,
        }
    }
}
