//! Runs SQL statements: `picodata.sql` and the RPCs that other instances use for it.
//!
//! Every protocol calls `execute` with a session, and encodes the result that it returns.
//!
//! A short statement is compiled once and runs on the fiber that received it (`prepared`). So does a write that is just
//! operations on keys (`point`). Every other statement runs on worker threads, which access the cluster through
//! `cluster`, `scans` and `fragments`.

pub mod activity;
mod admission;
pub mod advisory;
mod arguments;
pub mod call;
pub mod channel;
mod cluster;
pub mod databases;
mod descriptions;
pub mod estimates;
pub mod fragments;
pub mod handlers;
pub mod iproto;
mod locking;
pub mod lua;
mod lua_calls;
mod placement;
mod plan_run;
mod point;
mod prepared;
mod queries_table;
pub mod read_views;
mod recheck;
pub mod replicas;
pub mod running;
mod scans;
mod schedules_table;
pub mod schema;
pub mod scripts;
mod search_path;
pub mod splitting;
pub mod statistics;
pub mod table_statistics;
pub mod temporary;
mod transaction_tables;
pub mod validations;
mod workers;

use crate::access;
use crate::crud::atomic;
use crate::host::{Call, Deadline, Session};
use crate::interactive;
use crate::local::{restart, spill};
use crate::node::{self, Node};
use crate::router::{self, coordinator::StatementScope};
use arguments::Arguments;
use catalog::{Setting, State};
use channel::{ChannelSink, ResultChannel};
use cluster::ClusterAdapter;
pub use cluster::MigrationStatementGuard;
pub use descriptions::describe;
use model::budget::Budget;
use model::msgpack::Reader;
use model::{Code, Error, ExecutorChoice, Result, Value};
use plan_run::Attempt;
use postgres::control::{self, Control};
use running::{RunningQuery, interrupted_statement_error};
use sql::bridge::{EngineWithLimits, QueryLimits};
use sql::cluster::Cluster;
use sql::engine::Engine;
use sql::front::locking::may_have_locks;
use sql::front::parse::{parse_with_names, secrets};
use sql::front::prepared::{NormalizedText, is_dml_or_query, light_refusal_error};
use sql::front::{Executor, Limits, PointPlan, RetryCause, StatementCache, StatementContext, can_parse_on_small_stack};
use sql::result::{RowSink, StatementResult};
use sql::stop::StopFlag;
use statistics::Tally;
use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Limits of the statement cache on the tx thread: the number of statements, and the total size of their SQL text.
const STATEMENTS_MAX: usize = 4_096;
const STATEMENT_BYTES_MAX: usize = 8 << 20;
/// The longest timeout that storages accept.
const STORED_TIMEOUT_MAX: Duration = Duration::from_secs(86_400);
/// Memory of all queries of this instance together.
const POOL_BYTES: usize = 2 << 30;

/// The query engine and executor that worker threads use. There is one per instance.
pub struct SqlRuntime {
    pub engine: Arc<Engine>,
    pub executor: Executor,
    bounds: Arc<QueryLimits>,
}

static SQL: OnceLock<SqlRuntime> = OnceLock::new();

fn new_engine(pool_bytes: usize) -> Engine {
    Engine::new(pool_bytes).with_planner(Arc::new(sql_planner::BinderPlanner::FOR_THE_PORT))
}

/// An engine that describes queries, and runs none.
fn planning_engine() -> &'static EngineWithLimits {
    static ENGINE: OnceLock<EngineWithLimits> = OnceLock::new();
    ENGINE.get_or_init(|| sql::bridge::only_for_planning(new_engine(0)))
}

impl SqlRuntime {
    /// Returns this instance's query engine and executor, creating them on first use.
    ///
    /// Errors: `NotReady` before this instance is a member.
    pub fn get() -> Result<&'static SqlRuntime> {
        let node = node::get()?;
        if let Some(sql) = SQL.get() {
            return Ok(sql);
        }
        let spill_folder = spill::folder(&restart::data_folder()?, node.config.sql_spill_bytes_max);
        Ok(SQL.get_or_init(|| {
            let engine = Arc::new(new_engine(POOL_BYTES).with_spill_folder(spill_folder));
            let bounds = Arc::new(QueryLimits::new(0, 0, 0));
            apply_limits(&bounds, &node.state());
            let queries = EngineWithLimits { engine: Arc::clone(&engine), limits: Arc::clone(&bounds) };
            // The settings limit the size of results, so the executor's own limit is disabled.
            let limits = Limits { result_rows_max: usize::MAX, ..Limits::default() };
            let executor = Executor::new(Arc::new(queries), limits);
            SqlRuntime { engine, executor, bounds }
        }))
    }

    /// Like `get`, for a worker thread that runs a statement.
    fn running() -> Result<&'static SqlRuntime> {
        SQL.get().ok_or_else(|| Error::internal("a statement runs without the query engine"))
    }
}

