//! Log lines about tasks that fail and schedules that skip periods. The master writes them once the change is
//! committed.

use crate::host::Deadline;
use log::Level;
use model::temporal::format_timestamp;
use std::cell::Cell;
use tasks::{Task, TaskState};

/// Maximum lines per level per second. An outage can fail a million tasks, and `_pico_task` lists them all.
const LINES_MAX: usize = 100;

/// The end of the current one-second window, and the number of lines requested in it.
type Window = Cell<Option<(Deadline, usize)>>;

tx_local! {
    static ERRORS: Window = const { Cell::new(None) };
    static WARNINGS: Window = const { Cell::new(None) };
}

/// Logs a committed change of a row, if an operator should know of it.
pub fn log_change(old: Option<&Task>, new: &Task) {
    let error = new.error.as_deref().unwrap_or_default();
    let task = || format!("task {} {}", new.name, new.id());
    match new.state {
        TaskState::Dead | TaskState::Lost
            if old.is_none_or(|old| old.state != new.state) && is_within_rate_limit(Level::Error) =>
        {
            let state = new.state.name().unwrap_or_default();
            log::error!("{} is {state} after attempt {}: {error}", task(), new.attempt);
        }
        TaskState::Waiting if old.is_some_and(|old| has_failed(old, new)) && is_within_rate_limit(Level::Warn) => {
            let next = format_timestamp(new.at_us.max(new.created_us), true);
            log::warn!("{}: attempt {} failed, the next is due at {next}: {error}", task(), new.attempt);
        }
        TaskState::Cursor
            if new.skipped_last_period()
                && !old.is_some_and(Task::skipped_last_period)
                && is_within_rate_limit(Level::Warn) =>
        {
            log::warn!("schedule {} skips periods: see _pico_schedule", new.name);
        }
        _ => {}
    }
}

/// Whether the change ends an attempt that failed or lost its instance, as opposed to one that was postponed or
/// released.
pub(super) fn has_failed(old: &Task, new: &Task) -> bool {
    let has_ended = new.attempt > old.attempt || new.attempt == old.attempt && old.state == TaskState::Running;
    has_ended && (new.attempts_max == old.attempts_max || new.crashes > old.crashes)
}

fn is_within_rate_limit(level: Level) -> bool {
    let window = if level == Level::Error { &ERRORS } else { &WARNINGS };
    let (until, count) =
        window.get().filter(|(until, _)| !until.has_passed()).unwrap_or((Deadline::after_ms(1_000), 0));
    window.set(Some((until, count + 1)));
    if count == LINES_MAX {
        log::log!(level, "tasks: more than {LINES_MAX} such lines in a second; see _pico_task for the rest");
    }
    count < LINES_MAX
}
