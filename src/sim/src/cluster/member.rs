//! An instance as a member of its replicaset: it reports to the leader, follows a master, takes over as master, and
//! discards diverged data. Mirrors the module's `governor::report`, `replication::history` and `mastership`.

use super::acks::LINK_US;
use super::journal::Transaction;
use super::letter::{CallId, Letter};
use super::node::{Fencing, Process, Run, Then, number_of};
use super::store::Change;
use super::world::World;
use crate::invariants::Verdict;
use crate::scenario::Defect;
use catalog::{Instance, InstanceState, Setting};
use governor::{Fenced, Follows, InStep, Observed, SchemaReport};
use model::{Format, ReplicasetName};
use replication::{Kept, Vclock, lease};
use std::collections::BTreeSet;

/// The longest time that a report is held back while nothing changes.
const PING_US: u64 = 100_000;
/// The time that a member may take to catch up with the old master.
const REACH_US: u64 = 500_000;

impl World {
    /// Handles the leader's request for a report.
    pub fn asked(&mut self, number: u64, from: u64, (call, stamp_us, lease_us): (CallId, u64, u64)) {
        let (now_us, is_me) = (self.now_us, number == from);
        let Some(process) = self.process(number) else { return };
        if !is_me {
            process.lease_end_us = process.lease_end_us.max(lease::end(stamp_us, lease_us));
        }
        process.held.insert(from, (call, now_us));
        self.tell(number);
    }

    /// Responds to pending report requests if the report has changed or they have waited long enough.
    pub fn tell(&mut self, number: u64) {
        let (now_us, clock_us) = (self.now_us, self.clock_of(number));
        let Some(node) = self.nodes.get(&number) else { return };
        let (is_full, reads, defect) = (node.disk.is_full(now_us), node.reads, self.options.defect);
        let Some(process) = self.process(number) else { return };
        if process.held.is_empty() {
            return;
        }
        let report = Observed { full: is_full, reads, ..process.report(now_us, defect) };
        let last_reports = &mut process.told;
        let is_answered = |from: &u64, (_, since_us): &mut (CallId, u64)| {
            last_reports.insert(*from, report.clone()).as_ref() != Some(&report) || now_us >= *since_us + PING_US
        };
        let answered: Vec<(u64, (CallId, u64))> = process.held.extract_if(.., is_answered).collect();
        process.was_ready |= report.ready && !answered.is_empty();
        for (from, (call, _)) in answered {
            let report = Box::new(report.clone());
            self.send(number, from, Letter::Report { call, report, stamp_us: clock_us });
        }
    }

    /// Reacts to a catalog change on this instance.
    pub fn on_change(&mut self, number: u64) -> Verdict {
        let now_us = if self.options.defect == Some(Defect::BlamesNewFollowers) { 0 } else { self.now_us };
        let Some(process) = self.process(number) else { return Ok(()) };
        process.acks.on_change((&process.name, process.store.number), &process.state, now_us);
        if process.master_term().is_none() {
            process.is_writable = false;
        }
        let is_set_free = process.record().is_some_and(|me| me.uuid == process.uuid && me.transfer.is_some());
        process.is_stray |= is_set_free && process.incarnation > 0;
        let seen = process.store.seen;
        let is_past = process.replicaset().is_some_and(|replicaset| replicaset.history.is_past(seen));
        if is_past && process.incarnation > 0 {
            self.look_for_tail(number);
        }
        self.take_over(number);
        self.follow_moves(number)?;
        self.relocate(number)?;
        self.place_newcomers(number);
        self.tell(number);
        self.answer_clients(number)?;
        self.plan(number)
    }

    /// Returns whether this instance's rows match its replicaset's history. If they do not, marks it as diverged for
    /// good.
    fn look_for_tail(&mut self, number: u64) -> bool {
        let skips_check = self.options.defect == Some(Defect::ForgetsCuts);
        let Some(process) = self.process(number) else { return false };
        let is_master = process.replicaset().is_some_and(|r| r.master.as_ref() == Some(&process.name));
        let divergence = process.replicaset().and_then(|r| r.history.stray(process.store.seen, &process.store.clock));
        let Some(divergence) = divergence.filter(|_| !is_master && !skips_check) else { return !process.is_stray };
        if !process.is_stray {
            process.is_stray = true;
            process.follow_nobody(0);
            self.trace.say(self.now_us, || format!("i{number} has diverged: {divergence}"));
        }
        false
    }

