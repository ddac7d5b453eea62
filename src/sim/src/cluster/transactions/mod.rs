//! Transactions, with futures in place of fibers.
//!
//! Commits and their recovery are the shipped `transactions::steps`. Pins, reads and the waits for locks are
//! reimplemented here, over the real locks, intents, read sets and read views.
//!
//! | file | simulates |
//! |---|---|
//! | `fibers`, `messages` | fibers; requests and replies with logical clocks |
//! | `tables` | a sharded and a global table, whose rows stand for the lists of the keys |
//! | `instance` | an instance's clock and transactions, and their reaction to the catalog and to other writers |
//! | `participant`, `validation`, `maintenance` | a master's pins, reads and locks; its checks; its periodic work |
//! | `host`, `log` | what a participant's steps of a commit run on |
//! | `coordinator`, `commit`, `global` | snapshots and statements; the host of a commit; the global table |
//! | `cascades` | a foreign key with ON UPDATE CASCADE |
//! | `drafts` | table locks, and schema changes in transactions |
//! | `failpoints` | faults at the steps of a commit |
//! | `clients` | the workload, and what it reports to the invariants |

mod cascades;
mod clients;
mod commit;
mod coordinator;
mod drafts;
mod failpoints;
mod fibers;
mod global;
mod host;
mod instance;
mod log;
mod maintenance;
mod messages;
mod participant;
mod tables;
mod validation;

pub use clients::TransactionCounts;
pub use drafts::DraftCounts;
pub use failpoints::MessageStream;
pub use fibers::{Scheduler, SpawnedFiber};
pub use instance::InstanceState;
pub use messages::Envelope;
