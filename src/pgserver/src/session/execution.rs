//! Runs one command, of either query protocol, up to its first rows.

use super::rows::UnreadRows;
use super::writes::may_write;
use super::{Session, state_error};
use crate::backend::{Parameters, Request, Response, TransactionScope};
use crate::error::changed_result_error;
use model::{Code, Error, Result, sqlstate};
use postgres::command::{Command, SqlStatement};
use postgres::control::is_database_change;
use postgres::tag::Tag;
use postgres::types::Field;
use postgres::variables;
use std::sync::Arc;

/// The parameters of one execution of a command, and its place in the client's request.
#[derive(Default)]
pub struct ExecutionOptions {
    pub parameters: Parameters,
    /// Whether no other statement follows in the implicit transaction.
    pub is_last: bool,
    /// Whether the client reads the rows in parts.
    pub is_resumable: bool,
}

/// The result of a command, up to its first rows.
pub enum CommandOutcome {
    /// The command has ended. The number counts the rows that it has changed or skipped.
    Done(Tag, u64),
    Rows(Tag, UnreadRows),
    /// The result is the next rows of the named cursor, up to this number.
    Fetch(Tag, String, u64),
}

impl CommandOutcome {
    pub fn done(tag: &'static str) -> Self {
        Self::Done(Tag::plain(tag), 0)
    }

    /// Replaces the fields of the result with those that the client was told before the execution.
    pub fn with_described_fields(mut self, fields: Option<&Arc<[Field]>>) -> Result<Self> {
        if let (Self::Rows(_, rows), Some(fields)) = (&mut self, fields) {
            if rows.fields.len() != fields.len() {
                return Err(changed_result_error());
            }
            rows.fields = Arc::clone(fields);
        }
        Ok(self)
    }
}

/// Gives the error of a statement that has exceeded `statement_timeout` the message that drivers know.
pub fn statement_timeout_error() -> Error {
    Error::new(Code::Timeout, "canceling statement due to statement timeout")
}

