//! Makes the calls of the built-in functions that have effects, for the rows that `calls` has collected.

use super::RunningQuery;
use super::sequence_calls::SequenceNames;
use crate::plan::server_calls::{self, early, sited, unused};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, StringViewArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::LogicalPlan;
use datafusion::scalar::ScalarValue;
use model::{Code, Error, Result};
use postgres::notifications::ChannelAction;
use sql_cluster::{AdvisoryLock, FunctionCaller, ServerCall};
use sql_functions::errors::from_datafusion_error;
use sql_functions::functions::server::result_field;
use sql_syntax::server_functions::{BLOCKING_PIDS, Effect, unexplainable_error};
use std::sync::Arc;
use std::time::Duration;

/// The longest time that `pg_sleep` waits, which is longer than the timeout of any statement.
const SLEEP_MAX_S: f64 = 1e7;

impl RunningQuery {
    /// Replaces the calls that `plan::server_calls::early` finds with their results.
    pub(super) async fn make_early_calls(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        if !server_calls::plan_calls(&plan, sited::is_sited) {
            return Ok(plan);
        }
        let client = self.site.schema.client_session().map(|client| &**client);
        let plan = early::with_settings(plan, client, !self.calls.is_explained).map_err(from_datafusion_error)?;
        self.make_early_sequence_calls(plan).await
    }

    /// Checks the places of a plan's calls, drops those that no row reaches, and resolves those of `pg_blocking_pids`.
    pub(super) async fn prepare_server_calls(&self, mut plan: LogicalPlan) -> Result<LogicalPlan> {
        if server_calls::plan_calls(&plan, server_calls::is_server_call) {
            server_calls::check_call_positions(&plan).map_err(from_datafusion_error)?;
            plan = unused::drop_unreached_calls(plan).map_err(from_datafusion_error)?;
        }
        if !server_calls::plan_calls(&plan, |call| call.name() == BLOCKING_PIDS) {
            return Ok(plan);
        }
        let blockers = self.site.cluster.blocking_pids().await?;
        server_calls::inline_blocking_pids(plan, &blockers).map_err(from_datafusion_error)
    }

    /// Makes a call for each row of a batch that reaches it with arguments that are not NULL.
    pub(super) async fn call_for_rows(
        &self,
        effect: Effect,
        columns: &[ArrayRef],
        reached: &BooleanArray,
        caller: Option<&dyn FunctionCaller>,
    ) -> Result<ArrayRef> {
        let mut results = Vec::with_capacity(reached.len());
        if matches!(effect, Effect::SetConfig | Effect::ReadSetting) {
            return self.call_on_settings(effect, columns, reached);
        }
        if effect == Effect::Notify {
            return self.notify_for_rows(columns, reached).await;
        }
        if effect == Effect::ExportSnapshot {
            return self.export_snapshot(reached).await;
        }
        if let Effect::Sequence(function) = effect {
            let (mut values, mut names) = (Vec::with_capacity(reached.len()), SequenceNames::default());
            for row in 0..reached.len() {
                values.push(match arguments_of_row(columns, reached, row)? {
                    Some(arguments) => Some(self.call_on_sequence(function, &arguments, &mut names).await?),
                    None => None,
                });
            }
            return Ok(Arc::new(Int64Array::from(values)));
        }
        for row in 0..reached.len() {
            results.push(match arguments_of_row(columns, reached, row)? {
                Some(arguments) => Some(self.call(effect, &arguments, caller).await?),
                None => None,
            });
        }
        Ok(match result_field(effect).data_type() {
            DataType::Boolean => Arc::new(BooleanArray::from(results)),
            _ => Arc::new(results.into_iter().map(|result| result.map(|_| "")).collect::<StringViewArray>()),
        })
    }

    /// Calls `pg_notify` for all rows that reach the call at once. It takes NULL for an empty string.
    async fn notify_for_rows(&self, arguments: &[ArrayRef], reached: &BooleanArray) -> Result<ArrayRef> {
        let mut actions = Vec::new();
        for (row, (channel, payload)) in
            arguments[0].as_string_view().iter().zip(arguments[1].as_string_view()).enumerate()
        {
            if reached.value(row) {
                actions.push(ChannelAction::notify(channel.unwrap_or_default(), payload.unwrap_or_default())?);
            }
        }
        if !actions.is_empty() {
            self.site.cluster.call_server(ServerCall::Channels(actions), self.site.deadline).await?;
        }
        Ok(Arc::new((0..reached.len()).map(|row| reached.value(row).then_some("")).collect::<StringViewArray>()))
    }

    /// All rows that reach the call get the same snapshot.
    async fn export_snapshot(&self, reached: &BooleanArray) -> Result<ArrayRef> {
        let is_reached = reached.true_count() > 0;
        let name = if is_reached { Some(self.site.cluster.export_snapshot(self.site.deadline).await?) } else { None };
        Ok(Arc::new(reached.values().iter().map(|is| name.as_ref().filter(|_| is)).collect::<StringViewArray>()))
    }

