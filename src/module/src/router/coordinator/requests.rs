//! Sends a statement's work to the masters, keeps track of what the transaction holds on each, and undoes it.

use super::{Member, StatementScope, Transaction, moves, registry};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, fiber};
use crate::node;
use crate::router::execute::master_of;
use crate::router::{MasterRoute, ReplicasetRoute, stopping};
use crate::storage::transactions::messages::{self, TARGETS_MAX};
use crud::retry::{self, AttemptFailure, RetryDecision};
use model::{Code, Error, InstanceName, LockWait, Result};
use std::rc::Rc;
use transactions::commit::Holdings;
use transactions::intents::serialization_error;
use transactions::participant::lost_error;
use transactions::protocol::{Context, LockPolicy, Request, Response, SnapshotRef, Work, unexpected_response};

/// How long a rollback waits for the masters. One that does not answer ends the transaction by itself.
const RELEASE_MS: u64 = 1_000;

/// Where work runs: on the master of a replicaset, or for global tables on this instance.
pub type WorkTarget<'r> = Option<&'r ReplicasetRoute>;

/// How a piece of work runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkOptions {
    /// Whether the work may leave intents, so that it cannot be repeated when its answer is lost.
    pub is_write: bool,
    pub locks_reads: bool,
    pub wait: LockWait,
    /// The snapshot of the statement, where the transaction has none of its own.
    pub snapshot: Option<SnapshotRef>,
}

/// The effect of a partial rollback on the locks that the undone commands have taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocksOnRollback {
    /// Keeps them, so that a statement that is computed again finds the same rows.
    Keep,
    Release,
}

/// Whether the end of a transaction waits for the masters to free its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseMode {
    Wait,
    Background,
}

impl Member {
    /// Whether the instance has reported that it keeps anything for the transaction.
    pub(super) fn has_holdings(&self) -> bool {
        self.holdings != Holdings::default()
    }
}

impl Transaction {
    /// Returns the description of the transaction that a request to a member carries.
    pub(super) fn context(&self, member: &Member, snapshot: Option<SnapshotRef>) -> Context {
        Context {
            id: self.current_id(),
            // A statement by itself is run again unnoticed, so it is the better victim of a deadlock.
            started_us: self.started_us + if self.is_interactive { 0 } else { i64::MAX / 2 },
            command: self.command.get(),
            is_member: member.has_holdings(),
            snapshot: self.snapshot.get().or(snapshot),
            is_serializable: self.is_serializable(),
            locks_reads: false,
            reads_before: None,
        }
    }

    /// Ends the transaction on all masters that have not ended it themselves.
    pub fn release(&self, mode: ReleaseMode) {
        self.await_early_end();
        self.is_ended.set(true);
        self.release_members(mode);
        self.run_rollback_hook(0);
    }

    /// Like `release`, for a transaction that stays listed until its client rolls it back.
    pub fn release_locks(&self) {
        self.release_members(ReleaseMode::Wait);
        self.run_rollback_hook(0);
    }

    pub(super) fn run_rollback_hook(&self, command: u32) {
        if self.roll_back_catalog_record(command).is_err() {
            self.abandon(catalog::transactions::lost_error());
        }
        self.weak_locks.release_from(command);
        super::table_locks::notify_release();
        let hook = self.on_rollback.borrow().clone();
        hook.inspect(|hook| hook(command));
    }

    pub(super) fn release_members(&self, mode: ReleaseMode) {
        self.exports.end();
        if self.members.borrow().is_empty() {
            return;
        }
        let waits = mode == ReleaseMode::Wait;
        let members = self.members.take().into_iter().filter(|(_, member)| member.needs_release);
        let (locking, others): (Vec<_>, Vec<_>) = members.partition(|(_, member)| waits && member.holdings.has_locks);
        let (id, may_have_committed) = (self.current_id(), self.may_have_committed.get());
        let release = move |members: Vec<(InstanceName, Member)>| {
            let requests =
                members.into_iter().map(|(name, _)| (name, Request::Release { id, may_have_committed })).collect();
            _ = messages::ask_all(requests, Deadline::after_ms(RELEASE_MS));
        };
        if !others.is_empty() {
            _ = fiber::spawn("pico_release", move || release(others));
        }
        if !locking.is_empty() {
            release(locking);
        }
    }

    /// Rolls the transaction back from outside its calls. A running or later call fails with `cause`.
    pub fn abandon(&self, cause: Error) {
        self.lost.borrow_mut().get_or_insert(cause);
        self.release(ReleaseMode::Wait);
    }

    /// Like `abandon`, but does not yield, and spares a transaction that is committing.
    pub fn abandon_soon(self: &Rc<Self>, cause: Error) {
        if !self.is_committing() && !self.is_ended.get() {
            self.lost.borrow_mut().get_or_insert(cause);
            let transaction = Rc::clone(self);
            _ = fiber::spawn("pico_rollback", move || transaction.release(ReleaseMode::Wait));
        }
    }

