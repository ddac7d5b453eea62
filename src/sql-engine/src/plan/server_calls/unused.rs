//! Removes the calls that PostgreSQL would not make, because nothing reads their results.
//!
//! | place of the call                                   | removed if the function is |
//! |-----------------------------------------------------|----------------------------|
//! | below `LIMIT 0`, or in the select list of EXISTS    | any                        |
//! | in a column of a view or subquery that is not read  | not volatile               |

use super::{columns_read, expr_calls, has_calls, is_server_call, may_write, node_has_calls, plan_calls, with_inputs};
use crate::plan::replace::{replace_in_plan, rewrite_expressions};
use crate::plan::unnest::{outer_columns_of, with_subquery};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, FetchType, LogicalPlan, Projection, lit};
use generics::Plan;
use sql_functions::functions::{interpreted, server};
use sql_syntax::server_functions::effect_of;
use std::collections::HashSet;
use std::sync::Arc;

/// Removes the calls below `LIMIT 0` and in the select lists of EXISTS. CREATE VIEW and CREATE TABLE AS find the
/// columns of a query with `LIMIT 0`, which must have no effect.
pub fn drop_unreached_calls(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let changed = rewrite_expressions(plan, &without_select_list)?.transform_up_deep(&mut |node| {
        let has_no_rows = match &node {
            LogicalPlan::Limit(limit) => matches!(limit.get_fetch_type()?, FetchType::Literal(Some(0))),
            _ => false,
        };
        if has_no_rows { replace_in_plan(node, &null_result).map(Transformed::yes) } else { Ok(Transformed::no(node)) }
    })?;
    Ok(changed.data)
}

fn without_select_list(expr: &Expr, _: &DFSchema) -> DfResult<Option<Expr>> {
    let Expr::Exists(exists) = expr else { return Ok(None) };
    let LogicalPlan::Projection(list) = &*exists.subquery.subquery else { return Ok(None) };
    if !node_has_calls(&exists.subquery.subquery) {
        return Ok(None);
    }
    let rows = Projection::try_new(vec![lit(true)], Arc::clone(&list.input))?;
    Ok(Some(with_subquery(expr.clone(), LogicalPlan::Projection(rows))))
}

/// Returns a NULL of the type of a call; None for any other expression.
fn null_result(expr: &Expr) -> Option<Expr> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let field = match interpreted::InterpretedFunction::of(&call.func) {
        Some(function) => function.result_field(),
        None => server::result_field(effect_of(call.name())?),
    };
    ScalarValue::try_new_null(field.data_type()).ok().map(lit)
}

/// Replaces the unread columns that have only calls without effects with NULL. `read` has the names of the plan's
/// columns that are read, and is None if all are.
pub(super) fn drop_unread_calls(plan: LogicalPlan, read: Option<&HashSet<String>>) -> DfResult<LogicalPlan> {
    if !plan_calls(&plan, is_server_call) {
        return Ok(plan);
    }
    let (node, below) = match plan {
        LogicalPlan::Projection(list) => {
            let (mut exprs, mut live) = (Vec::with_capacity(list.expr.len()), Vec::new());
            for (expr, (table, field)) in list.expr.iter().zip(list.schema.iter()) {
                let has_effects =
                    expr.is_volatile() || expr_calls(expr, |call| may_write(call) || super::has_effect(call));
                let is_live = has_effects || read.is_none_or(|read| read.contains(field.name()));
                if is_live {
                    live.push(expr.clone());
                }
                exprs.push(if is_live || !has_calls(expr) {
                    expr.clone()
                } else {
                    lit(ScalarValue::try_new_null(field.data_type())?).alias_qualified(table.cloned(), field.name())
                });
            }
            (LogicalPlan::Projection(Projection::try_new(exprs, list.input)?), Some(names_read(&live)?))
        }
        node => {
            let below = read_from_inputs(&node, read)?;
            (node, below)
        }
    };
    let inputs = node.inputs().into_iter().map(|input| drop_unread_calls(input.clone(), below.as_ref()));
    let inputs = inputs.collect::<DfResult<Vec<_>>>()?;
    with_inputs(node, inputs)
}

/// Returns the names of the input columns that a node reads or passes on to their readers; None for all.
fn read_from_inputs(node: &LogicalPlan, read: Option<&HashSet<String>>) -> DfResult<Option<HashSet<String>>> {
    use LogicalPlan as P;
    let mut names = names_read(&node.expressions())?;
    if let P::Join(join) = node {
        names.extend(outer_columns_of(&join.right)?.into_iter().map(|(_, column)| column.name));
    }
    Ok(match node {
        P::Aggregate(_) => Some(names),
        P::Filter(_) | P::Sort(_) | P::Limit(_) | P::Window(_) | P::Join(_) | P::SubqueryAlias(_) => {
            read.map(|read| read.union(&names).cloned().collect())
        }
        _ => None,
    })
}

fn names_read(exprs: &[Expr]) -> DfResult<HashSet<String>> {
    let mut names = HashSet::new();
    for expr in exprs {
        names.extend(columns_read(expr)?.into_iter().map(|column| column.name));
    }
    Ok(names)
}
