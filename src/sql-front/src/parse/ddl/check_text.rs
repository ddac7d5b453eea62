//! The text of a CHECK constraint or another expression over a row, which is stored beside its compiled steps.
//!
//! The compiled steps refer to columns by position, so renames do not affect them. The text refers to columns by name.
//! It is shown to users and recompiled when a column changes its type, so it must follow renames.

use crate::program::user_calls::{postponed, written_form};
use crate::program::{self, AllowedSteps, ExprContext, Scope, ScopeColumn, compile_condition};
use model::{Check, CompiledExpression, Error, Result, Table};
use sql_cluster::rules::Rules;
use sql_syntax::fold_case;
use sql_syntax::parts::quoted;
use sql_syntax::printing;
use sql_syntax::walk;
use sqlparser::ast::{Expr, Ident};
use sqlparser::keywords::ALL_KEYWORDS;

/// Compiles the condition of a constraint. Its text names columns without their table, which may be renamed.
///
/// Errors: those of `compile_condition`.
pub(crate) fn compile(
    expr: &Expr,
    table: &str,
    columns: &[ScopeColumn],
    form: AllowedSteps,
) -> Result<CompiledExpression> {
    let program =
        compile_condition(expr, Scope { table, columns, variables: &[], context: ExprContext::Condition, form })?;
    Ok(CompiledExpression { text: to_sql(written_form(expr).clone())?, ..program })
}

/// Like `compile`, for the parser, which must postpone a condition that calls users' functions.
pub(super) fn compile_or_postpone(
    expr: &Expr,
    table: &str,
    columns: &[ScopeColumn],
    rules: Rules,
) -> Result<CompiledExpression> {
    let form = AllowedSteps::Sql(rules);
    let scope = Scope { table, columns, variables: &[], context: ExprContext::Condition, form };
    postponed(expr, scope)?.map_or_else(|| compile(expr, table, columns, form), Ok)
}

/// Parses the stored condition of a constraint and gives its columns their current names in `table`. Returns None if
/// the text cannot be parsed.
pub(crate) fn parse_condition(check: &Check, table: &Table) -> Option<Expr> {
    parse_program(&check.program, table)
}

/// Like `parse_condition`, for any expression of the table.
pub(crate) fn parse_program(program: &CompiledExpression, table: &Table) -> Option<Expr> {
    let mut expr = program::parse_text(program)?;
    // The compiler reads from left to right, so columns first occur in the steps in the same order as in the text.
    let mut names: Vec<&str> = Vec::new();
    for position in program.columns() {
        let name = table.columns.get(position)?.name.as_str();
        if !names.contains(&name) {
            names.push(name);
        }
    }
    walk::change(&mut expr, &mut Renaming { written: Vec::new(), names }).ok()?;
    Some(expr)
}

/// Returns the old and new text of each expression that reads the column at `position`, when it is renamed to `name`.
pub(crate) fn texts_after_column_rename(table: &Table, position: usize, name: &str) -> Vec<(String, String)> {
    let mut renamed = table.clone();
    name.clone_into(&mut renamed.columns[position].name);
    let reads = |program: &&CompiledExpression| program.columns().any(|read| read == position);
    let texts =
        |program: &CompiledExpression| Some((program.text.clone(), to_sql(parse_program(program, &renamed)?).ok()?));
    table.row_expressions().filter(reads).filter_map(texts).collect()
}

fn column_of(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::Identifier(column) => Some(column),
        Expr::CompoundIdentifier(parts) => parts.last(),
        _ => None,
    }
}

/// Gives the n-th distinct column of an expression the n-th of `names`.
struct Renaming<'a> {
    written: Vec<String>,
    names: Vec<&'a str>,
}

impl walk::RewritingVisitor for Renaming<'_> {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Some(column) = column_of(expr) else { return Ok(()) };
        let written = fold_case(column).text;
        let at = self.written.iter().position(|other| *other == written).unwrap_or(self.written.len());
        let name = *self.names.get(at).ok_or_else(|| Error::internal("a CHECK constraint names an unknown column"))?;
        *expr = Expr::Identifier(if name == written { column.clone() } else { identifier(name) });
        if at == self.written.len() {
            self.written.push(written);
        }
        Ok(())
    }
}

/// A name, in quotes where it needs them.
pub(crate) fn identifier(name: &str) -> Ident {
    let is_plain = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        && !ALL_KEYWORDS.contains(&name.to_ascii_uppercase().as_str());
    if is_plain { Ident::new(name) } else { quoted(name) }
}

/// Prints a condition, with its columns unqualified.
pub(crate) fn to_sql(mut expr: Expr) -> Result<String> {
    struct Unqualifying;
    impl walk::RewritingVisitor for Unqualifying {
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Some(column) = column_of(expr) {
                *expr = Expr::Identifier(column.clone());
            }
            Ok(())
        }
    }
    walk::change(&mut expr, &mut Unqualifying)?;
    printing::to_sql(expr)
}
