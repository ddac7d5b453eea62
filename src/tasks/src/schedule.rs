//! Schedules, which submit a task periodically. The catalog holds their definitions. The last period of each is stored
//! beside its tasks in a row, the cursor, which advances in the same transaction that submits the period's task.
//!
//! When the clock goes back, no period fires twice, and the schedule keeps firing:
//!
//! ```text
//! up to 3 hours   the cursor stays. Periods that a forward jump had skipped fire when their time comes again
//! further         the cursor goes back too. If the clock later jumps past where it was, it continues from there
//! ```

use crate::cron::Cron;
use crate::id::hash;
use crate::rules::{self, TaskStore};
use crate::{
    CLOCK_CORRECTION_US, HashedShardingKey, MILLISECOND_US, SECOND_US, SECONDS_PER_DAY, Submission, Task, TaskId,
    TaskPolicy, TaskState,
};
use model::options::Options;
use model::temporal::format_timestamp;
use model::{Code, Error, Result, RoleId, TableId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A period that is late by at most this much does not count as missed, which allows for a change of master.
const GRACE_US: i64 = 5 * SECOND_US;
/// Kept small, because the catalog stores the arguments on every instance.
const ARGS_BYTES_MAX: usize = 8 << 10;
/// Limit on the skipped periods counted for one outage, because cron periods must be enumerated.
const COUNTED_MAX: usize = 1_000;
const REWINDS_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    Cron { line: String, zone: String },
    Every { interval_ms: u64 },
}

/// The policy for periods that passed during an outage: which of them still run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissedPolicy {
    Last,
    All,
    None,
}

impl MissedPolicy {
    pub fn name(self) -> &'static str {
        match self {
            MissedPolicy::Last => "last",
            MissedPolicy::All => "all",
            MissedPolicy::None => "none",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub submission: Submission,
    pub timing: Timing,
    pub missed: MissedPolicy,
    /// Whether a period runs while the previous period's task is unfinished.
    pub overlap: bool,
    pub owner: RoleId,
    /// The time from which the schedule is in effect: it first fires after this time.
    pub since_us: i64,
}

impl Schedule {
    /// Parses the options of `schedule.set` or of a schedule in a manifest. Errors: `Argument`, `LimitExceeded`.
    pub fn read(map: &[u8], owner: RoleId, now_us: i64) -> Result<Schedule> {
        let own = ["cron", "zone", "every", "missed", "overlap"];
        let options = Options::read(Some(map), &[&own, Submission::SHARED_OPTIONS, TaskPolicy::OPTIONS])?;
        let every = options.duration_ms("every", 0.01..=366.0 * SECONDS_PER_DAY)?;
        let timing = match (options.short_string("cron")?, options.short_string("zone")?, every) {
            (Some(line), zone, None) => {
                let zone = zone.unwrap_or("UTC");
                Cron::parse(line, zone).map(|_| Timing::Cron { line: line.into(), zone: zone.into() })?
            }
            (None, None, Some(interval_ms)) => Timing::Every { interval_ms },
            _ => {
                let message = "a schedule needs either \"cron\", with an optional \"zone\", or \"every\"";
                return Err(Error::new(Code::Argument, message));
            }
        };
        let submission = Submission::of(&options)?;
        if submission.args.len() > ARGS_BYTES_MAX {
            let message = format!("the arguments of a schedule have at most {} KiB", ARGS_BYTES_MAX >> 10);
            return Err(Error::new(Code::LimitExceeded, message));
        }
        let choices = [MissedPolicy::Last, MissedPolicy::All, MissedPolicy::None].map(|missed| (missed.name(), missed));
        let missed = options.choice("missed", &choices)?.unwrap_or(MissedPolicy::Last);
        let overlap = options.flag("overlap")?.unwrap_or(false);
        Ok(Schedule { submission, timing, missed, overlap, owner, since_us: now_us })
    }

    /// The number of its cursor's row. A schedule that is dropped and created again gets a new cursor.
    pub fn cursor_row_number(&self, name: &str) -> i64 {
        hash(name) ^ self.since_us
    }

    /// Returns the id of the schedule's cursor row. `home` is the location of the schedule's key, if it has one.
    pub fn cursor_row_id(&self, name: &str, home: Option<HashedShardingKey>) -> TaskId {
        TaskId { home: home.map_or(hash(name), |home| home.hash as i64), number: self.cursor_row_number(name) }
    }

