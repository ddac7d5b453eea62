//! Executes `BEGIN; ...; COMMIT` sent as one SQL text. All its keys must be on one replicaset, which runs it as one
//! transaction.
//!
//! Nothing is read before the transaction begins. Each statement is a point statement, and the storage runs their
//! operations in order, so a statement sees the effects of the earlier ones and no other client sees a partial result.

use crate::cluster::Operation;
use crate::front::exec::Execution;
use crate::front::exec::submit;
use crate::front::parse::Parsed;
use crate::front::point::{BindOutcome, BoundPlan, PointAction, PointPlan, recognise};
use crate::front::statement::{Insert, Statement};
use crate::front::submission::as_task_insert;
use crate::result::{RowSet, StatementResult};
use crud::RowWriter;
use crud::wire::{self, OpKind};
use model::msgpack::Reader;
use model::options::EMPTY_ARRAY;
use model::{Code, Distribution, Error, Result, Value};
use std::ops::Range;
use std::sync::atomic::Ordering;

/// One statement of the transaction, bound to its parameters.
enum BoundStatement<'s> {
    Rows(Box<PointPlan>, Box<BoundPlan>),
    /// A task submission, with the positions of its tasks among those of the transaction.
    Tasks(&'s Insert, Range<usize>),
}

/// Runs the statements as one transaction; returns the result of each.
///
/// Errors: `Unsupported` for a statement that is not a point statement, `InvalidStatement` for keys on several
/// replicasets, and the error of any statement; nothing is changed in these cases.
pub(in crate::front) async fn run(execution: &Execution<'_>, statements: &[Statement]) -> Result<Vec<StatementResult>> {
    let &Execution { cluster, params, deadline, .. } = execution;
    let schema = cluster.schema();
    let mut raw = Vec::new();
    Value::Array(params.to_vec()).write_external(&mut raw);
    let (mut parts, mut operations, mut tasks) = (Vec::with_capacity(statements.len()), Vec::new(), Vec::new());
    for (number, statement) in statements.iter().enumerate() {
        if let Some(insert) = as_task_insert(statement, &*schema) {
            let count = execution.tasks_of(statement, insert, &mut tasks).await?;
            parts.push(BoundStatement::Tasks(insert, tasks.len() - count..tasks.len()));
            continue;
        }
        let parsed = Parsed { statement: statement.clone(), params_count: params.len(), uses_current_user: false };
        let plan = recognise(&parsed, &*schema).ok_or_else(|| not_on_keys(number, statement))?;
        let buckets = match &plan.layout.table.distribution {
            Distribution::Sharded { tier, .. } => schema.bucket_count(tier).unwrap_or(0),
            Distribution::Global => 0,
        };
        let mut bound = BoundPlan::default();
        if plan.bind(&raw, &RowWriter::new(&plan.layout, buckets), &mut bound)? == BindOutcome::NeedsEngine {
            return Err(not_on_keys(number, statement).with_hint("pass values of the columns' own types"));
        }
        for at in 0..bound.len() {
            let mut bytes = Vec::new();
            plan.write_operation(&bound, at, &mut bytes);
            operations.push(Operation { table: plan.layout.table.clone(), bucket: bound.item(at).1, bytes });
        }
        parts.push(BoundStatement::Rows(plan.into(), bound.into()));
    }
    execution.context.began_writing.store(true, Ordering::Relaxed);
    let (responses, ids) = match (operations.is_empty(), tasks.is_empty()) {
        (true, true) => (EMPTY_ARRAY.to_vec(), Vec::new()),
        (false, true) => (cluster.transaction(operations, deadline).await?, Vec::new()),
        (_, false) => cluster.submit(operations, tasks, deadline).await?,
    };
    let mut reader = Reader::new(&responses);
    reader.array_len()?;
    let result = |part| match part {
        BoundStatement::Rows(plan, bound) => read_result(&plan, &bound, &mut reader),
        BoundStatement::Tasks(insert, range) => Ok(submit::task_insert_result(insert, &ids[range])),
    };
    parts.into_iter().map(result).collect()
}

fn not_on_keys(number: usize, statement: &Statement) -> Error {
    let message =
        format!("statement {} of the transaction ({}) is not allowed in a transaction", number + 1, statement.kind());
    Error::new(Code::Unsupported, message).with_hint(
        "a transaction takes SELECT of columns, UPDATE and DELETE with the whole primary key in WHERE, and INSERT of literals \
         and parameters, of sharded tables, without RETURNING; UPDATE sets constants, or adds them to columns that are NOT NULL",
    )
}

/// Reads the responses to the operations of one statement, and returns its result.
///
/// Errors: the error of a rejected operation.
pub fn read_result(plan: &PointPlan, bound: &BoundPlan, responses: &mut Reader<'_>) -> Result<StatementResult> {
    let (mut rows, mut count, mut changed) = (Vec::new(), 0, 0);
    for _ in 0..bound.len() {
        let done = match wire::read_response(responses)? {
            wire::OpResponse::Done(done) => done,
            wire::OpResponse::Refused(error, _) => return Err(error),
        };
        match &plan.action {
            PointAction::Select(_) => {
                if let Some(tuple) = done.first {
                    count += usize::from(plan.write_row(bound, tuple, &mut rows)?);
                }
            }
            PointAction::Insert { verb: OpKind::InsertOrSkip, .. } => {
                changed += done.first.map_or(Ok(0), |count| Reader::new(count).uint())?;
            }
            PointAction::Insert { .. } => changed += 1,
            PointAction::Update { .. } | PointAction::Delete { .. } => changed += u64::from(done.first.is_some()),
        }
    }
    match plan.columns() {
        Some(columns) => Ok(StatementResult::Rows(RowSet { columns: columns.clone(), rows, count })),
        None => Ok(StatementResult::Count(changed)),
    }
}
