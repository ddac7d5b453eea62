//! Waiting for row locks, and what writes outside transactions do when they meet one.
//!
//! Such a write never waits where it runs, because it shares a box transaction with others. It is refused with
//! `RowLocked`, and its router sends it again as a transaction of its own.

use super::{Transactions, existing};
use crate::host::{Deadline, Event, WorkSignal, clock, logical_clock};
use crate::storage::{self, Storage};
use crud::Layout;
use crud::batch::RowRef;
use crud::ordered_key::KeyFormat;
use crud::row::bucket_of_stored;
use foldhash::HashMap;
use model::{BucketId, Code, Engine, Error, LockMode, LockWait, Result, Rights, Timestamp, TransactionId};
use sharding::BucketRange;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use transactions::locks::LockName;
use transactions::participant::{Horizon, ReadScope};
use transactions::protocol::{Context, LockPolicy};

/// The most requests that wait for locks. Each takes one of Tarantool's `net_msg_max` places, and the holders need
/// places to commit.
const WAITS_MAX: usize = 8_192;
/// How long a request that must not wait for locks waits for a commit that is under way.
const COMMIT_WAIT_MS: u64 = 1_000;

/// The requests that wait for locks.
pub(super) struct Waits {
    pub by_transaction: RefCell<HashMap<TransactionId, Rc<Wait>>>,
    count: Cell<u64>,
    /// Wakes the deadlock detector.
    pub begun: WorkSignal,
}

/// One request in the queue of a lock.
pub(super) struct Wait {
    pub number: u64,
    /// When the deadlock detector should next look at it.
    pub check_at: Cell<Deadline>,
    event: Event,
    failure: RefCell<Option<Error>>,
}

impl Waits {
    pub fn new() -> Result<Self> {
        Ok(Self { by_transaction: RefCell::default(), count: Cell::new(0), begun: WorkSignal::new()? })
    }

    pub fn wake(&self, id: TransactionId) {
        self.by_transaction.borrow().get(&id).inspect(|wait| wait.event.notify_all());
    }

    /// Ends a transaction's wait with an error, if it has that number or none is given.
    pub fn fail(&self, id: TransactionId, number: Option<u64>, error: Error) {
        if let Some(wait) = self.by_transaction.borrow().get(&id).filter(|it| number.is_none_or(|n| n == it.number)) {
            wait.failure.borrow_mut().get_or_insert(error);
            wait.event.notify_all();
        }
    }
}

tx_local! {
    /// The lock that made the last write outside a transaction fail.
    static LAST_BLOCKER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// The rows of vinyl tables that writes outside transactions are changing, with those writes.
    static VINYL_WRITES: RefCell<HashMap<Vec<u8>, Vec<Weak<()>>>> = RefCell::default();
}

impl Transactions {
    /// Waits in a lock's queue, and takes the lock.
    ///
    /// Errors: `LockNotAvailable`, `Deadlock`, `Timeout`; `Conflict` when the transaction has ended.
    pub(super) fn wait_for_lock(
        &self,
        id: TransactionId,
        name: &[u8],
        mode: LockMode,
        policy: LockPolicy,
        deadline: Deadline,
    ) -> Result<()> {
        let what = || format!("a lock on a row of table \"{}\"", table_name(name));
        if policy.wait != LockWait::Wait {
            // A commit may be acknowledged before it has released its locks here.
            let is_finishing = |other| self.participants.borrow().is_finishing(other);
            let until = deadline.min(Deadline::after_ms(COMMIT_WAIT_MS));
            let blockers = self.participants.borrow().locks.get(name).map(|lock| lock.nearest_blockers(id, mode));
            if let Some(other) = blockers.into_iter().flatten().find(|other| is_finishing(*other))
                && self.changed.wait_until(until, "a commit", || (!is_finishing(other)).then_some(())).is_ok()
            {
                return Ok(());
            }
            return Err(Error::new(Code::LockNotAvailable, format!("could not obtain {}", what())));
        }
        if self.waits.by_transaction.borrow().len() >= WAITS_MAX {
            let message = format!("{WAITS_MAX} requests are waiting for locks on one replicaset");
            return Err(Error::new(Code::LockNotAvailable, message).with_hint("find their blockers in _pico_lock"));
        }
        self.waits.count.update(|count| count + 1);
        let check_at = Cell::new(Deadline::after_ms(super::deadlocks::FIRST_CHECK_MS));
        let wait =
            Rc::new(Wait { number: self.waits.count.get(), check_at, event: Event::new()?, failure: None.into() });
        self.step(|participants| participants.begin_wait(id, name, mode))?;
        self.waits.by_transaction.borrow_mut().insert(id, Rc::clone(&wait));
        self.waits.begun.wake();
        let until = policy.timeout_ms.map_or(deadline, |ms| deadline.min(Deadline::after_ms(ms)));
        let outcome = || match wait.failure.take() {
            Some(error) => Some(Err(error)),
            None => self.participants.borrow_mut().try_lock(id, name, mode).map(|it| it.then_some(())).transpose(),
        };
        let began_s = clock::now_s();
        let result = wait.event.wait_until(until, "a lock", outcome);
        metrics::events::LOCK_WAIT_DURATION.observe(clock::now_s() - began_s);
        if matches!(&result, Ok(Err(error)) if error.code == Code::Deadlock) {
            metrics::events::DEADLOCKS.increment();
        }
        if self.waits.by_transaction.borrow().get(&id).is_some_and(|current| Rc::ptr_eq(current, &wait)) {
            self.waits.by_transaction.borrow_mut().remove(&id);
            self.step(|participants| participants.end_wait(id));
        }
        result.unwrap_or_else(|error| {
            let (code, message) = match error.code {
                Code::Timeout if until < deadline => (Code::LockNotAvailable, "lock_timeout passed while waiting for"),
                Code::Timeout => (Code::Timeout, "timed out waiting for"),
                _ => return Err(error),
            };
            Err(Error::new(code, format!("{message} {}", what())).with_hint("_pico_lock shows who holds it"))
        })
    }

