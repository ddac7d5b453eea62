//! `picodata.peer.tasks`: handles task requests on the master that owns the tasks' buckets.

use super::batch::{self, Batch, Part};
use super::handler::Ending;
use super::master::{self, Master};
use super::{runner, timetable};
use crate::host::{Call, Deadline, clock};
use crate::node::TIMEOUT_DEFAULT;
use crate::query::handlers::ProcedureCall;
use crate::roles;
use crate::router::submission::{is_procedure, policy_of};
use crate::router::tasks::Answers;
use crate::storage::procedure::begun;
use catalog::op::FORMAT_7;
use catalog::programs::HandlerKind;
use crud::batch::{ANSWERS_BYTES_MAX, no_room};
use model::access::{ADMIN, OPERATOR};
use model::msgpack::write_array_len;
use model::{Code, Error, Result, RoleId};
use std::cell::Cell;
use std::rc::Rc;
use tasks::agenda::{Lane, Obstacle};
use tasks::request::{Claim, Request, Want};
use tasks::rules::{self, Interruption, Store};
use tasks::{State, Task, Token, shown};
use wire::message::{decode, encode};

struct Job {
    by: RoleId,
    request: Request,
    /// The call that `Run` makes, if the handler is a procedure.
    procedure: Option<Result<ProcedureCall>>,
    /// Whether an at-most-once handler has started, so that no error may be retryable.
    is_spent: Cell<bool>,
}

pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let master = master::get()?;
    let requests: Vec<(RoleId, Request)> = decode(call.args())?;
    let job = |(by, request)| Job { by, procedure: prepare(master, &request), request, is_spent: Cell::new(false) };
    let jobs: Rc<[Job]> = requests.into_iter().map(job).collect();
    let (shared, answered) = (Rc::clone(&jobs), Cell::new(0));
    let results = batch::run(master, jobs.len(), move |batch, at| match &shared[at] {
        job if is_on_probation(batch, &job.request) => Ok(None),
        _ if answered.get() >= ANSWERS_BYTES_MAX => Err(no_room()),
        job => job.run(batch).inspect(|answer| answered.set(answered.get() + answer.len())).map(Some),
    })?;
    let answer = |(at, result): (usize, Result<Option<Vec<u8>>>)| {
        let result = result.map_err(|error| if jobs[at].is_spent.get() { begun(error) } else { error });
        result?.map_or_else(|| probe(master, &jobs, at), Ok)
    };
    let answers: Answers = results.into_iter().enumerate().map(answer).map(|answer| answer.map(Into::into)).collect();
    call.reply(&encode(&answers)?)
}

fn peek(master: &Master, token: Token) -> Option<Task> {
    master.storage.look_at_lease();
    master.read(&*master::table().ok()?, token.id).ok()?
}

fn prepare(master: &Master, request: &Request) -> Option<Result<ProcedureCall>> {
    let Request::Run(token) = request else { return None };
    let task = peek(master, *token).filter(|task| is_procedure(&master.node.state(), &task.name))?;
    Some(ProcedureCall::prepare(&task.name, task.args.as_ref()?, task.owner))
}

/// Whether the request would run an `apply` that may have crashed the previous master. Its worker resends it to every
/// new master.
fn is_on_probation(batch: &Batch<'_>, request: &Request) -> bool {
    let (Request::Finish { token, .. }, master) = (request, batch.ledger.master) else { return false };
    let applies = |task: Task| batch.ledger.state.programs.handler(&task.name).is_some_and(|handler| handler.has_apply);
    master.agenda.borrow().has_inherited_token(token.id) && peek(master, *token).is_some_and(applies)
}

/// Runs such a request, one at a time, after counting a crash for it in advance and replicating that count.
fn probe(master: &'static Master, jobs: &Rc<[Job]>, at: usize) -> Result<Vec<u8>> {
    let Job { by, request: Request::Finish { token, .. }, .. } = jobs[at] else { return Err(no_room()) };
    master.probation.run(Deadline::after(TIMEOUT_DEFAULT), || {
        let before = batch::run_one(master, move |part| {
            let task = held(part, token, by)?;
            if task.state == State::Done { Ok(0) } else { rules::strike(part, &task).map(|_| task.strikes) }
        })?;
        let jobs = Rc::clone(jobs);
        let finish = move |batch: &mut Batch<'_>, _| {
            // A request that returned an error did not crash the process.
            jobs[at].run(batch).inspect_err(|_| _ = batch.attempt(|part| rules::pardon(part, token, before)))
        };
        batch::run(master, 1, finish)?.pop().unwrap_or_else(|| Err(no_room()))
    })
}

/// Returns the task of a token, after checking that the user may execute it.
fn held(part: &mut Part<'_, '_>, token: Token, by: RoleId) -> Result<Task> {
    let task = rules::holder(part, token)?;
    part.ledger.state.judge_execute(by, &task.name).map(|()| task)
}

