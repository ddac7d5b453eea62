//! Rearranges a plan so that its calls are made for the rows for which PostgreSQL would make them. The optimiser cannot
//! do this, because it sees only the parts of the plan between calls.
//!
//! | plan                                      | becomes                                                       |
//! |-------------------------------------------|---------------------------------------------------------------|
//! | a condition without calls                 | a filter below the calls, as far as security barriers allow   |
//! | ORDER BY or LIMIT above a select list     | the same below its calls                                      |
//! | ORDER BY above a condition that locks     | also a sort below it, so that a LIMIT can stop the calls      |
//! | `a.x = f(b.y)` in a join                  | `f(b.y)` as a column of `b`, so that the join has a key       |
//! | another call in ON of an inner join       | a filter above the join                                       |
//! | another call in ON of a one-sided join    | a lateral join with a filtered subquery                       |
//!
//! A condition with a call stays at its level, so it sees no row that a security barrier hides.

use super::unused::drop_unread_calls;
use super::{
    called, columns_read, has_calls, has_effect, is_observable, is_restricted, is_server_call, may_write,
    node_has_calls, plan_calls, with_added_columns, with_columns, with_inputs,
};
use crate::plan::distinct_on::SplitDistinctOn;
use crate::plan::replace::replace_exprs;
use crate::plan::semantics::materialize;
use crate::plan::semantics::security_barriers::may_pass_into;
use crate::plan::unnest::{columns_read_by_subqueries, has_subquery, lateral_subquery_of};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Spans};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, Filter, Join, Limit, LogicalPlan, Operator, Projection, Sort, SortExpr, Subquery,
};
use datafusion::prelude::ident;
use generics::Tree;
use sql_functions::functions::interpreted::callee_of;
use std::collections::HashSet;
use std::sync::Arc;

/// Rearranges a plan, but not the subqueries of its expressions.
pub fn place_calls(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let plan = plan.transform_down(&mut split_distinct_on)?.data;
    let plan = sink(drop_unread_calls(plan, None)?, Vec::new())?;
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

/// Applies conditions to a plan, and moves them and the plan's own below its calls.
fn sink(plan: LogicalPlan, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    // A condition stays below a sort, whose order the calls above it may need.
    if !plan_calls(&plan, is_server_call) && !conditions.iter().any(has_calls) && !matches!(plan, LogicalPlan::Sort(_))
    {
        return filtered(plan, conditions);
    }
    match plan {
        LogicalPlan::Filter(filter) => {
            let (mut moved, fixed): (Vec<Expr>, Vec<Expr>) =
                split_conjunction_owned(filter.predicate).into_iter().partition(|it| is_plain(it) || is_join_key(it));
            moved.extend(conditions);
            filtered(sink(Arc::unwrap_or_clone(filter.input), moved)?, fixed)
        }
        LogicalPlan::Join(join) => sink_into_join(join, conditions),
        node => {
            let (passing, held): (Vec<Expr>, Vec<Expr>) = conditions.into_iter().partition(|it| passes(it, &node));
            let mut inputs = Vec::new();
            for input in node.inputs() {
                let below = passing.iter().map(|condition| in_terms_of_input(condition.clone(), &node, input));
                inputs.push(sink(input.clone(), below.collect::<DfResult<_>>()?)?);
            }
            filtered(with_inputs(node, inputs)?, held)
        }
    }
}

/// Adds a filter for the conditions without calls and, above it, one for each of the others.
fn filtered(mut plan: LogicalPlan, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    let (calling, others): (Vec<Expr>, Vec<Expr>) = conditions.into_iter().partition(has_calls);
    for predicate in conjunction(others).into_iter().chain(calling) {
        plan = LogicalPlan::Filter(Filter::try_new(predicate, Arc::new(plan))?);
    }
    Ok(plan)
}

/// Whether an expression may be evaluated for other rows, or more than once.
fn is_plain(expr: &Expr) -> bool {
    !has_calls(expr) && !expr.is_volatile()
}

/// Whether a select item may be copied into the expressions that read it.
fn can_be_copied(item: &Expr) -> bool {
    is_plain(item) && !has_subquery(item)
}

/// Whether a condition has calls, and is an equality of values from different tables.
fn is_join_key(condition: &Expr) -> bool {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else { return false };
    let (left, right) = (left.column_refs(), right.column_refs());
    let are_apart = left.iter().all(|one| right.iter().all(|other| one.relation != other.relation));
    has_calls(condition) && !condition.is_volatile() && !left.is_empty() && !right.is_empty() && are_apart
}

/// Whether a condition on the rows of a node can be one on the rows of its inputs.
fn passes(condition: &Expr, node: &LogicalPlan) -> bool {
    if let LogicalPlan::Sort(sort) = node {
        return is_plain(condition) && sort.fetch.is_none();
    }
    // The columns that a subquery reads are not renamed.
    if !is_plain(condition) || !columns_read_by_subqueries(condition).is_ok_and(|read| read.is_empty()) {
        return false;
    }
    let columns = condition.column_refs();
    match node {
        LogicalPlan::Projection(list) => columns
            .into_iter()
            .all(|column| list.schema.maybe_index_of_column(column).is_some_and(|at| can_be_copied(&list.expr[at]))),
        // PostgreSQL computes all rows of a volatile WITH query.
        LogicalPlan::SubqueryAlias(alias) => {
            !alias.alias.table().starts_with(materialize::NAME_PREFIX) && may_pass_into(condition, node)
        }
        LogicalPlan::Unnest(unnest) => columns
            .into_iter()
            .all(|column| unnest.input.schema().has_column(column) && !unnest.exec_columns.contains(column)),
        LogicalPlan::Union(_) | LogicalPlan::Distinct(Distinct::All(_)) => true,
        _ => false,
    }
}

/// Rewrites an expression over the columns of a node to one over those of its input.
fn in_terms_of_input(expr: Expr, node: &LogicalPlan, input: &LogicalPlan) -> DfResult<Expr> {
    replace_exprs(expr, &|part| {
        let at = node.schema().maybe_index_of_column(part.try_as_col()?)?;
        match node {
            LogicalPlan::Projection(list) => Some(list.expr[at].clone().unalias()),
            LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
                Some(Expr::Column(input.schema().qualified_field(at).into()))
            }
            _ => None,
        }
    })
}

