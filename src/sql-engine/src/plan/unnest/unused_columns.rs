//! Leaves out the columns of rows that are computed first, if the query does not read them.
//!
//! Such rows are cut out of the plan before it is optimised, so they have all columns of their tables. The optimiser
//! tells which are read: it gets a copy of the plan with empty tables in their place.

use crate::plan::semantics::materialize::{SharedSubplan, replace_with_scans};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{ScalarValue, TableReference};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{LogicalPlan, lit};
use generics::Plan;
use std::collections::HashSet;

/// All columns of a DISTINCT count.
fn may_have_unused_columns(part: &SharedSubplan) -> bool {
    matches!(part.plan, LogicalPlan::Projection(_))
}

/// Puts NULL into the unused columns of `parts`, which are those that `unnest` has returned with `plan`.
pub fn clear_unused_columns(
    plan: &LogicalPlan,
    parts: &mut [SharedSubplan],
    optimize: &dyn Fn(&LogicalPlan) -> DfResult<LogicalPlan>,
) -> DfResult<()> {
    let Some(first) = parts.iter().position(may_have_unused_columns) else { return Ok(()) };
    let empty =
        |part: &SharedSubplan| SharedSubplan { name: part.name.clone(), plan: part.plan.clone() }.with_rows(&[]);
    let tables = parts.iter().map(empty).collect::<DfResult<Vec<_>>>()?;
    let (mut read, mut reader) = (HashSet::<(TableReference, String)>::new(), plan);
    for part in parts[first..].iter_mut().rev() {
        optimize(&replace_with_scans(reader.clone(), &tables)?)?.apply_deep(&mut |node| {
            if let LogicalPlan::TableScan(scan) = node {
                read.extend(
                    scan.projected_schema.fields().iter().map(|it| (scan.table_name.clone(), it.name().clone())),
                );
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        if let LogicalPlan::Projection(list) = &mut part.plan {
            for (expr, field) in list.expr.iter_mut().zip(list.schema.fields()) {
                if !read.contains(&(part.name.clone(), field.name().clone())) {
                    *expr = lit(ScalarValue::try_new_null(field.data_type())?).alias(field.name());
                }
            }
        }
        reader = &part.plan;
    }
    Ok(())
}
