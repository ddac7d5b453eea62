//! Sends the reads of a snapshot to the replicasets that owned their buckets when it was taken.
//!
//! The source of a move keeps the rows for such snapshots. Writes and locks always go to the present owner, which lacks
//! the snapshot's version of a moved row, and so reports a serialization failure.

use super::{SnapshotCatalog, StatementScope, Transaction};
use crate::node;
use crate::router::{self, RoutingSnapshot};
use catalog::op::FORMAT_12;
use catalog::{Placement, Shared, State};
use model::Result;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// The owners of all buckets at the time of a snapshot.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub struct BucketOwners(Shared<Placement>);

impl BucketOwners {
    pub fn of(state: &State) -> Self {
        Self(state.placement.clone())
    }

    pub fn are_current(&self, state: &State) -> bool {
        self.0.version == state.placement.version
    }

    /// Returns the catalog with these owners in place of the present ones; None if it is to be used as it is.
    pub fn applied_to(&self, state: &State) -> Option<State> {
        // Before format 12 the old owners do not keep moved rows, so reads must go to the present ones.
        if self.are_current(state) || state.format < FORMAT_12 {
            return None;
        }
        let mut earlier = Placement::clone(&state.placement);
        for (tier, entry) in &mut earlier.maps {
            let Some(old) = self.0.maps.get(tier).filter(|old| old.map.buckets() == entry.map.buckets()) else {
                continue;
            };
            // A replicaset that has deleted its last rows may be gone, and a read would wait for its master.
            if old.map.ranges().iter().all(|range| state.needs_replicaset(&range.replicaset)) {
                entry.clone_from(old);
            }
        }
        Some(State { placement: Shared::new(earlier), ..state.clone() })
    }
}

/// The owners of buckets in a transaction's snapshot, the routes to them, and its definitions.
pub(super) struct SnapshotRoutes {
    owners: BucketOwners,
    catalog: Arc<SnapshotCatalog>,
    /// The routes to these owners, cached for one version of the catalog.
    cached: RefCell<Option<Rc<RoutingSnapshot>>>,
}

impl SnapshotRoutes {
    pub fn new(owners: BucketOwners, definitions: Arc<State>) -> Self {
        Self { owners, catalog: Arc::new(SnapshotCatalog::new(definitions)), cached: RefCell::default() }
    }
}

impl Transaction {
    /// The owners of buckets in the snapshot of the whole transaction, if it has one.
    pub fn bucket_owners(&self) -> Option<BucketOwners> {
        self.snapshot_routes.borrow().as_ref().map(|it| it.owners.clone())
    }

    pub fn snapshot_catalog(&self) -> Option<Arc<SnapshotCatalog>> {
        self.snapshot_routes.borrow().as_ref().map(|it| Arc::clone(&it.catalog))
    }
}

impl StatementScope {
    /// Returns the routes for reads that take no locks.
    pub fn read_routes(&self) -> Result<Rc<RoutingSnapshot>> {
        let present = router::get()?.routes();
        let snapshot_routes = self.transaction.snapshot_routes.borrow().clone();
        let Some(SnapshotRoutes { owners, cached, .. }) = snapshot_routes.as_deref() else {
            return Ok(present);
        };
        if let Some(routes) = cached.borrow().as_ref().filter(|routes| routes.version == present.version) {
            return Ok(Rc::clone(routes));
        }
        let Some(state) = owners.applied_to(&node::get()?.state()) else { return Ok(present) };
        Ok(Rc::clone(cached.borrow_mut().insert(Rc::new(present.rebuilt_for(&state)?))))
    }
}
