//! The authorization of a running statement: one version of the schema, and the tables that the statement may use.
//!
//! Privileges are checked by the names in a statement before anything runs. During execution, each table that is
//! scanned or written is checked against the tables that those names resolved to. So a name that the two steps resolve
//! differently is rejected.

use super::schema::{self, CatalogSchema};
use crate::access::{self, Caller, temporary};
use crate::host::Session;
use catalog::access::{AuthorizedTables, Identity};
use model::{Code, DatabaseId, Error, RequiredRights, Result, Rights, TableId, TransactionId};
use postgres::session::ClientSession;
use sql::cluster::{BodyOptions, PathOverrides, RequiredPrivilegesFn};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The authorization state of one statement. The default, for `admin` and internal statements, allows everything.
#[derive(Default)]
pub struct StatementAuthorization {
    user: Option<Caller>,
    pub database: DatabaseId,
    /// The session of a PostgreSQL client, which determines the system tables that the statement sees.
    client: Option<Arc<ClientSession>>,
    /// The transaction of a fragment, whose schema changes it sees.
    transaction: Option<TransactionId>,
    /// The number of triggers within which the statement runs.
    trigger_depth: usize,
    path_overrides: PathOverrides,
    admitted: Mutex<Option<Admitted>>,
}

struct Admitted {
    schema: Arc<CatalogSchema>,
    needs: Vec<RequiredRights>,
    permits: AuthorizedTables,
}