    /// Returns the schedule to store in place of `earlier`. It keeps the earlier one's progress if the timing and key
    /// are unchanged.
    pub fn as_replacement_for(&self, earlier: Option<&Schedule>) -> Schedule {
        let is_alike =
            |other: &&Schedule| other.timing == self.timing && other.submission.place == self.submission.place;
        Schedule { since_us: earlier.filter(is_alike).unwrap_or(self).since_us, ..self.clone() }
    }
}

/// A schedule's stored progress, besides its last period and last task. Encoded as an array: new fields go last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduleProgress {
    /// The time at which the last task was submitted.
    pub last_run_us: Option<i64>,
    pub skipped: u64,
    pub last_skipped_us: Option<i64>,
    /// No period strictly between these times has fired, because the cursor jumped over them.
    gap: Option<(i64, i64)>,
    /// The positions of the cursor before it followed the clock backwards.
    rewound_from_us: Vec<i64>,
}

/// The progress of a schedule as `_pico_schedule` shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleStatus {
    pub next_run_us: Option<i64>,
    pub last_run_us: Option<i64>,
    pub last_task: Option<TaskId>,
    pub skipped: u64,
    pub last_skipped_us: Option<i64>,
    /// The reason why periods are not running.
    pub problem: Option<String>,
}

/// A schedule's progress through its periods, decoded from the task row that stores it.
#[derive(Clone, PartialEq)]
struct Cursor {
    period_us: i64,
    task: Option<TaskId>,
    progress: ScheduleProgress,
}

/// The event at which a schedule must be checked again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextCheck {
    At(i64),
    /// Check the schedule again when this task ends.
    After(TaskId),
}

/// A schedule with its cron expression parsed and its cursor resolved.
#[derive(Clone, Debug)]
pub struct ScheduleRunner {
    pub name: String,
    pub schedule: Arc<Schedule>,
    pub cursor: TaskId,
    /// Whether periods pass without submitting tasks.
    pub is_paused: bool,
    /// Whether the cursor may follow the clock backwards. False while the storage format cannot keep
    /// `ScheduleProgress`, without which periods could fire twice.
    pub may_rewind: bool,
    table_id: Option<TableId>,
    cron: Option<Cron>,
}

impl ScheduleRunner {
    /// Creates the runner of a schedule. `home` is the location of the schedule's key, if it has one.
    ///
    /// Errors: `Argument` for a time zone that this build does not know.
    pub fn new(name: &str, schedule: Arc<Schedule>, home: Option<HashedShardingKey>) -> Result<ScheduleRunner> {
        let cron = match &schedule.timing {
            Timing::Cron { line, zone } => Some(Cron::parse(line, zone)?),
            Timing::Every { .. } => None,
        };
        let (table_id, cursor) = (home.map(|home| home.table), schedule.cursor_row_id(name, home));
        Ok(ScheduleRunner {
            name: name.to_owned(),
            schedule,
            cursor,
            is_paused: false,
            may_rewind: true,
            table_id,
            cron,
        })
    }

    /// The first period that is later than this time; `i64::MAX` when none comes.
    pub fn period_after(&self, time_us: i64) -> i64 {
        match self.schedule.timing {
            Timing::Every { interval_ms } => {
                let (since_us, interval_us) = (self.schedule.since_us, interval_ms.max(1) as i64 * MILLISECOND_US);
                since_us + ((time_us - since_us).div_euclid(interval_us) + 1) * interval_us
            }
            Timing::Cron { .. } => self.cron.as_ref().and_then(|cron| cron.next_after(time_us)).unwrap_or(i64::MAX),
        }
    }

    /// The last period up to `now_us`, starting from a known earlier one. Uses bisection: there may be millions in
    /// between.
    fn last_period(&self, mut period_us: i64, now_us: i64) -> i64 {
        let mut bound_us = now_us;
        while self.period_after(period_us) <= bound_us {
            let middle_us = period_us.midpoint(bound_us);
            match self.period_after(middle_us) {
                later_us if later_us <= bound_us => period_us = later_us,
                _ => bound_us = middle_us,
            }
        }
        period_us
    }

    fn cursor_of(&self, row: Option<&Task>) -> Cursor {
        Cursor {
            period_us: row.map_or(self.schedule.since_us, |row| row.at_us),
            task: row.and_then(Task::follow_up_sender_row_id),
            progress: row.and_then(|row| row.details.as_ref()?.progress.clone()).unwrap_or_default(),
        }
    }

