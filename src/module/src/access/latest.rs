//! Finds the up-to-date privileges against which a call is authorized.
//!
//! The local catalog can be trusted while this instance is online in it, holds a lease from the Raft leader, and has
//! caught up with the log since that lease began. That is safe because a change of privileges does not return until all
//! such instances have applied it or their leases have expired. Otherwise the instance catches up through the leader
//! or, if that is unreachable, fetches the privileges from the masters.

use crate::host::concurrently::{self, Task};
use crate::host::{Call, Deadline, clock};
use crate::net::CallError;
use crate::node::{self, Node, Recipient};
use crate::replication::lease;
use catalog::{Access, Instance, Shared, State};
use governor::instance::OfflineLeases;
use model::msgpack::{Reader, write_array_len, write_bin, write_nil, write_uint};
use model::{Code, Error, InstanceName, Result, TableId};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use wire::message::{decode, encode};

pub const FETCH_PRIVILEGES_RPC: &str = "picodata.peer.access";

/// The timeout for catching up with the cluster, or for fetching the privileges from a master.
const WAIT_MS: u64 = 1_000;
/// The most masters that are queried concurrently.
const FIBERS_MAX: usize = 16;

tx_local! {
    /// The access version of the local catalog, and whether this instance is online in it.
    static LOCAL_VERSION: Cell<(u64, bool)> = const { Cell::new((0, false)) };
    /// The generation of the lease during which this instance last caught up with the Raft log.
    static CAUGHT_UP_IN: Cell<u64> = const { Cell::new(0) };
    /// The privileges last fetched from a master.
    static FETCHED: RefCell<Option<Shared<Access>>> = const { RefCell::new(None) };
    static OFFLINE: RefCell<OfflineLeases> = RefCell::default();
}

/// The catalog state against which a call is authorized.
#[derive(Clone, Debug)]
pub struct AccessView {
    pub state: Arc<State>,
    /// Whether it is known to include every change of privileges that has been acknowledged.
    pub is_up_to_date: bool,
}

impl AccessView {
    /// Checks that the privileges are recent enough to authorize access to a table.
    ///
    /// Errors: `Unreachable` for a sharded table while the privileges may be stale.
    pub fn check_up_to_date_for(&self, table: TableId) -> Result<()> {
        let is_global = || self.state.table_by_id(table).is_some_and(|table| table.is_global());
        if self.is_up_to_date || is_global() {
            return Ok(());
        }
        let message =
            "this instance can reach neither the Raft leader nor a master, so it cannot check the user's privileges";
        Err(Error::new(Code::Unreachable, message))
    }
}

/// Updates the cached access version and the lease expiry of offline instances after a catalog change.
pub fn on_catalog_change(node: &Node, state: &State) {
    let instances = &state.topology.instances;
    let is_online = instances.get(&node.me.name).is_some_and(Instance::is_online);
    LOCAL_VERSION.set((state.access.version, is_online));
    OFFLINE.with_borrow_mut(|offline| offline.update(state, clock::since_boot_ns()));
}

/// Whether an instance may still be authorizing requests against its own catalog.
pub fn may_still_authorize_requests(instance: &Instance) -> bool {
    OFFLINE.with_borrow(|offline| offline.may_have_lease(instance, clock::since_boot_ns()))
}

/// Returns the local access version; None while the local privileges may be stale.
#[inline]
pub fn local_privileges_version() -> Option<u64> {
    let (version, is_online) = LOCAL_VERSION.get();
    (is_online && lease::is_valid() && CAUGHT_UP_IN.get() == lease::acquisition_count()).then_some(version)
}

/// Returns the catalog with up-to-date privileges, catching up only if the local ones may be stale.
///
/// Errors: `NotReady` before this instance is a member.
pub fn access_view() -> Result<AccessView> {
    let node = node::get()?;
    if local_privileges_version().is_some() {
        Ok(AccessView { state: node.state(), is_up_to_date: true })
    } else {
        latest_access_view()
    }
}

/// Like `access_view`, but always catches up, so that it includes all changes made before the call.
///
/// Errors: `NotReady` before this instance is a member.
pub fn latest_access_view() -> Result<AccessView> {
    let node = node::get()?;
    if catch_up(node) {
        return Ok(AccessView { state: node.state(), is_up_to_date: true });
    }
    let state = node.state();
    Ok(match fetch_from_masters(node, &state)? {
        Some(access) => AccessView { state: Arc::new(state.with_access(access)), is_up_to_date: true },
        None => AccessView { state, is_up_to_date: false },
    })
}

/// Catches up with the Raft log. Returns whether that succeeded in time.
pub fn catch_up(node: &Node) -> bool {
    let lease = lease::acquisition_count();
    let is_done = node.catch_up(Deadline::after_ms(WAIT_MS)).is_ok();
    if is_done {
        CAUGHT_UP_IN.set(lease);
    }
    is_done
}

/// Returns the newest privileges among the masters that hold leases; None when none responds.
fn fetch_from_masters(node: &'static Node, state: &Arc<State>) -> Result<Option<Shared<Access>>> {
    let borrowed = || FETCHED.with_borrow(Clone::clone).filter(|borrowed| borrowed.version > state.access.version);
    let known = borrowed().map_or(state.access.version, |access| access.version);
    let masters = state.topology.replicasets.values().filter_map(|replicaset| replicaset.master.clone());
    let ask = |master: InstanceName| -> Task<Result<Option<Access>>> {
        let state = Arc::clone(state);
        Box::new(move || {
            let mut args = Vec::with_capacity(16);
            write_array_len(&mut args, 1);
            write_uint(&mut args, known);
            let recipient = Recipient::from(state.topology.instance(&master)?);
            let answer = node
                .call(&recipient, FETCH_PRIVILEGES_RPC, &args, Deadline::after_ms(WAIT_MS))
                .map_err(CallError::into_read_error)?;
            let mut reader = Reader::new(&answer);
            if reader.take_nil() { Ok(None) } else { decode(reader.bin()?).map(Some) }
        })
    };
    let tasks = masters.filter(|master| *master != node.me.name).map(ask).collect();
    let answers: Vec<Option<Access>> =
        concurrently::run("pico_access", FIBERS_MAX, tasks)?.into_iter().filter_map(Result::ok).collect();
    if answers.is_empty() {
        return Ok(None);
    }
    if let Some(newest) = answers.into_iter().flatten().max_by_key(|access| access.version) {
        FETCHED.set(Some(Shared::new(newest)));
    }
    Ok(Some(borrowed().unwrap_or_else(|| state.access.clone())))
}

/// `picodata.peer.access(version)`: returns the up-to-date privileges, or nil when the caller already has that version.
///
/// Errors: `NotReady` when this instance's privileges may be stale too.
pub fn serve_fetch_privileges(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let known = reader.uint()?;
    if lease::is_valid() && local_privileges_version().is_none() {
        catch_up(node::get()?);
    }
    let version = local_privileges_version()
        .ok_or_else(|| Error::new(Code::NotReady, "this instance has no contact with the Raft leader"))?;
    let mut reply = Vec::new();
    match version <= known {
        true => write_nil(&mut reply),
        false => write_bin(&mut reply, &encode(&*node::get()?.state().access)?),
    }
    call.reply(&reply)
}