    /// Calls `set_config` or `current_setting` for each row that reaches the call.
    fn call_on_settings(&self, effect: Effect, arguments: &[ArrayRef], reached: &BooleanArray) -> Result<ArrayRef> {
        let client = self
            .site
            .schema
            .client_session()
            .ok_or_else(|| Error::new(Code::Unsupported, "only PostgreSQL clients have run-time parameters"))?;
        let (names, flags) = (arguments[0].as_string_view(), arguments[arguments.len() - 1].as_boolean());
        let values = arguments[1].as_string_view_opt();
        let results = names.iter().zip(flags).enumerate().map(|(row, pair)| {
            let mut variables = client.variables();
            match (effect, pair) {
                _ if !reached.value(row) => Ok(None),
                (Effect::SetConfig, (None, _)) => {
                    Err(Error::new(Code::Argument, "the name of a parameter cannot be NULL"))
                }
                (Effect::SetConfig, (Some(name), is_local)) => {
                    let value = values.filter(|values| values.is_valid(row)).map(|values| values.value(row));
                    variables.set(name, value, is_local == Some(true))?;
                    variables.show(name).map(Some)
                }
                (_, (Some(name), Some(true))) => Ok(variables.show(name).ok()),
                (_, (Some(name), Some(false))) => variables.show(name).map(Some),
                _ => Ok(None),
            }
        });
        Ok(Arc::new(results.collect::<Result<StringViewArray>>()?))
    }

    async fn call(
        &self,
        effect: Effect,
        arguments: &[ScalarValue],
        caller: Option<&dyn FunctionCaller>,
    ) -> Result<bool> {
        use ScalarValue::{Float64, Int32, Int64};
        let wrong = || Error::internal(format!("{effect:?} has arguments of the wrong types"));
        let lock = |is_shared| match *arguments {
            [Int64(Some(key))] => Ok(AdvisoryLock { first: None, key, is_shared }),
            [Int32(first), Int32(Some(key))] => Ok(AdvisoryLock { first, key: key.into(), is_shared }),
            _ => Err(wrong()),
        };
        let call = match (effect, arguments) {
            (Effect::Lock { is_shared, is_for_transaction, waits }, _) => {
                ServerCall::Lock { lock: lock(is_shared)?, is_for_transaction, waits }
            }
            (Effect::Unlock { is_shared }, _) => ServerCall::Unlock(lock(is_shared)?),
            (Effect::UnlockAll, _) => ServerCall::UnlockAll,
            (Effect::Cancel, &[Int32(Some(pid))]) => ServerCall::Cancel { pid },
            (Effect::Terminate, &[Int32(Some(pid))]) => ServerCall::Terminate { pid, wait_ms: 0 },
            (Effect::Terminate, &[Int32(Some(pid)), Int64(Some(wait_ms))]) => {
                let negative = |_| Error::new(Code::ValueOutOfRange, "the timeout must not be negative");
                ServerCall::Terminate { pid, wait_ms: u64::try_from(wait_ms).map_err(negative)? }
            }
            (Effect::Sleep, &[Float64(Some(seconds))]) => {
                tokio::time::sleep(Duration::try_from_secs_f64(seconds.clamp(0.0, SLEEP_MAX_S)).unwrap_or_default())
                    .await;
                return Ok(true);
            }
            _ => return Err(wrong()),
        };
        let has_succeeded = self.site.cluster.call_server(call.clone(), self.site.deadline).await?;
        caller.filter(|_| has_succeeded).inspect(|caller| caller.after_server_call(&call));
        Ok(has_succeeded)
    }
}

/// Returns None if the row does not reach the call, or if an argument is NULL.
fn arguments_of_row(columns: &[ArrayRef], reached: &BooleanArray, row: usize) -> Result<Option<Vec<ScalarValue>>> {
    let arguments = columns.iter().map(|column| ScalarValue::try_from_array(column, row));
    let arguments = arguments.collect::<Result<Vec<_>, _>>().map_err(from_datafusion_error)?;
    let is_called = reached.value(row) && !arguments.iter().any(ScalarValue::is_null);
    Ok(is_called.then_some(arguments))
}

/// Errors: `Unsupported` if the plan has a call that `keep_calls` cannot leave in it. EXPLAIN runs parts of a plan, and must make none.
pub(super) fn check_explainable(plan: &LogicalPlan) -> Result<()> {
    let is_refused: server_calls::CallTest = |call| server_calls::is_restricted(call) || sited::is_sequence_call(call);
    match server_calls::find_call_in_plan(plan, is_refused).map_err(from_datafusion_error)? {
        Some(name) => Err(unexplainable_error(&name)),
        None => Ok(()),
    }
}
