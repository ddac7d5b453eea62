//! Table locks, and schema changes in transactions.
//!
//! The decisions are the shipped `catalog::transactions` and `governor::instance`. A row is only a number, and stays on
//! the replicaset where it was inserted.
//!
//! | file | simulates |
//! |---|---|
//! | `record` | proposals for a transaction's record in the catalog, and faults between them |
//! | `session` | the statements of a coordinator |
//! | `master` | spaces and successors; reads and writes; the answer to the requester of a lock |
//! | `clients` | the workload, and the final check |

mod clients;
mod master;
mod record;
mod session;

pub use clients::DraftCounts;
pub use master::{TableCall, inserts_of, layout_of};
pub use record::DraftState;

pub const TABLES: [&str; 2] = ["orders", "items"];

pub fn is_changed_by_drafts(table: &model::Table) -> bool {
    TABLES.contains(&table.name.as_str())
}
