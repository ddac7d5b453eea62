//! The transaction as the client sees it: an explicit block, or the implicit transaction of a Query or a pipeline.
//!
//! The backend learns of a transaction with its first statement, so BEGIN costs no call. A statement that is a whole
//! implicit transaction needs none there either, and commits with its own call.

use super::execution::ExecutionOptions;
use super::portals::PortalLifetime;
use super::{Session, state_error};
use crate::backend::{Parameters, Request, TransactionScope};
use futures::FutureExt;
use model::{Code, Error, IsolationLevel, Result, TransactionModes, sqlstate};
use postgres::activity::SessionState;
use postgres::command::{Command, SqlStatement};
use postgres::control::{Control, is_concurrent_index_change, schema_change_in_transaction_error};
use postgres::session::Severity;
use postgres::tag::Tag;
use postgres::temporary::CreationMark;
use postgres::variables::TypedVariables;

#[derive(Default)]
pub struct Transaction {
    pub block: BlockState,
    /// Whether the running Query has several statements, which behave like a block.
    is_implicit_block: bool,
    /// Whether the backend may have a transaction.
    pub is_open: bool,
    pub savepoints: Vec<String>,
    /// For each savepoint, the temporary objects that precede it.
    pub creation_marks: Vec<CreationMark>,
    /// Whether the transaction's only statement has already committed its changes, while its rows are still being sent.
    pub has_committed: bool,
    /// Whether one of its statements may have changed rows.
    pub may_have_written: bool,
    /// Whether a statement that may have changed rows was committed early, because a schema change followed it.
    is_partly_committed: bool,
}

/// The state of the explicit transaction block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BlockState {
    #[default]
    None,
    Open,
    /// An error has occurred, so only the end of the block or ROLLBACK TO is accepted.
    Failed,
}

impl Transaction {
    pub fn is_block(&self) -> bool {
        self.block != BlockState::None || self.is_implicit_block
    }

    pub fn idle_state(&self) -> SessionState {
        match self.block {
            BlockState::None if !self.is_open => SessionState::Idle,
            BlockState::Failed => SessionState::IdleInFailedTransaction,
            _ => SessionState::IdleInTransaction,
        }
    }

    /// Returns the scope of a statement that is part of this transaction.
    pub fn join(&mut self) -> TransactionScope {
        if std::mem::replace(&mut self.is_open, true) { TransactionScope::Continue } else { TransactionScope::Begin }
    }

    /// Adjusts an error that arises after changes were committed. An ordinary error would tell the client that nothing
    /// was changed, and that it may repeat the statement.
    pub fn mark_if_committed(&self, error: Error) -> Error {
        if self.is_partly_committed
            && matches!(error.sqlstate(), sqlstate::SERIALIZATION_FAILURE | sqlstate::DEADLOCK_DETECTED)
        {
            let message = format!("the transaction has failed after a part of it was committed: {}", error.message);
            return Error::new(Code::Unknown, message).with_hint("repeat only what followed its last schema change");
        }
        if !self.has_committed {
            return error;
        }
        let message = format!("the statement was committed, but its result cannot be sent: {}", error.message);
        Error::new(Code::Unknown, message).with_hint("do not repeat it; read the rows with a query")
    }

    fn savepoint_position(&self, name: &str) -> Result<usize> {
        self.savepoints.iter().rposition(|known| known == name).ok_or_else(|| {
            state_error(sqlstate::INVALID_SAVEPOINT_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
        })
    }
}

impl Session<'_> {
    /// Whether the last statement of the implicit transaction can be a transaction by itself, which has default modes.
    pub(super) fn can_autocommit(&self) -> bool {
        let has_default_modes =
            |values: TypedVariables| values.isolation == IsolationLevel::ReadCommitted && !values.is_read_only;
        self.transaction.block == BlockState::None && !self.transaction.is_open && has_default_modes(self.variables())
    }

