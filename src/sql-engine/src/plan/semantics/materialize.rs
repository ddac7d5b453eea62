//! Materializes a nondeterministic CTE, so that all references to it see the same rows: `WITH r AS (SELECT random())
//! SELECT * FROM r a, r b`. A CTE is nondeterministic if it calls random functions, or limits, numbers or collects rows
//! whose order may have ties.
//!
//! The planner inlines a CTE at each reference. `rewrite` gives nondeterministic CTEs a name that begins with
//! `NAME_PREFIX`. If such a name occurs several times in a plan, the CTE runs first, and its rows become an in-memory
//! table of the plan. So does a volatile one that is read for each outer row, or in each step of a recursion.

use crate::plan::unnest::outer_columns_of;
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::TableReference;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::{MemTable, provider_as_source, source_as_provider};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder, SubqueryAlias};
use generics::{Plan, Tree};
use model::Result;
use sql_syntax::interpreted::is_volatile_call;
use sql_syntax::server_functions::effect_of;
use sql_syntax::walk;
use sqlparser::ast::{Distinct, Expr, Function, Query, Select, WindowFrameUnits, WindowType};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name prefix of a nondeterministic CTE; a number follows.
pub const NAME_PREFIX: &str = "once:";
/// The name prefix of a subplan that is materialized even if it is referenced only once: see `shared_values`.
pub const ALWAYS_MATERIALIZED_PREFIX: &str = "once:always:";

/// Functions that return a different result on each call.
const RANDOM_FUNCTIONS: [&str; 5] = ["random", "uuid", "gen_random_uuid", "uuidv4", "uuidv7"];
/// Aggregates that depend on the order of their input rows.
const ORDER_SENSITIVE_AGGREGATES: [&str; 8] =
    ["array_agg", "string_agg", "json_agg", "jsonb_agg", "first_value", "last_value", "nth_value", "any_value"];
/// Window functions that give the same result for all peer rows.
const PEER_STABLE_WINDOW_FUNCTIONS: [&str; 9] =
    ["rank", "dense_rank", "percent_rank", "cume_dist", "sum", "avg", "min", "max", "count"];

/// Whether a query may return different rows when it runs again on the same tables.
pub fn is_nondeterministic(query: &Query) -> Result<bool> {
    let mut reader = NondeterminismFinder { may_differ: false };
    walk::read(query, &mut reader)?;
    Ok(reader.may_differ)
}

struct NondeterminismFinder {
    may_differ: bool,
}

impl walk::ReadingVisitor for NondeterminismFinder {
    fn enter_query(&mut self, query: &Query) -> Result<()> {
        self.may_differ |= query.limit_clause.is_some() || query.fetch.is_some();
        Ok(())
    }

    fn enter_select(&mut self, select: &Select) -> Result<()> {
        self.may_differ |= matches!(select.distinct, Some(Distinct::On(_)));
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if let Expr::Function(function) = expr {
            self.may_differ |= is_nondeterministic_call(function) || is_volatile_call(&function.name);
        }
        Ok(())
    }
}

fn is_nondeterministic_call(function: &Function) -> bool {
    let name = function.name.to_string().to_lowercase();
    let name = name.as_str();
    match &function.over {
        _ if RANDOM_FUNCTIONS.contains(&name) || effect_of(name).is_some() => true,
        None => ORDER_SENSITIVE_AGGREGATES.contains(&name),
        Some(WindowType::WindowSpec(spec)) => {
            let goes_by_rows = spec.window_frame.as_ref().is_some_and(|frame| frame.units == WindowFrameUnits::Rows);
            goes_by_rows || !PEER_STABLE_WINDOW_FUNCTIONS.contains(&name)
        }
        Some(WindowType::NamedWindow(_)) => true,
    }
}

/// A subplan that must be materialized.
pub struct SharedSubplan {
    pub name: TableReference,
    pub plan: LogicalPlan,
}

/// A subplan that has run.
pub struct MaterializedSubplan {
    name: TableReference,
    scan: LogicalPlan,
}

impl SharedSubplan {
    pub fn row_schema(&self) -> Arc<Schema> {
        let nullable = |field: &Arc<Field>| Arc::new(field.as_ref().clone().with_nullable(true));
        let fields: Vec<Arc<Field>> = self.plan.schema().fields().iter().map(nullable).collect();
        Arc::new(Schema::new(fields))
    }