    /// Makes the running call fail with `cause`, and ends its waits for locks. Savepoints stay valid. Does not yield.
    pub fn interrupt(&self, cause: Error) {
        if self.is_committing() || self.is_ended.get() {
            return;
        }
        self.failure.borrow_mut().get_or_insert(cause);
        let request = Request::Interrupt { id: self.current_id(), command: self.next_command() };
        let members = self.members.borrow();
        let requests =
            members.iter().filter(|(_, it)| it.needs_release).map(|(name, _)| (name.clone(), request.clone()));
        let requests: Vec<_> = requests.collect();
        _ = fiber::spawn("pico_interrupt", move || _ = messages::ask_all(requests, Deadline::after_ms(RELEASE_MS)));
    }

    /// Whether its final commit is running, after which it ends by itself.
    pub fn is_committing(&self) -> bool {
        self.state.get() == "committing" && !self.is_ending_early.get()
    }
}

impl StatementScope {
    /// Returns the instance that serves a site now, and records it as a member.
    ///
    /// Errors: `NoMaster`; a failure of the call when the transaction has locks on an earlier master.
    pub(super) fn member_at(&self, site: WorkTarget<'_>) -> Result<(InstanceName, Member), AttemptFailure> {
        self.check().map_err(AttemptFailure::NotSent)?;
        let node = node::get().map_err(AttemptFailure::NotSent)?;
        let name = match site.map(master_of).transpose()? {
            Some(MasterRoute::Remote(_, name)) => name.clone(),
            _ => node.me.name.clone(),
        };
        let mut members = self.transaction.members.borrow_mut();
        if let Some(target) = site {
            let is_earlier = |(other, member): (&InstanceName, &Member)| {
                *other != name && member.holdings.has_locks && member.replicaset.as_ref() == Some(&target.replicaset)
            };
            if members.iter().any(is_earlier) {
                return Err(AttemptFailure::NotSent(self.fail(lost_error())));
            }
            // A master that is stopping finishes the transactions that it has, and takes no new ones.
            if let (Some(MasterRoute::Remote(peer, _)), None) = (&target.master, members.get(&name)) {
                stopping::check_peer_accepts_requests(peer).map_err(|error| AttemptFailure::Refused(error, 0))?;
            }
        }
        registry::register(&self.transaction);
        let member = members.entry(name.clone()).or_default();
        if member.is_left_out {
            let cause = format!("instance {name} did not serve when the transaction's snapshot was taken");
            return Err(AttemptFailure::NotSent(self.fail(serialization_error(&cause))));
        }
        site.inspect(|target| _ = member.replicaset.get_or_insert_with(|| target.replicaset.clone()));
        Ok((name, member.clone()))
    }

    pub(super) fn change_member(&self, name: &InstanceName, change: impl FnOnce(&mut Member)) {
        if let Some(member) = self.transaction.members.borrow_mut().get_mut(name) {
            change(member);
        }
    }

    /// Whether a read at a site may have to see more than the newest committed rows.
    pub fn needs_transaction_context_at(&self, site: WorkTarget<'_>) -> bool {
        let transaction = &self.transaction;
        let has_intents = |target: &ReplicasetRoute| {
            let is_there =
                |it: &Member| it.holdings.intent_bytes > 0 && it.replicaset.as_ref() == Some(&target.replicaset);
            transaction.members.borrow().values().any(is_there)
        };
        self.is_open()
            && (transaction.snapshot.get().is_some()
                || !transaction.global_rows.is_empty()
                || transaction.has_draft()
                || site.is_some_and(|target| has_intents(target) || self.may_have_lost_locks()))
    }

    /// Runs work at a site, once. If the transaction is closed, the work commits with it.
    ///
    /// Errors: transient refusals, after which the work may be sent again; any other ends the call.
    pub fn run_work_at(
        &self,
        site: WorkTarget<'_>,
        work: Work,
        options: WorkOptions,
        deadline: Deadline,
    ) -> Result<Vec<u8>, AttemptFailure> {
        self.check_locks_after_moves(deadline)?;
        let (name, member) = self.member_at(site)?;
        let member = self.copy_global_rows(&name, member, deadline)?;
        if site.is_none() {
            crate::router::global::await_acknowledged_writes().map_err(|error| AttemptFailure::Refused(error, 0))?;
            self.note_global_read();
        }
        self.send_work(&name, &member, work, options, deadline)
    }

