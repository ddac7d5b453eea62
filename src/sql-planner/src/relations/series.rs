//! A `generate_series` of integers with constant bounds. The engine generates its rows as they are read, so that a long
//! one takes no memory.

use super::Rows;
use crate::Planner;
use crate::exprs::Lowered;
use crate::forms::general_form;
use binder::relation::Computed;
use datafusion::common::{DFSchema, TableReference};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{self as df, LogicalPlanBuilder, cast, lit};
use model::Value;
use scalar::{Base, Operation};
use sql_functions::functions::series::NAME;

impl Planner<'_> {
    /// Plans set-returning calls over a single row without columns. None unless they are one such series.
    pub(super) fn series(&mut self, calls: &[Computed]) -> DfResult<Option<Rows>> {
        let [Computed { column, value }] = calls else { return Ok(None) };
        let is_series = matches!(value.operation, Operation::Call(entry) if entry.signature.name == NAME);
        let is_closed = value.nodes().all(|it| !matches!(it.operation, Operation::Column(_) | Operation::Subquery(_)));
        if !is_series || !is_closed || !matches!(value.ty.base(), Base::INT4 | Base::INT8) {
            return Ok(None);
        }
        let mut bounds = Vec::new();
        for (position, operand) in self.lower_all(&value.operands, &DFSchema::empty())?.iter().enumerate() {
            match operand.as_constant() {
                // The entry has the error for a step of 0.
                Some(Value::Integer(number)) if position < 2 || *number != 0 => bounds.push(lit(*number)),
                _ => return Ok(None),
            }
        }
        let (source, name) = (self.names.get_table_function_source(NAME, bounds)?, format!("t{}", self.new_id().0));
        let plan = LogicalPlanBuilder::scan(TableReference::bare(name), source, None)?.build()?;
        let number = df::Expr::from(plan.schema().qualified_field(0));
        let number = Lowered::general(cast(number, general_form(&value.ty)), value.ty.clone());
        let (plan, columns) = self.project(plan, &[number])?;
        self.columns.extend(columns.into_iter().map(|number| (*column, number)));
        Ok(Some(plan.into()))
    }
}
