//! Looks up the functions that the expressions of a table's definition call in the search path.

use crate::parse::StatementParser;
use crate::parse::name_scope::{NameKind, NameScope};
use crate::program::user_calls::is_user_call;
use model::Result;
use sql_syntax::parts::quoted;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{Expr, Ident, ObjectName, ObjectNamePart};

/// Returns a copy of an expression in which the functions of other schemas than `public` have their stored names.
///
/// Errors: those of `NameScope::qualified`.
pub(super) fn resolve_calls(source: &StatementParser, expr: &Expr) -> Result<Expr> {
    let mut expr = expr.clone();
    if let Some(names) = source.calls.names {
        walk::change(&mut expr, &mut Resolver(names))?;
    }
    Ok(expr)
}

struct Resolver<'n, 's>(&'n NameScope<'s>);

impl RewritingVisitor for Resolver<'_, '_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let is_of_user = is_user_call(expr);
        let (true, Expr::Function(call)) = (is_of_user, expr) else { return Ok(()) };
        let parts = call.name.0.iter().filter_map(ObjectNamePart::as_ident);
        let parts: Vec<String> = parts.map(|part| fold_case(part).text).collect();
        let stored = match &parts[..] {
            [name] => self.0.find(NameKind::Routine, name),
            [schema, name] if self.0.has_schema(schema) => Some(self.0.qualified(NameKind::Routine, schema, name)?),
            _ => None,
        };
        if let Some(stored) = stored.filter(|stored| Some(stored) != parts.last()) {
            call.name = ObjectName::from(vec![Ident::new(PUBLIC_SCHEMA), quoted(&stored)]);
        }
        Ok(())
    }
}