    /// Discards the data of a diverged instance once it is not needed and has no vote. An incarnation that reported
    /// ready may be about to get a vote, so it restarts first.
    pub fn begin_anew_if_possible(&mut self, number: u64) -> Verdict {
        let is_trusting = self.options.defect == Some(Defect::WipesAtOnce);
        let Some(process) = self.process(number).filter(|process| process.is_stray) else { return Ok(()) };
        let Some(me) = process.record() else { return Ok(()) };
        let is_counted_on = me.is_counted_on(process.incarnation) && !is_trusting;
        let is_voter = process.raft.membership().is_voter(process.raft_id);
        if is_counted_on || is_voter || !process.state.topology.can_spare(me) {
            return Ok(());
        }
        let was_ready = process.was_ready;
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        if was_ready && !is_trusting {
            self.trace.say(self.now_us, || format!("i{number} restarts because it has diverged"));
            node.run = Run::Down;
            node.disk.crash(0, self.now_us)?;
            return self.start(number);
        }
        self.trace.say(self.now_us, || format!("i{number} discards its data"));
        self.wipes += 1;
        node.discard_data(Some(node.uuid()));
        self.start(number)
    }

    /// Takes over as the master of a new term: stops following, records the term, then accepts writes.
    fn take_over(&mut self, number: u64) {
        let Some(process) = self.process(number) else { return };
        let Some(term) = process.master_term().filter(|_| !process.is_writable && !process.is_changing) else { return };
        process.is_changing = true;
        process.follow_nobody(term);
        let seen = Some(term).filter(|term| *term > process.store.seen);
        self.write(number, Transaction { raft: None, rows: vec![], seen, then: Then::Led { term } });
    }

    pub fn led(&mut self, number: u64, term: u64) -> Verdict {
        let Some(process) = self.process(number) else { return Ok(()) };
        process.is_changing = false;
        process.store.seen = process.store.seen.max(term);
        process.is_writable = process.master_term().is_some();
        if process.is_writable {
            // A member that has this row has all data from before the term, so reads wait for it.
            self.write_rows(number, vec![Change::Term(term)], Then::Written);
            self.changes_of_master += 1;
            self.trace.say(self.now_us, || format!("i{number} accepts writes as the master of term {term}"));
        }
        self.on_change(number)
    }

    /// Stops this instance from following any other, for a term that has no master yet.
    pub fn fence(&mut self, number: u64, replicaset: &ReplicasetName, term: u64, reach: Option<Vclock>) -> Verdict {
        let now_us = self.now_us;
        let Some(process) = self.process(number).filter(|process| !process.is_changing) else { return Ok(()) };
        let is_due = process.state.topology.replicasets.get(replicaset);
        if !is_due.is_some_and(|replicaset| replicaset.master_term == term && replicaset.master.is_none()) {
            return Ok(());
        }
        process.is_changing = true;
        process.is_writable = false;
        process.fencing = Some(Fencing { term, reach: reach.unwrap_or_default(), until_us: now_us + REACH_US });
        self.go_on_fencing(number);
        Ok(())
    }

    /// Completes a fence once the old master's rows have arrived, or after a short timeout.
    pub fn go_on_fencing(&mut self, number: u64) {
        let now_us = self.now_us;
        let Some(process) = self.process(number) else { return };
        let is_due = |f: &mut Fencing| process.store.clock.covers(&f.reach) || now_us >= f.until_us;
        let Some(Fencing { term, .. }) = process.fencing.take_if(is_due) else { return };
        process.follow_nobody(term);
        self.write(number, Transaction { raft: None, rows: vec![], seen: None, then: Then::Fenced { term } });
    }

    /// Finishes a fence, once all rows received before it are on disk.
    pub fn fenced(&mut self, number: u64, term: u64) -> Verdict {
        let matches_history = self.look_for_tail(number);
        let Some(process) = self.process(number) else { return Ok(()) };
        process.is_changing = false;
        if matches_history {
            let kept = Kept::new(process.store.number, process.store.clock.clone());
            process.fenced = Some(Fenced { term, kept });
        }
        self.on_change(number)
    }

