//! GROUP BY and DISTINCT. If equal values can differ, as 1.0 and 1.00 do, rows are grouped by their keys, and each
//! group returns one of its values.

use super::Rows;
use super::aggregates::{Part, Parts};
use crate::exprs::{Lowered, Purpose};
use crate::forms::general_form;
use crate::{Planner, expected};
use binder::relation::{AggregateCall, Computed};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{self as df, Aggregate, GroupingSet, LogicalPlan, lit, when};
use scalar::{ColumnId, Expr, Operation, Type};
use sql_engine::planning::outer_columns_of;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Planner<'_> {
    pub(super) fn distinct(&mut self, plan: LogicalPlan, keys: &[Expr]) -> DfResult<Rows> {
        // The columns of enclosing queries have one value here, and must keep their names for those queries.
        let is_own = |id| self.columns[&id].expr.try_as_col().is_some_and(|name| plan.schema().has_column(name));
        let own = |key: &Expr| if let Operation::Column(id) = key.operation { is_own(id).then_some(id) } else { None };
        let ids = Vec::from_iter(keys.iter().filter_map(own).collect::<BTreeSet<_>>());
        if ids.is_empty() {
            return Ok(df::LogicalPlanBuilder::from(plan).limit(0, Some(1))?.build()?.into());
        }
        self.aggregate(plan.into(), &ids, None, &[])
    }

    /// Each call comes with the type of its result.
    pub(crate) fn aggregate(
        &mut self,
        rows: Rows,
        ids: &[ColumnId],
        sets: Option<&[Vec<ColumnId>]>,
        calls: &[Computed<(&AggregateCall, Type)>],
    ) -> DfResult<Rows> {
        let Rows { mut plan, order } = rows;
        let is_correlated = !outer_columns_of(&plan)?.is_empty();
        let mut parts =
            Parts { input: plan.schema().clone(), order, is_window: false, is_correlated, list: Vec::new() };
        let (mut keys, mut results) = (BTreeMap::new(), Vec::new());
        for id in ids {
            let value = expected(self.columns.get(id), "a key")?.clone();
            let key = self.key(&value, Purpose::Equality)?;
            if key == value.expr {
                keys.insert(*id, key);
                results.push(Expr::column(*id, value.ty));
                continue;
            }
            let (extended, columns) = self.extend(plan, &[Lowered { expr: key, ..value.clone() }])?;
            plan = extended;
            keys.insert(*id, columns[0].expr.clone());
            let value = self.convert(&value, &general_form(&value.ty))?;
            results.push(self.add_part(&mut parts, Part::of("first_value", &value)));
        }
        for Computed { value: (call, ty), .. } in calls {
            results.push(match call.entry.signature.name.as_str() {
                "grouping" => self.grouping(call, &keys, &mut parts)?,
                _ => self.split_aggregate(call, ty, &mut parts)?,
            });
        }
        let keys_of = |ids: &[ColumnId]| ids.iter().map(|id| keys[id].clone()).collect();
        let groups = match sets {
            Some(sets) => {
                vec![df::Expr::GroupingSet(GroupingSet::GroupingSets(sets.iter().map(|set| keys_of(set)).collect()))]
            }
            None => keys_of(ids),
        };
        let plan = self.aggregate_node(plan, groups, parts)?;
        let mut values = self.lower_all(&results[..ids.len()], plan.schema())?;
        // The direct argument of `percentile_cont` may read a key.
        let grouped = ids.iter().copied().zip(values.iter().cloned());
        self.columns.extend(grouped);
        values.extend(self.lower_all(&results[ids.len()..], plan.schema())?);
        for (value, key) in values
            .iter_mut()
            .zip(ids.iter().map(|id| &keys[id]))
            .filter(|(value, key)| sets.is_some() && value.expr != **key)
        {
            // The key is NULL in the sets that lack it.
            value.expr = when(key.clone().is_not_null(), value.expr.clone()).end()?;
        }
        let (plan, columns) = self.project(plan, &values)?;
        self.columns.extend(ids.iter().copied().chain(calls.iter().map(|call| call.column)).zip(columns));
        Ok(plan.into())
    }

    fn grouping(
        &mut self,
        call: &AggregateCall,
        keys: &BTreeMap<ColumnId, df::Expr>,
        parts: &mut Parts,
    ) -> DfResult<Expr> {
        let key = |it: &Expr| if let Operation::Column(id) = it.operation { keys.get(&id).cloned() } else { None };
        let arguments = expected(call.arguments.iter().map(key).collect(), "a key of GROUPING")?;
        Ok(self.add_part(parts, Part::new("grouping", arguments, Type::INT4)))
    }

    fn aggregate_node(&mut self, input: LogicalPlan, groups: Vec<df::Expr>, mut parts: Parts) -> DfResult<LogicalPlan> {
        if groups.is_empty() && parts.list.is_empty() {
            self.add_part(&mut parts, Part::new("count", vec![lit(1_i64)], Type::INT8));
        }
        let (mut calls, mut names) = (Vec::new(), BTreeSet::new());
        for Computed { value: part, .. } in &parts.list {
            let function = expected(self.names.get_aggregate_meta(part.name), part.name)?;
            let call = AggregateFunction::new_udf(
                function,
                part.arguments.clone(),
                part.is_distinct,
                None,
                part.order.clone(),
                None,
            );
            let call = df::Expr::AggregateFunction(call);
            // Some of DataFusion's rules miss a call with an alias, but two calls that differ in a cast have one name.
            calls.push(if names.insert(call.schema_name().to_string()) {
                call
            } else {
                call.alias(self.new_name().name)
            });
        }
        let plan = LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(input), groups, calls)?);
        self.name_parts(parts, plan.schema())?;
        Ok(plan)
    }
}
