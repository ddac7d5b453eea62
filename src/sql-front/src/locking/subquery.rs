//! Visitors for locking subqueries, which run before their statement and are replaced by their rows.

use crate::parse::template::parse_query_template;
use crate::queries::cast_to;
use model::msgpack::Reader;
use model::{ColumnType, Error, Result, Value};
use sql_cluster::result::{ResultType, RowSet};
use sql_syntax::literal;
use sql_syntax::parts::quoted;
use sql_syntax::types::data_type_of;
use sql_syntax::walk::RewritingVisitor;
use sqlparser::ast::{DataType, Expr, Query, SelectItem, SetExpr, Spanned, TableFactor};

/// Replaces a query with another. The pair is None from then on.
pub(crate) struct ReplaceQuery(pub Option<(Query, Query)>);

impl RewritingVisitor for ReplaceQuery {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        // Equal queries in other places may read other WITH queries, or other random values.
        if let Some((_, new)) = self.0.take_if(|(old, _)| old == query && old.span() == query.span()) {
            *query = new;
        }
        Ok(())
    }
}

/// Removes all locking clauses, and collects the queries that had them.
#[derive(Default)]
pub(crate) struct StripLocks(pub Vec<Query>);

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
pub(crate) struct ReplaceWithRows<'s> {
    /// None once it has been replaced.
    query: Option<Query>,
    set: &'s RowSet,
    rows: Vec<Vec<Expr>>,
    nulls: Vec<Expr>,
    /// For each column whose literals are strings that stand for another type, that type.
    casts: Vec<Option<DataType>>,
    uses_binder: bool,
}

impl<'s> ReplaceWithRows<'s> {
    /// `types` has the stored type of each column.
    pub fn new(query: Query, set: &'s RowSet, types: &[Option<ColumnType>], uses_binder: bool) -> Result<Self> {
        let (mut nulls, mut casts) = (Vec::new(), Vec::new());
        for (column, stored) in set.columns.iter().zip(types) {
            let cast = stored.filter(|ty| needs_cast(*ty) && column.ty != ResultType::Array(None));
            nulls.push(typed_null(if cast.is_some() { ResultType::Text } else { column.ty }, *stored)?);
            casts.push(cast.map(data_type_of).transpose()?);
        }
        let mut reader = Reader::new(&set.rows);
        let row = |_| {
            reader.array_len()?;
            nulls.iter().map(|null| Ok(typed(&reader.value()?, null))).collect()
        };
        Ok(Self {
            query: Some(query),
            set,
            rows: (0..set.count).map(row).collect::<Result<_>>()?,
            nulls,
            casts,
            uses_binder,
        })
    }

    /// See `QueryEngine::record_types`.
    pub fn with_records(mut self, types: Vec<Option<DataType>>) -> Self {
        self.casts.iter_mut().zip(types).for_each(|(cast, record)| *cast = record.or(cast.take()));
        self
    }

    /// Returns the rows as expressions of their types, and a row of NULLs.
    pub fn into_literals(mut self) -> (Vec<Vec<Expr>>, Vec<Expr>) {
        let rows = std::mem::take(&mut self.rows);
        let typed = |row: Vec<Expr>| row.into_iter().enumerate().map(|(at, value)| self.cast(value, at)).collect();
        (rows.into_iter().map(typed).collect(), typed(self.nulls.clone()))
    }

    fn cast(&self, value: Expr, column: usize) -> Expr {
        let Some(ty) = &self.casts[column] else { return value };
        let mut cast = cast_to(value, ty.clone());
        if !self.uses_binder {
            literal::keep_element_type(&mut cast);
        }
        cast
    }

    fn take_if_same(&mut self, query: &Query) -> bool {
        self.query.take_if(|wanted| wanted == query).is_some()
    }
}

/// Whether the type of a result column is too vague for these values, or a plain CAST to it loses their type.
fn needs_cast(ty: ColumnType) -> bool {
    matches!(ty, ColumnType::Char { .. } | ColumnType::Jsonb)
        || matches!(ty.element(), Some(ColumnType::Json | ColumnType::Jsonb | ColumnType::Uuid))
}

fn typed_null(ty: ResultType, stored: Option<ColumnType>) -> Result<Expr> {
    let name: &str = match ty {
        ResultType::Decimal { .. } => &stored.map_or_else(|| ty.name().to_owned(), |stored| stored.to_string()),
        ResultType::Array(Some(ty)) => &ty.to_string(),
        ResultType::Enum(ty) => &ty.to_string(),
        ResultType::Array(None) => return Ok(literal::expression(&Value::Null)),
        ResultType::Double => "double precision",
        ResultType::ANY_CHAR => "bpchar",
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
                *expr = self.cast(self.rows.first().unwrap_or(&self.nulls)[0].clone(), 0);
            }
            Expr::InSubquery { expr: left, subquery, negated }
                if !self.rows.is_empty() && self.take_if_same(subquery) =>
            {
                let list = self.rows.concat().into_iter().map(|value| self.cast(value, 0));
                *expr = Expr::InList { expr: left.clone(), list: list.collect(), negated: *negated };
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
        select.projection.clear();
        for (at, (name, column)) in names.iter().zip(self.set.columns.iter()).enumerate() {
            let expr = self.cast(Expr::Identifier(quoted(name)), at);
            select.projection.push(SelectItem::ExprWithAlias { expr, alias: quoted(&column.name) });
        }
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
