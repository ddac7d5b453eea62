//! Detects the exit of the leader's process at once, instead of after the election timeout of half a second.
//!
//! An exiting process closes its connections, and its machine refuses new ones. A network failure does neither.
//!
//! Without a leader, no governor connects to the voters, and learners send them nothing. So each instance then connects
//! to them itself, and a voter that has lost its data folder learns that its cluster exists.

use crate::host::{Deadline, fiber};
use crate::net::{LinkEvent, Socket};
use crate::node::Node;
use model::{RaftId, Result};

/// The number of probes of the leader's address, the pause between them, and the timeout of each.
const PROBES: usize = 5;
const PAUSE_S: f64 = 0.01;
const PROBE_MS: u64 = 200;
/// How often an instance without a leader connects to the voters.
const CONNECT_S: f64 = 0.2;

pub fn start(node: &'static Node) -> Result<()> {
    node.pool.subscribe(move |address, event| {
        if matches!(event, LinkEvent::Down) && closed_leader(node, address).is_some() {
            let address = address.to_owned();
            if let Err(error) = fiber::spawn("pico_watch", move || probe_leader(node, &address)) {
                log::warn!("raft: cannot start the fiber that probes the leader: {error}");
            }
        }
    });
    fiber::spawn("pico_voters", move || {
        while !fiber::is_cancelled() {
            if node.raft.leader().is_some() {
                node.raft.changed.wait(Deadline::NEVER);
            } else {
                connect_to_voters(node);
                fiber::sleep(CONNECT_S);
            }
        }
    })
    .map(drop)
}

fn connect_to_voters(node: &Node) {
    let voters = node.raft.status().membership.voters;
    let addresses = voters.iter().filter(|id| **id != node.me.raft_id).filter_map(|id| node.address_of(*id).ok());
    addresses.filter_map(|address| node.pool.peer(&address.to_string()).ok()).for_each(|peer| peer.retry_now());
}

/// Describes the leader for a log line.
pub fn describe_leader(leader: Option<RaftId>) -> String {
    let Some(raft_id) = leader else { return "no leader is known".into() };
    let state = crate::node::get().ok().map(Node::state);
    match state.as_ref().and_then(|state| state.topology.instance_by_raft_id(raft_id)) {
        Some(instance) => format!("the leader is {}", instance.name),
        None => format!("the leader has the Raft id {raft_id}"),
    }
}

/// Returns the leader's Raft id if this is its address and it has closed its connection.
fn closed_leader(node: &Node, address: &str) -> Option<RaftId> {
    let leader = node.raft.leader().filter(|leader| *leader != node.me.raft_id)?;
    let is_same = node.address_of(leader).is_ok_and(|at| at.to_string() == address);
    (is_same && node.pool.peer(address).is_ok_and(|peer| peer.was_closed())).then_some(leader)
}

fn probe_leader(node: &Node, address: &str) {
    for _ in 0..PROBES {
        let Some(leader) = closed_leader(node, address).filter(|_| !fiber::is_cancelled()) else { return };
        if Socket::is_refused(address, Deadline::after_ms(PROBE_MS)) {
            // Report the probed leader, even if another instance leads by now.
            return node.raft.on_leader_exit(leader);
        }
        fiber::sleep(PAUSE_S);
    }
}