tx_local! {
    /// Point plans by SQL text and schema version; None for a statement that needs DataFusion.
    static STATEMENTS: RefCell<StatementCache<Option<PointPlan>>> =
        RefCell::new(StatementCache::new(STATEMENTS_MAX, STATEMENT_BYTES_MAX));
}

/// Publishes the new schema and limits after a catalog change. Called on the tx thread.
pub fn on_catalog_change(node: &Node, state: &Arc<State>) {
    schema::publish(state, &node.me.name);
    statistics::on_catalog_change(state);
    estimates::on_catalog_change();
    table_statistics::on_catalog_change(state);
    validations::on_catalog_change(state);
    if let Some(sql) = SQL.get() {
        apply_limits(&sql.bounds, state);
    }
}

fn apply_limits(bounds: &QueryLimits, state: &State) {
    let settings = &state.settings;
    bounds.rows_max.store(settings.integer_as_usize(Setting::SqlRowsMax), Ordering::Relaxed);
    bounds.memory_bytes_max.store(settings.integer_as_usize(Setting::SqlMemoryMaxMb) << 20, Ordering::Relaxed);
    bounds.slots.resize(settings.integer_as_usize(Setting::SqlConcurrentMax));
}

/// `picodata.sql(text[, params[, opts]])`.
pub fn serve_sql(call: &mut Call<'_>) -> Result<()> {
    let result = execute_call(call)?;
    call.reply(&result.into_map())
}

/// Executes the statement in the arguments of `picodata.sql`.
fn execute_call(call: &Call<'_>) -> Result<StatementResult> {
    let (session, bytes) = (call.session(), call.copy_args());
    if atomic::is_in_task() {
        return handlers::run_point_statement(&bytes, session.user());
    }
    let fail = |error| interactive::fail_call(session, &bytes, error);
    let Arguments { text, params, settings, database } = Arguments::read(&bytes, session.settings()).map_err(fail)?;
    let mut session = session.with_settings(settings);
    if let Some(name) = database {
        let state = databases::connect(name, session.user()).map_err(fail)?;
        session = session.with_database(state.database());
    } else if let Some(database) = interactive::database_of_handle(&session) {
        session = session.with_database(database);
    }
    execute(&session, text, params)
}

/// Executes a statement with the privileges and settings of a session. `params` is a MessagePack array, or empty.
/// Runs on a fiber of the tx thread, and yields.
///
/// Errors: any statement error; see docs/sql.md.
pub fn execute(session: &Session, text: &str, params: &[u8]) -> Result<StatementResult> {
    execute_into(session, text, params, None)
}

/// Like `execute`. With a channel, a large query sends its rows there while it runs, and returns only the last ones.
pub fn execute_into(session: &Session, text: &str, params: &[u8], channel: Channel<'_>) -> Result<StatementResult> {
    let normalized = NormalizedText::new(text);
    let statement_text = StatementText { raw: text, normalized: &normalized };
    let run = |tally: &Tally| activity::track(session, || dispatch(session, statement_text, params, channel, tally));
    statistics::measure(session, text, normalized.as_ref().ok(), channel.map(Arc::as_ref), run)
}

type Channel<'c> = Option<&'c Arc<ResultChannel>>;

/// SQL text and its normalized form, which both the plan cache and the statistics need.
#[derive(Clone, Copy)]
struct StatementText<'t> {
    /// The text as the client has sent it.
    raw: &'t str,
    /// An error is the reason why the light executor declines the text.
    normalized: &'t Result<NormalizedText<'t>>,
}

/// The values that stay the same while a statement is passed from one executor to the next.
#[derive(Clone, Copy)]
pub struct Execution<'e> {
    sql: &'static SqlRuntime,
    /// The source of the statement's privileges and settings.
    session: &'e Session,
    /// The statement's call within its transaction.
    statement: &'e StatementScope,
    deadline: Deadline,
    /// The counts for `_pico_statement`.
    tally: &'e Tally,
}

