//! Decorrelates WITH RECURSIVE: one recursion runs for all outer values together. The first term returns the outer
//! values as keys, the work table carries them from step to step, and the recursive term reads them from there.

use crate::plan::unnest::push::{DecorrelatedPlan, DistinctOuterValues};
use crate::plan::unnest::{Unnester, column_exprs, unsupported};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::common::Column;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, RecursiveQuery, TableScan};
use generics::Plan;
use std::sync::Arc;

/// The work table of a recursive query that is being decorrelated.
#[derive(Clone)]
pub struct KeyedWorkTable {
    name: String,
    /// The number of columns without the keys.
    width: usize,
    /// The scan that replaces the original one.
    pub scan: DecorrelatedPlan,
}

impl KeyedWorkTable {
    /// Whether this is a scan of the original table, without the keys.
    pub fn replaces(&self, scan: &TableScan) -> bool {
        is_work_table(scan, &self.name) && scan.projected_schema.fields().len() == self.width
    }

    pub fn is_needed_by(&self, plan: &LogicalPlan) -> DfResult<bool> {
        Ok(find_scan(plan, &|scan| self.replaces(scan))?.is_some())
    }
}

fn is_work_table(scan: &TableScan, name: &str) -> bool {
    scan.table_name.table() == name
        && source_as_provider(&scan.source).is_ok_and(|table| table.downcast_ref::<CteWorkTable>().is_some())
}

fn find_scan(plan: &LogicalPlan, is_wanted: &dyn Fn(&TableScan) -> bool) -> DfResult<Option<TableScan>> {
    let mut found = None;
    plan.apply_deep(&mut |node| match node {
        LogicalPlan::TableScan(scan) if is_wanted(scan) => {
            found = Some(scan.clone());
            Ok(TreeNodeRecursion::Stop)
        }
        _ => Ok(TreeNodeRecursion::Continue),
    })?;
    Ok(found)
}

impl Unnester {
    pub(super) fn push_recursive(
        &mut self,
        query: &RecursiveQuery,
        domain: &DistinctOuterValues,
    ) -> DfResult<DecorrelatedPlan> {
        let refuse = || unsupported(&LogicalPlan::RecursiveQuery(query.clone()));
        let read = find_scan(&query.recursive_term, &|scan| is_work_table(scan, &query.name))?.ok_or_else(refuse)?;
        let names: Vec<String> = domain.outer.iter().map(|_| self.new_name("key")).collect();
        let first = self.push_term(&query.static_term, domain, &names)?;

        let width = read.projected_schema.fields().len();
        let keys = first.schema().fields().iter().skip(width).map(|key| key.as_ref().clone().with_nullable(true));
        let fields: Vec<Field> = read.projected_schema.fields().iter().map(|field| field.as_ref().clone()).collect();
        let table = CteWorkTable::new(&query.name, Arc::new(Schema::new([fields, keys.collect()].concat())));
        let scan = LogicalPlanBuilder::scan(read.table_name, provider_as_source(Arc::new(table)), None)?.build()?;
        let scan_keys = scan.schema().columns().split_off(width);
        let keyed = KeyedWorkTable { name: query.name.clone(), width, scan: (scan, scan_keys) };

        let mut domain = domain.clone();
        domain.work_tables.push(keyed.clone());
        let step = self.push_term(&query.recursive_term, &domain, &names)?;
        if keyed.is_needed_by(&step)? {
            // A scan of the work table is left, in a subquery or on the right side of a lateral join. That cannot be
            // decorrelated.
            return Err(refuse());
        }
        let query = RecursiveQuery::try_new(query.name.clone(), Arc::new(first), Arc::new(step), query.is_distinct)?;
        let keys = query.schema.columns().split_off(width);
        Ok((LogicalPlan::RecursiveQuery(query), keys))
    }

    /// Decorrelates a term. Its result has the original columns, and then the keys under these names.
    fn push_term(
        &mut self,
        term: &LogicalPlan,
        domain: &DistinctOuterValues,
        names: &[String],
    ) -> DfResult<LogicalPlan> {
        let (pushed, keys): (LogicalPlan, Vec<Column>) = self.push_dependent_join(term, domain)?;
        let keys = column_exprs(&keys).into_iter().zip(names).map(|(key, name)| key.alias(name));
        let exprs: Vec<Expr> = column_exprs(&term.schema().columns()).into_iter().chain(keys).collect();
        LogicalPlanBuilder::from(pushed).project(exprs)?.build()
    }
}
