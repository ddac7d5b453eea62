//! Runs the operations of one call on a store as one transaction, and returns a response for each.
//!
//! A failed operation is rolled back on its own: Tarantool rolls back a failed statement, and multi-statement
//! operations use a savepoint. If the commit fails, every operation of the batch fails. Operations on vinyl tables
//! yield, which would abort a memtx transaction, so they are deferred for the caller to run one by one. Reads of
//! buckets with unconfirmed writes (not yet on all in-sync members) are deferred too, because they must wait for the
//! confirmation.

use crate::compare::is_same_value;
use crate::guard::BucketGuard;
use crate::layout::Layout;
use crate::row::{RowWriter, bucket_of_stored};
use crate::update::check_tuple;
use crate::wire::{self, FLAG_CHECK_TYPES, FLAG_NO_RETURN, FailedRow, OnRowError, Op, OpKind};
use model::msgpack::Reader;
use model::{BucketId, Code, Durability, Engine, Error, Result, TableId};
use std::cell::RefCell;

pub use crate::store::{RowRef, Store};

/// Maximum number of rows in one multi-row operation.
pub const ROWS_MAX: usize = 100_000;
/// Once the responses of a batch reach this size, the remaining operations are refused and their routers resend them.
pub const RESPONSES_BYTES_MAX: usize = 16 << 20;
/// Maximum total size of the responses to the operations of one transaction.
const TRANSACTION_RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The tables that exist on this instance.
pub trait Tables {
    fn layout(&self, id: TableId) -> Option<&Layout>;

    /// Errors: `SchemaChanged` when the table's current definition rejects requests built for this layout.
    fn check_present(&self, _layout: &Layout) -> Result<()> {
        Ok(())
    }

    /// The error for a table without a layout.
    fn missing_table_error(&self, id: TableId) -> Error {
        no_such_table(id)
    }
}

/// Responses in the order of the operations: `ends[i]` is the end offset of response i in `bytes`.
#[derive(Debug, Default)]
pub struct BatchResponses {
    pub bytes: Vec<u8>,
    pub ends: Vec<usize>,
    /// Operations that were not run because they may yield, with their positions. Run each with
    /// `run_in_own_transaction`. They are copies, because the arguments of the call are invalid after the commit.
    pub deferred: Vec<(usize, Vec<u8>)>,
}

impl BatchResponses {
    pub fn get(&self, at: usize) -> &[u8] {
        let start = if at == 0 { 0 } else { self.ends[at - 1] };
        &self.bytes[start..self.ends[at]]
    }
}

/// A callback that runs an operation and appends its response.
pub type StepRunner<'a> = dyn FnMut(&[u8], &mut Vec<u8>) -> Result<()> + 'a;

/// Runs operations in one transaction.
pub struct Batch<'a, S, T> {
    pub store: S,
    pub tables: &'a T,
    pub guard: &'a RefCell<BucketGuard>,
    /// Buckets for which this batch has a write counted in the guard.
    writes: Vec<BucketId>,
    /// Buckets that were read while they had unconfirmed writes, each with its count of in-doubt writes.
    unconfirmed: Vec<(BucketId, u32)>,
    /// The tenure in which the batch began.
    tenure: u64,
    scratch: Vec<u8>,
    in_transaction: bool,
    /// The highest durability that any written table requires.
    durability: Durability,
}

impl<'a, S: Store, T: Tables> Batch<'a, S, T> {
    pub fn new(store: S, tables: &'a T, guard: &'a RefCell<BucketGuard>) -> Self {
        Self {
            store,
            tables,
            guard,
            writes: Vec::new(),
            unconfirmed: Vec::new(),
            tenure: guard.borrow().tenure(),
            scratch: Vec::new(),
            in_transaction: false,
            durability: Durability::Local,
        }
    }

