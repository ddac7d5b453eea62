//! Runs the plan of a short statement on a fiber, and retries it while buckets move, masters change or rows change.
//!
//! A statement that cannot finish here and has changed nothing is *declined*, and the caller runs it another way. So is
//! one that waits for more than `WAIT_MS_MAX`: on a worker thread it can be listed and cancelled.

use super::recheck::KeptSnapshot;
use super::{Tally, table_statistics};
use crate::host::{Deadline, logical_clock};
use crate::node;
use crate::router::coordinator::StatementScope;
use crate::router::fragments::{ExecutionReads, SendOptions, StatementHost};
use crate::router::{self, RoutingSnapshot};
use crud::retry::{AttemptFailure, RequestKind};
use light::Abort;
use model::{Code, Durability, Error, Result, Value};
use postgres::session::ClientSession;
use sql::front::prepared::{Attempts, Prepared, work_limit_error};
use sql::result::StatementResult;
use std::cell::RefCell;

/// How long a statement may wait for storages before it is declined.
pub(super) const WAIT_MS_MAX: u64 = 1_000;
/// The number of executions after which a statement whose rows keep changing is declined.
const EXECUTIONS_MAX: usize = 100;
/// The number of executions without a pinned snapshot. The first may fail only because the clocks were far apart.
pub(super) const UNPINNED_EXECUTIONS: usize = 2;

/// The outcome of running a statement with the light executor.
pub enum Attempt {
    Done(StatementResult),
    /// The statement had no effect, for this reason.
    Declined(Error),
    /// The statement had no effect, and must wait for a lock on a worker thread, whichever executor was asked for.
    Contended,
}

/// One call of a statement, from a client or from a routine.
pub(super) struct PlanRun<'r> {
    pub statement: &'r StatementScope,
    pub client: Option<&'r ClientSession>,
    pub arguments: Vec<Value>,
    pub attempts: RefCell<Attempts>,
    /// The snapshot of a locking query that has met a lock.
    pub kept: Option<&'r KeptSnapshot>,
    /// The end of the wait for storages, and the statement's own deadline.
    pub wait_deadline: Deadline,
    pub deadline: Deadline,
    pub tally: &'r Tally,
}

impl<'r> PlanRun<'r> {
    pub fn new(
        statement: &'r StatementScope,
        client: Option<&'r ClientSession>,
        arguments: Vec<Value>,
        deadline: Deadline,
        tally: &'r Tally,
    ) -> Self {
        // A statement with little time left is not handed over: it would only time out again, without naming the cause.
        let has_time = Deadline::after_ms(2 * WAIT_MS_MAX) < deadline;
        let wait_deadline = if has_time { Deadline::after_ms(WAIT_MS_MAX) } else { deadline };
        Self { statement, client, arguments, attempts: RefCell::default(), kept: None, wait_deadline, deadline, tally }
    }

    /// Errors: the statement's, if they are final.
    pub fn with_retries(
        &self,
        attempt: impl Fn(&RoutingSnapshot) -> Result<Attempt, AttemptFailure>,
    ) -> Result<Attempt> {
        let (router, has_time) = (router::get()?, || Deadline::after_ms(WAIT_MS_MAX / 2) < self.deadline);
        match router.with_retries(self.wait_deadline, RequestKind::Read, || attempt(&router.routes())) {
            Err(error) if error.code.is_retryable() && error.code != Code::Storage && has_time() => {
                Ok(Attempt::Declined(error))
            }
            result => result,
        }
    }

