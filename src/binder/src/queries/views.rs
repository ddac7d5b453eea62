//! Views. Each use of one becomes a subquery in FROM.
//!
//! Its query gets a binder of its own, which adds to the statement's columns and counts toward its limits, but sees
//! none of its names or parameters. The user needs privileges on the view, and its owner on the relations that it
//! reads.

use super::locking::ItemKind;
use crate::errors::invalid;
use crate::relation::{Query, Relation, Source, Step};
use crate::scope::FromItem;
use crate::{Binder, TableDescription};
use model::{Error, Result, sqlstate};
use sqlparser::ast;
use std::mem::swap;
use std::sync::Arc;

#[derive(Debug)]
pub struct ViewDescription {
    /// No table has the same one.
    pub name: String,
    /// It must mean the same for any search path, and have no `*` that a later change of a table has widened.
    pub query: ast::Query,
    /// The names of the first columns. The others keep those of the query.
    pub columns: Vec<String>,
    /// The role whose privileges the query needs. None for the statement's user, as with `security_invoker`.
    pub owner: Option<String>,
    /// Whether its rows end in `Step::Barrier`.
    pub is_barrier: bool,
}

impl Binder<'_> {
    /// `name` is that of the item in FROM.
    pub(super) fn view(
        &mut self,
        view: &ViewDescription,
        name: Option<String>,
    ) -> Result<((Relation, FromItem), ItemKind)> {
        let mut query = self.view_query(view)?;
        let (lockable, mut columns) = (std::mem::take(&mut query.lockable), query.fields());
        columns.iter_mut().zip(&view.columns).for_each(|(column, name)| column.name.clone_from(name));
        if view.is_barrier {
            query.relation = query.relation.then(Step::Barrier);
        }
        let table = Arc::new(TableDescription { name: view.name.clone(), columns, primary_key: Vec::new() });
        let (rows, table_use) = self.stored_rows(Source::Derived(Box::new(query)), &table, name)?;
        Ok((rows, ItemKind::View(table_use, lockable)))
    }

    fn view_query(&mut self, view: &ViewDescription) -> Result<Query> {
        if self.views.contains(&view.name) {
            let message = format!("infinite recursion detected in the view \"{}\"", view.name);
            return Err(invalid(sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
        let mut inner = Box::new(Binder::new(self.catalog, self.style, Vec::new()));
        inner.role.clone_from(&view.owner);
        self.exchange_statement(&mut inner);
        inner.views.push(view.name.clone());
        let query = inner.typed_query(&view.query);
        inner.views.pop();
        self.exchange_statement(&mut inner);
        if !inner.parameters.is_empty() || query.as_ref().is_ok_and(|it| it.outputs.len() < view.columns.len()) {
            return Err(Error::internal(format!("the view \"{}\" has parameters or lacks columns", view.name)));
        }
        query
    }

    /// Exchanges the state that belongs to the whole statement, and keeps that of the scope.
    pub(crate) fn exchange_statement(&mut self, other: &mut Binder<'_>) {
        swap(&mut self.columns, &mut other.columns);
        swap(&mut self.subqueries, &mut other.subqueries);
        swap(&mut self.with_queries, &mut other.with_queries);
        swap(&mut self.table_uses, &mut other.table_uses);
        swap(&mut self.views, &mut other.views);
        swap(&mut self.depth, &mut other.depth);
        swap(&mut self.nodes, &mut other.nodes);
    }
}
