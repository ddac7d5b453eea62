//! A dry-run `Cluster` that records schema changes without applying them, so that each statement of a DDL batch is
//! compiled and checked against the result of the earlier ones. Its tables have no rows: the masters validate the real
//! rows while the batch is pending.

use crate::ddl::constraints;
use async_trait::async_trait;
use model::constraints::check_settable;
use model::{
    AccessChange, Code, Error, ReplicasetName, RequiredRights, Result, Routine, SchemaChange, Sequence, Table, TableId,
    TransactionModes, Value,
};
use postgres::session::{ClientSession, Severity};
use sql_cluster::result::StatementResult;
use sql_cluster::{
    Authorizer, BodyOptions, CatalogWriter, Cluster, DataReader, DataWriter, FragmentFrames, LockRequest,
    NestedExecution, Operation, PlacementStatement, QueryKey, ReadView, RequiredPrivilegesFn, RoutineRunner, RowChange,
    RowLock, Scan, ScanRequest, Schema, ScriptInput, TableChanges, TransactionBoundary, TupleBatch, UndoPoint,
};
use sql_cluster::{GroupWriter, ReferentialWrite, WriteGroup};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

pub(crate) struct DdlRecorder {
    cluster: Arc<dyn Cluster>,
    base: Arc<dyn Schema>,
    recorded: Mutex<RecordedChanges>,
}

struct RecordedChanges {
    changes: Vec<SchemaChange>,
    /// The schema with the recorded DDL changes applied.
    schema: Arc<dyn Schema>,
    /// The tables that the recorded changes create.
    created: Vec<TableId>,
}

impl DdlRecorder {
    pub fn new(cluster: &Arc<dyn Cluster>) -> Self {
        let base = cluster.schema();
        let recorded =
            Mutex::new(RecordedChanges { changes: Vec::new(), schema: Arc::clone(&base), created: Vec::new() });
        Self { cluster: Arc::clone(cluster), base, recorded }
    }

    /// Returns the recorded changes as one batch; None when IF EXISTS or IF NOT EXISTS skipped all of them.
    pub fn batch(&self) -> Option<SchemaChange> {
        let changes = self.recorded().changes.clone();
        (!changes.is_empty()).then(|| constraints::version_checked_batch(changes, &*self.base))
    }

    fn recorded(&self) -> MutexGuard<'_, RecordedChanges> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Authorizer for DdlRecorder {
    fn user(&self) -> String {
        self.cluster.user()
    }

    fn client_session(&self) -> Option<Arc<ClientSession>> {
        self.cluster.client_session()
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

    /// Allows all scans: while DDL is only being recorded, no scan returns a row.
    fn check_scans(&self, _: &[TableId]) -> Result<()> {
        Ok(())
    }

    fn as_role(&self, _: &str) -> Result<Option<Arc<dyn Cluster>>> {
        Err(Error::internal("a batch of schema changes cannot run a routine"))
    }
}

#[async_trait]
impl DataReader for DdlRecorder {
    fn schema(&self) -> Arc<dyn Schema> {
        Arc::clone(&self.recorded().schema)
    }

    fn is_read_here(&self, _: &ReplicasetName) -> bool {
        true
    }

    fn read_view(&self, tables: Vec<TableId>, scans: usize, _: Option<(QueryKey, Instant)>) -> Arc<ReadView> {
        Arc::new(ReadView::new(0, tables, scans, |_| ()))
    }

    async fn begin_query(&self, reads: sql_cluster::QueryReads, deadline: Instant) -> Result<()> {
        self.cluster.begin_query(reads, deadline).await
    }

    fn query_key(&self) -> QueryKey {
        QueryKey { router: self.schema().local_instance(), number: 0 }
    }

    fn end_query(&self, _: &QueryKey, _: Vec<ReplicasetName>) {}

    async fn scan(&self, _: ScanRequest, _: Arc<ReadView>) -> Result<Box<dyn Scan>> {
        Ok(Box::new(NoRows))
    }

    async fn fragment(&self, _: &ReplicasetName, _: Vec<u8>, _: Instant) -> Result<Box<dyn FragmentFrames>> {
        Err(Error::internal("a batch of schema changes cannot query another instance"))
    }

    async fn rows(&self, _: &Arc<Table>, _: Vec<Vec<Value>>, _: Instant) -> Result<Vec<Option<Vec<Value>>>> {
        Err(unsupported("read rows"))
    }

    fn applied_index(&self) -> u64 {
        0
    }

    async fn catch_up(&self, _: Instant) -> Result<()> {
        Ok(())
    }

    async fn wait_for_change(&self, attempt: u32, deadline: Instant) -> Result<()> {
        self.cluster.wait_for_change(attempt, deadline).await
    }
}

#[async_trait]
impl DataWriter for DdlRecorder {
    async fn write(&self, _: &Arc<Table>, _: Vec<RowChange>, _: Instant) -> Result<u64> {
        Err(Error::internal("a batch of schema changes cannot write rows"))
    }

    async fn write_together(&self, _: Vec<TableChanges>, _: Instant) -> Result<Vec<u64>> {
        Err(unsupported("write rows"))
    }

    async fn stage(&self, _: &Arc<Table>, _: Vec<(model::BucketId, Vec<u8>)>, _: Instant) -> Result<u64> {
        Err(unsupported("write rows"))
    }

