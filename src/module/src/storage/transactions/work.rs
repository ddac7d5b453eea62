//! Runs a part of a statement for a transaction: over its intents instead of box, and again after each wait.

use super::definitions::{last_truncation_of, to_held_table};
use super::host::{FiberHost, run};
use super::locks::VinylWrite;
use super::reads::Visibility;
use super::{Transactions, probe};
use crate::host::{Deadline, Space, TimeSlice, fiber, tuple};
use crate::local::{box_cfg, memory};
use crate::node;
use crate::replication::acks;
use crate::storage::{self, Storage, TableSet, select, spaces};
use crud::Layout;
use crud::batch::{Batch, Tables};
use crud::overlay::{Overlay, SharedOverlay, Version};
use crud::row::bucket_of_stored;
use model::msgpack;
use model::{BucketId, Code, Error, LockMode, LockWait, Result, TableId};
use serde_bytes::ByteBuf;
use sharding::BucketRange;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use transactions::drain::Resource;
use transactions::intents::{Attempt, CommittedRows, Interruption, RowEvent};
use transactions::locks::LockName;
use transactions::protocol::{ChangedRow, Context, LockPolicy, RowLocks, TRANSACTION_SNAPSHOT, Work, WorkResult};
use transactions::steps::participant::{decide, release};

/// Rows up to this size fit in a tuple under any configuration that works at all.
const TUPLE_BYTES_SAFE: usize = 4 << 10;
/// What Tarantool adds to a tuple's data, at most: its header and the offsets of indexed fields.
const TUPLE_OVERHEAD_BYTES: usize = 256;

/// The rows in box, as one request of a transaction reads and locks them.
pub(super) struct CommittedStorageRows<'a> {
    all: &'static Transactions,
    pub storage: &'static Storage,
    pub tables: Rc<TableSet>,
    context: &'a Context,
    pub visibility: &'a Visibility,
    pub deadline: Deadline,
    /// Whether the attempt has needed any lock.
    has_locked: Cell<bool>,
    slice: RefCell<TimeSlice>,
    /// False for the light executor, whose changes rely on rows that it has read without locks.
    may_yield: bool,
    /// Whether the work has ended because it had to yield, and may not.
    is_too_long: Cell<bool>,
}

pub(super) type StorageAttempt<'a> = Attempt<'a, CommittedStorageRows<'a>>;

