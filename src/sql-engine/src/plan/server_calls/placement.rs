//! Rearranges a plan so that its calls are made for the rows for which PostgreSQL would make them. The optimiser cannot
//! do this, because it sees only the parts of the plan between calls.
//!
//! | plan                                      | becomes                                                       |
//! |-------------------------------------------|---------------------------------------------------------------|
//! | a condition                               | see `plan::conditions`                                        |
//! | ORDER BY or LIMIT above a select list     | the same below its calls                                      |
//! | ORDER BY above a condition that locks     | also a sort below it, so that a LIMIT can stop the calls      |

use super::unused::drop_unread_calls;
use super::{
    called, has_calls, has_effect, is_observable, is_restricted, may_write, node_has_calls, plan_calls,
    with_added_columns, with_inputs,
};
use crate::plan::conditions::{can_be_copied, in_terms_of_input, push_down_conditions};
use crate::plan::distinct_on::SplitDistinctOn;
use crate::plan::unnest::has_subquery;
use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Distinct, Expr, Limit, LogicalPlan, Projection, Sort, SortExpr};
use datafusion::prelude::ident;
use generics::Tree;
use sql_functions::functions::interpreted::callee_of;
use std::collections::HashSet;
use std::sync::Arc;

/// Rearranges a plan, but not the subqueries of its expressions.
pub fn place_calls(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let plan = plan.transform_down(&mut split_distinct_on)?.data;
    let plan = push_down_conditions(drop_unread_calls(plan, None)?)?;
    let plan = plan.transform_down(&mut sort_first)?.data.transform_up(&mut sort_before_locks)?.data;
    Ok(plan.transform_down(&mut limit_first)?.data)
}

fn split_distinct_on(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    match &node {
        LogicalPlan::Distinct(Distinct::On(on)) if node_has_calls(&node) => {
            let mut count = 0;
            let split = SplitDistinctOn::new(on, &mut || {
                count += 1;
                format!("call:distinct:{count}")
            })?;
            let input = split.projection.clone();
            split.build_over(input).map(Transformed::yes)
        }
        _ => Ok(Transformed::no(node)),
    }
}

/// Whether a plan ends with nodes that only compute columns, and one of them has calls.
fn projects_calls(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(list) => node_has_calls(plan) || projects_calls(&list.input),
        LogicalPlan::SubqueryAlias(alias) => projects_calls(&alias.input),
        _ => false,
    }
}

/// Moves a sort below the select list that it reads, so that the calls are made in its order.
fn sort_first(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    let LogicalPlan::Sort(sort) = &node else { return Ok(Transformed::no(node)) };
    let upper = match &*sort.input {
        input if !projects_calls(input) || sort.expr.iter().any(|key| has_subquery(&key.expr)) => None,
        LogicalPlan::Projection(list) => with_sort_keys_below(list, sort)?,
        // PostgreSQL computes a volatile subquery for all its rows before the sort.
        alias => Some(alias.clone()).filter(|alias| !plan_calls(alias, |call| may_write(call) || has_effect(call))),
    };
    let Some(upper) = upper else { return Ok(Transformed::no(node)) };
    let mut sorted = Vec::new();
    for input in upper.inputs() {
        let expr = keys_of_input(sort.expr.clone(), &upper, input)?;
        sorted.push(LogicalPlan::Sort(Sort { expr, input: Arc::new(input.clone()), fetch: sort.fetch }));
    }
    // A subquery becomes a join, which does not keep the order of the rows.
    let is_reordered = upper.expressions().iter().any(has_subquery);
    let moved = with_inputs(upper, sorted)?;
    let again = |input| LogicalPlan::Sort(Sort { input: Arc::new(input), ..sort.clone() });
    Ok(Transformed::yes(if is_reordered { again(moved) } else { moved }))
}

/// Moves the items that a sort reads and that cannot be copied to a lower projection. Returns None if that would leave
/// no call above the sort.
fn with_sort_keys_below(list: &Projection, sort: &Sort) -> DfResult<Option<LogicalPlan>> {
    let read: Vec<&Column> = sort.expr.iter().flat_map(|key| key.expr.column_refs()).collect();
    let is_read = |at: usize| read.iter().any(|read| list.schema.maybe_index_of_column(read) == Some(at));
    let mut sites = HashSet::new();
    for at in (0..list.expr.len()).filter(|at| is_read(*at)) {
        sites.extend(call_sites(&list.expr[at])?);
    }
    let (mut exprs, mut keys) = (list.expr.clone(), Vec::new());
    for (at, (item, column)) in exprs.iter_mut().zip(list.schema.columns()).enumerate() {
        // The columns of `(f()).*` share one call, so they move together.
        if !can_be_copied(item) && (is_read(at) || !call_sites(item)?.is_disjoint(&sites)) {
            let name = format!("call:sort:{at}");
            let stored = ident(&name).alias_qualified(column.relation, column.name);
            keys.push(std::mem::replace(item, stored).unalias().alias(name));
        }
    }
    if keys.is_empty() {
        return Ok(Some(LogicalPlan::Projection(list.clone())));
    }
    if !exprs.iter().any(has_calls) {
        return Ok(None);
    }
    let lower = with_added_columns(list.input.as_ref().clone(), keys)?;
    Ok(Some(LogicalPlan::Projection(Projection::try_new(exprs, Arc::new(lower))?)))
}

