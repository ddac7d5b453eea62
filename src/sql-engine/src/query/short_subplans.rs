//! Finds the part of a query whose rows the light executor reads far more cheaply, and replaces it with those rows.
//!
//! DataFusion reads no index in order, and uses none for OR, IS NULL or LIKE. Without this step, one expression that
//! only DataFusion implements would turn a page of ten rows into a scan of the whole table.
//!
//! | the query has | the light executor finds |
//! |---|---|
//! | ORDER BY with LIMIT | the first rows of the input below select lists and left joins, if it has all sort keys |
//! | such a condition on a table | the rows that meet the conditions that it can evaluate |
//!
//! The operators above stay as they are, so they sort and test those rows again.

use crate::plan::replace::replace_exprs;
use crate::plan::unnest::has_subquery;
use crate::run::provider::ClusterTable;
use datafusion::arrow::array::{RecordBatch, new_empty_array};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, ScalarValue};
use datafusion::datasource::{MemTable, provider_as_source, source_as_provider};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    Expr, Filter, JoinType, Limit, LogicalPlan, LogicalPlanBuilder, Operator, Projection, Sort, SortExpr,
};
use generics::{Plan, Tree};
use light::planner::{PlanningContext, Query};
use light::relation::RowRange;
use light::{ENTRIES_MAX, Relation};
use model::Value;
use sql_functions::functions::values::scalar_of;
use std::sync::Arc;

/// The estimated cost above which DataFusion's own scans are about as cheap.
const COST_MAX: f64 = ENTRIES_MAX as f64 / 4.0;
/// The maximum number of subplans of one query that are lowered.
const ATTEMPTS_MAX: usize = 16;
/// The name of the rows in the plan.
const TABLE_NAME: &str = "light:rows";

/// A subplan that the light executor can run.
pub struct ShortSubplan {
    /// The operator that allows the replacement, and the number of first inputs from there down to the subplan.
    top: LogicalPlan,
    depth: usize,
    pub plan: Arc<light::Plan>,
    /// Whether the query has other scans of tables.
    pub has_other_scans: bool,
}

/// Searches a plan for a short subplan.
pub struct Search<'s> {
    /// Converts a plan for the light executor, unless that fails or changes the types of its columns.
    lower: &'s dyn Fn(&LogicalPlan) -> Option<Query>,
    context: PlanningContext<'s>,
    attempts: usize,
}

impl<'s> Search<'s> {
    pub fn new(lower: &'s dyn Fn(&LogicalPlan) -> Option<Query>, context: PlanningContext<'s>) -> Self {
        Self { lower, context, attempts: 0 }
    }