    fn save(&self, store: &mut impl TaskStore, old: Option<&Task>, cursor: &Cursor) -> Result<()> {
        if *cursor == self.cursor_of(old) {
            return Ok(());
        }
        let mut row =
            Task { state: TaskState::Cursor, name: self.name.clone(), at_us: cursor.period_us, ..Task::default() };
        row.edit_details(|details| details.progress = Some(cursor.progress.clone()));
        store.write(old, Some(&row.with_id(self.cursor).with_linked_task(cursor.task)))
    }

    /// The first period that has neither fired nor been skipped.
    fn next_period(&self, cursor: &Cursor, now_us: i64) -> i64 {
        let gap = cursor.progress.gap.filter(|(_, end_us)| now_us < *end_us);
        let in_gap =
            gap.and_then(|(start_us, end_us)| Some(self.period_after(start_us)).filter(|at_us| *at_us < end_us));
        in_gap.unwrap_or_else(|| self.period_after(cursor.period_us))
    }

    /// Rewinds the cursor after a large backward jump of the clock, and restores it if the clock later jumps forward
    /// again.
    fn follow_clock(&self, cursor: &mut Cursor, now_us: i64) {
        let Cursor { period_us, progress, .. } = cursor;
        if self.may_rewind && *period_us - now_us > CLOCK_CORRECTION_US {
            progress.rewound_from_us.insert(0, *period_us);
            progress.rewound_from_us.truncate(REWINDS_MAX);
            // Ignore a range of skipped periods that lies in the past: it comes from an earlier outage, and the periods
            // after it have fired.
            let gap = progress.gap.take().filter(|(_, end_us)| now_us < *end_us);
            *period_us = gap.map_or(now_us, |(start_us, _)| start_us.min(now_us));
            progress.last_skipped_us.take_if(|at_us| *at_us > now_us);
        } else if let Some(from_us) =
            progress.rewound_from_us.iter().copied().filter(|from_us| *from_us <= now_us).max()
        {
            if now_us - self.period_after(*period_us) > GRACE_US {
                (*period_us, progress.gap) = ((*period_us).max(from_us), None);
            }
            progress.rewound_from_us.retain(|from_us| *from_us > now_us);
        }
    }

    /// Moves the cursor to `period_us`, skipping the periods from `first_us` up to it.
    fn advance(cursor: &mut Cursor, first_us: i64, period_us: i64) {
        let gap = &mut cursor.progress.gap;
        if period_us < cursor.period_us {
            return gap.iter_mut().for_each(|(start_us, _)| *start_us = period_us);
        }
        // While the clock is still wrong, keep the range of periods that its jump skipped: a smaller range skipped
        // under load must not replace it.
        let is_superseded = |(start_us, end_us): (i64, i64)| {
            end_us - start_us < period_us - cursor.period_us || period_us - end_us > CLOCK_CORRECTION_US
        };
        if first_us < period_us && gap.is_none_or(is_superseded) {
            *gap = Some((cursor.period_us, period_us));
        }
        cursor.period_us = period_us;
    }

    /// Returns the schedule's previous task if it is unfinished and the schedule forbids overlapping runs.
    fn blocker(&self, store: &mut impl TaskStore, cursor: &Cursor) -> Result<Option<Task>> {
        let last = cursor.task.filter(|_| !self.schedule.overlap).map(|id| store.get(id)).transpose()?.flatten();
        Ok(last.filter(|task| !task.state.is_finished()))
    }

    fn submit(
        &self,
        store: &mut impl TaskStore,
        defaults: &TaskPolicy,
        cursor: &mut Cursor,
        period_us: i64,
    ) -> Result<Task> {
        let (schedule, now_us, numbers) = (&self.schedule, store.now_us(), [self.cursor.home, store.random()]);
        let task = schedule.submission.clone().into_task(defaults, None, schedule.owner, now_us, numbers);
        let idempotency_key = Some(format!("{}@{}", self.name, format_timestamp(period_us, true)));
        let task = rules::submit(store, &Task { idempotency_key, table_id: self.table_id, ..task })?;
        (cursor.task, cursor.progress.last_run_us) = (Some(task.id()), Some(now_us));
        Ok(task)
    }

