//! Interactive transactions: their handles, their savepoints, and the statements that control them.
//!
//! Tarantool 2.6 has no streams, and connectors share and reopen connections without notice. So BEGIN returns a handle,
//! which later calls pass as an option. It is valid on its own connection, for one call at a time. A fiber can be
//! bound to a transaction instead (`binding`), which is how `picodata.transaction`, Lua procedures and `streams` work.

pub mod binding;
pub mod connection;
pub mod stopping;
pub mod streams;

pub use binding::check_not_bound;

use crate::host::{Deadline, Session, WorkSignal, drain, fiber, guard, session};
use crate::router::coordinator::{LocksOnRollback, ReleaseMode, StatementScope, Transaction};
use binding::Binding;
use model::{Code, DatabaseId, Error, Result, TransactionId, TransactionModes, sqlstate};
use postgres::control::Control;
use sql::result::StatementResult;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const IDLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
const TRANSACTIONS_MAX: usize = 100_000;
const SAVEPOINTS_MAX: usize = 10_000;
/// How long the rollback after an error waits for the masters.
const ROLLBACK_MS: u64 = 5_000;
const ROLLBACK_FIBERS_MAX: usize = 32;
/// Finding the transactions that have expired takes a look at all of them, so it is not done more often than this.
const EXPIRY_PAUSE_MS: u64 = 100;

/// A transaction that a client has opened.
pub struct InteractiveTransaction {
    /// That of BEGIN.
    database: DatabaseId,
    transaction: Rc<Transaction>,
    connection: u64,
    opener: stopping::TransactionOpener,
    idle_timeout: Duration,
    /// The end of the idle timeout; `Deadline::NEVER` while a call runs.
    expires_at: Cell<Deadline>,
    /// The time at which the transaction is rolled back even if it is not idle.
    ends_at: Deadline,
    /// Whether COMMIT or ROLLBACK has ended it.
    is_ended: Cell<bool>,
    savepoints: RefCell<Vec<Savepoint>>,
    /// The code of the error after which it accepts only ROLLBACK.
    aborted_by: Cell<Option<Code>>,
    /// The value of SET lock_timeout, which overrides the default but not the option of a call.
    lock_timeout: Cell<Option<Duration>>,
}

#[derive(Clone)]
struct Savepoint {
    name: String,
    command: u32,
    is_read_only: bool,
    lock_timeout: Option<Duration>,
}

tx_local! {
    static OPEN: RefCell<BTreeMap<TransactionId, Rc<InteractiveTransaction>>> = const { RefCell::new(BTreeMap::new()) };
    static ACCESS_VERSION: Cell<u64> = const { Cell::new(0) };
    static EXPIRY: OnceCell<&'static WorkSignal> = const { OnceCell::new() };
    /// When the fiber that ends idle transactions next looks at them.
    static NEXT_EXPIRY: Cell<Deadline> = const { Cell::new(Deadline::NEVER) };
}

pub fn no_such_transaction_error(id: TransactionId) -> Error {
    Error::new(Code::NoSuchTransaction, format!("transaction {id} is not open on this connection"))
        .with_hint("a transaction ends with COMMIT, ROLLBACK, its idle timeout or its connection; begin a new one")
}

fn aborted_error() -> Error {
    Error::new(Code::TransactionAborted, "the transaction is aborted by an earlier error")
        .with_hint("send ROLLBACK, or ROLLBACK TO a savepoint")
}

fn timeout_error() -> Error {
    Error::new(Code::Timeout, "the transaction was idle or open for too long, and was rolled back")
}

/// The transaction that a call belongs to.
pub enum CallScope {
    Client(Rc<InteractiveTransaction>),
    /// The statement that has called the running Lua procedure.
    Procedure(StatementScope),
}

/// Returns the transaction of a call: the one that it names, or else the one that its fiber is bound to.
///
/// Errors: `NoSuchTransaction`.
#[inline]
pub fn find(session: &Session, handle: Option<TransactionId>) -> Result<Option<CallScope>> {
    let open = |id| (id, OPEN.with_borrow(|open| open.get(&id).cloned()));
    let (id, found) = match (handle, binding::current()) {
        (None, None) => return Ok(None),
        (None, Some(Binding::Procedure { caller, .. })) => return Ok(Some(CallScope::Procedure(caller))),
        (None, Some(Binding::Stream(interactive))) => (interactive.transaction.id, Some(interactive)),
        (Some(id), _) | (None, Some(Binding::Function(id, _))) => open(id),
    };
    let is_own =
        |it: &Rc<InteractiveTransaction>| it.connection == session.origin().id && it.transaction.user == session.user();
    found.filter(is_own).map(|it| Some(CallScope::Client(it))).ok_or_else(|| no_such_transaction_error(id))
}

