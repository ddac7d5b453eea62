//! Keeps a CASE with an interval and a string literal among its results out of the stored expressions of a cluster
//! whose format is older than 14. Instances of earlier releases cannot plan it.

use crate::expression;
use crate::front::program::to_sql;
use generics::walk::ReadingVisitor;
use model::{Code, ColumnType, Error, Result};
use sqlparser::ast::{Expr, Value};

/// Fails with `Unsupported` at such a CASE.
pub(super) struct IntervalCases<'a> {
    /// The types of the expression's inputs.
    pub inputs: &'a [ColumnType],
}

impl ReadingVisitor for IntervalCases<'_> {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let Expr::Case { conditions, else_result, .. } = expr else { return Ok(()) };
        if !conditions.iter().map(|when| &when.result).chain(else_result.as_deref()).any(is_string_literal) {
            return Ok(());
        }
        let planned = expression::plan(&to_sql(expr.clone())?, self.inputs);
        if planned.is_ok_and(|planned| planned.ty == Some(ColumnType::Interval)) {
            let message = "a string as the result of a CASE of intervals needs cluster format 14";
            return Err(Error::new(Code::Unsupported, message).with_hint("CAST the string to INTERVAL"));
        }
        Ok(())
    }
}

fn is_string_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_string_literal(inner),
        Expr::Value(value) => !matches!(value.value, Value::Null | Value::Number(..) | Value::Boolean(_)),
        _ => false,
    }
}
