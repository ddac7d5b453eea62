//! Checks for behaviour that differs between Tarantool versions.

use std::ffi::{CStr, c_char};

/// The first version in which a running replica never fetches its own lost rows from other members.
const FIRST_WITHOUT_OWN_ROW_FETCH: (u32, u32) = (3, 5);

unsafe extern "C" {
    fn tarantool_version() -> *const c_char;
}

/// Whether `box_cfg::set_fetch_own_rows` has an effect.
pub fn can_fetch_own_rows() -> bool {
    running_version().is_some_and(|release| release < FIRST_WITHOUT_OWN_ROW_FETCH)
}

/// Whether a rollback also removes a write from a memtx index that is being built.
pub fn is_index_build_rollback_safe() -> bool {
    running_version().is_some_and(|release| release >= (2, 10))
}

/// Whether rare size classes of memtx use the slabs of larger ones.
pub fn groups_size_classes() -> bool {
    running_version().is_some_and(|release| release >= (2, 10))
}

/// Whether Tarantool validates the contents of MessagePack extensions.
pub fn validates_extensions() -> bool {
    running_version().is_some_and(|release| release >= (3, 0))
}

/// Whether Lua has a type for binary data.
pub fn has_varbinary_in_lua() -> bool {
    running_version().is_none_or(|(major, _)| major >= 3)
}

fn running_version() -> Option<(u32, u32)> {
    // SAFETY: returns a constant NUL-terminated string.
    boot::version::parse(&unsafe { CStr::from_ptr(tarantool_version()) }.to_string_lossy())
}
