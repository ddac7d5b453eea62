//! Preserves the order of a derived table, as PostgreSQL does. The standard does not require it, but reports rely on
//! it.
//!
//! `SELECT ... FROM (SELECT ... ORDER BY x) q` is ordered by `q.x`, so that a LIMIT takes the first rows. Aggregates
//! like `array_agg` and windows without their own order also read rows in this order. A join with another table
//! discards the order.

use crate::resolve::scope::{QueryLevel, Relation};
use sql_syntax::fold_case;
use sql_syntax::parts::{column, quoted};
use sqlparser::ast::{
    Distinct, Expr, Function, FunctionArgumentClause, FunctionArguments, ObjectNamePart, OrderByExpr, OrderByKind,
    OrderByOptions, Query, SelectItem, SetExpr, WindowType,
};

/// A sort column of a query, by its planned name.
pub type SortColumn = (String, OrderByOptions);

/// Aggregates whose result depends on the order of the rows.
const ORDER_SENSITIVE_AGGREGATES: [&str; 8] = [
    "array_agg",
    "string_agg",
    "json_agg",
    "jsonb_agg",
    "json_object_agg",
    "jsonb_object_agg",
    "first_value",
    "last_value",
];
/// Window functions that depend only on the position of a row.
const POSITIONAL_WINDOW_FUNCTIONS: [&str; 4] = ["row_number", "lag", "lead", "ntile"];

/// Returns the sort columns of a resolved query. Keys that it does not output are added as hidden columns.
pub fn sort_columns_of(query: &mut Query) -> Vec<SortColumn> {
    if let (None, SetExpr::Query(parenthesized)) = (&query.order_by, &mut *query.body) {
        return sort_columns_of(parenthesized);
    }
    let Some(OrderByKind::Expressions(sorts)) = query.order_by.as_ref().map(|order_by| &order_by.kind) else {
        return Vec::new();
    };
    let mut found = Vec::with_capacity(sorts.len());
    for (number, (key, options)) in sorts.iter().flat_map(fields_of_key).enumerate() {
        let name = match (key, &mut *query.body) {
            (Expr::Identifier(name), _) => name.value.clone(),
            (expr, SetExpr::Select(select)) => {
                let shown = select.projection.iter().find_map(|item| match item {
                    SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => {
                        let is_same = matches!(expr, Expr::CompoundIdentifier(other) if other == parts);
                        parts.last().filter(|_| is_same).map(|name| name.value.clone())
                    }
                    SelectItem::ExprWithAlias { expr: shown, alias } => (shown == expr).then(|| alias.value.clone()),
                    _ => None,
                });
                match shown {
                    Some(name) => name,
                    None if matches!(select.distinct, Some(Distinct::Distinct)) => break,
                    None => {
                        let name = format!("__sort_{number}");
                        select.projection.push(SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&name) });
                        name
                    }
                }
            }
            _ => break,
        };
        found.push((name, options));
    }
    found
}

/// Splits a key such as `(a, b)`. As a column, that row would lose the marks by which enums and the like are ordered.
fn fields_of_key(sort: &OrderByExpr) -> Vec<(&Expr, OrderByOptions)> {
    match &sort.expr {
        // NULLS FIRST and NULLS LAST concern the row itself, which is never NULL.
        Expr::Tuple(fields) => {
            fields.iter().map(|field| (field, OrderByOptions { nulls_first: None, ..sort.options })).collect()
        }
        key => vec![(key, sort.options)],
    }
}

impl Relation {
    /// Sets the order of the relation's rows.
    pub fn ordered(mut self, sorts: &[SortColumn]) -> Self {
        let sort = |(name, options): &SortColumn| OrderByExpr {
            expr: column(&self.planned, name),
            options: *options,
            with_fill: None,
        };
        self.sorts = sorts.iter().map(sort).collect();
        self
    }
}

impl QueryLevel {
    /// Returns the order of the rows of its FROM. There is one only if FROM has a single relation.
    pub fn sorts(&self) -> &[OrderByExpr] {
        match &self.scopes[..] {
            [scope] => match &scope.relations[..] {
                [relation] => &relation.sorts,
                _ => &[],
            },
            _ => &[],
        }
    }
}

/// Gives an order-sensitive aggregate or window function this order, unless it specifies its own.
pub fn inherit_order(function: &mut Function, sorts: &[OrderByExpr]) {
    let Some(name) = function.name.0.last().and_then(ObjectNamePart::as_ident).map(|name| fold_case(name).text) else {
        return;
    };
    if sorts.is_empty() {
        return;
    }
    match (&mut function.over, &mut function.args) {
        (None, FunctionArguments::List(list)) if ORDER_SENSITIVE_AGGREGATES.contains(&name.as_str()) => {
            let is_plain = list.duplicate_treatment.is_none() && function.within_group.is_empty();
            let is_ordered = list.clauses.iter().any(|clause| matches!(clause, FunctionArgumentClause::OrderBy(_)));
            if is_plain && !is_ordered {
                list.clauses.push(FunctionArgumentClause::OrderBy(sorts.to_vec()));
            }
        }
        (Some(WindowType::WindowSpec(window)), _) if POSITIONAL_WINDOW_FUNCTIONS.contains(&name.as_str()) => {
            let is_open = window.order_by.is_empty() && window.partition_by.is_empty() && window.window_name.is_none();
            if is_open {
                window.order_by = sorts.to_vec();
            }
        }
        _ => {}
    }
}
