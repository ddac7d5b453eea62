//! The member's side of joining: tells a joining instance where the cluster is, and assigns it to a replicaset.

use crate::host::{Call, Deadline, failpoint};
use crate::net::CallError;
use crate::node::{self, Node, identity};
use crate::replication::history;
use crate::start::join::{JoinRequest, JoinResponse};
use crate::start::{JOIN_RPC, second_cluster};
use boot::discovery::check_cluster;
use boot::{Address, Hello, HelloResponse};
use catalog::{JoiningInstance, Op, Setting, State};
use model::msgpack::{Reader, write_array_len, write_bin};
use model::{Code, Error, InstanceName, Result};
use std::collections::BTreeSet;
use std::time::Duration;
use wire::message::{decode, encode};

/// The timeout for handling a join request. It is shorter than the joining instance's own, so that the instance gets
/// the error.
const TIMEOUT: Duration = Duration::from_secs(25);

/// `picodata.peer.discover` on a member. The caller is another member, or is looking for a cluster.
pub fn serve_discover(call: &mut Call<'_>) -> Result<()> {
    let hello: Hello = decode(argument(call.args())?)?;
    if let Some(introduction) = hello.introduction.as_ref().filter(|_| identity::is_handshake_enabled()) {
        let answer = identity::accept_handshake(&hello, &introduction.caller).inspect_err(|error| {
            if error.code == Code::ForeignCluster {
                second_cluster::abandon_if_unused(&hello);
            }
        })?;
        identity::mark_connection_accepted();
        return reply(call, &encode(&answer)?);
    }
    let node = node::get()?;
    check_cluster(&node.config.cluster, &hello.cluster)?;
    let state = node.state();
    let members: BTreeSet<Address> = state
        .topology
        .instances
        .values()
        .filter(|instance| instance.is_online())
        .filter_map(|instance| instance.address.parse().ok())
        .collect();
    // An instance that has not received the catalog yet is still joining itself.
    let answer = match state.cluster {
        Some(_) if !members.is_empty() => HelloResponse::Member {
            cluster_id: node.me.cluster_id.clone(),
            members,
            name: Some(node.config.name.clone()),
        },
        _ => HelloResponse::Bootstrapping,
    };
    reply(call, &encode(&answer)?)
}

/// `picodata.peer.join`: any member accepts it and forwards it to the leader.
pub fn serve_join(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let bytes = argument(call.args())?.to_vec();
    let request: JoinRequest = decode(&bytes)?;
    check_cluster(&node.config.cluster, &request.cluster)?;
    node.me.member().check_cluster_id(&request.cluster_id)?;
    let deadline = Deadline::after(TIMEOUT);
    let answer = match node.raft.leader() {
        Some(leader) if leader != node.me.raft_id => forward(node, &node.address_of(leader)?, &bytes, deadline)?,
        Some(_) => encode(&admit(node, request, deadline)?)?,
        None => return Err(Error::new(Code::NoLeader, "the cluster has no Raft leader at the moment")),
    };
    reply(call, &answer)
}

fn forward(node: &Node, leader: &Address, request: &[u8], deadline: Deadline) -> Result<Vec<u8>> {
    let mut args = Vec::with_capacity(request.len() + 8);
    write_array_len(&mut args, 1);
    write_bin(&mut args, request);
    let answer = node.call_by_address(leader, JOIN_RPC, &args, deadline).map_err(CallError::into_read_error)?;
    Ok(Reader::new(&answer).bin()?.to_vec())
}

/// Assigns a joining instance to a replicaset and, unless it is the first member, waits for a master to copy from.
fn admit(node: &'static Node, request: JoinRequest, deadline: Deadline) -> Result<JoinResponse> {
    let name = InstanceName(request.name.clone());
    let instance = JoiningInstance {
        name: name.clone(),
        uuid: request.instance_uuid,
        address: request.address.to_string(),
        failure_domain: request.failure_domain,
        lost_power: false,
        labels: request.labels,
        predecessor: request.succeeds.map(Into::into),
        max_format: request.reads,
    };
    await_replaced_offline(node, &instance, deadline);
    let tier = request.tier.into();
    if let Some(forgets) = request.forgets {
        node.propose(Op::Renumber { instance, tier, old_raft_id: forgets }, deadline)?;
        return response_without_copy(&node.state(), &name);
    }
    let joined = node.propose(Op::Join { instance, tier, replaces: request.replaces }, deadline)?;
    failpoint::trigger("join.admitted");
    let (answer, master) =
        node.wait_for(deadline, "the replicaset to have a master to copy", |state| join_response(state, &name))?;
    if let Some(master) = master {
        history::free_replica_ids(node, &master, joined.index, deadline)?;
    }
    failpoint::trigger("join.placed");
    Ok(answer)
}

/// Waits for the instance being replaced to go offline: one that has just died is online until the governor notices.
fn await_replaced_offline(node: &Node, joining: &JoiningInstance, deadline: Deadline) {
    let Some(old) = &joining.predecessor else { return };
    let timeout = Deadline::after_ms(2 * node.state().settings.integer_as_usize(Setting::OfflineAfterMs) as u64);
    let is_offline = |state: &State| state.topology.instances.get(old).is_none_or(|old| !old.is_online()).then_some(());
    // Ignore a timeout: if the old instance stays online, the catalog rejects the join and gives the reason.
    let _ = node.wait_for(deadline.min(timeout), "the instance to go offline", is_offline);
}

/// Returns the response for a member that keeps its data and has nothing to copy.
fn response_without_copy(state: &State, name: &InstanceName) -> Result<JoinResponse> {
    let instance = state.topology.instance(name)?;
    let replicaset = state.topology.replicaset(&instance.replicaset)?;
    let (replicaset_uuid, term) = (replicaset.uuid.clone(), replicaset.master_term);
    Ok(JoinResponse { raft_id: instance.raft_id, replicaset_uuid, donors: Vec::new(), term })
}

/// Returns the response for a joining instance and the master to copy from; None while it must wait for a master.
fn join_response(state: &State, name: &InstanceName) -> Option<(JoinResponse, Option<InstanceName>)> {
    let place = state.topology.join_target(name)?;
    let donors: Vec<Address> = place.donor.iter().filter_map(|donor| donor.address.parse().ok()).collect();
    let (replicaset_uuid, term) = (place.replicaset.uuid.clone(), place.replicaset.master_term);
    let answer = JoinResponse { raft_id: place.instance.raft_id, replicaset_uuid, donors, term };
    Some((answer, place.donor.map(|donor| donor.name.clone())))
}

/// Returns the only argument of these RPCs, which is binary.
fn argument(args: &[u8]) -> Result<&[u8]> {
    let mut reader = Reader::new(args);
    reader.array_len()?;
    reader.bin()
}

fn reply(call: &mut Call<'_>, bytes: &[u8]) -> Result<()> {
    let mut reply = Vec::with_capacity(bytes.len() + 5);
    write_bin(&mut reply, bytes);
    call.reply(&reply)
}