    async fn lock_rows(&self, _: LockRequest, _: Instant) -> Result<Vec<RowLock>> {
        Err(unsupported("lock rows"))
    }

    async fn begin_transaction(&self, _: TransactionModes, _: Instant) -> Result<()> {
        Err(unsupported("write rows"))
    }

    async fn set_constraints(&self, names: Option<Vec<String>>, is_deferred: bool, _: Instant) -> Result<()> {
        let schema = self.schema();
        let tables: Vec<_> = schema.table_names().iter().filter_map(|name| schema.table(name)).collect();
        names.iter().flatten().try_for_each(|name| check_settable(tables.iter().map(Arc::as_ref), name, is_deferred))
    }

    async fn undo_call(&self, deadline: Instant) -> Result<()> {
        self.cluster.undo_call(deadline).await
    }

    async fn transaction(&self, _: Vec<Operation>, _: Instant) -> Result<Vec<u8>> {
        Err(unsupported("write rows"))
    }

    async fn submit(&self, _: Vec<Operation>, _: Vec<Vec<u8>>, _: Instant) -> Result<(Vec<u8>, Vec<String>)> {
        Err(unsupported("submit tasks"))
    }

    async fn next_sequence_values(&self, _: &Sequence, _: usize, _: Instant) -> Result<Vec<i64>> {
        Err(unsupported("use sequences"))
    }

    fn random(&self) -> Result<[u8; 16]> {
        self.cluster.random()
    }
}

#[async_trait]
impl GroupWriter for DdlRecorder {
    async fn begin_group(&self, _: Instant) -> Result<WriteGroup> {
        Err(unsupported("write rows"))
    }

    async fn write_in_group(&self, _: WriteGroup, _: &Arc<Table>, _: Vec<RowChange>, _: Instant) -> Result<u64> {
        Err(unsupported("write rows"))
    }

    async fn reserve_keys(&self, _: &Arc<Table>, _: Vec<RowChange>, _: Instant) -> Result<()> {
        Err(unsupported("write rows"))
    }

    async fn check_group(&self, _: WriteGroup, _: Instant) -> Result<Option<ReferentialWrite>> {
        Err(unsupported("write rows"))
    }
}

#[async_trait]
impl CatalogWriter for DdlRecorder {
    async fn change_schema(&self, change: SchemaChange, _: Instant) -> Result<()> {
        let mut recorded = self.recorded();
        // The drops of a CASCADE are authorized together.
        if let [_, .., SchemaChange::DropTable { .. } | SchemaChange::DropRoutine { .. }] = change.parts() {
            recorded.schema = recorded.schema.with_change(&change)?;
            recorded.changes.extend_from_slice(change.parts());
            return Ok(());
        }
        let (mut schema, mut parts, mut created) = (Arc::clone(&recorded.schema), Vec::new(), Vec::new());
        for part in change.parts().iter().cloned() {
            model::budget::check()?;
            let is_new = schema.table(part.object_name()).is_some_and(|table| recorded.created.contains(&table.id));
            let part = if is_new { constraints::without_validation(part) } else { part };
            schema = schema.with_change(&part)?;
            if let SchemaChange::CreateTable { table } = &part {
                created.extend(schema.table(&table.name).map(|table| table.id));
            }
            parts.push(part);
        }
        recorded.schema = schema;
        recorded.changes.extend(parts);
        recorded.created.extend(created);
        Ok(())
    }

    async fn change_access(&self, _: AccessChange, _: Instant) -> Result<()> {
        Err(unsupported("change users or privileges"))
    }

    async fn change_placement(&self, _: PlacementStatement, _: Instant) -> Result<Vec<String>> {
        Err(unsupported("change tiers or placement rules"))
    }
}

#[async_trait]
impl RoutineRunner for DdlRecorder {
    async fn run_script(&self, _: &Arc<Routine>, _: u64, _: ScriptInput, _: Instant) -> Result<StatementResult> {
        Err(unsupported("call procedures"))
    }

    async fn run_lua(&self, _: &Arc<Routine>, _: u64, _: Vec<Value>, _: Instant) -> Result<Vec<u8>> {
        Err(unsupported("call procedures"))
    }

    async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        self.cluster.check_lua(routine).await
    }
}

#[async_trait]
impl NestedExecution for DdlRecorder {
    fn for_body(&self, _: BodyOptions<'_>) -> Result<Arc<dyn Cluster>> {
        Err(unsupported("run functions or triggers"))
    }

    fn undo_point(&self) -> UndoPoint {
        UndoPoint::default()
    }

    async fn undo_to(&self, _: &UndoPoint, _: Instant) -> Result<()> {
        Err(unsupported("roll back a part of itself"))
    }

    async fn undo_writes(&self, point: &UndoPoint, deadline: Instant) -> Result<()> {
        self.undo_to(point, deadline).await
    }

    async fn failure(&self) -> Option<Error> {
        None
    }

    async fn end_transaction(&self, _: TransactionBoundary, _: Instant) -> Result<()> {
        Err(unsupported("commit a part of itself"))
    }

    fn log_notice(&self, severity: Severity, message: &Error) {
        self.cluster.log_notice(severity, message);
    }
}

fn unsupported(action: &str) -> Error {
    Error::new(Code::Unsupported, format!("a batch of schema changes cannot {action}"))
}

struct NoRows;

#[async_trait]
impl Scan for NoRows {
    async fn next(&mut self) -> Result<Option<TupleBatch>> {
        Ok(None)
    }
}
