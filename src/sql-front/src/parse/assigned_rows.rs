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
use sql_syntax::server_functions::effect_of;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{
    Expr, Function, GroupByExpr, Ident, ObjectName, ObjectNamePart, OrderByKind, Query, Select, SelectItem, SetExpr,
    TableAlias, TableAliasColumnDef, TableFactor,
};

/// The maximum total number of expressions in all copies of the query.
const COPIED_EXPRS_MAX: usize = 250_000;
pub(crate) const ROW_RELATION: &str = "pico$row";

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
    let count = column_count(&query.body).ok_or_else(|| unsupported("a wildcard"))?;
    if count != width {
        return Err(Error::new(Code::InvalidStatement, format!("SET assigns {count} values to {width} columns")));
    }
    walk::read(query, &mut ExprCounter { left: COPIED_EXPRS_MAX / width.max(1) })?;
    let may_split = width == 1 || !is_volatile(&without_items(query), None);
    let only = |at| with_only_item(query, at, None).filter(|_| may_split);
    let column = |at| only(at).unwrap_or_else(|| column_of_whole(query, at, width));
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

fn unsupported(what: &str) -> Error {
    let error = Error::new(Code::Unsupported, format!("SET (a, b) = (SELECT ...) with {what} is not supported"));
    error.with_hint("write UPDATE ... FROM")
}

fn without_items(query: &Query) -> Query {
    let mut rest = query.clone();
    if let SetExpr::Select(select) = &mut *rest.body {
        select.projection.clear();
    }
    rest
}

/// Whether a query calls a volatile function. Without a schema, each user's function counts as one.
pub(super) fn is_volatile(query: &Query, schema: Option<&dyn Schema>) -> bool {
    struct Routines<'a>(Option<&'a dyn Schema>, bool);
    impl Routines<'_> {
        fn note(&mut self, name: &ObjectName) {
            if let [_, .., ObjectNamePart::Identifier(name)] = &name.0[..] {
                let has_volatile = |schema: &dyn Schema| {
                    schema.routines_named(&fold_case(name).text).iter().any(|it| it.is_volatile())
                };
                self.1 |= self.0.is_none_or(has_volatile);
            }
        }
    }
    impl RewritingVisitor for Routines<'_> {
        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            if let TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } = &*factor {
                self.1 |= effect_of(&name.to_string().to_lowercase()).is_some();
                self.note(name);
            }
            Ok(())
        }

        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Expr::Function(call) = &*expr {
                self.note(&call.name);
            }
            Ok(())
        }
    }
    let mut routines = Routines(schema, false);
    has_volatile_builtin(query) || walk::change(&mut query.clone(), &mut routines).is_err() || routines.1
}

fn has_volatile_builtin(query: &Query) -> bool {
    ExprRewriteHazards::of(&Expr::Subquery(Box::new(query.clone())), &|_| false).is_volatile
}

/// The part of a query that each column runs again.
fn repeated_part(query: &Query, schema: Option<&dyn Schema>) -> Query {
    if with_only_item(query, 0, schema).is_some() { without_items(query) } else { query.clone() }
}

/// Whether the copies of a query could find different rows, or repeat an effect.
pub(crate) fn copies_may_differ(query: &Query, schema: Option<&dyn Schema>) -> bool {
    column_count(&query.body) != Some(1) && is_volatile(&repeated_part(query, schema), schema)
}

/// Errors: `Unsupported` if this value of SET is one of several copies of a query that finds a row at random.
pub(crate) fn check_copies_agree(value: &Expr) -> Result<()> {
    match whole_query(value) {
        Some((query, row, _)) if row.columns.len() > 1 && has_volatile_builtin(&repeated_part(query, None)) => {
            Err(unsupported("a volatile function, in DO UPDATE or beside a column of the changed row,"))
        }
        _ => Ok(()),
    }
}

/// Takes a value apart that reads its column from the whole query: that query, its alias and the column's position.
pub(crate) fn whole_query(value: &Expr) -> Option<(&Query, &TableAlias, usize)> {
    let Expr::Subquery(outer) = value else { return None };
    let SetExpr::Select(select) = &*outer.body else { return None };
    let ([from], [SelectItem::UnnamedExpr(item)]) = (&select.from[..], &select.projection[..]) else { return None };
    let TableFactor::Derived { subquery, alias: Some(row), .. } = &from.relation else { return None };
    let at = row.columns.iter().position(|it| *item == parts::column(ROW_RELATION, &it.name.value))?;
    Some((subquery, row, at))
}

/// Takes the other items out of such a value, if the schema shows that its own item does not need them. So their
/// functions are not called again for each column.
pub(crate) fn drop_other_items(value: &mut Expr, schema: &dyn Schema) {
    if let Some(only) = whole_query(value).and_then(|(query, _, at)| with_only_item(query, at, Some(schema))) {
        *value = Expr::Subquery(Box::new(only));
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
    if calls.iter().any(|it| it.shapes_rows) {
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

/// The calls of an item.
#[derive(Default)]
struct Calls<'a> {
    schema: Option<&'a dyn Schema>,
    depth: usize,
    has_aggregate: bool,
    /// Whether it may change the rows in a way that only the whole query keeps, as by returning a set.
    shapes_rows: bool,
}

impl<'a> Calls<'a> {
    fn of(item: &SelectItem, schema: Option<&'a dyn Schema>) -> Self {
        let mut calls = Self { schema, ..Self::default() };
        calls.shapes_rows |= walk::read(item, &mut calls).is_err();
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
        let Expr::Function(call @ Function { over: None, .. }) = expr else { return Ok(()) };
        // An aggregate in a subquery belongs to this query if it reads only its columns.
        if self.depth > 0 {
            let mut inner = Self { schema: self.schema, ..Self::default() };
            inner.enter_expr(expr)?;
            self.shapes_rows |= inner.has_aggregate;
            return Ok(());
        }
        let name = call.name.0.last().and_then(|part| part.as_ident()).map(|it| fold_case(it).text).unwrap_or_default();
        // The parser qualifies every call that may be user-defined.
        let routines = match self.schema {
            _ if call.name.0.len() == 1 => Vec::new(),
            Some(schema) => schema.routines_named(&name),
            None => {
                self.shapes_rows = true;
                return Ok(());
            }
        };
        for entry in scalar::builtins().by_name(&name).filter(|_| routines.is_empty()) {
            self.has_aggregate |= matches!(entry.kind, Kind::Aggregate | Kind::OrderedSetAggregate);
            self.shapes_rows |= entry.signature.returns_set;
        }
        self.has_aggregate |= routines.iter().any(|routine| routine.aggregate.is_some());
        self.shapes_rows |= routines.iter().any(|routine| routine.returns.is_set());
        Ok(())
    }
}

fn column_of_whole(query: &Query, at: usize, width: usize) -> Query {
    let (name, mut row) = (|at: usize| format!("c{at}"), alias(ROW_RELATION));
    row.columns = (0..width).map(|at| TableAliasColumnDef { name: quoted(&name(at)), data_type: None }).collect();
    let item = SelectItem::UnnamedExpr(parts::column(ROW_RELATION, &name(at)));
    parts::select(vec![item], vec![without_joins(derived_table(query.clone(), row))], None)
}
