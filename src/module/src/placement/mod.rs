//! Shows operators the Raft leader's placement plan. The leader collects size reports from the masters, sends a
//! `PlacementReport` to all instances with its regular polls, and serves `picodata.peer.outlook`.

pub mod plan;

use crate::host::concurrently::{self, Task};
use crate::host::{Call, Deadline, Event, clock};
use crate::moving::size_sampler;
use crate::node::{self, Node};
use catalog::{Entry, Op, Replicaset, State};
use governor::placement_plan::{PendingWork, PlacementPlan, ProgressTracker};
use governor::survey::SurveyReason;
use governor::{Leader, View};
use model::{Code, Error, ReplicasetName, Result};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use wire::message::{decode, encode};

/// Takes an operation or nil; returns the placement plan after it, and the speed of the latest moves in bytes per
/// second.
pub const PLACEMENT_PLAN_RPC: &str = "picodata.peer.outlook";

/// The interval between reports while the catalog is changing, and while it is not.
const BUSY_INTERVAL_S: f64 = 0.1;
const IDLE_INTERVAL_S: f64 = 0.5;
/// A report received longer ago than this is ignored.
const REPORT_AGE_S_MAX: f64 = 2.0;
/// How long a command waits for its effect to appear in `status`.
const REPORT_WAIT_MS: u64 = 500;
const WORK_MAX: usize = 200;
const FIBERS_MAX: usize = 64;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PlacementReport {
    /// The catalog version that the report describes.
    version: u64,
    pub work: Vec<PendingWork>,
    /// For each replicaset: the bytes of memory that its master uses, and the total size of its buckets.
    pub bytes: BTreeMap<ReplicasetName, (u64, u64)>,
    /// For each replicaset: the memory of its master's slabs and index blocks.
    #[serde(default)]
    pub taken_bytes: BTreeMap<ReplicasetName, u64>,
}

tx_local! {
    /// The latest encoded report, and the time when it was created or received.
    static LATEST: RefCell<(Vec<u8>, f64)> = const { RefCell::new((Vec::new(), f64::NEG_INFINITY)) };
    static RECEIVED: Result<Rc<Event>> = Event::new().map(Rc::new);
    static PLANNER: RefCell<Weak<PlacementPlanner>> = const { RefCell::new(Weak::new()) };
}

/// The Raft leader's state for planning and reporting placement.
pub struct PlacementPlanner {
    node: &'static Node,
    leader: Rc<RefCell<Leader>>,
    pace: RefCell<ProgressTracker>,
    /// The catalog version and the time of the last report.
    published: RefCell<(u64, f64)>,
}

impl PlacementPlanner {
    pub fn open(node: &'static Node, leader: Rc<RefCell<Leader>>) -> Rc<Self> {
        let planner = Rc::new(Self { node, leader, pace: RefCell::default(), published: RefCell::default() });
        PLANNER.set(Rc::downgrade(&planner));
        planner
    }

    /// Requests size reports from all masters concurrently. Returns whether the sizes of all buckets are known.
    pub fn collect_size_reports(&self, occasion: SurveyReason) -> bool {
        let (node, state) = (self.node, self.node.state());
        let ask = |replicaset: &Replicaset| -> Option<Task<_>> {
            let (name, master) = (replicaset.name.clone(), replicaset.master.clone().filter(|_| state.has_tiers())?);
            state.topology.instances.get(&master).filter(|master| master.is_online())?;
            let known = self.leader.borrow().size_survey().masters.get(&name).map_or(0, |sizes| sizes.revision);
            Some(Box::new(move || Some((name, size_sampler::request_report(node, &master, known).ok()?))))
        };
        let answers =
            concurrently::run("pico_survey", FIBERS_MAX, state.topology.replicasets.values().filter_map(ask).collect());
        let mut leader = self.leader.borrow_mut();
        leader.record_sizes(&node.state(), occasion, answers.into_iter().flatten().flatten());
        leader
            .size_survey()
            .tiers
            .iter()
            .all(|(tier, cells)| !cells.known.contains(&None) || state.placement.map(tier).is_none())
    }

