//! Lets the statement's budget stop DataFusion's optimiser, and the operators that it would compute unchecked.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use generics::{Plan, Tree};
use sql_functions::functions::like;
use sql_functions::limits::value_size::with_size_limit;
use std::sync::Arc;

/// The planner turns `a[i]`, `@>` and `&&` into these without asking the session, whose functions have the limits.
const OPERATOR_FUNCTIONS: [&str; 3] = ["array_element", "array_has_all", "array_has_any"];

/// A rule with a checkpoint before each node.
#[derive(Debug)]
pub struct InterruptibleRule(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for InterruptibleRule {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        model::budget::checkpoint();
        self.0.rewrite(plan, config)
    }
}

/// Replaces costly operators with calls that check the budget. It precedes the optimiser, which computes constants.
pub fn check_costly_operators(plan: LogicalPlan, supports_format_17: bool) -> DfResult<LogicalPlan> {
    let checked = |expr: &Expr| match expr {
        Expr::ScalarFunction(call) if OPERATOR_FUNCTIONS.contains(&call.name()) => {
            Some(with_size_limit(&call.func).call(call.args.clone()))
        }
        expr => like::as_checked_call(expr).filter(|_| supports_format_17),
    };
    let rewritten = plan.transform_up_deep(&mut |node| {
        let names = NamePreserver::new(&node);
        node.map_exprs(&mut |expr| {
            if !expr.exists(&mut |part| Ok(checked(part).is_some()))? {
                return Ok(Transformed::no(expr));
            }
            let name = names.save(&expr);
            let expr =
                expr.transform_up(&mut |part| Ok(checked(&part).map_or(Transformed::no(part), Transformed::yes)))?;
            Ok(expr.update_data(|expr| name.restore(expr)))
        })
    })?;
    Ok(rewritten.data)
}
