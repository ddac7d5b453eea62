//! Global tables: read from this instance's own copy, written through the Raft log.

use crate::access::latest;
use crate::host::{Call, Deadline, logical_clock, txn};
use crate::node::schema_change::{ClusterWait, serve_wait, wait_everywhere};
use crate::node::{self, Node};
use crate::storage::{self, global};
use catalog::Op;
use crud::Layout;
use crud::retry::{AttemptFailure, RequestKind};
use crud::wire::OpKind;
use model::msgpack::{self, Reader};
use model::{Code, Error, Result, Table, Timestamp};
use std::cell::Cell;

/// Maximum attempts at a read-modify-write change whose row keeps changing concurrently.
const ATTEMPTS_MAX: usize = 20;

pub const GLOBAL_WRITE_RPC: &str = "picodata.peer.global_write";

/// How long one attempt at a read waits for this instance to apply a write that it knows of.
const APPLY_MS: u64 = 1_000;
/// How long a write waits for an instance that does not apply it.
const STALL_MS: u64 = 250;

tx_local! {
    /// The index of the last write that this instance was told of; 0 once it has applied that.
    static AWAITED_WRITE: Cell<u64> = const { Cell::new(0) };
}

/// `picodata.peer.global_write(index, seconds)`: makes reads of global tables wait for an entry. An instance that is
/// stuck answers without applying it, and so holds up only its own readers.
pub fn serve_global_write(call: &mut Call<'_>) -> Result<()> {
    serve_wait(call, note_write)
}

fn note_write(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    AWAITED_WRITE.set(AWAITED_WRITE.get().max(index));
    logical_clock::observe(Timestamp::of_entry(index));
    // Readers within a box transaction cannot wait, so a healthy instance applies the entry before it answers.
    if node.raft.stalled_for_s() * 1e3 < STALL_MS as f64 {
        node.raft.wait_applied(index, deadline.min(Deadline::after_ms(STALL_MS)));
    }
    Ok(())
}

/// Makes this instance's global tables include every acknowledged write. Only instances with a lease are told of
/// writes, so one without it catches up first. If it cannot reach a Raft leader, it serves the rows that it has.
///
/// Errors: `NotReady` while it lacks a write that it knows of.
pub fn await_acknowledged_writes() -> Result<()> {
    let (index, has_lease) = (AWAITED_WRITE.get(), latest::local_privileges_version().is_some());
    if index == 0 && has_lease || !logical_clock::cluster_has_transactions() || txn::is_active() {
        return Ok(());
    }
    let node = node::get()?;
    if !has_lease {
        latest::catch_up(node);
    }
    if !node.raft.wait_applied(index, Deadline::after_ms(APPLY_MS)) {
        let error = Error::new(Code::NotReady, "this instance has not yet applied the latest writes to global tables");
        return Err(error.with_hint("picodata.status() shows why it lags; read through another instance"));
    }
    if AWAITED_WRITE.get() == index {
        AWAITED_WRITE.set(0);
    }
    Ok(())
}

/// Appends the stored row with this key to `out`; returns whether it exists. Waits while this instance is still
/// receiving the table's rows.
///
/// Errors: `Timeout`; any Tarantool error.
pub fn read(layout: &Layout, key: &[u8], out: &mut Vec<u8>, deadline: Deadline) -> Result<bool> {
    let router = super::get()?;
    router.with_retries(deadline, RequestKind::Read, || {
        await_acknowledged_writes().map_err(|error| AttemptFailure::Refused(error, 0))?;
        router.routes().check_request(&layout.table).map_err(AttemptFailure::NotSent)?;
        global::get(layout, key, out).map_err(|error| AttemptFailure::Refused(error, 0))
    })
}

/// Proposes changes to a global table and waits until this instance has applied them. `changes` is in the format of
/// `storage::global::write`. Returns the number of changed rows.
///
/// Errors: those of `storage::global::write`; `NoLeader`; `Unknown`.
pub fn write(table: &Table, changes: Vec<u8>, deadline: Deadline) -> Result<u64> {
    let node = node::get()?;
    let op = Op::GlobalWrite { table: table.id, table_version: table.version, changes };
    if let Err(lost @ Error { code: Code::Corrupted, .. }) = storage::get()?.check_readable(table.id) {
        return Err(lost);
    }
    let answer = node.propose(op, deadline).inspect_err(|error| {
        if error.code == Code::SchemaChanged {
            // The next attempt must use the new definition.
            let _ = node.catch_up(deadline);
        }
    })?;
    await_written(answer.index, deadline)?;
    let rows = answer.rows.ok_or_else(|| Error::internal("a write to a global table returned no row count"))?;
    Reader::new(&rows).uint()
}

/// Waits until the rows of a committed entry are written here, and every instance that has a lease knows of the
/// entry. So a client that learns of the write can read it through any of them.
///
/// Errors: `Unknown`.
pub(super) fn await_written(index: u64, deadline: Deadline) -> Result<()> {
    let node = node::get()?;
    if !node.raft.wait_written(index, deadline) {
        return Err(Error::new(Code::Unknown, "the write is committed, but this instance did not apply it in time"));
    }
    let includes = latest::may_still_authorize_requests;
    let all = ClusterWait { rpc: GLOBAL_WRITE_RPC, what: "the write", includes, local: note_write };
    let waited =
        if logical_clock::cluster_has_transactions() { wait_everywhere(node, &all, index, deadline) } else { Ok(()) };
    waited.map_err(|error| Error { code: Code::Unknown, ..error })
}

