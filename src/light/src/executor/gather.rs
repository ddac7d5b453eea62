//! The router's side of a gather: finds the replicasets for a fragment, sends it, and reads the rows that come back.
//!
//! A query sees one snapshot of each replicaset. A storage runs a request without yielding, so one request is a
//! snapshot. A join of tables that are not co-located may need a second one:
//!
//! 1. Replicaset A returns an order line with item 7.
//! 2. The router looks up item 7, which is on A too. It adds the first fragment to the request, with its digest.
//! 3. A runs both. If the order line has changed, the execution is aborted with `RowsChanged`. Otherwise the line and
//!    the item are both as they are at this moment.

use super::{Changes, Consumer, Execution, Flow, Step};
use crate::plan::{Fragment, Gather, KeyValues, Routing};
use crate::protocol::{Part, Request, digest};
use crate::value::{decode, encode, search_key, take_length, take_length_prefixed};
use crate::{Abort, Budget, Outcome, Slot};
use model::{BucketId, ColumnType, Error, Table, Value};
use sharding::BucketRange;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

/// An instance that runs fragments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FragmentTarget {
    /// The router, for global tables.
    Local,
    /// The master of a replicaset, by a number that the transport chooses.
    Replicaset(usize),
}

/// The router's view of the cluster during one execution. The placement of buckets must stay the same throughout.
pub trait Transport {
    /// The number of buckets in the table's own tier.
    fn bucket_count(&self, table: &Table) -> Outcome<u32>;

    fn owner(&self, table: &Table, bucket: BucketId) -> Outcome<FragmentTarget>;

    /// All replicasets that may have rows of the table, each with its buckets.
    fn owners(&self, table: &Table) -> Outcome<Vec<(FragmentTarget, Vec<BucketRange>)>>;

    /// Runs the requests concurrently, and returns what `serve` returned for each.
    fn send(&self, requests: &[(FragmentTarget, Request)]) -> Outcome<Vec<Vec<u8>>>;

    /// Notes rows that storages have read, for the statistics of the statement.
    fn count_rows_read(&self, _rows: usize) {}
}

/// The router's record of the requests and responses of one execution.
pub(super) struct Exchange<'a> {
    transport: &'a dyn Transport,
    rounds_left: usize,
    /// The parts that have run, with their digests; None if the plan has only one round.
    history: Option<Vec<(FragmentTarget, Part, u64)>>,
    /// The rows that enclosing joins have fetched for their current outer rows, by fragment.
    prefetched: Vec<(u128, Rc<BatchResponses>, usize)>,
    /// The rows that the steps of enclosing recursive queries read, each by the first slot of its work table.
    pub work_tables: Vec<(Slot, Rc<Vec<Value>>)>,
}

impl<'a> Exchange<'a> {
    pub fn new(transport: &'a dyn Transport, rounds_max: usize) -> Self {
        let history = (rounds_max > 1).then(Vec::new);
        Self { transport, rounds_left: rounds_max, history, prefetched: Vec::new(), work_tables: Vec::new() }
    }

    /// The number of parts that later requests repeat.
    pub fn history_len(&self) -> usize {
        self.history.as_ref().map_or(0, Vec::len)
    }

    /// Stops repeating the parts after the first `len`. Their rows must have been discarded.
    pub fn truncate_history(&mut self, len: usize) {
        self.history.iter_mut().for_each(|history| history.truncate(len));
    }
}

/// The requests that run one fragment for several outer rows.
#[derive(Default)]
pub(crate) struct Batch {
    requests: Vec<(FragmentTarget, Request)>,
    /// For each outer row in turn, the positions of the requests that contain it.
    visits: Vec<usize>,
    /// The end of each outer row's entries in `visits`.
    row_ends: Vec<usize>,
}

/// The storages' responses to the requests of a `Batch`.
pub(crate) struct BatchResponses {
    responses: Vec<Vec<u8>>,
    results: Vec<SiteResult>,
    row_ends: Vec<usize>,
}

