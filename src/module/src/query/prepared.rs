//! Runs short statements on the fiber that received them: finds or compiles their plan, checks the user's privileges,
//! and retries them while buckets move or masters change.
//!
//! A statement that cannot finish here and has changed nothing is *declined*, and the caller runs it another way. So is
//! one that waits for more than `WAIT_MS_MAX`: on a worker thread it can be listed and cancelled.

use super::admission::StatementAuthorization;
use super::recheck::KeptSnapshot;
use super::{ClusterAdapter, Execution, SqlRuntime, Tally, read_params, search_path, table_statistics};
use crate::access::{self, latest};
use crate::host::{Deadline, Session, clock, logical_clock, session};
use crate::node;
use crate::router::coordinator::StatementScope;
use crate::router::fragments::{ExecutionReads, SendOptions, StatementHost};
use crate::router::{self, RoutingSnapshot};
use crud::retry::{AttemptFailure, RequestKind};
use light::Abort;
use light::planner::unsupported;
use model::access::ADMIN;
use model::{Code, Durability, Error, ExecutorChoice, Result, Rights, Value};
use postgres::dialect::Dialect;
use sql::cluster::{Cluster, DataReader};
use sql::front::prepared::{Attempts, Authorization, Lookup, NormalizedText, PlanCache, Prepared, work_limit_error};
use sql::front::{StatementContext, may_be_stale_catalog};
use sql::result::StatementResult;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The memory of the plan cache.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// How long a statement may wait for storages before it is declined.
pub(super) const WAIT_MS_MAX: u64 = 1_000;
/// The number of executions after which a statement whose rows keep changing is declined.
const EXECUTIONS_MAX: usize = 100;
/// The number of executions without a pinned snapshot. The first may fail only because the clocks were far apart.
pub(super) const UNPINNED_EXECUTIONS: usize = 2;

tx_local! {
    static PLANS: RefCell<PlanCache> = RefCell::new(PlanCache::new(CACHE_BYTES_MAX));
}

/// The outcome of running a statement with the light executor.
pub enum Attempt {
    Done(StatementResult),
    /// The statement had no effect, for this reason.
    Declined(Error),
    /// The statement had no effect, and must wait for a lock on a worker thread, whichever executor was asked for.
    Contended,
}

/// Whether the text has been compiled for the current schema.
pub fn is_compiled(text: &NormalizedText<'_>) -> Result<bool> {
    let version = router::get()?.routes().schema_version;
    Ok(PLANS.with_borrow_mut(|plans| plans.contains_text(text, version)))
}

/// One call of a statement.
struct Invocation<'i> {
    sql: &'static SqlRuntime,
    session: &'i Session,
    statement: &'i StatementScope,
    text: &'i NormalizedText<'i>,
    dialect: Option<Dialect>,
    attempts: RefCell<Attempts>,
    arguments: Vec<Value>,
    kept: Option<&'i KeptSnapshot>,
    is_forced: bool,
    /// The end of the wait for storages, and the statement's own deadline.
    wait_deadline: Deadline,
    deadline: Deadline,
    tally: &'i Tally,
}

