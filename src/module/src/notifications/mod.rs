//! LISTEN and NOTIFY across the cluster.
//!
//! A commit only appends its notifications to a log in this instance's memory, so it waits for no other instance.
//! Each instance that has listeners reads the logs of all others. It is therefore the reader that notices a loss, and
//! it disconnects the sessions that may be affected.
//!
//! | file | job |
//! |---|---|
//! | `pending` | the actions of a transaction that has not committed |
//! | `outbox` | the log of this instance, and the RPC that reads it |
//! | `sources` | reads the logs of the other instances |
//! | `listeners` | the sessions of this instance that listen, by channel |

mod listeners;
mod outbox;
mod pending;
mod sources;

pub use listeners::unlisten_all;
pub use outbox::{NOTIFICATIONS_RPC, close, serve};
pub use pending::PendingActions;
pub use sources::on_catalog_change;

use model::DatabaseId;
use postgres::notifications::Notification;
use std::sync::Arc;

/// The size at which a batch of notifications is full, in a message or in the queues of sessions.
const BATCH_BYTES: usize = 256 << 10;

/// A notification whose transaction has ended.
#[derive(Clone)]
struct Published {
    notification: Arc<Notification>,
    database: DatabaseId,
    pid: i32,
    /// The latest time at which it may have been committed, on this instance's clock.
    committed_by_ns: u64,
    /// Whether the outcome of its commit is unknown. It can then be neither delivered nor dropped unnoticed.
    is_in_doubt: bool,
}