impl Session<'_> {
    pub(super) async fn run_command(
        &mut self,
        command: &Command,
        invocation: ExecutionOptions,
    ) -> Result<CommandOutcome> {
        self.check_not_failed(command)?;
        match command {
            Command::Sql(sql) if !sql.is_schema_change => {
                self.transaction.may_have_written |= may_write(sql);
                self.run_sql(sql, invocation).await
            }
            // Boxed, so that the rare commands do not enlarge the task of every connection.
            _ => Box::pin(self.run_utility(command, invocation)).await,
        }
    }

    async fn run_utility(&mut self, command: &Command, invocation: ExecutionOptions) -> Result<CommandOutcome> {
        match command {
            Command::Empty => Ok(CommandOutcome::done("")),
            Command::Sql(sql) if is_database_change(&sql.text) => {
                if self.transaction.is_block() || self.transaction.is_open {
                    return Err(model::database::in_transaction_error());
                }
                self.commit_before_schema_change(sql, invocation.is_last).await?;
                self.call_backend(sql, TransactionScope::Alone, invocation).await
            }
            Command::Sql(sql) => {
                if !(invocation.is_last && self.can_autocommit())
                    && (self.is_transactional(sql, invocation.is_last) || self.keeps_transaction(sql).await?)
                {
                    self.transaction.may_have_written = true;
                    return self.run_sql(sql, invocation).await;
                }
                self.commit_before_schema_change(sql, invocation.is_last).await?;
                self.call_backend(sql, TransactionScope::Alone, invocation).await
            }
            Command::Copy(sql) => {
                self.transaction.may_have_written = true;
                self.run_copy(sql).await
            }
            Command::Control(control, sql) => {
                self.run_control(control, sql).await.map(|tag| CommandOutcome::Done(tag, 0))
            }
            Command::Chain(end) => self.run_chain(end).await.map(|tag| CommandOutcome::Done(tag, 0)),
            Command::Variables(command) => self.run_variables_command(command).await,
            Command::Prepare { name, types, body, text } => {
                let statement = self.prepare(&body.text, Command::Sql(body.clone()), types.clone()).await?;
                self.add_statement(name.clone(), statement, Some(text)).map(|()| CommandOutcome::done("PREPARE"))
            }
            Command::Execute { name, arguments } => self.run_execute(name, arguments, invocation).await,
            Command::Deallocate(Some(name)) => {
                self.statements.get(name)?;
                self.statements.remove(name);
                Ok(CommandOutcome::done("DEALLOCATE"))
            }
            Command::Deallocate(None) => {
                self.statements.remove_named();
                Ok(CommandOutcome::done("DEALLOCATE ALL"))
            }
            Command::Declare(declaration) => self.run_declare(declaration, invocation.parameters).await,
            Command::Fetch(fetch) => self.run_fetch(fetch).await,
            Command::Close(Some(name)) => {
                self.portals.cursor(name)?;
                self.portals.remove(name);
                Ok(CommandOutcome::done("CLOSE CURSOR"))
            }
            Command::Close(None) => {
                self.portals.retain(|_| false);
                Ok(CommandOutcome::done("CLOSE CURSOR ALL"))
            }
            Command::DiscardAll => self.discard_all().await,
            Command::DiscardSequences => {
                self.client.sequence_values.discard();
                Ok(CommandOutcome::done("DISCARD SEQUENCES"))
            }
            Command::DiscardTemporary => {
                self.discard_temporary_schema().await.map(|()| CommandOutcome::done("DISCARD TEMP"))
            }
            Command::Unlisten(sql) if self.client.listener.is_used() => self.run_sql(sql, invocation).await,
            Command::Unlisten(_) => Ok(CommandOutcome::done("UNLISTEN")),
            Command::NothingToDo(tag) => Ok(CommandOutcome::done(tag)),
        }
    }

    /// Runs a statement that reads or writes rows in the session's transaction.
    pub(super) async fn run_sql(&mut self, sql: &SqlStatement, invocation: ExecutionOptions) -> Result<CommandOutcome> {
        let scope =
            if invocation.is_last && self.can_autocommit() { TransactionScope::Alone } else { self.transaction.join() };
        // Forget the writes of a statement that has failed, or has not come through here.
        self.client.take_routine_writes();
        let outcome = self.call_backend(sql, scope, invocation).await?;
        let has_routine_written = self.client.take_routine_writes();
        self.transaction.may_have_written |= has_routine_written;
        self.transaction.has_committed = scope == TransactionScope::Alone
            && matches!(&outcome, CommandOutcome::Rows(..))
            && (has_routine_written || may_write(sql));
        Ok(outcome)
    }

    pub(super) async fn call_backend(
        &mut self,
        sql: &SqlStatement,
        scope: TransactionScope,
        invocation: ExecutionOptions,
    ) -> Result<CommandOutcome> {
        let ExecutionOptions { parameters, is_resumable, .. } = invocation;
        // A write never pauses, so its timeout holds to its end.
        let (variables, is_resumable) = (self.variables(), is_resumable && !may_write(sql));
        let request = Request { text: Arc::clone(&sql.text), parameters, scope, variables, is_resumable };
        match self.wait(self.backend.execute(request)).await {
            Ok(Response::Count(count)) => Ok(CommandOutcome::Done(sql.tag.clone(), count)),
            Ok(Response::Rows { fields, first, rest }) => {
                self.send_notices();
                Ok(CommandOutcome::Rows(sql.tag.clone(), UnreadRows::new(fields, first, rest)))
            }
            Err(error) => Err(sql.locate(self.reword_statement_timeout(error))),
        }
    }

    pub(super) fn reword_statement_timeout(&self, error: Error) -> Error {
        match error.code == Code::Timeout && !error.has_own_sqlstate() && self.variables().statement_timeout.is_some() {
            true => Error { hint: error.hint, ..statement_timeout_error().with_detail(error.message) },
            false => error,
        }
    }

    async fn run_variables_command(&mut self, command: &variables::Command) -> Result<CommandOutcome> {
        match self.client.execute(command)? {
            variables::Outcome::Done => {}
            variables::Outcome::SetTransaction(modes) => self.set_transaction(modes).await?,
            variables::Outcome::Rows(texts) => {
                let rows = UnreadRows::of_texts(command.fields().unwrap_or_default().into(), &texts);
                return Ok(CommandOutcome::Rows(Tag::plain(command.tag()), rows));
            }
        }
        Ok(CommandOutcome::done(command.tag()))
    }

    async fn discard_all(&mut self) -> Result<CommandOutcome> {
        if self.transaction.is_block() || self.transaction.is_open {
            let message = "DISCARD ALL cannot run inside a transaction block";
            return Err(state_error(sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }
        self.wait(self.backend.unlock_all()).await?;
        if self.client.listener.is_used() {
            self.wait(self.backend.unlisten_all()).await?;
        }
        self.portals.retain(|_| false);
        self.discard_temporary_schema().await?;
        self.statements.remove_named();
        self.client.sequence_values.discard();
        self.client.variables().discard_all();
        // Commit the reset at once, so that the failure of a later statement in the pipeline does not undo it.
        self.client.variables().commit();
        Ok(CommandOutcome::done("DISCARD ALL"))
    }
}
