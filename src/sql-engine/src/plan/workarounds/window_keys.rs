//! Turns window keys that are expressions into columns, as in `row_number() OVER (ORDER BY nullif(a, 5) >= b AND c)`.
//!
//! DataFusion checks that a window's input is sorted by analysing the keys. That analysis fails for some expressions,
//! and the plan is then rejected although it has the right sort. It always succeeds for columns.

use datafusion::common::Column;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, Window};
use generics::Tree;
use std::sync::Arc;

/// Rewrites an optimised plan so that all keys of PARTITION BY and ORDER BY in windows are columns or constants.
pub fn keys_to_columns(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let mut name_count = 0;
    let rewritten = plan.transform_up(&mut |node| match node {
        LogicalPlan::Window(window) => with_key_columns(window, &mut name_count),
        node => Ok(Transformed::no(node)),
    })?;
    Ok(rewritten.data)
}

fn with_key_columns(mut window: Window, name_count: &mut usize) -> DfResult<Transformed<LogicalPlan>> {
    // All functions of a node must keep equal keys, so equal expressions share a column.
    let mut computed: Vec<(Expr, String)> = Vec::new();
    for function in window.window_expr.iter_mut().filter_map(function_of) {
        let sort_keys = function.params.order_by.iter_mut().map(|key| &mut key.expr);
        for key in function.params.partition_by.iter_mut().chain(sort_keys).filter(|key| !is_simple(key)) {
            model::budget::checkpoint();
            let at = computed.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
                *name_count += 1;
                computed.push((key.clone(), format!("__window_key_{name_count}")));
                computed.len() - 1
            });
            *key = Expr::Column(Column::new_unqualified(&computed[at].1));
        }
    }
    if computed.is_empty() {
        return Ok(Transformed::no(LogicalPlan::Window(window)));
    }
    let input_columns = window.input.schema().columns();
    let output_columns = window.schema.columns();
    let names = &output_columns[input_columns.len()..];
    let functions = window.window_expr.into_iter().zip(names);
    let functions =
        functions.map(|(function, name)| function.unalias().alias_qualified(name.relation.clone(), &name.name));
    let keys = computed.into_iter().map(|(key, name)| key.unalias().alias(name));
    let input = Projection::try_new(input_columns.into_iter().map(Expr::Column).chain(keys).collect(), window.input)?;
    let window = Window::try_new(functions.collect(), Arc::new(LogicalPlan::Projection(input)))?;
    let output = output_columns.into_iter().map(Expr::Column).collect();
    let output = Projection::try_new(output, Arc::new(LogicalPlan::Window(window)))?;
    Ok(Transformed::yes(LogicalPlan::Projection(output)))
}

fn function_of(expr: &mut Expr) -> Option<&mut WindowFunction> {
    match expr {
        Expr::WindowFunction(function) => Some(function),
        Expr::Alias(alias) => function_of(&mut alias.expr),
        _ => None,
    }
}

fn is_simple(key: &Expr) -> bool {
    match key {
        Expr::Alias(alias) => is_simple(&alias.expr),
        key => matches!(key, Expr::Column(_) | Expr::Literal(..)),
    }
}
