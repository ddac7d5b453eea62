//! Executes the governor's steps: local proposals, and RPCs to instances.
//!
//! A handler leaves its result in the instance's `LocalStatus`, and the next report takes it to the leader. All these
//! RPCs are idempotent.

use super::{APPLY_SCHEMA_RPC, draining};
use crate::host::{Call, Deadline, WaitOutcome, failpoint};
use crate::node::Node;
use crate::node::propose;
use crate::replication::history;
use crate::schema::build::build;
use governor::Step;
use model::msgpack::*;
use model::{Code, Error, InstanceName, Result};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long one step may take; the governor plans again in any case.
const STEP_TIMEOUT_MS: u64 = 5_000;
/// The timeout of a leadership transfer; Raft abandons the attempt at about the same time.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

pub fn execute(node: &'static Node, step: &Step) -> Result<()> {
    if let Step::Propose(entry) = step {
        draining::drain_before(node, &entry.op);
    }
    let deadline = Deadline::after_ms(STEP_TIMEOUT_MS);
    match step {
        // Never forward to a new leader: it makes its own plan from its own observations.
        Step::Propose(entry) => match propose::propose_as_leader(node, entry.to_bytes()?, deadline) {
            // Another change came first; the next plan will see it.
            Err(error) if error.code == Code::Conflict => Ok(()),
            other => other.map(drop),
        },
        Step::ChangeMembership { voters, learners } => {
            let (voters, learners) = (voters.iter().copied().collect(), learners.iter().copied().collect());
            node.raft.change_members(voters, learners, deadline)
        }
        Step::TransferLeadership { to } => {
            node.raft.transfer_leader(*to);
            // Wait for the transfer, or the step would be planned again before any message is sent.
            let until = deadline.min(Deadline::after(TRANSFER_TIMEOUT));
            while node.raft.is_leader() && node.raft.changed.wait(until) == WaitOutcome::Woken {}
            Ok(())
        }
        Step::ConfigureReplication { replicaset, term, instance, peers } => node.request_discarding_result(
            instance,
            history::FOLLOW_RPC,
            &history::encode_follow_args(replicaset, *term, peers),
            deadline,
        ),
        Step::Fence { replicaset, term, instances, reach } => {
            let args = history::encode_fence_args(replicaset, *term, reach.as_ref())?;
            invoke_all(node, instances, history::FENCE_RPC, &args, deadline)
        }
        Step::ApplySchema { id, instances } => {
            let mut args = Vec::new();
            write_array_len(&mut args, 2);
            write_uint(&mut args, *id);
            write_uint(&mut args, node.state().version);
            invoke_all(node, instances, APPLY_SCHEMA_RPC, &args, deadline)
        }
    }
}

/// Calls an RPC on several instances concurrently and returns the first error.
fn invoke_all(
    node: &'static Node,
    names: &BTreeSet<InstanceName>,
    rpc: &'static str,
    args: &[u8],
    deadline: Deadline,
) -> Result<()> {
    let tasks: Vec<crate::host::concurrently::Task<Result<()>>> = names
        .iter()
        .map(|name| {
            let (name, args) = (name.clone(), args.to_vec());
            let task = move || node.request_discarding_result(&name, rpc, &args, deadline);
            Box::new(task) as crate::host::concurrently::Task<Result<()>>
        })
        .collect();
    let fibers_max = tasks.len();
    crate::host::concurrently::run("pico_ask", fibers_max, tasks)?.into_iter().collect()
}

/// `picodata.peer.apply_schema(id[, version])`: a master applies a pending change, and a replica waits for it to
/// arrive. `version` is the catalog version at which the leader decided which of the two this instance is.
pub fn serve_apply_schema(call: &mut Call<'_>) -> Result<()> {
    let node = super::node()?;
    let mut reader = Reader::new(call.args());
    let count = reader.array_len()?;
    let id = reader.uint()?;
    let planned_at = if count > 1 { Some(reader.uint()?) } else { None };
    let deadline = Deadline::after_ms(STEP_TIMEOUT_MS);
    let pending = node.wait_for(deadline, "the schema change", |state| {
        if state.schema.is_finished(id) { Some(None) } else { state.schema.pending.find(id).cloned().map(Some) }
    })?;
    let Some(pending) = pending else { return Ok(()) };
    failpoint::trigger("schema.asked");
    if let Some(version) = planned_at {
        check_role(node, version, deadline)?;
    }
    let outcome = match build(node, &pending, deadline) {
        Ok(()) => None,
        // A transient error does not reject the change: the leader retries.
        Err(error) if error.code.is_retryable() => return Err(error),
        Err(error) => Some(model::abort_reason::from_error(&error)),
    };
    failpoint::trigger("schema.built");
    node.status.schema.borrow_mut().insert(id, outcome);
    node.status.schema.borrow_mut().retain(|id, _| node.state().schema.pending.has(*id));
    node.status.changed.notify_all();
    Ok(())
}

/// Checks that this instance's replicaset has not changed since the catalog version of the governor's request.
///
/// Errors: `Conflict` when the replicaset may have had another master at this version; `Timeout`.
fn check_role(node: &Node, version: u64, deadline: Deadline) -> Result<()> {
    node.wait_for(deadline, "the leader's catalog", |state| (state.version >= version).then_some(()))?;
    let topology = &node.state().topology;
    let is_same = topology.replicaset(&topology.instance(&node.me.name)?.replicaset)?.version <= version;
    let message = "the replicaset has changed since the governor sent this request";
    if is_same { Ok(()) } else { Err(Error::new(Code::Conflict, message)) }
}
