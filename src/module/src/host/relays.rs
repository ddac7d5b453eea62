//! How far this instance's own rows are: written here, and acknowledged by the members that follow it.
//!
//! Tarantool tells that only through Lua, in tens of microseconds. This module calls Tarantool's functions for a
//! member's relay and reads its vector clock, at offsets that `enable` compares with what Lua says, by reads that can
//! not fault. Until then, and where they differ, it returns nothing and its callers ask Lua.

use super::layout;
use super::peek::{Memory, Trusted, Untrusted};
use super::symbols;
use std::cell::Cell;

/// Offsets in a vector clock, in bytes: the set of numbers that it has, and their positions.
mod place {
    pub const NUMBERS: usize = 0x00;
    pub const POSITIONS: usize = 0x10;
}

/// Numbers of members are below it.
const MEMBERS_MAX: u32 = 32;
const RELAY_FOLLOWS: i32 = 1;

thread_local! {
    /// Where a member has its relay; None until that is verified.
    static RELAY: Cell<Option<usize>> = const { Cell::new(None) };
}

/// One component of a vector clock.
///
/// # Safety
/// As `Memory::read`, for a vector clock.
unsafe fn component<M: Memory>(memory: &M, clock: usize, id: u32) -> Option<u64> {
    // SAFETY: by the caller's promise.
    unsafe {
        let numbers: u32 = memory.read(clock + place::NUMBERS)?;
        match numbers & (1 << id) {
            0 => Some(0),
            _ => memory.read(clock + place::POSITIONS + id as usize * size_of::<u64>()),
        }
    }
}

/// Compares this instance's clock with what Lua says, and looks for the relay of a member. Needs `box.cfg`. Returns
/// whether positions are read from now on.
pub fn enable() -> bool {
    let mut known = layout::RELAYS.iter().copied().filter(|_| cfg!(target_pointer_width = "64"));
    RELAY.set(known.find(|place| verify(*place).is_some()));
    RELAY.get().is_some()
}

fn verify(place: usize) -> Option<()> {
    let code = "local id = ... return box.info.vclock[id] or 0";
    let clock = tlua::LuaFunction::load(tarantool::lua_state(), code).ok()?;
    // SAFETY: variables and functions of Tarantool; reads that can not fault.
    unsafe {
        let me = symbols::instance_id();
        for id in 0..MEMBERS_MAX {
            let expected: u64 = clock.call_with_args(id).ok()?;
            if component(&Untrusted, symbols::box_vclock(), id)? != expected {
                return None;
            }
        }
        let member = symbols::replica_by_id(me);
        if me >= MEMBERS_MAX || member.is_null() {
            return None;
        }
        // The instance has a relay to itself, which never runs; all of it up to its clock must be there. It names its
        // member, as nothing else does that could be in this place.
        let relay: usize = Untrusted.read(member as usize + place)?;
        let clock = symbols::relay_vclock(relay as *const _) as usize;
        let _: u64 = Untrusted.read(clock + place::POSITIONS + MEMBERS_MAX as usize * size_of::<u64>())?;
        let mut fields = (relay..clock).step_by(size_of::<usize>());
        fields.find(|field| Untrusted.read(*field) == Some(member as usize))?;
        (symbols::relay_get_state(relay as *const _) != RELAY_FOLLOWS).then_some(())
    }
}

/// How many rows this instance has written of its own; None where that can not be read.
pub fn written() -> Option<u64> {
    // SAFETY: the offsets were verified; the clock lives as long as the process.
    unsafe { component(&Trusted, RELAY.get().map(|_| symbols::box_vclock())?, symbols::instance_id()) }
}

/// How many of them the member with this number has in its own log; 0 while it does not follow this instance.
pub fn acknowledged(id: u32) -> u64 {
    let Some(place) = RELAY.get().filter(|_| id < MEMBERS_MAX) else { return 0 };
    // SAFETY: as above; a member that Tarantool returns is alive, and so is its relay.
    unsafe {
        let member = symbols::replica_by_id(id);
        if member.is_null() {
            return 0;
        }
        match Trusted.read::<usize>(member as usize + place) {
            Some(relay) if relay != 0 && symbols::relay_get_state(relay as *const _) == RELAY_FOLLOWS => {
                let clock = symbols::relay_vclock(relay as *const _) as usize;
                component(&Trusted, clock, symbols::instance_id()).unwrap_or(0)
            }
            _ => 0,
        }
    }
}
