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
        (number, tables): (u32, Option<Vec<TableId>>),
        deadline: Deadline,
    ) -> Result<Vec<(InstanceName, PinResult)>> {
        let me = &crate::node::get()?.me.name;
        let mut members: Vec<(InstanceName, Context)> = Vec::new();
        for (name, member) in sites.iter().filter_map(|site| self.member_at(*site).ok()) {
            if members.iter().all(|(known, _)| *known != name) {
                members.push((name, Context { snapshot: None, ..self.transaction.context(&member, None) }));
            }
        }
        self.check()?;
        let request = |context| Request::Pin { context, number, tables: tables.clone() };
        let (local, remote): (Vec<_>, Vec<_>) = members.into_iter().partition(|(name, _)| name == me);
        let pin_local = |(name, context): (InstanceName, Context)| {
            let answer = pin(&name, request(context), deadline);
            (name, answer)
        };
        let mut answers: Vec<_> = local.into_iter().map(pin_local).collect();
        let task = |(name, context): (InstanceName, Context)| -> Task<_> {
            let request = request(context);
            Box::new(move || (name.clone(), pin(&name, request, deadline)))
        };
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
        let answers = self.pin_all(sites, (number, Some(tables)), deadline)?;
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

    /// Takes the snapshot of the whole transaction, on all masters. All of them learn its timestamp before any
    /// statement answers, so that it includes nothing that is written afterwards.
    pub(super) fn take_snapshot(&self, deadline: Deadline) -> Result<()> {
        self.open(deadline)?;
        while !self.try_take_snapshot(deadline)? {
            if deadline.has_passed() {
                return Err(Error::new(Code::Timeout, "timed out waiting for commits that change global tables"));
            }
        }
        self.check()
    }

    /// Returns false if a master wants the snapshot to be taken again.
    fn try_take_snapshot(&self, deadline: Deadline) -> Result<bool> {
        let (routes, id, deadline) =
            (router::get()?.snapshot(), self.transaction.id, deadline.min(Deadline::after_ms(PIN_MS)));
        let targets: Vec<Rc<ReplicasetRoute>> = routes.replicasets().cloned().collect();
        let sites: Vec<Site<'_>> = targets.iter().map(|target| Some(&**target)).chain([None]).collect();
        let answers = self.pin_all(&sites, (TRANSACTION_SNAPSHOT, None), deadline)?;
        answers.iter().for_each(|(name, _)| self.change_member(name, |member| member.needs_release = true));
        let at = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).max().copied();
        let snapshot = SnapshotRef { number: TRANSACTION_SNAPSHOT, at: at.unwrap_or_else(logical_clock::now) };
        let me = &crate::node::get()?.me.name;
        let is_fixed = answers.iter().filter(|(name, _)| name != me).count() == 1;
        let (pinned, missing): (Vec<_>, Vec<_>) = answers.into_iter().partition(|(_, answer)| answer.is_ok());
        let unfixed = pinned.iter().filter(|(name, _)| name == me || !is_fixed).map(|(name, _)| name.clone());
        let unfixed: Vec<InstanceName> = unfixed.collect();
        let requests = unfixed.iter().map(|name| (name.clone(), Request::SetTimestamp { id, snapshot })).collect();
        let delivered = messages::ask_all(requests, Deadline::after_ms(PIN_MS))?;
        if delivered.iter().any(|answer| answer.as_ref().is_err_and(|error| error.code == Code::NotReady)) {
            return Ok(false);
        }
        let failed = unfixed.into_iter().zip(delivered).filter(|(_, answer)| answer.is_err()).map(|(name, _)| name);
        for name in missing.into_iter().map(|(name, _)| name).chain(failed) {
            self.change_member(&name, |member| member.is_left_out = true);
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
