//! The rules of distributed transactions, without I/O. docs/architecture/transactions.md describes the protocol.
//!
//! The *coordinator* is the instance that a client talks to. A *participant* is a master on which the transaction has
//! locks, uncommitted rows (*intents*) or a snapshot. The *home* is the participant that decides whether it commits.
//!
//! The crate `module` supplies box, fibers and connections; the simulator and the tests supply their own.

pub mod advisory;
pub mod cascade;
pub mod commit;
pub mod deadlock;
pub mod drain;
pub mod held_tables;
pub mod intents;
pub mod locks;
pub mod participant;
pub mod protocol;
pub mod read_set;
pub mod record;
pub mod snapshot_buckets;
pub mod steps;

pub use participant::{Participant, Participants, Phase};
