//! Writes a new catalog snapshot in small steps, next to the current one, so that even a large catalog never blocks the
//! tx thread for long:
//!
//! ```text
//! encode       on a worker thread, while the log keeps growing
//! clear        the leftovers of an interrupted attempt
//! write        one chunk in each transaction
//! switch       the new snapshot becomes the current one
//! clear        the previous snapshot
//! ```

use crate::host::{Transaction, failpoint};
use crate::node::raft::disk::{self, Head, Side};
use model::Result;

/// A snapshot that is being written.
pub struct Compaction {
    /// The index of the last entry that it includes.
    pub index: u64,
    bytes: Vec<u8>,
    side: Side,
    /// How many chunks are written.
    written: usize,
    /// Whether it has become the current snapshot.
    is_kept: bool,
}

/// The result of one compaction step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slice {
    Written,
    /// The new snapshot has just become the current one.
    Kept,
    Done,
}

impl Compaction {
    pub fn new(index: u64, bytes: Vec<u8>) -> Result<Self> {
        let side = disk::catalog_head()?.map_or(Side::First, |head| head.side.other());
        Ok(Self { index, bytes, side, written: 0, is_kept: false })
    }

    /// Runs the next step, in one transaction.
    ///
    /// Errors: Tarantool's, such as `Storage` when the disk is full. The previous snapshot stays current then, and the
    /// next attempt clears what was written.
    pub fn go_on(&mut self) -> Result<Slice> {
        let transaction = Transaction::begin()?;
        let slice = self.slice()?;
        if slice == Slice::Kept {
            failpoint::reach("compact.writing");
        }
        transaction.commit()?;
        if slice == Slice::Kept {
            failpoint::reach("compact.written");
        }
        Ok(slice)
    }

    fn slice(&mut self) -> Result<Slice> {
        if self.is_kept {
            return Ok(if disk::clear_some(self.side.other())? { Slice::Done } else { Slice::Written });
        }
        if self.written == 0 && !disk::clear_some(self.side)? {
            return Ok(Slice::Written);
        }
        if let Some(chunk) = disk::chunks(&self.bytes).nth(self.written) {
            disk::write_chunk(self.side, self.written, chunk)?;
            self.written += 1;
            return Ok(Slice::Written);
        }
        disk::set_catalog_head(Head { index: self.index, side: self.side })?;
        self.is_kept = true;
        Ok(Slice::Kept)
    }
}