/// Runs a statement in the session's transaction or by itself, or a statement that controls transactions.
fn dispatch(
    session: &Session,
    text: StatementText<'_>,
    params: &[u8],
    channel: Channel<'_>,
    tally: &Tally,
) -> Result<StatementResult> {
    let (sql, deadline) = (SqlRuntime::get()?, deadline_of(session));
    let run = |statement: &StatementScope| {
        run_statement(Execution { sql, session, statement, deadline, tally }, text, params, channel)
    };
    let control = control::parse(text.raw).map(|control| match read_params(params)?.len() {
        0 if matches!(control, Ok(Control::Commit)) => crate::access::check_not_locked_out(session).and(control),
        0 => control,
        count => Err(Error::new(Code::Argument, format!("the statement has no parameters, but {count} are given"))),
    });
    let is_begin = matches!(control, Some(Ok(Control::Begin(_))));
    let is_misused = session.settings().idle_timeout.is_some() && !is_begin;
    let control = if is_misused {
        Some(Err(Error::new(Code::Argument, "idle_timeout is an option of BEGIN only")))
    } else {
        control
    };
    match (interactive::find(session, session.settings().transaction)?, control) {
        (None, None) => run_alone(session, deadline, run),
        (None, Some(control)) => interactive::control_without_transaction(session, &control?, deadline),
        (Some(transaction), Some(Ok(control))) => transaction.control(session, control, deadline),
        (Some(transaction), Some(Err(error))) => transaction.fail(session, error),
        // A PostgreSQL session commits by itself, unless the change can run within its transaction.
        (Some(transaction), None) if session.client_session().is_none() && control::is_schema_change(text.raw) => {
            transaction.commit_before_schema_change(session, deadline)?;
            let explain = |error: Error| Error {
                message: format!("{}; the transaction was committed before this statement", error.message),
                ..error
            };
            run_alone(session, deadline, run).map_err(explain)
        }
        (Some(transaction), None) if control::is_table_lock(text.raw) => {
            transaction.run_without_snapshot(session, deadline, run)
        }
        (Some(transaction), None) => transaction.run(session, deadline, run),
    }
}

/// Whether a schema change of a PostgreSQL client runs within its open transaction. Yields.
///
/// Errors: those of parsing it.
pub fn keeps_transaction(session: &Session, text: Arc<str>) -> Result<bool> {
    let sql = SqlRuntime::get()?;
    let cluster: Arc<dyn Cluster> = Arc::new(ClusterAdapter::for_planning(session)?);
    workers::plan(session, &Arc::clone(&text), deadline_of(session), async move {
        sql.executor.keeps_transaction(&cluster, &text)
    })
}

/// Runs a statement as a transaction by itself.
fn run_alone(
    session: &Session,
    deadline: Deadline,
    run: impl FnMut(&StatementScope) -> Result<StatementResult>,
) -> Result<StatementResult> {
    StatementScope::run_alone(session.user(), session.settings().lock_timeout, deadline, run)
}

fn run_statement(
    execution: Execution<'_>,
    text: StatementText<'_>,
    params: &[u8],
    channel: Channel<'_>,
) -> Result<StatementResult> {
    let Execution { sql, session, statement, deadline, tally } = execution;
    activity::attach(session, statement, text.raw)?;
    session.client_session().map_or(Ok(()), |client| statement.join_session(client, deadline))?;
    // A locking query runs as several texts, which have no locking clause.
    let whole_text = text.raw;
    let on_threads = |text: &str, params: &[u8], channel: Channel<'_>| {
        tally.worker_calls.update(|count| count + 1);
        let cluster =
            ClusterAdapter::for_session(session, statement)?.with_replicas(replica_staleness_max(session, whole_text));
        let (rows_read, plannings) = (cluster.rows_read(), cluster.watch_plannings());
        let result = run_on_threads(sql, session, text, params, cluster, channel, deadline);
        tally.rows_read.update(|sum| sum + rows_read.load(Ordering::Relaxed));
        tally.compilations.update(|count| count + plannings());
        result
    };
    // The plans of the tx thread are shared, and so have only committed definitions.
    if statement.transaction.has_draft() {
        return on_threads(text.raw, params, channel);
    }
    let run = |text: StatementText<'_>, params: &[u8], channel: Channel<'_>| {
        let result = run_on_fiber(execution, text, params)?;
        result.map_or_else(|| on_threads(text.raw, params, channel), Ok)
    };
    let run_rewritten = |text: &str, params: &[u8]| {
        run(StatementText { raw: text, normalized: &NormalizedText::new(text) }, params, None)
    };
    let run_contended = || on_threads(text.raw, params, channel);
    match locking::execute(execution, text.raw, params, &run_rewritten, &run_contended)? {
        Some(result) => Ok(result),
        None => run(text, params, channel),
    }
}

