//! Makes one transaction of a schema statement that runs by itself and needs several steps.

use super::Execution;
use model::Result;
use model::temporary::is_temporary;
use sql_cluster::{BodyOptions, Cluster, Schema};
use std::sync::Arc;

/// Whether a transaction can make any change to a table, and other sessions can use it.
fn fits_draft(name: &str, schema: &dyn Schema) -> bool {
    !is_temporary(name)
        && schema.table(name).is_none_or(|table| {
            let parents = table.constraints.foreign_keys.iter().map(|key| key.parent);
            let mut related = parents.chain(table.constraints.referenced_by.iter().copied()).chain([table.id]);
            related.all(|id| schema.table_by_id(id).is_some_and(|it| !it.is_global()))
        })
}

impl Execution<'_> {
    /// Returns a cluster whose schema changes commit only with the statement, as those of DO do. None if that is so
    /// already, or if the session or the changed tables do not allow it. `after` is the schema after the statement.
    pub(super) fn in_own_transaction(&self, tables: &[&str], after: &dyn Schema) -> Result<Option<Arc<dyn Cluster>>> {
        let fits = |name: &&str| fits_draft(name, &*self.cluster.schema()) && fits_draft(name, after);
        if self.cluster.client_session().is_none() || self.cluster.has_transactional_ddl() || !tables.iter().all(fits) {
            return Ok(None);
        }
        let body = self.cluster.for_body(BodyOptions { owner: None, trigger_depth: 0, search_path: None })?;
        body.admit(&|_| Ok(Vec::new()))?;
        Ok(body.has_transactional_ddl().then_some(body))
    }
}
