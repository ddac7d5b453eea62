//! Keeps the plan of a chain of dependent subqueries small.
//!
//! A domain contains a copy of the plan of the outer rows. If each subquery reads the result of the one before, as in
//! `f(f(f(t.a)))` with a function that reads a table, every level would at least double the plan. So a large domain is
//! computed before the query. The plan has a placeholder for it, which `materialize::replace_with_scans` turns into a scan of its
//! rows.

use crate::plan::semantics::materialize::{self, SharedSubplan};
use crate::plan::unnest::Unnester;
use datafusion::common::TableReference;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Distinct, EmptyRelation, Expr, LogicalPlan, LogicalPlanBuilder};
use generics::Plan;
use std::sync::Arc;

/// The maximum number of plan nodes in a domain (the distinct outer values) that is inlined into its subquery. An
/// inlined domain can run on the storages, next to the rows.
const COPIED_NODES_MAX: usize = 48;

impl Unnester {
    /// Returns a plan of the distinct values of some columns of `source`, in this order.
    pub(super) fn distinct_values(&mut self, source: &LogicalPlan, columns: Vec<Expr>) -> DfResult<LogicalPlan> {
        if is_large(source)? && materialize::is_self_contained(source)? {
            return self.computed_first(source.clone(), columns, true);
        }
        let values = LogicalPlanBuilder::from(source.clone()).project(columns)?.build()?;
        Ok(LogicalPlan::Distinct(Distinct::All(Arc::new(values))))
    }

    /// Returns a placeholder for some columns of `source`, under new names.
    pub(super) fn computed_first(
        &mut self,
        source: LogicalPlan,
        columns: Vec<Expr>,
        is_distinct: bool,
    ) -> DfResult<LogicalPlan> {
        // Columns of different tables may have the same name.
        let columns = columns.into_iter().enumerate().map(|(at, column)| column.alias(format!("c{at}")));
        let values = LogicalPlanBuilder::from(source).project(columns)?;
        let plan = if is_distinct { values.distinct()? } else { values }.build()?;
        let name = TableReference::bare(format!("{}{}", materialize::NAME_PREFIX, self.new_name("domain")));
        let placeholder = EmptyRelation { produce_one_row: false, schema: plan.schema().clone() };
        self.domains.push(SharedSubplan { name: name.clone(), plan });
        LogicalPlanBuilder::from(LogicalPlan::EmptyRelation(placeholder)).alias(name)?.build()
    }
}

fn is_large(plan: &LogicalPlan) -> DfResult<bool> {
    let mut nodes = 0;
    plan.apply_deep(&mut |_| {
        nodes += 1;
        Ok(if nodes > COPIED_NODES_MAX { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(nodes > COPIED_NODES_MAX)
}
