//! This instance as a worker: it claims tasks for the `compute` of the roles that are placed here, and ends them at their
//! masters as a worker outside would. So a bucket can move, and a master die, while they run.

use super::exchange::{self, Exchange};
use super::handler::failure;
use super::report;
use crate::host::{Deadline, Event, fiber, guard};
use crate::node::Node;
use crate::roles;
use catalog::Setting;
use catalog::programs::HandlerKind;
use model::Result;
use model::access::ADMIN;
use model::options::EMPTY_ARRAY;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use tasks::request::{Claim, Request, Want};
use tasks::rules::LEASE_MS_DEFAULT;
use tasks::{Task, Token, payload};

/// Tasks of one claim: few enough that other instances get theirs.
const CLAIM_MAX: usize = 16;
const DRAIN_MS: u64 = 2_000;
const PAUSE_S: f64 = 0.2;

pub struct Pool {
    node: &'static Node,
    running: Cell<usize>,
    is_claiming: Cell<bool>,
    /// A task is to run alone, as it may be what ends its processes.
    has_suspect: Cell<bool>,
    /// Fires when any of these changed, or the roles.
    pub changed: Event,
}

pub fn start(node: &'static Node) -> Result<&'static Pool> {
    let (running, is_claiming, has_suspect) = Default::default();
    let pool: &'static Pool =
        Box::leak(Box::new(Pool { node, running, is_claiming, has_suspect, changed: Event::new()? }));
    for round in [Pool::claim_some, Pool::claim_suspect] {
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

/// The handlers that compute here just now.
fn handlers() -> BTreeSet<String> {
    let started = if roles::memory::is_short() { Vec::new() } else { roles::started() };
    let all = started.iter().flat_map(|loaded| &loaded.manifest().tasks);
    all.filter(|(_, handler)| handler.kind == HandlerKind::Compute).map(|(name, _)| name.clone()).collect()
}

impl Pool {
    fn room(&self) -> usize {
        let running_max = self.node.state().settings.count(Setting::TaskComputeMax);
        if self.has_suspect.get() { 0 } else { running_max.saturating_sub(self.running.get()) }
    }

    /// Waits until there are handlers and room.
    fn await_claim(&self, suspects: bool) -> Result<(Claim, BTreeSet<String>)> {
        let ready = || (self.room() > 0 || suspects).then(handlers).filter(|handlers| !handlers.is_empty());
        let handlers = self.changed.wait_until(Deadline::NEVER, "roles", ready)?;
        let want = Want::Compute { handlers: handlers.clone(), suspects };
        let count_max = if suspects { 1 } else { self.room().min(CLAIM_MAX) };
        Ok((Claim { want, worker: super::as_worker(self.node), count_max, lease_ms: None }, handlers))
    }

    fn claim_some(&'static self) -> Result<()> {
        let (claim, wanted) = self.await_claim(false)?;
        let exchange = Exchange::of(&claim.want, ADMIN)?;
        let is_the_same = || handlers() == wanted && claim.worker == super::as_worker(self.node);
        self.is_claiming.set(true);
        let claimed = exchange.claim(&claim, Deadline::NEVER, || self.room() >= claim.count_max && is_the_same());
        self.is_claiming.set(false);
        self.changed.notify_all();
        for task in claimed? {
            fiber::spawn("pico_compute", move || {
                work_on(&task);
                self.running.set(self.running.get() - 1);
                self.changed.notify_all();
            })?;
            self.running.set(self.running.get() + 1);
        }
        Ok(())
    }

    fn claim_suspect(&'static self) -> Result<()> {
        let (claim, wanted) = self.await_claim(true)?;
        let exchange = Exchange::of(&claim.want, ADMIN)?;
        if !exchange.await_offer(|| handlers() == wanted) {
            return Ok(());
        }
        self.has_suspect.set(true);
        exchange::stir();
        let result = self.run_alone(&exchange, &claim);
        self.has_suspect.set(false);
        self.changed.notify_all();
        result
    }

    fn run_alone(&self, exchange: &Rc<Exchange>, claim: &Claim) -> Result<()> {
        let is_idle = || (self.running.get() == 0 && !self.is_claiming.get()).then_some(());
        while self.changed.wait_until(Deadline::after_ms(DRAIN_MS), "other tasks", is_idle).is_err() {
            // No master tells when another instance has taken it.
            if fiber::is_cancelled() || !exchange.is_offered() {
                return Ok(());
            }
        }
        let master = super::master::get()?;
        let claimed = master
            .suspect
            .run(Deadline::NEVER, || exchange.claim_now(claim).map(|tasks| tasks.iter().for_each(work_on)));
        master.announce();
        claimed
    }
}

fn work_on(task: &Task) {
    let Some(token) = task.token() else { return };
    if let Err(error) = guard::contain(|| report::send(&compute(task, token))) {
        log::debug!("task {}: its end was not taken: {error}", token.id);
    }
}

/// Runs the handler; returns what the master is to be told.
fn compute(task: &Task, token: Token) -> Request {
    let kind = |loaded: &roles::Loaded| loaded.manifest().tasks.get(&task.name).map(|handler| handler.kind);
    let Some(loaded) =
        roles::serving(&task.name).filter(|loaded| kind(loaded) == Some(HandlerKind::Compute) && loaded.may_compute())
    else {
        return Request::Release(token);
    };
    let timeout_ms = task.timeout_ms.unwrap_or(LEASE_MS_DEFAULT);
    let deadline = Deadline::after_ms(timeout_ms);
    let storable = |result: Vec<u8>| Ok(payload::check("the result of compute", &result).map(|_| result)?);
    match loaded.compute(task, deadline).and_then(storable) {
        Ok(result) => Request::Finish { token, result: result.into(), statements: EMPTY_ARRAY.to_vec().into() },
        Err(_) if !loaded.may_compute() || task.at_most_once && deadline.has_passed() => Request::Release(token),
        Err(raised) if deadline.has_passed() => {
            let hint = format!("the task's option timeout is {} s", timeout_ms as f64 / 1e3);
            Request::Fail { token, failure: raised.error.with_hint(hint).into() }
        }
        Err(raised) => Request::Fail { token, failure: failure(raised) },
    }
}
