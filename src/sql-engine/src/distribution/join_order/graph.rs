//! Takes a tree of inner hash joins apart, so that its inputs can be joined in any order.

use super::Plan;
use crate::distribution::conditions::{columns_of, is_infallible, with_columns};
use crate::distribution::estimates::estimate;
use datafusion::common::{JoinSide, JoinType, NullEquality};
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{PhysicalExprRef, split_conjunction};
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::projection::{ProjectionExec, ProjectionExpr};
use std::sync::Arc;

/// The maximum number of joins in a graph. The joins below them make graphs of their own.
const JOINS_MAX: usize = 31;

/// A set of inputs, with a bit for each.
pub(super) type Inputs = u32;
/// The position of a column in `JoinGraph::columns`.
pub(super) type ColumnId = usize;

#[derive(Clone, Copy)]
pub(super) struct InputColumn {
    pub input: usize,
    pub at: usize,
}

#[derive(Clone, Default)]
pub(super) struct JoinGraph {
    pub inputs: Vec<Plan>,
    pub columns: Vec<InputColumn>,
    /// The sets of columns that the joins make equal.
    pub classes: Vec<Vec<ColumnId>>,
    /// The other conditions, whose columns are `ColumnId`s. None of them can fail.
    pub conditions: Vec<PhysicalExprRef>,
    /// The columns of the tree's result.
    pub outputs: Vec<ColumnId>,
    /// The two sides of each join as it was written, from the bottom up.
    pub written: Vec<[Inputs; 2]>,
    join_count: usize,
}

pub(super) fn column_at(plan: &Plan, at: usize) -> Column {
    Column::new(plan.schema().field(at).name(), at)
}

impl JoinGraph {
    /// Returns None unless the plan is a join that can be taken apart.
    pub fn of(plan: &Plan) -> DfResult<Option<Self>> {
        let mut graph = Self::default();
        let outputs = if plan.is::<HashJoinExec>() { graph.add(plan)? } else { Vec::new() };
        Ok((graph.inputs.len() > 1).then_some(Self { outputs, ..graph }))
    }

    pub fn inputs_of(&self, columns: &[ColumnId]) -> Inputs {
        columns.iter().fold(0, |inputs, id| inputs | 1 << self.columns[*id].input)
    }

    /// Adds a subplan, as one input if it cannot be taken apart. Returns its columns.
    fn add(&mut self, plan: &Plan) -> DfResult<Vec<ColumnId>> {
        if is_above_join(plan) && self.join_count < JOINS_MAX {
            let before = self.clone();
            let columns = match (plan.downcast_ref::<HashJoinExec>(), plan.downcast_ref::<ProjectionExec>()) {
                (Some(join), _) => self.add_join(join)?,
                (_, Some(projection)) => self.add_projection(projection)?,
                _ => None,
            };
            match columns {
                Some(columns) => return Ok(columns),
                None => *self = before,
            }
        }
        let (input, first) = (self.inputs.len(), self.columns.len());
        self.inputs.push(Arc::clone(plan));
        self.columns.extend((0..plan.schema().fields().len()).map(|at| InputColumn { input, at }));
        Ok((first..self.columns.len()).collect())
    }

    fn add_join(&mut self, join: &HashJoinExec) -> DfResult<Option<Vec<ColumnId>>> {
        let Some(keys) = plain_keys(join) else { return Ok(None) };
        match (join.join_type(), join.filter()) {
            (JoinType::LeftSemi, None) => return self.add_semi_join(join, &keys),
            (JoinType::Inner, filter) if filter.is_none_or(|it| is_infallible(&**it.expression(), it.schema())) => {}
            _ => return Ok(None),
        }
        self.join_count += 1;
        let added_since = |graph: &Self, first: usize| (first..graph.inputs.len()).fold(0, |set, at| set | 1 << at);
        let first = self.inputs.len();
        let left = self.add(join.left())?;
        let (left_inputs, first) = (added_since(self, first), self.inputs.len());
        let right = self.add(join.right())?;
        self.written.push([left_inputs, added_since(self, first)]);
        keys.iter().for_each(|[a, b]| self.add_equality([left[*a], right[*b]]));
        if let Some(filter) = join.filter() {
            let id_of = |at: usize| {
                let source = &filter.column_indices()[at];
                Ok(Column::new(
                    "",
                    if source.side == JoinSide::Left { left[source.index] } else { right[source.index] },
                ))
            };
            self.conditions.extend(split_conjunction(&with_columns(filter.expression(), &id_of)?).into_iter().cloned());
        }
        Ok(Some([left, right].concat()))
    }

