//! Proposes the catalog changes of statements.

use super::ClusterAdapter;
use crate::access;
use crate::bridge;
use crate::host::Deadline;
use crate::host::audit;
use crate::node::{self, propose, schema_change};
use crate::query::placement;
use crate::query::temporary;
use crate::router::sequences;
use async_trait::async_trait;
use model::{AccessChange, Code, Result, SchemaChange, sqlstate};
use postgres::session::{Notice, Severity};
use sql::cluster::{CatalogWriter, PlacementStatement};
use std::sync::atomic::Ordering;
use std::time::Instant;

impl ClusterAdapter {
    /// Runs a function that proposes a catalog change for the statement, on the tx thread.
    async fn propose<T: Send + 'static>(&self, change: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        let (client, guard) = (self.client.clone(), self.once.clone().map(|once| once.guard));
        let propose = move || audit::with_client(client, || propose::with_cas_guard(guard, change));
        let proposed = bridge::on_tx_fiber(propose).await?;
        self.call.migration.has_changed_catalog.store(true, Ordering::Relaxed);
        Ok(proposed)
    }
}

#[async_trait]
impl CatalogWriter for ClusterAdapter {
    async fn change_schema(&self, change: SchemaChange, deadline: Instant) -> Result<()> {
        let by = self.role();
        let ends_leases = change.parts().iter().any(|it| matches!(it, SchemaChange::Sequence(it) if it.ends_leases()));
        let (client, routine_call) = (self.client_session.clone(), self.call.key().filter(|_| self.is_for_body));
        access::temporary::check_change(client.as_deref(), &change)?;
        let change = move || {
            let propose = || schema_change::propose_and_wait(change, by, Deadline::at(deadline));
            let (has_changed_temporary, result) = temporary::track(client.as_deref(), propose);
            // A routine goes on in its transaction, and a restart of its call would meet the change.
            if let Some(Ok(statement)) = routine_call.filter(|_| has_changed_temporary).map(|it| it.failed_statement())
            {
                statement.mark_not_restartable();
            }
            result?;
            if ends_leases { sequences::await_end_of_leases(node::get()?, Deadline::at(deadline)) } else { Ok(()) }
        };
        self.propose(change).await?;
        // The rest of the statement may use the objects that it has just created.
        self.admission.reauthorize()
    }

    async fn change_access(&self, change: AccessChange, deadline: Instant) -> Result<()> {
        let by = self.role();
        let propose =
            |change| self.propose(move || access::change::propose_and_wait(change, by, Deadline::at(deadline)));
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
        let by = self.role();
        self.propose(move || placement::execute_statement(&statement, by, Deadline::at(deadline))).await
    }
}
