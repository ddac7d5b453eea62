//! Splits `SET (a, b) = (SELECT ...)` into a subquery for each column.
//!
//! All of them see the same rows, because the statement writes nothing until it has finished reading. But an item of a
//! select list can depend on the others: they may make the query an aggregate, or name its sort key. Each subquery then
//! reads its column from the whole query.

use model::{Code, Error, Result, Value};
use scalar::table::Kind;
use sql_cluster::Schema;
use sql_syntax::call::{ExprRewriteHazards, builtin_call};
use sql_syntax::parts::{self, alias, derived_table, quoted, without_joins};
use sql_syntax::{fold_case, literal, walk};
use sqlparser::ast::{
    Expr, Function, GroupByExpr, Ident, OrderByKind, Query, Select, SelectItem, SetExpr, TableAliasColumnDef,
    TableFactor,
};

/// The maximum total number of expressions in all copies of the query.
const COPIED_EXPRS_MAX: usize = 250_000;
const ROW_RELATION: &str = "pico$row";

/// Counts the expressions of a query.
struct ExprCounter {
    left: usize,
}

impl walk::ReadingVisitor for ExprCounter {
    fn enter_expr(&mut self, _: &Expr) -> Result<()> {
        self.left = self.left.checked_sub(1).ok_or_else(|| {
            let message = "SET (a, b, ...) = (SELECT ...) is too large for this many columns";
            Error::new(Code::LimitExceeded, message).with_hint("write UPDATE ... FROM")
        })?;
        Ok(())
    }
}

/// Errors: `InvalidStatement` for another number of columns; `Unsupported`; `LimitExceeded`.
pub(super) fn subquery_for_each_column(query: &Query, width: usize) -> Result<Vec<Expr>> {
    let unsupported = |what: &str| {
        let error = Error::new(Code::Unsupported, format!("SET (a, b) = (SELECT ...) with {what} is not supported"));
        error.with_hint("write UPDATE ... FROM")
    };
    let count = column_count(&query.body).ok_or_else(|| unsupported("a wildcard"))?;
    if count != width {
        return Err(Error::new(Code::InvalidStatement, format!("SET assigns {count} values to {width} columns")));
    }
    walk::read(query, &mut ExprCounter { left: COPIED_EXPRS_MAX / width.max(1) })?;
    if width > 1 && chooses_row_at_random(query) {
        return Err(unsupported("a volatile function outside its select list"));
    }
    let column = |at| with_only_item(query, at, None).unwrap_or_else(|| column_of_whole(query, at, width));
    Ok((0..width).map(|at| Expr::Subquery(Box::new(column(at)))).collect())
}

/// None if the query has a wildcard.
fn column_count(mut body: &SetExpr) -> Option<usize> {
    let is_one = |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. });
    loop {
        body = match body {
            SetExpr::Select(select) => return select.projection.iter().all(is_one).then_some(select.projection.len()),
            SetExpr::Values(values) => return values.rows.first().map(|row| row.content.len()),
            SetExpr::Query(inner) => &inner.body,
            SetExpr::SetOperation { left, .. } => left,
            _ => return None,
        };
    }
}

/// Whether the copies of a query could find different rows.
fn chooses_row_at_random(query: &Query) -> bool {
    let mut rest = query.clone();
    if let SetExpr::Select(select) = &mut *rest.body {
        select.projection.clear();
    }
    ExprRewriteHazards::of(&Expr::Subquery(Box::new(rest)), &|_| false).is_volatile
}

/// Takes the other items out of a subquery that `subquery_for_each_column` has left whole, if the schema shows that
/// its own item does not need them. So their functions are not called again for each column.
pub(crate) fn drop_other_items(value: &mut Expr, schema: &dyn Schema) {
    let Expr::Subquery(outer) = value else { return };
    let SetExpr::Select(select) = &*outer.body else { return };
    if let ([from], [SelectItem::UnnamedExpr(item)]) = (&select.from[..], &select.projection[..])
        && let TableFactor::Derived { subquery, alias: Some(row), .. } = &from.relation
        && row.name.value == ROW_RELATION
        && let Some(at) = row.columns.iter().position(|it| *item == parts::column(ROW_RELATION, &it.name.value))
        && let Some(only) = with_only_item(subquery, at, Some(schema))
    {
        **outer = only;
    }
}