/// The database in which the transaction of a call began, if the call names an open one.
pub fn database_of_handle(session: &Session) -> Option<DatabaseId> {
    match find(session, Some(session.settings().transaction?)) {
        Ok(Some(CallScope::Client(interactive))) => Some(interactive.database),
        _ => None,
    }
}

/// Returns the option `transaction` of a call, whose options are its last argument.
fn handle_in(args: &[u8]) -> Option<TransactionId> {
    let mut reader = model::msgpack::Reader::new(args);
    (1..reader.array_len().ok()?).try_for_each(|_| reader.skip()).ok()?;
    let mut pairs = (0..reader.map_len().ok()?).map_while(|_| reader.raw().ok().zip(reader.raw().ok()));
    let text = |bytes| model::msgpack::Reader::new(bytes).str().ok();
    text(pairs.find(|(key, _)| text(key) == Some("transaction"))?.1)?.parse().ok()
}

/// Aborts the transaction of a call whose arguments cannot be read, so that a pipelined COMMIT fails. Returns the error.
pub fn fail_call(session: &Session, args: &[u8], error: Error) -> Error {
    if let Ok(Some(scope)) = find(session, handle_in(args)) {
        _ = scope.fail::<()>(session, error.clone());
    }
    error
}

/// Rolls back the transactions of users that are dropped, who could not end them any more.
pub fn on_catalog_change(state: &catalog::State) {
    if ACCESS_VERSION.replace(state.access.version) != state.access.version {
        let is_dropped = |user| session::is_cluster_user(user) && !state.access.roles.contains_key(&user);
        let ids: Vec<_> = OPEN.with_borrow(|open| {
            open.values().filter(|it| is_dropped(it.transaction.user)).map(|it| it.transaction.id).collect()
        });
        if !ids.is_empty() {
            // The Raft fiber must not wait for the masters.
            let cause = Error::new(Code::Cancelled, "the transaction's user was dropped");
            crate::host::inbox::post(move || abandon_all(&cause, |it| ids.binary_search(&it.transaction.id).is_ok()));
        }
    }
}

/// Whether a call could belong to a transaction.
#[inline]
pub fn may_have_transaction() -> bool {
    OPEN.with_borrow(|open| !open.is_empty()) || binding::is_any_bound()
}

impl CallScope {
    /// Runs a call that reads or writes rows. An error aborts the transaction.
    ///
    /// Errors: `TransactionAborted`; `InvalidStatement` while another call runs; those of `work`.
    pub fn run<T>(
        &self,
        session: &Session,
        deadline: Deadline,
        work: impl FnOnce(&StatementScope) -> Result<T>,
    ) -> Result<T> {
        match self {
            Self::Client(interactive) => interactive.run(session, deadline, work),
            Self::Procedure(caller) => caller.run_nested(session.settings().lock_timeout, deadline, || work(caller)),
        }
    }

    /// Like `run`, for LOCK TABLE. A snapshot that the transaction takes afterwards has all that the lock waited for.
    pub fn run_without_snapshot<T>(
        &self,
        session: &Session,
        deadline: Deadline,
        work: impl FnOnce(&StatementScope) -> Result<T>,
    ) -> Result<T> {
        let Self::Client(it) = self else { return self.run(session, deadline, work) };
        it.call(session, deadline, |statement| it.check_not_aborted().and_then(|()| work(statement)))
    }

    /// Executes a control statement.
    pub fn control(&self, session: &Session, control: Control, deadline: Deadline) -> Result<StatementResult> {
        let message = "a procedure that is called within a transaction cannot control that transaction";
        let hint = "use picodata.transaction in its body, which works with and without a caller's transaction";
        let is_managed = |it: &InteractiveTransaction| matches!(binding::current(), Some(Binding::Function(id, _)) if id == it.transaction.id);
        match (self, control) {
            (Self::Client(it), Control::Commit | Control::Rollback) if is_managed(it) => {
                let error = Error::new(
                    Code::InvalidStatement,
                    "the function of picodata.transaction cannot end its transaction",
                );
                self.fail(session, error.with_hint("return to commit, or raise an error to roll back"))
            }
            (Self::Client(interactive), control) => interactive.control(session, control, deadline),
            (_, Control::SetConstraints { names, is_deferred }) => self
                .run(session, deadline, |caller| caller.set_constraints(names, is_deferred, deadline))
                .map(|()| StatementResult::Count(0)),
            _ => self.fail(session, Error::new(Code::InvalidStatement, message).with_hint(hint)),
        }
    }

