//! Committed writes to global tables that must wait until their table is ready on this instance.
//!
//! A table's space and indexes arrive from the replicaset's master by Tarantool's replication, but its rows arrive
//! through the Raft log, and nothing orders the two. An instance that was down can get rows before it has their space,
//! and a unique index that appears too early or too late would make it reject rows that others accept. So writes to
//! such a table are deferred, and applied in log order once the table is ready. They are stored as notes, in the same
//! transactions as the log.

use crate::host::clock;
use crate::local::notes;
use consensus::deferred_keys::{DeferredRecordPosition, PREFIX, corrupt_record_error, key, read_key, table_prefix};
use model::msgpack::{Reader, write_array_len};
use model::{Result, TableId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The approximate size of one stored record of deferred rows, and of the data applied in one transaction.
const CHUNK_BYTES: usize = 512 << 10;

const EMPTY_ARRAY: &[u8] = &[0x90];

/// The kind of a stored record of deferred global table writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum DeferredKind {
    /// The row changes of one Raft entry.
    Changes = 1,
    /// An array of rows that replaces the table's contents.
    AllRows = 2,
    /// An array of rows that continues an `AllRows` record.
    MoreRows = 3,
    /// A chunk of the table definition under which the following deferred changes were committed.
    Definition = 4,
}

pub struct DeferredWrite {
    pub position: DeferredRecordPosition,
    pub kind: DeferredKind,
    pub bytes: Vec<u8>,
}

#[derive(Debug)]
struct Waiting {
    /// The time since which none of the table's deferred writes has been applied.
    since_s: f64,
    positions: BTreeSet<DeferredRecordPosition>,
    /// Whether the table must not be read until all these writes are applied.
    is_unreadable: bool,
}

impl Default for Waiting {
    fn default() -> Self {
        Self { since_s: clock::now_s(), positions: BTreeSet::new(), is_unreadable: false }
    }
}

/// The index of deferred writes, shared with the fibers that check whether their own write is deferred.
#[derive(Clone, Default)]
pub struct DeferredWrites(Rc<RefCell<BTreeMap<TableId, Waiting>>>);

impl DeferredWrites {
    /// Rebuilds the index from the keys of the stored notes.
    pub fn reload(&self) -> Result<()> {
        let mut tables: BTreeMap<TableId, Waiting> = BTreeMap::new();
        notes::for_each(PREFIX, |key, _| {
            let (table, place) = read_key(key)?;
            let waiting = tables.entry(table).or_default();
            match place {
                Some(place) => _ = waiting.positions.insert(place),
                None => waiting.is_unreadable = true,
            }
            Ok(true)
        })?;
        let mut known = self.0.borrow_mut();
        for (table, waiting) in &mut tables {
            waiting.since_s = known.get(table).map_or(waiting.since_s, |before| before.since_s);
        }
        *known = tables;
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub fn has(&self, table: TableId) -> bool {
        self.0.borrow().contains_key(&table)
    }

    /// Whether any part of an entry is deferred.
    pub fn has_entry(&self, index: u64) -> bool {
        self.0.borrow().values().any(|waiting| waiting.positions.range((index, 0)..(index + 1, 0)).next().is_some())
    }

    pub fn tables(&self) -> Vec<TableId> {
        self.0.borrow().keys().copied().collect()
    }

    /// Returns the table that has made no progress for longest, and for how many seconds.
    pub fn oldest(&self) -> Option<(TableId, f64)> {
        let held = self.0.borrow();
        let (table, waiting) = held.iter().min_by(|(_, a), (_, b)| a.since_s.total_cmp(&b.since_s))?;
        Some((*table, clock::now_s() - waiting.since_s))
    }

    /// The tables that must not be read yet.
    pub fn unreadable_tables(&self) -> BTreeSet<TableId> {
        self.0.borrow().iter().filter(|(_, waiting)| waiting.is_unreadable).map(|(table, _)| *table).collect()
    }

    /// Stores row changes to a global table for applying later, inside the caller's transaction. The table's encoded
    /// `definition` is stored too, because their result depends on it and it may change meanwhile; it is empty in older
    /// catalog formats.
    pub fn add(&self, table: TableId, index: u64, definition: &[u8], changes: &[u8]) -> Result<()> {
        let notes = definition.chunks(CHUNK_BYTES).map(|bytes| (DeferredKind::Definition, bytes));
        let notes = notes.chain([(DeferredKind::Changes, changes)]);
        (0..).zip(notes).try_for_each(|(part, (kind, bytes))| self.write(table, (index, part), kind, bytes))
    }

    /// Marks the table as unreadable until it is ready and all its deferred writes are applied.
    pub fn set_unreadable(&self, table: TableId) -> Result<()> {
        notes::write(&key(table, None), &[])?;
        self.0.borrow_mut().entry(table).or_default().is_unreadable = true;
        Ok(())
    }

    /// Replaces a table's deferred writes with its full contents as of an entry, given as arrays of rows.
    pub fn set_rows<'a>(&self, table: TableId, index: u64, rows: impl IntoIterator<Item = &'a [u8]>) -> Result<()> {
        self.discard(table)?;
        self.set_unreadable(table)?;
        // Write an empty `AllRows` record first, which clears the table when it is applied.
        self.write(table, (index, 0), DeferredKind::AllRows, EMPTY_ARRAY)?;
        let mut part = 0;
        for rows in rows {
            let mut reader = Reader::new(rows);
            let mut left = reader.array_len()?;
            while left > 0 {
                let (mut count, mut bytes) = (0, Vec::new());
                while left > 0 && bytes.len() < CHUNK_BYTES {
                    let mut ahead = reader;
                    let row = ahead.raw()?;
                    // Store a large row in a record of its own: together with other rows it might exceed the tuple size
                    // limit.
                    if count > 0 && bytes.len() + row.len() > CHUNK_BYTES {
                        break;
                    }
                    bytes.extend_from_slice(row);
                    (reader, count, left) = (ahead, count + 1, left - 1);
                }
                let mut array = Vec::with_capacity(bytes.len() + 5);
                write_array_len(&mut array, count);
                array.append(&mut bytes);
                part += 1;
                self.write(table, (index, part), DeferredKind::MoreRows, &array)?;
            }
        }
        Ok(())
    }

