//! The transaction of a call as its routines control it: subtransactions, COMMIT, ROLLBACK and schema changes.
//!
//! With `picodata.autocommit_before_ddl`, a schema change commits first, even within a block with handlers. Such a block
//! can still catch an error as long as nothing that it did was committed. That covers the usual
//! `BEGIN CREATE ...; EXCEPTION WHEN duplicate_object`, in which the change itself is what fails.

use super::nested_statements::Nested;
use super::scope::{Subtransaction, TransactionEnd, is_catchable};
use crate::exec::Execution;
use crate::exec::temporary::keeps_transaction_in_routine;
use crate::statement::Statement;
use model::{Code, Error, Result, TransactionModes};
use sql_cluster::result::StatementResult;
use sql_cluster::{TransactionBoundary, invalid_termination_error};
use std::sync::atomic::Ordering::Relaxed;

impl Execution<'_> {
    /// Makes the rest of the client's call one transaction, if it is not yet.
    ///
    /// Errors: `NotReady` while the cluster is being upgraded.
    pub(crate) async fn require_transaction(&self) -> Result<()> {
        let call = &self.context.call;
        if !call.has_transaction.load(Relaxed) {
            self.cluster.begin_transaction(TransactionModes::default(), self.deadline).await?;
            call.has_transaction.store(true, Relaxed);
        }
        call.has_procedure_transaction.fetch_or(!self.nesting.is_within_statement, Relaxed);
        Ok(())
    }

    /// Begins a block with handlers. Its first write begins the call's transaction.
    ///
    /// Errors: those of `check_interrupts`.
    pub(crate) async fn begin_subtransaction(&self) -> Result<Subtransaction> {
        self.check_interrupts().await?;
        let call = &self.context.call;
        Ok(Subtransaction {
            start: self.cluster.undo_point(),
            effects: call.effects.count(),
            variables: self.cluster.client_session().map(|client| client.variables().checkpoint()),
            temporary_objects: self.cluster.client_session().map(|client| client.temporary.mark()),
            _active: call.count_subtransaction(),
        })
    }

    /// Makes the effects of a block those of the enclosing one.
    pub(crate) async fn commit_subtransaction(&self, subtransaction: Subtransaction) -> Result<()> {
        drop(subtransaction);
        Ok(())
    }

    /// Undoes the writes, locks, tasks and run-time parameters of a block, before its handler runs.
    ///
    /// Errors: `Unsupported` if a schema change has committed a part of the block; that of a lost transaction.
    pub(crate) async fn roll_back_subtransaction(&self, subtransaction: Subtransaction) -> Result<()> {
        let call = &self.context.call;
        if call.committed_effects.load(Relaxed) > subtransaction.effects {
            let message = "a block has failed after a schema change committed a part of it, so its handler cannot run";
            let hint = "give each schema change a block of its own, or use IF EXISTS and IF NOT EXISTS";
            return Err(Error::new(Code::Unsupported, message).with_hint(hint).mark_partly_applied());
        }
        self.cluster.undo_to(&subtransaction.start, self.deadline).await?;
        if self.cluster.has_transactional_ddl() {
            self.refresh_schema()?;
        }
        call.effects.restore(subtransaction.effects);
        if let Some((client, before)) = self.cluster.client_session().zip(subtransaction.variables) {
            client.variables().restore(before);
        }
        let marked = self.cluster.client_session().zip(subtransaction.temporary_objects);
        if marked.is_some_and(|(client, mark)| client.temporary.roll_back_to(mark)) {
            self.clean_temporary_schema().await?;
        }
        Ok(())
    }

    /// Executes COMMIT or ROLLBACK. A new transaction follows.
    ///
    /// Errors: `InvalidStatement` where PostgreSQL refuses them; those of a commit.
    pub(crate) async fn end_transaction(&self, end: TransactionEnd) -> Result<()> {
        let (call, client) = (&self.context.call, self.cluster.client_session());
        let is_in_block = client.as_ref().is_some_and(|client| client.variables().is_in_block());
        if self.nesting.is_atomic || is_in_block || call.indivisible_statements.load(Relaxed) > 0 {
            return Err(invalid_termination_error());
        }
        let (boundary, verb) = match end {
            TransactionEnd::Commit => (TransactionBoundary::Commit, "commit"),
            TransactionEnd::Rollback => (TransactionBoundary::Rollback, "roll back"),
        };
        if call.subtransactions.load(Relaxed) > 0 {
            let message = format!("cannot {verb} while a subtransaction is active");
            let error = Error { message, ..invalid_termination_error() };
            return Err(error.with_hint("move it out of the block that has EXCEPTION"));
        }
        self.cross_boundary(boundary).await?;
        let Some(client) = client else { return Ok(()) };
        match end {
            TransactionEnd::Commit => client.variables().commit(),
            TransactionEnd::Rollback => client.variables().rollback(),
        }
        if client.temporary.end_transaction(boundary == TransactionBoundary::Commit) {
            self.clean_temporary_schema().await?;
        }
        Ok(())
    }

    async fn clean_temporary_schema(&self) -> Result<()> {
        self.cluster.clean_temporary_schema(self.deadline).await.and_then(|()| self.refresh_schema())
    }

    /// Changes temporary objects within the call's transaction. A restart of the call would meet them, so from now on
    /// each statement is retried by itself, as after a commit.
    async fn change_temporary_objects(&self, statement: &Statement) -> Result<StatementResult> {
        let call = &self.context.call;
        self.require_transaction().await?;
        let result = self.run_with_own_retries(Nested::plain(statement)).await;
        call.transactions_ended.fetch_add(1, Relaxed);
        call.effects.record();
        self.refresh_schema().and(result)
    }

    async fn change_catalog_in_transaction(&self, statement: &Statement) -> Result<StatementResult> {
        self.require_transaction().await?;
        let result = self.run_with_own_retries(Nested::plain(statement)).await;
        self.context.call.effects.record();
        self.cluster.client_session().inspect(|client| client.note_routine_write());
        self.refresh_schema().and(result)
    }

    async fn cross_boundary(&self, boundary: TransactionBoundary) -> Result<()> {
        let call = &self.context.call;
        self.cluster.end_transaction(boundary, self.deadline).await?;
        call.transactions_ended.fetch_add(1, Relaxed);
        call.committed_effects.store(call.effects.count(), Relaxed);
        Ok(())
    }

    /// Runs a change of the schema, of privileges or of placement between two transactions of the call.
    pub(super) async fn change_catalog_in_routine(&self, statement: &Statement) -> Result<StatementResult> {
        let is_temporary = keeps_transaction_in_routine(statement, &*self.cluster.schema());
        if is_temporary && !Box::pin(self.numbers_existing_rows(statement)).await? {
            return self.change_temporary_objects(statement).await;
        }
        let call = &self.context.call;
        if self.nesting.triggers > 0 || call.indivisible_statements.load(Relaxed) > 0 {
            let place = match self.nesting.triggers {
                0 => "within a statement that writes or locks rows, or in a transaction that is sent as one text",
                _ => "in a trigger",
            };
            let message = format!("{} commits by itself, so it is not supported {place}", statement.kind());
            return Err(Error::new(Code::Unsupported, message).with_hint("run it in a statement of its own"));
        }
        if self.cluster.has_transactional_ddl() && !matches!(statement, Statement::Placement(_)) {
            return self.change_catalog_in_transaction(statement).await;
        }
        self.cross_boundary(TransactionBoundary::BeforeSchemaChange).await?;
        let (start, version) = (self.cluster.undo_point(), self.newest_catalog_version()?);
        let result = self.run_with_own_retries(Nested::plain(statement)).await;
        match &result {
            Err(error) if !is_catchable(error) => return result,
            Err(_) => self.cluster.undo_to(&start, self.deadline).await?,
            Ok(_) => {
                // IF EXISTS may have changed nothing. A TRUNCATE that fires triggers changes only rows.
                if self.newest_catalog_version()? != version || statement.kind() == "TRUNCATE" {
                    call.effects.record();
                }
            }
        }
        self.cross_boundary(TransactionBoundary::AfterSchemaChange).await?;
        result
    }

    fn newest_catalog_version(&self) -> Result<u64> {
        self.refresh_schema().map(|()| self.cluster.schema().version())
    }

    /// Leaves the version of the schema in which the body's last statement was authorized.
    pub(crate) fn refresh_schema(&self) -> Result<()> {
        self.cluster.admit(&|_| Ok(Vec::new()))
    }
}
