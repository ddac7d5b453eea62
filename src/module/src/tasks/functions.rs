//! `picodata.task.*`: the functions for clients that submit tasks, and for workers.

use super::admin::require_catalog_format_7;
use super::long_poll::TaskPoller;
use super::waiting::{self, TASK_END_RPC, WaitPermit};
use crate::access;
use crate::crud::atomic;
use crate::host::concurrently::{self, Task};
use crate::host::drain::{self, WorkKind};
use crate::host::{Call, Deadline, fiber, session};
use crate::node::{self, TIMEOUT_DEFAULT};
use crate::router::{self, MasterRoute, ReplicasetRoute, tasks::call_master};
use ::crud::request::{Args, TIMEOUT_DEFAULT_MS};
use ::crud::retry::{AttemptFailure, RequestKind};
use catalog::programs::HandlerKind;
use model::msgpack::{Reader, write_array_len};
use model::options::{Options, entries, items};
use model::{Code, Error, Result, RoleId};
use tasks::request::{Claim, ClaimFilter, Request};
use tasks::rules::{self, LEASE_MS_DEFAULT};
use tasks::{DEFAULT_QUEUE, SECONDS_PER_DAY, TaskId, TaskToken, Worker, encoding, payload};
use wire::message::encode;

const WAIT_MS_DEFAULT: u64 = 60_000;
/// The interval at which a wait is renewed at the task's master. The master cannot see the client's connection, and
/// would otherwise keep the slot of a disconnected client.
const WAIT_ROUND_MS: u64 = 2_000;
const STATEMENTS_MAX: usize = 100;
/// Maximum number of tasks that one call cancels or retries, and how many of them concurrently.
const LIST_MAX: usize = 1_000;
const LIST_FIBERS_MAX: usize = 256;

/// Reads the options, which always include `timeout`.
fn options<'a>(mut args: Args<'a>, known: &[&str], default_ms: u64) -> Result<(Options<'a>, Deadline)> {
    let options = Options::read(args.optional()?, &[known, &["timeout"]])?;
    let timeout_ms = options.duration_ms("timeout", 0.0..=SECONDS_PER_DAY)?.unwrap_or(default_ms);
    args.end().map(|()| (options, Deadline::after_ms(timeout_ms)))
}

/// Submits a task; returns its id and its master's response.
fn submit_task(map: &[u8], by: RoleId, deadline: Deadline) -> Result<(TaskId, Vec<u8>)> {
    let router = router::get()?;
    let task = router.build_task(map, by).or_else(|error| match error.code {
        // Catch up and retry: the handler, the table or the privilege may have just been created.
        Code::NoSuchFunction | Code::NoSuchTable | Code::AccessDenied if node::get()?.catch_up(deadline).is_ok() => {
            router.build_task(map, by)
        }
        _ => Err(error),
    })?;
    router.ensure_task_table(deadline)?;
    Ok((task.id(), router.task_request(by, &Request::Submit(Box::new(task)), deadline)?))
}

/// `submit(task[, {timeout=}])`; within a handler the task is a follow-up.
pub fn submit(call: &mut Call<'_>) -> Result<()> {
    let bytes = call.copy_args();
    let mut args = Args::new(call.name(), &bytes)?;
    let map = args.required("the task")?;
    let (options, deadline) = options(args, &["transaction"], TIMEOUT_DEFAULT_MS)
        .map_err(|error| crate::interactive::fail_call(call.session(), &bytes, error))?;
    let handle = options.short_string("transaction")?.map(str::parse).transpose()?;
    if let Some(transaction) = crate::interactive::find(call.session(), handle)? {
        if atomic::is_in_task() {
            return Err(atomic::forbidden_in_task("another transaction was used"));
        }
        let task = transaction.run(call.session(), deadline, |statement| {
            let (router, by) = (router::get()?, access::role(call.session())?);
            let task = router.build_task(map, by)?;
            router.ensure_task_table(deadline)?;
            router.stage_tasks(statement, std::slice::from_ref(&task), deadline).map(|()| task)
        })?;
        return call.reply(&encoding::encode_summary(&task, true));
    }
    if atomic::is_in_task() {
        let task = router::get()?.build_task(map, call.session().user())?;
        call.reply(&encoding::encode_summary(&task, true))?;
        return atomic::add_follow_up(task);
    }
    call.reply(&submit_task(map, access::role(call.session())?, deadline)?.1)
}

