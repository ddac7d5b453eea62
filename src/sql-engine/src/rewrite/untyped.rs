//! Hides the type of string literals that take the type of other values, as in `coalesce(day, '2024-01-01')`.
//!
//! DataFusion's planner takes such a literal for text, and rejects the expression or gives it the wrong type. It takes
//! `untyped('2024-01-01')` for a NULL. `plan::semantics` removes the call and converts the literal.

use crate::rewrite::{call, is_text_literal, null};
use model::Result;
use sql_functions::functions::markers::{CHOOSING_FUNCTIONS, UNTYPED_FUNCTION};
use sql_syntax::parameter::{ParameterType, Parameters};
use sql_syntax::walk;
use sqlparser::ast::{Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Query, Value};

/// Marks the string literals and string parameters among the arguments of `CHOOSING_FUNCTIONS`. They stay text if no
/// other value has a type.
pub fn mark_literals(query: &mut Query, parameters: Option<&Parameters>) -> Result<()> {
    walk::change(query, &mut Marker { parameters })
}

struct Marker<'a> {
    parameters: Option<&'a Parameters>,
}

impl Marker<'_> {
    fn is_string(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Nested(inner) => self.is_string(inner),
            Expr::Value(value) => match (&value.value, self.parameters) {
                (Value::Placeholder(name), Some(parameters)) => {
                    let ty = parameters.argument(name).and_then(|at| parameters.types.get(at));
                    matches!(ty, Some((ParameterType::Text { .. }, false)))
                }
                _ => is_text_literal(expr),
            },
            _ => false,
        }
    }
}

impl walk::RewritingVisitor for Marker<'_> {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = expr else { return Ok(()) };
        if !CHOOSING_FUNCTIONS.contains(&name.to_string().as_str()) {
            return Ok(());
        }
        let values = list.args.iter_mut().filter_map(|arg| match arg {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
            _ => None,
        });
        let (strings, others): (Vec<_>, Vec<_>) = values.partition(|value| self.is_string(value));
        if !others.iter().all(|other| is_null(other)) {
            for string in strings {
                *string = call(UNTYPED_FUNCTION, vec![std::mem::replace(string, null())]);
            }
        }
        Ok(())
    }
}

fn is_null(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_null(inner),
        expr => matches!(expr, Expr::Value(value) if value.value == Value::Null),
    }
}
