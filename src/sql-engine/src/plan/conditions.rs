//! Moves conditions below the parts of a plan that DataFusion's filter pushdown never sees whole.
//!
//! The rows for a server call are computed before the plan is optimised. A correlated subquery or a LATERAL join reads
//! a copy of its outer rows, which no later condition reaches. So without this step,
//! `FROM event, jsonb_array_elements(data) WHERE kind = 'list'` would expand every event, and fail for other kinds.
//!
//! | condition                                | becomes                                                  |
//! |------------------------------------------|----------------------------------------------------------|
//! | one without calls                        | a filter below them, as far as security barriers allow   |
//! | one on the left side of a lateral join   | a filter on that side, unless its calls have effects     |
//! | `a.x = f(b.y)` in a join                 | `f(b.y)` as a column of `b`, so that the join has a key  |
//! | another call in ON of an inner join      | a filter above the join                                  |
//! | another call in ON of a one-sided join   | a lateral join with a filtered subquery                  |
//!
//! A condition with a call enters no view, so it sees no row that a security barrier hides.

use crate::plan::replace::replace_exprs;
use crate::plan::semantics::materialize::{self, is_self_contained};
use crate::plan::semantics::security_barriers::{group_key, may_pass_into};
use crate::plan::semantics::shared_values::{has_volatile_subquery, is_volatile};
use crate::plan::server_calls::{
    columns_read, expr_calls, has_calls, has_effect, is_observable, is_server_call, may_write, plan_calls,
    with_added_columns, with_columns, with_inputs,
};
use crate::plan::unnest::{columns_read_by_subqueries, has_subquery, lateral_subquery_of, plan_has_subquery};
use datafusion::common::{JoinType, Spans};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Distinct, Expr, Filter, Join, LogicalPlan, Operator, Subquery, lit};
use datafusion::prelude::ident;
use generics::Tree;
use std::sync::Arc;

/// Moves the conditions of a plan, but not those in the subqueries of its expressions.
pub fn push_down_conditions(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    sink(plan, Vec::new())
}