    /// Aborts the transaction for an error in a call that could not be executed at all.
    pub fn fail<T>(&self, session: &Session, error: Error) -> Result<T> {
        match self {
            Self::Client(interactive) => interactive.call(session, Deadline::NEVER, |_| Err(error)),
            Self::Procedure(caller) => caller.run_nested(None, Deadline::NEVER, || Err(error)),
        }
    }

    /// Commits before a statement that changes the catalog. An aborted or read-only transaction refuses it instead, and
    /// so does one without a handle, whose owner does not expect it to end.
    pub fn commit_before_schema_change(&self, session: &Session, deadline: Deadline) -> Result<()> {
        check_not_bound("a schema change").or_else(|error| self.fail(session, error))?;
        let Self::Client(it) = self else { return Err(Error::internal("the fiber of a procedure is not bound")) };
        it.call(session, deadline, |statement| it.check_not_aborted().and_then(|()| statement.check_writable()))?;
        it.commit(session, deadline)
    }
}

/// Executes a control statement of a call without a transaction.
///
/// Errors: `NotReady` while the cluster is being upgraded; `InvalidStatement` for anything but BEGIN.
pub fn control_without_transaction(
    session: &Session,
    control: &Control,
    deadline: Deadline,
) -> Result<StatementResult> {
    match control {
        Control::Begin(modes) => open_interactive(session, *modes, Deadline::NEVER, deadline)
            .map(|it| StatementResult::Begun(it.transaction.id)),
        Control::SetLockTimeout(_) => {
            let error = Error::new(Code::InvalidStatement, "SET lock_timeout has no effect outside a transaction");
            Err(error.with_hint("pass the option `lock_timeout` of picodata.sql"))
        }
        _ => Err(Error::new(Code::InvalidStatement, "there is no transaction in progress")
            .with_hint("pass the field `transaction` of the result of BEGIN as the option `transaction`")),
    }
}

/// Begins a transaction. If it has a fixed end, that replaces the idle timeout.
fn open_interactive(
    session: &Session,
    modes: TransactionModes,
    ends_at: Deadline,
    deadline: Deadline,
) -> Result<Rc<InteractiveTransaction>> {
    crate::access::caller(session)?;
    if OPEN.with_borrow(BTreeMap::len) >= TRANSACTIONS_MAX {
        return Err(Error::new(Code::LimitExceeded, format!("this instance has {TRANSACTIONS_MAX} open transactions")));
    }
    let (transaction, settings) = (Transaction::interactive(session.user())?, session.settings());
    transaction.record_statement(session, session.client_session().map(|it| it.identity.peer), "BEGIN");
    transaction.set_modes(modes)?;
    let statement = transaction.begin_call();
    statement.end_call(statement.open(deadline), deadline)?;
    let interactive = Rc::new(InteractiveTransaction {
        database: session.database(),
        transaction,
        connection: session.origin().id,
        opener: stopping::TransactionOpener::of(session),
        idle_timeout: settings.idle_timeout.unwrap_or(IDLE_TIMEOUT_DEFAULT),
        expires_at: Cell::new(Deadline::NEVER),
        ends_at,
        is_ended: Cell::new(false),
        savepoints: RefCell::default(),
        aborted_by: Cell::new(None),
        lock_timeout: Cell::new(settings.lock_timeout),
    });
    let id = interactive.transaction.id;
    OPEN.with_borrow_mut(|open| open.insert(id, Rc::clone(&interactive)));
    interactive.become_idle().map(|()| interactive)
}

impl InteractiveTransaction {
    fn run<T>(
        &self,
        session: &Session,
        deadline: Deadline,
        work: impl FnOnce(&StatementScope) -> Result<T>,
    ) -> Result<T> {
        self.call(session, deadline, |statement| {
            self.check_not_aborted()?;
            statement.begin_statement(deadline).and_then(|()| work(statement))
        })
    }

    fn check_not_aborted(&self) -> Result<()> {
        self.aborted_by.get().map_or(Ok(()), |_| Err(aborted_error()))
    }

    fn claim(&self) -> Result<()> {
        if self.expires_at.replace(Deadline::NEVER) != Deadline::NEVER {
            self.transaction.state.set("active");
            return Ok(());
        }
        let error =
            Error::new(Code::InvalidStatement, format!("transaction {} is running another call", self.transaction.id));
        Err(error.with_hint("wait for each result before you send the next call of a transaction"))
    }

