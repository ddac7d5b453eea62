//! Takes snapshots of the cluster.
//!
//! The instances are *pinned* first: each starts to keep old versions, and answers with its clock. The snapshot's
//! timestamp is the largest answer, so it includes every commit that was acknowledged before.

use super::snapshot_catalog::definitions_version;
use super::snapshot_routes::{BucketOwners, SnapshotRoutes};
use super::{Member, StatementScope, Transaction, WorkTarget};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, fiber, logical_clock};
use crate::node;
use crate::router::{self, MasterRoute, ReplicasetRoute};
use crate::storage::transactions::messages::{self, TARGETS_MAX};
use catalog::{Instance, State};
use crud::retry::AttemptFailure;
use model::{Code, Error, InstanceName, Result, TableId, Timestamp, TransactionId};
use std::rc::Rc;
use transactions::drain;
use transactions::protocol::{Context, Request, Response, SnapshotRef, TRANSACTION_SNAPSHOT, unexpected_response};

const UNPIN_MS: u64 = 1_000;
/// How long a transaction's snapshot waits for a master before it leaves it out.
const PIN_MS: u64 = 3_000;
/// How long this instance may take to apply the Raft entries that a transaction's snapshot includes.
const CATCH_UP_MS: u64 = 1_000;
/// Constant schema changes must not keep a transaction from getting a snapshot.
const REPEATS_FOR_DEFINITIONS_MAX: usize = 8;

