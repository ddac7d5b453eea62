//! What a leader notes while it leads, and the view that it plans on.
//!
//! Responses and silence of instances come in, rounds in which a majority confirmed the leader, and ends of steps; out
//! go the stamps that renew leases, and a `View`. No other instance keeps any of this: the next leader begins by asking
//! all of them again.
//!
//! All times are nanoseconds of the leader's own clock, which are never compared with another instance's:
//!
//! ```text
//! look            nothing is known yet, so no instance is judged
//! heard i2, 10    i2 answered, with its stamp 10
//! confirmed       a majority says, in a round begun since, that this instance still leads
//! stamp i2 -> 10  the next question to i2 sends the stamp back, which renews its lease
//! look            a plan may count on i2's report, and knows when its lease is over
//! ```

use crate::survey::{Census, Occasion, Survey};
use crate::{Action, Observed, Raft, View, first_step, rules};
use catalog::topology::Topology;
use catalog::{MoveId, SchemaId, Setting, State};
use model::{InstanceName, ReplicasetName, TierName};
use replication::lease::Grants;
use std::collections::BTreeMap;
use std::sync::Arc;

const MS: u64 = 1_000_000;
/// How long a step that failed rests.
const REST: u64 = 250 * MS;

/// What a leader notes in one Raft term.
#[derive(Debug)]
pub struct Leader {
    /// When the last round began that confirmed this leader; 0 before the first.
    confirmed: u64,
    instances: BTreeMap<InstanceName, Known>,
    /// Steps under way and those that rest, by their keys, and until when they do.
    busy: BTreeMap<String, u64>,
    pending_since: Option<(SchemaId, u64)>,
    moves_since: BTreeMap<MoveId, u64>,
    /// When the leader last looked at the cluster.
    looked: u64,
    /// How often the leader looks at least, unless its process stands still.
    looks_every: u64,
    survey: Arc<Survey>,
    /// The latest version among each tier's records, and since when it has been.
    calm_since: BTreeMap<TierName, (u64, u64)>,
    /// The catalog version, busy steps and second for which the rules of placement wanted nothing.
    idle: Option<(u64, usize, u64)>,
}

/// What the leader notes of one instance.
#[derive(Debug)]
struct Known {
    /// Since when the instance is observed. What was granted before counts as granted then.
    since: u64,
    heard: u64,
    grants: Grants,
    report: Option<Observed>,
    /// Nothing listens at its address: no need to wait for more silence.
    is_gone: bool,
    /// The instance's process has ended, and its lease with it.
    has_ended: bool,
}

impl Known {
    fn silent_ms(&self, now: u64) -> u64 {
        if self.is_gone { u64::MAX } else { now.saturating_sub(self.heard) / MS }
    }

    fn observed(&self, now: u64, lease: u64) -> Observed {
        let lease_left = if self.has_ended { 0 } else { self.grants.over_at(self.since, lease).saturating_sub(now) };
        let report = self.report.clone().unwrap_or_default();
        Observed {
            absent_ms: now.saturating_sub(self.heard) / MS,
            silent_ms: self.silent_ms(now),
            lease_left_ms: lease_left.div_ceil(MS),
            ..report
        }
    }
}

impl Leader {
    /// A term begins. `looks_every`: how often `look` will be called at least.
    pub fn new(now: u64, looks_every: u64) -> Self {
        Self {
            confirmed: 0,
            instances: BTreeMap::new(),
            busy: BTreeMap::new(),
            pending_since: None,
            moves_since: BTreeMap::new(),
            looked: now,
            looks_every,
            survey: Arc::default(),
            calm_since: BTreeMap::new(),
            idle: None,
        }
    }

    /// A majority has confirmed that this instance leads, in a round that began then.
    pub fn confirmed(&mut self, began: u64) {
        self.confirmed = began;
    }

    /// When the last round began that confirmed this leader; also this instance's own stamp, for nothing travels to it.
    pub fn confirmed_at(&self) -> u64 {
        self.confirmed
    }

    /// Observes an instance from now on, if it does not yet.
    pub fn observe(&mut self, name: &InstanceName, now: u64) {
        self.instances.entry(name.clone()).or_insert_with(|| Known {
            since: now,
            heard: now,
            grants: Grants::default(),
            report: None,
            is_gone: false,
            has_ended: false,
        });
    }

    /// Stops observing all instances but these.
    pub fn retain(&mut self, stays: impl Fn(&InstanceName) -> bool) {
        self.instances.retain(|name, _| stays(name));
    }

