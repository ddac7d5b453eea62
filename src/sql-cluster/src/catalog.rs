//! Changing the catalog: definitions, users and privileges, tiers and placement rules.

use async_trait::async_trait;
use model::database::DatabaseChange;
use model::{AccessChange, PlacementChange, RequiredRights, Result, SchemaChange};
use std::time::Instant;

/// Changes the catalog as one user.
#[async_trait]
pub trait CatalogWriter: Send + Sync {
    /// Applies a schema change; returns when every online instance has applied it.
    async fn change_schema(&self, change: SchemaChange, deadline: Instant) -> Result<()>;

    /// Like `change_schema`, for a change that undoes a step of a statement which may have ended.
    async fn undo_schema_change(&self, change: SchemaChange, deadline: Instant) -> Result<()> {
        self.change_schema(change, deadline).await
    }

    /// Changes users, roles or privileges as the caller; returns when every instance has applied the change.
    async fn change_access(&self, change: AccessChange, deadline: Instant) -> Result<()>;

    /// Creates or drops a database. With `force`, a drop ends the sessions that are in its way.
    async fn change_database(&self, _: DatabaseChange, _force: bool, _deadline: Instant) -> Result<()> {
        Err(model::Error::new(model::Code::Unsupported, "only a cluster can have several databases"))
    }

    /// Takes the weak locks on the tables that a statement's privileges refer to. Returns whether it had to wait, after
    /// which the names may mean other tables.
    async fn lock_used_tables(&self, _: &[RequiredRights], _is_query: bool, _deadline: Instant) -> Result<bool> {
        Ok(false)
    }

    /// Whether changes of the schema and of privileges become part of the statement's transaction.
    fn has_transactional_ddl(&self) -> bool {
        false
    }

    /// Changes tiers or rules as the caller. Returns warnings, or the plan of a dry run.
    async fn change_placement(&self, statement: PlacementStatement, deadline: Instant) -> Result<Vec<String>>;
}

/// A change of tiers or rules.
#[derive(Clone, Debug, PartialEq)]
pub struct PlacementStatement {
    pub change: PlacementChange,
    /// WAIT APPLIED GLOBALLY: it returns when the rows have moved.
    pub waits: bool,
    pub timeout_ms: Option<u64>,
    /// EXPLAIN: only reports which rows would move.
    pub is_dry_run: bool,
}