/// The rows that one replicaset found for one outer row.
struct SiteResult {
    response: usize,
    bytes: Range<usize>,
    count: usize,
}

impl Batch {
    /// Adds the current outer row to the request for a site, unless it is already there. Returns the request's part.
    fn visit(
        &mut self,
        site: FragmentTarget,
        fragment: &Arc<Fragment>,
        frame: &[Value],
        budget: &Budget,
    ) -> Outcome<&mut Part> {
        let at = self.requests.iter().position(|(known, _)| *known == site).unwrap_or(self.requests.len());
        if at == self.requests.len() {
            let fragment = Arc::clone(fragment);
            let part = Part { fragment, buckets: Vec::new(), arguments: Vec::with_capacity(32), argument_rows: 0 };
            self.requests.push((site, Request { earlier: Vec::new(), part, is_write: false }));
        }
        let part = &mut self.requests[at].1.part;
        if !self.visits[self.row_ends.last().copied().unwrap_or(0)..].contains(&at) {
            let start = part.arguments.len();
            fragment.inputs.iter().for_each(|slot| encode(&frame[*slot], &mut part.arguments));
            part.argument_rows += 1;
            self.visits.push(at);
            budget.charge_row(part.arguments.len() - start)?;
        }
        Ok(part)
    }
}

impl BatchResponses {
    pub(crate) fn row_count(&self) -> usize {
        self.row_ends.len()
    }

    /// Decodes each row that was found for an outer row into the frame, and calls `next`.
    pub(crate) fn read<'a>(
        &self,
        outer_row: usize,
        fragment: &Fragment,
        execution: &mut Execution<'a>,
        next: Consumer<'_, 'a>,
    ) -> Step {
        let start = outer_row.checked_sub(1).map_or(0, |previous| self.row_ends[previous]);
        for result in &self.results[start..self.row_ends[outer_row]] {
            let mut bytes = &self.responses[result.response][result.bytes.clone()];
            for _ in 0..result.count {
                fragment.outputs.iter().try_for_each(|slot| decode(&mut bytes, &mut execution.frame[*slot]))?;
                if next(execution)? == Flow::Stop {
                    return Ok(Flow::Stop);
                }
            }
        }
        Ok(Flow::Continue)
    }
}

