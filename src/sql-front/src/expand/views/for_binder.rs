//! Gives the binder the query of a view, and the condition of a domain's constraint.
//!
//! A view is stored after the engine's name resolution, so that the callers of all protocols can read it. The binder
//! gets the standard SQL for the internal forms in that text.

use super::{EXPANDED_BYTES_MAX, EXPANSIONS_MAX, hides_rows, parse_view_query, referenced_relations, standard_forms};
use crate::expand::calls::keep_functions;
use crate::parse::old_rules::keep_meaning_of_view;
use crate::parse::parse_stored;
use crate::statement::Statement;
use binder::ViewDescription;
use model::program::Step;
use model::routine::Returns;
use model::{Check, Code, Error, Result, Routine, Value, View};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::parts::quoted;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{AccessExpr, Expr, ObjectNamePart, Query, SetExpr, Subscript};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Describes the views of one statement. Each reference parses its view again, so their number and size are limited.
#[derive(Default)]
pub struct ViewReader {
    count: Cell<usize>,
    bytes: Cell<usize>,
}

impl ViewReader {
    /// Errors: `LimitExceeded`.
    pub fn describe(&self, view: &View, schema: &dyn Schema) -> Result<ViewDescription> {
        self.charge(view)?;
        let mut query = parse_view_query(view)?;
        keep_meaning_of_view(&mut query, view.rules, Rules::of_query(schema).recorded)?;
        if !view.is_qualified() {
            restore_for_binder(&mut query, schema)?;
        }
        keep_functions(&mut query, &|name| view.calls.iter().any(|called| called == name), schema)?;
        Ok(ViewDescription {
            name: view.name.clone(),
            query: *query,
            columns: view.columns.iter().map(|(_, name)| name.clone()).collect(),
            // The catalog checks the owner's privileges when they or the view change.
            owner: None,
            is_barrier: hides_rows(view, schema),
        })
    }

    fn charge(&self, view: &View) -> Result<()> {
        self.count.set(self.count.get() + 1);
        self.bytes.set(self.bytes.get() + view.text.len());
        let message = if self.count.get() > EXPANSIONS_MAX {
            format!("a statement reads at most {EXPANSIONS_MAX} views")
        } else if self.bytes.get() > EXPANDED_BYTES_MAX {
            format!("the views that a statement reads have at most {} MiB of text together", EXPANDED_BYTES_MAX >> 20)
        } else {
            return Ok(());
        };
        Err(Error::new(Code::LimitExceeded, message))
    }
}

/// Whether the query of any view that `query` reads, directly or through others, passes a test.
pub(crate) fn reads_view_that(
    query: &Query,
    schema: &dyn Schema,
    test: impl Fn(&Query) -> Result<bool>,
) -> Result<bool> {
    let (mut pending, mut seen) = (Vec::from_iter(referenced_relations(query)?), BTreeSet::new());
    while let Some(name) = pending.pop() {
        model::budget::checkpoint();
        let Some(view) = schema.view(&name).filter(|_| seen.insert(name)) else { continue };
        if test(&*parse_view_query(&view)?)? {
            return Ok(true);
        }
        pending.extend(view.uses.iter().cloned());
    }
    Ok(false)
}

/// Parses the condition of a constraint.
///
/// Errors: `Internal` for a text that is no expression.
pub fn check_for_binder(check: &Check, schema: &dyn Schema) -> Result<Expr> {
    let malformed = || Error::internal(format!("the constraint \"{}\" is not an expression", check.name));
    let Statement::Query(mut query) = parse_stored(&format!("SELECT 1 WHERE {}", check.program.text))? else {
        return Err(malformed());
    };
    let rules =
        check.program.steps.iter().find_map(|step| if let Step::Sql(it) = step { Some(it.rules()) } else { None });
    if let Some(rules) = rules {
        keep_meaning_of_view(&mut query, rules, Rules::of_query(schema).recorded)?;
    }
    let SetExpr::Select(select) = *query.body else { return Err(malformed()) };
    select.selection.ok_or_else(malformed)
}

/// Replaces the internal forms in a query whose names the engine has resolved.
pub(crate) fn restore_for_binder(query: &mut Query, schema: &dyn Schema) -> Result<()> {
    standard_forms::restore(query)?;
    walk::change(query, &mut RecordForms(schema))
}

/// Rewrites the forms for records that a printed view keeps.
struct RecordForms<'a>(&'a dyn Schema);

impl RecordForms<'_> {
    fn returns_row(&self, mut expr: &Expr) -> bool {
        while let Expr::Nested(inner) = expr {
            expr = inner;
        }
        let Expr::Function(call) = expr else { return false };
        let has_fields = |it: &Arc<Routine>| it.has_row_outputs() || !matches!(it.returns, Returns::Value(_));
        // The parser qualifies every call that may be user-defined.
        let [_, .., ObjectNamePart::Identifier(name)] = &call.name.0[..] else { return false };
        self.0.routines_named(&fold_case(name).text).iter().any(has_fields)
    }
}

impl RewritingVisitor for RecordForms<'_> {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some(row) = standard_forms::row_constructor(expr) {
            *expr = row;
        } else if let Some(rows) = standard_forms::without_first_break(expr) {
            *expr = rows;
        } else if let Some(elements) = standard_forms::element_texts(expr)? {
            *expr = elements;
        } else if let Expr::CompoundFieldAccess { root, access_chain } = expr
            && let Some(first) = access_chain.first_mut()
            && let AccessExpr::Subscript(Subscript::Index { index }) = first
            && let Some(Ok(Value::Text(field))) = literal::constant_value(index)
            && self.returns_row(root)
        {
            *first = AccessExpr::Dot(Expr::Identifier(quoted(&field)));
        }
        Ok(())
    }
}
