//! Executes one statement on a worker thread: from SQL text, parameters and a deadline to rows or a row count.
//!
//! Prepared statements and point statements run on the tx thread; only their compilation comes through here
//! (`prepare`). One that cannot be finished there arrives like any other statement, and runs on DataFusion.

pub(crate) mod access;
mod added_columns;
mod calls;
mod compound;
mod database;
pub(crate) mod explain;
mod literals;
mod locking;
mod locking_subqueries;
mod no_effect;
mod numbered_columns;
mod own_transaction;
mod placement;
mod plain_call;
mod prepare;
mod recheck;
mod routine;
mod row_arrays;
pub(crate) mod schema;
mod search_path;
mod session_defaults;
pub mod slots;
pub(crate) mod submit;
mod table_as;
mod table_locks;
mod temporary;
#[cfg(test)]
mod tests;
pub mod transaction;
mod trigger_changes;
mod triggers;
mod unfinished;
pub mod validation;

use crate::cache::{StatementCache, TEXT_BYTES_MAX};
use crate::dml::condition_zone::check_condition_zone;
use crate::dml::{DmlExecution, DmlLimits, DmlResult, InsertRows, KeyedChange, RowCheck};
use crate::expand::{nextval, views};
use crate::names::NameResolver;
use crate::params::{substitute, wrong_count_error};
use crate::parse::name_scope::needs_schemas;
use crate::parse::scan::TextLimits;
use crate::parse::secrets;
use crate::parse::shadowing;
use crate::parse::{Parsed, needs_user_types, parse_by_rules, parse_in_schema};
use crate::prepared::{PlanCache, PlanRunner};
use crate::queries::{QueryEngine, QueryRequest};
use crate::routine::Procedure;
use crate::statement::{Insert, Statement};
use crate::submission::is_task_insert;
use crate::triggered::fires_triggers;
use model::{Code, ColumnType, Error, ExecutorChoice, Result, Routine, TransactionModes, Value};
use postgres::excerpt::with_position_of_name;
use routine::call_state::CallState;
use routine::scope::Nesting;
use sql_cluster::result::{RowSet, RowSink, StatementResult};
use sql_cluster::rules::Rules;
use sql_cluster::stop::StopFlag;
use sql_cluster::{Cluster, Schema};
use sqlparser::ast::Query;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// Limits on statements and their results.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub text: TextLimits,
    pub change: DmlLimits,
    /// The maximum number of rows in a result.
    pub result_rows_max: usize,
    /// The maximum size of a result, in MessagePack bytes.
    pub result_bytes_max: usize,
    /// The capacity of the statement cache, in entries and in bytes of SQL text.
    pub cache_entries_max: usize,
    pub cache_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            text: TextLimits::default(),
            change: DmlLimits::default(),
            result_rows_max: 1_000_000,
            result_bytes_max: 256 << 20,
            cache_entries_max: 1_000,
            cache_bytes_max: 4 << 20,
        }
    }
}

/// The deadline, limits and progress flags of one statement. The instance's limits and settings apply as well.
#[derive(Clone, Debug)]
pub struct StatementContext {
    /// The time by which the result must be ready.
    pub deadline: Instant,
    /// The maximum number of rows in the result.
    pub rows_max: usize,
    /// The memory limit of each of the statement's queries on each instance.
    pub memory_bytes_max: usize,
    /// Set when the statement begins to write. From then on, the outcome is unknown to a caller that stops waiting.
    pub began_writing: Arc<AtomicBool>,
    /// Explains a timeout of a statement that was retried.
    pub retry_cause: RetryCause,
    /// Cancels the statement's queries.
    pub stop: StopFlag,
    /// The executor that the caller asked for, which EXPLAIN describes.
    pub executor: ExecutorChoice,
    /// Takes the rows of a large query, for which the limits on the size of results then do not apply.
    pub row_sink: Option<Arc<dyn RowSink>>,
    /// The state that the statement's routines share.
    pub call: Arc<CallState>,
    /// Without it, the statements of routines are planned each time.
    pub plan_runner: Option<Arc<dyn PlanRunner>>,
}

impl StatementContext {
    /// Creates a context with a deadline and no other limits.
    pub fn with_deadline(deadline: Instant) -> Self {
        Self {
            deadline,
            rows_max: usize::MAX,
            memory_bytes_max: usize::MAX,
            began_writing: Arc::default(),
            retry_cause: RetryCause::default(),
            stop: StopFlag::default(),
            executor: ExecutorChoice::Auto,
            row_sink: None,
            call: Arc::default(),
            plan_runner: None,
        }
    }
}

