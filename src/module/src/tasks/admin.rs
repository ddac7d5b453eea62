//! What operators set: queues and schedules. Each function returns when all online instances know.

use crate::access;
use crate::host::{Call, Deadline, clock};
use crate::node::{self, TIMEOUT_DEFAULT};
use crate::roles;
use crate::router::{self, submission::policy_of};
use catalog::programs::ProgramChange;
use crud::request::Args;
use model::Result;
use model::temporal::format_timestamp;
use std::sync::Arc;
use tasks::schedule::Plan;
use tasks::{QueueChange, Schedule};
use wire::message::encode;

fn change_queue(call: &Call<'_>, read: impl FnOnce(&mut Args<'_>) -> Result<QueueChange>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let (name, change) = (args.text("the name of a queue")?.to_owned(), read(&mut args)?);
    args.end()?;
    roles::change(ProgramChange::SetQueue { name, change }, Deadline::after(TIMEOUT_DEFAULT))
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
    let (node, router, bytes) = (node::get()?, router::get()?, call.copy());
    let (mut args, deadline) = (Args::new(call.name(), &bytes)?, Deadline::after(TIMEOUT_DEFAULT));
    let name = args.text("the name of a schedule")?;
    let schedule = Schedule::read(args.required("the schedule")?, access::role()?, clock::wall_us())?;
    args.end()?;
    node.catch_up(deadline)?;
    let state = node.state();
    policy_of(&state, &schedule.submission.task)?;
    state.judge_execute(schedule.owner, &schedule.submission.task)?;
    let in_force = schedule.replacing(state.programs.schedules.get(name).map(|earlier| &**earlier));
    let plan = Plan::new(name, Arc::new(in_force), router.home_of(&schedule.submission)?)?;
    router.make_task_table(deadline)?;
    roles::change(ProgramChange::SetSchedule { name: name.into(), schedule: Some(Box::new(schedule)) }, deadline)?;
    call.reply(&encode(&serde_json::json!({"next_at": format_timestamp(plan.period_after(clock::wall_us()), true)}))?)
}

/// `schedule.drop(name)`
pub fn drop_schedule(call: &mut Call<'_>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let name = args.text("the name of a schedule")?.to_owned();
    args.end()?;
    roles::change(ProgramChange::SetSchedule { name, schedule: None }, Deadline::after(TIMEOUT_DEFAULT))
}
