//! One instance under observation: a fiber asks it for its report while this instance leads.

use crate::governor::report::{self, PING_MS, Report};
use crate::host::fiber::FiberHandle;
use crate::host::{Deadline, Event, clock, fiber};
use crate::net::{CallError, Socket};
use crate::node::progress::{self, Build, Heard, Lag, Progress};
use crate::node::{Node, Recipient};
use crate::replication::lease;
use crate::router;
use catalog::{InstanceState, Setting};
use governor::{Leader, Observed};
use model::msgpack::Reader;
use model::{InstanceName, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use wire::message::{decode, encode};

/// An answer may take this much longer than a ping.
const GRACE_MS: u64 = 400;
/// How soon an instance that could not be reached is asked again.
const RETRY_MS: u64 = 50;

/// How long a machine may take to say that no process listens.
const PROBE_MS: u64 = 200;

/// A process that ends closes all that it had open within this time.
const CLOSING_MS: u64 = 20;
/// What was heard of an instance is old after this time.
const SILENT_MS: u64 = 500;

/// How long leases are, in milliseconds.
pub fn lease_ms(node: &Node) -> u64 {
    node.state().settings.count(Setting::LeaseMs) as u64
}

pub struct Observer {
    name: InstanceName,
    pub address: String,
    /// The leader's notes of all instances.
    leader: Rc<RefCell<Leader>>,
    /// The last report, which goes with the next question: an answer that would repeat it waits for news.
    report: RefCell<Option<Report>>,
    /// How the instance follows the cluster's log.
    following: RefCell<Option<Heard>>,
    fiber: RefCell<Option<FiberHandle>>,
    /// Whether a process listened at the address at the last probe.
    was_listening: Cell<bool>,
}

impl Observer {
    /// `wakeup` fires when there is something to plan on.
    pub fn start(
        node: &'static Node,
        name: &InstanceName,
        address: &str,
        (wakeup, leader): (Rc<Event>, Rc<RefCell<Leader>>),
    ) -> Result<Rc<Self>> {
        leader.borrow_mut().observe(name, clock::since_boot_ns());
        let observer = Rc::new(Self {
            name: name.clone(),
            address: address.to_owned(),
            leader,
            report: RefCell::new(None),
            following: RefCell::new(None),
            fiber: RefCell::new(None),
            was_listening: Cell::new(false),
        });
        let is_me = *name == node.me.name;
        let theirs = Rc::clone(&observer);
        let handle = fiber::spawn("pico_observer", move || {
            while !fiber::is_cancelled() {
                let asked = if is_me { theirs.look(node) } else { theirs.ask(node) };
                match asked {
                    Ok(true) => wakeup.notify_all(),
                    Ok(false) => {}
                    Err(_) => {
                        if theirs.probe(node, is_me) {
                            wakeup.notify_all();
                        }
                        fiber::sleep(RETRY_MS as f64 / 1e3);
                    }
                }
            }
        })?;
        *observer.fiber.borrow_mut() = Some(handle);
        Ok(observer)
    }

    pub fn stop(&self) {
        if let Some(fiber) = self.fiber.borrow().as_ref() {
            fiber.cancel();
        }
    }

    pub fn is_running(&self) -> bool {
        self.fiber.borrow().as_ref().is_some_and(FiberHandle::is_running)
    }

    /// Looks at this instance itself. Returns whether there is news.
    fn look(&self, node: &Node) -> Result<bool> {
        let (report, progress) = (report::report(node)?, progress::progress(node));
        let is_news = self.heard(node, report, Some(progress), None);
        // Nothing travels: the round itself is the stamp.
        let stamp_ns = if self.has_lease(node) { self.leader.borrow().confirmed_at() } else { 0 };
        if lease::renew(stamp_ns, lease_ms(node)) {
            router::retry();
        }
        if !is_news {
            node.facts.changed.wait(Deadline::after_ms(PING_MS));
        }
        Ok(is_news)
    }

    /// Asks another instance. Returns whether there is news.
    fn ask(&self, node: &Node) -> Result<bool> {
        // An instance that rejoins without its data keeps its observer, and has another UUID.
        let uuid = node.state().topology.instance(&self.name)?.uuid.clone();
        let target = Recipient { address: self.address.clone(), uuid };
        let known = self.report.borrow().as_ref().map_or_else(|| Ok(Vec::new()), encode)?;
        let stamp_ns = self.leader.borrow_mut().stamp(&self.name);
        let stamp_ns = if self.has_lease(node) { stamp_ns } else { 0 };
        let args = report::args(&known, stamp_ns, lease_ms(node), &progress::tell()?);
        let deadline = Deadline::after_ms(PING_MS + GRACE_MS);
        let answer = node.call(&target, report::DOOR, &args, deadline).map_err(CallError::for_read)?;
        let mut reader = Reader::new(&answer);
        let count = reader.array_len()?;
        let report: Report = decode(reader.bin()?)?;
        let stamp_ns = reader.uint()?;
        // Older builds do not tell.
        let progress = if count > 2 { Some(decode(reader.bin()?)?) } else { None };
        node.pool.peer(&self.address)?.watch_end();
        Ok(self.heard(node, report, progress, Some(stamp_ns)))
    }

    /// Whether the instance may have a lease: one that is offline is not waited for by who changes rights, so it must
    /// not judge by what it knows.
    fn has_lease(&self, node: &Node) -> bool {
        let state = node.state();
        state.topology.instances.get(&self.name).is_none_or(|record| record.state != InstanceState::Offline)
    }

    /// After a failure: whether the instance is there at all. Returns whether no process listens at its address.
    fn probe(&self, node: &Node, is_me: bool) -> bool {
        let is_gone = !is_me && Socket::is_refused(&self.address, Deadline::after_ms(PROBE_MS));
        let has_ended =
            || node.pool.peer(&self.address).is_ok_and(|peer| peer.has_ended(Deadline::after_ms(CLOSING_MS)));
        let has_ended = is_gone && has_ended();
        if fiber::is_cancelled() {
            return false;
        }
        // A process that starts there without data has to hear of the cluster before it founds another.
        let was_listening = self.was_listening.replace(!is_gone);
        if !is_gone
            && !is_me
            && !was_listening
            && let Ok(peer) = node.pool.peer(&self.address)
        {
            peer.retry_now();
        }
        self.leader.borrow_mut().missed(&self.name, is_gone, has_ended);
        is_gone
    }

    /// Returns whether the report is news.
    fn heard(&self, node: &Node, report: Report, progress: Option<Progress>, stamp_ns: Option<u64>) -> bool {
        // Another observer may be at work under this name.
        if fiber::is_cancelled() {
            return false;
        }
        let full = progress.as_ref().is_some_and(|progress| progress.full);
        let reads = progress.as_ref().and_then(|progress| progress.build.as_ref()).map(|build| build.reads);
        let memory_bytes = progress.as_ref().and_then(|progress| progress.memory_bytes);
        let lacks_memory = progress.as_ref().is_some_and(|progress| progress.lacks_memory);
        let missing_buckets = progress.as_ref().map_or(0, |progress| progress.missing_buckets);
        let reads = reads.unwrap_or_default();
        let observed = Observed { full, memory_bytes, lacks_memory, missing_buckets, reads, ..report.clone().into() };
        self.report.replace(Some(report));
        if let Some(progress) = progress {
            self.follows(node, progress);
        }
        let (state, now_ns) = (node.state(), clock::since_boot_ns());
        self.leader.borrow_mut().heard(&self.name, observed, stamp_ns, &state.topology, now_ns)
    }

    /// The instance told how it follows the cluster's log.
    fn follows(&self, node: &Node, progress: Progress) {
        let mut following = self.following.borrow_mut();
        *following = Some(Heard::next(following.as_ref(), progress, node.raft.status().commit, clock::now_s()));
    }

    /// What runs there; None before it was heard, and of builds that do not say it.
    pub fn build(&self) -> Option<Build> {
        self.following.borrow().as_ref().and_then(|heard| heard.build().cloned())
    }

    /// How the instance stands in a log of `commit` entries. None when older versions run there, and before it was
    /// heard.
    pub fn lag(&self, commit: u64, now_s: f64) -> Lag {
        let is_silent = self.leader.borrow().silent_ms(&self.name, clock::since_boot_ns()) >= SILENT_MS;
        self.following.borrow().as_ref().map_or_else(Lag::default, |heard| heard.lag(commit, now_s, is_silent))
    }
}
