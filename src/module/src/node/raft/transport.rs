//! The interface for sending Raft messages to a peer by its Raft id, over the connections that all other requests use.

use super::snapshot::SnapshotRows;
use model::RaftId;
use std::rc::Rc;

/// Sends without waiting and without a delivery guarantee: Raft resends what it needs.
pub trait Transport {
    /// A snapshot comes with the rows that belong to it.
    fn send(&self, to: RaftId, message: Vec<u8>, snapshot: Option<Rc<SnapshotRows>>);
}
