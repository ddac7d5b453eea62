//! A dry-run `Cluster` that records schema changes without applying them, so that each statement of a DDL batch is
//! compiled and checked against the result of the earlier ones. Its tables have no rows: the masters validate the real
//! rows while the batch is pending.

use crate::cluster::{Cluster, Frames, Moment, NeedsIn, RowChange, Scan, ScanRequest, Schema, TupleBatch};
use async_trait::async_trait;
use model::{Error, Need, ReplicasetName, Result, Routine, SchemaChange, Table, TableId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

pub(super) struct Draft {
    cluster: Arc<dyn Cluster>,
    base: Arc<dyn Schema>,
    noted: Mutex<Noted>,
}

struct Noted {
    changes: Vec<SchemaChange>,
    /// The schema after these changes.
    schema: Arc<dyn Schema>,
}

impl Draft {
    pub fn new(cluster: &Arc<dyn Cluster>) -> Self {
        let base = cluster.schema();
        let noted = Mutex::new(Noted { changes: Vec::new(), schema: Arc::clone(&base) });
        Self { cluster: Arc::clone(cluster), base, noted }
    }

    /// Returns the recorded changes as one batch; None when IF EXISTS or IF NOT EXISTS skipped all of them.
    pub fn batch(&self) -> Option<SchemaChange> {
        let changes = self.noted().changes.clone();
        let tables = changes.iter().filter_map(|change| self.base.table(change.subject()));
        let versions: BTreeMap<String, u64> = tables.map(|table| (table.name.clone(), table.version)).collect();
        (!changes.is_empty()).then(|| SchemaChange::Batch { changes, based_on: versions.into_iter().collect() })
    }

    fn noted(&self) -> MutexGuard<'_, Noted> {
        self.noted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Cluster for Draft {
    fn schema(&self) -> Arc<dyn Schema> {
        Arc::clone(&self.noted().schema)
    }

    fn user(&self) -> String {
        self.cluster.user()
    }

    fn is_admin(&self) -> bool {
        self.cluster.is_admin()
    }

    fn admit(&self, needs: NeedsIn<'_>) -> Result<()> {
        if self.is_admin() { Ok(()) } else { self.judge(&needs(&*self.schema())?) }
    }

    fn judge(&self, needs: &[Need]) -> Result<()> {
        self.schema().judge(needs)
    }

    /// No scan of a draft returns a row.
    fn check_scans(&self, _: &[TableId]) -> Result<()> {
        Ok(())
    }

    fn asked_by(&self, _: &str) -> Result<Option<Arc<dyn Cluster>>> {
        Err(Error::internal("a schema draft cannot run a routine"))
    }

    async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        self.cluster.check_lua(routine).await
    }

    async fn change_schema(&self, change: SchemaChange, _: Instant) -> Result<()> {
        let mut noted = self.noted();
        noted.schema = change.parts().iter().try_fold(Arc::clone(&noted.schema), |schema, part| schema.after(part))?;
        noted.changes.extend_from_slice(change.parts());
        Ok(())
    }

    fn is_master_of(&self, _: &ReplicasetName) -> bool {
        true
    }

    async fn scan(&self, _: ScanRequest, _: Arc<Moment>) -> Result<Box<dyn Scan>> {
        Ok(Box::new(NoRows))
    }

    async fn fragment(&self, _: &ReplicasetName, _: Vec<u8>, _: Instant) -> Result<Box<dyn Frames>> {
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
