//! The snapshot of a query on worker threads, and the context with which each of its parts reads a storage.

use super::ClusterAdapter;
use crate::host::{Deadline, inbox, logical_clock};
use crate::router::coordinator::{BucketOwners, StatementScope, StatementSnapshot};
use crate::router::{self, MasterRoute, ReplicasetRoute, RoutingSnapshot};
use model::{Code, Error, ReplicasetName, Result, TableId};
use sql::cluster::{QueryReads, UndoPoint};
use std::rc::Rc;
use std::sync::PoisonError;
use std::time::Instant;
use transactions::protocol::{Context, SnapshotRef};

/// Owns a snapshot on any thread.
pub(super) struct SnapshotHandle(Option<StatementSnapshot>);

impl Drop for SnapshotHandle {
    fn drop(&mut self) {
        let snapshot = self.0.take();
        if !crate::host::is_tx_thread() {
            // If the instance is stopping, the snapshot ends with its process.
            let snapshot = std::mem::ManuallyDrop::new(snapshot);
            inbox::post(move || drop(std::mem::ManuallyDrop::into_inner(snapshot)));
        }
    }
}

/// Pins a snapshot, unless none is needed: a single instance keeps a read view by itself, but only for one query.
fn pin(
    statement: &StatementScope,
    reads: QueryReads,
    is_shared: bool,
    deadline: Deadline,
) -> Result<Option<StatementSnapshot>> {
    let routes = router::get()?.routes();
    let tables: Vec<_> = reads.tables.iter().filter_map(|table| routes.table_by_id(*table).ok()).collect();
    let has_global_tables = tables.iter().any(|route| route.tier.is_none());
    if has_global_tables {
        router::global::await_acknowledged_writes()?;
        statement.note_global_read();
    }
    if statement.transaction.has_snapshot() || !logical_clock::cluster_has_transactions() {
        return Ok(None);
    }
    let is_read =
        |target: &&Rc<ReplicasetRoute>| reads.replicasets.as_ref().is_none_or(|it| it.contains(&target.replicaset));
    let mut targets: Vec<_> =
        tables.iter().flat_map(|route| &route.tiers).flat_map(|it| &it.targets).filter(is_read).collect();
    targets.sort_by_key(|target| &target.replicaset);
    targets.dedup_by_key(|target| &target.replicaset);
    let is_local = |target: &&Rc<ReplicasetRoute>| matches!(target.master, Some(MasterRoute::Local));
    let reads_here = has_global_tables && reads.has_local_scans && !targets.iter().any(is_local);
    if !is_shared && targets.len() + usize::from(reads_here) <= 1 {
        return Ok(None);
    }
    let sites: Vec<_> =
        targets.iter().map(|target| Some(&***target)).chain(has_global_tables.then_some(None)).collect();
    statement.pin_statement(reads.tables, &sites, deadline).map(Some)
}

/// Which instance a part of a query reads.
pub(super) enum ReadLocation {
    Master(ReplicasetName),
    /// This instance, for a scan of this table.
    Here(TableId),
}

fn target_of(routes: &RoutingSnapshot, place: &ReadLocation) -> Result<Option<Rc<ReplicasetRoute>>> {
    match place {
        ReadLocation::Master(replicaset) => routes.replicaset(replicaset).map(Some),
        ReadLocation::Here(table) if routes.table_by_id(*table).is_ok_and(|it| it.tier.is_some()) => {
            Ok(routes.replicasets().find(|target| matches!(target.master, Some(MasterRoute::Local))).cloned())
        }
        ReadLocation::Here(_) => Ok(None),
    }
}

impl ClusterAdapter {
    /// Implements `DataReader::share_snapshot`.
    pub(super) fn set_shared_tables(&self, tables: Option<Vec<TableId>>) {
        *self.shared_tables.lock().unwrap_or_else(PoisonError::into_inner) = tables;
        *self.snapshot.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.called().query_start = None;
    }