/// Returns a query with the same rows and only one of the columns. None if its items may depend on each other.
fn with_only_item(query: &Query, at: usize, schema: Option<&dyn Schema>) -> Option<Query> {
    let mut only = query.clone();
    let SetExpr::Select(select) = &mut *only.body else { return None };
    if select.distinct.is_some() || may_name_item(query, select) {
        return None;
    }
    let calls: Vec<Calls> = select.projection.iter().map(|item| Calls::of(item, schema)).collect();
    if calls.iter().any(|it| it.may_return_set) {
        return None;
    }
    let has_groups = select.group_by != GroupByExpr::Expressions(Vec::new(), Vec::new()) || select.having.is_some();
    select.projection = vec![select.projection.swap_remove(at)];
    if has_groups || calls[at].has_aggregate || calls.iter().all(|it| !it.has_aggregate) {
        return Some(only);
    }
    select.projection.push(SelectItem::UnnamedExpr(builtin_call("count", [literal::expression(&Value::Integer(1))])));
    Some(column_of_whole(&only, 0, 2))
}

/// Whether a key of ORDER BY or GROUP BY may be the position or the name of an item, and no column of FROM.
fn may_name_item(query: &Query, select: &Select) -> bool {
    let mut keys: Vec<&Expr> = match query.order_by.as_ref().map(|order| &order.kind) {
        Some(OrderByKind::Expressions(keys)) => keys.iter().map(|key| &key.expr).collect(),
        Some(OrderByKind::All(_)) => return true,
        None => Vec::new(),
    };
    if let GroupByExpr::Expressions(groups, _) = &select.group_by {
        keys.extend(groups);
    }
    let may_be_named = |item: &SelectItem, key: &Ident| match item {
        SelectItem::ExprWithAlias { alias, .. } => fold_case(alias).text == fold_case(key).text,
        SelectItem::UnnamedExpr(Expr::Identifier(_)) => false,
        other => other.to_string().to_lowercase().contains(&key.value.to_lowercase()),
    };
    keys.into_iter().any(|key| match key {
        Expr::Identifier(key) => select.projection.iter().any(|item| may_be_named(item, key)),
        Expr::CompoundIdentifier(_) | Expr::BinaryOp { .. } | Expr::Function(_) => false,
        _ => true,
    })
}

/// The calls of an item, outside its subqueries.
#[derive(Default)]
struct Calls<'a> {
    schema: Option<&'a dyn Schema>,
    depth: usize,
    has_aggregate: bool,
    may_return_set: bool,
}

impl<'a> Calls<'a> {
    fn of(item: &SelectItem, schema: Option<&'a dyn Schema>) -> Self {
        let mut calls = Self { schema, ..Self::default() };
        calls.may_return_set |= walk::read(item, &mut calls).is_err();
        calls
    }
}

impl walk::ReadingVisitor for Calls<'_> {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let (Expr::Function(call @ Function { over: None, .. }), 0) = (expr, self.depth) else { return Ok(()) };
        let name = call.name.0.last().and_then(|part| part.as_ident()).map(|it| fold_case(it).text).unwrap_or_default();
        // The parser qualifies every call that may be user-defined.
        let routines = match self.schema {
            _ if call.name.0.len() == 1 => Vec::new(),
            Some(schema) => schema.routines_named(&name),
            None => {
                self.may_return_set = true;
                return Ok(());
            }
        };
        for entry in scalar::builtins().by_name(&name).filter(|_| routines.is_empty()) {
            self.has_aggregate |= matches!(entry.kind, Kind::Aggregate | Kind::OrderedSetAggregate);
            self.may_return_set |= entry.signature.returns_set;
        }
        self.has_aggregate |= routines.iter().any(|routine| routine.aggregate.is_some());
        self.may_return_set |= routines.iter().any(|routine| routine.returns.is_set());
        Ok(())
    }
}

fn column_of_whole(query: &Query, at: usize, width: usize) -> Query {
    let (name, mut row) = (|at: usize| format!("c{at}"), alias(ROW_RELATION));
    row.columns = (0..width).map(|at| TableAliasColumnDef { name: quoted(&name(at)), data_type: None }).collect();
    let item = SelectItem::UnnamedExpr(parts::column(ROW_RELATION, &name(at)));
    parts::select(vec![item], vec![without_joins(derived_table(query.clone(), row))], None)
}
