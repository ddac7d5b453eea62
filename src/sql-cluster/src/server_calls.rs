//! The calls that a query makes on its statement's own instance: those of the SQL functions that act on sessions and
//! advisory locks, and those of interpreted functions.

use async_trait::async_trait;
use model::TableId;
use model::table_lock::TableLockMode;
use model::{ColumnType, Result, Value};
use postgres::notifications::ChannelAction;

/// Calls that share their preparation. Nothing else may read rows or change the session between them.
#[async_trait]
pub trait CallSeries: Send + Sync {
    /// Calls the function with this name in the catalog, with a value for each input. Returns rows of the types of
    /// `columns`: exactly one, unless the function returns a set.
    ///
    /// Errors: those of the function.
    async fn call(
        &mut self,
        function: &str,
        arguments: Vec<Value>,
        columns: &[(String, ColumnType)],
    ) -> Result<Vec<Vec<Value>>>;
}

/// Runs interpreted functions for a query. The front end implements this, because they execute statements.
#[async_trait]
pub trait FunctionCaller: Sync {
    fn begin_calls(&self) -> Box<dyn CallSeries + '_>;

    /// Must precede calls of `pg_notify`. They count as writes, which a statement undoes before it is computed again.
    fn before_notification(&self);

    /// Must follow each call that has returned true. A statement releases its session's advisory locks before it is
    /// computed again.
    fn after_server_call(&self, call: &ServerCall);

    /// Called before calls that run statements or wait for other sessions. `resume_query` follows them.
    async fn pause_query(&self) {}

    /// Called after a series of calls, before the query goes on.
    async fn resume_query(&self) -> Result<()>;
}

/// An advisory lock in one of its two modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdvisoryLock {
    /// The first key, if there are two. The second then fits in an `i32`.
    pub first: Option<i32>,
    pub key: i64,
    pub is_shared: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerCall {
    Lock { lock: AdvisoryLock, is_for_transaction: bool, waits: bool },
    LockTable { table: TableId, mode: TableLockMode, waits: bool },
    Unlock(AdvisoryLock),
    UnlockAll,
    Cancel { pid: i32 },
    Terminate { pid: i32, wait_ms: u64 },
    Channels(Vec<ChannelAction>),
}