    pub fn lock_waiter_count(&self) -> usize {
        self.waits.by_transaction.borrow().len()
    }

    /// Waits until a transaction that is committing has ended here.
    ///
    /// Errors: `Timeout`.
    pub fn await_commit(&self, id: TransactionId, deadline: Deadline) -> Result<()> {
        let state = || self.participants.borrow().find(id).filter(|it| it.prepared_at.is_some()).map(|it| it.stuck_at);
        // The wait also ends when the commit gets stuck, since most readers can go on then.
        let before = state();
        let has_ended = || (before.is_none() || state() != before).then_some(());
        self.changed.wait_until(deadline, &format!("the commit of transaction {id}"), has_ended)
    }

    /// Whether a transaction holds a lock in these buckets.
    pub(super) fn holds_lock_in(&self, id: TransactionId, buckets: BucketRange) -> bool {
        self.participants.borrow().locks.in_buckets(buckets).any(|lock| lock.mode_of(id).is_some())
    }

    /// Returns a lock that keeps a write outside a transaction from changing a row.
    fn blocking_lock(&self, layout: &Layout, name: Vec<u8>) -> Option<Vec<u8>> {
        let participants = self.participants.borrow();
        // The new values of unique indexes are not known yet, so any lock that could be on one of them counts.
        let start = if has_unique_index(layout) { bucket_prefix(&name) } else { name };
        let mut locks = participants.locks.iter_from(&start).take_while(|(name, _)| name.starts_with(&start));
        locks.find(|(_, lock)| !lock.holders.is_empty()).map(|(name, _)| name.to_vec())
    }
}

fn has_unique_index(layout: &Layout) -> bool {
    layout.table.indexes.iter().any(|index| index.unique)
}

fn bucket_prefix(name: &[u8]) -> Vec<u8> {
    let name = LockName::decode(name);
    LockName::prefix(name.bucket, name.table)
}

fn table_name(lock: &[u8]) -> String {
    let name = |storage: &Storage| Some(storage.tables().get(LockName::decode(lock).table)?.table.name.clone());
    storage::get().ok().and_then(name).unwrap_or_default()
}

fn row_lock_name(layout: &Layout, row: RowRef<'_>) -> Result<Vec<u8>> {
    let key = row.ordered_key(&KeyFormat::of_primary_key(layout))?;
    Ok(LockName { bucket: bucket_of_stored(row.bytes())?, table: layout.table.id, index: 0, key: &key }.encode())
}

/// Checks an access to a row of a sharded table outside a transaction.
///
/// Errors: `RowLocked` for a write of a locked row, or a read of one that is being committed.
#[inline]
pub fn check_access(layout: &Layout, row: RowRef<'_>, is_write: bool) -> Result<()> {
    match existing().filter(|all| !all.participants.borrow().locks.is_empty()) {
        Some(all) => check_locks(all, layout, row, is_write),
        None => Ok(()),
    }
}

