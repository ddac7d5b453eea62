//! Keeps a CASE of intervals or timestamps that has a string literal among its results out of the stored expressions of
//! a cluster whose format is older than 14. Instances of earlier releases cannot plan it, or read the literal
//! differently.

use crate::expression;
use crate::front::program::to_sql;
use generics::walk::ReadingVisitor;
use model::{Code, ColumnType, Error, Result};
use sqlparser::ast::{Expr, Value};

/// Fails with `Unsupported` at such a CASE.
pub(super) struct CaseLiterals<'a> {
    /// The types of the expression's inputs.
    pub inputs: &'a [ColumnType],
}

impl ReadingVisitor for CaseLiterals<'_> {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let Expr::Case { conditions, else_result, .. } = expr else { return Ok(()) };
        if !conditions.iter().map(|when| &when.result).chain(else_result.as_deref()).any(is_string_literal) {
            return Ok(());
        }
        let planned = expression::plan(&to_sql(expr.clone())?, self.inputs);
        let ty = planned.ok().and_then(|planned| planned.ty);
        if let Some(ty @ (ColumnType::Interval | ColumnType::Timestamp | ColumnType::TimestampTz)) = ty {
            let message = format!("a string as the result of a CASE of the type {ty} needs cluster format 14");
            return Err(Error::new(Code::Unsupported, message).with_hint("CAST the string to that type"));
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
