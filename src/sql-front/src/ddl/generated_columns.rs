//! Compiles the expressions of generated columns, and checks the schema changes that affect such columns.

use crate::ddl::function_calls;
use crate::ddl::time_zones::check_no_named_zones;
use crate::parse::ddl::check_text;
use crate::program::literals::with_fixed_times_in;
use crate::program::user_calls::written_form;
use crate::program::{self, AllowedSteps, ExprContext, Scope, columns_of, parse_text};
use model::precision::rounded_digits;
use model::program::Step;
use model::{Alteration, Code, Column, ColumnType, CompiledExpression, Error, Result, Table};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sqlparser::ast::Expr;
use zones::TimeZone;

/// Compiles an expression whose value is stored with each row, as a value of type `to` or else of its own type.
///
/// Errors: those of `program::compile_immutable_expression`.
pub(super) fn compile_immutable(
    expr: &Expr,
    to: Option<ColumnType>,
    table: &Table,
    rules: Rules,
    schema: &dyn Schema,
) -> Result<(CompiledExpression, ColumnType)> {
    let expr = &with_fixed_times_in(table, expr, to, schema, rules)?;
    // As in PostgreSQL, an inlined function is judged by its body and not by its declared volatility.
    let expr = &function_calls::inline(expr, Some(table), schema)?;
    check_no_named_zones(table, expr)?;
    let (columns, context) = (&columns_of(table), ExprContext::Conversion);
    let form = AllowedSteps::Sql(rules.in_zone(TimeZone::UTC));
    let scope = Scope { table: &table.name, columns, variables: &[], context, form };
    let (steps, ty) = program::compile_immutable_expression(expr, to, scope)?;
    Ok((CompiledExpression { text: check_text::to_sql(written_form(expr).clone())?, steps }, ty))
}

/// Compiles a generated column. The parser has left only its text, because it may name columns that are defined later.
fn compile(
    column: &Column,
    written: &CompiledExpression,
    table: &Table,
    schema: &dyn Schema,
) -> Result<CompiledExpression> {
    let expr = parse_text(written).ok_or_else(|| Error::new(Code::Unsupported, "it cannot be stored as text"));
    let compiled =
        expr.and_then(|expr| compile_immutable(&expr, Some(column.ty), table, Rules::of_definition(schema), schema));
    let (mut program, _) = compiled.map_err(|error| error.with_subject(format_args!("column \"{}\"", column.name)))?;
    program.steps.extend(rounded_digits(column.spelling).map(Step::RoundTime));
    Ok(program)
}

/// Compiles the generated columns of a new table.
pub(super) fn compile_generated_columns(mut table: Table, schema: &dyn Schema) -> Result<Table> {
    for at in 0..table.columns.len() {
        if let Some(written) = table.columns[at].generation_expression() {
            table.columns[at].expression = Some(Box::new(compile(&table.columns[at], written, &table, schema)?));
        }
    }
    Ok(table)
}

/// Returns the alteration that adds a generated column, and computes it for the existing rows.
pub(super) fn add_generated_column(
    table: &Table,
    column: &Column,
    written: &CompiledExpression,
    schema: &dyn Schema,
) -> Result<Alteration> {
    let values = compile(column, written, table, schema)?;
    Ok(Alteration::AddFilledColumn {
        column: Column { expression: Some(Box::new(values.clone())), ..column.clone() },
        values,
    })
}

/// The positions of the generated columns that read the column at `at`.
pub(super) fn generated_columns_reading(table: &Table, at: usize) -> impl Iterator<Item = usize> {
    table.generated_columns().filter(move |(_, program)| program.columns().any(|read| read == at)).map(|(own, _)| own)
}

/// Errors: `Unsupported` for a generated column, and for a column that one reads.
pub(super) fn check_type_may_change(table: &Table, at: usize) -> Result<()> {
    let own = table.columns[at].expression.as_ref().map(|_| at);
    let Some(generated) = own.or_else(|| generated_columns_reading(table, at).next()) else { return Ok(()) };
    let name = &table.columns[generated].name;
    let message =
        format!("changing the type of generated column \"{name}\", or of a column that it reads, is not supported");
    Err(Error::new(Code::Unsupported, message).with_hint("drop the generated column, and add it again afterwards"))
}