    fn write(&self, table: TableId, place: DeferredRecordPosition, kind: DeferredKind, bytes: &[u8]) -> Result<()> {
        notes::write(&key(table, Some(place)), &[&[kind as u8], bytes].concat())?;
        self.0.borrow_mut().entry(table).or_default().positions.insert(place);
        Ok(())
    }

    /// Reads the next batch of a table's deferred writes.
    pub fn next_batch(&self, table: TableId) -> Result<Vec<DeferredWrite>> {
        let (mut notes, mut bytes_len) = (Vec::new(), 0);
        notes::for_each(&table_prefix(table), |key, bytes| {
            let (_, Some(place)) = read_key(key)? else { return Ok(true) };
            let (kind, bytes) = bytes.split_first().ok_or_else(|| corrupt_record_error(key))?;
            let kind = match kind {
                1 => DeferredKind::Changes,
                2 => DeferredKind::AllRows,
                3 => DeferredKind::MoreRows,
                4 => DeferredKind::Definition,
                _ => return Err(corrupt_record_error(key)),
            };
            bytes_len += bytes.len();
            notes.push(DeferredWrite { position: place, kind, bytes: bytes.to_vec() });
            Ok(bytes_len < CHUNK_BYTES || kind == DeferredKind::Definition)
        })?;
        Ok(notes)
    }

    /// Deletes the stored records of deferred writes that have been applied, inside the caller's transaction.
    pub fn remove(&self, table: TableId, notes: &[DeferredWrite]) -> Result<()> {
        notes.iter().try_for_each(|note| notes::delete(&key(table, Some(note.position))))?;
        let mut tables = self.0.borrow_mut();
        let Some(waiting) = tables.get_mut(&table) else { return Ok(()) };
        for note in notes {
            waiting.positions.remove(&note.position);
        }
        waiting.since_s = clock::now_s();
        if waiting.positions.is_empty() {
            notes::delete(&key(table, None))?;
            tables.remove(&table);
        }
        Ok(())
    }

    /// Discards all deferred writes of a table, inside the caller's transaction.
    pub fn discard(&self, table: TableId) -> Result<()> {
        let Some(waiting) = self.0.borrow_mut().remove(&table) else { return Ok(()) };
        let places = waiting.positions.into_iter().map(Some).chain([None]);
        places.into_iter().try_for_each(|place| notes::delete(&key(table, place)))
    }
}
