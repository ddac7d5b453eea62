//! Commits a transaction: runs its last checks, and then `transactions::steps::coordinator` on the caller's fiber.

use super::{Member, StatementScope, global_rows};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, clock};
use crate::node;
use crate::router::{self, global};
use crate::storage::transactions::host::{FiberHost, run};
use crate::storage::transactions::messages::{self, TARGETS_MAX};
use catalog::global_commits::PreparedTransaction;
use crud::retry::RequestKind;
use model::{InstanceName, ReplicasetName, Result, TransactionId};
use transactions::protocol::{Request, Response};
use transactions::steps::{CoordinatorHost, coordinator};

impl StatementScope {
    /// Checks the deferred constraints and commits. The caller must release the transaction afterwards.
    ///
    /// Errors: `Unknown` when the outcome is not known. After any other, nothing is committed.
    pub fn commit(&self, deadline: Deadline) -> Result<()> {
        let began_s = clock::now_s();
        let result = self.committing_draft(deadline, || self.check_and_commit(deadline));
        metrics::events::record_commit(clock::now_s() - began_s, result.as_ref().err().map(|error| error.code));
        result.map_err(|error| self.transaction.mark_if_partly_committed(error))
    }

    fn check_and_commit(&self, deadline: Deadline) -> Result<()> {
        let checked = self.check_groups_ended().and_then(|()| self.check_deferred_constraints(None, deadline));
        let checked = checked.and_then(|()| self.lock_global_tables(deadline));
        let transaction = &self.transaction;
        let cause = transaction.lost.borrow().clone().or_else(|| transaction.failure.borrow().clone());
        cause.map_or(checked, Err)?;
        transaction.state.set("committing");
        let describe = |(name, member): (&InstanceName, &Member)| coordinator::Member {
            address: name.clone(),
            replicaset: member.replicaset.clone(),
            holdings: member.holdings,
        };
        let members: Vec<_> = transaction.members.borrow().iter().map(describe).collect();
        transaction.channel_actions.commit_with(|| run(coordinator::commit(&FiberHost(self), &members, deadline)))
    }
}

fn send_step(to: &InstanceName, request: &Request, deadline: Deadline) -> Result<Response> {
    let is_master = || messages::masters().is_ok_and(|masters| masters.contains(to));
    router::get()?.with_retries(deadline, RequestKind::Write, || {
        let attempt = messages::send(to, request.clone(), deadline).map(|reply| reply.response);
        coordinator::classify_attempt(request, attempt, is_master)
    })
}

impl CoordinatorHost for FiberHost<&StatementScope> {
    fn id(&self) -> TransactionId {
        self.0.transaction.current_id()
    }

    fn is_interactive(&self) -> bool {
        self.0.transaction.is_interactive
    }

    async fn send_step(&self, to: &InstanceName, request: &Request, deadline: Deadline) -> Result<Response> {
        send_step(to, request, deadline)
    }

    async fn send_steps(&self, steps: Vec<(InstanceName, Request)>, deadline: Deadline) -> Result<()> {
        let task = |(to, request): (InstanceName, Request)| -> Task<_> {
            Box::new(move || send_step(&to, &request, deadline))
        };
        let answers = concurrently::run("pico_commit", TARGETS_MAX, steps.into_iter().map(task).collect())?;
        answers.into_iter().try_for_each(|answer| answer.map(drop))
    }

    fn set_may_have_committed(&self) {
        self.0.transaction.may_have_committed.set(true);
    }

    fn set_needs_release(&self, member: &InstanceName, needs_release: bool) {
        self.0.change_member(member, |member| member.needs_release = needs_release);
    }

    fn forget_locks(&self, member: &InstanceName) {
        self.0.change_member(member, |member| member.holdings.has_locks = false);
    }

    fn has_global_rows(&self) -> bool {
        !self.0.transaction.global_rows.is_empty()
    }

    fn has_global_changes(&self) -> bool {
        self.0.transaction.global_rows.has_changes() || self.0.transaction.owns_catalog_record()
    }

    async fn check_locked_global_rows(&self, deadline: Deadline) -> Result<()> {
        self.0.check_locked_global_rows(deadline)
    }

    fn applied_index(&self) -> Result<u64> {
        Ok(node::get()?.raft.applied())
    }

    async fn propose_commit(&self, prepared_after: Option<u64>, deadline: Deadline) -> Result<u64> {
        self.0.propose_global_rows(prepared_after.map(|index| PreparedTransaction { id: self.id(), index }), deadline)
    }

    fn spawn_finish(&self, index: u64, replicasets: Vec<ReplicasetName>) {
        global_rows::spawn_finish(self.id(), index, replicasets);
    }

    async fn await_known_everywhere(&self, index: u64, deadline: Deadline) -> Result<()> {
        global::await_written(index, deadline)
    }
}
