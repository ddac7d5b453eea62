//! Decides whether the body of a function can take the place of its calls, and prepares its query for that.

use crate::expand::calls::WrittenCall;
use crate::expand::current_role::depends_on_current_role;
use crate::expand::first_row::limit_to_first_row;
use crate::expand::table_use::TableUse;
use crate::expand::variables::single_query;
use crate::expand::{strict, views};
use crate::parse::name_scope::may_name_catalog_namesake;
use model::routine::{Language, Returns, Routine};
use model::{PrivilegeTarget, RequiredRights, Result};
use sql_cluster::Schema;
use sql_syntax::call::{self, ExprRewriteHazards};
use sql_syntax::locks::reject_locks;
use sql_syntax::plain_select;
use sql_syntax::walk::{self, ReadingVisitor, RewritingVisitor};
use sqlparser::ast::{self, BinaryOperator, Expr, Query, SelectItem, TableFactor, ValueWithSpan};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the query of a function, with `$1`, `$2` and so on for its inputs; None if it needs the interpreter.
///
/// Errors: those of parsing the body.
pub(crate) fn inlinable_query(function: &Routine, schema: &dyn Schema) -> Result<Option<Box<Query>>> {
    let needs_interpreter =
        function.is_interpreted || function.has_row_parameters() || function.declared_types().next().is_some();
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

/// Whether the `inlinable_query` of a function names the objects of its stored privileges, with which the statement was
/// authorized. Those are the objects of its names in `public`.
pub(super) fn names_stored_objects(query: &Query, function: &Routine, schema: &dyn Schema) -> Result<bool> {
    let searches_others = !schema.has_plain_names() && !schema.search_path_in(function).is_only_public();
    let is_same = !searches_others || is_same_in_path(query, function, "public, pg_temp", schema)?;
    Ok(is_same && !may_name_catalog_namesake(&function.body, schema))
}

/// Returns the query that the binder may put in the place of a function's calls. `written` are the tables that the
/// statement's functions may write.
///
/// Errors: those of parsing the body.
pub(crate) fn query_for_binder(
    function: &Routine,
    written: &BTreeSet<String>,
    schema: &dyn Schema,
) -> Result<Option<Box<Query>>> {
    let Some(mut query) = inlinable_query(function, schema)? else { return Ok(None) };
    // A VOLATILE function must see the written rows, and inlined it would have the statement's snapshot.
    let sees_writes = function.is_volatile()
        && !written.is_empty()
        && !TableUse::of_routine(&function.name, schema).reads.is_disjoint(written);
    // Views, sequences and other functions would act as the statement's role.
    let is_indirect = |need: &RequiredRights| match &need.on {
        PrivilegeTarget::Table(name) => schema.view(name).is_some(),
        other => matches!(other, PrivilegeTarget::Routine(_) | PrivilegeTarget::Sequence(_)),
    };
    if sees_writes
        || !names_stored_objects(&query, function, schema)?
        || function.as_owner && (function.needs.iter().any(is_indirect) || depends_on_current_role(&mut query, schema)?)
        || has_volatile_subquery(&query, function, schema)
    {
        return Ok(None);
    }
    if matches!(function.returns, Returns::Value(_)) {
        limit_to_first_row(&mut query, function, schema);
    }
    Ok(Some(query))
}

/// The engine runs a subquery once for each distinct outer row, which would be too rarely for a volatile one.
fn has_volatile_subquery(query: &Query, function: &Routine, schema: &dyn Schema) -> bool {
    let has_subquery = |expr: &Expr| ExprRewriteHazards::of(expr, &|_| false).has_subquery;
    if matches!(function.returns, Returns::Value(_)) && call::expression_of(query).is_some_and(|it| !has_subquery(it)) {
        return false;
    }
    let is_volatile = |query: Box<Query>| ExprRewriteHazards::of(&Expr::Subquery(query), &|_| false).is_volatile;
    let calls_volatile = |name: &str| {
        let called = schema.routine(name).filter(|called| called.is_volatile());
        called.is_some_and(|called| inlinable_query(&called, schema).ok().flatten().is_none_or(is_volatile))
    };
    is_volatile(Box::new(query.clone())) || reaches_routine(&function.needs, schema, &calls_volatile)
}

/// The functions that a query calls and that may write.
pub(crate) fn volatile_calls(query: &mut Query, schema: &dyn Schema) -> Result<Vec<PrivilegeTarget>> {
    struct Finder<'a>(&'a dyn Schema, Vec<Arc<Routine>>);
    impl RewritingVisitor for Finder<'_> {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            self.1.extend(WrittenCall::of_expr(expr, self.0).into_iter().flat_map(|call| call.functions));
            Ok(())
        }

        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            self.1.extend(WrittenCall::of_table(factor, self.0).into_iter().flat_map(|call| call.functions));
            Ok(())
        }
    }
    let mut finder = Finder(schema, Vec::new());
    if schema.has_routines() {
        walk::change(query, &mut finder)?;
    }
    // An inlined function writes only through another one.
    let calls_others = |it: &Routine| it.needs.iter().any(|need| matches!(need.on, PrivilegeTarget::Routine(_)));
    let writers = finder.1.iter().filter(|it| it.is_volatile() && (it.is_interpreted || calls_others(it)));
    Ok(writers.map(|function| PrivilegeTarget::Routine(function.name.clone())).collect())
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
