//! Writes a row of a replicated system space on this instance alone, even if it is read-only.
//!
//! Tarantool has no API for that. It reads a space's replication group before a statement runs its triggers, to decide
//! whether the write is allowed and whether its WAL row is replicated. So the group is set to "local" until the first
//! trigger. No other fiber runs in between.

use crate::host::layout::{SPACE_DEFINITION_OFFSET, SPACE_GROUP_OFFSET};
use crate::host::raw_memory::{CheckedMemory, MemoryReader};
use crate::host::{Space, symbols};
use model::{Error, Result};
use std::cell::Cell;

const REPLICATED_GROUP: u32 = 0;
const LOCAL_GROUP: u32 = 1;
/// Tarantool's `_vinyl_deferred_delete`, which is always local.
const LOCAL_SPACE: Space = Space(257);

tx_local! {
    /// The address of the group that is changed now.
    static CHANGED: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Returns the address of a space's replication group, if its id and this group are found at the known offsets.
fn group_address(space: Space, group: u32) -> Option<usize> {
    // SAFETY: this reader checks each address.
    unsafe {
        let definition: usize = CheckedMemory.read(symbols::space_by_id(space.0)? + SPACE_DEFINITION_OFFSET)?;
        let address = definition.checked_add(SPACE_GROUP_OFFSET)?;
        let found: (u32, u32) = (CheckedMemory.read(definition)?, CheckedMemory.read(address)?);
        (found == (space.0, group)).then_some(address)
    }
}

/// Whether the layout of this Tarantool is known.
pub fn are_supported() -> bool {
    group_address(LOCAL_SPACE, LOCAL_GROUP).is_some()
}

/// Runs a statement that changes one row of the space, whose trigger must call `end`.
///
/// Errors: `Internal` unless `are_supported`; those of the statement.
pub fn run<T>(space: Space, statement: impl FnOnce() -> Result<T>) -> Result<T> {
    let address = group_address(space, REPLICATED_GROUP).filter(|_| are_supported());
    let address = address.ok_or_else(|| Error::internal("this Tarantool cannot write a system space locally"))?;
    CHANGED.set(Some(address));
    // SAFETY: the address was just verified.
    unsafe { (address as *mut u32).write(LOCAL_GROUP) };
    let result = statement();
    end();
    result
}

/// Makes the space of `run` replicated again.
pub fn end() {
    if let Some(address) = CHANGED.take() {
        // SAFETY: no fiber has run since the address was verified.
        unsafe { (address as *mut u32).write(REPLICATED_GROUP) };
    }
}
