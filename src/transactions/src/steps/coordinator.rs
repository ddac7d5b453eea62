//! Commits a transaction: with one message to a single master, with two-phase commit, or through the Raft log.

use super::CoordinatorHost;
use super::host::earlier_deadline;
use crate::commit::{CommitPlan, Holdings};
use crate::participant::lost_error;
use crate::protocol::{Home, Request, Response};
use crud::retry::AttemptFailure;
use model::{Code, Error, ReplicasetName, Result, Timestamp};

/// An instance that the transaction has sent something to, as it is when the commit begins.
pub struct Member<Address> {
    pub address: Address,
    /// None if it is not known as a master.
    pub replicaset: Option<ReplicasetName>,
    pub holdings: Holdings,
}

/// Interprets one attempt to send a step, for `crud::retry::decide`. The step is repeated while the master has lost
/// nothing and only needs time. Only `Decide` can have an unknown outcome.
pub fn classify_attempt(
    request: &Request,
    attempt: Result<Result<Response>, AttemptFailure>,
    is_receiver_master: impl FnOnce() -> bool,
) -> Result<Response, AttemptFailure> {
    let is_decision = matches!(request, Request::Decide { .. });
    let error = match attempt {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) if error.code == Code::Unknown && !is_decision => unprepared_error(),
        Ok(Err(error)) if error.code == Code::NoMaster && !is_receiver_master() => lost_error(),
        Ok(Err(error)) => error,
        Err(AttemptFailure::NoAnswer(error)) if is_decision => {
            let message = format!("it is not known whether the transaction has committed: {}", error.message);
            Error::new(Code::Unknown, message).with_hint("read its rows before you run it again")
        }
        Err(failure) if matches!(failure.error().code, Code::Timeout | Code::Cancelled) => failure.error().clone(),
        Err(_) => lost_error(),
    };
    Err(AttemptFailure::Refused(error, 0))
}

/// The error for a prepare that a master could not make durable. Nothing is decided then, so the outcome is known.
fn unprepared_error() -> Error {
    let message = "the transaction was rolled back, because a replicaset could not make its part durable in time";
    Error::new(Code::Timeout, message).with_hint("run the transaction again; `picodata status` shows lagging replicas")
}

/// Commits. The caller must release the transaction afterwards.
///
/// Errors: `Unknown` when the outcome is not known. After any other, nothing is committed.
pub async fn commit<H: CoordinatorHost>(host: &H, members: &[Member<H::Address>], deadline: H::Deadline) -> Result<()> {
    if host.has_global_changes() {
        return commit_through_raft(host, members, deadline).await;
    }
    let plan = CommitPlan::new(&members.iter().map(|member| member.holdings).collect::<Vec<_>>());
    let pick = |positions: &[usize]| positions.iter().map(|at| &members[*at]).collect::<Vec<_>>();
    match plan.home {
        Some(home) => commit_at(host, &members[home], &pick(&plan.prepares), &pick(&plan.confirms), deadline).await,
        None => {
            host.check_locked_global_rows(deadline).await?;
            confirm(host, &pick(&plan.confirms), host.now(), ConfirmScope::Locks, deadline).await
        }
    }
}

async fn commit_at<H: CoordinatorHost>(
    host: &H,
    home: &Member<H::Address>,
    prepares: &[&Member<H::Address>],
    confirms: &[&Member<H::Address>],
    deadline: H::Deadline,
) -> Result<()> {
    let (id, replicaset_of) =
        (host.id(), |member: &Member<H::Address>| member.replicaset.clone().ok_or_else(lost_error));
    let must_confirm = !confirms.is_empty() || host.has_global_rows();
    let is_distributed = !prepares.is_empty() || must_confirm;
    let mut at = None;
    if is_distributed {
        host.failpoint("commit.preparing").await;
        let decider = Home::Replicaset(replicaset_of(home)?);
        let steps =
            prepares.iter().map(|it| (it.address.clone(), Request::Prepare { id, home: Some(decider.clone()) }));
        let mark = must_confirm.then(|| (home.address.clone(), Request::Prepare { id, home: None }));
        host.send_steps(steps.chain(mark).collect(), deadline).await?;
        host.failpoint("commit.prepared").await;
        // The clock has seen all replies, so it gives the commit timestamp. If nothing is confirmed, the home chooses
        // it.
        at = must_confirm.then(|| host.now());
        host.check_locked_global_rows(deadline).await?;
        if let Some(at) = at {
            confirm(host, confirms, at, ConfirmScope::LocksAndReads, deadline).await?;
        }
        host.failpoint("commit.confirmed").await;
    }
    let participants = prepares.iter().map(|member| replicaset_of(member)).collect::<Result<_>>()?;
    let decided = host.send_step(&home.address, &Request::Decide { id, at, participants }, deadline).await;
    // Once the home may have committed, only the home may end the prepared participants.
    if decided.as_ref().err().is_none_or(|error| error.code == Code::Unknown) {
        host.set_may_have_committed();
        prepares.iter().for_each(|member| host.set_needs_release(&member.address, false));
        host.set_needs_release(&home.address, decided.is_err());
        host.forget_locks(&home.address);
    }
    if is_distributed {
        host.failpoint("commit.decided").await;
    }
    if let Response::Timestamp(at) = decided? {
        await_rows_applied(host, prepares, at, deadline).await;
    }
    Ok(())
}

