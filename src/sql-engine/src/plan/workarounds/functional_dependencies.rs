//! Hides false functional dependencies that DataFusion infers for GROUP BY.
//!
//! Take `SELECT a, b FROM (SELECT a FROM t GROUP BY a) s JOIN u USING (a) GROUP BY a, b`. Since `a` was a grouping key
//! before, DataFusion assumes that it determines all result columns, although the join gives several `b` for each `a`.
//! It then drops a necessary DISTINCT, grouping column or join, and silently returns wrong rows. So such a grouping is
//! followed by a projection that wraps `a` in `apart(a)`, an identity function that is opaque to the optimiser. The
//! wrapper is removed after optimisation.
//!
//! DataFusion also assumes that a grouping key stays unique above `unnest`, which repeats it for each element.

use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::builder::unnest_with_options;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, LogicalPlan, Projection, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
};
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use generics::{Plan, Tree};
use model::Error;
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::Function;
use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

static OPAQUE: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Function::new(
        "apart",
        |types| Ok(types.to_vec()),
        |args: &ReturnFieldArgs<'_>| Ok(args.arg_fields[0].as_ref().clone()),
        |_, _: &ScalarFunctionArgs| {
            Err(to_datafusion_error(Error::internal("an optimiser barrier was left in the plan")))
        },
    )
    .udf()
});

/// Wraps an expression so that the optimiser knows nothing about it.
pub fn hide_from_optimizer(expr: Expr) -> Expr {
    OPAQUE.call(vec![expr])
}

/// Whether the expression was wrapped by `hide_from_optimizer`.
pub fn is_opaque(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func == *OPAQUE)
}

/// Makes columns with false dependencies opaque. Runs before each DataFusion rule that uses dependencies.
#[derive(Debug)]
pub struct HideFalseDependencies;

impl OptimizerRule for HideFalseDependencies {
    fn name(&self) -> &str {
        "put_apart"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> DfResult<Transformed<LogicalPlan>> {
        if count_groupings_and_unnests(&plan)? < 2 { Ok(Transformed::no(plan)) } else { hide_dependencies(plan, None) }
    }
}

fn count_groupings_and_unnests(plan: &LogicalPlan) -> DfResult<usize> {
    let mut count = 0;
    plan.apply_deep(&mut |node| {
        count +=
            usize::from(matches!(node, LogicalPlan::Aggregate(_) | LogicalPlan::Distinct(_) | LogicalPlan::Unnest(_)));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(count)
}

/// Removes the `hide_from_optimizer` wrappers from an optimised plan.
pub fn unwrap_hidden_expressions(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let together = plan.transform_up_deep(&mut |node| {
        let node = node.map_exprs(&mut |expr| {
            expr.transform_up(&mut |part| match part {
                Expr::ScalarFunction(mut call) if call.func == *OPAQUE && call.args.len() == 1 => {
                    Ok(Transformed::yes(call.args.remove(0)))
                }
                part => Ok(Transformed::no(part)),
            })
        })?;
        if node.transformed { node.map_data(LogicalPlan::recompute_schema) } else { Ok(node) }
    })?;
    Ok(together.data)
}

/// `passed` are the plan's columns that the projection above passes through unchanged; None means all.
fn hide_dependencies(plan: LogicalPlan, passed: Option<&HashSet<Column>>) -> DfResult<Transformed<LogicalPlan>> {
    let below = match &plan {
        LogicalPlan::Projection(projection) => Some(columns_of(&projection.expr)),
        _ => None,
    };
    let plan = plan
        .map_inner(&mut |subquery| hide_dependencies(subquery, None))?
        .transform_data(|plan| plan.map_children(&mut |child| hide_dependencies(child, below.as_ref())))?;
    // Dependencies are stored in the schema, and earlier rules have not always updated it.
    plan.map_data(LogicalPlan::recompute_schema)?.transform_data(|plan| match plan {
        // DataFusion's rule would also turn DISTINCT into a grouping, but would use the dependencies in doing so.
        LogicalPlan::Distinct(Distinct::All(input)) if !input.schema().fields().is_empty() => {
            let columns = input.schema().columns().into_iter().map(Expr::Column).collect();
            let grouped = LogicalPlan::Aggregate(Aggregate::try_new(input, columns, Vec::new())?);
            Ok(Transformed::yes(hide_in_grouping(grouped, passed)?.data))
        }
        LogicalPlan::Unnest(unnest) if !unnest.input.schema().functional_dependencies().is_empty() => {
            let (schema, columns) = (unnest.input.schema(), unnest.input.schema().columns());
            let keys = schema.functional_dependencies().iter().flat_map(|dependency| &dependency.source_indices);
            let keys = keys.filter_map(|at| columns.get(*at).cloned()).collect();
            let input = hide_columns(Arc::unwrap_or_clone(unnest.input), &keys)?;
            unnest_with_options(input, unnest.exec_columns, unnest.options).map(Transformed::yes)
        }
        plan => hide_in_grouping(plan, passed),
    })
}

/// Returns the columns that the expressions pass through, with or without an alias.
fn columns_of(exprs: &[Expr]) -> HashSet<Column> {
    exprs.iter().filter_map(|expr| expr.clone().unalias_nested().data.try_as_col().cloned()).collect()
}

/// Hides the false functional dependencies that DataFusion infers from a GROUP BY, if the parent node passes their
/// columns on.
fn hide_in_grouping(plan: LogicalPlan, passed: Option<&HashSet<Column>>) -> DfResult<Transformed<LogicalPlan>> {
    let LogicalPlan::Aggregate(aggregate) = &plan else { return Ok(Transformed::no(plan)) };
    let doubtful = false_determinants(aggregate);
    let comes_out = |column: &Column| passed.is_none_or(|passed| passed.contains(column));
    if !doubtful.iter().any(comes_out) {
        return Ok(Transformed::no(plan));
    }
    hide_columns(plan, &doubtful).map(Transformed::yes)
}

fn hide_columns(plan: LogicalPlan, hidden: &HashSet<Column>) -> DfResult<LogicalPlan> {
    let put = |column: Column| match hidden.contains(&column) {
        true => hide_from_optimizer(Expr::Column(column.clone())).alias_qualified(column.relation, column.name),
        false => Expr::Column(column),
    };
    let exprs = plan.schema().columns().into_iter().map(put).collect();
    Projection::try_new(exprs, Arc::new(plan)).map(LogicalPlan::Projection)
}

/// Returns the grouping columns that DataFusion wrongly assumes to determine all others.
fn false_determinants(aggregate: &Aggregate) -> HashSet<Column> {
    let columns = aggregate.input.schema().columns();
    let groups: Vec<Option<&Column>> = aggregate.group_expr.iter().map(Expr::try_as_col).collect();
    let mut doubtful = HashSet::new();
    for dependency in aggregate.input.schema().functional_dependencies().iter() {
        let all_of = |indices: &[usize]| indices.iter().map(|index| &columns[*index]).collect::<Vec<_>>();
        let (source, target) = (all_of(&dependency.source_indices), all_of(&dependency.target_indices));
        let is_grouped_by = source.iter().all(|column| groups.contains(&Some(*column)));
        let is_of_all = groups.iter().all(|group| group.is_some_and(|column| target.contains(&column)));
        if is_grouped_by && !is_of_all {
            doubtful.extend(source.into_iter().cloned());
        }
    }
    doubtful
}
