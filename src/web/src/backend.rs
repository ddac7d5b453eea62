//! The interface through which the server reaches the instance.

use crate::health::Problem;
use futures::future::BoxFuture;
use metrics::Snapshot;
use model::{Code, Error, Result, sqlstate};
use std::net::SocketAddr;
use std::sync::Arc;

const LOGGED_OUT: &str = "the user was dropped, may not log in any more, or has a new password";

/// A user whose password was verified.
#[derive(Clone)]
pub struct User {
    pub id: u32,
    pub name: String,
    /// The login is valid while the catalog has this hash, or else `scram_verifier`.
    pub password_hash: String,
    /// The verifier that the password was checked against, for a user who has no hash.
    pub scram_verifier: Option<wire::verifier::ScramVerifier>,
    /// The number of the login's session, as in `picodata.queries`. The next 65,535 numbers belong to it too.
    pub session: u64,
}

/// The methods that need the tx thread fail with `NotReady` while the instance starts, or that thread is unresponsive.
pub trait Backend: Send + Sync {
    /// Checks that the instance can serve requests. Takes at most `health::TX_TIMEOUT`.
    fn check_ready(&self) -> BoxFuture<'static, Result<(), Problem>>;

    /// Verifies a password, with the rules, the delays and the audit of a login over IPROTO.
    ///
    /// Errors: `AccessDenied`; `LimitExceeded` when too many logins are waiting.
    fn log_in(&self, name: String, password: Vec<u8>, peer: SocketAddr) -> BoxFuture<'static, Result<User>>;

    /// Calls a function such as `picodata.sql` as a user. `args` is a MessagePack array, and the result is one
    /// MessagePack object. Dropping the future does not cancel the call.
    ///
    /// Errors: the function's; `logged_out_error`; `LimitExceeded` when too many calls are running.
    fn call(
        &self,
        user: User,
        peer: SocketAddr,
        function: &'static str,
        args: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>>>;

    /// Opens a console session. After a lost transaction, it refuses statements until ROLLBACK or COMMIT.
    ///
    /// Errors: `logged_out_error`; `LimitExceeded`.
    fn open_console(
        &self,
        user: User,
        peer: SocketAddr,
        database: Option<String>,
        has_lost_transaction: bool,
    ) -> BoxFuture<'static, Result<Box<dyn Console>>>;

    /// Rolls back the transactions of a login that has ended, in the background.
    fn disconnect(&self, user: &User);

    /// Checks that a user has the role `pg_monitor`, without waiting for other instances.
    ///
    /// Errors: `AccessDenied`; `logged_out_error`.
    fn check_monitor(&self, user: User, peer: SocketAddr) -> BoxFuture<'static, Result<()>>;

    /// Adds the instance's metrics. Those that need the tx thread are left out if it is unresponsive.
    fn collect(&self, snapshot: Snapshot) -> BoxFuture<'static, Snapshot>;
}

/// A session on the instance that owns a transaction block. Dropping this cancels its statement, and rolls back.
pub trait Console: Send {
    /// Runs one statement. The future must have completed before the next call.
    fn run(&self, text: Arc<str>) -> BoxFuture<'static, StatementReply>;

    /// Cancels the statement of the last `run`, even if its future was not polled yet.
    fn cancel(&self);

    /// Whether an operator has terminated the session.
    fn is_ended(&self) -> bool;
}

pub struct StatementReply {
    /// A result of `picodata.sql`; None if the statement is deferred until COMMIT.
    pub result: Result<Option<Vec<u8>>>,
    /// The state of the transaction block afterwards: `none`, `open` or `failed`.
    pub transaction: &'static str,
}

/// The error for a login that is no longer valid.
pub fn logged_out_error() -> Error {
    Error::new(Code::AccessDenied, LOGGED_OUT).with_hint("log in again")
}

pub fn is_logged_out(error: &Error) -> bool {
    error.code == Code::AccessDenied && error.message == LOGGED_OUT
}

/// Marks an error as the refusal of a request that has not run, because too many others are in progress.
pub fn mark_as_overload(error: Error) -> Error {
    error.with_sqlstate(sqlstate::TOO_MANY_CONNECTIONS)
}

pub fn is_overload(error: &Error) -> bool {
    error.code == Code::LimitExceeded && error.sqlstate() == sqlstate::TOO_MANY_CONNECTIONS
}
