//! Lowers a type's name that is called as a function, such as `date(created_at)`, to a CAST.
//!
//! A user-defined function of such a name keeps the calls that `parse::shadowing` has left to it. Definitions store the
//! CAST, so that a later function cannot take them over.

use crate::parse::cast_names::cast_of_call;
use model::Result;
use sql_cluster::Schema;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::printing::to_sql;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::Expr;
use sqlparser::parser::Parser;

/// Returns the name and the CAST of such a call; None for any other expression.
pub(super) fn lowered(expr: &Expr, schema: &dyn Schema) -> Option<(String, Expr)> {
    cast_of_call(expr, |name| schema.routines_named(name).is_empty())
}

/// Lowers all such calls in the text of an expression. Its syntax errors are left to its other readers.
pub(crate) fn lower_in_text(text: &mut String, schema: &dyn Schema) -> Result<()> {
    let parsed = Parser::new(&PicodataDialect).try_with_sql(text).and_then(|mut parser| parser.parse_expr());
    let Ok(mut expr) = parsed else { return Ok(()) };
    sql_syntax::balance::balance(&mut expr);
    let written = expr.clone();
    lower_all(&mut expr, schema)?;
    if expr != written {
        *text = to_sql(expr)?;
    }
    Ok(())
}

/// Lowers all such calls in a tree.
pub(crate) fn lower_all(tree: &mut impl walk::Tree, schema: &dyn Schema) -> Result<()> {
    struct Lowering<'a>(&'a dyn Schema);
    impl RewritingVisitor for Lowering<'_> {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Some((_, cast)) = lowered(expr, self.0) {
                *expr = cast;
            }
            Ok(())
        }
    }
    walk::change(tree, &mut Lowering(schema))
}
