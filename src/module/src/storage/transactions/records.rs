//! The two replicated spaces of two-phase commit. `transactions::record` defines what their tuples hold.
//!
//! In `_pico_prepared` the head of a transaction has its id as key, and each piece has the id, a slash and a number.

use super::host::FiberHost;
use super::{ROWS_PER_SLICE, Transactions, reservation};
use crate::host::{IteratorKind, Space, fiber};
use crate::local::notes::{DECISIONS_SPACE, PREPARED_SPACE};
use crate::local::{headroom, memory};
use crate::storage::BoxStore;
use boot::memtx::{self, DELETION_STEPS, PIECE_BYTES, Priority};
use crud::batch::Store;
use model::msgpack::{Reader, write_array_len, write_bin, write_str};
use model::{Result, Timestamp, TransactionId};
use std::collections::BTreeMap;
use transactions::protocol::Home;
use transactions::record::{Decision, PreparedHead, write_entry};
use transactions::steps::participant::intents_of;
use wire::message::{decode, encode};

/// The size from which the entries of a record are written in a box transaction of their own.
const BATCH_BYTES: usize = 256 << 10;
/// The most pieces that one box transaction deletes.
const DELETED_PIECES_MAX: usize = 2_048;

fn key(name: &str) -> Vec<u8> {
    let mut key = vec![0x91];
    write_str(&mut key, name);
    key
}

fn tuple_of(name: &str, value: &[u8]) -> Vec<u8> {
    let mut tuple = Vec::with_capacity(name.len() + value.len() + 16);
    write_array_len(&mut tuple, 2);
    write_str(&mut tuple, name);
    write_bin(&mut tuple, value);
    tuple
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
pub(super) fn write_prepared(all: &'static Transactions, id: TransactionId, home: &Home, at: Timestamp) -> Result<()> {
    let (mut stream, mut position, mut pieces) = (Vec::new(), 0, 0_usize);
    let mut priority = Priority::Record;
    loop {
        let head = {
            let participants = all.participants.borrow();
            let participant = participants.find(id).ok_or_else(transactions::participant::lost_error)?;
            for name in participant.lock_names(position).take(ROWS_PER_SLICE.get()) {
                name.into_iter().for_each(|name| write_entry(&participants, id, name, &mut stream));
                position += 1;
                if stream.len() >= BATCH_BYTES {
                    break;
                }
            }
            let truncations = participant.intents.iter().map(|(table, intents)| (*table, intents.truncation));
            let is_last = position == participant.position().locks;
            is_last.then(|| PreparedHead { home: home.clone(), prepared_at: at, truncations: truncations.collect() })
        };
        if head.is_none() && stream.len() < BATCH_BYTES {
            fiber::sleep_zero();
            continue;
        }
        let end = if head.is_some() { stream.len() } else { stream.len() / PIECE_BYTES[0] * PIECE_BYTES[0] };
        let numbered = memtx::pieces(&stream[..end]).zip(pieces..);
        let mut tuples: Vec<_> =
            numbered.map(|(piece, number)| tuple_of(&format!("{id}/{number:08}"), piece)).collect();
        stream.drain(..end);
        pieces += tuples.len();
        if let Some(head) = &head {
            tuples.push(tuple_of(&id.to_string(), &encode(head)?));
        }
        let demand = memory::demand_of(PREPARED_SPACE.0, tuples.iter().map(Vec::len))?;
        if !memory::try_charge(&demand, priority)? {
            if priority == Priority::Record && reservation::frees_memory(&intents_of(&FiberHost(all), id)?)? {
                priority = Priority::Deletion;
            }
            // The transaction may have been forgotten while its rows were read.
            all.participants.borrow_mut().get(id)?;
            memory::charge(&demand, priority)?;
        }
        let write = |store: &mut BoxStore| tuples.iter().try_for_each(|tuple| store.replace(PREPARED_SPACE.0, tuple));
        headroom::retry(DELETION_STEPS, || BoxStore::for_commit().atomically(write))?;
        if head.is_some() {
            return Ok(());
        }
    }
}

/// Deletes the record of a transaction, or what there is of it. `with_head` writes in the box transaction that deletes
/// the head, after which the record does not count any more.
pub(super) fn delete_prepared(id: TransactionId, with_head: impl FnOnce(&mut BoxStore) -> Result<()>) -> Result<()> {
    let (name, mut has_more) = (id.to_string(), false);
    let prefix = format!("{name}/");
    BoxStore::for_commit().atomically(|store| {
        with_head(store)?;
        store.delete(PREPARED_SPACE.0, &key(&name), None)?;
        delete_pieces(store, &prefix).map(|more| has_more = more)
    })?;
    while has_more {
        BoxStore::for_commit().atomically(|store| delete_pieces(store, &prefix).map(|more| has_more = more))?;
    }
    Ok(())
}

/// Deletes a batch of the pieces whose keys begin with a prefix. Returns whether there may be more.
fn delete_pieces(store: &mut BoxStore, prefix: &str) -> Result<bool> {
    // The last go first, because an older build stops at the first piece that is missing.
    let (mut tuples, mut tuple) =
        (PREPARED_SPACE.iterate(0, IteratorKind::Lt, &key(&format!("{prefix}~")))?, Vec::new());
    let mut keys = Vec::new();
    while keys.len() < DELETED_PIECES_MAX && tuples.copy_next(&mut tuple)? {
        let mut fields = Reader::new(&tuple);
        let (_, name) = (fields.array_len()?, fields.str()?);
        if !name.starts_with(prefix) {
            break;
        }
        keys.push(key(name));
        tuple.clear();
    }
    keys.iter().try_for_each(|key| store.delete(PREPARED_SPACE.0, key, None).map(drop))?;
    Ok(keys.len() == DELETED_PIECES_MAX)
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
    store.replace(DECISIONS_SPACE.0, &tuple_of(&id.to_string(), &encode(decision)?))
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
    BoxStore::for_commit().atomically(|store| {
        ids.iter().try_for_each(|id| store.delete(DECISIONS_SPACE.0, &key(&id.to_string()), None).map(drop))
    })
}
