//! Lowers GROUP BY, DISTINCT and aggregates. The executor has only count, sum, min, max and concatenation; the others
//! are built from these.

use super::comparisons::{has_plain_equality, has_plain_order};
use super::relations::Rows;
use super::{Lowered, Lowering};
use crate::forms::{Digits, NARROW_DIGITS_MAX};
use binder::relation::{AggregateCall, Computed};
use light::expr::Conversion;
use light::planner::unsupported;
use light::relation::{Aggregate, AggregateFunction};
use light::{Expr as LightExpr, Relation};
use model::{Error, Result, Value};
use scalar::{Base, ColumnId, Expr, Field, Operation, Type};

fn unknown(call: &AggregateCall) -> Error {
    unsupported(format!("only DataFusion implements this use of {}", call.entry.signature.name))
}

/// The executor skips NULLs.
fn only_if(condition: Option<LightExpr>, value: LightExpr) -> LightExpr {
    condition.into_iter().fold(value, |value, condition| LightExpr::Case(vec![condition, value, LightExpr::NULL]))
}

/// The executor's aggregates for one call.
struct Parts<'p> {
    all: &'p mut Vec<Aggregate>,
    filter: Option<LightExpr>,
    is_distinct: bool,
}

impl Lowering<'_> {
    pub(super) fn distinct(&mut self, rows: Rows, keys: &[ColumnId]) -> Result<Rows> {
        if keys.is_empty() { Err(unsupported("it has no columns")) } else { self.aggregate(rows, keys, &[]) }
    }

    pub(super) fn aggregate(
        &mut self,
        rows: Rows,
        ids: &[ColumnId],
        calls: &[Computed<AggregateCall>],
    ) -> Result<Rows> {
        let (mut keys, mut aggregates, mut results) = (Vec::new(), Vec::new(), Vec::new());
        for id in ids {
            let value = self.column(*id)?;
            // Equal values may differ, as 1.0 and 1.00 do, and the group returns one of them.
            if !has_plain_equality(&value) && self.is_column_of(&rows, &value.expr) {
                let mut parts = Parts { all: &mut aggregates, filter: None, is_distinct: false };
                let any = self.add_part(&mut parts, AggregateFunction::Min, &value)?;
                results.push((*id, Lowered { expr: any, ..value.clone() }));
                self.choice_count += 1;
            }
            keys.push(self.group_key(value)?);
        }
        let (mut rows, mut groups) = self.compute_into_slots(rows, keys)?;
        let mut seen = std::collections::BTreeSet::new();
        groups.retain(|slot| seen.insert(*slot));
        let mut orders = calls.iter().map(|call| &call.value.order).filter(|order| !order.is_empty());
        if let Some(first) = orders.next() {
            if orders.any(|order| order != first) {
                return Err(unsupported("its aggregates have different orders"));
            }
            rows = self.sort(rows, first)?.0;
        }
        for Computed { column, value: call } in calls {
            results.push((*column, self.aggregate_call(call, &self.query.columns[column.0].ty, &mut aggregates)?));
        }
        if groups.is_empty() && aggregates.is_empty() {
            return Err(unsupported("it has one group without aggregates"));
        }
        let rows = rows.map(|it| Relation::Aggregate { input: Box::new(self.with_subqueries(it)), groups, aggregates });
        self.define(rows, results)
    }

    /// Returns the slot of the part's result.
    fn add_part(&mut self, parts: &mut Parts<'_>, function: AggregateFunction, value: &Lowered) -> Result<LightExpr> {
        let argument = self.checked(only_if(parts.filter.clone(), value.expr.clone()))?;
        let result = self.new_slot();
        parts.all.push(Aggregate { function, argument, is_distinct: parts.is_distinct, result });
        Ok(LightExpr::Slot(result))
    }

    /// Adds the aggregates that a call needs, and returns the expression that gives its value.
    pub(super) fn aggregate_call(
        &mut self,
        call: &AggregateCall,
        ty: &Type,
        all: &mut Vec<Aggregate>,
    ) -> Result<Lowered> {
        use AggregateFunction::{Count, Max, Min, Sum};
        let filter = call.filter.as_ref().map(|filter| self.lower(filter)).transpose()?.map(|filter| filter.expr);
        let was_conditional = std::mem::replace(&mut self.is_conditional, filter.is_some());
        let value = match call.arguments.first() {
            Some(argument) => self.lower(argument)?,
            None => Lowered::constant(Value::Integer(1), Type::INT8)?,
        };
        self.is_conditional = was_conditional;
        let mut parts = Parts { all, filter, is_distinct: call.is_distinct };
        let (name, base) = (call.entry.signature.name.as_str(), value.ty.base());
        let expr = match name {
            "count" if call.is_distinct => {
                let key = Lowered { expr: self.group_key(value.clone())?, ..value };
                self.add_part(&mut parts, Count, &key)?
            }
            "count" => self.add_part(&mut parts, Count, &value)?,
            "min" | "max" | "bool_and" | "every" | "bool_or" if has_plain_order(&value.ty) => {
                let function = if matches!(name, "max" | "bool_or") { Max } else { Min };
                return Ok(Lowered { expr: self.add_part(&mut parts, function, &value)?, ty: ty.clone(), ..value });
            }
            "sum" | "avg" if !call.is_distinct || has_plain_equality(&value) => {
                // PostgreSQL rounds a sum of reals after each addition.
                if base == Base::INTERVAL || ty.base() == Base::FLOAT4 {
                    return Err(unknown(call));
                }
                let value = self.unpadded(value)?;
                let sum = self.add_part(&mut parts, Sum, &value)?;
                if name == "avg" {
                    let count = Lowered::new(self.add_part(&mut parts, Count, &value)?, Type::INT8);
                    return self.average(Lowered::new(sum, ty.clone()), count);
                }
                if *ty != Type::INT8 {
                    let digits = value.digits.map(|it| Digits { whole: NARROW_DIGITS_MAX - it.scale, ..it });
                    return Ok(Lowered { digits, ..Lowered::new(sum, ty.clone()) });
                }
                LightExpr::Convert(Conversion::ToInteger { bits: 64 }, Box::new(sum))
            }
            _ => return self.collecting_call(call, value, ty, parts),
        };
        Ok(Lowered::new(expr, ty.clone()))
    }

    fn average(&mut self, sum: Lowered, count: Lowered) -> Result<Lowered> {
        let ty = sum.ty.clone();
        if ty == Type::NUMERIC {
            return self.apply_entry("mean(numeric,int8)", [sum, count], ty);
        }
        let count = self.apply_entry("::float8(int8)", [count], ty.clone())?;
        self.apply_entry("/(float8,float8)", [sum, count], ty)
    }

    /// Each row contributes an array of one element.
    fn collecting_call(
        &mut self,
        call: &AggregateCall,
        value: Lowered,
        ty: &Type,
        mut parts: Parts<'_>,
    ) -> Result<Lowered> {
        let name = call.entry.signature.name.as_str();
        let separator = match (name, &call.arguments[..]) {
            // Arrays do not nest in the executor's messages.
            _ if call.is_distinct || matches!(value.ty, Type::Array(_) | Type::Record(_)) => return Err(unknown(call)),
            ("array_agg" | "json_agg" | "jsonb_agg", [_]) => None,
            ("string_agg", [_, separator]) if *ty == Type::TEXT && separator.as_constant().is_some() => {
                Some(self.lower(separator)?.expr)
            }
            _ => return Err(unknown(call)),
        };
        self.choice_count += 1;
        let value = self.unpadded(value)?;
        let is_present = separator.is_some().then(|| LightExpr::IsNull(Box::new(value.expr.clone())).negated());
        let item = Lowered::new(only_if(is_present, LightExpr::List(vec![value.expr])), value.ty.clone().array());
        let items = Lowered { expr: self.add_part(&mut parts, AggregateFunction::Concatenate, &item)?, ..item };
        match separator {
            Some(separator) => {
                Ok(Lowered::new(LightExpr::Joined(Box::new(items.expr), Box::new(separator)), ty.clone()))
            }
            None if name == "array_agg" => Ok(Lowered::new(items.expr, ty.clone())),
            None => self.kernel([items], |items| {
                let record = Type::Record([Field { name: String::new(), ty: value.ty.clone() }].into());
                let row = Expr::new(Operation::Record, [Expr::new(Operation::Subject, [], value.ty)], record.clone());
                let rows = Expr::new(Operation::ForEach, [items, vec![row]].concat(), record.array());
                Ok(Expr::new(Operation::Call(call.entry), [rows], ty.clone()))
            }),
        }
    }
}
