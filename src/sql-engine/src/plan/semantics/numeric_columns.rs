//! Lets the engine's own passes read the columns whose values have their own scales.
//!
//! They compute with such a column as with a decimal, to which each value is rounded. But a result that is just the
//! column gets the stored values. So a listing shows them, and a write finds its rows and keeps their other columns.

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::{Column, TableReference};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, JoinType, LogicalPlan, LogicalPlanBuilder, Projection, TableSource};
use model::ColumnType;
use sql_functions::functions::packed_numbers::{as_decimal, as_result};
use std::borrow::Cow;
use std::sync::Arc;

/// A table that the planner replaces with a projection of its scan.
struct WithDecimals(LogicalPlan);

impl TableSource for WithDecimals {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.0.schema().inner())
    }

    fn get_logical_plan(&self) -> Option<Cow<'_, LogicalPlan>> {
        Some(Cow::Borrowed(&self.0))
    }
}

/// `types` are those of the source's columns.
pub fn with_decimals(name: &str, source: Arc<dyn TableSource>, types: &[ColumnType]) -> DfResult<Arc<dyn TableSource>> {
    if !types.iter().any(|ty| ty.has_wide_numbers()) {
        return Ok(source);
    }
    let scan = LogicalPlanBuilder::scan(TableReference::bare(name), source, None)?;
    let value = |(column, ty): (Column, &ColumnType)| match ty.has_wide_numbers() {
        true => as_decimal(Expr::Column(column.clone()), *ty).alias(column.name),
        false => Expr::Column(column),
    };
    let values: Vec<Expr> = scan.schema().columns().into_iter().zip(types).map(value).collect();
    Ok(Arc::new(WithDecimals(scan.project(values)?.build()?)))
}

/// Replaces each output that is a rounded column with its stored values.
pub fn return_stored_values(mut plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let (columns, mut outputs, mut is_changed) = (plan.schema().columns(), Vec::new(), false);
    for (at, column) in columns.into_iter().enumerate() {
        let name = format!("__stored_{at}");
        outputs.push(match with_stored(&plan, &column, &name)? {
            Some(extended) => {
                (plan, is_changed) = (extended, true);
                let stored = Expr::Column(Column::new_unqualified(name));
                stored.alias_qualified(column.relation, column.name)
            }
            None => Expr::Column(column),
        });
    }
    if is_changed { LogicalPlanBuilder::from(plan).project(outputs)?.build() } else { Ok(plan) }
}

/// Adds the stored values of one of a plan's columns to it, under this name. None if the column has others.
fn with_stored(plan: &LogicalPlan, column: &Column, name: &str) -> DfResult<Option<LogicalPlan>> {
    model::budget::checkpoint();
    let Some(at) = plan.schema().maybe_index_of_column(column) else { return Ok(None) };
    let source = match plan {
        LogicalPlan::Projection(projection) => return projection_with_stored(projection, at, name),
        LogicalPlan::SubqueryAlias(alias) => Column::from(alias.input.schema().qualified_field(at)),
        LogicalPlan::Join(join) if matches!(join.join_type, JoinType::Inner | JoinType::Left) => column.clone(),
        LogicalPlan::Join(join) if matches!(join.join_type, JoinType::Right | JoinType::Full) => column.clone(),
        LogicalPlan::Filter(_) | LogicalPlan::Sort(_) | LogicalPlan::Limit(_) | LogicalPlan::Window(_) => {
            column.clone()
        }
        _ => return Ok(None),
    };
    for (side, input) in plan.inputs().into_iter().enumerate() {
        if let Some(extended) = with_stored(input, &source, name)? {
            let mut inputs: Vec<LogicalPlan> = plan.inputs().into_iter().cloned().collect();
            inputs[side] = extended;
            return plan.with_new_exprs(plan.expressions(), inputs).map(Some);
        }
    }
    Ok(None)
}

fn projection_with_stored(projection: &Projection, at: usize, name: &str) -> DfResult<Option<LogicalPlan>> {
    let mut value = &projection.expr[at];
    while let Expr::Alias(alias) = value {
        value = &alias.expr;
    }
    let found = match value {
        Expr::Column(column) => with_stored(&projection.input, column, name)?.and_then(|input| {
            let stored = input.schema().columns().into_iter().find(|column| column.name == name)?;
            Some((Expr::Column(stored), Arc::new(input)))
        }),
        other => as_result(other).map(|stored| (stored.alias(name), Arc::clone(&projection.input))),
    };
    let extend = |(stored, input)| Projection::try_new([&projection.expr[..], &[stored]].concat(), input);
    found.map(|it| extend(it).map(LogicalPlan::Projection)).transpose()
}
