//! Pushes the dependent join down, so that a subquery is computed for all values of its outer columns at once.
//!
//! The domain holds each combination of outer values once. `push` turns a subquery into an uncorrelated plan. It
//! returns the subquery's rows for every combination, with that combination in extra columns (the *keys*). The rules
//! are from Neumann and Kemper, 'Unnesting Arbitrary Queries' (BTW 2015): the domain moves down the plan until nothing
//! below is correlated, and is joined there.

use crate::plan::unnest::outer_refs::{
    OuterColumn, lateral_subquery_of, outer_columns_of, rename_outer_columns, subquery_of, with_subquery,
};
use crate::plan::unnest::recursive::KeyedWorkTable;
use crate::plan::unnest::{Unnester, column_exprs, same_keys, unsupported};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, JoinType};
use datafusion::error::Result as DfResult;
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt, Join, Limit, LogicalPlan, LogicalPlanBuilder, SortExpr, SubqueryAlias, Union,
    Values, WindowFrame, WindowFrameBound, WindowFrameUnits, cast, lit,
};
use generics::{Plan, Tree};
use sql_functions::functions::ranks::row_number;
use std::sync::Arc;

/// Outer columns, and a plan of their distinct values.
#[derive(Clone)]
pub struct DistinctOuterValues {
    pub outer: Vec<OuterColumn>,
    /// A plan of the distinct values of the outer query's columns in `outer`, in that order.
    pub plan: LogicalPlan,
    /// The work tables of the enclosing recursive queries. Their rows depend on the outer values too.
    pub work_tables: Vec<KeyedWorkTable>,
    /// The positions in `outer` of the arrays that a digest may replace, each with the number of its uses.
    pub array_uses: Vec<(usize, usize)>,
    /// Whether an empty array expands to one NULL.
    pub keeps_empty: bool,
}

/// An uncorrelated plan, and its columns that hold the outer values.
pub type DecorrelatedPlan = (LogicalPlan, Vec<Column>);

impl DistinctOuterValues {
    pub fn new(outer: Vec<OuterColumn>, plan: LogicalPlan) -> Self {
        Self { outer, plan, work_tables: Vec::new(), array_uses: Vec::new(), keeps_empty: false }
    }

    fn position(&self, column: &Column) -> Option<usize> {
        self.outer.iter().position(|(_, known)| known == column)
    }

    fn is_referenced_by(&self, plan: &LogicalPlan) -> DfResult<bool> {
        for table in &self.work_tables {
            if table.is_needed_by(plan)? {
                return Ok(true);
            }
        }
        Ok(outer_columns_of(plan)?.iter().any(|(_, column)| self.position(column).is_some()))
    }

