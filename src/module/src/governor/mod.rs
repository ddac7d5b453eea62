//! Runs the governor. On the Raft leader, one fiber observes the cluster, gets the next step from the crate `governor`,
//! and executes it.
//!
//! It has no persistent state: the next leader starts by requesting reports from all instances again.

mod draining;
mod observer;
pub mod report;
mod steps;

use crate::host::{Deadline, Event, clock, failpoint, fiber};
use crate::node::progress::{self, BuildInfo, Lag};
use crate::node::{self, Node};
use crate::placement::PlacementPlanner;
use catalog::State;
use governor::survey::SurveyReason;
use governor::{Leader, RaftMembership};
use model::{Code, InstanceName, Result};
use observer::Observer;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub use steps::serve_apply_schema;

/// The RPC by which the leader tells instances to apply a schema change.
pub const APPLY_SCHEMA_RPC: &str = "picodata.peer.apply_schema";

/// The replanning interval, needed because timeouts raise no event. It is shorter while waiting for a lease to expire.
const REPLAN_MS: u64 = 50;
const REPLAN_SOON_MS: u64 = 5;
/// How often the leader confirms its leadership with a majority. Leases depend on these rounds.
const ROUND_MS: u64 = 50;
/// The timeout of one round in which the leader confirms its leadership with a majority.
const ROUND_TIMEOUT_MS: u64 = 500;
/// How often masters are queried for the sizes of their buckets; more often while some are unknown.
const SURVEY_S: f64 = 1.0;
const SURVEY_SOON_S: f64 = 0.2;
const NS_IN_MS: u64 = 1_000_000;

tx_local! {
    static WAKEUP: RefCell<Option<Rc<Event>>> = const { RefCell::new(None) };
}

/// Starts the fiber that runs the governor whenever this instance is the Raft leader.
pub fn start(node: &'static Node) -> Result<()> {
    let wakeup = Rc::new(Event::new()?);
    WAKEUP.with_borrow_mut(|slot| *slot = Some(Rc::clone(&wakeup)));
    fiber::spawn("pico_governor", move || {
        while !fiber::is_cancelled() {
            if node.raft.is_leader() {
                Term::new(node, Rc::clone(&wakeup)).govern();
            } else {
                node.raft.changed.wait(Deadline::NEVER);
            }
        }
    })
    .map(drop)
}

/// Wakes the governor after a catalog change.
pub fn on_catalog_change() {
    WAKEUP.with_borrow(|slot| {
        if let Some(wakeup) = slot {
            wakeup.notify_all();
        }
    });
}

/// One term in which this instance leads Raft.
struct Term {
    node: &'static Node,
    wakeup: Rc<Event>,
    number: u64,
    leader: Rc<RefCell<Leader>>,
    leader_state: Rc<PlacementPlanner>,
    observers: BTreeMap<InstanceName, Rc<Observer>>,
}

impl Term {
    fn new(node: &'static Node, wakeup: Rc<Event>) -> Self {
        let leader = Rc::new(RefCell::new(Leader::new(clock::since_boot_ns(), REPLAN_MS * NS_IN_MS)));
        Self {
            node,
            wakeup,
            number: node.raft.status().term,
            leader_state: PlacementPlanner::open(node, Rc::clone(&leader)),
            leader,
            observers: BTreeMap::new(),
        }
    }

    fn is_over(&self) -> bool {
        is_over(self.node, self.number)
    }

    /// Starts the fiber that repeatedly confirms this instance's leadership.
    fn start_rounds(&self) -> Result<()> {
        let (node, number, leader) = (self.node, self.number, Rc::clone(&self.leader));
        let rounds = move || {
            while !is_over(node, number) && !fiber::is_cancelled() {
                let began_ns = clock::since_boot_ns();
                let is_confirmed = node.raft.catch_up(Deadline::after_ms(ROUND_TIMEOUT_MS)).is_ok();
                // This instance was the leader of this term before and after the read, so it served the read itself and
                // a majority confirmed it.
                if is_confirmed && !is_over(node, number) {
                    leader.borrow_mut().record_quorum_confirmation(began_ns);
                }
                fiber::sleep(ROUND_MS as f64 / 1e3);
            }
        };
        fiber::spawn("pico_rounds", rounds).map(drop)
    }

    fn start_surveys(&self) -> Result<()> {
        let (node, number, office) = (self.node, self.number, Rc::clone(&self.leader_state));
        let surveys = move || {
            while !is_over(node, number) && !fiber::is_cancelled() {
                fiber::sleep(if office.collect_size_reports(SurveyReason::Periodic) {
                    SURVEY_S
                } else {
                    SURVEY_SOON_S
                });
            }
        };
        fiber::spawn("pico_surveys", surveys).map(drop)
    }

