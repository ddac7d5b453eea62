//! Takes snapshots of the cluster.
//!
//! The instances are *pinned* first: each starts to keep old versions, and answers with its clock. The snapshot's
//! timestamp is the largest answer, so it includes every commit that was acknowledged before.

use super::{Site, Statement, Transaction};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, fiber, logical_clock};
use crate::router::{self, ReplicasetRoute};
use crate::storage::transactions::messages::{self, TARGETS_MAX};
use crud::retry::AttemptFailure;
use model::{Code, Error, InstanceName, Result, TableId, Timestamp, TransactionId};
use std::rc::Rc;
use transactions::protocol::{Context, Request, Response, SnapshotRef, TRANSACTION_SNAPSHOT, unexpected_response};

const UNPIN_MS: u64 = 1_000;
/// How long a transaction's snapshot waits for a master before it leaves it out.
const PIN_MS: u64 = 3_000;

/// The snapshot of one statement. Dropping it ends it.
pub struct StatementSnapshot {
    id: TransactionId,
    pub reference: SnapshotRef,
    pinned: Vec<InstanceName>,
}

impl Drop for StatementSnapshot {
    fn drop(&mut self) {
        let (id, number) = (self.id, self.reference.number);
        let requests = self.pinned.drain(..).map(|name| (name, Request::Unpin { id, number })).collect();
        // If a request is lost, the master ends the snapshot with the transaction.
        _ = fiber::spawn("pico_unpin", move || _ = messages::ask_all(requests, Deadline::after_ms(UNPIN_MS)));
    }
}

type PinResult = Result<Timestamp, AttemptFailure>;

fn pin(name: &InstanceName, request: Request, deadline: Deadline) -> PinResult {
    match messages::send(name, request, deadline)?.response {
        Ok(Response::Timestamp(at)) => Ok(at),
        Ok(_) => Err(AttemptFailure::NoAnswer(unexpected_response())),
        Err(error) => Err(AttemptFailure::Refused(error, 0)),
    }
}

impl Transaction {
    pub fn has_snapshot(&self) -> bool {
        self.snapshot.get().is_some()
    }
}

