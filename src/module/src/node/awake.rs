//! `picodata.peer.awake(address, is_passed_on[, raft_id])`: the instance at an address has just started. Members that
//! could not reach it try again at once, where they would have waited up to a second; the leader's messages are what
//! the start waits for.
//!
//! With its Raft number, which earlier builds do not send and do not read, members answer it at that address: after a
//! move of the whole cluster the addresses in the catalog lead nowhere. Then those in `peers` are the only ones that
//! lead somewhere, and when all start at once they may not listen yet: they are told again until this instance hears of
//! a leader.

use crate::host::{Call, Deadline, Parked, failpoint, fiber};
use crate::net::CallError;
use crate::node::{self, Node};
use boot::Address;
use model::msgpack::{Reader, write_array_len, write_bool, write_nil, write_str, write_uint};
use model::{RaftId, Result};
use std::collections::BTreeSet;
use std::time::Duration;

pub const AWAKE_DOOR: &str = "picodata.peer.awake";

/// How many members are told; each passes it to the leader.
const TOLD_MAX: usize = 8;
const TIMEOUT_MS: u64 = 2_000;
/// The pause before a member that was not reached is told again, and how long that goes on.
const AGAIN_MS: u64 = 200;
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// Tells others that this instance is there, first those of its configuration. Does not wait: without it they find out
/// by themselves.
pub fn tell(node: &'static Node, members: &BTreeSet<Address>) {
    let me = &node.config.advertise;
    let peers: BTreeSet<Address> = node.config.peers.iter().cloned().collect();
    let rest = me.others(members).filter(|member| !peers.contains(*member));
    for member in me.others(&peers).chain(rest).take(TOLD_MAX) {
        let member = member.clone();
        if let Err(error) = fiber::spawn("pico_awake", move || tell_one(node, &member)) {
            log::warn!("no fiber to tell others of this start: {error}");
        }
    }
}

fn tell_one(node: &Node, member: &Address) {
    let args = args(&node.config.advertise.to_string(), false, Some(node.me.raft_id));
    let give_up = Deadline::after(GIVE_UP_AFTER);
    while let Err(error) = node.call_any(member, AWAKE_DOOR, &args, Deadline::after_ms(TIMEOUT_MS)) {
        let error = CallError::for_read(error);
        if node.raft.leader().is_some() || give_up.has_passed() {
            log::debug!("{member} was not told of this start: {error}");
            return;
        }
        if node.raft.changed.wait(Deadline::after_ms(AGAIN_MS)) == Parked::Cancelled {
            return;
        }
    }
}

pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let mut reader = Reader::new(call.args());
    let count = reader.array_len()?;
    let (address, is_passed_on) = (reader.str()?.to_owned(), reader.bool()?);
    let raft_id = if count > 2 { Some(reader.uint()?) } else { None };
    failpoint::reach("start.heard");
    if let Some(raft_id) = raft_id.filter(|raft_id| !node.is_expelled(*raft_id)) {
        node.heard_from(raft_id, &address)?;
    }
    if is_passed_on {
        connect(node, &address)?;
    } else {
        announce(node, &address, raft_id)?;
    }
    let mut reply = Vec::new();
    write_nil(&mut reply);
    call.reply(&reply)
}

/// The instance at an address is there: connects to it, as does the leader. The number is given where it was told.
pub fn announce(node: &Node, address: &str, raft_id: Option<RaftId>) -> Result<()> {
    connect(node, address)?;
    if let Some(leader) = node.raft.leader().filter(|leader| *leader != node.me.raft_id) {
        // One that knows of no leader, or of an old one, is not the only one that was told.
        let sent = node.pool.peer(&node.address_of(leader)?.to_string()).map_err(CallError::not_sent);
        let _ = sent.and_then(|leader| leader.send(AWAKE_DOOR, &args(address, true, raft_id)));
    }
    Ok(())
}

fn connect(node: &Node, address: &str) -> Result<()> {
    if node.state().topology.instances.values().any(|instance| instance.address == address) {
        node.pool.peer(address)?.retry_now();
    }
    Ok(())
}

fn args(address: &str, is_passed_on: bool, raft_id: Option<RaftId>) -> Vec<u8> {
    let mut args = Vec::new();
    write_array_len(&mut args, 2 + usize::from(raft_id.is_some()));
    write_str(&mut args, address);
    write_bool(&mut args, is_passed_on);
    if let Some(raft_id) = raft_id {
        write_uint(&mut args, raft_id);
    }
    args
}
