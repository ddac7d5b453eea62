//! Copies the rows of a table into its successor, for a new primary key or for the step of a draft.
//!
//! Each master reads its frozen rows in slices, and sends each row to the owner of its new bucket with
//! `picodata.peer.reshard`. No progress is stored. After a restart or a change of master the copy begins again, and a
//! receiver tells a repeated row from a duplicate by the old primary key, which the row still has.

use super::rows;
use super::uncommitted::UncommittedRows;
use crate::host::{Call, Deadline, Space, failpoint, fiber, space};
use crate::moving::sweep::{ALL_BUCKETS, BucketCursor, SLICE_BYTES, key_of};
use crate::node::{self, Node};
use crate::replication::acks;
use crate::storage::transactions::{locks, messages};
use crate::storage::{self, BoxStore, spaces};
use catalog::{PendingTableWork, SchemaChangeId, State};
use crud::batch::Store;
use crud::row::bucket_of_stored;
use crud::{Layout, RowWriter};
use model::msgpack::Reader;
use model::{Code, Distribution, Error, ReplicasetName, Result, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::message::{decode, encode};

pub const RESHARD_RPC: &str = "picodata.peer.reshard";

const CALL_TIMEOUT_MS: u64 = 10_000;
/// The pause before a slice is sent again, unless the catalog changes first.
const RETRY_MS: u64 = 100;
/// The most rows in one box transaction: about 1 ms of work.
const ROWS_PER_TRANSACTION: usize = 512;

#[derive(Serialize, Deserialize)]
struct ReshardRequest<'a> {
    change: SchemaChangeId,
    successor: TableId,
    /// Consecutive tuples of the successor.
    #[serde(borrow)]
    tuples: &'a serde_bytes::Bytes,
}

/// The old table in its interim definition, and its successor.
struct Layouts {
    old: Layout,
    new: Layout,
}

impl Layouts {
    /// Looks up the layouts of both tables of a pending resharding.
    ///
    /// Errors: `SchemaChanged` when the change is over.
    fn of(state: &State, change: SchemaChangeId, successor: TableId) -> Result<Self> {
        let all = state.table_work(change);
        let find = |id: Option<TableId>| {
            let work = all.iter().find(|work| Some(work.table.id) == id);
            work.ok_or_else(|| Error::new(Code::SchemaChanged, "the schema change has already ended"))
        };
        let new = find(Some(successor))?;
        let old = new.read_as.as_ref().map_or_else(|| find(new.replaces).map(|old| &old.table), Ok)?.clone();
        // Errors must show the name that the user knows.
        let new = model::Table { name: old.name.clone(), ..new.table.clone() };
        Ok(Self { old: Layout::new(Arc::new(old)), new: Layout::new(Arc::new(new)) })
    }

    /// Whether two tuples of the successor are copies of one row.
    fn are_same_row(&self, a: &[u8], b: &[u8]) -> bool {
        self.old.table.primary_key.iter().all(|at| self.new.column(a, *at) == self.new.column(b, *at))
    }
}

/// Sends this replicaset's rows to the successor. Returns when all members in sync of the receivers have them.
///
/// Errors: that of the first row that does not fit the new definition; `SchemaChanged` when the change is over.
pub(super) fn copy_rows(node: &Node, change: SchemaChangeId, work: &PendingTableWork) -> Result<()> {
    let storage = storage::get()?;
    rows::await_moves(node)?;
    locks::check_locks_restored()?;
    storage.guard.borrow().check_no_missing_data(ALL_BUCKETS)?;
    // Copy only replicated rows, so that the next master would find the same ones after a failover.
    acks::await_visible_rows_replicated()?;
    let (state, successor) = (node.state(), work.table.id);
    let Layouts { old, new } = Layouts::of(&state, change, successor)?;
    let Distribution::Sharded { tier, .. } = &new.table.distribution else {
        return Err(Error::internal("a global table cannot be resharded"));
    };
    let writer = RowWriter::new(&new, state.topology.tier(tier)?.bucket_count);
    let (mut cursor, mut has_more) = (BucketCursor::new(old.table.id, ALL_BUCKETS), true);
    let (mut outbox, mut copy) = (BTreeMap::<&ReplicasetName, Vec<u8>>::new(), Vec::new());
    let mut uncommitted = UncommittedRows::of(&state, old.table.id);
    super::progress::begin(change, super::progress::Phase::Copying, old.table.id);
    while has_more {
        let mut add = |tuple: &[u8]| {
            super::progress::count_row(change);
            // Restored data can have outdated rows of buckets that moved away.
            if !storage.guard.borrow().is_readable(bucket_of_stored(tuple)?) {
                return Ok(());
            }
            copy.clear();
            let bucket = writer.adopt_tuple(&old.prepare_tuple(tuple)?, &mut copy)?;
            let no_owner = || Error::internal(format!("bucket {bucket} has no owner"));
            outbox.entry(state.placement.owner(bucket).ok_or_else(no_owner)?).or_default().extend_from_slice(&copy);
            Ok(())
        };
        has_more = uncommitted.visit_slice(&mut add)?
            || cursor.next(&old, |tuple| if uncommitted.replaces(tuple) { Ok(()) } else { add(tuple) })?;
        for (to, tuples) in outbox.extract_if(.., |_, tuples| !has_more || tuples.len() >= SLICE_BYTES / 2) {
            send(node, to, &ReshardRequest { change, successor, tuples: serde_bytes::Bytes::new(&tuples) })?;
        }
        fiber::sleep_zero();
        rows::check_change_is_pending(node, change)?;
    }
    Ok(())
}

