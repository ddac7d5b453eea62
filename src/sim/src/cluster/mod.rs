//! A whole database from one seed: Raft with the catalog on every instance, the governor on its leader, replicasets that
//! copy rows, and clients that read and write them.
//!
//! The crates are the real ones: `consensus`, `catalog`, `governor`, `sharding` and `replication`. What lies between them
//! and Tarantool is written again here, as the module does it: a process is its memory, its disk is one log for
//! everything, clocks differ in time and speed, and every instance knows only what messages say.
//!
//! | file | plays |
//! |---|---|
//! | `world` | the queue of events, and the delivery of messages |
//! | `raft` | the fiber that drives Raft |
//! | `office` | the governor on the leader |
//! | `member` | reports, whom an instance follows, mastership and lease |
//! | `rows`, `acks` | Tarantool's replication, and the waiting for it |
//! | `moves` | both sides of a move of buckets |
//! | `tiers`, `relocation` | an operator who changes tiers, rules and machines; rows on their way to another tier |
//! | `tasks`, `roles` | tasks and schedules; roll-outs and the seat of a role |
//! | `joining` | the start of a process |
//! | `identity` | the exchange of identities on connections; a founder that loses its data folder |
//! | `store`, `journal`, `node` | Tarantool's data, its disk, the machine |
//! | `clients`, `faults`, `recovery` | users, faults, and what is expected when it ends |

mod acks;
mod clients;
mod faults;
mod identity;
mod joining;
mod journal;
mod letter;
mod member;
mod moves;
mod node;
mod office;
mod raft;
mod recovery;
mod relocation;
mod roles;
mod rows;
mod store;
mod tasks;
mod terms;
mod tiers;
mod world;

pub use world::{Report, run};
