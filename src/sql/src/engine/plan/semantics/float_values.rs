//! Keeps the floats in a column of VALUES that also has decimals. DataFusion would cast them to a decimal, while
//! PostgreSQL gives the column the widest float type.

use crate::engine::functions::floats::{as_float, common_type};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::Cast;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Values};

/// Restores floats in columns of VALUES that the planner has cast to a decimal. Returns None if there are none.
pub fn restore_in_values(values: &Values) -> DfResult<Option<LogicalPlan>> {
    let schema = DFSchema::empty();
    let is_decimal = |at: &usize| values.schema.field(*at).data_type().is_decimal();
    let mut rows: Option<Vec<Vec<Expr>>> = None;
    for at in (0..values.schema.fields().len()).filter(is_decimal) {
        let cells: Vec<(&Expr, DataType)> = values.values.iter().map(|row| before_cast(&row[at], &schema)).collect();
        let Some(float) = common_type(cells.iter().map(|(_, ty)| ty)) else { continue };
        let cells: Vec<Expr> = cells.into_iter().map(|(cell, ty)| as_float(cell.clone(), &ty, &float)).collect();
        let rows = rows.get_or_insert_with(|| values.values.clone());
        rows.iter_mut().zip(cells).for_each(|(row, cell)| row[at] = cell);
    }
    rows.map(|rows| LogicalPlanBuilder::values(rows)?.build()).transpose()
}

/// Returns a cell and its type as they were before the planner cast it to the column's type.
pub fn before_cast<'e>(cell: &'e Expr, schema: &DFSchema) -> (&'e Expr, DataType) {
    let type_of = |expr: &Expr| expr.get_type(schema).unwrap_or(DataType::Null);
    match cell {
        Expr::Cast(Cast { expr, .. }) if type_of(expr).is_numeric() => (expr, type_of(expr)),
        cell => (cell, type_of(cell)),
    }
}