fn reads_only(expr: &Expr, side: &LogicalPlan) -> bool {
    columns_read(expr).is_ok_and(|read| read.iter().all(|column| side.schema().has_column(column)))
}

fn sink_into_join(mut join: Join, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    let (columns, is_lateral) = (join.schema.columns(), lateral_subquery_of(&join).is_some());
    let is_inner = join.join_type == JoinType::Inner;
    let takes_left = is_inner || join.join_type == JoinType::Left;
    let takes_right = !is_lateral && (is_inner || join.join_type == JoinType::Right);
    let own = join.filter.take().map(split_conjunction_owned).unwrap_or_default();
    let (mut on, conditions) = if is_inner { (Vec::new(), [own, conditions].concat()) } else { (own, conditions) };
    let (mut left, mut right, mut held) = (Vec::new(), Vec::new(), Vec::new());
    for condition in conditions {
        let is_key = is_inner && is_join_key(&condition);
        let can_move = is_key || is_plain(&condition);
        if can_move && takes_left && reads_only(&condition, &join.left) {
            left.push(condition);
        } else if can_move && takes_right && reads_only(&condition, &join.right) {
            right.push(condition);
        } else if is_key {
            on.push(condition);
        } else {
            held.push(condition);
        }
    }
    let mut sides = [sink(join.left.as_ref().clone(), left)?, sink(join.right.as_ref().clone(), right)?];
    if !is_lateral {
        for (number, condition) in on.iter_mut().enumerate() {
            compute_keys_in_sides(condition, &mut sides, number)?;
        }
    }
    if is_inner {
        held.splice(..0, std::mem::take(&mut on));
    }
    let is_one_sided = !is_lateral && matches!(join.join_type, JoinType::Left | JoinType::Right);
    let joined = if is_one_sided && on.iter().any(has_calls) {
        as_lateral_join(&join, sides, on)?
    } else {
        with_inputs(LogicalPlan::Join(Join { filter: conjunction(on), ..join }), sides.into())?
    };
    let plan = filtered(joined, held)?;
    if plan.schema().columns() == columns { Ok(plan) } else { with_columns(plan, columns) }
}

/// Replaces the operands of an equality between the sides of a join with new columns of the sides, if they have calls.
fn compute_keys_in_sides(condition: &mut Expr, sides: &mut [LogicalPlan; 2], number: usize) -> DfResult<()> {
    if !is_join_key(condition) {
        return Ok(());
    }
    let Expr::BinaryExpr(BinaryExpr { left, right, .. }) = condition else { return Ok(()) };
    let operands = if reads_only(left, &sides[0]) { [left, right] } else { [right, left] };
    if !operands.iter().zip(sides.iter()).all(|(operand, side)| reads_only(operand, side)) {
        return Ok(());
    }
    for (at, (operand, side)) in operands.into_iter().zip(sides).enumerate() {
        if has_calls(operand) {
            let name = format!("call:key:{number}:{at}");
            let key = std::mem::replace(&mut **operand, ident(&name));
            *side = with_added_columns(side.clone(), vec![key.alias(name)])?;
        }
    }
    Ok(())
}

/// Rewrites `a LEFT JOIN b ON c` as `a LEFT JOIN LATERAL (SELECT * FROM b WHERE c)`, and a right join likewise.
fn as_lateral_join(join: &Join, mut sides: [LogicalPlan; 2], on: Vec<Expr>) -> DfResult<LogicalPlan> {
    if join.join_type == JoinType::Right {
        sides.reverse();
    }
    let [kept, matched] = sides;
    let as_outer = |part: &Expr| {
        let column = part.try_as_col()?;
        let field = &kept.schema().fields()[kept.schema().maybe_index_of_column(column)?];
        Some(Expr::OuterReferenceColumn(Arc::clone(field), column.clone()))
    };
    let on = on.into_iter().map(|condition| replace_exprs(condition, &as_outer)).collect::<DfResult<_>>()?;
    let rows = filtered(matched, on)?;
    let lateral =
        Subquery { outer_ref_columns: rows.all_out_ref_exprs(), subquery: Arc::new(rows), spans: Spans::new() };
    let joined = LogicalPlan::Join(Join { join_type: JoinType::Left, filter: None, ..join.clone() });
    with_inputs(joined, vec![kept, LogicalPlan::Subquery(lateral)])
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
