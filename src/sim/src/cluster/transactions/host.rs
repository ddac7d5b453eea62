//! Runs the steps of `transactions::steps` on the simulated clocks, log and network.
//!
//! The defects of the protocol are planted here and in `commit`, as methods that break their contract.

use super::drafts::inserts_of;
use super::fibers::Fiber;
use super::instance::InstanceState;
use super::log::rows_of;
use super::messages::Answer;
use crate::cluster::node::number_of;
use crate::cluster::store::Change;
use crate::scenario::Defect;
use catalog::InstanceState::Expelled;
use model::{Code, Error, ReplicasetName, Result, Table, Timestamp, TransactionId};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use transactions::participant::{TableIntents, lost_error};
use transactions::protocol::{Home, Request, Response};
use transactions::record::{Decision, PreparedHead, write_entry};
use transactions::steps::delivery::{Deliveries, deliver};
use transactions::steps::participant::{fits_one_box_transaction, intents_of};
use transactions::steps::recovery::{MaintenanceState, ObsoleteRecords};
use transactions::steps::{Host, ParticipantHost, Timeouts};
use transactions::{Participants, Phase};

/// These times are shorter than the module's, so that recovery races with live coordinators more often.
const TIMEOUTS: Timeouts = Timeouts { check_ms: 300, silence_ms: 1_000, round_ms: 50, finish_ms: 500 };
pub const CHECK_US: u64 = TIMEOUTS.check_ms * 1_000;
pub const FINISH_US: u64 = TIMEOUTS.finish_ms * 1_000;

/// The host of a participant or of a coordinator.
pub struct SimulatedHost<Role> {
    pub fiber: Fiber,
    pub role: Role,
}

/// The parts of `InstanceState` that the steps use directly.
pub struct ParticipantRole {
    participants: Rc<RefCell<Participants>>,
    deliveries: Rc<Deliveries>,
    obsolete_records: Rc<ObsoleteRecords>,
}

impl Fiber {
    pub fn as_participant(&self) -> SimulatedHost<ParticipantRole> {
        let role = self.state(|all| ParticipantRole {
            participants: Rc::clone(&all.participants),
            deliveries: Rc::clone(&all.deliveries),
            obsolete_records: Rc::clone(&all.obsolete_records),
        });
        SimulatedHost { fiber: self.clone(), role }
    }
}

impl<Role> Host for SimulatedHost<Role> {
    type Address = u64;
    type Deadline = u64;
    const NEVER: u64 = u64::MAX;
    const TIMEOUTS: Timeouts = TIMEOUTS;

    fn after_ms(&self, timeout_ms: u64) -> u64 {
        self.fiber.now_us() + timeout_ms * 1_000
    }

    fn now(&self) -> Timestamp {
        self.fiber.state(|all| all.clock)
    }

    fn tick(&self) -> Timestamp {
        self.fiber.state(InstanceState::tick)
    }

    fn observe(&self, at: Timestamp) {
        self.fiber.state(|all| all.observe(at));
    }

    async fn failpoint(&self, name: &str) {
        self.fiber.at_failpoint(name).await;
    }

    async fn ask(&self, to: &u64, request: Request, deadline_us: u64) -> Result<Response> {
        self.fiber.ask(*to, request, deadline_us.saturating_sub(self.fiber.now_us())).await?.into_response()
    }

    async fn ask_all(&self, requests: Vec<(u64, Request)>, deadline_us: u64) -> Result<Vec<Result<Response>>> {
        let answers = self.fiber.ask_all(requests, deadline_us.saturating_sub(self.fiber.now_us())).await;
        let hides_errors = self.fiber.has_defect(Defect::DeletesDecisionEarly);
        let response = |answer: Result<Answer>| if hides_errors { Ok(Response::Done) } else { answer?.into_response() };
        Ok(answers.into_iter().map(response).collect())
    }
}

impl ParticipantHost for SimulatedHost<ParticipantRole> {
    /// Moves wait for `InstanceState::committed_at` instead, and readers for the whole log.
    type Written = ();

    fn spawn(&self, name: &str, body: impl AsyncFnOnce(&Self) + 'static) -> Result<()> {
        let is_delivery = name == "pico_finish";
        let run = async move |fiber: Fiber| {
            if is_delivery {
                fiber.before_delivery().await;
            }
            body(&fiber.as_participant()).await;
        };
        self.fiber.world(|world| world.spawn(self.fiber.number, run));
        Ok(())
    }

    async fn yield_now(&self) {
        self.fiber.sleep(1).await;
    }