    /// Starts to follow the master of a term.
    pub fn follow(&mut self, number: u64, replicaset: &ReplicasetName, follows: Follows) -> Verdict {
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
        process.follow_nobody(0);
        self.write(number, Transaction { raft: None, rows: vec![], seen: None, then: Then::Followed { follows } });
        Ok(())
    }

    /// Continues a change of master, once all rows received from the old master are on disk.
    pub fn followed(&mut self, number: u64, follows: Follows) -> Verdict {
        let matches_history = self.look_for_tail(number);
        let Some(process) = self.process(number) else { return Ok(()) };
        if !matches_history {
            process.is_changing = false;
            return self.on_change(number);
        }
        let term = follows.term;
        let seen = Some(term).filter(|term| *term > process.store.seen);
        self.write(number, Transaction { raft: None, rows: vec![], seen, then: Then::Noted { follows, term } });
        Ok(())
    }

    pub fn noted(&mut self, number: u64, follows: Follows, term: u64) -> Verdict {
        let Some(process) = self.process(number) else { return Ok(()) };
        process.is_changing = false;
        process.store.seen = process.store.seen.max(term);
        process.follows = follows;
        self.pull(number);
        self.on_change(number)
    }

    /// Reports the pending schema change as applied on this instance.
    pub fn change_schema(&mut self, number: u64, id: u64) {
        let Some(process) = self.process(number) else { return };
        if process.state.schema.pending.as_ref().is_some_and(|pending| pending.id == id) {
            process.schema = Some(SchemaReport { id, error: None });
            self.tell(number);
        }
    }
}

impl Process {
    pub fn follow_nobody(&mut self, term: u64) {
        self.follows = Follows { term, peers: BTreeSet::new() };
        self.pull = None;
        self.heard_master_us = None;
    }

    /// The number of the machine that this instance follows.
    pub fn followed(&self) -> Option<u64> {
        self.follows.peers.first().map(|peer| number_of(peer))
    }

    fn is_linked(&self, now_us: u64) -> bool {
        self.heard_master_us.is_some_and(|at_us| now_us < at_us + LINK_US)
    }

    fn report(&mut self, now_us: u64, defect: Option<Defect>) -> Observed {
        let topology = &self.state.topology;
        let Some(record) = topology.instances.get(&self.name) else { return Observed::default() };
        let Some(replicaset) = topology.replicasets.get(&record.replicaset) else { return Observed::default() };
        let is_master = replicaset.master.as_ref() == Some(&self.name);
        let members = topology.members(&replicaset.name).filter(|member| member.is_online());
        let seen = |uuid: &str| self.acks.followers.get(uuid).is_some_and(|seen| now_us < seen.at_us + LINK_US);
        let followers: Vec<_> = members.filter(|member| seen(&member.uuid)).collect();
        let mine = (&self.store.clock, self.store.number);
        let in_step = is_master
            .then(|| InStep { term: replicaset.master_term, members: self.acks.promise(&followers, mine, defect) });
        let follows =
            |master: &Instance| self.followed() == Some(number_of(master.name.as_str())) && self.is_linked(now_us);
        let is_in_place = topology.is_in_place(record, follows);
        let after_us = self.state.settings.count(Setting::OfflineAfterMs) as u64 * 1_000;
        let stuck = self.acks.stuck(&self.state, self.store.number, after_us, now_us);
        Observed {
            incarnation: Some(self.incarnation),
            silent_ms: 0,
            absent_ms: 0,
            memory_bytes: None,
            lease_left_ms: 0,
            seen: topology.part_version(record),
            ready: self.incarnation > 0 && is_in_place && !self.is_stray && record.state != InstanceState::Expelled,
            stray: self.is_stray,
            full: false,
            lacks_memory: false,
            missing_buckets: 0,
            reads: Format::FIRST,
            follows: Some(self.follows.clone()),
            schema: self.schema.clone(),
            fenced: self.fenced.clone(),
            stuck: if is_master { stuck } else { BTreeSet::new() },
            in_step,
        }
    }
}
