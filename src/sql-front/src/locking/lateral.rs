//! Takes apart a query whose second FROM item is a locking LATERAL subquery that reads the first:
//!
//! ```sql
//! SELECT c.id FROM lane l, LATERAL (SELECT id FROM car WHERE lane = l.id LIMIT l.room FOR UPDATE SKIP LOCKED) c
//! ```
//!
//! The subquery runs once for each *key*, the values of `l.id` and `l.room`. Both items are then replaced by their
//! rows, so that the statement joins exactly the outer rows for which it has locked others.

use model::{Error, Result};
use sql_cluster::result::ResultColumn;
use sql_syntax::fold_case;
use sql_syntax::parts::{alias, column, derived_table, quoted, select, without_joins};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{
    BinaryOperator, Distinct, Expr, JoinOperator, OrderBy, OrderByExpr, OrderByKind, Query, Select, SelectItem,
    SetExpr, TableAliasColumnDef, TableFactor,
};

const ROWS_RELATION: &str = "pico$locked";

#[derive(Clone)]
pub(crate) struct LockingLateral {
    pub enclosing: Query,
    outer: TableFactor,
    qualifier: String,
    pub subquery: Query,
    /// The columns of the outer item that the subquery reads.
    key: Vec<String>,
}

impl LockingLateral {
    /// Returns None for any other query. Only the outer columns that are written with their table are found.
    pub fn of(query: &mut Query) -> Option<Self> {
        let (outer, TableFactor::Derived { lateral: true, subquery, .. }) = first_items(query)? else { return None };
        if subquery.locks.is_empty() || !matches!(&*subquery.body, SetExpr::Select(_)) {
            return None;
        }
        let (outer, qualifier, mut subquery) = (outer.clone(), qualifier_of(outer)?, Query::clone(subquery));
        let mut references = OuterReferences { qualifier: &qualifier, key: Vec::new(), values: &[] };
        walk::change(&mut subquery, &mut references).ok()?;
        let key = references.key;
        (!key.is_empty()).then(|| Self { enclosing: query.clone(), outer, qualifier, subquery, key })
    }

    /// The operands of AND in the enclosing WHERE, unless an outer join may add rows for which they hold.
    pub fn conditions(&self) -> Vec<&Expr> {
        let SetExpr::Select(select) = &*self.enclosing.body else { return Vec::new() };
        let joins = select.from.iter().flat_map(|from| &from.joins).map(|join| &join.join_operator);
        let is_nullable = joins
            .into_iter()
            .any(|it| matches!(it, JoinOperator::Right(_) | JoinOperator::RightOuter(_) | JoinOperator::FullOuter(_)));
        let (mut left, mut found) = (Vec::from_iter(select.selection.iter().filter(|_| !is_nullable)), Vec::new());
        while let Some(condition) = left.pop() {
            match condition {
                Expr::BinaryOp { left: first, op: BinaryOperator::And, right } => left.extend([&**right, &**first]),
                Expr::Nested(inner) => left.push(inner),
                other => found.push(other),
            }
        }
        found
    }

    /// Builds the query of the outer rows that meet these conditions.
    pub fn outer_query(&self, conditions: &[&Expr]) -> Query {
        let conditions = conditions.iter().map(|condition| Expr::Nested(Box::new(Expr::clone(condition))));
        let all = vec![SelectItem::Wildcard(Default::default())];
        select(all, vec![without_joins(self.outer.clone())], conjunction(conditions))
    }

    /// Builds the query of the keys of some outer rows. Their order is that in which rows are locked.
    pub fn keys_query(&self, outer_rows: Query) -> Query {
        let columns = || self.key.iter().map(|name| column(&self.qualifier, name));
        let from = vec![without_joins(derived_table(outer_rows, alias(&self.qualifier)))];
        let mut query = select(columns().map(SelectItem::UnnamedExpr).collect(), from, None);
        if let SetExpr::Select(select) = &mut *query.body {
            select.distinct = Some(Distinct::Distinct);
        }
        let sorts = columns().map(|expr| OrderByExpr { expr, options: Default::default(), with_fill: None });
        Query {
            order_by: Some(OrderBy { kind: OrderByKind::Expressions(sorts.collect()), interpolate: None }),
            ..query
        }
    }

