//! Decorrelation: turns correlated subqueries into joins.
//!
//! DataFusion's rules turn simple subqueries into semi joins and grouped joins. They reject the rest: those without an
//! equality, under LIMIT or set operations, outside WHERE, or correlated across levels. Subqueries that they would
//! reject or get wrong are rewritten here first, by one general method. For `SELECT (SELECT max(b) FROM u WHERE u.a <
//! t.a) FROM t`:
//!
//! 1. Compute the *domain*, the distinct values of the outer columns: `SELECT DISTINCT a FROM t`.
//! 2. Push a join with the domain into the subquery (`push`). It now returns `max(b)` for each value of `t.a`.
//! 3. Join this result back to the outer rows on `t.a`.
//!
//! | expression | joined back on the outer columns                     | replaced by                            |
//! |------------|------------------------------------------------------|----------------------------------------|
//! | EXISTS     | the domain values that have rows                     | whether a match exists                 |
//! | scalar     | the value, or the first value and the number of rows | the value; two rows are an error       |
//! | IN         | counts of rows and of values; the distinct values    | a CASE with SQL's three-valued result  |
//! | ANY, ALL   | counts, the least and the greatest value             | a CASE with SQL's three-valued result  |
//! | LATERAL    | the rows                                             |                                        |

mod arrays;
mod distinct_on;
mod domains;
mod groups;
mod outer_joins;
mod outer_refs;
mod outer_types;
mod predicate;
mod push;
mod recursive;
mod short_circuit;
mod simple;
mod unstable_rows;
mod unused_columns;

use crate::plan::conditions::push_down_conditions;
use crate::plan::semantics::materialize::SharedSubplan;
use crate::plan::server_calls::{is_server_call, plan_calls};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ExprSchema, JoinType};
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::ScalarUDF;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder, SubqueryAlias, Union, lit,
};
use datafusion::scalar::ScalarValue;
use generics::{Plan, Tree};
use model::{Code, Error};
pub use outer_refs::{
    OuterColumn, columns_read_by_subqueries, lateral_subquery_of, outer_columns_of, subquery_of, with_subquery,
};
pub use outer_types::refresh_outer_types;
use push::{DecorrelatedPlan, DistinctOuterValues};
use short_circuit::InputWithSubqueries;
pub use short_circuit::{ShortCircuit, has_fallible_expr};
pub use simple::{PARTIAL_FUNCTION, PARTIAL_FUNCTION_OR_NULL, TOTAL_FUNCTION, has_subquery};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::array_digest::digest_of_array;
use std::sync::Arc;
pub use unused_columns::clear_unused_columns;

/// Rewrites the correlated subqueries of an unoptimised plan as joins. Also returns the domains that must be
/// materialized before the plan runs, in order: each may read the earlier ones. `has_few_rows`: the outer query is known
/// to have few rows, so that a subquery of a select list should look their groups up, and not compute all groups.
/// `or_null` is `PARTIAL_FUNCTION_OR_NULL`, if all instances have it.
///
/// Errors: `Unsupported` for the few plan nodes that a subquery cannot be correlated through.
pub fn unnest(
    plan: LogicalPlan,
    has_few_rows: bool,
    supports_format_17: bool,
    or_null: Option<Arc<ScalarUDF>>,
) -> DfResult<(LogicalPlan, Vec<SharedSubplan>)> {
    if !plan_has_subquery(&plan)? {
        return Ok((plan, Vec::new()));
    }
    let name_count = last_generated_number(&plan)?;
    let mut unnester = Unnester { name_count, domains: Vec::new(), has_few_rows, supports_format_17, or_null };
    let plan = unnester.plan(with_early_conditions(plan)?)?;
    Ok((plan, unnester.domains))
}

