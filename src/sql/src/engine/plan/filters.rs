//! Filters that are pushed down, in the one form that the engine's rule reads rightly.
//!
//! On its way down a filter meets others. Where two of them say `column = constant` in different ways (`'a' = x` beside
//! `x = 'a'`, 0 beside -0), the engine's rule takes them for contradictions, and the rows are lost; of two that bound a
//! column it keeps one, also when the other compares with NULL. Constants may come to where columns were at any step, so each filter is put in
//! order right before the rule looks at it.
//!
//! The rule also pushes a condition without columns below an aggregate that has a row for no input, which then survives it.

use crate::engine::plan::barriers::{self, Barrier};
use datafusion::common::JoinType;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, Filter, LogicalPlan, Operator};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

/// The engine's rule that pushes filters down.
#[derive(Debug)]
pub struct PushedInOrder(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for PushedInOrder {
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
        let plan = match barriers::hold_back(plan)? {
            Barrier::Holds(plan) => return Ok(plan),
            Barrier::Passes(plan) => plan,
        };
        let mut plan = match steady_below(plan)? {
            Stack::Volatile(plan) => return Ok(plan),
            Stack::Steady(plan) => plan,
        };
        let mut at = &mut plan;
        // The rule joins filters that stand one above the other.
        while let LogicalPlan::Filter(filter) = at {
            if let Some(predicate) = in_order(&filter.predicate) {
                filter.predicate = predicate;
            }
            if !matches!(&*filter.input, LogicalPlan::Filter(_)) {
                break;
            }
            at = Arc::make_mut(&mut filter.input);
        }
        self.0.rewrite(plan, config)
    }
}

/// Whether a node is a filter of an aggregate without GROUP BY or with grouping sets. No condition can go below these.
fn is_above_total(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = plan else { return false };
    match &*filter.input {
        LogicalPlan::Aggregate(aggregate) => matches!(&aggregate.group_expr[..], [] | [Expr::GroupingSet(_)]),
        input => is_above_total(input),
    }
}

/// Filters that stand one above the other, which the rule joins.
enum Stack {
    /// `random() < 0.5` is among them: it holds of the rows where it stands, and of no others. It stays there.
    Volatile(Transformed<LogicalPlan>),
    Steady(LogicalPlan),
}

/// Puts conditions that always answer the same below those that do not.
fn steady_below(plan: LogicalPlan) -> DfResult<Stack> {
    if let LogicalPlan::Join(join) = &plan
        && join.filter.as_ref().is_some_and(Expr::is_volatile)
        && join.join_type != JoinType::Inner
    {
        return Ok(Stack::Volatile(Transformed::no(plan)));
    }
    let mut at = &plan;
    let mut is_volatile = false;
    while let LogicalPlan::Filter(filter) = at {
        is_volatile |= filter.predicate.is_volatile();
        at = &filter.input;
    }
    let LogicalPlan::Filter(filter) = &plan else { return Ok(Stack::Steady(plan)) };
    if !is_volatile {
        return Ok(Stack::Steady(plan));
    }
    let (volatile, steady): (Vec<Expr>, Vec<Expr>) =
        split_conjunction(&filter.predicate).into_iter().cloned().partition(Expr::is_volatile);
    let (Some(volatile), Some(steady)) = (conjunction(volatile), conjunction(steady)) else {
        return Ok(Stack::Volatile(Transformed::no(plan)));
    };
    let below = LogicalPlan::Filter(Filter::try_new(steady, Arc::clone(&filter.input))?);
    let above = Filter::try_new(volatile, Arc::new(below))?;
    Ok(Stack::Volatile(Transformed::yes(LogicalPlan::Filter(above))))
}

/// The predicate, when it was in another form.
fn in_order(predicate: &Expr) -> Option<Expr> {
    let conjuncts = split_conjunction(predicate);
    let ordered: Vec<Option<Expr>> = conjuncts.iter().map(|conjunct| comparison_in_order(conjunct)).collect();
    if ordered.iter().all(Option::is_none) {
        return None;
    }
    conjunction(ordered.into_iter().zip(conjuncts).map(|(ordered, conjunct)| ordered.unwrap_or(conjunct.clone())))
}

/// `column op constant` for a comparison of the two; None for all else, and for what has that form.
fn comparison_in_order(expr: &Expr) -> Option<Expr> {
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