/// Runs a statement without worker threads. Returns None, with nothing changed, if it needs them.
fn run_on_fiber(execution: Execution<'_>, text: StatementText<'_>, params: &[u8]) -> Result<Option<StatementResult>> {
    let executor = execution.session.settings().executor;
    let Some(is_dml) = is_dml_or_query(text.raw).filter(|_| executor != ExecutorChoice::DataFusion) else {
        return Ok(None);
    };
    // A write that reads nothing needs no plan, however many different texts a client sends.
    if is_dml
        && executor == ExecutorChoice::Auto
        && !text.normalized.as_ref().map_or(Ok(false), prepared::is_compiled)?
        && let Some(result) = run_as_point(execution, text.raw, params)?
    {
        return Ok(Some(result));
    }
    let attempt = match text.normalized {
        Ok(normalized) => prepared::execute(execution, normalized, params, None)?,
        Err(reason) => Attempt::Declined(reason.clone()),
    };
    match attempt {
        Attempt::Done(result) => Ok(Some(result)),
        Attempt::Contended => Ok(None),
        Attempt::Declined(reason) if executor == ExecutorChoice::Light => Err(light_refusal_error(reason)),
        // Try a point plan, which also works on vinyl, on rows of any size, and on instances not upgraded yet.
        Attempt::Declined(_) => run_as_point(execution, text.raw, params),
    }
}

/// Decodes the parameters of a statement.
fn read_params(params: &[u8]) -> Result<Vec<Value>> {
    match params {
        [] => Ok(Vec::new()),
        bytes => match Reader::new(bytes).value()? {
            Value::Array(values) => Ok(values),
            _ => Err(Error::new(Code::Argument, "the parameters of picodata.sql must be an array")),
        },
    }
}

/// Executes a statement of picodata's own with the privileges of `admin`. The session only supplies the settings, and
/// owns the statement in `picodata.queries`.
pub fn run_internal(
    session: &Session,
    text: &str,
    params: &[u8],
    once: Option<MigrationStatementGuard>,
) -> Result<StatementResult> {
    let (sql, deadline) = (SqlRuntime::get()?, deadline_of(session));
    run_alone(session, deadline, |statement| {
        let run = |cluster| run_on_threads(sql, session, text, params, cluster, None, deadline);
        ClusterAdapter::internal(statement, once.clone()).run_once(statement, text, deadline, run)
    })
}

/// Returns the source of sequence values and random numbers for defaults that are computed outside a statement.
pub fn value_source() -> impl sql::cluster::DataWriter {
    ClusterAdapter::default()
}

/// The deadline of a statement that begins now.
fn deadline_of(session: &Session) -> Deadline {
    Deadline::after(session.settings().timeout.or_else(|| stored_timeout(session)).unwrap_or_else(|| {
        let seconds =
            schema::current().map_or(60, |schema| schema.state.settings.integer_as_usize(Setting::SqlTimeoutS) as u64);
        Duration::from_secs(seconds)
    }))
}

/// The `statement_timeout` of ALTER ROLE or ALTER DATABASE. A PostgreSQL client has got it at login instead.
fn stored_timeout(session: &Session) -> Option<Duration> {
    let schema = session.client_session().map_or_else(|| schema::of_session(session), |_| None)?;
    Some(schema::stored_variables(&schema.state, session.user())?.statement_timeout?.min(STORED_TIMEOUT_MAX))
}

/// Returns how old the rows of a statement may be; None if it must read masters.
fn replica_staleness_max(session: &Session, text: &str) -> Option<Duration> {
    let staleness_max = match session.client_session() {
        Some(client) => client.variables().current().replica_staleness_max,
        None => schema::stored_variables(&schema::of_session(session)?.state, session.user())?.replica_staleness_max,
    };
    staleness_max.filter(|_| !may_have_locks(text))
}

/// Runs the statement on this fiber if it is a point statement; returns None if it is not.
fn run_as_point(execution: Execution<'_>, text: &str, params: &[u8]) -> Result<Option<StatementResult>> {
    let Execution { session, statement, deadline, .. } = execution;
    let snapshot = router::get()?.routes();
    let Some(plan) = point_plan(Some(session), text, snapshot.schema_version) else { return Ok(None) };
    let zone = session.client_session().map(|client| client.variables().current().time_zone).unwrap_or_default();
    match &*plan {
        Some(plan) if plan.is_valid_in_zone(zone) => {
            access::check(session, &plan.layout.table, point::required_rights(plan))?;
            if !statement.try_lock_table(&plan.layout.table, point::required_rights(plan), false) {
                return Ok(None);
            }
            match point::execute(plan, &snapshot, params, statement, deadline) {
                // Nothing is committed, so the worker threads can compile the statement for the new schema.
                Err(error) if error.code == Code::SchemaChanged => statement.undo_call(deadline).map(|()| None),
                result => result,
            }
        }
        _ => Ok(None),
    }
}

