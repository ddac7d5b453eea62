//! The registry of this instance's PostgreSQL and console sessions, and the interruption of their statements.
//!
//! A pid is the instance's Raft id followed by five digits, so any instance can tell where a session is (`cluster`).
//!
//! A cancel request reaches a statement in three ways. The session's flag stops one that has not begun. Its transaction
//! fails the call, and ends its waits for rows on the masters. `running` stops its work on the worker threads.

pub mod cluster;
pub mod console;
pub mod prompt;
pub mod views;

pub use cluster::cancel_request;

use super::{advisory, running};
use crate::host::{Deadline, Event, Session, fiber, inbox, random};
use crate::node;
use crate::router::coordinator::{StatementScope, Transaction};
use catalog::State;
use foldhash::HashMap;
use model::{Code, Error, RaftId, Result, RoleId, sqlstate};
use postgres::activity::cancelled_error;
use postgres::session::{ClientSession, Port, SessionIdentity};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;

const PIDS_PER_INSTANCE: u64 = 100_000;

struct Entry {
    client: Arc<ClientSession>,
    role: RoleId,
    secret: i32,
    /// The transaction of its latest statement.
    transaction: RefCell<Weak<Transaction>>,
    /// The number of its statements that are executing. Cursors can make it more than one.
    statements: Cell<usize>,
    is_closed: Cell<bool>,
    /// Fires when its connection is closed and its last statement has ended.
    ended: Event,
}

tx_local! {
    static ACCESS_VERSION: Cell<u64> = const { Cell::new(0) };
    static LOGINS_VERSION: Cell<u64> = const { Cell::new(0) };
    static SESSIONS: RefCell<HashMap<i32, Rc<Entry>>> = RefCell::default();
    /// The counter from which pids are made. It starts at random, so that a restart does not repeat them at once.
    static LAST_NUMBER: Cell<u64> = Cell::new(random::number().unsigned_abs() % PIDS_PER_INSTANCE);
}

/// Keeps a session registered. Dropping it, on any thread, cancels the session's statements and releases its advisory
/// locks.
pub struct Registration {
    pub client: Arc<ClientSession>,
    /// The key that a cancel request must have.
    pub secret: i32,
}

/// Creates the session of a client that has logged in, in the current database of `state`.
///
/// Errors: `LimitExceeded` when no pid is left.
pub fn register(role: RoleId, user: String, state: &State, peer: SocketAddr, port: Port) -> Result<Registration> {
    let first = node::get()?.me.raft_id.saturating_mul(PIDS_PER_INSTANCE);
    let mut candidates = (0..PIDS_PER_INSTANCE).map_while(|_| {
        LAST_NUMBER.set((LAST_NUMBER.get() + 1) % PIDS_PER_INSTANCE);
        i32::try_from(first.saturating_add(LAST_NUMBER.get())).ok()
    });
    let pid = candidates.find(|pid| find(*pid).is_none()).ok_or_else(|| {
        Error::precise(Code::LimitExceeded, sqlstate::TOO_MANY_CONNECTIONS, "this instance has no free process id")
    })?;
    let [a, b, c, d, ..] = random::bytes()?;
    let secret = i32::from_ne_bytes([a, b, c, d]);
    let (database_id, database) = (state.database(), state.database_name(state.database()).to_owned());
    let client = Arc::new(ClientSession::new(SessionIdentity { pid, user, database, database_id, peer, port }));
    let entry = Entry {
        client: Arc::clone(&client),
        role,
        secret,
        transaction: RefCell::default(),
        statements: Cell::new(0),
        is_closed: Cell::new(false),
        ended: Event::new()?,
    };
    SESSIONS.with_borrow_mut(|sessions| sessions.insert(pid, Rc::new(entry)));
    Ok(Registration { client, secret })
}

impl Drop for Registration {
    fn drop(&mut self) {
        // This stops a statement that is still on its way to the tx thread.
        self.client.activity.terminate(closed_error());
        let pid = self.client.identity.pid;
        inbox::post(move || {
            if let Err(error) = fiber::spawn("pico_session_end", move || close(pid)) {
                log::error!("session {pid} cannot be ended: {error}");
            }
        });
    }
}

/// Removes a session. Its locks are released only when no statement of it can commit any more.
fn close(pid: i32) {
    let Some(entry) = find(pid) else { return };
    entry.is_closed.set(true);
    entry.interrupt();
    _ = entry.ended.wait_until(Deadline::NEVER, "statements", || (entry.statements.get() == 0).then_some(()));
    crate::notifications::unlisten_all(&entry.client);
    advisory::unlock_all(&entry.client);
    advisory::release_kept_transaction_locks(&entry.client);
    SESSIONS.with_borrow_mut(|sessions| sessions.remove(&pid));
    if entry.client.temporary.is_in_use() {
        super::temporary::orphans::wake();
    }
    entry.ended.notify_all();
}

