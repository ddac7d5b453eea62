//! The time for which this instance has been the Raft leader.

use crate::host::clock;
use consensus::{Role, Status};

#[derive(Clone, Copy, Debug)]
pub struct Leadership {
    pub term: u64,
    /// A time after the election, in nanoseconds since boot.
    pub since_ns: u64,
}

impl Leadership {
    /// Returns the leadership after a change of the status; None if this instance does not lead.
    pub(super) fn after(before: Option<Self>, status: &Status) -> Option<Self> {
        let begun = || Self { term: status.term, since_ns: clock::since_boot_ns() };
        (status.role == Role::Leader).then(|| before.filter(|it| it.term == status.term).unwrap_or_else(begun))
    }
}
