//! Keeps an outer array from being copied for each of its elements.
//!
//! The general method carries the outer values through a subquery, as the keys by which its rows are joined back. So:
//!
//! - A function in FROM, as in `FROM t, unnest(t.a)`, is applied to the rows on its left, without any join.
//! - Elsewhere, as in `(SELECT sum(x) FROM unnest(t.a) x)`, a digest replaces the array once nothing reads it any more.

use crate::plan::unnest::push::{DecorrelatedPlan, DistinctOuterValues};
use crate::plan::unnest::{OuterColumn, Unnester, column_exprs, has_subquery, outer_columns_of};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, ExprSchema, JoinType, NullHandling};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::builder::unnest_with_options;
use datafusion::logical_expr::{Expr, Join, LogicalPlan, LogicalPlanBuilder, Unnest, lit};
use generics::{Plan, Tree};
use sql_functions::functions::array_digest::digest_of_array;

impl Unnester {
    /// Rewrites a LATERAL join whose subquery only expands each left row. Returns None for any other.
    pub(super) fn expand_left_rows(&mut self, join: &Join, subquery: &LogicalPlan) -> DfResult<Option<LogicalPlan>> {
        let (left, keeps_empty) = (join.left.schema(), join.join_type == JoinType::Left);
        let condition = join.filter.clone().filter(|condition| *condition != lit(true));
        let is_plain = join.on.is_empty()
            && !condition.as_ref().is_some_and(|condition| keeps_empty || has_subquery(condition))
            && only_expands(subquery)?
            && (!keeps_empty || returns_only_elements(subquery)?)
            && outer_columns_of(subquery)?.iter().all(|(_, column)| left.has_column(column));
        if !is_plain {
            return Ok(None);
        }
        // Each row is expanded by itself, so the left rows can serve as the domain although they are not distinct.
        let outer = left.fields().iter().cloned().zip(left.columns()).collect();
        let domain = DistinctOuterValues { keeps_empty, ..DistinctOuterValues::new(outer, join.left.as_ref().clone()) };
        let (expanded, keys) = self.push_dependent_join(subquery, &domain)?;
        let values = keys.into_iter().chain(subquery.schema().columns()).zip(join.schema.columns());
        let named = values.map(|(value, name)| Expr::Column(value).alias_qualified(name.relation, name.name));
        let rows = LogicalPlanBuilder::from(expanded).project(named)?;
        condition.into_iter().try_fold(rows, LogicalPlanBuilder::filter)?.build().map(Some)
    }

    pub(super) fn push_unnest(&mut self, unnest: &Unnest, domain: &DistinctOuterValues) -> DfResult<DecorrelatedPlan> {
        let (mut input, mut keys) = self.push_dependent_join(&unnest.input, domain)?;
        for &(at, uses) in &domain.array_uses {
            let is_array = matches!(input.schema().data_type(&keys[at])?, DataType::List(_));
            if is_array && count_uses(&unnest.input, &domain.outer[at].1)? == uses {
                let (name, mut others) = (self.new_name("key"), input.schema().columns());
                let array = std::mem::replace(&mut keys[at], Column::new_unqualified(&name));
                others.retain(|column| *column != array);
                let digest = digest_of_array(Expr::Column(array)).alias(name);
                let columns = column_exprs(&others).into_iter().chain([digest]);
                input = LogicalPlanBuilder::from(input).project(columns)?.build()?;
            }
        }
        let mut options = unnest.options.clone();
        if domain.keeps_empty {
            options.null_handling = NullHandling::PreserveAndExpandEmpty;
        }
        Ok((unnest_with_options(input, unnest.exec_columns.clone(), options)?, keys))
    }
}

/// Whether a subquery expands arrays of the outer row, and reads nothing else.
fn only_expands(subquery: &LogicalPlan) -> DfResult<bool> {
    let mut expands = false;
    let does_more = subquery.exists(&mut |node| {
        Ok(match node {
            LogicalPlan::Projection(_) | LogicalPlan::Filter(_) => node.expressions().iter().any(has_subquery),
            LogicalPlan::Unnest(_) => {
                expands = true;
                outer_columns_of(node)?.is_empty()
            }
            LogicalPlan::EmptyRelation(empty) => !empty.produce_one_row,
            node => !matches!(node, LogicalPlan::SubqueryAlias(_) | LogicalPlan::Subquery(_)),
        })
    })?;
    Ok(expands && !does_more)
}

/// Whether one NULL element in place of an empty array gives the row of NULLs that a LEFT JOIN needs.
fn returns_only_elements(plan: &LogicalPlan) -> DfResult<bool> {
    fn is_element(expr: &Expr) -> bool {
        match expr {
            Expr::Alias(alias) => is_element(&alias.expr),
            Expr::ScalarFunction(call) => call.name() == "get_field" && call.args.first().is_some_and(is_element),
            expr => matches!(expr, Expr::Column(_)),
        }
    }
    match plan {
        LogicalPlan::Projection(it) => Ok(it.expr.iter().all(is_element) && returns_only_elements(&it.input)?),
        LogicalPlan::SubqueryAlias(alias) => returns_only_elements(&alias.input),
        LogicalPlan::Unnest(unnest) => Ok(unnest.exec_columns.len() == unnest.input.schema().fields().len()
            && unnest.options.recursions.iter().all(|it| it.depth == 1)
            && !unnest.input.exists(&mut |it| Ok(matches!(it, LogicalPlan::Unnest(_) | LogicalPlan::Filter(_))))?),
        _ => Ok(false),
    }
}

/// Returns the positions of the arrays among a subquery's outer columns, each with the number of its uses. Returns
/// none if keys from several branches of the subquery would meet in one column, where they need one type.
pub(super) fn array_uses(subquery: &LogicalPlan, outer: &[OuterColumn]) -> DfResult<Vec<(usize, usize)>> {
    let merges_keys = subquery.exists(&mut |node| {
        Ok(match node {
            LogicalPlan::Join(join) => join.join_type == JoinType::Full,
            LogicalPlan::Aggregate(it) => matches!(it.group_expr[..], [Expr::GroupingSet(_)]),
            node => matches!(node, LogicalPlan::Union(_) | LogicalPlan::RecursiveQuery(_)),
        })
    })?;
    let is_replaceable =
        |(_, it): &(usize, &OuterColumn)| !merges_keys && matches!(it.0.data_type(), DataType::List(_));
    outer.iter().enumerate().filter(is_replaceable).map(|(at, it)| Ok((at, count_uses(subquery, &it.1)?))).collect()
}

fn count_uses(plan: &LogicalPlan, outer: &Column) -> DfResult<usize> {
    let mut count = 0;
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            expr.apply(&mut |part| {
                count += usize::from(matches!(part, Expr::OuterReferenceColumn(_, column) if column == outer));
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(count)
}