/// `run(task[, {timeout=}])`: submits and waits.
pub fn run(call: &mut Call<'_>) -> Result<()> {
    let bytes = call.copy_args();
    let mut args = Args::new(call.name(), &bytes)?;
    let map = args.required("the task")?;
    let ((_, deadline), by, _slot) =
        (options(args, &[], WAIT_MS_DEFAULT)?, access::role(call.session())?, WaitPermit::take()?);
    let (id, _) = submit_task(map, by, deadline)?;
    let ended = await_end(id, by, deadline).map_err(|error| {
        Error::new(Code::Unknown, error.message)
            .with_hint(format!("task {id} is submitted: wait for it, or repeat the call if it has an idempotency key"))
    })?;
    call.reply(&ended)
}

/// `wait(id[, {timeout=}])`
pub fn wait(call: &mut Call<'_>) -> Result<()> {
    let ((id, deadline), _slot) = (id_of(call, WAIT_MS_DEFAULT)?, WaitPermit::take()?);
    call.reply(&await_end(id, access::role(call.session())?, deadline)?)
}

/// Returns a predicate for whether a waiting caller should still be served: its connection is open, and this instance
/// is not stopping.
fn caller_presence() -> impl Fn() -> bool {
    let (was_connected, is_client) = (session::is_connected(), drain::current_work_kind() == Some(WorkKind::Client));
    move || session::is_connected() == was_connected && !(is_client && drain::is_stopping())
}

/// Waits for a task to end, and returns it. The caller must hold a `WaitPermit`.
fn await_end(id: TaskId, by: RoleId, deadline: Deadline) -> Result<Vec<u8>> {
    let is_present = caller_presence();
    loop {
        let until = deadline.min(Deadline::after_ms(WAIT_ROUND_MS));
        match await_end_until(id, by, until) {
            Err(error) if error.code == Code::Timeout && !fiber::is_cancelled() && until < deadline => {}
            answer => return answer,
        }
        if !is_present() {
            return Err(drain::stopping_error());
        }
        // Pause to avoid a busy loop: the request fails without yielding when the task's replicaset has been down for a
        // long time.
        router::get()?.changed.wait(until);
    }
}

fn await_end_until(id: TaskId, by: RoleId, deadline: Deadline) -> Result<Vec<u8>> {
    let router = router::get()?;
    let left_ms = || (deadline.left_s() * 1e3) as u64;
    // Allow extra time: the master responds at the deadline with the reason why the task is waiting.
    let answered_by = Deadline::after_ms(left_ms() + 1_000);
    router.with_retries(deadline, RequestKind::Read, || {
        let wait = |target: &std::rc::Rc<ReplicasetRoute>| match target.master {
            Some(MasterRoute::Local) => {
                waiting::await_task_end(id, by, deadline).map_err(|error| AttemptFailure::Refused(error, 0))
            }
            _ => call_master(
                target,
                TASK_END_RPC,
                &encode(&(id, by, left_ms())).map_err(AttemptFailure::NotSent)?,
                answered_by,
            ),
        };
        // With several tiers, first find the replicaset that stores the task: any other master would wait a second for
        // it to arrive.
        let has_tiers = router.task_table().is_some_and(|tasks| tasks.tiers.len() > 1);
        match has_tiers
            .then(|| router.replicaset_of_task(id, answered_by))
            .transpose()?
            .flatten()
            .map(|holder| wait(&holder))
        {
            None | Some(Err(AttemptFailure::Refused(Error { code: Code::NoSuchTask, .. }, _))) => {
                router.search_tiers(id, answered_by, wait)
            }
            Some(answer) => answer,
        }
    })
}

fn id_of(call: &Call<'_>, default_ms: u64) -> Result<(TaskId, Deadline)> {
    let mut args = Args::new(call.name(), call.args())?;
    let id = TaskId::parse(args.text("the id of a task")?)?;
    Ok((id, options(args, &[], default_ms)?.1))
}

fn send_request(call: &mut Call<'_>, request: &Request, deadline: Deadline) -> Result<()> {
    call.reply(&router::get()?.task_request(access::role(call.session())?, request, deadline)?)
}