    fn call<T>(
        &self,
        session: &Session,
        deadline: Deadline,
        work: impl FnOnce(&StatementScope) -> Result<T>,
    ) -> Result<T> {
        self.claim()?;
        let was_aborted = self.aborted_by.get().is_some();
        self.transaction.lock_timeout.set(session.settings().lock_timeout.or(self.lock_timeout.get()));
        let statement = self.transaction.begin_call();
        let result = statement.end_call(guard::catch_panic(|| work(&statement)), deadline);
        let result = result.map_err(|error| match error.code {
            Code::InvalidStatement => error,
            _ if was_aborted => aborted_error(),
            _ => error,
        });
        if let (Err(error), None) = (&result, self.aborted_by.get()) {
            self.abort(error.code);
        }
        self.become_idle().and(result)
    }

    /// Releases at once what the transaction has done since its last savepoint, as PostgreSQL does.
    fn abort(&self, cause: Code) {
        self.aborted_by.set(Some(cause));
        let last = self.savepoints.borrow().last().map(|savepoint| savepoint.command);
        match last {
            // If this fails, the transaction is lost, which ROLLBACK TO reports.
            Some(command) => {
                _ = self.transaction.begin_call().rollback_to(
                    command,
                    LocksOnRollback::Release,
                    Deadline::after_ms(ROLLBACK_MS),
                )
            }
            None => self.transaction.release_locks(),
        }
    }

    fn become_idle(&self) -> Result<()> {
        self.transaction.state.set(if self.aborted_by.get().is_some() { "aborted" } else { "idle" });
        let has_fixed_end = self.ends_at != Deadline::NEVER;
        self.expires_at.set(if has_fixed_end { self.ends_at } else { Deadline::after(self.idle_timeout) });
        if self.expires_at.get() < NEXT_EXPIRY.get() {
            NEXT_EXPIRY.set(self.expires_at.get());
            expiry_signal()?.wake();
        }
        Ok(())
    }

    /// When the transaction is rolled back, if nothing else happens.
    fn expiry(&self) -> Deadline {
        if self.transaction.is_committing() { Deadline::NEVER } else { self.expires_at.get().min(self.ends_at) }
    }

    fn control(&self, session: &Session, control: Control, deadline: Deadline) -> Result<StatementResult> {
        let done = match control {
            Control::Commit => self.commit(session, deadline),
            Control::Rollback => self.claim().map(|()| self.end()),
            Control::RollbackTo(name) => {
                self.call(session, deadline, |statement| self.rollback_to(statement, &name, deadline))
            }
            Control::SetSnapshot(name) => self.call(session, deadline, |statement| {
                self.check_not_aborted()?;
                let has_savepoints = !self.savepoints.borrow().is_empty();
                statement.import_snapshot(&name, has_savepoints, session, deadline)
            }),
            control => self.call(session, deadline, |statement| {
                self.check_not_aborted().and_then(|()| statement.check())?;
                self.change_state(statement, control, deadline)
            }),
        };
        done.map(|()| StatementResult::Count(0))
    }

    /// Commits and ends the transaction.
    ///
    /// Errors: `Unknown` when the outcome is not known. After any other, the transaction is rolled back.
    fn commit(&self, session: &Session, deadline: Deadline) -> Result<()> {
        self.claim()?;
        let aborted =
            |_| Error::new(Code::TransactionAborted, "the transaction was rolled back, because of an earlier error");
        let commit = || self.transaction.begin_call().commit(deadline);
        self.transaction.lock_timeout.set(session.settings().lock_timeout.or(self.lock_timeout.get()));
        let committed = self.check_not_aborted().map_err(aborted).and_then(|()| guard::catch_panic(commit));
        self.end();
        committed
    }

    fn end(&self) {
        self.is_ended.set(true);
        OPEN.with_borrow_mut(|open| open.remove(&self.transaction.id));
        self.transaction.release(ReleaseMode::Wait);
        drain::notify();
    }

