//! The metrics of task queues: their depth and age from the master's index, and counts of the outcomes of attempts.

use super::{journal, master};
use crate::host::clock;
use catalog::State;
use metrics::{Snapshot, registry};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use tasks::{DEFAULT_QUEUE, QUEUES_MAX, Task, TaskState};

#[derive(Clone, Copy, Default)]
struct Outcomes {
    done: u64,
    retried: u64,
    failed: u64,
}

tx_local! {
    static OUTCOMES: RefCell<BTreeMap<String, Outcomes>> = const { RefCell::new(BTreeMap::new()) };
}

/// Counts a committed change of a row, if it ends an attempt.
pub(super) fn count_change(old: Option<&Task>, new: &Task) {
    let is_new_state = old.is_none_or(|old| old.state != new.state);
    let count: fn(&mut Outcomes) = match new.state {
        TaskState::Done if is_new_state => |outcomes| outcomes.done += 1,
        TaskState::Dead | TaskState::Lost if is_new_state => |outcomes| outcomes.failed += 1,
        TaskState::Waiting if old.is_some_and(|old| journal::has_failed(old, new)) => |outcomes| outcomes.retried += 1,
        _ => return,
    };
    OUTCOMES.with_borrow_mut(|all| {
        if let Some(outcomes) = all.get_mut(new.queue()) {
            return count(outcomes);
        }
        // An application may use a new name for each batch. To Prometheus, a counter that is dropped was reset.
        if all.len() >= QUEUES_MAX {
            all.pop_first();
        }
        count(all.entry(new.queue().to_owned()).or_default());
    });
}

/// Adds the default queue, those with settings, and those that have had tasks here.
pub fn collect(state: &State, snapshot: &mut Snapshot) {
    let Ok(master) = master::get() else { return };
    let (index, now_us) = (master.index.borrow(), clock::wall_us());
    OUTCOMES.with_borrow(|outcomes| {
        let named = state.programs.queues.keys().chain(outcomes.keys()).map(String::as_str);
        for queue in named.chain(index.queue_names()).chain([DEFAULT_QUEUE]).collect::<BTreeSet<_>>() {
            if master.is_master() {
                let load = index.queue_load(queue);
                let age_us = load.due_since_us.map_or(0, |since_us| (now_us - since_us).max(0));
                snapshot.add(&registry::TASKS_WAITING, &[queue], load.waiting);
                snapshot.add(&registry::TASKS_RUNNING, &[queue], load.running);
                snapshot.add(&registry::TASK_AGE, &[queue], age_us as f64 / 1e6);
            }
            let Outcomes { done, retried, failed } = outcomes.get(queue).copied().unwrap_or_default();
            snapshot.add(&registry::TASKS_DONE, &[queue], done);
            snapshot.add(&registry::TASK_RETRIES, &[queue], retried);
            snapshot.add(&registry::TASKS_FAILED, &[queue], failed);
        }
    });
}
