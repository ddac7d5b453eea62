//! The eight modes of table locks, and which of them exclude each other.

use crate::{SequenceId, TableId};
use serde::{Deserialize, Serialize};

/// The object of a table lock. A sequence is locked like a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LockTarget {
    Table(TableId),
    Sequence(SequenceId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TableLockMode {
    AccessShare,
    RowShare,
    RowExclusive,
    ShareUpdateExclusive,
    Share,
    ShareRowExclusive,
    Exclusive,
    AccessExclusive,
}

impl TableLockMode {
    /// Each mode with its name in LOCK TABLE.
    pub const NAMES: [(Self, &str); 8] = [
        (Self::AccessShare, "ACCESS SHARE"),
        (Self::RowShare, "ROW SHARE"),
        (Self::RowExclusive, "ROW EXCLUSIVE"),
        (Self::ShareUpdateExclusive, "SHARE UPDATE EXCLUSIVE"),
        (Self::Share, "SHARE"),
        (Self::ShareRowExclusive, "SHARE ROW EXCLUSIVE"),
        (Self::Exclusive, "EXCLUSIVE"),
        (Self::AccessExclusive, "ACCESS EXCLUSIVE"),
    ];

    pub fn conflicts_with(self, other: Self) -> bool {
        let weakest_conflict = match self.min(other) {
            Self::AccessShare => Self::AccessExclusive,
            Self::RowShare => Self::Exclusive,
            Self::RowExclusive => Self::Share,
            Self::Share => Self::ShareRowExclusive,
            mode => mode,
        };
        self.max(other) >= weakest_conflict
    }

    /// Whether this mode excludes all that the other does.
    pub fn covers(self, other: Self) -> bool {
        Self::NAMES.iter().all(|(mode, _)| self.conflicts_with(*mode) || !other.conflicts_with(*mode))
    }

    pub fn blocks_writes(self) -> bool {
        self.conflicts_with(Self::RowExclusive)
    }
}
