//! A dry-run `Cluster` that records schema changes without applying them, so that each statement of a DDL batch is
//! compiled and checked against the result of the earlier ones. Its tables have no rows: the masters validate the real
//! rows while the batch is pending.

use crate::cluster::{
    Cluster, FragmentFrames, ReadView, RequiredPrivilegesFn, RowChange, Scan, ScanRequest, Schema, TupleBatch,
};
use async_trait::async_trait;
use model::{Error, ReplicasetName, RequiredRights, Result, Routine, SchemaChange, Table, TableId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

pub(in crate::front) struct DraftCluster {
    cluster: Arc<dyn Cluster>,
    base: Arc<dyn Schema>,
    recorded: Mutex<RecordedChanges>,
}

struct RecordedChanges {
    changes: Vec<SchemaChange>,
    /// The schema after these changes.
    schema: Arc<dyn Schema>,
}

impl DraftCluster {
    pub fn new(cluster: &Arc<dyn Cluster>) -> Self {
        let base = cluster.schema();
        let noted = Mutex::new(RecordedChanges { changes: Vec::new(), schema: Arc::clone(&base) });
        Self { cluster: Arc::clone(cluster), base, recorded: noted }
    }

    /// Returns the recorded changes as one batch; None when IF EXISTS or IF NOT EXISTS skipped all of them.
    pub fn batch(&self) -> Option<SchemaChange> {
        let changes = self.recorded().changes.clone();
        let tables = changes.iter().filter_map(|change| self.base.table(change.subject()));
        let versions: BTreeMap<String, u64> = tables.map(|table| (table.name.clone(), table.version)).collect();
        (!changes.is_empty()).then(|| SchemaChange::Batch { changes, based_on: versions.into_iter().collect() })
    }

    fn recorded(&self) -> MutexGuard<'_, RecordedChanges> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Cluster for DraftCluster {
    fn schema(&self) -> Arc<dyn Schema> {
        Arc::clone(&self.recorded().schema)
    }

    fn user(&self) -> String {
        self.cluster.user()
    }

    fn is_admin(&self) -> bool {
        self.cluster.is_admin()
    }

    fn admit(&self, needs: RequiredPrivilegesFn<'_>) -> Result<()> {
        if self.is_admin() { Ok(()) } else { self.authorize(&needs(&*self.schema())?) }
    }

    fn authorize(&self, needs: &[RequiredRights]) -> Result<()> {
        self.schema().authorize(needs)
    }

    /// No scan of a draft returns a row.
    fn check_scans(&self, _: &[TableId]) -> Result<()> {
        Ok(())
    }

    fn as_role(&self, _: &str) -> Result<Option<Arc<dyn Cluster>>> {
        Err(Error::internal("a schema draft cannot run a routine"))
    }

    async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        self.cluster.check_lua(routine).await
    }

    async fn change_schema(&self, change: SchemaChange, _: Instant) -> Result<()> {
        let mut noted = self.recorded();
        noted.schema =
            change.parts().iter().try_fold(Arc::clone(&noted.schema), |schema, part| schema.with_change(part))?;
        noted.changes.extend_from_slice(change.parts());
        Ok(())
    }

    fn is_master_of(&self, _: &ReplicasetName) -> bool {
        true
    }

    async fn scan(&self, _: ScanRequest, _: Arc<ReadView>) -> Result<Box<dyn Scan>> {
        Ok(Box::new(NoRows))
    }

    async fn fragment(&self, _: &ReplicasetName, _: Vec<u8>, _: Instant) -> Result<Box<dyn FragmentFrames>> {
        Err(Error::internal("a schema draft cannot query another instance"))
    }

    async fn write(&self, _: &Arc<Table>, _: Vec<RowChange>, _: Instant) -> Result<u64> {
        Err(Error::internal("a schema draft cannot write rows"))
    }

    async fn catch_up(&self, _: Instant) -> Result<()> {
        Ok(())
    }

    async fn wait_for_change(&self, attempt: u32, deadline: Instant) -> Result<()> {
        self.cluster.wait_for_change(attempt, deadline).await
    }
}

struct NoRows;

#[async_trait]
impl Scan for NoRows {
    async fn next(&mut self) -> Result<Option<TupleBatch>> {
        Ok(None)
    }
}
