//! Lowers GROUP BY and aggregate functions. The executor has only count, sum, min, max and concatenation; the others
//! are built from these.

use super::kernel::is_representable_as_value;
use super::{Lowering, Scope, checked};
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::DFSchema;
use datafusion::logical_expr::expr::AggregateFunction as Call;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{self as logical, ExprSchemable, col};
use light::expr::Conversion;
use light::planner::unsupported;
use light::relation::{Aggregate, AggregateFunction};
use light::{Expr, Relation, Slot};
use model::{ColumnType, Result};
use sql_functions::functions::arithmetic::replan_arithmetic;
use sql_functions::types::stored_type;
use std::sync::Arc;

impl Lowering<'_> {
    pub(super) fn aggregate(&mut self, plan: &logical::Aggregate) -> Result<(Relation, Scope)> {
        if plan.group_expr.iter().any(|key| matches!(key, logical::Expr::GroupingSet(_))) {
            return Err(unsupported("it has grouping sets"));
        }
        // Remove duplicates: a key that GROUP BY repeats has only one output column.
        let keys = checked(grouping_set_to_exprlist(&plan.group_expr))?;
        let (relation, input) = self.lower_input(&plan.input)?;
        let (relation, groups) = self.compute_into_slots(relation, keys.into_iter(), &input)?;
        let calls = plan.aggr_expr.iter().map(call_of).collect::<Result<Vec<_>>>()?;
        // The rows are sorted for the aggregates with ORDER BY, so those must all have the same.
        let mut orders = calls.iter().map(|call| &call.params.order_by).filter(|order| !order.is_empty());
        let relation = match orders.next() {
            Some(first) if orders.all(|order| order == first) => self.sort(relation, first, &input)?,
            Some(_) => return Err(unsupported("its aggregates have different orders")),
            None => relation,
        };
        let (mut slots, mut aggregates, mut computed) = (groups.clone(), Vec::new(), Vec::new());
        for call in calls {
            let value = self.aggregate_call(call, &input, &mut aggregates)?;
            slots.push(self.slot_for(value, &mut computed));
        }
        let relation = Relation::Aggregate { input: Box::new(self.with_subqueries(relation)), groups, aggregates };
        Ok((relation.compute(computed), Scope { schema: plan.schema.clone(), slots }))
    }

    /// Adds the aggregates that a call needs, and returns the expression that gives its value.
    pub(super) fn aggregate_call(
        &mut self,
        call: &Call,
        input: &Scope,
        aggregates: &mut Vec<Aggregate>,
    ) -> Result<Expr> {
        let (name, params) = (call.func.name(), &call.params);
        if matches!(name, "array_agg" | "string_agg") {
            return self.collecting_call(call, input, aggregates);
        }
        let ([argument], [], None) = (&params.args[..], &params.order_by[..], params.null_treatment) else {
            return Err(unknown_aggregate(name));
        };
        let ty = checked(argument.get_type(&*input.schema))?;
        let mut argument = self.expr(argument, input)?;
        if let Some(filter) = &params.filter {
            argument = Expr::Case(vec![self.expr(filter, input)?, argument, Expr::NULL]);
        }
        let mut add = |function: AggregateFunction| {
            let result = self.new_slot();
            aggregates.push(Aggregate { function, argument: argument.clone(), is_distinct: params.distinct, result });
            result
        };
        Ok(match (name, &ty) {
            ("count", _) => Expr::Slot(add(AggregateFunction::Count)),
            ("min" | "bool_and", _) => Expr::Slot(add(AggregateFunction::Min)),
            ("max" | "bool_or", _) => Expr::Slot(add(AggregateFunction::Max)),
            ("sum", DataType::Int64) => {
                Expr::Convert(Conversion::ToInteger { bits: 64 }, Box::new(Expr::Slot(add(AggregateFunction::Sum))))
            }
            ("sum", DataType::Decimal128(..) | DataType::Float64) => Expr::Slot(add(AggregateFunction::Sum)),
            ("avg", DataType::Decimal128(..) | DataType::Float64) => {
                let slots = vec![add(AggregateFunction::Sum), add(AggregateFunction::Count)];
                self.quotient(&ty, slots)?
            }
            _ => return Err(unknown_aggregate(name)),
        })
    }

    /// Like `aggregate_call`, for `array_agg` and `string_agg`. Each row contributes an array of one element.
    fn collecting_call(&mut self, call: &Call, input: &Scope, aggregates: &mut Vec<Aggregate>) -> Result<Expr> {
        let (name, params) = (call.func.name(), &call.params);
        let (argument, separator) = match (&params.args[..], params.distinct, params.null_treatment) {
            ([argument], false, None) if name == "array_agg" => (argument, None),
            ([argument, separator @ logical::Expr::Literal(..)], false, None) => {
                (argument, Some(self.expr(separator, input)?))
            }
            _ => return Err(unknown_aggregate(name)),
        };
        let field = checked(argument.to_field(&*input.schema))?.1;
        // In an array, these types have another form than the executor's values.
        let is_converted = field.data_type().is_floating() || stored_type(&field) == Some(ColumnType::Uuid);
        let is_collectable = match separator {
            Some(_) => field.data_type().is_string(),
            None => is_representable_as_value(field.data_type()) && !field.data_type().is_null() && !is_converted,
        };
        if !is_collectable {
            return Err(unknown_aggregate(name));
        }
        let value = self.expr(argument, input)?;
        let mut conditions = params.filter.iter().map(|filter| self.expr(filter, input)).collect::<Result<Vec<_>>>()?;
        if separator.is_some() {
            self.charge(value.size_bytes())?;
            conditions.push(Expr::IsNull(Box::new(value.clone())).negated());
        }
        let (argument, result) = (Expr::List(vec![value]), self.new_slot());
        let argument = conditions.into_iter().rfold(argument, |inner, it| Expr::Case(vec![it, inner, Expr::NULL]));
        aggregates.push(Aggregate { function: AggregateFunction::Concatenate, argument, is_distinct: false, result });
        Ok(separator.map_or(Expr::Slot(result), |it| Expr::Joined(Box::new(Expr::Slot(result)), Box::new(it))))
    }

    /// Builds the division of a sum of values of this type by their count.
    fn quotient(&mut self, ty: &DataType, slots: Vec<Slot>) -> Result<Expr> {
        let (sum, count) = match ty {
            DataType::Decimal128(_, scale) => (DataType::Decimal128(38, *scale), DataType::Decimal128(19, 0)),
            float => (float.clone(), float.clone()),
        };
        let fields = vec![Field::new("sum", sum, true), Field::new("count", count, true)];
        let schema = Arc::new(checked(DFSchema::try_from(Schema::new(fields)))?);
        let quotient = checked(replan_arithmetic(col("sum") / col("count"), &schema))?.data;
        self.expr(&quotient, &Scope { schema, slots })
    }
}

fn call_of(mut expr: &logical::Expr) -> Result<&Call> {
    while let logical::Expr::Alias(alias) = expr {
        expr = &alias.expr;
    }
    if let logical::Expr::AggregateFunction(call) = expr { Ok(call) } else { Err(unknown_aggregate("an aggregate")) }
}

fn unknown_aggregate(name: &str) -> model::Error {
    unsupported(format!("only DataFusion implements this use of {name}"))
}
