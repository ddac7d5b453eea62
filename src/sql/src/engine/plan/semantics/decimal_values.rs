//! Widens a decimal column of VALUES for the string literals in its cells, as in `coalesce(price, '1.255')`. The
//! planner has chosen the column's type without them (see `rewrite::untyped`), and DataFusion never revises it.

use crate::engine::functions::markers::UNTYPED_FUNCTION;
use crate::engine::plan::semantics::expressions::apply_type_rules_to_constant;
use crate::engine::plan::semantics::float_values::before_cast;
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Values, cast};
use generics::Tree;

/// Returns None if no decimal cell has such a literal.
pub fn widen_for_literals(values: &Values) -> DfResult<Option<LogicalPlan>> {
    let schema = DFSchema::empty();
    let is_decimal = |at: &usize| values.schema.field(*at).data_type().is_decimal();
    let is_untyped = |part: &Expr| matches!(part, Expr::ScalarFunction(call) if call.func.name() == UNTYPED_FUNCTION);
    let mut rows: Option<Vec<Vec<Expr>>> = None;
    for at in (0..values.schema.fields().len()).filter(is_decimal) {
        for (number, row) in values.values.iter().enumerate() {
            if row[at].exists(&mut |part| Ok(is_untyped(part)))? {
                let (cell, _) = before_cast(&row[at], &schema);
                let ty = apply_type_rules_to_constant(cell.clone())?.get_type(&schema)?;
                rows.get_or_insert_with(|| values.values.clone())[number][at] = cast(cell.clone(), ty);
            }
        }
    }
    rows.map(|rows| LogicalPlanBuilder::values(rows)?.build()).transpose()
}