    fn govern(mut self) {
        log::info!("governor: active in term {}", self.number);
        failpoint::trigger("governor.in_office");
        // All entries committed before this term must be applied before planning.
        if self.node.raft.catch_up(Deadline::after_ms(10_000)).is_err() {
            return;
        }
        if let Err(error) = self.start_rounds() {
            log::error!("governor: cannot grant leases: {error}");
        }
        if let Err(error) = self.start_surveys() {
            log::error!("governor: cannot collect bucket sizes for balancing: {error}");
        }
        while !self.is_over() && !fiber::is_cancelled() {
            self.watch_instances();
            if let Some(action) = self.plan() {
                let key = action.step.key();
                let changes_catalog = matches!(action.step, governor::Step::Propose(_));
                let level = if changes_catalog { log::Level::Info } else { log::Level::Debug };
                log::log!(level, "governor: {}: {key}", action.rule);
                self.leader.borrow_mut().begin_step(key, u64::MAX);
                self.spawn_step(action);
                continue;
            }
            let state = self.node.state();
            let is_waiting = state.topology.replicasets.values().any(|replicaset| replicaset.deposed.is_some());
            self.wakeup.wait(Deadline::after_ms(if is_waiting { REPLAN_SOON_MS } else { REPLAN_MS }));
        }
        self.observers.values().for_each(|observer| observer.stop());
        log::info!("governor: this instance is no longer the leader");
    }

    /// Observes the instances that are in the catalog, and no others.
    fn watch_instances(&mut self) {
        let state = self.node.state();
        let wanted: BTreeMap<&InstanceName, &str> = state
            .topology
            .instances
            .values()
            .filter(|instance| instance.state != catalog::InstanceState::Expelled)
            .map(|instance| (&instance.name, instance.address.as_str()))
            .collect();
        self.observers.retain(|name, observer| {
            let stays = wanted.get(name) == Some(&observer.address.as_str()) && observer.is_running();
            if !stays {
                observer.stop();
            }
            stays
        });
        self.leader.borrow_mut().retain(|name| self.observers.contains_key(name));
        for (name, address) in wanted {
            if self.observers.contains_key(name) {
                continue;
            }
            match Observer::start(self.node, name, address, Rc::clone(&self.wakeup), Rc::clone(&self.leader)) {
                Ok(observer) => {
                    self.observers.insert(name.clone(), observer);
                }
                Err(error) => log::warn!("governor: {name} cannot be observed: {error}"),
            }
        }
    }

    /// Stores the list of instances that lag behind the Raft log, which is sent with the next report requests.
    fn publish_lags(&self, state: &State, commit: u64, now_s: f64) {
        let builds: BTreeSet<Option<BuildInfo>> =
            self.observers.values().map(|observer| observer.reported_build()).collect();
        let usual =
            Lag { uses_tls: self.node.config.tls.is_some(), ..Lag::none(self.node.status.inspection.borrow().clone()) };
        let lag = |(name, observer): (&InstanceName, &Rc<Observer>)| {
            let mut lag = observer.lag(commit, now_s);
            lag.build = observer.reported_build().filter(|_| builds.len() > 1);
            // Report no error for an instance that is not online: a joining one may take long to start.
            if state.topology.instances.get(name).is_none_or(|instance| !instance.is_online()) {
                lag.error = None;
            }
            (lag != usual).then(|| (name.clone(), lag))
        };
        progress::store_lags(
            self.observers
                .iter()
                .filter_map(lag)
                .chain([(progress::UNLISTED_INSTANCES_KEY.into(), usual.clone())])
                .collect(),
        );
    }

    fn plan(&mut self) -> Option<governor::Action> {
        let state = self.node.state();
        let status = self.node.raft.status();
        let now_s = clock::now_s();
        self.publish_lags(&state, status.commit, now_s);
        let view = self.leader.borrow_mut().view(&state, raft_of(self.node), clock::since_boot_ns());
        let action = self.leader.borrow_mut().plan(&view);
        if action.is_none() {
            self.leader_state.publish(&view);
        }
        action
    }

    /// Runs a step on its own fiber, so that a slow step does not delay others.
    fn spawn_step(&self, action: governor::Action) {
        let key = action.step.key();
        let (node, leader, wakeup) = (self.node, Rc::clone(&self.leader), Rc::clone(&self.wakeup));
        let ended = move |key: &str, is_done| leader.borrow_mut().end_step(key, is_done, clock::since_boot_ns());
        let (failed_key, failed) = (key.clone(), ended.clone());
        let spawned = fiber::spawn("pico_step", move || {
            failpoint::trigger("governor.step_begins");
            let result = steps::execute(node, &action.step);
            failpoint::trigger("governor.step_done");
            if let Err(error) = &result {
                // A conflict only means that the plan was stale: the next plan uses the new state.
                let level = if error.code == Code::Conflict { log::Level::Info } else { log::Level::Warn };
                log::log!(level, "governor: {}: {key}: {error}", action.rule);
            }
            ended(&key, result.is_ok());
            wakeup.notify_all();
        });
        if let Err(error) = spawned {
            log::warn!("governor: no fiber for a step: {error}");
            failed(&failed_key, false);
        }
    }
}

fn raft_of(node: &Node) -> RaftMembership {
    let status = node.raft.status();
    RaftMembership {
        leader: node.me.raft_id,
        voters: status.membership.voters.iter().copied().collect(),
        learners: status.membership.learners.iter().copied().collect(),
        is_joint: status.membership.is_joint(),
    }
}

/// Whether this instance is no longer the Raft leader of this term.
fn is_over(node: &Node, term: u64) -> bool {
    let status = node.raft.status();
    !node.raft.is_leader() || status.term != term
}

/// Returns the running instance, for the governor's RPC handlers.
fn node() -> Result<&'static Node> {
    node::get()
}