/// The last transient error of a statement. It is kept while the next attempt runs, because the deadline can pass
/// before that attempt has failed in the same way.
#[derive(Clone, Debug, Default)]
pub struct RetryCause(Arc<Mutex<Option<Error>>>);

impl RetryCause {
    fn record(&self, error: &Error) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(error.clone());
    }

    /// Adds the cause to a timeout. The timeout keeps its own message, since the last attempt may just have been slow.
    pub fn explain(&self, mut error: Error) -> Error {
        if error.code == Code::Timeout
            && let Some(cause) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner)
        {
            error.message += &format!("; an earlier attempt failed: {}", cause.message);
            error.hint = error.hint.or_else(|| cause.hint.clone());
        }
        error
    }
}

/// Executes statements. All worker threads of an instance share one executor.
pub struct Executor {
    pub(super) engine: Arc<dyn QueryEngine>,
    limits: Limits,
    /// Parsed statements. Those that were parsed without the catalog have the version 0.
    cache: Mutex<StatementCache<Parsed>>,
    /// Compiled procedures by name, at their catalog versions.
    procedures: Mutex<StatementCache<Procedure>>,
    /// The plans of their statements.
    routine_plans: Mutex<PlanCache>,
    projections: Mutex<StatementCache<light::Projection>>,
}

impl Executor {
    pub fn new(engine: Arc<dyn QueryEngine>, limits: Limits) -> Self {
        let cache = StatementCache::new(limits.cache_entries_max, limits.cache_bytes_max);
        let procedures = StatementCache::new(limits.cache_entries_max, limits.cache_bytes_max);
        let routine_plans = Mutex::new(PlanCache::new(routine::cached_plans::CACHE_BYTES_MAX));
        let projections = Mutex::new(StatementCache::new(limits.cache_entries_max, limits.cache_bytes_max));
        Self {
            engine,
            limits,
            cache: Mutex::new(cache),
            procedures: Mutex::new(procedures),
            routine_plans,
            projections,
        }
    }

    /// Executes one statement. All statement retries happen here. After an unknown name, it is retried once, when this
    /// instance has caught up with the cluster. After a change of buckets, masters, connections or tables that left it
    /// without effect, it is retried until its deadline.
    ///
    /// Errors: any statement error; see docs/sql.md.
    pub async fn execute(
        &self,
        cluster: &Arc<dyn Cluster>,
        text: &str,
        params: &[Value],
        context: &StatementContext,
    ) -> Result<StatementResult> {
        let deadline = context.deadline;
        let mut parsed = self.parse(cluster, text)?;
        if parsed.params_count != params.len() {
            return Err(wrong_count_error(parsed.params_count, params.len()));
        }
        let with_user: Vec<Value>;
        let params = match parsed.uses_current_user {
            false => params,
            true => {
                with_user = params.iter().cloned().chain([Value::Text(cluster.user())]).collect();
                &with_user
            }
        };
        // The queries within a procedure do not return their rows to the client.
        let row_sink = context.row_sink.clone().filter(|_| matches!(parsed.statement, Statement::Query(_)));
        let context = &StatementContext { row_sink, ..context.clone() };
        cluster.permit_replicas(parsed.statement.is_query_or_its_explain());
        let nesting = Nesting::default();
        let run = Execution {
            executor: self,
            cluster,
            text,
            params,
            context,
            deadline,
            transaction: None,
            nesting,
            frame: None,
        };
        let (mut attempt, mut has_caught_up) = (0, false);
        loop {
            cluster.client_session().inspect(|client| client.begin_attempt());
            match run.execute_statement(&parsed.statement).await {
                Err(error) if context.row_sink.as_ref().is_some_and(|sink| sink.has_rows()) => return Err(error),
                Err(error) if is_transient(error.code) && Instant::now() < deadline => {
                    attempt += 1;
                    context.retry_cause.record(&error);
                    cluster.undo_call(deadline).await?;
                    context.call.effects.release_locks(0, &**cluster, deadline).await?;
                    if cluster.wait_for_change(attempt, deadline).await.is_err() {
                        return Err(error);
                    }
                    if matches!(parsed.statement, Statement::Schema(_)) || !cluster.schema().has_plain_names() {
                        // Parse again, because the types of DDL, or the objects that names mean, may have changed.
                        parsed = self.parse(cluster, text)?;
                    }
                }
                Err(error)
                    if may_be_stale_catalog(error.code)
                        && !has_caught_up
                        && !context.call.has_ended_transaction()
                        && !context.began_writing.load(Ordering::Relaxed) =>
                {
                    has_caught_up = true;
                    cluster.undo_call(deadline).await?;
                    context.call.effects.release_locks(0, &**cluster, deadline).await?;
                    if cluster.catch_up(deadline).await.is_err() {
                        return Err(error);
                    }
                    if !cluster.schema().has_plain_names() {
                        parsed = self.parse(cluster, text)?;
                    }
                }
                result => {
                    return result.map_err(|error| secrets::without_excerpt(text, with_position_of_name(error, text)));
                }
            }
        }
    }

