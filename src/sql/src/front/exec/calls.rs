//! Runs the interpreted functions that a statement's queries call, as part of that statement.

use super::{Execution, StatementContext};
use crate::cluster::FunctionCaller;
use crate::front::queries::is_unrepeatable;
use crate::front::statement::Statement;
use async_trait::async_trait;
use futures::FutureExt;
use model::{Code, ColumnType, Error, Result, Value};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The stack that a function needs to plan its queries, and the size of a new one if less is left. Every level of
/// nested calls keeps the frames of a whole statement.
const STACK_FREE_BYTES_MIN: usize = 6 << 20;
const STACK_BYTES: usize = 16 << 20;

/// The maximum number of restarts after conflicts. A function that changes the rows of its own statement always has one.
const RESTARTS_MAX: u32 = 20;

#[async_trait]
impl FunctionCaller for Execution<'_> {
    async fn call_by_name(
        &self,
        function: &str,
        arguments: Vec<Value>,
        columns: &[(String, ColumnType)],
    ) -> Result<Vec<Vec<Value>>> {
        self.check_interrupts().await?;
        let missing = || Error::new(Code::NoSuchFunction, format!("function \"{function}\" does not exist"));
        let routine = self.cluster.schema().routine(function).ok_or_else(missing)?;
        let writes = WriteWatch { statement: self.context, began_writing: Arc::default() };
        let context = StatementContext {
            began_writing: Arc::clone(&writes.began_writing),
            row_sink: None,
            ..self.context.clone()
        };
        let inner = Execution { context: &context, ..*self };
        let mut call = inner.call_function(&routine, arguments, columns);
        poll_fn(|task| stacker::maybe_grow(STACK_FREE_BYTES_MIN, STACK_BYTES, || call.poll_unpin(task))).await
    }

    async fn resume_query(&self) -> Result<()> {
        Ok(())
    }
}

/// Tells the calling statement whether a function has written, however the call ends.
struct WriteWatch<'a> {
    statement: &'a StatementContext,
    began_writing: Arc<AtomicBool>,
}

impl Drop for WriteWatch<'_> {
    fn drop(&mut self) {
        if self.began_writing.load(Ordering::Relaxed) {
            self.statement.began_writing.store(true, Ordering::Relaxed);
            self.statement.writing_calls.record();
        }
    }
}

/// Whether a client's statement is undone and run again after this error, because it could not just repeat its query.
/// Other statements may have read their input, or committed.
pub(super) fn needs_restart(statement: &Statement, error: &Error, attempt: u32) -> bool {
    use Statement as S;
    is_unrepeatable(error)
        && attempt < RESTARTS_MAX
        && matches!(statement, S::Query(_) | S::Insert(_) | S::Update(_) | S::Delete(_) | S::Compound(_))
}
