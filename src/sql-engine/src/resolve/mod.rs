//! Name resolution.
//!
//! Every name is resolved here, by SQL's rules, and written in full, so that DataFusion's planner has nothing to
//! decide. Its rules differ: it would resolve a name that is ambiguous inside a subquery to an outer column, and read
//! `a.id` as a field of a column `a`.
//!
//! | as written                              | as planned                                                     |
//! |-----------------------------------------|----------------------------------------------------------------|
//! | `id`, `A.id`                            | `"a"."id"`                                                     |
//! | `*`, `a.*`                              | the columns, those of USING first                              |
//! | `USING (id)`, `NATURAL JOIN`            | `ON "a"."id" = "b"."id"`; of a FULL join `id` is a COALESCE    |
//! | a table with the name of an outer table | another alias                                                  |
//! | `t AS u (x)`                            | the table's own names                                          |
//! | `GROUP BY 1`, `ORDER BY total`          | the expression, the column of the result                       |
//! | `GROUP BY` a primary key                | with the table's other columns that are selected               |
//! | `a.* IS NULL`, `count(a.*)`             | `("a"."x", "a"."y") IS NULL`, a count of a column that is never NULL |
//! | `OVER w`, `OVER (w ORDER BY a)`         | with the definition of the window                              |
//! | result columns with the same name       | unique names                                                    |
//! | FROM a query with ORDER BY alone        | with its ORDER BY, also in `array_agg` and the like            |
//!
//! The input is a parsed query, or one that was resolved before. The output is plain SQL, and the column names that
//! users see.

mod array_query;
mod calls;
mod clause_checks;
mod exprs;
mod from;
mod groups;
mod index_keys;
mod interpreted;
mod json_records;
mod key_columns;
mod labels;
mod order;
mod outputs;
mod rename;
mod row_uses;
mod scope;
mod search_and_cycle;
mod select;
mod set_returning;
mod table_functions;
mod ties;
mod whole_rows;
mod windows;
mod with;

use crate::rewrite::ExprCopyBudget;
pub use from::{MergedColumn, MergedColumns};
use model::{Code, Error, Result};
pub use outputs::Output;
use outputs::OutputNaming;
use scope::{Column, QueryLevel, Scope};
use sql_cluster::Schema;
use sql_syntax::parts::{self, quoted};
use sqlparser::ast::{Expr, OrderBy, OrderByKind, Query, SelectItem, SetExpr};
use std::collections::BTreeSet;
use with::CteDefinition;

/// Resolves the names of a query in place, and returns the columns of its result. With `uses_key_columns`, the query
/// depends on the present indexes, so it can be planned but not stored.
///
/// Errors: `NoSuchTable`, `NoSuchColumn`; `InvalidStatement` for ambiguous names.
pub fn resolve(
    query: &mut Query,
    schema: &dyn Schema,
    is_aggregate: &dyn Fn(&str) -> bool,
    merged_columns: MergedColumns,
    uses_key_columns: bool,
) -> Result<Vec<Output>> {
    let mut resolver = Resolver {
        merged_columns,
        uses_key_columns,
        schema,
        is_aggregate,
        levels: Vec::new(),
        hidden: Vec::new(),
        ctes: Vec::new(),
        operands: 0,
        subquery_depth: 0,
        recursive: BTreeSet::new(),
        is_in_recursive_term: false,
        once_count: 0,
        function_depth: 0,
        varying_parameters: Vec::new(),
        tables_to_rename: BTreeSet::new(),
        copies: ExprCopyBudget::new(),
    };
    let outputs = resolver.subquery(query, OutputNaming::Original)?;
    rename::rename_tables(query, &resolver.tables_to_rename)?;
    Ok(outputs)
}

struct Resolver<'a> {
    schema: &'a dyn Schema,
    is_aggregate: &'a dyn Fn(&str) -> bool,
    merged_columns: MergedColumns,
    uses_key_columns: bool,
    /// The visible scopes, from the outermost query inwards.
    levels: Vec<QueryLevel>,
    /// The planner's names of the tables that precede a derived table in its FROM. The derived table cannot see them,
    /// but the planner searches them for names in a LATERAL within it.
    hidden: Vec<String>,
    /// The visible CTEs.
    ctes: Vec<CteDefinition>,
    /// The number of operands so far in the set operation that is being resolved.
    operands: usize,
    /// The number of queries around the current clause, without the operands of set operations.
    subquery_depth: usize,
    /// The planner's names of all recursive CTEs so far. They are unique, so that a plan can be matched with its CTE.
    recursive: BTreeSet<String>,
    is_in_recursive_term: bool,
    /// The number of CTEs and arguments so far that are marked to run once.
    once_count: usize,
    /// The nesting depth in the queries of user-defined functions.
    function_depth: usize,
    /// For each parameter of the innermost such function, whether its argument is not a constant.
    varying_parameters: Vec<bool>,
    /// The internal names of the tables that must be renamed, because the planner would mistake them for columns.
    tables_to_rename: BTreeSet<String>,
    copies: ExprCopyBudget,
}

