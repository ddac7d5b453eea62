//! Fixes the dates and times of a new default, constraint, generated column or index: see `time_literals`.
//!
//! In New York, `at > '2024-01-01'` is stored as `at > '2024-01-01 00:00:00-05'`. It then depends on no session, so
//! an index may have it, and a dump can be loaded in any zone.

use super::bound::InputCatalog;
use super::{ScopeColumn, columns_of};
use crate::time_literals::{Finder, Replacer};
use binder::{Binder, TableDescription};
use model::{ColumnType, Result, Table};
use postgres::session::now_us;
use postgres::values::Style;
use scalar::{Field, Operation, Type};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::walk;
use sqlparser::ast::Expr;

/// The place of an expression in a definition.
#[derive(Clone, Copy, Default)]
pub(crate) struct Place<'a> {
    /// The name that may qualify the columns.
    pub table: &'a str,
    pub columns: &'a [ScopeColumn],
    /// The type of the column that gets the value.
    pub target: Option<ColumnType>,
}

/// Returns a copy of an expression. A string stays as it is if it has no cast, and the expression cannot be bound
/// without the catalog.
///
/// Errors: those of the statement's budget.
pub(crate) fn with_fixed_times(expr: &Expr, place: Place<'_>, rules: Rules) -> Result<Expr> {
    let (mut fixed, dialect) = (expr.clone(), rules.dialect);
    // Only a session has an order of dates. Without one, this is a stored expression that is compiled again.
    if !rules.uses_binder() || dialect.date_order.is_none() {
        return Ok(fixed);
    }
    let (mut probe, mut finder) = (expr.clone(), Finder::new(dialect.date_context(Some(now_us())), Vec::new(), 0));
    walk::change(&mut probe, &mut finder)?;
    let style = Style { time_zone: dialect.time_zone, date_order: dialect.date_order, ..Style::default() };
    let types = parameter_types(&probe, finder.untyped().len(), place, &style);
    model::budget::check()?;
    walk::change(&mut fixed, &mut Replacer(&finder.into_replacements(|at| types[at])))?;
    Ok(fixed)
}

/// Like `with_fixed_times`, for an expression over the rows of an existing table.
pub(crate) fn with_fixed_times_in(
    table: &Table,
    expr: &Expr,
    target: Option<ColumnType>,
    schema: &dyn Schema,
    rules: Rules,
) -> Result<Expr> {
    with_fixed_times(
        expr,
        Place { table: schema.split_name(&table.name).1, columns: &columns_of(table), target },
        rules,
    )
}

fn parameter_types(probe: &Expr, count: usize, place: Place<'_>, style: &Style) -> Vec<Option<ColumnType>> {
    let mut types = vec![None; count];
    if count == 0 {
        return types;
    }
    let field = |it: &ScopeColumn| Field { name: it.name.clone(), ty: Type::of_column(it.ty, it.spelling) };
    let columns = place.columns.iter().map(field).collect();
    let row = TableDescription { name: place.table.to_owned(), columns, ..Default::default() };
    let known: Vec<ColumnType> = place.columns.iter().map(|column| column.ty).chain(place.target).collect();
    // Dates and times have the same types in both dialects.
    let catalog = InputCatalog { inputs: &known, uses_iproto_dialect: false };
    let target = place.target.map(|ty| Type::of_column(ty, None));
    let tree = Binder::new(&catalog, style, vec![Type::UNKNOWN; count]).bind_expression(probe, &row, target.as_ref());
    for node in tree.iter().flat_map(scalar::Expr::nodes) {
        if let Operation::Parameter(at) = node.operation {
            types[at] = node.ty.column_type();
        }
    }
    types
}