    /// Returns the outermost short subplan.
    pub fn find(mut self, plan: &LogicalPlan) -> DfResult<Option<ShortSubplan>> {
        let mut found = None;
        plan.apply_deep(&mut |node| {
            let short = match node {
                LogicalPlan::Limit(limit) => self.first_rows(limit),
                LogicalPlan::Filter(filter) => self.matching_rows(filter).map(|plan| (1, plan)),
                _ => None,
            };
            found = short.map(|(depth, plan)| (node.clone(), depth, plan));
            Ok(if found.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })?;
        let Some((top, depth, light_plan)) = found else { return Ok(None) };
        let subplan = (0..depth).fold(&top, |node, _| node.inputs().first().copied().unwrap_or(node));
        let has_other_scans = scan_count(plan)? > scan_count(subplan)?;
        Ok(Some(ShortSubplan { top, depth, plan: Arc::new(light_plan), has_other_scans }))
    }

    fn lowered(&mut self, plan: &LogicalPlan) -> Option<Query> {
        self.attempts += 1;
        if self.attempts <= ATTEMPTS_MAX { (self.lower)(plan) } else { None }
    }

    fn plan_if_short(&self, query: Query) -> Option<light::Plan> {
        let plan = light::planner::plan(query, &self.context).ok()?;
        let reads_large_table = plan.statistics.iter().any(|(_, it)| it.as_ref().is_some_and(|it| it.is_large()));
        (reads_large_table && plan.estimated_cost <= COST_MAX).then_some(plan)
    }

    /// Descends from a LIMIT through the operators that return at least one row for each row of their first input.
    fn first_rows(&mut self, limit: &Limit) -> Option<(usize, light::Plan)> {
        let (mut node, mut keys) = (&limit.input, None::<Vec<SortExpr>>);
        for depth in 1.. {
            let is_renaming = matches!(**node, LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_));
            if let Some(keys) = keys.as_ref().filter(|_| !is_renaming) {
                let sort = LogicalPlan::Sort(Sort { expr: keys.clone(), input: Arc::clone(node), fetch: None });
                let query = self.lowered(&LogicalPlan::Limit(Limit { input: Arc::new(sort), ..limit.clone() }));
                if let Some(plan) = query.and_then(without_offset).and_then(|query| self.plan_if_short(query)) {
                    return Some((depth, plan));
                }
            }
            let input = match &**node {
                LogicalPlan::Projection(projection) => &projection.input,
                LogicalPlan::SubqueryAlias(alias) => &alias.input,
                LogicalPlan::Sort(sort) if keys.is_none() && sort.fetch.is_none() => &sort.input,
                LogicalPlan::Join(join) if keys.is_some() && join.join_type == JoinType::Left => &join.left,
                _ => break,
            };
            keys = match (keys, &**node) {
                (None, LogicalPlan::Sort(sort)) => Some(sort.expr.clone()),
                (None, _) => None,
                (Some(keys), _) => Some(keys.iter().map(|key| key_below(key, node, input)).collect::<Option<_>>()?),
            };
            node = input;
        }
        None
    }

    fn matching_rows(&mut self, filter: &Filter) -> Option<light::Plan> {
        let mut input = &*filter.input;
        while let LogicalPlan::SubqueryAlias(alias) = input {
            input = &alias.input;
        }
        let is_beyond_datafusion = |part: &Expr| match part {
            Expr::BinaryExpr(binary) => binary.op == Operator::Or,
            _ => matches!(part, Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::Like(_)),
        };
        if !is_table_scan(input) || !filter.predicate.exists(&mut |part| Ok(is_beyond_datafusion(part))).ok()? {
            return None;
        }
        let mut lowered = |condition: Expr| {
            self.lowered(&LogicalPlan::Filter(Filter::try_new(condition, Arc::clone(&filter.input)).ok()?))
        };
        let mut conditions = split_conjunction(&filter.predicate);
        conditions.retain(|it| !has_subquery(it) && lowered((*it).clone()).is_some_and(|it| !it.relation.may_fail()));
        let query = lowered(conjunction(conditions.into_iter().cloned())?)?;
        self.plan_if_short(query)
    }
}

fn is_table_scan(plan: &LogicalPlan) -> bool {
    let LogicalPlan::TableScan(scan) = plan else { return false };
    source_as_provider(&scan.source).is_ok_and(|provider| provider.downcast_ref::<ClusterTable>().is_some())
}

