//! Proposes catalog changes from any instance, by calling `picodata.peer.propose` on the Raft leader.
//!
//! A proposal is retried only when it certainly had no effect, or when it is idempotent.

use crate::host::drain::{self, WorkKind};
use crate::host::{Call, Deadline, WaitOutcome, audit, fiber, guard::catch_panic};
use crate::net::RequestStatus;
use crate::node::raft::disk::check_size;
use crate::node::{self, Node, progress, stopping_peers};
use boot::Address;
use catalog::{CasGuard, Entry, Instance, InstanceState, Op};
use model::msgpack::{Reader, write_array_len, write_bin, write_double};
use model::{Code, DatabaseId, Error, Format, Result};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::message::{decode, encode};

pub const PROPOSE_RPC: &str = "picodata.peer.propose";

/// The retry interval while there is no news of a leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The timeout of a proposal sent to an instance that may not be the leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for the cluster's format to be raised after the last instance was upgraded.
const FORMAT_WAIT: Duration = Duration::from_secs(3);

/// The result of an applied proposal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProposalResult {
    /// Its index in the log.
    pub index: u64,
    /// The catalog version after the proposal was applied.
    pub version: u64,
    /// The result of a write to a global table.
    #[serde(with = "serde_bytes_option")]
    pub rows: Option<Vec<u8>>,
}

tx_local! {
    /// The precondition attached to each fiber's Raft proposals, by fiber id.
    static GUARDS: RefCell<BTreeMap<usize, CasGuard>> = const { RefCell::new(BTreeMap::new()) };
    /// The database of each fiber's proposals, by fiber id.
    static DATABASES: RefCell<BTreeMap<usize, DatabaseId>> = const { RefCell::new(BTreeMap::new()) };
    /// The number of proposals of other instances that wait for their outcome here.
    static FORWARDED: Cell<usize> = const { Cell::new(0) };
}

/// Runs `work` so that whatever it proposes has this guard.
pub fn with_cas_guard<T>(guard: Option<CasGuard>, work: impl FnOnce() -> Result<T>) -> Result<T> {
    GUARDS.with_borrow_mut(|guards| guards.extend(guard.map(|guard| (fiber::id(), guard))));
    let result = catch_panic(work);
    GUARDS.with_borrow_mut(|guards| guards.remove(&fiber::id()));
    result
}

/// Runs `work` so that the names in whatever it proposes are those of this database.
pub fn in_database<T>(database: DatabaseId, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let outer = DATABASES.with_borrow_mut(|all| all.insert(fiber::id(), database));
    let result = catch_panic(work);
    DATABASES.with_borrow_mut(|all| match outer {
        Some(outer) => all.insert(fiber::id(), outer),
        None => all.remove(&fiber::id()),
    });
    result
}

/// The database of the running fiber's proposals.
pub fn current_database() -> DatabaseId {
    DATABASES.with_borrow(|all| all.get(&fiber::id()).copied().unwrap_or_default())
}

/// The entry for an operation that the running fiber proposes.
pub(super) fn entry_of(op: Op) -> Entry {
    let guard = GUARDS.with_borrow(|guards| guards.get(&fiber::id()).cloned().unwrap_or_default());
    Entry { op, guard, database: current_database() }
}

