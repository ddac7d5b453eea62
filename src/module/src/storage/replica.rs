//! `picodata.peer.replica_select`: a selection that a replica serves. The scans of queries have the same conditions.
//!
//! A replica's rows come from its master's log and its catalog from Raft, so neither tells how far the other is. It
//! therefore answers only while it has a lease, its catalog shows that it is in sync and that the buckets are at rest,
//! and the receipts of moves among its rows agree with that catalog. After any refusal the router asks the master.

use super::transactions::reads::Visibility;
use super::{Storage, bucket_audit, select};
use crate::host::Call;
use crate::node::{self, Node};
use crate::replication::lease;
use catalog::State;
use crud::scan::FoundRows;
use crud::{Layout, Selection};
use model::msgpack::Reader;
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use sharding::BucketRange;

pub const REPLICA_SELECT_RPC: &str = "picodata.peer.replica_select";

/// The catalog versions at which rows last changed their replicaset and their tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementVersions(u64, u64);

impl PlacementVersions {
    pub fn of(state: &State) -> Self {
        Self(state.placement.version, state.placement.switched)
    }
}

/// Arguments: the router's catalog version, and the array of the arguments of `picodata.peer.select`. Returns the same.
pub fn serve_replica_select(call: &mut Call<'_>) -> Result<()> {
    let args = call.copy_args();
    let mut reader = Reader::new(&args);
    reader.array_len()?;
    let (version, request) = (reader.uint()?, reader.raw()?);
    check_catalog_version(version)?;
    call.reply(&select::respond(request, Storage::select_as_replica)?)
}

/// Errors: `NotReady` unless this instance has the router's version of the catalog.
pub fn check_catalog_version(version: u64) -> Result<()> {
    if node::get()?.state().version < version { Err(refusal("its catalog is older than the router's")) } else { Ok(()) }
}

impl Storage {
    /// Finds rows of a sharded table in these buckets, without waiting for commits. May yield.
    ///
    /// Errors: `NotReady` when the rows may be incomplete; those of `select`.
    pub fn select_as_replica(
        &'static self,
        layout: &Layout,
        selection: &Selection,
        buckets: &[BucketRange],
        count_only: bool,
    ) -> Result<FoundRows> {
        if layout.table.is_relocating() {
            return Err(refusal("rows of the table are moving to another tier"));
        }
        self.read_as_replica(buckets, || self.search(layout, selection, buckets, count_only, &Visibility::latest()))
    }

    /// Whether this instance serves its buckets as their master.
    pub fn serves_as_master(&self) -> bool {
        self.guard.borrow().is_master()
    }

    /// Checks that this replica has the rows that a query was planned for. All its buckets count, because the query's
    /// later scans share the read view of the first.
    ///
    /// Errors: `Unreachable`, after which the masters run the query.
    pub(super) fn check_replica_scan(&self, layout: &Layout, planned: PlacementVersions) -> Result<()> {
        let buckets = self.guard.borrow().readable();
        let checked = match check_at_rest(node::get()?, &buckets) {
            Ok(now) if now != planned || layout.table.is_relocating() => Err(refusal("rows are moving")),
            Ok(_) if self.serves_as_master() => Err(refusal("it has become the master")),
            checked => checked.map(drop),
        };
        checked.map_err(|error| Error::new(Code::Unreachable, error.message))
    }

    /// Runs a read of these buckets, and discards its result if rows have moved meanwhile.
    ///
    /// Errors: `NotReady` when the rows may be incomplete; those of `read`.
    pub fn read_as_replica<T>(&self, buckets: &[BucketRange], read: impl FnOnce() -> Result<T>) -> Result<T> {
        let node = node::get()?;
        let before = check_at_rest(node, buckets)?;
        let mut each_bucket = buckets.iter().flat_map(|range| range.first..=range.last);
        each_bucket.try_for_each(|bucket| self.guard.borrow().check_stale_read(bucket))?;
        let found = read();
        // The master does not wait for this scan before it deletes the rows of buckets that have moved.
        if check_at_rest(node, buckets)? != before {
            return Err(refusal("rows have moved while they were read"));
        }
        found
    }
}

/// Errors: `NotReady` unless this instance is in sync, has a lease, and has all of the buckets, none of them moving.
fn check_at_rest(node: &Node, buckets: &[BucketRange]) -> Result<PlacementVersions> {
    let state = node.state();
    let me = state.topology.instances.get(&node.me.name).ok_or_else(|| refusal("it is not in the cluster"))?;
    let replicaset = state.topology.replicasets.get(&me.replicaset);
    // Without a lease, the instance may have left the members in sync and not know it.
    if !lease::is_valid() || !replicaset.is_some_and(|it| it.in_sync.contains(&me.name)) {
        return Err(refusal("it is not in sync"));
    }
    if state.placement.moves.values().any(|m| buckets.iter().any(|range| range.overlaps(m.buckets))) {
        return Err(refusal("the buckets are moving"));
    }
    // The deletion of moved rows can arrive before the catalog shows the move. Its receipt precedes it in the log.
    if bucket_audit::lacks_any_bucket(&state, me, buckets)? {
        return Err(refusal("it does not have the rows of all buckets"));
    }
    Ok(PlacementVersions::of(&state))
}

fn refusal(why: &str) -> Error {
    Error::new(Code::NotReady, format!("this replica cannot serve the read: {why}"))
}