/// `get(id[, {timeout=}])`
pub fn get(call: &mut Call<'_>) -> Result<()> {
    id_of(call, TIMEOUT_DEFAULT_MS).and_then(|(id, deadline)| send_request(call, &Request::Get(id), deadline))
}

/// `cancel(id or {id, ...}[, {timeout=}])`
pub fn cancel(call: &mut Call<'_>) -> Result<()> {
    for_each_id(call, |id, by, deadline| {
        let answer = router::get()?.task_request(by, &Request::Cancel(id), deadline)?;
        let is_running =
            |(field, value): &(&str, &[u8])| *field == "state" && Reader::new(value).str() == Ok("running");
        if !entries(&answer)?.iter().any(is_running) {
            return Ok(answer);
        }
        let stopped = WaitPermit::take().and_then(|_slot| await_end(id, by, deadline));
        stopped.map_err(|error| {
            let message = format!("the task's compute function may still be running: {}", error.message);
            Error::new(Code::Unknown, message).with_hint("the task is cancelled when it stops: wait for it")
        })
    })
}

/// `retry(id or {id, ...}[, {timeout=}])`
pub fn retry(call: &mut Call<'_>) -> Result<()> {
    for_each_id(call, |id, by, deadline| router::get()?.task_request(by, &Request::Retry(id), deadline))
}

/// Acts on one task, or on each of a list. In the result for a list, a failed task is `{id=, code=, message=}`.
fn for_each_id(call: &mut Call<'_>, act: fn(TaskId, RoleId, Deadline) -> Result<Vec<u8>>) -> Result<()> {
    let bytes = call.copy_args();
    let mut args = Args::new(call.name(), &bytes)?;
    let Ok(list) = items(args.required("the id of a task")?) else {
        let (id, deadline) = id_of(call, TIMEOUT_DEFAULT_MS)?;
        return call.reply(&act(id, access::role(call.session())?, deadline)?);
    };
    if list.len() > LIST_MAX {
        return Err(Error::new(Code::LimitExceeded, format!("one call takes at most {LIST_MAX} tasks")));
    }
    let id = |item: &&[u8]| TaskId::parse(Reader::new(item).str().unwrap_or_default());
    let ids: Vec<TaskId> = list.iter().map(id).collect::<Result<_>>()?;
    let ((_, deadline), by) = (options(args, &[], TIMEOUT_DEFAULT_MS)?, access::role(call.session())?);
    let work = |id: TaskId| -> Task<Result<Vec<u8>>> {
        let failed = move |error: Error| {
            encode(&serde_json::json!({"id": id.to_string(), "code": error.code.name(), "message": error.to_string()}))
        };
        Box::new(move || act(id, by, deadline).or_else(failed))
    };
    let mut out = Vec::new();
    write_array_len(&mut out, ids.len());
    for answer in concurrently::run("pico_task_list", LIST_FIBERS_MAX, ids.into_iter().map(work).collect())? {
        out.extend(answer?);
    }
    call.reply(&out)
}

/// `claim([{queue=, max=, wait=, lease=, worker=}])`: an array of tasks, each with its token.
pub fn claim(call: &mut Call<'_>) -> Result<()> {
    let (node, bytes, by) = (node::get()?, call.copy_args(), access::role(call.session())?);
    let mut args = Args::new(call.name(), &bytes)?;
    let options = Options::read(args.optional()?, &[&["queue", "max", "wait", "lease", "worker"]])?;
    args.end()?;
    let name = options.short_string("worker")?.map_or_else(|| format!("a worker at {}", node.me.name), str::to_owned);
    let queue = options.short_string("queue")?.unwrap_or(DEFAULT_QUEUE);
    let claim = Claim {
        want: ClaimFilter::Outside { queue: queue.to_owned() },
        worker: Worker { name, incarnation: None },
        count_max: options.integer("max", 1..=256)?.unwrap_or(1),
        lease_ms: options.duration_ms("lease", 0.001..=7.0 * SECONDS_PER_DAY)?,
    };
    check_worker(&node.state(), queue, by)?;
    let exchange = TaskPoller::of(&claim.want, by)?;
    let tasks = match options.duration_ms("wait", 0.0..=3_600.0)?.unwrap_or(0) {
        0 => exchange.claim_now(&claim)?,
        wait_ms => {
            let _slot = WaitPermit::take()?;
            exchange.claim(&claim, Deadline::after_ms(wait_ms), caller_presence())?
        }
    };
    let mut out = Vec::new();
    write_array_len(&mut out, tasks.len());
    for task in &tasks {
        out.extend(encoding::encode_assignment(
            task,
            task.token().map(|token| token.to_text(&node.me.cluster_id)).as_deref(),
        ));
    }
    call.reply(&out)
}