    /// Runs all operations that do not yield in one transaction, and defers the others. Each operation is taken from
    /// the iterator after the previous one has run, so it can be computed from the rows as they are then.
    pub fn run(mut self, operations: impl IntoIterator<Item = impl AsRef<[u8]>>) -> BatchResponses {
        let operations = operations.into_iter();
        let mut answers =
            BatchResponses { bytes: Vec::with_capacity(operations.size_hint().0 * 16), ..BatchResponses::default() };
        // Operations that read unconfirmed data, each with whether it also wrote.
        let mut readers: Vec<(usize, bool)> = Vec::new();
        for (at, bytes) in operations.enumerate() {
            let bytes = bytes.as_ref();
            let op = match answers.bytes.len() {
                0..RESPONSES_BYTES_MAX => Op::read(&mut Reader::new(bytes)),
                _ => Err(response_full_error()),
            };
            if op.as_ref().is_ok_and(|op| self.yields(op.table) || self.has_to_wait(op)) {
                answers.deferred.push((at, bytes.to_vec()));
            } else {
                let (unsettled, writes) = (self.unconfirmed.len(), self.writes.len());
                self.run_and_respond(op, &mut answers.bytes);
                if self.unconfirmed.len() > unsettled {
                    readers.push((at, self.writes.len() > writes));
                }
            }
            answers.ends.push(answers.bytes.len());
        }
        match self.finish() {
            Ok(()) => answers,
            Err(FinishError::NotCommitted(error)) => {
                let is_deferred = |at| answers.deferred.iter().any(|(deferred, _)| *deferred == at);
                self.replace_with_errors(&answers, |at| (!is_deferred(at)).then(|| error.clone()))
            }
            Err(FinishError::NotConfirmed(error)) => self.replace_with_errors(&answers, |at| {
                let reader = readers.iter().find(|(reader, _)| *reader == at);
                reader.map(|(_, has_written)| unconfirmed_read_error(&error, *has_written))
            }),
        }
    }

    /// Runs one operation in its own transaction and appends its response.
    pub fn run_in_own_transaction(mut self, bytes: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        self.run_and_respond(Op::read(&mut Reader::new(bytes)), out);
        let guard = self.guard;
        if let Err(error) = self.commit() {
            out.truncate(start);
            wire::write_refused(out, &error, guard.borrow().version());
        }
    }

