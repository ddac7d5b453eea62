//! Proposes the catalog changes of statements.

use super::ClusterAdapter;
use crate::access;
use crate::bridge;
use crate::host::Deadline;
use crate::host::audit;
use crate::node::cancellable_change::CancellableChange;
use crate::node::standard_bodies::rival_drafts;
use crate::node::{self, propose, schema_change};
use crate::query::databases::Requester;
use crate::query::placement;
use crate::query::schema;
use crate::query::temporary;
use crate::router::coordinator::table_locks::{ChangeLocks, LockedChange, implicit_locks, may_need_locks};
use crate::router::sequences;
use async_trait::async_trait;
use catalog::transactions::{DraftChange, busy_error, lost_error};
use catalog::{CasGuard, State};
use model::database::{self, DatabaseChange};
use model::{AccessChange, Code, Error, RequiredRights, Result, SchemaChange, sqlstate};
use postgres::session::{Notice, Severity};
use sql::cluster::{CatalogWriter, PlacementStatement, Schema};
use sql::front::open_cursors::{forbidden_statement, needs_of_cursors};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

fn is_busy(error: &Error) -> bool {
    error.code == Code::LockNotAvailable && error.message == busy_error().message
}

impl ClusterAdapter {
    /// Runs a function that proposes a catalog change for the statement, on the tx thread.
    async fn propose<T: Send + 'static>(&self, change: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        let (client, guard) = (self.client.clone(), self.once.clone().map(|once| once.guard));
        let (key, database) = (self.call.key(), self.admission.database);
        let change = move || propose::in_database(database, change);
        let holder = move || key?.failed_statement().ok()?.transaction.lock_holder().map(CasGuard::LockHolder);
        let propose = move || audit::with_client(client, || propose::with_cas_guard(guard.or_else(holder), change));
        self.call.snapshot_catalog().inspect(|it| it.note_own_change());
        let proposed = bridge::on_tx_fiber(propose).await?;
        self.call.migration.has_changed_catalog.store(true, Ordering::Relaxed);
        Ok(proposed)
    }

    /// Returns a function for the tx thread, which aborts the schema change of a statement that was stopped. It
    /// returns whether there was one, and nothing of it is applied.
    pub fn change_canceller(&self) -> impl FnOnce() -> bool + use<> {
        let call = Arc::clone(&self.call);
        move || call.first_change.get().is_some_and(|change| change.cancel())
    }

    fn requester(&self) -> Requester {
        Requester { role: self.role(), database: self.admission.database, pid: self.pid }
    }

    /// Errors: `InUse` if a cursor of the transaction reads a table that the change needs for itself.
    fn check_no_open_cursor(&self, change: &SchemaChange) -> Result<()> {
        let (Some(client), schema) = (&self.client_session, self.admission.schema()) else { return Ok(()) };
        for (table, _) in schema.state.used_tables(&needs_of_cursors(client, &*sql::cluster::DataReader::schema(self)))
        {
            let mut parts = change.parts().iter().filter(|part| part.object_name() == table.name);
            if let Some(statement) = parts.find_map(forbidden_statement) {
                let message = format!("cannot {statement} \"{}\" while a cursor of this session reads it", table.name);
                return Err(
                    Error::precise(Code::InUse, sqlstate::OBJECT_IN_USE, message).with_hint("CLOSE the cursor first")
                );
            }
        }
        Ok(())
    }

    async fn add_to_draft(&self, change: DraftChange, deadline: Instant) -> Result<()> {
        if let DraftChange::Schema(change) = &change {
            self.check_no_open_cursor(change)?;
        }
        let session = self.client_session.clone().ok_or_else(|| Error::internal("a draft has no session"))?;
        let (call, client, by) = (Arc::clone(&self.call), self.client.clone(), self.role());
        let view = Arc::clone(&self.admission.schema().state);
        self.on_own_fiber(move |statement| {
            audit::with_client(client, || statement.add_to_draft(&session, change, by, &view, Deadline::at(deadline)))?;
            call.follow(statement);
            Ok(())
        })
        .await
    }

    /// Makes a schema change that commits by itself, once no transaction is in its way.
    async fn change_online(&self, change: SchemaChange, deadline: Instant) -> Result<()> {
        let (by, schema) = (self.role(), self.admission.schema());
        let is_first = self.client_session.is_some()
            && schema.supports_table_locks()
            && !self.call.migration.has_changed_catalog.load(Ordering::Relaxed);
        let first = is_first.then(|| Arc::clone(self.call.first_change.get_or_init(Arc::default)));
        if !rival_drafts(&change, &schema.state).is_empty() {
            let (change, state) = (change.clone(), Arc::clone(&schema.state));
            self.on_own_fiber(move |it| it.await_rival_drafts(&change, &state, Deadline::at(deadline))).await?;
        }
        loop {
            let mut locks = self.lock_for_change(&change, deadline).await?;
            locks
                .iter_mut()
                .filter(|_| self.call.has_change_deadlocked.load(Ordering::Relaxed))
                .for_each(ChangeLocks::keep_until_commit);
            match self.try_change_online(change.clone(), first.clone(), locks, deadline).await {
                // A transaction that the commit waited for has a schema change of its own. This one was undone for it.
                Err(error) if error.code == Code::Deadlock => {
                    self.call.has_change_deadlocked.store(true, Ordering::Relaxed)
                }
                Err(error) if is_busy(&error) => {
                    let (change, state) = (change.clone(), Arc::clone(&schema.state));
                    self.on_own_fiber(move |it| it.await_blockers(&change, by, &state, Deadline::at(deadline))).await?;
                }
                result => return result,
            }
        }
    }

    /// Waits for the transactions that a change would fail, if the session's setting asks for that.
    async fn lock_for_change(&self, change: &SchemaChange, deadline: Instant) -> Result<Option<ChangeLocks>> {
        let (by, schema) = (self.role(), self.admission.schema());
        let client = self.client_session.clone().filter(|it| !it.variables().current().commits_before_schema_change);
        let Some(client) = client.filter(|_| schema.supports_table_locks() && may_need_locks(change)) else {
            return Ok(None);
        };
        let (change, state) = (change.clone(), Arc::clone(&schema.state));
        self.on_own_fiber(move |it| it.lock_for_change(&client, &change, by, &state, Deadline::at(deadline))).await
    }

    async fn try_change_online(
        &self,
        change: SchemaChange,
        first: Option<Arc<CancellableChange>>,
        locks: Option<ChangeLocks>,
        deadline: Instant,
    ) -> Result<()> {
        let by = self.role();
        let ends_leases = change.parts().iter().any(|it| matches!(it, SchemaChange::Sequence(it) if it.ends_leases()));
        let (client, routine_call) = (self.client_session.clone(), self.call.key().filter(|_| self.is_for_body));
        let key = self.call.key();
        let change = move || {
            let (statement, until) = (key.and_then(|key| key.failed_statement().ok()), Deadline::at(deadline));
            let run = || match (&locks, &statement, first) {
                (Some(locks), Some(statement), first) => {
                    let locked = LockedChange { statement, locks };
                    let result = first.unwrap_or_default().run(change, by, Some(&locked), until);
                    locked.unlock();
                    result
                }
                (Some(_), None, _) => Err(Error::new(Code::Cancelled, "the statement has ended")),
                (None, _, Some(first)) => first.run(change, by, None, until),
                (None, _, None) => schema_change::propose_and_wait(change, by, until),
            };
            let propose = || match &statement {
                // A change with locks has awaited its turn before taking them.
                Some(statement) if locks.is_none() => statement.behind_pending_change(run),
                _ => run(),
            };
            let (has_changed_temporary, result) = temporary::track(client.as_deref(), propose);
            // A routine goes on in its transaction, and a restart of its call would meet the change.
            if let Some(Ok(statement)) = routine_call.filter(|_| has_changed_temporary).map(|it| it.failed_statement())
            {
                statement.mark_not_restartable();
            }
            result?;
            if ends_leases { sequences::await_end_of_leases(node::get()?, Deadline::at(deadline)) } else { Ok(()) }
        };
        self.propose(change).await
    }
}

