//! The transactions of clients whose connections Tarantool does not know: those of the PostgreSQL protocol and of HTTP.
//! Such a connection ends its transactions itself when the client leaves.

use super::{InteractiveTransaction, OPEN, abandon_all, open_interactive};
use crate::host::session::Settings;
use crate::host::{Deadline, Session};
use model::{Code, Error, Result, TransactionId, TransactionModes};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// An idle timeout that never expires, because the connection enforces its own.
const IDLE_TIMEOUT: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Begins a transaction whose connection enforces the idle timeout, and ends it when the instance stops.
///
/// Errors: `LimitExceeded`; `AccessDenied` for a user that was dropped; `NotReady` while the cluster is being upgraded.
pub fn begin(session: &Session, modes: TransactionModes, deadline: Deadline) -> Result<TransactionId> {
    // Use the default settings: each statement brings the session's current lock timeout.
    let session = session.with_settings(Settings { idle_timeout: Some(IDLE_TIMEOUT), ..Settings::default() });
    open_interactive(&session, modes, Deadline::NEVER, deadline).map(|it| it.transaction.id)
}

fn find(id: TransactionId) -> Option<Rc<InteractiveTransaction>> {
    OPEN.with_borrow(|open| open.get(&id).cloned())
}

pub fn has_savepoints(id: TransactionId) -> bool {
    find(id).is_some_and(|it| !it.savepoints.borrow().is_empty())
}

/// Aborts a transaction for an error that has occurred between its calls.
pub fn abort(id: TransactionId) {
    if let Some(interactive) = find(id).filter(|it| it.aborted_by.get().is_none()) {
        interactive.abort(Code::InvalidStatement);
        interactive.transaction.state.set("aborted");
    }
}

/// Rolls back a transaction between its calls, unless it has ended. Its locks are free when this returns.
pub fn roll_back(id: TransactionId) {
    find(id).inspect(|interactive| interactive.end());
}

/// Rolls back the transaction of a closed connection in the background, even in the middle of a call. Does not yield.
pub fn abandon(id: TransactionId) {
    if find(id).is_some() {
        abandon_all(&closed_error(), |it| it.transaction.id == id);
    }
}

/// Like `abandon`, for all transactions of these connections.
pub fn abandon_all_of(connections: Range<u64>) {
    abandon_all(&closed_error(), |it| connections.contains(&it.connection));
}

fn closed_error() -> Error {
    Error::new(Code::Cancelled, "the transaction's connection was closed")
}
