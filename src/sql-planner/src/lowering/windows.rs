//! Lowers window functions, and DISTINCT ON, which keeps the rows that are number 1 in their partition.

use super::relations::Rows;
use super::{Lowered, Lowering};
use binder::relation::{Computed, Frame, FrameBound, SortKey, WindowCall};
use light::planner::unsupported;
use light::relation::{FrameEnd, Ranking, Window};
use light::{Expr as LightExpr, Relation};
use model::program::Comparison;
use model::{Result, Value};
use scalar::{Expr, Type};
use sqlparser::ast::WindowFrameUnits;

/// None unless the frame begins with the partition, ends with it or at the current row, and has no EXCLUDE.
fn frame_end(frame: Option<&Frame>) -> Option<FrameEnd> {
    let Some(Frame { units, start, end, exclusion }) = frame else { return Some(FrameEnd::LastPeer) };
    match (start, end, units) {
        _ if exclusion.is_some() => None,
        (FrameBound::Unbounded, FrameBound::CurrentRow, WindowFrameUnits::Rows) => Some(FrameEnd::CurrentRow),
        (FrameBound::Unbounded, FrameBound::CurrentRow, _) => Some(FrameEnd::LastPeer),
        (FrameBound::Unbounded, FrameBound::Unbounded, _) => Some(FrameEnd::Partition),
        _ => None,
    }
}

fn ascending(value: &Expr) -> SortKey {
    SortKey { value: value.clone(), is_descending: false, are_nulls_first: false }
}

impl Lowering<'_> {
    pub(super) fn windows(&mut self, mut rows: Rows, calls: &[Computed<WindowCall>]) -> Result<Rows> {
        let have_same_keys = |a: &Computed<WindowCall>, b: &Computed<WindowCall>| {
            let (a, b) = (&a.value.window, &b.value.window);
            a.partition == b.partition && a.order == b.order
        };
        let mut results = Vec::new();
        for calls in calls.chunk_by(have_same_keys) {
            let written = &calls[0].value.window;
            let partition = written.partition.iter().map(ascending).collect();
            let (sorted, mut window) = self.sorted_window(rows, partition, written.order.clone())?;
            for Computed { column, value } in calls {
                results.push((*column, self.window_call(value, &self.query.columns[column.0].ty, &mut window)?));
            }
            if !self.pending.is_empty() {
                return Err(unsupported("it has a correlated subquery in the argument of a window function"));
            }
            rows = sorted.map(|input| Relation::Window { input: Box::new(input), window });
        }
        self.define(rows, results)
    }

    pub(super) fn distinct_on(&mut self, rows: Rows, keys: &[Expr], order: &[SortKey]) -> Result<Rows> {
        // The directions of ORDER BY let one index serve this sort and the one that follows.
        let (mut partition, rest): (Vec<_>, Vec<_>) = order.iter().cloned().partition(|key| keys.contains(&key.value));
        partition.extend(keys.iter().filter(|key| order.iter().all(|it| it.value != **key)).map(ascending));
        let (sorted, mut window) = self.sorted_window(rows, partition, rest)?;
        let number = self.new_slot();
        window.ranks.push((Ranking::RowNumber, number));
        let [number, one] = [LightExpr::Slot(number), LightExpr::Constant(Value::Integer(1))].map(Box::new);
        let is_first = LightExpr::Compare(Comparison::Equal, number, one);
        Ok(sorted.map(|input| Relation::Window { input: Box::new(input), window }.filter(is_first)))
    }

    /// Also returns the window, without functions.
    fn sorted_window(&mut self, rows: Rows, partition: Vec<SortKey>, order: Vec<SortKey>) -> Result<(Rows, Window)> {
        self.choice_count += 1;
        let count = partition.len();
        let (rows, mut partition) = self.sort(rows, &[partition, order].concat())?;
        let order = partition.split_off(count);
        Ok((rows, Window { partition, order, ranks: Vec::new(), aggregates: Vec::new() }))
    }

    /// Adds the functions that a call needs to its window, and returns the expression that gives its value.
    fn window_call(&mut self, written: &WindowCall, ty: &Type, window: &mut Window) -> Result<Lowered> {
        let name = written.call.entry.signature.name.as_str();
        let ranking = match (name, frame_end(written.window.frame.as_ref())) {
            ("row_number", _) => Ranking::RowNumber,
            ("rank", _) => Ranking::Rank,
            ("dense_rank", _) => Ranking::DenseRank,
            (_, Some(end)) if !name.ends_with("_agg") && !written.call.is_distinct => {
                let mut aggregates = Vec::new();
                let value = self.aggregate_call(&written.call, ty, &mut aggregates)?;
                window.aggregates.extend(aggregates.into_iter().map(|aggregate| (aggregate, end)));
                return Ok(value);
            }
            _ => return Err(unsupported(format!("only DataFusion implements this use of the window function {name}"))),
        };
        let result = self.new_slot();
        window.ranks.push((ranking, result));
        Ok(Lowered::new(LightExpr::Slot(result), ty.clone()))
    }
}
