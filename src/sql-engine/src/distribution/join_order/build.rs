//! Builds the hash joins of a chosen tree. Each keeps only the columns that are still needed.

use super::Plan;
use super::graph::{ColumnId, Inputs, JoinGraph, column_at};
use super::search::JoinTree;
use crate::distribution::conditions::{columns_of, with_columns};
use datafusion::arrow::datatypes::Schema;
use datafusion::common::{JoinSide, JoinType};
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{PhysicalExprRef, conjunction};
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter};
use datafusion::physical_plan::joins::{HashJoinExecBuilder, PartitionMode};
use datafusion::physical_plan::projection::{ProjectionExec, ProjectionExpr};
use model::Error;
use sql_functions::errors::to_datafusion_error;
use std::sync::Arc;

/// The plan of a subtree.
struct Side {
    plan: Plan,
    inputs: Inputs,
    columns: Vec<ColumnId>,
    /// For each class, the columns that must still be compared. One stands for all that are known to be equal.
    keys: Vec<Vec<ColumnId>>,
    /// The conditions that it has not applied, by their positions.
    pending: Vec<usize>,
}

struct Builder<'b> {
    graph: &'b JoinGraph,
    /// The columns that the result needs.
    outputs: Vec<ColumnId>,
}

/// Builds a plan with this schema. It computes the projection from the graph's result, or else returns that result.
pub(super) fn joins(
    graph: &JoinGraph,
    tree: &JoinTree,
    projection: Option<&ProjectionExec>,
    schema: &Schema,
) -> DfResult<Plan> {
    let exprs: Vec<PhysicalExprRef> = match projection {
        Some(projection) => projection.expr().iter().map(|item| Arc::clone(&item.expr)).collect(),
        None => (0..graph.outputs.len()).map(|at| Arc::new(Column::new("", at)) as _).collect(),
    };
    let outputs = columns_of(&exprs).into_iter().map(|at| graph.outputs[at]).collect();
    let root = Builder { graph, outputs }.side(tree)?;
    let mut items = Vec::with_capacity(exprs.len());
    for (expr, field) in exprs.iter().zip(schema.fields()) {
        items.push(ProjectionExpr::new(with_columns(expr, &|at| root.column(graph.outputs[at]))?, field.name()));
    }
    Ok(Arc::new(ProjectionExec::try_new_with_schema_metadata(items, root.plan, schema)?))
}

fn position_of(id: ColumnId, columns: &[ColumnId]) -> DfResult<usize> {
    let position = columns.iter().position(|own| *own == id);
    position.ok_or_else(|| to_datafusion_error(Error::internal("a reordered join lacks a column")))
}

impl Side {
    fn column(&self, id: ColumnId) -> DfResult<Column> {
        Ok(column_at(&self.plan, position_of(id, &self.columns)?))
    }
}

impl Builder<'_> {
    fn side(&self, tree: &JoinTree) -> DfResult<Side> {
        let input = match tree {
            JoinTree::Join(sides) => return self.join(self.side(&sides[0])?, self.side(&sides[1])?),
            JoinTree::Input(input) => *input,
        };
        let is_own = |id: &ColumnId| self.graph.columns[*id].input == input;
        Ok(Side {
            plan: Arc::clone(&self.graph.inputs[input]),
            inputs: 1 << input,
            columns: (0..self.graph.columns.len()).filter(is_own).collect(),
            keys: self.graph.classes.iter().map(|class| class.iter().copied().filter(is_own).collect()).collect(),
            pending: (0..self.graph.conditions.len()).collect(),
        })
    }

    fn join(&self, left: Side, right: Side) -> DfResult<Side> {
        let (graph, inputs) = (self.graph, left.inputs | right.inputs);
        let (mut on, mut keys) = (Vec::new(), Vec::new());
        for (class, (of_left, of_right)) in graph.classes.iter().zip(left.keys.iter().zip(&right.keys)) {
            let mut open = [&of_left[..], of_right].concat();
            if let (Some(first), [kept, others @ ..]) = (of_left.first(), &of_right[..]) {
                for (a, b) in of_left.iter().map(|a| (a, kept)).chain(others.iter().map(|b| (first, b))) {
                    on.push((Arc::new(left.column(*a)?) as PhysicalExprRef, Arc::new(right.column(*b)?) as _));
                }
                // The right side stays where it is, so its column may be the sharding key of a later join.
                open = vec![*kept];
            }
            open.retain(|_| graph.inputs_of(class) & !inputs != 0);
            keys.push(open);
        }
        let read_by = |conditions: &[usize]| columns_of(conditions.iter().map(|at| &graph.conditions[*at]));
        let unapplied = left.pending.iter().copied().filter(|at| right.pending.contains(at));
        let (applied, pending): (Vec<_>, Vec<_>) =
            unapplied.partition(|at| graph.inputs_of(&read_by(&[*at])) & !inputs == 0);
        let needed = [self.outputs.clone(), read_by(&pending), keys.concat()].concat();
        let all = left.columns.iter().chain(&right.columns).copied().enumerate();
        let (projection, columns): (Vec<usize>, Vec<ColumnId>) = all.filter(|(_, id)| needed.contains(id)).unzip();
        let filter = (!applied.is_empty()).then(|| self.filter(&applied, [&left, &right])).transpose()?;
        let join = HashJoinExecBuilder::new(left.plan, right.plan, on, JoinType::Inner).with_filter(filter);
        let plan =
            join.with_projection(Some(projection)).with_partition_mode(PartitionMode::CollectLeft).build_exec()?;
        Ok(Side { plan, inputs, columns, keys, pending })
    }

    fn filter(&self, conditions: &[usize], sides: [&Side; 2]) -> DfResult<JoinFilter> {
        let condition = conjunction(conditions.iter().map(|at| Arc::clone(&self.graph.conditions[*at])));
        let read = columns_of([&condition]);
        let (mut ids, mut indices, mut fields) = (Vec::new(), Vec::new(), Vec::new());
        for (own, side) in sides.into_iter().zip([JoinSide::Left, JoinSide::Right]) {
            for (index, id) in own.columns.iter().enumerate().filter(|(_, id)| read.contains(id)) {
                ids.push(*id);
                indices.push(ColumnIndex { index, side });
                fields.push(own.plan.schema().field(index).clone());
            }
        }
        let column = |id: ColumnId| position_of(id, &ids).map(|at| Column::new(fields[at].name(), at));
        Ok(JoinFilter::new(with_columns(&condition, &column)?, indices, Arc::new(Schema::new(fields))))
    }
}
