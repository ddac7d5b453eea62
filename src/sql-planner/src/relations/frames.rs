//! Plans the aggregates over window frames that the engine does not have.
//!
//! | aggregate | work for each row |
//! |---|---|
//! | an associative one, such as `sum` of intervals or `max` of JSONB | constant |
//! | `avg`, variances and deviations of exact numbers, which are computed from sums | constant |
//! | all others, and those with DISTINCT | in proportion to the frame |

use super::aggregates::{Part, Parts, as_numeric, over_records, record_of_row};
use crate::exprs::{Lowered, call};
use crate::forms::general_form;
use crate::kernels::{FrameKernel, call_definition};
use crate::{Planner, expected};
use binder::relation::AggregateCall;
use datafusion::error::Result as DfResult;
use model::Value;
use scalar::{Base, ColumnId, Expr, Type, builtins};

const ASSOCIATIVE: [&str; 7] = ["sum", "min", "max", "bit_and", "bit_or", "bit_xor", "any_value"];

impl Planner<'_> {
    /// `value` is the first argument, after FILTER.
    pub(super) fn over_frame(
        &mut self,
        written: &AggregateCall,
        value: &Lowered,
        ty: &Type,
        parts: &mut Parts,
    ) -> DfResult<Expr> {
        // Each sum would evaluate the argument again.
        if !written.is_distinct
            && !value.expr.is_volatile()
            && let Some(result) = self.over_sums(written, value, ty, parts)?
        {
            return Ok(result);
        }
        let is_associative = !written.is_distinct && ASSOCIATIVE.contains(&written.entry.signature.name.as_str());
        let kernel = if is_associative { FrameKernel::Associative } else { FrameKernel::Collecting };
        let (record, order) = record_of_row(written, ty, parts)?;
        let row = self.lower(&record, &parts.input.clone())?;
        let tree = over_records(written, Expr::column(ColumnId(0), record.ty.array()), &order, ty)?;
        let arguments = FrameKernel::arguments(&general_form(ty), call_definition(&tree, self.style), row.expr)?;
        Ok(self.add_part(parts, Part::new(kernel.function_name(), arguments, ty.clone())))
    }

    /// None for an aggregate that is no function of the count and of sums.
    fn over_sums(
        &mut self,
        written: &AggregateCall,
        value: &Lowered,
        ty: &Type,
        parts: &mut Parts,
    ) -> DfResult<Option<Expr>> {
        let spread = match written.entry.signature.name.as_str() {
            "avg" => None,
            "var_pop" => Some(("variance", 0)),
            "var_samp" | "variance" => Some(("variance", 1)),
            "stddev_pop" => Some(("deviation", 0)),
            "stddev_samp" | "stddev" => Some(("deviation", 1)),
            _ => return Ok(None),
        };
        let count = self.add_part(parts, Part::new("count", vec![value.expr.clone()], Type::INT8));
        let value = self.as_column(value.clone());
        if ty.base() == Base::INTERVAL {
            let count = call("::float8(int8)", [count], Base::FLOAT8.into())?;
            return call("/(interval,float8)", [self.sum_of(value, ty, parts)?, count], ty.clone()).map(Some);
        }
        let number = as_numeric(&value)?;
        let sum = self.sum_of(number.clone(), ty, parts)?;
        let Some((name, lost_degrees)) = spread else {
            return call("mean(numeric,int8)", [sum, count], Type::NUMERIC).map(Some);
        };
        let squares = self.sum_of(call("*(numeric,numeric)", [number.clone(), number], Type::NUMERIC)?, ty, parts)?;
        let operands = [count, sum, squares, Expr::constant(Value::Integer(lost_degrees), Type::INT8)];
        call(&format!("{name}_of_sums(int8,numeric,numeric,int8)"), operands, Type::NUMERIC).map(Some)
    }

    fn sum_of(&mut self, value: Expr, ty: &Type, parts: &mut Parts) -> DfResult<Expr> {
        let id = format!("sum({:#})", ty.without_modifier());
        let entry = expected(builtins().by_id(&id), &id)?;
        let sum = AggregateCall { entry, arguments: vec![value], is_distinct: false, order: Vec::new(), filter: None };
        self.split_aggregate(&sum, ty, parts)
    }
}