/// An administrator has all rights, but a view or a SECURITY DEFINER function still reads with those of its owner.
/// It cannot use the temporary objects of other sessions either.
///
/// Errors: `AccessDenied`, `Unsupported`. Other errors in the statement are left to its execution.
fn check_owners(schema: &CatalogSchema, needs: RequiredPrivilegesFn<'_>, client: Option<&ClientSession>) -> Result<()> {
    let state = &schema.state;
    let has_temporary = state.schema.namespaces.temporary().next().is_some();
    if state.schema.views.is_empty() && state.schema.routines.is_empty() && !has_temporary {
        return Ok(());
    }
    let needs = needs(schema).unwrap_or_default();
    temporary::check_needs(client, &needs)?;
    for need in needs {
        match state.authorize(&Identity::admin(), &[need]) {
            Err(error) if error.code == Code::AccessDenied => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

impl StatementAuthorization {
    /// Creates the state for a statement of a session.
    ///
    /// Errors: `AccessDenied` when its user was dropped.
    pub fn of_session(session: &Session) -> Result<Self> {
        let (user, client) = (access::caller(session)?, session.client_session().cloned());
        Ok(Self { user, client, database: session.database(), ..Self::default() })
    }

    pub fn of_fragment(database: DatabaseId, transaction: Option<TransactionId>) -> Self {
        Self { database, transaction, ..Self::default() }
    }

    /// The state for another statement of the same session. None stands for a user that may do everything.
    fn for_user(&self, user: Option<Caller>) -> Self {
        Self { user, client: self.client.clone(), database: self.database, ..Self::default() }
    }

    fn newest(&self) -> Result<Arc<CatalogSchema>> {
        let draft = || self.transaction.or_else(|| *self.client.as_ref()?.draft());
        schema::of_transaction(self.database, draft).ok_or_else(schema::not_ready_error)
    }

    pub fn with_trigger_depth(self, trigger_depth: usize) -> Self {
        Self { trigger_depth, ..self }
    }

    /// Sets the effects on the search path within a body that a statement with the state `caller` runs.
    pub fn with_path_of_body(self, caller: &Self, body: BodyOptions<'_>) -> Self {
        Self { path_overrides: caller.path_overrides.within(body), ..self }
    }

    /// Returns the state for another statement of the same user, which leaves this one's permits as they are.
    pub fn for_next_statement(&self) -> Self {
        self.for_user(self.user.clone())
    }

    pub fn user(&self) -> Option<&Caller> {
        self.user.as_ref()
    }

    pub fn is_admin(&self) -> bool {
        self.restricted().is_none()
    }

    /// The user, unless it may do everything.
    fn restricted(&self) -> Option<&Caller> {
        self.user().filter(|user| !user.identity.is_admin())
    }

    fn admitted(&self) -> MutexGuard<'_, Option<Admitted>> {
        self.admitted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the schema in which the statement was authorized; before that, the newest schema as the user may see it.
    pub fn schema(&self) -> Arc<CatalogSchema> {
        if let Some(admitted) = &*self.admitted() {
            return Arc::clone(&admitted.schema);
        }
        let schema = self.newest().unwrap_or_else(|_| Arc::new(CatalogSchema::empty()));
        match (self.restricted(), self.client.as_ref()) {
            (None, None) if self.trigger_depth == 0 && self.path_overrides.setting.is_none() => schema,
            _ => self.visible(&schema),
        }
    }

    fn visible(&self, schema: &CatalogSchema) -> Arc<CatalogSchema> {
        let identity = self.restricted().map(|user| &user.identity);
        let visible = schema.visible_to(identity, self.client.as_ref());
        Arc::new(visible.with_trigger_depth(self.trigger_depth).with_path_overrides(self.path_overrides.clone()))
    }

    /// Authorizes a statement in the newest schema, and drops the permits of the previous statement.
    ///
    /// Errors: those of `needs` and of `Caller::authorize`.
    pub fn authorize(&self, needs: RequiredPrivilegesFn<'_>) -> Result<()> {
        let Some(user) = self.restricted() else {
            return self.newest().map_or(Ok(()), |schema| check_owners(&schema, needs, self.client.as_deref()));
        };
        *self.admitted() = None;
        let schema = self.visible(&*self.newest()?);
        let needs = needs(&*schema)?;
        temporary::check_needs(self.client.as_deref(), &needs)?;
        let permits = user.authorize(&schema.state, &needs)?;
        *self.admitted() = Some(Admitted { schema, needs, permits });
        Ok(())
    }

    /// Authorizes the statement again after it has changed the schema.
    ///
    /// Errors: as `authorize`.
    pub fn reauthorize(&self) -> Result<()> {
        let needs = self.admitted().take().map(|admitted| admitted.needs);
        needs.map_or(Ok(()), |needs| self.authorize(&|_| Ok(needs.clone())))
    }

    /// Checks additional privileges in the statement's schema, and allows it to use their tables.
    ///
    /// Errors: those of `Caller::authorize`.
    pub fn authorize_additional(&self, needs: &[RequiredRights]) -> Result<()> {
        temporary::check_needs(self.client.as_deref(), needs)?;
        let Some(user) = self.restricted() else { return Ok(()) };
        let permits = user.authorize(&self.schema().state, needs)?;
        if let Some(admitted) = &mut *self.admitted() {
            admitted.permits.extend(permits);
        }
        Ok(())
    }

    /// Checks that the statement was authorized for at least one of these rights on a table.
    ///
    /// Errors: `AccessDenied`.
    pub fn check(&self, table: TableId, any_of: Rights) -> Result<()> {
        let Some(user) = self.restricted() else { return Ok(()) };
        if self.admitted().as_ref().is_some_and(|admitted| !admitted.permits.rights_on(table).and(any_of).is_empty()) {
            return Ok(());
        }
        let schema = self.schema();
        let known = schema.state.schema.table_by_id(table);
        // Every user may read `_pico_task`, which is a view of an internal table. No statement can name that table.
        if any_of.has(Rights::SELECT) && known.is_some_and(|table| table.is_internal()) {
            return Ok(());
        }
        let name = known.map_or("", |table| table.name.as_str());
        let message = format!("the statement of user \"{}\" was not authorized for table \"{name}\"", user.name);
        Err(Error::new(Code::AccessDenied, message)
            .with_hint("if a view or a function reads the table, CREATE OR REPLACE it"))
    }

    /// Returns the authorization state for a routine's body that runs with its owner's privileges.
    ///
    /// Errors: `NoSuchRole`, `AccessDenied` when there is no such role any more.
    pub fn acting_as(&self, role: &str) -> Result<Self> {
        Ok(self.for_user(Caller::acting_as(&self.newest()?.state, role)?))
    }
}
