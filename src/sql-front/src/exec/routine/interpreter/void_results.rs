//! The value of a function that returns `void`, for a PostgreSQL client.
//!
//! It is empty for PL/pgSQL and for built-in functions. For an SQL function PostgreSQL gives NULL, unless it inlines the
//! function, and the call in the body gives an empty value.

use super::Interpreter;
use crate::body::Body;
use crate::expand::calls::functions_named;
use crate::statement::Statement;
use model::routine::{Language, NESTING_DEPTH_MAX, Returns, Routine};
use scalar::table::Pattern;
use scalar::{Base, Entry, builtins};
use sql_syntax::call::{ExprRewriteHazards, expression_of};
use sql_syntax::fold_case;
use sqlparser::ast::{Expr, Function};
use std::sync::Arc;

/// The call in a body that is only `SELECT f(...)`, if PostgreSQL may put it in the place of the function.
fn inlined_call<'b>(routine: &Routine, body: &'b Body) -> Option<&'b Function> {
    // A STRICT function is inlined only if its body is strict in each parameter, which few are.
    let is_strict = routine.is_strict && routine.inputs().next().is_some();
    let is_plain = body.block.steps.len() == 1 && !is_strict && !routine.as_owner && routine.settings.is_empty();
    let Statement::Query(query) = &*body.statements().next().filter(|_| is_plain)?.tree else { return None };
    let mut expr = expression_of(query).filter(|expr| !ExprRewriteHazards::of(expr, &|_| false).has_subquery)?;
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    if let Expr::Function(call) = expr { Some(call) } else { None }
}

fn is_void(entry: &Entry) -> bool {
    matches!(&entry.signature.result, Pattern::Exact(ty) if ty.base() == Base::VOID)
}

impl Interpreter<'_> {
    /// False for a function with another result.
    pub(super) fn is_void_null(&self) -> bool {
        self.routine.returns == Returns::Nothing
            && self.routine.language == Language::Sql
            && self.schema().uses_binder()
            && !self.inlines_to_empty_value(self.routine, &self.compiled.body, 0)
    }

    fn inlines_to_empty_value(&self, routine: &Routine, body: &Body, depth: usize) -> bool {
        let Some(call) = inlined_call(routine, body).filter(|_| depth < NESTING_DEPTH_MAX) else { return false };
        let schema = self.schema();
        let Some(called) = functions_named(&call.name, &*schema) else {
            let name = call.name.0.last().and_then(|part| part.as_ident()).map(|name| fold_case(name).text);
            return routine.is_volatile() && name.is_some_and(|name| builtins().by_name(&name).any(is_void));
        };
        let gives_empty_value = |callee: &Arc<Routine>| {
            let compiled = || self.scope.execution("", &[]).executor.procedure(callee, &*schema);
            callee.language != Language::Sql
                || compiled().is_ok_and(|it| self.inlines_to_empty_value(callee, &it.compiled.body, depth + 1))
        };
        let callee = called.functions.iter().find(|callee| callee.returns == Returns::Nothing);
        callee.is_some_and(|callee| (routine.is_volatile() || !callee.is_volatile()) && gives_empty_value(callee))
    }
}
