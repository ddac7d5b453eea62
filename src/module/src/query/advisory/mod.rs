//! Advisory locks: locks on numbers that applications choose, which hold across the cluster.
//!
//! The Raft leader keeps the table (`leader`), and each instance the locks of its own sessions (`holder`), so the locks
//! survive a change of leader. They belong to no bucket and no master, and so delay neither moves nor switchovers.
//! `transactions::advisory` has the rules.

mod deadlocks;
mod holder;
mod leader;
mod messages;

pub use messages::{ADVISORY_RPC, serve};

use super::activity;
use crate::host::Deadline;
use crate::node::{self, propose};
use crate::router::coordinator::StatementScope;
use crate::storage::transactions::draining;
use catalog::op::FORMAT_WITH_POSTGRES;
use holder::{Acquisition, ClaimName, LockUses};
use messages::{ANSWER_MS, Request, Response, Term};
use model::DatabaseId;
use model::{Code, Error, Result, sqlstate};
use postgres::session::{ClientSession, Notice, Severity};
use sql::cluster::AdvisoryLock;
use std::rc::Rc;
use transactions::advisory::{ClaimInfo, Key, Owner, session_owner};

/// The ways in which a lock can be taken.
#[derive(Clone, Copy)]
pub struct LockOptions {
    pub database: DatabaseId,
    /// Whether the lock lasts until the end of the transaction, instead of until it is released.
    pub is_for_transaction: bool,
    pub waits: bool,
}

/// Lets the drain of a master admit the holders of the advisory locks that its transactions wait for, and the
/// waits for tables find the deadlocks that lead through such locks.
pub fn start() {
    crate::router::coordinator::table_locks::set_wait_graph(deadlocks::around_table_waits);
    draining::set_advisory_waits(|| deadlocks::waits_of_transactions(&waiting_claims()));
}

fn key_of(database: DatabaseId, lock: AdvisoryLock) -> Key {
    match lock.first {
        Some(first) if database.is_main() => Key::Two(first, lock.key as i32),
        None if database.is_main() => Key::One(lock.key),
        Some(first) => Key::TwoIn(database, first, lock.key as i32),
        None => Key::OneIn(database, lock.key),
    }
}

/// Takes a lock for a statement. Returns false if it is not free and the call does not wait.
///
/// Errors: `LockNotAvailable` after `lock_timeout`; `Timeout`, `Deadlock`, `NoLeader`, `LimitExceeded`; `Unsupported`
/// for a session-level lock without a session.
pub fn lock(
    client: Option<&ClientSession>,
    statement: &StatementScope,
    lock: AdvisoryLock,
    LockOptions { database, is_for_transaction, waits }: LockOptions,
    deadline: Deadline,
) -> Result<bool> {
    propose::await_format(node::get()?, FORMAT_WITH_POSTGRES, deadline)?;
    let (holder, transaction) = (holder::get()?, &statement.transaction);
    let (owner, on_loss): (Owner, Rc<dyn Fn(Error)>) = match client.map(|client| client.identity.pid) {
        Some(pid) => (session_owner(pid), Rc::new(move |cause| activity::terminate(pid, cause))),
        None if is_for_transaction => {
            let weak = Rc::downgrade(transaction);
            (transaction.id, Rc::new(move |cause| _ = weak.upgrade().inspect(|it| it.abandon_soon(cause))))
        }
        None => return Err(no_session_error()),
    };
    let (id, command) = (transaction.id, transaction.next_command());
    if is_for_transaction {
        transaction.on_rollback(Rc::new(move |from| {
            holder.release(owner, None, |uses| _ = uses.by_transaction.take_if(|(by, at)| *by == id && *at >= from));
        }));
    } else {
        // A repetition of the statement would take the lock twice.
        statement.mark_not_restartable();
    }
    let add_use = |uses: &mut LockUses| match uses.by_transaction {
        _ if !is_for_transaction => uses.by_session += 1,
        Some((by, _)) if by == id => {}
        _ => uses.by_transaction = Some((id, command)),
    };
    let until =
        transaction.lock_timeout.get().filter(|_| waits).map_or(deadline, |it| deadline.min(Deadline::after(it)));
    let name = ClaimName { owner, key: key_of(database, lock), is_shared: lock.is_shared };
    let call = Acquisition { name, waits, deadline: until, check: &|| statement.check(), add_use: &add_use, on_loss };
    holder.acquire(&call).map_err(|error| match error.code {
        Code::Timeout if until < deadline => {
            let message = "lock_timeout passed while waiting for an advisory lock".into();
            Error { code: Code::LockNotAvailable, message, ..error }
        }
        _ => error,
    })
}

pub fn no_session_error() -> Error {
    Error::new(Code::Unsupported, "a session-level advisory lock needs a session of the PostgreSQL protocol")
        .with_hint("use pg_advisory_xact_lock within a transaction")
}

/// Gives up one use of a session-level lock. Returns false, with a warning, if the session does not hold it.
pub fn unlock(client: &ClientSession, lock: AdvisoryLock) -> bool {
    let (owner, only) =
        (session_owner(client.identity.pid), Some((key_of(client.identity.database_id, lock), lock.is_shared)));
    let give_up = |uses: &mut LockUses| uses.by_session = uses.by_session.saturating_sub(1);
    let was_held = holder::existing().is_some_and(|holder| holder.release(owner, only, give_up));
    if !was_held {
        let message = format!("you don't own a lock of type {}", mode_name(lock.is_shared));
        client.notify(Notice { severity: Severity::Warning, sqlstate: sqlstate::WARNING, message });
    }
    was_held
}

/// Releases all session-level locks of a session. Yields if it has any.
pub fn unlock_all(client: &ClientSession) {
    let owner = session_owner(client.identity.pid);
    holder::existing().inspect(|holder| _ = holder.release(owner, None, |uses| uses.by_session = 0));
}

/// Lets the locks of a session's transaction outlast it, until `release_kept_transaction_locks`. Returns whether that
/// has added any.
pub fn keep_transaction_locks(client: &ClientSession) -> bool {
    let owner = session_owner(client.identity.pid);
    let keep = |uses: &mut LockUses| uses.is_kept |= uses.by_transaction.is_some();
    holder::existing().is_some_and(|holder| holder.release(owner, None, keep))
}

/// Releases the locks of `keep_transaction_locks`. Yields if there are any.
pub fn release_kept_transaction_locks(client: &ClientSession) {
    let owner = session_owner(client.identity.pid);
    holder::existing().inspect(|holder| _ = holder.release(owner, None, |uses| uses.is_kept = false));
}

/// Ends the sessions that have lost their locks. A process that was suspended may get a statement before a timer.
#[inline]
pub fn check_lease() {
    holder::existing().inspect(|holder| holder.check_lease());
}

/// PostgreSQL's name of a lock's mode.
pub fn mode_name(is_shared: bool) -> &'static str {
    if is_shared { "ShareLock" } else { "ExclusiveLock" }
}

/// Lists the cluster's claims that wait for a lock; none if the leader does not answer.
pub fn waiting_claims() -> Vec<ClaimInfo> {
    list(false)
}

/// Like `waiting_claims`, with the granted ones too.
pub fn all_claims() -> Vec<ClaimInfo> {
    list(true)
}

fn list(includes_granted: bool) -> Vec<ClaimInfo> {
    match Term::current().and_then(|term| term.ask(Request::List { includes_granted }, Deadline::after_ms(ANSWER_MS))) {
        Ok(Response::List(claims)) => claims,
        _ => Vec::new(),
    }
}