fn scan_count(plan: &LogicalPlan) -> DfResult<usize> {
    let mut count = 0;
    plan.apply_deep(&mut |node| {
        count += usize::from(is_table_scan(node));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(count)
}

/// Rewrites a sort key over the columns of an operator's first input; None if it needs others.
fn key_below(key: &SortExpr, node: &LogicalPlan, input: &LogicalPlan) -> Option<SortExpr> {
    let source = |column: &Column| {
        let at = node.schema().maybe_index_of_column(column)?;
        match node {
            LogicalPlan::Projection(projection) => Some(projection.expr.get(at)?.clone().unalias()),
            _ => (at < input.schema().fields().len()).then(|| Expr::from(input.schema().qualified_field(at))),
        }
    };
    let has_sources = key.expr.column_refs().into_iter().all(|it| source(it).is_some_and(|it| !has_subquery(&it)));
    let replacement = |part: &Expr| part.try_as_col().and_then(source);
    let expr = replace_exprs(key.expr.clone(), &replacement).ok()?;
    (has_sources && !has_subquery(&key.expr)).then(|| key.with_expr(expr))
}

/// Makes a query with LIMIT also return the rows before its OFFSET.
fn without_offset(mut query: Query) -> Option<Query> {
    let Relation::Limit { rows, .. } = &mut query.relation else { return None };
    let number = |expr: &light::Expr| match expr {
        light::Expr::Constant(Value::Integer(number @ 0..)) => Some(*number),
        _ => None,
    };
    let offset = if rows.offset == light::Expr::NULL { 0 } else { number(&rows.offset)? };
    let count = light::Expr::Constant(Value::Integer(number(&rows.count)?.checked_add(offset)?));
    *rows = RowRange { offset: light::Expr::NULL, count };
    Some(query)
}

impl ShortSubplan {
    /// Returns the query with these rows in the place of the subplan; None if a value does not fit its column.
    pub fn replace(&self, query: &LogicalPlan, rows: &[Vec<Value>]) -> DfResult<Option<LogicalPlan>> {
        let Some(top) = with_rows(&self.top, self.depth, rows)? else { return Ok(None) };
        let replaced = query.clone().transform_up_deep(&mut |node| {
            Ok(if node == self.top { Transformed::yes(top.clone()) } else { Transformed::no(node) })
        })?;
        Ok(Some(replaced.data))
    }
}

fn with_rows(node: &LogicalPlan, depth: usize, rows: &[Vec<Value>]) -> DfResult<Option<LogicalPlan>> {
    let (Some(below), Some(first)) = (depth.checked_sub(1), node.inputs().first().copied()) else {
        return scan_of_rows(node, rows);
    };
    let mut first = with_rows(first, below, rows)?;
    if first.is_none() {
        return Ok(None);
    }
    let changed =
        node.clone().map_children(&mut |input| Ok(first.take().map_or(Transformed::no(input), Transformed::yes)))?;
    Ok(Some(changed.data))
}

/// Builds a plan that has the columns of `plan`, and these rows.
fn scan_of_rows(plan: &LogicalPlan, rows: &[Vec<Value>]) -> DfResult<Option<LogicalPlan>> {
    let (mut fields, mut arrays, mut columns) = (Vec::<Field>::new(), Vec::new(), Vec::new());
    for (at, (qualifier, field)) in plan.schema().iter().enumerate() {
        let scalars = rows.iter().map(|row| scalar_of(row.get(at)?, field.data_type()));
        let Some(scalars) = scalars.collect::<Option<Vec<_>>>() else { return Ok(None) };
        let array =
            if rows.is_empty() { new_empty_array(field.data_type()) } else { ScalarValue::iter_to_array(scalars)? };
        if array.data_type() != field.data_type() || array.null_count() > 0 && !field.is_nullable() {
            return Ok(None);
        }
        let name = format!("c{at}");
        columns
            .push(Expr::Column(Column::new(Some(TABLE_NAME), &name)).alias_qualified(qualifier.cloned(), field.name()));
        fields.push(field.as_ref().clone().with_name(name));
        arrays.push(array);
    }
    let schema = Arc::new(Schema::new(fields));
    let Ok(batch) = RecordBatch::try_new(Arc::clone(&schema), arrays) else { return Ok(None) };
    let table = provider_as_source(Arc::new(MemTable::try_new(schema, vec![vec![batch]])?));
    let scan = Arc::new(LogicalPlanBuilder::scan(TABLE_NAME, table, None)?.build()?);
    Ok(Some(LogicalPlan::Projection(Projection::try_new(columns, scan)?)))
}