    /// The stamp to send back to an instance with the next question; 0 when there is none.
    pub fn stamp(&mut self, name: &InstanceName) -> u64 {
        let Some(known) = self.instances.get_mut(name) else { return 0 };
        known.grants.confirmed(self.confirmed);
        known.grants.stamp()
    }

    /// An instance answered, with a stamp of its clock unless it is this one. Returns whether the report is news.
    pub fn heard(
        &mut self,
        name: &InstanceName,
        report: Observed,
        stamp: Option<u64>,
        topology: &Topology,
        now: u64,
    ) -> bool {
        let Some(known) = self.instances.get_mut(name) else { return false };
        (known.is_gone, known.has_ended, known.heard) = (false, false, now);
        // An instance that does not know its present part may take itself for the master that it was: it gets no lease.
        let is_current = topology.instances.get(name).is_some_and(|i| topology.part_version(i) == report.seen);
        if let Some(stamp) = stamp.filter(|_| is_current) {
            known.grants.heard(stamp, now);
        }
        let is_news = known.report.as_ref() != Some(&report);
        known.report = Some(report);
        is_news
    }

    /// An instance did not answer. `is_gone`: nothing listens at its address; `has_ended`: its process is known to have
    /// ended.
    pub fn missed(&mut self, name: &InstanceName, is_gone: bool, has_ended: bool) {
        if let Some(known) = self.instances.get_mut(name) {
            (known.is_gone, known.has_ended) = (is_gone, is_gone && has_ended);
        }
    }

    /// What an instance said last; None before it was heard.
    pub fn report(&self, name: &InstanceName) -> Option<&Observed> {
        self.instances.get(name)?.report.as_ref()
    }

    /// How long an instance has been silent; `u64::MAX` when nothing listens at its address.
    pub fn silent_ms(&self, name: &InstanceName, now: u64) -> u64 {
        self.instances.get(name).map_or(0, |known| known.silent_ms(now))
    }

    /// A step is carried out, which is not planned again before this time.
    pub fn begin(&mut self, key: String, until: u64) {
        self.busy.insert(key, until);
    }

    /// A step has ended; one that failed rests.
    pub fn ended(&mut self, key: &str, is_done: bool, now: u64) {
        if let Some(until) = self.busy.get_mut(key) {
            *until = if is_done { now } else { now + REST };
        }
    }

    /// Masters have told of their rows.
    pub fn surveyed(
        &mut self,
        state: &State,
        occasion: Occasion,
        answers: impl IntoIterator<Item = (ReplicasetName, Census)>,
    ) {
        Arc::make_mut(&mut self.survey).take(state, occasion, answers);
        self.idle = None;
    }

    pub fn survey(&self) -> &Survey {
        &self.survey
    }

    /// As the function `plan`, but that tiers are weighed only when something has changed, and once a second.
    pub fn plan(&mut self, view: &View<'_>) -> Option<Action> {
        let occasion = Some((view.state.version, view.busy.len(), self.looked / (1_000 * MS)));
        let action = first_step(view, rules::URGENT)
            .or_else(|| (self.idle != occasion).then(|| first_step(view, rules::PLACING))?);
        self.idle = occasion.filter(|_| action.is_none());
        action
    }

