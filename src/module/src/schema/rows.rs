//! Validates and backfills the existing rows of a table for a schema change, on the master, slice by slice.
//!
//! Writes continue between slices. They are already checked against the new definition, so a validated row stays valid.

use super::progress::{self, Phase};
use super::uncommitted::UncommittedRows;
use crate::host::{Deadline, IteratorKind, Space, TimeSlice, Transaction, failpoint, fiber};
use crate::local::memory;
use crate::node::Node;
use crate::router;
use crate::storage::transactions::snapshots;
use crate::storage::{spaces, watching};
use boot::memtx::Priority;
use catalog::op::FORMAT_WITH_DRAFTS;
use catalog::{ExistingRowsAction, PendingTableWork, SchemaChangeId, State};
use crud::compare::field_of;
use crud::row::bucket_of_stored;
use crud::{Layout, RowWriter};
use model::msgpack::Reader;
use model::{Code, ColumnType, Error, Result, Table};
use sharding::MovePhase;
use std::sync::Arc;

/// The most rows and bytes that are validated or backfilled between two yields.
const SLICE_ROWS: usize = 256;
const SLICE_BYTES: usize = 256 << 10;
/// The timeout for Raft entries to be applied here. After it, the leader must repeat its request.
const LOG_TIMEOUT_MS: u64 = 5_000;

/// A row that lacks columns, as it was read and as it must be stored.
struct ShortRow {
    key: Vec<u8>,
    read: Vec<u8>,
    completed: Vec<u8>,
}

impl ShortRow {
    /// Errors: those of the table's constraints and expressions.
    fn new(layout: &Layout, read: Vec<u8>) -> Result<Self> {
        let mut key = Vec::with_capacity(32);
        RowWriter::new(layout, 0).key_of_stored(&read, &mut key)?;
        Ok(Self { key, completed: layout.prepare_tuple(&read)?.into_owned(), read })
    }
}

/// Validates the existing rows and fills in their missing columns, as `work` requires.
///
/// Errors: that of the first invalid row; `SchemaChanged` when the change ended meanwhile.
pub fn validate_and_backfill(node: &Node, change: SchemaChangeId, work: &PendingTableWork) -> Result<()> {
    let floats = newly_indexed_floats(&work.table)?;
    if work.rows == ExistingRowsAction::Reshard || work.rows == ExistingRowsAction::None && floats.is_empty() {
        return Ok(());
    }
    super::reconciler::await_operations(node, change)?;
    await_moves(node)?;
    if work.table.is_global() && !work.adds_unique && node.raft.has_deferred_writes(work.table.id) {
        return Err(Error::new(Code::NotReady, "this instance is still receiving the table's rows"));
    }
    let layout = Layout::new(Arc::new(work.read_as.as_ref().unwrap_or(&work.table).clone()));
    let mut uncommitted = UncommittedRows::of(&node.state(), work.table.id);
    let verify = |row: &[u8]| layout.verify(row).and_then(|()| layout.check_indexable(row, &floats));
    while uncommitted.visit_slice(verify)? {
        fiber::sleep_zero();
        check_change_is_pending(node, change)?;
    }
    let state = node.state();
    let here = &state.topology.instance(&node.me.name)?.replicaset;
    let has_moves = layout.is_sharded() && state.format >= FORMAT_WITH_DRAFTS && !state.placement.moves.is_empty();
    let phase = if work.rows == ExistingRowsAction::Backfill { Phase::Rewriting } else { Phase::Checking };
    progress::begin(change, phase, work.table.id);
    let mut rows = Space(work.table.id).iterate(0, IteratorKind::All, &[0x90])?;
    let (mut has_more, field_count) = (true, layout.table.first_column_field() + layout.width());
    while has_more {
        let (mut short, mut bytes, mut slice) = (Vec::new(), 0, TimeSlice::default());
        while bytes < SLICE_BYTES && !slice.is_over() {
            let mut row = Vec::new();
            has_more = rows.copy_next(&mut row)?;
            if !has_more {
                break;
            }
            bytes += row.len().max(SLICE_BYTES / SLICE_ROWS);
            progress::count_row(change);
            // The owner of a bucket has the present version of a row that a move has left here.
            if has_moves && state.placement.owner(bucket_of_stored(&row)?) != Some(here) {
                continue;
            }
            if work.rows == ExistingRowsAction::Backfill && Reader::new(&row).array_len()? < field_count {
                layout.check_indexable(&row, &floats)?;
                short.push(ShortRow::new(&layout, row)?);
            } else if !uncommitted.replaces(&row) {
                verify(&row)?;
            }
        }
        backfill(node, change, work, &layout, &short)?;
        fiber::sleep_zero();
        check_change_is_pending(node, change)?;
    }
    Ok(())
}

/// The columns of floats in the indexes that an existing space still lacks. Its rows may have NaN there.
fn newly_indexed_floats(table: &Table) -> Result<Vec<usize>> {
    let mut floats = Vec::new();
    for index in table.built_indexes() {
        if spaces::has_index(table.id, 0)? && !spaces::has_index(table.id, index.id)? {
            let is_float = |at: &&usize| matches!(table.columns[**at].ty, ColumnType::Real | ColumnType::Double);
            floats.extend(index.columns.iter().filter(is_float));
        }
    }
    Ok(floats)
}

