//! Schedules. The catalog has their definitions; the last period of each is a row beside its tasks, the cursor, which
//! only moves forwards, and in one transaction with the task of that period.

use crate::cron::Cron;
use crate::id::hash;
use crate::rules::{self, Store};
use crate::{DAY_S, Home, Id, MS, Policy, SECOND, State, Submission, Task};
use model::options::Options;
use model::temporal::format_timestamp;
use model::{Code, Error, Result, RoleId, TableId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A period that is no later than this is not missed: a change of master may have been in between.
const GRACE_US: i64 = 5 * SECOND;
/// The catalog holds them on every instance.
const ARGS_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    Cron { line: String, zone: String },
    Every { interval_ms: u64 },
}

/// Which of the periods run that passed during an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Missed {
    Last,
    All,
    None,
}

impl Missed {
    pub fn name(self) -> &'static str {
        match self {
            Missed::Last => "last",
            Missed::All => "all",
            Missed::None => "none",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub submission: Submission,
    pub timing: Timing,
    pub missed: Missed,
    /// Whether a period runs while the task of the one before is not over.
    pub overlap: bool,
    pub owner: RoleId,
    /// Its first period is the one after this time.
    pub since_us: i64,
}

impl Schedule {
    /// Reads the map that `schedule.set` and a manifest take. Errors: `Argument`, `LimitExceeded`.
    pub fn read(map: &[u8], owner: RoleId, now_us: i64) -> Result<Schedule> {
        let own = ["cron", "zone", "every", "missed", "overlap"];
        let options = Options::read(Some(map), &[&own, Submission::TEMPLATE, Policy::OPTIONS])?;
        let every = options.duration_ms("every", 0.01..=366.0 * DAY_S)?;
        let timing = match (options.name("cron")?, options.name("zone")?, every) {
            (Some(line), zone, None) => {
                let zone = zone.unwrap_or("UTC");
                Cron::parse(line, zone).map(|_| Timing::Cron { line: line.into(), zone: zone.into() })?
            }
            (None, None, Some(interval_ms)) => Timing::Every { interval_ms },
            _ => {
                let message = "a schedule has either \"cron\", perhaps with a \"zone\", or \"every\"";
                return Err(Error::new(Code::Argument, message));
            }
        };
        let submission = Submission::of(&options)?;
        if submission.args.len() > ARGS_BYTES_MAX {
            let message = format!("the arguments of a schedule have at most {} KiB", ARGS_BYTES_MAX >> 10);
            return Err(Error::new(Code::LimitExceeded, message));
        }
        let choices = [Missed::Last, Missed::All, Missed::None].map(|missed| (missed.name(), missed));
        let missed = options.choice("missed", &choices)?.unwrap_or(Missed::Last);
        let overlap = options.flag("overlap")?.unwrap_or(false);
        Ok(Schedule { submission, timing, missed, overlap, owner, since_us: now_us })
    }

    /// A schedule that is dropped and set again has another cursor.
    pub fn cursor_number(&self, name: &str) -> i64 {
        hash(name) ^ self.since_us
    }

    /// This definition in the place of an earlier one. With the same periods and key it goes on where that one is.
    pub fn replacing(&self, earlier: Option<&Schedule>) -> Schedule {
        let is_alike =
            |other: &&Schedule| other.timing == self.timing && other.submission.place == self.submission.place;
        Schedule { since_us: earlier.filter(is_alike).unwrap_or(self).since_us, ..self.clone() }
    }
}

/// When a schedule is to be looked at again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    At(i64),
    /// When this task is over.
    After(Id),
}

/// A schedule, ready to fire.
#[derive(Clone, Debug)]
pub struct Plan {
    pub name: String,
    pub schedule: Arc<Schedule>,
    pub cursor: Id,
    table_id: Option<TableId>,
    cron: Option<Cron>,
}

impl Plan {
    /// `home` is that of the schedule's key, if it has one. Errors: `Argument` for a zone that this build does not know.
    pub fn new(name: &str, schedule: Arc<Schedule>, home: Option<Home>) -> Result<Plan> {
        let cron = match &schedule.timing {
            Timing::Cron { line, zone } => Some(Cron::parse(line, zone)?),
            Timing::Every { .. } => None,
        };
        let table_id = home.map(|home| home.table);
        let home = home.map_or(hash(name), |home| home.hash as i64);
        let cursor = Id { home, number: schedule.cursor_number(name) };
        Ok(Plan { name: name.to_owned(), schedule, cursor, table_id, cron })
    }

    /// The first period that is later than this time; `i64::MAX` when none comes.
    pub fn period_after(&self, time_us: i64) -> i64 {
        match self.schedule.timing {
            Timing::Every { interval_ms } => {
                let (since_us, interval_us) = (self.schedule.since_us, interval_ms.max(1) as i64 * MS);
                since_us + ((time_us - since_us).div_euclid(interval_us) + 1) * interval_us
            }
            Timing::Cron { .. } => self.cron.as_ref().and_then(|cron| cron.next_after(time_us)).unwrap_or(i64::MAX),
        }
    }

    /// The last period up to `now_us`, given one that is. By bisection: there may be millions between them.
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

    /// Fires the next period if it has come. `usual` is the policy of the handler.
    ///
    /// Errors: `QueueFull`, which leaves the period to the next time.
    pub fn fire(&self, store: &mut impl Store, usual: &Policy) -> Result<Next> {
        let (schedule, now_us) = (&self.schedule, store.now_us());
        let old = store.get(self.cursor)?;
        let first_us = self.period_after(old.as_ref().map_or(schedule.since_us, |cursor| cursor.at_us));
        if first_us > now_us {
            return Ok(Next::At(first_us));
        }
        let period_us = if schedule.missed == Missed::All { first_us } else { self.last_period(first_us, now_us) };
        let mut last = old.as_ref().and_then(Task::link);
        let before = last.filter(|_| !schedule.overlap).map(|id| store.get(id)).transpose()?.flatten();
        match before.filter(|task| !task.state.is_over()) {
            // Missed periods run one after the other.
            Some(task) if schedule.missed == Missed::All && self.was_missed(period_us, &task, now_us) => {
                return Ok(Next::After(task.id()));
            }
            Some(_) => {}
            None if schedule.missed == Missed::None && now_us - period_us > GRACE_US => {}
            None => {
                let numbers = [self.cursor.home, store.random()];
                let task = schedule.submission.clone().into_task(usual, None, schedule.owner, now_us, numbers);
                let idempotency_key = Some(format!("{}@{}", self.name, format_timestamp(period_us, true)));
                last = Some(rules::submit(store, &Task { idempotency_key, table_id: self.table_id, ..task })?.id());
            }
        }
        let cursor = Task { state: State::Cursor, name: self.name.clone(), at_us: period_us, ..Task::default() };
        store.write(old.as_ref(), Some(&cursor.with_id(self.cursor).with_link(last)))?;
        Ok(Next::At(self.period_after(period_us)))
    }

    /// Whether a period passed with nobody to fire it, rather than under the task before it.
    fn was_missed(&self, period_us: i64, before: &Task, now_us: i64) -> bool {
        before.created_us >= period_us || self.period_after(period_us) <= now_us || now_us - period_us > GRACE_US
    }
}
