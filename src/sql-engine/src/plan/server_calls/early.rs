//! Finds the [sited](super::sited) calls whose results are known before their plan runs. These become literals, which
//! can choose an index and need no round.
//!
//! | calls                                   | if                                                                  |
//! |-----------------------------------------|---------------------------------------------------------------------|
//! | `current_setting`                       | the plan does not call `set_config`, and no function precedes it    |
//! | `currval` and `lastval`                 | the plan has no other function on sequences                         |
//! | all functions on sequences              | each call is certain to be made once, as in a SELECT without FROM   |
//!
//! The arguments of the functions on sequences must be constants.

use super::constants::is_lazy;
use super::sited::{is_sited, sequence_function, site_of};
use super::{is_volatile_routine, may_set_parameter, plan_calls, reads_setting};
use crate::plan::replace::rewrite_expressions;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, FetchType, LogicalPlan, lit};
use generics::{Plan, Tree};
use postgres::session::ClientSession;
use sql_functions::functions::session::{self, FIND_SETTING, TERMINATOR};
use sql_syntax::server_functions::{SET_CONFIG, SequenceFunction};
use std::collections::{BTreeMap, BTreeSet};

/// A call of a function on sequences.
pub struct SequenceUse {
    pub function: SequenceFunction,
    /// None unless all are constants.
    pub arguments: Option<Vec<ScalarValue>>,
    /// Whether several rows may reach it.
    pub is_repeated: bool,
}

