//! Replication within a replicaset: acknowledgement of writes (`acks`), the master's lease (`lease`), the choice of the
//! member to follow (`history`), and the initial data of a joining instance (`copying`).

pub mod acks;
pub mod copying;
pub mod history;
pub mod lease;
