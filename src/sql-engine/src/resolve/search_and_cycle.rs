//! Resolves SEARCH and CYCLE as further columns of a recursive query. Each term is wrapped in a SELECT that computes
//! them: the first from its own rows, and the recursive one also from the row that each of its rows comes from.
//!
//! | clause        | first term                    | recursive term                                           |
//! |---------------|-------------------------------|----------------------------------------------------------|
//! | DEPTH FIRST   | an array of the row           | the earlier array and the row                            |
//! | BREADTH FIRST | the depth 0 and the row       | the next depth and the row                               |
//! | CYCLE         | no mark; an array of the row  | a mark if the earlier array has the row; no marked row is followed |

use crate::resolve::Resolver;
use crate::resolve::from::planner_table_name;
use crate::resolve::outputs::Output;
use crate::resolve::whole_rows::{Row, only_if};
use crate::rewrite::{binary, call, literal_one, text};
use model::{Code, Error, Result, Value};
use sql_syntax::parts::{self, alias, column, derived_table, quoted, without_joins};
use sql_syntax::search_and_cycle::{NEXT_PREFIX, TRAVERSAL_COLUMN_PREFIX, Traversal, TraversalKind, traversals};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{BinaryOperator, Expr, Query, SelectItem, SetExpr, TableFactor, TableWithJoins};

/// A resolved term of a recursive query.
pub(super) struct Term<'a> {
    pub body: &'a mut SetExpr,
    pub outputs: &'a [Output],
}

/// Errors: `Syntax` if a query that is not recursive has one of the clauses.
pub(super) fn check_absent(query: &Query) -> Result<()> {
    if traversals(query.order_by.as_ref()).is_empty() { Ok(()) } else { Err(not_recursive()) }
}

fn not_recursive() -> Error {
    let message = "SEARCH and CYCLE need a recursive query whose second term is a SELECT with that query in its FROM";
    Error::new(Code::Syntax, message)
}

impl Resolver<'_> {
    /// Adds the columns of the clauses to the terms of the CTE at index `at`, and to its definition.
    ///
    /// Errors: `Syntax` for another form of query, and for names that are unknown or taken; `Unsupported` for more terms.
    pub(super) fn add_traversal_columns(
        &mut self,
        at: usize,
        clauses: &[Traversal],
        terms: [Term<'_>; 2],
    ) -> Result<()> {
        let ([first, next], table) = (terms, self.unique_table_name("__term", &[]));
        let cte = &mut self.ctes[at];
        if first.outputs.len() != next.outputs.len() {
            return Err(Error::new(Code::Syntax, "the terms of a recursive query have different numbers of columns"));
        }
        if matches!(*first.body, SetExpr::SetOperation { .. }) {
            let message = "SEARCH and CYCLE are not supported for a query of more than two terms";
            return Err(Error::new(Code::Unsupported, message).with_hint("put the first terms in a subquery"));
        }
        let SetExpr::Select(select) = &mut *next.body else { return Err(not_recursive()) };
        let earlier = select.from.iter().find_map(|from| name_in(from, &cte.planned)).ok_or_else(not_recursive)?;
        let own = |outputs: &[Output]| Vec::from_iter(outputs.iter().map(|output| column(&table, &output.planned)));
        let (mut first_values, mut next_values) = (own(first.outputs), own(next.outputs));
        let mut names: Vec<String> = first.outputs.iter().map(|output| output.planned.clone()).collect();
        for clause in clauses {
            let position = |name: &String| {
                let found = cte.columns.iter().take(first.outputs.len()).position(|(known, _)| known == name);
                found.ok_or_else(|| Error::new(Code::Syntax, format!("\"{}\" has no column \"{name}\"", cte.name)))
            };
            let positions = clause.columns.iter().map(position).collect::<Result<Vec<usize>>>()?;
            if (1..positions.len()).any(|at| positions[..at].contains(&positions[at])) {
                return Err(Error::new(Code::Syntax, "SEARCH or CYCLE names a column twice"));
            }
            let mut last = String::new();
            for name in &clause.added {
                if cte.columns.iter().any(|(known, _)| known == name) {
                    return Err(Error::new(Code::Syntax, format!("\"{}\" already has a column \"{name}\"", cte.name)));
                }
                last = format!("{TRAVERSAL_COLUMN_PREFIX}{}", names.len());
                names.push(last.clone());
                cte.columns.push((name.clone(), last.clone()));
            }
            let expr = column(&earlier, &last);
            select.projection.push(SelectItem::ExprWithAlias { expr, alias: quoted(&format!("{last}_before")) });
            if let (TraversalKind::Cycle { found, .. }, [.., mark, _]) = (&clause.kind, &names[..]) {
                let is_open = binary(column(&earlier, mark), BinaryOperator::NotEq, (**found).clone());
                let and = |open, condition| binary(open, BinaryOperator::And, Expr::Nested(Box::new(condition)));
                select.selection = Some(select.selection.take().into_iter().fold(is_open, and));
            }
            let key = |values: &[Expr]| Vec::from_iter(positions.iter().map(|at| values[*at].clone()));
            let before = column(&table, &format!("{last}_before"));
            first_values.extend(added_values(&clause.kind, key(&first_values), None));
            next_values.extend(added_values(&clause.kind, key(&next_values), Some(before)));
        }
        wrap(first.body, &table, first_values, names.iter().cloned());
        wrap(next.body, &table, next_values, (0..).map(|at: usize| format!("{NEXT_PREFIX}{at}")));
        Ok(())
    }
}