/// Whether a plan has a lateral join, or a subquery in an expression.
pub fn plan_has_subquery(plan: &LogicalPlan) -> DfResult<bool> {
    plan.exists(&mut |node| {
        let mut is_found = matches!(node, LogicalPlan::Join(join) if lateral_subquery_of(join).is_some());
        node.apply_exprs(&mut |expr| {
            is_found = is_found || has_subquery(expr);
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(is_found)
    })
}

/// Filters the outer rows before they are copied. In a plan with calls, `place_calls` has done so.
fn with_early_conditions(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    if plan_has_subquery(&plan)? && !plan_calls(&plan, is_server_call) { push_down_conditions(plan) } else { Ok(plan) }
}

/// Returns the greatest number in the names of `new_name` that a plan has. One with calls is rewritten part by part.
fn last_generated_number(plan: &LogicalPlan) -> DfResult<usize> {
    let number = |name: &str| name.strip_prefix("__")?.rsplit_once('_')?.1.parse::<u32>().ok();
    let mut last = 0;
    plan.apply_deep(&mut |node| {
        last = node.schema().fields().iter().filter_map(|field| number(field.name())).fold(last, u32::max);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(last as usize)
}

struct Unnester {
    /// The number of names generated so far.
    name_count: usize,
    /// The subplans of distinct outer values that must be materialized first. The plan has placeholders for them.
    domains: Vec<SharedSubplan>,
    has_few_rows: bool,
    supports_format_17: bool,
    or_null: Option<Arc<ScalarUDF>>,
}

fn unsupported(plan: &LogicalPlan) -> DataFusionError {
    let what = plan.display().to_string();
    let what = what.split([':', ' ']).next().unwrap_or_default().to_lowercase();
    let message = format!("a correlated subquery is not supported in this plan node: {what}");
    to_datafusion_error(
        Error::new(Code::Unsupported, message)
            .with_hint("write it as a join, or reference outer columns only in its WHERE clause"),
    )
}

/// Converts columns to expressions, without the internal column of grouping sets, which is removed once `grouping` is
/// resolved.
fn column_exprs(columns: &[Column]) -> Vec<Expr> {
    columns.iter().filter(|column| column.name != Aggregate::INTERNAL_GROUPING_ID).cloned().map(Expr::Column).collect()
}

fn outer_names_of(subquery: &LogicalPlan) -> DfResult<Vec<Column>> {
    Ok(outer_columns_of(subquery)?.into_iter().map(|(_, column)| column).collect())
}

/// Returns the columns that a subquery and its left operand read; none for any other expression.
fn columns_seen_by(expr: &Expr) -> DfResult<Vec<Column>> {
    let mut seen = subquery_of(expr).map_or(Ok(Vec::new()), |subquery| outer_names_of(&subquery.subquery))?;
    if let Expr::InSubquery(InSubquery { expr: operand, .. })
    | Expr::SetComparison(SetComparison { expr: operand, .. }) = expr
    {
        seen.extend(operand.column_refs().into_iter().cloned());
        seen.extend(columns_read_by_subqueries(operand)?);
    }
    Ok(seen)
}

/// Returns a column of one side of a join with its type and nullability.
fn column_with_type(column: &Column, schema: &DFSchema) -> DfResult<(Expr, DataType, bool)> {
    let field = schema.field_from_column(column)?;
    Ok((Expr::Column(column.clone()), field.data_type().clone(), field.is_nullable()))
}

/// Builds the join condition that two key lists are equal, with NULL equal to NULL.
///
/// It uses plain equalities of non-NULL values. A join that treats NULLs as equal would do so for every condition that
/// the optimiser moves into it.
fn same_keys(
    left: &[Column],
    right: &[Column],
    left_schema: &DFSchema,
    right_schema: &DFSchema,
) -> DfResult<Vec<Expr>> {
    let mut same = Vec::with_capacity(left.len());
    for (left, right) in left.iter().zip(right) {
        let (l, ty, l_nullable) = column_with_type(left, left_schema)?;
        let (r, r_type, r_nullable) = column_with_type(right, right_schema)?;
        // On one side, a digest may have replaced an array: see `arrays`.
        let (l, r, ty) = match (&ty, &r_type) {
            (DataType::List(_), DataType::Binary) => (digest_of_array(l), r, r_type),
            (DataType::Binary, DataType::List(_)) => (l, digest_of_array(r), ty),
            _ => (l, r, ty),
        };
        same.extend(null_safe_equalities(l, r, l_nullable || r_nullable, &ty));
    }
    Ok(same)
}

/// Builds the condition that two values are equal or both NULL, as equalities that a hash join can use.
pub fn null_safe_equalities(l: Expr, r: Expr, is_nullable: bool, ty: &DataType) -> Vec<Expr> {
    if !is_nullable {
        return vec![l.eq(r)];
    }
    if ty.is_null() {
        return vec![l.is_null().eq(r.is_null())];
    }
    let Ok(filler) = ScalarValue::new_default(ty) else {
        let both_null = l.clone().is_null().and(r.clone().is_null());
        return vec![l.eq(r).or(both_null)];
    };
    let filled = |value: Expr| coalesce(vec![value, Expr::Literal(filler.clone(), None)]);
    vec![filled(l.clone()).eq(filled(r.clone())), l.is_null().eq(r.is_null())]
}

/// Recomputes a node's nullability after the subqueries of its inputs have become joins. DataFusion considers a scalar
/// subquery non-nullable if its column is, but it gives NULL when it finds no row.
fn recompute_nullability(node: LogicalPlan) -> DfResult<LogicalPlan> {
    match node {
        LogicalPlan::Projection(_)
        | LogicalPlan::Window(_)
        | LogicalPlan::Aggregate(_)
        | LogicalPlan::Join(_)
        | LogicalPlan::SubqueryAlias(_) => node.recompute_schema(),
        LogicalPlan::Union(Union { inputs, schema }) => {
            let has_nulls = |at: usize| inputs.iter().any(|input| input.schema().field(at).is_nullable());
            let fields = schema.iter().enumerate().map(|(at, (qualifier, field))| {
                (qualifier.cloned(), Arc::new(field.as_ref().clone().with_nullable(has_nulls(at))))
            });
            let schema = DFSchema::new_with_metadata(fields.collect(), schema.as_arrow().metadata().clone())?;
            Ok(LogicalPlan::Union(Union { inputs, schema: Arc::new(schema) }))
        }
        node => Ok(node),
    }
}

impl Unnester {
    /// Generates a name that no user column has.
    fn new_name(&mut self, what: &str) -> String {
        self.name_count += 1;
        format!("__{what}_{}", self.name_count)
    }

    fn plan(&mut self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        // Rewrite LATERAL joins first, top-down, because the subqueries within them may read the left side of the join.
        let plan = plan.transform_down(&mut |node| match node {
            LogicalPlan::Join(mut join) if lateral_subquery_of(&join).is_some() => {
                join.left = Arc::new(self.plan(Arc::unwrap_or_clone(join.left))?);
                Ok(Transformed::new(self.lateral(&join)?, true, TreeNodeRecursion::Jump))
            }
            node => Ok(Transformed::no(node)),
        })?;
        Ok(plan.data.transform_up(&mut |node| self.node(recompute_nullability(node)?))?.data)
    }

    fn node(&mut self, node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
        if !node.expressions().iter().any(simple::has_subquery) {
            return Ok(Transformed::no(node));
        }
        match node {
            LogicalPlan::Filter(filter) => self.filter(filter).map(Transformed::yes),
            LogicalPlan::Join(join) => self.join(join).map(Transformed::yes),
            LogicalPlan::Distinct(Distinct::On(on)) => self.distinct_on(&on).map(Transformed::yes),
            node => self.single_input_node(node),
        }
    }

    /// Rewrites WHERE. Conjuncts that DataFusion's semi joins handle correctly are left to them.
    fn filter(&mut self, filter: Filter) -> DfResult<LogicalPlan> {
        let (mut hard, mut easy) = (Vec::new(), Vec::new());
        for expr in split_conjunction_owned(filter.predicate) {
            if let Some(membership) = simple::as_uncorrelated_in(&expr) {
                let inner = self.plan(with_early_conditions(membership.subquery.subquery.as_ref().clone())?)?;
                let columns = column_exprs(&inner.schema().columns());
                // DataFusion's rule requires a projection, which VALUES, for example, is not.
                let inner = LogicalPlanBuilder::from(inner).project(columns)?.build()?;
                easy.push(with_subquery(expr, inner));
            } else if simple::has_subquery(&expr) && !simple::is_simple_conjunct(&expr) {
                hard.push(expr);
            } else {
                easy.push(expr);
            }
        }
        let mut input = filter.input.as_ref().clone();
        if let Some(easy) = conjunction(easy) {
            input = LogicalPlanBuilder::from(input).filter(easy)?.build()?;
        }
        if hard.is_empty() {
            return Ok(input);
        }
        let columns = input.schema().columns();
        let mut input = InputWithSubqueries::new(input);
        let mut predicates = Vec::with_capacity(hard.len());
        for expr in hard {
            predicates.push(self.unnest_expression(expr, &mut input, &[])?);
        }
        let filtered =
            LogicalPlan::Filter(Filter::try_new(conjunction(predicates).unwrap_or(lit(true)), Arc::new(input.plan))?);
        LogicalPlanBuilder::from(filtered).project(column_exprs(&columns))?.build()
    }

    /// Rewrites a node with one input, which gets columns for the node's subqueries.
    fn single_input_node(&mut self, node: LogicalPlan) -> DfResult<Transformed<LogicalPlan>> {
        let is_easy = matches!(node, LogicalPlan::Projection(_))
            && !self.has_few_rows
            && node.expressions().iter().all(simple::has_only_simple_subqueries);
        let [input] = node.inputs()[..] else {
            return Ok(Transformed::no(node));
        };
        if is_easy {
            return Ok(Transformed::no(node));
        }
        let (columns, names) = (node.schema().columns(), NamePreserver::new(&node));
        let mut input = InputWithSubqueries::new(input.clone());
        let mut exprs = Vec::new();
        for expr in node.expressions() {
            let name = names.save(&expr);
            exprs.push(name.restore(self.unnest_expression(expr, &mut input, &[])?));
        }
        let plan = node.with_new_exprs(exprs, vec![input.plan])?;
        // A node that passes its input through also passes the new columns, so project them away.
        let plan = match plan.schema().fields().len() == columns.len() {
            true => plan,
            false => LogicalPlanBuilder::from(plan).project(column_exprs(&columns))?.build()?,
        };
        Ok(Transformed::yes(plan))
    }

    /// Rewrites ON. For an inner join it becomes a filter; in an outer join, a subquery is joined to the side that it reads.
    fn join(&mut self, join: Join) -> DfResult<LogicalPlan> {
        let columns = join.schema.columns();
        let Some(condition) = join.filter.clone() else { return Err(unsupported(&LogicalPlan::Join(join))) };
        if join.join_type == JoinType::Inner {
            let plain = Join { filter: None, ..join };
            let filter = Filter::try_new(condition, Arc::new(LogicalPlan::Join(plain)))?;
            return self.filter(filter);
        }
        let reads_only = |part: &Expr, side: &LogicalPlan| {
            columns_seen_by(part).map(|seen| seen.iter().all(|column| side.schema().has_column(column)))
        };
        if condition.exists(&mut |part| Ok(!reads_only(part, &join.left)? && !reads_only(part, &join.right)?))? {
            return self.join_laterally(&join, condition);
        }
        let (mut left, mut right) = (join.left.as_ref().clone(), join.right.as_ref().clone());
        let condition = condition.transform_up(&mut |part| {
            let Some(subquery) = subquery_of(&part) else { return Ok(Transformed::no(part)) };
            let side = if reads_only(&part, &left)? { &mut left } else { &mut right };
            self.stabilize(side, outer_names_of(&subquery.subquery)?)?;
            self.unnest_subquery(part, &side.clone(), side).map(Transformed::yes)
        })?;
        let joined = Join::try_new(
            Arc::new(left),
            Arc::new(right),
            join.on,
            Some(condition.data),
            join.join_type,
            join.join_constraint,
            join.null_equality,
            join.null_aware,
        )?;
        LogicalPlanBuilder::from(LogicalPlan::Join(joined)).project(column_exprs(&columns))?.build()
    }

    /// Rewrites a LATERAL join as an ordinary join on the outer columns.
    fn lateral(&mut self, join: &Join) -> DfResult<LogicalPlan> {
        let whole = LogicalPlan::Join(join.clone());
        let Some(subquery) = lateral_subquery_of(join) else { return Err(unsupported(&whole)) };
        if !matches!(join.join_type, JoinType::Inner | JoinType::Left) {
            return Err(unsupported(&whole));
        }
        if let Some(expanded) = self.expand_left_rows(join, &subquery.subquery)? {
            return Ok(expanded);
        }
        let mut left = join.left.as_ref().clone();
        self.stabilize(&mut left, outer_names_of(&subquery.subquery)?)?;
        let (inner, mut keys, outer) = self.dependent_join(&left, &subquery.subquery)?;
        let mut right = inner;
        if let LogicalPlan::SubqueryAlias(alias) = &*join.right {
            right = LogicalPlan::SubqueryAlias(SubqueryAlias::try_new(Arc::new(right), alias.alias.clone())?);
            keys.iter_mut().for_each(|key| key.relation = Some(alias.alias.clone()));
        }
        let same = same_keys(&outer, &keys, left.schema(), right.schema())?;
        let condition = same.into_iter().chain(join.filter.clone()).reduce(Expr::and);
        let joined = Join::try_new(
            Arc::new(left),
            Arc::new(right),
            join.on.clone(),
            condition,
            join.join_type,
            join.join_constraint,
            join.null_equality,
            false,
        )?;
        let columns = column_exprs(&join.schema.columns());
        let joined = match joined.filter.as_ref().is_some_and(simple::has_subquery) {
            true => self.join(joined)?,
            false => LogicalPlan::Join(joined),
        };
        LogicalPlanBuilder::from(joined).project(columns)?.build()
    }

    /// Plans a subquery for all combinations of outer values in `input`. Returns the plan, its key columns, and the
    /// outer columns that they correspond to.
    fn dependent_join(
        &mut self,
        input: &LogicalPlan,
        plan: &LogicalPlan,
    ) -> DfResult<(LogicalPlan, Vec<Column>, Vec<Column>)> {
        let plan = &with_early_conditions(plan.clone())?;
        let outer = outer_columns_of(plan)?;
        let columns: Vec<Column> = outer.iter().map(|(_, column)| column.clone()).collect();
        if columns.is_empty() {
            return Ok((self.plan(plan.clone())?, Vec::new(), columns));
        }
        let source = short_circuit::smallest_subplan_for_columns(input, &columns);
        let values = self.distinct_values(source, column_exprs(&columns))?;
        let array_uses = if self.supports_format_17 { arrays::array_uses(plan, &outer)? } else { Vec::new() };
        let domain = DistinctOuterValues { array_uses, ..DistinctOuterValues::new(outer, values) };
        let (pushed, keys): DecorrelatedPlan = self.push_dependent_join(plan, &domain)?;
        Ok((self.plan(pushed)?, keys, columns))
    }
}