fn check_locks(all: &Transactions, layout: &Layout, row: RowRef<'_>, is_write: bool) -> Result<()> {
    if !is_write && !all.participants.borrow().has_commits() {
        return Ok(());
    }
    let name = row_lock_name(layout, row)?;
    let blocker = match is_write {
        true => all.blocking_lock(layout, name),
        false => {
            let (key, any) = (ReadScope::Key(LockName::decode(&name).key), Horizon::Latest(Timestamp::MAX));
            all.participants.borrow().awaited_commit(layout.table.id, key, any).map(|_| name.clone())
        }
    };
    let Some(blocker) = blocker else { return Ok(()) };
    LAST_BLOCKER.set(blocker);
    Err(row_locked_error(&layout.table.name))
}

/// Checks that no transaction is inserting or deleting the row with a key, for a child outside a transaction.
///
/// Errors: `RowLocked`.
pub fn check_key_unlocked(layout: &Layout, key: &[u8]) -> Result<()> {
    let Some(all) = existing().filter(|all| !all.participants.borrow().locks.is_empty()) else { return Ok(()) };
    let (name, participants) = (row_lock_name(layout, RowRef::Key(key))?, all.participants.borrow());
    let mut holders = participants.locks.get(&name).into_iter().flat_map(|lock| &lock.holders);
    if !holders.any(|(_, mode)| mode.conflicts_with(LockMode::KeyShare)) {
        return Ok(());
    }
    LAST_BLOCKER.set(name);
    Err(row_locked_error(&layout.table.name))
}

/// Checks that no commit is under way that a search of one bucket outside a transaction would have to wait for.
///
/// Errors: `RowLocked`.
pub fn check_bucket_committed(layout: &Layout, bucket: BucketId) -> Result<()> {
    let buckets = [BucketRange::new(bucket, bucket)];
    let checked = super::reads::Visibility::stored().check_commits(layout, ReadScope::Buckets(&buckets));
    checked.inspect_err(|_| LAST_BLOCKER.set(any_lock_in(bucket).unwrap_or_default()))
}

pub fn row_locked_error(table: &str) -> Error {
    Error::new(Code::RowLocked, format!("a row of table \"{table}\" is locked by a transaction"))
}

/// Returns the name of a lock that is held in a bucket.
pub fn any_lock_in(bucket: BucketId) -> Option<Vec<u8>> {
    let participants = existing()?.participants.borrow();
    let mut locks = participants
        .locks
        .iter_from(&bucket.to_be_bytes())
        .take_while(|(name, _)| LockName::decode(name).bucket == bucket);
    locks.find(|(_, lock)| !lock.holders.is_empty()).map(|(name, _)| name.to_vec())
}

/// Returns the name of the lock that made `check_access` last fail with `RowLocked`.
pub fn take_last_blocking_lock() -> Vec<u8> {
    LAST_BLOCKER.take()
}

/// Waits for one turn in a lock's queue, for a function that is then run again. The lock is free when this returns.
///
/// Errors: `Timeout`, `Cancelled`.
pub fn await_lock_turn(id: TransactionId, name: &[u8], deadline: Deadline) -> Result<()> {
    let (all, started_us) = (super::get()?, clock::wall_us());
    let context = Context {
        id,
        started_us,
        command: 0,
        is_member: false,
        snapshot: None,
        is_serializable: false,
        locks_reads: false,
        reads_before: None,
    };
    let _request = all.enter(&context)?;
    let policy = LockPolicy { wait: LockWait::Wait, timeout_ms: None };
    let result = all.wait_for_lock(id, name, LockMode::Update, policy, deadline);
    all.end(id);
    result
}

/// Marks a row of a vinyl table as being written outside a transaction, until it is dropped. Such a write yields before
/// it is visible, so a transaction that locks the row meanwhile must wait for it.
pub struct VinylWrite(Vec<u8>, Rc<()>);

impl VinylWrite {
    pub fn begin(layout: &Layout, row: RowRef<'_>) -> Result<Self> {
        let name = row_lock_name(layout, row)?;
        let name = if has_unique_index(layout) { bucket_prefix(&name) } else { name };
        let write = Self(name, Rc::default());
        VINYL_WRITES.with_borrow_mut(|writes| writes.entry(write.0.clone()).or_default().push(Rc::downgrade(&write.1)));
        Ok(write)
    }

