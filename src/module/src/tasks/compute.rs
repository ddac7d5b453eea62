//! This instance as a worker: claims tasks for the `compute` handlers of the roles placed here, and reports their
//! results to the masters like an external worker. So a bucket can move, or a master fail, while they run.

use super::handler::to_task_failure;
use super::long_poll::{self, TaskPoller};
use super::report;
use crate::host::fiber::{self, FiberHandle};
use crate::host::{Call, Deadline, Event, drain, guard};
use crate::node::{Node, TIMEOUT_DEFAULT};
use crate::roles;
use catalog::Setting;
use catalog::op::FORMAT_7;
use catalog::programs::HandlerKind;
use model::Result;
use model::access::ADMIN;
use model::options::EMPTY_ARRAY;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use tasks::request::{Claim, ClaimFilter, Request};
use tasks::rules::LEASE_MS_DEFAULT;
use tasks::{Task, TaskToken, payload};
use wire::message::{decode, encode};

pub const STOP_TASK_RPC: &str = "picodata.peer.task_stop";

/// Maximum number of tasks in one claim: small enough to leave some for other instances.
const CLAIM_MAX: usize = 16;
const DRAIN_MS: u64 = 2_000;
const STOPPED_EARLY_MAX: usize = 256;
const PAUSE_S: f64 = 0.2;

pub struct ComputePool {
    node: &'static Node,
    /// The attempts whose results are not reported yet, each with the fiber that computes it.
    running: RefCell<BTreeMap<TaskToken, FiberHandle>>,
    /// Recent attempts whose cancellation arrived before the response to their claim.
    stopped_early: RefCell<VecDeque<TaskToken>>,
    is_claiming: Cell<bool>,
    /// Whether a task that is suspected of crashing processes must run alone.
    has_suspect: Cell<bool>,
    /// Fires when any of these fields or the roles change.
    pub changed: Event,
}

tx_local! {
    static POOL: Cell<Option<&'static ComputePool>> = const { Cell::new(None) };
}

/// Returns the pool that runs the `compute` handlers of tasks; None before this instance joins the cluster.
pub fn pool() -> Option<&'static ComputePool> {
    POOL.get()
}

pub fn start(node: &'static Node) -> Result<&'static ComputePool> {
    let (running, stopped_early, is_claiming, has_suspect) = Default::default();
    let pool: &'static ComputePool = Box::leak(Box::new(ComputePool {
        node,
        running,
        stopped_early,
        is_claiming,
        has_suspect,
        changed: Event::new()?,
    }));
    POOL.set(Some(pool));
    for round in [ComputePool::claim_some, ComputePool::claim_suspect] {
        fiber::spawn("pico_compute_pool", move || {
            while !fiber::is_cancelled() {
                if let Err(error) = round(pool) {
                    log::debug!("tasks: none were claimed: {error}");
                    fiber::sleep(PAUSE_S);
                }
            }
        })?;
    }
    Ok(pool)
}

/// Asks the instance that computes a cancelled task to stop it. Does not wait: that instance's report ends the task.
pub fn request_stop(node: &'static Node, task: &Task) {
    let Some((worker, token)) = task.token_holder().zip(task.token()) else { return };
    let ask = move || {
        node.request_discarding_result(
            &worker.name.as_str().into(),
            STOP_TASK_RPC,
            &encode(&[token])?,
            Deadline::after(TIMEOUT_DEFAULT),
        )
    };
    _ = fiber::spawn("pico_task_stop", move || {
        if let Err(error) = ask() {
            log::warn!("task {} is cancelled, but its compute could not be stopped: {error}", token.id);
        }
    });
}

/// `picodata.peer.task_stop(token)`: interrupts an attempt.
pub fn serve_interrupt_attempt(call: &mut Call<'_>) -> Result<()> {
    let (token,): (TaskToken,) = decode(call.args())?;
    let Some(pool) = pool() else { return Ok(()) };
    match pool.running.borrow().get(&token) {
        Some(computing) => computing.cancel(),
        None => {
            let mut stopped = pool.stopped_early.borrow_mut();
            stopped.push_front(token);
            stopped.truncate(STOPPED_EARLY_MAX);
        }
    }
    Ok(())
}

/// The `compute` handlers that this instance can run now.
fn handlers() -> BTreeSet<String> {
    let started =
        if roles::memory::is_over_limit() || drain::is_stopping() { Vec::new() } else { roles::started_versions() };
    let all = started.iter().flat_map(|loaded| &loaded.manifest().tasks);
    all.filter(|(_, handler)| handler.kind == HandlerKind::Compute).map(|(name, _)| name.clone()).collect()
}

impl ComputePool {
    fn free_capacity(&self) -> usize {
        let running_max = self.node.state().settings.integer_as_usize(Setting::TaskComputeMax);
        if self.has_suspect.get() { 0 } else { running_max.saturating_sub(self.running.borrow().len()) }
    }

    /// Waits until this instance has `compute` handlers and free capacity. Returns the request that claims tasks, and
    /// the handlers' names.
    fn await_claim(&self, suspects: bool) -> Result<(Claim, BTreeSet<String>)> {
        let ready = || (self.free_capacity() > 0 || suspects).then(handlers).filter(|handlers| !handlers.is_empty());
        let handlers = self.changed.wait_until(Deadline::NEVER, "roles", ready)?;
        let want = ClaimFilter::Compute { handlers: handlers.clone(), suspects };
        let count_max = if suspects { 1 } else { self.free_capacity().min(CLAIM_MAX) };
        Ok((Claim { want, worker: super::as_worker(self.node), count_max, lease_ms: None }, handlers))
    }

