//! The calls of users' functions in the expressions of a table's definition.
//!
//! Such an expression is stored with its text as written, and with the steps of a copy in which the functions are
//! inlined. The compiler has no catalog, so `ddl::function_calls` hands it both as `[inlined](written, inlined)`. The
//! dialect has no names in brackets, so no SQL text can contain that call.

use super::session_calls::reads_session;
use super::{ExprContext, Scope, parse_text};
use model::program::Step;
use model::{ColumnType, CompiledExpression, Result};
use sql_syntax::call::builtin_call;
use sql_syntax::extension_calls::ExtensionCall;
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::printing::to_sql;
use sql_syntax::walk::{self, ReadingVisitor, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, ObjectNamePart};

fn pair_name() -> ObjectName {
    ObjectName::from(vec![Ident::with_quote('[', "inlined")])
}

/// Builds the expression that is stored as `written`, and computed as `inlined`.
pub(crate) fn with_inlined_form(written: Expr, inlined: Expr) -> Expr {
    let mut pair = builtin_call("", [written, inlined]);
    if let Expr::Function(function) = &mut pair {
        function.name = pair_name();
    }
    pair
}

fn both_forms(expr: &Expr) -> Option<(&Expr, &Expr)> {
    let Expr::Function(function) = expr else { return None };
    let FunctionArguments::List(list) = &function.args else { return None };
    match &list.args[..] {
        [
            FunctionArg::Unnamed(FunctionArgExpr::Expr(written)),
            FunctionArg::Unnamed(FunctionArgExpr::Expr(inlined)),
        ] if function.name == pair_name() => Some((written, inlined)),
        _ => None,
    }
}

/// Returns an expression as its author wrote it.
pub(crate) fn written_form(expr: &Expr) -> &Expr {
    both_forms(expr).map_or(expr, |(written, _)| written)
}

/// Returns the copy with inlined functions, if the expression has one.
pub(crate) fn inlined_form(expr: &Expr) -> Option<&Expr> {
    both_forms(expr).map(|(_, inlined)| inlined)
}

/// Whether an expression is a call that can only be that of a user's function.
pub(crate) fn is_user_call(expr: &Expr) -> bool {
    let Expr::Function(function) = expr else { return false };
    let is_built_in = match &function.name.0[..] {
        [ObjectNamePart::Identifier(name)] => is_callable_by_users(&fold_case(name).text),
        _ => false,
    };
    !is_built_in && ExtensionCall::of(expr).is_none()
}

/// Qualifies the calls that can only be those of users' functions, as the parser does in a query. Returns whether there
/// are any.
pub(crate) fn qualify_user_calls(expr: &mut Expr) -> bool {
    struct Qualifier(bool);
    impl RewritingVisitor for Qualifier {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if is_user_call(expr)
                && let Expr::Function(function) = expr
            {
                if function.name.0.len() == 1 {
                    function.name.0.insert(0, ObjectNamePart::Identifier(Ident::new(PUBLIC_SCHEMA)));
                }
                self.0 = true;
            }
            Ok(())
        }
    }
    let mut qualifier = Qualifier(false);
    walk::change(expr, &mut qualifier).is_ok() && qualifier.0
}

/// Returns the expression of a program, if it calls users' functions.
pub(crate) fn parse_if_calling(program: &CompiledExpression) -> Option<Expr> {
    let mut expr = parse_text(program)?;
    qualify_user_calls(&mut expr).then_some(expr)
}

/// Like `parse_if_calling`, and also for a default that reads the session.
pub(crate) fn parse_if_postponed(default: &CompiledExpression) -> Option<Expr> {
    let mut expr = parse_text(default)?;
    (qualify_user_calls(&mut expr) || reads_session(&expr)).then_some(expr)
}

/// Returns the expression that the steps of a program compute, if it calls users' functions.
pub(crate) fn parse_inlined(program: &CompiledExpression) -> Option<Expr> {
    parse_if_calling(program)?;
    parse_text(&CompiledExpression { text: program.sql_step()?.text().to_owned(), steps: Vec::new() })
}

/// Returns the stand-in for an expression that calls users' functions, or a default that reads the session. The
/// parser cannot compile them. It has the text and the columns, and `ddl::function_calls` replaces it. None for any
/// other expression.
///
/// Errors: those of an unknown column.
pub(crate) fn postponed(expr: &Expr, scope: Scope<'_>) -> Result<Option<CompiledExpression>> {
    let mut expr = expr.clone();
    let may_read_session = scope.context == ExprContext::Default && scope.form.rules().uses_binder();
    if !(qualify_user_calls(&mut expr) || may_read_session && reads_session(&expr)) {
        return Ok(None);
    }
    let steps = column_inputs(&expr, scope)?.into_iter().map(|(step, _)| step).collect();
    Ok(Some(CompiledExpression { text: to_sql(expr)?, steps }))
}

/// Returns the step and the type of each column that an expression names, in the order of their first occurrence.
pub(super) fn column_inputs(expr: &Expr, scope: Scope<'_>) -> Result<Vec<(Step, ColumnType)>> {
    struct Finder<'a>(Scope<'a>, Vec<(Step, ColumnType)>);
    impl ReadingVisitor for Finder<'_> {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            let name = match expr {
                Expr::Identifier(name) => Some(name),
                Expr::CompoundIdentifier(parts) => parts.last(),
                _ => None,
            };
            let Some(name) = name else { return Ok(()) };
            let (position, ty) = self.0.column(&fold_case(name).text)?;
            let input = (Step::Column(position), ty);
            if !self.1.contains(&input) {
                self.1.push(input);
            }
            Ok(())
        }
    }
    let mut finder = Finder(scope, Vec::new());
    walk::read(expr, &mut finder)?;
    Ok(finder.1)
}
