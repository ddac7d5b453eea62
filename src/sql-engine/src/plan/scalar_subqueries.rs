//! Uncorrelated scalar subqueries. Each runs once, before its statement is optimised, and is replaced by its value. So
//! `WHERE id = (SELECT max(id) FROM t)` can use an index.
//!
//! PostgreSQL runs such a subquery when a row first needs it. So one that fails, as by returning two rows, is replaced by
//! an expression that raises its error then: `CASE WHEN n > 0 THEN (SELECT 1 / 0) END` succeeds if no `n` is positive.

use crate::plan::server_calls::{is_server_call, plan_calls};
use crate::plan::unnest::outer_columns_of;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, Subquery, Values};
use datafusion::scalar::ScalarValue;
use generics::{Plan, Tree};
use model::{Error, Result, sqlstate};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::deferred_error::deferred_error;
use std::sync::Arc;

/// Returns the uncorrelated scalar subqueries of a plan that are not nested in another one. Leaves out those with
/// calls, which run only if a row reaches them.
pub fn find_uncorrelated(plan: &LogicalPlan) -> DfResult<Vec<Subquery>> {
    let mut found = find_at_any_depth(plan)?;
    let nested = found.iter().map(|it| find_at_any_depth(&it.subquery)).collect::<DfResult<Vec<_>>>()?.concat();
    found.retain(|subquery| !nested.contains(subquery));
    Ok(found)
}

fn find_at_any_depth(plan: &LogicalPlan) -> DfResult<Vec<Subquery>> {
    let mut found = Vec::new();
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            expr.apply(&mut |part| {
                if let Expr::ScalarSubquery(subquery) = part
                    && outer_columns_of(&subquery.subquery)?.is_empty()
                    && !plan_calls(&subquery.subquery, is_server_call)
                    && !found.contains(subquery)
                {
                    found.push(subquery.clone());
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(found)
}

/// Whether the values of a subquery have caused an error, and not the state of the cluster or a limit. A value may
/// also be the name of a parameter or of a relation that does not exist.
pub fn can_be_deferred(error: &Error) -> bool {
    let states = [sqlstate::CARDINALITY_VIOLATION, sqlstate::UNDEFINED_OBJECT, sqlstate::UNDEFINED_TABLE];
    states.contains(&error.sqlstate()) || error.is_data_exception()
}

/// Replaces subqueries with their values or their errors.
pub fn replace_with_values(plan: LogicalPlan, values: &[(Subquery, Result<ScalarValue>)]) -> DfResult<LogicalPlan> {
    let replaced = plan.transform_up_deep(&mut |node| {
        let names = NamePreserver::new(&node);
        let needs_constants = matches!(node, LogicalPlan::Limit(_));
        let node = node.map_exprs(&mut |expr| {
            let name = names.save(&expr);
            let expr = expr.transform_up(&mut |part| {
                let Expr::ScalarSubquery(subquery) = &part else { return Ok(Transformed::no(part)) };
                Ok(match values.iter().find(|(known, _)| known == subquery) {
                    Some((_, Ok(value))) => Transformed::yes(Expr::Literal(value.clone(), None)),
                    Some((_, Err(error))) if needs_constants => return Err(to_datafusion_error(error.clone())),
                    Some((_, Err(error))) => {
                        Transformed::yes(deferred_error(error, subquery.subquery.schema().field(0).data_type())?)
                    }
                    None => Transformed::no(part),
                })
            })?;
            Ok(expr.update_data(|expr| name.restore(expr)))
        })?;
        let node = if node.transformed { node.map_data(with_nullable_values)? } else { node };
        node.map_data(LogicalPlan::recompute_schema)
    })?;
    Ok(replaced.data)
}

/// DataFusion takes a subquery of a NOT NULL column for NOT NULL, although it may find no row, and never revises the
/// columns of VALUES.
fn with_nullable_values(node: LogicalPlan) -> DfResult<LogicalPlan> {
    let LogicalPlan::Values(Values { schema, values }) = node else { return Ok(node) };
    let fields =
        schema.iter().map(|(table, field)| (table.cloned(), Arc::new(field.as_ref().clone().with_nullable(true))));
    let schema = Arc::new(DFSchema::new_with_metadata(fields.collect(), schema.metadata().clone())?);
    Ok(LogicalPlan::Values(Values { schema, values }))
}
