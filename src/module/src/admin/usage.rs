//! `picodata.load()` and `picodata.sizes()`: counters of requests and sizes of tables, collected from the instances.
//! The web console draws its charts from them.

use crate::access;
use crate::host::concurrently::{self, Task};
use crate::host::lua::script::Script;
use crate::host::{Call, Deadline, clock, fiber};
use crate::local::memory;
use crate::net::CallError;
use crate::node::{self, Node, Recipient};
use catalog::Instance;
use metrics::requests::Operation;
use model::{Code, Error, Result, Rights, Table, TableId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use wire::message::{decode, encode};

pub const LOAD_RPC: &str = "picodata.peer.load";
pub const SIZES_RPC: &str = "picodata.peer.sizes";

static LUA: Script = Script { name: c"=picodata.internal.usage", source: include_str!("usage.lua"), uses: &[] };

/// The timeout for another instance's figures.
const TIMEOUT_MS: u64 = 1_000;
/// The most instances that are queried concurrently.
const FIBERS_MAX: usize = 32;
/// Other fibers run after the sizes of this many tables are read.
const TABLES_PER_CALL: usize = 200;
const NO_ARGUMENTS: &[u8] = &[0x90];

/// The counters of an instance since its start, and its current memory and lag.
#[derive(Serialize, Deserialize)]
struct Load {
    /// Seconds on the instance's monotonic clock, for computing rates.
    clock: f64,
    requests: u64,
    errors: u64,
    /// The number of requests in each bucket of `metrics::BOUNDS_S`, and then above the last bound.
    latency: Vec<u64>,
    memory_used: u64,
    memory: u64,
    replication_lag: Option<f64>,
}

#[derive(Serialize, Deserialize)]
struct TableSize {
    rows: u64,
    bytes: u64,
    index_bytes: u64,
}

type Sizes = BTreeMap<TableId, TableSize>;

/// `picodata.load()`: `{latency_bounds=, instances=}`, with a `Load` or an `error` for each instance that is online.
pub fn serve_load(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let state = node.state();
    let online: Vec<&Instance> = state.topology.instances.values().filter(|instance| instance.is_online()).collect();
    let loads = collect(node, &online, LOAD_RPC, local_load)?;
    let entries = online.iter().zip(loads).map(|(it, load)| entry(it.name.as_str(), load.map(|load| json!(load))));
    call.reply(&encode(&json!({"latency_bounds": metrics::BOUNDS_S, "instances": entries.collect::<Vec<_>>()}))?)
}

/// `picodata.sizes()`: `{replicasets=}`, with `tables` by name or an `error` for each replicaset that holds rows. It
/// lists the tables that the caller may read, and all for `pg_monitor`.
pub fn serve_sizes(call: &mut Call<'_>) -> Result<()> {
    let restricted = if access::is_monitor(call.session())? { None } else { access::caller(call.session())? };
    let node = node::get()?;
    let state = node.state();
    let may_see = |table: &&Table| {
        restricted.as_ref().is_none_or(|by| state.check_table_privileges(&by.identity, table, Rights::SELECT).is_ok())
    };
    let visible: Vec<&Table> = state.all_public_tables().filter(may_see).collect();
    let (mut masters, mut entries) = (Vec::new(), Vec::new());
    for replicaset in state.topology.replicasets.values().filter(|it| state.placement.holds_rows(&it.name)) {
        let master = replicaset.master.as_ref().and_then(|name| state.topology.instances.get(name));
        match master.filter(|master| master.is_online()) {
            Some(master) => masters.push(master),
            None => {
                entries.push(entry(replicaset.name.as_str(), Err(Error::new(Code::NoMaster, "no master is online"))))
            }
        }
    }
    for (master, sizes) in masters.iter().zip(collect(node, &masters, SIZES_RPC, local_sizes)?) {
        let by_name = |sizes: Sizes| {
            let known = visible.iter().filter_map(|table| Some((state.table_path(table), sizes.get(&table.id)?)));
            json!({"tables": known.collect::<BTreeMap<_, _>>()})
        };
        entries.push(entry(master.replicaset.as_str(), sizes.map(by_name)));
        fiber::sleep_zero();
    }
    call.reply(&encode(&json!({"replicasets": entries}))?)
}

/// `picodata.peer.load()`: this instance's `Load`.
pub fn serve_peer_load(call: &mut Call<'_>) -> Result<()> {
    call.reply(&encode(&local_load(node::get()?)?)?)
}

/// `picodata.peer.sizes()`: this instance's `Sizes`.
pub fn serve_peer_sizes(call: &mut Call<'_>) -> Result<()> {
    call.reply(&encode(&local_sizes(node::get()?)?)?)
}

/// Adds a name to an object of figures, or to the message of an error.
fn entry(name: &str, figures: Result<Value>) -> Value {
    let mut entry = figures.unwrap_or_else(|error| json!({"error": error.message}));
    entry["name"] = name.into();
    entry
}

/// Returns the figures of each instance, in the same order.
fn collect<T: DeserializeOwned + 'static>(
    node: &'static Node,
    instances: &[&Instance],
    rpc: &'static str,
    local: fn(&Node) -> Result<T>,
) -> Result<Vec<Result<T>>> {
    let task = |instance: &&Instance| -> Task<Result<T>> {
        if instance.name == node.me.name {
            return Box::new(move || local(node));
        }
        let recipient = Recipient::from(*instance);
        Box::new(move || {
            let reply = node.call(&recipient, rpc, NO_ARGUMENTS, Deadline::after_ms(TIMEOUT_MS));
            decode(&reply.map_err(CallError::into_read_error)?)
        })
    };
    concurrently::run("pico_usage", FIBERS_MAX, instances.iter().map(task).collect())
}

fn local_load(node: &Node) -> Result<Load> {
    let (mut latency, mut errors) = (vec![0; metrics::BOUNDS_S.len() + 1], 0);
    // Long polls would dominate the latency, and the console's own requests the rate of an idle cluster.
    let counted = Operation::ALL.into_iter().filter(|it| !matches!(it, Operation::Wait | Operation::Other));
    for stats in counted.map(Operation::stats) {
        latency.iter_mut().zip(stats.duration.read().counts).for_each(|(total, count)| *total += count);
        errors += stats.errors.get();
    }
    let lag: Option<f64> = decode(&LUA.call_msgpack("replication_lag", NO_ARGUMENTS)?)?;
    Ok(Load {
        clock: clock::now_s(),
        requests: latency.iter().sum(),
        errors,
        latency,
        memory_used: memory::used_bytes()?,
        memory: node.config.memtx_memory_bytes,
        replication_lag: lag.filter(|_| node.master_term().is_none()),
    })
}

fn local_sizes(node: &Node) -> Result<Sizes> {
    let ids: Vec<TableId> = node.state().all_public_tables().map(|table| table.id).collect();
    let mut sizes = Sizes::new();
    for ids in ids.chunks(TABLES_PER_CALL) {
        sizes.extend(decode::<Sizes>(&LUA.call_msgpack("space_sizes", &encode(&[ids])?)?)?);
        fiber::sleep_zero();
    }
    Ok(sizes)
}
