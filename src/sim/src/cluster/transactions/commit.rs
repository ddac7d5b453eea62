//! The host on which a simulated coordinator runs `transactions::steps::coordinator`.

use super::coordinator::{CALL_US, Transaction};
use super::fibers::Fiber;
use super::host::SimulatedHost;
use super::messages::{Answer, Call};
use crate::cluster::store::Key;
use crate::invariants::history::RowVersion;
use crate::scenario::Defect;
use catalog::global_commits::PreparedTransaction;
use crud::retry::{self, AttemptFailure, RetryDecision};
use model::{Code, Error, IsolationLevel, ReplicasetName, Result, TransactionId};
use std::cell::RefCell;
use transactions::protocol::{Request, Response};
use transactions::steps::CoordinatorHost;
use transactions::steps::coordinator::{Member, classify_attempt, commit};

const COMMIT_US: u64 = 2 * CALL_US;
const RETRY_US: u64 = 50_000;

struct CoordinatorRole<'t, 'f> {
    transaction: RefCell<&'t mut Transaction<'f>>,
    /// The global row that the transaction appends to, as it was.
    global_row: Option<(Key, RowVersion)>,
}

impl Transaction<'_> {
    /// Commits the transaction. Errors: `Unknown` when the outcome is not known. After any other, nothing is committed.
    pub async fn commit(&mut self, global_row: Option<(Key, RowVersion)>) -> Result<()> {
        let members = self.members.iter().map(|(address, it)| Member {
            address: *address,
            replicaset: it.replicaset.clone(),
            holdings: it.holdings,
        });
        let (members, fiber) = (members.collect::<Vec<_>>(), self.fiber.clone());
        let host = SimulatedHost { fiber, role: CoordinatorRole { transaction: RefCell::new(self), global_row } };
        commit(&host, &members, host.fiber.now_us() + COMMIT_US).await
    }
}

impl Fiber {
    /// Sends steps concurrently, and repeats those that are refused for a transient cause.
    async fn send_with_retries(&self, mut steps: Vec<(u64, Request)>, deadline_us: u64) -> Result<Vec<Response>> {
        let mut results = Vec::new();
        loop {
            let calls = steps.iter().map(|(to, request)| (*to, Call::Protocol(request.clone()))).collect();
            let replies = self.call_all(calls, deadline_us.saturating_sub(self.now_us()).min(CALL_US)).await;
            for ((to, request), reply) in std::mem::take(&mut steps).into_iter().zip(replies) {
                let silence = || AttemptFailure::NoAnswer(Error::new(Code::Timeout, "no answer"));
                let attempt = reply.map(|reply| reply.answer.and_then(Answer::into_response)).ok_or_else(silence);
                let is_master = || self.process(|process| process.masters().contains(&to));
                match classify_attempt(&request, attempt, is_master)
                    .map_err(|failure| retry::decide(failure, retry::RequestKind::Write))
                {
                    Ok(response) => results.push(Ok(response)),
                    Err(RetryDecision::Fail(error)) => results.push(Err(error)),
                    Err(RetryDecision::Wait { .. }) if self.now_us() < deadline_us => steps.push((to, request)),
                    Err(RetryDecision::Wait { .. }) => results.push(Err(Error::new(Code::Timeout, "timed out"))),
                }
            }
            if steps.is_empty() {
                return results.into_iter().collect();
            }
            self.sleep(RETRY_US).await;
        }
    }
}

impl CoordinatorHost for SimulatedHost<CoordinatorRole<'_, '_>> {
    fn id(&self) -> TransactionId {
        self.role.transaction.borrow().id
    }

    fn is_interactive(&self) -> bool {
        !self.id().number.is_multiple_of(4)
    }

    async fn send_step(&self, to: &u64, request: &Request, deadline_us: u64) -> Result<Response> {
        Ok(self.fiber.send_with_retries(vec![(*to, request.clone())], deadline_us).await?.remove(0))
    }

    async fn send_steps(&self, mut steps: Vec<(u64, Request)>, deadline_us: u64) -> Result<()> {
        if self.fiber.has_defect(Defect::LeavesHomeUnmarked) {
            steps.retain(|(_, step)| !matches!(step, Request::Prepare { home: None, .. }));
        }
        let hides_errors = self.fiber.has_defect(Defect::IgnoresLostLocks)
            && self.role.transaction.borrow().isolation != IsolationLevel::Serializable
            && matches!(steps.first(), Some((_, Request::Confirm { .. })));
        let sent = self.fiber.send_with_retries(steps, deadline_us).await;
        if hides_errors { Ok(()) } else { sent.map(drop) }
    }

    fn set_may_have_committed(&self) {
        self.role.transaction.borrow_mut().may_have_committed = true;
    }

    fn set_needs_release(&self, member: &u64, needs_release: bool) {
        self.role.transaction.borrow_mut().members.entry(*member).and_modify(|it| it.needs_release = needs_release);
    }

    fn forget_locks(&self, member: &u64) {
        self.role.transaction.borrow_mut().members.entry(*member).and_modify(|it| it.holdings.has_locks = false);
    }

    fn has_global_rows(&self) -> bool {
        self.role.global_row.is_some()
    }

    fn has_global_changes(&self) -> bool {
        self.has_global_rows() || self.role.transaction.borrow().has_record
    }

    async fn check_locked_global_rows(&self, _: u64) -> Result<()> {
        // Simulated clients lock no global rows.
        Ok(())
    }

    fn applied_index(&self) -> Result<u64> {
        Ok(self.fiber.state(|all| all.applied))
    }

    async fn propose_commit(&self, prepared_after: Option<u64>, _: u64) -> Result<u64> {
        let id = self.id();
        self.fiber.world(|world| world.before_global_commit(self.fiber.number));
        let prepared = prepared_after.map(|index| PreparedTransaction { id, index });
        match self.role.global_row {
            Some((key, old)) => self.fiber.propose_global_row(id.number, key, old, prepared).await,
            None => self.fiber.commit_record(id, prepared).await,
        }
    }

    fn spawn_finish(&self, index: u64, replicasets: Vec<ReplicasetName>) {
        let id = self.id();
        let finish = async move |fiber: Fiber| fiber.finish_through_raft(id, index, replicasets).await;
        self.fiber.world(|world| world.spawn(self.fiber.number, finish));
    }

    async fn await_known_everywhere(&self, index: u64, _: u64) -> Result<()> {
        let is_skipped = self.fiber.has_defect(Defect::AnswersGlobalWriteEarly);
        if is_skipped { Ok(()) } else { self.fiber.await_applied_everywhere(index).await }
    }
}
