//! Frees memory when Lua uses more than `lua_memory_max_mb`: collects garbage, then resets roles and procedures one by
//! one, the largest first. A role is reloaded; a procedure loses its globals, its fibers and its running calls.

use super::agent::Agent;
use crate::host::lua::memory_limit::{self, is_above_percent};
use crate::host::lua::watchdog::ProgramGroup;
use crate::host::lua::{sandbox, script};
use crate::host::{Deadline, event_loop, fiber};
use crate::storage::programs;
use model::Result;

pub use crate::host::lua::memory_limit::{check_within_limit, is_over_limit};

/// The pause before the next attempt, when resetting roles and procedures has not freed enough Lua memory.
const PAUSE_S: f64 = 5.0;
/// A procedure that uses less is not reset. Roles are reloaded regardless, as a last resort: the estimate misses memory
/// that they hold through system libraries.
const PROCEDURE_BYTES_MIN: usize = 1 << 20;

pub(super) fn start_memory_monitor() -> Result<()> {
    let shortage = memory_limit::start()?;
    event_loop::on_each_iteration(|| _ = is_over_limit());
    fiber::spawn("pico_lua_memory", move || {
        while !fiber::is_cancelled() {
            shortage.wait();
            if is_over_limit() && free_memory() != Ok(true) {
                fiber::sleep(PAUSE_S);
            }
            memory_limit::notify_state_changed();
            super::notify();
        }
    })
    .map(drop)
}

/// Frees Lua memory; returns whether enough is free now.
fn free_memory() -> Result<bool> {
    // Aim for 90% of the limit: just below it, all time would be spent collecting garbage.
    let collect =
        || memory_limit::run_memory_check(sandbox::collect_garbage).map(|bytes| bytes < memory_limit::limit() / 10 * 9);
    // Far above the Lua memory limit, there may be no time to try garbage collection first.
    let is_urgent = is_above_percent(150);
    if !is_urgent && collect()? {
        return Ok(true);
    }
    let mut is_collected = !is_urgent;
    for (group, bytes) in memory_limit::run_memory_check(sandbox::memory_by_sandbox)? {
        let agent =
            super::agents().into_iter().find(|agent| agent.loaded_versions().any(|loaded| loaded.group == group));
        if agent.is_none() && bytes < PROCEDURE_BYTES_MIN {
            continue;
        }
        if !is_collected && bytes < memory_limit::limit() / 2 && collect()? {
            return Ok(true);
        }
        match agent {
            Some(agent) => reload(&agent, bytes)?,
            None => reset_procedure(group, bytes),
        }
        if collect()? {
            return Ok(true);
        }
        is_collected = true;
    }
    Ok(!is_collected && collect()? || !is_over_limit())
}

fn reload(agent: &Agent, bytes: usize) -> Result<()> {
    let (name, total_mib) = (&agent.name, script::memory_bytes() >> 20);
    log::warn!("role {name}: reloaded, as Lua takes {total_mib} MiB; the role holds about {}", bytes >> 20);
    agent.must_reload.set(true);
    agent.due.wake();
    let is_reloaded = || (!agent.must_reload.get() || super::agent(name).is_none()).then_some(());
    super::change_event()?.wait_until(Deadline::NEVER, "a role", is_reloaded)
}

fn reset_procedure(group: ProgramGroup, bytes: usize) {
    if let Some(name) = programs::abort_procedure_on_oom(group) {
        let total_mib = script::memory_bytes() >> 20;
        log::warn!("procedure {name}: reset, as Lua takes {total_mib} MiB; the procedure holds about {}", bytes >> 20);
    }
    // Yield so that the procedure's fibers, which the reset woke, can end: until then their stacks hold Lua memory.
    fiber::sleep_zero();
}
