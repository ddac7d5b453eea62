//! Reads the logs of the other instances while this one has listeners, with one fiber and one waiting request for each.
//!
//! A session is owed the notifications that are committed after its LISTEN. The age of a notification gives the latest
//! time at which that may have happened, so this holds even for an instance that LISTEN could not reach. LISTEN first
//! reads all logs to their ends only so that it gets none of the earlier ones.

use super::outbox::{Entry, NOTIFICATIONS_RPC, Position, Request, Response, WAIT_MS};
use super::{Published, listeners};
use crate::host::concurrently::{self, Task};
use crate::host::{Deadline, clock, fiber};
use crate::node::{self, Node};
use catalog::{InstanceState, State};
use model::{InstanceName, Result};
use postgres::notifications::Notification;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use wire::message::{decode, encode};

/// How long an instance may fail to answer before its unread notifications count as lost.
const SILENCE_MS: u64 = 5_000;
/// The timeout of a request, beyond the time for which it asks to wait.
const ANSWER_MS: u64 = 1_000;
/// The pauses after a failed request, to an instance that should answer and to one that is known to be down.
const RETRY_MS: u64 = 100;
const OFFLINE_RETRY_MS: u64 = 1_000;
const CATCH_UP_FIBERS_MAX: usize = 64;
/// Ages are shortened by this fraction, because the sender's clock may run faster than this instance's.
const CLOCK_DRIFT_DIVISOR: u64 = 1_000;

/// Another instance, as the reader of its log knows it.
struct Source {
    name: InstanceName,
    /// The place of the next notification; None before the first response.
    position: Cell<Option<Position>>,
    /// The incarnation that has stopped after all of its log was read.
    closed_incarnation: Cell<Option<u64>>,
    /// The last time at which it was known to run, if it may have notifications that were not read.
    running_at_ns: Cell<Option<u64>>,
    /// The time at which these count as lost, unless it answers.
    silent_until: Cell<Deadline>,
}

tx_local! {
    static SOURCES: RefCell<BTreeMap<InstanceName, Rc<Source>>> = const { RefCell::new(BTreeMap::new()) };
    /// The number of sessions that are about to listen.
    static JOINING: Cell<usize> = const { Cell::new(0) };
}

fn are_needed() -> bool {
    JOINING.get() > 0 || listeners::exist()
}

/// Begins to read the logs of new instances. Does not yield.
pub fn on_catalog_change(node: &'static Node, state: &State) {
    if are_needed()
        && let Err(error) = follow_all(node, state)
    {
        listeners::disconnect_older(u64::MAX, &error.message);
    }
}

fn follow_all(node: &'static Node, state: &State) -> Result<()> {
    for instance in state.topology.instances.values() {
        let is_known = instance.name == node.me.name || SOURCES.with_borrow(|all| all.contains_key(&instance.name));
        if is_known || instance.state == InstanceState::Expelled {
            continue;
        }
        let source = Rc::new(Source {
            name: instance.name.clone(),
            position: Cell::new(None),
            closed_incarnation: Cell::new(None),
            running_at_ns: Cell::new(None),
            silent_until: Cell::new(Deadline::NEVER),
        });
        let followed = Rc::clone(&source);
        fiber::spawn("pico_notifications", move || followed.follow(node))?;
        SOURCES.with_borrow_mut(|all| all.insert(instance.name.clone(), source));
    }
    Ok(())
}

/// Reads what the online instances have committed so far, and then calls `listen`. Waits only briefly for an instance
/// that does not answer.
///
/// Errors: `Storage` when there is no memory for a fiber; `Cancelled`.
pub fn after_catching_up(listen: impl FnOnce()) -> Result<()> {
    let node = node::get()?;
    JOINING.set(JOINING.get() + 1);
    let caught_up = follow_all(node, &node.state()).and_then(|()| {
        let deadline = Deadline::after_ms(ANSWER_MS);
        let task = |source: &Rc<Source>| -> Task<()> {
            let source = Rc::clone(source);
            Box::new(move || source.catch_up(node, deadline))
        };
        let tasks = SOURCES.with_borrow(|all| all.values().filter(|it| it.is_online(node)).map(task).collect());
        concurrently::run("pico_listen", CATCH_UP_FIBERS_MAX, tasks)
    });
    JOINING.set(JOINING.get() - 1);
    caught_up.map(|_| listen())
}

/// The latest time on this instance's clock at which something of this age on another instance may have happened.
fn latest_time_ns(received_ns: u64, age_ns: u64) -> u64 {
    received_ns.saturating_sub(age_ns - age_ns / CLOCK_DRIFT_DIVISOR)
}

impl Source {
    /// Whether the catalog lists a process of the instance that can still commit notifications.
    fn is_online(&self, node: &Node) -> bool {
        let state = node.state();
        let instance = state.topology.instances.get(&self.name);
        instance.is_some_and(|it| it.is_online() && Some(it.incarnation) != self.closed_incarnation.get())
    }