impl CommittedRows for CommittedStorageRows<'_> {
    fn table(&self, table: TableId) -> Result<(Arc<Layout>, u64)> {
        let layout = self.tables.get(table).ok_or_else(|| self.tables.missing_table_error(table))?;
        Ok((Arc::clone(layout), last_truncation_of(table)?))
    }

    fn get(&self, table: TableId, index: u32, key: &[u8]) -> Result<Option<Rc<[u8]>>> {
        let tuple = Space(table).get(index, key).map_err(spaces::missing_as_schema_changed)?;
        Ok(tuple.map(|tuple| tuple.to_vec().into()))
    }

    fn updated(&self, tuple: &[u8], operations: &[u8]) -> Result<Vec<u8>> {
        tuple::updated(tuple, operations)
    }

    fn check_storable(&self, layout: &Layout, tuple: &[u8]) -> Result<()> {
        if tuple.len() > TUPLE_BYTES_SAFE {
            let bytes_max = box_cfg::tuple_bytes_max(layout.table.engine)?.saturating_sub(TUPLE_OVERHEAD_BYTES);
            if tuple.len() > bytes_max {
                let (table, bytes) = (&layout.table.name, tuple.len());
                let message = format!("a row of table \"{table}\" has {bytes} bytes, but at most {bytes_max} fit");
                return Err(Error::new(Code::LimitExceeded, message).with_hint("store large values in several rows"));
            }
        }
        layout.check_format(tuple)
    }

    fn before_row_checks(&self) -> Result<()> {
        if !self.slice.borrow_mut().is_over() {
            return Ok(());
        }
        if !self.may_yield {
            self.is_too_long.set(true);
            return Err(Error::new(Code::LimitExceeded, "the rows take too long to check"));
        }
        fiber::sleep_zero();
        self.slice.take();
        self.storage.check_lease();
        if self.deadline.has_passed() {
            return Err(Error::new(Code::Timeout, "the statement timed out while its rows were checked"));
        }
        self.all.check_current(self.context).map(drop)
    }

    fn check_table_writable(&self, layout: &Layout) -> Result<()> {
        // The requester of a lock waits for the transactions that have written the table before.
        let has_rows = || self.visibility.own_rows(layout.table.id).is_some();
        storage::table_locks::check_writer(Some(self.context.id), &layout.table)
            .or_else(|it| if has_rows() { Ok(()) } else { Err(it) })
    }

    /// A restore or a migration cannot be split. Its commit needs memtx for both its record and its rows.
    fn load_bytes_max(&self) -> Result<Option<usize>> {
        let has_draft = node::get()?.state().transactions.draft_of(self.context.id).is_some();
        has_draft.then(|| memory::free_bytes().map(|bytes| bytes / 2)).transpose()
    }

    fn on_lock(&self, name: &[u8]) -> Result<()> {
        self.has_locked.set(true);
        let Some(layout) = self.tables.get(LockName::decode(name).table).filter(|it| it.is_sharded()) else {
            return Ok(());
        };
        // The trigger refuses writes of locked rows through Tarantool's own functions.
        self.all.snapshots.watch(layout.table.id)?;
        let mut participants = self.all.participants.borrow_mut();
        let participant = participants.get(self.context.id)?;
        if !participant.held_tables.contains(layout.table.id) {
            participant.hold(to_held_table(layout)?);
        }
        drop(participants);
        VinylWrite::await_earlier(layout, name, self.deadline)
    }

    fn is_admitted(&self, bucket: BucketId) -> bool {
        self.storage.closed_range(bucket).is_some_and(|range| self.all.holds_lock_in(self.context.id, range))
    }

    fn check_lockable(&self, bucket: BucketId) -> Result<()> {
        let guard = self.storage.guard.borrow();
        if self.is_admitted(bucket) { guard.check_read(bucket) } else { guard.check_write(bucket) }?;
        self.all.check_not_evicted(self.context.id, bucket)
    }

    fn bucket_here(&self, table: TableId, sharding_key: &[&[u8]]) -> Option<BucketId> {
        let writer = crud::RowWriter::new(self.tables.layout(table)?, self.tables.bucket_count(table));
        writer.bucket_of_stored_values(sharding_key).ok().filter(|bucket| self.check_lockable(*bucket).is_ok())
    }

    fn has_snapshot(&self, layout: &Layout) -> bool {
        // Internal tables need no snapshot: a transaction only adds the rows of new tasks to them.
        self.context.snapshot.is_some_and(|it| it.number == TRANSACTION_SNAPSHOT) && !layout.table.is_internal()
    }

    fn snapshot(&self, layout: &Layout, bucket: BucketId) -> Result<Option<SharedOverlay>> {
        if self.has_snapshot(layout) {
            self.visibility.old_versions(layout, &[BucketRange::new(bucket, bucket)])
        } else {
            Ok(None)
        }
    }

    fn wait_confirmed(&self) -> Result<()> {
        acks::await_visible_rows_replicated()
    }
}

impl CommittedStorageRows<'_> {
    /// Makes the snapshot of a statement show the newest version of a row that it has locked, for its recheck.
    fn forget_old_version(&self, layout: &Layout, key: &[u8]) -> Result<()> {
        // If the snapshot is unusable, its next read says so.
        if self.context.snapshot.is_some_and(|it| it.number != TRANSACTION_SNAPSHOT)
            && let Ok(Some(versions)) = self.visibility.old_versions(layout, &[])
        {
            let key = versions.borrow().primary().encode_array(key)?;
            versions.borrow_mut().set(key.into(), None);
        }
        Ok(())
    }

    /// Returns the layout of a table that a request names with its version.
    pub fn layout(&self, table: TableId, version: u64) -> Result<&Layout> {
        let layout = self.tables.layout(table).ok_or_else(|| self.tables.missing_table_error(table))?;
        crud::batch::check_tiering_version(layout, version)?;
        crud::batch::check_version(layout, version)?;
        layout.for_request(version, || false)
    }
}

