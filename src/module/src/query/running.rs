//! The registry of statements that run on this instance's worker threads, for `picodata.queries` and `picodata.cancel`.
//!
//! A statement's id is its instance and a number, such as `i1-17`. Statements that run on a fiber are not registered:
//! that would be a large part of their cost. Those of console sessions are, because a person may be waiting for them.

use super::{SqlRuntime, activity, fragments, read_views, scans};
use crate::access;
use crate::bridge::threads;
use crate::host::concurrently::{self, Task};
use crate::host::{Call, Deadline, Session, fiber};
use crate::net::CallError;
use crate::node::{self, Node, Recipient};
use crate::storage::columns;
use catalog::InstanceState;
use futures::future::{AbortHandle, Abortable};
use model::msgpack::{Reader, write_array_len, write_bool, write_double, write_map_len, write_str, write_uint};
use model::{Code, Error, Result};
use sql::front::StatementContext;
use sql::stop::StopFlag;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub const LIST_RPC: &str = "picodata.peer.queries";
pub const CANCEL_RPC: &str = "picodata.peer.query_cancel";

/// How much of a statement's text is shown.
const SHOWN_CHARS_MAX: usize = 1_000;
/// The timeout for another instance's list of statements.
const LIST_TIMEOUT_MS: u64 = 1_000;
const CANCEL_TIMEOUT_MS: u64 = 5_000;
/// How long a cancelled statement that has begun to write may take to end by itself.
const WRITE_GRACE_S: f64 = 1.0;
/// Maximum number of instances queried concurrently.
const FIBERS_MAX: usize = 16;
const SLOW_PLANNING: Duration = Duration::from_millis(500);

static RUNNING: Mutex<BTreeMap<u64, Entry>> = Mutex::new(BTreeMap::new());
static LAST: AtomicU64 = AtomicU64::new(0);

struct Entry {
    text: String,
    session: u64,
    /// The id of the user who sent it.
    user: u32,
    began: Instant,
    listed_after: Duration,
    deadline: Instant,
    /// Its PostgreSQL or console session, if it has one.
    pid: Option<i32>,
    /// None for a statement on a fiber, which is cancelled through its session.
    work: Option<Work>,
}

/// The work of a statement on the worker threads.
struct Work {
    abort: AbortHandle,
    /// The flag that cancels the query in the middle of a long computation.
    stop: StopFlag,
    began_writing: Arc<AtomicBool>,
}

fn running() -> MutexGuard<'static, BTreeMap<u64, Entry>> {
    // A poisoned lock is harmless: entries are inserted and removed whole.
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps a statement registered until dropped.
pub struct RunningQuery(u64);

impl RunningQuery {
    /// Registers `work`, so that it is listed and can be cancelled. Called on the tx thread.
    pub fn register<T, F: Future<Output = Result<T>>>(
        session: &Session,
        text: &str,
        context: &StatementContext,
        work: F,
    ) -> (Self, impl Future<Output = Result<T>> + use<T, F>) {
        let (abort, registration) = AbortHandle::new_pair();
        let handles = Work { abort, stop: context.stop.clone(), began_writing: Arc::clone(&context.began_writing) };
        let work = Abortable::new(work, registration);
        (Self::insert(session, text, context.deadline, Some(handles)), async move {
            let cancelled = |_| Err(Error::new(Code::Cancelled, "the statement was cancelled"));
            work.await.unwrap_or_else(cancelled)
        })
    }

    /// Registers a statement of a session with a pid, in place of any work that it has on the worker threads.
    pub(super) fn register_on_fiber(session: &Session, text: &str) -> Self {
        Self::insert(session, text, super::deadline_of(session).instant(), None)
    }

    /// Hides planning at first, because the statement gets another id for its execution.
    pub(super) fn list_only_if_slow(&self) {
        running().entry(self.0).and_modify(|entry| entry.listed_after = SLOW_PLANNING);
    }

    fn insert(session: &Session, text: &str, deadline: Instant, work: Option<Work>) -> Self {
        let number = LAST.fetch_add(1, Ordering::Relaxed) + 1;
        let entry = Entry {
            text: text.chars().take(SHOWN_CHARS_MAX).collect(),
            session: session.origin().id,
            user: session.user(),
            began: Instant::now(),
            listed_after: Duration::ZERO,
            deadline,
            pid: session.pid(),
            work,
        };
        running().insert(number, entry);
        Self(number)
    }
}

impl Drop for RunningQuery {
    fn drop(&mut self) {
        let entry = running().remove(&self.0);
        entry.and_then(|entry| entry.work).inspect(|work| work.stop.set());
    }
}

/// Converts a timeout or cancellation to `Unknown` if the statement had begun to write, because its progress is
/// unknown.
pub fn interrupted_statement_error(error: Error, began_writing: &AtomicBool) -> Error {
    let is_about_waiting = matches!(error.code, Code::Timeout | Code::Cancelled) || error == threads::stopped_error();
    if !is_about_waiting || !began_writing.load(Ordering::Relaxed) {
        return error;
    }
    Error::new(Code::Unknown, format!("{}, but it had begun to write, so its outcome is unknown", error.message))
        .with_hint("check whether its changes were applied before trying again")
}

