//! The interface through which a session runs its statements. Each call crosses to the tx thread at most once.

use futures::future::BoxFuture;
use model::Result;
use postgres::types::{Description, Field, Type};
use postgres::variables::TypedVariables;
use std::sync::Arc;

/// The instance as one session sees it. A session makes one call at a time. Dropping this rolls back its transaction.
///
/// A call that needs the transaction first lets a query whose rows are still unread run to its end, and fails if that
/// query does. The rows stay available.
pub trait SessionBackend: Send + Sync {
    /// A number that changes whenever the description of a statement may have changed.
    fn schema_version(&self) -> u64;

    /// Whether the cluster's format has schema changes in transactions.
    fn supports_transactional_ddl(&self) -> bool;

    /// Infers the types of a statement's parameters and result. `given` has the types that the client has chosen.
    fn describe(
        &self,
        text: Arc<str>,
        given: Vec<Type>,
        variables: TypedVariables,
    ) -> BoxFuture<'static, Result<Description>>;

    /// Runs a statement, which may also be COMMIT or another one that controls the open transaction.
    fn execute(&self, request: Request) -> BoxFuture<'static, Result<Response>>;

    /// Fails the open transaction, which releases what it has locked since its last savepoint.
    fn abort(&self) -> BoxFuture<'static, ()>;

    /// Rolls back the transaction, if one is open.
    fn roll_back(&self) -> BoxFuture<'static, ()>;

    /// Releases the session's advisory locks.
    fn unlock_all(&self) -> BoxFuture<'static, Result<()>>;

    /// Removes all channels of the session at once.
    fn unlisten_all(&self) -> BoxFuture<'static, Result<()>>;

    /// Makes the advisory locks of the open transaction survive its commit, until `release_kept_locks`. Returns whether
    /// it has kept any lock that was not kept already.
    fn keep_transaction_locks(&self) -> BoxFuture<'static, Result<bool>>;

    /// Releases the advisory locks that `keep_transaction_locks` has kept.
    fn release_kept_locks(&self) -> BoxFuture<'static, Result<()>>;

    /// Whether a schema change concerns only temporary objects, and can run within the open transaction.
    fn keeps_transaction(&self, text: Arc<str>) -> BoxFuture<'static, Result<bool>>;

    /// Does the work of `TemporarySchema::due_cleanup`. If this fails, the next statement tries again.
    fn clean_temporary_schema(&self) -> BoxFuture<'static, Result<()>>;

    /// Drops the session's temporary schema.
    fn discard_temporary_schema(&self) -> BoxFuture<'static, Result<()>>;
}

/// A statement to run, with its parameters and the session's settings.
pub struct Request {
    pub text: Arc<str>,
    pub parameters: Parameters,
    pub scope: TransactionScope,
    pub variables: TypedVariables,
    /// Whether the rows may be read in parts with long pauses. The timeout then applies only to the first ones.
    pub is_resumable: bool,
}

/// The parameters of one execution of a statement.
#[derive(Default)]
pub struct Parameters {
    /// The types of the statement's description; None if it was not described.
    pub types: Option<Arc<[Type]>>,
    /// The statement's text with a CAST around the parameters that need one: see `Description::typed_text`.
    pub typed_text: Option<Arc<str>>,
    /// Whether the session has the fields of the result from that description, and so ignores those of the response.
    pub has_fields: bool,
    /// The values as a MessagePack array; empty if the statement has no parameters.
    pub values: Vec<u8>,
}

/// The transaction in which a statement runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionScope {
    /// A transaction of its own, which has committed when the statement ends.
    Alone,
    /// A new transaction, with the modes in `Request::variables`. It stays open.
    Begin,
    /// The session's open transaction.
    Continue,
}

/// The result of a statement: a count, or its first rows.
pub enum Response {
    /// The number of changed rows.
    Count(u64),
    Rows {
        fields: Arc<[Field]>,
        first: RowBatch,
        /// The rows after the first batch; None if the statement has ended.
        rest: Option<Box<dyn RowStream>>,
    },
}

/// Some rows of a result.
#[derive(Default)]
pub struct RowBatch {
    /// Consecutive MessagePack arrays.
    pub bytes: Vec<u8>,
    pub count: usize,
}

/// The remaining rows of a query, which pauses while they are not read. Dropping this ends the query without an error.
pub trait RowStream: Send + Sync {
    /// Returns None once the query has ended successfully. Must not be called after that, or after an error.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<RowBatch>>>;
}
