//! Authorizes the statements of one user; `StatementAuthorization` keeps the state.

use super::ClusterAdapter;
use model::{RequiredRights, Result, Rights, TableId};
use postgres::session::ClientSession;
use sql::cluster::{Authorizer, Cluster, RequiredPrivilegesFn};
use std::sync::Arc;

impl Authorizer for ClusterAdapter {
    fn user(&self) -> String {
        self.admission.user().map_or_else(|| "admin".into(), |user| user.name.clone())
    }

    fn client_session(&self) -> Option<Arc<ClientSession>> {
        self.client_session.clone()
    }

    fn is_admin(&self) -> bool {
        self.admission.is_admin()
    }

    fn is_monitoring(&self) -> bool {
        crate::bridge::threads::is_reserved_thread()
    }

    fn admit(&self, needs: RequiredPrivilegesFn<'_>) -> Result<()> {
        self.admission.authorize(needs)
    }

    fn authorize(&self, needs: &[RequiredRights]) -> Result<()> {
        self.admission.authorize_additional(needs)
    }

    fn check_scans(&self, tables: &[TableId]) -> Result<()> {
        // UPDATE and DELETE scan their table, and INSERT its unique indexes, without the right to SELECT.
        tables.iter().try_for_each(|table| self.admission.check(*table, Rights::ALL))
    }

    fn as_role(&self, role: &str) -> Result<Option<Arc<dyn Cluster>>> {
        let snapshot = Arc::clone(&self.snapshot);
        Ok(Some(Arc::new(Self { snapshot, ..self.with_admission(self.admission.acting_as(role)?) })))
    }
}
