//! The privilege checks of a statement.

use super::{Cluster, Schema};
use model::{RequiredRights, Result, TableId};
use postgres::session::ClientSession;
use std::sync::Arc;

/// Authorizes statements for one user.
pub trait Authorizer: Send + Sync {
    /// The name of the calling user.
    fn user(&self) -> String;

    /// The session of the PostgreSQL client that sent the statement; None for the other protocols.
    fn client_session(&self) -> Option<Arc<ClientSession>>;

    /// Whether the user may do everything.
    fn is_admin(&self) -> bool;

    /// Whether a monitor lists or cancels other statements with this one, which therefore must not wait for them.
    fn is_monitoring(&self) -> bool {
        false
    }

    /// Authorizes a statement. Name resolution, privilege checks and execution all use one version of the schema, which
    /// `schema` returns until the next statement is admitted. The statement may use only the tables that `needs`
    /// resolves to.
    ///
    /// Errors: `AccessDenied`; `NoSuchTable` when a named table does not exist.
    fn admit(&self, needs: RequiredPrivilegesFn<'_>) -> Result<()>;

    /// Checks additional privileges for the running statement.
    ///
    /// Errors: as `admit`.
    fn authorize(&self, needs: &[RequiredRights]) -> Result<()>;

    /// Checks the tables that a plan scans against those that the statement was authorized for.
    ///
    /// Errors: `AccessDenied`.
    fn check_scans(&self, tables: &[TableId]) -> Result<()>;

    /// Returns the same cluster with `role` as the caller; None when that makes no difference.
    ///
    /// Errors: `AccessDenied` when the role no longer exists.
    fn as_role(&self, role: &str) -> Result<Option<Arc<dyn Cluster>>>;
}

/// Computes the rights that a statement needs, with its names resolved in the given schema.
pub type RequiredPrivilegesFn<'a> = &'a dyn Fn(&dyn Schema) -> Result<Vec<RequiredRights>>;
