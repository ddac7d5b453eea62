//! The rules between databases and sessions: who may connect, and which changes need a database without sessions.

use super::activity::cluster::{self, Signal};
use super::schema;
use crate::host::{Deadline, session};
use crate::{access, node};
use catalog::State;
use catalog::op::FORMAT_WITH_DRAFTS;
use model::access::ADMIN;
use model::database::{DatabaseAlteration, DatabaseChange, TEMPLATE_NAMES, in_use_error};
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{AccessChange, Code, DatabaseId, Error, Result, RoleId, sqlstate};
use std::sync::Arc;
use wire::message::decode;

/// How long a change waits for sessions to end, as in PostgreSQL. A client does not wait for the end of its own.
const SESSIONS_END_MS: u64 = 5_000;

/// Returns the catalog as a new session of a user sees it. May yield.
///
/// Errors: `Argument` for an unknown database; `AccessDenied`.
pub fn connect(name: &str, user: RoleId) -> Result<Arc<State>> {
    let user = if session::is_cluster_user(user) { user } else { ADMIN };
    let find = |state: &State| state.database_for_user(name, state.access.name_of(user));
    let id = find(&node::get()?.state()).or_else(|_| find(&access::latest::access_view()?.state))?;
    if id == DatabaseId::EMPTY_TEMPLATE
        && (name == TEMPLATE_NAMES[0] || node::get()?.state().format < FORMAT_WITH_DRAFTS)
    {
        let message = format!("database \"{name}\" does not accept connections");
        return Err(Error::precise(Code::AccessDenied, sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let state = Arc::clone(&schema::of_database(id).ok_or_else(schema::not_ready_error)?.state);
    // Every login has checked the privilege on the main database.
    if id.is_main() { Ok(state) } else { state.check_connect(user).map(|()| state) }
}

/// Checks CONNECTION LIMIT, for a session that is already registered. Yields if there is one.
pub fn check_connection_limit(state: &State) -> Result<()> {
    let Some(limit) = state.access.database.connections_max else { return Ok(()) };
    if cluster::sessions()?.iter().filter(|it| it.database_id == state.database()).count() <= limit as usize {
        return Ok(());
    }
    let message = format!("too many connections for database \"{}\"", state.database_name(state.database()));
    Err(Error::precise(Code::LimitExceeded, sqlstate::TOO_MANY_CONNECTIONS, message)
        .with_hint(format!("its CONNECTION LIMIT is {limit}")))
}

/// The session that changes a database.
#[derive(Clone, Copy)]
pub struct Requester {
    pub role: RoleId,
    pub database: DatabaseId,
    pub pid: Option<i32>,
}

impl Requester {
    /// Checks a change, and that no other session uses the database that it drops or copies. `force` ends them.
    ///
    /// Errors: those of the change; `InUse`; `AccessDenied` for a session that the role may not end.
    pub fn prepare(self, change: &DatabaseChange, force: bool, deadline: Deadline) -> Result<()> {
        let state = self.newest_state(deadline)?;
        let used = state.check_database_change(self.role, change)?;
        if force {
            let by = state.caller_identity(self.role)?;
            for session in cluster::sessions()?.iter().filter(|it| it.database_id == used) {
                cluster::signal(&by, session.pid, Signal::Terminate { wait_ms: SESSIONS_END_MS }, deadline)?;
            }
            return Ok(());
        }
        if used == DatabaseId::EMPTY_TEMPLATE { Ok(()) } else { self.await_unused(&state, used) }
    }

    /// Like `prepare`, for RENAME.
    pub fn prepare_alteration(self, change: &AccessChange, deadline: Deadline) -> Result<()> {
        let AccessChange::AlterDatabase { name, alteration: DatabaseAlteration::Rename(_) } = change else {
            return Ok(());
        };
        let state = self.newest_state(deadline)?;
        // A name that only the transaction has given has no sessions.
        let Ok(id) = state.database_named(name) else { return Ok(()) };
        match state.access_after(self.role, change) {
            Err(error) if error.code != Code::AlreadyExists => Err(error),
            _ => self.await_unused(&state, id),
        }
    }

    fn newest_state(self, deadline: Deadline) -> Result<State> {
        let node = node::get()?;
        node::propose::await_format(node, FORMAT_WITH_DRAFTS, deadline)?;
        node.catch_up(deadline).map(|()| node.state().in_database(self.database))
    }

    fn await_unused(self, state: &State, id: DatabaseId) -> Result<()> {
        let others = cluster::remaining_sessions(id, self.pid, SESSIONS_END_MS)?;
        let Some(first) = others.first() else { return Ok(()) };
        let error = in_use_error(format!("database \"{}\" is being accessed by other users", state.database_name(id)));
        Err(error.with_hint(format!(
            "end its other sessions first: {} in all, such as pid {}",
            others.len(),
            first.pid
        )))
    }
}

/// Begins the `count` arguments of an RPC that resolves names. Another database than the main one precedes them, as an
/// array, which none of them begins with.
pub(super) fn begin_arguments(args: &mut Vec<u8>, database: DatabaseId, count: usize) {
    write_array_len(args, count + usize::from(!database.is_main()));
    if !database.is_main() {
        write_array_len(args, 1);
        write_uint(args, database.0.into());
    }
}

/// Reads what `begin_arguments` has written.
pub(super) fn read_leading(reader: &mut Reader<'_>) -> Result<DatabaseId> {
    const ARRAY_OF_ONE: u8 = 0x91;
    reader.array_len()?;
    if reader.peek()? == ARRAY_OF_ONE {
        decode(reader.raw()?).map(|[id]: [DatabaseId; 1]| id)
    } else {
        Ok(DatabaseId::MAIN)
    }
}
