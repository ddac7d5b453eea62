//! `picodata.peer.awake(address, is_forwarded[, raft_id])` announces that the instance at an address has just started.
//! Members that could not reach it reconnect at once instead of waiting up to a second, which matters because startup
//! waits for the leader's messages.
//!
//! If the Raft id is included (older builds neither send nor read it), members reply to that address. That is needed
//! after the whole cluster has moved, when the addresses in the catalog are stale and only those in `peers` work.
//! Instances that start together may not be listening yet, so the announcement is repeated until a leader is known.

use crate::host::{Call, Deadline, WaitOutcome, failpoint, fiber};
use crate::net::CallError;
use crate::node::{self, Node};
use boot::Address;
use model::msgpack::{Reader, write_array_len, write_bool, write_nil, write_str, write_uint};
use model::{RaftId, Result};
use std::collections::BTreeSet;
use std::time::Duration;

pub const ANNOUNCE_START_RPC: &str = "picodata.peer.awake";

/// The most members to notify; each forwards the announcement to the leader.
const NOTIFIED_MAX: usize = 8;
const TIMEOUT_MS: u64 = 2_000;
/// The pause before an unreachable member is tried again, and how long to keep trying.
const RETRY_MS: u64 = 200;
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// Announces this instance's start to other members, the configured peers first. Does not wait: they would eventually
/// reconnect anyway.
pub fn announce_start(node: &'static Node, members: &BTreeSet<Address>) {
    let me = &node.config.advertise;
    let peers: BTreeSet<Address> = node.config.peers.iter().cloned().collect();
    let rest = me.other_members(members).filter(|member| !peers.contains(*member));
    for member in me.other_members(&peers).chain(rest).take(NOTIFIED_MAX) {
        let member = member.clone();
        if let Err(error) = fiber::spawn("pico_awake", move || announce_to(node, &member)) {
            log::warn!("cannot start a fiber to announce this instance: {error}");
        }
    }
}

fn announce_to(node: &Node, member: &Address) {
    let args = args(&node.config.advertise.to_string(), false, Some(node.me.raft_id));
    let give_up = Deadline::after(GIVE_UP_AFTER);
    while let Err(error) = node.call_by_address(member, ANNOUNCE_START_RPC, &args, Deadline::after_ms(TIMEOUT_MS)) {
        let error = CallError::into_read_error(error);
        if node.raft.leader().is_some() || give_up.has_passed() {
            log::debug!("could not announce this instance to {member}: {error}");
            return;
        }
        if node.raft.changed.wait(Deadline::after_ms(RETRY_MS)) == WaitOutcome::Cancelled {
            return;
        }
    }
}

pub fn serve_announce_start(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let mut reader = Reader::new(call.args());
    let count = reader.array_len()?;
    let (address, is_forwarded) = (reader.str()?.to_owned(), reader.bool()?);
    let raft_id = if count > 2 { Some(reader.uint()?) } else { None };
    failpoint::trigger("start.heard");
    if let Some(raft_id) = raft_id.filter(|raft_id| !node.is_expelled(*raft_id)) {
        node.record_sender_address(raft_id, &address)?;
    }
    if is_forwarded {
        connect(node, &address)?;
    } else {
        reconnect_and_notify_leader(node, &address, raft_id)?;
    }
    let mut reply = Vec::new();
    write_nil(&mut reply);
    call.reply(&reply)
}

/// Reconnects to the instance at `address` and forwards the announcement to the leader, with the Raft id if known.
pub fn reconnect_and_notify_leader(node: &Node, address: &str, raft_id: Option<RaftId>) -> Result<()> {
    connect(node, address)?;
    if let Some(leader) = node.raft.leader().filter(|leader| *leader != node.me.raft_id) {
        // Best effort: if this instance knows no leader or an old one, other members were notified too.
        let sent = node.pool.peer(&node.address_of(leader)?.to_string()).map_err(CallError::not_sent);
        let _ = sent.and_then(|leader| leader.send(ANNOUNCE_START_RPC, &args(address, true, raft_id)));
    }
    Ok(())
}

fn connect(node: &Node, address: &str) -> Result<()> {
    if node.state().topology.instances.values().any(|instance| instance.address == address) {
        node.pool.peer(address)?.retry_now();
    }
    Ok(())
}

fn args(address: &str, is_forwarded: bool, raft_id: Option<RaftId>) -> Vec<u8> {
    let mut args = Vec::new();
    write_array_len(&mut args, 2 + usize::from(raft_id.is_some()));
    write_str(&mut args, address);
    write_bool(&mut args, is_forwarded);
    if let Some(raft_id) = raft_id {
        write_uint(&mut args, raft_id);
    }
    args
}
