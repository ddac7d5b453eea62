//! The messages between instances. Only Raft messages and idempotent requests are ever duplicated, because everything
//! travels on connections, which close when the process at either end exits.

use super::moves::Rows;
use super::store::{Key, Row, Store};
use catalog::MoveId;
use catalog::relocation::Envelope;
use governor::Observed;
use model::{RaftId, ReplicasetName};
use replication::Vclock;
use sharding::moves::{Pull, Pulled};
use std::collections::BTreeSet;

/// The id of a request, unique in the run. A response with an unexpected id is ignored.
pub type CallId = u64;

#[derive(Clone, Debug)]
pub enum Letter {
    Raft {
        to: RaftId,
        bytes: Vec<u8>,
        is_snapshot: bool,
    },
    /// The leader requests a report, and echoes the instance's timestamp to grant it a lease.
    Ask {
        call: CallId,
        stamp_us: u64,
        lease_us: u64,
    },
    Report {
        call: CallId,
        report: Box<Observed>,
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
    /// The change's position in the log; None when it was not applied.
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
    Placed {
        call: CallId,
        place: Place,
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
        pull: Pull,
    },
    MovePulled {
        id: MoveId,
        pulled: Pulled<Key>,
        rows: Rows,
    },
    AskRelease {
        id: MoveId,
        finish_index: u64,
    },
    Released {
        id: MoveId,
    },
    /// A batch of rows for another tier. The reply confirms that they are on all in-sync members there.
    Parcel {
        envelope: Box<Envelope>,
        rows: Rows,
    },
    Receipt {
        parcel: u64,
    },
}

impl Letter {
    /// Whether the message may arrive twice.
    pub fn may_be_doubled(&self) -> bool {
        matches!(
            self,
            Letter::Raft { .. }
                | Letter::Ask { .. }
                | Letter::Fence { .. }
                | Letter::Follow { .. }
                | Letter::Schema { .. }
        )
    }

    /// The tag of the message in the digest of a run.
    pub fn kind(&self) -> u8 {
        match self {
            Letter::Raft { .. } => 0,
            Letter::Ask { .. } => 1,
            Letter::Report { .. } => 2,
            Letter::Refused { .. } => 3,
            Letter::Fence { .. } => 4,
            Letter::Follow { .. } => 5,
            Letter::Schema { .. } => 6,
            Letter::Propose { .. } => 7,
            Letter::Proposed { .. } => 8,
            Letter::Join { .. } => 9,
            Letter::Placed { .. } => 10,
            Letter::Copy { .. } => 11,
            Letter::Copied { .. } => 12,
            Letter::Pull { .. } => 13,
            Letter::Rows { .. } => 14,
            Letter::MovePull { .. } => 15,
            Letter::MovePulled { .. } => 16,
            Letter::AskRelease { .. } => 17,
            Letter::Released { .. } => 18,
            Letter::Parcel { .. } => 19,
            Letter::Receipt { .. } => 20,
        }
    }
}

/// The assignment of a joining instance: its Raft id and the master to copy from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub raft_id: RaftId,
    /// The master to copy from; None for a replicaset's first member.
    pub donor: Option<u64>,
    /// The term of that master. `index` is the log index at which the instance was admitted.
    pub term: u64,
    pub index: u64,
}
