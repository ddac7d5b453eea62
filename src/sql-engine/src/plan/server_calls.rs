//! Takes the calls that the statement's own instance must make out of a plan, before it is optimised and distributed.
//! These are the calls of `sql_syntax::server_functions` and of interpreted functions.
//!
//! Such a call splits the plan. The input of its node runs first, together with the arguments and the condition under
//! which the call is evaluated. The engine then makes the calls in the order of the rows, and the rest of the plan
//! reads those rows and the results from memory. So no optimisation can move, repeat or drop a call.
//!
//! | module       | purpose                                                                      |
//! |--------------|------------------------------------------------------------------------------|
//! | `sited`      | the form that calls with effects have in the plan of a `Planner`             |
//! | `early`      | finds those of them whose results are known before the plan runs             |
//! | `unused`     | removes the calls whose results nothing reads                                |
//! | `constants`  | finds the calls that are made once, before the others                        |
//! | `placement`  | moves conditions, sorts and limits below calls, and calls out of joins       |
//! | `rounds`     | takes the next calls out of a node, and puts their rows and results back     |
//! | `portions`   | finds the nodes that must take their rows a few at a time                    |
//! | `subqueries` | makes a subquery with calls run for exactly the rows that reach it           |

pub mod constants;
pub mod early;
pub mod placement;
pub mod portions;
pub mod rounds;
pub mod sited;
pub mod subqueries;
pub mod unused;

use crate::plan::semantics::materialize::{is_self_contained, reads_work_table};
use crate::plan::unnest::{columns_read_by_subqueries, outer_columns_of, subquery_of};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, ScalarValue};
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Aggregate, Case, Expr, LogicalPlan, LogicalPlanBuilder, Projection, cast, lit};
use generics::{Plan, Tree};
use model::{Code, Error};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::interpreted::{callee_of, subject};
use sql_functions::functions::server::misplaced_call_error;
use sql_syntax::server_functions::{BLOCKING_PIDS, Effect, effect_of};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Selects the calls that a search is for.
pub type CallTest = fn(&ScalarFunction) -> bool;

/// Whether a call is that of a built-in function with a side effect.
pub fn has_effect(call: &ScalarFunction) -> bool {
    effect_of(call.name()).is_some()
}

pub fn is_interpreted(call: &ScalarFunction) -> bool {
    callee_of(&call.func).is_some()
}

/// Whether a call is that of `pg_notify`. Its effect belongs to the transaction, like the writes of an interpreted
/// function, so it may stand wherever such a function may.
pub fn is_notify(call: &ScalarFunction) -> bool {
    effect_of(call.name()) == Some(Effect::Notify)
}

/// Whether a call has an effect that restricts the places where it may stand.
pub fn is_restricted(call: &ScalarFunction) -> bool {
    has_effect(call) && !is_notify(call) && !sited::is_sequence_call(call)
}

/// Whether a call is declared to have effects, so that PostgreSQL makes it exactly once for each row that reaches it.
pub fn is_counted(call: &ScalarFunction) -> bool {
    may_write(call) || has_effect(call) && !reads_setting(call)
}

/// Whether it can be noticed how often a call is made.
pub fn is_observable(call: &ScalarFunction) -> bool {
    callee_of(&call.func).map_or_else(|| is_counted(call), |callee| callee.has_effects)
}

/// Whether a call is that of a user's function that may set a run-time parameter.
pub fn may_set_parameter(call: &ScalarFunction) -> bool {
    is_interpreted(call) && is_observable(call)
}

pub fn reads_setting(call: &ScalarFunction) -> bool {
    effect_of(call.name()) == Some(Effect::ReadSetting)
}

pub fn is_volatile_routine(call: &ScalarFunction) -> bool {
    callee_of(&call.func).is_some_and(|callee| callee.is_volatile)
}

/// Whether a call is that of a volatile interpreted function or of `pg_notify`, or a sited one on a sequence.
pub fn may_write(call: &ScalarFunction) -> bool {
    is_notify(call) || sited::is_sequence_call(call) || is_volatile_routine(call)
}

