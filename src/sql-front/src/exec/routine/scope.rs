//! The surroundings of an interpreted routine: its privileges, its run-time parameters, and its place among the
//! routines of a client's call.
//!
//! A function runs in the middle of a query, and a trigger in the middle of a write. Such a call therefore gets a
//! `Cluster` of its own, which shares only the transaction with the calling statement. `nested_statements` runs the
//! statements of a body, and `transaction_control` has its subtransactions and commits.

use super::call_stack::CallFrame;
use super::call_state::Counted;
use crate::exec::{Execution, StatementContext};
use model::routine::{Language, NESTING_DEPTH_MAX};
use model::{Code, Error, Result, Routine, TransactionModes, Value, sqlstate};
use postgres::activity::cancelled_error;
use postgres::session::{ClientSession, Severity};
use postgres::variables::Checkpoint;
use sql_cluster::{BodyOptions, Cluster, UndoPoint, own_search_path};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zones::TimeZone;

/// The longest timeout that storages accept. The query of a cursor has no deadline, but its functions may write.
const TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// The way in which a routine is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoutineEntry {
    /// CALL and DO.
    Procedure,
    Function,
    Trigger,
}

/// COMMIT or ROLLBACK in a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionEnd {
    Commit,
    Rollback,
}

/// The routines that a statement runs in. The default is that of a client's own statement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Nesting {
    /// The number of triggers among them.
    pub triggers: usize,
    depth: usize,
    /// Whether one is a function or a trigger, whose writes are part of a statement that has not ended.
    pub(super) is_within_statement: bool,
    /// Whether one forbids COMMIT and ROLLBACK.
    pub(super) is_atomic: bool,
    /// Whether the innermost is STABLE or IMMUTABLE.
    pub(super) is_read_only: bool,
}

impl Nesting {
    /// PostgreSQL runs a referential action in a trigger of its own, which `pg_trigger_depth` counts.
    pub fn within_referential_action(self) -> Self {
        Self { triggers: self.triggers + 1, ..self }
    }

    /// Errors: `LimitExceeded` beyond `NESTING_DEPTH_MAX`.
    fn within(self, routine: &Routine, entry: RoutineEntry) -> Result<Self> {
        if self.depth >= NESTING_DEPTH_MAX {
            let message = format!("stack depth limit exceeded: routines and triggers nest {NESTING_DEPTH_MAX} deep");
            return Err(Error::precise(Code::LimitExceeded, sqlstate::STATEMENT_TOO_COMPLEX, message)
                .with_hint("check that the recursion ends, or write it as a loop"));
        }
        let is_procedure = entry == RoutineEntry::Procedure;
        let may_commit =
            is_procedure && routine.language == Language::Plpgsql && !routine.as_owner && routine.settings.is_empty();
        Ok(Self {
            triggers: self.triggers + usize::from(entry == RoutineEntry::Trigger),
            depth: self.depth + 1,
            is_within_statement: self.is_within_statement || !is_procedure,
            is_atomic: self.is_atomic || !may_commit,
            is_read_only: !is_procedure && !routine.is_volatile(),
        })
    }
}

/// A call of a routine, which lasts until this is dropped.
pub(crate) struct RoutineScope<'a> {
    caller: &'a Execution<'a>,
    cluster: Arc<dyn Cluster>,
    context: Cow<'a, StatementContext>,
    nesting: Nesting,
    /// The innermost interpreted routine around this call.
    pub(super) frame: Option<&'a CallFrame<'a>>,
    _settings: Option<AppliedSettings>,
}

/// A block with handlers, from its start until it is committed or rolled back.
pub(crate) struct Subtransaction {
    pub(super) start: UndoPoint,
    /// `CallState::effects` at its start.
    pub(super) effects: u64,
    pub(super) variables: Option<Checkpoint>,
    pub(super) temporary_objects: Option<postgres::temporary::CreationMark>,
    pub(super) _active: Counted,
}

/// The SET clauses of a running routine. Dropping this restores the caller's values.
struct AppliedSettings {
    client: Arc<ClientSession>,
    names: Vec<String>,
    before: Checkpoint,
}

impl Drop for AppliedSettings {
    fn drop(&mut self) {
        self.client.variables().leave_routine(&self.names, &self.before);
    }
}

