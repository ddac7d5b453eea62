//! The messages between instances. Only Raft messages and idempotent requests are ever duplicated, because everything
//! travels on connections, which close when the process at either end exits.

use super::moves::Rows;
use super::store::{Key, Row, Store};
use catalog::MoveId;
use catalog::placement::relocation::RelocationHeader;
use governor::InstanceReport;
use model::{RaftId, ReplicasetName};
use replication::Vclock;
use sharding::moves::{PullRequest, PullResponse};
use std::collections::BTreeSet;

/// The id of a request, unique in the run. A response with an unexpected id is ignored.
pub type CallId = u64;

#[derive(Clone, Debug)]
pub enum Message {
    Raft {
        to: RaftId,
        bytes: Vec<u8>,
        is_snapshot: bool,
    },
    /// The leader requests a report, and echoes the instance's timestamp to grant it a lease.
    RequestReport {
        call: CallId,
        stamp_us: u64,
        lease_us: u64,
    },
    Report {
        call: CallId,
        report: Box<InstanceReport>,
        stamp_us: u64,
    },
    /// Nothing listens at the address.
    Refused {
        call: CallId,
    },
    Fence {
        replicaset: ReplicasetName,
        term: u64,
        reach: Option<Vclock>,
    },
    Follow {
        replicaset: ReplicasetName,
        term: u64,
        peers: BTreeSet<String>,
    },
    Schema {
        id: u64,
    },
    /// A change of the catalog, for the leader.
    Propose {
        call: CallId,
        entry: Vec<u8>,
    },
    /// The response to `Propose`. `index` is the entry's position in the Raft log; None when it was not applied.
    Proposed {
        call: CallId,
        index: Option<u64>,
    },
    /// A process without data asks for a replicaset; `from` is the original sender of a forwarded request.
    Join {
        call: CallId,
        from: u64,
        entry: Vec<u8>,
    },
    Assigned {
        call: CallId,
        place: JoinAssignment,
    },
    /// Requests a full copy of a master's data.
    Copy {
        call: CallId,
        uuid: String,
        /// The log index at which the joining instance was admitted.
        index: u64,
    },
    Copied {
        call: CallId,
        store: Box<Store>,
    },
    /// A follower requests the rows after those on its disk, which also acknowledges those.
    Pull {
        call: CallId,
        uuid: String,
        clock: Vclock,
    },
    Rows {
        call: CallId,
        rows: Vec<Row>,
    },
    /// The destination of a move requests the next slice.
    MovePull {
        id: MoveId,
        pull: PullRequest,
    },
    MovePulled {
        id: MoveId,
        pulled: PullResponse<Key>,
        rows: Rows,
    },
    RequestRelease {
        id: MoveId,
        finish_index: u64,
    },
    Released {
        id: MoveId,
    },
    /// A batch of rows for another tier. The reply confirms that they are on all in-sync members there.
    RelocationBatch {
        envelope: Box<RelocationHeader>,
        rows: Rows,
    },
    RelocationAck {
        batch: u64,
    },
    /// A request or a reply of a transaction.
    Transaction(Box<super::transactions::Envelope>),
}

impl Message {
    /// Whether the message may arrive twice.
    pub fn may_be_duplicated(&self) -> bool {
        matches!(
            self,
            Message::Raft { .. }
                | Message::RequestReport { .. }
                | Message::Fence { .. }
                | Message::Follow { .. }
                | Message::Schema { .. }
        )
    }

    /// The tag of the message in the digest of a run.
    pub fn kind(&self) -> u8 {
        match self {
            Message::Raft { .. } => 0,
            Message::RequestReport { .. } => 1,
            Message::Report { .. } => 2,
            Message::Refused { .. } => 3,
            Message::Fence { .. } => 4,
            Message::Follow { .. } => 5,
            Message::Schema { .. } => 6,
            Message::Propose { .. } => 7,
            Message::Proposed { .. } => 8,
            Message::Join { .. } => 9,
            Message::Assigned { .. } => 10,
            Message::Copy { .. } => 11,
            Message::Copied { .. } => 12,
            Message::Pull { .. } => 13,
            Message::Rows { .. } => 14,
            Message::MovePull { .. } => 15,
            Message::MovePulled { .. } => 16,
            Message::RequestRelease { .. } => 17,
            Message::Released { .. } => 18,
            Message::RelocationBatch { .. } => 19,
            Message::RelocationAck { .. } => 20,
            Message::Transaction(_) => 21,
        }
    }
}

/// The assignment of a joining instance: its Raft id and the master to copy from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinAssignment {
    pub raft_id: RaftId,
    /// The master to copy from; None for a replicaset's first member.
    pub donor: Option<u64>,
    /// The term of the master to copy from. `index` is the Raft log index at which the instance was admitted.
    pub term: u64,
    pub index: u64,
}