#[async_trait]
impl CatalogWriter for ClusterAdapter {
    async fn lock_used_tables(&self, needs: &[RequiredRights], is_query: bool, deadline: Instant) -> Result<bool> {
        let Some(locks) = self.call.weak_locks.as_ref().filter(|_| !needs.is_empty()) else { return Ok(false) };
        let (schema, newest) = (self.admission.schema(), || schema::current().map(|it| Arc::clone(&it.state)));
        let busy = schema
            .state
            .used_tables(needs)
            .into_iter()
            .flat_map(|(table, rights)| implicit_locks(table, rights, is_query))
            .find(|(target, mode)| !locks.try_take(*target, *mode, newest));
        let Some((target, mode)) = busy else { return Ok(false) };
        self.on_own_fiber(move |it| it.take_weak_lock(target, mode, Deadline::at(deadline))).await.map(|()| true)
    }

    fn has_transactional_ddl(&self) -> bool {
        let client = self.client_session.as_ref();
        let Some((client, schema)) = client.zip(client.and_then(|it| schema::of_client(it))) else { return false };
        let is_in_transaction = (self.call.is_interactive || self.is_for_body) && !self.call.is_bound;
        schema.has_draft()
            || is_in_transaction
                && schema.supports_table_locks()
                && !client.variables().current().commits_before_schema_change
    }

