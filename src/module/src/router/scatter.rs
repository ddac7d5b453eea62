//! Scatter-gather for requests that touch many buckets: splits a request by replicaset, runs the parts concurrently and
//! merges the results.

use super::coordinator::{StatementScope, WorkOptions, WorkTarget};
use super::execute::{master_of, run_on_master};
use super::{MasterRoute, ReplicasetRoute, Router, TableRoute, peer, replicas};
use crate::host::Deadline;
use crate::host::concurrently::{self, Task};
use crate::node;
use crate::storage::transactions::reads::Visibility;
use crate::storage::{self, select};
use catalog::op::{FORMAT_WITH_DDL_BATCHES, FORMAT_WITH_OPERATIONS};
use crud::replica::ReadPreference;
use crud::retry::{AttemptFailure, RequestKind};
use crud::scan::{FoundRows, merge};
use crud::wire::{self, OnRowError, OpKind, OpResponse};
use crud::{Layout, Selection};
use model::msgpack::{self, Reader};
use model::{BucketId, Code, Error, Result};
use sharding::BucketRange;
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use transactions::protocol::Work;

/// Maximum number of replicasets called concurrently for one request.
const TARGETS_MAX: usize = 64;

/// The kind of result that a selection returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelectOutput {
    Rows,
    /// Only the number of rows.
    Count,
}

/// Encoded rows of one table, to be written to the storages.
pub struct EncodedRows {
    pub layout: Arc<Layout>,
    /// The concatenated elements of a multi-row operation: tuples, or the arguments of upserts.
    pub bytes: Vec<u8>,
    /// The byte range of each row in `bytes`, and its bucket.
    pub spans: Vec<(Range<usize>, BucketId)>,
    pub verb: OpKind,
    pub mode: OnRowError,
    /// The statement that the rows are part of; None outside a transaction.
    pub scope: Option<StatementScope>,
}

impl EncodedRows {
    pub fn new(layout: &Arc<Layout>, verb: OpKind, mode: OnRowError) -> EncodedRows {
        EncodedRows { layout: Arc::clone(layout), bytes: Vec::new(), spans: Vec::new(), verb, mode, scope: None }
    }

    /// Returns the same rows with their current buckets.
    fn rebucketed(&self, route: &TableRoute) -> Result<EncodedRows> {
        let mut rows =
            EncodedRows { scope: self.scope.clone(), ..EncodedRows::new(&route.layout, self.verb, self.mode) };
        for (span, _) in &self.spans {
            let (start, mut row) = (rows.bytes.len(), Reader::new(&self.bytes[span.clone()]));
            if self.verb == OpKind::Upsert {
                msgpack::write_array_len(&mut rows.bytes, row.array_len()?);
            }
            let bucket = route.writer().rebucket(self.verb, row, &mut rows.bytes)?;
            rows.spans.push((start..rows.bytes.len(), bucket));
        }
        Ok(rows)
    }
}

/// A row that was not written, by its position in the request.
pub type RowFailure = wire::FailedRow;

type ReplicasetRows = (Rc<ReplicasetRoute>, Vec<usize>);
/// The positions of the rows sent to one replicaset, and the result.
type ReplicasetOutcome = (Vec<usize>, Result<Vec<wire::FailedRow>, AttemptFailure>);

impl Router {
    /// Writes rows to the owners of their buckets, and resends those whose bucket is moving. Returns the failed rows in
    /// the order of the request.
    pub fn write_rows(&'static self, rows: impl Into<Rc<EncodedRows>>, deadline: Deadline) -> Vec<RowFailure> {
        let mut rows: Rc<EncodedRows> = rows.into();
        let mut remaining: Vec<usize> = (0..rows.spans.len()).collect();
        let mut failures = Vec::new();
        let written = self.with_retries(deadline, RequestKind::Write, || {
            let parts = self.group_by_replicaset(&mut rows, &remaining).map_err(AttemptFailure::NotSent)?;
            // Rows that were sent may be written, even if this fiber was cancelled while it waited.
            let outcomes = self
                .send_parts(&rows, parts, deadline)
                .map_err(|error| AttemptFailure::NoAnswer(Error { code: Code::Unknown, ..error }))?;
            let (again, last) = split_retryable(outcomes, &mut failures);
            remaining = again;
            last.map_or(Ok(()), Err)
        });
        // Other rows of the request may be written, so the error applies to the remaining rows only.
        if let Err(error) = written {
            failures.extend(remaining.into_iter().map(|position| RowFailure { position, error: error.clone() }));
        }
        if let Ok(route) = self.routes().table_by_id(rows.layout.table.id) {
            failures.iter_mut().for_each(|one| {
                one.error = route.layout.table.add_tier_context(rows.spans[one.position].1, one.error.clone())
            });
        }
        failures.sort_by_key(|failure| failure.position);
        failures
    }

