//! The leader's observations during its term, from which it builds the view for planning.
//!
//! The inputs are responses and timeouts of instances, confirmations of leadership by a majority, and completed steps.
//! The outputs are the timestamps that renew leases, and a `View`. None of this is replicated: the next leader polls
//! all instances again.
//!
//! All times are nanoseconds of the leader's own clock, which are never compared with another instance's:
//!
//! ```text
//! view                  nothing is known yet, so no instance is marked online or offline
//! record_report i2, 10  i2 responded, with its timestamp 10
//! confirmed             a majority confirms this leader, in a round that began after that
//! stamp i2 -> 10        the next request to i2 returns the timestamp, which renews its lease
//! view                  a plan can use i2's report, and knows when its lease expires
//! ```

use crate::survey::{SizeReport, SizeSurvey, SurveyReason};
use crate::{Action, InstanceReport, RaftMembership, View, first_step, rules};
use catalog::topology::Topology;
use catalog::{MoveId, SchemaChangeId, Setting, State};
use model::{InstanceName, ReplicasetName, TierName};
use replication::lease::LeaseGrants;
use std::collections::BTreeMap;
use std::sync::Arc;

const MS: u64 = 1_000_000;
/// The delay before a failed step is retried.
const RETRY_DELAY: u64 = 250 * MS;

/// The leader's record of an instance that has not responded.
#[derive(Clone, Copy, Debug)]
pub struct NoResponse {
    /// Nothing listens at its address.
    pub is_port_closed: bool,
    /// Its process is known to have exited.
    pub has_exited: bool,
}

/// The governor's state on the leader during one Raft term.
#[derive(Debug)]
pub struct Leader {
    /// The start of the last round that confirmed this leader; 0 before the first.
    confirmed_at: u64,
    instances: BTreeMap<InstanceName, InstanceObservation>,
    /// Steps that are running or backing off, by key, with the time until which they are not planned again.
    busy: BTreeMap<String, u64>,
    pending_since: BTreeMap<SchemaChangeId, u64>,
    moves_since: BTreeMap<MoveId, u64>,
    /// The time when the governor's input (`View`) was last built.
    last_view: u64,
    /// The longest expected interval between calls of `view`. A longer one means that the process was paused.
    looks_every: u64,
    size_survey: Arc<SizeSurvey>,
    /// The latest version among each tier's records, and the time when it was first seen.
    calm_since: BTreeMap<TierName, (u64, u64)>,
    /// The inputs with which the placement rules last returned no step: (catalog version, number of busy steps, time in
    /// seconds).
    idle: Option<(u64, usize, u64)>,
}

/// The leader's observations of one instance.
#[derive(Debug)]
struct InstanceObservation {
    /// The start of observation. Leases from earlier leaders are assumed to have been granted at this time.
    since: u64,
    last_response: u64,
    grants: LeaseGrants,
    report: Option<InstanceReport>,
    /// Nothing listens at its address, so there is no need to wait for a timeout.
    is_port_closed: bool,
    /// The instance's process has exited, which ends its lease.
    has_exited: bool,
}

impl InstanceObservation {
    fn silent_ms(&self, now: u64) -> u64 {
        if self.is_port_closed { u64::MAX } else { now.saturating_sub(self.last_response) / MS }
    }

    fn observed(&self, now: u64, lease: u64) -> InstanceReport {
        let lease_left =
            if self.has_exited { 0 } else { self.grants.expires_at(self.since, lease).saturating_sub(now) };
        let report = self.report.clone().unwrap_or_default();
        InstanceReport {
            absent_ms: now.saturating_sub(self.last_response) / MS,
            silent_ms: self.silent_ms(now),
            lease_left_ms: lease_left.div_ceil(MS),
            ..report
        }
    }
}