/// Sends a slice to the present master of a replicaset, and retries for as long as the change is pending.
fn send(node: &Node, to: &ReplicasetName, request: &ReshardRequest<'_>) -> Result<()> {
    let args = encode(&[request])?;
    loop {
        check_is_master(node)?;
        rows::check_change_is_pending(node, request.change)?;
        let deadline = Deadline::after_ms(CALL_TIMEOUT_MS);
        let sent = messages::master_of(to)
            .and_then(|master| node.request_discarding_result(&master, RESHARD_RPC, &args, deadline));
        match sent {
            // Make a storage error final, or the leader would retry until the schema change times out.
            Err(error) if error.code == Code::Storage => {
                return Err(Error { code: Code::LimitExceeded, ..super::build::final_if_out_of_memory(error) });
            }
            Err(error) if (error.code.is_retryable() || error.code == Code::Unknown) && !fiber::is_cancelled() => {
                node.catalog.changed.wait(Deadline::after_ms(RETRY_MS));
            }
            sent => return sent,
        }
    }
}

fn check_is_master(node: &Node) -> Result<()> {
    match node.master_term().is_some() && !space::is_read_only() {
        true => Ok(()),
        false => Err(Error::new(Code::NoMaster, "this instance is not a master")),
    }
}

/// `picodata.peer.reshard(request)`: stores rows in a successor.
pub fn serve_reshard(call: &mut Call<'_>) -> Result<()> {
    let (node, args) = (node::get()?, call.copy_args());
    let [ReshardRequest { change, successor, tuples }] = decode(&args)?;
    // The space is created when the leader asks this master for its own part of the change.
    let has_space = || spaces::has_index(successor, 0).map(|exists| exists.then_some(())).transpose();
    node.storage_changed.wait_until(Deadline::after_ms(RETRY_MS), "the new space of the table", has_space)??;
    let (layouts, mut tuples) = (Layouts::of(&node.state(), change, successor)?, Reader::new(tuples));
    while !tuples.is_empty() {
        // A slice that was held up must not bring a row back after the commit.
        rows::check_change_is_pending(node, change)?;
        check_is_master(node)?;
        BoxStore::default().atomically(|store| {
            let mut slice =
                std::iter::from_fn(|| (!tuples.is_empty()).then(|| tuples.raw())).take(ROWS_PER_TRANSACTION);
            slice.try_for_each(|tuple| insert(store, &layouts, tuple?))
        })?;
    }
    failpoint::trigger("reshard.stored");
    // An earlier attempt may have stored these rows on this instance only.
    acks::await_visible_rows_replicated().and_then(|()| acks::await_in_sync())
}

fn insert(store: &mut BoxStore, layouts: &Layouts, tuple: &[u8]) -> Result<()> {
    let table = &layouts.new.table;
    match store.insert(table.id, tuple) {
        Err(error) if error.code == Code::DuplicateKey => {}
        inserted => return inserted,
    }
    let key = match Space(table.id).get(0, &key_of(&layouts.new, tuple)?)? {
        Some(other) if layouts.are_same_row(&other.to_vec(), tuple) => return Ok(()),
        Some(_) => "primary key",
        None => "key of a unique index",
    };
    Err(Error::new(Code::DuplicateKey, format!("table \"{}\" has several rows with one {key}", table.name)))
}
