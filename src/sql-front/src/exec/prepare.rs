//! Describes statements, compiles them for the light executor, and says in EXPLAIN which executor runs one.

use super::{Execution, Executor, Nesting, StatementContext};
use crate::describe::{CacheableDescription, describe};
use crate::params::wrong_count_error;
use crate::parse::{Parsed, parse_with};
use crate::point::recognise;
use crate::prepared::{Compiled, NormalizedText, Prepared, light_refusal_error, work_limit_error};
use crate::rights;
use crate::statement::Statement;
use light::Abort;
use light::planner::unsupported;
use model::{Code, ExecutorChoice, Result, Value};
use postgres::excerpt::with_position_of_name;
use postgres::types::Type;
use sql_cluster::{Cluster, LightQuery};
use std::sync::Arc;

impl Executor {
    /// Infers the types of a statement's parameters and result. Needs a deep stack.
    ///
    /// Errors: syntax errors, missing privileges, and those of `describe::describe`.
    pub fn describe(&self, cluster: &Arc<dyn Cluster>, text: &str, given: &[Type]) -> Result<CacheableDescription> {
        let parsed = self.parse(cluster, text)?;
        cluster.admit(&|schema| rights::required_rights(&parsed.statement, schema))?;
        describe(&*self.engine, &cluster.schema(), text, &parsed, given)
            .map_err(|error| with_position_of_name(error, text))
    }

    /// Compiles a statement for the light executor. `arguments` are those of `NormalizedText::arguments`. Needs a deep
    /// stack.
    ///
    /// Errors: those that do not depend on the schema alone, and so must not be cached: syntax errors, a wrong number
    /// of parameters, and missing privileges.
    pub fn prepare(
        &self,
        cluster: &Arc<dyn Cluster>,
        text: &str,
        arguments: &[Value],
        context: &StatementContext,
    ) -> Result<Compiled> {
        let normalized = NormalizedText::new(text)?;
        let parsed = match cluster.schema().has_plain_names() {
            true => parse_with(text, &self.limits.text).or_else(|error| self.parse_again(cluster, text, error))?,
            false => Arc::unwrap_or_clone(self.parse(cluster, text)?),
        };
        let params = normalized.params_of(arguments);
        if parsed.params_count != params.len() {
            return Err(wrong_count_error(parsed.params_count, params.len()));
        }
        cluster.admit(&|schema| rights::required_rights(&parsed.statement, schema))?;
        let (deadline, nesting) = (context.deadline, Nesting::default());
        let execution = Execution {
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
        let dml = execution.dml_execution(&parsed.statement);
        Compiled::new(parsed, &normalized, arguments, &dml, &cluster.schema(), false)
    }
}

impl Execution<'_> {
    /// Returns the first lines of EXPLAIN: the executor, and the light plan if there is one. With `analyze`, runs that
    /// plan.
    ///
    /// Errors: `Unsupported` if the caller asks for the light executor, and it cannot run the statement.
    pub(super) async fn explain_executor(&self, statement: &Statement, analyze: bool) -> Result<Vec<String>> {
        let on_datafusion = |reason: &str| Ok(vec![format!("executor: DataFusion, because {reason}")]);
        if self.context.executor == ExecutorChoice::DataFusion {
            return on_datafusion("the option executor says so");
        }
        let (schema, is_forced) = (self.cluster.schema(), self.context.executor == ExecutorChoice::Light);
        let parsed = Parsed { statement: statement.clone(), params_count: self.params.len(), uses_current_user: false };
        let is_by_key =
            !analyze && recognise(&parsed, &*schema).is_some_and(|plan| plan.is_valid_in_zone(schema.time_zone()));
        let mut compiled = self.compile_for_explain(statement, analyze);
        if let Ok((prepared, _)) = &compiled {
            let tables: Vec<_> = prepared.statistics().map(|(table, _)| Arc::clone(table)).collect();
            self.cluster.refresh_statistics(&tables, self.deadline).await?;
            if !prepared.has_statistics_of(&|table| schema.statistics(table)) {
                compiled = self.compile_for_explain(statement, analyze);
            }
        }
        let suggestions = compiled.iter().flat_map(|(prepared, _)| prepared.suggested_indexes(&*schema));
        let suggestions: Vec<String> = suggestions.map(|index| format!("this index would help: {index}")).collect();
        let plan = match compiled {
            Ok((prepared, arguments)) if analyze => self.analyze_light_plan(&prepared, arguments).await?,
            Ok((prepared, _)) => match prepared.table_too_large_to_scan(&*schema).filter(|_| !is_forced) {
                Some(table) => {
                    Err(unsupported(format!("it is expected to read all rows of the large table \"{}\"", table.name)))
                }
                None => Ok(prepared.explain()),
            },
            Err(reason) if reason.code == Code::Unsupported && (is_forced || !is_by_key) => Err(reason),
            Err(_) if is_by_key => {
                let line =
                    "executor: none, because a statement on keys goes straight to the masters, without the plan below";
                return Ok(vec![line.into()]);
            }
            // If the statement is invalid, planning it for DataFusion reports that next.
            Err(_) => return on_datafusion("it cannot be planned without the values of its parameters and literals"),
        };
        match plan {
            Ok(plan) => {
                let mut lines = vec!["executor: light".to_owned()];
                lines.extend(plan.into_iter().map(|line| format!("  {line}")));
                lines.extend(suggestions);
                lines.push("if it turns out large, DataFusion runs this plan:".to_owned());
                Ok(lines)
            }
            Err(reason) if is_forced => Err(light_refusal_error(reason)),
            Err(reason) => on_datafusion(&reason.message).map(|first| [first, suggestions].concat()),
        }
    }

    /// Compiles the statement inside EXPLAIN, and also returns its arguments.
    fn compile_for_explain(&self, statement: &Statement, analyze: bool) -> Result<(Arc<Prepared>, Vec<Value>)> {
        let (text, schema) = (NormalizedText::new(self.text)?, self.cluster.schema());
        let Parsed { params_count, uses_current_user, .. } = *self.executor.parse(self.cluster, self.text)?;
        let arguments = text.arguments(
            self.params[..params_count].to_vec(),
            schema.now_us(),
            schema.client_session().map(Arc::as_ref),
        );
        let parsed = Parsed { statement: statement.clone(), params_count, uses_current_user };
        let compiled = Compiled::new(parsed, &text, &arguments, &self.dml_execution(statement), &schema, analyze)?;
        Ok((compiled.statement?, arguments))
    }

    /// Runs a query on the light executor. Returns its plan with the counts of rows, or the reason why it was declined.
    async fn analyze_light_plan(&self, prepared: &Prepared, arguments: Vec<Value>) -> Result<Result<Vec<String>>> {
        let Some(plan) = prepared.query_plan() else { return Ok(Err(unsupported("only a query can be analyzed"))) };
        self.cluster.check_scans(&prepared.table_ids())?;
        let query = LightQuery { plan: Arc::clone(plan), arguments, shares_snapshot_with: None };
        Ok(match self.cluster.run_light(query, self.deadline).await? {
            Ok(result) => Ok(plan.explain_analyzed(&result.counts, self.cluster.schema().may_read_all(&plan.tables))),
            Err(Abort::TooLarge) => Err(work_limit_error()),
            // The error of an expression may quote a row that the query would not return.
            Err(_) => Err(unsupported("the light executor could not finish it")),
        })
    }
}