/// Applies conditions to a plan, and moves them and the plan's own below its calls and subqueries.
fn sink(plan: LogicalPlan, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    // A condition stays below a sort, whose order the calls above it may need.
    let goes_on = matches!(plan, LogicalPlan::Sort(_)) || conditions.iter().any(has_calls);
    if !goes_on && !plan_has_subquery(&plan)? && !plan_calls(&plan, is_server_call) {
        return filtered(plan, conditions);
    }
    match plan {
        LogicalPlan::Filter(filter) => {
            let can_move = |it: &Expr| match &*filter.input {
                LogicalPlan::Join(join) if precedes_lateral(it, join) => true,
                _ => is_plain(it) || is_join_key(it),
            };
            let (mut moved, fixed): (Vec<Expr>, Vec<Expr>) =
                split_conjunction_owned(filter.predicate).into_iter().partition(can_move);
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
    !has_calls(expr) && !expr.is_volatile() && !has_volatile_subquery(expr)
}

/// Whether a select item may be copied into the expressions that read it.
pub fn can_be_copied(item: &Expr) -> bool {
    is_plain(item) && !has_subquery(item)
}

/// Whether a condition has calls, and is an equality of values from different tables.
fn is_join_key(condition: &Expr) -> bool {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else { return false };
    let (left, right) = (left.column_refs(), right.column_refs());
    let are_apart = left.iter().all(|one| right.iter().all(|other| one.relation != other.relation));
    has_calls(condition) && !condition.is_volatile() && !left.is_empty() && !right.is_empty() && are_apart
}

/// Whether conditions on the result of a join can be those of its left and of its right side.
fn sides_that_take_conditions(join: &Join) -> [bool; 2] {
    let takes_right =
        matches!(join.join_type, JoinType::Inner | JoinType::Right) && lateral_subquery_of(join).is_none();
    [matches!(join.join_type, JoinType::Inner | JoinType::Left | JoinType::LeftSemi), takes_right]
}

/// Whether a condition with calls or subqueries can be evaluated on the left side of a lateral join, which is `join` or below it.
fn precedes_lateral(condition: &Expr, join: &Join) -> bool {
    let [takes_left, takes_right] = sides_that_take_conditions(join);
    let side = match (takes_left && reads_only(condition, &join.left), takes_right) {
        (true, _) if lateral_subquery_of(join).is_some() => {
            let is_random = |part: &Expr| match part {
                Expr::ScalarFunction(call) if is_server_call(call) => has_effect(call),
                part => part.is_volatile_node(),
            };
            // The results of the calls are stored, so both readings of the side have the same rows.
            return !condition.exists(&mut |part| Ok(is_random(part))).unwrap_or(true)
                && !expr_calls(condition, is_observable)
                && !has_volatile_subquery(condition)
                && !condition.contains_outer()
                && columns_read(condition).is_ok_and(|read| !read.is_empty())
                && is_self_contained(&join.left).unwrap_or(false);
        }
        (true, _) => &join.left,
        (false, true) if reads_only(condition, &join.right) => &join.right,
        _ => return false,
    };
    matches!(&**side, LogicalPlan::Join(below) if precedes_lateral(condition, below))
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
        // The columns of a recursive query get other qualifiers when its types are coerced.
        LogicalPlan::SubqueryAlias(alias) if matches!(*alias.input, LogicalPlan::RecursiveQuery(_)) => false,
        // Without their qualifier, DataFusion would confuse the columns with those of the subquery.
        LogicalPlan::SubqueryAlias(_) if has_subquery(condition) && !plan_calls(node, is_server_call) => false,
        // PostgreSQL computes all rows of a volatile WITH query.
        LogicalPlan::SubqueryAlias(alias) if alias.alias.table().starts_with(materialize::NAME_PREFIX) => {
            !is_volatile(node) && !plan_calls(node, |call| may_write(call) || has_effect(call))
        }
        LogicalPlan::SubqueryAlias(_) => may_pass_into(condition, node),
        LogicalPlan::Unnest(unnest) => columns
            .into_iter()
            .all(|column| unnest.input.schema().has_column(column) && !unnest.exec_columns.contains(column)),
        // The copies of a subquery could find different rows.
        LogicalPlan::Union(_) => !has_subquery(condition),
        LogicalPlan::Distinct(Distinct::All(_)) => true,
        // The groups would be computed again for each outer row.
        _ if condition.contains_outer() => false,
        LogicalPlan::Aggregate(groups) if !matches!(groups.group_expr[..], [] | [Expr::GroupingSet(_)]) => {
            let key = |column| group_key(groups, groups.schema.maybe_index_of_column(column)?);
            columns.into_iter().all(|column| key(column).is_some_and(can_be_copied))
        }
        LogicalPlan::Distinct(Distinct::On(on)) => columns.into_iter().all(|column| {
            let item = on.schema.maybe_index_of_column(column).map(|at| on.select_expr[at].clone().unalias());
            item.is_some_and(|item| on.on_expr.contains(&item) && can_be_copied(&item))
        }),
        LogicalPlan::Window(window) => window.window_expr.iter().all(|call| {
            let keys = partition_keys(call);
            columns.iter().all(|column| keys.iter().any(|key| key.try_as_col() == Some(column)))
        }),
        _ => false,
    }
}

fn partition_keys(call: &Expr) -> &[Expr] {
    match call {
        Expr::Alias(alias) => partition_keys(&alias.expr),
        Expr::WindowFunction(call) => &call.params.partition_by,
        _ => &[],
    }
}

/// Rewrites an expression over the columns of a node to one over those of its input.
pub fn in_terms_of_input(expr: Expr, node: &LogicalPlan, input: &LogicalPlan) -> DfResult<Expr> {
    replace_exprs(expr, &|part| {
        let at = node.schema().maybe_index_of_column(part.try_as_col()?)?;
        match node {
            LogicalPlan::Projection(list) => Some(list.expr[at].clone().unalias()),
            LogicalPlan::Distinct(Distinct::On(on)) => Some(on.select_expr[at].clone().unalias()),
            LogicalPlan::Aggregate(groups) => Some(group_key(groups, at)?.clone().unalias()),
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

/// Whether a plain condition should move into a side of a join. A correlated subquery would then also be computed for
/// the rows that the join removes.
fn pays_in_side(condition: &Expr, side: &LogicalPlan) -> bool {
    !has_subquery(condition)
        || columns_read_by_subqueries(condition).is_ok_and(|read| read.is_empty())
            && plan_has_subquery(side).unwrap_or(false)
            && is_self_contained(side).unwrap_or(false)
}

/// Takes out of the ON of an outer join the conditions that only choose rows of its nullable side.
fn take_conditions_of_side(on: &mut Vec<Expr>, side: &LogicalPlan) -> Vec<Expr> {
    let is_of_side = |it: &mut Expr| {
        is_plain(it) && it.any_column_refs() && !it.contains_outer() && reads_only(it, side) && pays_in_side(it, side)
    };
    let taken: Vec<Expr> = on.extract_if(.., is_of_side).collect();
    // An outer join needs a condition.
    if on.is_empty() && !taken.is_empty() {
        on.push(lit(true));
    }
    taken
}

fn sink_into_join(mut join: Join, conditions: Vec<Expr>) -> DfResult<LogicalPlan> {
    let (columns, is_lateral) = (join.schema.columns(), lateral_subquery_of(&join).is_some());
    let is_inner = join.join_type == JoinType::Inner;
    let [takes_left, takes_right] = sides_that_take_conditions(&join);
    let own = join.filter.take().map(split_conjunction_owned).unwrap_or_default();
    let (mut on, conditions) = if is_inner { (Vec::new(), [own, conditions].concat()) } else { (own, conditions) };
    let (mut left, mut right, mut held) = (Vec::new(), Vec::new(), Vec::new());
    let is_above_calls = [&join.left, &join.right].into_iter().any(|side| plan_calls(side, is_server_call));
    for condition in conditions {
        let is_key = is_inner && is_join_key(&condition);
        let goes_into = |side: &LogicalPlan| {
            let is_plain = is_plain(&condition) && (is_above_calls || pays_in_side(&condition, side));
            reads_only(&condition, side) && (is_key || is_plain || precedes_lateral(&condition, &join))
        };
        if takes_left && goes_into(&join.left) {
            left.push(condition);
        } else if takes_right && goes_into(&join.right) {
            right.push(condition);
        } else if is_key {
            on.push(condition);
        } else {
            held.push(condition);
        }
    }
    match join.join_type {
        JoinType::Left if !is_lateral => right.extend(take_conditions_of_side(&mut on, &join.right)),
        JoinType::Right => left.extend(take_conditions_of_side(&mut on, &join.left)),
        _ => {}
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
