//! Adapts a new table to a cluster whose format is older than 8.
//!
//! CREATE TABLE is compiled while it is parsed, without the catalog, so its expressions are in the newest form.

use crate::parse::ddl::check_text;
use crate::program::{AllowedSteps, ExprContext, Scope, columns_of, compile, parse_text};
use model::{Column, Error, Generated, Result, Table};

/// Compiles the constraints and defaults of a table again, to steps that older builds know.
///
/// Errors: `Unsupported` for an expression that has no such form.
pub(super) fn recompile_to_basic_steps(table: &Table) -> Result<Table> {
    let mut adapted = table.clone();
    for check in adapted.checks.iter_mut().filter(|check| check.program.needs_format_8()) {
        let expr = check_text::parse_condition(check, table).ok_or_else(unreadable)?;
        check.program = check_text::compile(&expr, &table.name, &columns_of(table), AllowedSteps::Basic)?;
    }
    adapted.columns.iter_mut().try_for_each(adapt_default)?;
    Ok(adapted)
}

/// Like `recompile_to_basic_steps`, for the default of one column.
pub(super) fn adapt_default(column: &mut Column) -> Result<()> {
    if let Some(Generated::Computed(program)) = column.generated.as_mut().filter(|default| default.needs_format_8()) {
        let scope =
            Scope { table: "", columns: &[], variables: &[], context: ExprContext::Default, form: AllowedSteps::Basic };
        (*program, _) = compile(&parse_text(program).ok_or_else(unreadable)?, scope)?;
    }
    Ok(())
}

fn unreadable() -> Error {
    Error::internal("the text of an expression in a table's definition cannot be parsed")
}
