//! A schema change that runs for as long as its statement does, and is undone when that is cancelled or times out.

use super::propose::with_cas_guard;
use super::schema_change::{await_outcome, check, propose_prepare};
use super::turn::{Turn, check_columns};
use crate::host::Deadline;
use crate::node::{self, Node};
use catalog::schema::UNTIL_CANCELLED;
use catalog::transactions::QueuedChange;
use catalog::{CasGuard, Op, SchemaChangeId, State};
use model::{Code, Error, Result, RoleId, SchemaChange};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// How long a stopped statement waits for the outcome of its change.
const UNDO_MS: u64 = 5_000;

/// Manages the table locks of a change, which it has when that is proposed.
pub trait ChangeEscort {
    /// Returns when the pending change can be left to the governor. An error, such as one of `check`, aborts it.
    fn escort(&self, change: SchemaChangeId, check: &dyn Fn() -> Result<()>) -> Result<()>;
}

/// A worker thread creates it, and only the tx thread uses it.
#[derive(Default)]
pub struct CancellableChange {
    is_cancelled: AtomicBool,
    is_running: AtomicBool,
    may_be_applied: AtomicBool,
}

impl CancellableChange {
    /// Like `schema_change::propose_and_wait`. With an escort, it fails with `busy_error` instead of waiting for
    /// another change.
    pub fn run(
        &self,
        change: SchemaChange,
        by: RoleId,
        escort: Option<&dyn ChangeEscort>,
        deadline: Deadline,
    ) -> Result<()> {
        let node = node::get()?;
        check(&change, &node.state().in_database(node::propose::current_database()))?;
        self.is_running.store(true, Relaxed);
        let result = self.carry_out(node, &change, by, escort, deadline);
        self.may_be_applied.fetch_or(result.as_ref().err().is_none_or(|error| error.code == Code::Unknown), Relaxed);
        self.is_running.store(false, Relaxed);
        node.catalog.changed.notify_all();
        result
    }

    /// Aborts the change. Returns whether it certainly has no effect.
    pub fn cancel(&self) -> bool {
        let Ok(node) = node::get() else { return false };
        self.is_cancelled.store(true, Relaxed);
        node.catalog.changed.notify_all();
        let is_over = |_: &State| (!self.is_running.load(Relaxed)).then_some(());
        node.wait_for(Deadline::after_ms(UNDO_MS), "the schema change", is_over).is_ok()
            && !self.may_be_applied.load(Relaxed)
    }

    fn carry_out(
        &self,
        node: &'static Node,
        change: &SchemaChange,
        by: RoleId,
        escort: Option<&dyn ChangeEscort>,
        deadline: Deadline,
    ) -> Result<()> {
        let compiled_for = node.state().in_database(node::propose::current_database());
        let turn = Turn::new(compiled_for.database(), QueuedChange::Online { by, change });
        let (index, id) = loop {
            if escort.is_some() && !turn.has_come(&node.state()) {
                return Err(catalog::transactions::busy_error());
            }
            self.wait_for(node, deadline, "another schema change to end", |state| turn.has_come(state))?;
            check_columns(change, &compiled_for, &node.state())?;
            // Nothing would abort a change whose proposal has timed out.
            let until = deadline.max(Deadline::after_ms(UNDO_MS));
            match propose_prepare(
                node,
                Op::SchemaPrepare { change: change.clone(), timeout_ms: UNTIL_CANCELLED, by },
                until,
            ) {
                Err(error) if error.code == Code::Conflict && error != catalog::transactions::lost_error() => {
                    node.catch_up(deadline)?
                }
                prepared => break prepared?,
            }
        };
        let is_over = |state: &State| !state.schema.pending.has(id);
        let escorted = escort.map_or(Ok(()), |it| it.escort(id, &|| self.check_not_cancelled()));
        let Err(cause) = escorted.and_then(|()| self.wait_for(node, deadline, "the schema change", is_over)) else {
            return await_outcome(node, index, id, change.is_batch(), deadline);
        };
        let until = Deadline::after_ms(UNDO_MS);
        // The abort is refused if the change has just been committed.
        _ = with_cas_guard(Some(CasGuard::None), || {
            node.propose(Op::SchemaAbort { id, reason: cause.message.clone() }, until)
        });
        await_outcome(node, index, id, false, until)
            .map_err(|it| if it.code == Code::SchemaAborted { cause } else { it })
    }

    fn wait_for(&self, node: &Node, deadline: Deadline, what: &str, holds: impl Fn(&State) -> bool) -> Result<()> {
        node.wait_for(deadline, what, |state| {
            self.check_not_cancelled().map(|()| holds(state).then_some(())).transpose()
        })?
    }

    fn check_not_cancelled(&self) -> Result<()> {
        if self.is_cancelled.load(Relaxed) {
            Err(Error::new(Code::Cancelled, "the statement was stopped"))
        } else {
            Ok(())
        }
    }
}
