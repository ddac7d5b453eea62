//! Rewrites a locking query as a plain one that also returns the keys and the values of the rows to lock.

use super::targets::{Target, locked_tables};
use crate::expand::views::walk_tables;
use crate::names::NameResolver;
use crate::queries::QueryEngine;
use model::{Code, ColumnType, Error, LockWait, Result, Value, text};
use sql_cluster::HIDDEN_COLUMNS_SCHEMA;
use sql_syntax::locks::Lock;
use sql_syntax::parts::{self, quoted};
use sql_syntax::walk::{self, ReadingVisitor};
use sql_syntax::{fold_case, has_only_body};
use sqlparser::ast::{
    Distinct, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, LimitClause, ObjectName, Query,
    Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableFactor, TableWithJoins,
};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) struct LockingQuery {
    /// The query without locking clauses, LIMIT and OFFSET. Its last columns are those of the targets.
    pub query: Box<Query>,
    pub targets: Arc<[Target]>,
    /// Whether the query may wait for a lock, and also reads unlocked rows or calls volatile functions. Their results
    /// must stay as they were before the wait.
    pub needs_recheck: bool,
    pub limit: Option<Expr>,
    pub offset: Option<Expr>,
}

impl LockingQuery {
    /// Errors: `Unsupported` for a query whose rows do not correspond to rows of tables; those of `locked_tables`.
    pub fn new(query: &Query, names: NameResolver<'_>, engine: &dyn QueryEngine) -> Result<Self> {
        let mut query = Box::new(query.clone());
        while let SetExpr::Query(inner) = &*query.body
            && has_only_body(inner)
        {
            query.body = inner.body.clone();
        }
        let mut usage =
            Usage { engine, depth: 0, has_subquery: false, names: BTreeSet::new(), reads_all: false, refused: None };
        walk::read(&query, &mut usage)?;
        if let (Some(what), Some(clause)) = (refused_clause(&query).or(usage.refused), query.locks.first()) {
            let message = format!("{} is not allowed with {what}", Lock::new(clause)?.title());
            return Err(Error::new(Code::Unsupported, message).with_hint("lock the rows in a subquery or beforehand"));
        }
        let mut targets = locked_tables(&query, names)?;
        query.locks.clear();
        let (limit, offset) = take_limit(&mut query);
        // Both sides of a plain self-join see the newest rows.
        let needs_recheck = targets.iter().any(|target| target.wait == LockWait::Wait)
            && (table_references(&query)?.windows(2).any(|pair| usage.has_subquery || pair[0] != pair[1])
                || usage.has_subquery && engine.is_nondeterministic(&query)?);
        let SetExpr::Select(select) = &mut *query.body else { return Err(Error::internal("expected a SELECT")) };
        let mut added = Vec::new();
        for Target { table, qualifier, columns, .. } in &mut targets {
            let reads_all = usage.reads_all || usage.names.contains(qualifier);
            let is_read = |at: &usize| reads_all || usage.names.contains(&table.columns[*at].name);
            columns.extend(table.visible_positions().filter(|at| !table.primary_key.contains(at)).filter(is_read));
            added.extend(columns.iter().map(|at| parts::column(qualifier, &table.columns[*at].name)));
        }
        targets.iter().filter(|target| target.has_hidden_key()).try_for_each(|target| reveal_key(select, target))?;
        let item = |(at, expr)| SelectItem::ExprWithAlias { expr, alias: quoted(&format!("pico$lock{at}")) };
        select.projection.extend(added.into_iter().enumerate().map(item));
        Ok(Self { query, targets: targets.into(), needs_recheck, limit, offset })
    }

    pub fn is_ordered(&self) -> bool {
        self.query.order_by.is_some()
    }

    /// The query for the first candidates.
    pub fn with_limit(&self, limit: Option<Expr>) -> Box<Query> {
        let clause = |limit| LimitClause::LimitOffset { limit: Some(limit), offset: None, limit_by: Vec::new() };
        Box::new(Query { limit_clause: limit.map(clause), ..(*self.query).clone() })
    }
}

impl Target {
    pub(super) fn has_hidden_key(&self) -> bool {
        self.table.primary_key.iter().any(|at| self.table.columns[*at].hidden)
    }
}

/// The tables and views of a query, once for each time that it names them.
pub(crate) fn table_references(query: &Query) -> Result<Vec<String>> {
    let mut names = Vec::new();
    walk_tables(&mut query.clone(), |_, name| {
        names.push(name);
        Ok(())
    })?;
    Ok(names)
}

/// Converts the value of LIMIT or OFFSET; None for NULL.
///
/// Errors: `WrongType`; `InvalidStatement` for a negative number.
pub(crate) fn row_count(value: Value) -> Result<Option<usize>> {
    let Value::Integer(count) = text::assignment_cast(value, ColumnType::BigInt)? else { return Ok(None) };
    let negative = |_| Error::new(Code::InvalidStatement, "LIMIT and OFFSET must not be negative");
    usize::try_from(count).map(Some).map_err(negative)
}

