//! Lets the statement's budget stop DataFusion's optimiser, and the operators that it would compute unchecked.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use generics::{Plan, Tree};
use sql_functions::functions::{like, matches};
use sql_functions::limits::value_size::with_size_limit;
use std::sync::Arc;

/// The planner turns `a[i]`, `@>` and `&&` into these without asking the session, whose functions have the limits.
const OPERATOR_FUNCTIONS: [&str; 3] = ["array_element", "array_has_all", "array_has_any"];

const CHAIN_LENGTH_MAX: usize = 128;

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

    fn rewrite(&self, mut plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        model::budget::checkpoint();
        if let LogicalPlan::Filter(filter) = &mut plan {
            balance_long_conjunction(&mut filter.predicate);
        }
        self.0.rewrite(plan, config)
    }
}

/// Rules rebuild a balanced AND as a chain, over which the next rule would take quadratic time without a checkpoint.
fn balance_long_conjunction(predicate: &mut Expr) {
    let mut chain = std::iter::successors(Some(&*predicate), |expr| match *expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, .. }) => Some(&**left),
        _ => None,
    });
    if chain.nth(CHAIN_LENGTH_MAX).is_none() {
        return;
    }
    let mut level = split_conjunction_owned(std::mem::take(predicate));
    while level.len() > 1 {
        let mut rest = level.into_iter();
        level = std::iter::from_fn(|| rest.next().map(|left| rest.next().into_iter().fold(left, Expr::and))).collect();
    }
    *predicate = level.pop().unwrap_or_default();
}

/// Replaces costly operators with calls that check the budget. It precedes the optimiser, which computes constants.
pub fn check_costly_operators(plan: LogicalPlan, supports_format_17: bool) -> DfResult<LogicalPlan> {
    let checked = |expr: &Expr| match expr {
        Expr::ScalarFunction(call) if OPERATOR_FUNCTIONS.contains(&call.name()) => {
            Some(with_size_limit(&call.func).call(call.args.clone()))
        }
        expr => like::as_checked_call(expr).or_else(|| matches::as_checked_call(expr)).filter(|_| supports_format_17),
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
