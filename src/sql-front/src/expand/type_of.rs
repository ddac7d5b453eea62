//! Tells the engine the types that `pg_typeof` has for a PostgreSQL client.
//!
//! The engine has no domains, and computes with integer literals as BIGINT. So a probe infers the type of the argument
//! as descriptions do, and the argument is wrapped in a call whose name has that type.

use crate::expand::function::ExpansionBudget;
use crate::expand::{probe, views};
use model::Result;
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::call::{TYPE_OF, WITH_TYPE_PREFIX, builtin_call};
use sql_syntax::fold_case;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectNamePart, Query};

/// The name of the stand-ins, for which a domain is inferred instead of its base type.
pub(crate) const PROBED_NAME: &str = "pico$typeof";

/// Returns the argument of `pg_typeof`, unless it is a literal or a parameter, whose type the engine knows.
pub(super) fn argument(expr: &mut Expr) -> Option<&mut Expr> {
    let Expr::Function(function) = expr else { return None };
    let ([ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) =
        (&function.name.0[..], &mut function.args)
    else {
        return None;
    };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(value))] = &mut list.args[..] else { return None };
    let is_type_of = name.value.len() == TYPE_OF.len() && fold_case(name).text == TYPE_OF;
    (is_type_of && !matches!(value, Expr::Value(_))).then_some(value)
}

/// Wraps the arguments whose types can be inferred. The calls of users' functions must have been expanded.
pub(super) fn add_inferred_types(query: &mut Query, schema: &dyn Schema) -> Result<()> {
    let Some(inference) = schema.type_inference() else { return Ok(()) };
    let mut probe = query.clone();
    replace_arguments(&mut probe, |number, value| Some(probe::stand_in(PROBED_NAME, number, vec![value.clone()])))?;
    let mut budget = ExpansionBudget::default();
    budget.probe_depth = 1;
    views::expand_views(&mut probe, schema, &mut budget)?;
    // The engine reports the errors of names.
    let Ok(types) = inference.argument_types(probe, &[]) else { return Ok(()) };
    replace_arguments(query, |number, value| match *types.get(&number)?.first()? {
        Type::UNKNOWN | Type::UNSPECIFIED => None,
        // The rows of RETURNING spell any string as VARCHAR.
        Type::VARCHAR if !matches!(value, Expr::Cast { .. }) => None,
        ty => Some(builtin_call(&format!("{WITH_TYPE_PREFIX}{}", ty.0), [value.clone()])),
    })
}

/// Calls `replacement` with the number and the argument of each call.
fn replace_arguments(query: &mut Query, replacement: impl Fn(usize, &Expr) -> Option<Expr>) -> Result<()> {
    struct Calls<F> {
        count: usize,
        replacement: F,
    }
    impl<F: Fn(usize, &Expr) -> Option<Expr>> RewritingVisitor for Calls<F> {
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            let Some(value) = argument(expr) else { return Ok(()) };
            if let Some(other) = (self.replacement)(self.count, value) {
                *value = other;
            }
            self.count += 1;
            Ok(())
        }
    }
    walk::change(query, &mut Calls { count: 0, replacement })
}
