//! A diverged instance discards its data and rejoins under its name: as soon as it has no vote in Raft, because its
//! votes and its log go with the data, and as soon as another instance is there to ask.
//!
//! What it knows of its vote may be old. An incarnation that has called itself ready may be on its way to become
//! online, and a voter, without having heard of it: then the process restarts first, and the next incarnation never
//! calls itself ready.

use crate::host::process;
use crate::local::restart;
use crate::node::Node;
use boot::Address;
use model::Result;
use std::collections::BTreeSet;

pub fn begin_if_possible(node: &'static Node) -> Result<()> {
    let state = node.state();
    let Some(me) = state.topology.instances.get(&node.me.name) else { return Ok(()) };
    let is_voter = node.raft.status().membership.is_voter(node.me.raft_id);
    if me.is_counted_on(node.facts.incarnation.get()) || is_voter || !state.topology.can_spare(me) {
        return Ok(());
    }
    let others = state.topology.instances.values().filter(|other| other.is_online() && other.name != me.name);
    let members: BTreeSet<Address> = others.filter_map(|other| other.address.parse().ok()).collect();
    if super::get()?.has_tail.get() && node.facts.was_ready.get() {
        log::warn!("instance {} restarts first, so that no other counts on it", node.me.name);
        return Err(process::begin_again());
    }
    log::warn!("instance {} discards its data and rejoins", node.me.name);
    restart::start_anew(&node.me.cluster_id, members)
}
