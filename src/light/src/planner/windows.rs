//! Plans window functions. They run on the router, over all rows of each partition that the query needs.

use super::{Needs, Planner, Stream};
use crate::plan::Node;
use crate::relation::Window;
use crate::{Expr, Relation};
use model::Result;

impl Planner<'_> {
    pub(super) fn window(&mut self, input: &Relation, window: &Window, needs: Needs) -> Result<Stream> {
        let keeps_whole_partitions = |condition: &Expr| {
            condition.reads_only(&|slot| window.partition.contains(&slot) || needs.known.contains(&slot))
        };
        let (conditions, kept): (Vec<_>, Vec<_>) = needs.conditions.iter().cloned().partition(keeps_whole_partitions);
        let mut of_input = Needs { conditions, ..Needs::knowing(&needs.known) };
        if let Relation::Sort { .. } = input {
            of_input.order.clone_from(&needs.order);
            // A rank depends only on the rows before it.
            if kept.is_empty() && window.aggregates.is_empty() && needs.limit.is_some() {
                (of_input.limit, of_input.stops_after) = (needs.limit, needs.stops_after);
            }
        }
        let stream = self.plan(input, of_input.clone())?.on_router();
        let sorted = stream.sorted.min(of_input.order.len());
        let cost = if of_input.limit.is_some() { stream.cost } else { stream.cost.blocking() };
        let window = Box::new(window.clone());
        let stream = Stream { sorted, cost, ..stream }.then(|input| Node::Window { input, window, slots: Vec::new() });
        Ok(self.filter(stream, kept, &needs.known))
    }
}