    /// A failed transaction, and one whose user may not log in any more, can only be ended.
    pub(super) fn check_not_failed(&self, command: &Command) -> Result<()> {
        if self.transaction.block == BlockState::Failed && !command.is_allowed_in_failed_transaction() {
            Err(failed_error())
        } else if self.client.activity.is_locked_out() && !command.is_allowed_in_failed_transaction() {
            Err(postgres::activity::dropped_user_error())
        } else {
            Ok(())
        }
    }

    /// Returns the error of a failed transaction if there is one, because the failure has closed the missing portal;
    /// otherwise `error`.
    pub(super) fn failed_transaction_error_or(&self, error: Error) -> Error {
        if self.transaction.block == BlockState::Failed { failed_error() } else { error }
    }

    /// In the first statement of a transaction, `now()` and `statement_timestamp()` are equal.
    pub(super) fn begin_statement(&self, text: &str) {
        self.client.activity.begin_statement(text);
        let start_us = self.client.activity.statement_start_us();
        self.client.variables().begin_statement(start_us);
    }

    pub(super) fn begin_implicit_block(&mut self) {
        if !self.transaction.is_block() {
            self.transaction.is_implicit_block = true;
            self.client.variables().begin_implicit();
        }
    }

    /// Commits, unless there is an explicit block.
    pub(super) async fn end_implicit_transaction(&mut self) -> Result<()> {
        if self.transaction.block == BlockState::None { self.commit().await } else { Ok(()) }
    }

    /// Commits the transaction. After an error, the caller must call `fail_transaction`; the explicit block has ended
    /// by then.
    async fn commit(&mut self) -> Result<()> {
        self.transaction.block = BlockState::None;
        self.portals.retain(|portal| portal.lifetime != PortalLifetime::Transaction);
        if self.transaction.is_open {
            self.commit_in_backend().await?;
        }
        self.portals.retain(|portal| {
            portal.lifetime = PortalLifetime::Session;
            true
        });
        self.transaction = Transaction::default();
        self.client.variables().commit();
        if self.client.temporary.end_transaction(true) {
            Box::pin(self.clean_temporary_schema()).await;
        }
        self.release_kept_locks().await;
        Ok(())
    }

    /// Releases the advisory locks that were kept across a schema change. If an overloaded instance refuses, the end of
    /// the next transaction tries again.
    async fn release_kept_locks(&mut self) {
        if self.has_kept_locks {
            self.has_kept_locks = self.backend.release_kept_locks().await.is_err();
        }
    }

    async fn commit_in_backend(&mut self) -> Result<()> {
        // A commit that is interrupted has an unknown outcome.
        let variables = TypedVariables { statement_timeout: None, ..self.variables() };
        let (text, parameters) = ("COMMIT".into(), Parameters::default());
        let request = Request { text, parameters, scope: TransactionScope::Continue, variables, is_resumable: false };
        self.wait(self.backend.execute(request)).await?;
        self.transaction.is_open = false;
        Ok(())
    }

    async fn roll_back(&mut self) {
        self.portals.retain(|portal| portal.lifetime == PortalLifetime::Session);
        if std::mem::take(&mut self.transaction).is_open {
            self.backend.roll_back().await;
        }
        self.client.variables().rollback();
        if self.client.temporary.end_transaction(false) {
            Box::pin(self.clean_temporary_schema()).await;
        }
        self.release_kept_locks().await;
    }

    /// Rolls back an implicit transaction. A block stays, but releases what it has locked since its last savepoint.
    pub(super) async fn fail_transaction(&mut self) {
        match self.transaction.block {
            BlockState::None => self.roll_back().await,
            BlockState::Open => {
                self.transaction.block = BlockState::Failed;
                self.close_portals_from(self.transaction.savepoints.len());
                if self.transaction.is_open {
                    // The query of a portal that outlives the error must end first. A failure ends the session.
                    _ = self.wait(self.backend.abort().map(Ok)).await;
                }
            }
            BlockState::Failed => {}
        }
    }

    /// Closes the portals that were created when the transaction had at least this number of savepoints.
    fn close_portals_from(&mut self, savepoints: usize) {
        self.portals.retain(|portal| portal.lifetime == PortalLifetime::Session || portal.savepoints < savepoints);
    }

