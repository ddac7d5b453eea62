//! Runs short statements on the fiber that received them: finds or compiles their plan, checks the user's privileges,
//! and hands the plan to `plan_run`.

use super::admission::StatementAuthorization;
use super::plan_run::{Attempt, PlanRun};
use super::recheck::KeptSnapshot;
use super::{ClusterAdapter, Execution, SqlRuntime, read_params, search_path, table_statistics};
use crate::access::{self, latest};
use crate::host::{Session, clock, session};
use crate::router::{self, RoutingSnapshot};
use crud::retry::AttemptFailure;
use light::planner::unsupported;
use model::access::ADMIN;
use model::{Code, Error, ExecutorChoice, Result, Rights};
use postgres::dialect::Dialect;
use sql::cluster::{Cluster, DataReader};
use sql::front::prepared::{Authorization, Lookup, NormalizedText, PlanCache, Prepared, work_limit_error};
use sql::front::{StatementContext, may_be_stale_catalog};
use sql::result::StatementResult;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The memory of the plan cache.
const CACHE_BYTES_MAX: usize = 32 << 20;

tx_local! {
    static PLANS: RefCell<PlanCache> = RefCell::new(PlanCache::new(CACHE_BYTES_MAX));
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
    text: &'i NormalizedText<'i>,
    dialect: Option<Dialect>,
    is_forced: bool,
    run: PlanRun<'i>,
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
    let client = session.client_session().map(Arc::as_ref);
    let mut run = PlanRun { kept, ..PlanRun::new(statement, client, arguments, deadline, tally) };
    if is_forced {
        run.wait_deadline = deadline;
    }
    let invocation = Invocation { sql, session, text, dialect, is_forced, run };
    invocation.run.with_retries(|snapshot| invocation.attempt(snapshot))
}

impl Invocation<'_> {
    fn attempt(&self, snapshot: &RoutingSnapshot) -> Result<Attempt, AttemptFailure> {
        let refused = |error| AttemptFailure::Refused(error, 0);
        let version = snapshot.schema_version;
        let in_path = search_path::path_key(self.session).map(|path| self.text.in_search_path(&path));
        let text = in_path.as_ref().unwrap_or(self.text);
        let lookup =
            PLANS.with_borrow_mut(|plans| plans.get(text, self.dialect, &self.run.arguments, version, !self.is_forced));
        let prepared = match lookup {
            Lookup::Hit(prepared) => Ok(prepared),
            // The reason may quote the text of another user. It is reported only if the executor is forced.
            Lookup::Refused(reason) if !self.is_forced => Err(reason),
            Lookup::Skipped => Err(unsupported("it was refused for other values")),
            Lookup::Refused(_) | Lookup::Miss => self.compile(text, version),
        };
        let prepared = prepared.and_then(|prepared| {
            self.authorize(&prepared)?;
            prepared.statistics().for_each(|(table, _)| table_statistics::refresh(table, self.run.wait_deadline));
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
        self.run.attempt(&prepared, snapshot).map(|attempt| match attempt {
            Attempt::Done(result) => self.check_rows_max(&prepared, result),
            other => other,
        })
    }

    fn try_lock_tables(&self, prepared: &Prepared) -> bool {
        let on_tables = prepared.needs.iter().filter(|need| matches!(need.on, model::PrivilegeTarget::Table(_)));
        let rights = on_tables.fold(Rights::NONE, |all, need| all.with(need.rights));
        prepared.target().is_none_or(|table| self.run.statement.try_lock_table(table, rights, false))
            && prepared.tables().all(|table| self.run.statement.try_lock_table(table, Rights::SELECT, true))
    }

    /// The plan reads so many rows that building the suggestion each time costs little beside it.
    #[cold]
    fn suggest_indexes(&self, prepared: &Prepared) {
        let Ok(cluster) = ClusterAdapter::for_planning(self.session) else { return };
        let indexes = Vec::from_iter(prepared.suggested_indexes(&*cluster.schema()));
        self.run.tally.suggested_indexes.set((!indexes.is_empty()).then(|| indexes.join("; ")));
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
        self.run.tally.compilations.update(|count| count + 1);
        let cluster: Arc<dyn Cluster> = Arc::new(ClusterAdapter::for_session(self.session, self.run.statement)?);
        let (sql, text, arguments) = (self.sql, self.text.as_str().to_owned(), self.run.arguments.clone());
        let context = StatementContext::with_deadline(self.run.deadline.instant());
        let (is_forced, deadline) = (self.is_forced, self.run.deadline.instant());
        let compiled = super::workers::plan(self.session, self.text.as_str(), self.run.deadline, async move {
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
        PLANS.with_borrow_mut(|plans| plans.insert(keyed, self.dialect, &self.run.arguments, compiled));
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