    /// Returns the procedure compiled for this schema, from the cache if possible.
    ///
    /// Errors: those of `Procedure::compile`, when the schema has changed since the procedure was created.
    pub fn procedure(&self, routine: &Arc<Routine>, schema: &dyn Schema) -> Result<Arc<Procedure>> {
        let key = search_path::key_of_body(routine, schema);
        let known = self.cached_procedure(&key, schema);
        if let Some(known) = known.filter(|known| known.routine.version == routine.version) {
            return Ok(known);
        }
        let compiled = Arc::new(Procedure::compile(Arc::clone(routine), schema)?);
        // Do not cache a procedure that has been replaced in the meantime.
        if schema.routine(&routine.name).is_some_and(|present| present.version == routine.version) {
            self.cache_procedure(&key, schema, &compiled);
        }
        Ok(compiled)
    }

    /// Returns the cached procedure that was compiled for this database and version.
    pub fn cached_procedure(&self, key: &str, schema: &dyn Schema) -> Option<Arc<Procedure>> {
        let mut procedures = self.procedures.lock().unwrap_or_else(PoisonError::into_inner);
        procedures.get(&database::cache_key(key, schema), schema.cache_version()).cloned()
    }

    fn cache_procedure(&self, key: &str, schema: &dyn Schema, procedure: &Arc<Procedure>) {
        let mut procedures = self.procedures.lock().unwrap_or_else(PoisonError::into_inner);
        procedures.insert(&database::cache_key(key, schema), schema.cache_version(), Arc::clone(procedure));
    }

    /// A text that uses enums, domains or shadowed built-in functions depends on the schema, and is not cached.
    fn parse(&self, cluster: &Arc<dyn Cluster>, text: &str) -> Result<Arc<Parsed>> {
        let schema = cluster.schema();
        if !shadowing::ambiguous_names(text, &*schema).is_empty() {
            return parse_in_schema(text, &self.limits.text, &*schema).map(Arc::new);
        }
        if !schema.has_plain_names() {
            return self.parse_for_caller(text, &*schema);
        }
        match self.parse_cached(text, &*schema) {
            Ok(parsed) if needs_schemas(&parsed.statement) => self.parse_for_caller(text, &*schema),
            parsed => parsed.or_else(|error| self.parse_again(cluster, text, error).map(Arc::new)),
        }
    }

    /// Parses a text that has failed with this error, if the types of the schema can help.
    fn parse_again(&self, cluster: &Arc<dyn Cluster>, text: &str, error: Error) -> Result<Parsed> {
        if needs_user_types(&error) { parse_in_schema(text, &self.limits.text, &*cluster.schema()) } else { Err(error) }
    }

    fn parse_cached(&self, text: &str, schema: &dyn Schema) -> Result<Arc<Parsed>> {
        // The cache holds plain data, so it is consistent even if a thread panicked while holding the lock.
        if let Some(known) = self.cache.lock().unwrap_or_else(PoisonError::into_inner).get(text, 0) {
            return Ok(known.clone());
        }
        let parsed = Arc::new(parse_by_rules(text, &self.limits.text, Rules::of_definition(schema))?);
        // A definition has the rules of its caller.
        if text.len() > TEXT_BYTES_MAX || secrets::has_secret(text) || matches!(parsed.statement, Statement::Schema(_))
        {
            return Ok(parsed);
        }
        self.cache.lock().unwrap_or_else(PoisonError::into_inner).insert(text, 0, parsed.clone());
        Ok(parsed)
    }
}

/// Whether a statement that failed with this code had no effect and may succeed on a retry.
fn is_transient(code: Code) -> bool {
    matches!(code, Code::WrongBucket | Code::BucketLocked | Code::NoMaster | Code::Unreachable | Code::SchemaChanged)
}