/// Cancels a task at once, or when the `compute` that runs for it has stopped.
fn cancel(part: &mut Part<'_, '_>, task: Task) -> Result<Task> {
    let state = &part.ledger.state;
    let computes = state.programs.handler(&task.name).is_some_and(|handler| handler.kind == HandlerKind::Compute);
    match computes && task.state == State::Running && task.incarnation.is_some() && state.format >= FORMAT_7 {
        true => rules::begin_cancel(part, &task),
        false => rules::cancel(part, task),
    }
}

/// Whether a user may read the data of a task, and cancel it.
pub fn is_trusted(state: &catalog::State, by: RoleId, task: &Task) -> bool {
    by == ADMIN || by == task.owner || state.asker(by).is_ok_and(|by| by.is_admin() || by.has(OPERATOR))
}

impl Job {
    fn run(&self, batch: &mut Batch<'_>) -> Result<Vec<u8>> {
        match &self.request {
            Request::Claim { claim, nonce } => self.claim(batch, claim, *nonce),
            Request::Run(token) => self.run_claimed(batch, *token).map(|_| vec![0xc0]),
            Request::Finish { token, result, statements } => self.finish(batch, *token, result, statements),
            _ => batch.attempt(|part| self.change(part)),
        }
    }

    /// Handles the requests that run no handler.
    fn change(&self, part: &mut Part<'_, '_>) -> Result<Vec<u8>> {
        let (by, state, nothing) = (self.by, part.ledger.state.clone(), |()| vec![0xc0]);
        let task = match &self.request {
            Request::Submit(task) => rules::submit(part, task)?,
            Request::Get(id) => return Ok(describe(part.ledger.master, &rules::find(part, *id)?, by)),
            Request::Cancel(id) => match rules::find(part, *id)? {
                task if is_trusted(&state, by, &task) => cancel(part, task)?,
                _ => return Err(Error::new(Code::AccessDenied, "only its submitter and pico_operator cancel a task")),
            },
            Request::Retry(id) => rules::find(part, *id).and_then(|task| rules::retry(part, &task))?,
            Request::Extend { token, lease_ms } => {
                let lease_ms = Some(*lease_ms).filter(|lease_ms| *lease_ms > 0);
                held(part, *token, by).and_then(|task| rules::extend(part, &task, lease_ms))?
            }
            Request::Fail { token, failure } => {
                held(part, *token, by).and_then(|task| rules::fail(part, &task, task.clone(), failure))?
            }
            Request::Release(token) => match rules::holder(part, *token)? {
                task if task.state == State::Running => rules::interrupt(part, &task, Interruption::Released)?,
                task => task,
            },
            Request::Deliver { outgoing, from, term } => {
                if state.topology.replicaset(from)?.master_term > *term {
                    return Err(Error::new(Code::Conflict, "the follow-up comes from a master whose term is over"));
                }
                return rules::deliver(part, outgoing).map(nothing);
            }
            Request::Unclaim { at, nonce } => {
                let claimed = part.get(*at).and_then(|_| part.ledger.master.agenda.borrow().claimed_under(*nonce))?;
                return claimed.into_iter().try_for_each(|token| rules::unstart(part, token)).map(nothing);
            }
            Request::Exists(id) => return encode(&part.get(*id)?.is_some()),
            Request::Transact { at, operation, follow_ups } => {
                let mut answer = Vec::new();
                (part.steps)(operation, &mut answer)?;
                return rules::follow_ups(part, *at, follow_ups).map(|()| answer);
            }
            Request::Once { receipt, operation } => {
                let is_new = rules::receive(part, *receipt)?;
                return if is_new { (part.steps)(operation, &mut Vec::new()) } else { Ok(()) }.map(nothing);
            }
            Request::ScheduleStatus(cursor) => return encode(&timetable::plan_of(part, *cursor)?.status(part)?),
            Request::RunSchedule(cursor) => {
                let plan = timetable::plan_of(part, *cursor)?;
                plan.run_now(part, &timetable::usual_policy(&state, &plan))?
            }
            Request::SkipPausedPeriods(cursor) => {
                let plan = timetable::plan_of(part, *cursor)?;
                if plan.is_paused {
                    plan.fire(part, &timetable::usual_policy(&state, &plan))?;
                }
                return Ok(nothing(()));
            }
            Request::Claim { .. } | Request::Run(_) | Request::Finish { .. } => {
                return Err(Error::internal("the request is not a simple change"));
            }
        };
        Ok(shown::brief(&task, is_trusted(&state, by, &task)))
    }