impl Transactions {
    pub(super) fn run_statement_part(
        &'static self,
        context: &Context,
        policy: LockPolicy,
        work: &Work,
        commits: bool,
        deadline: Deadline,
    ) -> Result<WorkResult> {
        if !commits {
            self.check_admitted(context.id, Resource::Locks)?;
        }
        loop {
            let _request = self.enter(context)?;
            let result = self.redirect_if_deposed(context, || {
                let result = self.run_until_done(context, policy, work, deadline)?;
                // The transaction may have ended here while the work waited for the replicas.
                self.participants.borrow_mut().active(context.id).map(|_| result)
            });
            if !commits {
                return result;
            }
            let has_rows = self.holdings(context.id).intent_bytes > 0;
            let result = result.and_then(|result| match has_rows {
                // The table has got a constraint since the router decided to write without an open transaction.
                true if !result.events.is_empty() => {
                    Err(Error::new(Code::NeedsTransaction, "the write affects a constraint"))
                }
                true => run(decide(&FiberHost(self), context.id, None, Vec::new(), deadline)).map(|_| result),
                // The answer may come from rows that the lock's last holder has not replicated yet.
                false => acks::await_visible_rows_replicated().map(|()| result),
            });
            run(release(&FiberHost(self), context.id))?;
            // Nobody has seen anything of a statement that is a transaction by itself, so it can run again.
            if !matches!(&result, Err(error) if error.code == Code::Deadlock) {
                return result;
            }
        }
    }

    fn run_until_done(
        &'static self,
        context: &Context,
        policy: LockPolicy,
        work: &Work,
        deadline: Deadline,
    ) -> Result<WorkResult> {
        let (storage, id, mut horizon) = (storage::get()?, context.id, None);
        let earlier_locks = self.check_current(context)?.locks;
        let mut awaited: Option<Vec<u8>> = None;
        loop {
            let mut visibility = Visibility::of(context, deadline)?;
            // Commits that begin while the request waits need not be waited for.
            visibility.horizon = *horizon.get_or_insert(visibility.horizon);
            storage.check_lease();
            let rows = CommittedStorageRows {
                all: self,
                storage,
                tables: storage.served_tables(),
                context,
                visibility: &visibility,
                deadline,
                has_locked: Cell::new(false),
                slice: RefCell::default(),
                may_yield: !matches!(work, Work::Fragment(_)),
                is_too_long: Cell::new(false),
            };
            // Nothing was read under the locks of an interrupted attempt, and this one takes them again.
            self.participants.borrow_mut().get(id)?.held_tables.truncate(earlier_locks);
            self.check_definitions(id, &rows.tables)?;
            let attempt = Attempt {
                participants: &self.participants,
                committed: &rows,
                id,
                horizon: visibility.horizon,
                locks_reads: context.locks_reads,
                is_serializable: context.is_serializable,
                interruption: RefCell::default(),
                events: RefCell::default(),
            };
            let start = self.check_current(context)?.intents;
            let answer = execute(&attempt, work, policy.wait);
            let Some(interruption) =
                attempt.interruption.take().or(visibility.awaited.take().map(Interruption::Commit))
            else {
                // After its wait, the request has found a duplicate or no row, for which it needs no lock.
                if let Some(name) = awaited.filter(|_| !rows.has_locked.get()) {
                    self.check_current(context)?;
                    self.step(|participants| participants.release_newest(id, &name, earlier_locks));
                }
                let events = attempt.events.take().into_iter().map(|(_, event)| changed_row(event)).collect();
                return Ok(WorkResult { answer: answer?.into(), events });
            };
            attempt.undo_intents(start);
            // Detach the snapshot before waiting, so that writers need not keep its view up to date.
            drop(attempt);
            drop(visibility);
            match interruption {
                Interruption::Lock(name, mode) => {
                    // Waiting with a weaker lock on the same row would deadlock with a holder that strengthens its own.
                    self.step(|participants| participants.release_newest(id, &name, earlier_locks));
                    self.wait_for_lock(id, &name, mode, policy, deadline)?;
                    // An upsert whose row was deleted inserts it next, and could starve without the lock.
                    awaited = (mode != LockMode::NoKeyUpdate).then_some(name);
                }
                Interruption::Commit(other) => {
                    // The lock timeout also limits a writer's wait for a commit that is in doubt.
                    let until = policy.timeout_ms.map_or(deadline, |ms| deadline.min(Deadline::after_ms(ms)));
                    let is_lock_timeout = |error: &Error| error.code == Code::Timeout && until < deadline;
                    let waited = self.await_commit(other, until);
                    waited.map_err(|it| {
                        if is_lock_timeout(&it) { Error { code: Code::LockNotAvailable, ..it } } else { it }
                    })?;
                }
                Interruption::Failure(error) => return Err(error),
            }
        }
    }
}

fn changed_row(RowEvent { table, old, new }: RowEvent) -> ChangedRow {
    let bytes = |tuple: Rc<[u8]>| ByteBuf::from(&*tuple);
    ChangedRow { table, old: old.map(bytes), new: new.map(bytes) }
}

