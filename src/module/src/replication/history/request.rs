//! `picodata.peer.history`: gives a starting instance the facts it needs to decide whether it has diverged, and whether
//! it may discard its data.

use crate::host::{Call, Deadline, WaitOutcome, failpoint};
use crate::node::announcement;
use crate::node::{self, Node};
use catalog::InstanceState;
use model::msgpack::{Reader, write_bin};
use model::{Code, Error, InstanceName, Result};
use replication::History;
use serde::{Deserialize, Serialize};
use wire::message::{decode, encode};

pub const HISTORY_RPC: &str = "picodata.peer.history";

/// How long a Raft majority may take to confirm that this member's catalog is current.
const CONFIRM_TIMEOUT_MS: u64 = 1_000;
/// Maximum time that a response waits for the instance to lose its Raft vote.
const WAIT_MS_MAX: u64 = 2_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HistoryRequest {
    pub cluster_id: String,
    pub name: String,
    pub instance_uuid: String,
    pub raft_id: u64,
    /// How long the response may be delayed until the cluster no longer needs the instance's data or Raft log.
    pub wait_ms: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HistoryResponse {
    /// The instance's last incarnation registered in the catalog.
    pub incarnation: u64,
    /// The address at which the governor polls it.
    pub address: String,
    /// The switch points of its replicaset.
    pub history: History,
    /// Whether the instance is master, or the only member that has all acknowledged writes.
    pub is_needed: bool,
    pub is_voter: bool,
    /// Whether it counts as online, and so could become a voter again. An offline instance comes back only through its
    /// own report.
    pub is_online: bool,
}

impl HistoryResponse {
    /// Whether no other instance needs this one's data, nor its log.
    pub fn can_discard_data(&self) -> bool {
        !self.is_needed && !self.is_voter && !self.is_online
    }
}

/// Responds from a catalog that is at least as new as the request.
pub fn serve_history(call: &mut Call<'_>) -> Result<()> {
    let node = node::get()?;
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let request: HistoryRequest = decode(reader.bin()?)?;
    node.me.member().check_cluster_id(&request.cluster_id)?;
    // Catch up first: the instance may have become a voter, and that vote would be lost with its data.
    node.raft.catch_up(Deadline::after_ms(CONFIRM_TIMEOUT_MS))?;
    failpoint::trigger("history.confirmed");
    announcement::reconnect_and_notify_leader(node, &answer(node, &request)?.address, None)?;
    let deadline = Deadline::after_ms(request.wait_ms.min(WAIT_MS_MAX));
    let answer = loop {
        let answer = answer(node, &request)?;
        if answer.can_discard_data() || node.raft.changed.wait(deadline) != WaitOutcome::Woken {
            break answer;
        }
    };
    let mut reply = Vec::new();
    write_bin(&mut reply, &encode(&answer)?);
    call.reply(&reply)
}

fn answer(node: &Node, request: &HistoryRequest) -> Result<HistoryResponse> {
    let state = node.state();
    let name = InstanceName(request.name.clone());
    let instance = state.topology.instance(&name)?;
    let is_same = instance.uuid == request.instance_uuid && instance.raft_id == request.raft_id;
    if !is_same || instance.state == InstanceState::Expelled {
        return Err(Error::new(
            Code::NoSuchInstance,
            format!("this instance \"{name}\" is no longer a member of the cluster"),
        ));
    }
    let replicaset = state.topology.replicaset(&instance.replicaset)?;
    Ok(HistoryResponse {
        incarnation: instance.incarnation,
        address: instance.address.clone(),
        history: replicaset.history.clone(),
        is_needed: replicaset.is_master_or_last_in_sync(&name) && instance.transfer.is_none(),
        is_online: instance.is_online(),
        is_voter: node.raft.status().membership.is_voter(instance.raft_id),
    })
}
