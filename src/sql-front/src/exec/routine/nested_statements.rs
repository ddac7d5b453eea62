//! Runs the statements of a routine's body, and the texts of EXECUTE, within the statement that has called it.
//!
//! After a transient error the executor restarts the client's whole call. That is impossible once a transaction has
//! ended within it, so from then on each statement is retried by itself.

use super::cached_plans::Template;
use super::scope::is_catchable;
use crate::dml::KeyedSelect;
use crate::exec::{Execution, RowConsumer, is_transient, transaction};
use crate::parse::scan::scan;
use crate::parse::word_is;
use crate::statement::{SetConstraints, Statement};
use futures::future::{BoxFuture, poll_fn};
use model::{Code, Error, ExecutorChoice, Result, Value, sqlstate};
use postgres::control::{self, Control};
use postgres::split::Statements;
use postgres::variables::{self, Outcome};
use sql_cluster::result::StatementResult;
use sqlparser::tokenizer::Token;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// The stack that a statement may count on, however deeply it is nested.
const FREE_STACK_BYTES_MIN: usize = 6 << 20;
/// The size of a further stack, whose pages are allocated only when they are used.
const STACK_BYTES: usize = 16 << 20;

/// A statement of a body.
#[derive(Clone, Copy)]
pub(super) struct Nested<'n> {
    pub statement: &'n Statement,
    /// If it is given, `statement` only tells the kind of the statement, which must be a query or a change of rows.
    pub template: Option<Template<'n>>,
    pub consumer: RowConsumer<'n>,
}

impl<'n> Nested<'n> {
    pub fn plain(statement: &'n Statement) -> Self {
        Self { statement, template: None, consumer: RowConsumer::ANY }
    }
}

/// Each poll passes through all enclosing routines and their queries, so deep ones move to a new stack.
pub(super) fn on_deep_stack<T>(mut run: BoxFuture<'_, T>) -> impl Future<Output = T> {
    poll_fn(move |task| stacker::maybe_grow(FREE_STACK_BYTES_MIN, STACK_BYTES, || run.as_mut().poll(task)))
}

