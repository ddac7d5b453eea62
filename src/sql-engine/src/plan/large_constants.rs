//! Limits the memory of constant arrays in a select list, which DataFusion copies for each row of a batch.
//!
//! The number of rows is known only when the query runs. So such a constant is passed through a function, whose call
//! checks the size of its results.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};
use generics::{Plan, Tree};
use sql_functions::functions::convert::identity;
use sql_functions::limits::value_size::{BYTES_MAX, size_of_scalar};

/// Guards the constants that would be too large for a batch of `rows_max` rows.
pub fn guard_constants(plan: LogicalPlan, rows_max: usize) -> DfResult<LogicalPlan> {
    let guarded = plan.transform_up(&mut |node| {
        let LogicalPlan::Projection(_) = node else { return Ok(Transformed::no(node)) };
        let names = NamePreserver::new(&node);
        node.map_exprs(&mut |expr| {
            let mut inner = &expr;
            while let Expr::Alias(alias) = inner {
                inner = &alias.expr;
            }
            match inner.as_literal().filter(|value| value.data_type().is_nested()) {
                Some(value) if size_of_scalar(value)?.total().saturating_mul(rows_max) > BYTES_MAX => {
                    Ok(Transformed::yes(names.save(&expr).restore(identity(inner.clone()))))
                }
                _ => Ok(Transformed::no(expr)),
            }
        })
    })?;
    Ok(guarded.data)
}