impl<'a> Execution<'a> {
    pub(super) fn exchange(&mut self) -> Outcome<&mut Exchange<'a>> {
        self.exchange.as_mut().ok_or_else(|| Error::internal("a fragment contains a gather").into())
    }

    pub(super) fn gather(&mut self, gather: &Gather, consumer: Consumer<'_, 'a>) -> Step {
        let prefetched = self.exchange()?.prefetched.iter().rfind(|(id, ..)| *id == gather.fragment.id);
        let (fetched, row) = match prefetched {
            Some((_, fetched, row)) => (Rc::clone(fetched), *row),
            None => {
                let mut batch = Batch::default();
                self.add_to_batch(gather, &mut batch)?;
                (self.send(batch)?, 0)
            }
        };
        fetched.read(row, &gather.fragment, self, &mut |this| {
            this.budget.charge(Budget::ROW / 2 + gather.fragment.outputs.len())?;
            consumer(this)
        })
    }

    /// Runs a gather whose rows describe changes, and has them applied if only one replicaset is involved.
    pub(super) fn gather_changes(
        &mut self,
        gather: &Gather,
        sink: &mut dyn FnMut(&[Value]) -> Outcome<()>,
    ) -> Outcome<Changes> {
        let mut batch = Batch::default();
        self.add_to_batch(gather, &mut batch)?;
        if let [(_, request)] = &mut batch.requests[..] {
            request.is_write = true;
            // The budget must not abort the execution once the rows are changed.
            let fetched = self.exchange_batch(batch, &Budget::unlimited())?;
            fetched.read(0, &gather.fragment, self, &mut |this| sink(&this.frame).map(|()| Flow::Continue))?;
            return Ok(Changes::Applied);
        }
        self.send(batch)?.read(0, &gather.fragment, self, &mut |this| {
            this.charge_slots(&gather.fragment.outputs)?;
            sink(&this.frame).map(|()| Flow::Continue)
        })?;
        Ok(Changes::NotApplied)
    }

    /// Runs `work`, during which the gather returns the rows that were fetched for this outer row.
    pub(super) fn with_prefetched_rows(
        &mut self,
        gather: &Gather,
        fetched: &Rc<BatchResponses>,
        row: usize,
        work: impl FnOnce(&mut Self) -> Step,
    ) -> Step {
        self.exchange()?.prefetched.push((gather.fragment.id, Rc::clone(fetched), row));
        let flow = work(self)?;
        self.exchange()?.prefetched.pop();
        Ok(flow)
    }

    /// Adds a run of the fragment, with the values that are in the frame now.
    pub(crate) fn add_to_batch(&mut self, gather: &Gather, batch: &mut Batch) -> Outcome<()> {
        let transport = self.exchange()?.transport;
        let (fragment, frame, budget) = (&gather.fragment, &self.frame, self.budget);
        match &gather.routing {
            Routing::Local => _ = batch.visit(FragmentTarget::Local, fragment, frame, budget)?,
            Routing::All(table) => {
                for (site, buckets) in transport.owners(table)? {
                    batch.visit(site, fragment, frame, budget)?.buckets = buckets;
                }
            }
            Routing::Keys(table, key) => {
                let types = table.sharding_key().unwrap_or_default().iter().map(|at| table.columns[*at].ty);
                let (keys, bucket_count) =
                    (KeyList::evaluate(key, types, frame, budget)?, transport.bucket_count(table)?);
                keys.for_each(false, &mut |key| {
                    budget.charge(Budget::ROW / 2)?;
                    let bucket = sharding::bucket_of_key(table, bucket_count, key)?;
                    let part = batch.visit(transport.owner(table, bucket)?, fragment, frame, budget)?;
                    part.buckets.push(BucketRange::new(bucket, bucket));
                    Ok(Flow::Continue)
                })?;
            }
        }
        batch.row_ends.push(batch.visits.len());
        Ok(())
    }

    pub(crate) fn send(&mut self, batch: Batch) -> Outcome<Rc<BatchResponses>> {
        self.exchange_batch(batch, self.budget).map(Rc::new)
    }

    fn exchange_batch(&mut self, mut batch: Batch, budget: &Budget) -> Outcome<BatchResponses> {
        let exchange = self.exchange()?;
        if batch.requests.is_empty() {
            return Ok(BatchResponses { responses: Vec::new(), results: Vec::new(), row_ends: batch.row_ends });
        }
        exchange.rounds_left = exchange.rounds_left.checked_sub(1).ok_or(Abort::TooLarge)?;
        for (site, request) in &mut batch.requests {
            request.part.buckets.sort_unstable();
            request.part.buckets.dedup();
            let earlier = exchange.history.iter().flatten().filter(|(visited, ..)| visited == site);
            request.earlier.extend(earlier.map(|(_, part, digest)| (part.clone(), *digest)));
        }
        let transport = exchange.transport;
        let mut responses = transport.send(&batch.requests)?;
        budget.charge_bytes(responses.iter().map(Vec::len).sum())?;
        let (results, mut rows_read) = (find_results(&responses, &batch.visits)?, 0);
        for (at, response) in responses.iter_mut().enumerate() {
            let end = results.iter().rfind(|result| result.response == at).map_or(0, |result| result.bytes.end);
            let mut rest = &response[end..];
            self.counts.take_encoded(&mut rest)?;
            // The number of rows read is no part of the digest. A storage of an older build does not send it.
            let digested = response.len() - rest.len();
            rows_read += if rest.is_empty() { 0 } else { take_length(&mut rest)? };
            response.truncate(digested);
        }
        transport.count_rows_read(rows_read);
        if let Some(history) = &mut self.exchange()?.history {
            let parts = batch.requests.drain(..).zip(&responses);
            history.extend(parts.map(|((site, request), rows)| (site, request.part, digest(rows))));
        }
        Ok(BatchResponses { responses, results, row_ends: batch.row_ends })
    }
}

