//! The protocol that moves buckets between replicasets, as two state machines.
//!
//! ```text
//! source       Active -> Sending -> Closed -> Moved -> gone
//!              reads     reads      reads
//!              writes    writes
//! catalog      Copying ------------------- Finished ----------------- (record removed)
//! destination  wiping -> pulling ...       ReadOnly -> Active
//!                                          reads       reads, writes
//! ```
//!
//! A move from replicaset A to B:
//!
//! 1. The catalog applies `MoveStart`. B deletes any rows that an earlier attempt left.
//! 2. B pulls the rows in numbered slices. A keeps serving, tracks the keys that change, and sends their rows again.
//! 3. When few changes are left, or their number stops shrinking (`CatchUpRounds`), A pauses writes and sends the rest.
//!    With the last slice A is `Closed`: it serves only reads.
//! 4. B stores the last slice on its in-sync members and proposes `MoveFinish`. Once it has applied that, it serves
//!    reads.
//! 5. A applies `MoveFinish`, stops serving and notifies B. Only now, or when A's lease has expired, B accepts writes.
//! 6. A deletes its rows and proposes `MoveDone`, which removes the move's record.
//!
//! The state machines are not persisted, so a side that restarts begins from the catalog, and its earlier claims
//! ("closed", "stored everything") must not count. Each claim therefore names the `Tenure` that made it, and the
//! catalog finishes a move only while both tenures are current. A closed source reopens only when the catalog aborts
//! the move or has a new tenure for the destination. Either event invalidates a `MoveFinish` that is still in flight.

mod destination;
mod rounds;
mod source;

pub use destination::{Destination, DestinationCommand, DestinationState};
pub use rounds::CatchUpRounds;
pub use source::{PullAction, Source, SourceCommand, SourceState};

use model::InstanceName;
use serde::{Deserialize, Serialize};
use std::fmt;

/// One instance's period as master, within one incarnation and one master term. The catalog refuses to finish a move
/// for a master that has restarted or been replaced since it did its part.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tenure {
    pub instance: InstanceName,
    pub incarnation: u64,
    pub master_term: u64,
}

impl fmt::Display for Tenure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}@{}", self.instance, self.incarnation, self.master_term)
    }
}

/// The phase of a move in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MovePhase {
    /// The source owns the buckets, the destination pulls them.
    Copying,
    /// The destination owns the buckets, the source has a copy to delete.
    Finished,
    /// The source still owns the buckets, the destination has a copy to delete.
    Aborted,
}

/// The catalog's state of a move, at the log index that this instance has applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MoveView {
    pub index: u64,
    /// None when the record has been removed: the move is over and cleaned up.
    pub phase: Option<MovePhase>,
    /// Whether the destination owns the buckets.
    pub moved: bool,
    /// The current masters of both sides.
    pub source: Option<Tenure>,
    pub destination: Option<Tenure>,
}

/// Identifies one attempt to copy the buckets: the destination's tenure and an attempt number within it. Each attempt
/// starts from scratch, after the rows of the previous one are deleted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyId {
    pub destination: Tenure,
    pub attempt: u64,
}

/// The destination's request for the next slice.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PullRequest {
    pub copy: CopyId,
    /// The number of the last stored slice of this copy; 0 for none.
    pub have: u64,
}

/// The source's response to the destination's request for the next slice of rows. It carries the id of the copy
/// attempt, because it may arrive late.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PullResponse<K> {
    /// A batch of rows, numbered from 1 within one copy attempt. The scanned rows are sent with it, and so is the
    /// current row, if any, of each key in `changed`.
    Slice { copy: CopyId, source: Tenure, number: u64, changed: Vec<K>, last: bool },
    /// The source has abandoned this copy: the destination must delete it and start another.
    StartOver { copy: CopyId },
    /// One of the two sides has not applied enough of the log: retry later.
    Later,
}