/// Proposes an entry and waits until it is applied on this instance. Waits for a leader only until `leader_by`.
pub fn propose(node: &Node, entry: &Entry, deadline: Deadline, leader_by: Deadline) -> Result<ProposalResult> {
    let (bytes, needed) = (entry.to_bytes()?, entry.format());
    if needed > node.state().format && !matches!(entry.op, Op::RaiseFormat { .. }) {
        await_format(node, needed, deadline)?;
    }
    loop {
        match attempt(node, &bytes, deadline) {
            Ok(answer) => {
                if node.raft.wait_applied(answer.index, deadline) {
                    if entry.op.is_administrative() {
                        audit::record_for_client("asked", &[("index", answer.index.into())]);
                    }
                    return Ok(answer);
                }
                return Err(not_applied_error());
            }
            // Nothing happened: wait for a leader, or for another one.
            Err(error) if error.code == Code::NoLeader => {
                let parked = node.raft.changed.wait(leader_by.min(Deadline::after(RETRY_INTERVAL)));
                if leader_by.has_passed() || parked == WaitOutcome::Cancelled {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
    }
}

/// Waits until the cluster has reached a format. Older builds could not read such an entry, and would stop.
///
/// Errors: `NotReady` with the names of the instances to upgrade, if there are any.
pub fn await_format(node: &Node, needed: Format, deadline: Deadline) -> Result<()> {
    let until = deadline.min(Deadline::after(FORMAT_WAIT));
    if node.wait_for(until, "the format", |state| (state.format >= needed).then_some(())).is_ok() {
        return Ok(());
    }
    let state = node.state();
    let instances = state.topology.instances.values().filter(|instance| instance.state != InstanceState::Expelled);
    let lacks = |name| progress::lag(node, name).build.is_none_or(|build| build.reads < needed);
    let names: Vec<&str> = instances.filter(|one| lacks(&one.name)).map(|one| one.name.as_str()).collect();
    if names.is_empty() {
        let message = format!("this feature needs cluster format {needed}, and the leader has not raised it yet");
        return Err(Error::new(Code::NotReady, message).with_hint("try again when `picodata status --wait` returns"));
    }
    let message = format!("this feature needs all instances upgraded; not upgraded yet: {}", names.join(", "));
    Err(Error::new(Code::NotReady, message).with_hint("picodata.status() shows the version of each instance"))
}

/// Proposes an idempotent entry, retrying until its outcome is known.
pub fn propose_idempotent(node: &Node, entry: &Entry, deadline: Deadline) -> Result<ProposalResult> {
    loop {
        match propose(node, entry, deadline, deadline) {
            Err(error) if error.code == Code::Unknown && !deadline.has_passed() => {
                log::warn!("retrying a proposal: {error}");
            }
            outcome => return outcome,
        }
    }
}

/// Like `propose_idempotent`, for an instance whose address has changed. The leader cannot reach it, so it may not
/// learn who leads until its change is applied; it tries every other instance instead.
pub fn propose_via_any_peer(node: &Node, entry: &Entry, deadline: Deadline) -> Result<()> {
    let bytes = entry.to_bytes()?;
    loop {
        let mut last = match node.raft.status().leader {
            Some(_) => return propose_idempotent(node, entry, deadline).map(drop),
            None => no_leader(),
        };
        let is_other = |other: &&Instance| other.name != node.me.name && other.state != InstanceState::Expelled;
        for instance in node.state().topology.instances.values().filter(is_other) {
            let address: Address = instance.address.parse()?;
            match forward(node, &address, &bytes, deadline.min(Deadline::after(FORWARD_TIMEOUT))) {
                Ok(answer) if node.raft.wait_applied(answer.index, deadline) => return Ok(()),
                Ok(_) => return Err(not_applied_error()),
                Err(error) if matches!(error.code, Code::NoLeader | Code::Unknown | Code::NotReady) => last = error,
                Err(error) => return Err(error),
            }
        }
        let parked = node.raft.changed.wait(deadline.min(Deadline::after(RETRY_INTERVAL)));
        if deadline.has_passed() || parked == WaitOutcome::Cancelled {
            return Err(last);
        }
    }
}

fn not_applied_error() -> Error {
    Error::new(Code::Unknown, "the change is committed, but this instance did not apply it in time")
}

fn no_leader() -> Error {
    Error::new(Code::NoLeader, "the cluster has no Raft leader at the moment")
        .with_hint("check that most voters run and reach one another: picodata.status()")
}

fn attempt(node: &Node, entry: &[u8], deadline: Deadline) -> Result<ProposalResult> {
    check_size(entry.len())?;
    // Fail early if the local Raft node is not running: this instance could not learn the proposal's outcome.
    node.raft.check_running()?;
    let status = node.raft.status();
    let Some(leader) = status.leader else {
        return Err(no_leader());
    };
    if leader == node.me.raft_id {
        return propose_as_leader(node, entry.to_vec(), deadline);
    }
    // A stopping instance has handed its leadership over, even if this one has not heard of the successor yet. If it
    // exited with a proposal in flight, the outcome would be unknown.
    if let Some(instance) = node.state().topology.instance_by_raft_id(leader) {
        stopping_peers::check_accepts_requests(&instance.uuid).map_err(|_| no_leader())?;
    }
    forward(node, &node.address_of(leader)?, entry, deadline)
}

/// Forwards a proposal to the instance at an address.
fn forward(node: &Node, address: &Address, entry: &[u8], deadline: Deadline) -> Result<ProposalResult> {
    let mut args = Vec::with_capacity(entry.len() + 16);
    write_array_len(&mut args, 2);
    write_bin(&mut args, entry);
    write_double(&mut args, deadline.left_s());
    match node.call_by_address(address, PROPOSE_RPC, &args, deadline) {
        Ok(answer) => decode(Reader::new(&answer).bin()?),
        Err(failure) if failure.status == RequestStatus::NotSent => {
            Err(Error { code: Code::NoLeader, ..failure.error })
        }
        Err(failure) => Err(failure.into_write_error()),
    }
}

/// Proposes once, as the leader. Errors: `NoLeader` when this instance is not the leader or has lost its majority.
pub fn propose_as_leader(node: &Node, entry: Vec<u8>, deadline: Deadline) -> Result<ProposalResult> {
    let committed = node.raft.propose(entry, deadline)?;
    let version = committed.outcome.into_result()?;
    Ok(ProposalResult { index: committed.index, version, rows: committed.rows.transpose()? })
}

/// Waits, during a shutdown, until no proposal of another instance is running here.
pub fn await_forwarded(deadline: Deadline) {
    drain::await_condition(deadline, || FORWARDED.get() == 0);
}

/// The handler on the leader: takes `[entry, seconds]`, returns a `ProposalResult`.
pub fn serve_proposal(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    if reader.array_len()? != 2 {
        return Err(Error::new(Code::Argument, "propose takes a Raft entry and a timeout in seconds"));
    }
    let entry = reader.bin()?.to_vec();
    let deadline = Deadline::after(Duration::from_secs_f64(reader.number()?.clamp(0.0, 3600.0)));
    let node = node::get()?;
    // Another leader will be elected, and the caller waits for it.
    node.raft.check_running().map_err(|error| Error { code: Code::NoLeader, ..error })?;
    // A graceful shutdown waits for the outcome, which the caller can learn only from here.
    let _tracked = drain::track_work(WorkKind::Request);
    FORWARDED.set(FORWARDED.get() + 1);
    let answer = catch_panic(|| propose_as_leader(node, entry, deadline));
    FORWARDED.set(FORWARDED.get() - 1);
    let mut reply = Vec::new();
    write_bin(&mut reply, &encode(&answer?)?);
    call.reply(&reply)
}

/// `Option<Vec<u8>>` as binary data.
mod serde_bytes_option {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(bytes: &Option<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
        bytes.as_deref().map(serde_bytes::Bytes::new).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<u8>>, D::Error> {
        Ok(Option::<serde_bytes::ByteBuf>::deserialize(deserializer)?.map(serde_bytes::ByteBuf::into_vec))
    }
}