    pub(super) fn send_work(
        &self,
        name: &InstanceName,
        member: &Member,
        work: Work,
        options: WorkOptions,
        deadline: Deadline,
    ) -> Result<Vec<u8>, AttemptFailure> {
        let transaction = &self.transaction;
        let context = Context { locks_reads: options.locks_reads, ..transaction.context(member, options.snapshot) };
        let timeout_ms = transaction.lock_timeout.get().map(|timeout| timeout.as_millis().max(1) as u64);
        let wait =
            if options.wait == LockWait::Wait && !self.waits_for_locks { LockWait::NoWait } else { options.wait };
        let (policy, commits) = (LockPolicy { wait, timeout_ms }, !self.is_open() && options.snapshot.is_none());
        self.change_member(name, |member| member.needs_release = true);
        let moved = moves::last_move_version();
        let reply = match messages::send(name, Request::Work { context, policy, work, commits }, deadline) {
            Ok(reply) => reply,
            Err(AttemptFailure::NoAnswer(error)) if options.is_write && !commits => {
                let cause = if matches!(error.code, Code::Timeout | Code::Cancelled) { error } else { lost_error() };
                return Err(AttemptFailure::NotSent(self.fail(cause)));
            }
            Err(failure) => return Err(failure),
        };
        if !commits || reply.response.as_ref().is_err_and(|error| error.code != Code::Unknown) {
            self.check().map_err(AttemptFailure::NotSent)?;
        }
        if reply.response.is_ok() && member.holdings.has_locks && !reply.holdings.has_locks {
            return Err(AttemptFailure::NotSent(self.fail(lost_error())));
        }
        // Keep the recorded holdings if the master has lost the transaction, so that the loss is still detected.
        if reply.response.is_ok() || reply.holdings != Holdings::default() || !member.has_holdings() {
            let needs_release = reply.holdings != Holdings::default() || transaction.snapshot.get().is_some();
            self.change_member(name, |member| {
                (member.holdings, member.moved, member.needs_release) = (reply.holdings, moved, needs_release)
            });
        }
        match reply.response {
            Ok(Response::Work(result)) => {
                self.note_changed_rows(result.events).map_err(AttemptFailure::NotSent)?;
                Ok(result.answer.into_vec())
            }
            Ok(_) => Err(AttemptFailure::NoAnswer(unexpected_response())),
            // The caller that asked not to wait decides what follows.
            Err(error) if error.code == Code::LockNotAvailable && wait != LockWait::Wait => {
                Err(AttemptFailure::Refused(error, 0))
            }
            Err(error) => Err(self.classify_failure(error)),
        }
    }

    /// Decides whether a master's error allows another attempt, or fails the whole call.
    pub(super) fn classify_failure(&self, error: Error) -> AttemptFailure {
        let refusal = AttemptFailure::Refused(error, 0);
        match retry::decide(refusal.clone(), retry::RequestKind::Write) {
            RetryDecision::Wait { .. } => refusal,
            RetryDecision::Fail(error) if matches!(error.code, Code::Unknown | Code::NeedsTransaction) => {
                AttemptFailure::Refused(error, 0)
            }
            // Do not fail the call: the light executor waits only briefly, and DataFusion then runs the statement.
            RetryDecision::Fail(error) if error.code == Code::Timeout && !self.is_open() => {
                AttemptFailure::Refused(error, 0)
            }
            RetryDecision::Fail(error) => AttemptFailure::Refused(self.fail(error), 0),
        }
    }

    /// Undoes the commands from this one on.
    ///
    /// Errors: a failure of the call when a master cannot be told. Only a full rollback is possible then.
    pub fn rollback_to(&self, command: u32, locks: LocksOnRollback, deadline: Deadline) -> Result<()> {
        self.check()?;
        let (transaction, keeps_locks) = (&self.transaction, locks == LocksOnRollback::Keep);
        transaction.next_command();
        transaction.resume_snapshot();
        transaction.global_rows.rollback_to(command);
        transaction.checks.rollback_to(command);
        transaction.channel_actions.rollback_to(command);
        let task = |(name, member): (&InstanceName, &Member)| -> Task<_> {
            let (name, context) = (name.clone(), transaction.context(member, None));
            Box::new(move || {
                (messages::send(&name, Request::RollbackTo { context, command, keeps_locks }, deadline), name)
            })
        };
        let tasks = transaction.members.borrow().iter().filter(|(_, it)| it.needs_release).map(task).collect();
        let replies = concurrently::run("pico_rollback", TARGETS_MAX, tasks);
        let mut is_complete = replies.is_ok();
        for (reply, name) in replies.into_iter().flatten() {
            match reply {
                Ok(reply) if reply.response.is_ok() => self.change_member(&name, |it| it.holdings = reply.holdings),
                _ => is_complete = false,
            }
        }
        if !keeps_locks {
            transaction.run_rollback_hook(command);
        }
        if !is_complete {
            transaction.abandon(lost_error());
        }
        self.check()
    }
}
