//! Makes a diverged instance discard its data and rejoin under the same name. It waits until it is not a Raft voter,
//! because its votes and its log are discarded too, and until another instance is available to join through.
//!
//! Its knowledge of its voter status may be stale: an incarnation that has reported itself ready may be about to become
//! online, and a voter, without knowing it. In that case the process restarts first, and the next incarnation never
//! reports itself ready.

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
    if me.is_online_or_new_incarnation(node.status.incarnation.get())
        || is_voter
        || !state.topology.can_discard_data(me)
    {
        return Ok(());
    }
    let others = state.topology.instances.values().filter(|other| other.is_online() && other.name != me.name);
    let members: BTreeSet<Address> = others.filter_map(|other| other.address.parse().ok()).collect();
    if super::get()?.has_diverged_wal.get() && node.status.was_ready.get() {
        log::warn!("instance {} restarts first, so that no other instance relies on it", node.me.name);
        return Err(process::restart());
    }
    log::warn!("instance {} discards its data and rejoins", node.me.name);
    restart::rejoin_without_data(&node.me.cluster_id, members)
}
