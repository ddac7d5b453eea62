//! The planner of scalar expressions, as the front end sees it.
//!
//! The parser compiles defaults and constraints before it has a cluster or an engine, so a process registers its
//! planner once, with `sql::expression::register_planner`.

use model::expression::Evaluator;
use model::{ColumnType, Error, Result};
use std::sync::{Arc, OnceLock};
use zones::TimeZone;

pub trait PlannedExpression: Evaluator {
    /// The type of the result; None for an untyped NULL.
    fn result_type(&self) -> Option<ColumnType>;

    /// Whether the expression reads the statement's time.
    fn reads_time(&self) -> bool;
}

/// Plans the texts of `SqlExpression`s. May be called on a fiber.
pub trait ExpressionPlanner: Sync {
    /// Errors: type errors; `Unsupported` for what cannot be evaluated for a single row on the tx thread.
    fn plan(&self, text: &str, inputs: &[ColumnType], zone: TimeZone) -> Result<Arc<dyn PlannedExpression>>;

    /// Whether the value of an expression may depend on the session's time zone.
    fn reads_time_zone(&self, text: &str, inputs: &[ColumnType]) -> bool;
}

static PLANNER: OnceLock<&dyn ExpressionPlanner> = OnceLock::new();

/// Sets the planner of this process, also for the crates below SQL. Later calls have no effect.
pub fn register_planner(planner: &'static dyn ExpressionPlanner) {
    PLANNER.get_or_init(|| planner);
    model::expression::register_planner(|text, inputs| Ok(plan(text, inputs)?));
}

/// Plans an expression in UTC.
pub fn plan(text: &str, inputs: &[ColumnType]) -> Result<Arc<dyn PlannedExpression>> {
    plan_in_zone(text, inputs, TimeZone::UTC)
}

/// See `ExpressionPlanner::plan`.
pub fn plan_in_zone(text: &str, inputs: &[ColumnType], zone: TimeZone) -> Result<Arc<dyn PlannedExpression>> {
    PLANNER.get().ok_or_else(|| Error::internal("this process has no planner of expressions"))?.plan(text, inputs, zone)
}

/// See `ExpressionPlanner::reads_time_zone`.
pub fn reads_time_zone(text: &str, inputs: &[ColumnType]) -> bool {
    PLANNER.get().is_none_or(|planner| planner.reads_time_zone(text, inputs))
}
