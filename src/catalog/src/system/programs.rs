//! System tables for deployed roles, schedules, queues and tasks.

use super::{BOOLEAN, NUMBER, SystemTable, TEXT, list, number, optional, text};
use crate::programs::Role;
use crate::state::State;
use model::{ColumnType, Result, Value};
use tasks::schedule::{ScheduleStatus, Timing};
use tasks::{Queue, Schedule};

pub const SCHEDULES: &str = "_pico_schedule";

pub const TABLES: &[SystemTable] = &[
    SystemTable::own(
        "_pico_role",
        &[
            ("name", TEXT),
            ("version", TEXT),
            ("state", TEXT),
            ("instances", TEXT),
            ("next_version", TEXT),
            ("previous_version", TEXT),
            ("functions", TEXT),
            ("tasks", TEXT),
        ],
        |state, _| state.programs.roles.values().map(|one| role(state, one)).collect(),
    ),
    SystemTable::own(
        SCHEDULES,
        &[
            ("name", TEXT),
            ("task", TEXT),
            ("on_table", TEXT),
            ("cron", TEXT),
            ("zone", TEXT),
            ("every", ColumnType::Double),
            ("missed", TEXT),
            ("overlap", BOOLEAN),
            ("owner", TEXT),
            ("paused", BOOLEAN),
            ("next_run_at", ColumnType::TimestampTz),
            ("last_run_at", ColumnType::TimestampTz),
            ("last_task", TEXT),
            ("skipped", NUMBER),
            ("last_skipped_at", ColumnType::TimestampTz),
            ("problem", TEXT),
        ],
        |state, _| {
            state.programs.schedules.iter().map(|(name, one)| schedule_row(state, name, one, Ok(None))).collect()
        },
    ),
    SystemTable::own(
        "_pico_queue",
        &[
            ("name", TEXT),
            ("weight", NUMBER),
            ("running_max", NUMBER),
            ("waiting_max", NUMBER),
            ("ordered", BOOLEAN),
            ("paused", BOOLEAN),
        ],
        |state, _| state.programs.queues.iter().map(|(name, one)| queue(name, one)).collect(),
    ),
    // An empty placeholder until the first task is submitted. Then a view replaces it.
    SystemTable::own(model::table::TASK_VIEW_NAME, tasks::table::VIEW_COLUMNS, |_, _| Vec::new()),
];

fn role(state: &State, role: &Role) -> Vec<Value> {
    let current = role.current.as_ref();
    vec![
        text(&role.name),
        optional(current, |release| text(&release.manifest.version)),
        text(role.status_name(state)),
        optional(current, |release| list(role.host_instances(state, release).iter().map(|holder| &holder.name))),
        optional(role.rollout.as_ref(), |rollout| text(&rollout.to.manifest.version)),
        optional(role.previous.as_ref(), |release| text(&release.manifest.version)),
        optional(current, |release| list(&release.manifest.functions)),
        optional(current, |release| list(release.manifest.tasks.keys())),
    ]
}

/// A row of `SCHEDULES`. The catalog lacks the `status`, which comes from the schedule's master.
pub fn schedule_row(
    state: &State,
    name: &str,
    schedule: &Schedule,
    status: Result<Option<ScheduleStatus>>,
) -> Vec<Value> {
    let skipped = optional(status.as_ref().ok().and_then(Option::as_ref), |status| number(status.skipped));
    let status = match status {
        Ok(status) => status.unwrap_or_default(),
        Err(error) => ScheduleStatus { problem: Some(error.message), ..ScheduleStatus::default() },
    };
    let (cron, zone, every) = match &schedule.timing {
        Timing::Cron { line, zone } => (text(line), text(zone), Value::Null),
        Timing::Every { interval_ms } => (Value::Null, Value::Null, Value::Double(*interval_ms as f64 / 1e3)),
    };
    vec![
        text(name),
        text(&schedule.submission.task),
        optional(schedule.submission.place.as_ref(), |(table, _)| text(table)),
        cron,
        zone,
        every,
        text(schedule.missed.name()),
        Value::Boolean(schedule.overlap),
        text(state.access.name_of(schedule.owner)),
        Value::Boolean(state.programs.paused_schedules.contains(name)),
        optional(status.next_run_us, Value::TimestampTz),
        optional(status.last_run_us, Value::TimestampTz),
        optional(status.last_task, text),
        skipped,
        optional(status.last_skipped_us, Value::TimestampTz),
        optional(status.problem, text),
    ]
}

fn queue(name: &str, queue: &Queue) -> Vec<Value> {
    let limits = [number(queue.weight), number(queue.running_max), number(queue.waiting_max)];
    [text(name)].into_iter().chain(limits).chain([queue.ordered, queue.paused].map(Value::Boolean)).collect()
}
