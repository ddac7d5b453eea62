//! The storage that a `Batch` runs on: box, the intents of a transaction, or memory in tests.

use crate::layout::Layout;
use crate::ordered_key::KeyFormat;
use crate::row::RowWriter;
use model::{Durability, Result, TableId};

/// The interface to box that a batch uses. Spaces are identified by table id; tuples and keys are whole MessagePack
/// arrays.
pub trait Store {
    type Savepoint;

    fn begin(&mut self) -> Result<()>;
    /// Checks that enough members are in sync to start a replicated write.
    ///
    /// Errors: `TooFewInSync`.
    fn check_members(&mut self) -> Result<()>;
    /// Waits until the changes are as durable as their tables are. On an error nothing was changed, unless the error is
    /// `Unknown`.
    fn commit(&mut self, durability: Durability) -> Result<()>;
    /// Waits until all data read so far is confirmed, so that a failover cannot lose it.
    ///
    /// Errors: `Timeout`.
    fn wait_confirmed(&mut self) -> Result<()>;
    fn rollback(&mut self);
    fn savepoint(&mut self) -> Result<Self::Savepoint>;
    fn rollback_to(&mut self, savepoint: Self::Savepoint) -> Result<()>;

    /// Called before an operation reads or writes the row with this key or tuple of a sharded table, even one that does
    /// not exist. Returns whether the row's bucket may be written while it is closed for a move.
    ///
    /// Errors: `RowLocked` when another transaction holds the row.
    fn access(&mut self, layout: &Layout, row: RowRef<'_>, is_write: bool) -> Result<bool>;

    /// Whether `get` reads a table at a snapshot, and checks by itself that the snapshot has the row's bucket.
    fn has_snapshot(&self, _: &Layout) -> bool {
        false
    }

    /// Called before a write whose constraints may take long. It may yield, or refuse the write.
    fn before_row_checks(&mut self) -> Result<()> {
        Ok(())
    }

    /// Appends the tuple with this primary key, if there is one; returns whether there is one.
    fn get(&mut self, space: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool>;
    /// Like `get`, for a row that is about to be changed: a transaction locks it and gets its newest version.
    fn get_for_update(&mut self, space: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.get(space, key, out)
    }
    /// Like `get_for_update`, with the stronger lock of a deletion. Waiting for that one while holding the weaker one
    /// would deadlock with a holder of FOR KEY SHARE that updates the row.
    fn get_for_delete(&mut self, space: TableId, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.get(space, key, out)
    }
    /// Inserts a tuple. Errors: `DuplicateKey`, and errors from Tarantool.
    fn insert(&mut self, space: TableId, tuple: &[u8]) -> Result<()>;
    fn replace(&mut self, space: TableId, tuple: &[u8]) -> Result<()>;
    /// Appends the old tuple, where the engine knows it, if `out` is given. Returns whether there was one.
    fn delete(&mut self, space: TableId, key: &[u8], out: Option<&mut Vec<u8>>) -> Result<bool>;
    /// Appends the new tuple, if there is a row with the key; returns whether there is one.
    fn update(&mut self, space: TableId, key: &[u8], operations: &[u8], out: &mut Vec<u8>) -> Result<bool>;
    /// Returns a tuple with the operations applied, and stores nothing.
    fn updated(&self, tuple: &[u8], operations: &[u8]) -> Result<Vec<u8>>;
}

/// Identifies a row by one of two MessagePack arrays. Both begin with the bucket if the table is sharded.
#[derive(Clone, Copy, Debug)]
pub enum RowRef<'a> {
    Key(&'a [u8]),
    Tuple(&'a [u8]),
}

impl<'a> RowRef<'a> {
    pub fn bytes(self) -> &'a [u8] {
        let (Self::Key(bytes) | Self::Tuple(bytes)) = self;
        bytes
    }

    /// Returns the row's key in the primary index, as a MessagePack array.
    pub fn stored_key(self, layout: &Layout) -> Result<Vec<u8>> {
        let mut key = Vec::with_capacity(32);
        match self {
            Self::Key(given) => key.extend_from_slice(given),
            Self::Tuple(tuple) => RowWriter::new(layout, 0).key_of_stored(tuple, &mut key)?,
        }
        Ok(key)
    }

    /// Returns the row's `ordered_key`, given the format of its table's primary index.
    pub fn ordered_key(self, primary: &KeyFormat) -> Result<Vec<u8>> {
        match self {
            Self::Key(key) => primary.encode_array(key),
            Self::Tuple(tuple) => Ok(primary.encode_tuple(tuple)),
        }
    }
}
