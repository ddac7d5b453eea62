//! Keeps a CASE of intervals or timestamps that has a string literal among its results out of the stored expressions of
//! a cluster whose format is older than 14. Instances of earlier releases cannot plan it, or read the literal
//! differently. Nor can they plan a subscript of JSON that comes from CASE, `coalesce` and the like, or `||`.

use model::{Code, ColumnType, Error, Result};
use sql_cluster::expression;
use sql_cluster::rules::Rules;
use sql_syntax::printing::to_sql;
use sql_syntax::walk::ReadingVisitor;
use sqlparser::ast::{BinaryOperator, Expr, Value};

/// Fails with `Unsupported` at such an expression.
pub(super) struct CaseLiterals<'a> {
    /// The types of the expression's inputs.
    pub inputs: &'a [ColumnType],
}

impl CaseLiterals<'_> {
    fn type_of(&self, expr: &Expr) -> Result<Option<ColumnType>> {
        Ok(expression::plan(&to_sql(expr.clone())?, self.inputs, Rules::old())
            .ok()
            .and_then(|planned| planned.result_type()))
    }
}

impl ReadingVisitor for CaseLiterals<'_> {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if let Expr::CompoundFieldAccess { root, .. } = expr
            && is_choice_or_concatenation(root)
            && self.type_of(root)?.is_some_and(ColumnType::is_json)
        {
            let error = Error::new(Code::Unsupported, "a subscript of this JSON expression needs cluster format 14");
            return Err(error.with_hint("use the operator ->"));
        }
        let Expr::Case { conditions, else_result, .. } = expr else { return Ok(()) };
        if !conditions.iter().map(|when| &when.result).chain(else_result.as_deref()).any(is_string_literal) {
            return Ok(());
        }
        if let Some(ty @ (ColumnType::Interval | ColumnType::Timestamp | ColumnType::TimestampTz)) =
            self.type_of(expr)?
        {
            let message = format!("a string as the result of a CASE of the type {ty} needs cluster format 14");
            return Err(Error::new(Code::Unsupported, message).with_hint("CAST the string to that type"));
        }
        Ok(())
    }
}

fn is_choice_or_concatenation(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_choice_or_concatenation(inner),
        Expr::Function(call) => {
            matches!(call.name.to_string().to_lowercase().as_str(), "coalesce" | "nullif" | "greatest" | "least")
        }
        _ => matches!(expr, Expr::Case { .. } | Expr::BinaryOp { op: BinaryOperator::StringConcat, .. }),
    }
}

fn is_string_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_string_literal(inner),
        Expr::Value(value) => !matches!(value.value, Value::Null | Value::Number(..) | Value::Boolean(_)),
        _ => false,
    }
}