impl Execution<'_> {
    /// Runs one statement of a body.
    ///
    /// Errors: the statement's; `Unsupported` for one that the routine may not run.
    pub(super) fn execute_in_routine<'s>(&'s self, nested: Nested<'s>) -> BoxFuture<'s, Result<StatementResult>> {
        Box::pin(on_deep_stack(Box::pin(self.dispatch_nested(nested))))
    }

    async fn dispatch_nested(&self, nested: Nested<'_>) -> Result<StatementResult> {
        let statement = nested.statement;
        match statement {
            Statement::Query(query) if !query.locks.is_empty() => {
                self.check_volatile("SELECT with a locking clause")?
            }
            Statement::Query(_) | Statement::Explain { .. } => return self.run_nested(nested).await,
            other => self.check_volatile(other.kind())?,
        }
        self.context.call.has_tried_write.fetch_or(!matches!(statement, Statement::Query(_)), Relaxed);
        match statement {
            Statement::Schema(_) | Statement::Access(_) | Statement::Placement(_) => {
                Box::pin(self.change_catalog_in_routine(statement)).await
            }
            Statement::Database(_) => Err(model::database::in_transaction_error()),
            Statement::Copy(_) => Err(Error::new(Code::Unsupported, "COPY from a client cannot run in a routine")
                .with_hint("send it as a statement of its own")),
            Statement::LockTables { .. } => {
                self.require_transaction().await?;
                self.run_nested(nested).await
            }
            _ => self.run_nested_write(nested).await,
        }
    }

    fn check_volatile(&self, kind: &str) -> Result<()> {
        if self.nesting.is_read_only {
            let message = format!("{kind} is not allowed in a non-volatile function");
            return Err(Error::new(Code::Unsupported, message).with_hint("declare the function VOLATILE"));
        }
        Ok(())
    }

    async fn run_nested_write(&self, nested: Nested<'_>) -> Result<StatementResult> {
        let call = &self.context.call;
        // Only the single statement of a procedure may commit by itself.
        if self.nesting.is_within_statement || call.subtransactions.load(Relaxed) > 0 || call.has_ended_transaction() {
            self.require_transaction().await?;
        }
        // A statement that fails may have written a part of its rows.
        let result = self.run_nested(nested).await.inspect_err(|_| call.effects.record())?;
        let may_have_written = match nested.statement {
            Statement::Query(_) => false,
            Statement::Compound(_) | Statement::Call(_) => true,
            _ => result.returned_or_changed_rows() > 0,
        };
        if may_have_written {
            call.effects.record();
            self.cluster.client_session().inspect(|client| client.note_routine_write());
        }
        Ok(result)
    }

    async fn run_nested(&self, nested: Nested<'_>) -> Result<StatementResult> {
        match self.context.call.has_ended_transaction() {
            true => Box::pin(self.run_with_own_retries(nested)).await,
            false => self.attempt_nested(nested).await,
        }
    }

    pub(super) async fn run_with_own_retries(&self, nested: Nested<'_>) -> Result<StatementResult> {
        let (transactions_ended, mut attempt) = (&self.context.call.transactions_ended, 0);
        let ended_before = transactions_ended.load(Relaxed);
        loop {
            let start = self.cluster.undo_point();
            let error = match self.attempt_nested(nested).await {
                Err(error) if is_transient(error.code) => error,
                result => return result,
            };
            if transactions_ended.load(Relaxed) != ended_before || Instant::now() >= self.deadline {
                return Err(error);
            }
            attempt += 1;
            self.context.retry_cause.record(&error);
            self.cluster.undo_to(&start, self.deadline).await?;
            self.cluster.wait_for_change(attempt, self.deadline).await.map_err(|_| error)?;
        }
    }

    async fn attempt_nested(&self, nested: Nested<'_>) -> Result<StatementResult> {
        let cached = match nested.template {
            Some(template) => self.run_cached_plan(nested.statement, template).await.transpose(),
            None => None,
        };
        let result = match cached {
            Some(result) => result,
            None => Box::pin(self.run_uncached(nested)).await,
        };
        match result {
            // The coordinator hides errors such as that of NOWAIT from retries, but a handler needs to see them.
            Err(error) if error.code == Code::TransactionAborted => {
                Err(self.cluster.failure().await.filter(is_catchable).unwrap_or(error))
            }
            // A position would refer to the body, which the client has not sent.
            Err(error) if self.nesting.is_within_statement => Err(error.without_position()),
            result => result,
        }
    }

    async fn run_uncached(&self, nested: Nested<'_>) -> Result<StatementResult> {
        let built = nested.template.map(|template| (template.build)()).transpose()?;
        let statement = built.as_ref().unwrap_or(nested.statement);
        if let Some(result) = self.run_without_plan(statement).await? {
            return Ok(result);
        }
        if !matches!(statement, Statement::Call(_)) {
            self.count_planning();
        }
        Box::pin(self.execute_for(statement, nested.consumer)).await
    }

    /// Runs a statement that only addresses keys without planning it, also on vinyl. Returns None for others.
    async fn run_without_plan(&self, statement: &Statement) -> Result<Option<StatementResult>> {
        let Statement::Query(query) = statement else { return self.write_on_keys(statement).await };
        // A procedure may have to lock the row.
        if !self.nesting.is_within_statement || self.context.executor == ExecutorChoice::DataFusion {
            return Ok(None);
        }
        let keyed = || KeyedSelect::of(query, self.params, &*self.cluster.schema());
        if keyed().is_none() {
            return Ok(None);
        }
        // Admission chooses the schema in which the statement runs.
        self.admit_and_lock(statement).await?;
        let Some(select) = keyed() else { return Ok(None) };
        select.run(&**self.cluster, self.deadline).await.map(|set| Some(StatementResult::Rows(set)))
    }

    async fn write_on_keys(&self, statement: &Statement) -> Result<Option<StatementResult>> {
        if !matches!(statement, Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_))
            || !self.context.call.has_transaction.load(Relaxed)
            || self.context.executor == ExecutorChoice::DataFusion
        {
            return Ok(None);
        }
        self.admit_and_lock(statement).await?;
        let _indivisible = self.context.call.count_if_indivisible(statement);
        let results = transaction::run_on_keys(self, std::slice::from_ref(statement)).await?;
        Ok(results.and_then(|mut results| results.pop()))
    }

    /// Parses and runs the statements of a text, with these values of placeholders. Returns the last result.
    ///
    /// Errors: those of the statements; `Unsupported` for one that controls transactions.
    pub(crate) fn execute_dynamic<'s>(
        &'s self,
        text: &'s str,
        params: &'s [Value],
    ) -> BoxFuture<'s, Result<StatementResult>> {
        Box::pin(async move {
            let mut result = StatementResult::Count(0);
            for (_, statement) in Statements::new(text) {
                self.check_interrupts().await?;
                result = self.run_dynamic_statement(statement, params).await.map_err(Error::without_position)?;
            }
            Ok(result)
        })
    }

    /// Whether a text has SESSION_USER, and that is not CURRENT_USER, for which the executor would take it.
    pub(super) fn names_other_session_user(&self, text: &str) -> bool {
        self.context.call.session_user(&**self.cluster) != self.cluster.user()
            && scan(text, &self.executor.limits.text)
                .is_ok_and(|scanned| scanned.tokens.iter().any(|token| word_is(Some(token), "session_user")))
    }

    fn begins_as_query(&self, text: &str) -> bool {
        scan(text, &self.executor.limits.text).is_ok_and(|scanned| {
            let first = scanned.tokens.iter().find(|token| token.token != Token::LParen);
            word_is(first, "select") || word_is(first, "with")
        })
    }

    async fn run_dynamic_statement(&self, text: &str, params: &[Value]) -> Result<StatementResult> {
        if self.names_other_session_user(text) {
            let message =
                "in a SECURITY DEFINER routine, SESSION_USER is supported only in a query or a change of rows";
            return Err(Error::new(Code::Unsupported, message).with_hint("put the name into the text with format"));
        }
        if let Some(command) = variables::parse(text) {
            return self.run_variables_command(&command?);
        }
        match control::parse(text).transpose()? {
            Some(Control::SetConstraints { names, is_deferred }) => {
                let statement = Statement::SetConstraints(SetConstraints { names, is_deferred });
                return self.execute_in_routine(Nested::plain(&statement)).await;
            }
            Some(_) => return Err(transaction_command_error()),
            None => {}
        }
        self.refresh_schema()?;
        let parsed =
            stacker::maybe_grow(FREE_STACK_BYTES_MIN, STACK_BYTES, || self.executor.parse(self.cluster, text))?;
        if matches!(parsed.statement, Statement::Schema(_)) && self.begins_as_query(text) {
            return Err(Error::new(Code::Unsupported, "EXECUTE of SELECT ... INTO is not supported")
                .with_hint("write EXECUTE ... INTO, or CREATE TABLE ... AS"));
        }
        let Some(used) = params.get(..parsed.params_count) else {
            let message = format!("there is no parameter ${}", parsed.params_count);
            return Err(Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_PARAMETER, message));
        };
        let user = parsed.uses_current_user.then(|| Value::Text(self.cluster.user()));
        let params: Vec<Value> = used.iter().cloned().chain(user).collect();
        if !matches!(parsed.statement, Statement::Query(_) | Statement::Schema(_) | Statement::Access(_)) {
            self.require_transaction().await?;
        }
        let mut dynamic = Execution { text, params: &params, ..*self };
        dynamic.nesting.is_atomic = true;
        dynamic.execute_in_routine(Nested::plain(&parsed.statement)).await
    }

    fn run_variables_command(&self, command: &variables::Command) -> Result<StatementResult> {
        let Some(client) = self.cluster.client_session() else {
            let message =
                format!("{} in a routine needs the run-time parameters of a PostgreSQL client", command.tag());
            return Err(Error::new(Code::Unsupported, message).with_hint("call it through the PostgreSQL port"));
        };
        match command {
            variables::Command::Show(None) => {
                let error = Error::new(Code::Unsupported, "SHOW ALL is not supported in a routine");
                return Err(error.with_hint("select from pg_settings"));
            }
            variables::Command::Show(_) => {}
            _ => self.check_volatile(command.tag())?,
        }
        let outcome = command.run(&mut client.variables())?;
        match (outcome, command.fields().and_then(|mut fields| fields.pop())) {
            (Outcome::SetTransaction(_), _) => Err(transaction_command_error()),
            (Outcome::Rows(rows), Some(field)) => Ok(StatementResult::of_texts(&field.name, &rows.concat())),
            _ => Ok(StatementResult::Count(0)),
        }
    }
}

fn transaction_command_error() -> Error {
    Error::new(Code::Unsupported, "a routine cannot run BEGIN, SAVEPOINT or SET TRANSACTION, nor EXECUTE a COMMIT")
        .with_hint("use a block with EXCEPTION for a savepoint, and write COMMIT or ROLLBACK in the body itself")
}
