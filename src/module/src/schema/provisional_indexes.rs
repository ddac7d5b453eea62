//! Builds a large index on all in-sync members of a replicaset while replication goes on.
//!
//! A replica that gets a new index by replication applies and acknowledges nothing until it has built it. So:
//!
//! 1. The master builds a *provisional* index, which is not replicated.
//! 2. It asks the in-sync replicas to do the same. They build a unique index after the master, which by then refuses
//!    duplicates, and any other index at the same time.
//! 3. The master *publishes* the index: it writes the definition again, as a replicated row. A member that has the
//!    provisional index keeps it, and any other member builds it now.
//!
//! A provisional index is dropped when its schema change or its master's term ends, and after a restart. That is always
//! safe, because the published row alone creates the index.

use super::claims;
use crate::host::concurrently::{self, Task};
use crate::host::{Call, Deadline, Space, fiber, local_writes};
use crate::node::{self, Node, schema_change};
use crate::replication::acks;
use crate::storage::{spaces, watching};
use catalog::op::FORMAT_17;
use catalog::schema::TABLE_ID_FIRST;
use catalog::{Replicaset, SchemaChangeId, State};
use model::{Code, Error, InstanceName, Result, Table, TableId};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use wire::message::{decode, encode};

pub const BUILD_INDEX_RPC: &str = "picodata.peer.build_index";

/// A smaller table stops replication only for milliseconds.
const ROWS_MIN: usize = 5_000;
/// How long a master waits for a replica before it checks that the replica is still in sync.
const ROUND_MS: u64 = 1_000;

/// The master term and the schema change during which a provisional index may exist.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Scope {
    term: u64,
    change: SchemaChangeId,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Request {
    scope: Scope,
    /// The index of the last Raft entry in the master's catalog.
    applied: u64,
    table: TableId,
    index: u32,
}

tx_local! {
    /// The tables that may have provisional indexes on this instance.
    static BUILT_IN: RefCell<BTreeMap<TableId, Scope>> = const { RefCell::new(BTreeMap::new()) };
    /// Whether `BUILT_IN` has those that an earlier process has left.
    static KNOWS_LEFTOVERS: Cell<bool> = const { Cell::new(false) };
}

fn own_replicaset<'s>(node: &Node, state: &'s State) -> Option<&'s Replicaset> {
    state.topology.replicasets.get(&state.topology.instances.get(&node.me.name)?.replicaset)
}

fn in_sync_replicas(node: &Node) -> Vec<InstanceName> {
    let state = node.state();
    let members = own_replicaset(node, &state).into_iter().flat_map(|replicaset| &replicaset.in_sync);
    members.filter(|name| **name != node.me.name).cloned().collect()
}

impl Scope {
    const ENDED: Self = Self { term: u64::MAX, change: claims::NO_CHANGE };

    fn is_current(self, node: &Node) -> bool {
        let state = node.state();
        own_replicaset(node, &state).is_some_and(|it| it.master_term == self.term)
            && state.schema.pending.has(self.change)
    }

    fn check(self, node: &Node) -> Result<()> {
        if self.is_current(node) { Ok(()) } else { Err(ended_error()) }
    }
}

fn ended_error() -> Error {
    Error::new(Code::SchemaChanged, "the schema change or the master's term ended while an index was built")
}

/// Builds an index of a pending change on a master and its replicas. The caller has claimed the space.
///
/// Errors: those of `spaces::build_index`; `SchemaChanged`; `NotReady` while a replica lags.
pub(super) fn build(change: SchemaChangeId, table: &Table, index: u32, row: &[u8]) -> Result<()> {
    let node = node::get()?;
    drop_stale_of(node, table.id)?;
    let is_new =
        index != 0 && (!spaces::has_index(table.id, index)? || spaces::has_provisional_index(table.id, index)?);
    let is_possible = is_new && node.state().format >= FORMAT_17 && local_writes::are_supported();
    if !is_possible || in_sync_replicas(node).is_empty() || Space(table.id).len(0)? < ROWS_MIN {
        return spaces::build_index(table, index, row);
    }
    let scope = Scope { term: node.master_term().ok_or_else(ended_error)?, change };
    let request = Request { scope, applied: node.state().index, table: table.id, index };
    if table.indexes.iter().any(|it| it.id == index && it.unique) {
        build_here(node, scope, table, index, row)?;
        build_on_replicas(node, request)?;
    } else {
        let replicas = concurrently::start("pico_index", move || build_on_replicas(node, request))?;
        let built = build_here(node, scope, table, index, row);
        // Wait after a failure too: a replica cannot apply another change of the space during its build.
        built.and(replicas.join()?)?;
    }
    scope.check(node)?;
    spaces::put_index(row)
}

