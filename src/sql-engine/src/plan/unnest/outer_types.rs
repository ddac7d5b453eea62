//! Updates the types of outer references in subqueries.
//!
//! A reference is planned with its column's type. Our type rules may then change that column's type (a CASE whose
//! branches differ, a set operation), and the reference would keep the old one.

use crate::plan::unnest::outer_refs::{
    OuterColumn, lateral_subquery_of, outer_columns_of, rename_outer_columns, subquery_of, with_subquery,
};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, ExprSchema};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::LogicalPlan;
use datafusion::logical_expr::utils::merge_schema;
use generics::{Plan, Tree};
use std::sync::Arc;

/// Gives all outer references the current types of their columns. The result says whether any changed.
pub fn refresh_outer_types(plan: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
    plan.transform_down_deep(&mut |node| match node {
        LogicalPlan::Join(mut join) if lateral_subquery_of(&join).is_some() => {
            let Some(right) = with_current_types(&join.right, join.left.schema())? else {
                return Ok(Transformed::no(LogicalPlan::Join(join)));
            };
            join.right = Arc::new(right);
            Ok(Transformed::yes(LogicalPlan::Join(join)))
        }
        node => {
            let schema = merge_schema(&node.inputs());
            node.map_exprs(&mut |expr| {
                expr.transform_up(&mut |part| match subquery_of(&part)
                    .map(|inner| with_current_types(&inner.subquery, &schema))
                {
                    Some(inner) => Ok(match inner? {
                        Some(inner) => Transformed::yes(with_subquery(part, inner)),
                        None => Transformed::no(part),
                    }),
                    None => Ok(Transformed::no(part)),
                })
            })
        }
    })
}

/// Updates a plan's references to the columns of `outside`; None if their types are current.
fn with_current_types(plan: &LogicalPlan, outside: &DFSchema) -> DfResult<Option<LogicalPlan>> {
    let now = |column: &Column| -> Option<OuterColumn> {
        let field = outside.field_from_column(column).ok()?;
        Some((field.clone(), column.clone()))
    };
    let is_old =
        |(field, column): &OuterColumn| now(column).is_some_and(|(now, _)| now.data_type() != field.data_type());
    if !outer_columns_of(plan)?.iter().any(is_old) {
        return Ok(None);
    }
    rename_outer_columns(plan.clone(), &now).map(Some)
}
