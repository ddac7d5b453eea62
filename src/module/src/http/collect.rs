//! Reads the metrics that describe this instance's state. It runs on the tx thread and asks no other instance.

use crate::admin::status;
use crate::host::lua::script::Script;
use crate::local::memory;
use crate::moving::stalls;
use crate::node::{self, Node, progress};
use crate::router::coordinator::registry as coordinated;
use crate::storage::transactions;
use crate::{roles, tasks};
use catalog::{InstanceState, Move, Replicaset, State};
use metrics::{Snapshot, registry};
use model::Result;
use serde::Deserialize;
use sharding::MovePhase;
use std::collections::BTreeMap;
use wire::message::decode;

static LUA: Script =
    Script { name: c"=picodata.internal.statistics", source: include_str!("statistics.lua"), uses: &[] };

#[derive(Deserialize)]
struct Statistics {
    connections: f64,
    received_bytes: f64,
    sent_bytes: f64,
    lua_bytes: f64,
    vinyl_bytes: f64,
    /// The replication links, by the UUIDs of the replicaset's members.
    links: BTreeMap<String, Link>,
}

/// Replication from and to another member. A field is None unless that direction works.
#[derive(Deserialize)]
struct Link {
    upstream_lag_s: Option<f64>,
    downstream_lag_rows: Option<f64>,
}

/// Adds the metrics. Those whose number depends on users come last, so that they are dropped first.
///
/// Errors: Tarantool's.
pub fn collect(snapshot: &mut Snapshot) -> Result<()> {
    let node = node::get()?;
    let statistics: Statistics = decode(&LUA.call_msgpack("read", &[0x90])?)?;
    let state = node.state();
    collect_resources(node, &statistics, snapshot)?;
    collect_cluster(node, &state, snapshot);
    collect_raft(node, snapshot);
    collect_transactions(node, snapshot);
    let record = state.topology.instances.get(&node.me.name);
    if let Some(replicaset) = record.and_then(|record| state.topology.replicasets.get(&record.replicaset)) {
        let (config, version) = (&node.config, env!("CARGO_PKG_VERSION"));
        let labels = [&config.cluster, &config.name, replicaset.tier.as_str(), replicaset.name.as_str(), version];
        snapshot.add(&registry::INFO, &labels, true);
        collect_replication(node, &state, replicaset, &statistics.links, snapshot);
        collect_buckets(&state, replicaset, snapshot);
    }
    roles::monitoring::collect_health(node, &state, snapshot);
    tasks::monitoring::collect(&state, snapshot);
    roles::monitoring::collect_own_metrics(&state, snapshot);
    Ok(())
}

fn collect_resources(node: &Node, statistics: &Statistics, snapshot: &mut Snapshot) -> Result<()> {
    snapshot.add(&registry::CONNECTIONS, &[], statistics.connections);
    snapshot.add(&registry::NETWORK_BYTES, &["received"], statistics.received_bytes);
    snapshot.add(&registry::NETWORK_BYTES, &["sent"], statistics.sent_bytes);
    snapshot.add(&registry::LUA_MEMORY, &[], statistics.lua_bytes);
    snapshot.add(&registry::VINYL_DISK, &[], statistics.vinyl_bytes);
    snapshot.add(&registry::MEMTX_LIMIT, &[], node.config.memtx_memory_bytes);
    snapshot.add(&registry::MEMTX_USED, &[], memory::used_bytes()?);
    snapshot.add(&registry::MEMTX_TAKEN, &[], memory::taken_bytes()?);
    snapshot.add(&registry::MEMORY_FULL, &[], progress::progress(node).lacks_memory);
    Ok(())
}

fn collect_cluster(node: &Node, state: &State, snapshot: &mut Snapshot) {
    for wanted in [InstanceState::Joining, InstanceState::Online, InstanceState::Offline] {
        let count = state.topology.instances.values().filter(|instance| instance.state == wanted).count();
        snapshot.add(&registry::INSTANCES, &[wanted.name()], count);
    }
    snapshot.add(&registry::BUCKETS_UNSERVED, &[], status::unserved_buckets(node, state).0);
}