    fn record_version(&self, state: &State) -> Option<u64> {
        let instance = state.topology.instances.get(&self.name);
        instance.filter(|it| it.state != InstanceState::Expelled).map(|it| it.version)
    }

    /// The body of the source's fiber.
    fn follow(&self, node: &Node) {
        while are_needed() && !fiber::is_cancelled() {
            let version = self.record_version(&node.state());
            if version.is_none() && self.running_at_ns.get().is_none() {
                break;
            }
            let was_online = self.is_online(node);
            match self.read(node, true, Deadline::after_ms(WAIT_MS + ANSWER_MS)) {
                Ok(_) if self.closed_incarnation.get().is_none() => continue,
                Ok(_) => {}
                Err(_) => self.on_failure(was_online || self.is_online(node)),
            }
            let pause_ms = if self.running_at_ns.get().is_some() { RETRY_MS } else { OFFLINE_RETRY_MS };
            let has_changed = |state: &State| (self.record_version(state) != version).then_some(());
            // A timeout only means that it is time for the next attempt.
            _ = node.wait_for(Deadline::after_ms(pause_ms), "a change of the instance", has_changed);
        }
        SOURCES.with_borrow_mut(|all| all.remove(&self.name));
    }

    /// Reads up to the present end of the log. After a failure, the source's fiber reads the rest.
    fn catch_up(&self, node: &Node, deadline: Deadline) {
        let Ok(end) = self.read(node, false, deadline) else { return };
        let is_behind = || self.position.get().is_some_and(|it| it.process == end.process && it.number < end.number);
        while is_behind() && !deadline.has_passed() && self.read(node, false, deadline).is_ok() {}
    }

    /// Sends one request, and delivers its notifications. Returns the end of the log.
    fn read(&self, node: &Node, waits: bool, deadline: Deadline) -> Result<Position> {
        let request = Request { reader: node.me.name.clone(), from: self.position.get(), waits };
        let response: Response =
            decode(&node.request(&self.name, NOTIFICATIONS_RPC, &encode(&(&request,))?, deadline)?)?;
        let end = Position { process: response.start.process, number: response.end };
        let is_first = request.from.is_none_or(|from| from.process != end.process);
        let now_ns = clock::since_boot_ns();
        match self.position.get().filter(|known| known.process == end.process) {
            // A concurrent request has made the first contact.
            Some(_) if is_first => return Ok(end),
            Some(known) => self.accept(known, response, now_ns),
            None => self.begin(&response, now_ns),
        }
        self.running_at_ns.set(self.closed_incarnation.get().is_none().then_some(now_ns));
        self.silent_until.set(Deadline::NEVER);
        Ok(end)
    }

    /// Handles the first response of a process, which has no notifications.
    fn begin(&self, response: &Response, now_ns: u64) {
        if self.position.get().is_some() && self.closed_incarnation.get().is_none() {
            self.give_up("has restarted");
        }
        let is_owed = response.skipped_age_ns.is_some_and(|age| listeners::existed_at(latest_time_ns(now_ns, age)));
        self.position.set(Some(Position { number: if is_owed { 0 } else { response.start.number }, ..response.start }));
        self.closed_incarnation.set(None);
    }

    fn accept(&self, known: Position, response: Response, now_ns: u64) {
        let Response { start, skipped_age_ns, entries, closed_incarnation, .. } = response;
        if let Some(age_ns) = skipped_age_ns.filter(|_| start.number > known.number) {
            let cause = format!("instance {} has dropped some before this instance could read them", self.name);
            listeners::disconnect_older(latest_time_ns(now_ns, age_ns), &cause);
        }
        self.position.set(Some(Position { number: known.number.max(start.number + entries.len() as u64), ..known }));
        self.closed_incarnation.update(|known| known.or(closed_incarnation));
        let published = |Entry { channel, payload, pid, age_ns, is_in_doubt, database }: Entry| Published {
            database,
            notification: Arc::new(Notification { channel, payload }),
            pid,
            committed_by_ns: latest_time_ns(now_ns, age_ns),
            is_in_doubt,
        };
        // A concurrent request may have delivered the first of them.
        let delivered = known.number.saturating_sub(start.number) as usize;
        listeners::deliver(&entries.into_iter().skip(delivered).map(published).collect::<Vec<_>>());
    }

    fn on_failure(&self, is_online: bool) {
        let is_first = self.silent_until.get() == Deadline::NEVER;
        if is_online || (is_first && self.running_at_ns.get().is_some()) {
            self.running_at_ns.set(Some(clock::since_boot_ns()));
            self.silent_until.update(|until| until.min(Deadline::after_ms(SILENCE_MS)));
        }
        if self.silent_until.get().has_passed() {
            self.give_up("does not answer");
        }
    }

    /// Disconnects the sessions that may be owed notifications which cannot be read.
    fn give_up(&self, problem: &str) {
        if let Some(time_ns) = self.running_at_ns.take() {
            listeners::disconnect_older(time_ns, &format!("instance {} {problem}", self.name));
        }
        self.silent_until.set(Deadline::NEVER);
    }
}
