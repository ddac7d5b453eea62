//! What is committed for global tables that are not in place on this instance.
//!
//! A table's space and its indexes come from the replicaset's master, by Tarantool's replication; its rows come through
//! Raft's log. Nothing orders the two: an instance that was away hears of rows before it has their space, and a unique
//! index that is there too early or too late would have it refuse rows that others take. So whatever such a table is to
//! get waits here, and is written in the log's order once the table is in place. It lies in the local space of notes,
//! in the transactions that keep the log.

use crate::host::clock;
use crate::local::notes;
use model::msgpack::{Reader, write_array_len};
use model::{Code, Error, Result, TableId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// What the keys of the notes begin with.
const PREFIX: &str = "held ";
/// Rows of a table lie in notes of about this many bytes, and as many are written in one transaction.
const PORTION_BYTES: usize = 512 << 10;

const EMPTY_ARRAY: &[u8] = &[0x90];

/// The log index of an entry, and which of its notes it is.
type Place = (u64, u32);

/// What is to be done with the bytes of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// Changes of one entry.
    Changes = 1,
    /// An array of rows, in the place of all that the table has.
    AllRows = 2,
    /// An array of further rows.
    MoreRows = 3,
    /// A part of the definition that the next changes were committed under.
    Definition = 4,
}

pub struct Note {
    pub place: Place,
    pub kind: Kind,
    pub bytes: Vec<u8>,
}

#[derive(Debug)]
struct Waiting {
    /// Since when nothing of this was written.
    since_s: f64,
    places: BTreeSet<Place>,
    /// Whether the table must not be read before all of this is written.
    is_unreadable: bool,
}

impl Default for Waiting {
    fn default() -> Self {
        Self { since_s: clock::now_s(), places: BTreeSet::new(), is_unreadable: false }
    }
}

/// Which entries wait; shared with the fibers that ask whether theirs do.
#[derive(Clone, Default)]
pub struct Held(Rc<RefCell<BTreeMap<TableId, Waiting>>>);