    /// Waits for all writes that have begun.
    pub(super) fn await_all(deadline: Deadline) -> Result<()> {
        let begun: Vec<_> = VINYL_WRITES.with_borrow(|writes| writes.values().flatten().cloned().collect());
        let have_ended = || begun.iter().all(|write| write.strong_count() == 0).then_some(());
        storage::get()?.operation_ended.wait_until(deadline, "writes to vinyl tables", have_ended)
    }

    /// Waits for the writes that began before a lock was taken. Later ones meet the lock.
    pub(super) fn await_earlier(layout: &Layout, name: &[u8], deadline: Deadline) -> Result<()> {
        if layout.table.engine != Engine::Vinyl {
            return Ok(());
        }
        let names = [name.to_vec(), bucket_prefix(name)];
        let is_free = || VINYL_WRITES.with_borrow(|writes| !names.iter().any(|name| writes.contains_key(name)));
        storage::get()?.operation_ended.wait_until(deadline, "a write of the same row", || is_free().then_some(()))
    }
}

impl Drop for VinylWrite {
    fn drop(&mut self) {
        VINYL_WRITES.with_borrow_mut(|writes| match writes.get_mut(&self.0) {
            Some(all) if all.len() > 1 => all.retain(|write| write.as_ptr() != Rc::as_ptr(&self.1)),
            _ => _ = writes.remove(&self.0),
        });
    }
}

/// Checks a change that Tarantool's own functions have made, which cannot wait. `action` is INSERT, UPDATE or DELETE.
///
/// Errors: `Conflict` when the row is locked; `NeedsTransaction`; `Unsupported` when it would miss an SQL trigger.
pub fn check_external_write(layout: &Layout, tuple: &[u8], action: Rights) -> Result<()> {
    if logical_clock::fixed_stamp().is_some() {
        return Ok(());
    }
    layout.table.check_no_trigger_missed(action)?;
    if !layout.is_sharded() {
        return Ok(());
    }
    layout.table.check_not_frozen()?;
    storage::table_locks::check_external_writer(&layout.table)?;
    if !layout.table.constraints.is_empty() {
        return Err(storage::needs_transaction_error(&layout.table.name));
    }
    check_access(layout, RowRef::Tuple(tuple), true).map_err(|error| {
        Error { code: Code::Conflict, ..error }.with_hint("write it with picodata.crud or SQL, which wait for the lock")
    })
}

/// Checks a truncation by Tarantool's own function, which fires no trigger for the rows.
///
/// Errors: `NeedsTransaction`, `Unsupported`; `Conflict` when a transaction has locked rows of the table.
pub fn check_external_truncation(layout: &Layout) -> Result<()> {
    let (table, hint) = (&layout.table, "use TRUNCATE or picodata.crud.truncate");
    table.check_not_frozen()?;
    storage::table_locks::check_external_writer(table)?;
    table.check_no_trigger_missed(Rights::TRUNCATE)?;
    if !table.constraints.is_empty() {
        return Err(storage::needs_transaction_error(&table.name).with_hint(hint));
    }
    let has_locks =
        |all: &Transactions| all.participants.borrow().iter().any(|(_, it)| it.held_tables.contains(table.id));
    match existing().is_some_and(has_locks) {
        true => Err(Error { code: Code::Conflict, ..row_locked_error(&table.name) }.with_hint(hint)),
        false => Ok(()),
    }
}

/// Checks that this master knows all locks, before rows leave it. The catalog names a new master earlier.
///
/// Errors: `NotReady`.
pub fn check_locks_restored() -> Result<()> {
    match storage::get()?.guard.borrow().is_master() {
        true => Ok(()),
        false => Err(Error::new(Code::NotReady, "this instance has not yet taken over as the master")),
    }
}

/// Waits until no transaction has locks in these buckets, or could still decide a commit if they are the last ones
/// here.
///
/// Errors: `Timeout`; `NotReady` on a new master that has not yet restored the locks of prepared transactions.
pub fn await_unlocked(buckets: BucketRange, deadline: Deadline) -> Result<()> {
    check_locks_restored()?;
    let Some(all) = existing() else { return Ok(()) };
    // A replicaset without buckets may be expelled, and then nobody could tell the outcome of its transactions.
    let are_last = storage::get()?.guard.borrow().are_all_readable(&[buckets]);
    let is_free = || all.participants.borrow().locks.in_buckets(buckets).next().is_none();
    let is_ready = || (is_free() && (!are_last || all.deliveries.is_empty())).then_some(());
    all.changed.wait_until(deadline, "transactions with locks in buckets that move", is_ready)
}
