//! Security barriers: conditions that could fail stay outside a view that hides rows from its reader.
//!
//! If `CAST(body AS INT) > 5` were pushed into the view, it would be evaluated for hidden rows, and its error message
//! would reveal their values. The SQL front end gives such a view the alias `SECURITY_BARRIER_ALIAS`. Only leakproof
//! conditions, which cannot fail for any row, are pushed through it. These include the conditions that select keys and
//! indexes, so a lookup through a view remains a lookup.
//!
//! EXCEPT is a barrier too, as in PostgreSQL: `10 / n > 1` must not be computed for the row 0 that it removes.

use crate::plan::semantics::evaluation_order::may_fail;
use crate::plan::semantics::set_operations::is_except;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, grouping_set_to_exprlist, split_conjunction};
use datafusion::logical_expr::{Aggregate, Expr, Filter, LogicalPlan, Operator};
use generics::Tree;
use sql_syntax::SECURITY_BARRIER_ALIAS;
use std::sync::Arc;

/// Functions that never fail, whatever their arguments.
const LEAKPROOF: [&str; 6] = ["apart", "as_written", "coalesce", "lower", "trim_padding", "upper"];

pub enum BarrierSplit {
    /// The top of the plan is a filter that must not be pushed down.
    Blocked(Transformed<LogicalPlan>),
    Pushable(LogicalPlan),
}

/// Splits the filters directly above a barrier. Leakproof conditions go into a lower filter, which may be pushed down.
pub fn split_at_barrier(plan: LogicalPlan) -> DfResult<BarrierSplit> {
    // DataFusion's rule merges adjacent filters and pushes them down as one.
    let (mut below, mut conditions) = (&plan, Vec::new());
    while let LogicalPlan::Filter(filter) = below {
        conditions.splice(..0, split_conjunction(&filter.predicate).into_iter().cloned());
        below = &filter.input;
    }
    if !is_barrier(below) {
        return Ok(BarrierSplit::Pushable(plan));
    }
    let (passing, held): (Vec<Expr>, Vec<Expr>) = conditions.into_iter().partition(|one| stays_leakproof(one, below));
    let Some(held) = conjunction(held) else { return Ok(BarrierSplit::Pushable(plan)) };
    let Some(passing) = conjunction(passing) else { return Ok(BarrierSplit::Blocked(Transformed::no(plan))) };
    let inner = LogicalPlan::Filter(Filter::try_new(passing, Arc::new(below.clone()))?);
    Ok(BarrierSplit::Blocked(Transformed::yes(LogicalPlan::Filter(Filter::try_new(held, Arc::new(inner))?))))
}

/// Whether a condition on the rows of a node may be moved into it.
pub fn may_pass_into(condition: &Expr, node: &LogicalPlan) -> bool {
    !is_barrier(node) || stays_leakproof(condition, node)
}

fn is_barrier(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::SubqueryAlias(view) => view.alias.table().starts_with(SECURITY_BARRIER_ALIAS),
        LogicalPlan::Join(join) => is_except(join),
        _ => false,
    }
}

/// Whether an expression over the output of a plan stays leakproof however far it is pushed into it.
fn stays_leakproof(expr: &Expr, plan: &LogicalPlan) -> bool {
    is_leakproof(expr, plan.schema()) && expr.column_refs().into_iter().all(|column| is_safe_column(column, plan))
}

/// Whether a column's defining expression is leakproof. Pushdown substitutes it into the condition.
fn is_safe_column(column: &Column, plan: &LogicalPlan) -> bool {
    let Some(at) = plan.schema().maybe_index_of_column(column) else { return false };
    let by_position = |input: &LogicalPlan| is_safe_column(&input.schema().qualified_field(at).into(), input);
    match plan {
        LogicalPlan::Projection(projection) => stays_leakproof(&projection.expr[at], &projection.input),
        // No condition on the result of an aggregate function is pushed further.
        LogicalPlan::Aggregate(groups) => group_key(groups, at).is_none_or(|key| stays_leakproof(key, &groups.input)),
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => plan.inputs().into_iter().all(by_position),
        _ => {
            let mut inputs = plan.inputs().into_iter().filter(|input| input.schema().has_column(column));
            inputs.all(|input| is_safe_column(column, input))
        }
    }
}

/// Returns the key in a column of an aggregate's result. A key that is written twice has one column.
pub fn group_key(groups: &Aggregate, at: usize) -> Option<&Expr> {
    grouping_set_to_exprlist(&groups.group_expr).ok()?.get(at).copied()
}

pub fn is_leakproof(expr: &Expr, schema: &DFSchema) -> bool {
    use Operator::{And, Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq, Or};
    let is_safe = |part: &Expr| match part {
        Expr::BinaryExpr(both) => {
            matches!(both.op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom | And | Or)
        }
        Expr::Like(like) => matches!(*like.pattern, Expr::Literal(..)),
        Expr::Cast(_) => !may_fail(part, schema),
        Expr::ScalarFunction(call) => LEAKPROOF.contains(&call.func.name()),
        Expr::Column(_) | Expr::Literal(..) | Expr::Alias(_) | Expr::InList(_) | Expr::Between(_) | Expr::Not(_) => {
            true
        }
        Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::IsTrue(_) | Expr::IsNotTrue(_) => true,
        Expr::IsFalse(_) | Expr::IsNotFalse(_) | Expr::Case(_) => true,
        _ => false,
    };
    !expr.exists(&mut |part| Ok(!is_safe(part))).unwrap_or(true)
}
