//! Commits a transaction: with one message to a single master, or with two-phase commit.

use super::{Member, Statement};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, clock, failpoint, logical_clock};
use crate::router;
use crate::storage::transactions::messages::{self, TARGETS_MAX};
use crud::retry::AttemptFailure;
use model::{Code, Error, InstanceName, Result, Timestamp};
use transactions::commit::CommitPlan;
use transactions::participant::lost_error;
use transactions::protocol::{Home, Request, Response};

/// The longest time that a committed statement waits for its participants to apply their rows.
const APPLY_WAIT_MS: u64 = 10_000;

/// A member of a commit.
pub(super) type Participant = (InstanceName, Member);

/// Sends a step of a commit. Repeats it while the master has lost nothing and only needs time.
fn send_step(to: &InstanceName, request: &Request, deadline: Deadline) -> Result<Response> {
    let is_decision = matches!(request, Request::Decide { .. });
    let is_master = || messages::masters().is_ok_and(|masters| masters.contains(to));
    router::get()?.with_retries(deadline, true, || match messages::send(to, request.clone(), deadline) {
        Ok(reply) => reply.response.map_err(|error| match error.code {
            Code::Unknown if !is_decision => AttemptFailure::Refused(Error { code: Code::Timeout, ..error }, 0),
            Code::NoMaster if !is_master() => AttemptFailure::Refused(lost_error(), 0),
            _ => AttemptFailure::Refused(error, 0),
        }),
        Err(AttemptFailure::NoAnswer(error)) if is_decision => {
            let message = format!("it is not known whether the transaction has committed: {}", error.message);
            let error = Error::new(Code::Unknown, message).with_hint("read its rows before you run it again");
            Err(AttemptFailure::Refused(error, 0))
        }
        Err(failure) if matches!(failure.error().code, Code::Timeout | Code::Cancelled) => {
            Err(AttemptFailure::Refused(failure.error().clone(), 0))
        }
        Err(_) => Err(AttemptFailure::Refused(lost_error(), 0)),
    })
}

/// Sends steps concurrently. Errors: the first one.
pub(super) fn send_steps(steps: Vec<(InstanceName, Request)>, deadline: Deadline) -> Result<()> {
    let task =
        |(to, request): (InstanceName, Request)| -> Task<_> { Box::new(move || send_step(&to, &request, deadline)) };
    let answers = concurrently::run("pico_commit", TARGETS_MAX, steps.into_iter().map(task).collect())?;
    answers.into_iter().try_for_each(|answer| answer.map(drop))
}

impl Statement {
    /// Checks the deferred constraints and commits. The caller must release the transaction afterwards.
    ///
    /// Errors: `Unknown` when the outcome is not known. After any other, nothing is committed.
    pub fn commit(&self, deadline: Deadline) -> Result<()> {
        let began_s = clock::now_s();
        let result = self.check_and_commit(deadline);
        metrics::events::record_commit(clock::now_s() - began_s, result.as_ref().err().map(|error| error.code));
        result
    }

    fn check_and_commit(&self, deadline: Deadline) -> Result<()> {
        let checked = self.check_deferred_constraints(None, deadline).and_then(|()| self.lock_global_tables(deadline));
        let transaction = &self.transaction;
        let cause = transaction.lost.borrow().clone().or_else(|| transaction.failure.borrow().clone());
        cause.map_or(checked, Err)?;
        transaction.state.set("committing");
        let members: Vec<Participant> = transaction.members.borrow().clone().into_iter().collect();
        if transaction.global_rows.has_changes() {
            return self.commit_through_raft(&members, deadline);
        }
        let plan = CommitPlan::new(&members.iter().map(|(_, member)| member.holdings).collect::<Vec<_>>());
        let pick = |positions: &[usize]| positions.iter().map(|at| &members[*at]).collect::<Vec<_>>();
        match plan.home {
            Some(home) => self.commit_at(&members[home], &pick(&plan.prepares), &pick(&plan.confirms), deadline),
            None => {
                self.check_locked_global_rows(deadline)?;
                self.confirm(&pick(&plan.confirms), logical_clock::now(), false, deadline)
            }
        }
    }