    fn rows_per_slice(&self) -> usize {
        self.fiber.world(|world| world.scenario.rows_per_slice)
    }

    fn resume_maintenance(&self) {
        // Nothing to resume: the instance's periodic work always runs the maintenance.
    }

    fn participants(&self) -> &RefCell<Participants> {
        &self.role.participants
    }

    fn deliveries(&self) -> &Deliveries {
        &self.role.deliveries
    }

    fn obsolete_records(&self) -> &ObsoleteRecords {
        &self.role.obsolete_records
    }

    fn epoch(&self) -> u64 {
        self.fiber.state(|all| all.epoch)
    }

    fn track(&self, id: TransactionId, change: impl FnOnce(&mut MaintenanceState<u64>)) {
        let check_at_us = self.fiber.now_us() + CHECK_US;
        self.fiber.state(|all| change(all.track(id, check_at_us)));
    }

    fn if_tracked<T>(&self, id: TransactionId, change: impl FnOnce(&mut MaintenanceState<u64>) -> T) -> Option<T> {
        self.fiber.state(|all| all.tracked.get_mut(&id).map(change))
    }

    fn set_phase(&self, id: TransactionId, phase: Phase) -> Result<()> {
        self.fiber.state(|all| all.set_phase(id, phase))
    }

    async fn await_not_writing(&self, id: TransactionId, deadline_us: u64) -> Result<()> {
        self.fiber.wait_until(deadline_us, |process| process.transactions.phase(id) != Some(Phase::Writing)).await
    }

    fn begin_in_flight(&self) -> Result<Rc<()>> {
        let is_hidden = self.fiber.has_defect(Defect::SwitchesDuringCommits);
        Ok(if is_hidden { Rc::default() } else { self.fiber.state(|all| Rc::clone(&all.in_flight)) })
    }

    fn unpin_all(&self, id: TransactionId) {
        self.fiber.state(|all| all.unpin_all(id));
    }

    async fn end(&self, id: TransactionId) {
        self.fiber.state(|all| all.end(id));
    }

    fn abort_unprepared(&self, ids: Vec<TransactionId>) {
        self.fiber.state(|all| ids.into_iter().for_each(|id| all.abort_unprepared(id)));
    }

    fn check_started(&self) -> Result<()> {
        Ok(())
    }

    fn is_master(&self) -> Result<bool> {
        Ok(self.fiber.state(|all| all.term.is_some()))
    }

    fn check_serving(&self) -> Result<()> {
        self.fiber.check_serving()
    }

    fn check_definitions(&self, id: TransactionId) -> Result<()> {
        self.fiber.check_definitions(id)
    }

    fn check_no_new_unique_index(&self, _: &[Arc<Table>]) -> Result<()> {
        // The simulated indexes are not unique.
        Ok(())
    }

    fn validate_reads(&self, id: TransactionId, at: Timestamp) -> Result<()> {
        let is_skipped = self.fiber.has_defect(Defect::SkipsValidation);
        if is_skipped { Ok(()) } else { self.fiber.state(|all| all.validate_reads(id, at)) }
    }

    async fn validate_most_reads(&self, _: TransactionId, _: Timestamp) -> Result<()> {
        // `validate_reads` does all of the work, so this only takes time.
        self.fiber.at_failpoint("validation").await;
        Ok(())
    }

    async fn write_prepared(&self, id: TransactionId, home: &Home, at: Timestamp) -> Result<()> {
        let mut entries = Vec::new();
        {
            let participants = self.participants().borrow();
            let names = participants.find(id).ok_or_else(lost_error)?.lock_names(0).flatten();
            names.for_each(|name| write_entry(&participants, id, name, &mut entries));
        }
        let head = PreparedHead { home: home.clone(), prepared_at: at, truncations: Vec::new() };
        self.fiber.write_records(vec![Change::Prepared(id, Some(Box::new((head, entries))))]).await?;
        // A large transaction may run out of memory, and leave its record behind.
        let is_small = fits_one_box_transaction(self, &intents_of(self, id)?);
        if is_small { Ok(()) } else { self.fiber.fail_one_in(20, Code::Storage) }
    }

    async fn delete_prepared(&self, id: TransactionId) -> Result<()> {
        self.fiber.fail_one_in(4, Code::Storage)?;
        self.fiber.write_records(vec![Change::Prepared(id, None)]).await
    }

    fn read_decision(&self, id: TransactionId) -> Result<Option<Decision>> {
        Ok(self.fiber.process(|process| process.store.decisions.get(&id).cloned()))
    }