fn collect_raft(node: &Node, snapshot: &mut Snapshot) {
    let (raft, snapshots) = (node.raft.status(), node.raft.snapshot_counts());
    snapshot.add(&registry::RAFT_HAS_LEADER, &[], raft.leader.is_some());
    snapshot.add(&registry::RAFT_LEADER, &[], node.raft.is_leader());
    snapshot.add(&registry::RAFT_VOTER, &[], raft.membership.is_voter(node.me.raft_id));
    snapshot.add(&registry::RAFT_TERM, &[], raft.term);
    snapshot.add(&registry::RAFT_COMMIT, &[], raft.commit);
    snapshot.add(&registry::RAFT_APPLIED, &[], node.raft.applied());
    snapshot.add(&registry::RAFT_LOG_BYTES, &[], raft.log_bytes);
    snapshot.add(&registry::RAFT_SNAPSHOTS, &["sent"], snapshots.sent);
    snapshot.add(&registry::RAFT_SNAPSHOTS, &["installed"], snapshots.installed);
}

fn collect_transactions(node: &Node, snapshot: &mut Snapshot) {
    let ages_s = coordinated::open_ages_s();
    snapshot.add(&registry::TRANSACTIONS_OPEN, &[], ages_s.len());
    snapshot.add(&registry::OLDEST_TRANSACTION, &[], ages_s.into_iter().fold(0.0, f64::max));
    let stuck = node.status.in_doubt.borrow().iter().filter(|it| it.error.is_some()).count();
    snapshot.add(&registry::COMMITS_STUCK, &[], stuck);
    snapshot.add(&registry::TRANSACTIONS_IN_DOUBT, &[], node.status.in_doubt.borrow().len());
    snapshot.add(&registry::LOCK_WAITERS, &[], transactions::existing().map_or(0, |all| all.lock_waiter_count()));
}

fn collect_replication(
    node: &Node,
    state: &State,
    replicaset: &Replicaset,
    links: &BTreeMap<String, Link>,
    snapshot: &mut Snapshot,
) {
    let members = || state.topology.members(&replicaset.name).filter(|member| member.state != InstanceState::Expelled);
    let is_master = replicaset.master.as_ref() == Some(&node.me.name);
    snapshot.add(&registry::MASTER, &[], is_master);
    snapshot.add(&registry::MEMBERS, &[], members().count());
    snapshot.add(&registry::MEMBERS_IN_SYNC, &[], replicaset.in_sync.len());
    if is_master {
        for member in members() {
            if let Some(rows) = links.get(&member.uuid).and_then(|link| link.downstream_lag_rows) {
                snapshot.add(&registry::REPLICA_LAG_ROWS, &[member.name.as_str()], rows);
            }
        }
        return;
    }
    let master = members().find(|member| Some(&member.name) == replicaset.master.as_ref());
    let lag_s = master.and_then(|master| links.get(&master.uuid)?.upstream_lag_s);
    snapshot.add(&registry::FOLLOWING, &[], lag_s.is_some());
    if let Some(lag_s) = lag_s {
        snapshot.add(&registry::REPLICA_LAG, &[], lag_s);
    }
}

fn collect_buckets(state: &State, replicaset: &Replicaset, snapshot: &mut Snapshot) {
    let name = &replicaset.name;
    snapshot.add(&registry::BUCKETS, &[], state.placement.map(&replicaset.tier).map_or(0, |map| map.count_of(name)));
    let running = || state.placement.moves.values().filter(|it| it.phase == MovePhase::Copying);
    let incoming: Vec<&Move> = running().filter(|it| it.to == *name).collect();
    let outgoing: Vec<&Move> = running().filter(|it| it.from == *name).collect();
    for (direction, moves) in [("in", incoming), ("out", outgoing)] {
        snapshot.add(&registry::MOVES, &[direction], moves.len());
        snapshot.add(&registry::BUCKETS_MOVING, &[direction], moves.iter().map(|it| it.buckets.count()).sum::<u32>());
    }
    let stalled = state.placement.moves.values().filter(|it| stalls::reason(it.id).is_some());
    snapshot.add(&registry::MOVES_STALLED, &[], stalled.count());
}
