//! Joins a subquery's result to the outer rows, and builds the expression that replaces the subquery.

use crate::plan::unnest::{Unnester, column_exprs, same_keys, unsupported};
use datafusion::common::{Column, JoinType, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::functions_aggregate::expr_fn::{count, first_value};
use datafusion::logical_expr::expr::{InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Operator, binary_expr, lit, when};
use sql_functions::functions::float_extremes::min_and_max;
use sql_functions::functions::single_row_value;

/// A decorrelated subquery: its plan, its value column, and the keys that join it to the outer columns.
struct SubqueryResult {
    plan: LogicalPlan,
    value: Column,
    keys: Vec<Column>,
    outer: Vec<Column>,
}

fn null() -> Expr {
    Expr::Literal(ScalarValue::Boolean(None), None)
}

impl Unnester {
    /// Joins the subquery's result to `input`, and returns the expression that replaces the subquery. It is computed
    /// for `outer_rows`, which are all or some of the rows of `input`.
    pub(super) fn unnest_subquery(
        &mut self,
        expr: Expr,
        outer_rows: &LogicalPlan,
        input: &mut LogicalPlan,
    ) -> DfResult<Expr> {
        match expr {
            Expr::Exists(exists) => {
                let found = self.exists(&exists.subquery.subquery, outer_rows, input)?;
                Ok(if exists.negated { found.is_null() } else { found.is_not_null() })
            }
            Expr::ScalarSubquery(subquery) => self.scalar(&subquery.subquery, outer_rows, input),
            Expr::InSubquery(InSubquery { expr, subquery, negated }) => {
                let found = self.in_subquery(*expr, &subquery.subquery, outer_rows, input)?;
                Ok(if negated { Expr::Not(Box::new(found)) } else { found })
            }
            Expr::SetComparison(comparison) => self.quantified(comparison, outer_rows, input),
            other => Ok(other),
        }
    }

    fn subquery_result(&mut self, outer_rows: &LogicalPlan, plan: &LogicalPlan) -> DfResult<SubqueryResult> {
        let Some(value) = plan.schema().columns().into_iter().next() else { return Err(unsupported(plan)) };
        let (inner, keys, outer) = self.dependent_join(outer_rows, plan)?;
        let name = self.new_name("value");
        let mut exprs = vec![Expr::Column(value).alias(&name)];
        let names: Vec<String> = keys.iter().map(|_| self.new_name("key")).collect();
        exprs.extend(column_exprs(&keys).into_iter().zip(&names).map(|(key, name)| key.alias(name)));
        let plan = LogicalPlanBuilder::from(inner).project(exprs)?.build()?;
        let keys = names.into_iter().map(Column::new_unqualified).collect();
        Ok(SubqueryResult { plan, value: Column::new_unqualified(name), keys, outer })
    }

    /// Joins a marker column that is non-NULL for the outer rows for which the subquery has rows.
    fn exists(&mut self, plan: &LogicalPlan, outer_rows: &LogicalPlan, input: &mut LogicalPlan) -> DfResult<Expr> {
        let (inner, keys, outer) = self.dependent_join(outer_rows, plan)?;
        let (mark, names) = (self.new_name("mark"), keys.iter().map(|_| self.new_name("key")).collect::<Vec<_>>());
        let named = column_exprs(&keys).into_iter().zip(&names).map(|(key, name)| key.alias(name));
        let found = if keys.is_empty() {
            LogicalPlanBuilder::from(inner).limit(0, Some(1))?.project([lit(true).alias(&mark)])?
        } else {
            LogicalPlanBuilder::from(inner).project(named)?.distinct()?.project(
                names.iter().map(|name| Expr::Column(Column::new_unqualified(name))).chain([lit(true).alias(&mark)]),
            )?
        };
        let keys: Vec<Column> = names.iter().map(Column::new_unqualified).collect();
        left_join_on_keys(input, found.build()?, Vec::new(), &outer, &keys)?;
        Ok(Expr::Column(Column::new_unqualified(mark)))
    }

    fn scalar(&mut self, plan: &LogicalPlan, outer_rows: &LogicalPlan, input: &mut LogicalPlan) -> DfResult<Expr> {
        let SubqueryResult { plan: inner, value, keys, outer } = self.subquery_result(outer_rows, plan)?;
        if gives_one_row(plan) {
            left_join_on_keys(input, inner, Vec::new(), &outer, &keys)?;
            return Ok(Expr::Column(value));
        }
        let (first, rows) = (self.new_name("first"), self.new_name("rows"));
        let aggregates = [first_value(Expr::Column(value), Vec::new()).alias(&first), count(lit(1_i64)).alias(&rows)];
        let inner = LogicalPlanBuilder::from(inner).aggregate(column_exprs(&keys), aggregates)?.build()?;
        left_join_on_keys(input, inner, Vec::new(), &outer, &keys)?;
        let column = |name: String| Expr::Column(Column::new_unqualified(name));
        Ok(single_row_value(column(first), column(rows)))
    }

    /// Rewrites `x IN (subquery)`. Counts detect an empty subquery and NULLs in it; a join with its distinct values
    /// detects a match.
    fn in_subquery(
        &mut self,
        x: Expr,
        plan: &LogicalPlan,
        outer_rows: &LogicalPlan,
        input: &mut LogicalPlan,
    ) -> DfResult<Expr> {
        let SubqueryResult { plan: inner, value, keys, outer } = self.subquery_result(outer_rows, plan)?;
        let [rows, values] = self.counts(&inner, &value, &keys, &outer, input)?;
        let (mark, same) = (self.new_name("mark"), self.new_name("same"));
        let names: Vec<String> = keys.iter().map(|_| self.new_name("key")).collect();
        let mut exprs = vec![Expr::Column(value.clone()).alias(&same)];
        exprs.extend(column_exprs(&keys).into_iter().zip(&names).map(|(key, name)| key.alias(name)));
        let distinct =
            LogicalPlanBuilder::from(inner).filter(Expr::Column(value).is_not_null())?.project(exprs)?.distinct()?;
        let columns = column_exprs(&distinct.schema().columns());
        let marked = distinct.project(columns.into_iter().chain([lit(true).alias(&mark)]))?.build()?;
        let keys: Vec<Column> = names.into_iter().map(Column::new_unqualified).collect();
        let conditions = vec![x.clone().eq(Expr::Column(Column::new_unqualified(same)))];
        left_join_on_keys(input, marked, conditions, &outer, &keys)?;
        let found = Expr::Column(Column::new_unqualified(mark)).is_not_null();
        when(rows.clone().eq(lit(0_i64)), lit(false))
            .when(found, lit(true))
            .when(x.is_null().or(values.lt(rows)), null())
            .otherwise(lit(false))
    }

    /// Joins `input` with two counts of the subquery: of its rows and of its non-NULL values. Returns both as
    /// expressions, which are 0 where the subquery has no rows.
    fn counts(
        &mut self,
        inner: &LogicalPlan,
        value: &Column,
        keys: &[Column],
        outer: &[Column],
        input: &mut LogicalPlan,
    ) -> DfResult<[Expr; 2]> {
        let (rows, values) = (self.new_name("rows"), self.new_name("values"));
        let aggregates = vec![count(lit(1_i64)).alias(&rows), count(Expr::Column(value.clone())).alias(&values)];
        self.aggregates(inner, aggregates, keys, outer, input)?;
        Ok([rows, values].map(|name| coalesce(vec![Expr::Column(Column::new_unqualified(name)), lit(0_i64)])))
    }

    fn aggregates(
        &mut self,
        inner: &LogicalPlan,
        aggregates: Vec<Expr>,
        keys: &[Column],
        outer: &[Column],
        input: &mut LogicalPlan,
    ) -> DfResult<()> {
        let grouped = LogicalPlanBuilder::from(inner.clone()).aggregate(column_exprs(keys), aggregates.clone())?;
        let names: Vec<String> = keys.iter().map(|_| self.new_name("key")).collect();
        let named = column_exprs(keys).into_iter().zip(&names).map(|(key, name)| key.alias(name));
        let values =
            aggregates.iter().map(|expr| Expr::Column(Column::new_unqualified(expr.schema_name().to_string())));
        let grouped = grouped.project(named.chain(values).collect::<Vec<_>>())?.build()?;
        let keys: Vec<Column> = names.into_iter().map(Column::new_unqualified).collect();
        left_join_on_keys(input, grouped, Vec::new(), outer, &keys)
    }

    /// Rewrites `x op ANY | ALL (subquery)`. `= ANY` is IN; the others follow from the least and the greatest value.
    fn quantified(
        &mut self,
        comparison: SetComparison,
        outer_rows: &LogicalPlan,
        input: &mut LogicalPlan,
    ) -> DfResult<Expr> {
        use Operator as O;
        let SetComparison { expr: x, subquery, op, quantifier } = comparison;
        let (x, plan, is_any) = (*x, &subquery.subquery, quantifier == SetQuantifier::Any);
        match (op, is_any) {
            (O::Eq, true) => return self.in_subquery(x, plan, outer_rows, input),
            (O::NotEq, false) => {
                return self.in_subquery(x, plan, outer_rows, input).map(|found| Expr::Not(Box::new(found)));
            }
            _ => {}
        }
        let SubqueryResult { plan: inner, value, keys, outer } = self.subquery_result(outer_rows, plan)?;
        let [rows, values] = self.counts(&inner, &value, &keys, &outer, input)?;
        let (least, greatest) = (self.new_name("least"), self.new_name("greatest"));
        let [min, max] = min_and_max().map(|function| function.call(vec![Expr::Column(value.clone())]));
        let aggregates = vec![min.alias(&least), max.alias(&greatest)];
        self.aggregates(&inner, aggregates, &keys, &outer, input)?;
        let [least, greatest] = [least, greatest].map(|name| Expr::Column(Column::new_unqualified(name)));
        let compared = |with: &Expr| binary_expr(x.clone(), op, with.clone());
        // The result is decided by a value that satisfies ANY, or by one that violates ALL.
        let decides = match (op, is_any) {
            (O::Lt | O::LtEq, true) => compared(&greatest),
            (O::Gt | O::GtEq, true) => compared(&least),
            (O::Lt | O::LtEq, false) => Expr::Not(Box::new(compared(&least))),
            (O::Gt | O::GtEq, false) => Expr::Not(Box::new(compared(&greatest))),
            (O::NotEq, true) => compared(&least).or(compared(&greatest)),
            (O::Eq, false) => Expr::Not(Box::new(compared(&least).and(compared(&greatest)))),
            _ => return Err(unsupported(plan)),
        };
        when(rows.clone().eq(lit(0_i64)), lit(!is_any))
            .when(decides, lit(is_any))
            .when(x.is_null().or(values.lt(rows)), null())
            .otherwise(lit(!is_any))
    }
}

/// Left-joins `with` to `input` on the keys and on `conditions`.
fn left_join_on_keys(
    input: &mut LogicalPlan,
    with: LogicalPlan,
    mut conditions: Vec<Expr>,
    outer: &[Column],
    keys: &[Column],
) -> DfResult<()> {
    conditions.extend(same_keys(outer, keys, input.schema(), with.schema())?);
    if conditions.is_empty() {
        conditions.push(lit(true));
    }
    *input = LogicalPlanBuilder::from(input.clone()).join_on(with, JoinType::Left, conditions)?.build()?;
    Ok(())
}

/// Whether a subquery returns at most one row, for any outer values.
fn gives_one_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => gives_one_row(&projection.input),
        LogicalPlan::SubqueryAlias(alias) => gives_one_row(&alias.input),
        LogicalPlan::Filter(filter) => gives_one_row(&filter.input),
        LogicalPlan::Sort(sort) => gives_one_row(&sort.input),
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::EmptyRelation(_) => true,
        LogicalPlan::Limit(limit) => {
            gives_one_row(&limit.input)
                || matches!(limit.fetch.as_deref(), Some(Expr::Literal(ScalarValue::Int64(Some(0 | 1)), _)))
        }
        _ => false,
    }
}
