//! Plans aggregations: on the storages where each group is in one place, otherwise partly there and finally on the
//! router. `min` and `max` of an indexed column read only the ends of the index, and a page of groups only their rows.

use super::cost::Cost;
use super::pages::PageRequest;
use super::{Location, Needs, Planner, Stream};
use crate::plan::Node;
use crate::relation::{Aggregate, AggregateFunction, RowRange, SortKey};
use crate::{Expr, Relation, Slot};
use model::Result;

fn ascending(slot: Slot) -> SortKey {
    SortKey { slot, descending: false, nulls_first: false }
}

impl Planner<'_> {
    pub(super) fn aggregate(
        &mut self,
        input: &Relation,
        groups: &[Slot],
        aggregates: &[Aggregate],
        mut needs: Needs,
    ) -> Result<Stream> {
        // Without groups there is a row even for an empty input, so no condition may move there.
        let mut of_input = if groups.is_empty() { needs.of_whole_input() } else { needs.clone() };
        if !groups.is_empty() {
            needs.conditions = of_input.narrow(&|slot| groups.contains(&slot) || needs.known.contains(&slot));
        }
        let (limit, ordered) = (of_input.limit.take(), of_input.order.len());
        if !aggregates.is_empty() {
            of_input.page.take_if(|page| page.groups.replace(groups.to_vec()).is_some());
            // In any order of a key, a group is complete when that key changes.
            of_input.order.extend(groups.first().filter(|_| ordered == 0).map(|slot| ascending(*slot)));
        } else {
            of_input.page.take_if(|page| page.groups.is_some());
        }
        if of_input.stops_after.is_none() {
            of_input.keep_sort_keys(0);
        }
        let ends = if groups.is_empty() { self.ends_of_indexes(input, aggregates, &of_input)? } else { None };
        let mut stream = match ends {
            Some(ends) => ends,
            None => self.plan(input, of_input.clone())?,
        };
        stream.sorted = stream.sorted.min(of_input.order.len());
        let distinct = |slot: &Slot| self.estimator.column(*slot).map_or(f64::INFINITY, |column| column.distinct);
        let rows = if groups.is_empty() { 1.0 } else { stream.rows.min(groups.iter().map(distinct).product()) };
        let is_streaming = !groups.is_empty() && (stream.sorted > 0 || aggregates.is_empty() && ordered == 0);
        let aggregate = |stream: Stream, aggregates: Vec<Aggregate>| {
            let presorted = of_input.order[..stream.sorted].iter().map(|key| key.slot).collect();
            stream.then(|input| Node::Aggregate { input, groups: groups.to_vec(), aggregates, presorted })
        };
        let mut cost = if is_streaming { stream.cost } else { stream.cost.blocking() };
        let page = of_input.page.as_ref().filter(|_| limit.is_none());
        stream = match limit.or_else(|| page.map(PageRequest::rows)).filter(|_| is_streaming) {
            _ if stream.has_whole_groups(groups) => aggregate(stream, aggregates.to_vec()),
            _ if aggregates.iter().any(|one| one.is_distinct) => {
                cost = cost.blocking();
                aggregate(stream.on_router(), aggregates.to_vec())
            }
            Some(limit) => {
                // A group among the first is among the first of each storage too, if the order has no ties.
                let unordered = groups.iter().filter(|slot| of_input.order.iter().all(|key| key.slot != **slot));
                let mut keys = of_input.order.clone();
                keys.extend(unordered.filter(|_| !aggregates.is_empty()).map(|slot| ascending(*slot)));
                let partial = aggregate(stream, aggregates.to_vec()).sort_in_place(&keys, Some(&limit));
                let partial = Stream { sorted: 0, has_at_most_one_row: false, ..partial.on_router() };
                let first =
                    aggregate(partial, aggregates.iter().map(combining).collect()).sort_in_place(&keys, Some(&limit));
                page.into_iter().fold(Stream { rows, ..first }, Stream::into_page_input)
            }
            None => {
                cost = cost.blocking();
                let partial = aggregate(stream, aggregates.to_vec()).on_router();
                aggregate(partial, aggregates.iter().map(combining).collect())
            }
        };
        let (sorted, has_at_most_one_row, row_key) =
            (stream.sorted.min(ordered), groups.is_empty(), Some(groups.to_vec()));
        let stream = Stream { sorted, has_at_most_one_row, row_key, rows, cost, ..stream };
        Ok(self.filter(stream, needs.conditions, &needs.known))
    }

    /// If all aggregates are `min` or `max` of columns that indexes order, returns a stream with just the rows that
    /// have those values.
    fn ends_of_indexes(&mut self, input: &Relation, aggregates: &[Aggregate], needs: &Needs) -> Result<Option<Stream>> {
        let mut streams = Vec::new();
        for aggregate in aggregates {
            let (Expr::Slot(slot), AggregateFunction::Min | AggregateFunction::Max) =
                (&aggregate.argument, aggregate.function)
            else {
                return Ok(None);
            };
            let descending = aggregate.function == AggregateFunction::Max;
            let order = vec![SortKey { slot: *slot, descending, nulls_first: false }];
            let needs = Needs { order: order.clone(), stops_after: Some(1.0), ..needs.clone() };
            let stream = self.plan(input, needs.clone())?;
            if stream.sorted == 0 {
                return Ok(None);
            }
            let cost = Cost::streaming(stream.cost_for(&needs));
            streams.push(Stream { cost, ..stream.sort_in_place(&order, Some(&RowRange::first(1))) });
        }
        // The streams of several aggregates can be concatenated only if they run in the same place. That is certain
        // only for a single table: the plans of a join may start from different tables.
        let is_one_table = |mut relation: &Relation| {
            while let Relation::Filter { input, .. } = relation {
                relation = input;
            }
            matches!(relation, Relation::Table { .. })
        };
        Ok(match &mut streams[..] {
            [first, _, ..] if is_one_table(input) => {
                let location = std::mem::replace(&mut first.location, Location::Router);
                Some(Stream { location, ..Stream::append(streams) })
            }
            [_] => streams.pop(),
            _ => None,
        })
    }
}

impl Stream {
    /// Whether all rows of each group are in one place.
    fn has_whole_groups(&self, groups: &[Slot]) -> bool {
        let Location::Storages { is_one_storage, .. } = self.location else { return true };
        let is_grouped = |equal: &Vec<Expr>| matches!(equal.first(), Some(Expr::Slot(slot)) if groups.contains(slot));
        let covers_key = self.sharding_key.as_ref().is_some_and(|key| key.columns.iter().all(is_grouped));
        // A key that no row can have is sent to no storage, and the one group of all rows would be missing.
        !groups.is_empty() && (is_one_storage || covers_key)
    }
}

/// The aggregate that combines the storages' results of this one.
fn combining(partial: &Aggregate) -> Aggregate {
    let function = match partial.function {
        AggregateFunction::Count => AggregateFunction::SumOfCounts,
        other => other,
    };
    Aggregate { function, argument: Expr::Slot(partial.result), ..*partial }
}