/// Marks the sessions of users who may not log in any more. Their connections serve cursors and notifications without
/// asking the tx thread.
pub fn on_catalog_change(state: &State) {
    if LOGINS_VERSION.replace(state.access.logins_version) != state.access.logins_version {
        SESSIONS.with_borrow(|sessions| {
            for entry in sessions.values() {
                entry.client.activity.set_locked_out(crate::access::is_locked_out(state, entry.role));
            }
        });
    }
    if ACCESS_VERSION.replace(state.access.version) != state.access.version {
        end_sessions_of_lost_databases(state);
    }
}

/// A session can begin between the check of DROP DATABASE or RENAME, and its log entry.
fn end_sessions_of_lost_databases(state: &State) {
    let lost: Vec<i32> = SESSIONS.with_borrow(|sessions| {
        let all = sessions.values().map(|entry| &entry.client.identity);
        all.filter(|it| state.database_name(it.database_id) != it.database).map(|it| it.pid).collect()
    });
    let message = "terminating connection because its database was dropped or renamed";
    lost.into_iter().for_each(|pid| terminate(pid, Error::precise(Code::Cancelled, sqlstate::ADMIN_SHUTDOWN, message)));
}

fn find(pid: i32) -> Option<Rc<Entry>> {
    SESSIONS.with_borrow(|sessions| sessions.get(&pid).cloned())
}

/// The session of this instance that has this pid.
pub fn client_of(pid: i32) -> Option<Arc<ClientSession>> {
    find(pid).map(|entry| Arc::clone(&entry.client))
}

fn entry_of(session: &Session) -> Option<Rc<Entry>> {
    find(session.pid()?)
}

/// The Raft id of a session's instance.
pub fn instance_of(pid: i32) -> Option<RaftId> {
    u64::try_from(pid).ok().map(|pid| pid / PIDS_PER_INSTANCE)
}

/// Runs a statement so that requests to its session can interrupt it.
pub fn track<T>(session: &Session, execute: impl FnOnce() -> Result<T>) -> Result<T> {
    struct Executing(Rc<Entry>);
    impl Drop for Executing {
        fn drop(&mut self) {
            self.0.statements.update(|count| count - 1);
            if self.0.is_closed.get() {
                self.0.ended.notify_all();
            }
        }
    }
    advisory::check_lease();
    let Some(entry) = entry_of(session) else { return execute() };
    entry.statements.update(|count| count + 1);
    let executing = Executing(entry);
    execute().map_err(|error| match error.code {
        Code::Cancelled => executing.0.client.activity.check().err().unwrap_or(error),
        _ => error,
    })
}

/// Records the transaction in which a session's statement begins to run, and the statement in that transaction.
///
/// Errors: `Cancelled` if the statement is cancelled already; the cause, if the session is terminated.
pub fn attach(session: &Session, statement: &StatementScope, text: &str) -> Result<()> {
    let entry = session.pid().map(|pid| find(pid).ok_or_else(closed_error)).transpose()?;
    statement.transaction.record_statement(session, entry.as_ref().map(|it| it.client.identity.peer), text);
    let Some(entry) = entry else { return Ok(()) };
    entry.transaction.replace(Rc::downgrade(&statement.transaction));
    entry.client.activity.check()
}

fn closed_error() -> Error {
    Error::new(Code::Cancelled, "the client has closed its connection")
}

/// Cancels the running statement of a session of this instance. Does not yield.
pub(super) fn cancel(pid: i32) {
    find(pid).inspect(|entry| entry.cancel());
}

/// Like `cancel`, on any thread.
fn cancel_soon(client: &ClientSession) {
    let pid = client.identity.pid;
    if client.activity.cancel() {
        // The flag is cleared if the statement ends first, so this cannot reach the next one.
        inbox::post(move || {
            _ = find(pid).filter(|it| it.client.activity.check().is_err()).inspect(|it| it.interrupt())
        });
    }
}

/// Ends a session of this instance. Its transaction cannot begin to commit any more. Does not yield.
pub fn terminate(pid: i32, cause: Error) {
    let Some(entry) = find(pid) else { return };
    entry.client.activity.terminate(cause.clone());
    entry.transaction().inspect(|transaction| transaction.abandon_soon(cause));
    running::cancel_session(pid);
}

impl Entry {
    fn transaction(&self) -> Option<Rc<Transaction>> {
        self.transaction.borrow().upgrade()
    }

    fn cancel(&self) {
        if self.client.activity.cancel() {
            self.interrupt();
        }
    }

    /// Interrupts the statements that are executing now. Does not yield, so it cannot reach a later one.
    fn interrupt(&self) {
        if self.statements.get() > 0 {
            self.transaction().inspect(|transaction| transaction.interrupt(cancelled_error()));
            running::cancel_session(self.client.identity.pid);
        }
    }
}
