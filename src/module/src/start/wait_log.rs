//! Logs what a starting instance is waiting for, so that an operator can see why it does not come up.

use crate::host::{Deadline, Event, fiber};
use crate::node::Node;
use model::Result;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The delay before the first line; most starts finish earlier.
const FIRST_AFTER: Duration = Duration::from_secs(1);
/// The minimum interval between lines, and the interval at which an unchanged line is repeated.
const CHANGED_AFTER: Duration = Duration::from_secs(1);
const REPEATED_AFTER: Duration = Duration::from_secs(60);

pub struct WaitLog {
    last: RefCell<String>,
    /// The earliest time of the next line.
    quiet_until: Cell<Deadline>,
    repeat_at: Cell<Deadline>,
}

impl WaitLog {
    pub fn new() -> Self {
        let first = Deadline::after(FIRST_AFTER);
        Self { last: RefCell::default(), quiet_until: Cell::new(first), repeat_at: Cell::new(first) }
    }

    /// Logs the reason for the wait, unless it was logged recently. Call it repeatedly while waiting.
    pub fn log(&self, what: impl FnOnce() -> String) {
        if !self.quiet_until.get().has_passed() {
            return;
        }
        let what = what();
        if what != *self.last.borrow() || self.repeat_at.get().has_passed() {
            log::warn!("this instance is not part of the cluster yet: {what}");
            self.last.replace(what);
            self.quiet_until.set(Deadline::after(CHANGED_AFTER));
            self.repeat_at.set(Deadline::after(REPEATED_AFTER));
        }
    }
}

/// Logs in the background what a member with data is waiting for, until dropped.
pub struct BackgroundWaitLog {
    is_over: Rc<Cell<bool>>,
    over: Rc<Event>,
}

impl BackgroundWaitLog {
    pub fn start(node: &'static Node) -> Result<Self> {
        let (is_over, over) = (Rc::new(Cell::new(false)), Rc::new(Event::new()?));
        let notes = Self { is_over: Rc::clone(&is_over), over: Rc::clone(&over) };
        fiber::spawn("pico_waiting", move || {
            let waiting = WaitLog::new();
            while !is_over.get() && !fiber::is_cancelled() {
                over.wait(Deadline::after(CHANGED_AFTER));
                if !is_over.get() {
                    waiting.log(|| describe_wait(node));
                }
            }
        })?;
        Ok(notes)
    }
}

impl Drop for BackgroundWaitLog {
    fn drop(&mut self) {
        self.is_over.set(true);
        self.over.notify_all();
    }
}

/// Describes what this member is waiting for; without a leader, lists the voters that do not respond.
pub fn describe_wait(node: &Node) -> String {
    let raft = node.raft.status();
    if raft.leader.is_some() {
        return "it waits until the cluster sees it online".into();
    }
    let state = node.state();
    let is_silent = |address: &str| node.pool.peer(address).is_ok_and(|peer| peer.failure().is_some());
    let others = state.topology.instances.values().filter(|instance| instance.name != node.me.name);
    let silent = others.filter(|other| raft.membership.is_voter(other.raft_id) && is_silent(&other.address));
    let silent: Vec<String> = silent.map(|other| format!("{} at {}", other.name, other.address)).collect();
    match &silent[..] {
        [] => "it waits for a Raft leader".into(),
        silent => format!("it waits for a majority of the voters, and has no answer from {}", silent.join(", ")),
    }
}
