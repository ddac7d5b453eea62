//! A coordinator's records in the catalog. Mirrors the module's `coordinator::catalog_record`.

use crate::cluster::node::{Node, Process};
use crate::cluster::transactions::MessageStream;
use crate::cluster::transactions::fibers::Fiber;
use crate::cluster::world::{Event, World};
use crate::invariants::CheckResult;
use crate::scenario::Defect;
use catalog::global_commits::PreparedTransaction;
use catalog::transactions::{Action, TransactionOp, lost_error};
use catalog::{Op, Outcome};
use governor::instance::{OwnRecords, WeakLocks};
use model::{Code, Error, Result, TransactionId};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The timeout of a proposal. `OUTAGE_US` is long enough for an instance to be marked offline.
const PROPOSAL_US: u64 = 300_000;
const OUTAGE_US: u64 = 3_000_000;

#[derive(Default)]
pub struct DraftState {
    pub(super) known: OwnRecords,
    /// The transactions whose records have ended.
    ended: BTreeSet<TransactionId>,
    /// By running transaction.
    pub(super) weak_locks: BTreeMap<TransactionId, Rc<WeakLocks>>,
    /// The log index or the refusal of each transaction's commands.
    outcomes: BTreeMap<(TransactionId, u32), Result<u64>>,
    /// The master term and the `State::spaces_version` that the spaces match.
    pub(super) reconciled: (u64, u64),
}

impl Process {
    pub fn update_own_records(&mut self) {
        let drafts = &mut self.transactions.drafts;
        let before = std::mem::replace(&mut drafts.known, OwnRecords::of(&self.state, self.raft_id));
        drafts.ended.extend(before.missing_from(&drafts.known));
    }
}

pub fn release_op(id: TransactionId) -> Op {
    Op::Transaction(TransactionOp { id, begins: None, command: 0, action: Action::Release })
}

impl World {
    /// Handles an entry that the catalog of an instance has applied or rejected.
    pub fn on_draft_entry(&mut self, number: u64, op: &Op, outcome: &Outcome) {
        let process = self.nodes.get_mut(&number).and_then(Node::process_mut);
        let Some(process) = process.filter(|_| self.options.has_drafts) else { return };
        let (history, index) = (&mut self.invariants.drafts, process.state.index);
        let result = outcome.clone().into_result().map(|_| index);
        if index > history.newest.index {
            self.trace.log(self.now_us, || format!("{op}: {result:?}"));
            if let (Op::Transaction(TransactionOp { id, action: Action::Commit { .. }, .. }), Ok(_)) = (op, &result) {
                self.report.drafts.commits += u64::from(history.newest.transactions.draft_of(*id).is_some());
                history.record_commit_entry(*id);
            }
            history.newest = process.state.clone();
        }
        if let Op::Transaction(op) = op
            && op.id.coordinator == process.raft_id
        {
            process.transactions.drafts.outcomes.insert((op.id, op.command), result);
        }
    }

    /// Updates a master's spaces, and releases the records that no transaction claims.
    pub fn maintain_drafts(&mut self, number: u64) -> CheckResult {
        if !self.options.has_drafts {
            return Ok(());
        }
        self.invariants.drafts.check()?;
        self.reconcile_spaces(number);
        let sweeps = self.options.defect != Some(Defect::KeepsUnclaimedRecords);
        let Some(all) = self.process(number).map(|process| &process.transactions) else { return Ok(()) };
        let unclaimed = all.drafts.known.iter().find(|id| sweeps && !all.open.contains(id));
        unclaimed.map_or(Ok(()), |id| self.propose(number, release_op(id)))
    }

    /// Between two steps: the coordinator, the leader or a master may crash, freeze or fall behind the log.
    pub(super) fn between_draft_steps(&mut self, coordinator: u64) {
        if !self.is_fault_due(100) {
            return;
        }
        let mut victims = self.process(coordinator).map(|process| process.masters()).unwrap_or_default();
        victims.extend(self.leader().into_iter().chain([coordinator; 3]));
        let number = self.rng.pick(&victims).copied().unwrap_or(coordinator);
        match self.rng.range(0, 4) {
            0 => self.queue.schedule(self.now_us + self.rng.range(1, 10_000), Event::Crash { number }),
            1 => self.lag(number, MessageStream::Raft, 2 * PROPOSAL_US),
            _ => {
                let until_us = self.now_us + self.rng.range(OUTAGE_US / 4, OUTAGE_US);
                self.trace.log(self.now_us, || format!("i{number} freezes until {} ms", until_us / 1000));
                self.nodes.entry(number).and_modify(|node| node.frozen_until_us = until_us);
                self.invariants.accuracy.record_outage(number, until_us);
            }
        }
    }
}

impl Fiber {
    /// Errors: `Conflict` if this instance knows that the transaction's record has ended.
    pub(super) fn check_record(&self, id: TransactionId) -> Result<()> {
        if self.state(|all| all.drafts.ended.contains(&id)) { Err(lost_error()) } else { Ok(()) }
    }

    pub(super) fn record_op(&self, id: TransactionId, command: u32, action: Action) -> TransactionOp {
        let session = self.check_record(id).ok().map(|()| id.number as i32);
        self.state(|all| all.drafts.known.op(id, session, command, action))
    }

    /// Returns the log index of an operation, once this instance has applied it.
    ///
    /// Errors: the catalog's rejections; `Unknown`.
    pub(super) async fn propose_record_op(&self, op: TransactionOp) -> Result<u64> {
        let (key, unknown) = ((op.id, op.command), Error::new(Code::Unknown, "the leader has not answered"));
        // The connection breaks, and the leader reads the request later.
        let one_in = if matches!(op.action, Action::RollBack { .. }) { 5 } else { 40 };
        if self.world(|world| world.is_fault_due(one_in)) {
            let deliver = async move |fiber: Fiber| {
                fiber.sleep(fiber.world(|world| world.rng.range(1, PROPOSAL_US))).await;
                fiber.propose(Op::Transaction(op));
            };
            self.world(|world| world.spawn(self.number, deliver));
            return Err(unknown);
        }
        self.propose(Op::Transaction(op));
        self.world(|world| world.between_draft_steps(self.number));
        let awake_us = self.world(|world| world.nodes[&self.number].frozen_until_us.max(world.now_us));
        let outcome = self.wait_for(awake_us + PROPOSAL_US, |it| it.transactions.drafts.outcomes.remove(&key));
        outcome.await.unwrap_or(Err(unknown))
    }

    /// Proposes a lock or a step.
    pub(super) async fn propose_action(&self, id: TransactionId, command: u32, action: Action) -> Result<u64> {
        self.check_record(id)?;
        let index = self.propose_record_op(self.record_op(id, command, action)).await?;
        self.state(|all| all.drafts.known.confirm(id).inspect_err(|_| _ = all.drafts.ended.insert(id)))?;
        Ok(index)
    }

    pub async fn commit_record(&self, id: TransactionId, prepared: Option<PreparedTransaction>) -> Result<u64> {
        let mut op = self.record_op(id, u32::MAX, Action::Commit { writes: Vec::new(), prepared });
        if self.has_defect(Defect::CommitsAfterAbort) {
            op.begins = Some(0);
        }
        self.propose_record_op(op).await
    }
}
