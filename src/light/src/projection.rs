//! Expressions over one row that is already in memory, such as those of RETURNING and ON CONFLICT DO UPDATE.

use crate::{Budget, Expr, Outcome};
use model::{ColumnType, Value};

/// A condition and a list of expressions. Their frame has the statement's arguments, followed by the row.
#[derive(Debug)]
pub struct Projection {
    pub condition: Expr,
    pub values: Vec<Expr>,
    /// For each value, the type of a column that can store it, if there is one.
    pub types: Vec<Option<ColumnType>>,
    /// Whether it takes each NUMERIC without a precision with the scale of its value, and not as a DECIMAL(38,10).
    pub has_own_scales: bool,
}

impl Projection {
    /// An estimate of the projection's memory.
    pub fn size_bytes(&self) -> usize {
        self.values.iter().chain([&self.condition]).map(Expr::size_bytes).sum()
    }

    /// Returns the values of the expressions; None unless the condition is true.
    pub fn evaluate(&self, frame: &[Value], budget: &Budget) -> Outcome<Option<Vec<Value>>> {
        budget.charge(frame.len())?;
        if self.condition.test(frame, budget)? != Some(true) {
            return Ok(None);
        }
        let value = |expr: &Expr| {
            let value = expr.evaluate(frame, budget)?.into_owned();
            budget.charge_row(crate::value::heap_bytes(&value)).map(|()| value)
        };
        self.values.iter().map(value).collect::<Outcome<_>>().map(Some)
    }
}