/// Finds the rows of each visit in the responses.
fn find_results(responses: &[Vec<u8>], visits: &[usize]) -> Outcome<Vec<SiteResult>> {
    let mut unread: Vec<&[u8]> = responses.iter().map(Vec::as_slice).collect();
    let mut results = Vec::with_capacity(visits.len());
    for &response in visits {
        let rest = &mut unread[response];
        let (count, length) = (take_length(rest)?, take_length_prefixed(rest)?.len());
        let end = responses[response].len() - rest.len();
        results.push(SiteResult { response, bytes: end - length..end, count });
    }
    Ok(results)
}

/// The values that each column of a key may have, in stored form and in ascending order.
pub(super) struct KeyList {
    values: Vec<Value>,
    /// The end of each column's values; empty if every column has exactly one.
    ends: Vec<usize>,
}

impl KeyList {
    /// Evaluates the values of each column. Those that the column cannot hold are left out.
    pub fn evaluate(
        key: &[KeyValues],
        types: impl Iterator<Item = ColumnType>,
        frame: &[Value],
        budget: &Budget,
    ) -> Outcome<Self> {
        let mut list = KeyList { values: Vec::with_capacity(key.len()), ends: Vec::new() };
        for (column, (part, ty)) in key.iter().zip(types).enumerate() {
            let given = part.expr().evaluate(frame, budget)?;
            let candidates = match (part, &*given) {
                (KeyValues::Any(_), Value::Array(items)) => &items[..],
                (_, value) => std::slice::from_ref(value),
            };
            budget.charge(2 * candidates.len())?;
            if matches!(part, KeyValues::NotDistinct(_)) && given.is_null() {
                list.values.push(Value::Null);
            }
            for candidate in candidates {
                list.values.extend(search_key(candidate, ty)?.filter(|key| key.side.is_eq()).map(|key| key.value));
            }
            if list.ends.is_empty() && list.values.len() != column + 1 {
                list.ends.extend(1..=column);
                list.ends.push(list.values.len());
            } else if !list.ends.is_empty() {
                list.ends.push(list.values.len());
            }
        }
        Ok(list)
    }

    /// Calls `visit` for each combination of values, in ascending or descending order.
    pub fn for_each(&self, descending: bool, visit: &mut dyn FnMut(&[&Value]) -> Step) -> Step {
        match &self.values[..] {
            [only] if self.ends.is_empty() => visit(&[only]),
            all if self.ends.is_empty() => visit(&all.iter().collect::<Vec<_>>()),
            _ => self.extend(&mut Vec::with_capacity(self.ends.len()), descending, visit),
        }
    }

    fn extend<'k>(
        &'k self,
        key: &mut Vec<&'k Value>,
        descending: bool,
        visit: &mut dyn FnMut(&[&Value]) -> Step,
    ) -> Step {
        let Some(end) = self.ends.get(key.len()) else { return visit(key) };
        // A column without values leaves no combination, and must end the search before the others multiply.
        if self.ends[0] == 0 || self.ends.windows(2).any(|pair| pair[0] == pair[1]) {
            return Ok(Flow::Continue);
        }
        let values = &self.values[key.len().checked_sub(1).map_or(0, |previous| self.ends[previous])..*end];
        for at in 0..values.len() {
            key.push(&values[if descending { values.len() - 1 - at } else { at }]);
            let flow = self.extend(key, descending, visit)?;
            key.pop();
            if flow == Flow::Stop {
                return Ok(flow);
            }
        }
        Ok(Flow::Continue)
    }
}