    /// What to plan on.
    pub fn look<'s>(&mut self, state: &'s State, raft: Raft, now: u64) -> View<'s> {
        self.excuse_stop(now);
        let pending = state.schema.pending.as_ref().map(|pending| pending.id);
        if self.pending_since.map(|(id, _)| id) != pending {
            self.pending_since = pending.map(|id| (id, now));
        }
        let is_unbraked = state.settings.boolean(Setting::Balance) && state.settings.count(Setting::MoveMibPerS) == 0;
        self.moves_since.retain(|id, _| is_unbraked && state.placement.moves.contains_key(id));
        for id in state.placement.moves.keys() {
            self.moves_since.entry(*id).or_insert(now);
        }
        let calm = |tier: &TierName| {
            let version =
                state.topology.instances_of(tier).map(|one| state.topology.part_version(one)).max().unwrap_or(0);
            (
                tier.clone(),
                self.calm_since.get(tier).copied().filter(|(known, _)| *known == version).unwrap_or((version, now)),
            )
        };
        self.calm_since = state.topology.tiers.keys().map(calm).collect();
        self.busy.retain(|_, until| *until > now);
        let lease = state.settings.count(Setting::LeaseMs) as u64 * MS;
        let since_ms = |since: u64| now.saturating_sub(since) / MS;
        let observed = |(name, known): (&InstanceName, &Known)| (name.clone(), known.observed(now, lease));
        View {
            state,
            raft,
            instances: self.instances.iter().map(observed).collect(),
            pending_ms: self.pending_since.map_or(0, |(_, since)| since_ms(since)),
            moves_ms: self.moves_since.iter().map(|(id, since)| (*id, since_ms(*since))).collect(),
            busy: self.busy.keys().cloned().collect(),
            survey: Arc::clone(&self.survey),
            calm_ms: self.calm_since.iter().map(|(tier, (_, since))| (tier.clone(), since_ms(*since))).collect(),
        }
    }

    /// While this process stood still, or its machine was suspended, it heard nothing and did nothing: that is not the
    /// others' silence, nor does it count for what takes its time.
    fn excuse_stop(&mut self, now: u64) {
        let passed = now.saturating_sub(std::mem::replace(&mut self.looked, now));
        if passed > 2 * self.looks_every {
            let excuse = |since: &mut u64| *since = now.min(*since + passed);
            self.instances.values_mut().for_each(|known| excuse(&mut known.heard));
            self.moves_since.values_mut().for_each(excuse);
            self.pending_since.iter_mut().for_each(|(_, since)| excuse(since));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::{PendingChange, Schema, Shared};
    use model::SchemaChange;

    const LOOK: u64 = 50 * MS;

    fn look(leader: &mut Leader, now: u64) -> Observed {
        let state = State::default();
        leader.look(&state, Raft::default(), now).instances.remove(&"i2".into()).unwrap()
    }

    fn leader() -> Leader {
        let mut leader = Leader::new(0, LOOK);
        leader.observe(&"i2".into(), 0);
        leader
    }

    #[test]
    fn silence_while_the_leader_stood_still_is_not_the_others() {
        let mut leader = leader();
        assert_eq!(look(&mut leader, LOOK).silent_ms, 50);
        assert_eq!(look(&mut leader, LOOK + 900 * MS).silent_ms, 50);
        assert_eq!(look(&mut leader, 2 * LOOK + 900 * MS).silent_ms, 100);
    }

    #[test]
    fn a_schema_change_does_not_age_while_the_machine_is_suspended() {
        let change = SchemaChange::DropTable { table: "t".into(), cascade: false };
        let pending = PendingChange { id: 1, change, table: 1024, index: 1, timeout_ms: 100, staging: None };
        let mut schema = Schema::default();
        schema.pending = Some(pending);
        let state = State { schema: Shared::new(schema), ..State::default() };
        let mut leader = Leader::new(0, LOOK);
        let mut pending_ms = |now| leader.look(&state, Raft::default(), now).pending_ms;
        assert_eq!(pending_ms(0), 0);
        assert_eq!(pending_ms(LOOK), 50);
        assert_eq!(pending_ms(LOOK + 3_600_000 * MS), 50);
        assert_eq!(pending_ms(2 * LOOK + 3_600_000 * MS), 100);
    }

    #[test]
    fn who_is_gone_is_silent_for_ever_and_has_a_lease_until_its_process_has_ended() {
        let mut leader = leader();
        leader.missed(&"i2".into(), true, false);
        let observed = look(&mut leader, MS);
        assert!(observed.silent_ms == u64::MAX && observed.lease_left_ms > 0);
        leader.missed(&"i2".into(), true, true);
        assert_eq!(look(&mut leader, MS).lease_left_ms, 0);
        leader.missed(&"i2".into(), false, true);
        assert!(look(&mut leader, MS).lease_left_ms > 0);
    }

    #[test]
    fn who_does_not_know_its_part_gets_no_lease() {
        let mut leader = leader();
        let name: InstanceName = "i2".into();
        assert!(leader.heard(&name, Observed::default(), Some(7), &Topology::default(), MS));
        assert!(!leader.heard(&name, Observed::default(), Some(8), &Topology::default(), MS), "no news");
        leader.confirmed(2 * MS);
        assert_eq!(leader.stamp(&name), 0);
    }

    #[test]
    fn a_step_that_failed_rests() {
        let mut leader = leader();
        let state = State::default();
        let is_busy = |leader: &mut Leader, now| leader.look(&state, Raft::default(), now).busy.contains("step");
        leader.begin("step".into(), u64::MAX);
        assert!(is_busy(&mut leader, LOOK));
        leader.ended("step", false, LOOK);
        assert!(is_busy(&mut leader, LOOK + REST - 1) && !is_busy(&mut leader, LOOK + REST));
        leader.begin("step".into(), u64::MAX);
        leader.ended("step", true, LOOK + REST);
        assert!(!is_busy(&mut leader, LOOK + REST));
    }
}
