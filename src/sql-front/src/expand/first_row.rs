//! Limits the query of an SQL function that returns one value to its first row.
//!
//! A LIMIT in a correlated subquery costs a window, so a query that plainly has at most one row is left as it is.

use crate::names::Relation;
use model::routine::Routine;
use model::{PrivilegeTarget, Value};
use sql_cluster::Schema;
use sql_syntax::call::ExprRewriteHazards;
use sql_syntax::functions::is_aggregate;
use sql_syntax::{fold_case, literal, plain_select};
use sqlparser::ast::{BinaryOperator, Expr, LimitClause, Query, SelectItem, TableFactor};

pub(super) fn limit_to_first_row(query: &mut Query, function: &Routine, schema: &dyn Schema) {
    // The engine refuses some volatile calls below a LIMIT without an order.
    let has_volatile_call = function.needs.iter().any(|need| {
        matches!(&need.on, PrivilegeTarget::Routine(name) if schema.routine(name).is_some_and(|it| it.is_volatile()))
    });
    if query.fetch.is_some() || has_volatile_call && query.order_by.is_none() || has_at_most_one_row(query, schema) {
        return;
    }
    let unlimited = LimitClause::LimitOffset { limit: None, offset: None, limit_by: Vec::new() };
    let allows_more =
        |count: &Expr| matches!(literal::constant_value(count), Some(Ok(Value::Integer(2..) | Value::Null)));
    if let LimitClause::LimitOffset { limit, .. } = query.limit_clause.get_or_insert(unlimited)
        && limit.as_ref().is_none_or(allows_more)
    {
        *limit = Some(literal::expression(&Value::Integer(1)));
    }
}

fn has_at_most_one_row(query: &Query, schema: &dyn Schema) -> bool {
    let Some(select) = plain_select(query) else { return false };
    let [SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. }] = &select.projection[..]
    else {
        return false;
    };
    let without_aggregates = ExprRewriteHazards::of(value, &|_| false);
    match &select.from[..] {
        _ if without_aggregates.returns_rows => false,
        [] => true,
        _ if !without_aggregates.reads_other_rows && ExprRewriteHazards::of(value, &is_aggregate).reads_other_rows => {
            true
        }
        [from] if from.joins.is_empty() => {
            select.selection.as_ref().is_some_and(|condition| fixes_primary_key(condition, &from.relation, schema))
        }
        _ => false,
    }
}

fn fixes_primary_key(condition: &Expr, table: &TableFactor, schema: &dyn Schema) -> bool {
    let TableFactor::Table { name, args: None, .. } = table else { return false };
    let Ok(Relation::Unqualified(name) | Relation::Public(name)) = Relation::named(name) else { return false };
    let table = schema.table(&name.text);
    table.is_some_and(|table| table.primary_key.iter().all(|at| fixes_column(condition, &table.columns[*at].name)))
}

/// Whether a condition requires that a column equal a literal or a parameter.
fn fixes_column(condition: &Expr, column: &str) -> bool {
    let is_column = |side: &Expr| match side {
        Expr::Identifier(name) => fold_case(name).text == column,
        Expr::CompoundIdentifier(names) => names.last().is_some_and(|name| fold_case(name).text == column),
        _ => false,
    };
    match condition {
        Expr::Nested(inner) => fixes_column(inner, column),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            fixes_column(left, column) || fixes_column(right, column)
        }
        Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
            matches!((&**left, &**right), (side, Expr::Value(_)) | (Expr::Value(_), side) if is_column(side))
        }
        _ => false,
    }
}
