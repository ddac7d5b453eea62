//! The session of a call: who makes it, and with which settings.
//!
//! An endpoint builds the session when a call enters, and passes it to every access check and to SQL. Only
//! `Session::of_running_fiber` asks Tarantool for the user, so code that takes a session also works for a client that
//! Tarantool does not know.

mod fiber_session;
mod peer_session;

pub use fiber_session::{acting_as, id, is_cluster_user, is_connected, peer_of, socket, user_exists};
pub use peer_session::PeerSession;

use crate::host::audit::{self, Client};
use crate::host::context;
use model::ExecutorChoice;
use model::{DatabaseId, RoleId, TransactionId};
use postgres::session::ClientSession;
use std::cell::OnceCell;
use std::sync::Arc;
use std::time::Duration;

/// The first ids of the sessions that Tarantool does not know. It counts its own from 1, and no range reaches the next.
const FIRST_PEER_ID: u64 = 1 << 47;
pub const FIRST_HTTP_ID: u64 = 1 << 48;

/// The user, the settings and the origin of a call. Over IPROTO and from Lua, a session lasts for one call.
#[derive(Clone)]
pub struct Session {
    user: u32,
    is_acting: bool,
    settings: Settings,
    /// Looked up on first use, because operations by key do not need it.
    origin: OnceCell<SessionOrigin>,
    database: DatabaseId,
    pid: Option<i32>,
    client_session: Option<Arc<ClientSession>>,
}

/// The limits and the executor of a session's statements. The cluster's own limits apply as well.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// None for the cluster's `sql_timeout_s`.
    pub timeout: Option<Duration>,
    /// The maximum number of rows in a result.
    pub rows_max: usize,
    /// The memory limit of each query on each instance.
    pub memory_bytes_max: usize,
    pub executor: ExecutorChoice,
    /// The longest wait for one lock; None for no limit but the statement's.
    pub lock_timeout: Option<Duration>,
    /// For BEGIN: the longest pause between two calls of the transaction; None for the default.
    pub idle_timeout: Option<Duration>,
    /// The transaction that the session's statements belong to.
    pub transaction: Option<TransactionId>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            timeout: None,
            rows_max: usize::MAX,
            memory_bytes_max: usize::MAX,
            executor: ExecutorChoice::Auto,
            lock_timeout: None,
            idle_timeout: None,
            transaction: None,
        }
    }
}

/// Where a session's calls come from. The default is this instance itself.
#[derive(Clone, Default)]
pub struct SessionOrigin {
    /// The number of the session in `picodata.queries`.
    pub id: u64,
    /// The client to name in audit events; None for internal work, or when auditing is off.
    pub client: Option<Client>,
    /// The user who called the role's function that makes the calls. Its tasks belong to that user.
    pub function_caller: Option<RoleId>,
}

impl Session {
    /// Creates a session that does not depend on Tarantool's, with the default settings.
    pub fn new(user: u32, origin: SessionOrigin) -> Self {
        let settings = Settings::default();
        Self {
            user,
            is_acting: false,
            settings,
            origin: origin.into(),
            database: DatabaseId::MAIN,
            pid: None,
            client_session: None,
        }
    }

    /// Creates the session of a call on the running fiber: as the role of `acting_as` if there is one, otherwise as the
    /// logged-in user. It must be used on this fiber only.
    #[inline]
    pub(in crate::host) fn of_running_fiber() -> Self {
        let acting = fiber_session::impersonated_user();
        let user = acting.unwrap_or_else(fiber_session::logged_in_user);
        let is_acting = acting.is_some();
        Self {
            user,
            is_acting,
            settings: Settings::default(),
            origin: OnceCell::new(),
            database: DatabaseId::MAIN,
            pid: None,
            client_session: None,
        }
    }

    /// Returns the same session with another id, for a client whose calls run on different fibers.
    pub(in crate::host) fn with_id(self, id: u64) -> Self {
        Self { origin: SessionOrigin { id, ..self.origin().clone() }.into(), ..self }
    }

    /// Returns the same session with other settings, for a call that has options.
    pub fn with_settings(&self, settings: Settings) -> Self {
        Self { settings, ..self.clone() }
    }

    /// Returns the same session for a client of the PostgreSQL protocol.
    pub fn with_client_session(self, client_session: Arc<ClientSession>) -> Self {
        let database = client_session.identity.database_id;
        Self { database, pid: Some(client_session.identity.pid), client_session: Some(client_session), ..self }
    }

    /// Returns the same session for a console, which has a pid but neither PostgreSQL's dialect nor its parameters.
    pub fn with_pid(self, pid: i32) -> Self {
        Self { pid: Some(pid), ..self }
    }

    /// Returns the same session for statements in another database.
    pub fn with_database(self, database: DatabaseId) -> Self {
        Self { database, ..self }
    }

    pub fn database(&self) -> DatabaseId {
        self.database
    }

    /// The number under which the session is listed and its statements are cancelled, if it outlasts a call.
    pub fn pid(&self) -> Option<i32> {
        self.pid
    }

    /// The state that lasts between the statements of a PostgreSQL client; None for the other protocols.
    pub fn client_session(&self) -> Option<&Arc<ClientSession>> {
        self.client_session.as_ref()
    }

    /// The id of the user or role whose privileges apply.
    pub fn user(&self) -> u32 {
        self.user
    }

    /// Whether a procedure acts as the role, which then need not be able to log in.
    pub fn is_impersonating(&self) -> bool {
        self.is_acting
    }

    pub fn settings(&self) -> Settings {
        self.settings
    }

    pub fn origin(&self) -> &SessionOrigin {
        self.origin.get_or_init(|| SessionOrigin {
            id: id(),
            client: audit::client(),
            function_caller: context::caller(),
        })
    }
}
