//! The request and response with which an instance joins the cluster.

use boot::Address;
use model::Format;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Sent to any member, which forwards it to the Raft leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    pub cluster: String,
    pub cluster_id: String,
    pub name: String,
    pub instance_uuid: String,
    pub address: Address,
    pub tier: String,
    pub failure_domain: BTreeMap<String, String>,
    /// The UUID of the data that this instance has discarded.
    #[serde(default)]
    pub replaces: Option<String>,
    /// The instance's old Raft id, to be replaced because the end of its Raft log was lost. The instance keeps its
    /// data.
    #[serde(default)]
    pub forgets: Option<u64>,
    /// The newest format that this instance's build reads.
    #[serde(default)]
    pub reads: Format,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The name of the dead instance that the joining instance replaces.
    #[serde(default)]
    pub succeeds: Option<String>,
}

/// The joining instance's Raft id and replicaset.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinResponse {
    pub raft_id: u64,
    pub replicaset_uuid: String,
    /// The address of the replicaset's master, whose storage is to be copied; empty for its first member.
    pub donors: Vec<Address>,
    /// The term of that master.
    pub term: u64,
}
