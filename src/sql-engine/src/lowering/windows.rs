//! Lowers window functions, and DISTINCT ON, which keeps the rows that are number 1 in their partition.

use super::{Lowering, Scope};
use datafusion::logical_expr::expr::{AggregateFunction, WindowFunction};
use datafusion::logical_expr::{
    self as logical, DistinctOn, SortExpr, WindowFrame, WindowFrameBound, WindowFrameUnits, WindowFunctionDefinition,
};
use light::planner::unsupported;
use light::relation::{FrameEnd, Ranking, Window};
use light::{Expr, Relation, Slot};
use model::program::Comparison;
use model::{Result, Value};
use std::sync::Arc;

impl Lowering<'_> {
    pub(super) fn window(&mut self, plan: &logical::Window) -> Result<(Relation, Scope)> {
        let (mut relation, input) = self.lower_input(&plan.input)?;
        let calls = plan.window_expr.iter().map(call_of).collect::<Result<Vec<_>>>()?;
        let have_same_keys = |a: &&WindowFunction, b: &&WindowFunction| {
            a.params.partition_by == b.params.partition_by && a.params.order_by == b.params.order_by
        };
        let (mut slots, mut computed) = (input.slots.clone(), Vec::new());
        for calls in calls.chunk_by(have_same_keys) {
            let params = &calls[0].params;
            let partition = params.partition_by.iter().map(|key| key.clone().sort(true, false));
            let keys: Vec<SortExpr> = partition.chain(params.order_by.iter().cloned()).collect();
            let (sorted, mut window) = self.sorted_window(relation, &keys, params.partition_by.len(), &input)?;
            for call in calls {
                let value = self.window_call(call, &input, &mut window)?;
                slots.push(self.slot_for(value, &mut computed));
            }
            if !self.pending.is_empty() {
                return Err(unsupported("it has a correlated subquery in the argument of a window function"));
            }
            relation = Relation::Window { input: Box::new(sorted), window };
        }
        Ok((relation.compute(computed), Scope { schema: plan.schema.clone(), slots }))
    }

    pub(super) fn distinct_on(&mut self, plan: &DistinctOn) -> Result<(Relation, Scope)> {
        let (relation, input) = self.lower_input(&plan.input)?;
        let unordered = || plan.on_expr.iter().map(|key| key.clone().sort(true, false)).collect();
        let keys: Vec<SortExpr> = plan.sort_expr.clone().unwrap_or_else(unordered);
        if !keys.iter().map(|key| &key.expr).take(plan.on_expr.len()).eq(&plan.on_expr) {
            return Err(unsupported("its DISTINCT ON differs from the first keys of its ORDER BY"));
        }
        let (sorted, mut window) = self.sorted_window(relation, &keys, plan.on_expr.len(), &input)?;
        let number = self.new_slot();
        window.ranks.push((Ranking::RowNumber, number));
        let [number, one] = [Expr::Slot(number), Expr::Constant(Value::Integer(1))].map(Box::new);
        let firsts =
            Relation::Window { input: Box::new(sorted), window }.filter(Expr::Compare(Comparison::Equal, number, one));
        let (relation, slots) = self.compute_into_slots(firsts, plan.select_expr.iter(), &input)?;
        Ok((relation, Scope { schema: plan.schema.clone(), slots }))
    }

    /// Sorts a relation for a window, whose first keys make the partitions. Also returns the window, without functions.
    fn sorted_window(
        &mut self,
        mut relation: Relation,
        keys: &[SortExpr],
        partition_count: usize,
        scope: &Scope,
    ) -> Result<(Relation, Window)> {
        let mut partition: Vec<Slot> = Vec::new();
        if !keys.is_empty() {
            relation = self.sort(relation, keys, scope)?;
            if let Relation::Sort { keys, .. } = &relation {
                partition.extend(keys.iter().map(|key| key.slot));
            }
        }
        let order = partition.split_off(partition_count);
        Ok((relation, Window { partition, order, ranks: Vec::new(), aggregates: Vec::new() }))
    }

    /// Adds the functions that a call needs to its window, and returns the expression that gives its value.
    fn window_call(&mut self, call: &WindowFunction, input: &Scope, window: &mut Window) -> Result<Expr> {
        let (name, params) = (call.fun.name(), &call.params);
        let unknown = || unsupported(format!("only DataFusion implements this use of the window function {name}"));
        if params.distinct || params.null_treatment.is_some() || matches!(name, "array_agg" | "string_agg") {
            return Err(unknown());
        }
        if let WindowFunctionDefinition::AggregateUDF(function) = &call.fun {
            let (end, mut aggregates) = (frame_end(&params.window_frame).ok_or_else(unknown)?, Vec::new());
            let (args, filter) = (params.args.clone(), params.filter.clone());
            let call = AggregateFunction::new_udf(Arc::clone(function), args, false, filter, Vec::new(), None);
            let value = self.aggregate_call(&call, input, &mut aggregates)?;
            window.aggregates.extend(aggregates.into_iter().map(|aggregate| (aggregate, end)));
            return Ok(value);
        }
        let ranking = match name {
            _ if params.filter.is_some() || !params.args.is_empty() => return Err(unknown()),
            "row_number" => Ranking::RowNumber,
            "rank" => Ranking::Rank,
            "dense_rank" => Ranking::DenseRank,
            _ => return Err(unknown()),
        };
        let result = self.new_slot();
        window.ranks.push((ranking, result));
        Ok(Expr::Slot(result))
    }
}

/// Returns None unless the frame begins with the partition, and ends with it or at the current row.
fn frame_end(frame: &WindowFrame) -> Option<FrameEnd> {
    match (&frame.end_bound, frame.units) {
        _ if !frame.start_bound.is_unbounded() => None,
        (WindowFrameBound::CurrentRow, WindowFrameUnits::Rows) => Some(FrameEnd::CurrentRow),
        (WindowFrameBound::CurrentRow, _) => Some(FrameEnd::LastPeer),
        (end, _) => end.is_unbounded().then_some(FrameEnd::Partition),
    }
}

fn call_of(mut expr: &logical::Expr) -> Result<&WindowFunction> {
    while let logical::Expr::Alias(alias) = expr {
        expr = &alias.expr;
    }
    match expr {
        logical::Expr::WindowFunction(call) => Ok(call),
        _ => Err(unsupported("only DataFusion implements one of its window functions")),
    }
}