/// Returns the sites of the volatile calls in an expression, outside its subqueries.
fn call_sites(expr: &Expr) -> DfResult<HashSet<usize>> {
    let mut sites = HashSet::new();
    expr.apply(&mut |part| {
        if let Expr::ScalarFunction(call) = part {
            sites.extend(callee_of(&call.func).and_then(|callee| callee.site));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(sites)
}

/// Like `projects_calls`, and looks through the sorts that `sort_first` has repeated.
fn limits_calls(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(list) => node_has_calls(plan) || limits_calls(&list.input),
        LogicalPlan::SubqueryAlias(alias) => limits_calls(&alias.input),
        LogicalPlan::Sort(sort) => limits_calls(&sort.input) && is_sorted_below(&sort.input, sort.expr.clone()),
        _ => false,
    }
}

/// Whether the rows of a plan come from a sort by these keys, through nodes that only compute or filter them.
pub(super) fn is_sorted_below(plan: &LogicalPlan, keys: Vec<SortExpr>) -> bool {
    let input = match plan {
        // Each sort may have its own columns for computed keys.
        LogicalPlan::Sort(sort) if let LogicalPlan::Projection(list) = &*sort.input => {
            let computed = |keys| keys_of_input(keys, &sort.input, &list.input).ok();
            return computed(keys).is_some_and(|keys| computed(sort.expr.clone()) == Some(keys));
        }
        LogicalPlan::Sort(sort) => return sort.expr == keys,
        LogicalPlan::Filter(filter) => &filter.input,
        LogicalPlan::Limit(limit) => &limit.input,
        LogicalPlan::Projection(list) => &list.input,
        LogicalPlan::SubqueryAlias(alias) => &alias.input,
        _ => return false,
    };
    keys_of_input(keys, plan, input).is_ok_and(|keys| is_sorted_below(input, keys))
}

fn keys_of_input(keys: Vec<SortExpr>, node: &LogicalPlan, input: &LogicalPlan) -> DfResult<Vec<SortExpr>> {
    keys.into_iter().map(|key| Ok(SortExpr { expr: in_terms_of_input(key.expr, node, input)?, ..key })).collect()
}

/// Repeats a sort below the conditions with advisory locks that it reads. A queue that takes its next job by
/// `WHERE pg_try_advisory_lock(id) ORDER BY id LIMIT 1` expects the order of an index, and one lock.
fn sort_before_locks(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    if let LogicalPlan::Sort(sort) = &node
        && !is_sorted_below(&sort.input, sort.expr.clone())
        && let Some(input) = with_sort_below_locks(&sort.input, sort.expr.clone(), false)?
    {
        return with_inputs(node, vec![input]).map(Transformed::yes);
    }
    Ok(Transformed::no(node))
}

/// Returns None if the plan has no such condition, and is not below one.
fn with_sort_below_locks(plan: &LogicalPlan, keys: Vec<SortExpr>, is_below: bool) -> DfResult<Option<LogicalPlan>> {
    if !keys.iter().all(|key| can_be_copied(&key.expr)) {
        return Ok(None);
    }
    let (input, has_locks) = match plan {
        LogicalPlan::Filter(filter) if node_has_calls(plan) => (&filter.input, called(plan, is_restricted)?.is_some()),
        LogicalPlan::Projection(list) if !is_below => (&list.input, false),
        _ if is_below => {
            return Ok(Some(LogicalPlan::Sort(Sort { expr: keys, input: Arc::new(plan.clone()), fetch: None })));
        }
        _ => return Ok(None),
    };
    let sorted = with_sort_below_locks(input, keys_of_input(keys, plan, input)?, is_below || has_locks)?;
    sorted.map(|input| with_inputs(plan.clone(), vec![input])).transpose()
}

/// Moves a LIMIT below the select list that it reads. PostgreSQL also computes that list for the rows that OFFSET skips.
fn limit_first(node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    match &node {
        LogicalPlan::Limit(limit) if limit.skip.is_some() && plan_calls(&limit.input, is_observable) => {
            Ok(Transformed::no(node))
        }
        LogicalPlan::Limit(limit) if limits_calls(&limit.input) => {
            let limited =
                |input: &LogicalPlan| LogicalPlan::Limit(Limit { input: Arc::new(input.clone()), ..limit.clone() });
            let inputs = limit.input.inputs().into_iter().map(limited).collect();
            with_inputs(limit.input.as_ref().clone(), inputs).map(Transformed::yes)
        }
        _ => Ok(Transformed::no(node)),
    }
}
