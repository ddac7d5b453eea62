//! Runs the work of a statement on the worker threads: within its budget, listed, and open to cancellation.

use super::SqlRuntime;
use super::running::RunningQuery;
use crate::access;
use crate::bridge::{self, threads};
use crate::host::{Deadline, Session};
use model::Result;
use model::budget::{self, Budget};
use sql::front::StatementContext;
use std::sync::atomic::Ordering;

/// A monitor's statement with one of these names runs on the reserved thread.
const MONITORING_NAMES: [&str; 5] =
    ["pg_stat_activity", "pg_locks", "pg_cancel_backend", "pg_terminate_backend", "_pico_query"];
const MONITORING_BYTES_MAX: usize = 16 << 10;

pub(super) fn budget_of(session: &Session, context: &StatementContext) -> Result<Budget> {
    let configured = SqlRuntime::get()?.bounds.memory_bytes_max.load(Ordering::Relaxed);
    let memory_bytes_max = configured.min(session.settings().memory_bytes_max);
    Ok(Budget { stop: context.stop.clone(), deadline: context.deadline, memory_bytes_max })
}

/// Runs `work` within a budget, and waits for it. Yields.
///
/// Errors: those of `work` and of `bridge::run`; `LimitExceeded` if it takes too much memory.
pub(super) fn run<T: Send + 'static>(
    session: &Session,
    text: &str,
    budget: Budget,
    deadline: Deadline,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let threads = if is_monitoring(session, text) { threads::reserved_handle() } else { threads::handle() }?;
    let mut work = Box::pin(work);
    bridge::run_on(&threads, deadline, async move { budget.run_future(work.as_mut()).await? })
}

/// Like `run`, for parsing or planning that precedes the execution of a statement.
pub(super) fn plan<T: Send + 'static>(
    session: &Session,
    text: &str,
    deadline: Deadline,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let context = StatementContext::with_deadline(deadline.instant());
    let (running, work) = RunningQuery::register(session, text, &context, async move {
        let planned = work.await;
        // The outcome is cached, so it must not be the consequence of an interruption.
        budget::check()?;
        planned
    });
    running.list_only_if_slow();
    run(session, text, budget_of(session, &context)?, deadline, work)
}

fn is_monitoring(session: &Session, text: &str) -> bool {
    let mut words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    text.len() <= MONITORING_BYTES_MAX
        && words.any(|word| MONITORING_NAMES.iter().any(|name| word.eq_ignore_ascii_case(name)))
        && (access::is_monitor(session).unwrap_or(false) || access::is_operator(session).unwrap_or(false))
}