/// Returns the calls on sequences in a plan, by their sites.
pub fn sequence_uses(plan: &LogicalPlan) -> DfResult<BTreeMap<u64, SequenceUse>> {
    let mut uses = BTreeMap::new();
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            expr.apply(&mut |part| {
                if let Expr::ScalarFunction(call) = part
                    && let Some((site, function)) = site_of(call).zip(sequence_function(call))
                {
                    let arguments = call.args.iter().map(|it| it.as_literal().cloned()).collect();
                    let is_repeated = node.contains_outer_reference() || !node.inputs().into_iter().all(has_one_row);
                    uses.insert(site, SequenceUse { function, arguments, is_repeated });
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(uses)
}

fn has_one_row(plan: &LogicalPlan) -> bool {
    plan.max_rows().is_some_and(|count| count <= 1)
}

/// Whether all calls on sequences in a plan can be made before it runs.
pub fn are_early(plan: &LogicalPlan, uses: &BTreeMap<u64, SequenceUse>) -> DfResult<bool> {
    if uses.values().any(|it| it.arguments.is_none()) {
        return Ok(false);
    }
    let mut certain = BTreeSet::new();
    collect_certain(plan, &mut certain)?;
    if uses.keys().all(|site| certain.contains(site)) {
        // A user's function may use the same sequences between two of the calls.
        return Ok(!plan_calls(plan, is_volatile_routine));
    }
    let only_reads = uses.values().all(|it| matches!(it.function, SequenceFunction::Current | SequenceFunction::Last));
    Ok(only_reads && !has_limit_zero(plan)?)
}

/// Adds the sites of the calls that are made exactly once, whatever the values in the plan.
fn collect_certain(plan: &LogicalPlan, sites: &mut BTreeSet<u64>) -> DfResult<()> {
    model::budget::checkpoint();
    match plan {
        LogicalPlan::Projection(list) if is_single_row(&list.input) => {}
        LogicalPlan::Values(_) => {}
        LogicalPlan::Projection(_) | LogicalPlan::Union(_) | LogicalPlan::SubqueryAlias(_) => {
            return plan.inputs().into_iter().try_for_each(|input| collect_certain(input, sites));
        }
        _ => return Ok(()),
    }
    plan.apply_exprs(&mut |expr| {
        expr.apply(&mut |part| {
            if let Expr::ScalarFunction(call) = part {
                sites.extend(site_of(call));
            }
            Ok(if is_lazy(part) { TreeNodeRecursion::Jump } else { TreeNodeRecursion::Continue })
        })
    })?;
    plan.inputs().into_iter().try_for_each(|input| collect_certain(input, sites))
}

fn is_single_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(list) => is_single_row(&list.input),
        LogicalPlan::EmptyRelation(empty) => empty.produce_one_row,
        _ => false,
    }
}

/// Such a plan finds the columns of a definition, and must not fail for a `currval` that is not defined yet.
fn has_limit_zero(plan: &LogicalPlan) -> DfResult<bool> {
    let mut is_found = false;
    plan.apply_deep(&mut |node| {
        if let LogicalPlan::Limit(limit) = node {
            is_found |= matches!(limit.get_fetch_type()?, FetchType::Literal(Some(0)));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(is_found)
}

/// Replaces calls with their results, which are given by site.
pub fn with_results(plan: LogicalPlan, results: &BTreeMap<u64, Option<i64>>) -> DfResult<LogicalPlan> {
    rewrite_expressions(plan, &|expr, _| {
        let Expr::ScalarFunction(call) = expr else { return Ok(None) };
        Ok(site_of(call).and_then(|site| results.get(&site)).map(|result| lit(ScalarValue::Int64(*result))))
    })
}

/// Adds the sites of the calls in the select lists that come after a user's function that may set parameters.
/// Conditions are left out, so that they can choose an index, for which PostgreSQL also reads a parameter once.
fn collect_after_routines(plan: &LogicalPlan, sites: &mut BTreeSet<u64>) -> DfResult<()> {
    if matches!(plan, LogicalPlan::Subquery(_) | LogicalPlan::RecursiveQuery(_)) || !plan_calls(plan, may_set_parameter)
    {
        return Ok(());
    }
    if let LogicalPlan::Projection(list) = plan {
        for item in &list.expr {
            item.apply(&mut |part| {
                if let Expr::ScalarFunction(call) = part {
                    sites.extend(site_of(call));
                }
                Ok(TreeNodeRecursion::Continue)
            })?;
        }
    }
    plan.inputs().into_iter().try_for_each(|input| collect_after_routines(input, sites))
}

/// Replaces the calls of `current_setting` with expressions that need no session, unless their order matters.
/// `calls_routines` is false for a plan that is only shown.
pub fn with_settings(plan: LogicalPlan, client: Option<&ClientSession>, calls_routines: bool) -> DfResult<LogicalPlan> {
    let has_some = plan_calls(&plan, |call| is_sited(call) && reads_setting(call));
    if !has_some || plan_calls(&plan, |call| call.name() == SET_CONFIG) {
        return Ok(plan);
    }
    let mut late = BTreeSet::new();
    if calls_routines {
        collect_after_routines(&plan, &mut late)?;
    }
    let is_early = |call: &ScalarFunction| reads_setting(call) && site_of(call).is_some_and(|it| !late.contains(&it));
    let find = session::functions().into_iter().find(|function| function.name() == FIND_SETTING);
    let show = |name: &str| client?.variables().show(name).ok();
    let item = |name: &String| Some(format!("{name}{TERMINATOR}{}{TERMINATOR}", show(name)?));
    let text = |text: String| lit(ScalarValue::Utf8View(Some(text)));
    rewrite_expressions(plan, &|expr, _| {
        let Expr::ScalarFunction(call) = expr else { return Ok(None) };
        let ([name, missing_ok], true) = (&call.args[..], is_early(call)) else { return Ok(None) };
        let names = match name.as_literal().and_then(|name| name.try_as_str().flatten()) {
            Some(name) => match show(name) {
                Some(value) if missing_ok.as_literal().is_some_and(|it| !it.is_null()) => return Ok(Some(text(value))),
                _ => vec![name.to_owned()],
            },
            None => client.map(|client| client.variables().names()).unwrap_or_default(),
        };
        let settings = text(names.iter().filter_map(item).collect());
        Ok(find.as_ref().map(|find| find.call(vec![name.clone(), missing_ok.clone(), settings])))
    })
}
