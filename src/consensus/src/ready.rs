//! `Ready` and its parts: the contract between this crate and its driver.

use crate::membership::Membership;
use crate::status::Role;
use model::RaftId;

/// A position in the log. It is final only once the entry is committed: the same index with another term is another
/// entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    pub index: u64,
    pub term: u64,
}

/// Work for the driver, to be done in the order of the fields:
/// 1. send `messages`;
/// 2. in one transaction: load `snapshot` into the state, write `persist`, apply `committed`, in this order;
/// 3. once that is durable: send `messages_after` and call `Node::persisted(number)`.
///
/// Several may be in progress at once, as long as each step is done in `number` order; the node accepts other calls
/// meanwhile. After a failed write the driver either retries, or drops the node and restores another from disk.
#[derive(Debug, Default)]
pub struct Ready {
    pub number: u64,
    /// Messages that may be sent before the write, so that a leader replicates in parallel with its own disk. Empty
    /// while the leader's term is not on disk yet.
    pub messages: Vec<OutgoingMessage>,
    /// The state of the cluster as of `snapshot.position`, which replaces everything applied before.
    pub snapshot: Option<Snapshot>,
    pub persist: WriteBatch,
    /// Entries to apply, in order, each exactly once in the life of the log.
    pub committed: Vec<CommittedEntry>,
    pub messages_after: Vec<OutgoingMessage>,
    /// The contexts, as passed to `read_index`, of the reads that may be served once `committed` is applied.
    pub reads: Vec<u64>,
    /// The new members, if they changed.
    pub membership: Option<Membership>,
    /// The leader and this node's role, when one of them changed: (leader, own role, term).
    pub leadership: Option<(Option<RaftId>, Role, u64)>,
    /// A follower needs compacted entries: call `Node::provide_snapshot` once this `Ready` is persisted.
    pub snapshot_wanted: bool,
}

impl Ready {
    /// Whether this `Ready` has anything to write or apply. Even if not, its `messages_after` must wait until the
    /// earlier `Ready`s are durable.
    pub fn has_writes(&self) -> bool {
        self.snapshot.is_some() || !self.persist.is_empty() || !self.committed.is_empty()
    }
}

/// The writes of one transaction, in the order of the fields. Rows are opaque: `Log::restore` reads them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    /// Delete the log's rows from this index on.
    pub truncate_from: Option<u64>,
    /// Delete the log's rows up to and including this index.
    pub compact_to: Option<u64>,
    /// Insert these rows into the log.
    pub entries: Vec<LogRow>,
    /// The Raft state records to store, as keys and encoded values.
    pub state: Vec<(StateKey, Vec<u8>)>,
}

impl WriteBatch {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A row of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRow {
    pub index: u64,
    pub term: u64,
    pub bytes: Vec<u8>,
}

/// The keys of the Raft state that is stored with the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StateKey {
    /// Term, vote and commit index.
    HardState,
    /// The members as of `Applied`.
    Membership,
    /// The last entry that is no longer in the log.
    Compacted,
    /// The index of the last applied entry.
    Applied,
}

impl StateKey {
    pub const ALL: [StateKey; 4] = [Self::HardState, Self::Membership, Self::Compacted, Self::Applied];

    /// Returns the storage key of this item of Raft state.
    pub fn name(self) -> &'static str {
        match self {
            Self::HardState => "hard_state",
            Self::Membership => "membership",
            Self::Compacted => "compacted",
            Self::Applied => "applied",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|key| key.name() == name)
    }
}

/// A message to send to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingMessage {
    pub to: RaftId,
    pub bytes: Vec<u8>,
    /// Whether the message carries a snapshot: report on it with `Node::snapshot_finished` or `snapshot_failed`.
    pub is_snapshot: bool,
}

/// The state of the cluster at one position of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub position: LogPosition,
    pub data: Vec<u8>,
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    pub position: LogPosition,
    pub payload: EntryPayload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPayload {
    /// A proposal.
    Data { data: Vec<u8>, context: Vec<u8> },
    /// A step of a membership change. Its result is in `Ready::membership`.
    Members { context: Vec<u8> },
    /// A new leader's first entry.
    Empty,
}
