//! Builds the result of `picodata.plan()` and of dry runs: the expected moves, their size and their duration.

use crate::host::Deadline;
use crate::host::concurrently::{self, Task};
use crate::moving::relocation::estimate;
use crate::node::Node;
use catalog::{Op, Relocation, Setting, State};
use governor::placement_plan::{ExpectedMove, PendingWork};
use model::{Code, Engine, Error, ReplicasetName, Result, TierName};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use wire::message::{decode, encode};

/// The speed assumed until the leader has measured moves.
const BYTES_PER_S: u64 = 20 << 20;
const FIBERS_MAX: usize = 64;

#[derive(Serialize)]
pub struct Plan {
    moves: Vec<ExpectedMove>,
    bytes: u64,
    seconds: u64,
    /// The reasons for these moves, or for there being none.
    reasons: Vec<String>,
    /// The whole plan as human-readable lines.
    pub lines: Vec<String>,
    /// The error if the rows of a draining replicaset fit nowhere.
    #[serde(skip)]
    pub overflow: Option<Error>,
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

impl Plan {
    /// Returns the expected moves, including those that `op` would cause; `op` is not applied.
    ///
    /// Errors: those that `op` would fail with; `NoLeader`; `NotReady` during an upgrade.
    pub fn preview(node: &'static Node, op: Option<&Op>, deadline: Deadline) -> Result<Plan> {
        if !node.state().has_tiers() {
            return Err(Error::new(Code::NotReady, "placement plans need all instances upgraded"));
        }
        let (mut plan, measured) = super::request_plan(node, op, deadline)?;
        let state = node.state();
        let after = op.map_or_else(|| Ok(State::clone(&state)), |op| super::state_after(&state, op.clone()))?;
        let mut warnings = Vec::new();
        match after.placement.relocation.as_ref().filter(|relocation| relocation.is_before_switch()) {
            Some(_) if state.placement.relocation.is_none() => {
                let shipments = estimate_relocation(node, &after, deadline)?;
                warnings.extend(memory_warnings(&after, &shipments));
                plan.moves.extend(shipments);
            }
            Some(relocation) => plan.moves.push(remaining_transfer(node, &after, relocation, &plan.work, deadline)),
            None => {}
        }
        warnings.extend(plan.overflow.iter().map(|(name, bytes)| {
            format!("warning: {} will stay on {name}: the others have no memory left for moves", mib(*bytes))
        }));
        let limit =
            Some((after.settings.integer_as_usize(Setting::MoveMibPerS) as u64) << 20).filter(|limit| *limit > 0);
        let speed = measured.unwrap_or(BYTES_PER_S).min(limit.unwrap_or(u64::MAX));
        let bytes: u64 = plan.moves.iter().map(|shipment| shipment.bytes).sum();
        let line = |ExpectedMove { from, to, buckets, bytes }: &ExpectedMove| {
            let buckets = buckets
                .map_or_else(String::new, |count| format!(" in {count} bucket{}", if count == 1 { "" } else { "s" }));
            format!("{}{buckets} from {from} to {to}", mib(*bytes))
        };
        let seconds = bytes.div_ceil(speed);
        let total = match plan.moves.is_empty() {
            true => "no moves are planned".into(),
            false => format!("{} in all: about {seconds} s at {}/s", mib(bytes), mib(speed)),
        };
        let work = plan.work.iter().map(|work| format!("{}: {}", work.name, work.why));
        let reasons: Vec<String> =
            work.chain(plan.reasons.into_iter().filter(|_| plan.moves.is_empty())).chain(warnings).collect();
        let overflow = plan
            .overflow
            .iter()
            .find(|(name, _)| after.topology.is_draining(name) && !state.topology.is_draining(name));
        let overflow = overflow.map(|(name, bytes)| {
            let message =
                format!("{} of {name} would fit nowhere: other replicasets have no memory left for moves", mib(*bytes));
            Error::new(Code::LimitExceeded, message).with_hint("add a replicaset first, or expel fewer instances")
        });
        let lines = plan.moves.iter().map(line).chain([total]).chain(reasons.clone()).collect();
        Ok(Plan { moves: plan.moves, bytes, seconds, reasons, lines, overflow })
    }
}

/// Estimates the remainder of a running relocation, which is the first item of `work`. Rows are counted only while its
/// sources have reported no progress, and only if they respond.
fn remaining_transfer(
    node: &'static Node,
    state: &State,
    relocation: &Relocation,
    work: &[PendingWork],
    deadline: Deadline,
) -> ExpectedMove {
    let named = |tiers: &BTreeSet<TierName>| {
        format!("tier {}", tiers.iter().map(TierName::as_str).collect::<Vec<_>>().join(", "))
    };
    let bytes = match work.first().filter(|work| work.bytes_total > 0) {
        Some(work) => work.bytes_total.saturating_sub(work.bytes_done),
        None => estimate_relocation(node, state, deadline).into_iter().flatten().map(|shipment| shipment.bytes).sum(),
    };
    ExpectedMove { from: named(&relocation.from), to: named(&relocation.to), buckets: None, bytes }
}

/// Returns a warning for each destination that lacks memory for this catalog's relocation. Returns none if some rows go
/// to vinyl.
fn memory_warnings(state: &State, shipments: &[ExpectedMove]) -> Vec<String> {
    if state.all_public_tables().any(|table| table.is_relocating() && table.engine == Engine::Vinyl) {
        return Vec::new();
    }
    let known = super::latest_report(state).bytes;
    let shortage = |name: &ReplicasetName| {
        let used = known.get(name).map_or(0, |(used, _)| *used);
        let free_bytes = governor::fill_limit(state.topology.memory_of(name)?).saturating_sub(used);
        let coming = shipments.iter().filter(|one| one.to == name.as_str()).map(|one| one.bytes).sum();
        let warning =
            || format!("warning: {name} has room for {} of {}; the move would wait", mib(free_bytes), mib(coming));
        (coming > free_bytes).then(warning)
    };
    state.topology.replicasets.keys().filter_map(shortage).collect()
}

/// Estimates the bytes that this catalog's relocation would send between each pair of replicasets.
fn estimate_relocation(node: &'static Node, state: &State, deadline: Deadline) -> Result<Vec<ExpectedMove>> {
    let Some(relocation) = &state.placement.relocation else { return Ok(Vec::new()) };
    let tierings: Vec<_> =
        state.all_public_tables().filter_map(|table| Some((table.id, table.location.shadow.as_ref()?))).collect();
    let args = encode(&(tierings, (deadline.left_s() * 1e3) as u64))?;
    let ask = |from: &ReplicasetName| -> Task<Result<Vec<ExpectedMove>>> {
        let (from, master, args) = (from.to_string(), state.topology.tenure(from), args.clone());
        Box::new(move || {
            let master = master
                .ok_or_else(|| Error::new(Code::NoMaster, format!("replicaset {from} has no master just now")))?;
            let bytes: BTreeMap<String, u64> =
                decode(&node.request(&master.instance, estimate::ESTIMATE_RPC, &args, deadline)?)?;
            Ok(bytes
                .into_iter()
                .map(|(to, bytes)| ExpectedMove { from: from.clone(), to, buckets: None, bytes })
                .collect())
        })
    };
    let answers = concurrently::run(
        "pico_leavers",
        FIBERS_MAX,
        state.bucket_owners_in(&relocation.from).into_iter().map(ask).collect(),
    )?;
    Ok(answers.into_iter().collect::<Result<Vec<_>>>()?.concat())
}
