//! Makes changes of the schema and of privileges within a transaction, as the steps of its draft.

use super::StatementScope;
use super::table_locks::{Waiting, owner_of};
use crate::access;
use crate::host::{Deadline, failpoint};
use crate::node::standard_bodies::{has_same_bodies, rival_drafts};
use crate::node::turn::Turn;
use crate::node::{self, schema_change};
use catalog::State;
use catalog::transactions::{Action, DraftChange, QueuedChange, StepRequest};
use model::{Code, Error, Result, RoleId, SchemaChange, TransactionId};
use postgres::session::ClientSession;
use std::sync::Arc;

/// The limit on a draft's steps times the tables. The time of a replay grows with both, and it does not yield.
const REPLAY_COST_MAX: usize = 5_000_000;

/// The error on which a statement is compiled again.
fn outdated_error() -> Error {
    Error::new(Code::SchemaChanged, "the schema was changed while the statement waited for another transaction")
}

/// Whether the relations that a change names are the same in two states. It was compiled for their columns.
pub(super) fn has_same_tables(change: &SchemaChange, a: &State, b: &State) -> bool {
    let versions = |it: &State, name: &str| {
        (it.schema.tables.get(name).map(|it| it.version), it.schema.views.get(name).map(|it| it.version))
    };
    let is_same = |part: &SchemaChange| {
        let read = if let SchemaChange::CreateView { view, .. } = part { &view.uses[..] } else { &[] };
        read.iter().map(String::as_str).chain([part.object_name()]).all(|name| versions(a, name) == versions(b, name))
    };
    change.parts().iter().all(is_same) && has_same_bodies(change, a, b)
}

fn check_replay_cost(view: &State, id: TransactionId) -> Result<()> {
    let (steps, tables) = (view.transactions.draft_of(id).map_or(0, |it| it.steps.len()), view.schema.tables.len());
    if steps * tables < REPLAY_COST_MAX {
        return Ok(());
    }
    let message = format!("with {tables} tables, a transaction makes at most {steps} schema changes");
    Err(Error::new(Code::LimitExceeded, message).with_hint("split it into several transactions"))
}

impl StatementScope {
    /// Adds a change to the draft. It was compiled for `view`. Returns when all instances have it.
    ///
    /// Errors: those of the change and of its locks; `SchemaChanged` when the statement must be compiled again.
    pub fn add_to_draft(
        &self,
        client: &Arc<ClientSession>,
        change: DraftChange,
        by: RoleId,
        view: &State,
        deadline: Deadline,
    ) -> Result<()> {
        self.check_writable()?;
        self.open(deadline)?;
        self.check_constraints(deadline)?;
        let (node, transaction) = (node::get()?, &self.transaction);
        check_replay_cost(view, transaction.current_id())?;
        match &change {
            DraftChange::Schema(change) => schema_change::check(change, view)?,
            DraftChange::Access(change) => access::change::check(change, view)?,
        }
        let written = transaction.weak_locks.written_tables();
        let request = StepRequest { change, by, database: view.database(), written };
        let index = loop {
            self.prepare_step(client, &request, view, deadline)?;
            failpoint::trigger("draft.locked");
            match self.propose_action(client, Action::Stage(Box::new(request.clone())), deadline) {
                Err(error) if error.code == Code::LockNotAvailable => node.catch_up(deadline)?,
                proposed => break proposed?,
            }
        };
        self.await_step(index, deadline)?;
        failpoint::trigger("draft.staged");
        // The query that validates a constraint must see the newest rows.
        match &request.change {
            DraftChange::Schema(change) if !change.requested_validations().is_empty() => transaction.suspend_snapshot(),
            _ => transaction.resume_snapshot(),
        }
        Ok(())
    }

