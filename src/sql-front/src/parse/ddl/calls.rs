//! Looks up the functions that the expressions of a table's definition call in the search path, and their operators.

use crate::parse::StatementParser;
use crate::parse::clauses::CallScope;
use crate::parse::name_scope::{NameKind, NameScope};
use crate::parse::shadowing::is_built_in_since_format_17;
use crate::program::user_calls::is_user_call;
use model::Result;
use sql_syntax::operators::replace_named_operator;
use sql_syntax::parts::quoted;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{Expr, Ident, ObjectName, ObjectNamePart};

/// Returns a copy of an expression in which the functions of other schemas than `public` have their stored names,
/// and `OPERATOR(+)` is the plain operator.
///
/// Errors: those of `NameScope::qualified`.
pub(super) fn resolve_calls(source: &StatementParser, expr: &Expr) -> Result<Expr> {
    let mut expr = with_plain_operators(expr)?;
    if let Some(names) = source.calls.names {
        walk::change(&mut expr, &mut Resolver { names, calls: &source.calls })?;
    }
    Ok(expr)
}

/// Returns a copy of an expression with `a + b` for `a OPERATOR(+) b`, as in a query.
pub(super) fn with_plain_operators(expr: &Expr) -> Result<Expr> {
    struct NamedOperators;
    impl RewritingVisitor for NamedOperators {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            replace_named_operator(expr);
            Ok(())
        }
    }
    let mut expr = expr.clone();
    walk::change(&mut expr, &mut NamedOperators).map(|()| expr)
}

struct Resolver<'n, 's> {
    names: &'n NameScope<'s>,
    calls: &'n CallScope<'s>,
}

impl Resolver<'_, '_> {
    /// Definitions could call a user's function before its name became built in, and still do.
    fn qualify_if_shadowed(&self, name: &mut ObjectName) {
        let [ObjectNamePart::Identifier(word)] = &name.0[..] else { return };
        let bare = fold_case(word).text;
        if is_built_in_since_format_17(&bare) && self.calls.is_unqualified(word.span.start) {
            match self.names.find_shadowing_function(&bare) {
                Some(stored) => *name = ObjectName::from(vec![Ident::new(PUBLIC_SCHEMA), quoted(&stored)]),
                None => self.calls.qualify_if_shadowed(name),
            }
        }
    }
}

impl RewritingVisitor for Resolver<'_, '_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some((_, cast)) = self.calls.contested_cast(expr) {
            *expr = cast;
        } else if let Expr::Function(call) = expr {
            self.calls.reject_contested(&call.name)?;
            self.qualify_if_shadowed(&mut call.name);
        }
        let is_of_user = is_user_call(expr);
        let (true, Expr::Function(call)) = (is_of_user, expr) else { return Ok(()) };
        let parts = call.name.0.iter().filter_map(ObjectNamePart::as_ident);
        let parts: Vec<String> = parts.map(|part| fold_case(part).text).collect();
        let stored = match &parts[..] {
            [name] => self.names.find(NameKind::Routine, name),
            [schema, name] if self.names.has_schema(schema) => {
                Some(self.names.qualified(NameKind::Routine, schema, name)?)
            }
            _ => None,
        };
        if let Some(stored) = stored.filter(|stored| Some(stored) != parts.last()) {
            call.name = ObjectName::from(vec![Ident::new(PUBLIC_SCHEMA), quoted(&stored)]);
        }
        Ok(())
    }
}