impl Resolver<'_> {
    /// Resolves a subquery, as opposed to an operand of the enclosing set operation.
    fn subquery(&mut self, query: &mut Query, naming: OutputNaming<'_>) -> Result<Vec<Output>> {
        let operands = std::mem::take(&mut self.operands);
        self.subquery_depth += 1;
        let outputs = self.query(query, naming);
        self.subquery_depth -= 1;
        self.operands = operands;
        outputs
    }

    fn query(&mut self, query: &mut Query, naming: OutputNaming<'_>) -> Result<Vec<Output>> {
        let known = self.ctes.len();
        if let Some(with) = &mut query.with {
            self.define_ctes(with)?;
        }
        without_parentheses(query);
        ties::check_order(query)?;
        search_and_cycle::check_absent(query)?;
        let outputs = match &mut *query.body {
            SetExpr::Select(select) => self.select(select, Some(&mut query.order_by), naming)?,
            body => {
                let outputs = self.body(body, naming)?;
                if let Some(order_by) = &mut query.order_by {
                    // The outer query inherits the order, and only a SELECT can give it the keys as columns.
                    let needs_select = self.subquery_depth > 1 && has_computed_key(order_by);
                    let table = needs_select.then(|| self.unique_table_name("__operands", &[]));
                    self.resolve_set_order_by(order_by, &outputs, table.as_deref())?;
                    if let Some(table) = table {
                        wrap_in_select(body, &table, &outputs);
                    }
                }
                outputs
            }
        };
        self.compute_above_set_returning_call(query, &outputs);
        self.resolve_exprs(&mut query.limit_clause)?;
        self.check_no_aggregate_or_window("LIMIT", &query.limit_clause)?;
        self.resolve_exprs(&mut query.fetch)?;
        self.check_no_aggregate_or_window("FETCH", &query.fetch)?;
        self.keep_ties(query, &outputs)?;
        self.ctes.truncate(known);
        Ok(outputs)
    }

    fn body(&mut self, body: &mut SetExpr, naming: OutputNaming<'_>) -> Result<Vec<Output>> {
        match body {
            SetExpr::Select(select) => {
                let outputs = self.select(select, None, naming)?;
                let empty = SetExpr::Values(outputs::empty_values());
                let mut query = sql_syntax::parts::query(std::mem::replace(body, empty));
                self.compute_above_set_returning_call(&mut query, &outputs);
                *body = *query.body;
                Ok(outputs)
            }
            SetExpr::Query(query) => self.query(query, naming),
            SetExpr::SetOperation { left, right, .. } => {
                let outputs = self.body(left, naming)?;
                self.operands += 1;
                self.body(right, OutputNaming::Operand(self.operands))?;
                Ok(outputs)
            }
            SetExpr::Values(values) => {
                values.rows.iter_mut().try_for_each(|row| self.resolve_exprs(&mut row.content))?;
                let width = values.rows.first().map_or(0, |row| row.content.len());
                Ok((0..width).map(|at| Output::with_same_planner_name(labels::values_column_name(at))).collect())
            }
            other => Err(Error::new(Code::Unsupported, format!("{other} within a query is not supported"))),
        }
    }

    /// Resolves ORDER BY of a set operation, which may use only the columns of its result. These are read from `table`,
    /// if that is given.
    fn resolve_set_order_by(&mut self, order_by: &mut OrderBy, outputs: &[Output], table: Option<&str>) -> Result<()> {
        let OrderByKind::Expressions(sorts) = &mut order_by.kind else { return Ok(()) };
        let reference = |output: &Output| match table {
            Some(table) => parts::column(table, &output.planned),
            None => Expr::Identifier(quoted(&output.planned)),
        };
        let column = |output: &Output| Column { name: output.name.clone(), expr: reference(output) };
        let scope = Scope { columns: outputs.iter().map(column).collect(), ..Scope::default() };
        let around = std::mem::replace(&mut self.levels, vec![QueryLevel::of(scope)]);
        for sort in sorts {
            let expr = &mut sort.expr;
            select::strip_parentheses(expr);
            match select::select_list_position(expr) {
                Some(at) => {
                    let output = outputs.get(at).ok_or_else(|| select::no_such_position("ORDER BY", at))?;
                    *expr = reference(output);
                }
                None => self.resolve_exprs(expr).map_err(|error| match error.code {
                    Code::NoSuchColumn => error.with_hint(
                        "ORDER BY of a set operation can use only the columns of its result, which have the first query's names",
                    ),
                    _ => error,
                })?,
            }
        }
        self.levels = around;
        Ok(())
    }
}

/// Whether an ORDER BY has anything but names and positions.
fn has_computed_key(order_by: &OrderBy) -> bool {
    let OrderByKind::Expressions(sorts) = &order_by.kind else { return false };
    sorts.iter().any(|sort| !matches!(sort.expr, Expr::Identifier(_) | Expr::Value(_)))
}

/// Turns a resolved body into `SELECT its columns FROM (body) AS table`.
fn wrap_in_select(body: &mut SetExpr, table: &str, outputs: &[Output]) {
    let inner = parts::query(std::mem::replace(body, SetExpr::Values(outputs::empty_values())));
    let items = outputs.iter().map(|output| SelectItem::UnnamedExpr(parts::column(table, &output.planned))).collect();
    let from = vec![parts::without_joins(parts::derived_table(inner, parts::alias(table)))];
    *body = *parts::select(items, from, None).body;
}

/// Removes redundant parentheses around the body of a query.
fn without_parentheses(query: &mut Query) {
    while let SetExpr::Query(inner) = &mut *query.body {
        if !sql_syntax::has_only_body(inner) {
            break;
        }
        let body = std::mem::replace(&mut inner.body, Box::new(SetExpr::Values(outputs::empty_values())));
        query.body = body;
    }
}