fn id(node: &Node, number: u64) -> String {
    format!("{}-{number}", node.me.name)
}

/// `picodata.queries()`: `{session=, queries=, instances=}`, the caller's session and all instances that are online.
/// `queries` has `{id=, instance=, session=, user=, text=, seconds=, seconds_left=}` for each query, `instances` has
/// `{name=, fragments=, scans=, moments=, memory_bytes=, columnar_bytes=}` for each instance. One that does not answer
/// has a name and an `error`.
pub fn serve_list(call: &mut Call<'_>) -> Result<()> {
    let session = call.session();
    let user_filter = if access::is_monitor(session)? { None } else { Some(session.user()) };
    let answers = list_all(user_filter)?;
    let (mut queries, mut count) = (Vec::new(), 0);
    let mut instances = Vec::new();
    for (name, answer) in &answers {
        match answer.as_deref().map_err(Error::clone).and_then(|answer| split(answer, &mut queries)) {
            Ok((more, instance)) => {
                count += more;
                instances.extend_from_slice(instance);
            }
            Err(error) => {
                write_map_len(&mut instances, 2);
                write_str(&mut instances, "name");
                write_str(&mut instances, name);
                write_str(&mut instances, "error");
                write_str(&mut instances, &error.message);
            }
        }
    }
    let mut out = Vec::with_capacity(queries.len() + instances.len() + 64);
    write_map_len(&mut out, 3);
    write_str(&mut out, "session");
    write_uint(&mut out, session.origin().id);
    write_str(&mut out, "queries");
    write_array_len(&mut out, count);
    out.extend_from_slice(&queries);
    write_str(&mut out, "instances");
    write_array_len(&mut out, answers.len());
    out.extend_from_slice(&instances);
    call.reply(&out)
}

type InstanceResponse = (String, Result<Vec<u8>>);

/// Requests the statements of one user, or of all, from all online instances.
pub(super) fn list_all(user_filter: Option<u32>) -> Result<Vec<InstanceResponse>> {
    let node = node::get()?;
    let state = node.state();
    let mut tasks: Vec<Task<InstanceResponse>> = Vec::new();
    let online = state.topology.instances.values().filter(|instance| instance.state == InstanceState::Online);
    for instance in online {
        let name = instance.name.as_str().to_owned();
        if instance.name == node.me.name {
            tasks.push(Box::new(move || (name, list(node, user_filter))));
            continue;
        }
        let recipient = Recipient::from(instance);
        tasks.push(Box::new(move || {
            let deadline = Deadline::after_ms(LIST_TIMEOUT_MS);
            let mut args = Vec::with_capacity(8);
            write_array_len(&mut args, usize::from(user_filter.is_some()));
            user_filter.iter().for_each(|user| write_uint(&mut args, (*user).into()));
            let answer = node.call(&recipient, LIST_RPC, &args, deadline).map_err(CallError::into_read_error);
            (name, answer)
        }));
    }
    concurrently::run("pico_queries", FIBERS_MAX, tasks)
}

/// Appends the queries in an instance's response to `queries`. Returns their number and the instance's statistics.
fn split<'a>(answer: &'a [u8], queries: &mut Vec<u8>) -> Result<(usize, &'a [u8])> {
    let mut reader = Reader::new(answer);
    reader.array_len()?;
    let count = reader.array_len()?;
    for _ in 0..count {
        queries.extend_from_slice(reader.raw()?);
    }
    Ok((count, reader.raw()?))
}

/// `picodata.peer.queries([user])`: `[[query, ...], instance]`, of this instance.
pub fn serve_peer_list(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    let user_filter = if reader.array_len()? > 0 { u32::try_from(reader.uint()?).ok() } else { None };
    let answer = list(node::get()?, user_filter)?;
    call.reply(&answer)
}

fn list(node: &Node, user_filter: Option<u32>) -> Result<Vec<u8>> {
    let name = node.me.name.as_str();
    let mut out = Vec::new();
    write_array_len(&mut out, 2);
    {
        let running = running();
        let on_fibers: BTreeSet<_> = running.values().filter(|it| it.work.is_none()).map(|it| it.pid).collect();
        let now = Instant::now();
        let listed = || running.iter().filter(|(_, entry)| entry.began + entry.listed_after <= now);
        let distinct = || listed().filter(|(_, entry)| entry.work.is_none() || !on_fibers.contains(&entry.pid));
        let shown = || distinct().filter(|(_, entry)| user_filter.is_none_or(|user| entry.user == user));
        write_array_len(&mut out, shown().count());
        for (number, entry) in shown() {
            write_map_len(&mut out, 7);
            write_str(&mut out, "id");
            write_str(&mut out, &id(node, *number));
            write_str(&mut out, "instance");
            write_str(&mut out, name);
            write_str(&mut out, "session");
            write_uint(&mut out, entry.session);
            write_str(&mut out, "user");
            // Users created outside picodata act as `admin`.
            write_str(&mut out, node.state().access.roles.get(&entry.user).map_or("admin", |role| &role.name));
            write_str(&mut out, "text");
            write_str(&mut out, &sql::front::parse::secrets::mask_passwords_in_prefix(&entry.text));
            write_str(&mut out, "seconds");
            write_double(&mut out, entry.began.elapsed().as_secs_f64());
            write_str(&mut out, "seconds_left");
            write_double(&mut out, entry.deadline.saturating_duration_since(Instant::now()).as_secs_f64());
        }
    }
    write_map_len(&mut out, 6);
    write_str(&mut out, "name");
    write_str(&mut out, name);
    let numbers = [
        ("fragments", fragments::running_count()),
        ("scans", scans::open_count()),
        ("moments", read_views::count()),
        ("memory_bytes", SqlRuntime::get()?.engine.memory_bytes()),
        ("columnar_bytes", columns::cached_bytes()),
    ];
    for (name, number) in numbers {
        write_str(&mut out, name);
        write_uint(&mut out, number as u64);
    }
    Ok(out)
}

