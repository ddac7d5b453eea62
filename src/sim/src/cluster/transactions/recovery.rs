//! A master's maintenance: it asks coordinators and homes about transactions, delivers decisions, and breaks deadlocks.
//! Mirrors `recovery`, `delivery` and `deadlocks` of the module's `storage::transactions`.

use super::fibers::Fiber;
use super::instance::Tracked;
use super::messages::Answer;
use crate::cluster::node::{OnDurable, Process, number_of};
use crate::cluster::store::Change;
use crate::cluster::world::World;
use crate::scenario::Defect;
use model::{Result, TransactionId};
use transactions::Phase;
use transactions::deadlock::{Wait, lasting, victims};
use transactions::protocol::{Home, Outcome, Request, Response, unexpected_response};
use transactions::record::Decision;

/// How often a coordinator is asked about a transaction, and how long a prepared one waits before it asks its home.
/// These times are shorter than the module's, so that recovery races with live coordinators more often.
pub const CHECK_US: u64 = 300_000;
const SILENCE_US: u64 = 1_000_000;
const ROUND_US: u64 = 50_000;
pub const FINISH_US: u64 = 500_000;
pub const DEADLOCK_CHECK_US: u64 = 100_000;

impl Process {
    pub fn list_waits(&self) -> Vec<Wait> {
        let participants = self.transactions.participants.borrow();
        let describe = |(id, tracked): (&TransactionId, &Tracked)| {
            let (participant, number) = (participants.find(*id)?, tracked.wait.as_ref()?.number);
            let (name, mode) = participant.waiting.as_ref()?;
            let blockers = participants.locks.get(name)?.nearest_blockers(*id, *mode);
            Some(Wait {
                waiter: *id,
                started_us: participant.started_us,
                instance: self.name.clone(),
                number,
                blockers,
            })
        };
        self.transactions.tracked.iter().filter_map(describe).collect()
    }
}

impl World {
    /// Runs one round of an instance's maintenance.
    pub fn check_transactions(&mut self, number: u64) {
        let (now_us, clock_us) = (self.now_us, self.local_time_us(number));
        let Some(process) = self.process(number) else { return };
        let (is_serving, all) = (process.is_serving_master(clock_us), &mut process.transactions);
        let (mut due, mut has_long_wait) = (Vec::new(), false);
        for (id, tracked) in &mut all.tracked {
            if let Some(wait) = tracked.wait.as_mut().filter(|wait| wait.check_at_us <= now_us) {
                (wait.check_at_us, has_long_wait) = (now_us + CHECK_US, true);
            }
            if tracked.check_at_us <= now_us {
                tracked.check_at_us = u64::MAX;
                due.push(*id);
            }
        }
        let undelivered =
            all.deliveries.iter_mut().filter(|_| is_serving).filter_map(|(id, it)| Some((*id, it.take()?)));
        let undelivered: Vec<_> = undelivered.collect();
        let deletions: Vec<_> =
            all.delivered.extract_if(.., |_| is_serving).map(|id| Change::Decided(id, None)).collect();
        due.into_iter().for_each(|id| self.spawn(number, async move |fiber| fiber.check_transaction(id).await));
        undelivered.into_iter().for_each(|(id, decision)| self.deliver_decision(number, id, decision));
        if !deletions.is_empty() {
            self.write_rows(number, vec![Change::Atomic(deletions)], OnDurable::Written);
        }
        if has_long_wait {
            self.spawn(number, async |fiber| fiber.break_cycles().await);
        }
    }

    /// Starts one attempt to deliver a decision.
    pub fn deliver_decision(&mut self, number: u64, id: TransactionId, mut decision: Decision) {
        let Some(all) = self.process(number).map(|process| &mut process.transactions) else { return };
        all.deliveries.insert(id, None);
        let epoch = all.epoch;
        self.spawn(number, async move |fiber| {
            let is_replicated = fiber.has_defect(Defect::TellsOutcomeEarly) || fiber.await_replicas(true).await.is_ok();
            if is_replicated {
                fiber.before_delivery().await;
                fiber.send_finish(id, &mut decision).await;
            }
            let is_done =
                decision.participants.is_empty() || is_replicated && fiber.has_defect(Defect::DeletesDecisionEarly);
            fiber.state(|all| match (all.epoch == epoch, is_done) {
                (true, true) => all.delivered.extend(all.deliveries.remove(&id).map(|_| id)),
                (true, false) => _ = all.deliveries.insert(id, Some(decision)),
                (false, _) => {}
            });
        });
    }
}