    /// Groups the remaining rows by the replicaset that owns them now.
    fn group_by_replicaset(&self, rows: &mut Rc<EncodedRows>, remaining: &[usize]) -> Result<Vec<ReplicasetRows>> {
        let mut parts: HashMap<*const ReplicasetRoute, ReplicasetRows> = HashMap::new();
        let snapshot = self.routes();
        let route = snapshot.table_by_id(rows.layout.table.id)?;
        route.layout.for_request(rows.layout.table.version, || rows.verb != OpKind::Upsert)?;
        if route.is_relocated_since(&rows.layout.table) {
            *rows = rows.rebucketed(route)?.into();
        }
        for &position in remaining {
            let bucket = rows.spans[position].1;
            let target = route.bucket_owner(bucket);
            let target = target
                .ok_or_else(|| Error::internal(format!("bucket {bucket} does not belong to the table's tier")))?;
            parts.entry(Rc::as_ptr(target)).or_insert_with(|| (Rc::clone(target), Vec::new())).1.push(position);
        }
        Ok(parts.into_values().collect())
    }

    fn send_parts(
        &'static self,
        rows: &Rc<EncodedRows>,
        parts: Vec<ReplicasetRows>,
        deadline: Deadline,
    ) -> Result<Vec<ReplicasetOutcome>> {
        let task = |(target, positions): ReplicasetRows| -> Task<_> {
            let rows = Rc::clone(rows);
            Box::new(move || {
                let outcome = send_part(&rows, &target, &positions, deadline);
                (positions, outcome)
            })
        };
        concurrently::run("pico_scatter", TARGETS_MAX, parts.into_iter().map(task).collect())
    }

    /// Selects or counts rows on all replicasets that may have some. A global table is read locally. A
    /// transaction reads from masters, whatever `reads` says.
    ///
    /// Errors: those of the storages; `Timeout`.
    pub fn select(
        &'static self,
        route: &TableRoute,
        selection: Selection,
        output: SelectOutput,
        scope: Option<&StatementScope>,
        reads: ReadPreference,
        deadline: Deadline,
    ) -> Result<FoundRows> {
        let table = route.layout.table.id;
        if route.tier.is_none() {
            return self.with_retries(deadline, RequestKind::Read, || {
                super::global::await_acknowledged_writes().map_err(|error| AttemptFailure::Refused(error, 0))?;
                self.routes().check_request(&route.layout.table).map_err(AttemptFailure::NotSent)?;
                select_at(None, scope, &route.layout, &selection, &[], output, deadline)
            });
        }
        let order = selection.order(&route.layout)?;
        let selection = Rc::new(selection);
        let answers: Vec<FoundRows> = self.with_retries(deadline, RequestKind::Read, || {
            let routes = self.read_routes(scope).map_err(AttemptFailure::NotSent)?;
            routes.check_request(&route.layout.table).map_err(AttemptFailure::NotSent)?;
            let present = routes.table_by_id(table).cloned().map_err(AttemptFailure::NotSent)?;
            let targets = targets(&present, &selection).map_err(AttemptFailure::NotSent)?;
            let (route, selection) = match present.is_relocated_since(&route.layout.table) {
                true => (&*present, selection.rebucketed(&present.writer()).map_err(AttemptFailure::NotSent)?.into()),
                false => (route, Rc::clone(&selection)),
            };
            let task =
                |(target, ranges): (Rc<ReplicasetRoute>, Vec<BucketRange>)| -> Task<Result<FoundRows, AttemptFailure>> {
                    let (layout, selection) = (Arc::clone(&route.layout), Rc::clone(&selection));
                    let scope = scope.cloned();
                    Box::new(move || {
                        if scope.is_none()
                            && let Some(found) =
                                replicas::select(&target, reads, &layout, &selection, &ranges, output, deadline)
                        {
                            return Ok(found);
                        }
                        select_at(Some(&target), scope.as_ref(), &layout, &selection, &ranges, output, deadline)
                    })
                };
            let tasks = targets.into_iter().map(task).collect();
            let answers = concurrently::run("pico_scatter", TARGETS_MAX, tasks).map_err(AttemptFailure::NoAnswer)?;
            answers.into_iter().collect()
        })?;
        let count = answers.iter().map(|found| found.count).sum();
        let examined = answers.iter().map(|found| found.examined).sum();
        let tuples = merge(&order, answers.into_iter().map(|found| found.tuples).collect(), selection.rows_max);
        Ok(FoundRows { tuples, count, examined })
    }
}