/// Runs a statement with the light executor. A locking query that has met a lock passes its snapshot as `kept`.
///
/// Errors: the statement's, if they are final.
pub fn execute(
    execution: Execution<'_>,
    text: &NormalizedText<'_>,
    params: &[u8],
    kept: Option<&KeptSnapshot>,
) -> Result<Attempt> {
    let Execution { sql, session, statement, deadline, tally } = execution;
    let settings = session.settings();
    if settings.memory_bytes_max.min(sql.bounds.memory_bytes_max.load(Ordering::Relaxed)) < light::BYTES_MAX {
        return Ok(Attempt::Declined(unsupported("its memory limit is below the light executor's own")));
    }
    let (dialect, now_us) = match session.client_session().map(|client| client.variables()) {
        Some(mut variables) => (Some(variables.current().dialect()), variables.transaction_start_us()),
        None => (None, clock::wall_us()),
    };
    let arguments = match read_params(params) {
        Ok(params) => text.arguments(params, now_us, session.client_session().map(Arc::as_ref)),
        Err(error) => return Ok(Attempt::Declined(error)),
    };
    let is_forced = settings.executor == ExecutorChoice::Light;
    // A statement with little time left is not handed over: it would only time out again, without naming the cause.
    let has_time = |ms| Deadline::after_ms(ms) < deadline;
    let wait_deadline =
        if !is_forced && has_time(2 * WAIT_MS_MAX) { Deadline::after_ms(WAIT_MS_MAX) } else { deadline };
    let invocation = Invocation {
        sql,
        session,
        statement,
        attempts: RefCell::default(),
        text,
        dialect,
        arguments,
        kept,
        is_forced,
        wait_deadline,
        deadline,
        tally,
    };
    let router = router::get()?;
    match router.with_retries(wait_deadline, RequestKind::Read, || invocation.attempt(&router.routes())) {
        Err(error) if error.code.is_retryable() && error.code != Code::Storage && has_time(WAIT_MS_MAX / 2) => {
            Ok(Attempt::Declined(error))
        }
        result => result,
    }
}