    /// Publishes a new report if one is due.
    pub fn publish(&self, view: &View<'_>) {
        let (version, now_s, (last, at_s)) = (view.state.version, clock::now_s(), *self.published.borrow());
        if now_s - at_s < if last == version { IDLE_INTERVAL_S } else { BUSY_INTERVAL_S } {
            return;
        }
        self.published.replace((version, now_s));
        let PlacementPlan { mut work, bytes, .. } = PlacementPlan::of(view);
        work.truncate(WORK_MAX);
        self.pace.borrow_mut().update(&mut work, (now_s * 1e3) as u64);
        let masters = view.survey.masters.iter();
        let taken_bytes = masters.clone().filter_map(|(name, it)| Some((name.clone(), it.taken_bytes?))).collect();
        let bytes = masters
            .map(|(name, sizes)| (name.clone(), (sizes.used_bytes, bytes.get(name).copied().unwrap_or(0))))
            .collect();
        receive_report(&encode(&PlacementReport { version, work, bytes, taken_bytes }).unwrap_or_default());
    }
}

pub fn receive_report(report: &[u8]) {
    LATEST.set((report.to_vec(), clock::now_s()));
    RECEIVED.with(|news| news.iter().for_each(|news| news.notify_all()));
}

pub fn encoded_report() -> Vec<u8> {
    LATEST.with_borrow(|(report, _)| report.clone())
}

fn recent_report() -> Option<PlacementReport> {
    LATEST.with_borrow(|(report, at_s)| decode(report).ok().filter(|_| clock::now_s() - at_s < REPORT_AGE_S_MAX))
}

/// Returns the leader's latest report. If the report lists no work but predates a catalog change applied here, a
/// placeholder item is added, so that the cluster does not look idle.
pub fn latest_report(state: &State) -> PlacementReport {
    let topology = &state.topology;
    let instances = topology.instances.values().map(|instance| topology.assignment_version(instance));
    let changed = instances.chain(topology.tiers.values().map(|tier| tier.version)).max().unwrap_or(0);
    let is_moving = state.placement.relocation.is_some() || !state.placement.moves.is_empty();
    let review = |waits, why: &str| {
        vec![PendingWork { name: "review".into(), why: why.into(), waits, ..PendingWork::default() }]
    };
    match recent_report() {
        Some(heard) if heard.work.is_empty() && (heard.version < changed || is_moving) => {
            PlacementReport { work: review(false, "the leader is looking at the latest change"), ..heard }
        }
        Some(heard) => heard,
        None => PlacementReport {
            work: review(true, "waits: this instance has no report from the leader"),
            ..PlacementReport::default()
        },
    }
}

/// Waits briefly for a report on this catalog version.
pub fn await_report(version: u64) {
    let is_there = || recent_report().filter(|heard| heard.version >= version).map(drop);
    // Ignore a timeout: the catalog change is committed whether or not a placement report arrives.
    let _ = RECEIVED
        .with(Clone::clone)
        .and_then(|news| news.wait_until(Deadline::after_ms(REPORT_WAIT_MS), "the leader", is_there));
}

/// Requests the placement plan from the leader, as it would be after an operation.
///
/// Errors: those that the operation would fail with; `NoLeader`.
pub fn request_plan(node: &Node, after: Option<&Op>, deadline: Deadline) -> Result<(PlacementPlan, Option<u64>)> {
    node.catch_up(deadline)?;
    let state = node.state();
    let leader = node.raft.leader().and_then(|id| state.topology.instance_by_raft_id(id)).ok_or_else(no_leader)?;
    decode(&node.request(&leader.name, PLACEMENT_PLAN_RPC, &encode(&[after])?, deadline)?)
}

fn no_leader() -> Error {
    Error::new(Code::NoLeader, "the cluster has no Raft leader just now")
}

/// Returns the catalog as it would be after an operation. Errors: those of the operation.
pub fn state_after(state: &State, op: Op) -> Result<State> {
    let (database, mut after) = (state.database(), state.in_database(model::DatabaseId::MAIN));
    after
        .apply(state.index + 1, &Entry { database, ..Entry::new(op) })
        .into_result()
        .map(|_| after.in_database(database))
}

pub fn serve_placement_plan(call: &mut Call<'_>) -> Result<()> {
    let [op]: [Option<Op>; 1] = decode(call.args())?;
    let (node, planner) = (node::get()?, PLANNER.with_borrow(Weak::upgrade).ok_or_else(no_leader)?);
    planner.collect_size_reports(SurveyReason::OnDemand);
    let state = node.state();
    let after = op.map(|op| state_after(&state, op)).transpose()?;
    let view = planner.leader.borrow_mut().view(&state, governor::RaftMembership::default(), clock::since_boot_ns());
    let placement_plan = PlacementPlan::of(&View { state: after.as_ref().unwrap_or(&state), ..view });
    call.reply(&encode(&(placement_plan, planner.pace.borrow().bytes_per_s))?)
}