    async fn write_decision(&self, id: TransactionId, decision: &Decision) -> Result<()> {
        self.fiber.world(|world| world.invariants.history.record_timestamp(id.number, decision.at));
        self.fiber.count(|counts| counts.large += 1);
        self.fiber.write_records(vec![Change::Decided(id, Some(decision.clone()))]).await
    }

    async fn delete_decisions(&self, ids: &[TransactionId]) -> Result<()> {
        self.fiber.write_records(ids.iter().map(|id| Change::Decided(*id, None)).collect()).await
    }

    fn begin_writing_rows(&self) -> Result<()> {
        Ok(())
    }

    async fn write_rows_with_decision(
        &self,
        id: TransactionId,
        intents: &[TableIntents],
        decision: &Decision,
        _: &mut (),
    ) -> Result<()> {
        self.fiber.fail_one_in(100, Code::NotReady)?;
        self.fiber.world(|world| world.invariants.history.record_timestamp(id.number, decision.at));
        let is_distributed = !decision.participants.is_empty();
        let record = is_distributed.then(|| Change::Decided(id, Some(decision.clone())));
        self.fiber.write(&rows_of(intents), decision.at, inserts_of(intents).chain(record).collect()).await?;
        if is_distributed && self.fiber.has_defect(Defect::TellsOutcomeEarly) {
            deliver(self, id, decision.clone());
        }
        Ok(())
    }

    async fn apply_prepared(&self, id: TransactionId, at: Timestamp, _: &mut ()) -> Result<()> {
        let (intents, epoch) = (intents_of(self, id)?, self.epoch());
        let rows = rows_of(&intents);
        if !fits_one_box_transaction(self, &intents) {
            self.participants().borrow_mut().get(id)?.is_partly_applied = true;
            for slice in rows.chunks(self.rows_per_slice()) {
                self.fiber.write(slice, at, Vec::new()).await?;
                if self.epoch() != epoch {
                    return Err(lost_error());
                }
            }
        }
        self.fiber.write(&rows, at, inserts_of(&intents).chain([Change::Prepared(id, None)]).collect()).await
    }

    fn check_in_sync(&self) -> Result<()> {
        let has_members = self.fiber.process(|process| process.acks.rules.has_enough_in_sync(true));
        if has_members { Ok(()) } else { Err(Error::new(Code::TooFewInSync, "too few members in sync")) }
    }

    async fn await_in_sync(&self) -> Result<()> {
        self.fiber.await_replicas(true).await
    }

    async fn await_rows_in_sync(&self, _: ()) -> Result<()> {
        self.await_in_sync().await
    }

    async fn await_visible_in_sync(&self) -> Result<()> {
        if self.fiber.has_defect(Defect::TellsOutcomeEarly) { Ok(()) } else { self.await_in_sync().await }
    }

    async fn await_applied(&self, at: Timestamp, deadline_us: u64) -> Result<()> {
        self.fiber.await_applied(at, deadline_us).await
    }

    fn own_replicaset(&self) -> Result<ReplicasetName> {
        self.fiber.process(|process| process.catalog_entry().map(|me| me.replicaset.clone())).ok_or_else(lost_error)
    }

    fn master_of(&self, replicaset: &ReplicasetName) -> Result<u64> {
        self.fiber.process(|process| process.master_of(replicaset))
    }

    fn has_members(&self, replicaset: &ReplicasetName) -> bool {
        let is_member = |it: &catalog::Instance| it.replicaset == *replicaset && it.state != Expelled;
        self.fiber.process(|process| process.state.topology.instances.values().any(is_member))
    }

    fn coordinator_of(&self, id: TransactionId) -> Option<u64> {
        self.fiber.process(|it| Some(number_of(it.state.topology.instance_by_raft_id(id.coordinator)?.name.as_str())))
    }

    fn commit_index(&self, id: TransactionId) -> Result<Option<u64>> {
        Ok(self.fiber.process(|process| process.state.global_commits.commit_index(id)))
    }

    async fn propose_abort(&self, id: TransactionId, deadline_us: u64) -> Result<()> {
        self.fiber.propose_abort(id, deadline_us).await
    }

    fn on_home_asked(&self, id: TransactionId, resolved: &Result<()>) {
        if resolved.is_ok() && self.fiber.state(|all| all.phase(id)).is_none() {
            self.fiber.log(|| format!("has learned the outcome of {id}"));
            self.fiber.count(|counts| counts.recovered += 1);
        }
    }
}
