//! Gives `jsonb`, `inet`, enums and bit strings their meaning in a plan, where they are strings with a type mark.
//!
//! The planner drops the mark in CASE, `coalesce` and `unnest`, and keeps it in a CAST to text. So this pass goes from
//! the leaves up, corrects the marks, and replaces whatever would treat a marked value as text: `expressions` does so
//! within a node, and `nodes` for the operators that compare rows. Intervals are grouped and joined by length here too.
//! The pass runs before the other type rules, and only for a plan with a marked type, or stored or grouped intervals.

mod arrays;
mod bits;
mod expressions;
mod interval_extremes;
mod jsonb;
mod nodes;

use crate::plan::replace::map_keeping_names;
use datafusion::arrow::datatypes::Field;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchema, DFSchemaRef};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use generics::{Plan, Tree};
use model::ColumnType;
use sql_cluster::Schema;
use sql_functions::functions::jsonb::Operation;
use sql_functions::types::{TYPE_MARK, stored_type};
use sql_syntax::call::CAST_TO_MARKED;
use std::sync::Arc;

/// Rewrites the operations on `jsonb`, `inet` and enums, so that they do not treat these values as text.
///
/// Errors: `WrongType` for an operator or a cast that does not apply.
pub fn rewrite_marked_types(plan: LogicalPlan, schema: &dyn Schema) -> DfResult<LogicalPlan> {
    if !is_needed(&plan)? {
        return interval_extremes::compare_by_length(plan, schema);
    }
    let concatenates_plain_text = !schema.has_postgres_types() && !schema.has_old_rules();
    Rewriter { concatenates_plain_text, ..Rewriter::default() }.plan(plan)
}

fn is_needed(plan: &LogicalPlan) -> DfResult<bool> {
    let is_source = |part: &Expr| match part {
        Expr::Cast(cast) => mark_of_field(&cast.field).is_some(),
        Expr::ScalarFunction(call) => {
            Operation::named(call.name()).is_some() || jsonb::is_array_cast(call) || call.name() == CAST_TO_MARKED
        }
        _ => false,
    };
    let mut is_found = false;
    plan.apply_deep(&mut |node| {
        let is_stored = matches!(node, LogicalPlan::TableScan(_));
        let is_interval = |field: &Field| stored_type(field).is_some_and(|ty| ty.scalar() == ColumnType::Interval);
        is_found = is_found
            || node.schema().fields().iter().any(|it| mark_of_field(it).is_some() || is_stored && is_interval(it));
        let key_count = match node {
            LogicalPlan::Distinct(_) => node.schema().fields().len(),
            LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.len(),
            _ => 0,
        };
        is_found = is_found || node.schema().fields().iter().take(key_count).any(|it| is_interval(it));
        node.apply_exprs(&mut |expr| {
            is_found = is_found || expr.exists(&mut |part| Ok(is_source(part)))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(is_found)
}

/// Returns the type of a field, if this pass maintains its mark.
#[deny(clippy::wildcard_enum_match_arm)]
fn mark_of_field(field: &Field) -> Option<ColumnType> {
    use ColumnType as T;
    field.metadata().get(TYPE_MARK)?;
    stored_type(field).filter(|ty| match ty.scalar() {
        T::Jsonb | model::canonical_text_types!() => true,
        T::Uuid | T::Json => ty.element().is_some(),
        T::Boolean | T::SmallInt | T::Integer | T::BigInt | T::Unsigned | T::Real | T::Double => false,
        T::Decimal { .. }
        | T::Numeric { .. }
        | T::Char { .. }
        | T::Varchar { .. }
        | T::Text
        | T::Varbinary
        | T::Interval => false,
        T::Date | T::Time | T::Timestamp | T::TimestampTz | T::Array(_) => false,
    })
}

fn mark_of(value: &Expr, schema: &DFSchema) -> Option<ColumnType> {
    mark_of_field(&value.to_field(schema).ok()?.1)
}

/// The mark of each column.
fn marks(schema: &DFSchema) -> Vec<Option<ColumnType>> {
    schema.fields().iter().map(|field| mark_of_field(field)).collect()
}

#[derive(Default)]
struct Rewriter {
    /// Whether `||` of `jsonb` and a string that is not JSON gives text. In PostgreSQL it is an error.
    concatenates_plain_text: bool,
    /// The columns that outer references can read, the innermost last.
    outer: Vec<DFSchemaRef>,
    /// The recursive queries around the current node, with the columns of their first terms.
    work_tables: Vec<(String, DFSchemaRef)>,
}

impl Rewriter {
    fn plan(&mut self, plan: LogicalPlan) -> DfResult<LogicalPlan> {
        let (depth, recursions) = (self.outer.len(), self.work_tables.len());
        let recursive = if let LogicalPlan::RecursiveQuery(query) = &plan { Some(query.name.clone()) } else { None };
        // An input is visible to the lateral inputs after it, and to the subqueries of this node.
        let plan = plan.map_children(&mut |input| {
            let input = self.plan(input)?;
            self.work_tables.extend(recursive.clone().map(|name| (name, Arc::clone(input.schema()))));
            self.outer.push(Arc::clone(input.schema()));
            Ok(Transformed::yes(input))
        })?;
        self.work_tables.truncate(recursions);
        let plan = plan.data.map_inner(&mut |subquery| self.plan(subquery).map(Transformed::yes))?.data;
        self.outer.truncate(depth);
        let schema = merge_schema(&plan.inputs());
        let mut rewrite = |part: Expr| {
            if self.concatenates_plain_text && jsonb::is_concatenation_with_plain_text(&part, &schema) {
                return Ok(Transformed::yes(part));
            }
            expressions::rewrite(self.with_current_mark(part), &schema).map(Transformed::yes)
        };
        let plan = map_keeping_names(plan, &mut |expr| Ok(expr.transform_up(&mut rewrite)?.data))?;
        if let LogicalPlan::TableScan(scan) = &plan
            && scan.table_name.schema().is_none()
            && let Some((_, columns)) = self.work_tables.iter().rfind(|(name, _)| name == scan.table_name.table())
        {
            return nodes::convert_to_type_marks(plan, &marks(columns));
        }
        nodes::rewrite(plan.recompute_schema()?)
    }

    /// Copies to an outer reference the type mark that this pass has given its column.
    fn with_current_mark(&self, expr: Expr) -> Expr {
        let Expr::OuterReferenceColumn(field, column) = expr else { return expr };
        let current =
            self.outer.iter().rev().find_map(|outer| Some(outer.field(outer.maybe_index_of_column(&column)?)));
        match current.filter(|current| mark_of_field(current) != mark_of_field(&field)) {
            Some(current) => {
                let marked = field.as_ref().clone().with_metadata(current.metadata().clone());
                Expr::OuterReferenceColumn(Arc::new(marked), column)
            }
            None => Expr::OuterReferenceColumn(field, column),
        }
    }
}