    fn claim(&self, batch: &mut Batch<'_>, claim: &Claim, nonce: i64) -> Result<Vec<u8>> {
        let state = batch.ledger.state.clone();
        if !batch.ledger.master.can_write() || master::is_gone(&state, &claim.worker) {
            return Err(Error::new(Code::NotReady, "a master cannot give tasks to this worker just now"));
        }
        let (mut count, mut rows) = (0, Vec::new());
        while count < claim.count_max && !batch.ledger.is_full() {
            let picked = batch.pick(takes(&state, &claim.want, self.by));
            let start =
                |task: Task| batch.attempt(|part| rules::start(part, &task, &claim.worker, nonce, claim.lease_ms));
            let started = picked.and_then(|task| task.map(start).transpose());
            match started {
                Ok(Some(task)) => Task { details: None, ..task }.write_tuple(&mut rows).map(|()| count += 1)?,
                Ok(None) => break,
                Err(error) if count == 0 => return Err(error),
                // The tasks that were already started must reach the worker.
                Err(_) => {
                    batch.ledger.put_last_back();
                    break;
                }
            }
        }
        let mut answer = Vec::with_capacity(rows.len() + 3);
        write_array_len(&mut answer, count);
        answer.append(&mut rows);
        Ok(answer)
    }

    fn run_claimed(&self, batch: &mut Batch<'_>, token: Token) -> Result<Task> {
        let task = batch.attempt(|part| rules::holder(part, token))?;
        let ending =
            Ending { stored: &task, attempt: task.clone(), statements: None, is_irrevocable: task.at_most_once };
        let begin = || self.is_spent.set(task.at_most_once);
        match (&self.procedure, runner::role_of(&task.name)) {
            _ if task.state == State::Done => Ok(ending.attempt),
            (Some(Err(error)), _) if error.code.is_retryable() => Err(error.clone()),
            (Some(call), _) => ending.run(batch, |_| {
                begin();
                call.as_ref().map_err(Error::clone)?.run()
            }),
            (None, Some(loaded)) => ending.run(batch, |task| {
                begin();
                loaded.handle(task, None)
            }),
            (None, None) => Err(not_loaded(&task)),
        }
    }

    fn finish(&self, batch: &mut Batch<'_>, token: Token, result: &[u8], statements: &[u8]) -> Result<Vec<u8>> {
        let mut task = batch.attempt(|part| held(part, token, self.by))?;
        if task.is_cancelling() {
            return batch.attempt(|part| rules::cancel(part, task)).and(Err(rules::stale(token.id)));
        }
        if task.state != State::Done {
            policy_of(&batch.ledger.state, &task.name)?;
            let loaded =
                roles::serving(&task.name).filter(|loaded| loaded.is_ready()).ok_or_else(|| not_loaded(&task))?;
            let has_apply = loaded.manifest().tasks.get(&task.name).ok_or_else(|| not_loaded(&task))?.has_apply;
            let statements = Some((statements, self.by));
            let ending = Ending { stored: &task, attempt: task.clone(), statements, is_irrevocable: false };
            task = ending
                .run(batch, |task| if has_apply { loaded.handle(task, Some(result)) } else { Ok(result.into()) })?;
        }
        match &task.error {
            None => Ok(shown::brief(&task, is_trusted(&batch.ledger.state, self.by, &task))),
            Some(error) => Err(Error::new(Code::Procedure, format!("the attempt has failed in apply: {error}"))),
        }
    }
}

fn not_loaded(task: &Task) -> Error {
    Error::new(Code::NotReady, format!("the master of the task has no healthy version with {} just now", task.name))
}

/// Returns a predicate for the lanes that a worker of this user may claim from.
pub fn takes(state: &catalog::State, want: &Want, by: RoleId) -> impl Fn(&str, &Lane) -> bool {
    move |of, lane| match want {
        Want::Compute { handlers, suspects } => lane.has_suspects == *suspects && handlers.contains(&lane.handler),
        Want::Outside { queue } => {
            of == queue
                && state.programs.handler(&lane.handler).is_some_and(|handler| handler.kind == HandlerKind::Outside)
                && state.judge_execute(by, &lane.handler).is_ok()
        }
    }
}

/// Encodes the details of a task that the user may see.
pub fn describe(master: &Master, task: &Task, by: RoleId) -> Vec<u8> {
    let state = master.node.state();
    let waits_for = (task.state == State::Waiting).then(|| waits_for(master, &state, task));
    shown::whole(task, is_trusted(&state, by, task), waits_for.as_deref())
}

pub fn waits_for(master: &Master, state: &catalog::State, task: &Task) -> String {
    let (name, queue, is_early) = (&task.name, task.queue(), task.at_us > clock::wall_us());
    match (master.agenda.borrow().obstacle(task), state.programs.handler(name).map(|handler| handler.kind)) {
        _ if is_early && task.attempt > 0 => format!("attempt {}", task.attempt + 1),
        _ if is_early => "its time, run_at".into(),
        (Some(Obstacle::Earlier(id)), _) => format!("the end of task {id}, which came before it"),
        (Some(Obstacle::Paused), _) => format!("queue \"{queue}\" to be resumed"),
        (Some(Obstacle::Limit), _) => format!("a place among the running tasks of queue \"{queue}\""),
        (None, Some(HandlerKind::Outside)) => format!("a worker that claims from queue \"{queue}\""),
        (None, Some(HandlerKind::Compute)) => format!("an instance that runs {name} and has room"),
        _ if runner::role_of(name).is_some() || is_procedure(state, name) => "its turn".into(),
        _ => format!("a healthy version with the handler {name} on instance {}", master.node.me.name),
    }
}
