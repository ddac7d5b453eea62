//! Operators' functions for queues and schedules. Each returns when all online instances have applied the change.

use crate::access;
use crate::host::{Call, Deadline, Session, clock};
use crate::node::{self, TIMEOUT_DEFAULT};
use crate::roles;
use crate::router;
use crate::router::submission::{check_permanent, policy_of};
use catalog::op::FORMAT_7;
use catalog::programs::ProgramChange;
use crud::request::Args;
use model::temporal::format_timestamp;
use model::{Code, Error, Result};
use std::sync::Arc;
use tasks::request::Request;
use tasks::schedule::ScheduleRunner;
use tasks::{QueueChange, Schedule};
use wire::message::encode;

fn change_queue(call: &Call<'_>, read: impl FnOnce(&mut Args<'_>) -> Result<QueueChange>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let (name, change) = (args.text("the name of a queue")?.to_owned(), read(&mut args)?);
    args.end()?;
    roles::propose_and_await_change(ProgramChange::SetQueue { name, change }, Deadline::after(TIMEOUT_DEFAULT))
}

/// `task.set_queue(name, settings)`
pub fn set_queue(call: &mut Call<'_>) -> Result<()> {
    change_queue(call, |args| QueueChange::read(Some(args.required("the settings")?)))
}

/// `task.pause(queue)`
pub fn pause(call: &mut Call<'_>) -> Result<()> {
    change_queue(call, |_| Ok(QueueChange { paused: Some(true), ..QueueChange::default() }))
}

/// `task.resume(queue)`
pub fn resume(call: &mut Call<'_>) -> Result<()> {
    change_queue(call, |_| Ok(QueueChange { paused: Some(false), ..QueueChange::default() }))
}

/// `schedule.set(name, schedule)`: returns `{next_at=}`.
pub fn set_schedule(call: &mut Call<'_>) -> Result<()> {
    let (node, router, bytes) = (node::get()?, router::get()?, call.copy_args());
    let (mut args, deadline) = (Args::new(call.name(), &bytes)?, Deadline::after(TIMEOUT_DEFAULT));
    let name = args.text("the name of a schedule")?;
    let schedule = Schedule::read(args.required("the schedule")?, access::role(call.session())?, clock::wall_us())?;
    args.end()?;
    node.catch_up(deadline)?;
    let state = node.state();
    check_permanent(&schedule.submission)?;
    policy_of(&state, &schedule.submission.task)?;
    state.check_execute(schedule.owner, &schedule.submission.task)?;
    let in_force = schedule.as_replacement_for(state.programs.schedules.get(name).map(|earlier| &**earlier));
    let plan = ScheduleRunner::new(name, Arc::new(in_force), router.hash_sharding_key(&schedule.submission)?)?;
    router.ensure_task_table(deadline)?;
    roles::propose_and_await_change(
        ProgramChange::SetSchedule { name: name.into(), schedule: Some(Box::new(schedule)) },
        deadline,
    )?;
    // There may be no next run: a cron expression may match only times that its time zone skips.
    let next_us = Some(plan.period_after(clock::wall_us())).filter(|at_us| *at_us < i64::MAX);
    call.reply(&encode(&serde_json::json!({"next_at": next_us.map(|at_us| format_timestamp(at_us, true))}))?)
}

fn schedule_name(call: &Call<'_>) -> Result<String> {
    let mut args = Args::new(call.name(), call.args())?;
    let name = args.text("the name of a schedule")?.to_owned();
    args.end().map(|()| name)
}

/// `schedule.drop(name)`
pub fn drop_schedule(call: &mut Call<'_>) -> Result<()> {
    let name = schedule_name(call)?;
    roles::propose_and_await_change(
        ProgramChange::SetSchedule { name, schedule: None },
        Deadline::after(TIMEOUT_DEFAULT),
    )
}

/// `schedule.pause(name)`
pub fn pause_schedule(call: &mut Call<'_>) -> Result<()> {
    let name = schedule_name(call)?;
    roles::propose_and_await_change(
        ProgramChange::PauseSchedule { name, is_paused: true },
        Deadline::after(TIMEOUT_DEFAULT),
    )
}

/// `schedule.resume(name)`
pub fn resume_schedule(call: &mut Call<'_>) -> Result<()> {
    let (name, deadline) = (schedule_name(call)?, Deadline::after(TIMEOUT_DEFAULT));
    skip_paused_periods(call.session(), &name, deadline)?;
    roles::propose_and_await_change(ProgramChange::PauseSchedule { name, is_paused: false }, deadline)
}

/// Makes the schedule's master skip the periods of the pause. The catalog does not record when a pause ended, so a
/// master that was down during the pause would otherwise treat those periods as missed.
fn skip_paused_periods(session: &Session, name: &str, deadline: Deadline) -> Result<()> {
    let (node, router) = (node::get()?, router::get()?);
    node.catch_up(deadline)?;
    let state = node.state();
    if !state.programs.paused_schedules.contains(name) {
        return Ok(());
    }
    // A schedule whose table or time zone is missing has no master to notify.
    let Ok(cursor) = router.schedule_progress_row_id(name, state.programs.schedule(name)?) else { return Ok(()) };
    match router.task_request(access::role(session)?, &Request::SkipPausedPeriods(cursor), deadline) {
        // The schedule has no cursor yet, or its master has an older build that cannot decode this request.
        Err(error) if matches!(error.code, Code::NoSuchTask | Code::Argument) => Ok(()),
        answer => answer.map(drop).map_err(|error| error.with_subject(format!("schedule \"{name}\" stays paused"))),
    }
}

/// `schedule.run(name)`: returns `{id=, state=}`.
pub fn run_schedule(call: &mut Call<'_>) -> Result<()> {
    let (name, deadline) = (schedule_name(call)?, Deadline::after(TIMEOUT_DEFAULT));
    let (node, router) = (node::get()?, router::get()?);
    node.catch_up(deadline)?;
    require_catalog_format_7("schedule.run")?;
    let cursor = router.schedule_progress_row_id(&name, node.state().programs.schedule(&name)?)?;
    call.reply(&router.task_request(access::role(call.session())?, &Request::RunSchedule(cursor), deadline)?)
}

/// Errors: `NotReady` while a master may be of a build that lacks this feature.
pub(super) fn require_catalog_format_7(feature: &str) -> Result<()> {
    if node::get()?.state().format >= FORMAT_7 {
        return Ok(());
    }
    let error = Error::new(Code::NotReady, format!("{feature} needs all instances upgraded"));
    Err(error.with_hint("picodata.status() shows what runs on each instance"))
}
