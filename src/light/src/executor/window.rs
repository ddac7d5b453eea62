//! Window functions: ranks, and aggregates from the start of a partition. The input is sorted by partition and order.

use super::{Consumer, Execution, Flow, Step};
use crate::plan::Node;
use crate::relation::{FrameEnd, Ranking, Window};
use crate::value::{compare, heap_bytes};
use crate::{Outcome, Slot};
use model::Value;

/// The values of a row's slots, followed by one for each function: at first its argument, and then its result.
type WindowRow = Vec<Value>;

impl<'a> Execution<'a> {
    pub(super) fn window(&mut self, input: &Node, window: &Window, slots: &[Slot], consumer: Consumer<'_, 'a>) -> Step {
        let all_slots: Vec<Slot> = slots.iter().copied().chain(window.results()).collect();
        let mut rows: Vec<WindowRow> = Vec::new();
        self.run(input, &mut |this| {
            let mut row = Vec::with_capacity(all_slots.len());
            this.save(slots, &mut row)?;
            row.resize(slots.len() + window.ranks.len(), Value::Null);
            for (aggregate, _) in &window.aggregates {
                let argument = aggregate.argument.evaluate(&this.frame, this.budget)?;
                this.budget.charge_bytes(heap_bytes(&argument))?;
                row.push(argument.into_owned());
            }
            this.budget.charge(2 * (all_slots.len() - slots.len()))?;
            rows.push(row);
            Ok(Flow::Continue)
        })?;
        // A key that is not part of the rows is a value of an outer query, which is the same for all of them.
        let [partition, order] = [&window.partition, &window.order]
            .map(|keys| Vec::from_iter(keys.iter().filter_map(|key| slots.iter().position(|slot| slot == key))));
        for rows in rows.chunk_by_mut(|a, b| are_equal_in(&partition, a, b)) {
            for (column, (ranking, _)) in (slots.len()..).zip(&window.ranks) {
                rank(rows, *ranking, column, &order);
            }
            self.aggregate_frames(rows, window, slots.len() + window.ranks.len(), &order)?;
            for row in rows {
                self.restore(&all_slots, row);
                if consumer(self)? == Flow::Stop {
                    return Ok(Flow::Stop);
                }
            }
        }
        Ok(Flow::Continue)
    }

    /// Replaces the arguments of the aggregates, which begin at the column `first`, with their results.
    fn aggregate_frames(
        &self,
        partition: &mut [WindowRow],
        window: &Window,
        first: usize,
        order: &[usize],
    ) -> Outcome<()> {
        for (column, (aggregate, end)) in (first..).zip(&window.aggregates) {
            let have_same_frame = |a: &WindowRow, b: &WindowRow| match end {
                FrameEnd::CurrentRow => false,
                FrameEnd::LastPeer => are_equal_in(order, a, b),
                FrameEnd::Partition => true,
            };
            let mut state = aggregate.function.initial();
            for rows in partition.chunk_by_mut(have_same_frame) {
                rows.iter().try_for_each(|row| aggregate.function.add(&mut state, &row[column]))?;
                self.budget.charge_bytes(rows.len() * heap_bytes(&state))?;
                rows.iter_mut().for_each(|row| row[column] = state.clone());
            }
        }
        Ok(())
    }
}

fn are_equal_in(columns: &[usize], a: &[Value], b: &[Value]) -> bool {
    columns.iter().all(|at| compare(&a[*at], &b[*at]).is_eq())
}

fn rank(partition: &mut [WindowRow], ranking: Ranking, column: usize, order: &[usize]) {
    let mut number = 0;
    for (group, peers) in (1..).zip(partition.chunk_by_mut(|a, b| are_equal_in(order, a, b))) {
        let first = number + 1;
        for row in peers {
            number += 1;
            row[column] = Value::Integer(match ranking {
                Ranking::RowNumber => number,
                Ranking::Rank => first,
                Ranking::DenseRank => group,
            });
        }
    }
}