impl Leader {
    /// Creates the governor's state for a new Raft term. `looks_every` is the longest expected interval between calls
    /// of `view`.
    pub fn new(now: u64, looks_every: u64) -> Self {
        Self {
            confirmed_at: 0,
            instances: BTreeMap::new(),
            busy: BTreeMap::new(),
            pending_since: BTreeMap::new(),
            moves_since: BTreeMap::new(),
            last_view: now,
            looks_every,
            size_survey: Arc::default(),
            calm_since: BTreeMap::new(),
            idle: None,
        }
    }

    /// Records that a majority confirmed this leader in a round that started at `began`.
    pub fn record_quorum_confirmation(&mut self, began: u64) {
        self.confirmed_at = began;
    }

    /// Returns the start time of the last check in which a Raft majority confirmed this leader. It is also the leader's
    /// own lease timestamp.
    pub fn leadership_confirmed_at(&self) -> u64 {
        self.confirmed_at
    }

    /// Starts observing an instance, unless it is already observed.
    pub fn start_observing_instance(&mut self, name: &InstanceName, now: u64) {
        self.instances.entry(name.clone()).or_insert_with(|| InstanceObservation {
            since: now,
            last_response: now,
            grants: LeaseGrants::default(),
            report: None,
            is_port_closed: false,
            has_exited: false,
        });
    }

    /// Stops observing all instances but these.
    pub fn retain(&mut self, stays: impl Fn(&InstanceName) -> bool) {
        self.instances.retain(|name, _| stays(name));
    }

    /// Returns the instance's own timestamp to echo in the next request, which renews its lease; 0 if there is none.
    pub fn lease_timestamp(&mut self, name: &InstanceName) -> u64 {
        let Some(known) = self.instances.get_mut(name) else { return 0 };
        known.grants.on_leadership_confirmed(self.confirmed_at);
        known.grants.granted_timestamp()
    }

    /// Records an instance's response, with a timestamp of its clock unless it is the leader. Returns whether the
    /// report changed.
    pub fn record_report(
        &mut self,
        name: &InstanceName,
        report: InstanceReport,
        stamp: Option<u64>,
        topology: &Topology,
        now: u64,
    ) -> bool {
        let Some(known) = self.instances.get_mut(name) else { return false };
        (known.is_port_closed, known.has_exited, known.last_response) = (false, false, now);
        // An instance with an outdated catalog may wrongly believe that it is still master, so it gets no lease.
        let is_current =
            topology.instances.get(name).is_some_and(|i| topology.assignment_version(i) == report.assignment_version);
        if let Some(stamp) = stamp.filter(|_| is_current) {
            known.grants.on_response_timestamp(stamp, now);
        }
        let has_changed = known.report.as_ref() != Some(&report);
        known.report = Some(report);
        has_changed
    }

    /// Records that an instance did not respond. An exit ends its lease only if its port is closed too.
    pub fn record_no_response(&mut self, name: &InstanceName, cause: NoResponse) {
        if let Some(known) = self.instances.get_mut(name) {
            (known.is_port_closed, known.has_exited) = (cause.is_port_closed, cause.is_port_closed && cause.has_exited);
        }
    }

    /// The last report of an instance; None before the first.
    pub fn report(&self, name: &InstanceName) -> Option<&InstanceReport> {
        self.instances.get(name)?.report.as_ref()
    }

    /// Milliseconds since an instance last responded; `u64::MAX` if nothing listens at its address.
    pub fn silent_ms(&self, name: &InstanceName, now: u64) -> u64 {
        self.instances.get(name).map_or(0, |known| known.silent_ms(now))
    }

    /// Marks a step as running, so that it is not planned again before `until`.
    pub fn begin_step(&mut self, key: String, until: u64) {
        self.busy.insert(key, until);
    }

    /// Marks a step as finished. A failed step backs off.
    pub fn end_step(&mut self, key: &str, is_done: bool, now: u64) {
        if let Some(until) = self.busy.get_mut(key) {
            *until = if is_done { now } else { now + RETRY_DELAY };
        }
    }

