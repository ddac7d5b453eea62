//! The form in which a view's query is stored from format 25 on, if the binder has checked it.
//!
//! It is the query as written, with names that no later change of a table can capture:
//!
//! - Each item of FROM has a name that no other item in the whole query has.
//! - A column is `"item"."column"`, and a whole row is `"item".*`.
//! - `*` is replaced by its columns, and USING and NATURAL by ON.
//! - A table has no column aliases. A join has no alias, or becomes a subquery if its whole row is read.
//! - Each output is a plain column or has an alias. Only ORDER BY and DISTINCT ON name outputs.
//!
//! So the uses of a table's column are found without resolving any name.

use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName};
use std::collections::BTreeMap;

/// The facts about a query that the binder has put into this form.
#[derive(Debug, Default)]
pub struct QualifiedQuery {
    /// For each column, its distinct name in the query, and the name that the query first gave it.
    pub columns: Vec<(String, String)>,
    /// The users' functions that it calls, by their names in the catalog, and whether a call is in FROM.
    pub calls: BTreeMap<String, bool>,
}

/// Builds `COALESCE(row)`. It keeps `t.*` one value in a select list or a row constructor, which would expand it.
pub fn unexpanded(row: Expr) -> Expr {
    crate::call::builtin_call("COALESCE", [row])
}

/// Returns the `t` in `COALESCE(t.*)`, as it is parsed.
pub fn unexpanded_row(expr: &Expr) -> Option<&ObjectName> {
    let Expr::Function(call) = expr else { return None };
    let FunctionArguments::List(list) = &call.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table))] = &list.args[..] else { return None };
    call.name.to_string().eq_ignore_ascii_case("coalesce").then_some(table)
}
