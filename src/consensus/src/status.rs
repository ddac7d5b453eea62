//! The status of a Raft node and, on the leader, of its followers.

use crate::membership::Membership;
use model::RaftId;

/// The role of a node in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Follower,
    /// Checks whether it could win an election (pre-vote), without disturbing other nodes.
    PreCandidate,
    Candidate,
    Leader,
}

impl From<raft::StateRole> for Role {
    fn from(role: raft::StateRole) -> Self {
        match role {
            raft::StateRole::Follower => Role::Follower,
            raft::StateRole::PreCandidate => Role::PreCandidate,
            raft::StateRole::Candidate => Role::Candidate,
            raft::StateRole::Leader => Role::Leader,
        }
    }
}

/// The state of a node at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub raft_id: RaftId,
    pub role: Role,
    pub term: u64,
    pub leader: Option<RaftId>,
    /// The last entry known to be on a majority.
    pub commit: u64,
    /// The last entry whose effects the driver has reported durable.
    pub applied: u64,
    pub first_index: u64,
    pub last_index: u64,
    /// The term of the last entry.
    pub last_term: u64,
    /// The size of the data and contexts in the in-memory log.
    pub log_bytes: u64,
    pub membership: Membership,
    /// All other members by id, on the leader; empty elsewhere.
    pub followers: Vec<FollowerProgress>,
}

/// The leader's view of another member's replication progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerProgress {
    pub raft_id: RaftId,
    /// The last index at which the member's log is known to match the leader's.
    pub matched: u64,
    pub state: FollowerState,
    /// Whether the member has responded since the leader's last quorum check.
    pub is_active: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerState {
    /// The leader searches for the last matching entry, one message at a time.
    Probe,
    /// Appends are pipelined.
    Replicate,
    /// A snapshot is being sent.
    Snapshot,
}

impl From<raft::ProgressState> for FollowerState {
    fn from(state: raft::ProgressState) -> Self {
        match state {
            raft::ProgressState::Probe => FollowerState::Probe,
            raft::ProgressState::Replicate => FollowerState::Replicate,
            raft::ProgressState::Snapshot => FollowerState::Snapshot,
        }
    }
}
