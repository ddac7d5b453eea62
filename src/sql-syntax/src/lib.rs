//! SQL syntax shared by the front end and the engine: the dialect, names, types, literals and source positions.

pub mod array_assignment;
pub mod array_rows;
pub mod balance;
pub mod call;
pub mod collation;
mod convert_call;
pub mod dialect;
pub mod extension_calls;
pub mod frame_exclusion;
pub mod functions;
pub mod index_matching;
pub mod interpreted;
pub mod json_rows;
pub mod jsonb;
pub mod jsonpath;
pub mod literal;
pub mod locks;
pub mod merge;
pub mod nextval;
pub mod operators;
pub mod parameter;
pub mod parts;
pub mod patterns;
pub mod position;
pub mod printing;
pub mod qualified;
mod quoted_names;
pub mod search_and_cycle;
pub mod server_functions;
pub mod set_functions;
mod set_subquery;
pub mod stored_value;
mod string_prefixes;
pub mod time_zone;
pub mod types;
pub mod variadic;
pub mod walk;
pub mod whole_rows;
pub mod writes;

use position::Position;
use sqlparser::ast;

/// The schema under which a resolved query has all objects of users, with their stored names.
pub const PUBLIC_SCHEMA: &str = model::namespace::PUBLIC_SCHEMA;
/// The alias of a security barrier: a derived table whose filtered-out rows outer expressions must never see.
pub const SECURITY_BARRIER_ALIAS: &str = "pico$barrier";
/// The name of an unnamed output column.
pub const UNNAMED_COLUMN: &str = "?column?";

/// A case-folded identifier and its position in the SQL text.
#[derive(Clone, Debug, PartialEq)]
pub struct Name {
    pub text: String,
    pub at: Option<Position>,
}

/// A name as the catalog spells it: lower case, unless it was quoted.
pub fn fold_case(ident: &ast::Ident) -> Name {
    let text = if ident.quote_style.is_some() { ident.value.clone() } else { model::letter_case::lower(&ident.value) };
    Name { text, at: Position::of(ident.span.start) }
}

/// Returns the name before an alias that is a string, unless AS is between them. In `mood 'ok'` PostgreSQL reads a
/// literal, and only the binder can tell. The tree has no AS, so the front end empties the span of a name before it.
pub fn possible_literal_type<'a>(expr: &'a ast::Expr, alias: &ast::Ident) -> Option<&'a ast::Ident> {
    use ast::Expr as E;
    match expr {
        _ if alias.quote_style != Some('\'') => None,
        E::Identifier(name) => Some(name).filter(|name| name.span.start != name.span.end),
        E::BinaryOp { right: last, .. }
        | E::UnaryOp { expr: last, .. }
        | E::Between { high: last, .. }
        | E::IsDistinctFrom(_, last)
        | E::IsNotDistinctFrom(_, last) => possible_literal_type(last, alias),
        _ => None,
    }
}

/// Whether a query has no clauses around its body, such as WITH, ORDER BY or LIMIT.
pub fn has_only_body(query: &ast::Query) -> bool {
    query.limit_clause.is_none() && is_bare_but_for_limit(query)
}

/// Whether a query has no clauses after its body.
pub fn has_only_with(query: &ast::Query) -> bool {
    query.limit_clause.is_none() && ends_with_at_most_limit(query)
}

fn is_bare_but_for_limit(query: &ast::Query) -> bool {
    query.with.is_none() && ends_with_at_most_limit(query)
}

fn ends_with_at_most_limit(query: &ast::Query) -> bool {
    query.order_by.is_none()
        && query.fetch.is_none()
        && query.locks.is_empty()
        && query.for_clause.is_none()
        && query.settings.is_none()
        && query.format_clause.is_none()
        && query.pipe_operators.is_empty()
}

/// The SELECT of a query that has nothing but output columns, FROM, WHERE and LIMIT.
pub fn plain_select(query: &ast::Query) -> Option<&ast::Select> {
    let ast::SetExpr::Select(select) = &*query.body else { return None };
    let has_groups = match &select.group_by {
        ast::GroupByExpr::Expressions(exprs, modifiers) => !exprs.is_empty() || !modifiers.is_empty(),
        ast::GroupByExpr::All(_) => true,
    };
    let is_plain = is_bare_but_for_limit(query)
        && !has_groups
        && select.distinct.is_none()
        && select.top.is_none()
        && select.into.is_none()
        && select.lateral_views.is_empty()
        && select.prewhere.is_none()
        && select.having.is_none()
        && select.qualify.is_none()
        && select.named_window.is_empty()
        && select.connect_by.is_empty()
        && select.exclude.is_none();
    is_plain.then_some(select)
}
