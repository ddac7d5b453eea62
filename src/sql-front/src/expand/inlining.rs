//! Decides whether the body of a function can take the place of its calls, and prepares its query for that.

use crate::expand::variables::single_query;
use crate::expand::{strict, views};
use model::routine::{Language, Returns, Routine};
use model::{PrivilegeTarget, RequiredRights, Result};
use sql_cluster::Schema;
use sql_syntax::call::{self, ExprRewriteHazards};
use sql_syntax::locks::reject_locks;
use sql_syntax::plain_select;
use sql_syntax::walk::{self, ReadingVisitor, RewritingVisitor};
use sqlparser::ast::{self, BinaryOperator, Expr, Query, SelectItem, ValueWithSpan};
use std::collections::BTreeSet;

/// Returns the query of a function, with `$1`, `$2` and so on for its inputs; None if it needs the interpreter.
///
/// Errors: those of parsing the body.
pub(crate) fn inlinable_query(function: &Routine, schema: &dyn Schema) -> Result<Option<Box<Query>>> {
    let needs_interpreter = function.is_interpreted || function.has_row_parameters();
    if needs_interpreter || function.language != Language::Sql || function.returns == Returns::Nothing {
        return Ok(None);
    }
    let Some(mut query) = single_query(function, schema)? else { return Ok(None) };
    // The only placeholder beyond the inputs is that of CURRENT_USER.
    let mut highest = HighestPlaceholder(0);
    walk::change(&mut query, &mut highest)?;
    // A function that returns one row gives the first of its query, or NULLs.
    let is_one_row = !function.returns.is_set() && !matches!(function.returns, Returns::Value(_));
    let has_right_rows = !is_one_row || !function.is_strict && has_one_row(&query);
    let is_inlinable = highest.0 <= function.inputs().count() && has_right_rows && reject_locks(&query).is_ok();
    Ok(is_inlinable.then_some(query))
}

/// Whether the `inlinable_query` of a function names the same objects with this value of `search_path`.
///
/// Errors: those of parsing the body.
pub(crate) fn is_same_in_path(query: &Query, function: &Routine, path: &str, schema: &dyn Schema) -> Result<bool> {
    let with_path = Routine { settings: vec![("search_path".into(), path.into())], ..function.clone() };
    Ok(inlinable_query(&with_path, schema)?.is_some_and(|other| *other == *query))
}

/// Whether a function is one expression that may not read some argument. PostgreSQL does not evaluate it then.
pub(crate) fn may_skip_argument(function: &Routine, schema: &dyn Schema) -> bool {
    #[derive(Default)]
    struct Reads {
        placeholders: BTreeSet<usize>,
        has_branch: bool,
    }
    impl ReadingVisitor for Reads {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            match expr {
                Expr::Value(value) => self.placeholders.extend(placeholder_number(value)),
                Expr::Case { .. } | Expr::BinaryOp { op: BinaryOperator::And | BinaryOperator::Or, .. } => {
                    self.has_branch = true;
                }
                // A qualified name is that of a user's function, which may be inlined in turn.
                Expr::Function(call) => {
                    self.has_branch |= call.name.0.len() > 1 || call.name.to_string().eq_ignore_ascii_case("coalesce");
                }
                _ => {}
            }
            Ok(())
        }
    }
    let Ok(Some(query)) = inlinable_query(function, schema) else { return false };
    let mut reads = Reads::default();
    call::expression_of(&query).is_some_and(|expr| walk::read(expr, &mut reads).is_ok())
        && (reads.has_branch || reads.placeholders.len() < function.inputs().count())
}

/// Whether a query is a select list of plain values and nothing else.
fn has_one_row(query: &Query) -> bool {
    let is_plain = |item: &SelectItem| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
            !ExprRewriteHazards::of(expr, &|_| false).returns_rows
        }
        _ => false,
    };
    let select = plain_select(query).filter(|_| query.limit_clause.is_none());
    select.is_some_and(|it| it.from.is_empty() && it.selection.is_none() && it.projection.iter().all(is_plain))
}

/// Turns the placeholders of an `inlinable_query` into the parameters of `sql_syntax::call`, and applies STRICT and
/// SECURITY DEFINER to it.
pub(super) fn as_body_of_call(mut query: Box<Query>, function: &Routine) -> Result<Box<Query>> {
    struct Parameters;
    impl RewritingVisitor for Parameters {
        fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
            if let Some(at) = placeholder_number(value).and_then(|number| number.checked_sub(1)) {
                value.value = call::parameter(at);
            }
            Ok(())
        }
    }
    walk::change(&mut query, &mut Parameters)?;
    let is_scalar = matches!(function.returns, Returns::Value(_));
    let guarded_count = if function.is_strict { function.inputs().count() } else { 0 };
    let query = strict::with_null_argument_guard(query, guarded_count, is_scalar);
    if function.as_owner && !is_scalar { views::with_security_barrier(query) } else { Ok(query) }
}

fn placeholder_number(value: &ValueWithSpan) -> Option<usize> {
    let ast::Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix('$')?.parse().ok()
}

struct HighestPlaceholder(usize);

impl RewritingVisitor for HighestPlaceholder {
    fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
        self.0 = self.0.max(placeholder_number(value).unwrap_or(0));
        Ok(())
    }
}

/// Whether a query with these privileges calls a routine for whose name in the catalog `is_wanted` holds, directly or
/// through views and inlined functions. That routine need not exist yet.
pub(crate) fn reaches_routine(needs: &[RequiredRights], schema: &dyn Schema, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    let mut left: Vec<PrivilegeTarget> = needs.iter().map(|need| need.on.clone()).collect();
    let (mut relations, mut routines) = (BTreeSet::new(), BTreeSet::new());
    while let Some(target) = left.pop() {
        match target {
            PrivilegeTarget::Table(name) if relations.insert(name.clone()) => {
                let Some(view) = schema.view(&name) else { continue };
                left.extend(view.uses.iter().cloned().map(PrivilegeTarget::Table));
                left.extend(view.calls.iter().cloned().map(PrivilegeTarget::Routine));
            }
            PrivilegeTarget::Routine(name) if routines.insert(name.clone()) => {
                if is_wanted(&name) {
                    return true;
                }
                let Some(routine) = schema.routine(&name) else { continue };
                left.extend(routine.needs.iter().map(|need| need.on.clone()));
            }
            _ => {}
        }
    }
    false
}