/// Inserts or replaces rows, all or none; `rows` are stored tuples.
///
/// Errors: as `write`.
pub fn write_rows<'a>(
    layout: &Layout,
    verb: OpKind,
    rows: impl ExactSizeIterator<Item = &'a [u8]>,
    deadline: Deadline,
) -> Result<u64> {
    write(&layout.table, encode_rows(verb, rows), deadline)
}

/// Encodes stored tuples as the changes of `write`.
pub fn encode_rows<'a>(verb: OpKind, rows: impl ExactSizeIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut changes = Vec::new();
    msgpack::write_array_len(&mut changes, rows.len());
    for row in rows {
        msgpack::write_array_len(&mut changes, 2);
        changes.push(verb as u8);
        changes.extend_from_slice(row);
    }
    changes
}

/// Applies an empty update to the rows with these keys, which fills in their missing columns.
///
/// Errors: as `write`; `Conflict` when one of the rows was deleted.
pub fn fill_missing_columns(table: &Table, keys: &[&[u8]], deadline: Deadline) -> Result<()> {
    let mut changes = Vec::new();
    msgpack::write_array_len(&mut changes, keys.len());
    for key in keys {
        msgpack::write_array_len(&mut changes, 4);
        changes.push(OpKind::Update as u8);
        changes.extend_from_slice(key);
        // No expected values and no update operations.
        (0..2).for_each(|_| msgpack::write_array_len(&mut changes, 0));
    }
    write(table, changes, deadline).map(drop)
}

/// Updates the row with this key; returns the new row, None when there is none with the key.
///
/// Errors: as `write`; `Conflict` when the row kept changing.
pub fn update(
    layout: &Layout,
    key: &[u8],
    operations: &[u8],
    check: bool,
    deadline: Deadline,
) -> Result<Option<Vec<u8>>> {
    retry_on_conflict(|| {
        let mut old = Vec::new();
        if !read_for_update(layout, key, &mut old, deadline)? {
            return Ok(None);
        }
        let Some((new, operations)) = global::preview_update(layout, key, operations, check)? else {
            return Ok(None);
        };
        write(&layout.table, encode_change(layout, OpKind::Update, key, &old, &operations)?, deadline)?;
        Ok(Some(new))
    })
}

/// Deletes the row with this key; returns it, None when there was none.
///
/// Errors: as `update`.
pub fn delete(layout: &Layout, key: &[u8], deadline: Deadline) -> Result<Option<Vec<u8>>> {
    retry_on_conflict(|| {
        let mut old = Vec::new();
        if !read_for_update(layout, key, &mut old, deadline)? {
            return Ok(None);
        }
        write(&layout.table, encode_change(layout, OpKind::Delete, key, &old, &[0xc0])?, deadline)?;
        Ok(Some(old))
    })
}

/// Updates the row with this key, or inserts `row`.
///
/// Errors: as `update`.
pub fn upsert(
    layout: &Layout,
    row: &[u8],
    key: &[u8],
    operations: &[u8],
    check: bool,
    deadline: Deadline,
) -> Result<()> {
    retry_on_conflict(|| {
        if update(layout, key, operations, check, deadline)?.is_some() {
            return Ok(());
        }
        let inserted = write_rows(layout, OpKind::Insert, std::iter::once(row), deadline);
        inserted.map(drop).map_err(|error| match error.code {
            // Another write inserted the row between this upsert's update and its insert.
            Code::DuplicateKey => Error { code: Code::Conflict, ..error },
            _ => error,
        })
    })
}

/// Encodes a change of one row, conditional on the row still being `old`.
fn encode_change(layout: &Layout, verb: OpKind, key: &[u8], old: &[u8], operations: &[u8]) -> Result<Vec<u8>> {
    let mut changes = Vec::new();
    msgpack::write_array_len(&mut changes, 1);
    msgpack::write_array_len(&mut changes, 4);
    changes.push(verb as u8);
    changes.extend_from_slice(key);
    msgpack::write_array_len(&mut changes, layout.width() * 2);
    for column in 0..layout.width() {
        let field = layout
            .column(old, column)
            .ok_or_else(|| Error::new(Code::Corrupted, "a row has fewer columns than its table"))?;
        msgpack::write_uint(&mut changes, column as u64);
        changes.extend_from_slice(field);
    }
    changes.extend_from_slice(operations);
    Ok(changes)
}

/// Reads a row that is about to be changed. A missing row may have just been written through another instance, so this
/// catches up with the Raft log and reads again.
fn read_for_update(layout: &Layout, key: &[u8], out: &mut Vec<u8>, deadline: Deadline) -> Result<bool> {
    if read(layout, key, out, deadline)? {
        return Ok(true);
    }
    node::get()?.catch_up(deadline)?;
    read(layout, key, out, deadline)
}

fn retry_on_conflict<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut attempts = 1;
    loop {
        match attempt() {
            Err(error) if error.code == Code::Conflict && attempts < ATTEMPTS_MAX => attempts += 1,
            result => return result,
        }
    }
}