    /// Returns the subquery for the values of one key, which it also returns as its last columns.
    pub fn subquery_for(&self, values: &[Expr]) -> Result<Query> {
        let mut query = self.subquery.clone();
        walk::change(&mut query, &mut OuterReferences { qualifier: &self.qualifier, key: self.key.clone(), values })?;
        let named = |(at, value): (usize, &Expr)| SelectItem::ExprWithAlias {
            expr: value.clone(),
            alias: quoted(&format!("pico$key{at}")),
        };
        select_of(&mut query).ok_or_else(lost_items)?.projection.extend(values.iter().enumerate().map(named));
        Ok(query)
    }

    /// Returns the enclosing query over the outer rows, and over the rows of all keys, which have these columns.
    pub fn with_rows(&self, outer_rows: Query, locked_rows: Query, columns: &[ResultColumn]) -> Result<Query> {
        let (name, width) = (|at: usize| format!("c{at}"), columns.len().saturating_sub(self.key.len()));
        let mut known_as = alias(ROWS_RELATION);
        known_as.columns =
            (0..columns.len()).map(|at| TableAliasColumnDef { name: quoted(&name(at)), data_type: None }).collect();
        let items = columns.iter().take(width).enumerate().map(|(at, shown)| SelectItem::ExprWithAlias {
            expr: column(ROWS_RELATION, &name(at)),
            alias: quoted(&shown.name),
        });
        let matches = (width..).zip(&self.key).map(|(at, outer)| {
            let sides = [column(ROWS_RELATION, &name(at)), column(&self.qualifier, outer)];
            let [own, outer] = sides.map(Box::new);
            Expr::Nested(Box::new(Expr::IsNotDistinctFrom(own, outer)))
        });
        let rows =
            select(items.collect(), vec![without_joins(derived_table(locked_rows, known_as))], conjunction(matches));
        let mut query = self.enclosing.clone();
        let Some((outer, TableFactor::Derived { subquery, .. })) = first_items(&mut query) else {
            return Err(lost_items());
        };
        (*outer, **subquery) = (derived_table(outer_rows, alias(&self.qualifier)), rows);
        Ok(query)
    }
}

fn lost_items() -> Error {
    Error::internal("a locking LATERAL subquery has changed its structure")
}

fn conjunction(conditions: impl Iterator<Item = Expr>) -> Option<Expr> {
    let and = |left, right| Expr::BinaryOp { left: Box::new(left), op: BinaryOperator::And, right: Box::new(right) };
    conditions.reduce(and)
}

fn select_of(query: &mut Query) -> Option<&mut Select> {
    if let SetExpr::Select(select) = &mut *query.body { Some(select) } else { None }
}

/// The first two items of FROM, whether a comma or a join separates them.
fn first_items(query: &mut Query) -> Option<(&mut TableFactor, &mut TableFactor)> {
    let (first, others) = select_of(query)?.from.split_first_mut()?;
    let joined = first.joins.first_mut().map(|join| &mut join.relation);
    Some((&mut first.relation, joined.or(others.first_mut().map(|from| &mut from.relation))?))
}

fn qualifier_of(factor: &TableFactor) -> Option<String> {
    let name = match factor {
        TableFactor::Table { name, alias: None, .. } => name.0.last()?.as_ident()?,
        TableFactor::Table { alias, .. }
        | TableFactor::NestedJoin { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. } => &alias.as_ref()?.name,
        _ => return None,
    };
    Some(fold_case(name).text)
}

/// Collects the columns of the outer item in `key`, and replaces those that have one of the `values`.
struct OuterReferences<'a> {
    qualifier: &'a str,
    key: Vec<String>,
    values: &'a [Expr],
}

impl RewritingVisitor for OuterReferences<'_> {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        match qualifier_of(factor).is_some_and(|name| name == self.qualifier) {
            true => Err(Error::internal("an inner table hides the outer one")),
            false => Ok(()),
        }
    }

    /// A replaced column keeps its name in the result.
    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr @ Expr::CompoundIdentifier(parts)) = &*item
                && let [table, name] = &parts[..]
                && fold_case(table).text == self.qualifier
                && !self.values.is_empty()
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: name.clone() };
            }
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::CompoundIdentifier(parts) = &*expr else { return Ok(()) };
        let [table, name] = &parts[..] else { return Ok(()) };
        if fold_case(table).text != self.qualifier {
            return Ok(());
        }
        let name = fold_case(name).text;
        match self.key.iter().position(|known| *known == name) {
            Some(at) => self.values.get(at).into_iter().for_each(|value| *expr = value.clone()),
            None => self.key.push(name),
        }
        Ok(())
    }
}