impl Execution<'_> {
    /// Begins a call of a routine.
    ///
    /// Errors: `LimitExceeded` beyond `NESTING_DEPTH_MAX`; those of its SET clauses and of `check_interrupts`.
    pub(crate) async fn enter_routine(&self, routine: &Routine, entry: RoutineEntry) -> Result<RoutineScope<'_>> {
        let nesting = self.nesting.within(routine, entry)?;
        self.check_interrupts().await?;
        self.context.call.session_user(&**self.cluster);
        let owner = routine.as_owner.then(|| self.cluster.schema().owner_of_routine(&routine.name));
        let cluster = self.cluster.for_body(BodyOptions {
            owner: owner.as_deref(),
            trigger_depth: nesting.triggers,
            search_path: own_search_path(routine).filter(|_| self.cluster.client_session().is_none()),
        })?;
        // The client's limit on rows is meant for the result that it receives.
        let rows_max = if entry == RoutineEntry::Procedure { self.context.rows_max } else { usize::MAX };
        let deadline = self.deadline.min(Instant::now() + TIMEOUT_MAX);
        let context = Cow::Owned(StatementContext { row_sink: None, rows_max, deadline, ..self.context.clone() });
        let settings = self.apply_routine_settings(routine)?;
        Ok(RoutineScope { caller: self, cluster, context, nesting, frame: self.frame, _settings: settings })
    }

    fn apply_routine_settings(&self, routine: &Routine) -> Result<Option<AppliedSettings>> {
        if routine.settings.is_empty() {
            return Ok(None);
        }
        let Some(client) = self.cluster.client_session() else {
            return check_settings_without_session(routine).map(|()| None);
        };
        let before = client.variables().enter_routine(&routine.settings)?;
        let names = routine.settings.iter().map(|(name, _)| name.clone()).collect();
        Ok(Some(AppliedSettings { client, names, before }))
    }

    /// Sends a message of RAISE to a PostgreSQL client, or else to the instance's log.
    pub(crate) fn send_notice(&self, severity: Severity, message: &Error) {
        let client = self.cluster.client_session();
        if client.is_none() || severity == Severity::Log {
            self.cluster.log_notice(severity, message);
        }
        if let Some(client) = client {
            client.report(severity, message.clone().without_position());
        }
    }

    /// Lets other statements use the worker thread now and then.
    ///
    /// Errors: `Timeout`, `Cancelled`.
    pub(crate) async fn check_interrupts(&self) -> Result<()> {
        tokio::task::coop::consume_budget().await;
        if Instant::now() >= self.deadline {
            return Err(Error::new(Code::Timeout, "the statement timed out in a routine"));
        }
        if self.context.stop.is_set() {
            return Err(cancelled_error());
        }
        self.cluster.client_session().map_or(Ok(()), |client| client.activity.check())
    }
}

impl RoutineScope<'_> {
    /// Begins the call of a function that has neither SECURITY DEFINER nor SET, between two statements of this body.
    ///
    /// Errors: `LimitExceeded` beyond `NESTING_DEPTH_MAX`.
    pub(super) fn enter_callee<'s>(&'s self, function: &Routine, frame: &'s CallFrame<'s>) -> Result<RoutineScope<'s>> {
        let context = match self.context.rows_max {
            usize::MAX => Cow::Borrowed(&*self.context),
            _ => Cow::Owned(StatementContext { rows_max: usize::MAX, ..StatementContext::clone(&self.context) }),
        };
        let nesting = self.nesting.within(function, RoutineEntry::Function)?;
        let cluster = Arc::clone(&self.cluster);
        Ok(RoutineScope { caller: self.caller, cluster, context, nesting, frame: Some(frame), _settings: None })
    }

    pub(crate) fn cluster(&self) -> &dyn Cluster {
        &*self.cluster
    }

    /// The execution of the body's statements, with this SQL text and these values of placeholders.
    pub(crate) fn execution<'s>(&'s self, text: &'s str, params: &'s [Value]) -> Execution<'s> {
        // A procedure that writes locks the rows that it reads by key. Functions and triggers do not, as in PostgreSQL.
        let own = self.context.call.has_procedure_transaction().then(TransactionModes::default);
        let transaction = self.caller.transaction.or(own).filter(|_| !self.nesting.is_within_statement);
        Execution {
            cluster: &self.cluster,
            text,
            params,
            context: &self.context,
            deadline: self.context.deadline,
            transaction,
            nesting: self.nesting,
            frame: self.frame,
            ..*self.caller
        }
    }
}

/// Other protocols than PostgreSQL's have no run-time parameters, so they can call a routine only if its SET clauses
/// change no result. `search_path` is the exception: see `BodyOptions`.
fn check_settings_without_session(routine: &Routine) -> Result<()> {
    let changes_results = |(name, value): &&(String, String)| match name.to_ascii_lowercase().as_str() {
        "timezone" => !TimeZone::parse(value).is_some_and(|zone| zone.is_utc()),
        name => name.contains('.') && !name.starts_with("picodata."),
    };
    let Some((name, _)) = routine.settings.iter().find(changes_results) else { return Ok(()) };
    let message = format!("{} \"{}\" sets {name}, which needs a PostgreSQL client", routine.kind, routine.sql_name());
    Err(Error::new(Code::Unsupported, message).with_hint("call it through the PostgreSQL port"))
}

/// Whether a handler may catch an error. It may not if the error is about the cluster rather than the statement, if the
/// statement is retried after it, or if its effects cannot be undone.
pub(crate) fn is_catchable(error: &Error) -> bool {
    match error.code {
        _ if error.is_partly_applied() => false,
        Code::LockNotAvailable | Code::Deadlock | Code::QueueFull => true,
        // Existing rows have prevented the change if it has the SQLSTATE of their violation.
        Code::SchemaAborted => error.sqlstate() != Code::SchemaAborted.sqlstate(),
        Code::Internal
        | Code::Corrupted
        | Code::Cancelled
        | Code::Unknown
        | Code::TransactionAborted
        | Code::NoSuchTransaction
        | Code::NeedsTransaction => false,
        code => !code.is_retryable(),
    }
}