    async fn change_schema(&self, change: SchemaChange, deadline: Instant) -> Result<()> {
        access::temporary::check_change(self.client_session.as_deref(), &change)?;
        match self.has_transactional_ddl() {
            true => match self.add_to_draft(DraftChange::Schema(Box::new(change.clone())), deadline).await {
                Err(refusal) if self.commits_early_for(&refusal) => {
                    self.between_transactions(self.change_online(change, deadline), deadline).await?
                }
                added => added?,
            },
            false => self.change_online(change, deadline).await?,
        }
        // The rest of the statement may use the objects that it has just created.
        self.admission.reauthorize()
    }

    /// An ended statement can take no locks, so this waits only for those in the catalog, which may still be its own.
    async fn undo_schema_change(&self, change: SchemaChange, deadline: Instant) -> Result<()> {
        loop {
            let version = bridge::on_tx(|| Ok(node::get()?.state().version)).await?;
            match self.try_change_online(change.clone(), None, None, deadline).await {
                Err(error) if is_busy(&error) || error == lost_error() => {
                    let has_changed = move |state: &State| (state.version > version).then_some(());
                    let wait = move || node::get()?.wait_for(Deadline::at(deadline), "a table lock", has_changed);
                    bridge::on_own_fiber("pico_undo", wait).await?;
                }
                result => return result,
            }
        }
    }

    async fn change_database(&self, change: DatabaseChange, force: bool, deadline: Instant) -> Result<()> {
        if self.call.is_interactive || self.call.is_bound || self.is_for_body {
            return Err(database::in_transaction_error());
        }
        let (requester, checked) = (self.requester(), change.clone());
        self.on_own_fiber(move |_| requester.prepare(&checked, force, Deadline::at(deadline))).await?;
        let first = Arc::clone(self.call.first_change.get_or_init(Arc::default));
        self.propose(move || {
            first.run(SchemaChange::Database(change), requester.role, None, Deadline::at(deadline))?;
            schema_change::await_definitions(node::get()?, Deadline::at(deadline))
        })
        .await
    }

    async fn change_access(&self, change: AccessChange, deadline: Instant) -> Result<()> {
        if let AccessChange::AlterDatabase { .. } = change {
            let (requester, checked) = (self.requester(), change.clone());
            self.on_own_fiber(move |_| requester.prepare_alteration(&checked, Deadline::at(deadline))).await?;
        }
        let by = self.role();
        let propose = |change| async move {
            match self.has_transactional_ddl() {
                true => self
                    .add_to_draft(DraftChange::Access(Box::new(change)), deadline)
                    .await
                    .and_then(|()| self.admission.reauthorize()),
                false => {
                    self.propose(move || access::change::propose_and_wait(change, by, Deadline::at(deadline))).await
                }
            }
        };
        match (propose(change.clone()).await, &self.client_session) {
            // Tarantool's limit on users does not concern the PostgreSQL port.
            (Err(error), Some(client)) if error.code == Code::LimitExceeded => {
                let message = format!("the user can log in only on the PostgreSQL and HTTP ports: {}", error.message);
                let reduced = self.admission.schema().state.access.without_iproto_login(&change);
                propose(reduced.ok_or(error)?).await?;
                client.notify(Notice { severity: Severity::Warning, sqlstate: sqlstate::WARNING, message });
                Ok(())
            }
            (result, _) => result,
        }
    }

    async fn change_placement(&self, statement: PlacementStatement, deadline: Instant) -> Result<Vec<String>> {
        let is_in_transaction = self.has_transactional_ddl() && self.call.is_interactive && !statement.is_dry_run;
        let by = self.role();
        let change = self.propose(move || placement::execute_statement(&statement, by, Deadline::at(deadline)));
        match is_in_transaction {
            true if !self.allows_early_commit() => Err(postgres::control::schema_change_in_transaction_error()),
            // A routine has already committed.
            true if !self.is_for_body => self.between_transactions(change, deadline).await,
            _ => change.await,
        }
    }
}