    fn change_state(&self, statement: &StatementScope, control: Control, deadline: Deadline) -> Result<()> {
        let transaction = &self.transaction;
        match control {
            Control::Savepoint(_) if self.savepoints.borrow().len() >= SAVEPOINTS_MAX => {
                let error =
                    Error::new(Code::LimitExceeded, format!("a transaction has at most {SAVEPOINTS_MAX} savepoints"));
                return Err(error.with_hint("RELEASE those that are not needed any more"));
            }
            Control::Savepoint(name) => {
                let (command, is_read_only) = (transaction.next_command(), transaction.is_read_only());
                self.savepoints.borrow_mut().push(Savepoint {
                    name,
                    command,
                    is_read_only,
                    lock_timeout: self.lock_timeout.get(),
                });
            }
            Control::Release(name) => {
                let at = self.savepoint_position(&name)?;
                self.savepoints.borrow_mut().truncate(at);
            }
            Control::SetTransaction(modes) if modes.isolation.is_some() && !self.savepoints.borrow().is_empty() => {
                let message = "the isolation level must be set before any savepoint";
                return Err(Error::precise(Code::InvalidStatement, sqlstate::ACTIVE_SQL_TRANSACTION, message));
            }
            Control::SetTransaction(modes) => transaction.set_modes(modes)?,
            Control::SetLockTimeout(timeout) => self.lock_timeout.set(timeout),
            Control::SetConstraints { names, is_deferred } => {
                statement.set_constraints(names, is_deferred, deadline)?
            }
            _ => return Err(Error::new(Code::InvalidStatement, "there is already a transaction in progress")),
        }
        Ok(())
    }

    fn savepoint_position(&self, name: &str) -> Result<usize> {
        let position = self.savepoints.borrow().iter().rposition(|savepoint| savepoint.name == name);
        position.ok_or_else(|| Error::new(Code::InvalidStatement, format!("there is no savepoint \"{name}\"")))
    }

    fn rollback_to(&self, statement: &StatementScope, name: &str, deadline: Deadline) -> Result<()> {
        let at = self.savepoint_position(name)?;
        self.savepoints.borrow_mut().truncate(at + 1);
        let savepoint = self.savepoints.borrow()[at].clone();
        statement.rollback_to(savepoint.command, LocksOnRollback::Release, deadline)?;
        self.transaction.restore_read_only(savepoint.is_read_only);
        self.lock_timeout.set(savepoint.lock_timeout);
        self.aborted_by.set(None);
        Ok(())
    }
}

/// Rolls back the selected transactions, even in the middle of a call, unless they are committing.
fn abandon_all(cause: &Error, is_selected: impl Fn(&InteractiveTransaction) -> bool) {
    let is_ended =
        |_: &TransactionId, it: &mut Rc<InteractiveTransaction>| is_selected(it) && !it.transaction.is_committing();
    let ended: Vec<_> = OPEN.with_borrow_mut(|open| open.extract_if(.., is_ended).collect());
    drain::notify();
    let (fibers, ended) = (ended.len().min(ROLLBACK_FIBERS_MAX), Rc::new(RefCell::new(ended)));
    for _ in 0..fibers {
        let (cause, ended) = (cause.clone(), Rc::clone(&ended));
        _ = fiber::spawn("pico_rollback", move || {
            let next = || ended.borrow_mut().pop();
            while let Some((_, interactive)) = next() {
                // A stream keeps its transaction, and may have begun to commit it meanwhile.
                if !interactive.transaction.is_committing() {
                    interactive.transaction.abandon(cause.clone());
                }
                fiber::sleep_zero();
            }
        });
    }
}

fn expiry_signal() -> Result<&'static WorkSignal> {
    if let Some(signal) = EXPIRY.with(|cell| cell.get().copied()) {
        return Ok(signal);
    }
    let signal: &'static WorkSignal = Box::leak(Box::new(WorkSignal::new()?));
    fiber::spawn("pico_idle_transactions", move || {
        while !fiber::is_cancelled() {
            signal.wait_until(NEXT_EXPIRY.get());
            abandon_all(&timeout_error(), |it| it.expiry().has_passed());
            let earliest = |open: &BTreeMap<_, Rc<InteractiveTransaction>>| {
                open.values().map(|it| it.expiry()).fold(Deadline::NEVER, Deadline::min)
            };
            NEXT_EXPIRY.set(OPEN.with_borrow(earliest).max(Deadline::after_ms(EXPIRY_PAUSE_MS)));
        }
    })?;
    Ok(EXPIRY.with(|cell| *cell.get_or_init(|| signal)))
}

/// Rolls back the transactions of an IPROTO connection that was closed.
pub fn on_disconnect(connection: u64) {
    let cause = Error::new(Code::Cancelled, "the transaction's connection was closed");
    abandon_all(&cause, |interactive| interactive.connection == connection);
    streams::forget_connection(connection);
}