    /// Takes the locks of a step, and waits until nothing else is in its way. It was compiled for `view`.
    fn prepare_step(
        &self,
        client: &Arc<ClientSession>,
        request: &StepRequest,
        view: &State,
        deadline: Deadline,
    ) -> Result<()> {
        let (node, id) = (node::get()?, self.transaction.current_id());
        let turn = Turn::new(request.database, QueuedChange::Step { id, request });
        loop {
            self.await_turn(&turn, deadline)?;
            let state = node.state().in_database(request.database);
            let now = state.view(id);
            if matches!(&request.change, DraftChange::Schema(change) if !has_same_tables(change, view, &now)) {
                return Err(outdated_error());
            }
            if let DraftChange::Schema(change) = &request.change {
                self.await_rival_drafts(change, &state, deadline)?;
            }
            // IF EXISTS and IF NOT EXISTS were evaluated before the wait.
            let is_outdated = now.schema.version != view.schema.version;
            let planned =
                state.plan_step(id, 0, request).map_err(|it| if is_outdated { outdated_error() } else { it })?;
            if !planned.missing_locks.is_empty() {
                for (target, mode) in planned.missing_locks {
                    self.take_lock(client, target, mode, true, deadline)?;
                }
                continue;
            }
            match &state.blockers_of_step(id, &planned)[..] {
                [] => return self.settle_deferred_checks(&now.schema, &planned.after.schema, deadline),
                blockers => self.await_transactions(&state, blockers, deadline)?,
            }
        }
    }

    fn await_step(&self, index: u64, deadline: Deadline) -> Result<()> {
        let node = node::get()?;
        if let Some(change) = node.state().schema.prepared.get(&index).copied() {
            let reason = node.wait_for(deadline, "the schema change", |it| it.schema.finished.get(&change).cloned())?;
            reason.map_or(Ok(()), |reason| Err(model::abort_reason::to_error(&reason)))?;
            if node.state().schema.may_have_overtaken(change) {
                schema_change::await_spaces(node, deadline).map_err(|error| self.fail_if_unknown(error))?;
            }
        }
        schema_change::await_catalog(node, deadline).map_err(|error| self.fail_if_unknown(error))?;
        self.check()
    }

    /// Waits until one of these transactions has given up any of the locks or steps that it has in `state`.
    fn await_transactions(&self, state: &State, ids: &[TransactionId], deadline: Deadline) -> Result<()> {
        let (node, waiting, mut last) = (node::get()?, Waiting::new(self, None, true, deadline), state.clone());
        loop {
            waiting.await_catalog(&last, ids.iter().map(|id| owner_of(state, *id)).collect(), false)?;
            last = State::clone(&node.state());
            if ids.iter().any(|id| last.transactions.has_receded(*id, &state.transactions)) {
                return Ok(());
            }
        }
    }

    /// Waits for one of the `rival_drafts` of a change, if it has any.
    ///
    /// Errors: those of a wait for a lock; `SchemaChanged` after the wait.
    pub fn await_rival_drafts(&self, change: &SchemaChange, state: &State, deadline: Deadline) -> Result<()> {
        let mut rivals = rival_drafts(change, state);
        rivals.retain(|id| Some(*id) != self.transaction.lock_holder());
        if rivals.is_empty() {
            return Ok(());
        }
        self.await_transactions(state, &rivals, deadline).and_then(|()| Err(outdated_error()))
    }

    /// Waits for the transactions whose locks or drafts have made the catalog refuse a change outside any draft.
    /// `compiled_for` is the state in which the change was first proposed.
    ///
    /// Errors: those of a wait for a lock; `SchemaChanged` when the statement must be compiled again.
    pub fn await_blockers(
        &self,
        change: &SchemaChange,
        by: RoleId,
        compiled_for: &State,
        deadline: Deadline,
    ) -> Result<()> {
        let node = node::get()?;
        node.catch_up(deadline)?;
        loop {
            let state = node.state().in_database(compiled_for.database());
            match &state.blockers_of_change(self.transaction.lock_holder(), by, change)[..] {
                [] if has_same_tables(change, compiled_for, &state) => return Ok(()),
                [] => return Err(outdated_error()),
                blockers => self.await_transactions(&state, blockers, deadline)?,
            }
        }
    }

    /// Runs a commit. If that installs a draft, it returns when all instances use the new definitions and privileges.
    pub(super) fn committing_draft(&self, deadline: Deadline, commit: impl FnOnce() -> Result<()>) -> Result<()> {
        if !self.transaction.has_draft() {
            return commit();
        }
        let node = node::get()?;
        let (before, view) = (node.state(), node.state().view(self.transaction.current_id()));
        commit()?;
        schema_change::await_definitions(node, deadline)?;
        if node.state().access.version == before.access.version {
            return Ok(());
        }
        let has_new_logins = view.access.logins_version != before.access.logins_version;
        access::change::await_applied(node, node.state().index, has_new_logins, deadline)
    }
}
