//! Binds INSERT, UPDATE, DELETE and MERGE. Each is a level of its own, whose first item is a row of the target.
//!
//! The clauses are bound in PostgreSQL's order, which decides the types of parameters.
//!
//! | | |
//! |---|---|
//! | `tree` | the typed tree of a write |
//! | `target` | the changed table, and the catalog's rules for it |
//! | `insert`, `conflict`, `implication` | INSERT; ON CONFLICT; the partial indexes that it can use |
//! | `update`, `assignments` | UPDATE and DELETE; the list after SET |
//! | `merge` | MERGE |
//! | `stored_values` | the new values of a write that the front end has turned into a query |

mod assignments;
mod conflict;
mod implication;
mod insert;
mod merge;
mod stored_values;
mod target;
mod tree;
mod update;

pub use target::{Generation, UniqueKey, WriteRules};
pub use tree::{
    Action, Assignments, ConflictAction, ConflictUpdate, MergeClause, NewRows, NewValue, OnConflict, Write,
};

use crate::Binder;
use crate::errors::{at, malformed, unsupported};
use crate::expressions::without_parentheses;
use crate::privileges::add_columns;
use crate::relation::{BoundQuery, Output, Query, Relation, Step};
use crate::scope::{Clause, NamedColumn, is_default_keyword};
use model::Result;
use scalar::{ColumnId, Expr, Type};
use sql_syntax::writes::DetachedClauses;
use sqlparser::ast::{self, SetExpr, Spanned, Statement};
use sqlparser::tokenizer::Span;
use target::Target;

/// The system column by which programs for PostgreSQL tell whether an upsert has inserted its row.
const XMAX: &str = "xmax";

/// The parser returns a write as the body of a query, which holds its WITH.
pub(crate) fn written_statement(body: &SetExpr) -> Option<&Statement> {
    match body {
        SetExpr::Insert(it) | SetExpr::Update(it) | SetExpr::Delete(it) | SetExpr::Merge(it) => Some(it),
        _ => None,
    }
}

/// The position of the first word of a write.
pub(crate) fn start_of(statement: &Statement) -> Span {
    match statement {
        Statement::Insert(insert) => insert.insert_token.0.span,
        Statement::Update(update) => update.update_token.0.span,
        Statement::Delete(delete) => delete.delete_token.0.span,
        Statement::Merge(merge) => merge.merge_token.0.span,
        _ => Span::empty(),
    }
}

/// A value before its cast to the type of its column.
struct Given {
    /// None for DEFAULT.
    value: Option<Expr>,
    /// Empty if the value is not written on its own.
    span: Span,
}

impl Given {
    fn all(outputs: Vec<Output>) -> Vec<Self> {
        outputs.into_iter().map(|output| Self { value: Some(output.value), span: Span::empty() }).collect()
    }
}

/// The first name or literal of an expression, or an empty span. The parser's own `span` recurses through all of it.
fn first_span(mut expr: &ast::Expr) -> Span {
    use ast::Expr as E;
    loop {
        expr = match expr {
            E::BinaryOp { left: first, .. }
            | E::Nested(first)
            | E::Cast { expr: first, .. }
            | E::UnaryOp { expr: first, .. }
            | E::CompoundFieldAccess { root: first, .. } => first,
            E::Identifier(_) | E::CompoundIdentifier(_) | E::Value(_) => return expr.span(),
            E::Function(function) => return function.name.span(),
            _ => return Span::empty(),
        }
    }
}

/// The result of RETURNING.
#[derive(Default)]
struct Returned {
    row: Vec<ColumnId>,
    xmax: Option<ColumnId>,
    outputs: Vec<Output>,
}

impl Target {
    fn write(self, input: Relation, old_row: Vec<ColumnId>, action: Action, returned: Returned) -> Query {
        let write = Write { table: self.table, old_row, returned_row: returned.row, xmax: returned.xmax, action };
        Query::new(input.then(Step::Write(Box::new(write))), returned.outputs)
    }
}

impl<'a> Binder<'a> {
    /// Like `bind_query`, and also binds a query whose body or whose WITH is a write.
    ///
    /// Errors: as `bind_query`; `Unsupported` for a table that has no `Catalog::write_rules`.
    pub fn bind_statement(mut self, statement: &'a ast::Query, detached: &'a DetachedClauses) -> Result<BoundQuery> {
        self.detached = Some(detached);
        self.bind_query(statement)
    }

