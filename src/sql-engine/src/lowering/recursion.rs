//! Lowers WITH RECURSIVE.

use super::{Lowering, Scope};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DFSchema, DFSchemaRef};
use datafusion::logical_expr::{LogicalPlan, RecursiveQuery, TableScan};
use generics::Plan;
use light::Relation;
use light::planner::unsupported;
use light::relation::RecursiveUnion;
use model::Result;

/// The rows of the last step, as the recursive term reads them.
pub(super) struct WorkTable {
    name: String,
    scope: Scope,
    /// The number of queries that enclose the recursive one.
    depth: usize,
}

fn have_same_types(a: &DFSchema, b: &DFSchema) -> bool {
    a.fields().iter().map(|field| field.data_type()).eq(b.fields().iter().map(|field| field.data_type()))
}

/// DataFusion refuses most correlated subqueries in a recursive term. Such a query must not work only while it is short.
fn has_outer_reference(term: &LogicalPlan) -> bool {
    let visited = term.apply_deep(&mut |node| {
        Ok(if node.contains_outer_reference() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    !matches!(visited, Ok(TreeNodeRecursion::Continue))
}

fn unsupported_recursion() -> model::Error {
    unsupported("only DataFusion implements this form of recursion")
}

impl Lowering<'_> {
    pub(super) fn recursive_query(
        &mut self,
        query: &RecursiveQuery,
        schema: &DFSchemaRef,
    ) -> Result<(Relation, Scope)> {
        let terms = [&query.static_term, &query.recursive_term];
        if schema.fields().is_empty()
            || !terms.iter().all(|term| have_same_types(term.schema(), schema))
            || has_outer_reference(&query.recursive_term)
        {
            return Err(unsupported_recursion());
        }
        let (output, scope) = (self.new_scope(schema), self.new_scope(schema));
        let (enclosing, work_slots) = (self.work_table.take(), scope.slots.clone());
        let first = self.lower_into(&query.static_term, &output.slots)?;
        self.work_table = Some(WorkTable { name: query.name.clone(), scope, depth: self.outer.len() });
        let step = self.lower_into(&query.recursive_term, &output.slots)?;
        if std::mem::replace(&mut self.work_table, enclosing).is_some() {
            return Err(unsupported_recursion());
        }
        let union =
            RecursiveUnion { first, step, slots: output.slots.clone(), work_slots, is_distinct: query.is_distinct };
        Ok((Relation::Recursive(Box::new(union)), output))
    }

    /// A subquery must not read the work table: it would count as uncorrelated, and run before the first step.
    pub(super) fn work_table(&mut self, scan: &TableScan) -> Result<(Relation, Scope)> {
        let is_read = |table: &mut WorkTable| {
            table.name == scan.table_name.table()
                && table.depth == self.outer.len()
                && have_same_types(&table.scope.schema, &scan.projected_schema)
        };
        let slots = self.work_table.take_if(is_read).ok_or_else(unsupported_recursion)?.scope.slots;
        Ok((Relation::WorkTable { slots: slots.clone() }, Scope { schema: scan.projected_schema.clone(), slots }))
    }
}