/// Returns the replicasets to query, each with its buckets: the owner of one bucket, the replicasets of one tier, or
/// all.
fn targets(route: &TableRoute, selection: &Selection) -> Result<Vec<(Rc<ReplicasetRoute>, Vec<BucketRange>)>> {
    if let Some(bucket) = selection.single_bucket(&route.writer())?
        && let Some(target) = route.bucket_owner(bucket)
    {
        return Ok(vec![(Rc::clone(target), vec![BucketRange::new(bucket, bucket)])]);
    }
    let only = selection.single_tier(&route.layout);
    let tiers = route.tiers.iter().filter(|tier| only.is_none_or(|only| *only == tier.buckets));
    Ok(tiers.flat_map(|tier| &tier.targets).map(|target| (Rc::clone(target), target.ranges.clone())).collect())
}

/// Sends one replicaset its rows; returns those that it refused, with their positions in the request.
fn send_part(
    rows: &EncodedRows,
    target: &ReplicasetRoute,
    positions: &[usize],
    deadline: Deadline,
) -> Result<Vec<wire::FailedRow>, AttemptFailure> {
    let bytes: usize = positions.iter().map(|position| rows.spans[*position].0.len()).sum();
    let mut operation = Vec::with_capacity(bytes + 32);
    let table = &rows.layout.table;
    if rows.verb == OpKind::Upsert {
        wire::write_op_head(&mut operation, OpKind::Upserts, 0, table, 2);
    } else {
        wire::write_op_head(&mut operation, OpKind::Rows, 0, table, 3);
        operation.push(rows.verb as u8);
    }
    operation.push(rows.mode as u8);
    msgpack::write_array_len(&mut operation, positions.len());
    for &position in positions {
        operation.extend_from_slice(&rows.bytes[rows.spans[position].0.clone()]);
    }
    let answer = run_on_master(target, &operation, table.durability, rows.scope.as_ref(), deadline)?;
    let done = match wire::read_response(&mut Reader::new(&answer)).map_err(AttemptFailure::NoAnswer)? {
        OpResponse::Done(done) => done,
        OpResponse::Refused(error, version) => return Err(AttemptFailure::Refused(error, version)),
    };
    let (_, failures) = wire::read_rows_result(done).map_err(AttemptFailure::NoAnswer)?;
    Ok(to_request_failures(failures, rows.mode, positions))
}

/// Maps one replicaset's failures to positions in the request, and adds the rows that were skipped or rolled back
/// because of them.
fn to_request_failures(failures: Vec<wire::FailedRow>, mode: OnRowError, positions: &[usize]) -> Vec<wire::FailedRow> {
    let skipped = match (mode, failures.first()) {
        (OnRowError::Continue, _) | (_, None) => 0..0,
        (OnRowError::Stop, Some(first)) => first.position + 1..positions.len(),
        (OnRowError::Atomic, Some(_)) => 0..positions.len(),
    };
    let cause = failures.first().map(|first| first.error.clone()).unwrap_or_else(|| Error::internal("no row failed"));
    let is_transient = matches!(
        crud::retry::decide(AttemptFailure::Refused(cause.clone(), 0), RequestKind::Write),
        crud::retry::RetryDecision::Wait { .. }
    );
    let skip_error =
        if is_transient { cause } else { Error::new(Code::Cancelled, "not written, because another row failed") };
    let first = failures.first().map(|first| first.position);
    let skipped =
        skipped.filter(|at| Some(*at) != first).map(|position| wire::FailedRow { position, error: skip_error.clone() });
    let all = failures.into_iter().chain(skipped);
    all.filter_map(|failure| positions.get(failure.position).map(|&position| wire::FailedRow { position, ..failure }))
        .collect()
}