fn build_here(node: &Node, scope: Scope, table: &Table, index: u32, row: &[u8]) -> Result<()> {
    scope.check(node)?;
    if spaces::has_index(table.id, index)? {
        return Ok(());
    }
    BUILT_IN.with_borrow_mut(|tables| tables.insert(table.id, scope));
    spaces::build_index(table, index, &spaces::marked_provisional(row))
}

fn build_on_replicas(node: &'static Node, request: Request) -> Result<()> {
    // The replicas need the space's new format and rows, and must be past any duplicates.
    let replicas = in_sync_replicas(node);
    acks::await_in_sync().map_err(|error| Error { code: Code::NotReady, ..error })?;
    let task = |name: InstanceName| -> Task<()> {
        Box::new(move || {
            if let Err(error) = await_replica(node, &name, request) {
                log::warn!("schema: instance {name} has not built an index in the background: {error}");
            }
        })
    };
    concurrently::run("pico_index", replicas.len(), replicas.into_iter().map(task).collect()).map(drop)
}

fn await_replica(node: &Node, name: &InstanceName, request: Request) -> Result<()> {
    let args = encode(&(request,))?;
    while node.master_term() == Some(request.scope.term) && in_sync_replicas(node).contains(name) {
        match node.request_discarding_result(name, BUILD_INDEX_RPC, &args, Deadline::after_ms(ROUND_MS)) {
            Err(error) if error.code == Code::Timeout && !fiber::is_cancelled() => {}
            result => return result,
        }
    }
    Ok(())
}

/// `picodata.peer.build_index(request)`: returns when this replica has the index. A repeated call waits for the first.
pub fn serve_build_index(call: &mut Call<'_>) -> Result<()> {
    let (Request { scope, applied, table, index },) = decode(call.args())?;
    let (node, deadline) = (node::get()?, Deadline::after_ms(ROUND_MS));
    // A replica whose catalog is stuck must not make the master ask again and again.
    schema_change::wait_applied(node, applied, Deadline::after_ms(ROUND_MS / 2))
        .map_err(|error| Error { code: Code::NotReady, ..error })?;
    claims::with_claim(node, scope.change, &[table].into(), deadline, || {
        drop_stale_of(node, table)?;
        let state = node.state();
        let all = state.table_work(scope.change);
        let table = all.iter().map(|work| &work.table).find(|it| it.id == table).ok_or_else(ended_error)?;
        let row = spaces::defined_index_rows(table).remove(&index).ok_or_else(ended_error)?;
        let built = build_here(node, scope, table, index, &row);
        watching::remove_unused_trigger(table.id);
        built
    })
}

/// The tables whose provisional indexes will not be published.
fn stale_tables(node: &Node) -> Result<Vec<TableId>> {
    if !KNOWS_LEFTOVERS.get() {
        for (table, index) in spaces::existing_indexes(TABLE_ID_FIRST)? {
            if spaces::has_provisional_index(table, index)? {
                BUILT_IN.with_borrow_mut(|tables| tables.insert(table, Scope::ENDED));
            }
        }
        KNOWS_LEFTOVERS.set(true);
    }
    Ok(BUILT_IN.with_borrow(|all| all.iter().filter(|(_, it)| !it.is_current(node)).map(|(id, _)| *id).collect()))
}

/// Drops the provisional indexes that will not be published. Those of a running build stay until that has ended.
///
/// Errors: any Tarantool error.
pub(super) fn drop_stale(node: &Node) -> Result<()> {
    stale_tables(node)?.into_iter().filter(|table| !claims::is_claimed(*table)).try_for_each(|table| {
        claims::with_claim(node, claims::NO_CHANGE, &[table].into(), Deadline::NEVER, || drop_stale_of(node, table))
    })
}

fn drop_stale_of(node: &Node, table: TableId) -> Result<()> {
    if stale_tables(node)?.contains(&table) {
        for index in spaces::index_rows(table)?.into_keys() {
            if spaces::has_provisional_index(table, index)? {
                spaces::drop_index(table, index)?;
            }
        }
        BUILT_IN.with_borrow_mut(|tables| tables.remove(&table));
    }
    Ok(())
}
