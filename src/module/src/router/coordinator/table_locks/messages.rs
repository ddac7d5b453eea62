//! Asks all instances for the weak table locks and the waits that they keep in memory.

use super::super::registry;
use super::change_plan::Locks;
use super::waits::{self, TableWait};
use crate::access::latest;
use crate::host::{Call, Deadline, Event};
use crate::node::{self, schema_change};
use crate::storage;
use catalog::op::FORMAT_WITH_DRAFTS;
use model::table_lock::{LockTarget, TableLockMode};
use model::{InstanceName, Result, TransactionId};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::time::Duration;
use transactions::advisory::Owner;
use wire::message::{decode, encode};

pub const TABLE_LOCKS_RPC: &str = "picodata.peer.table_locks";

/// The timeout of a request, beyond the time for which it asks the receiver to wait.
const ANSWER_MS: u64 = 1_000;
/// The pause before an instance that has not answered is asked again, unless the catalog changes first.
const RETRY_MS: u64 = 20;
/// Stands for the holders on an instance that has not answered.
pub(super) const UNKNOWN_HOLDER: Owner = TransactionId { coordinator: u64::MAX, number: 0 };

tx_local! {
    /// Fires when weak locks are released. The first request for their holders creates it.
    static RELEASED: Cell<Option<&'static Event>> = const { Cell::new(None) };
}

#[derive(Serialize, Deserialize)]
enum Request {
    /// Lists the holders that conflict with locks, which the log has at `index`. Waits up to `wait_ms` for their end.
    Holders {
        index: u64,
        requester: TransactionId,
        locks: Locks,
        includes_rows: bool,
        wait_ms: u64,
    },
    List {
        includes_locks: bool,
    },
}

/// A transaction that is in the way of a request.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Holder {
    pub id: TransactionId,
    pub owner: Owner,
    /// The requested lock.
    pub lock: (LockTarget, TableLockMode),
}

#[derive(Default, Serialize, Deserialize)]
pub struct Listing {
    pub weak_locks: Vec<(Owner, LockTarget, TableLockMode)>,
    pub waits: Vec<TableWait>,
}

pub fn notify_release() {
    RELEASED.get().inspect(|released| released.notify_all());
}

/// An instance that has lost its lease is left out. Masters refuse the writes of its transactions.
fn instances() -> Result<Vec<InstanceName>> {
    let state = node::get()?.state();
    let asked = state.topology.instances.values().filter(|it| latest::may_still_authorize_requests(it));
    Ok(asked.map(|instance| instance.name.clone()).collect())
}

/// Returns the other transactions whose weak locks, and optionally uncommitted rows, conflict with these locks.
pub(super) fn holders(
    requester: TransactionId,
    locks: Locks,
    includes_rows: bool,
    until: Option<Deadline>,
) -> Result<Vec<Holder>> {
    let unknown = locks.first().map(|&lock| Holder { id: UNKNOWN_HOLDER, owner: UNKNOWN_HOLDER, lock });
    let (node, wait_ms) = (node::get()?, until.map_or(0, |until| (until.left_s() * 1e3).ceil() as u64));
    let args = encode(&[Request::Holders { index: node.state().index, requester, locks, includes_rows, wait_ms }])?;
    let mut holders: Vec<Holder> = Vec::new();
    for (_, answer) in
        node.request_each(instances()?, TABLE_LOCKS_RPC, &args, Duration::from_millis(wait_ms + ANSWER_MS))?
    {
        holders.extend(answer.and_then(|answer| decode(&answer)).unwrap_or_else(|_| Vec::from_iter(unknown)));
    }
    if holders.iter().any(|holder| holder.id == UNKNOWN_HOLDER) {
        node.catalog.changed.wait(Deadline::after_ms(RETRY_MS));
    }
    Ok(holders)
}

/// Lists the waits for table locks, and optionally the weak locks, of the instances that answer.
pub fn list(includes_locks: bool) -> Result<Listing> {
    let (node, mut all) = (node::get()?, Listing::default());
    if node.state().format < FORMAT_WITH_DRAFTS {
        return Ok(all);
    }
    let args = encode(&[Request::List { includes_locks }])?;
    for (_, answer) in node.request_each(instances()?, TABLE_LOCKS_RPC, &args, Duration::from_millis(ANSWER_MS))? {
        let Listing { weak_locks, waits } = answer.and_then(|answer| decode(&answer)).unwrap_or_default();
        all.weak_locks.extend(weak_locks);
        all.waits.extend(waits);
    }
    Ok(all)
}

/// `picodata.peer.table_locks(request)`
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    match decode::<[Request; 1]>(call.args())? {
        [Request::Holders { index, requester, locks, includes_rows, wait_ms }] => {
            schema_change::wait_applied(node::get()?, index, Deadline::after_ms(ANSWER_MS))?;
            let (mut holders, until) = (Vec::new(), Deadline::after_ms(wait_ms));
            for lock @ (target, mode) in locks {
                holders.extend(weak_holders(requester, target, mode, until)?);
                if let (LockTarget::Table(table), true) = (target, includes_rows) {
                    let writers = storage::transactions::definitions::await_writers(table, requester, until)?;
                    holders.extend(writers.into_iter().map(|id| Holder { id, owner: id, lock }));
                }
            }
            call.reply(&encode(&holders)?)
        }
        [Request::List { includes_locks }] => {
            let mut listing = Listing { weak_locks: Vec::new(), waits: waits::list() };
            for transaction in registry::running().iter().filter(|_| includes_locks) {
                let locks = transaction.weak_locks.list().into_iter();
                listing.weak_locks.extend(locks.map(|(target, mode)| (transaction.owner(), target, mode)));
            }
            call.reply(&encode(&listing)?)
        }
    }
}

fn weak_holders(
    requester: TransactionId,
    target: LockTarget,
    mode: TableLockMode,
    until: Deadline,
) -> Result<Vec<Holder>> {
    let released = match RELEASED.get() {
        Some(released) => released,
        None => Box::leak(Box::new(Event::new()?)),
    };
    RELEASED.set(Some(released));
    let mut holders = registry::running();
    _ = released.wait_until(until, "the holders of a table", || {
        holders.retain(|it| it.current_id() != requester && it.weak_locks.conflicts_with(target, mode));
        holders.is_empty().then_some(())
    });
    Ok(holders.iter().map(|it| Holder { id: it.current_id(), owner: it.owner(), lock: (target, mode) }).collect())
}
