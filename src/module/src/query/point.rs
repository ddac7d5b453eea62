//! Runs point statements, which touch one or a few keys, on the fiber that received them: binds their parameters and
//! sends them as crud operations.

use crate::host::{Deadline, TimeSlice, logical_clock};
use crate::router::changes::EncodedChanges;
use crate::router::coordinator::StatementScope;
use crate::router::execute::Request;
use crate::router::scatter::{EncodedRows, RowFailure};
use crate::router::{self, RoutingSnapshot, TableRoute};
use crud::report::WriteReport;
use crud::wire::{OnRowError, OpKind};
use model::msgpack::Reader;
use model::{Code, Engine, ReplicasetName, Result, Rights};
use sql::front::point::{BindOutcome, BoundPlan, PointAction, PointPlan, Select};
use sql::result::{ResultColumns, RowSet, StatementResult};
use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;

tx_local! {
    /// A pool of buffers from finished executions.
    static SPARE: RefCell<Vec<Buffers>> = RefCell::default();
}

/// The maximum number of buffer sets kept in `SPARE` for reuse.
const SPARE_MAX: usize = 256;

#[derive(Default)]
struct Buffers {
    bound: BoundPlan,
    operation: Vec<u8>,
}

/// The rights that a plan needs on its table.
pub fn required_rights(plan: &PointPlan) -> Rights {
    match &plan.action {
        PointAction::Select(_) => Rights::SELECT,
        PointAction::Insert { verb: OpKind::Replace, .. } => Rights::INSERT.with(Rights::UPDATE),
        PointAction::Insert { .. } => Rights::INSERT,
        PointAction::Update { .. } => Rights::UPDATE.with(Rights::SELECT),
        PointAction::Delete { .. } => Rights::DELETE.with(Rights::SELECT),
    }
}

/// Executes the plan. Returns None when these parameters require DataFusion.
///
/// Errors: as crud's functions.
pub fn execute(
    plan: &PointPlan,
    snapshot: &RoutingSnapshot,
    params: &[u8],
    statement: &StatementScope,
    deadline: Deadline,
) -> Result<Option<StatementResult>> {
    let route = Rc::clone(snapshot.table_by_id(plan.layout.table.id)?);
    let is_plain = !statement.is_open() && (route.layout.table.constraints.is_empty() || plan.columns().is_some());
    if route.tier.is_none() && !is_plain {
        return Ok(None);
    }
    let mut buffers = SPARE.with_borrow_mut(Vec::pop).unwrap_or_default();
    let mut slice = TimeSlice::default();
    let result = match plan.bind_until(params, &route.writer(), &mut buffers.bound, &mut || slice.is_over()) {
        Ok(BindOutcome::Ready) => run(plan, &route, statement, deadline, &mut buffers),
        Ok(BindOutcome::NeedsEngine) => Ok(None),
        Err(error) if postgres::datetime::is_format_error(&error) => Ok(None),
        Err(error) => Err(error),
    };
    SPARE.with_borrow_mut(|spare| {
        if spare.len() < SPARE_MAX {
            spare.push(buffers);
        }
    });
    result
}

fn run(
    plan: &PointPlan,
    route: &TableRoute,
    statement: &StatementScope,
    deadline: Deadline,
    buffers: &mut Buffers,
) -> Result<Option<StatementResult>> {
    let (is_sharded, keys) = (route.tier.is_some(), buffers.bound.len());
    let is_spread = || (1..keys).any(|at| owner(route, &buffers.bound, at) != owner(route, &buffers.bound, 0));
    if is_sharded && keys > 1 && logical_clock::cluster_has_transactions() {
        match plan.action {
            PointAction::Insert { verb, .. } => {
                return insert_atomically(verb, route, statement, deadline, &buffers.bound).map(Some);
            }
            _ if statement.is_open() || is_spread() => return Ok(None),
            _ => {}
        }
    }
    Ok(match &plan.action {
        PointAction::Select(Select { columns, .. }) if is_sharded && keys > 1 => {
            select_many(plan, columns, route, deadline, &buffers.bound)?.map(StatementResult::Rows)
        }
        PointAction::Select(Select { columns, .. }) => {
            Some(StatementResult::Rows(select(plan, columns, route, statement, deadline, buffers)?))
        }
        // Leave this to the engine: the response to a multi-row operation does not count the rows skipped on conflict.
        PointAction::Insert { verb: OpKind::InsertOrSkip, .. } if is_sharded && keys > 1 => None,
        PointAction::Insert { verb, .. } => {
            Some(StatementResult::Count(insert(*verb, route, statement, deadline, buffers)?))
        }
        // Each key would be a separate transaction, so several keys are left to the worker threads, which group them.
        PointAction::Update { .. } | PointAction::Delete { .. } if is_sharded && keys == 1 => {
            Some(StatementResult::Count(change(plan, route, statement, deadline, buffers)?))
        }
        PointAction::Update { .. } | PointAction::Delete { .. } => None,
    })
}

fn owner<'r>(route: &'r TableRoute, bound: &BoundPlan, at: usize) -> Option<&'r ReplicasetName> {
    route.bucket_owner(bound.item(at).1).map(|target| &target.replicaset)
}

