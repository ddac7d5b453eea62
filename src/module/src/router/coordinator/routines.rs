//! The statements that a function, a trigger or an interpreted procedure runs within the statement that has called it.
//!
//! Unlike those of Lua (`nested`), they can recover from errors: a handler rolls back to a command, as ROLLBACK TO does
//! between two calls.

use super::{LocksOnRollback, StatementKey, StatementScope, registry};
use crate::host::Deadline;
use model::{Code, Error, Result};
use std::time::Duration;

/// Whether the masters are in a known state after this error, and nobody wants the call to end.
fn is_recoverable(error: &Error) -> bool {
    !matches!(error.code, Code::Cancelled | Code::Timeout | Code::Conflict | Code::Unknown)
}

impl StatementKey {
    /// Like `statement`, also for a call that has failed but not ended.
    pub fn failed_statement(self) -> Result<StatementScope> {
        let transaction = registry::find(self.0).filter(|it| it.call.get() == self.1);
        let transaction = transaction.ok_or_else(|| Error::new(Code::TransactionAborted, "the statement has ended"))?;
        Ok(StatementScope { transaction, call: self.1, waits_for_locks: true })
    }
}

impl StatementScope {
    /// The error that has failed the call, if `recover` can undo it.
    pub fn recoverable_failure(&self) -> Option<Error> {
        let is_lost = self.transaction.lost.borrow().is_some();
        self.transaction.failure.borrow().clone().filter(|error| !is_lost && is_recoverable(error))
    }

    /// Undoes the commands from this one on, and the failure that they have caused.
    ///
    /// Errors: as `rollback_to`.
    pub fn recover(&self, command: u32, deadline: Deadline) -> Result<()> {
        if self.call == self.transaction.call.get() && self.recoverable_failure().is_some() {
            self.transaction.failure.take();
        }
        self.rollback_to(command, LocksOnRollback::Release, deadline)
    }

    /// Runs work with another `lock_timeout` than the call has.
    pub fn with_lock_timeout<T>(&self, timeout: Option<Duration>, work: impl FnOnce() -> T) -> T {
        let outer = self.transaction.lock_timeout.replace(timeout);
        let result = work();
        if self.call == self.transaction.call.get() {
            self.transaction.lock_timeout.set(outer);
        }
        result
    }
}
