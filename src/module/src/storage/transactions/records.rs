//! The two replicated spaces of two-phase commit. `transactions::record` defines what their tuples hold.
//!
//! In `_pico_prepared` the head of a transaction has its id as key, and each piece has the id, a slash and a number.

use super::{ROWS_PER_SLICE, Transactions};
use crate::host::{IteratorKind, Space, fiber};
use crate::local::notes::{DECISIONS_SPACE, PREPARED_SPACE};
use crate::storage::BoxStore;
use crud::batch::Store;
use model::msgpack::{Reader, write_array_len, write_bin, write_str};
use model::{Result, Timestamp, TransactionId};
use std::collections::BTreeMap;
use transactions::protocol::Home;
use transactions::record::{Decision, PreparedHead, write_entry};
use wire::message::{decode, encode};

const PIECE_BYTES: usize = 256 << 10;
/// The most pieces of a record that may use the reserve of memory.
const RESERVED_PIECES: usize = 4;

fn key(name: &str) -> Vec<u8> {
    let mut key = vec![0x91];
    write_str(&mut key, name);
    key
}

fn put(store: &mut BoxStore, space: Space, name: &str, value: &[u8]) -> Result<()> {
    let mut tuple = Vec::with_capacity(name.len() + value.len() + 16);
    write_array_len(&mut tuple, 2);
    write_str(&mut tuple, name);
    write_bin(&mut tuple, value);
    store.replace(space.0, &tuple)
}

/// Calls `visit` with the key and the value of each tuple whose key begins with a prefix.
fn for_each(space: Space, prefix: &str, mut visit: impl FnMut(&str, &[u8]) -> Result<()>) -> Result<()> {
    let (mut tuples, mut tuple) = (space.iterate(0, IteratorKind::Ge, &key(prefix))?, Vec::new());
    while tuples.copy_next(&mut tuple)? {
        let mut fields = Reader::new(&tuple);
        let (_, name) = (fields.array_len()?, fields.str()?);
        if !name.starts_with(prefix) {
            break;
        }
        visit(name, fields.bin()?)?;
        tuple.clear();
    }
    Ok(())
}

/// Writes a transaction's locks and intents to the local log. A small transaction takes one box transaction.
pub(super) fn write_prepared(all: &Transactions, id: TransactionId, home: &Home, at: Timestamp) -> Result<()> {
    let (mut stream, mut position, mut pieces) = (Vec::new(), 0, 0);
    loop {
        let head = {
            let participants = all.participants.borrow();
            let participant = participants.find(id).ok_or_else(transactions::participant::lost_error)?;
            for name in participant.lock_names(position).take(ROWS_PER_SLICE.get()) {
                name.into_iter().for_each(|name| write_entry(&participants, id, name, &mut stream));
                position += 1;
                if stream.len() >= PIECE_BYTES {
                    break;
                }
            }
            let truncations = participant.intents.iter().map(|(table, intents)| (*table, intents.truncation));
            let is_last = position == participant.position().locks;
            is_last.then(|| PreparedHead { home: home.clone(), prepared_at: at, truncations: truncations.collect() })
        };
        if head.is_none() && stream.len() < PIECE_BYTES {
            fiber::sleep_zero();
            continue;
        }
        // Deleting rows must work when memory is full.
        let adds_rows = all.participants.borrow().find(id).is_none_or(|participant| participant.added_bytes > 0);
        let store =
            if adds_rows || pieces >= RESERVED_PIECES { BoxStore::default() } else { BoxStore::for_prepared_rows() };
        store.atomically(|store| {
            for piece in std::mem::take(&mut stream).chunks(PIECE_BYTES) {
                put(store, PREPARED_SPACE, &format!("{id}/{pieces:08}"), piece)?;
                pieces += 1;
            }
            head.iter().try_for_each(|head| put(store, PREPARED_SPACE, &id.to_string(), &encode(head)?))
        })?;
        if head.is_some() {
            return Ok(());
        }
    }
}

/// Deletes the record of a transaction, or what there is of it.
pub(super) fn delete_prepared(store: &mut BoxStore, id: TransactionId) -> Result<()> {
    store.delete(PREPARED_SPACE.0, &key(&id.to_string()), None)?;
    let mut piece = 0;
    while store.delete(PREPARED_SPACE.0, &key(&format!("{id}/{piece:08}")), None)? {
        piece += 1;
    }
    Ok(())
}

/// Lists the transactions that have a record. One without a head was interrupted while it was written.
pub(super) fn list_prepared() -> Result<BTreeMap<TransactionId, Option<PreparedHead>>> {
    let mut all = BTreeMap::new();
    for_each(PREPARED_SPACE, "", |name, value| {
        match name.split_once('/') {
            Some((id, _)) => _ = all.entry(id.parse()?).or_insert(None),
            None => _ = all.insert(name.parse()?, Some(decode(value)?)),
        }
        Ok(())
    })?;
    Ok(all)
}

/// Returns the entries of a prepared transaction.
pub(super) fn read_entries(id: TransactionId) -> Result<Vec<u8>> {
    let mut stream = Vec::new();
    for_each(PREPARED_SPACE, &format!("{id}/"), |_, piece| {
        stream.extend_from_slice(piece);
        Ok(())
    })?;
    Ok(stream)
}

pub(super) fn write_decision(store: &mut BoxStore, id: TransactionId, decision: &Decision) -> Result<()> {
    store.allow_reserved_memory();
    put(store, DECISIONS_SPACE, &id.to_string(), &encode(decision)?)
}

pub(super) fn read_decision(id: TransactionId) -> Result<Option<Decision>> {
    let Some(tuple) = DECISIONS_SPACE.get(0, &key(&id.to_string()))?.map(|tuple| tuple.to_vec()) else {
        return Ok(None);
    };
    let mut fields = Reader::new(&tuple);
    fields.array_len().and_then(|_| fields.skip())?;
    decode(fields.bin()?).map(Some)
}

pub(super) fn list_decisions() -> Result<BTreeMap<TransactionId, Decision>> {
    let mut all = BTreeMap::new();
    for_each(DECISIONS_SPACE, "", |name, value| {
        all.insert(name.parse()?, decode(value)?);
        Ok(())
    })?;
    Ok(all)
}

pub(super) fn delete_decisions(ids: &[TransactionId]) -> Result<()> {
    BoxStore::for_prepared_rows().atomically(|store| {
        ids.iter().try_for_each(|id| store.delete(DECISIONS_SPACE.0, &key(&id.to_string()), None).map(drop))
    })
}
