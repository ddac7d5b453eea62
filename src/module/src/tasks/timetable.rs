//! The schedules whose cursors lie in this master's buckets, and when each is due.

use super::batch::{self, RETRY_US};
use super::master::Master;
use crate::host::clock;
use crate::router::{self, submission::policy_of};
use catalog::State;
use model::{Code, Result, TierName};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tasks::agenda::Timers;
use tasks::schedule::{Next, Plan};
use tasks::{Agenda, Id, Policy, SECOND, Schedule, Task};

const FIRED_MAX: usize = 128;

#[derive(Default)]
pub struct Timetable {
    /// The versions of programs and tables that the plans are of.
    versions: (u64, u64),
    /// Of all schedules of the tier, by their cursors.
    plans: BTreeMap<Id, Rc<Plan>>,
    timers: Timers,
    /// Cursors by the tasks whose ends they wait for.
    held: BTreeMap<Id, Id>,
}

/// Whether a cursor's schedule is still there.
pub fn is_in_use(state: &State, cursor: &Task) -> bool {
    state
        .programs
        .schedules
        .get(&cursor.name)
        .is_some_and(|schedule| schedule.cursor_number(&cursor.name) == cursor.number)
}

/// None for a schedule of another tier. Errors: those of its table, its key and its zone.
fn plan_in(tier: &TierName, state: &State, name: &str, schedule: Arc<Schedule>) -> Result<Option<Plan>> {
    let router = router::get()?;
    let home = router.home_of(&schedule.submission)?;
    if router.snapshot().tier_of_tasks(state.place_of(&schedule)).is_some_and(|its| its.tier != *tier) {
        return Ok(None);
    }
    Plan::new(name, schedule, home).map(Some)
}

impl Timetable {
    /// The catalog or the buckets have changed.
    pub fn follow(&mut self, state: &State, tier: &TierName, agenda: &mut Agenda) {
        let versions = (state.programs.version, state.schema.version);
        if std::mem::replace(&mut self.versions, versions) != versions {
            self.plan(state, tier);
            let unplanned = agenda.cursors.iter().filter(|cursor| !self.plans.contains_key(cursor));
            unplanned.for_each(|cursor| agenda.timers.set(0, *cursor));
        }
        (self.timers, self.held) = Default::default();
        self.plans.keys().filter(|cursor| agenda.owns(**cursor)).for_each(|cursor| self.timers.set(0, *cursor));
    }

    fn plan(&mut self, state: &State, tier: &TierName) {
        self.plans.clear();
        for (name, schedule) in &state.programs.schedules {
            match plan_in(tier, state, name, schedule.arc()) {
                Ok(plan) => self.plans.extend(plan.map(|plan| (plan.cursor, Rc::new(plan)))),
                Err(error) => log::error!("schedule {name} does not fire: {error}"),
            }
        }
    }

    pub fn next_us(&self) -> Option<i64> {
        self.timers.next_us()
    }

    pub fn take_due(&mut self, now_us: i64) -> Vec<Id> {
        self.timers.take(now_us, FIRED_MAX)
    }

    /// A task is over.
    pub fn ended(&mut self, task: Id) {
        self.held.remove(&task).inspect(|cursor| self.timers.set(0, *cursor));
    }
}

/// Fires the schedules with these cursors.
pub fn fire(master: &'static Master, cursors: Vec<Id>) -> Result<()> {
    let count = cursors.len();
    let job = move |batch: &mut batch::Batch<'_>, at: usize| {
        let (cursor, state) = (cursors[at], batch.ledger.state.clone());
        let Some(plan) = master.timetable.borrow().plans.get(&cursor).cloned() else { return Ok(()) };
        // A task whose handler is gone waits for it, and shows that.
        let usual = policy_of(&state, &plan.schedule.submission.task).cloned().unwrap_or_else(|_| Policy::default());
        let next = batch.attempt(|part| plan.fire(part, &usual));
        let mut timetable = master.timetable.borrow_mut();
        match next {
            Ok(Next::At(at_us)) => timetable.timers.set(at_us, cursor),
            Ok(Next::After(task)) => _ = timetable.held.insert(task, cursor),
            Err(error) if error.code == Code::QueueFull => timetable.timers.set(clock::wall_us() + SECOND, cursor),
            Err(_) if master.agenda.borrow().owns(cursor) => timetable.timers.set(clock::wall_us() + RETRY_US, cursor),
            Err(_) => {}
        }
        Ok(())
    };
    batch::run(master, count, job)?.into_iter().collect()
}
