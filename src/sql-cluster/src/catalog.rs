//! Changing the catalog: definitions, users and privileges, tiers and placement rules.

use async_trait::async_trait;
use model::{AccessChange, PlacementChange, Result, SchemaChange};
use std::time::Instant;

/// Changes the catalog as one user.
#[async_trait]
pub trait CatalogWriter: Send + Sync {
    /// Applies a schema change; returns when every online instance has applied it.
    async fn change_schema(&self, change: SchemaChange, deadline: Instant) -> Result<()>;

    /// Changes users, roles or privileges as the caller; returns when every instance has applied the change.
    async fn change_access(&self, change: AccessChange, deadline: Instant) -> Result<()>;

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