/// Returns the values of a clause's columns. `before` is the last of them in the row that this one comes from.
fn added_values(kind: &TraversalKind, key: Vec<Expr>, before: Option<Expr>) -> Vec<Expr> {
    let path = |row: Expr| match before.clone() {
        // Unlike `array_append`, this finds a common type for the fields of the rows.
        Some(path) => call("array_concat", vec![path, call("make_array", vec![row])]),
        None => call("make_array", vec![row]),
    };
    match kind {
        TraversalKind::DepthFirst => vec![path(call("struct", key))],
        TraversalKind::BreadthFirst => {
            let next = |row| binary(call("get_field", vec![row, text("c0")]), BinaryOperator::Plus, literal_one());
            let depth = before.clone().map_or_else(|| literal::expression(&Value::Integer(0)), next);
            vec![call("struct", std::iter::once(depth).chain(key).collect())]
        }
        TraversalKind::Cycle { found, otherwise } => {
            // Rows are compared as texts, in which NULL equals NULL.
            let row = Row::of_values(key).into_text();
            let Some(visited) = before.clone() else { return vec![(**otherwise).clone(), path(row)] };
            let mut mark = only_if(call("array_has", vec![visited, row.clone()]), (**found).clone());
            if let Expr::Case { else_result, .. } = &mut mark {
                *else_result = Some(otherwise.clone());
            }
            vec![mark, path(row)]
        }
    }
}

/// Replaces a term with `SELECT value AS name, ... FROM (term) AS table`.
fn wrap(term: &mut SetExpr, table: &str, values: Vec<Expr>, names: impl Iterator<Item = String>) {
    let item = |(expr, name): (Expr, String)| SelectItem::ExprWithAlias { expr, alias: quoted(&name) };
    let from = vec![without_joins(derived_table(parts::query(term.clone()), alias(table)))];
    *term = *parts::select(values.into_iter().zip(names).map(item).collect(), from, None).body;
}

/// Returns the planner's name for the item of FROM that reads this CTE.
fn name_in(from: &TableWithJoins, cte: &str) -> Option<String> {
    std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation)).find_map(|item| match item {
        TableFactor::NestedJoin { table_with_joins, .. } => name_in(table_with_joins, cte),
        TableFactor::Table { name, args: None, .. } => {
            let [only] = &name.0[..] else { return None };
            planner_table_name(item).filter(|_| only.as_ident().is_some_and(|name| fold_case(name).text == cte))
        }
        _ => None,
    })
}