    fn claim_some(&'static self) -> Result<()> {
        let (claim, wanted) = self.await_claim(false)?;
        let exchange = TaskPoller::of(&claim.want, ADMIN)?;
        let is_the_same = || handlers() == wanted && claim.worker == super::as_worker(self.node);
        self.is_claiming.set(true);
        let claimed =
            exchange.claim(&claim, Deadline::NEVER, || self.free_capacity() >= claim.count_max && is_the_same());
        self.is_claiming.set(false);
        self.changed.notify_all();
        claimed?.into_iter().try_for_each(|task| self.begin(task))
    }

    /// Starts an attempt at a task in a new fiber. A second fiber reports the result, because the first may be
    /// cancelled.
    fn begin(&'static self, task: Task) -> Result<()> {
        let Some(token) = task.token() else { return Ok(()) };
        let end = move || {
            self.running.borrow_mut().remove(&token);
            self.changed.notify_all();
        };
        let computing = fiber::spawn("pico_compute", move || {
            let request = guard::catch_panic(|| Ok(compute(self.node, &task, token)));
            let report = move || {
                if let Err(error) = guard::catch_panic(|| report::send(&request?)) {
                    log::debug!("task {}: its result was not accepted: {error}", token.id);
                }
                end();
            };
            if fiber::spawn("pico_task_report", report).is_err() {
                end();
            }
        })?;
        if self.stopped_early.borrow().contains(&token) {
            computing.cancel();
        }
        self.running.borrow_mut().insert(token, computing);
        Ok(())
    }

    fn claim_suspect(&'static self) -> Result<()> {
        let (claim, wanted) = self.await_claim(true)?;
        let exchange = TaskPoller::of(&claim.want, ADMIN)?;
        if !exchange.await_available_task(|| handlers() == wanted) {
            return Ok(());
        }
        self.has_suspect.set(true);
        long_poll::wake_one_per_kind();
        let result = self.run_alone(&exchange, &claim);
        self.has_suspect.set(false);
        self.changed.notify_all();
        result
    }

    fn run_alone(&'static self, exchange: &Rc<TaskPoller>, claim: &Claim) -> Result<()> {
        while !self.await_idle(Deadline::after_ms(DRAIN_MS)) {
            // Poll: masters do not report that another instance has claimed the task.
            if fiber::is_cancelled() || !exchange.has_available_task() {
                return Ok(());
            }
        }
        let master = super::master::get()?;
        let claimed = master.suspect.run(Deadline::NEVER, || {
            if drain::is_stopping() {
                return Ok(());
            }
            self.is_claiming.set(true);
            let claimed = exchange.claim_now(claim);
            self.is_claiming.set(false);
            claimed?.into_iter().try_for_each(|task| self.begin(task))?;
            self.await_idle(Deadline::NEVER);
            Ok(())
        });
        master.notify_workers();
        claimed
    }

    /// Waits until no claim is under way and all attempts are reported. Returns false when the deadline comes first.
    pub fn await_idle(&self, deadline: Deadline) -> bool {
        let is_idle = || (self.running.borrow().is_empty() && !self.is_claiming.get()).then_some(());
        self.changed.wait_until(deadline, "running tasks", is_idle).is_ok()
    }

    /// Waits for the claim in flight, and returns whether any attempt is running. Called during shutdown.
    pub fn is_busy(&self, deadline: Deadline) -> bool {
        _ = self.changed.wait_until(deadline, "a claim", || (!self.is_claiming.get()).then_some(()));
        self.is_claiming.get() || !self.running.borrow().is_empty()
    }

    /// Interrupts all attempts, and waits until their tasks are back in their queues.
    pub fn interrupt_and_requeue_all(&self, deadline: Deadline) {
        for (token, computing) in self.running.borrow().iter().filter(|(_, computing)| computing.is_running()) {
            log::warn!("stopping: task {} is still running after role_drain_s, and is interrupted", token.id);
            computing.cancel();
        }
        self.await_idle(deadline);
    }
}

/// Runs the handler; returns the request that reports its outcome to the master.
fn compute(node: &Node, task: &Task, token: TaskToken) -> Request {
    let kind = |loaded: &roles::LoadedRole| loaded.manifest().tasks.get(&task.name).map(|handler| handler.kind);
    let Some(loaded) = roles::serving_version(&task.name)
        .filter(|loaded| kind(loaded) == Some(HandlerKind::Compute) && loaded.may_run_compute_handler())
    else {
        return Request::Release(token);
    };
    let timeout_ms = task.timeout_ms.unwrap_or(LEASE_MS_DEFAULT);
    let deadline = Deadline::after_ms(timeout_ms);
    let storable = |result: Vec<u8>| Ok(payload::check("the result of compute", &result).map(|_| result)?);
    match loaded.run_task_compute(task, deadline).and_then(storable) {
        Ok(result) => Request::Finish { token, result: result.into(), statements: EMPTY_ARRAY.to_vec().into() },
        Err(_) if fiber::is_cancelled() => Request::Release(token),
        Err(_) if !loaded.may_run_compute_handler() || task.at_most_once && deadline.has_passed() => {
            Request::Release(token)
        }
        Err(raised) if deadline.has_passed() => {
            let hint = format!("the task's option timeout is {} s", timeout_ms as f64 / 1e3);
            Request::Fail { token, failure: raised.error.with_hint(hint).into() }
        }
        Err(raised) => {
            let mut failure = to_task_failure(raised);
            failure.is_postponed &= node.state().format >= FORMAT_7;
            Request::Fail { token, failure }
        }
    }
}
