//! Executes `BEGIN; ...; COMMIT` sent as one SQL text.
//!
//! If all statements are point statements, nothing is read beforehand: their operations are sent together, and the
//! storages run them in order. Otherwise the statements run in turn, in one transaction.

use crate::exec::Execution;
use crate::exec::submit;
use crate::parse::{Parsed, parse_as_do_block};
use crate::point::{BindOutcome, BoundPlan, PointAction, PointPlan, recognise};
use crate::statement::{Insert, Statement};
use crate::submission::as_task_insert;
use crud::RowWriter;
use crud::wire::{self, OpKind};
use futures::future::BoxFuture;
use model::msgpack::Reader;
use model::options::EMPTY_ARRAY;
use model::{Distribution, Result, TransactionModes, Value};
use sql_cluster::Operation;
use sql_cluster::result::{RowSet, StatementResult};
use std::ops::Range;
use std::sync::atomic::Ordering;

/// One statement of the transaction, bound to its parameters.
enum BoundStatement<'s> {
    Rows(Box<PointPlan>, Box<BoundPlan>),
    /// A task submission, with the positions of its tasks among those of the transaction.
    Tasks(&'s Insert, Range<usize>),
}

impl Execution<'_> {
    /// Runs the statements of a transaction in order. If one fails, the caller rolls the transaction back.
    pub(super) fn run_transaction<'s>(
        &'s self,
        modes: TransactionModes,
        statements: &'s [Statement],
    ) -> BoxFuture<'s, Result<StatementResult>> {
        Box::pin(async move {
            // Mark the call as writing, so that it is not retried after an error about an unknown name.
            self.context.began_writing.store(true, Ordering::Relaxed);
            let has_modes = modes.has_effect();
            if has_modes {
                self.cluster.begin_transaction(modes, self.deadline).await?;
            }
            // Operations lock the rows that they get, which a read-only transaction must not do.
            if modes.is_read_only != Some(true)
                && let Some(results) = run_on_keys(self, statements).await?
            {
                return Ok(StatementResult::Transaction(results));
            }
            // As a procedure, a DO block may still compile to a script.
            if self.params.is_empty()
                && let Some(block) = parse_as_do_block(self.text)
            {
                return self.run_block(&block).await;
            }
            if !has_modes && self.transaction.is_none() {
                self.cluster.begin_transaction(modes, self.deadline).await?;
            }
            let inner = Execution { transaction: self.transaction.or(Some(modes)), ..*self };
            let mut results = Vec::with_capacity(statements.len());
            for statement in statements {
                results.push(inner.execute_statement(statement).await?);
            }
            Ok(StatementResult::Transaction(results))
        })
    }
}

/// Runs point statements and submissions of tasks in one request, and returns the result of each. Returns None, with
/// nothing changed, if there is any other statement.
///
/// Errors: that of any statement.
pub(super) async fn run_on_keys(
    execution: &Execution<'_>,
    statements: &[Statement],
) -> Result<Option<Vec<StatementResult>>> {
    let &Execution { cluster, params, deadline, .. } = execution;
    let schema = cluster.schema();
    let mut raw = Vec::new();
    Value::Array(params.to_vec()).write_external(&mut raw);
    let (mut parts, mut operations, mut tasks) = (Vec::with_capacity(statements.len()), Vec::new(), Vec::new());
    for statement in statements {
        if let Some(insert) = as_task_insert(statement, &*schema) {
            if execution.explain_locks(statement)?.is_some() {
                return Ok(None);
            }
            parts.push(BoundStatement::Tasks(insert, 0..0));
            continue;
        }
        let parsed = Parsed { statement: statement.clone(), params_count: params.len(), uses_current_user: false };
        let Some(plan) = recognise(&parsed, &*schema).filter(|plan| plan.is_valid_in_zone(schema.time_zone())) else {
            return Ok(None);
        };
        let buckets = match &plan.layout.table.distribution {
            Distribution::Sharded { tier, .. } => schema.bucket_count(tier).unwrap_or(0),
            Distribution::Global => 0,
        };
        let mut bound = BoundPlan::default();
        if plan.bind(&raw, &RowWriter::new(&plan.layout, buckets), &mut bound)? == BindOutcome::NeedsEngine {
            return Ok(None);
        }
        for at in 0..bound.len() {
            let mut bytes = Vec::new();
            plan.write_operation(&bound, at, &mut bytes);
            operations.push(Operation { table: plan.layout.table.clone(), bucket: bound.item(at).1, bytes });
        }
        parts.push(BoundStatement::Rows(plan.into(), bound.into()));
    }
    for (part, statement) in parts.iter_mut().zip(statements) {
        if let BoundStatement::Tasks(insert, range) = part {
            let count = execution.tasks_of(statement, insert, &mut tasks).await?;
            *range = tasks.len() - count..tasks.len();
        }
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
    parts.into_iter().map(result).collect::<Result<_>>().map(Some)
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
