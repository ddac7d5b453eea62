//! The coordinator of transactions: the instance that the client talks to. It keeps nothing durable.
//!
//! Every SQL statement has a `Transaction`. That of a statement by itself starts *closed*: its only write then travels
//! with its commit, as a plain operation. It *opens* when it needs several replicasets, locks or constraints. From then
//! on its writes are intents on the masters until `commit`. A client's transaction is open from BEGIN on.
//!
//! All work goes through a `StatementScope`, which is valid for one call. So a fiber that is left over from a call that
//! has timed out cannot change the transaction any more.

mod backup_scan;
pub mod catalog_record;
mod channels;
mod commit;
mod constraints;
mod draft;
mod early_end;
pub mod exports;
mod global_rows;
mod last_statement;
mod locking;
mod moves;
mod nested;
mod probes;
pub mod registry;
mod requests;
mod routines;
mod snapshot;
mod snapshot_catalog;
mod snapshot_routes;
mod spare_numbers;
mod staging;
pub mod table_locks;

pub use locking::await_lock_turn;
pub use requests::{LocksOnRollback, ReleaseMode, WorkOptions, WorkTarget};
pub use snapshot::StatementSnapshot;
pub use snapshot_catalog::SnapshotCatalog;
pub use snapshot_routes::BucketOwners;
pub use staging::ReadLocks;