/// Adds permanently failed rows to `failures`. Returns the rows to retry and their last failure.
fn split_retryable(
    outcomes: Vec<ReplicasetOutcome>,
    failures: &mut Vec<RowFailure>,
) -> (Vec<usize>, Option<AttemptFailure>) {
    let (mut again, mut last) = (Vec::new(), None);
    let mut fail =
        |positions: Vec<usize>, failure: AttemptFailure| match crud::retry::decide(failure.clone(), RequestKind::Write)
        {
            crud::retry::RetryDecision::Wait { .. } => {
                again.extend(positions);
                last = Some(failure);
            }
            crud::retry::RetryDecision::Fail(error) => {
                failures.extend(positions.into_iter().map(|position| RowFailure { position, error: error.clone() }));
            }
        };
    for (positions, outcome) in outcomes {
        match outcome {
            Err(failure) => fail(positions, failure),
            Ok(refused) => {
                for wire::FailedRow { position, error } in refused {
                    fail(vec![position], AttemptFailure::Refused(error, 0));
                }
            }
        }
    }
    again.sort_unstable();
    (again, last)
}

/// Makes one attempt at a selection on the master of a replicaset, or without a site on this instance.
pub fn select_at(
    site: WorkTarget<'_>,
    scope: Option<&StatementScope>,
    layout: &Layout,
    selection: &Selection,
    ranges: &[BucketRange],
    output: SelectOutput,
    deadline: Deadline,
) -> Result<FoundRows, AttemptFailure> {
    let args = || encode_select_args(layout, selection, ranges, output);
    let answer = match (
        scope.filter(|statement| statement.needs_transaction_context_at(site)),
        site.map(master_of).transpose()?,
    ) {
        (Some(statement), _) => {
            statement.run_work_at(site, Work::Select(args().into()), WorkOptions::default(), deadline)?
        }
        (None, Some(MasterRoute::Remote(peer, _))) => peer::call(peer, select::SELECT_RPC, &args(), deadline)?,
        (None, _) => {
            let latest = Visibility::latest();
            let found = storage::get().and_then(|storage| {
                storage.select(layout, selection, ranges, output == SelectOutput::Count, &latest, deadline)
            });
            return found.map_err(|error| AttemptFailure::Refused(error, 0));
        }
    };
    read_found_rows(&answer, output).map_err(AttemptFailure::NoAnswer)
}

pub(super) fn encode_select_args(
    layout: &Layout,
    selection: &Selection,
    ranges: &[BucketRange],
    output: SelectOutput,
) -> Vec<u8> {
    let mut args = Vec::new();
    let has_format = |format| node::get().is_ok_and(|node| node.state().format >= format);
    let (names_version, wants_examined) = (has_format(FORMAT_WITH_DDL_BATCHES), has_format(FORMAT_WITH_OPERATIONS));
    msgpack::write_array_len(&mut args, 4 + usize::from(names_version) + usize::from(wants_examined));
    msgpack::write_uint(&mut args, layout.table.id.into());
    selection.write(&mut args);
    select::write_ranges(ranges, &mut args);
    msgpack::write_bool(&mut args, output == SelectOutput::Count);
    if names_version {
        msgpack::write_uint(&mut args, layout.table.version);
    }
    if wants_examined {
        msgpack::write_bool(&mut args, true);
    }
    args
}

pub(super) fn read_found_rows(answer: &[u8], output: SelectOutput) -> Result<FoundRows> {
    let broken = |_| Error::new(Code::Internal, "another instance sent rows that cannot be read");
    let mut reader = Reader::new(answer);
    if output == SelectOutput::Count {
        return Ok(FoundRows { count: reader.uint().map_err(broken)?, ..FoundRows::default() });
    }
    let len = reader.array_len().map_err(broken)?;
    let mut tuples = Vec::with_capacity(len);
    for _ in 0..len {
        tuples.push(reader.raw().map_err(broken)?.to_vec());
    }
    let examined = tuples.last().and_then(|last| Reader::new(last).uint().ok());
    tuples.truncate(len - usize::from(examined.is_some()));
    let count = tuples.len() as u64;
    Ok(FoundRows { count, tuples, examined: examined.unwrap_or(count) })
}
