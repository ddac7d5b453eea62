//! `picodata.status()`: this instance's view of the cluster.

use crate::host::Call;
use crate::local::build::UNOPTIMIZED_BUILD_WARNING;
use crate::moving::stalls;
use crate::node::progress::{self, Lag};
use crate::node::{self, Node};
use crate::placement::{self, PlacementReport};
use catalog::{Instance, InstanceState, Move, Replicaset, State};
use model::Result;
use model::msgpack::{write_array_len, write_bool, write_map_len, write_nil, write_str, write_uint};
use sharding::MovePhase;

pub fn serve_status(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let mut out = Vec::with_capacity(1024);
    write_status(node, &node.state(), &mut out)?;
    call.reply(&out)
}

fn write_status(node: &Node, state: &State, out: &mut Vec<u8>) -> Result<()> {
    let report = placement::latest_report(state);
    let raft = node.raft.status();
    let topology = &state.topology;
    let leader = raft.leader.and_then(|id| topology.instance_by_raft_id(id)).map(|leader| leader.name.as_str());
    let snapshots = node.raft.snapshot_counts();
    write_map_len(out, 21 + usize::from(state.restores.unfinished().is_some()));
    text(out, "cluster", state.cluster.as_ref().map(|cluster| cluster.name.as_str()));
    text(out, "cluster_id", state.cluster.as_ref().map(|cluster| cluster.id.as_str()));
    text(out, "name", Some(node.me.name.as_str()));
    text(out, "leader", leader);
    number(out, "catalog_version", state.version);
    number(out, "format", state.format.0.into());
    text(out, "tzdata", Some(zones::version()));
    number(out, "raft_term", raft.term);
    number(out, "raft_applied", node.raft.applied());
    number(out, "raft_first_index", raft.first_index);
    number(out, "snapshots_sent", snapshots.sent);
    number(out, "snapshots_installed", snapshots.installed);
    write_str(out, "instances");
    write_array_len(out, topology.instances.len());
    for instance in topology.instances.values() {
        write_instance(node, state, instance, &raft, out);
    }
    write_str(out, "replicasets");
    write_array_len(out, topology.replicasets.len());
    for replicaset in topology.replicasets.values() {
        write_replicaset(state, replicaset, &report, out);
    }
    let differs = topology.instances.values().filter(|instance| instance.is_online()).flat_map(|instance| {
        let found = progress::lag(node, &instance.name).schema.into_iter().flat_map(|schema| schema.differs);
        found.map(|what| format!("{}: {what}", instance.name))
    });
    texts(out, "differs", &differs.collect::<Vec<_>>());
    let (count, reasons) = unserved_buckets(node, state);
    number(out, "unserved_buckets", count);
    texts(out, "unserved", &reasons);
    let warnings = single_voter(state, &raft).into_iter().chain(super::tls::warnings(node, state));
    texts(out, "warnings", &warnings.chain(UNOPTIMIZED_BUILD_WARNING.map(str::to_owned)).collect::<Vec<_>>());
    write_in_doubt(node, state, out);
    write_restore(state, out);
    write_str(out, "moves");
    write_array_len(out, state.placement.moves.len());
    state.placement.moves.values().for_each(|m| write_move(m, out));
    write_str(out, "work");
    wire::message::encode(&report.work).map(|work| out.extend(work))
}

/// Writes the entry `restore` while one is unfinished.
fn write_restore(state: &State, out: &mut Vec<u8>) {
    let Some(restore) = state.restores.unfinished() else { return };
    write_str(out, "restore");
    write_map_len(out, 4);
    text(out, "backup", Some(&restore.request.backup));
    text(out, "table", restore.request.table.as_ref().map(|(_, name)| name.as_str()));
    number(out, "files", restore.request.files.into());
    number(out, "files_loaded", restore.loaded.len() as u64);
}

fn write_in_doubt(node: &Node, state: &State, out: &mut Vec<u8>) {
    let of_master = |name| progress::lag(node, name).in_doubt.into_iter().map(move |it| (name, it));
    let masters = state.topology.replicasets.values().filter_map(|replicaset| replicaset.master.as_ref());
    let in_doubt: Vec<_> = masters.flat_map(of_master).collect();
    write_str(out, "transactions_in_doubt");
    write_array_len(out, in_doubt.len());
    for (instance, transaction) in in_doubt {
        write_map_len(out, 5);
        text(out, "id", Some(&transaction.id));
        text(out, "error", transaction.error.as_deref());
        text(out, "instance", Some(instance.as_str()));
        text(out, "home", Some(&transaction.home));
        write_str(out, "seconds");
        model::msgpack::write_double(out, transaction.waited_ms as f64 / 1e3);
    }
}