/// `picodata.cancel(id)`: true, or false when no such query runs.
pub fn serve_cancel(call: &mut Call<'_>) -> Result<()> {
    let bytes = call.copy_args();
    let node = node::get()?;
    let session = call.session();
    let user_filter = if access::is_operator(session)? { None } else { Some(session.user()) };
    let text = bytes.get(1..).and_then(|id| Reader::new(id).str().ok()).filter(|_| bytes[0] == 0x91);
    // An instance may be named so that the ids of its queries look like those of transactions.
    let is_of_query = |text: &&str| {
        text.rsplit_once('-').is_some_and(|(name, _)| node.state().topology.instance(&name.into()).is_ok())
    };
    if let Some(Ok(id)) = text.filter(|text| !is_of_query(text)).map(str::parse) {
        return reply(call, super::transaction_tables::cancel(id, user_filter)?);
    }
    let (instance, number) = parse_query_id(&bytes)?;
    let was_running = if instance == node.me.name.as_str() {
        cancel(number, user_filter)
    } else {
        let recipient = Recipient::from(node.state().topology.instance(&instance.into())?);
        let mut args = Vec::new();
        write_array_len(&mut args, 1 + usize::from(user_filter.is_some()));
        write_uint(&mut args, number);
        user_filter.iter().for_each(|user| write_uint(&mut args, (*user).into()));
        let deadline = Deadline::after_ms(CANCEL_TIMEOUT_MS);
        let answer = node.call(&recipient, CANCEL_RPC, &args, deadline).map_err(CallError::into_read_error)?;
        Reader::new(&answer).bool()?
    };
    reply(call, was_running)
}

/// Parses a query id into its instance and number.
fn parse_query_id(args: &[u8]) -> Result<(&str, u64)> {
    let usage = || {
        Error::new(Code::Argument, "picodata.cancel takes the id of a query, such as \"i1-17\"")
            .with_hint("picodata.queries() lists the running queries with their ids")
    };
    let mut reader = Reader::new(args);
    if reader.array_len()? != 1 {
        return Err(usage());
    }
    let (instance, number) = reader.str().map_err(|_| usage())?.rsplit_once('-').ok_or_else(usage)?;
    Ok((instance, number.parse().map_err(|_| usage())?))
}

/// `picodata.peer.query_cancel(number[, user])`.
pub fn serve_peer_cancel(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    let count = reader.array_len()?;
    let number = reader.uint()?;
    let user_filter = if count > 1 { u32::try_from(reader.uint()?).ok() } else { None };
    let was_running = cancel(number, user_filter);
    reply(call, was_running)
}

/// Cancels a statement; if a user is given, only one of that user.
fn cancel(number: u64, user_filter: Option<u32>) -> bool {
    let running = running();
    let Some(entry) = running.get(&number).filter(|entry| user_filter.is_none_or(|user| entry.user == user)) else {
        return false;
    };
    if let Some(work) = &entry.work {
        work.stop.set();
        work.abort.abort();
    } else if let Some(pid) = entry.pid {
        drop(running);
        activity::cancel(pid);
    }
    true
}

/// Cancels the statements of a session, whose transaction is interrupted. One that has begun to write first gets time
/// to notice that, because the outcome of a write that is stopped from outside is unknown.
pub(super) fn cancel_session(pid: i32) {
    let describe =
        |(number, entry): (&u64, &Entry)| Some((*number, entry.work.as_ref()?.began_writing.load(Ordering::Relaxed)));
    let statements: Vec<_> =
        running().iter().filter(|(_, entry)| entry.pid == Some(pid)).filter_map(describe).collect();
    for (number, began_writing) in statements {
        let cancel_later = move || {
            fiber::sleep(WRITE_GRACE_S);
            cancel(number, None);
        };
        if !began_writing || fiber::spawn("pico_cancel", cancel_later).is_err() {
            cancel(number, None);
        }
    }
}

fn reply(call: &mut Call<'_>, answer: bool) -> Result<()> {
    let mut out = Vec::with_capacity(1);
    write_bool(&mut out, answer);
    call.reply(&out)
}
