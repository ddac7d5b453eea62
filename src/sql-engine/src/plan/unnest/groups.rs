//! Decorrelates the aggregates of a subquery: the outer values become keys of every group.
//!
//! An aggregate without GROUP BY returns a row even for empty input, and so does an empty grouping set, such as the
//! total of a ROLLUP. These rows come from an outer join of the domain with the groups.

use crate::plan::unnest::push::{DecorrelatedPlan, DistinctOuterValues};
use crate::plan::unnest::{Unnester, column_exprs, same_keys};
use datafusion::common::{Column, JoinType};
use datafusion::error::Result as DfResult;
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::utils::powerset;
use datafusion::logical_expr::{Aggregate, Expr, GroupingSet, LogicalPlan, LogicalPlanBuilder, Union, lit};
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

impl Unnester {
    pub(super) fn push_aggregate(
        &mut self,
        aggregate: &Aggregate,
        domain: &DistinctOuterValues,
    ) -> DfResult<DecorrelatedPlan> {
        let (input, keys) = self.push_dependent_join(&aggregate.input, domain)?;
        let inside = |exprs: &[Expr]| -> DfResult<Vec<Expr>> {
            let named = |expr: &Expr| {
                let moved = domain.substitute_keys(expr.clone(), &keys, aggregate.input.schema())?;
                if moved == *expr { Ok(moved) } else { moved.alias_if_changed(expr.schema_name().to_string()) }
            };
            exprs.iter().map(named).collect()
        };
        let calls = inside(&aggregate.aggr_expr)?;
        let with_keys =
            |groups: &[Expr]| -> DfResult<Vec<Expr>> { Ok([column_exprs(&keys), inside(groups)?].concat()) };
        let sets = match &aggregate.group_expr[..] {
            [] => return self.push_scalar_aggregate(input, &keys, calls, domain),
            [Expr::GroupingSet(sets)] => expand_sets(sets)?,
            groups => {
                let grouped = Aggregate::try_new(Arc::new(input), with_keys(groups)?, calls)?;
                return Ok((LogicalPlan::Aggregate(grouped), keys));
            }
        };
        let (empty, others): (Vec<_>, Vec<_>) = sets.into_iter().partition(Vec::is_empty);
        let mut columns = aggregate.schema.columns();
        columns.retain(|column| column.name != Aggregate::INTERNAL_GROUPING_ID);
        let mut parts = Vec::new();
        if !others.is_empty() {
            let sets = others.iter().map(|set| with_keys(set)).collect::<DfResult<_>>()?;
            let groups = vec![Expr::GroupingSet(GroupingSet::GroupingSets(sets))];
            let grouped = Aggregate::try_new(Arc::new(input.clone()), groups, calls.clone())?;
            parts.push((LogicalPlan::Aggregate(grouped), [column_exprs(&columns), column_exprs(&keys)].concat()));
        }
        if !empty.is_empty() {
            let computed = calls.iter().filter(|call| grouping_of_total(call).is_none()).cloned().collect();
            let (total, total_keys) = self.push_scalar_aggregate(input, &keys, computed, domain)?;
            let groups = columns.len() - calls.len();
            let mut row = Vec::with_capacity(columns.len() + total_keys.len());
            for field in &aggregate.schema.fields()[..groups] {
                row.push(Expr::Literal(ScalarValue::try_new_null(field.data_type())?, None));
            }
            for (call, column) in calls.iter().zip(&columns[groups..]) {
                row.push(grouping_of_total(call).unwrap_or_else(|| Expr::Column(column.clone())));
            }
            row.extend(column_exprs(&total_keys));
            parts.extend(std::iter::repeat_n((total, row), empty.len()));
        }
        self.union_of(parts, &columns, domain)
    }

