//! A scalar expression that is stored as SQL text, with the [rules](crate::rules) that give it its meaning.
//!
//! The crate `sql` plans and evaluates it. Constraints are checked in crates below that one, so it registers its
//! planner here when the process starts.

use crate::error::{Error, Result};
use crate::rules::SqlRules;
use crate::types::ColumnType;
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::{Arc, OnceLock};

/// A planned expression.
pub trait Evaluator: Send + Sync {
    /// `operands` are the statement's time, which is NULL if the expression does not read it, and then the inputs.
    ///
    /// Errors: those of the expression.
    fn evaluate(&self, operands: Vec<Value>) -> Result<Value>;
}

/// The operations on expressions that need the query engine.
pub struct Planner {
    pub plan: fn(&SqlExpression) -> Result<Arc<dyn Evaluator>>,
    /// See `SqlExpression::is_outdated`.
    pub is_outdated: fn(&SqlExpression) -> bool,
}

static PLANNER: OnceLock<Planner> = OnceLock::new();

/// Sets the planner of this process. Later calls have no effect.
pub fn register_planner(planner: Planner) {
    PLANNER.get_or_init(|| planner);
}

/// An expression whose value depends only on its operands.
#[derive(Clone, Serialize, Deserialize)]
pub struct SqlExpression {
    /// The inputs are called `c1`, `c2` and so on, so renaming a column does not affect the text.
    text: String,
    inputs: Vec<ColumnType>,
    /// None for the old rules. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rules: Option<SqlRules>,
    /// The zone in which it computes, unless that is UTC or has no effect. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
    /// The order in which a conversion reads the numbers of a date, unless that is MDY. Since format 24.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date_order: Option<String>,
    /// Set by the first evaluation.
    #[serde(skip)]
    evaluator: OnceLock<Arc<dyn Evaluator>>,
}

impl SqlExpression {
    pub fn new(text: String, inputs: Vec<ColumnType>, rules: Option<SqlRules>, time_zone: Option<String>) -> Self {
        Self { text, inputs, rules, time_zone, date_order: None, evaluator: OnceLock::new() }
    }

    /// The same expression with a plan of the caller's, such as one for another time zone than UTC.
    pub fn with_evaluator(self, evaluator: Arc<dyn Evaluator>) -> Self {
        Self { evaluator: OnceLock::from(evaluator), ..self }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn inputs(&self) -> &[ColumnType] {
        &self.inputs
    }

    pub fn rules(&self) -> Option<SqlRules> {
        self.rules
    }

    pub fn time_zone(&self) -> Option<&str> {
        self.time_zone.as_deref()
    }

    /// Whether it has the old rules, and a query may compute another value from the same text.
    pub fn is_outdated(&self) -> bool {
        self.rules.is_none() && PLANNER.get().is_none_or(|planner| (planner.is_outdated)(self))
    }

    /// The name of the input at this position, from 0.
    pub fn input_name(position: usize) -> String {
        format!("c{}", position + 1)
    }

    /// Whether `jsonb` is a type of its own in this expression. Without an input of a type of format 11 it is JSON, as
    /// it was for the builds before that format.
    pub fn uses_jsonb(&self) -> bool {
        self.inputs.iter().any(|ty| ty.needs_format_11())
    }

    /// Returns the types of the inputs for editing. The expression is planned again afterwards.
    pub(crate) fn inputs_mut(&mut self) -> &mut [ColumnType] {
        self.evaluator = OnceLock::new();
        &mut self.inputs
    }

    /// Replaces the text with one of the same meaning, as after a rename.
    pub fn set_text(&mut self, text: String) {
        (self.text, self.evaluator) = (text, OnceLock::new());
    }

    /// The number of operands of `Evaluator::evaluate`.
    pub(crate) fn operand_count(&self) -> usize {
        self.inputs.len() + 1
    }

    pub(crate) fn evaluate(&self, operands: Vec<Value>) -> Result<Value> {
        if let Some(evaluator) = self.evaluator.get() {
            return evaluator.evaluate(operands);
        }
        let planner = PLANNER.get().ok_or_else(|| Error::internal("this process has no planner of expressions"))?;
        let evaluator = (planner.plan)(self)?;
        self.evaluator.get_or_init(|| evaluator).evaluate(operands)
    }
}

impl PartialEq for SqlExpression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
            && self.inputs == other.inputs
            && self.rules == other.rules
            && self.time_zone == other.time_zone
            && self.date_order == other.date_order
    }
}

impl fmt::Debug for SqlExpression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SqlExpression").field(&self.text).field(&self.inputs).finish()
    }
}
