//! The messages between an instance that wants to join and the cluster: what is asked and what is answered.

use boot::Address;
use model::Format;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Asked of any member, which passes it to the Raft leader.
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
    /// The number in Raft under which this instance's log has lost its end; its data stays.
    #[serde(default)]
    pub forgets: Option<u64>,
    /// The newest format that this instance's build reads.
    #[serde(default)]
    pub reads: Format,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The dead instance whose place it takes.
    #[serde(default)]
    pub succeeds: Option<String>,
}

/// Where the new instance belongs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinAnswer {
    pub raft_id: u64,
    pub replicaset_uuid: String,
    /// The address of the replicaset's master, whose storage is to be copied; empty for its first member.
    pub donors: Vec<Address>,
    /// The term of that master.
    pub term: u64,
}
