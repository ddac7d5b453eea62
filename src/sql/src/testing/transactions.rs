//! The transactions of the in-memory cluster, which has one client. Writes go straight to the stores, and a rollback
//! puts back a copy of them.

use super::cluster::{MemoryNode, Shared, lock};
use super::store::Store;
use async_trait::async_trait;
use model::{Error, Result, TableId};
use postgres::session::Severity;
use sql_cluster::{BodyOptions, Cluster, NestedExecution, TransactionBoundary, UndoPoint};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// The rows of all replicasets at some time.
struct SavedRows {
    stores: Vec<Store>,
    row_counts: BTreeMap<TableId, u64>,
}

/// The states to which the running call can return.
#[derive(Default)]
pub(super) struct Journal {
    is_open: bool,
    /// The rows at the start of the transaction, and at each undo point; None until the next write.
    points: Vec<Option<Arc<SavedRows>>>,
}

impl Journal {
    /// Returns the position of a point for the present state. Position 0 is the start of the transaction.
    fn add_point(&mut self) -> usize {
        if self.points.last().is_none_or(Option::is_some) {
            self.points.push(None);
        }
        self.points.len() - 1
    }
}

impl Shared {
    pub fn begin_transaction(&self) {
        let mut journal = lock(&self.journal);
        journal.is_open = true;
        journal.add_point();
    }

    /// Saves the rows for the points that have seen no write yet.
    pub fn before_write(&self) {
        let mut journal = lock(&self.journal);
        if journal.is_open && journal.points.last().is_some_and(Option::is_none) {
            let stores = self.stores.iter().map(|store| lock(store).clone()).collect();
            let saved = Arc::new(SavedRows { stores, row_counts: lock(&self.catalog).row_counts.clone() });
            for point in journal.points.iter_mut().rev().take_while(|point| point.is_none()) {
                *point = Some(Arc::clone(&saved));
            }
        }
    }

    pub fn roll_back_to(&self, position: usize) {
        let mut journal = lock(&self.journal);
        journal.points.truncate(position + 1);
        if let Some(saved) = journal.points.get_mut(position).and_then(Option::take) {
            self.stores.iter().zip(&saved.stores).for_each(|(store, before)| lock(store).clone_from(before));
            lock(&self.catalog).row_counts.clone_from(&saved.row_counts);
        }
    }

    /// Makes the present rows those to which all points return.
    pub fn commit(&self) {
        lock(&self.journal).points.fill(None);
    }

    /// Commits the transaction of a call that has succeeded, and rolls back that of one that has failed.
    pub fn end_call<T>(&self, result: Result<T>) -> Result<T> {
        if result.is_err() {
            self.roll_back_to(0);
        }
        *lock(&self.journal) = Journal::default();
        result
    }
}

#[async_trait]
impl NestedExecution for MemoryNode {
    fn for_body(&self, body: BodyOptions<'_>) -> Result<Arc<dyn Cluster>> {
        Ok(Arc::new(MemoryNode {
            shared: Arc::clone(&self.shared),
            at: self.at,
            trigger_depth: body.trigger_depth,
            path_overrides: self.path_overrides.within(body),
        }))
    }

    fn undo_point(&self) -> UndoPoint {
        let point = UndoPoint::default();
        point.place(lock(&self.shared.journal).add_point() as u32);
        point
    }

    async fn undo_to(&self, point: &UndoPoint, _: Instant) -> Result<()> {
        point.position().into_iter().for_each(|position| self.shared.roll_back_to(position as usize));
        Ok(())
    }

    async fn undo_writes(&self, point: &UndoPoint, deadline: Instant) -> Result<()> {
        self.undo_to(point, deadline).await
    }

    async fn failure(&self) -> Option<Error> {
        None
    }

    async fn end_transaction(&self, boundary: TransactionBoundary, _: Instant) -> Result<()> {
        match boundary {
            TransactionBoundary::Rollback => self.shared.roll_back_to(0),
            _ => self.shared.commit(),
        }
        Ok(())
    }

    fn log_notice(&self, _: Severity, _: &Error) {}
}
