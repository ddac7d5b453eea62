//! A scalar expression that is stored as SQL text, and means the same as in a query.
//!
//! The crate `sql` plans and evaluates it. Constraints are checked in crates below that one, so it registers its
//! planner here when the process starts.

use crate::error::{Error, Result};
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

/// Plans the text of an expression for inputs of these types.
pub type Planner = fn(&str, &[ColumnType]) -> Result<Arc<dyn Evaluator>>;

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
    /// Set by the first evaluation.
    #[serde(skip)]
    evaluator: OnceLock<Arc<dyn Evaluator>>,
}

impl SqlExpression {
    pub fn new(text: String, inputs: Vec<ColumnType>) -> Self {
        Self { text, inputs, evaluator: OnceLock::new() }
    }

    /// The same expression with a plan of the caller's, such as one for another time zone than UTC.
    pub fn with_evaluator(&self, evaluator: Arc<dyn Evaluator>) -> Self {
        Self { text: self.text.clone(), inputs: self.inputs.clone(), evaluator: OnceLock::from(evaluator) }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn inputs(&self) -> &[ColumnType] {
        &self.inputs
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

    /// The number of operands of `Evaluator::evaluate`.
    pub(crate) fn operand_count(&self) -> usize {
        self.inputs.len() + 1
    }

    pub(crate) fn evaluate(&self, operands: Vec<Value>) -> Result<Value> {
        if let Some(evaluator) = self.evaluator.get() {
            return evaluator.evaluate(operands);
        }
        let plan = PLANNER.get().ok_or_else(|| Error::internal("this process has no planner of expressions"))?;
        let evaluator = plan(&self.text, &self.inputs)?;
        self.evaluator.get_or_init(|| evaluator).evaluate(operands)
    }
}

impl PartialEq for SqlExpression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text && self.inputs == other.inputs
    }
}

impl fmt::Debug for SqlExpression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SqlExpression").field(&self.text).field(&self.inputs).finish()
    }
}
