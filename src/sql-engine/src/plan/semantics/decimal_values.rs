//! Widens a column of VALUES whose cells have more digits than the planner saw. It has chosen the column's type without
//! the string literals in `coalesce(price, '1.255')` (see `rewrite::untyped`), and from the first branch of a CASE.
//! DataFusion never revises it.

use crate::plan::semantics::expressions::apply_type_rules_to_constant;
use crate::plan::semantics::float_values::cell_before_cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Values, cast};
use generics::Tree;
use sql_functions::functions::markers::UNTYPED_FUNCTION;

/// Widens the columns of VALUES whose type would drop digits of a cell. Returns None if no cell needs a wider type.
pub fn widen_columns(values: &Values) -> DfResult<Option<LogicalPlan>> {
    let schema = DFSchema::empty();
    let is_untyped = |part: &Expr| matches!(part, Expr::ScalarFunction(call) if call.func.name() == UNTYPED_FUNCTION);
    let may_be_retyped = |part: &Expr| matches!(part, Expr::Case(_) | Expr::ScalarSubquery(_));
    let mut rows: Option<Vec<Vec<Expr>>> = None;
    for (at, field) in values.schema.fields().iter().enumerate() {
        let planned = field.data_type();
        if !planned.is_decimal() && !planned.is_integer() {
            continue;
        }
        for (number, row) in values.values.iter().enumerate() {
            let has_literal = planned.is_decimal() && row[at].exists(&mut |part| Ok(is_untyped(part)))?;
            if !has_literal && !row[at].exists(&mut |part| Ok(may_be_retyped(part)))? {
                continue;
            }
            let (cell, _) = cell_before_cast(&row[at], &schema);
            // An error is reported when the rules are applied to the cell in its place.
            let typed = apply_type_rules_to_constant(cell.clone());
            let Ok(ty) = typed.and_then(|typed| typed.get_type(&schema)) else { continue };
            if has_literal || drops_fraction(planned, &ty) {
                rows.get_or_insert_with(|| values.values.clone())[number][at] = cast(cell.clone(), ty);
            }
        }
    }
    rows.map(|rows| LogicalPlanBuilder::values(rows)?.build()).transpose()
}

/// Whether a column of integers or decimals has fewer digits after the point than a cell.
fn drops_fraction(column: &DataType, cell: &DataType) -> bool {
    match (column, cell) {
        (DataType::Decimal128(_, kept), DataType::Decimal128(_, needed)) => needed > kept,
        (_, DataType::Decimal128(_, needed)) => column.is_integer() && *needed > 0,
        _ => column.is_integer() && cell.is_floating(),
    }
}
