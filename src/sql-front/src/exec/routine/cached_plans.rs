//! Runs the statements of routines on the light executor, from plans that all calls share.
//!
//! The variables of a statement are its parameters. As with a client's statement, whatever the light executor declines
//! has had no effect, and goes on to DataFusion. That also reports the errors of a statement that cannot be planned.

use crate::exec::Execution;
use crate::locking::fixed_keys;
use crate::parse::Parsed;
use crate::prepared::{Compiled, Lookup, NormalizedText, PlanCache, PlanRunner, Prepared};
use crate::rights::required_rights;
use crate::statement::Statement;
use model::{ExecutorChoice, RequiredRights, Result, Value};
use sql_cluster::Schema;
use sql_cluster::result::StatementResult;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard, PoisonError};

pub(in crate::exec) const CACHE_BYTES_MAX: usize = 16 << 20;

/// A statement of a body whose variables have not got their casts yet. Only planning needs those.
#[derive(Clone, Copy)]
pub(crate) struct Template<'t> {
    /// Equal keys mean equal results of `build`.
    pub key: &'t str,
    pub build: &'t (dyn Fn() -> Result<Statement> + Sync),
}

/// One execution of a `Template`.
struct Request<'r> {
    template: Template<'r>,
    text: NormalizedText<'r>,
    arguments: Vec<Value>,
    schema: Arc<dyn Schema>,
}

impl Execution<'_> {
    /// Runs a statement from its cached plan. Returns None, with nothing changed, if the light executor declines it.
    pub(super) async fn run_cached_plan(
        &self,
        written: &Statement,
        template: Template<'_>,
    ) -> Result<Option<StatementResult>> {
        let schema = self.cluster.schema();
        let Some(runner) = self.runner_for(written, &*schema) else { return Ok(None) };
        let text = NormalizedText::of_key(template.key);
        let arguments = text.arguments(self.params.to_vec(), schema.now_us(), schema.client_session().map(Arc::as_ref));
        let (version, request) = (schema.definitions_version(), Request { template, text, arguments, schema });
        let Some(prepared) = self.admitted_plan(&request).await?.filter(|it| !it.skips_execution()) else {
            return Ok(None);
        };
        if let Statement::Query(query) = written
            && self.transaction.is_some()
            && fixed_keys(query, &*request.schema).is_some()
            && let Statement::Query(typed) = (template.build)()?
        {
            Box::pin(self.lock_fixed_keys(&typed)).await?;
        }
        let is_query = prepared.target().is_none();
        self.context.began_writing.fetch_or(!is_query, Relaxed);
        let result = match prepared.execute_without_tables(&request.arguments) {
            Some(outcome) => outcome.ok().map(StatementResult::Rows),
            None => runner.run(prepared, version, request.arguments, self.deadline).await?,
        };
        Ok(result.filter(|it| !is_query || it.returned_or_changed_rows() <= self.context.rows_max as u64))
    }

    fn runner_for(&self, statement: &Statement, schema: &dyn Schema) -> Option<&dyn PlanRunner> {
        let is_candidate = match statement {
            Statement::Query(query) => query.locks.is_empty(),
            // Outside a transaction, a write could not be undone if the routine refused the rows of its RETURNING.
            Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) => self.context.call.is_in_transaction(),
            _ => false,
        };
        let is_allowed = self.context.executor != ExecutorChoice::DataFusion
            && self.context.memory_bytes_max >= light::BYTES_MAX
            && !schema.has_draft();
        self.context.plan_runner.as_deref().filter(|_| is_candidate && is_allowed)
    }

    /// Finds or compiles the plan, authorizes the statement and locks its tables.
    async fn admitted_plan(&self, request: &Request<'_>) -> Result<Option<Arc<Prepared>>> {
        let Request { text, arguments, schema, .. } = request;
        let (dialect, version) = (schema.dialect(), schema.definitions_version());
        let lookup = self.routine_plans().get(text, dialect, arguments, version, true);
        let found = match lookup {
            Lookup::Hit(prepared) => Some(prepared),
            Lookup::Miss => self.compile_template(request)?,
            Lookup::Refused(_) | Lookup::Skipped => None,
        };
        let Some(mut prepared) = found else { return Ok(None) };
        loop {
            if !self.admit_at(version, &prepared.needs) {
                return Ok(None);
            }
            if !self.cluster.lock_used_tables(&prepared.needs, prepared.target().is_none(), self.deadline).await? {
                break;
            }
        }
        let sampled: Vec<_> = prepared.statistics().map(|(table, _)| Arc::clone(table)).collect();
        if !sampled.is_empty() {
            self.cluster.refresh_statistics(&sampled, self.deadline).await?;
        }
        if !prepared.has_statistics_of(&|table| schema.statistics(table)) {
            let Some(replanned) = self.compile_template(request)? else { return Ok(None) };
            replanned.succeed(&prepared);
            prepared = replanned;
        }
        self.cluster.check_scans(&prepared.table_ids()).map(|()| Some(prepared))
    }

    fn compile_template(&self, request: &Request<'_>) -> Result<Option<Arc<Prepared>>> {
        let Request { template, text, arguments, schema } = request;
        let (statement, params) = ((template.build)()?, text.params_of(arguments));
        // A caller without the privileges must not leave a refusal in the cache for others.
        if required_rights(&statement, &**schema).and_then(|it| schema.authorize(&it)).is_err() {
            return Ok(None);
        }
        self.count_planning();
        let execution = Execution { params, ..*self };
        let dml = execution.dml_execution(&statement);
        let parsed = Parsed { statement, params_count: params.len(), uses_current_user: false };
        let compiled = Compiled::new(parsed, text, arguments, &dml, schema, false)?;
        // Nor must an interruption.
        model::budget::check()?;
        let (prepared, dialect) = (compiled.statement.clone().ok(), schema.dialect());
        self.routine_plans().insert(text, dialect, arguments, compiled);
        Ok(prepared)
    }

    /// Authorizes a statement that was compiled for this version of the definitions. Returns false if it is refused,
    /// or if they have changed. The statement must then be analyzed again.
    pub(super) fn admit_at(&self, version: u64, needs: &[RequiredRights]) -> bool {
        self.cluster.admit(&|_| Ok(needs.to_vec())).is_ok() && self.cluster.schema().definitions_version() == version
    }

    pub(super) fn count_planning(&self) {
        self.context.plan_runner.iter().for_each(|runner| runner.count_planning());
    }

    fn routine_plans(&self) -> MutexGuard<'_, PlanCache> {
        self.executor.routine_plans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