    /// Runs a statement that is authorized and has its table locks.
    pub fn attempt(&self, prepared: &Prepared, snapshot: &RoutingSnapshot) -> Result<Attempt, AttemptFailure> {
        let refused = |error| AttemptFailure::Refused(error, 0);
        let is_replicated = prepared.target().is_none_or(|table| table.durability == Durability::Replicated);
        if prepared.tables().any(|table| table.is_global()) {
            router::global::await_acknowledged_writes().map_err(refused)?;
        }
        let options = SendOptions {
            applied_index: node::raft::applied::applied_index(),
            durability: if is_replicated { Durability::Replicated } else { Durability::Local },
            read_deadline: if self.statement.is_open() || prepared.target().is_some() {
                self.deadline
            } else {
                self.wait_deadline
            },
            write_deadline: self.deadline,
        };
        let waits = !prepared.needs_recheck() || self.statement.transaction.has_snapshot();
        let reads_snapshot = prepared.target().is_none() && self.statement.transaction.has_snapshot();
        let read_routes = reads_snapshot.then(|| self.statement.read_routes()).transpose().map_err(refused)?;
        let host = StatementHost {
            router: router::get().map_err(refused)?,
            snapshot: read_routes.as_deref().unwrap_or(snapshot),
            options,
            targets: RefCell::default(),
            statement: &self.statement.with_lock_waits(waits),
            client: self.client,
            reads: ExecutionReads::at(None).into(),
            rows_read: &self.tally.rows_read,
            slice: RefCell::default(),
        };
        if let Some(kept) = self.kept {
            return kept.run(prepared, &self.arguments, &host);
        }
        match self.run(prepared, &host) {
            Err(failure) if !waits && failure.error().code == Code::LockNotAvailable => {
                let kept = KeptSnapshot::new(prepared.target().into_iter().cloned().collect());
                kept.run(prepared, &self.arguments, &StatementHost { statement: self.statement, ..host })
            }
            result => result,
        }
    }

    fn run(&self, prepared: &Prepared, host: &StatementHost<'_>) -> Result<Attempt, AttemptFailure> {
        let refused = |error| AttemptFailure::Refused(error, 0);
        if let Some(table) = prepared.target() {
            self.statement.check_writable().map_err(refused)?;
            if !table.constraints.is_empty()
                && !host.snapshot.table_by_id(table.id).is_ok_and(|it| it.is_checked_by_masters)
            {
                self.statement.open(self.deadline).map_err(refused)?;
            }
        }
        for execution in 0..EXECUTIONS_MAX {
            let pins = execution >= UNPINNED_EXECUTIONS
                && logical_clock::cluster_has_transactions()
                && !self.statement.transaction.has_snapshot();
            let snapshot = pins.then(|| host.pin(prepared.table_ids())).transpose().map_err(refused)?;
            host.reads.set(ExecutionReads::at(snapshot.as_ref().map(|snapshot| snapshot.reference)));
            return match prepared.execute(&self.arguments, host, &mut self.attempts.borrow_mut()) {
                Ok(result) => {
                    prepared.on_short_execution();
                    Ok(Attempt::Done(result))
                }
                // Give up at the deadline, unless the statement holds its locks and has only its second pass left.
                Err(Abort::RowsChanged) if self.wait_deadline.has_passed() && !self.statement.is_open() => break,
                Err(Abort::RowsChanged) => continue,
                Err(Abort::TooLarge) => {
                    self.on_large_execution(prepared);
                    Ok(Attempt::Declined(work_limit_error()))
                }
                Err(Abort::Evaluation(error)) => {
                    if error.code == Code::Internal {
                        log::warn!("sql: the light executor failed, so DataFusion runs the statement: {error}");
                    }
                    Ok(Attempt::Declined(*error))
                }
                Err(Abort::Failed(failure)) if failure.error().code == Code::NeedsTransaction => {
                    self.statement.open(self.deadline).map_err(refused)?;
                    continue;
                }
                Err(Abort::Failed(failure)) => Err(*failure),
            };
        }
        Ok(Attempt::Declined(Error::new(Code::Conflict, "the rows of the statement kept changing while it ran")))
    }

    fn on_large_execution(&self, prepared: &Prepared) {
        prepared.on_large_execution();
        self.tally.hand_overs.update(|count| count + 1);
        let seemed_short =
            prepared.main_plan().is_some_and(|plan| plan.estimated_cost < light::ENTRIES_MAX as f64 / 4.0);
        for (table, _) in prepared.statistics().filter(|(_, statistics)| seemed_short || statistics.is_none()) {
            table_statistics::correct(table, self.deadline);
        }
    }
}
