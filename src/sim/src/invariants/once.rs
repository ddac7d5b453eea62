//! Exactly-once guarantees of tasks and schedules: each effect is applied once, an at-most-once task never starts
//! twice, and each period of a schedule has one task.

use super::CheckResult;
use std::collections::{BTreeMap, BTreeSet};
use tasks::{Task, TaskId, TaskState};

/// The effect of a handler: the id of the task that a client submitted, and whether the effect is that of its
/// follow-up.
pub type HandlerEffect = (TaskId, bool);

#[derive(Debug, Default)]
pub struct ExactlyOnce {
    accepted: BTreeSet<TaskId>,
    begun: BTreeSet<TaskId>,
}

impl ExactlyOnce {
    /// Records that a task was acknowledged to its client.
    pub fn record_acknowledged(&mut self, id: TaskId) {
        self.accepted.insert(id);
    }

    /// Checks a worker's start of a task.
    pub fn check_task_start(&mut self, task: &Task) -> CheckResult {
        match task.at_most_once && !self.begun.insert(task.id()) {
            true => Err(format!("once: task {} runs at most once, and has begun twice", task.id())),
            false => Ok(()),
        }
    }

    /// Checks that the attempt which a worker completes is still the current one in the task's row.
    pub fn check_attempt_is_current(&self, claimed: &Task, row: &Task) -> CheckResult {
        match claimed.attempt == row.attempt {
            true => Ok(()),
            false => {
                Err(format!("once: attempt {} has ended task {} in attempt {}", claimed.attempt, row.id(), row.attempt))
            }
        }
    }

    /// Checks all rows and effects once every task has finished. `follows_up` tells which tasks submit a follow-up.
    pub fn check_final(
        &self,
        rows: &[&Task],
        effects: &[HandlerEffect],
        follows_up: impl Fn(&Task) -> bool,
    ) -> CheckResult {
        let mut counts = BTreeMap::<HandlerEffect, i32>::new();
        effects.iter().for_each(|effect| *counts.entry(*effect).or_default() += 1);
        for task in rows.iter().filter(|task| task.state == TaskState::Done && task.digest.is_some()) {
            *counts.entry((task.id(), false)).or_default() -= 1;
            *counts.entry((task.id(), true)).or_default() -= i32::from(follows_up(task));
        }
        if let Some((effect, surplus)) = counts.iter().find(|(_, surplus)| **surplus != 0) {
            return Err(format!("once: effect {effect:?} was applied {surplus} times too often"));
        }
        let known: BTreeSet<TaskId> = rows.iter().map(|task| task.id()).collect();
        self.accepted.difference(&known).next().map_or(Ok(()), |id| Err(format!("once: task {id} is lost")))
    }

    /// Checks that a schedule has one task for each of the `passed` periods that its cursor has covered.
    pub fn check_one_task_per_period(&self, periods: &[&str], passed: usize) -> CheckResult {
        match periods.len() == passed && periods.iter().collect::<BTreeSet<_>>().len() == passed {
            true => Ok(()),
            false => Err(format!("once: {passed} periods have the tasks {periods:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_duplicate_effects_are_detected() {
        let done = Task { state: TaskState::Done, digest: Some(1), ..Task::default() };
        let settles =
            |count| ExactlyOnce::default().check_final(&[&done], &vec![(done.id(), false); count], |_| false).is_ok();
        assert_eq!([0, 1, 2].map(settles), [false, true, false]);
    }
}