impl Held {
    /// Reads the keys of the notes, in the place of what was known of them.
    pub fn read(&self) -> Result<()> {
        let mut tables: BTreeMap<TableId, Waiting> = BTreeMap::new();
        notes::for_each(PREFIX, |key, _| {
            let (table, place) = read_key(key)?;
            let waiting = tables.entry(table).or_default();
            match place {
                Some(place) => _ = waiting.places.insert(place),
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

    /// Whether a part of an entry waits.
    pub fn has_entry(&self, index: u64) -> bool {
        self.0.borrow().values().any(|waiting| waiting.places.range((index, 0)..(index + 1, 0)).next().is_some())
    }

    pub fn tables(&self) -> Vec<TableId> {
        self.0.borrow().keys().copied().collect()
    }

    /// The table that has waited longest without getting anything, and for how many seconds.
    pub fn oldest(&self) -> Option<(TableId, f64)> {
        let held = self.0.borrow();
        let (table, waiting) = held.iter().min_by(|(_, a), (_, b)| a.since_s.total_cmp(&b.since_s))?;
        Some((*table, clock::now_s() - waiting.since_s))
    }

    /// The tables that must not be read yet.
    pub fn unreadable(&self) -> BTreeSet<TableId> {
        self.0.borrow().iter().filter(|(_, waiting)| waiting.is_unreadable).map(|(table, _)| *table).collect()
    }

    /// Keeps changes for a table, inside the caller's transaction. What they come to depends on the table's encoded
    /// `definition`, which may be another by the time that they are written; it is empty in older formats.
    pub fn add(&self, table: TableId, index: u64, definition: &[u8], changes: &[u8]) -> Result<()> {
        let notes = definition.chunks(PORTION_BYTES).map(|bytes| (Kind::Definition, bytes));
        let notes = notes.chain([(Kind::Changes, changes)]);
        (0..).zip(notes).try_for_each(|(part, (kind, bytes))| self.write(table, (index, part), kind, bytes))
    }

    /// Notes that the table is not here yet: it is not read before it is, and has all that is kept for it.
    pub fn set_unreadable(&self, table: TableId) -> Result<()> {
        notes::write(&key(table, None), &[])?;
        self.0.borrow_mut().entry(table).or_default().is_unreadable = true;
        Ok(())
    }

    /// Keeps all rows of a table as of an entry, in arrays, in the place of what was kept before.
    pub fn set_rows<'a>(&self, table: TableId, index: u64, rows: impl IntoIterator<Item = &'a [u8]>) -> Result<()> {
        self.forget(table)?;
        self.set_unreadable(table)?;
        // The first one says that the table has no others.
        self.write(table, (index, 0), Kind::AllRows, EMPTY_ARRAY)?;
        let mut part = 0;
        for rows in rows {
            let mut reader = Reader::new(rows);
            let mut left = reader.array_len()?;
            while left > 0 {
                let (mut count, mut bytes) = (0, Vec::new());
                while left > 0 && bytes.len() < PORTION_BYTES {
                    let mut ahead = reader;
                    let row = ahead.raw()?;
                    // Large rows lie alone: with others they might be more than a tuple takes.
                    if count > 0 && bytes.len() + row.len() > PORTION_BYTES {
                        break;
                    }
                    bytes.extend_from_slice(row);
                    (reader, count, left) = (ahead, count + 1, left - 1);
                }
                let mut array = Vec::with_capacity(bytes.len() + 5);
                write_array_len(&mut array, count);
                array.append(&mut bytes);
                part += 1;
                self.write(table, (index, part), Kind::MoreRows, &array)?;
            }
        }
        Ok(())
    }

    fn write(&self, table: TableId, place: Place, kind: Kind, bytes: &[u8]) -> Result<()> {
        notes::write(&key(table, Some(place)), &[&[kind as u8], bytes].concat())?;
        self.0.borrow_mut().entry(table).or_default().places.insert(place);
        Ok(())
    }

    /// The first of what is kept for a table.
    pub fn portion(&self, table: TableId) -> Result<Vec<Note>> {
        let (mut notes, mut bytes_len) = (Vec::new(), 0);
        notes::for_each(&format!("{PREFIX}{table:010} "), |key, bytes| {
            let (_, Some(place)) = read_key(key)? else { return Ok(true) };
            let (kind, bytes) = bytes.split_first().ok_or_else(|| broken(key))?;
            let kind = match kind {
                1 => Kind::Changes,
                2 => Kind::AllRows,
                3 => Kind::MoreRows,
                4 => Kind::Definition,
                _ => return Err(broken(key)),
            };
            bytes_len += bytes.len();
            notes.push(Note { place, kind, bytes: bytes.to_vec() });
            Ok(bytes_len < PORTION_BYTES || kind == Kind::Definition)
        })?;
        Ok(notes)
    }

    /// Deletes the notes of what is written, inside the caller's transaction.
    pub fn remove(&self, table: TableId, notes: &[Note]) -> Result<()> {
        notes.iter().try_for_each(|note| notes::delete(&key(table, Some(note.place))))?;
        let mut tables = self.0.borrow_mut();
        let Some(waiting) = tables.get_mut(&table) else { return Ok(()) };
        for note in notes {
            waiting.places.remove(&note.place);
        }
        waiting.since_s = clock::now_s();
        if waiting.places.is_empty() {
            notes::delete(&key(table, None))?;
            tables.remove(&table);
        }
        Ok(())
    }

    /// Deletes what is kept for a table, inside the caller's transaction.
    pub fn forget(&self, table: TableId) -> Result<()> {
        let Some(waiting) = self.0.borrow_mut().remove(&table) else { return Ok(()) };
        let places = waiting.places.into_iter().map(Some).chain([None]);
        places.into_iter().try_for_each(|place| notes::delete(&key(table, place)))
    }
}

/// The key of a note. Keys are in the order of the log; the one that says that a table is unreadable comes last.
fn key(table: TableId, place: Option<Place>) -> String {
    match place {
        Some((index, part)) => format!("{PREFIX}{table:010} {index:020} {part:010}"),
        None => format!("{PREFIX}{table:010} unreadable"),
    }
}

fn read_key(key: &str) -> Result<(TableId, Option<Place>)> {
    let mut words = key.strip_prefix(PREFIX).unwrap_or_default().split(' ');
    let table = words.next().and_then(|word| word.parse().ok()).ok_or_else(|| broken(key))?;
    let place = match (words.next(), words.next()) {
        (Some(index), Some(part)) => index.parse().ok().zip(part.parse().ok()),
        _ => None,
    };
    Ok((table, place))
}

fn broken(key: &str) -> Error {
    Error::new(Code::Corrupted, format!("the note \"{key}\" can not be read"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_are_in_the_order_of_the_log() {
        let places = [Some((9, 0)), Some((9, 1)), Some((10, 0)), Some((u64::MAX, u32::MAX)), None];
        let keys: Vec<String> = places.iter().map(|place| key(1024, *place)).collect();
        assert!(keys.is_sorted(), "{keys:?}");
        assert!(keys.last() < Some(&key(1025, Some((0, 0)))));
        for (key, place) in keys.iter().zip(places) {
            assert_eq!(read_key(key).unwrap(), (1024, place));
        }
        assert!(read_key("held x").is_err());
    }
}
