//! The state of a PostgreSQL client's session that its statements can read or change.
//!
//! The connection's task, the tx thread and the worker threads share it. They take turns, because a session runs one
//! statement at a time, so its locks are rarely contended.

use crate::activity::Activity;
use crate::copy::CopySource;
use crate::notices::{NoticeQueue, QueuedNotice};
use crate::notifications::Listener;
use crate::objects::SessionObjects;
use crate::sequence_values::SequenceValues;
use crate::table_locks::TableLocks;
use crate::temporary::TemporarySchema;
use crate::variables::{Command, Outcome, Variables};
use model::DatabaseId;
use model::TransactionId;
use model::sqlstate::NO_ACTIVE_SQL_TRANSACTION;
use model::{Code, Error, Result};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::UNIX_EPOCH;

/// The current time, in microseconds since 1970.
pub fn now_us() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(i64::MAX)
}

/// The time of the first call, which the server makes when it starts.
pub fn server_start_us() -> i64 {
    static START_US: OnceLock<i64> = OnceLock::new();
    *START_US.get_or_init(now_us)
}

/// A session of the PostgreSQL protocol.
#[derive(Debug)]
pub struct ClientSession {
    pub identity: SessionIdentity,
    pub activity: Activity,
    pub listener: Listener,
    pub objects: SessionObjects,
    pub table_locks: TableLocks,
    pub sequence_values: SequenceValues,
    pub temporary: TemporarySchema,
    notices: Mutex<NoticeQueue>,
    /// The transaction whose uncommitted schema changes the session sees.
    draft: Mutex<Option<TransactionId>>,
    /// Whether a routine has changed rows, which the text of its statement does not show.
    has_routine_written: AtomicBool,
    copy_source: Mutex<Option<Box<dyn CopySource>>>,
    variables: Mutex<Variables>,
}

/// The facts that are fixed when a client logs in.
#[derive(Clone, Debug)]
pub struct SessionIdentity {
    /// The number that clients know as the process id of their backend. It is unique in the cluster.
    pub pid: i32,
    pub user: String,
    pub database: String,
    pub database_id: DatabaseId,
    pub peer: SocketAddr,
    pub port: Port,
}

/// The server's end of a connection.
#[derive(Clone, Debug)]
pub struct Port {
    pub address: SocketAddr,
    pub sessions_max: usize,
    /// A port that offers TLS accepts no session without it.
    pub encryption: Option<Encryption>,
}

/// The parameters of a TLS connection, as `pg_stat_ssl` shows them.
#[derive(Clone, Debug)]
pub struct Encryption {
    pub version: &'static str,
    pub cipher: String,
    pub key_bits: u16,
}

/// A message for the client that does not end its statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub severity: Severity,
    pub sqlstate: &'static str,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Debug,
    Log,
    /// Sent whatever `client_min_messages` says.
    Info,
    Notice,
    Warning,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Debug => "DEBUG",
            Self::Log => "LOG",
            Self::Info => "INFO",
            Self::Notice => "NOTICE",
            Self::Warning => "WARNING",
        }
    }
}

impl ClientSession {
    pub fn new(identity: SessionIdentity) -> Self {
        let variables = Mutex::new(Variables::new(&identity.user).with_port(&identity.port));
        Self {
            temporary: TemporarySchema::new(identity.pid),
            identity,
            activity: Activity::default(),
            listener: Listener::default(),
            objects: SessionObjects::default(),
            table_locks: TableLocks::default(),
            draft: Mutex::default(),
            sequence_values: SequenceValues::default(),
            notices: Mutex::default(),
            has_routine_written: AtomicBool::new(false),
            copy_source: Mutex::default(),
            variables,
        }
    }

    pub fn draft(&self) -> MutexGuard<'_, Option<TransactionId>> {
        self.draft.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The run-time parameters. Do not call `notify` or `execute` while holding them.
    pub fn variables(&self) -> MutexGuard<'_, Variables> {
        self.variables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether its names mean objects of `public`, provided that there is no other permanent schema.
    pub fn has_plain_path(&self) -> bool {
        !self.temporary.is_in_use() && !self.variables().current().path_omits_public
    }

    /// Runs SET, RESET or SHOW.
    ///
    /// Errors: those of `Variables::set` and `Variables::show`.
    pub fn execute(&self, command: &Command) -> Result<Outcome> {
        if command.is_local() && !self.variables().is_in_block() {
            let message = "SET LOCAL can only be used in transaction blocks".into();
            self.notify(Notice { severity: Severity::Warning, sqlstate: NO_ACTIVE_SQL_TRANSACTION, message });
        }
        command.run(&mut self.variables())
    }

    /// Queues a notice, which the client receives before the running statement's result.
    pub fn notify(&self, notice: Notice) {
        self.report(notice.severity, Error::precise(Code::Procedure, notice.sqlstate, notice.message));
    }

    /// Tells the client that a schema change has committed its transaction. That is a warning unless each one does.
    pub fn notify_of_early_commit(&self) {
        let (severity, sqlstate) = match self.variables().current().commits_before_schema_change {
            true => (Severity::Notice, model::sqlstate::SUCCESSFUL_COMPLETION),
            false => (Severity::Warning, model::sqlstate::WARNING),
        };
        self.notify(Notice { severity, sqlstate, message: crate::control::COMMITTED_BEFORE_SCHEMA_CHANGE.to_owned() });
    }

    /// Like `notify`, for a notice that may have a detail, a hint or other fields of an error.
    pub fn report(&self, severity: Severity, content: Error) {
        let severity_min = self.variables().current().severity_min;
        if severity == Severity::Info || severity_min.is_some_and(|min| severity >= min) {
            self.notices().push(QueuedNotice { severity, content });
        }
    }

    /// Begins an attempt at the running statement, and drops the notices of its earlier ones.
    pub fn begin_attempt(&self) {
        self.notices().begin_attempt();
    }

    fn notices(&self) -> MutexGuard<'_, NoticeQueue> {
        self.notices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note_routine_write(&self) {
        self.has_routine_written.store(true, Ordering::Relaxed);
    }

    /// Whether a routine has changed rows since the last call of this.
    pub fn take_routine_writes(&self) -> bool {
        self.has_routine_written.swap(false, Ordering::Relaxed)
    }

    /// Offers the data of COPY FROM STDIN to the next statement.
    pub fn offer_copy_source(&self, source: Box<dyn CopySource>) {
        *self.copy_source.lock().unwrap_or_else(PoisonError::into_inner) = Some(source);
    }

    pub fn take_copy_source(&self) -> Option<Box<dyn CopySource>> {
        self.copy_source.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    pub fn take_notices(&self) -> Vec<QueuedNotice> {
        self.notices().take()
    }
}