    /// Whether a node's own expressions reference any outer column of this domain.
    fn is_referenced_at(&self, node: &LogicalPlan) -> DfResult<bool> {
        let here = merge_schema(&node.inputs());
        let mut seen = false;
        node.apply_exprs(&mut |expr| {
            expr.apply(&mut |part| {
                seen |= match part {
                    Expr::OuterReferenceColumn(_, column) => self.position(column).is_some(),
                    part => match subquery_of(part) {
                        Some(subquery) => outer_columns_of(&subquery.subquery)?
                            .iter()
                            .any(|(_, column)| !here.has_column(column) && self.position(column).is_some()),
                        None => false,
                    },
                };
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
        Ok(seen)
    }

    /// Replaces the outer columns with the keys in an expression and its subqueries.
    pub(super) fn substitute_keys(&self, expr: Expr, keys: &[Column], here: &DFSchema) -> DfResult<Expr> {
        let replaced = expr.transform_up(&mut |part| {
            if let Expr::OuterReferenceColumn(_, column) = &part {
                return Ok(match self.position(column) {
                    Some(at) => Transformed::yes(Expr::Column(keys[at].clone())),
                    None => Transformed::no(part),
                });
            }
            let Some(subquery) = subquery_of(&part) else { return Ok(Transformed::no(part)) };
            let inner = subquery.subquery.as_ref().clone();
            let inner = rename_outer_columns(inner, &|column| {
                if here.has_column(column) { None } else { self.renamed(column, keys) }
            })?;
            Ok(Transformed::yes(with_subquery(part, inner)))
        })?;
        Ok(replaced.data)
    }

    fn renamed(&self, column: &Column, keys: &[Column]) -> Option<OuterColumn> {
        self.position(column).map(|at| (self.outer[at].0.clone(), keys[at].clone()))
    }

    /// Returns a node's expressions with the outer columns replaced by the keys, under their old names.
    fn exprs_with_keys(&self, node: &LogicalPlan, keys: &[Column]) -> DfResult<Vec<Expr>> {
        let here = merge_schema(&node.inputs());
        let names = NamePreserver::new(node);
        let inside = |expr: Expr| {
            let name = names.save(&expr);
            self.substitute_keys(expr, keys, &here).map(|expr| name.restore(expr))
        };
        node.expressions().into_iter().map(inside).collect()
    }
}

impl Unnester {
    /// Returns a copy of the plan of distinct outer values, with new column names.
    pub(super) fn copy_outer_values_plan(&mut self, domain: &DistinctOuterValues) -> DfResult<DecorrelatedPlan> {
        let names: Vec<String> = domain.outer.iter().map(|_| self.new_name("key")).collect();
        let columns = domain.plan.schema().columns();
        let exprs = columns.into_iter().zip(&names).map(|(column, name)| Expr::Column(column).alias(name));
        let plan = LogicalPlanBuilder::from(domain.plan.clone()).project(exprs)?.build()?;
        Ok((plan, names.into_iter().map(Column::new_unqualified).collect()))
    }

    pub(super) fn push_dependent_join(
        &mut self,
        plan: &LogicalPlan,
        domain: &DistinctOuterValues,
    ) -> DfResult<DecorrelatedPlan> {
        if !domain.is_referenced_by(plan)? {
            let (left, keys) = self.copy_outer_values_plan(domain)?;
            let is_one_row = matches!(plan, LogicalPlan::EmptyRelation(empty) if empty.produce_one_row);
            let plan =
                if is_one_row { left } else { LogicalPlanBuilder::from(left).cross_join(plan.clone())?.build()? };
            return Ok((plan, keys));
        }
        match plan {
            LogicalPlan::Filter(_) => {
                let (input, keys) = self.push_input(plan, domain)?;
                let exprs = domain.exprs_with_keys(plan, &keys)?;
                Ok((plan.with_new_exprs(exprs, vec![input])?, keys))
            }
            LogicalPlan::Projection(_) => {
                let (input, keys) = self.push_input(plan, domain)?;
                let mut exprs = domain.exprs_with_keys(plan, &keys)?;
                exprs.extend(column_exprs(&keys));
                Ok((plan.with_new_exprs(exprs, vec![input])?, keys))
            }
            // The rows of a subquery have no order of their own; LIMIT takes its order from below.
            LogicalPlan::Sort(sort) => self.push_dependent_join(&sort.input, domain),
            LogicalPlan::Limit(limit) => self.push_limit(limit, domain),
            LogicalPlan::SubqueryAlias(alias) => {
                let (input, keys) = self.push_dependent_join(&alias.input, domain)?;
                let plan = LogicalPlan::SubqueryAlias(SubqueryAlias::try_new(Arc::new(input), alias.alias.clone())?);
                Ok((plan, keys.into_iter().map(|key| Column::new(Some(alias.alias.clone()), key.name)).collect()))
            }
            LogicalPlan::Aggregate(aggregate) => self.push_aggregate(aggregate, domain),
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let (input, keys) = self.push_dependent_join(input, domain)?;
                Ok((LogicalPlan::Distinct(Distinct::All(Arc::new(input))), keys))
            }
            LogicalPlan::Distinct(Distinct::On(on)) => self.push_distinct_on(on, domain),
            LogicalPlan::Window(_) => self.push_window(plan, domain),
            LogicalPlan::Join(join) => self.push_join(plan, join, domain),
            LogicalPlan::Union(union) => self.push_union(union, domain),
            LogicalPlan::Values(values) => self.push_values(values, domain),
            // This node wraps an UNNEST that is the first table of a FROM. Decorrelate the plan inside it.
            LogicalPlan::Subquery(lateral) => self.push_dependent_join(&lateral.subquery, domain),
            LogicalPlan::Unnest(unnest) => self.push_unnest(unnest, domain),
            LogicalPlan::RecursiveQuery(query) => self.push_recursive(query, domain),
            LogicalPlan::TableScan(scan) => {
                let keyed = domain.work_tables.iter().find(|table| table.replaces(scan));
                keyed.map(|table| table.scan.clone()).ok_or_else(|| unsupported(plan))
            }
            other => Err(unsupported(other)),
        }
    }

    fn push_input(&mut self, plan: &LogicalPlan, domain: &DistinctOuterValues) -> DfResult<DecorrelatedPlan> {
        match plan.inputs()[..] {
            [input] => self.push_dependent_join(input, domain),
            _ => Err(unsupported(plan)),
        }
    }

    /// Applies LIMIT to each combination of outer values, by numbering the rows within it.
    fn push_limit(&mut self, limit: &Limit, domain: &DistinctOuterValues) -> DfResult<DecorrelatedPlan> {
        // Move the limit below a projection, toward the sort. The result is the same.
        if let LogicalPlan::Projection(projection) = &*limit.input {
            let below = LogicalPlan::Limit(Limit { input: projection.input.clone(), ..limit.clone() });
            let swapped =
                LogicalPlan::Projection(projection.clone()).with_new_exprs(projection.expr.clone(), vec![below])?;
            return self.push_dependent_join(&swapped, domain);
        }
        let (input, order) = match &*limit.input {
            LogicalPlan::Sort(sort) => (&sort.input, sort.expr.clone()),
            LogicalPlan::Distinct(Distinct::On(on)) if on.sort_expr.is_some() => {
                let sorted = self.insert_sort_below_limit(limit, on)?;
                return self.push_dependent_join(&sorted, domain);
            }
            _ => (&limit.input, Vec::new()),
        };
        let here = input.schema().clone();
        let (input, keys) = self.push_dependent_join(input, domain)?;
        let columns = input.schema().columns();
        let inside = |expr: Expr| domain.substitute_keys(expr, &keys, &here);
        let order = order
            .into_iter()
            .map(|key| Ok(SortExpr { expr: inside(key.expr)?, ..key }))
            .collect::<DfResult<Vec<_>>>()?;
        // DataFusion takes equal functions of adjacent windows for a common subexpression, which breaks the plan. A frame
        // does not affect `row_number`, and this one makes it differ from the query's own.
        let start = WindowFrameBound::Preceding(u64::from(u32::MAX - 1).into());
        let frame = WindowFrame::new_bounds(WindowFrameUnits::Rows, start, WindowFrameBound::CurrentRow);
        let mut number = row_number().partition_by(column_exprs(&keys)).window_frame(frame);
        if !order.is_empty() {
            number = number.order_by(order);
        }
        let name = self.new_name("row");
        let number = number.build()?.alias(&name);
        let number_column = Expr::Column(Column::new_unqualified(&name));
        let whole =
            |expr: &Expr| inside(expr.clone()).map(|expr| coalesce(vec![cast(expr, DataType::Int64), lit(0_i64)]));
        let skip = limit.skip.as_deref().map(whole).transpose()?.unwrap_or(lit(0_i64));
        let mut wanted = number_column.clone().gt(skip.clone());
        if let Some(fetch) = limit.fetch.as_deref() {
            let fetch = cast(inside(fetch.clone())?, DataType::Int64);
            wanted = wanted.and(fetch.clone().is_null().or((number_column - skip).lt_eq(fetch)));
        }
        let plan = LogicalPlanBuilder::from(input).window(vec![number])?.filter(wanted)?;
        Ok((plan.project(column_exprs(&columns))?.build()?, keys))
    }

    fn push_window(&mut self, plan: &LogicalPlan, domain: &DistinctOuterValues) -> DfResult<DecorrelatedPlan> {
        let (input, keys) = self.push_input(plan, domain)?;
        let partitioned = domain.exprs_with_keys(plan, &keys)?.into_iter().map(|expr| {
            let name = expr.schema_name().to_string();
            let expr = expr.transform_up(&mut |part| match part {
                Expr::WindowFunction(mut window) => {
                    window.params.partition_by.extend(column_exprs(&keys));
                    Ok(Transformed::yes(Expr::WindowFunction(window)))
                }
                part => Ok(Transformed::no(part)),
            })?;
            expr.data.alias_if_changed(name)
        });
        let exprs = partitioned.collect::<DfResult<Vec<_>>>()?;
        Ok((plan.with_new_exprs(exprs, vec![input])?, keys))
    }

    fn push_join(
        &mut self,
        plan: &LogicalPlan,
        join: &Join,
        domain: &DistinctOuterValues,
    ) -> DfResult<DecorrelatedPlan> {
        use JoinType as J;
        let (sees_left, sees_right) = (domain.is_referenced_by(&join.left)?, domain.is_referenced_by(&join.right)?);
        let sees_here = domain.is_referenced_at(plan)?;
        if lateral_subquery_of(join).is_some() {
            // Decorrelate only the left side. The right side is rewritten with the lateral join, and reads the outer
            // values as columns of the left side.
            let (left, keys) = self.push_dependent_join(&join.left, domain)?;
            let right = rename_outer_columns(join.right.as_ref().clone(), &|column| {
                if join.left.schema().has_column(column) { None } else { domain.renamed(column, &keys) }
            })?;
            let exprs = domain.exprs_with_keys(plan, &keys)?;
            return Ok((plan.with_new_exprs(exprs, vec![left, right])?, keys));
        }
        let keeps_left = matches!(join.join_type, J::Left | J::LeftSemi | J::LeftAnti | J::LeftMark);
        let keeps_right = matches!(join.join_type, J::Right | J::RightSemi | J::RightAnti | J::RightMark);
        let is_inner = join.join_type == J::Inner;
        // Pushing into one side is enough if the join never returns an unmatched row of the other side.
        if !sees_right && (is_inner || keeps_left) {
            let (left, keys) = self.push_dependent_join(&join.left, domain)?;
            let exprs = domain.exprs_with_keys(plan, &keys)?;
            return Ok((plan.with_new_exprs(exprs, vec![left, join.right.as_ref().clone()])?, keys));
        }
        if !sees_left && (keeps_right || is_inner && !sees_here) {
            let (right, keys) = self.push_dependent_join(&join.right, domain)?;
            let exprs = domain.exprs_with_keys(plan, &keys)?;
            return Ok((plan.with_new_exprs(exprs, vec![join.left.as_ref().clone(), right])?, keys));
        }
        self.push_both(plan, join, domain)
    }

    fn push_both(
        &mut self,
        plan: &LogicalPlan,
        join: &Join,
        domain: &DistinctOuterValues,
    ) -> DfResult<DecorrelatedPlan> {
        use JoinType as J;
        if join.null_aware {
            return Err(unsupported(plan));
        }
        let (left, left_keys) = self.push_dependent_join(&join.left, domain)?;
        let (right, right_keys) = self.push_dependent_join(&join.right, domain)?;
        let exprs =
            domain.exprs_with_keys(plan, if matches!(join.join_type, J::Right) { &right_keys } else { &left_keys })?;
        let LogicalPlan::Join(joined) = plan.with_new_exprs(exprs, vec![left, right])? else {
            return Err(unsupported(plan));
        };
        let same = same_keys(&left_keys, &right_keys, joined.left.schema(), joined.right.schema())?;
        let condition = same.into_iter().chain(joined.filter).reduce(Expr::and);
        let joined = Join::try_new(
            joined.left,
            joined.right,
            joined.on,
            condition,
            joined.join_type,
            joined.join_constraint,
            joined.null_equality,
            false,
        )?;
        let joined = LogicalPlan::Join(joined);
        Ok(match join.join_type {
            J::Right | J::RightSemi | J::RightAnti | J::RightMark => (joined, right_keys),
            J::Full => {
                let names: Vec<String> = left_keys.iter().map(|_| self.new_name("key")).collect();
                let either =
                    left_keys.into_iter().zip(right_keys).zip(&names).map(|((left, right), name)| {
                        coalesce(vec![Expr::Column(left), Expr::Column(right)]).alias(name)
                    });
                let exprs: Vec<Expr> = column_exprs(&join.schema.columns()).into_iter().chain(either).collect();
                let plan = LogicalPlanBuilder::from(joined).project(exprs)?.build()?;
                (plan, names.into_iter().map(Column::new_unqualified).collect())
            }
            _ => (joined, left_keys),
        })
    }

    fn push_union(&mut self, union: &Union, domain: &DistinctOuterValues) -> DfResult<DecorrelatedPlan> {
        let names: Vec<String> = domain.outer.iter().map(|_| self.new_name("key")).collect();
        let mut inputs = Vec::with_capacity(union.inputs.len());
        for input in &union.inputs {
            let (pushed, keys) = self.push_dependent_join(input, domain)?;
            let keys = column_exprs(&keys).into_iter().zip(&names).map(|(key, name)| key.alias(name));
            let exprs: Vec<Expr> = column_exprs(&input.schema().columns()).into_iter().chain(keys).collect();
            inputs.push(Arc::new(LogicalPlanBuilder::from(pushed).project(exprs)?.build()?));
        }
        let plan = LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?);
        let first = plan.schema().fields().len() - names.len();
        let keys = plan.schema().columns().split_off(first);
        Ok((plan, keys))
    }
    /// Rewrites correlated VALUES as a union with one copy of the domain for each row.
    /// Rows of VALUES are correlated one by one.
    fn push_values(&mut self, values: &Values, domain: &DistinctOuterValues) -> DfResult<DecorrelatedPlan> {
        let names = values.schema.columns();
        let mut inputs = Vec::with_capacity(values.values.len());
        for row in &values.values {
            let (input, keys) = self.copy_outer_values_plan(domain)?;
            let cells = row.iter().zip(&names).map(|(cell, name)| {
                Ok(domain.substitute_keys(cell.clone(), &keys, &DFSchema::empty())?.alias(&name.name))
            });
            let mut exprs = cells.collect::<DfResult<Vec<_>>>()?;
            exprs.extend(column_exprs(&keys));
            inputs.push((LogicalPlanBuilder::from(input).project(exprs)?.build()?, keys));
        }
        let out: Vec<String> = domain.outer.iter().map(|_| self.new_name("key")).collect();
        let renamed = inputs.into_iter().map(|(input, keys)| {
            let keys = column_exprs(&keys).into_iter().zip(&out).map(|(key, name)| key.alias(name));
            let exprs: Vec<Expr> = column_exprs(&names).into_iter().chain(keys).collect();
            LogicalPlanBuilder::from(input).project(exprs)?.build().map(Arc::new)
        });
        let mut renamed = renamed.collect::<DfResult<Vec<_>>>()?;
        let plan = match renamed.len() {
            1 => Arc::unwrap_or_clone(renamed.remove(0)),
            _ => LogicalPlan::Union(Union::try_new_with_loose_types(renamed)?),
        };
        Ok((plan, out.into_iter().map(Column::new_unqualified).collect()))
    }
}