/// Whether the cause may be that this instance has not yet applied a new table, column, procedure or privilege.
pub fn may_be_stale_catalog(code: Code) -> bool {
    matches!(
        code,
        Code::NoSuchTable | Code::NoSuchColumn | Code::NoSuchIndex | Code::NoSuchFunction | Code::AccessDenied
    )
}

/// The rows of a query, and its `RowStream::stored_types`, which are more exact than the types that clients see.
type TypedRows = (RowSet, Vec<Option<ColumnType>>);

/// The state of one statement's execution.
pub(super) struct Execution<'a> {
    pub(super) executor: &'a Executor,
    pub(super) cluster: &'a Arc<dyn Cluster>,
    pub(super) text: &'a str,
    pub(super) params: &'a [Value],
    pub(super) context: &'a StatementContext,
    pub(super) deadline: Instant,
    /// Set while the statements of `BEGIN; ...; COMMIT` or of a procedure run in turn, in one transaction.
    pub(super) transaction: Option<TransactionModes>,
    pub(super) nesting: Nesting,
    /// The innermost interpreted routine that the statement runs in.
    pub(super) frame: Option<&'a routine::call_stack::CallFrame<'a>>,
}

/// The reader of the rows that a statement returns.
#[derive(Clone, Copy)]
pub(super) struct RowConsumer<'c> {
    /// The statement changes nothing unless this accepts the rows of its RETURNING.
    pub check: RowCheck<'c>,
    /// See `QueryRequest::rows_needed`.
    pub rows_needed: Option<usize>,
}

impl RowConsumer<'_> {
    /// Reads all rows, and accepts any.
    pub const ANY: Self = Self { check: &|_| Ok(()), rows_needed: None };
}

