//! Transactions, with the steps of the module's `router::coordinator` and `storage::transactions`.
//!
//! Locks, intents, read sets, read views, records, the plan of a commit, the search for deadlocks and the commits of
//! global tables are the real code. The steps that wait are reimplemented here, as futures in place of fibers.
//!
//! | file | simulates |
//! |---|---|
//! | `fibers`, `messages` | fibers; requests and replies with logical clocks |
//! | `tables` | a sharded and a global table, whose rows stand for the lists of the keys |
//! | `instance` | an instance's clock and transactions, and their reaction to the catalog and to other writers |
//! | `participant`, `commit`, `recovery` | a master's pins, reads and locks; its steps of a commit; its maintenance |
//! | `coordinator`, `global` | snapshots, statements and commits; those of the global table |
//! | `failpoints` | faults at the steps of a commit |
//! | `clients` | the workload, and what it reports to the invariants |

mod clients;
mod commit;
mod coordinator;
mod failpoints;
mod fibers;
mod global;
mod instance;
mod messages;
mod participant;
mod recovery;
mod tables;

pub use clients::TransactionCounts;
pub use failpoints::Stream;
pub use fibers::{Job, Scheduler};
pub use instance::InstanceState;
pub use messages::Envelope;