/// Returns the number of the cluster's buckets that cannot be read now, and the reasons.
pub fn unserved_buckets(node: &Node, state: &State) -> (u64, Vec<String>) {
    let topology = &state.topology;
    let unserved: Vec<(u32, String)> =
        topology.replicasets.values().filter_map(|replicaset| unserved(node, state, replicaset)).collect();
    let (counts, reasons): (Vec<u32>, Vec<String>) = unserved.into_iter().unzip();
    let undistributed =
        topology.tiers.values().filter(|tier| tier.is_initial() && state.placement.map(&tier.name).is_none());
    let count = counts.into_iter().chain(undistributed.map(|tier| tier.bucket_count)).map(u64::from).sum();
    (count, reasons)
}

/// Returns the number of a replicaset's buckets that cannot be read now, and the reason; None when all can.
fn unserved(node: &Node, state: &State, replicaset: &Replicaset) -> Option<(u32, String)> {
    let name = &replicaset.name;
    let owned = state.placement.map(&replicaset.tier).map_or(0, |map| map.count_of(name));
    let master = replicaset.master.as_ref().and_then(|master| state.topology.instances.get(master));
    let (count, why) = match master {
        _ if node.raft.leader().is_none() => (owned, "masters do not serve without a Raft leader".into()),
        None => (owned, "it has no master".into()),
        Some(master) if !master.is_online() => (owned, format!("its master {} is offline", master.name)),
        Some(master) => {
            let why = format!("they moved after the backup from which {} was restored", master.name);
            (progress::lag(node, &master.name).missing_buckets, why)
        }
    };
    (count > 0).then(|| (count, format!("{count} buckets of {name} are not served: {why}")))
}

/// Returns a warning if a cluster of several instances has only one voter.
fn single_voter(state: &State, raft: &consensus::Status) -> Option<String> {
    let members = || state.topology.instances.values().filter(|instance| instance.state != InstanceState::Expelled);
    let voters: Vec<&Instance> = members().filter(|instance| raft.membership.is_voter(instance.raft_id)).collect();
    let ([voter], 2..) = (&voters[..], members().count()) else { return None };
    Some(format!("only {} votes: if it stops, so does the cluster; surviving a failure takes three voters", voter.name))
}

/// Returns an instance's storage role; None once it is expelled.
fn role(state: &State, instance: &Instance, is_master: bool) -> Option<&'static str> {
    let has_buckets = state.topology.tiers.get(&instance.tier).is_some_and(|tier| tier.bucket_count > 0);
    match instance.state {
        InstanceState::Expelled => None,
        _ if !has_buckets => Some("witness"),
        _ if !state.placement.holds_rows(&instance.replicaset) => Some("spare"),
        _ => Some(if is_master { "master" } else { "replica" }),
    }
}

/// Returns the last connection error for an instance that is not known to be online.
fn connection_error(node: &Node, instance: &Instance) -> Option<String> {
    let is_other = instance.name != node.me.name && instance.state != InstanceState::Expelled;
    if !is_other || instance.is_online() && node.raft.leader().is_some() {
        return None;
    }
    let peer = node.pool.peer(&instance.address).ok()?;
    // Start an attempt for the next call to report: nothing else may be connecting to it from here.
    peer.connect();
    peer.failure().map(|error| error.message)
}

fn write_move(m: &Move, out: &mut Vec<u8>) {
    let phase = match m.phase {
        MovePhase::Copying => "copying",
        MovePhase::Finished => "finished",
        MovePhase::Aborted => "aborted",
    };
    write_map_len(out, 8);
    number(out, "id", m.id);
    text(out, "tier", Some(m.tier.as_str()));
    text(out, "from", Some(m.from.as_str()));
    text(out, "to", Some(m.to.as_str()));
    number(out, "first_bucket", m.buckets.first.into());
    number(out, "last_bucket", m.buckets.last.into());
    text(out, "phase", Some(phase));
    text(out, "trouble", stalls::reason(m.id).as_deref());
}