fn select(
    plan: &PointPlan,
    columns: &ResultColumns,
    route: &TableRoute,
    statement: &StatementScope,
    deadline: Deadline,
    buffers: &mut Buffers,
) -> Result<RowSet> {
    let Buffers { bound, operation } = buffers;
    let mut rows = Vec::new();
    let mut count = 0;
    for at in 0..bound.len() {
        let (key, bucket) = bound.item(at);
        if route.tier.is_none() {
            let mut tuple = Vec::new();
            if router::global::read(&route.layout, key, &mut tuple, deadline)? {
                count += usize::from(plan.write_row(bound, &tuple, &mut rows)?);
            }
            continue;
        }
        operation.clear();
        plan.write_operation(bound, at, operation);
        let request = Request { route, bucket, is_write: false, operation, deadline, scope: Some(statement) };
        let reply = router::get()?.execute(&request)?;
        if let Some(tuple) = reply.decode()?.first {
            count += usize::from(plan.write_row(bound, tuple, &mut rows)?);
        }
    }
    Ok(RowSet { columns: columns.clone(), rows, count })
}

/// Reads several keys of a sharded table, in one transaction per replicaset. Returns None to leave the statement to
/// DataFusion, which has read views for vinyl, and waits for moving buckets and changes of master.
fn select_many(
    plan: &PointPlan,
    columns: &ResultColumns,
    route: &TableRoute,
    deadline: Deadline,
    bound: &BoundPlan,
) -> Result<Option<RowSet>> {
    if route.layout.table.engine == Engine::Vinyl {
        return Ok(None);
    }
    let get = |at: usize| {
        let mut operation = Vec::new();
        plan.write_operation(bound, at, &mut operation);
        (bound.item(at).1, operation)
    };
    let gets: Vec<_> = (0..bound.len()).map(get).collect();
    let Some(tuples) = router::operations::get_batch(route, &gets, deadline) else { return Ok(None) };
    let (mut count, mut rows) = (0, Vec::new());
    for tuple in tuples.iter().flatten() {
        count += usize::from(plan.write_row(bound, tuple, &mut rows)?);
    }
    Ok(Some(RowSet { columns: columns.clone(), rows, count }))
}

fn insert(
    verb: OpKind,
    route: &TableRoute,
    statement: &StatementScope,
    deadline: Deadline,
    buffers: &mut Buffers,
) -> Result<u64> {
    let bound = &buffers.bound;
    let inserted = if route.tier.is_none() {
        let rows: Vec<&[u8]> = (0..bound.len()).map(|at| bound.item(at).0).collect();
        router::global::write_rows(&route.layout, verb, rows.into_iter(), deadline)?
    } else if bound.len() == 1 {
        let (tuple, bucket) = bound.item(0);
        buffers.operation.clear();
        crud::wire::write_op_head(&mut buffers.operation, verb, crud::wire::FLAG_NO_RETURN, &route.layout.table, 1);
        buffers.operation.extend_from_slice(tuple);
        let request =
            Request { route, bucket, is_write: true, operation: &buffers.operation, deadline, scope: Some(statement) };
        let reply = router::get()?.execute(&request)?;
        if verb == OpKind::InsertOrSkip { count(reply.decode()?.first)? } else { 1 }
    } else {
        insert_many(verb, route, deadline, bound)?
    };
    Ok(inserted)
}

fn insert_atomically(
    verb: OpKind,
    route: &TableRoute,
    statement: &StatementScope,
    deadline: Deadline,
    bound: &BoundPlan,
) -> Result<StatementResult> {
    let change = |(tuple, bucket): (&[u8], _)| (bucket, [&[0x92, verb as u8], tuple].concat());
    let changes = (0..bound.len()).map(|at| change(bound.item(at))).collect();
    router::get()?
        .write_encoded(statement, route, EncodedChanges::keeping_keys(changes), deadline)
        .map(StatementResult::Count)
}

/// Inserts rows of several buckets, all or none on each replicaset, while the cluster has no transactions yet.
fn insert_many(verb: OpKind, route: &TableRoute, deadline: Deadline, bound: &BoundPlan) -> Result<u64> {
    let mut rows = EncodedRows::new(&route.layout, verb, OnRowError::Atomic);
    rows.spans.reserve(bound.len());
    for at in 0..bound.len() {
        let (tuple, bucket) = bound.item(at);
        let start = rows.bytes.len();
        rows.bytes.extend_from_slice(tuple);
        rows.spans.push((start..rows.bytes.len(), bucket));
    }
    let router = router::get()?;
    router.check_row_sizes(route, &rows, deadline)?;
    let failures = router.write_rows(rows, deadline);
    if failures.is_empty() {
        return Ok(bound.len() as u64);
    }
    let owner = |at: usize| owner(route, bound, at);
    let mut report = WriteReport::default();
    for at in (0..bound.len()).filter(|at| failures.iter().all(|failure| failure.position != *at)) {
        owner(at).into_iter().for_each(|replicaset| report.record_success(replicaset, 1));
    }
    // Report the rows that caused the failure, not those rolled back with them.
    let is_cause = |failure: &&RowFailure| failure.error.code != Code::Cancelled;
    let mut named = HashSet::new();
    for failure in failures.iter().filter(is_cause) {
        if let Some(replicaset) = owner(failure.position).filter(|replicaset| named.insert((*replicaset).clone())) {
            report.record_failure(replicaset, failure.error.clone());
        }
    }
    report.into_result(failures.into_iter().next().map(|failure| failure.error))
}

fn change(
    plan: &PointPlan,
    route: &TableRoute,
    statement: &StatementScope,
    deadline: Deadline,
    buffers: &mut Buffers,
) -> Result<u64> {
    let Buffers { bound, operation } = buffers;
    let (_, bucket) = bound.item(0);
    operation.clear();
    plan.write_operation(bound, 0, operation);
    let request = Request { route, bucket, is_write: true, operation, deadline, scope: Some(statement) };
    let reply = router::get()?.execute(&request)?;
    Ok(reply.decode()?.first.is_some().into())
}

/// Reads the row count from a response.
fn count(response: Option<&[u8]>) -> Result<u64> {
    Reader::new(response.unwrap_or(&[0])).uint()
}