impl Invocation<'_> {
    fn attempt(&self, snapshot: &RoutingSnapshot) -> Result<Attempt, AttemptFailure> {
        let refused = |error| AttemptFailure::Refused(error, 0);
        let version = snapshot.schema_version;
        let in_path = search_path::path_key(self.session).map(|path| self.text.in_search_path(&path));
        let text = in_path.as_ref().unwrap_or(self.text);
        let lookup =
            PLANS.with_borrow_mut(|plans| plans.get(text, self.dialect, &self.arguments, version, !self.is_forced));
        let prepared = match lookup {
            Lookup::Hit(prepared) => Ok(prepared),
            // The reason may quote the text of another user. It is reported only if the executor is forced.
            Lookup::Refused(reason) if !self.is_forced => Err(reason),
            Lookup::Skipped => Err(unsupported("it was refused for other values")),
            Lookup::Refused(_) | Lookup::Miss => self.compile(text, version),
        };
        let prepared = prepared.and_then(|prepared| {
            self.authorize(&prepared)?;
            prepared.statistics().for_each(|(table, _)| table_statistics::refresh(table, self.wait_deadline));
            if prepared.has_statistics_of(&table_statistics::get) {
                return Ok(prepared);
            }
            let replanned = self.compile(text, version)?;
            replanned.succeed(&prepared);
            self.authorize(&replanned).map(|()| replanned)
        });
        prepared.iter().filter(|prepared| prepared.lacks_index()).for_each(|prepared| self.suggest_indexes(prepared));
        let prepared = match prepared {
            Ok(prepared) if self.is_forced || !prepared.skips_execution() => prepared,
            Ok(_) => return Ok(Attempt::Declined(work_limit_error())),
            Err(error) if error.code == Code::SchemaChanged => return Err(refused(error)),
            Err(reason) => return Ok(Attempt::Declined(reason)),
        };
        if !self.try_lock_tables(&prepared) {
            return Ok(Attempt::Contended);
        }
        let is_replicated = prepared.target().is_none_or(|table| table.durability == Durability::Replicated);
        if prepared.tables().any(|table| table.is_global()) {
            router::global::await_acknowledged_writes().map_err(refused)?;
        }
        let options = SendOptions {
            applied_index: node::raft::applied::applied_index(),
            durability: if is_replicated { Durability::Replicated } else { Durability::Local },
            read_deadline: if self.statement.is_open() || prepared.target().is_some() {
                self.deadline
            } else {
                self.wait_deadline
            },
            write_deadline: self.deadline,
        };
        let waits = !prepared.needs_recheck() || self.statement.transaction.has_snapshot();
        let reads_snapshot = prepared.target().is_none() && self.statement.transaction.has_snapshot();
        let read_routes = reads_snapshot.then(|| self.statement.read_routes()).transpose().map_err(refused)?;
        let host = StatementHost {
            router: router::get().map_err(refused)?,
            snapshot: read_routes.as_deref().unwrap_or(snapshot),
            options,
            targets: RefCell::default(),
            statement: &self.statement.with_lock_waits(waits),
            client: self.session.client_session().map(Arc::as_ref),
            reads: ExecutionReads::at(None).into(),
            rows_read: &self.tally.rows_read,
            slice: RefCell::default(),
        };
        if let Some(kept) = self.kept {
            return kept.run(&prepared, &self.arguments, &host).map(|attempt| match attempt {
                Attempt::Done(result) => self.check_rows_max(&prepared, result),
                other => other,
            });
        }
        match self.run(&prepared, &host) {
            Err(failure) if !waits && failure.error().code == Code::LockNotAvailable => {
                let kept = KeptSnapshot::new(prepared.target().into_iter().cloned().collect());
                kept.run(&prepared, &self.arguments, &StatementHost { statement: self.statement, ..host })
            }
            result => result,
        }
    }

    fn try_lock_tables(&self, prepared: &Prepared) -> bool {
        let on_tables = prepared.needs.iter().filter(|need| matches!(need.on, model::PrivilegeTarget::Table(_)));
        let rights = on_tables.fold(Rights::NONE, |all, need| all.with(need.rights));
        prepared.target().is_none_or(|table| self.statement.try_lock_table(table, rights, false))
            && prepared.tables().all(|table| self.statement.try_lock_table(table, Rights::SELECT, true))
    }

    fn run(&self, prepared: &Prepared, host: &StatementHost<'_>) -> Result<Attempt, AttemptFailure> {
        let refused = |error| AttemptFailure::Refused(error, 0);
        if let Some(table) = prepared.target() {
            self.statement.check_writable().map_err(refused)?;
            if !table.constraints.is_empty()
                && !host.snapshot.table_by_id(table.id).is_ok_and(|it| it.is_checked_by_masters)
            {
                self.statement.open(self.deadline).map_err(refused)?;
            }
        }
        for execution in 0..EXECUTIONS_MAX {
            let pins = execution >= UNPINNED_EXECUTIONS
                && logical_clock::cluster_has_transactions()
                && !self.statement.transaction.has_snapshot();
            let snapshot = pins.then(|| host.pin(prepared.table_ids())).transpose().map_err(refused)?;
            host.reads.set(ExecutionReads::at(snapshot.as_ref().map(|snapshot| snapshot.reference)));
            return match prepared.execute(&self.arguments, host, &mut self.attempts.borrow_mut()) {
                Ok(result) => {
                    prepared.on_short_execution();
                    Ok(self.check_rows_max(prepared, result))
                }
                // Give up at the deadline, unless the statement holds its locks and has only its second pass left.
                Err(Abort::RowsChanged) if self.wait_deadline.has_passed() && !self.statement.is_open() => break,
                Err(Abort::RowsChanged) => continue,
                Err(Abort::TooLarge) => {
                    self.on_large_execution(prepared);
                    Ok(Attempt::Declined(work_limit_error()))
                }
                Err(Abort::Evaluation(error)) => {
                    if error.code == Code::Internal {
                        log::warn!("sql: the light executor failed, so DataFusion runs the statement: {error}");
                    }
                    Ok(Attempt::Declined(*error))
                }
                Err(Abort::Failed(failure)) if failure.error().code == Code::NeedsTransaction => {
                    self.statement.open(self.deadline).map_err(refused)?;
                    continue;
                }
                Err(Abort::Failed(failure)) => Err(*failure),
            };
        }
        Ok(Attempt::Declined(Error::new(Code::Conflict, "the rows of the statement kept changing while it ran")))
    }

    fn on_large_execution(&self, prepared: &Prepared) {
        prepared.on_large_execution();
        self.tally.hand_overs.update(|count| count + 1);
        let seemed_short =
            prepared.main_plan().is_some_and(|plan| plan.estimated_cost < light::ENTRIES_MAX as f64 / 4.0);
        for (table, _) in prepared.statistics().filter(|(_, statistics)| seemed_short || statistics.is_none()) {
            table_statistics::correct(table, self.deadline);
        }
    }

    /// The plan reads so many rows that building the suggestion each time costs little beside it.
    #[cold]
    fn suggest_indexes(&self, prepared: &Prepared) {
        let Ok(cluster) = ClusterAdapter::for_planning(self.session) else { return };
        let indexes = Vec::from_iter(prepared.suggested_indexes(&*cluster.schema()));
        self.tally.suggested_indexes.set((!indexes.is_empty()).then(|| indexes.join("; ")));
    }

    fn check_rows_max(&self, prepared: &Prepared, result: StatementResult) -> Attempt {
        let rows_max = self.session.settings().rows_max.min(self.sql.bounds.rows_max.load(Ordering::Relaxed));
        match &result {
            StatementResult::Rows(set) if set.count > rows_max && prepared.target().is_none() => {
                Attempt::Declined(sql::engine::too_many_result_rows(rows_max))
            }
            _ => Attempt::Done(result),
        }
    }

    /// Compiles the statement on a worker thread, and caches the outcome under the key of `keyed`.
    fn compile(&self, keyed: &NormalizedText<'_>, version: u64) -> Result<Arc<Prepared>> {
        self.tally.compilations.update(|count| count + 1);
        let cluster: Arc<dyn Cluster> = Arc::new(ClusterAdapter::for_session(self.session, self.statement)?);
        let (sql, text, arguments) = (self.sql, self.text.as_str().to_owned(), self.arguments.clone());
        let context = StatementContext::with_deadline(self.deadline.instant());
        let (is_forced, deadline) = (self.is_forced, self.deadline.instant());
        let compiled = super::workers::plan(self.session, self.text.as_str(), self.deadline, async move {
            let prepare = || sql.executor.prepare(&cluster, &text, &arguments, &context);
            let first = prepare();
            let error = first.as_ref().map_or_else(Some, |compiled| compiled.statement.as_ref().err());
            // Catch up only if the light executor is forced; otherwise DataFusion does so and reports the error.
            let is_stale = is_forced && error.is_some_and(|error| may_be_stale_catalog(error.code));
            if is_stale && cluster.catch_up(deadline).await.is_ok() { prepare() } else { first }
        })?;
        if compiled.version != version {
            return Err(Error::new(Code::SchemaChanged, "the schema was changed while the statement was planned"));
        }
        let statement = compiled.statement.clone();
        PLANS.with_borrow_mut(|plans| plans.insert(keyed, self.dialect, &self.arguments, compiled));
        statement
    }

    /// Checks the user's privileges. A plan is shared by all users, and remembers those who passed for as long as no
    /// privilege changes.
    fn authorize(&self, prepared: &Prepared) -> Result<()> {
        let (user, is_impersonating) = (self.session.user(), self.session.is_impersonating());
        // A user that was created in Tarantool can be dropped without a change of the catalog.
        let current = || {
            let privileges_version = latest::local_privileges_version()?;
            (user == ADMIN || session::is_cluster_user(user)).then_some(Authorization {
                user,
                is_impersonating,
                privileges_version,
            })
        };
        let client = self.session.client_session();
        // Only its own session has a plan with a temporary table, and must learn of each write.
        if let Some((client, table)) = client.zip(prepared.target()) {
            access::temporary::check_use(Some(&**client), &table.name, Rights::ALL)?;
        }
        let before = current();
        if before.is_some_and(|authorization| prepared.is_authorized(authorization)) {
            return Ok(());
        }
        let authorization = StatementAuthorization::of_session(self.session)?;
        authorization.authorize(&|_| Ok(prepared.needs.clone()))?;
        prepared.tables().chain(prepared.target()).try_for_each(|table| authorization.check(table.id, Rights::ALL))?;
        before
            .filter(|_| before == current())
            .into_iter()
            .for_each(|authorization| prepared.record_authorization(authorization));
        Ok(())
    }
}