    pub fn with_rows(self, batches: &[RecordBatch]) -> DfResult<MaterializedSubplan> {
        let schema = self.row_schema();
        let batches = batches.iter().map(|batch| RecordBatch::try_new(schema.clone(), batch.columns().to_vec()));
        let table = MemTable::try_new(schema.clone(), vec![batches.collect::<Result<_, _>>()?])?;
        let scan = LogicalPlanBuilder::scan(self.name.clone(), provider_as_source(Arc::new(table)), None)?.build()?;
        Ok(MaterializedSubplan { name: self.name, scan })
    }
}

/// Whether a plan can run before its query: it reads neither an outer query nor the rows of a recursive step.
pub fn is_self_contained(plan: &LogicalPlan) -> DfResult<bool> {
    Ok(outer_columns_of(plan)?.is_empty() && !reads_work_table(plan)?)
}

/// Whether the plan is part of the recursive term of an enclosing query.
pub fn reads_work_table(plan: &LogicalPlan) -> DfResult<bool> {
    let mut found = false;
    plan.apply(&mut |node| {
        if let LogicalPlan::TableScan(scan) = node {
            found |= source_as_provider(&scan.source).is_ok_and(|table| table.downcast_ref::<CteWorkTable>().is_some());
        }
        let is_whole = matches!(node, LogicalPlan::RecursiveQuery(_));
        Ok(if is_whole { TreeNodeRecursion::Jump } else { TreeNodeRecursion::Continue })
    })?;
    Ok(found)
}

fn marked_alias(node: &LogicalPlan) -> Option<&SubqueryAlias> {
    match node {
        LogicalPlan::SubqueryAlias(alias) if alias.alias.table().starts_with(NAME_PREFIX) => Some(alias),
        _ => None,
    }
}

/// Returns the volatile CTEs within a correlated subquery or a recursive term that could run before it.
fn repeated_volatile_parts(node: &LogicalPlan) -> DfResult<Vec<SubqueryAlias>> {
    let mut parts = Vec::new();
    let repeated = match node {
        LogicalPlan::Subquery(it) if !it.outer_ref_columns.is_empty() => &it.subquery,
        LogicalPlan::RecursiveQuery(it) => &it.recursive_term,
        _ => return Ok(parts),
    };
    repeated.apply_deep(&mut |node| {
        if let Some(alias) = marked_alias(node)
            && node.exists(&mut |part| Ok(part.expressions().iter().any(|expr| expr.is_volatile())))?
            && is_self_contained(node)?
        {
            parts.push(alias.clone());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(parts)
}

/// Returns the next subplan to materialize, which contains no other; None when none is left.
pub fn next_subplan(plan: &LogicalPlan) -> DfResult<Option<SharedSubplan>> {
    let mut parts: BTreeMap<String, (usize, SubqueryAlias)> = BTreeMap::new();
    plan.apply_deep(&mut |node| {
        for alias in marked_alias(node).cloned().into_iter().chain(repeated_volatile_parts(node)?) {
            parts.entry(alias.alias.table().to_owned()).or_insert_with(|| (0, alias.clone())).0 += 1;
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    // A subplan that is correlated with an outer query is computed for each outer row instead.
    let mut shared: BTreeMap<String, SubqueryAlias> = BTreeMap::new();
    for (name, (count, alias)) in parts {
        if (count > 1 || name.starts_with(ALWAYS_MATERIALIZED_PREFIX)) && outer_columns_of(&alias.input)?.is_empty() {
            shared.insert(name, alias);
        }
    }
    let has_other = |alias: &SubqueryAlias| -> DfResult<bool> {
        let mut found = false;
        alias.input.apply_deep(&mut |node| {
            found |= marked_alias(node).is_some_and(|inner| shared.contains_key(inner.alias.table()));
            Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })?;
        Ok(found)
    };
    for alias in shared.values() {
        if !has_other(alias)? {
            let plan = LogicalPlan::SubqueryAlias(alias.clone());
            return Ok(Some(SharedSubplan { name: alias.alias.clone(), plan }));
        }
    }
    Ok(None)
}

/// Replaces every occurrence of the subplans with a scan of their rows.
pub fn replace_with_scans(plan: LogicalPlan, parts: &[MaterializedSubplan]) -> DfResult<LogicalPlan> {
    if parts.is_empty() {
        return Ok(plan);
    }
    let replaced = plan.transform_up_deep(&mut |node| match marked_alias(&node)
        .and_then(|alias| parts.iter().find(|part| part.name == alias.alias))
    {
        Some(part) => Ok(Transformed::yes(part.scan.clone())),
        None => Transformed::no(node).map_data(LogicalPlan::recompute_schema),
    })?;
    Ok(replaced.data)
}