    /// Like `bind_statement`, for an INSERT with DO REPLACE, which the parser has read as DO NOTHING.
    ///
    /// Errors: as `bind_statement`; `Unsupported` for another key than the primary one, and for a write in WITH.
    pub fn bind_replacement(mut self, statement: &'a ast::Query, detached: &'a DetachedClauses) -> Result<BoundQuery> {
        // The tree does not tell which of several INSERTs has had the clause.
        if statement.with.iter().flat_map(|with| &with.cte_tables).any(|it| written_statement(&it.query.body).is_some())
        {
            return Err(unsupported("DO REPLACE in a statement with a write in WITH"));
        }
        self.replaces = true;
        self.bind_statement(statement, detached)
    }

    /// Binds a query in a place that also takes a write: at the top of a statement, or in the WITH there.
    pub(crate) fn query_or_write(&mut self, query: &'a ast::Query) -> Result<Query> {
        let Some(statement) = written_statement(&query.body) else { return self.typed_query(query) };
        self.write(query, statement).map_err(at(start_of(statement)))
    }

    fn write(&mut self, query: &'a ast::Query, statement: &'a Statement) -> Result<Query> {
        let detached = self.detached.ok_or_else(|| unsupported("a write in this place"))?;
        if !sql_syntax::has_only_with(query) {
            return Err(malformed("a write takes none of the clauses that end a query"));
        }
        if matches!(statement, Statement::Merge(_)) && query.with.as_ref().is_some_and(|with| with.recursive) {
            return Err(malformed("MERGE takes no WITH RECURSIVE"));
        }
        self.with_clause(query.with.as_ref(), |binder| {
            binder.in_new_level(|binder| match statement {
                Statement::Insert(insert) => binder.insert(insert, detached),
                Statement::Update(update) => binder.update(update),
                Statement::Delete(delete) => binder.delete(delete),
                Statement::Merge(merge) => binder.merge(merge, detached),
                _ => Err(unsupported("this kind of statement")),
            })
        })
    }

    /// Binds the condition of a WHERE or a WHEN.
    fn row_condition(&mut self, written: Option<&'a ast::Expr>, clause: &'static str) -> Result<Option<Expr>> {
        let bind = |it| {
            self.in_clause(Clause::Plain(clause), |binder| binder.condition(it, clause)).map_err(at(first_span(it)))
        };
        written.map(bind).transpose()
    }

    fn given(&mut self, written: &'a ast::Expr) -> Result<Given> {
        let is_default = matches!(without_parentheses(written), ast::Expr::Identifier(it) if is_default_keyword(it));
        Ok(Given { value: (!is_default).then(|| self.expr(written)).transpose()?, span: first_span(written) })
    }

    /// Binds the values of a row, among which `t.*` stands for several.
    fn given_row(&mut self, row: impl IntoIterator<Item = &'a ast::Expr>) -> Result<Vec<Given>> {
        let mut values = Vec::new();
        for written in row {
            match self.expansion(without_parentheses(written)).transpose()? {
                Some(all) => values.extend(Given::all(all)),
                None => values.push(self.given(written)?),
            }
        }
        Ok(values)
    }

    /// The list sees the written row under the target's name, and after it the items that the level has.
    fn returning(
        &mut self,
        target: &Target,
        items: Option<&'a [ast::SelectItem]>,
        is_insert: bool,
    ) -> Result<Returned> {
        let Some(items) = items else { return Ok(Returned::default()) };
        let (mut item, row) = self.target_row(target)?;
        let has_xmax = is_insert && item.columns.iter().all(|column| column.name != XMAX);
        let xmax = has_xmax.then(|| self.new_column(Type::INT8));
        item.system_columns.extend(xmax.map(|id| NamedColumn { name: XMAX.into(), id }));
        self.level.items.insert(0, item);
        let outputs = self.in_clause(Clause::Plain("RETURNING"), |binder| binder.typed_outputs(items))?;
        self.level.items.remove(0);
        let xmax = xmax.filter(|id| self.columns[id.0].is_used);
        if xmax.is_some() {
            // A grant on single columns does not cover it.
            add_columns(&mut self.needs(target).select, 0..row.len());
        }
        Ok(Returned { row, xmax, outputs })
    }
}
