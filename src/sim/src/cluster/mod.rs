//! A whole database from one seed: Raft with the catalog on every instance, the governor on its leader, replicasets
//! that copy rows, and clients that read and write them.
//!
//! The real crates are used: `consensus`, `catalog`, `governor`, `sharding` and `replication`. The layer between them
//! and Tarantool is reimplemented here to match the module. A process has only volatile state, its disk has one log for
//! everything, clocks differ in offset and speed, and instances learn about each other only through messages.
//!
//! | file | simulates |
//! |---|---|
//! | `world` | the queue of events, and the delivery of messages |
//! | `raft` | the fiber that drives Raft |
//! | `leader` | the governor on the leader |
//! | `member` | reports, the master that an instance follows, mastership and lease |
//! | `rows`, `acks` | Tarantool's replication, and waiting for acknowledgements |
//! | `moves` | both sides of a move of buckets |
//! | `tiers`, `relocation` | an operator who changes tiers, rules and machines; relocation of rows to another tier |
//! | `tasks`, `roles` | tasks and schedules; roll-outs and the singleton lease of a role |
//! | `transactions` | coordinators and participants of transactions, and their clients |
//! | `joining` | the start of a process |
//! | `identity` | the exchange of identities on connections; a founder that loses its data folder |
//! | `store`, `journal`, `node` | Tarantool's data, its disk, the machine |
//! | `clients`, `faults`, `recovery` | users, faults, and the checks after the faults end |

mod acks;
mod clients;
mod faults;
mod identity;
mod joining;
mod journal;
mod leader;
mod member;
mod message;
mod moves;
mod node;
mod raft;
mod recovery;
mod relocation;
mod roles;
mod rows;
mod scenario;
mod store;
mod tasks;
mod tiers;
mod transactions;
mod world;

pub use transactions::{DraftCounts, TransactionCounts};
pub use world::{ClusterReport, run};
