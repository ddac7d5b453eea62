//! Constructors of syntax tree nodes, for query rewrites.

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    Expr, GroupByExpr, Ident, JoinConstraint, JoinOperator, ObjectName, Query, Select, SelectFlavor, SelectItem,
    SetExpr, TableAlias, TableFactor, TableWithJoins, With,
};

/// A quoted identifier, which is not case-folded.
pub fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

/// A name as SQL text. Unlike the display of an `Ident`, this doubles every quote, whatever precedes it.
pub fn quoted_text(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A column of a table.
pub fn column(table: &str, name: &str) -> Expr {
    Expr::CompoundIdentifier(vec![quoted(table), quoted(name)])
}

/// A table alias without a column list.
pub fn alias(name: &str) -> TableAlias {
    TableAlias { explicit: true, name: quoted(name), columns: Vec::new(), at: None }
}

/// A FROM item without joins.
pub fn without_joins(relation: TableFactor) -> TableWithJoins {
    TableWithJoins { relation, joins: Vec::new() }
}

/// A table in FROM, by the parts of its name.
pub fn table(name: &[&str], known_as: &str) -> TableWithJoins {
    without_joins(TableFactor::Table {
        name: ObjectName::from(name.iter().map(|part| quoted(part)).collect::<Vec<_>>()),
        alias: Some(alias(known_as)),
        args: None,
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_hints: Vec::new(),
    })
}

/// A subquery in FROM.
pub fn derived_table(subquery: Query, alias: TableAlias) -> TableFactor {
    lateral_table_if(false, subquery, alias)
}

/// A subquery in FROM, which is LATERAL if `lateral` is true.
pub fn lateral_table_if(lateral: bool, subquery: Query, alias: TableAlias) -> TableFactor {
    TableFactor::Derived { lateral, subquery: Box::new(subquery), alias: Some(alias), sample: None }
}

/// The ON, USING or NATURAL of a join. None for CROSS JOIN, and for the joins of other dialects.
pub fn join_constraint(operator: &mut JoinOperator) -> Option<&mut JoinConstraint> {
    use JoinOperator as J;
    match operator {
        J::Join(on) | J::Inner(on) | J::FullOuter(on) => Some(on),
        J::Left(on) | J::LeftOuter(on) | J::Right(on) | J::RightOuter(on) => Some(on),
        J::Semi(on) | J::LeftSemi(on) | J::RightSemi(on) | J::Anti(on) | J::LeftAnti(on) | J::RightAnti(on) => Some(on),
        _ => None,
    }
}

/// A query with a body and no other clauses.
pub fn query(body: SetExpr) -> Query {
    Query {
        with: None,
        body: Box::new(body),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    }
}

/// Attaches a WITH clause to a query, nesting the query if it already has one.
pub fn attach_with(query: Box<Query>, with: Option<With>) -> Box<Query> {
    match with {
        None => query,
        Some(_) if query.with.is_none() => Box::new(Query { with, ..*query }),
        Some(_) => Box::new(Query { with, ..self::query(SetExpr::Query(query)) }),
    }
}

/// `SELECT projection FROM from WHERE selection`.
pub fn select(projection: Vec<SelectItem>, from: Vec<TableWithJoins>, selection: Option<Expr>) -> Query {
    let select = Select {
        select_token: AttachedToken::empty(),
        optimizer_hints: Vec::new(),
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: false,
        projection,
        exclude: None,
        into: None,
        from,
        lateral_views: Vec::new(),
        prewhere: None,
        selection,
        connect_by: Vec::new(),
        group_by: GroupByExpr::Expressions(Vec::new(), Vec::new()),
        cluster_by: Vec::new(),
        distribute_by: Vec::new(),
        sort_by: Vec::new(),
        having: None,
        named_window: Vec::new(),
        qualify: None,
        window_before_qualify: false,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    };
    query(SetExpr::Select(Box::new(select)))
}