fn take_limit(query: &mut Query) -> (Option<Expr>, Option<Expr>) {
    let one = || sql_syntax::literal::expression(&Value::Integer(1));
    let fetch = query.fetch.take().map(|fetch| fetch.quantity.unwrap_or_else(one));
    match query.limit_clause.take() {
        None => (fetch, None),
        Some(LimitClause::LimitOffset { limit, offset, .. }) => (limit.or(fetch), offset.map(|offset| offset.value)),
        Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
    }
}

fn refused_clause(query: &Query) -> Option<&'static str> {
    let select = match &*query.body {
        SetExpr::Select(select) => select,
        SetExpr::SetOperation { .. } => return Some("UNION, INTERSECT or EXCEPT"),
        SetExpr::Query(_) => return Some("a query in parentheses that has its own ORDER BY, LIMIT or WITH"),
        _ => return Some("VALUES or TABLE"),
    };
    let has_limit = !matches!(query.limit_clause, None | Some(LimitClause::LimitOffset { limit: None, .. }));
    let clauses = [
        (!matches!(select.distinct, None | Some(Distinct::All)), "DISTINCT"),
        (!matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty()), "GROUP BY"),
        (select.having.is_some(), "HAVING"),
        (query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties || fetch.percent), "WITH TIES or PERCENT"),
        (query.fetch.is_some() && has_limit, "both LIMIT and FETCH"),
    ];
    clauses.into_iter().find(|(is_written, _)| *is_written).map(|(_, name)| name)
}

/// Collects the names that a query reads, and finds its own aggregates and window functions.
struct Usage<'e> {
    engine: &'e dyn QueryEngine,
    depth: usize,
    has_subquery: bool,
    names: BTreeSet<String>,
    /// Whether it may read columns without naming them in an expression, as `*` and joins with USING do.
    reads_all: bool,
    refused: Option<&'static str>,
}

impl ReadingVisitor for Usage<'_> {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.has_subquery |= self.depth > 0;
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn enter_select(&mut self, select: &Select) -> Result<()> {
        let is_wildcard =
            |item: &SelectItem| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..));
        let is_join =
            |from: &TableWithJoins| !from.joins.is_empty() || matches!(from.relation, TableFactor::NestedJoin { .. });
        self.reads_all |= select.projection.iter().any(is_wildcard) || select.from.iter().any(is_join);
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        match expr {
            Expr::Identifier(name) => self.names.extend([fold_case(name).text]),
            Expr::CompoundIdentifier(parts) => self.names.extend(parts.last().map(|name| fold_case(name).text)),
            Expr::QualifiedWildcard(..) => self.reads_all = true,
            Expr::Function(call) => {
                let is_row = |arg: &_| matches!(arg, FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(_)));
                self.reads_all |= matches!(&call.args, FunctionArguments::List(list) if list.args.iter().any(is_row));
                let name = call.name.0.last().and_then(|part| part.as_ident());
                if self.depth == 1 && call.over.is_some() {
                    self.refused = Some("window functions");
                } else if self.depth == 1 && name.is_some_and(|name| self.engine.is_aggregate(&fold_case(name).text)) {
                    self.refused = Some("aggregate functions");
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Makes the hidden key of a table that was created without a primary key readable, but not part of `*`.
fn reveal_key(select: &mut Select, target: &Target) -> Result<()> {
    let Target { table, qualifier, .. } = target;
    let [TableWithJoins { relation: TableFactor::Table { name, alias, .. }, joins }] = &mut select.from[..] else {
        return Err(hidden_key_error(target));
    };
    if !joins.is_empty() {
        return Err(hidden_key_error(target));
    }
    *name = ObjectName::from(vec![quoted(HIDDEN_COLUMNS_SCHEMA), quoted(&table.name)]);
    *alias = Some(parts::alias(qualifier));
    let column = |at: usize| SelectItem::UnnamedExpr(parts::column(qualifier, &table.columns[at].name));
    let is_target = |name: &ObjectName| {
        name.0.last().and_then(|it| it.as_ident()).is_some_and(|it| fold_case(it).text == *qualifier)
    };
    for item in std::mem::take(&mut select.projection) {
        match &item {
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) if is_target(name) => {}
            SelectItem::Wildcard(_) => {}
            _ => {
                select.projection.push(item);
                continue;
            }
        }
        select.projection.extend(table.visible_positions().map(column));
    }
    Ok(())
}

fn hidden_key_error(target: &Target) -> Error {
    let message = format!("table \"{}\" has no primary key, so its rows cannot be locked in a join", target.table.name);
    Error::new(Code::Unsupported, message).with_hint("add a primary key, or name the other tables after OF")
}
