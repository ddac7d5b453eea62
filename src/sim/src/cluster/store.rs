//! The rows of one instance, as Tarantool keeps them: a log of changes, each with the number of the member that wrote
//! it, and the resulting data.
//!
//! The value of a key is the ordered list of its writes, so a read returns the key's whole history.

use model::{TableId, TransactionId};
use replication::Vclock;
use std::collections::{BTreeMap, BTreeSet};
use transactions::record::{Decision, PreparedHead};

pub type Key = u64;
/// The number of a write in the run.
pub type WriteId = u64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The member that wrote the row, and the row's position among that member's.
    pub number: u32,
    pub lsn: u64,
    pub change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A write of a client.
    Append {
        key: Key,
        id: WriteId,
    },
    /// Stores a key's whole list of writes, after its bucket was moved here.
    Put {
        key: Key,
        list: Vec<WriteId>,
    },
    Delete {
        key: Key,
    },
    /// Assigns a replica id to a member of the replicaset, or frees the id.
    Member {
        number: u32,
        uuid: Option<String>,
    },
    /// The row that a master writes first in a master term, with the term's number.
    Term(u64),
    /// Writes or deletes the record of a prepared transaction.
    Prepared(TransactionId, Option<Box<PreparedRecord>>),
    /// Writes or deletes the decision of a home.
    Decided(TransactionId, Option<Decision>),
    /// Creates a space with these rows, or drops it.
    Space(TableId, Option<BTreeSet<WriteId>>),
    /// Adds a row to a space, if that exists.
    Insert(TableId, WriteId),
    /// The changes of one box transaction, which replicas get all or none of.
    Atomic(Vec<Change>),
}

/// The head of a prepared transaction, and its entries in the format of `transactions::record`.
pub type PreparedRecord = (PreparedHead, Vec<u8>);

#[derive(Clone, Debug, Default)]
pub struct Store {
    /// This instance's own number in its replicaset; 0 while it has none.
    pub number: u32,
    pub clock: Vclock,
    pub log: Vec<Row>,
    pub lists: BTreeMap<Key, Vec<WriteId>>,
    /// The rows of the tables that drafts change.
    pub spaces: BTreeMap<TableId, BTreeSet<WriteId>>,
    pub members: BTreeMap<u32, String>,
    pub prepared: BTreeMap<TransactionId, PreparedRecord>,
    pub decisions: BTreeMap<TransactionId, Decision>,
    /// The last term whose master this instance has followed or been.
    pub last_term: u64,
}

impl Store {
    /// The data of a replicaset's first member.
    pub fn for_first_member(uuid: &str) -> Self {
        let mut store = Self { number: 1, ..Self::default() };
        let row = store.next_row(Change::Member { number: 1, uuid: Some(uuid.to_owned()) });
        store.apply(&row);
        store
    }

    /// Builds the next row of this instance, without applying it.
    pub fn next_row(&self, change: Change) -> Row {
        Row { number: self.number, lsn: self.own_row_count() + 1, change }
    }

    /// The number of rows that this instance has written itself.
    pub fn own_row_count(&self) -> u64 {
        self.clock.get(self.number)
    }

    /// Applies a row unless it was applied already, which Tarantool decides by the member's number and the LSN.
    pub fn apply(&mut self, row: &Row) {
        if row.lsn <= self.clock.get(row.number) {
            return;
        }
        self.clock.set(row.number, row.lsn);
        self.apply_change(&row.change);
        self.log.push(row.clone());
    }

    fn apply_change(&mut self, change: &Change) {
        match change {
            Change::Append { key, id } => self.lists.entry(*key).or_default().push(*id),
            Change::Put { key, list } => _ = self.lists.insert(*key, list.clone()),
            Change::Delete { key } => _ = self.lists.remove(key),
            Change::Member { number, uuid: Some(uuid) } => _ = self.members.insert(*number, uuid.clone()),
            Change::Member { number, uuid: None } => _ = self.members.remove(number),
            Change::Term(_) => {}
            Change::Prepared(id, Some(record)) => _ = self.prepared.insert(*id, PreparedRecord::clone(record)),
            Change::Prepared(id, None) => _ = self.prepared.remove(id),
            Change::Decided(id, Some(decision)) => _ = self.decisions.insert(*id, decision.clone()),
            Change::Decided(id, None) => _ = self.decisions.remove(id),
            Change::Space(id, Some(rows)) => _ = self.spaces.insert(*id, rows.clone()),
            Change::Space(id, None) => _ = self.spaces.remove(id),
            Change::Insert(id, row) => _ = self.spaces.get_mut(id).map(|rows| rows.insert(*row)),
            Change::Atomic(changes) => changes.iter().for_each(|change| self.apply_change(change)),
        }
    }

    /// Returns the next rows for a member at this vector clock, in log order, whichever member wrote them.
    pub fn rows_after(&self, clock: &Vclock, rows_max: usize) -> Vec<Row> {
        let is_new = |row: &&Row| row.lsn > clock.get(row.number);
        // Usually only a few rows at the end of the log are missing.
        let known = self.log.iter().rev().take_while(is_new).count();
        let tail_begins = self.log.len() - known;
        let is_all = known as u64 == self.clock.total().saturating_sub(clock.total());
        let from = if is_all { tail_begins } else { 0 };
        self.log.iter().skip(from).filter(is_new).take(rows_max).cloned().collect()
    }

    pub fn writes_of_key(&self, key: Key) -> &[WriteId] {
        self.lists.get(&key).map_or(&[], Vec::as_slice)
    }
}
