//! The memory of Lua. When it runs out the process ends, so above `lua_memory_max_mb` roles get no new work, and are loaded
//! anew one by one until there is room: Lua does not tell whose memory it is.

use super::loaded::LUA;
use crate::host::{Deadline, Due, fiber, script, turn};
use model::{Code, Error, Result};
use std::cell::Cell;

/// The pause when it was none of the roles.
const PAUSE_S: f64 = 5.0;

thread_local! {
    static LIMIT_BYTES: Cell<usize> = const { Cell::new(usize::MAX) };
    static DUE: Cell<Option<&'static Due>> = const { Cell::new(None) };
}

pub(super) fn set_limit(bytes: usize) {
    LIMIT_BYTES.set(bytes);
}

/// Who is told so hears from `roles::changed` when there may be room again.
pub fn is_short() -> bool {
    let is_short = script::memory_bytes() > LIMIT_BYTES.get();
    DUE.get().filter(|_| is_short).inspect(|due| due.wake());
    is_short
}

/// Errors: `NotReady` while memory is short.
pub fn check() -> Result<()> {
    if !is_short() {
        return Ok(());
    }
    let message = format!("Lua takes more than {} MiB on this instance", LIMIT_BYTES.get() >> 20);
    Err(Error::new(Code::NotReady, message).with_hint("roles are being restarted; see the setting lua_memory_max_mb"))
}

pub(super) fn start() -> Result<()> {
    let due: &'static Due = Box::leak(Box::new(Due::new()?));
    DUE.set(Some(due));
    turn::each(|| _ = is_short());
    fiber::spawn("pico_lua_memory", move || {
        while !fiber::is_cancelled() {
            due.wait();
            if is_short() && make_room() != Ok(true) {
                fiber::sleep(PAUSE_S);
            }
            super::notify();
        }
    })
    .map(drop)
}

/// Returns whether there is room now.
fn make_room() -> Result<bool> {
    // Just below the limit all time would go into collecting.
    let has_room = || collect().map(|()| script::memory_bytes() < LIMIT_BYTES.get() / 10 * 9);
    for agent in super::agents() {
        if script::memory_bytes() < LIMIT_BYTES.get() / 2 * 3 && has_room()? {
            return Ok(true);
        }
        log::warn!("role {}: loaded anew, as Lua takes {} MiB", agent.name, script::memory_bytes() >> 20);
        agent.must_reload.set(true);
        agent.due.wake();
        let is_reloaded = || (!agent.must_reload.get() || super::agent(&agent.name).is_none()).then_some(());
        super::changed()?.wait_until(Deadline::NEVER, "a role", is_reloaded)?;
        collect()?;
    }
    Ok(!is_short())
}

/// Two cycles of the collector, in slices: the first may have begun before the garbage came about.
fn collect() -> Result<()> {
    for _ in 0..2 {
        while LUA.call(c"collect", &[])?.is_empty() {
            fiber::sleep_zero();
        }
    }
    Ok(())
}
