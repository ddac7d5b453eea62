//! Visitors for locking subqueries, which run before their statement and are replaced by their rows.

use crate::front::parse::template::parse_query_template;
use crate::result::{ResultType, RowSet};
use crate::syntax::parts::quoted;
use crate::syntax::{fold_case, literal};
use generics::walk::RewritingVisitor;
use model::msgpack::Reader;
use model::{Error, Result, Value};
use sqlparser::ast::{Expr, Query, SelectItem, SetExpr, TableFactor, With};
use std::collections::BTreeSet;

/// Finds the first query with a locking clause, and the names of the WITH queries that it might see.
#[derive(Default)]
pub(in crate::front) struct FirstLocking {
    pub query: Option<Query>,
    pub ctes: BTreeSet<String>,
}

impl FirstLocking {
    pub fn add_ctes(&mut self, with: Option<&With>) {
        self.ctes.extend(with.iter().flat_map(|with| &with.cte_tables).map(|cte| fold_case(&cte.alias.name).text));
    }
}

impl RewritingVisitor for FirstLocking {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        match self.query {
            Some(_) => {}
            None if query.locks.is_empty() => self.add_ctes(query.with.as_ref()),
            None => self.query = Some(query.clone()),
        }
        Ok(())
    }
}

/// Removes all locking clauses, and collects the queries that had them.
#[derive(Default)]
pub(in crate::front) struct StripLocks(pub Vec<Query>);

impl RewritingVisitor for StripLocks {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        if !query.locks.is_empty() {
            self.0.push(query.clone());
            query.locks.clear();
        }
        Ok(())
    }
}

/// Replaces the first occurrence of a query with its rows.
pub(in crate::front) struct ReplaceWithRows<'s> {
    /// None once it has been replaced.
    query: Option<Query>,
    set: &'s RowSet,
    rows: Vec<Vec<Expr>>,
    nulls: Vec<Expr>,
}

impl<'s> ReplaceWithRows<'s> {
    pub fn new(query: Query, set: &'s RowSet) -> Result<Self> {
        let nulls = set.columns.iter().map(|column| typed_null(column.ty)).collect::<Result<Vec<_>>>()?;
        let mut reader = Reader::new(&set.rows);
        let row = |_| {
            reader.array_len()?;
            nulls.iter().map(|null| Ok(typed(&reader.value()?, null))).collect()
        };
        Ok(Self { query: Some(query), set, rows: (0..set.count).map(row).collect::<Result<_>>()?, nulls })
    }

    fn take_if_same(&mut self, query: &Query) -> bool {
        self.query.take_if(|wanted| wanted == query).is_some()
    }
}

fn typed_null(ty: ResultType) -> Result<Expr> {
    let name: &str = match ty {
        ResultType::Array(Some(ty)) => &ty.to_string(),
        ResultType::Enum(ty) => &ty.to_string(),
        ResultType::Array(None) => return Ok(literal::expression(&Value::Null)),
        ResultType::Double => "double precision",
        other => other.name(),
    };
    if let SetExpr::Select(mut select) = *parse_query_template(&format!("SELECT CAST(NULL AS {name})"))?.body
        && let Some(SelectItem::UnnamedExpr(cast)) = select.projection.pop()
    {
        return Ok(cast);
    }
    Err(Error::internal("generated SQL is not SELECT"))
}

/// A literal with the type of `null`. That of a decimal keeps its own precision.
fn typed(value: &Value, null: &Expr) -> Expr {
    let mut cast = null.clone();
    match (&mut cast, value) {
        (Expr::Cast { expr, .. }, value) if !matches!(value, Value::Decimal(_)) => {
            **expr = literal::cast_operand(value)
        }
        _ => return literal::expression(value),
    }
    cast
}

impl RewritingVisitor for ReplaceWithRows<'_> {
    /// Uses plain values where it can, so that the statement finds its rows by key.
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match expr {
            _ if self.nulls.len() != 1 => {}
            Expr::Subquery(query) if self.rows.len() <= 1 && self.take_if_same(query) => {
                *expr = self.rows.first().unwrap_or(&self.nulls)[0].clone();
            }
            Expr::InSubquery { expr: left, subquery, negated }
                if !self.rows.is_empty() && self.take_if_same(subquery) =>
            {
                *expr = Expr::InList { expr: left.clone(), list: self.rows.concat(), negated: *negated };
            }
            _ => {}
        }
        Ok(())
    }

    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        if !self.take_if_same(query) {
            return Ok(());
        }
        let names: Vec<String> = (0..self.nulls.len()).map(|at| format!("c{at}")).collect();
        let condition = if self.rows.is_empty() { "WHERE false" } else { "" };
        *query = *parse_query_template(&format!("SELECT 1 FROM (VALUES (1)) AS v ({}) {condition}", names.join(", ")))?;
        let unexpected = || Error::internal("generated SQL has an unexpected structure");
        let SetExpr::Select(select) = &mut *query.body else { return Err(unexpected()) };
        let columns = names.iter().map(|name| Expr::Identifier(quoted(name))).zip(self.set.columns.iter());
        select.projection =
            columns.map(|(expr, column)| SelectItem::ExprWithAlias { expr, alias: quoted(&column.name) }).collect();
        let Some(TableFactor::Derived { subquery, .. }) = select.from.first_mut().map(|from| &mut from.relation) else {
            return Err(unexpected());
        };
        let SetExpr::Values(values) = &mut *subquery.body else { return Err(unexpected()) };
        let pattern = values.rows.pop().ok_or_else(unexpected)?;
        let rows = if self.rows.is_empty() { vec![self.nulls.clone()] } else { std::mem::take(&mut self.rows) };
        for content in rows {
            let mut row = pattern.clone();
            row.content = content;
            values.rows.push(row);
        }
        Ok(())
    }
}
