//! Describes statements, compiles them for the light executor, and says in EXPLAIN which executor runs one.

use super::{Execution, Executor, Nesting, StatementContext};
use crate::cluster::Cluster;
use crate::front::describe::{CacheableDescription, describe};
use crate::front::params::wrong_count_error;
use crate::front::parse::{Parsed, parse_with};
use crate::front::point::recognise;
use crate::front::prepared::{Compiled, NormalizedText, light_refusal_error};
use crate::front::rights;
use crate::front::statement::Statement;
use light::planner::unsupported;
use model::{Code, ExecutorChoice, Result, Value};
use postgres::excerpt::with_position_of_name;
use postgres::types::Type;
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
        let execution =
            Execution { executor: self, cluster, text, params, context, deadline, transaction: None, nesting };
        let dml = execution.dml_execution(&parsed.statement);
        Compiled::new(parsed, &normalized, arguments, &dml, &cluster.schema())
    }
}

impl Execution<'_> {
    /// Returns the first lines of EXPLAIN: the executor, and the light plan if there is one.
    ///
    /// Errors: `Unsupported` if the caller asks for the light executor, and it cannot run the statement.
    pub(super) fn explain_executor(&self, statement: &Statement, analyze: bool) -> Result<Vec<String>> {
        let on_datafusion = |reason: &str| Ok(vec![format!("executor: DataFusion, because {reason}")]);
        if self.context.executor == ExecutorChoice::DataFusion {
            return on_datafusion("the option executor says so");
        }
        let schema = self.cluster.schema();
        let parsed = Parsed { statement: statement.clone(), params_count: self.params.len(), uses_current_user: false };
        let is_by_key =
            !analyze && recognise(&parsed, &*schema).is_some_and(|plan| plan.is_valid_in_zone(schema.time_zone()));
        let prepared = NormalizedText::new(self.text).and_then(|text| {
            let Parsed { params_count, uses_current_user, .. } = *self.executor.parse(self.cluster, self.text)?;
            if analyze {
                return Err(unsupported("EXPLAIN ANALYZE measures only DataFusion"));
            }
            let arguments = text.arguments(self.params[..params_count].to_vec(), 0);
            let parsed = Parsed { statement: statement.clone(), params_count, uses_current_user };
            Compiled::new(parsed, &text, &arguments, &self.dml_execution(statement), &schema)?.statement
        });
        let is_forced = self.context.executor == ExecutorChoice::Light;
        match prepared {
            Ok(prepared) => match prepared.table_too_large_to_scan(&*schema).filter(|_| !is_forced) {
                Some(table) => {
                    on_datafusion(&format!("it is expected to read all rows of the large table \"{}\"", table.name))
                }
                None => {
                    let plan = prepared.explain().into_iter().map(|line| format!("  {line}"));
                    let mut lines: Vec<String> = std::iter::once("executor: light".to_owned()).chain(plan).collect();
                    lines.push("if it turns out large, DataFusion runs this plan:".to_owned());
                    Ok(lines)
                }
            },
            Err(reason) if is_forced && reason.code == Code::Unsupported => Err(light_refusal_error(reason)),
            Err(_) if is_by_key => Ok(vec![
                "executor: none, because a statement on keys goes straight to the masters, without the plan below"
                    .into(),
            ]),
            Err(reason) if reason.code == Code::Unsupported => on_datafusion(&reason.message),
            // If the statement is invalid, planning it for DataFusion reports that next.
            Err(_) => on_datafusion("it cannot be planned without the values of its parameters and literals"),
        }
    }
}