/// Whether a call must be taken out of its plan.
pub fn is_server_call(call: &ScalarFunction) -> bool {
    has_effect(call) || is_interpreted(call)
}

/// The function of a call, as errors name it.
fn name_of(call: &ScalarFunction) -> String {
    callee_of(&call.func).map_or_else(|| call.name().to_owned(), subject)
}

/// Returns the name of a function that passes a test and that a node calls outside its subqueries.
fn called(node: &LogicalPlan, is_wanted: CallTest) -> DfResult<Option<String>> {
    let mut name = None;
    node.apply_exprs(&mut |expr| {
        expr.apply(&mut |part| {
            if let Expr::ScalarFunction(call) = part
                && is_wanted(call)
            {
                name = Some(name_of(call));
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(name)
}

/// Returns the name of a function that passes a test and is called anywhere in a plan, including its subqueries.
pub fn find_call_in_plan(plan: &LogicalPlan, is_wanted: CallTest) -> DfResult<Option<String>> {
    let mut name = None;
    plan.apply_deep(&mut |node| {
        name = called(node, is_wanted)?;
        Ok(if name.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(name)
}

pub fn plan_calls(plan: &LogicalPlan, is_wanted: CallTest) -> bool {
    !matches!(find_call_in_plan(plan, is_wanted), Ok(None))
}

/// Whether an expression or one of its subqueries has a call that passes a test.
pub fn expr_calls(expr: &Expr, is_wanted: CallTest) -> bool {
    let is_found = |part: &Expr| match part {
        Expr::ScalarFunction(call) => is_wanted(call),
        part => subquery_of(part).is_some_and(|subquery| plan_calls(&subquery.subquery, is_wanted)),
    };
    expr.exists(&mut |part| Ok(is_found(part))).unwrap_or(true)
}

pub fn has_calls(expr: &Expr) -> bool {
    expr_calls(expr, is_server_call)
}

/// Whether the expressions of a node, or their subqueries, have calls.
pub fn node_has_calls(node: &LogicalPlan) -> bool {
    node.expressions().iter().any(has_calls)
}

/// Returns the columns that an expression reads, also through its subqueries.
pub fn columns_read(expr: &Expr) -> DfResult<Vec<Column>> {
    let mut read = columns_read_by_subqueries(expr)?;
    read.extend(expr.column_refs().into_iter().cloned());
    Ok(read)
}

/// Returns the columns of a plan, without the internal column of grouping sets.
pub fn visible_columns(plan: &LogicalPlan) -> Vec<Column> {
    plan.schema().columns().into_iter().filter(|column| column.name != Aggregate::INTERNAL_GROUPING_ID).collect()
}

/// Returns a plan with only these columns.
pub fn with_columns(plan: LogicalPlan, columns: Vec<Column>) -> DfResult<LogicalPlan> {
    Projection::try_new(columns.into_iter().map(Expr::Column).collect(), Arc::new(plan)).map(LogicalPlan::Projection)
}

/// Returns a plan that also has these computed columns.
pub fn with_added_columns(plan: LogicalPlan, added: Vec<Expr>) -> DfResult<LogicalPlan> {
    let exprs = visible_columns(&plan).into_iter().map(Expr::Column).chain(added).collect();
    Projection::try_new(exprs, Arc::new(plan)).map(LogicalPlan::Projection)
}

/// Returns a plan with at most `count` rows.
pub fn first_rows(plan: LogicalPlan, count: usize) -> DfResult<LogicalPlan> {
    match plan.max_rows() {
        Some(rows_max) if rows_max <= count => Ok(plan),
        _ => LogicalPlanBuilder::from(plan).limit(0, Some(count))?.build(),
    }
}

/// Rebuilds a node on other inputs.
pub fn with_inputs(node: LogicalPlan, inputs: Vec<LogicalPlan>) -> DfResult<LogicalPlan> {
    let mut inputs = inputs.into_iter();
    node.map_children(&mut |old| Ok(Transformed::yes(inputs.next().unwrap_or(old))))?.data.recompute_schema()
}

/// Checks that all calls with side effects are in places where they are supported, before any of them is made.
pub fn check_call_positions(plan: &LogicalPlan) -> DfResult<()> {
    plan.apply_deep(&mut |node| {
        if let LogicalPlan::Subquery(subquery) = node
            && let Some(name) = find_call_in_plan(&subquery.subquery, is_restricted)?
            && !is_self_contained(&subquery.subquery)?
        {
            return Err(misplaced_call_error(&name, "in a correlated subquery"));
        }
        let Some(name) = called(node, is_restricted)? else { return Ok(TreeNodeRecursion::Continue) };
        match node {
            _ if reads_work_table(node)? || !outer_columns_of(node)?.is_empty() => {
                Err(misplaced_call_error(&name, "in a recursive or correlated query"))
            }
            LogicalPlan::Projection(_) | LogicalPlan::Filter(_) | LogicalPlan::Aggregate(_) => {
                Ok(TreeNodeRecursion::Continue)
            }
            _ => Err(misplaced_call_error(&name, "in this clause")),
        }
    })
    .map(drop)
}

/// Checks the calls that remain in a recursive query after those that need no recursive step have been made.
pub fn check_not_recursive(node: &LogicalPlan) -> DfResult<()> {
    let LogicalPlan::RecursiveQuery(_) = node else { return Ok(()) };
    match find_call_in_plan(node, is_server_call)? {
        Some(name) => Err(misplaced_call_error(&name, "for the rows of a recursive step")),
        None => Ok(()),
    }
}

/// The effect of the LIMITs above a node. Where the number of needed rows is unknown, all rows come first, so the calls
/// that PostgreSQL would stop at the LIMIT are refused.
#[derive(Clone, Copy, Default)]
pub struct LimitAbove {
    exists: bool,
    /// Whether it may leave rows of the node unread, as it cannot through a sort or an aggregate.
    stops_early: bool,
    /// How many of the node's rows are read, if that is known before they are computed.
    pub rows_needed: Option<usize>,
}

impl LimitAbove {
    /// The state above a whole query. Its reader may stop early, but that refuses no call.
    pub fn of_reader(rows_needed: Option<usize>) -> Self {
        Self { rows_needed, ..Self::default() }
    }

    /// Returns the state for the expressions and inputs of a node.
    pub fn within(self, node: &LogicalPlan) -> DfResult<Self> {
        let rows_needed = match node {
            LogicalPlan::Limit(limit) => match (row_count(limit.skip.as_deref()), row_count(limit.fetch.as_deref())) {
                (Some(skip), Some(fetch)) => {
                    fetch.into_iter().chain(self.rows_needed).min().map(|count| count.saturating_add(skip.unwrap_or(0)))
                }
                _ => None,
            },
            LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => self.rows_needed,
            LogicalPlan::Sort(sort) if placement::is_sorted_below(&sort.input, sort.expr.clone()) => self.rows_needed,
            _ => None,
        };
        let rows_needed = rows_needed.map(|count| count.min(isize::MAX.unsigned_abs()));
        // The rows of a correlated query are counted for each outer row.
        let rows_needed = if rows_needed.is_some() && is_self_contained(node)? { rows_needed } else { None };
        Ok(match node {
            LogicalPlan::Limit(limit) => {
                Self { exists: true, stops_early: self.stops_early || limit.fetch.is_some(), rows_needed }
            }
            LogicalPlan::Sort(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Distinct(_) => {
                Self { stops_early: false, rows_needed, ..self }
            }
            LogicalPlan::Subquery(_) => Self::default(),
            _ => Self { rows_needed, ..self },
        })
    }

    /// Returns the state for the calls of the node itself, whose input has been cut to `rows_needed`.
    pub fn for_own_calls(self) -> Self {
        if self.rows_needed.is_some() { Self::default() } else { self }
    }

    /// Checks a call that `count` rows reach.
    pub fn check_call(self, call: &Expr, count: usize) -> DfResult<()> {
        let Expr::ScalarFunction(call) = call else { return Ok(()) };
        let is_limited = is_observable(call) && (self.stops_early || self.exists && is_restricted(call));
        if is_limited && count > 1 { Err(below_limit_error(&name_of(call))) } else { Ok(()) }
    }

    /// Checks a plan whose correlated subqueries run for `count` rows.
    pub fn check_subqueries(self, plan: &LogicalPlan, count: usize) -> DfResult<()> {
        match find_call_in_plan(plan, |call| may_write(call) && is_observable(call))? {
            Some(name) if self.stops_early && count > 1 => Err(below_limit_error(&name)),
            _ => Ok(()),
        }
    }

    /// Checks a node of a correlated subquery. Its rows cannot be counted: the LIMIT is gone when it has become a join.
    pub fn check_correlated(self, node: &LogicalPlan) -> DfResult<()> {
        let has_one_row = node.inputs().into_iter().all(|input| matches!(input, LogicalPlan::EmptyRelation(_)));
        match called(node, |call| may_write(call) && is_observable(call))? {
            Some(name) if self.stops_early && !has_one_row => Err(below_limit_error(&name)),
            _ => Ok(()),
        }
    }
}

/// The value of a LIMIT or an OFFSET, which is `Some(None)` for no such clause; None if it is not known yet.
fn row_count(count: Option<&Expr>) -> Option<Option<usize>> {
    match count {
        None => Some(None),
        // The value of a subquery has taken its place.
        Some(Expr::Cast(cast)) => row_count(Some(&cast.expr)),
        Some(Expr::Literal(value, _)) if value.data_type().is_integer() => {
            match value.cast_to(&DataType::UInt64).ok()? {
                ScalarValue::UInt64(count) => count.map(usize::try_from).transpose().ok(),
                _ => None,
            }
        }
        Some(_) => None,
    }
}

fn below_limit_error(name: &str) -> DataFusionError {
    let error = Error::new(Code::Unsupported, format!("{name} cannot be called for rows below a LIMIT"));
    let hint = "put the LIMIT in a subquery in FROM and the call outside it, or declare your own function STABLE";
    to_datafusion_error(error.with_hint(hint))
}

/// Replaces the calls of `pg_blocking_pids` with expressions that look their results up.
pub fn inline_blocking_pids(plan: LogicalPlan, blockers: &BTreeMap<i32, Vec<i32>>) -> DfResult<LogicalPlan> {
    let list = |pids: &[i32]| {
        let pids: Vec<ScalarValue> = pids.iter().map(|pid| ScalarValue::from(*pid)).collect();
        Box::new(lit(ScalarValue::List(ScalarValue::new_list_nullable(&pids, &DataType::Int32))))
    };
    let mut inline = |part: Expr| match &part {
        Expr::ScalarFunction(ScalarFunction { func, args }) if func.name() == BLOCKING_PIDS && args.len() == 1 => {
            let pid = cast(args[0].clone(), DataType::Int32);
            let waiting = blockers.iter().map(|(waiter, pids)| (Box::new(pid.clone().eq(lit(*waiter))), list(pids)));
            let branches = waiting.chain([(Box::new(pid.clone().is_not_null()), list(&[]))]).collect();
            Ok(Transformed::yes(Expr::Case(Case::new(None, branches, None))))
        }
        _ => Ok(Transformed::no(part)),
    };
    let replaced = plan.transform_up_deep(&mut |node| {
        let names = NamePreserver::new(&node);
        let node = node.map_exprs(&mut |expr| {
            let name = names.save(&expr);
            Ok(expr.transform_up(&mut inline)?.update_data(|expr| name.restore(expr)))
        })?;
        node.map_data(LogicalPlan::recompute_schema)
    })?;
    Ok(replaced.data)
}