/// Prepares all members that have locks, and then proposes the entry that decides.
async fn commit_through_raft<H: CoordinatorHost>(
    host: &H,
    members: &[Member<H::Address>],
    deadline: H::Deadline,
) -> Result<()> {
    let (id, applied) = (host.id(), host.applied_index()?);
    let prepares: Vec<_> = members.iter().filter(|member| member.holdings.has_locks).collect();
    let prepared_after = (!prepares.is_empty()).then_some(applied);
    let steps = prepares.iter().map(|it| (it.address.clone(), Request::Prepare { id, home: Some(Home::RaftLog) }));
    host.failpoint("commit.preparing").await;
    host.send_steps(steps.collect(), deadline).await?;
    host.failpoint("commit.prepared").await;
    let readers: Vec<_> = members.iter().filter(|member| member.holdings.has_reads).collect();
    confirm(host, &readers, host.now(), ConfirmScope::LocksAndReads, deadline).await?;
    host.failpoint("commit.confirmed").await;
    let committed = host.propose_commit(prepared_after, deadline).await;
    if committed.as_ref().err().is_none_or(|error| error.code == Code::Unknown) {
        host.set_may_have_committed();
        prepares.iter().for_each(|member| host.set_needs_release(&member.address, false));
    }
    let index = committed?;
    host.failpoint("commit.decided").await;
    let replicasets: Vec<_> = prepares.iter().filter_map(|member| member.replicaset.clone()).collect();
    if !replicasets.is_empty() {
        host.spawn_finish(index, replicasets);
    }
    host.await_known_everywhere(index, deadline).await?;
    await_rows_applied(host, &prepares, Timestamp::of_entry(index), deadline).await;
    Ok(())
}

/// Makes the rows of a statement outside a transaction visible in `box.space` on all masters before it is
/// acknowledged, because Lua code may read them there. A failure changes nothing: the statement is committed, and
/// the participant gets the decision again from the home.
async fn await_rows_applied<H: CoordinatorHost>(
    host: &H,
    prepared: &[&Member<H::Address>],
    at: Timestamp,
    deadline: H::Deadline,
) {
    if host.is_interactive() || prepared.is_empty() {
        return;
    }
    let requests = prepared.iter().map(|member| (member.address.clone(), Request::Finish { id: host.id(), at }));
    _ = host.ask_all(requests.collect(), earlier_deadline(deadline, host.after_ms(H::TIMEOUTS.finish_ms))).await;
}

/// The check that a member makes when it is asked to confirm.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConfirmScope {
    Locks,
    LocksAndReads,
}

/// Asks members to confirm their locks, or their reads too. That ends the transaction on those that are not prepared.
async fn confirm<H: CoordinatorHost>(
    host: &H,
    members: &[&Member<H::Address>],
    at: Timestamp,
    scope: ConfirmScope,
    deadline: H::Deadline,
) -> Result<()> {
    let (id, validates) = (host.id(), scope == ConfirmScope::LocksAndReads);
    let steps = members.iter().map(|member| (member.address.clone(), Request::Confirm { id, at, validates }));
    host.send_steps(steps.collect(), deadline).await?;
    let ended = members.iter().filter(|member| member.holdings.intent_bytes == 0 && !host.has_global_changes());
    ended.for_each(|member| host.set_needs_release(&member.address, false));
    Ok(())
}
