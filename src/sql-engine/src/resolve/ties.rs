//! Resolves `FETCH FIRST n ROWS WITH TIES` as a filter on the rank of each row in the query's order:
//!
//! ```sql
//! SELECT columns FROM (SELECT *, rank() OVER (ORDER BY keys) AS r FROM (query)) WHERE r - offset <= n ORDER BY keys
//! ```

use crate::resolve::Resolver;
use crate::resolve::order::sort_columns_of;
use crate::resolve::outputs::Output;
use crate::resolve::scope::Relation;
use crate::resolve::whole_rows::only_if;
use crate::rewrite::{binary, call, literal_one};
use model::{Code, Error, Result, Value};
use sql_syntax::literal;
use sql_syntax::parts::{self, alias, column, derived_table, quoted, without_joins};
use sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, LimitClause, OrderBy, OrderByExpr, OrderByKind, Query, SelectItem,
    WindowSpec, WindowType,
};

const RANK_COLUMN: &str = "__rank";

/// Errors: `Syntax` for WITH TIES without ORDER BY.
pub(super) fn check_order(query: &Query) -> Result<()> {
    if query.order_by.is_none() && query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties) {
        return Err(Error::new(Code::Syntax, "FETCH ... WITH TIES needs ORDER BY"));
    }
    Ok(())
}

impl Resolver<'_> {
    /// Rewrites a resolved query if it has WITH TIES.
    ///
    /// Errors: `InvalidStatement` if it also has LIMIT; `Unsupported` for a set operation that is ordered by an
    /// expression.
    pub(super) fn keep_ties(&mut self, query: &mut Query, outputs: &[Output]) -> Result<()> {
        let Some(fetch) = query.fetch.take_if(|fetch| fetch.with_ties && !fetch.percent) else { return Ok(()) };
        let offset = match query.limit_clause.take() {
            None => None,
            Some(LimitClause::LimitOffset { limit: None, offset, .. }) => offset,
            Some(_) => return Err(Error::new(Code::InvalidStatement, "a query cannot have both LIMIT and FETCH")),
        };
        let mut inner = Query { order_by: query.order_by.take(), ..parts::query((*query.body).clone()) };
        let keys = sort_columns_of(&mut inner);
        let has_all_keys = matches!(&inner.order_by,
            Some(OrderBy { kind: OrderByKind::Expressions(sorts), .. }) if sorts.len() <= keys.len());
        if !has_all_keys {
            let error = Error::new(Code::Unsupported, "FETCH ... WITH TIES is not supported with this ORDER BY");
            return Err(error.with_hint("order by columns of the result"));
        }
        let mut names: Vec<&String> = outputs.iter().map(|output| &output.planned).collect();
        for (key, _) in &keys {
            if !names.contains(&key) {
                names.push(key);
            }
        }
        let [sorted, ranked] = ["__sorted", "__ranked"].map(|name| self.unique_table_name(name, &[]));
        let order_in = |table: &str| Relation::new(None, table.to_owned(), []).ordered(&keys).sorts;
        let columns_of = |table: &str, names: &[&String]| -> Vec<SelectItem> {
            names.iter().map(|name| SelectItem::UnnamedExpr(column(table, name))).collect()
        };
        let mut items = columns_of(&sorted, &names);
        items.push(SelectItem::ExprWithAlias { expr: rank_by(order_in(&sorted)), alias: quoted(RANK_COLUMN) });
        let with_ranks = parts::select(items, vec![without_joins(derived_table(inner, alias(&sorted)))], None);

        let count = as_bigint(fetch.quantity.unwrap_or_else(literal_one));
        self.copies.take(&count, 3)?;
        self.copies.take(&offset.as_ref().map(|offset| offset.value.clone()), 1)?;
        let zero = literal::expression(&Value::Integer(0));
        let skipped = offset.as_ref().map(|it| call("coalesce", vec![as_bigint(it.value.clone()), zero.clone()]));
        let place = binary(column(&ranked, RANK_COLUMN), BinaryOperator::Minus, skipped.unwrap_or(zero.clone()));
        let is_beyond = Expr::Nested(Box::new(binary(place, BinaryOperator::Gt, count.clone())));
        let from = vec![without_joins(derived_table(with_ranks, alias(&ranked)))];
        let items = columns_of(&ranked, &names[..outputs.len()]);
        query.body = parts::select(items, from, Some(Expr::IsNotTrue(Box::new(is_beyond)))).body;
        query.order_by = Some(OrderBy { kind: OrderByKind::Expressions(order_in(&ranked)), interpolate: None });
        // Without a first row there are no ties, and a negative count is an error.
        let limit = only_if(binary(count.clone(), BinaryOperator::LtEq, zero), count);
        query.limit_clause = Some(LimitClause::LimitOffset { limit: Some(limit), offset, limit_by: Vec::new() });
        Ok(())
    }
}

fn rank_by(order_by: Vec<OrderByExpr>) -> Expr {
    let mut rank = call("rank", Vec::new());
    if let Expr::Function(function) = &mut rank {
        let window = WindowSpec { window_name: None, partition_by: Vec::new(), order_by, window_frame: None };
        function.over = Some(WindowType::WindowSpec(window));
    }
    rank
}

fn as_bigint(count: Expr) -> Expr {
    let data_type = DataType::BigInt(None);
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(count), data_type, array: false, format: None }
}
