//! Ends a transaction in the middle of a call, for COMMIT, ROLLBACK or a schema change in a routine.
//!
//! The call goes on with the same `Transaction`, so its handle, modes and savepoints stay valid. The masters see a new
//! transaction, because it gets a new `current_id`.
//!
//! The commit runs on another fiber than the call, which may time out or be cancelled meanwhile. Releasing the members
//! then could undo some of them after the home has decided, so whatever ends the call or the transaction waits.

use super::{ReleaseMode, StatementScope, Transaction, registry};
use crate::host::{Deadline, fiber, guard};
use model::{Code, Error, Result, TransactionId, sqlstate};
use sql::cluster::TransactionBoundary;

const POLL_S: f64 = 0.002;

impl Transaction {
    /// The id under which the masters know the transaction. It differs from `id` after an early end.
    pub fn current_id(&self) -> TransactionId {
        self.current_id.get()
    }

    /// Whether it has uncommitted rows or tasks.
    pub fn has_changes(&self) -> bool {
        self.global_rows.has_changes() || self.members.borrow().values().any(|it| it.holdings.intent_bytes > 0)
    }

    /// Waits until an early end is over, which its own deadline limits.
    #[inline]
    pub(super) fn await_early_end(&self) {
        while self.is_ending_early.get() {
            fiber::sleep(POLL_S);
        }
    }

    /// Changes an error that would tell the client that nothing was changed, if something was or may have been.
    pub(super) fn mark_if_partly_committed(&self, error: Error) -> Error {
        if self.is_changing_schema.get() && matches!(error.code, Code::Timeout | Code::Cancelled) {
            let message = format!("{}, so the outcome of a schema change is unknown", error.message);
            return Error::new(Code::Unknown, message).with_hint("check whether it was applied before trying again");
        }
        let invites_retry = match error.code {
            Code::LockNotAvailable | Code::SchemaAborted => false,
            Code::Timeout => !self.is_interactive,
            _ => error.code.is_retryable() && error.sqlstate() != sqlstate::ADMIN_SHUTDOWN,
        };
        if !(self.is_partly_committed.get() && invites_retry) {
            return error;
        }
        let message = format!("the transaction has failed after a part of it was committed: {}", error.message);
        Error::new(Code::Unknown, message).with_hint("repeat only what followed its last COMMIT or schema change")
    }

    /// Forgets all that belonged to the transaction that has ended.
    fn renew(&self, id: TransactionId) {
        registry::unregister(self.current_id.replace(id));
        self.snapshot.set(None);
        self.snapshot_routes.take();
        self.may_have_committed.set(false);
        self.global_rows.clear();
        self.checks.rollback_to(0);
        self.channel_actions.rollback_to(0);
        self.state.set("active");
    }
}

impl StatementScope {
    /// Implements `NestedExecution::end_transaction`. The statement's earlier `key` becomes invalid.
    ///
    /// Errors: those of `commit`, which fail the call and the whole transaction.
    pub fn end_early(&self, boundary: TransactionBoundary, deadline: Deadline) -> Result<()> {
        let transaction = &self.transaction;
        self.check()?;
        self.mark_not_restartable();
        match boundary {
            _ if !self.is_open() => {}
            TransactionBoundary::Commit | TransactionBoundary::Rollback => self.end_on_members(boundary, deadline)?,
            _ => self.keeping_table_locks(deadline, || self.end_on_members(boundary, deadline))?,
        }
        // A change validates existing rows, which needs the newest ones and no snapshot of the transaction.
        transaction.is_changing_schema.set(boundary == TransactionBoundary::BeforeSchemaChange);
        match boundary {
            TransactionBoundary::BeforeSchemaChange => return self.check(),
            // A client's transaction counts as partly committed only for its rows, as after any schema change.
            TransactionBoundary::AfterSchemaChange => {
                transaction.is_partly_committed.update(|is| is || !transaction.is_interactive)
            }
            TransactionBoundary::Commit | TransactionBoundary::Rollback => transaction.run_rollback_hook(0),
        }
        self.begin_statement(deadline)
    }

    fn end_on_members(&self, boundary: TransactionBoundary, deadline: Deadline) -> Result<()> {
        let (transaction, next_id) = (&self.transaction, registry::next_id()?);
        let has_actions = !transaction.channel_actions.is_empty() || transaction.owns_catalog_record();
        let commits =
            boundary != TransactionBoundary::Rollback && (has_actions || !transaction.members.borrow().is_empty());
        let has_changes = has_actions || transaction.has_changes();
        transaction.is_ending_early.set(true);
        let ended = guard::catch_panic(|| {
            let committed = if commits { self.commit(deadline) } else { Ok(()) };
            transaction.release_members(ReleaseMode::Wait);
            committed
        });
        transaction.is_partly_committed.update(|is| is || (commits && has_changes && ended.is_ok()));
        transaction.renew(next_id);
        registry::register(transaction);
        transaction.is_ending_early.set(false);
        if let Err(error) = ended {
            transaction.abandon(error);
        }
        self.check()
    }
}