    fn commit_at(
        &self,
        home: &Participant,
        prepares: &[&Participant],
        confirms: &[&Participant],
        deadline: Deadline,
    ) -> Result<()> {
        let (id, replicaset_of) =
            (self.transaction.id, |(_, member): &Participant| member.replicaset.clone().ok_or_else(lost_error));
        let must_confirm = !confirms.is_empty() || !self.transaction.global_rows.is_empty();
        let is_distributed = !prepares.is_empty() || must_confirm;
        let mut at = None;
        if is_distributed {
            failpoint::trigger("commit.preparing");
            let decider = Home::Replicaset(replicaset_of(home)?);
            let steps =
                prepares.iter().map(|(name, _)| (name.clone(), Request::Prepare { id, home: Some(decider.clone()) }));
            let mark = must_confirm.then(|| (home.0.clone(), Request::Prepare { id, home: None }));
            send_steps(steps.chain(mark).collect(), deadline)?;
            failpoint::trigger("commit.prepared");
            // This instance's clock has seen all answers. Without confirmations, the home chooses a later timestamp.
            at = must_confirm.then(logical_clock::now);
            self.check_locked_global_rows(deadline)?;
            at.map_or(Ok(()), |at| self.confirm(confirms, at, true, deadline))?;
            failpoint::trigger("commit.confirmed");
        }
        let participants = prepares.iter().map(|member| replicaset_of(member)).collect::<Result<_>>()?;
        let decided = send_step(&home.0, &Request::Decide { id, at, participants }, deadline);
        // Once the home may have committed, only the home may end the prepared participants.
        if decided.as_ref().err().is_none_or(|error| error.code == Code::Unknown) {
            self.transaction.may_have_committed.set(true);
            prepares.iter().for_each(|(name, _)| self.change_member(name, |member| member.needs_release = false));
            self.change_member(&home.0, |home| {
                (home.needs_release, home.holdings.has_locks) = (decided.is_err(), false)
            });
        }
        if is_distributed {
            failpoint::trigger("commit.decided");
        }
        if let Response::Timestamp(at) = decided? {
            self.await_rows_applied(prepares, at, deadline);
        }
        Ok(())
    }

    /// Makes the rows of a statement outside a transaction visible in `box.space` on all masters before it is
    /// acknowledged, because Lua code may read them there. A failure changes nothing: the statement is committed, and
    /// the participant gets the decision again from the home.
    pub(super) fn await_rows_applied(&self, prepared: &[&Participant], at: Timestamp, deadline: Deadline) {
        if self.transaction.is_interactive || prepared.is_empty() {
            return;
        }
        let finish = |(name, _): &&Participant| (name.clone(), Request::Finish { id: self.transaction.id, at });
        _ = messages::ask_all(prepared.iter().map(finish).collect(), deadline.min(Deadline::after_ms(APPLY_WAIT_MS)));
    }

    /// Asks members to confirm their locks and, with `validates`, their reads. Those that are not prepared end by that.
    pub(super) fn confirm(
        &self,
        members: &[&Participant],
        at: Timestamp,
        validates: bool,
        deadline: Deadline,
    ) -> Result<()> {
        let id = self.transaction.id;
        let steps = members.iter().map(|(name, _)| (name.clone(), Request::Confirm { id, at, validates }));
        send_steps(steps.collect(), deadline)?;
        let has_ended = |(_, member): &&&Participant| {
            member.holdings.intent_bytes == 0 && !self.transaction.global_rows.has_changes()
        };
        members.iter().filter(has_ended).for_each(|(name, _)| self.change_member(name, |it| it.needs_release = false));
        Ok(())
    }
}
