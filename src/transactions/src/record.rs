//! The durable records of two-phase commit.
//!
//! A prepared transaction is a stream of entries, cut into pieces that fit in a tuple, and a head. The head is written
//! last and deleted first, so pieces without a head belong to no prepared transaction.

use crate::locks::LockName;
use crate::participant::Participants;
use crate::protocol::Home;
use crud::Layout;
use crud::overlay::Version;
use model::msgpack::{Reader, write_bin, write_bool, write_uint};
use model::{Code, Error, LockMode, ReplicasetName, Result, TableId, Timestamp, TransactionId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The table id that marks an entry as a lock without a row. No table has this id.
const LOCK: u64 = 0;
const MODES: [LockMode; 4] = [LockMode::KeyShare, LockMode::Share, LockMode::NoKeyUpdate, LockMode::Update];

/// The last part of a prepared transaction's record. The record counts only once this is written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedHead {
    pub home: Home,
    pub prepared_at: Timestamp,
    /// Each changed table with its last TRUNCATE. Rows are not applied to a table that was truncated since.
    pub truncations: Vec<(TableId, u64)>,
}

/// The home's record of a commit. It is kept until all participants have applied their rows durably.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    pub at: Timestamp,
    pub participants: Vec<ReplicasetName>,
}

/// Appends one of a transaction's locks, as the row's intent if it is the lock of a changed row.
pub fn write_entry(participants: &Participants, id: TransactionId, name: &[u8], out: &mut Vec<u8>) {
    let LockName { table, index, key, .. } = LockName::decode(name);
    let Some(mode) = participants.locks.get(name).and_then(|lock| lock.mode_of(id)) else { return };
    let rows = participants
        .find(id)
        .and_then(|participant| participant.rows_of(table))
        .filter(|rows| index == 0 && rows.borrow().layout().is_sharded());
    let version = rows.and_then(|rows| rows.borrow().get(key).cloned());
    write_uint(out, if version.is_some() { table.into() } else { LOCK });
    write_uint(out, mode as u64);
    match version {
        Some(version) => {
            write_bool(out, version.exists);
            out.extend_from_slice(&version.tuple);
        }
        None => write_bin(out, name),
    }
}

/// Consumes one entry and gives it to a transaction. `table_of` returns a table's layout and recorded TRUNCATE; None if
/// the table was dropped.
///
/// Errors: `Corrupted`.
pub fn restore_entry(
    reader: &mut Reader<'_>,
    participants: &mut Participants,
    id: TransactionId,
    table_of: impl Fn(TableId) -> Option<(Arc<Layout>, u64)>,
) -> Result<()> {
    let corrupted = || Error::new(Code::Corrupted, format!("the record of prepared transaction {id} is damaged"));
    let (table, mode) = (reader.uint()?, *MODES.get(reader.uint()? as usize).ok_or_else(corrupted)?);
    if table == LOCK {
        return participants.try_lock(id, reader.bin()?, mode).map(drop);
    }
    let (exists, tuple) = (reader.bool()?, reader.raw()?);
    let table = TableId::try_from(table).map_err(|_| corrupted())?;
    let Some((layout, truncation)) = table_of(table) else { return Ok(()) };
    let key = crud::ordered_key::KeyFormat::of_primary_key(&layout).encode_tuple(tuple);
    let name = LockName { bucket: crud::row::bucket_of_stored(tuple)?, table, index: 0, key: &key }.encode();
    participants.try_lock(id, &name, mode)?;
    participants.get(id)?.write(&layout, truncation, key.into(), Version { tuple: tuple.into(), exists });
    Ok(())
}
