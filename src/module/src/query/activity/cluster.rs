//! Reaches the sessions of all instances: lists them, cancels their statements, and ends them.

use super::{Entry, SESSIONS, find, instance_of, terminate};
use crate::host::{Call, Deadline};
use crate::node;
use catalog::Identity;
use model::access::{ADMIN, OPERATOR};
use model::{Code, DatabaseId, Error, Result, RoleId, TransactionId};
use postgres::activity::terminated_error;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use transactions::advisory::{Owner, session_owner};
use transactions::protocol::unexpected_response;
use wire::message::{decode, encode};

pub const ACTIVITY_RPC: &str = "picodata.peer.activity";

const LIST_TIMEOUT: Duration = Duration::from_secs(1);
const SIGNAL_MS: u64 = 5_000;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Signal {
    Cancel,
    /// Ends the session, and waits for that for up to `wait_ms`.
    Terminate {
        wait_ms: u64,
    },
}

#[derive(Serialize, Deserialize)]
enum Request {
    Sessions,
    Transactions,
    Identify {
        pid: i32,
    },
    /// Waits for the sessions of a database to end, and lists those that have not. Since format 18.
    Remaining {
        database: DatabaseId,
        except: Option<i32>,
        wait_ms: u64,
    },
    Signal {
        pid: i32,
        secret: i32,
        signal: Signal,
    },
}

#[derive(Serialize, Deserialize)]
enum Response {
    Sessions(Vec<SessionInfo>),
    /// The pids of the sessions that have a transaction.
    Transactions(Vec<(TransactionId, i32)>),
    /// The role and the secret of a session, if it exists.
    Identified(Option<(RoleId, i32)>),
    Signalled(SignalOutcome),
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignalOutcome {
    Delivered,
    NoSuchSession,
    /// The session did not end within the time to wait.
    StillRunning,
}

/// One row of `pg_stat_activity`. Times are microseconds since 1970.
#[derive(Serialize, Deserialize)]
pub struct SessionInfo {
    pub pid: i32,
    pub role: RoleId,
    pub user: String,
    pub database: String,
    #[serde(default)]
    pub database_id: DatabaseId,
    pub application: String,
    pub peer: SocketAddr,
    /// The version of TLS, the cipher and the bits of its key.
    pub encryption: Option<(String, String, u16)>,
    pub state: String,
    /// The text of the latest statement. Its passwords are not masked yet: that takes too long for the tx thread.
    pub query: String,
    pub connected_us: i64,
    pub transaction_start_us: Option<i64>,
    pub query_start_us: Option<i64>,
    pub state_change_us: i64,
}

/// `picodata.peer.activity(request)`: returns a `Response`.
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let (request,): (Request,) = decode(call.args())?;
    let response = match request {
        Request::Sessions => Response::Sessions(of_open_sessions(|entry| Some(describe(entry)))),
        Request::Transactions => {
            let ids = |entry: &Entry| Some((entry.transaction()?.current_id(), entry.client.identity.pid));
            Response::Transactions(of_open_sessions(ids))
        }
        Request::Remaining { database, except, wait_ms } => {
            Response::Sessions(remaining(database, except, Deadline::after_ms(wait_ms)))
        }
        Request::Identify { pid } => Response::Identified(find(pid).map(|entry| (entry.role, entry.secret))),
        Request::Signal { pid, secret, signal } => Response::Signalled(deliver(pid, secret, signal)),
    };
    call.reply(&encode(&response)?)
}

fn of_open_sessions<T>(pick: impl Fn(&Entry) -> Option<T>) -> Vec<T> {
    SESSIONS.with_borrow(|all| all.values().filter(|it| !it.is_closed.get()).filter_map(|it| pick(it)).collect())
}

fn remaining(database: DatabaseId, except: Option<i32>, deadline: Deadline) -> Vec<SessionInfo> {
    let counts = |it: &&Rc<Entry>| it.client.identity.database_id == database && Some(it.client.identity.pid) != except;
    while let Some(entry) = SESSIONS.with_borrow(|all| all.values().find(counts).cloned()) {
        let has_ended = || find(entry.client.identity.pid).is_none().then_some(());
        if entry.ended.wait_until(deadline, "the end of the session", has_ended).is_err() {
            break;
        }
    }
    SESSIONS.with_borrow(|all| all.values().filter(counts).map(|entry| describe(entry)).collect())
}

fn describe(entry: &Entry) -> SessionInfo {
    let (identity, progress) = (&entry.client.identity, entry.client.activity.progress());
    SessionInfo {
        pid: identity.pid,
        role: entry.role,
        user: identity.user.clone(),
        database: identity.database.clone(),
        database_id: identity.database_id,
        application: entry.client.variables().application_name().to_owned(),
        peer: identity.peer,
        encryption: identity.port.encryption.as_ref().map(|it| (it.version.into(), it.cipher.clone(), it.key_bits)),
        state: progress.state.name().into(),
        query: progress.query,
        connected_us: progress.connected_us,
        transaction_start_us: progress.transaction_start_us,
        query_start_us: progress.query_start_us,
        state_change_us: progress.state_change_us,
    }
}