    pub(super) fn is_sharing_snapshot(&self) -> bool {
        self.shared_tables.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    pub(super) fn has_shared_snapshot(&self) -> bool {
        self.is_sharing_snapshot() && self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// The owners of buckets that the next query must be planned for, if its snapshot exists already.
    pub(super) fn snapshot_owners(&self) -> Option<BucketOwners> {
        if !self.has_shared_snapshot() {
            return self.call.bucket_owners();
        }
        Some(self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.0.as_ref()?.owners.clone())
    }

    pub(super) async fn pin_snapshot(&self, mut reads: QueryReads, deadline: Instant) -> Result<()> {
        let shared = self.shared_tables.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let is_shared = shared.is_some();
        if let Some(tables) = shared {
            // Only the table behind `_pico_task` can be read without being named.
            if !reads.tables.iter().all(|table| tables.contains(table)) {
                let message = "reading _pico_task is not supported in a statement of several parts";
                return Err(Error::new(Code::Unsupported, message).with_hint("read it in a query of its own"));
            }
            if self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).is_some() {
                return Ok(());
            }
            reads = QueryReads { tables, replicasets: None, has_local_scans: true };
        }
        self.record_query_start(is_shared);
        if !is_shared && self.choose_replicas().await? {
            return Ok(());
        }
        self.replace_snapshot(reads, is_shared, deadline).await.map(drop)
    }

    /// Pins a snapshot for a query whose parts run on both executors. Returns None if its transaction has one.
    pub(super) async fn pin_for_all_parts(
        &self,
        tables: Vec<TableId>,
        deadline: Instant,
    ) -> Result<Option<SnapshotRef>> {
        self.record_query_start(false);
        self.replace_snapshot(QueryReads { tables, replicasets: None, has_local_scans: true }, true, deadline).await
    }

    async fn replace_snapshot(
        &self,
        reads: QueryReads,
        is_shared: bool,
        deadline: Instant,
    ) -> Result<Option<SnapshotRef>> {
        self.replicas.stop();
        let pinned = move |statement: &StatementScope| {
            Ok(pin(statement, reads, is_shared, Deadline::at(deadline))?.map(|it| SnapshotHandle(Some(it))))
        };
        let pinned = self.in_statement(pinned).await?;
        let reference = pinned.as_ref().and_then(|it| it.0.as_ref()).map(|it| it.reference);
        *self.snapshot.lock().unwrap_or_else(PoisonError::into_inner) = pinned;
        Ok(reference)
    }

    /// Queries that share a snapshot also see the same rows of their own transaction.
    fn record_query_start(&self, is_shared: bool) {
        let mut called = self.called();
        if !is_shared || called.query_start.is_none() {
            (called.query_start, called.has_called) = (Some(self.call.undo_point()), false);
        }
    }

    /// Returns a function for the tx thread, which finds the context for reading at a place. It may yield.
    pub(super) fn read_context_lookup(
        &self,
        place: ReadLocation,
    ) -> impl FnOnce() -> Result<Option<Context>> + Send + use<> {
        const COPY_MS: u64 = 10_000;
        let snapshot = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        let snapshot: Option<SnapshotRef> = snapshot.as_ref().and_then(|it| it.0.as_ref()).map(|it| it.reference);
        let (statement, own, called) = (self.call.key(), self.fragment_context, self.called());
        let reads_before = called.query_start.as_ref().filter(|_| called.has_called).and_then(UndoPoint::position);
        let reads_replicas = self.replicas.current().is_some();
        move || {
            let Some(statement) = statement.filter(|_| !reads_replicas) else { return Ok(own) };
            let target = target_of(&router::get()?.routes(), &place)?;
            let deadline = Deadline::after_ms(COPY_MS);
            let context = statement.statement()?.read_context(target.as_deref(), snapshot, reads_before, deadline);
            context.map_err(|failure| failure.error().clone())
        }
    }

    /// Makes a serialization failure of a read final, so that its statement is not retried.
    pub(super) async fn explain_read_error<T: Send + 'static>(&self, result: Result<T>) -> Result<T> {
        match result {
            Err(error) if error.code == model::Code::Conflict && self.call.key().is_some() => {
                self.in_statement(move |statement| Err(statement.fail_if_open(error))).await
            }
            result => result,
        }
    }
}