impl Statement {
    /// Pins the instances of some sites, and returns the answer of each. This instance is first, so that
    /// the answer of a single remote one is the largest.
    fn pin_all(
        &self,
        sites: &[Site<'_>],
        (number, tables, is_partial): (u32, Option<Vec<TableId>>, bool),
        deadline: Deadline,
    ) -> Result<Vec<(InstanceName, PinResult)>> {
        let me = &crate::node::get()?.me.name;
        let mut members: Vec<(InstanceName, Request)> = Vec::new();
        for (name, member) in sites.iter().filter_map(|site| self.member_at(*site).ok()) {
            if members.iter().all(|(known, _)| *known != name) {
                let context = Context { snapshot: None, ..self.transaction.context(&member, None) };
                let as_master = tables.is_none() && member.replicaset.is_some();
                members.push((name, Request::Pin { context, number, tables: tables.clone(), as_master, is_partial }));
            }
        }
        self.check()?;
        let (local, remote): (Vec<_>, Vec<_>) = members.into_iter().partition(|(name, _)| name == me);
        let send = move |(name, request): (InstanceName, Request)| (name.clone(), pin(&name, request, deadline));
        let mut answers: Vec<_> = local.into_iter().map(send).collect();
        let task = |member| -> Task<_> { Box::new(move || send(member)) };
        answers.extend(concurrently::run("pico_pin", TARGETS_MAX, remote.into_iter().map(task).collect())?);
        Ok(answers)
    }

    /// Takes a snapshot of some tables for a statement. The replicasets that cannot be pinned are left out: if the
    /// statement reads one after all, it is retried.
    ///
    /// Errors: `Timeout` while a commit that the snapshot must include is in doubt.
    pub fn pin_statement(
        &self,
        tables: Vec<TableId>,
        sites: &[Site<'_>],
        deadline: Deadline,
    ) -> Result<StatementSnapshot> {
        let transaction = &self.transaction;
        transaction.snapshots_taken.update(|count| count + 1);
        let number = transaction.snapshots_taken.get();
        let answers = self.pin_all(sites, (number, Some(tables), false), deadline)?;
        let at = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).max().copied().unwrap_or_default();
        let pinned = answers.iter().map(|(name, _)| name.clone()).collect();
        let snapshot = StatementSnapshot { id: transaction.id, reference: SnapshotRef { number, at }, pinned };
        for (_, answer) in answers {
            match answer {
                Err(AttemptFailure::Refused(error, _)) => return Err(self.classify(error).error().clone()),
                // An instance may have pinned without answering, and its rows would not belong to the snapshot.
                Err(AttemptFailure::NoAnswer(error)) if error.code == Code::Timeout => return Err(error),
                Err(AttemptFailure::NoAnswer(error)) => return Err(Error { code: Code::Unreachable, ..error }),
                Err(AttemptFailure::NotSent(_)) | Ok(_) => {}
            }
        }
        Ok(snapshot)
    }

    /// Makes a statement's snapshot last until the transaction ends.
    pub(super) fn keep_snapshot(&self, mut snapshot: StatementSnapshot) -> SnapshotRef {
        snapshot.pinned.drain(..).for_each(|name| self.change_member(&name, |member| member.needs_release = true));
        snapshot.reference
    }

    /// Takes the snapshot of the whole transaction, on all masters. All of them learn its timestamp before any
    /// statement answers, so that it includes nothing that is written afterwards.
    pub(super) fn take_snapshot(&self, deadline: Deadline) -> Result<()> {
        self.open(deadline)?;
        let (router, me, refusals_end) = (router::get()?, &crate::node::get()?.me.name, Deadline::after_ms(PIN_MS));
        let all_targets = || router.snapshot().replicasets().cloned().collect::<Vec<Rc<ReplicasetRoute>>>();
        let (mut targets, mut is_partial, mut attempts) = (all_targets(), false, 0);
        while !deadline.has_passed() {
            let is_left_out = self.transaction.members.borrow().get(me).is_some_and(|member| member.is_left_out);
            let sites: Vec<Site<'_>> =
                targets.iter().map(|target| Some(&**target)).chain((!is_left_out).then_some(None)).collect();
            let until = deadline.min(Deadline::after_ms(PIN_MS));
            let answers = self.pin_all(&sites, (TRANSACTION_SNAPSHOT, None, is_partial), until)?;
            answers.iter().for_each(|(name, _)| self.change_member(name, |member| member.needs_release = true));
            // A master that refuses is about to renew its lease, or to be replaced.
            let is_refused = answers.iter().any(|(_, answer)| matches!(answer, Err(AttemptFailure::Refused(..))));
            attempts += 1;
            if is_refused && !is_partial && router.pause_before_restart(attempts, refusals_end.min(deadline)) {
                targets = all_targets();
                continue;
            }
            for (name, answer) in &answers {
                self.change_member(name, |member| member.is_left_out = answer.is_err());
            }
            let (count, members) = (targets.len(), self.transaction.members.borrow().clone());
            let pinned =
                || answers.iter().filter(|(_, answer)| answer.is_ok()).filter_map(|(name, _)| members.get(name));
            targets.retain(|target| pinned().any(|member| member.replicaset.as_ref() == Some(&target.replicaset)));
            // The others must now wait for their prepared transactions, whose home may be one that has not answered.
            if targets.len() < count && !std::mem::replace(&mut is_partial, true) {
                continue;
            }
            if self.deliver_timestamp(answers)? {
                let is_pinned = |owner: Rc<ReplicasetRoute>| {
                    let is_there =
                        |it: &super::Member| !it.is_left_out && it.replicaset.as_ref() == Some(&owner.replicaset);
                    self.transaction.members.borrow().values().any(is_there)
                };
                let is_unordered =
                    self.transaction.is_serializable() && !super::locking::owner_of_value(&[]).is_none_or(is_pinned);
                self.transaction.global_rows.is_unordered.set(is_unordered);
                return self.check();
            }
        }
        Err(Error::new(Code::Timeout, "timed out taking the transaction's snapshot"))
    }

    /// Fixes the timestamp of the transaction's snapshot. Returns false if a master wants it to be taken again.
    fn deliver_timestamp(&self, answers: Vec<(InstanceName, PinResult)>) -> Result<bool> {
        let (id, me) = (self.transaction.id, &crate::node::get()?.me.name);
        let pinned: Vec<_> = answers.into_iter().filter_map(|(name, answer)| Some((name, answer.ok()?))).collect();
        let at = pinned.iter().map(|(_, at)| *at).max().unwrap_or_else(logical_clock::now);
        let snapshot = SnapshotRef { number: TRANSACTION_SNAPSHOT, at };
        // The clock of the instance that has answered with the timestamp is there already.
        let behind: Vec<_> =
            pinned.into_iter().filter(|(name, own)| *own < at || name == me).map(|(name, _)| name).collect();
        let requests = behind.iter().map(|name| (name.clone(), Request::SetTimestamp { id, snapshot })).collect();
        let delivered = messages::ask_all(requests, Deadline::after_ms(PIN_MS))?;
        if delivered.iter().any(|answer| answer.as_ref().is_err_and(|error| error.code == Code::NotReady)) {
            return Ok(false);
        }
        for (name, _) in behind.iter().zip(delivered).filter(|(_, answer)| answer.is_err()) {
            self.change_member(name, |member| member.is_left_out = true);
        }
        self.transaction.snapshot.set(Some(snapshot));
        Ok(true)
    }

    /// Returns what a fragment of a query needs to read at a site; None if it reads the newest committed rows.
    ///
    /// Errors: as `work`.
    pub fn read_context(
        &self,
        site: Site<'_>,
        snapshot: Option<SnapshotRef>,
        deadline: Deadline,
    ) -> Result<Option<Context>, AttemptFailure> {
        self.check_locks_after_moves(deadline)?;
        if snapshot.is_none() && !self.changes_reads_at(site) {
            return self.check().map(|()| None).map_err(AttemptFailure::NotSent);
        }
        let (name, member) = self.member_at(site)?;
        let member = self.copy_global_rows(&name, member, deadline)?;
        let context = self.transaction.context(&member, snapshot);
        // A fragment does not report what it has read.
        self.change_member(&name, |member| member.holdings.has_reads |= context.is_serializable);
        Ok(Some(context))
    }
}