use crate::host::{Deadline, clock, logical_clock};
use crate::node::{self, propose};
use crate::notifications::PendingActions;
use catalog::op::FORMAT_WITH_TRANSACTIONS;
use crud::retry::AttemptFailure;
use model::access::ADMIN;
use model::{
    Code, Error, InstanceName, IsolationLevel, ReplicasetName, Result, TransactionId, TransactionModes, sqlstate,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use transactions::advisory::{Owner, session_owner};
use transactions::commit::Holdings;
use transactions::protocol::SnapshotRef;

/// The coordinator's state of one transaction: its members, snapshot, modes and pending checks.
pub struct Transaction {
    /// The id by which its client and its advisory locks know it.
    pub id: TransactionId,
    current_id: Cell<TransactionId>,
    pub user: u32,
    started_us: i64,
    /// Whether a client has opened it with BEGIN.
    pub is_interactive: bool,
    is_open: Cell<bool>,
    isolation: Cell<IsolationLevel>,
    is_read_only: Cell<bool>,
    /// The number of the running call, or of the next one.
    call: Cell<u32>,
    /// The number under which masters log locks and intents. It grows with each call, write and savepoint.
    command: Cell<u32>,
    /// The first command of the running call.
    call_start: Cell<u32>,
    /// The command number of the last work that cannot be restarted, such as a user's Lua code; 0 if there was none.
    last_program: Cell<u32>,
    pub lock_timeout: Cell<Option<Duration>>,
    pub state: Cell<&'static str>,
    last_statement: RefCell<Option<last_statement::LastStatement>>,
    members: RefCell<BTreeMap<InstanceName, Member>>,
    /// The snapshot of the whole transaction, once it is taken.
    snapshot: Cell<Option<SnapshotRef>>,
    snapshot_routes: RefCell<Option<Rc<snapshot_routes::SnapshotRoutes>>>,
    /// The same two, while a schema change validates the newest rows.
    suspended_snapshot: Cell<Option<SuspendedSnapshot>>,
    snapshots_taken: Cell<u32>,
    exports: exports::Exports,
    /// The snapshot that a backup reads.
    backup_snapshot: Cell<Option<SnapshotRef>>,
    has_run_statement: Cell<bool>,
    /// The error with which the running call must fail, whatever its statement would retry.
    failure: RefCell<Option<Error>>,
    /// The reason why the transaction can only be rolled back as a whole.
    lost: RefCell<Option<Error>>,
    is_ended: Cell<bool>,
    /// Whether its commit has succeeded, or has an unknown outcome.
    may_have_committed: Cell<bool>,
    /// Whether a routine is committing it or rolling it back: see `early_end`.
    is_ending_early: Cell<bool>,
    /// Whether a routine has committed changes, so that a client must not repeat all of it.
    is_partly_committed: Cell<bool>,
    /// Whether a routine of the running call is changing the schema.
    is_changing_schema: Cell<bool>,
    global_rows: global_rows::GlobalRows,
    checks: constraints::ConstraintChecks,
    channel_actions: PendingActions,
    on_rollback: RefCell<Option<RollbackHook>>,
    /// The pid of its PostgreSQL session.
    session: Cell<Option<i32>>,
    pub weak_locks: Arc<table_locks::WeakLocks>,
    catalog_record: RefCell<Option<catalog_record::CatalogRecord>>,
    spare_numbers: RefCell<Vec<spare_numbers::SpareNumbers>>,
}

type SuspendedSnapshot = (SnapshotRef, Option<Rc<snapshot_routes::SnapshotRoutes>>);

/// Releases the locks that no master knows and that were taken from this command on; all of them for 0. It may yield.
pub type RollbackHook = Rc<dyn Fn(u32)>;

/// An instance that the transaction has sent something to.
#[derive(Clone, Debug, Default)]
struct Member {
    /// The replicaset whose master the instance is; None while it is not known as a master.
    replicaset: Option<ReplicasetName>,
    holdings: Holdings,
    /// The `RoutingSnapshot::moved` that was known before it last reported its holdings.
    moved: u64,
    /// Whether it must be told when the transaction ends.
    needs_release: bool,
    /// Whether the transaction's snapshot was taken without it.
    is_left_out: bool,
    /// The transaction's global rows that it has a copy of.
    global_rows: global_rows::LogPrefix,
}

/// A transaction during one call: an SQL statement or a crud function. All reads and writes go through it, and fail
/// once that call has ended.
#[derive(Clone)]
pub struct StatementScope {
    pub transaction: Rc<Transaction>,
    call: u32,
    waits_for_locks: bool,
}

/// Identifies a `StatementScope` on other threads.
#[derive(Clone, Copy, Debug)]
pub struct StatementKey(TransactionId, u32);

impl Transaction {
    /// Creates the transaction of a statement that runs by itself.
    ///
    /// Errors: `NotReady` before this instance is a member.
    pub fn implicit(user: u32) -> Result<Rc<Self>> {
        Self::new(user, false)
    }

    /// Creates a transaction that a client controls, from BEGIN on.
    ///
    /// Errors: as `implicit`.
    pub fn interactive(user: u32) -> Result<Rc<Self>> {
        Self::new(user, true)
    }

    fn new(user: u32, is_interactive: bool) -> Result<Rc<Self>> {
        let id = registry::next_id()?;
        Ok(Rc::new(Self {
            id,
            current_id: Cell::new(id),
            user,
            started_us: clock::wall_us(),
            is_interactive,
            is_open: Cell::new(false),
            isolation: Cell::default(),
            is_read_only: Cell::new(false),
            call: Cell::new(0),
            command: Cell::new(0),
            call_start: Cell::new(0),
            last_program: Cell::new(0),
            lock_timeout: Cell::new(None),
            state: Cell::new("active"),
            last_statement: RefCell::default(),
            members: RefCell::default(),
            snapshot: Cell::new(None),
            snapshot_routes: RefCell::default(),
            suspended_snapshot: Cell::new(None),
            snapshots_taken: Cell::new(0),
            exports: exports::Exports::default(),
            backup_snapshot: Cell::new(None),
            has_run_statement: Cell::new(false),
            failure: RefCell::default(),
            lost: RefCell::default(),
            is_ended: Cell::new(false),
            may_have_committed: Cell::new(false),
            is_ending_early: Cell::new(false),
            is_partly_committed: Cell::new(false),
            is_changing_schema: Cell::new(false),
            global_rows: global_rows::GlobalRows::default(),
            checks: constraints::ConstraintChecks::default(),
            channel_actions: PendingActions::default(),
            on_rollback: RefCell::default(),
            session: Cell::new(None),
            weak_locks: Arc::default(),
            catalog_record: RefCell::default(),
            spare_numbers: RefCell::default(),
        }))
    }

    /// Begins a call, and ends the previous one.
    pub fn begin_call(self: &Rc<Self>) -> StatementScope {
        self.call.update(|call| call + 1);
        self.call_start.set(self.next_command());
        self.weak_locks.begin_call(self.call_start.get());
        self.resume_snapshot();
        self.failure.take();
        self.is_changing_schema.set(false);
        StatementScope { transaction: Rc::clone(self), call: self.call.get(), waits_for_locks: true }
    }

    /// Returns a number above that of everything done so far, for `StatementScope::rollback_to`.
    pub fn next_command(&self) -> u32 {
        self.command.update(|command| command + 1);
        self.command.get()
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only.get()
    }

    /// Sets the transaction's isolation level and access mode.
    ///
    /// Errors: `InvalidStatement` for a change that comes after the first query.
    pub fn set_modes(&self, modes: TransactionModes) -> Result<()> {
        let changes_isolation = modes.isolation.is_some_and(|level| level != self.isolation.get());
        let allows_writes = modes.is_read_only == Some(false) && self.is_read_only.get();
        if self.has_run_statement.get() && (changes_isolation || allows_writes) {
            let what = if changes_isolation { "the isolation level" } else { "READ WRITE" };
            let message = format!("{what} must be set before the first query of a transaction");
            return Err(Error::precise(Code::InvalidStatement, sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }
        self.isolation.update(|level| modes.isolation.unwrap_or(level));
        self.is_read_only.update(|is_read_only| modes.is_read_only.unwrap_or(is_read_only));
        Ok(())
    }

    /// Sets the function that is called when commands are rolled back, and when the transaction ends.
    pub fn on_rollback(&self, hook: RollbackHook) {
        self.on_rollback.replace(Some(hook));
    }

    /// Restores the access mode of a savepoint.
    pub fn restore_read_only(&self, is_read_only: bool) {
        self.is_read_only.set(is_read_only);
    }

    /// Its session, or else itself, as the holder of locks.
    fn owner(&self) -> Owner {
        self.session.get().map_or(self.current_id(), session_owner)
    }

    fn suspend_snapshot(&self) {
        if let Some(snapshot) = self.snapshot.take() {
            self.suspended_snapshot.set(Some((snapshot, self.snapshot_routes.take())));
            self.is_changing_schema.set(true);
        }
    }

    fn resume_snapshot(&self) {
        if let Some((snapshot, routes)) = self.suspended_snapshot.take() {
            self.snapshot.set(Some(snapshot));
            self.snapshot_routes.replace(routes);
            self.is_changing_schema.set(false);
            self.members.borrow_mut().values_mut().for_each(|member| member.needs_release |= !member.is_left_out);
        }
    }

    fn is_serializable(&self) -> bool {
        self.isolation.get() == IsolationLevel::Serializable && !self.is_changing_schema.get()
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        registry::unregister(self.current_id());
    }
}

impl StatementScope {
    /// Runs work that is a transaction by itself, and commits it. After a deadlock or a lost lock it runs the work
    /// again, because nobody has seen any of it.
    pub fn run_alone<T>(
        user: u32,
        lock_timeout: Option<Duration>,
        deadline: Deadline,
        mut work: impl FnMut(&StatementScope) -> Result<T>,
    ) -> Result<T> {
        let mut attempts = 0;
        loop {
            let transaction = Transaction::implicit(user)?;
            transaction.lock_timeout.set(lock_timeout);
            let statement = transaction.begin_call();
            let result = statement.end_call(work(&statement), deadline);
            let (is_open, has_lost_locks) = (transaction.is_open.get(), transaction.failure.borrow().is_some());
            if !is_open && !has_lost_locks {
                transaction.release(ReleaseMode::Background);
                return result;
            }
            let is_own_error = result.is_err() && !has_lost_locks;
            let result = result.and_then(|value| match is_open {
                true => transaction.begin_call().commit(deadline).map(|()| value),
                false => Ok(value),
            });
            transaction.release(ReleaseMode::Wait);
            match result {
                Err(error) if matches!(error.code, Code::Conflict | Code::Deadlock) && !is_own_error => {
                    attempts += 1;
                    if transaction.last_program.get() > 0 || !super::get()?.pause_before_restart(attempts, deadline) {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
    }

    /// Runs work in the open transaction of a statement, or in one of its own, and checks its constraints.
    pub fn run_in_open_transaction<T>(
        scope: Option<&StatementScope>,
        deadline: Deadline,
        mut work: impl FnMut(&StatementScope) -> Result<T>,
    ) -> Result<T> {
        let mut run = |statement: &StatementScope| {
            statement.open(deadline)?;
            work(statement).and_then(|value| statement.check_constraints(deadline).map(|()| value))
        };
        match scope {
            Some(statement) => run(statement),
            None => Self::run_alone(ADMIN, None, deadline, run),
        }
    }

    /// Sends one request in the given scope. Without a scope, it gets a transaction of its own that commits with it.
    pub fn send_or_autocommit<T>(
        scope: Option<&StatementScope>,
        send: impl FnOnce(&StatementScope) -> Result<T, AttemptFailure>,
    ) -> Result<T, AttemptFailure> {
        let Some(statement) = scope else {
            let transaction = Transaction::implicit(ADMIN).map_err(AttemptFailure::NotSent)?;
            let result = send(&transaction.begin_call());
            transaction.release(ReleaseMode::Background);
            let cause = transaction.lost.take().or(transaction.failure.take());
            return result.map_err(|failure| {
                match cause.filter(|_| failure.error().code == Code::TransactionAborted) {
                    Some(cause) => AttemptFailure::Refused(cause, 0),
                    None => failure,
                }
            });
        };
        send(statement)
    }

    /// Returns the same call. Without lock waits, its work fails with `LockNotAvailable` where it would wait, and the
    /// call may go on after that.
    pub fn with_lock_waits(&self, waits_for_locks: bool) -> Self {
        Self { waits_for_locks, ..self.clone() }
    }

    pub fn key(&self) -> StatementKey {
        registry::register(&self.transaction);
        StatementKey(self.transaction.current_id(), self.call)
    }

    /// Whether writes are kept as intents until the transaction commits.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.transaction.is_open.get()
    }

    /// Opens the transaction.
    ///
    /// Errors: `NotReady` while some instances are not upgraded.
    pub fn open(&self, deadline: Deadline) -> Result<()> {
        if !logical_clock::cluster_has_transactions() {
            propose::await_format(node::get()?, FORMAT_WITH_TRANSACTIONS, deadline)
                .map_err(|error| self.fail(error))?;
        }
        if !self.transaction.is_open.replace(true) {
            metrics::events::TRANSACTIONS_BEGUN.increment();
        }
        registry::register(&self.transaction);
        Ok(())
    }

    /// Prepares an open transaction for a statement that reads or writes rows.
    ///
    /// Errors: those of taking a snapshot.
    pub fn begin_statement(&self, deadline: Deadline) -> Result<()> {
        self.check()?;
        self.transaction.has_run_statement.set(true);
        let needs_snapshot = self.transaction.isolation.get() > IsolationLevel::ReadCommitted;
        if needs_snapshot && self.transaction.snapshot.get().is_none() { self.take_snapshot(deadline) } else { Ok(()) }
    }

    /// Checks the constraints that are left, and ends the call. Returns `result`, or the error that has failed the
    /// transaction meanwhile.
    pub fn end_call<T>(&self, result: Result<T>, deadline: Deadline) -> Result<T> {
        let transaction = &self.transaction;
        transaction.await_early_end();
        transaction.resume_snapshot();
        let result = result.and_then(|value| self.check_constraints(deadline).map(|()| value));
        transaction.call.update(|call| call + 1);
        // A write that has committed by itself counts, even if the transaction was cancelled meanwhile.
        if !self.is_open() && result.as_ref().err().is_none_or(|error| error.code != Code::TransactionAborted) {
            return result.map_err(|error| transaction.mark_if_partly_committed(error));
        }
        let cause = transaction.lost.borrow().clone().or_else(|| transaction.failure.borrow().clone());
        cause.map_or(result, Err).map_err(|error| transaction.mark_if_partly_committed(error))
    }

    /// Records the error as the outcome of the call. Returns it as `TransactionAborted`, which no executor retries.
    fn fail(&self, error: Error) -> Error {
        if self.call == self.transaction.call.get() {
            self.transaction.failure.borrow_mut().get_or_insert_with(|| error.clone());
        }
        Error { code: Code::TransactionAborted, ..error }
    }

    /// Like `fail` in an open transaction; otherwise returns the error as it is.
    pub fn fail_if_open(&self, error: Error) -> Error {
        if self.is_open() { self.fail(error) } else { error }
    }

    /// Checks that the statement may continue.
    ///
    /// Errors: `TransactionAborted` when the call has ended or must fail.
    pub fn check(&self) -> Result<()> {
        let transaction = &self.transaction;
        if self.call != transaction.call.get() || transaction.is_ended.get() && transaction.lost.borrow().is_none() {
            return Err(Error::new(Code::TransactionAborted, "the statement has ended"));
        }
        let cause = transaction.lost.borrow().clone().or_else(|| transaction.failure.borrow().clone());
        cause.map_or(Ok(()), |error| Err(self.fail(error)))
    }

    /// Errors: `InvalidStatement` in a read-only transaction.
    pub fn check_writable(&self) -> Result<()> {
        match self.transaction.is_read_only.get() {
            true => {
                let message = "cannot write or lock rows: the transaction is read only";
                Err(Error::precise(Code::InvalidStatement, sqlstate::READ_ONLY_SQL_TRANSACTION, message))
            }
            false => self.check(),
        }
    }

    /// Undoes what the call has done, so that it can be executed again.
    pub fn undo_call(&self, deadline: Deadline) -> Result<()> {
        self.check()?;
        if self.transaction.last_program.get() > self.transaction.call_start.get() {
            let cause = "it has committed, run a Lua procedure, or taken or released a session's advisory lock";
            let error = Error::new(Code::Conflict, format!("the statement cannot be restarted, because {cause}"));
            return Err(self.fail(error.with_hint("run the transaction again")));
        }
        if self.is_open() {
            self.rollback_to(self.transaction.call_start.get(), LocksOnRollback::Release, deadline)
        } else {
            Ok(())
        }
    }
}

impl StatementKey {
    /// Looks up the statement that this key identifies.
    ///
    /// Errors: `TransactionAborted` when the call has ended.
    pub fn statement(self) -> Result<StatementScope> {
        let statement = self.failed_statement()?;
        statement.check().map(|()| statement)
    }
}
