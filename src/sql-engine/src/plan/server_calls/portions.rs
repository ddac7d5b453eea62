//! Finds the nodes that must take their rows a few at a time, because a round for all rows would make other calls than
//! PostgreSQL, or make them in another order.
//!
//! - `WHERE f(x) LIMIT 3` must stop at the third row that passes. Each row gives at most one, so a portion has as many
//!   rows as are still needed.
//! - In `SELECT set_config(...), current_setting(...)` each row must see the setting that it has made.

use super::placement::is_sorted_below;
use super::{CallTest, is_counted, is_observable, may_set_parameter, plan_calls};
use crate::plan::semantics::materialize::is_self_contained;
use crate::plan::unnest::{has_subquery, subquery_of};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, LogicalPlan};
use generics::{Plan, Tree};
use sql_syntax::server_functions::{Effect, effect_of};

/// Nodes that each compute or filter the rows of the one before.
pub struct Pipeline<'p> {
    pub input: &'p LogicalPlan,
    /// From the bottom up.
    pub nodes: Vec<&'p LogicalPlan>,
    /// Whether a portion is one row, however many are needed.
    pub is_row_by_row: bool,
}

impl<'p> Pipeline<'p> {
    /// Returns the pipeline that ends with a node, if it needs one. `is_limited`: only its first rows are read.
    pub fn ending_with(top: &'p LogicalPlan, is_limited: bool) -> DfResult<Option<Self>> {
        let takes_lower_nodes = is_limited && matches!(top, LogicalPlan::Filter(_));
        let (mut nodes, mut length, mut node) = (Vec::new(), 0, top);
        while let Some(input) = input_of_step(node).filter(|_| nodes.is_empty() || takes_lower_nodes) {
            if input.max_rows().is_some_and(|count| count <= 1) {
                break;
            }
            nodes.push(node);
            // Subqueries cost a plan for each portion, which only effects are worth.
            let is_cheap = !nodes.iter().any(|node| node.expressions().iter().any(has_subquery));
            let is_stopped = if is_cheap { is_counted } else { is_observable };
            if takes_lower_nodes && calls_for_each_row(node, is_stopped)? || sets_and_reads_setting(&[node])? {
                length = nodes.len();
            }
            node = match input {
                LogicalPlan::Sort(sort) if is_sorted_below(&sort.input, sort.expr.clone()) => &sort.input,
                _ => input,
            };
        }
        // A subquery becomes a join, which would lose the order of a sort below it.
        if length > 0 && takes_lower_nodes && matches!(node, LogicalPlan::Sort(_)) {
            let last_join = nodes.iter().rposition(|node| node.expressions().iter().any(has_subquery));
            length = length.max(last_join.map_or(0, |at| at + 1));
        }
        nodes.truncate(length);
        nodes.reverse();
        let Some(input) = nodes.first().copied().and_then(input_of_step) else { return Ok(None) };
        let is_row_by_row = sets_and_reads_setting(&nodes)?;
        Ok(is_self_contained(top)?.then_some(Self { input, nodes, is_row_by_row }))
    }
}

fn input_of_step(node: &LogicalPlan) -> Option<&LogicalPlan> {
    match node {
        LogicalPlan::Filter(filter) => Some(&filter.input),
        LogicalPlan::Projection(list) => Some(&list.input),
        LogicalPlan::SubqueryAlias(alias) => Some(&alias.input),
        _ => None,
    }
}

/// Whether each further row of a node makes calls that pass a test. An uncorrelated subquery runs only once.
fn calls_for_each_row(node: &LogicalPlan, is_wanted: CallTest) -> DfResult<bool> {
    let mut is_repeated = |part: &Expr| match (part, subquery_of(part)) {
        (Expr::ScalarFunction(call), _) => Ok(is_wanted(call)),
        (_, Some(inner)) => Ok(plan_calls(&inner.subquery, is_wanted) && !is_self_contained(&inner.subquery)?),
        _ => Ok(false),
    };
    node.expressions().iter().try_fold(false, |is_found, expr| Ok(is_found || expr.exists(&mut is_repeated)?))
}

/// Whether nodes may read a run-time parameter that they have set for an earlier row.
fn sets_and_reads_setting(nodes: &[&LogicalPlan]) -> DfResult<bool> {
    // None stands for a name that the plan does not show.
    let (mut set, mut read) = (Vec::new(), Vec::new());
    for node in nodes {
        node.apply_exprs(&mut |expr| {
            expr.apply(&mut |part| {
                if let Expr::ScalarFunction(call) = part {
                    let name = || Some(call.args.first()?.as_literal()?.try_as_str()??.to_lowercase());
                    match effect_of(call.name()) {
                        Some(Effect::SetConfig) => set.push(name()),
                        Some(Effect::ReadSetting) => read.push(name()),
                        _ if may_set_parameter(call) => set.push(None),
                        _ => {}
                    }
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
    }
    Ok(set.iter().any(|set| read.iter().any(|read| set.is_none() || read.is_none() || set == read)))
}