/// Errors: `AccessDenied` for a user who may execute none of the tasks for external workers, and would wait in vain.
fn check_worker(state: &catalog::State, queue: &str, by: RoleId) -> Result<()> {
    let handlers = state.programs.manifests().flat_map(|manifest| &manifest.tasks);
    let outside = handlers.filter(|(_, handler)| handler.kind == HandlerKind::Outside);
    let verdicts = outside.map(|(name, handler)| (state.check_execute(by, name), handler.policy.queue.as_deref()));
    // Prefer a success; otherwise report the error for a handler of this queue, if there is one.
    let best = verdicts.min_by_key(|(verdict, of)| (verdict.is_err(), of.unwrap_or(DEFAULT_QUEUE) != queue));
    best.map_or(Ok(()), |(verdict, _)| verdict)
}

fn token_of(args: &mut Args<'_>) -> Result<TaskToken> {
    TaskToken::parse(args.text("the token")?, &node::get()?.me.cluster_id)
}

/// `extend(token[, seconds])`
pub fn extend_lease(call: &mut Call<'_>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let token = token_of(&mut args)?;
    let lease_ms = match args.optional()?.map(|seconds| Reader::new(seconds).number()) {
        None => require_catalog_format_7("extend").map_or(LEASE_MS_DEFAULT, |()| 0),
        Some(Ok(seconds)) if (0.001..=7.0 * SECONDS_PER_DAY).contains(&seconds) => (seconds * 1e3) as u64,
        Some(_) => return Err(Error::new(Code::Argument, "a lease must be a number of seconds, up to 7 days")),
    };
    args.end()?;
    send_request(call, &Request::Extend { token, lease_ms }, Deadline::after(TIMEOUT_DEFAULT))
}

/// `finish(token[, result[, {sql = {text or {text, params}, ...}, timeout=}]])`
pub fn finish(call: &mut Call<'_>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let (token, result) = (token_of(&mut args)?, args.optional()?.unwrap_or(&[0xc0]));
    let (options, deadline) = options(args, &["sql"], TIMEOUT_DEFAULT_MS)?;
    payload::check("the result of the task", result)?;
    payload::check("the statements", options.array("sql")?)?;
    let (given, mut statements) = (items(options.array("sql")?)?, Vec::new());
    if given.len() > STATEMENTS_MAX {
        return Err(Error::new(Code::LimitExceeded, format!("\"sql\" takes {STATEMENTS_MAX} statements at most")));
    }
    write_array_len(&mut statements, given.len());
    for statement in given {
        if Reader::new(statement).str().is_ok() {
            write_array_len(&mut statements, 1);
        }
        statements.extend_from_slice(statement);
    }
    let request = Request::Finish { token, result: result.to_vec().into(), statements: statements.into() };
    send_request(call, &request, deadline)
}

/// `fail(token, reason[, {retry_after=, use_attempt=, give_up=, timeout=}])`
pub fn fail(call: &mut Call<'_>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let (token, reason) = (token_of(&mut args)?, args.text("the reason")?);
    let (options, deadline) = options(args, &["retry_after", "use_attempt", "give_up"], TIMEOUT_DEFAULT_MS)?;
    let failure = rules::TaskFailure {
        message: rules::truncate_error(reason),
        retry_after_ms: options.duration_ms("retry_after", 0.0..=365.0 * SECONDS_PER_DAY)?,
        is_final: options.flag("give_up")?.unwrap_or(false),
        is_postponed: options.flag("use_attempt")? == Some(false),
    };
    if failure.is_postponed {
        if failure.retry_after_ms.is_none() || failure.is_final {
            return Err(Error::new(Code::Argument, "use_attempt = false needs retry_after and forbids give_up"));
        }
        require_catalog_format_7("use_attempt")?;
    }
    send_request(call, &Request::Fail { token, failure }, deadline)
}