    /// Runs a statement that controls the transaction, and returns its tag.
    pub(super) async fn run_control(&mut self, control: &Control, sql: &SqlStatement) -> Result<Tag> {
        let block = self.transaction.block;
        if matches!(control, Control::Commit | Control::Rollback) && block == BlockState::None {
            self.notify(Severity::Warning, sqlstate::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
        }
        match control {
            Control::Begin(modes) => self.begin(*modes).await?,
            Control::Commit if block != BlockState::Failed => self.commit().await?,
            Control::Commit | Control::Rollback => {
                self.roll_back().await;
                return Ok(Tag::plain("ROLLBACK"));
            }
            Control::Savepoint(name) => {
                self.require_block("SAVEPOINT")?;
                self.client.variables().check_savepoint(name)?;
                self.run_sql(sql, ExecutionOptions::default()).await?;
                self.transaction.creation_marks.truncate(self.transaction.savepoints.len());
                self.transaction.creation_marks.push(self.client.temporary.mark());
                self.transaction.savepoints.push(name.clone());
                self.client.variables().savepoint(name);
            }
            Control::Release(name) => self.release(name, sql).await?,
            Control::RollbackTo(name) => self.roll_back_to(name, sql).await?,
            Control::SetTransaction(modes) => self.set_transaction(*modes).await?,
            Control::SetSnapshot(_) => {
                self.warn_outside_block("SET TRANSACTION");
                self.run_sql(sql, ExecutionOptions::default()).await?;
            }
            Control::SetConstraints { .. } | Control::SetLockTimeout(_) => {
                self.warn_outside_block(&sql.tag.name);
                self.run_sql(sql, ExecutionOptions::default()).await?;
            }
        }
        Ok(sql.tag.clone())
    }

    /// Ends the block, and begins one with the same modes.
    pub(super) async fn run_chain(&mut self, end: &Control) -> Result<Tag> {
        let commits = *end == Control::Commit && self.transaction.block != BlockState::Failed;
        self.require_block(if commits { "COMMIT AND CHAIN" } else { "ROLLBACK AND CHAIN" })?;
        let modes = self.variables().modes();
        match commits {
            true => self.commit().await?,
            false => self.roll_back().await,
        }
        self.begin(modes).await?;
        Ok(Tag::plain(if commits { "COMMIT" } else { "ROLLBACK" }))
    }

    /// Begins an explicit block. The statements of the implicit transaction so far become part of it.
    async fn begin(&mut self, modes: TransactionModes) -> Result<()> {
        if self.transaction.block != BlockState::None {
            let message = "there is already a transaction in progress";
            self.notify(Severity::Warning, sqlstate::ACTIVE_SQL_TRANSACTION, message);
        }
        self.set_modes_in_backend(modes).await?;
        self.transaction.block = BlockState::Open;
        self.client.variables().begin(modes);
        Ok(())
    }

    pub(super) async fn set_transaction(&mut self, modes: TransactionModes) -> Result<()> {
        self.warn_outside_block("SET TRANSACTION");
        self.set_modes_in_backend(modes).await?;
        self.client.variables().set_transaction_modes(modes);
        Ok(())
    }

    async fn set_modes_in_backend(&mut self, modes: TransactionModes) -> Result<()> {
        if !self.transaction.is_open || !modes.has_effect() {
            return Ok(());
        }
        let isolation = modes.isolation.map_or_else(String::new, |level| format!(" ISOLATION LEVEL {}", level.name()));
        let access =
            modes.is_read_only.map_or("", |is_read_only| if is_read_only { " READ ONLY" } else { " READ WRITE" });
        self.run_generated(&format!("SET TRANSACTION{isolation}{access}")).await
    }

    async fn run_generated(&mut self, text: &str) -> Result<()> {
        let sql = SqlStatement::new(text, Tag::plain(""));
        self.run_sql(&sql, ExecutionOptions::default()).await.map(drop).map_err(Error::without_position)
    }

    async fn release(&mut self, name: &str, sql: &SqlStatement) -> Result<()> {
        self.require_block("RELEASE SAVEPOINT")?;
        let at = self.transaction.savepoint_position(name)?;
        self.run_sql(sql, ExecutionOptions::default()).await?;
        self.transaction.savepoints.truncate(at);
        self.client.variables().release(name);
        self.portals.retain(|portal| {
            portal.savepoints = portal.savepoints.min(at);
            true
        });
        Ok(())
    }

    async fn roll_back_to(&mut self, name: &str, sql: &SqlStatement) -> Result<()> {
        self.require_block("ROLLBACK TO SAVEPOINT")?;
        let kept = self.transaction.savepoint_position(name)? + 1;
        self.close_portals_from(kept);
        // The error of a query that was just closed must not fail this statement.
        self.fail_transaction().await;
        self.run_sql(sql, ExecutionOptions::default()).await?;
        self.transaction.savepoints.truncate(kept);
        self.transaction.block = BlockState::Open;
        self.client.variables().rollback_to(name);
        let mark = self.transaction.creation_marks.get(kept - 1).copied();
        if mark.is_some_and(|mark| self.client.temporary.roll_back_to(mark)) {
            self.clean_temporary_schema().await;
        }
        Ok(())
    }

    /// Whether a statement shares its transaction with nothing but statements such as SET.
    fn is_alone(&self, is_last: bool) -> bool {
        is_last && self.transaction.block == BlockState::None && !self.transaction.is_open
    }

    /// Whether a schema change becomes part of the transaction.
    pub(super) fn is_transactional(&self, sql: &SqlStatement, is_last: bool) -> bool {
        !self.is_alone(is_last)
            && !self.variables().commits_before_schema_change
            && !is_concurrent_index_change(&sql.text)
            && self.backend.supports_transactional_ddl()
    }

    /// Commits before a schema change that does not become part of the transaction. A block goes on afterwards, as a new
    /// transaction with the same savepoints, so that its later statements are still atomic. It keeps its advisory
    /// and table locks, on which migrations rely.
    pub(super) async fn commit_before_schema_change(&mut self, sql: &SqlStatement, is_last: bool) -> Result<()> {
        if self.variables().is_read_only {
            let message = format!("cannot execute {} in a read-only transaction", sql.tag.name);
            return Err(state_error(sqlstate::READ_ONLY_SQL_TRANSACTION, message));
        }
        if self.is_alone(is_last) { Ok(()) } else { self.commit_early().await }
    }

    pub(super) async fn commit_early(&mut self) -> Result<()> {
        if !self.variables().allows_early_commit && (self.transaction.is_block() || self.transaction.is_open) {
            return Err(schema_change_in_transaction_error());
        }
        if self.transaction.block == BlockState::None && !self.transaction.is_open {
            return Ok(());
        }
        if self.transaction.is_open {
            let has_locks = self.backend.keep_transaction_locks().await?;
            self.has_kept_locks |= has_locks;
            // A commit that fails has ended the transaction, so no savepoint can bring it back.
            let savepoints = std::mem::take(&mut self.transaction.savepoints);
            self.commit_in_backend().await?;
            self.transaction.is_partly_committed = self.transaction.may_have_written;
            for name in savepoints {
                self.run_generated(&format!("SAVEPOINT \"{}\"", name.replace('"', "\"\""))).await?;
                self.transaction.savepoints.push(name);
            }
        }
        self.client.notify_of_early_commit();
        Ok(())
    }

    fn require_block(&self, statement: &str) -> Result<()> {
        match self.transaction.block {
            BlockState::None => Err(outside_block_error(statement)),
            _ => Ok(()),
        }
    }

    fn warn_outside_block(&self, statement: &str) {
        if !self.transaction.is_block() {
            self.notify(
                Severity::Warning,
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                &outside_block_error(statement).message,
            );
        }
    }
}

pub fn outside_block_error(statement: &str) -> Error {
    state_error(sqlstate::NO_ACTIVE_SQL_TRANSACTION, format!("{statement} can only be used in transaction blocks"))
}

fn failed_error() -> Error {
    let message = "current transaction is aborted, commands ignored until end of transaction block";
    Error::new(Code::TransactionAborted, message)
}
