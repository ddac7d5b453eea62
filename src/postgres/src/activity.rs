//! The activity of a session, as `pg_stat_activity` shows it, and the requests to interrupt it.
//!
//! The connection's task records when the session works and when it waits for its client. A cancel request counts only
//! while it works, and is forgotten at the next wait. So a request that comes too late cannot hit a later statement.

use crate::session::now_us;
use model::{Code, Error, Result, sqlstate};
use std::future::{Future, poll_fn};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// How much of a statement's text other sessions see, as with PostgreSQL's default `track_activity_query_size`.
const QUERY_BYTES_MAX: usize = 1_023;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SessionState {
    Active,
    #[default]
    Idle,
    IdleInTransaction,
    IdleInFailedTransaction,
}

impl SessionState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Idle => "idle",
            Self::IdleInTransaction => "idle in transaction",
            Self::IdleInFailedTransaction => "idle in transaction (aborted)",
        }
    }
}

/// A session's state and its latest statement. Times are microseconds since 1970.
#[derive(Clone, Debug, Default)]
pub struct ActivitySnapshot {
    pub state: SessionState,
    pub query: String,
    pub connected_us: i64,
    pub transaction_start_us: Option<i64>,
    pub query_start_us: Option<i64>,
    pub state_change_us: i64,
}

/// The activity of one session, shared with those that list, cancel or terminate it.
#[derive(Debug)]
pub struct Activity {
    shared: Mutex<Shared>,
    /// Whether the user was dropped, or may not log in any more.
    is_locked_out: AtomicBool,
}

#[derive(Debug, Default)]
struct Shared {
    progress: ActivitySnapshot,
    /// The part of the running statement's text that `progress` lacks.
    rest_of_query: String,
    is_cancelled: bool,
    termination: Option<Error>,
    /// Wakes the connection's task, which is the only one that awaits termination.
    waker: Option<Waker>,
}

impl Default for Activity {
    fn default() -> Self {
        let now_us = now_us();
        let progress =
            ActivitySnapshot { connected_us: now_us, state_change_us: now_us, ..ActivitySnapshot::default() };
        Self { shared: Mutex::new(Shared { progress, ..Shared::default() }), is_locked_out: AtomicBool::new(false) }
    }
}

impl Activity {
    /// Records that the session begins, or continues, to work on a statement.
    pub fn begin_statement(&self, text: &str) {
        let (shown, rest) = text.split_at(text.floor_char_boundary(QUERY_BYTES_MAX));
        let (now_us, rest, mut shared) = (now_us(), rest.to_owned(), self.lock());
        shared.rest_of_query = rest;
        let progress = &mut shared.progress;
        progress.query.clear();
        progress.query.push_str(shown);
        progress.transaction_start_us.get_or_insert(now_us);
        (progress.state, progress.query_start_us, progress.state_change_us) =
            (SessionState::Active, Some(now_us), now_us);
    }

    /// Records that the session waits for its client's next command.
    pub fn become_idle(&self, state: SessionState) {
        let mut shared = self.lock();
        (shared.is_cancelled, shared.rest_of_query) = (false, String::new());
        let progress = &mut shared.progress;
        if progress.state != state {
            (progress.state, progress.state_change_us) = (state, now_us());
        }
        if state == SessionState::Idle {
            progress.transaction_start_us = None;
        }
    }

    /// The value of `statement_timestamp()`.
    pub fn statement_start_us(&self) -> i64 {
        self.lock().progress.query_start_us.unwrap_or_else(now_us)
    }

    /// The value of `current_query()`.
    pub fn statement(&self) -> String {
        let shared = self.lock();
        [&*shared.progress.query, &shared.rest_of_query].concat()
    }

    pub fn progress(&self) -> ActivitySnapshot {
        self.lock().progress.clone()
    }

    pub fn set_locked_out(&self, is_locked_out: bool) {
        self.is_locked_out.store(is_locked_out, Ordering::Relaxed);
    }

    pub fn is_locked_out(&self) -> bool {
        self.is_locked_out.load(Ordering::Relaxed)
    }

    /// Marks the running statement as cancelled. Returns false if there is none.
    pub fn cancel(&self) -> bool {
        let mut shared = self.lock();
        let is_active = shared.progress.state == SessionState::Active;
        shared.is_cancelled = is_active;
        is_active
    }

    /// Asks the connection to send this error as FATAL and close. The first cause counts.
    pub fn terminate(&self, cause: Error) {
        let mut shared = self.lock();
        shared.termination.get_or_insert(cause);
        shared.waker.take().into_iter().for_each(Waker::wake);
    }

    /// The error that the session was terminated with; None unless it was.
    pub fn termination(&self) -> Option<Error> {
        self.lock().termination.clone()
    }

    /// Errors: `Cancelled` if the statement was cancelled; the cause, if the session was terminated.
    pub fn check(&self) -> Result<()> {
        self.lock().interruption().map_or(Ok(()), Err)
    }

    /// Completes with the cause when the session is terminated. It is cancel-safe.
    pub fn terminated(&self) -> impl Future<Output = Error> {
        poll_fn(move |context| {
            let mut shared = self.lock();
            if let Some(error) = shared.termination.clone() {
                return Poll::Ready(error);
            }
            if !shared.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                shared.waker = Some(context.waker().clone());
            }
            Poll::Pending
        })
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    fn interruption(&self) -> Option<Error> {
        self.termination.clone().or_else(|| self.is_cancelled.then(cancelled_error))
    }
}

/// The error of a cancelled statement. Some drivers and ORMs look for PostgreSQL's wording.
pub fn cancelled_error() -> Error {
    Error::new(Code::Cancelled, "canceling statement due to user request")
}

pub fn dropped_user_error() -> Error {
    Error::new(Code::AccessDenied, "this user was dropped, or may not log in any more")
}

/// The error with which `pg_terminate_backend` ends a session.
pub fn terminated_error() -> Error {
    Error::precise(Code::Cancelled, sqlstate::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Context;

    #[test]
    fn a_cancel_request_never_reaches_a_later_statement() {
        let activity = Activity::default();
        assert!(!activity.cancel());
        activity.begin_statement("SELECT 1");
        assert_eq!(activity.check(), Ok(()));
        assert!(activity.cancel());
        assert_eq!(activity.check(), Err(cancelled_error()));
        activity.become_idle(SessionState::Idle);
        activity.begin_statement("SELECT 2");
        assert_eq!(activity.check(), Ok(()));
    }

    #[test]
    fn a_termination_lasts_and_a_cancel_request_is_none() {
        let activity = Activity::default();
        let mut terminated = std::pin::pin!(activity.terminated());
        let mut poll = || terminated.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        activity.begin_statement(&"é".repeat(QUERY_BYTES_MAX));
        activity.cancel();
        assert_eq!(poll(), Poll::Pending);
        activity.terminate(terminated_error());
        activity.become_idle(SessionState::Idle);
        assert_eq!(poll(), Poll::Ready(terminated_error()));
    }
}
