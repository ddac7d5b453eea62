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
use crate::node::raft::disk::{self, SnapshotHead, SnapshotSlot};
use model::Result;

/// A snapshot that is being written.
pub struct Compaction {
    /// The index of the last Raft entry that the snapshot includes.
    pub index: u64,
    bytes: Vec<u8>,
    side: SnapshotSlot,
    /// How many chunks are written.
    written: usize,
    /// Whether the catalog snapshot being written has become the current one.
    is_current: bool,
}

/// The result of one compaction step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionStep {
    Written,
    /// The new snapshot has just become the current one.
    Switched,
    Done,
}

impl Compaction {
    pub fn new(index: u64, bytes: Vec<u8>) -> Result<Self> {
        let side = disk::read_snapshot_head()?.map_or(SnapshotSlot::First, |head| head.side.other());
        Ok(Self { index, bytes, side, written: 0, is_current: false })
    }

    /// Runs the next step, in one transaction.
    ///
    /// Errors: Tarantool's, such as `Storage` when the disk is full. The previous snapshot stays current then, and the
    /// next attempt clears what was written.
    pub fn step(&mut self) -> Result<CompactionStep> {
        let transaction = Transaction::begin()?;
        let slice = self.write_step()?;
        if slice == CompactionStep::Switched {
            failpoint::trigger("compact.writing");
        }
        transaction.commit()?;
        if slice == CompactionStep::Switched {
            failpoint::trigger("compact.written");
        }
        Ok(slice)
    }

    fn write_step(&mut self) -> Result<CompactionStep> {
        if self.is_current {
            return Ok(if disk::delete_last_chunks(self.side.other())? {
                CompactionStep::Done
            } else {
                CompactionStep::Written
            });
        }
        if self.written == 0 && !disk::delete_last_chunks(self.side)? {
            return Ok(CompactionStep::Written);
        }
        if let Some(chunk) = disk::chunks(&self.bytes).nth(self.written) {
            disk::write_chunk(self.side, self.written, chunk)?;
            self.written += 1;
            return Ok(CompactionStep::Written);
        }
        disk::set_catalog_head(SnapshotHead { index: self.index, side: self.side })?;
        self.is_current = true;
        Ok(CompactionStep::Switched)
    }
}