/// Returns the cached or newly compiled point plan of a statement; None when it is too deeply nested to parse on this
/// stack. Without a session, the search path is `public`.
fn point_plan(session: Option<&Session>, text: &str, version: u64) -> Option<Arc<Option<PointPlan>>> {
    let path_key = session.and_then(search_path::path_key);
    let key = search_path::text_key(path_key.as_deref(), text);
    if let Some(known) = STATEMENTS.with_borrow_mut(|statements| statements.get(&key, version).cloned()) {
        return Some(known);
    }
    if !can_parse_on_small_stack(text) {
        return None;
    }
    let schema = match session.filter(|_| path_key.is_some()) {
        Some(session) => search_path::schema_of(session).ok(),
        None => schema::current(),
    };
    let schema = schema.filter(|schema| schema.state.schema.version == version)?;
    // Syntax errors are reported by the worker thread.
    let plan = parse_with_names(text, &*schema).ok().and_then(|parsed| sql::front::point::recognise(&parsed, &*schema));
    let plan = Arc::new(plan);
    if secrets::has_secret(text) {
        return Some(plan);
    }
    STATEMENTS.with_borrow_mut(|statements| statements.insert(&key, version, Arc::clone(&plan)));
    Some(plan)
}

fn run_on_threads(
    sql: &'static SqlRuntime,
    session: &Session,
    text: &str,
    params: &[u8],
    cluster: ClusterAdapter,
    channel: Channel<'_>,
    deadline: Deadline,
) -> Result<StatementResult> {
    if channel.is_some_and(|channel| channel.rows_sent() > 0) {
        return Err(Error::new(Code::Conflict, "the query cannot be restarted, because it has sent rows"));
    }
    estimates::refresh(deadline)?;
    let can_pause =
        channel.is_some_and(|it| it.is_resumable) && is_dml_or_query(text) == Some(false) && !may_have_locks(text);
    let (first_rows_by, deadline) =
        if can_pause { (Some(deadline.instant()), Deadline::NEVER) } else { (None, deadline) };
    let channel = channel.cloned();
    let began_writing: Arc<AtomicBool> = Arc::default();
    let sink = |channel| {
        let (has_read, began_writing) = (cluster.unreplicated_reads(), Arc::clone(&began_writing));
        Arc::new(ChannelSink { channel, has_read, began_writing }) as Arc<dyn RowSink>
    };
    let (shared_text, params): (Arc<str>, Arc<[Value]>) = (text.into(), read_params(params)?.into());
    let context = StatementContext {
        deadline: deadline.instant(),
        rows_max: session.settings().rows_max,
        memory_bytes_max: session.settings().memory_bytes_max,
        began_writing: Arc::clone(&began_writing),
        retry_cause: RetryCause::default(),
        stop: StopFlag::default(),
        executor: session.settings().executor,
        row_sink: channel.clone().map(sink),
        call: Arc::default(),
        plan_runner: cluster.plan_runner(),
    };
    let (retry_cause, call) = (context.retry_cause.clone(), Arc::clone(&context.call));
    let (has_read, statement) = (cluster.unreplicated_reads(), cluster.statement_key()?.statement()?);
    let last_timeout = cluster.last_timeout();
    let (changes_sequence, cancel_change) = (cluster.watch_sequences(), cluster.change_canceller());
    let cluster: Arc<dyn Cluster> = Arc::new(cluster);
    let budget = workers::budget_of(session, &context)?;
    let first_rows = first_rows_by.map(|deadline| Budget { deadline, ..budget.clone() });
    let (_running, work) = RunningQuery::register(session, text, &context.clone(), async move {
        let statement = sql.executor.execute(&cluster, &shared_text, &params, &context);
        match channel {
            Some(channel) => channel.run(first_rows, statement).await,
            None => statement.await,
        }
    });
    let result = workers::run(session, text, budget, deadline, work)
        .and_then(|result| has_read.await_replication().map(|()| result));
    if call.has_tried_write() || changes_sequence() {
        crate::access::audited::record_write_of_query(session, text);
    }
    result.map_err(|error| {
        let has_timed_out = error.code == Code::Timeout && deadline.has_passed();
        let error = retry_cause.explain(last_timeout.take().filter(|_| has_timed_out).unwrap_or(error));
        let is_undone =
            (cancel_change() || validations::undo_or_abandon(session, &statement)) && !call.has_tried_write();
        // The writes of an open transaction are rolled back with it.
        if is_undone || statement.is_open() { error } else { interrupted_statement_error(error, &began_writing) }
    })
}
