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

/// The plan of an expression. Expressions with equal plans have the same values.
#[derive(PartialEq)]
pub enum Plan<'a> {
    Light(&'a Expr),
    Bound(&'a BoundPlan),
}

#[derive(PartialEq)]
pub struct BoundPlan {
    /// The bytes of the typed tree.
    pub tree: Vec<u8>,
    /// None if no call reads it.
    pub time_zone: Option<TimeZone>,
    /// Whether the text has the same values by the rules `without_binder`.
    pub is_portable: bool,
}

pub trait PlannedExpression: Evaluator {
    /// The type of the result; None for an untyped NULL.
    fn result_type(&self) -> Option<ColumnType>;

    /// Whether the expression reads the statement's time.
    fn reads_time(&self) -> bool;

    fn plan(&self) -> Plan<'_>;

    /// Whether a number may have more digits after the point than `result_type`.
    fn may_exceed_scale(&self) -> bool;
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
    !matches!((east, west), (Ok(east), Ok(west)) if east.plan() == west.plan())
}

/// Whether a stored expression is sure to have the values that its text has under these rules.
pub fn computes_same(stored: &SqlExpression, rules: Rules) -> bool {
    let (text, inputs) = (stored.text(), stored.inputs());
    let Ok(own) = Rules::of_expression(stored) else { return false };
    let is_portable = |rules: Rules| {
        !rules.uses_binder()
            || plan(text, inputs, rules).is_ok_and(|it| matches!(it.plan(), Plan::Bound(bound) if bound.is_portable))
    };
    let has_same_plan = |own: Rules, rules: Rules| {
        own == rules
            || matches!((plan(text, inputs, own), plan(text, inputs, rules)),
                (Ok(own), Ok(other)) if without_widening(own.plan()) == without_widening(other.plan()))
    };
    let has_same_values = |rules: Rules| match own.uses_binder() == rules.uses_binder() {
        true => has_same_plan(own, rules),
        false => is_portable(own) && is_portable(rules) && has_same_plan(own.without_binder(), rules.without_binder()),
    };
    has_same_values(rules) || has_same_values(rules.in_zone(TimeZone::UTC)) && !reads_time_zone(text, inputs, rules)
}

/// Whether a value may have more digits after the point than the expression's type, so that an index would round it.
pub fn may_exceed_scale(stored: &SqlExpression) -> bool {
    let is_inexact = |plan: Arc<dyn PlannedExpression>| {
        plan.may_exceed_scale() && matches!(plan.result_type(), Some(ColumnType::Decimal { .. }))
    };
    stored.rules().is_some_and(|rules| rules.is_postgres && (rules.uses_binder() || stored.text().contains('*')))
        && plan_stored(stored).is_ok_and(is_inexact)
}

/// Removes the last conversion of a number to a wider type, such as that of EXTRACT on the PostgreSQL port.
fn without_widening(plan: Plan<'_>) -> Plan<'_> {
    match plan {
        Plan::Light(Expr::Convert(Conversion::ToDecimal { .. } | Conversion::ToDouble, number)) => Plan::Light(number),
        other => other,
    }
}

fn is_outdated(stored: &SqlExpression) -> bool {
    [Rules::newest(), Rules::new(Some(SqlRules::FORMAT_17))].into_iter().any(|rules| !computes_same(stored, rules))
}