/// The snapshot of one statement. Dropping it ends it.
pub struct StatementSnapshot {
    id: TransactionId,
    pub reference: SnapshotRef,
    pub owners: BucketOwners,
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

fn refusal_code(answer: &PinResult) -> Option<Code> {
    if let Err(AttemptFailure::Refused(error, _)) = answer { Some(error.code) } else { None }
}

/// Whether a replicaset is between the two masters of a planned change.
fn is_switching_over(state: &State, target: &ReplicasetRoute) -> bool {
    let deposed = state.topology.replicasets.get(&target.replicaset).and_then(|it| it.deposed.as_ref());
    deposed.and_then(|name| state.topology.instances.get(name)).is_some_and(Instance::is_online)
}

fn timeout_error() -> Error {
    Error::new(Code::Timeout, "timed out taking the transaction's snapshot")
}

impl Transaction {
    pub fn has_snapshot(&self) -> bool {
        self.snapshot.get().is_some()
    }
}

/// The tables that a snapshot covers.
enum PinExtent {
    /// The tables that one statement reads.
    Tables(Vec<TableId>),
    /// All tables, for a transaction. A partial snapshot is taken without some of the masters.
    AllTables { is_partial: bool },
}

impl StatementScope {
    /// Pins the instances of some sites, and returns the answer of each. This instance is first, so that
    /// the answer of a single remote one is the largest.
    fn pin_all(
        &self,
        sites: &[WorkTarget<'_>],
        number: u32,
        extent: PinExtent,
        deadline: Deadline,
    ) -> Result<Vec<(InstanceName, PinResult)>> {
        let (tables, is_partial) = match extent {
            PinExtent::Tables(tables) => (Some(tables), false),
            PinExtent::AllTables { is_partial } => (None, is_partial),
        };
        let me = &node::get()?.me.name;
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
        sites: &[WorkTarget<'_>],
        deadline: Deadline,
    ) -> Result<StatementSnapshot> {
        let transaction = &self.transaction;
        transaction.snapshots_taken.update(|count| count + 1);
        let (number, owners) = (transaction.snapshots_taken.get(), BucketOwners::of(&node::get()?.state()));
        let answers = self.pin_all(sites, number, PinExtent::Tables(tables), deadline)?;
        let at = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).max().copied().unwrap_or_default();
        let pinned = answers.iter().map(|(name, _)| name.clone()).collect();
        let reference = SnapshotRef { number, at };
        let snapshot = StatementSnapshot { id: transaction.current_id(), reference, owners, pinned };
        for (_, answer) in answers {
            match answer {
                Err(AttemptFailure::Refused(error, _)) => return Err(self.classify_failure(error).error().clone()),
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
        let (node, transaction) = (node::get()?, &self.transaction);
        let mut repeats = 0..REPEATS_FOR_DEFINITIONS_MAX;
        while !deadline.has_passed() {
            let (owners, version) = (BucketOwners::of(&node.state()), definitions_version(&node.state()));
            let Some(snapshot) = self.deliver_timestamp(self.pin_masters(deadline)?)? else { continue };
            node.raft.wait_applied(snapshot.at.index, deadline.min(Deadline::after_ms(CATCH_UP_MS)));
            // Take the snapshot again if a bucket move has ended meanwhile: it may be before or after the snapshot.
            if !owners.are_current(&node.state()) {
                continue;
            }
            // So may a schema change, whose definitions must be seen together with its rows.
            let state = node.state();
            if state.index > snapshot.at.index && definitions_version(&state) != version && repeats.next().is_some() {
                continue;
            }
            transaction.snapshot.set(Some(snapshot));
            transaction.snapshot_routes.replace(Some(Rc::new(SnapshotRoutes::new(owners, state))));
            let is_ordered = || super::locking::owner_of_value(&[]).is_none_or(|owner| self.has_pinned(&owner));
            transaction.global_rows.is_unordered.set(transaction.is_serializable() && !is_ordered());
            return self.check();
        }
        Err(timeout_error())
    }

    fn has_pinned(&self, target: &ReplicasetRoute) -> bool {
        let is_there = |it: &Member| !it.is_left_out && it.replicaset.as_ref() == Some(&target.replicaset);
        self.transaction.members.borrow().values().any(is_there)
    }

    /// Pins the transaction's snapshot on this instance and on the masters, and leaves out those that do not serve.
    fn pin_masters(&self, deadline: Deadline) -> Result<Vec<(InstanceName, PinResult)>> {
        let (router, node, members) = (router::get()?, node::get()?, &self.transaction.members);
        let (mut refusals_end, mut is_partial, mut attempts) = (Deadline::after_ms(PIN_MS), false, 0);
        while !deadline.has_passed() {
            // Forget the masters of earlier attempts that hold nothing: they may be replicas by now.
            for member in members.borrow_mut().values_mut().filter(|it| !it.has_holdings()) {
                member.replicaset = None;
            }
            let (routes, state) = (router.routes(), node.state());
            let is_left_out = |site: &WorkTarget<'_>| {
                let name = match site.and_then(|target| target.master.as_ref()) {
                    Some(MasterRoute::Remote(_, name)) => name,
                    _ => &node.me.name,
                };
                members.borrow().get(name).is_some_and(|member| member.is_left_out)
            };
            let sites = routes.replicasets().map(|target| Some(&**target)).chain([None]);
            let sites: Vec<WorkTarget<'_>> = sites.filter(|site| !is_left_out(site)).collect();
            let until = deadline.min(Deadline::after_ms(PIN_MS));
            let answers = self.pin_all(&sites, TRANSACTION_SNAPSHOT, PinExtent::AllTables { is_partial }, until)?;
            answers.iter().for_each(|(name, _)| self.change_member(name, |member| member.needs_release = true));
            // Wait for a master that refuses: it is about to renew its lease, or to be replaced.
            let refusals = || answers.iter().filter_map(|(_, answer)| refusal_code(answer));
            if refusals().any(|code| code == drain::REFUSAL) {
                refusals_end = Deadline::after_ms(PIN_MS);
            }
            let is_refused =
                refusals().next().is_some() || routes.replicasets().any(|it| is_switching_over(&state, it));
            attempts += 1;
            if is_refused
                && (router.pause_before_restart(attempts, refusals_end.min(deadline)) || deadline.has_passed())
            {
                continue;
            }
            for (name, answer) in &answers {
                self.change_member(name, |member| member.is_left_out = answer.is_err());
            }
            if is_partial || routes.replicasets().all(|target| self.has_pinned(target)) {
                return Ok(answers);
            }
            // The others must now wait for their prepared transactions, whose home may be one that has not answered.
            is_partial = true;
        }
        Err(timeout_error())
    }

    /// Fixes the timestamp of the transaction's snapshot. Returns None if a master wants it to be taken again.
    fn deliver_timestamp(&self, answers: Vec<(InstanceName, PinResult)>) -> Result<Option<SnapshotRef>> {
        let (id, me) = (self.transaction.current_id(), &node::get()?.me.name);
        let pinned: Vec<_> = answers.into_iter().filter_map(|(name, answer)| Some((name, answer.ok()?))).collect();
        let at = pinned.iter().map(|(_, at)| *at).max().unwrap_or_else(logical_clock::now);
        let snapshot = SnapshotRef { number: TRANSACTION_SNAPSHOT, at };
        // The instance whose answer became the timestamp need not be told: its clock has reached that already.
        let behind: Vec<_> =
            pinned.into_iter().filter(|(name, own)| *own < at || name == me).map(|(name, _)| name).collect();
        let requests = behind.iter().map(|name| (name.clone(), Request::SetTimestamp { id, snapshot })).collect();
        let delivered = messages::ask_all(requests, Deadline::after_ms(PIN_MS))?;
        if delivered.iter().any(|answer| answer.as_ref().is_err_and(|error| error.code == Code::NotReady)) {
            return Ok(None);
        }
        for (name, _) in behind.iter().zip(delivered).filter(|(_, answer)| answer.is_err()) {
            self.change_member(name, |member| member.is_left_out = true);
        }
        Ok(Some(snapshot))
    }

    /// Returns what a fragment of a query needs to read at a site; None if it reads the newest committed rows. With
    /// `reads_before`, it does not see the transaction's changes from that command on.
    ///
    /// Errors: as `work`.
    pub fn read_context(
        &self,
        site: WorkTarget<'_>,
        snapshot: Option<SnapshotRef>,
        reads_before: Option<u32>,
        deadline: Deadline,
    ) -> Result<Option<Context>, AttemptFailure> {
        self.check_locks_after_moves(deadline)?;
        if snapshot.is_none() && !self.needs_transaction_context_at(site) {
            return self.check().map(|()| None).map_err(AttemptFailure::NotSent);
        }
        let (name, member) = self.member_at(site)?;
        let member = self.copy_global_rows_before(&name, member, reads_before.unwrap_or(u32::MAX), deadline)?;
        let context = Context { reads_before, ..self.transaction.context(&member, snapshot) };
        // Assume that a serializable transaction has reads there, because a fragment does not report them.
        self.change_member(&name, |member| member.holdings.has_reads |= context.is_serializable);
        Ok(Some(context))
    }
}