fn deliver(pid: i32, secret: i32, signal: Signal) -> SignalOutcome {
    let Some(entry) = find(pid).filter(|entry| entry.secret == secret) else { return SignalOutcome::NoSuchSession };
    let Signal::Terminate { wait_ms } = signal else {
        entry.cancel();
        return SignalOutcome::Delivered;
    };
    terminate(pid, terminated_error());
    let has_ended = || (wait_ms == 0 || find(pid).is_none()).then_some(());
    let waited = entry.ended.wait_until(Deadline::after_ms(wait_ms), "the end of the session", has_ended);
    waited.map_or(SignalOutcome::StillRunning, |()| SignalOutcome::Delivered)
}

/// Sends a request to the instance of a session. Returns None if no online instance could have that session.
fn ask_about(pid: i32, request: Request, deadline: Deadline) -> Result<Option<Response>> {
    let node = node::get()?;
    let state = node.state();
    let instance = instance_of(pid).and_then(|raft_id| state.topology.instance_by_raft_id(raft_id));
    let Some(instance) = instance.filter(|it| it.is_online() || it.name == node.me.name) else { return Ok(None) };
    decode(&node.request(&instance.name, ACTIVITY_RPC, &encode(&(request,))?, deadline)?).map(Some)
}

/// Sends a request to all online instances, and returns the responses of those that answer.
fn ask_all(request: Request) -> Result<impl Iterator<Item = Response>> {
    Ok(ask_each(request, LIST_TIMEOUT)?.flatten())
}

fn ask_each(request: Request, timeout: Duration) -> Result<impl Iterator<Item = Result<Response>>> {
    let node = node::get()?;
    let state = node.state();
    let names = state.topology.instances.values().filter(|it| it.is_online() || it.name == node.me.name);
    let names = names.map(|it| it.name.clone()).collect();
    let answers = node.request_each(names, ACTIVITY_RPC, &encode(&(request,))?, timeout)?;
    Ok(answers.into_iter().map(|(_, answer)| decode(&answer?)))
}

/// Handles the message CancelRequest. Its sender is not logged in, and learns nothing about the outcome.
pub fn cancel_request(pid: i32, secret: i32) {
    let request = Request::Signal { pid, secret, signal: Signal::Cancel };
    if let Err(error) = ask_about(pid, request, Deadline::after_ms(SIGNAL_MS)) {
        log::debug!("a cancel request for session {pid} was not delivered: {error}");
    }
}

/// Signals a session for a user. As in PostgreSQL, that needs the privileges of the session's user. `pico_operator`
/// may signal all sessions but those of administrators.
///
/// Errors: `AccessDenied`; network errors.
pub fn signal(by: &Identity, pid: i32, signal: Signal, deadline: Deadline) -> Result<SignalOutcome> {
    let identified = ask_about(pid, Request::Identify { pid }, deadline.min(Deadline::after_ms(SIGNAL_MS)))?;
    let Some(Response::Identified(Some((role, secret)))) = identified else { return Ok(SignalOutcome::NoSuchSession) };
    let is_of_admin = role == ADMIN || node::get()?.state().access.identity(role).is_none_or(|it| it.is_admin());
    if !by.is_admin() && (is_of_admin || !by.has_role(role) && !by.has_role(OPERATOR)) {
        let needed = if is_of_admin { "admin" } else { "pico_operator, or of that session's user" };
        return Err(Error::new(
            Code::AccessDenied,
            format!("signalling session {pid} needs the privileges of {needed}"),
        ));
    }
    match ask_about(pid, Request::Signal { pid, secret, signal }, deadline)? {
        Some(Response::Signalled(outcome)) => Ok(outcome),
        Some(_) => Err(unexpected_response()),
        None => Ok(SignalOutcome::NoSuchSession),
    }
}

pub fn sessions() -> Result<Vec<SessionInfo>> {
    let of = |response| if let Response::Sessions(all) = response { all } else { Vec::new() };
    Ok(ask_all(Request::Sessions)?.flat_map(of).collect())
}

/// Waits up to `wait_ms` for the sessions of a database to end, and returns those that have not.
///
/// Errors: those of an online instance that does not answer.
pub fn remaining_sessions(database: DatabaseId, except: Option<i32>, wait_ms: u64) -> Result<Vec<SessionInfo>> {
    let mut all = Vec::new();
    for response in
        ask_each(Request::Remaining { database, except, wait_ms }, Duration::from_millis(wait_ms + SIGNAL_MS))?
    {
        let Response::Sessions(sessions) = response? else { return Err(unexpected_response()) };
        all.extend(sessions);
    }
    Ok(all)
}

/// The sessions that the cluster's transactions belong to.
#[derive(Default)]
pub struct TransactionOwners(BTreeMap<TransactionId, i32>);

impl TransactionOwners {
    pub fn collect() -> Result<Self> {
        let of = |response| if let Response::Transactions(all) = response { all } else { Vec::new() };
        Ok(Self(ask_all(Request::Transactions)?.flat_map(of).collect()))
    }

    /// Returns the session of a transaction, or the transaction itself if it has none.
    pub fn of(&self, id: TransactionId) -> Owner {
        self.0.get(&id).map_or(id, |pid| session_owner(*pid))
    }

    /// Returns the transaction of each session that has one.
    pub fn transactions(&self) -> BTreeMap<Owner, TransactionId> {
        self.0.iter().map(|(id, pid)| (session_owner(*pid), *id)).collect()
    }
}