    fn add_equality(&mut self, columns: [ColumnId; 2]) {
        let touched = self.classes.extract_if(.., |class| columns.iter().any(|id| class.contains(id)));
        let mut merged: Vec<ColumnId> = touched.flatten().chain(columns).collect();
        merged.sort_unstable();
        merged.dedup();
        self.classes.push(merged);
    }

    /// Moves a semi-join, as of `a.x IN (SELECT ...)`, to the input that it tests, if that has no more rows than the joins.
    fn add_semi_join(&mut self, join: &HashJoinExec, keys: &[[usize; 2]]) -> DfResult<Option<Vec<ColumnId>>> {
        let first = self.inputs.len();
        let columns = self.add(join.left())?;
        let tested: Vec<ColumnId> = keys.iter().map(|[left, _]| columns[*left]).collect();
        let Some(input) = self.only_input_of(&tested).filter(|_| self.inputs.len() > first + 1) else {
            return Ok(None);
        };
        let plan = Arc::clone(&self.inputs[input]);
        let rows = [&plan, join.left()].map(|plan| estimate(&**plan, &[]).map(|it| it.rows));
        if !matches!(rows, [Some(own), Some(joined)] if own <= joined) {
            return Ok(None);
        }
        let key = |id: &ColumnId| Arc::new(column_at(&plan, self.columns[*id].at)) as PhysicalExprRef;
        let on = tested.iter().map(key).zip(join.on().iter().map(|(_, right)| Arc::clone(right))).collect();
        let moved = join.builder().with_on(on).with_new_children(vec![Arc::clone(&plan), Arc::clone(join.right())])?;
        self.inputs[input] = moved.recompute_properties().reset_state().build_exec()?;
        Ok(Some(columns))
    }

    /// A projection between joins selects columns, and computes keys such as `CAST(a.x AS bigint)`.
    fn add_projection(&mut self, projection: &ProjectionExec) -> DfResult<Option<Vec<ColumnId>>> {
        let schema = projection.input().schema();
        if !projection.expr().iter().all(|item| is_infallible(&*item.expr, &schema)) {
            return Ok(None);
        }
        let below = self.add(projection.input())?;
        let column = |item: &ProjectionExpr| match item.expr.downcast_ref::<Column>() {
            Some(column) => Ok(Some(below[column.index()])),
            None => self.add_computed_column(item, &below),
        };
        projection.expr().iter().map(column).collect()
    }

    /// Makes the input whose columns an expression reads compute it. Returns None if it reads several.
    fn add_computed_column(&mut self, item: &ProjectionExpr, below: &[ColumnId]) -> DfResult<Option<ColumnId>> {
        let read: Vec<ColumnId> = columns_of([&item.expr]).into_iter().map(|at| below[at]).collect();
        let Some(input) = self.only_input_of(&read) else { return Ok(None) };
        let plan = Arc::clone(&self.inputs[input]);
        let at = plan.schema().fields().len();
        let copy = |column: Column| ProjectionExpr::new(Arc::new(column.clone()), column.name());
        let computed = with_columns(&item.expr, &|at| Ok(column_at(&plan, self.columns[below[at]].at)))?;
        let items = (0..at).map(|at| copy(column_at(&plan, at))).chain([ProjectionExpr::new(computed, &item.alias)]);
        self.inputs[input] = Arc::new(ProjectionExec::try_new(items, Arc::clone(&plan))?);
        self.columns.push(InputColumn { input, at });
        Ok(Some(self.columns.len() - 1))
    }

    fn only_input_of(&self, columns: &[ColumnId]) -> Option<usize> {
        let inputs = self.inputs_of(columns);
        inputs.is_power_of_two().then(|| inputs.trailing_zeros() as usize)
    }
}

/// Whether a plan is a hash join, or only projections are above one.
fn is_above_join(plan: &Plan) -> bool {
    plan.downcast_ref::<ProjectionExec>().map_or(plan.is::<HashJoinExec>(), |it| is_above_join(it.input()))
}

/// Returns the positions of the key columns on both sides, if the join does nothing but compare them with `=`.
fn plain_keys(join: &HashJoinExec) -> Option<Vec<[usize; 2]>> {
    let is_plain = join.null_equality() == NullEquality::NullEqualsNothing && !join.null_aware;
    let (left_schema, right_schema) = (join.left().schema(), join.right().schema());
    let pair = |(left, right): &(PhysicalExprRef, PhysicalExprRef)| {
        let (left, right) = (left.downcast_ref::<Column>()?.index(), right.downcast_ref::<Column>()?.index());
        (left_schema.field(left).data_type() == right_schema.field(right).data_type()).then_some([left, right])
    };
    (is_plain && !join.contains_projection()).then(|| join.on().iter().map(pair).collect())?
}