    /// Records the bucket sizes that masters reported.
    pub fn record_sizes(
        &mut self,
        state: &State,
        occasion: SurveyReason,
        reports: impl IntoIterator<Item = (ReplicasetName, SizeReport)>,
    ) {
        Arc::make_mut(&mut self.size_survey).record(state, occasion, reports);
        self.idle = None;
    }

    pub fn size_survey(&self) -> &SizeSurvey {
        &self.size_survey
    }

    /// Like the function `plan`, but runs the costly placement rules only after a change, or once a second.
    pub fn plan(&mut self, view: &View<'_>) -> Option<Action> {
        let occasion = Some((view.state.version, view.busy.len(), self.last_view / (1_000 * MS)));
        let action = first_step(view, rules::URGENT_RULES)
            .or_else(|| (self.idle != occasion).then(|| first_step(view, rules::PLACEMENT_RULES))?);
        self.idle = occasion.filter(|_| action.is_none());
        action
    }

    /// Builds the input of the governor's rules from the catalog and this leader's observations.
    pub fn view<'s>(&mut self, state: &'s State, raft: RaftMembership, now: u64) -> View<'s> {
        self.discount_pause(now);
        let first_seen = |id| (id, self.pending_since.get(&id).copied().unwrap_or(now));
        self.pending_since = state.schema.pending.iter().map(|pending| first_seen(pending.id)).collect();
        let is_unthrottled =
            state.settings.boolean(Setting::Balance) && state.settings.integer_as_usize(Setting::MoveMibPerS) == 0;
        self.moves_since.retain(|id, _| is_unthrottled && state.placement.moves.contains_key(id));
        for id in state.placement.moves.keys() {
            self.moves_since.entry(*id).or_insert(now);
        }
        let calm = |tier: &TierName| {
            let version =
                state.topology.instances_of(tier).map(|one| state.topology.assignment_version(one)).max().unwrap_or(0);
            (
                tier.clone(),
                self.calm_since.get(tier).copied().filter(|(known, _)| *known == version).unwrap_or((version, now)),
            )
        };
        self.calm_since = state.topology.tiers.keys().map(calm).collect();
        self.busy.retain(|_, until| *until > now);
        let lease = state.settings.integer_as_usize(Setting::LeaseMs) as u64 * MS;
        let since_ms = |since: u64| now.saturating_sub(since) / MS;
        let observed =
            |(name, known): (&InstanceName, &InstanceObservation)| (name.clone(), known.observed(now, lease));
        let view = View {
            state,
            raft,
            instances: self.instances.iter().map(observed).collect(),
            pending_ms: self.pending_since.iter().map(|(id, since)| (*id, since_ms(*since))).collect(),
            moves_ms: self.moves_since.iter().map(|(id, since)| (*id, since_ms(*since))).collect(),
            busy: self.busy.keys().cloned().collect(),
            survey: Arc::clone(&self.size_survey),
            topology_stable_ms: self
                .calm_since
                .iter()
                .map(|(tier, (_, since))| (tier.clone(), since_ms(*since)))
                .collect(),
        };
        let untimed = state.schema.pending.iter().filter(|pending| rules::schema::is_untimed(&view, pending));
        self.pending_since.extend(untimed.map(|pending| (pending.id, now)));
        view
    }

    /// Discounts the time for which this process was paused or its machine suspended. That time counts neither as
    /// silence of other instances nor towards the timeouts of moves and schema changes.
    fn discount_pause(&mut self, now: u64) {
        let passed = now.saturating_sub(std::mem::replace(&mut self.last_view, now));
        if passed > 2 * self.looks_every {
            let shift = |since: &mut u64| *since = now.min(*since + passed);
            self.instances.values_mut().for_each(|known| shift(&mut known.last_response));
            self.moves_since.values_mut().for_each(shift);
            self.pending_since.values_mut().for_each(shift);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::{PendingChange, Schema, Shared};
    use model::SchemaChange;

    const LOOK: u64 = 50 * MS;

    fn look(leader: &mut Leader, now: u64) -> InstanceReport {
        let state = State::default();
        leader.view(&state, RaftMembership::default(), now).instances.remove(&"i2".into()).unwrap()
    }

    fn leader() -> Leader {
        let mut leader = Leader::new(0, LOOK);
        leader.start_observing_instance(&"i2".into(), 0);
        leader
    }

    #[test]
    fn a_pause_of_the_leader_does_not_make_other_instances_look_unresponsive() {
        let mut leader = leader();
        assert_eq!(look(&mut leader, LOOK).silent_ms, 50);
        assert_eq!(look(&mut leader, LOOK + 900 * MS).silent_ms, 50);
        assert_eq!(look(&mut leader, 2 * LOOK + 900 * MS).silent_ms, 100);
    }

    #[test]
    fn a_schema_change_does_not_time_out_while_the_machine_is_suspended() {
        let change = SchemaChange::DropTable { table: "t".into(), cascade: false };
        let pending = PendingChange {
            id: 1,
            change,
            table: 1024,
            index: 1,
            timeout_ms: 100,
            staging: None,
            database: Default::default(),
        };
        let mut schema = Schema::default();
        schema.pending = pending.into();
        let state = State { schema: Shared::new(schema), ..State::default() };
        let mut leader = Leader::new(0, LOOK);
        let mut pending_ms = |now| leader.view(&state, RaftMembership::default(), now).pending_ms[&1];
        assert_eq!(pending_ms(0), 0);
        assert_eq!(pending_ms(LOOK), 50);
        assert_eq!(pending_ms(LOOK + 3_600_000 * MS), 50);
        assert_eq!(pending_ms(2 * LOOK + 3_600_000 * MS), 100);
    }

    #[test]
    fn an_instance_with_a_closed_port_is_offline_but_keeps_its_lease_until_it_exits() {
        let mut leader = leader();
        leader.record_no_response(&"i2".into(), NoResponse { is_port_closed: true, has_exited: false });
        let observed = look(&mut leader, MS);
        assert!(observed.silent_ms == u64::MAX && observed.lease_left_ms > 0);
        leader.record_no_response(&"i2".into(), NoResponse { is_port_closed: true, has_exited: true });
        assert_eq!(look(&mut leader, MS).lease_left_ms, 0);
        leader.record_no_response(&"i2".into(), NoResponse { is_port_closed: false, has_exited: true });
        assert!(look(&mut leader, MS).lease_left_ms > 0);
    }

    #[test]
    fn an_instance_with_an_outdated_catalog_gets_no_lease() {
        let mut leader = leader();
        let name: InstanceName = "i2".into();
        assert!(leader.record_report(&name, InstanceReport::default(), Some(7), &Topology::default(), MS));
        assert!(
            !leader.record_report(&name, InstanceReport::default(), Some(8), &Topology::default(), MS),
            "the report is unchanged"
        );
        leader.record_quorum_confirmation(2 * MS);
        assert_eq!(leader.lease_timestamp(&name), 0);
    }

    #[test]
    fn a_failed_step_backs_off() {
        let mut leader = leader();
        let state = State::default();
        let is_busy =
            |leader: &mut Leader, now| leader.view(&state, RaftMembership::default(), now).busy.contains("step");
        leader.begin_step("step".into(), u64::MAX);
        assert!(is_busy(&mut leader, LOOK));
        leader.end_step("step", false, LOOK);
        assert!(is_busy(&mut leader, LOOK + RETRY_DELAY - 1) && !is_busy(&mut leader, LOOK + RETRY_DELAY));
        leader.begin_step("step".into(), u64::MAX);
        leader.end_step("step", true, LOOK + RETRY_DELAY);
        assert!(!is_busy(&mut leader, LOOK + RETRY_DELAY));
    }
}
