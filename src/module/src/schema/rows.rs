//! All rows of a table, one slice after the other: what a change of the schema asks of a master.
//!
//! Writes go on in between. They are held to the new definition already, so a row that was looked at stays well.

use crate::host::{Deadline, IteratorKind, Space, Transaction, failpoint, fiber};
use crate::local::memory;
use crate::node::Node;
use crate::router;
use crate::storage;
use catalog::{RowWork, SchemaId, State, TableWork};
use crud::compare::field_of;
use crud::{Layout, RowWriter};
use model::{Code, Engine, Error, Result};
use std::sync::Arc;

/// A slice ends with so many rows or bytes, and other fibers have their turn.
const SLICE_ROWS: usize = 256;
const SLICE_BYTES: usize = 256 << 10;
/// How long entries of the cluster's log are waited for, before the leader has to ask again.
const LOG_TIMEOUT_MS: u64 = 5_000;

/// Checks the rows that are there, and gives them the columns that they lack, as the work says.
///
/// Errors: those of the first row that does not fit; `SchemaChanged` when the change is over meanwhile.
pub fn prepare(node: &Node, change: SchemaId, work: &TableWork) -> Result<()> {
    if work.rows == RowWork::None {
        return Ok(());
    }
    storage::get()?.await_operations()?;
    // Copies that moves have left are not kept up, and would fail for nothing.
    let are_gone = |state: &State| (!state.holds_moves_back() || state.placement.moves.is_empty()).then_some(());
    node.wait_for(Deadline::after_ms(LOG_TIMEOUT_MS), "moves to be cleaned up", are_gone)?;
    if work.table.is_global() && !work.adds_unique && node.raft.holds_rows_of(work.table.id) {
        return Err(Error::new(Code::NotReady, "rows of the table are still on their way to this instance"));
    }
    let layout = Layout::new(Arc::new(work.table.clone()));
    let mut rows = Space(work.table.id).iterate(0, IteratorKind::All, &[0x90])?;
    let mut has_more = true;
    while has_more {
        let (mut short, mut bytes) = (Vec::new(), 0);
        while bytes < SLICE_BYTES {
            let mut row = Vec::new();
            has_more = rows.copy_next(&mut row)?;
            if !has_more {
                break;
            }
            bytes += row.len().max(SLICE_BYTES / SLICE_ROWS);
            layout.verify(&row)?;
            if work.rows == RowWork::Backfill && layout.padded(&row)?.is_some() {
                let mut key = Vec::new();
                RowWriter::new(&layout, 0).key_of_stored(&row, &mut key)?;
                short.push(key);
            }
        }
        backfill(node, change, (work, &layout), &short)?;
        fiber::sleep_zero();
        check_pending(node, change)?;
    }
    Ok(())
}

/// Errors: `SchemaChanged` when the change is over.
pub fn check_pending(node: &Node, change: SchemaId) -> Result<()> {
    let is_pending = node.state().schema.pending.as_ref().is_some_and(|pending| pending.id == change);
    if is_pending { Ok(()) } else { Err(Error::new(Code::SchemaChanged, "the schema change is over")) }
}

/// Writes the rows with these keys anew, and again when a writer came in between.
fn backfill(node: &Node, change: SchemaId, (work, layout): (&TableWork, &Layout), keys: &[Vec<u8>]) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    failpoint::reach("schema.backfilling");
    loop {
        check_pending(node, change)?;
        match if layout.is_sharded() { in_place(layout, keys) } else { through_log(node, work, keys) } {
            Err(error) if error.code == Code::Conflict => {}
            result => return result,
        }
    }
}

fn in_place(layout: &Layout, keys: &[Vec<u8>]) -> Result<()> {
    let space = Space(layout.table.id);
    let transaction = Transaction::begin()?;
    for key in keys {
        // A row may have changed since it was read.
        let Some(row) = space.get(0, key)?.map(|row| row.to_vec()) else { continue };
        let completed = layout.completed(&row)?;
        if *completed != row {
            memory::admit(completed.len(), || layout.table.engine == Engine::Vinyl)?;
            space.replace(&completed)?;
        }
    }
    transaction.commit()
}

/// Every instance has the rows of a global table: the master of the first replicaset has all of them write theirs.
fn through_log(node: &Node, work: &TableWork, keys: &[Vec<u8>]) -> Result<()> {
    if work.adds_unique {
        let message = "a global table can not get a unique index while its rows are rewritten";
        return Err(Error::new(Code::Unsupported, message)
            .with_hint("make the unique index by itself, after the conversion or an UPDATE of all rows"));
    }
    let state = node.state();
    if state.topology.replicasets.keys().next() != Some(&state.topology.instance(&node.me.name)?.replicaset) {
        // That replicaset may leave the cluster before it is done: no master counts on it.
        let is_short = |key: &Vec<u8>| {
            let row = Space(work.table.id).get(0, key).ok().flatten();
            row.is_some_and(|row| field_of(&row.to_vec(), work.table.columns.len() - 1).is_none())
        };
        let is_over = |state: &State| (state.schema.pending.is_none() || !keys.iter().any(is_short)).then_some(());
        return node.wait_for(Deadline::after_ms(LOG_TIMEOUT_MS), "rows of a global table", is_over);
    }
    let is_there = |key: &&Vec<u8>| !matches!(Space(work.table.id).get(0, key), Ok(None));
    let keys: Vec<&[u8]> = keys.iter().filter(is_there).map(Vec::as_slice).collect();
    router::global::touch(&work.table, &keys, Deadline::after_ms(LOG_TIMEOUT_MS)).map_err(|error| match error.code {
        Code::Unknown => Error { code: Code::NotReady, ..error },
        _ => error,
    })
}