fn write_instance(node: &Node, state: &State, instance: &Instance, raft: &consensus::Status, out: &mut Vec<u8>) {
    let replicaset = state.topology.replicasets.get(&instance.replicaset);
    let is_master = replicaset.is_some_and(|replicaset| replicaset.master.as_ref() == Some(&instance.name));
    let Lag { entries, error, build, schema, lacks_memory, uses_tls, .. } = match instance.state {
        InstanceState::Expelled => Lag::default(),
        _ => progress::lag(node, &instance.name),
    };
    write_map_len(out, 22);
    text(out, "name", Some(instance.name.as_str()));
    text(out, "state", Some(instance.state.name()));
    write_str(out, "master");
    write_bool(out, is_master);
    text(out, "role", role(state, instance, is_master));
    write_str(out, "failure_domain");
    write_map_len(out, instance.failure_domain.len());
    instance.failure_domain.iter().for_each(|(key, value)| text(out, key, Some(value)));
    write_str(out, "memory_full");
    write_bool(out, lacks_memory);
    write_str(out, "tls");
    write_bool(out, uses_tls);
    text(out, "connection_error", connection_error(node, instance).as_deref());
    text(out, "replicaset", Some(instance.replicaset.as_str()));
    text(out, "tier", Some(instance.tier.as_str()));
    text(out, "address", Some(&instance.address));
    number(out, "raft_id", instance.raft_id);
    write_str(out, "voter");
    write_bool(out, raft.membership.is_voter(instance.raft_id));
    write_str(out, "leaving");
    write_bool(out, instance.expelling && instance.state != InstanceState::Expelled);
    optional_number(out, "log_behind", entries);
    text(out, "raft_error", error.as_deref());
    text(out, "build", build.as_ref().map(|build| build.version.as_str()));
    optional_number(out, "build_format", build.map(|build| build.reads.0.into()));
    optional_number(out, "schema_version", schema.as_ref().map(|schema| schema.version));
    text(out, "schema_digest", schema.as_ref().map(|schema| format!("{:016x}", schema.digest)).as_deref());
    texts(out, "users_by_hand", &schema.map_or_else(Vec::new, |schema| schema.users_by_hand));
    let labels = state.programs.labels.get(&instance.name);
    write_str(out, "labels");
    write_map_len(out, labels.map_or(0, |labels| labels.len()));
    labels.into_iter().flatten().for_each(|(name, value)| text(out, name, Some(value)));
}

fn write_replicaset(state: &State, replicaset: &Replicaset, report: &PlacementReport, out: &mut Vec<u8>) {
    let map = state.placement.map(&replicaset.tier);
    let buckets = map.map_or(0, |map| {
        let owned = map.ranges().iter().filter(|range| range.replicaset == replicaset.name);
        owned.map(|range| u64::from(range.buckets.count())).sum()
    });
    let (used, bytes) = report.bytes.get(&replicaset.name).copied().unzip();
    write_map_len(out, 11);
    optional_number(out, "bytes", bytes);
    optional_number(out, "memory_taken", report.taken_bytes.get(&replicaset.name).copied());
    optional_number(out, "memory_used", used);
    optional_number(out, "memory", state.topology.memory_of(&replicaset.name));
    text(out, "name", Some(replicaset.name.as_str()));
    text(out, "master", replicaset.master.as_ref().map(|master| master.as_str()));
    number(out, "buckets", buckets);
    text(out, "tier", Some(replicaset.tier.as_str()));
    number(out, "weight", replicaset.weight.into());
    text(out, "uuid", Some(&replicaset.uuid));
    write_str(out, "in_sync");
    write_array_len(out, replicaset.in_sync.len());
    replicaset.in_sync.iter().for_each(|name| write_str(out, name.as_str()));
}

fn text(out: &mut Vec<u8>, key: &str, value: Option<&str>) {
    write_str(out, key);
    match value {
        Some(value) => write_str(out, value),
        None => write_nil(out),
    }
}

fn texts(out: &mut Vec<u8>, key: &str, values: &[String]) {
    write_str(out, key);
    write_array_len(out, values.len());
    values.iter().for_each(|value| write_str(out, value));
}

fn optional_number(out: &mut Vec<u8>, key: &str, value: Option<u64>) {
    match value {
        Some(value) => number(out, key, value),
        None => text(out, key, None),
    }
}

fn number(out: &mut Vec<u8>, key: &str, value: u64) {
    write_str(out, key);
    write_uint(out, value);
}