    /// Decorrelates an aggregate without GROUP BY: builds one row for each combination of outer values, even if it has
    /// no input rows.
    fn push_scalar_aggregate(
        &mut self,
        input: LogicalPlan,
        keys: &[Column],
        calls: Vec<Expr>,
        domain: &DistinctOuterValues,
    ) -> DfResult<DecorrelatedPlan> {
        let is_count: Vec<bool> = calls.iter().map(is_zero_when_empty).collect();
        let grouped = LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(input), column_exprs(keys), calls)?);
        let columns = grouped.schema().columns().split_off(keys.len());
        let (domain, outer_keys) = self.copy_outer_values_plan(domain)?;
        let same = same_keys(&outer_keys, keys, domain.schema(), grouped.schema())?;
        let joined = LogicalPlanBuilder::from(domain).join_on(grouped, JoinType::Left, same)?;
        let values = columns.into_iter().zip(is_count).map(|(column, is_count)| {
            let value = Expr::Column(column.clone());
            match is_count {
                true => coalesce(vec![value, lit(0_i64)]).alias_qualified(column.relation, column.name),
                false => value,
            }
        });
        let projected = joined.project(values.chain(column_exprs(&outer_keys)).collect::<Vec<_>>())?;
        Ok((projected.build()?, outer_keys))
    }

    /// Builds the union of several plans. Each comes with its expressions for `columns`, followed by those for the
    /// keys.
    fn union_of(
        &mut self,
        parts: Vec<(LogicalPlan, Vec<Expr>)>,
        columns: &[Column],
        domain: &DistinctOuterValues,
    ) -> DfResult<DecorrelatedPlan> {
        // A union drops qualifiers, without which two columns may have the same name.
        let mut names: Vec<String> = columns.iter().map(|_| self.new_name("column")).collect();
        names.extend(domain.outer.iter().map(|_| self.new_name("key")));
        let mut inputs = Vec::with_capacity(parts.len());
        for (plan, row) in parts {
            let row = row.into_iter().zip(&names).map(|(value, name)| value.alias(name));
            inputs.push(Arc::new(LogicalPlanBuilder::from(plan).project(row)?.build()?));
        }
        let all = match inputs.len() {
            1 => Arc::unwrap_or_clone(inputs.remove(0)),
            _ => LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?),
        };
        let mut values = all.schema().columns();
        let keys = values.split_off(columns.len());
        let named = column_exprs(&values).into_iter().zip(columns);
        let named = named.map(|(value, column)| value.alias_qualified(column.relation.clone(), &column.name));
        let exprs: Vec<Expr> = named.chain(column_exprs(&keys)).collect();
        Ok((LogicalPlanBuilder::from(all).project(exprs)?.build()?, keys))
    }
}

/// Expands a ROLLUP or CUBE into grouping sets.
fn expand_sets(sets: &GroupingSet) -> DfResult<Vec<Vec<Expr>>> {
    Ok(match sets {
        GroupingSet::Rollup(keys) => (0..=keys.len()).rev().map(|count| keys[..count].to_vec()).collect(),
        GroupingSet::Cube(keys) => powerset(keys)?.into_iter().map(|set| set.into_iter().cloned().collect()).collect(),
        GroupingSet::GroupingSets(sets) => sets.clone(),
    })
}

fn call_of(expr: &Expr) -> Option<&AggregateFunction> {
    match expr {
        Expr::Alias(alias) => call_of(&alias.expr),
        Expr::AggregateFunction(call) => Some(call),
        _ => None,
    }
}

/// Returns the value of a `GROUPING(...)` call for the empty grouping set `()`: a 1 bit for each argument. None for
/// other aggregates.
fn grouping_of_total(expr: &Expr) -> Option<Expr> {
    let call = call_of(expr).filter(|call| call.func.name() == "grouping")?;
    Some(lit(call.params.args.iter().fold(0_i32, |bits, _| (bits << 1) | 1)))
}

/// Whether an aggregate returns 0, and not NULL, for empty input.
pub fn is_zero_when_empty(expr: &Expr) -> bool {
    call_of(expr).is_some_and(|call| matches!(call.func.name(), "count" | "regr_count" | "approx_distinct"))
}