/// Waits until rows left over from bucket moves are deleted: they are not updated, and could fail validation
/// needlessly. From format 18 on all masters pass over them instead.
pub fn await_moves(node: &Node) -> Result<()> {
    let are_gone = |state: &State| {
        (state.format >= FORMAT_WITH_DRAFTS || !state.schema_change_blocks_moves() || state.placement.moves.is_empty())
            .then_some(())
    };
    node.wait_for(Deadline::after_ms(LOG_TIMEOUT_MS), "moves to be cleaned up", are_gone)
}

/// Builds indexes. A duplicate may be among the outdated rows that moves have left here, so after one it has those
/// deleted and builds again. Otherwise snapshots can go on reading them.
pub fn retry_without_moved_rows(node: &Node, change: SchemaChangeId, build: impl Fn() -> Result<()>) -> Result<()> {
    let state = node.state();
    let here = &state.topology.instance(&node.me.name)?.replicaset;
    let moves = || state.placement.moves.values().filter(|it| it.from == *here && it.phase == MovePhase::Finished);
    match build() {
        Err(error) if error.code == Code::DuplicateKey && moves().next().is_some() => {}
        built => return built,
    }
    moves().for_each(|it| snapshots::release_moved_rows(it.buckets));
    node.wait_for(Deadline::NEVER, "moves to be cleaned up", |now| {
        let are_gone = moves().all(|it| !now.placement.moves.contains_key(&it.id));
        (are_gone || check_change_is_pending(node, change).is_err()).then_some(())
    })?;
    check_change_is_pending(node, change)?;
    build()
}

/// Errors: `SchemaChanged` when the change is over.
pub fn check_change_is_pending(node: &Node, change: SchemaChangeId) -> Result<()> {
    let is_pending = node.state().schema.pending.has(change);
    if is_pending { Ok(()) } else { Err(Error::new(Code::SchemaChanged, "the schema change has already ended")) }
}

/// Rewrites these rows, retrying after a conflict with another writer.
fn backfill(
    node: &Node,
    change: SchemaChangeId,
    work: &PendingTableWork,
    layout: &Layout,
    rows: &[ShortRow],
) -> Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    failpoint::trigger("schema.backfilling");
    loop {
        check_change_is_pending(node, change)?;
        let written = match layout.is_sharded() {
            true => watching::unseen_by_read_views(|| backfill_locally(layout, rows)),
            false => backfill_through_raft(node, change, work, rows),
        };
        match written {
            Err(error) if error.code == Code::Conflict => {}
            result => return result,
        }
    }
}

fn backfill_locally(layout: &Layout, rows: &[ShortRow]) -> Result<()> {
    let space = Space(layout.table.id);
    let transaction = Transaction::begin()?;
    for ShortRow { key, read, completed } in rows {
        // A row may have changed since it was read.
        let Some(row) = space.get(0, key)?.map(|row| row.to_vec()) else { continue };
        let completed = if row == *read { completed.into() } else { layout.prepare_tuple(&row)? };
        if *completed != row {
            memory::charge_row(layout.table.id, completed.len(), Priority::Growth)?;
            space.replace(&completed)?;
        }
    }
    transaction.commit()
}

/// Backfills a global table. The master of the first replicaset proposes the update through Raft, and the others wait
/// for it.
fn backfill_through_raft(
    node: &Node,
    change: SchemaChangeId,
    work: &PendingTableWork,
    rows: &[ShortRow],
) -> Result<()> {
    if work.adds_unique {
        let message = "a global table cannot get a unique index while its rows are rewritten";
        return Err(Error::new(Code::Unsupported, message)
            .with_hint("create the unique index separately, after the conversion or the same index without UNIQUE"));
    }
    let (state, keys) = (node.state(), || rows.iter().map(|row| &row.key));
    if state.topology.replicasets.keys().next() != Some(&state.topology.instance(&node.me.name)?.replicaset) {
        // The first replicaset's master does the backfill. Wait on the rows and not on that replicaset, which may leave
        // the cluster before it finishes.
        let is_short = |key: &Vec<u8>| {
            let row = Space(work.table.id).get(0, key).ok().flatten();
            row.is_some_and(|row| field_of(&row.to_vec(), work.table.columns.len() - 1).is_none())
        };
        let is_over = |state: &State| (!state.schema.pending.has(change) || !keys().any(is_short)).then_some(());
        return node.wait_for(Deadline::after_ms(LOG_TIMEOUT_MS), "rows of a global table", is_over);
    }
    let is_there = |key: &&Vec<u8>| !matches!(Space(work.table.id).get(0, key), Ok(None));
    let keys: Vec<&[u8]> = keys().filter(is_there).map(Vec::as_slice).collect();
    router::global::fill_missing_columns(&work.table, &keys, Deadline::after_ms(LOG_TIMEOUT_MS)).map_err(|error| {
        match error.code {
            Code::Unknown => Error { code: Code::NotReady, ..error },
            _ => error,
        }
    })
}
