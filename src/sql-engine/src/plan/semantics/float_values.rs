//! Keeps the floats in a column of VALUES that also has decimals. DataFusion would cast them to a decimal, while
//! PostgreSQL gives the column the widest float type. The same holds for the elements of arrays.

use crate::plan::semantics::expressions::apply_type_rules_to_constant;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::Cast;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Values, cast, lit};
use datafusion::scalar::ScalarValue;
use sql_functions::functions::arrays::{array_of, dimensions_and_element_type};
use sql_functions::functions::floats::{as_float, common_type};

/// Restores floats in columns of VALUES that the planner has cast to a decimal. Returns None if there are none.
pub fn restore_floats_in_values(values: &Values) -> DfResult<Option<LogicalPlan>> {
    let mut rows: Option<Vec<Vec<Expr>>> = None;
    for (at, field) in values.schema.fields().iter().enumerate() {
        let column = values.values.iter().map(|row| &row[at]);
        let cells = match dimensions_and_element_type(field.data_type()) {
            (_, element) if !element.is_decimal() => None,
            (0, _) => as_floats(column),
            (depth, _) => as_arrays_of_floats(column, depth),
        };
        let Some(cells) = cells else { continue };
        let rows = rows.get_or_insert_with(|| values.values.clone());
        rows.iter_mut().zip(cells).for_each(|(row, cell)| row[at] = cell);
    }
    rows.map(|rows| LogicalPlanBuilder::values(rows)?.build()).transpose()
}

/// Converts the cells of a column back to floats; None if no cell is a float.
fn as_floats<'e>(column: impl Iterator<Item = &'e Expr>) -> Option<Vec<Expr>> {
    let schema = DFSchema::empty();
    let cells: Vec<(&Expr, DataType)> = column.map(|cell| cell_before_cast(cell, &schema)).collect();
    let float = common_type(cells.iter().map(|(_, ty)| ty))?;
    Some(cells.into_iter().map(|(cell, ty)| as_float(cell.clone(), &ty, &float)).collect())
}

/// Converts the cells of a column back to arrays of floats; None if no cell is such an array.
fn as_arrays_of_floats<'e>(column: impl Iterator<Item = &'e Expr>, depth: usize) -> Option<Vec<Expr>> {
    let schema = DFSchema::empty();
    let uncast = |cell: &'e Expr| match cell {
        Expr::Cast(Cast { expr, .. }) if matches!(expr.get_type(&schema), Ok(DataType::List(_))) => expr.as_ref(),
        cell => cell,
    };
    let cells: Vec<&Expr> = column.map(uncast).collect();
    // The planner takes `ARRAY[1::double, 0.1]` for decimals. An error is reported when the cell is typed in its place.
    let type_of = |cell: &&Expr| apply_type_rules_to_constant((*cell).clone()).ok()?.get_type(&schema).ok();
    let types: Vec<DataType> = cells.iter().filter_map(type_of).collect();
    let floats = array_of(common_type(types.iter().map(|ty| dimensions_and_element_type(ty).1))?, depth);
    let converted = |cell: &Expr| match cell {
        Expr::Literal(value, _) if value.is_null() => lit(ScalarValue::Null),
        cell => cast(cell.clone(), floats.clone()),
    };
    Some(cells.into_iter().map(converted).collect())
}

/// Returns a cell and its type as they were before the planner cast it to the column's type.
pub fn cell_before_cast<'e>(cell: &'e Expr, schema: &DFSchema) -> (&'e Expr, DataType) {
    let type_of = |expr: &Expr| expr.get_type(schema).unwrap_or(DataType::Null);
    match cell {
        Expr::Cast(Cast { expr, .. }) if type_of(expr).is_numeric() => (expr, type_of(expr)),
        cell => (cell, type_of(cell)),
    }
}
