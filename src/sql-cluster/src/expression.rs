//! The planner of scalar expressions, as the front end sees it.
//!
//! The parser compiles defaults and constraints before it has a cluster or an engine, so a process registers its
//! planner once, with `sql::expression::register_planner`.

use crate::rules::Rules;
use light::expr::{Conversion, Expr};
use model::expression::{Evaluator, Planner, SqlExpression};
use model::rules::SqlRules;
use model::temporal::MICROS_PER_DAY;
use model::{ColumnType, Error, Result};
use std::sync::{Arc, OnceLock};
use zones::TimeZone;

pub trait PlannedExpression: Evaluator {
    /// The type of the result; None for an untyped NULL.
    fn result_type(&self) -> Option<ColumnType>;

    /// Whether the expression reads the statement's time.
    fn reads_time(&self) -> bool;

    fn lowered(&self) -> &Expr;

    /// Whether a product gets another scale than in `lowered` if its value needs that.
    fn has_fallbacks(&self) -> bool;
}

/// Plans the texts of `SqlExpression`s. May be called on a fiber.
pub trait ExpressionPlanner: Sync {
    /// Errors: type errors; `Unsupported` for what cannot be evaluated for a single row on the tx thread.
    fn plan(&self, text: &str, inputs: &[ColumnType], rules: Rules) -> Result<Arc<dyn PlannedExpression>>;
}

static PLANNER: OnceLock<&dyn ExpressionPlanner> = OnceLock::new();

/// Sets the planner of this process, also for the crates below SQL. Later calls have no effect.
pub fn register_planner(planner: &'static dyn ExpressionPlanner) {
    PLANNER.get_or_init(|| planner);
    model::expression::register_planner(Planner { plan: |stored| Ok(plan_stored(stored)?), is_outdated });
}

/// See `ExpressionPlanner::plan`.
pub fn plan(text: &str, inputs: &[ColumnType], rules: Rules) -> Result<Arc<dyn PlannedExpression>> {
    PLANNER
        .get()
        .ok_or_else(|| Error::internal("this process has no planner of expressions"))?
        .plan(text, inputs, rules)
}

fn plan_stored(stored: &SqlExpression) -> Result<Arc<dyn PlannedExpression>> {
    plan(stored.text(), stored.inputs(), Rules::of_expression(stored)?)
}

/// Whether the value of an expression may depend on the time zone: two zones give it different plans.
pub fn reads_time_zone(text: &str, inputs: &[ColumnType], rules: Rules) -> bool {
    let [east, west] = [MICROS_PER_DAY / 2, -MICROS_PER_DAY / 2]
        .map(|offset_us| plan(text, inputs, rules.in_zone(TimeZone::Fixed(offset_us))));
    !matches!((east, west), (Ok(east), Ok(west)) if east.lowered() == west.lowered())
}

/// Whether a stored expression is sure to have the values that its text has under these rules.
pub fn computes_same(stored: &SqlExpression, rules: Rules) -> bool {
    let (text, inputs) = (stored.text(), stored.inputs());
    let has_same_plan = |rules: Rules| {
        Rules::of_expression(stored) == Ok(rules)
            || matches!((plan_stored(stored), plan(text, inputs, rules)),
                (Ok(own), Ok(other)) if without_widening(own.lowered()) == without_widening(other.lowered()))
    };
    has_same_plan(rules) || has_same_plan(rules.in_zone(TimeZone::UTC)) && !reads_time_zone(text, inputs, rules)
}

/// Whether a value may have more digits after the point than the expression's type, so that an index would round it.
pub fn may_exceed_scale(stored: &SqlExpression) -> bool {
    let is_inexact = |plan: Arc<dyn PlannedExpression>| {
        plan.has_fallbacks() && matches!(plan.result_type(), Some(ColumnType::Decimal { .. }))
    };
    stored.rules().is_some_and(|rules| rules.is_postgres)
        && stored.text().contains('*')
        && plan_stored(stored).is_ok_and(is_inexact)
}

/// Removes the last conversion of a number to a wider type, such as that of EXTRACT on the PostgreSQL port.
fn without_widening(expr: &Expr) -> &Expr {
    match expr {
        Expr::Convert(Conversion::ToDecimal { .. } | Conversion::ToDouble, number) => number,
        other => other,
    }
}

fn is_outdated(stored: &SqlExpression) -> bool {
    [Rules::newest(), Rules::new(Some(SqlRules::FORMAT_17))].into_iter().any(|rules| !computes_same(stored, rules))
}
