//! The rights that count at this moment.
//!
//! The catalog here counts while this instance is online in it and holds a lease of the Raft leader, and has caught up
//! with the log since that lease began: whoever changes rights gets no answer before all such instances have the
//! change, or their leases are over. Otherwise the leader is asked, and if that can not be reached, the masters.

use crate::host::side_by_side::{self, Task};
use crate::host::{Call, Deadline, clock};
use crate::net::CallError;
use crate::node::{self, Node, Recipient};
use crate::replication::lease;
use catalog::{Access, Instance, InstanceState, Setting, Shared, State};
use model::msgpack::{Reader, write_array_len, write_bin, write_nil, write_uint};
use model::{Code, Error, InstanceName, Result, TableId};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use wire::message::{decode, encode};

pub const DOOR: &str = "picodata.peer.access";

/// How long this instance may take to catch up with the cluster, or a master to say what counts.
const WAIT_MS: u64 = 1_000;
/// Masters that are asked at the same time.
const FIBERS_MAX: usize = 16;
/// By how much longer than a lease lasts an instance that went offline is waited for: a twentieth for clocks of other
/// speeds, and the time in which the leader and this instance hear of it.
const DRIFT: u64 = 20;
const NEWS_MS: u64 = 200;

thread_local! {
    /// The version of the rights in the catalog here, and whether this instance is online in it.
    static HERE: Cell<(u64, bool)> = const { Cell::new((0, false)) };
    /// The lease in which this instance has caught up with the log.
    static CAUGHT_UP_IN: Cell<u64> = const { Cell::new(0) };
    /// What a master said last.
    static BORROWED: RefCell<Option<Shared<Access>>> = const { RefCell::new(None) };
    /// When the leases of instances are over that are offline, in nanoseconds since this machine started.
    static OFFLINE: RefCell<HashMap<InstanceName, u64>> = RefCell::default();
}

/// What a call is judged by.
#[derive(Clone, Debug)]
pub struct Basis {
    pub state: Arc<State>,
    /// Whether nothing newer has been answered anywhere.
    pub is_certain: bool,
}

impl Basis {
    /// Errors: `Unreachable` for rows that are shared with instances that may know of other rights.
    pub fn check(&self, table: TableId) -> Result<()> {
        let is_global = || self.state.schema.table_by_id(table).is_some_and(|table| table.is_global());
        if self.is_certain || is_global() {
            return Ok(());
        }
        let message =
            "this instance reaches neither the Raft leader nor a master, so it can not know the user's rights";
        Err(Error::new(Code::Unreachable, message))
    }
}

/// The catalog changed.
pub fn on_change(node: &Node, state: &State) {
    let instances = &state.topology.instances;
    let is_online = instances.get(&node.me.name).is_some_and(Instance::is_online);
    HERE.set((state.access.version, is_online));
    let lease_ms = state.settings.count(Setting::LeaseMs) as u64;
    OFFLINE.with_borrow_mut(|offline| {
        offline.retain(|name, _| instances.get(name).is_some_and(|record| record.state == InstanceState::Offline));
        for record in instances.values().filter(|record| record.state == InstanceState::Offline) {
            let over = || clock::since_boot_ns() + (lease_ms + lease_ms / DRIFT + NEWS_MS) * 1_000_000;
            offline.entry(record.name.clone()).or_insert_with(over);
        }
    });
}

/// Whether an instance may judge by the catalog that it has.
pub fn may_judge(instance: &Instance) -> bool {
    let over = || OFFLINE.with_borrow(|offline| offline.get(&instance.name).copied());
    match instance.state {
        InstanceState::Offline => over().is_none_or(|over| clock::since_boot_ns() < over),
        _ => instance.is_online(),
    }
}

/// The version of the rights here; None while they may be old.
#[inline]
pub fn version() -> Option<u64> {
    let (version, is_online) = HERE.get();
    (is_online && lease::holds() && CAUGHT_UP_IN.get() == lease::number()).then_some(version)
}

/// The catalog with the rights that count.
///
/// Errors: `NotReady` before this instance is a member.
pub fn basis() -> Result<Basis> {
    let node = node::get()?;
    if version().is_some() { Ok(Basis { state: node.state(), is_certain: true }) } else { caught_up() }
}

/// The same, with all that was changed before the call.
///
/// Errors: `NotReady` before this instance is a member.
pub fn caught_up() -> Result<Basis> {
    let node = node::get()?;
    if catch_up(node) {
        return Ok(Basis { state: node.state(), is_certain: true });
    }
    let state = node.state();
    Ok(match ask_masters(node, &state)? {
        Some(access) => Basis { state: Arc::new(State { access, ..State::clone(&state) }), is_certain: true },
        None => Basis { state, is_certain: false },
    })
}

/// Whether this instance has all that the cluster had when it was asked to.
fn catch_up(node: &Node) -> bool {
    let lease = lease::number();
    let is_done = node.catch_up(Deadline::after_ms(WAIT_MS)).is_ok();
    if is_done {
        CAUGHT_UP_IN.set(lease);
    }
    is_done
}

/// What the newest of the masters that hold leases says; None when none answers.
fn ask_masters(node: &'static Node, state: &Arc<State>) -> Result<Option<Shared<Access>>> {
    let borrowed = || BORROWED.with_borrow(Clone::clone).filter(|borrowed| borrowed.version > state.access.version);
    let known = borrowed().map_or(state.access.version, |access| access.version);
    let masters = state.topology.replicasets.values().filter_map(|replicaset| replicaset.master.clone());
    let ask = |master: InstanceName| -> Task<Result<Option<Access>>> {
        let state = Arc::clone(state);
        Box::new(move || {
            let mut args = Vec::with_capacity(16);
            write_array_len(&mut args, 1);
            write_uint(&mut args, known);
            let recipient = Recipient::from(state.topology.instance(&master)?);
            let answer =
                node.call(&recipient, DOOR, &args, Deadline::after_ms(WAIT_MS)).map_err(CallError::for_read)?;
            let mut reader = Reader::new(&answer);
            if reader.take_nil() { Ok(None) } else { decode(reader.bin()?).map(Some) }
        })
    };
    let tasks = masters.filter(|master| *master != node.me.name).map(ask).collect();
    let answers: Vec<Option<Access>> =
        side_by_side::run("pico_access", FIBERS_MAX, tasks)?.into_iter().filter_map(Result::ok).collect();
    if answers.is_empty() {
        return Ok(None);
    }
    if let Some(newest) = answers.into_iter().flatten().max_by_key(|access| access.version) {
        BORROWED.set(Some(Shared::new(newest)));
    }
    Ok(Some(borrowed().unwrap_or_else(|| state.access.clone())))
}

/// `picodata.peer.access(version)`: the rights that count, or nil when they are of this version.
///
/// Errors: `NotReady` when this instance does not know either.
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let known = reader.uint()?;
    if lease::holds() && version().is_none() {
        catch_up(node::get()?);
    }
    let version = version().ok_or_else(|| Error::new(Code::NotReady, "this instance does not hear from the leader"))?;
    let mut reply = Vec::new();
    match version <= known {
        true => write_nil(&mut reply),
        false => write_bin(&mut reply, &encode(&*node::get()?.state().access)?),
    }
    call.reply(&reply)
}