fn execute(attempt: &StorageAttempt<'_>, work: &Work, wait: LockWait) -> Result<Vec<u8>> {
    let rows = attempt.committed;
    let operate = |operation: &[u8]| {
        let mut answer = Vec::new();
        Batch::new(attempt, &*rows.tables, &rows.storage.guard).run_in_own_transaction(operation, &mut answer);
        rows.storage.operation_ended.notify_all();
        answer
    };
    match work {
        Work::Operation(operation) => Ok(operate(operation)),
        Work::Fragment(request) => {
            let mut answer = rows.storage.run_fragment_in_transaction(request, rows.visibility, &operate);
            if rows.is_too_long.get() {
                // The operation has undone its changes. DataFusion takes the statement over.
                attempt.interruption.take();
                answer.clear();
                rows.storage.write_response(Err(light::Abort::TooLarge), &mut answer);
            }
            Ok(answer)
        }
        Work::Select(args) => select::execute(args, rows.visibility, rows.deadline),
        Work::Lock(locks) => lock_rows(attempt, locks, wait),
        Work::LockValues { table, index, mode, values } => {
            for (bucket, key) in values {
                rows.check_lockable(*bucket)?;
                let name = LockName { bucket: *bucket, table: *table, index: *index, key };
                attempt.lock(name.encode(), *mode)?;
            }
            Ok(Vec::new())
        }
        Work::Probe(request) => probe::run(attempt, request),
        Work::SetGlobalRows(changes) => set_global_rows(attempt, BTreeMap::new(), changes).map(|()| Vec::new()),
        Work::AddGlobalRows(changes) => add_global_rows(attempt, changes),
    }
}

fn add_global_rows(attempt: &StorageAttempt<'_>, changes: &[ChangedRow]) -> Result<Vec<u8>> {
    let (tables, mut answer) = (attempt.participants.borrow_mut().active(attempt.id)?.global_rows.clone(), Vec::new());
    // A third owner is a running scan, whose rows must stay as they are.
    if tables.is_empty() || tables.values().any(|rows| Rc::strong_count(rows) > 2) {
        msgpack::write_bool(&mut answer, false);
        return Ok(answer);
    }
    set_global_rows(attempt, tables, changes).map(|()| answer)
}

fn set_global_rows(
    attempt: &StorageAttempt<'_>,
    mut tables: BTreeMap<TableId, SharedOverlay>,
    changes: &[ChangedRow],
) -> Result<()> {
    for ChangedRow { table, old, new } in changes {
        let (layout, Some(tuple)) = (attempt.committed.table(*table)?.0, new.as_ref().or(old.as_ref())) else {
            continue;
        };
        let mut rows = tables.entry(*table).or_insert_with(|| Rc::new(Overlay::new(layout).into())).borrow_mut();
        let key = rows.primary().encode_tuple(tuple);
        rows.set(key.into(), Some(Version { tuple: tuple[..].into(), exists: new.is_some() }));
    }
    attempt.participants.borrow_mut().active(attempt.id)?.global_rows = tables;
    Ok(())
}

fn lock_rows(attempt: &StorageAttempt<'_>, locks: &RowLocks, wait: LockWait) -> Result<Vec<u8>> {
    let rows = attempt.committed;
    let layout = rows.layout(locks.table, locks.version)?;
    let (mut answers, mut count, mut buckets) = (Vec::new(), 0, Vec::new());
    for (key, mode) in &locks.keys {
        if count == locks.count_max {
            break;
        }
        let bucket = if layout.is_sharded() { bucket_of_stored(key)? } else { 0 };
        if layout.is_sharded() {
            rows.storage.guard.borrow().check_read(bucket)?;
        }
        let locked = attempt.lock_row(locks.table, key, *mode, wait, locks.is_blind)?;
        if locked.is_some() {
            rows.forget_old_version(layout, key)?;
        }
        match locked {
            _ if locks.is_blind => continue,
            Some(Some(tuple)) => {
                count += 1;
                answers.extend_from_slice(&tuple);
            }
            Some(None) => msgpack::write_nil(&mut answers),
            None => msgpack::write_bool(&mut answers, false),
        }
        buckets.push(BucketRange::new(bucket, bucket));
    }
    if layout.is_replicated() {
        rows.storage.await_replicated(&buckets)?;
    }
    Ok(answers)
}
