//! The settings of a Raft node.

use model::{Code, Error, RaftId, Result};

/// Indices, terms and ids on the wire stay below this, so that no sum of them can overflow.
pub(crate) const INDEX_TERM_OR_ID_MAX: u64 = 1 << 62;

/// A snapshot's timeout grows by one tick per this many bytes: one second per MiB with the module's tick length.
pub(crate) const SNAPSHOT_BYTES_PER_TICK: usize = 50 << 10;

/// Disables raft-rs's own election timeout, because its random generator cannot be seeded. `Node::tick` implements the
/// timeout instead.
const NEVER_TICKS: usize = usize::MAX - 1;

/// The settings of a Raft node. Times are in ticks, whose length the driver chooses.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's Raft id, from 1. A process that lost its log must return with a new id.
    pub raft_id: RaftId,
    /// The random seed. It must differ between nodes and between starts, or elections tie and read requests get
    /// confused.
    pub seed: u64,
    /// A follower without contact to a leader starts an election after one to two times this many ticks. A leader
    /// without contact to a majority for this long steps down.
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
    /// A snapshot is resent if its transfer is not reported within this many ticks, plus one per
    /// `SNAPSHOT_BYTES_PER_TICK`.
    pub snapshot_ticks: u32,
    /// The largest proposal: data and context together.
    pub entry_bytes_max: usize,
    /// The maximum size of the entries in one message; a single larger entry is sent alone.
    pub message_bytes_max: u64,
    /// The maximum number of unacknowledged appends to one follower.
    pub inflight_messages_max: usize,
    /// The leader refuses proposals while more bytes than this wait for a majority.
    pub uncommitted_bytes_max: u64,
    /// The maximum size of the committed entries in one `Ready`.
    pub committed_bytes_max: u64,
    /// The maximum number of waiting reads.
    pub reads_max: usize,
}

impl Config {
    /// The settings that the module uses; a tick is meant to be 50 ms.
    pub fn new(raft_id: RaftId, seed: u64) -> Self {
        Self {
            raft_id,
            seed,
            election_ticks: 10,
            heartbeat_ticks: 2,
            snapshot_ticks: 200,
            entry_bytes_max: 16 << 20,
            message_bytes_max: 1 << 20,
            inflight_messages_max: 64,
            uncommitted_bytes_max: 64 << 20,
            committed_bytes_max: 4 << 20,
            reads_max: 65_536,
        }
    }

    pub(crate) fn check(&self) -> Result<()> {
        let wrong = |what: &str| Err(Error::new(Code::Config, format!("raft: {what}")));
        match self {
            _ if self.raft_id == 0 || self.raft_id >= INDEX_TERM_OR_ID_MAX => wrong("the raft id is out of range"),
            _ if self.heartbeat_ticks == 0 => wrong("heartbeat_ticks must be positive"),
            _ if self.election_ticks <= self.heartbeat_ticks => wrong("election_ticks must exceed heartbeat_ticks"),
            _ if self.election_ticks > 1 << 20 => wrong("election_ticks is too large"),
            _ if self.snapshot_ticks <= self.election_ticks => wrong("snapshot_ticks must exceed election_ticks"),
            _ if self.inflight_messages_max == 0 => wrong("inflight_messages_max must be positive"),
            _ if self.uncommitted_bytes_max < self.message_bytes_max => {
                wrong("uncommitted_bytes_max must not be less than message_bytes_max")
            }
            _ => Ok(()),
        }
    }

    /// Converts the settings for raft-rs.
    pub(crate) fn to_raft(&self, applied: u64) -> raft::Config {
        raft::Config {
            id: self.raft_id,
            election_tick: self.election_ticks as usize,
            heartbeat_tick: self.heartbeat_ticks as usize,
            min_election_tick: NEVER_TICKS,
            max_election_tick: NEVER_TICKS + 1,
            applied,
            max_size_per_msg: self.message_bytes_max,
            max_inflight_msgs: self.inflight_messages_max,
            max_uncommitted_size: self.uncommitted_bytes_max,
            max_committed_size_per_ready: self.committed_bytes_max,
            check_quorum: true,
            pre_vote: true,
            batch_append: true,
            read_only_option: raft::ReadOnlyOption::Safe,
            ..raft::Config::default()
        }
    }
}