    /// Calls `run` with a callback that executes operations one by one, all in one atomic transaction. Responses have
    /// the format of `crud::wire`, except that refusals are returned as errors.
    ///
    /// Errors: those of `run`; `Unknown` when the outcome of the commit is unknown.
    pub fn run_steps(mut self, run: impl FnOnce(&mut StepRunner<'_>) -> Result<()>) -> Result<()> {
        let result = self.run_steps_without_commit(run);
        let committed = self.commit();
        result.and(committed)
    }

    /// Like `run_steps`, but leaves the transaction open for `commit`. On failure only this call is rolled back.
    ///
    /// Errors: those of `run`.
    pub fn run_steps_without_commit<R>(&mut self, run: impl FnOnce(&mut StepRunner<'_>) -> Result<R>) -> Result<R> {
        self.begin()?;
        self.atomically(|batch| {
            run(&mut |operation, answer| {
                let op = Op::read(&mut Reader::new(operation))?;
                if batch.yields(op.table) {
                    return Err(Error::internal("this operation cannot be part of a transaction"));
                }
                batch.run_one(op, answer)
            })
        })
    }

    /// Commits the transaction. Errors: the reason for the rollback; `Unknown` when the outcome is unknown.
    pub fn commit(mut self) -> Result<()> {
        let has_written = self.has_written();
        self.finish().map_err(|unfinished| match unfinished {
            FinishError::NotCommitted(error) => error,
            FinishError::NotConfirmed(error) => unconfirmed_read_error(&error, has_written),
        })
    }

    pub fn has_written(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Rolls the transaction back.
    pub fn rollback(mut self) {
        self.store.rollback();
        self.writes.iter().for_each(|bucket| self.guard.borrow_mut().end_write(*bucket));
    }

    /// Applies changes to a global table inside the caller's transaction, all or none; `changes` is the payload of
    /// `OpKind::Changes`. Returns how many rows changed.
    ///
    /// Errors: `Conflict`, `DuplicateKey`, and errors from Tarantool.
    pub fn apply_changes(mut self, layout: &Layout, changes: &[u8]) -> Result<u64> {
        self.in_transaction = true;
        self.atomically(|batch| batch.changes(layout, Reader::new(changes)))
    }

    /// Like `apply_changes`, and always undoes them.
    pub fn try_changes(mut self, layout: &Layout, changes: &[u8]) -> Result<u64> {
        self.in_transaction = true;
        let savepoint = self.store.savepoint()?;
        let result = self.changes(layout, Reader::new(changes));
        self.store.rollback_to(savepoint).and(result)
    }

    fn yields(&self, table: TableId) -> bool {
        self.tables.layout(table).is_some_and(|layout| layout.table.engine == Engine::Vinyl)
    }

    /// Whether the operation reads a bucket with writes that some in-sync member may still lack.
    fn has_to_wait(&self, op: &Op<'_>) -> bool {
        if op.verb != OpKind::Get || !self.tables.layout(op.table).is_some_and(Layout::is_replicated) {
            return false;
        }
        let key = op.payload.clone().raw();
        key.and_then(bucket_of_stored).is_ok_and(|bucket| self.unconfirmed(bucket).is_some())
    }

    /// Returns the bucket's number of writes with an unknown outcome; None if no write other than this batch's may be
    /// unreplicated.
    fn unconfirmed(&self, bucket: BucketId) -> Option<u32> {
        let own = || self.writes.iter().filter(|written| **written == bucket).count();
        self.guard.borrow().unconfirmed_writes(bucket, own)
    }

    fn version(&self) -> u64 {
        self.guard.borrow().version()
    }

    /// Commits, waits until the data that was read is replicated, and releases the buckets.
    fn finish(&mut self) -> Result<(), FinishError> {
        let committed = if self.in_transaction { self.store.commit(self.durability) } else { Ok(()) };
        let in_doubt = matches!(&committed, Err(error) if error.code == Code::Unknown);
        let reads = committed.is_ok() && !self.unconfirmed.is_empty();
        let settled = if reads { self.store.wait_confirmed() } else { Ok(()) };
        let mut guard = self.guard.borrow_mut();
        for bucket in self.writes.drain(..) {
            if in_doubt { guard.end_write_in_doubt(bucket) } else { guard.end_write(bucket) }
        }
        if reads && settled.is_ok() {
            guard.confirm_in_doubt_writes(&self.unconfirmed);
            guard.confirm_inherited_writes(self.tenure);
        }
        committed.map_err(FinishError::NotCommitted)?;
        settled.map_err(FinishError::NotConfirmed)
    }

    /// Returns a copy of the responses in which some are replaced by errors.
    fn replace_with_errors(&self, answers: &BatchResponses, error: impl Fn(usize) -> Option<Error>) -> BatchResponses {
        let mut replaced = BatchResponses { deferred: answers.deferred.clone(), ..BatchResponses::default() };
        for at in 0..answers.ends.len() {
            match error(at) {
                Some(error) => wire::write_refused(&mut replaced.bytes, &error, self.version()),
                None => replaced.bytes.extend_from_slice(answers.get(at)),
            }
            replaced.ends.push(replaced.bytes.len());
        }
        replaced
    }

    /// Runs one operation and appends its result or refusal.
    fn run_and_respond(&mut self, op: Result<Op<'_>>, out: &mut Vec<u8>) {
        let start = out.len();
        if let Err(error) = op.and_then(|op| self.run_one(op, out)) {
            out.truncate(start);
            wire::write_refused(out, &error, self.version());
        }
    }

    fn run_one(&mut self, op: Op<'_>, out: &mut Vec<u8>) -> Result<()> {
        if op.verb == OpKind::Transaction {
            self.begin()?;
            return self.atomically(|batch| batch.transaction(op.payload, out));
        }
        let tables = self.tables;
        let layout = tables.layout(op.table).ok_or_else(|| tables.missing_table_error(op.table))?;
        check_tiering_version(layout, op.version)?;
        let layout = layout.for_request(op.version, || op.writes_whole_rows() == Ok(true))?;
        let mut payload = op.payload;
        if op.verb.is_write() {
            check_version(layout, op.version)?;
            self.begin()?;
        }
        match op.verb {
            OpKind::Get => self.get(layout, payload.raw()?, out),
            OpKind::Insert | OpKind::Replace => {
                self.write_row(layout, op.verb, payload.raw()?)?;
                wire::write_empty_result(out);
                Ok(())
            }
            OpKind::InsertOrSkip => {
                let changed = self.write_row(layout, op.verb, payload.raw()?)?;
                wire::write_count_result(out, changed.into());
                Ok(())
            }
            OpKind::Delete => self.delete(layout, &op, payload.raw()?, out),
            OpKind::Update => self.update(layout, &op, payload.raw()?, payload.raw()?, out),
            OpKind::Upsert => {
                let (tuple, key, operations) = (payload.raw()?, payload.raw()?, payload.raw()?);
                self.upsert(layout, tuple, key, operations, op.has(FLAG_CHECK_TYPES))?;
                wire::write_empty_result(out);
                Ok(())
            }
            OpKind::Transaction => Err(Error::internal("transactions cannot be nested")),
            OpKind::InsertAbsent | OpKind::Restore => {
                Err(Error::internal(format!("{:?} is only valid in a Changes operation", op.verb)))
            }
            OpKind::Rows | OpKind::Upserts => self.rows(layout, op.verb, payload, out),
            OpKind::Changes => {
                let count = self.atomically(|batch| batch.changes(layout, payload))?;
                wire::write_count_result(out, count);
                Ok(())
            }
        }
    }

    /// Runs the operations in order and stops at the first failure.
    fn transaction(&mut self, mut payload: Reader<'_>, out: &mut Vec<u8>) -> Result<()> {
        let len = payload.array_len()?;
        if len > ROWS_MAX {
            let message = format!("{len} operations in a transaction, at most {ROWS_MAX} are allowed");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        model::msgpack::write_array_len(out, 1);
        model::msgpack::write_array_len(out, len);
        let bytes_max = out.len() + TRANSACTION_RESPONSE_BYTES_MAX;
        for _ in 0..len {
            if out.len() > bytes_max {
                let mib = TRANSACTION_RESPONSE_BYTES_MAX >> 20;
                let message = format!("the statements of the transaction return more than {mib} MiB");
                return Err(Error::new(Code::LimitExceeded, message).with_hint("read fewer rows in one transaction"));
            }
            let op = Op::read(&mut payload)?;
            if op.verb == OpKind::Transaction || self.yields(op.table) {
                return Err(Error::internal("this operation cannot be part of a transaction"));
            }
            self.run_one(op, out)?;
        }
        Ok(())
    }

    fn begin(&mut self) -> Result<()> {
        if !self.in_transaction {
            self.store.begin()?;
            self.in_transaction = true;
        }
        Ok(())
    }

    /// Runs several statements under a savepoint, so that an error rolls all of them back.
    fn atomically<R>(&mut self, statements: impl FnOnce(&mut Self) -> Result<R>) -> Result<R> {
        let savepoint = self.store.savepoint()?;
        let result = statements(self);
        if result.is_err() {
            self.store.rollback_to(savepoint)?;
        }
        result
    }

    /// Registers a write to the bucket in the first field of a tuple or key.
    fn begin_write(&mut self, layout: &Layout, row: RowRef<'_>) -> Result<()> {
        if layout.has_constraints() {
            self.store.before_row_checks()?;
        }
        if !layout.is_sharded() {
            return Ok(());
        }
        layout.table.check_not_frozen()?;
        let bucket = bucket_of_stored(row.bytes())?;
        match self.store.access(layout, row, true)? {
            true => self.guard.borrow_mut().begin_locked_write(bucket)?,
            false => self.guard.borrow_mut().begin_write(bucket)?,
        }
        self.writes.push(bucket);
        if self.durability < layout.table.durability {
            self.store.check_members()?;
            self.durability = layout.table.durability;
        }
        Ok(())
    }

    fn get(&mut self, layout: &Layout, key: &[u8], out: &mut Vec<u8>) -> Result<()> {
        if layout.is_sharded() {
            let bucket = bucket_of_stored(key)?;
            match self.guard.borrow_mut().begin_read(bucket) {
                Err(error) if error.code == Code::WrongBucket && self.store.has_snapshot(layout) => {}
                checked => checked?,
            }
            self.store.access(layout, RowRef::Key(key), false)?;
            if layout.is_replicated() {
                self.unconfirmed.extend(self.unconfirmed(bucket).map(|doubts| (bucket, doubts)));
            }
        }
        let start = out.len();
        model::msgpack::write_array_len(out, 1);
        if !self.store.get(layout.table.id, key, out)? {
            out.truncate(start);
            wire::write_empty_result(out);
        }
        Ok(())
    }

    /// Writes a row; returns whether it was written.
    fn write_row(&mut self, layout: &Layout, verb: OpKind, tuple: &[u8]) -> Result<bool> {
        self.begin_write(layout, RowRef::Tuple(tuple))?;
        let whole = layout.prepare_tuple(tuple)?;
        let (tuple, space) = (&*whole, layout.table.id);
        match verb {
            OpKind::Insert => self.store.insert(space, tuple)?,
            OpKind::Replace => self.store.replace(space, tuple)?,
            OpKind::InsertOrSkip => match self.store.insert(space, tuple) {
                Err(error) if error.code == Code::DuplicateKey => return Ok(false),
                result => result?,
            },
            OpKind::InsertAbsent => self.insert_absent(layout, tuple)?,
            _ => return Err(Error::internal("expected an insert or a replace")),
        }
        Ok(true)
    }

    /// Inserts a row that a statement found absent. If the row exists by now, returns `Conflict` so that the statement
    /// retries.
    fn insert_absent(&mut self, layout: &Layout, tuple: &[u8]) -> Result<()> {
        let error = match self.store.insert(layout.table.id, tuple) {
            Err(error) if error.code == Code::DuplicateKey => error,
            result => return result,
        };
        let (mut key, mut scratch) = (Vec::new(), Vec::new());
        RowWriter::new(layout, 0).key_of_stored(tuple, &mut key)?;
        let is_there = self.store.get(layout.table.id, &key, &mut scratch)?;
        Err(if is_there { conflict_error(layout) } else { error })
    }

    fn delete(&mut self, layout: &Layout, op: &Op<'_>, key: &[u8], out: &mut Vec<u8>) -> Result<()> {
        self.begin_write(layout, RowRef::Key(key))?;
        let space = layout.table.id;
        let start = out.len();
        model::msgpack::write_array_len(out, 1);
        let is_found = if op.has(FLAG_NO_RETURN) {
            self.store.delete(space, key, None)?;
            false
        } else if layout.table.engine == Engine::Vinyl {
            // Vinyl's delete does not return the old tuple, so read it first.
            let is_found = self.store.get_for_delete(space, key, out)?;
            if is_found {
                self.store.delete(space, key, None)?;
            }
            is_found
        } else {
            self.store.delete(space, key, Some(out))?
        };
        if !is_found {
            out.truncate(start);
            wire::write_empty_result(out);
        }
        Ok(())
    }

    fn update(&mut self, layout: &Layout, op: &Op<'_>, key: &[u8], operations: &[u8], out: &mut Vec<u8>) -> Result<()> {
        self.begin_write(layout, RowRef::Key(key))?;
        let start = out.len();
        model::msgpack::write_array_len(out, 1);
        let is_found = self.update_checked(layout, key, operations, op.has(FLAG_CHECK_TYPES), out)?;
        if !is_found || op.has(FLAG_NO_RETURN) {
            out.truncate(start);
            wire::write_empty_result(out);
        }
        Ok(())
    }

    /// Updates a row and appends the new tuple, with values coerced to their column types. Rolls back if a value does
    /// not fit.
    fn update_checked(
        &mut self,
        layout: &Layout,
        key: &[u8],
        operations: &[u8],
        check: bool,
        out: &mut Vec<u8>,
    ) -> Result<bool> {
        let space = layout.table.id;
        if !check && !layout.has_constraints() && !layout.has_added_columns() {
            return self.store.update(space, key, operations, out);
        }
        if layout.has_computed_columns() {
            return self.update_and_compute(layout, key, operations, check, out);
        }
        self.atomically(|batch| {
            pad_stored_row(&mut batch.store, layout, key)?;
            let start = out.len();
            let is_found = batch.store.update(space, key, operations, out)?;
            if is_found {
                if check && let Some(corrections) = check_tuple(layout, &out[start..])? {
                    out.truncate(start);
                    batch.store.update(space, key, &corrections, out)?;
                }
                layout.verify(&out[start..])?;
            }
            Ok(is_found)
        })
    }

    /// Like `update_checked`, for a table with computed columns. The row is written once: with new values beside old
    /// computed ones, it could violate a unique index.
    fn update_and_compute(
        &mut self,
        layout: &Layout,
        key: &[u8],
        operations: &[u8],
        check: bool,
        out: &mut Vec<u8>,
    ) -> Result<bool> {
        let mut old = Vec::new();
        if !self.store.get_for_update(layout.table.id, key, &mut old)? {
            return Ok(false);
        }
        if layout.table.engine == Engine::Vinyl {
            // A schema change may have committed while the read yielded, and other requests now write its columns.
            self.tables.check_present(layout)?;
        }
        let mut new = self.store.updated(&layout.padded(&old)?.unwrap_or(old), operations)?;
        if check && let Some(corrections) = check_tuple(layout, &new)? {
            new = self.store.updated(&new, &corrections)?;
        }
        let new = layout.prepare_tuple(&new)?;
        self.store.replace(layout.table.id, &new)?;
        out.extend_from_slice(&new);
        Ok(true)
    }

    /// Updates the row, or else inserts it. Unlike Tarantool's upsert, which only logs errors in the operations, it
    /// returns them.
    fn upsert(&mut self, layout: &Layout, tuple: &[u8], key: &[u8], operations: &[u8], check: bool) -> Result<()> {
        self.begin_write(layout, RowRef::Tuple(tuple))?;
        let mut scratch = std::mem::take(&mut self.scratch);
        let result = self.update_if_exists(layout, key, operations, check, &mut scratch);
        self.scratch = scratch;
        if !result? {
            self.store.insert(layout.table.id, &layout.prepare_tuple(tuple)?)?;
        }
        Ok(())
    }

    /// Updates the row if it exists. On vinyl the row is looked up first: this Tarantool version corrupts its list of
    /// writers when a no-op statement, such as an update of a missing row, is followed by another in the same
    /// transaction.
    fn update_if_exists(
        &mut self,
        layout: &Layout,
        key: &[u8],
        operations: &[u8],
        check: bool,
        scratch: &mut Vec<u8>,
    ) -> Result<bool> {
        scratch.clear();
        if layout.table.engine == Engine::Vinyl {
            if !self.store.get_for_update(layout.table.id, key, scratch)? {
                return Ok(false);
            }
            scratch.clear();
        }
        self.update_checked(layout, key, operations, check, scratch)
    }

    fn rows(&mut self, layout: &Layout, verb: OpKind, mut payload: Reader<'_>, out: &mut Vec<u8>) -> Result<()> {
        let verb_of_row = if verb == OpKind::Rows { wire::read_op_kind(&mut payload)? } else { OpKind::Upsert };
        let mode = OnRowError::read(&mut payload)?;
        let savepoint = self.store.savepoint()?;
        let result = self.each_row(layout, verb_of_row, mode, payload);
        let is_undone = result.as_ref().map_or(true, |(_, failed)| mode == OnRowError::Atomic && !failed.is_empty());
        if is_undone {
            self.store.rollback_to(savepoint)?;
        }
        let (count, failures) = result?;
        wire::write_rows_result(out, if is_undone { 0 } else { count }, &failures);
        Ok(())
    }

    fn each_row(
        &mut self,
        layout: &Layout,
        verb: OpKind,
        mode: OnRowError,
        mut payload: Reader<'_>,
    ) -> Result<(u64, Vec<FailedRow>)> {
        let len = payload.array_len()?;
        if len > ROWS_MAX {
            return Err(Error::new(
                Code::LimitExceeded,
                format!("{len} rows in one call, at most {ROWS_MAX} are allowed"),
            ));
        }
        let (mut count, mut failures) = (0, Vec::new());
        for position in 0..len {
            let row = payload.raw()?;
            let result = match verb {
                OpKind::Upsert => self.upsert_row(layout, Reader::new(row)),
                verb => self.write_row(layout, verb, row),
            };
            match result {
                Ok(changed) => count += u64::from(changed),
                // The whole operation is sent again, as a transaction.
                Err(error) if matches!(error.code, Code::RowLocked | Code::NeedsTransaction) => return Err(error),
                Err(error) => {
                    failures.push(FailedRow { position, error });
                    if mode != OnRowError::Continue {
                        break;
                    }
                }
            }
        }
        Ok((count, failures))
    }

    fn upsert_row(&mut self, layout: &Layout, mut row: Reader<'_>) -> Result<bool> {
        row.array_len()?;
        let (tuple, key, operations, check) = (row.raw()?, row.raw()?, row.raw()?, row.bool()?);
        self.upsert(layout, tuple, key, operations, check).map(|()| true)
    }

    /// Applies the changes of an SQL statement and returns the number of changed rows.
    fn changes(&mut self, layout: &Layout, mut payload: Reader<'_>) -> Result<u64> {
        let len = payload.array_len()?;
        let mut count = 0;
        for _ in 0..len {
            let items = payload.array_len()?;
            let verb = wire::read_op_kind(&mut payload)?;
            let changed = match verb {
                OpKind::Insert | OpKind::InsertAbsent | OpKind::Replace | OpKind::InsertOrSkip => {
                    self.write_row(layout, verb, payload.raw()?)?
                }
                OpKind::Restore if items == 3 => {
                    let (key, operations) = (payload.raw()?, payload.raw()?);
                    self.begin_write(layout, RowRef::Key(key))?;
                    self.store.update(layout.table.id, key, operations, &mut Vec::new())?
                }
                OpKind::Restore => {
                    let tuple = payload.raw()?;
                    self.begin_write(layout, RowRef::Tuple(tuple))?;
                    self.store.replace(layout.table.id, tuple).map(|()| true)?
                }
                OpKind::Update | OpKind::Delete => {
                    let (key, expected, operations) = (payload.raw()?, payload.raw()?, payload.raw()?);
                    self.change_expected(layout, verb, key, expected, operations)?
                }
                _ => return Err(Error::internal("a Changes operation may contain only single-row writes")),
            };
            count += u64::from(changed);
        }
        Ok(count)
    }

    /// Updates or deletes a row, provided that it still has the values that the statement read.
    fn change_expected(
        &mut self,
        layout: &Layout,
        verb: OpKind,
        key: &[u8],
        expected: &[u8],
        operations: &[u8],
    ) -> Result<bool> {
        self.begin_write(layout, RowRef::Key(key))?;
        let space = layout.table.id;
        let mut scratch = std::mem::take(&mut self.scratch);
        scratch.clear();
        let is_found = match verb {
            OpKind::Delete => self.store.get_for_delete(space, key, &mut scratch),
            _ => self.store.get_for_update(space, key, &mut scratch),
        };
        let result = is_found.and_then(|is_found| match is_found {
            true => has_expected(layout, &scratch, expected),
            false => Ok(false),
        });
        scratch.clear();
        let result = result.and_then(|is_same| match (is_same, verb) {
            (false, _) => Err(conflict_error(layout)),
            (true, OpKind::Delete) => self.store.delete(space, key, None),
            (true, _) if layout.has_computed_columns() => {
                self.update_and_compute(layout, key, operations, false, &mut scratch)
            }
            (true, _) => pad_stored_row(&mut self.store, layout, key).and_then(|()| {
                let is_found = self.store.update(space, key, operations, &mut scratch)?;
                layout.verify(&scratch)?;
                Ok(is_found)
            }),
        });
        self.scratch = scratch;
        result.map(|_| true)
    }
}

/// Extends a stored row with the columns added after it was written: Tarantool can only update existing fields.
///
/// Errors: those of the store.
pub fn pad_stored_row(store: &mut impl Store, layout: &Layout, key: &[u8]) -> Result<()> {
    if !layout.has_added_columns() {
        return Ok(());
    }
    let mut tuple = Vec::new();
    if store.get_for_update(layout.table.id, key, &mut tuple)?
        && let Some(padded) = layout.padded(&tuple)?
    {
        store.replace(layout.table.id, &padded)?;
    }
    Ok(())
}

/// The reason why a batch could not finish.
enum FinishError {
    /// The commit failed, or its outcome is unknown.
    NotCommitted(Error),
    /// The writes are committed, but the data that was read is not known to be replicated.
    NotConfirmed(Error),
}

/// Returns the error for an operation whose reads could not be confirmed. Its own writes are committed.
pub fn unconfirmed_read_error(cause: &Error, has_written: bool) -> Error {
    if !has_written {
        return cause.clone();
    }
    Error::new(
        Code::Unknown,
        format!("the write is committed, but its result could not be confirmed: {}", cause.message),
    )
    .with_hint("do not repeat the write; read the rows to get its result")
}

/// Whether the stored tuple has the values of `expected`, an array of alternating field numbers and values.
fn has_expected(layout: &Layout, tuple: &[u8], expected: &[u8]) -> Result<bool> {
    let mut expected = Reader::new(expected);
    let pairs = expected.array_len()? / 2;
    for _ in 0..pairs {
        let field = expected.uint()? as usize;
        let wanted = expected.raw()?;
        let Some(position) = field.checked_sub(layout.table.first_column_field()) else { return Ok(false) };
        let (Some(cell), Some(found)) = (layout.codecs.get(position), layout.column(tuple, position)) else {
            return Ok(false);
        };
        if !is_same_value(cell.ty, found, wanted) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the error for an operation that was not run because the response is already too large.
pub fn response_full_error() -> Error {
    Error::new(Code::NotReady, "the response to this batch of requests has reached its size limit")
}

/// The error for a duplicate in a unique index, or in the primary key if no index is named.
pub fn duplicate_key_error(table: &str, index: Option<&str>) -> Error {
    let key = index.map_or_else(|| "primary key".into(), |index| format!("key of its index \"{index}\""));
    let error = Error::new(Code::DuplicateKey, format!("table \"{table}\" already has a row with this {key}"));
    error.with_table(table).with_constraint(index.map_or_else(|| format!("{table}_pkey"), str::to_owned))
}

/// Like `duplicate_key_error`, with the key of the tuple, and the primary key's own name if it has one.
pub fn duplicate_row_error(layout: &Layout, index: Option<&model::Index>, tuple: &[u8]) -> Error {
    let table = &layout.table;
    let error = duplicate_key_error(&table.name, index.map(|index| index.name.as_str()));
    let (error, columns) = match index {
        Some(index) => (error, &index.columns),
        None => (table.primary_key_name.iter().fold(error, Error::with_constraint), &table.primary_key),
    };
    error.with_key(layout.violated_key(tuple, columns, model::KeyFault::Duplicate))
}

fn conflict_error(layout: &Layout) -> Error {
    Error::new(Code::Conflict, format!("a row of table \"{}\" changed while the statement ran", layout.table.name))
}

/// Rejects a request built for a newer table definition than this instance has: the local constraints may be obsolete,
/// and the new ones are not known yet.
pub fn check_version(layout: &Layout, version: u64) -> Result<()> {
    if layout.table.version >= version {
        return Ok(());
    }
    let message = format!("the last change of table \"{}\" has not arrived at the master yet", layout.table.name);
    Err(Error::new(Code::SchemaChanged, message))
}

/// Rejects a request whose router may disagree with this instance about the tier of the rows.
#[inline]
pub fn check_tiering_version(layout: &Layout, version: u64) -> Result<()> {
    if version < layout.table.location.switched {
        return Err(Error::new(
            Code::WrongBucket,
            format!("rows of table \"{}\" have moved to another tier", layout.table.name),
        ));
    }
    if layout.table.is_relocating() { check_version(layout, version) } else { Ok(()) }
}

/// Returns the error for a table that is not currently served.
pub fn no_such_table(id: TableId) -> Error {
    let message = format!("table {id} is not on this instance: it was dropped, is not here yet, or is being emptied");
    Error::new(Code::SchemaChanged, message)
}
