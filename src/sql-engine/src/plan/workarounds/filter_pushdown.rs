//! Guards DataFusion's filter pushdown, which handles only one form of comparison correctly.
//!
//! The rule merges filters as it pushes them down. It takes two spellings of one equality for a contradiction and loses
//! the rows: `WHERE 'a' = x AND x = 'a'`, or 0 and -0. Of two bounds on a column it keeps one, even if the other
//! compares with NULL. Any step may replace a column with a constant, so each filter is normalized just before the rule
//! sees it.
//!
//! The rule also pushes a condition without columns below an aggregate that returns a row for empty input, so that row
//! is not filtered out.

use crate::plan::semantics::security_barriers::{self, BarrierSplit};
use crate::plan::workarounds::inferred_conditions::FallibleInferences;
use datafusion::common::JoinType;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, Filter, LogicalPlan, Operator};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

/// Wraps DataFusion's filter pushdown rule.
#[derive(Debug)]
pub struct GuardedFilterPushdown(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for GuardedFilterPushdown {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        if is_above_total(&plan) {
            return Ok(Transformed::no(plan));
        }
        let plan = match security_barriers::split_at_barrier(plan)? {
            BarrierSplit::Blocked(plan) => return Ok(plan),
            BarrierSplit::Pushable(plan) => plan,
        };
        let mut plan = match split_volatile(plan)? {
            FilterChain::Volatile(plan) => return Ok(plan),
            FilterChain::Deterministic(plan) => plan,
        };
        let mut at = &mut plan;
        // Normalize every filter in the chain, because DataFusion's pushdown rule merges adjacent filters.
        while let LogicalPlan::Filter(filter) = at {
            if let Some(predicate) = normalize_predicate(&filter.predicate) {
                filter.predicate = predicate;
            }
            if !matches!(&*filter.input, LogicalPlan::Filter(_)) {
                break;
            }
            at = Arc::make_mut(&mut filter.input);
        }
        let inferred = FallibleInferences::of(&plan)?;
        let pushed = self.0.rewrite(plan, config)?;
        match inferred {
            Some(inferred) => pushed.map_data(|plan| inferred.remove_from(plan)),
            None => Ok(pushed),
        }
    }
}

/// Whether a node is a filter on an aggregate without GROUP BY or with grouping sets. No condition may go below these.
fn is_above_total(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = plan else { return false };
    match &*filter.input {
        LogicalPlan::Aggregate(aggregate) => matches!(&aggregate.group_expr[..], [] | [Expr::GroupingSet(_)]),
        input => is_above_total(input),
    }
}

/// A chain of adjacent filters, which DataFusion's filter pushdown merges.
enum FilterChain {
    /// The chain has a volatile condition such as `random() < 0.5`, which must not be moved to other rows.
    Volatile(Transformed<LogicalPlan>),
    Deterministic(LogicalPlan),
}

/// Moves deterministic conditions below volatile ones.
fn split_volatile(plan: LogicalPlan) -> DfResult<FilterChain> {
    if let LogicalPlan::Join(join) = &plan
        && join.filter.as_ref().is_some_and(Expr::is_volatile)
        && join.join_type != JoinType::Inner
    {
        return Ok(FilterChain::Volatile(Transformed::no(plan)));
    }
    let mut at = &plan;
    let mut is_volatile = false;
    while let LogicalPlan::Filter(filter) = at {
        is_volatile |= filter.predicate.is_volatile();
        at = &filter.input;
    }
    let LogicalPlan::Filter(filter) = &plan else { return Ok(FilterChain::Deterministic(plan)) };
    if !is_volatile {
        return Ok(FilterChain::Deterministic(plan));
    }
    let (volatile, steady): (Vec<Expr>, Vec<Expr>) =
        split_conjunction(&filter.predicate).into_iter().cloned().partition(Expr::is_volatile);
    let (Some(volatile), Some(steady)) = (conjunction(volatile), conjunction(steady)) else {
        return Ok(FilterChain::Volatile(Transformed::no(plan)));
    };
    let below = LogicalPlan::Filter(Filter::try_new(steady, Arc::clone(&filter.input))?);
    let above = Filter::try_new(volatile, Arc::new(below))?;
    Ok(FilterChain::Volatile(Transformed::yes(LogicalPlan::Filter(above))))
}

/// Returns the predicate with normalized comparisons; None if they already are.
fn normalize_predicate(predicate: &Expr) -> Option<Expr> {
    let conjuncts = split_conjunction(predicate);
    let ordered: Vec<Option<Expr>> = conjuncts.iter().map(|conjunct| normalize_comparison(conjunct)).collect();
    if ordered.iter().all(Option::is_none) {
        return None;
    }
    conjunction(ordered.into_iter().zip(conjuncts).map(|(ordered, conjunct)| ordered.unwrap_or(conjunct.clone())))
}

/// Rewrites a comparison of a column and a constant as `column op constant`. Returns None for other expressions, and if
/// it already has that form.
fn normalize_comparison(expr: &Expr) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr else { return None };
    let (column, op, constant, is_turned) = match (&**left, &**right) {
        (Expr::Column(_), Expr::Literal(constant, _)) => (left, *op, constant, false),
        (Expr::Literal(constant, _), Expr::Column(_)) => (right, op.swap()?, constant, true),
        _ => return None,
    };
    if !matches!(op, Operator::Eq | Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq) {
        return None;
    }
    if constant.is_null() {
        return Some(Expr::Literal(ScalarValue::Boolean(None), None));
    }
    let plain = match constant {
        ScalarValue::Float64(Some(0.0)) => ScalarValue::Float64(Some(0.0)),
        ScalarValue::Float32(Some(0.0)) => ScalarValue::Float32(Some(0.0)),
        constant => constant.clone(),
    };
    let is_plain = !is_turned && plain == *constant && matches!(&**right, Expr::Literal(_, None));
    let constant = Box::new(Expr::Literal(plain, None));
    (!is_plain).then(|| Expr::BinaryExpr(BinaryExpr::new(column.clone(), op, constant)))
}