impl Fiber {
    /// Tells the participants, and removes from the decision those that are done.
    pub async fn send_finish(&self, id: TransactionId, decision: &mut Decision) {
        let master = |replicaset| Some((replicaset, self.process(|process| process.master_of(replicaset)).ok()?));
        let asked: Vec<_> =
            decision.participants.iter().filter_map(master).map(|(name, to)| (name.clone(), to)).collect();
        let requests = asked.iter().map(|(_, to)| (*to, Request::Finish { id, at: decision.at })).collect();
        let answers = self.ask_all(requests, FINISH_US).await;
        for ((replicaset, _), _) in asked.iter().zip(answers).filter(|(_, answer)| answer.is_ok()) {
            decision.participants.retain(|other| other != replicaset);
        }
    }

    async fn check_transaction(&self, id: TransactionId) {
        let pause_us = match self.state(|all| all.phase(id)) {
            Some(Phase::Active | Phase::Marked) => self.ask_coordinator(id).await,
            Some(Phase::Prepared { home }) => {
                // After an error the transaction is in doubt, and keeps its locks.
                _ = self.ask_home(id, &home).await;
                ROUND_US
            }
            _ => ROUND_US,
        };
        let check_at_us = self.now_us() + pause_us;
        self.state(|all| _ = all.tracked.entry(id).and_modify(|tracked| tracked.check_at_us = check_at_us));
    }

    /// Returns whether the coordinator still runs a transaction; None if it does not answer.
    pub async fn is_open_at_coordinator(&self, id: TransactionId) -> Option<bool> {
        let find =
            |it: &mut Process| Some(number_of(it.state.topology.instance_by_raft_id(id.coordinator)?.name.as_str()));
        match self.ask(self.process(find)?, Request::AreOpen(vec![id]), CHECK_US).await {
            Ok(Answer::Protocol(Response::Open(open))) => Some(!open.is_empty()),
            _ => None,
        }
    }

    async fn ask_coordinator(&self, id: TransactionId) -> u64 {
        let expires_at_us = self.now_us() + SILENCE_US;
        let (is_open, now_us) = (self.is_open_at_coordinator(id).await, self.now_us());
        self.state(|all| {
            let Some(tracked) = all.tracked.get_mut(&id) else { return };
            tracked.expires_at_us = tracked.expires_at_us.or(Some(expires_at_us)).filter(|_| is_open.is_none());
            if is_open == Some(false) || tracked.expires_at_us.is_some_and(|at_us| at_us <= now_us) {
                all.abort_unprepared(id);
            }
        });
        if is_open.is_some() { CHECK_US } else { CHECK_US / 4 }
    }

    async fn ask_home(&self, id: TransactionId, home: &Home) -> Result<()> {
        let outcome = match home {
            Home::RaftLog => self.outcome_in_raft_log(id).await?,
            Home::Replicaset(home) => {
                match self.ask(self.process(|it| it.master_of(home))?, Request::Outcome { id }, CHECK_US).await? {
                    Answer::Protocol(Response::Outcome(outcome)) => outcome,
                    _ => return Err(unexpected_response()),
                }
            }
        };
        if outcome != Outcome::Open && self.state(|all| all.phase(id)).is_some() {
            self.log(|| format!("learns that {id} is {outcome:?}"));
            self.world(|world| world.report.transactions.recovered += 1);
        }
        match outcome {
            Outcome::Committed(at) => self.finish(id, at, self.now_us() + FINISH_US).await,
            Outcome::Aborted => self.release(id).await,
            Outcome::Open => Ok(()),
        }
    }

    async fn collect_waits(&self) -> Vec<Wait> {
        let requests = self.process(|process| {
            let masters = process.state.topology.replicasets.keys().filter_map(|name| process.master_of(name).ok());
            masters.map(|master| (master, Request::Waits)).collect()
        });
        let waits = |answer| if let Ok(Answer::Protocol(Response::Waits(waits))) = answer { waits } else { Vec::new() };
        self.ask_all(requests, DEADLOCK_CHECK_US).await.into_iter().flat_map(waits).collect()
    }

    async fn break_cycles(&self) {
        let earlier = self.collect_waits().await;
        if victims(&earlier).is_empty() {
            return;
        }
        let waits = lasting(&earlier, self.collect_waits().await);
        let fail =
            |it: &Wait| (number_of(it.instance.as_str()), Request::FailWait { id: it.waiter, number: it.number });
        self.ask_all(victims(&waits).into_iter().map(fail).collect(), DEADLOCK_CHECK_US).await;
    }
}