impl Execution<'_> {
    pub(super) async fn execute_statement(&self, statement: &Statement) -> Result<StatementResult> {
        self.execute_for(statement, RowConsumer::ANY).await
    }

    pub(super) async fn execute_for(
        &self,
        statement: &Statement,
        consumer: RowConsumer<'_>,
    ) -> Result<StatementResult> {
        let RowConsumer { check, rows_needed } = consumer;
        // A CALL by an administrator needs no check here: a procedure's statements are authorized as they run.
        if !(self.cluster.is_admin() && matches!(statement, Statement::Call(_))) {
            self.admit_and_lock(statement).await?;
        }
        let _indivisible = self.context.call.count_if_indivisible(statement);
        let resolved = self.run_locking_subqueries(statement).await?;
        let statement = resolved.as_ref().unwrap_or(statement);
        match statement {
            Statement::Query(query) if !query.locks.is_empty() => {
                self.run_locking_query(query, rows_needed).await.map(|(set, _)| StatementResult::Rows(set))
            }
            Statement::Query(query) => {
                if let Some(call) = self.plain_call(query) {
                    return Box::pin(self.run_plain_call(call)).await.map(StatementResult::Rows);
                }
                self.lock_fixed_keys(query).await?;
                let request = QueryRequest { rows_needed, ..self.query_request(self.bind_query(query).await?) };
                Ok(StatementResult::Rows(match &self.context.row_sink {
                    Some(sink) => self.executor.engine.stream(self.cluster, request, &**sink).await?,
                    None => self.collect_requested(request).await?.0,
                }))
            }
            Statement::Explain { analyze, statement } => self.explain(statement, *analyze).await,
            Statement::Insert(insert) if is_task_insert(insert, &*self.cluster.schema()) => {
                let results = transaction::run_on_keys(self, std::slice::from_ref(statement)).await?;
                results
                    .and_then(|mut results| results.pop())
                    .ok_or_else(|| Error::internal("a statement has no result"))
            }
            Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) => {
                let DmlResult { count, returned } = self.run_change(statement, check).await?;
                Ok(returned.map_or(StatementResult::Count(count), StatementResult::Rows))
            }
            Statement::Compound(compound) => Box::pin(self.run_compound(statement, compound, check)).await,
            Statement::Copy(copy) => {
                check_condition_zone(copy, NameResolver { schema: &*self.cluster.schema(), text: self.text })?;
                let began_writing = &self.context.began_writing;
                match self.run_copy(statement, copy).await {
                    // The data cannot be read again, so only the client can retry the statement.
                    Err(error) if is_transient(error.code) && began_writing.load(Ordering::Relaxed) => {
                        Err(Error { code: Code::Conflict, ..error }.with_hint("run the transaction again"))
                    }
                    copied => copied.map(StatementResult::Count),
                }
            }
            Statement::Schema(schema) => self.execute_ddl(schema).await,
            Statement::Maintenance(maintenance) => self.execute_maintenance(maintenance).await,
            Statement::LockTables { tables, mode, waits } => self.lock_tables(tables, *mode, *waits).await,
            Statement::SetConstraints(setting) => {
                self.cluster.set_constraints(setting.names.clone(), setting.is_deferred, self.deadline).await?;
                Ok(StatementResult::Count(0))
            }
            Statement::Channel(action) => self.act_on_channel(action).await,
            Statement::Database(database) => self.execute_database(database).await,
            Statement::Access(access) => self.execute_access(access).await,
            Statement::Placement(placement) => self.execute_placement(placement).await,
            Statement::Call(call) => self.call(call).await,
            Statement::Do(block) => self.run_block(block).await,
            Statement::Transaction { modes, statements } => self.run_transaction(*modes, statements).await,
        }
    }

    /// Returns the query with parameters substituted, views expanded and `nextval` calls evaluated.
    pub(super) async fn bind_query(&self, query: &Query) -> Result<Box<Query>> {
        let mut query = Box::new(query.clone());
        substitute(&mut query, self.params);
        let schema = self.cluster.schema();
        views::expand(&mut query, &*schema)?;
        nextval::evaluate_nextval(&mut query, &*schema, self.cluster, self.deadline).await?;
        Ok(query)
    }

    pub(super) fn query_request(&self, query: Box<Query>) -> QueryRequest<'_> {
        QueryRequest {
            query,
            rows_max: self.executor.limits.result_rows_max.min(self.context.rows_max),
            rows_needed: None,
            memory_bytes_max: self.context.memory_bytes_max,
            deadline: self.deadline,
            stop: self.context.stop.clone(),
            executor: self.context.executor,
            prefers_exact_products: false,
            caller: self,
        }
    }

    pub(super) fn dml_execution(&self, statement: &Statement) -> DmlExecution<'_> {
        let schema = self.cluster.schema();
        DmlExecution {
            now_us: schema.now_us(),
            zone: schema.time_zone(),
            overrides: matches!(statement, Statement::Insert(Insert { overriding: true, .. })),
            engine: &*self.executor.engine,
            projections: &self.executor.projections,
            executor: self.context.executor,
            caller: self,
            calls: self.context.call.effects.mark(),
            cluster: self.cluster,
            text: self.text,
            params: self.params,
            limits: self.executor.limits.change,
            memory_bytes_max: self.context.memory_bytes_max,
            deadline: self.deadline,
            stop: &self.context.stop,
        }
    }

    /// Prepares a query for EXPLAIN, without consuming sequence values.
    fn bind_for_explain(&self, query: &Query, schema: &dyn Schema) -> Result<Box<Query>> {
        let mut query = Box::new(query.clone());
        substitute(&mut query, self.params);
        views::expand(&mut query, schema)?;
        Ok(query)
    }

    pub(super) async fn execute_query(&self, query: Box<Query>) -> Result<StatementResult> {
        self.collect_rows(query).await.map(|(set, _)| StatementResult::Rows(set))
    }

    async fn collect_rows(&self, query: Box<Query>) -> Result<TypedRows> {
        self.collect_requested(self.query_request(query)).await
    }

    async fn collect_requested(&self, request: QueryRequest<'_>) -> Result<TypedRows> {
        let limits = &self.executor.limits;
        let mut stream = self.executor.engine.query(self.cluster, request).await?;
        let (mut rows, mut count) = (Vec::new(), 0);
        while let Some(more) = stream.next_encoded(&mut rows).await? {
            count += more;
            let too_large = |what: String| {
                let error = Error::new(Code::LimitExceeded, format!("the result has more than {what}"));
                Err(error.with_hint("select fewer rows with WHERE or LIMIT"))
            };
            if count > limits.result_rows_max {
                return too_large(format!("{} rows", limits.result_rows_max));
            }
            if rows.len() > limits.result_bytes_max {
                return too_large(format!("{} bytes", limits.result_bytes_max));
            }
        }
        Ok((RowSet { columns: stream.columns().iter().cloned().collect(), rows, count }, stream.exact_types()))
    }

    /// Returns the plan of a statement, one line per row. The plan of a DML statement includes the query that finds its
    /// rows.
    pub(super) async fn explain(&self, statement: &Statement, analyze: bool) -> Result<StatementResult> {
        let unlocked = self.explain_locks(statement)?;
        if analyze && unlocked.is_some() {
            let error = Error::new(Code::Unsupported, "EXPLAIN ANALYZE of a locking clause is not supported");
            return Err(error.with_hint("leave ANALYZE or the locking clause out"));
        }
        let is_claim = self.context.executor != ExecutorChoice::DataFusion
            && unlocked.is_some()
            && self.executor.locking_text(statement, self.params.len(), self.text, &*self.cluster.schema()).is_some();
        let (statement, locks) = unlocked.as_ref().map_or((statement, &[][..]), |(plain, locks)| (plain, locks));
        let is_query = matches!(statement, Statement::Query(_));
        let mut lines = match unlocked.is_some() && !is_query {
            true if is_claim => vec!["executor: light, if the subquery and then the statement are short".to_owned()],
            true => vec!["executor: DataFusion, because a subquery locks rows".to_owned()],
            false => self.explain_executor(statement, analyze).await?,
        };
        lines.extend_from_slice(locks);
        let plan = match statement {
            Statement::Compound(compound) if !analyze => self.explain_compound(compound).await?,
            other => self.plan_lines(other, analyze).await?,
        };
        lines.extend(plan);
        Ok(StatementResult::of_texts("plan", &lines))
    }

    /// Returns the plan of a statement on DataFusion.
    async fn plan_lines(&self, statement: &Statement, analyze: bool) -> Result<Vec<String>> {
        let (schema, mut lines) = (self.cluster.schema(), Vec::<String>::new());
        let query = match statement {
            Statement::Query(query) => Some(self.bind_for_explain(query, &*schema)?),
            _ if analyze => {
                let message =
                    format!("EXPLAIN ANALYZE would run the {}: only SELECT can be analyzed", statement.kind());
                return Err(Error::new(Code::Unsupported, message).with_hint("leave ANALYZE out"));
            }
            Statement::Insert(insert) => {
                let inserted = self.dml_execution(statement).resolve_insert(insert, &*schema)?;
                let table = &inserted.table;
                lines.push(format!("INSERT into \"{}\": each row to the master of its bucket", table.name));
                let owners = match &inserted.rows {
                    InsertRows::Constant(rows) => explain::owners_of_rows(table, &inserted.columns, rows, &*schema),
                    InsertRows::Query { .. } => explain::all_owners(table, &*schema),
                };
                lines.push(explain::describe_write_atomicity(table, &owners));
                lines.extend(explain::describe_remote_constraints(table, explain::WrittenData::NewRows, &*schema));
                match inserted.rows {
                    InsertRows::Constant(rows) => {
                        lines.push(format!("  {} constant rows", rows.len()));
                        None
                    }
                    InsertRows::Query { query, .. } => Some(query),
                }
            }
            other => {
                let selected = self.dml_execution(statement).target_rows_query(other, &*schema)?;
                lines.push(format!(
                    "{} of \"{}\": by key, checked against the values read",
                    other.kind(),
                    selected.table.name
                ));
                let owners = explain::owners_of_condition(
                    &selected.table,
                    &selected.qualifier,
                    selected.selection.as_ref(),
                    &*schema,
                );
                lines.push(explain::describe_write_atomicity(&selected.table, &owners));
                let written = selected
                    .columns
                    .set
                    .as_deref()
                    .map_or(explain::WrittenData::DeletedRows, explain::WrittenData::Columns);
                lines.extend(explain::describe_remote_constraints(&selected.table, written, &*schema));
                if selected.moves {
                    lines.push("  rows are deleted under their old keys, then inserted under the new ones".into());
                }
                let is_by_key = fires_triggers(other, &*schema)
                    && KeyedChange::of(&selected, &self.dml_execution(statement)).is_some();
                lines.extend(is_by_key.then(|| "  reads its row by key, without a query".to_owned()));
                (!is_by_key).then_some(selected.query)
            }
        };
        lines.extend(triggers::describe_triggers(statement, &*schema));
        if let Some(mut query) = query {
            views::expand(&mut query, &*schema)?;
            nextval::stub_nextval(&mut query, &*schema)?;
            lines.extend(self.executor.engine.explain(self.cluster, self.query_request(query), analyze).await?);
        }
        Ok(lines)
    }
}