    /// Fires the next period if it is due. `defaults` is the policy of the handler.
    ///
    /// Errors: `QueueFull`; the period is then retried on the next call.
    pub fn fire(&self, store: &mut impl TaskStore, defaults: &TaskPolicy) -> Result<NextCheck> {
        let (old, now_us) = (store.get(self.cursor)?, store.now_us());
        let mut cursor = self.cursor_of(old.as_ref());
        self.follow_clock(&mut cursor, now_us);
        let first_us = self.next_period(&cursor, now_us);
        let awaited = match first_us <= now_us {
            true if self.is_paused => {
                Self::advance(&mut cursor, first_us, self.last_period(first_us, now_us));
                None
            }
            true => self.take_period(store, defaults, &mut cursor, first_us)?,
            false => None,
        };
        self.save(store, old.as_ref(), &cursor)?;
        Ok(awaited.map_or_else(|| NextCheck::At(self.next_period(&cursor, now_us)), NextCheck::After))
    }

    /// Runs or skips the due periods from `first_us` on. Returns the blocking task if it must wait instead.
    fn take_period(
        &self,
        store: &mut impl TaskStore,
        defaults: &TaskPolicy,
        cursor: &mut Cursor,
        first_us: i64,
    ) -> Result<Option<TaskId>> {
        let (missed, now_us) = (self.schedule.missed, store.now_us());
        let period_us = if missed == MissedPolicy::All { first_us } else { self.last_period(first_us, now_us) };
        let runs = match self.blocker(store, cursor)? {
            // Wait for the previous task: under `MissedPolicy::All`, missed runs of the schedule execute one after
            // another.
            Some(task) if missed == MissedPolicy::All && self.was_missed(period_us, &task, now_us) => {
                return Ok(Some(task.id()));
            }
            Some(_) => false,
            None => missed != MissedPolicy::None || now_us - period_us <= GRACE_US,
        };
        if runs {
            self.submit(store, defaults, cursor, period_us)?;
        }
        let periods =
            std::iter::successors(Some(first_us), |at_us| (*at_us < period_us).then(|| self.period_after(*at_us)));
        let skipped = periods.take(COUNTED_MAX + 1).count() - usize::from(runs);
        if skipped > 0 {
            cursor.progress.skipped += skipped.min(COUNTED_MAX) as u64;
            cursor.progress.last_skipped_us = Some(now_us);
        }
        Self::advance(cursor, first_us, period_us);
        Ok(None)
    }

    /// Submits the task now, independently of the periods, even during a pause.
    ///
    /// Errors: `InUse` when the last task is unfinished and must not overlap; `QueueFull`.
    pub fn run_now(&self, store: &mut impl TaskStore, defaults: &TaskPolicy) -> Result<Task> {
        let (old, now_us) = (store.get(self.cursor)?, store.now_us());
        let mut cursor = self.cursor_of(old.as_ref());
        if let Some(last) = self.blocker(store, &cursor)? {
            let message = format!("the last task of schedule \"{}\", {}, has not finished", self.name, last.id());
            return Err(Error::new(Code::InUse, message).with_hint("wait for that task, retry it or cancel it"));
        }
        let task = self.submit(store, defaults, &mut cursor, now_us)?;
        self.save(store, old.as_ref(), &cursor).map(|()| task)
    }

    pub fn status(&self, store: &mut impl TaskStore) -> Result<ScheduleStatus> {
        let (row, now_us) = (store.get(self.cursor)?, store.now_us());
        let cursor = self.cursor_of(row.as_ref());
        let next_us = self.next_period(&cursor, now_us);
        // Report an unfinished previous task only if it has made the schedule skip a period, or is certain to.
        let is_late = |task: &Task| {
            let is_due_later = task.state == TaskState::Waiting && task.at_us > next_us;
            is_due_later || next_us < now_us || row.as_ref().is_some_and(Task::skipped_last_period)
        };
        let problem = self.blocker(store, &cursor)?.filter(is_late).map(|task| match task.state {
            TaskState::Waiting if task.at_us > now_us => {
                let until = format_timestamp(task.at_us, true);
                format!("no period runs until task {} is over; its next attempt is due at {until}", task.id())
            }
            _ => format!("no period runs until task {} is over", task.id()),
        });
        let ScheduleProgress { last_run_us, skipped, last_skipped_us, .. } = cursor.progress;
        let next_run_us = Some(next_us).filter(|next_us| !self.is_paused && *next_us < i64::MAX);
        Ok(ScheduleStatus { next_run_us, last_run_us, last_task: cursor.task, skipped, last_skipped_us, problem })
    }

    /// Whether a period was missed because of an outage, rather than because the previous task was still running.
    fn was_missed(&self, period_us: i64, before: &Task, now_us: i64) -> bool {
        before.created_us >= period_us || self.period_after(period_us) <= now_us || now_us - period_us > GRACE_US
    }
}
