//! Graceful shutdown of an instance. Running work gets `role_drain_s` to finish, and other instances take over.
//!
//! ```text
//! Draining   the instance refuses its own clients and claims no tasks; it still serves other instances
//!            the open transactions of its clients go on for `drain_timeout_ms`
//! Paused     it refuses new programs until the running ones have ended; then it hands its replicaset over
//!            compute tasks finish, or go back to their queues
//! Closed     other instances are told to send nothing more; roles and procedures stop; the last requests are answered
//! ```

use crate::admin::topology;
use crate::host::drain::{self, Phase};
use crate::host::lua::{internal, watchdog};
use crate::host::{Deadline, WaitOutcome, clock, fiber};
use crate::interactive;
use crate::local::notes;
use crate::node::{self, Node};
use crate::notifications;
use crate::query::fragments;
use crate::roles;
use crate::router::stopping;
use crate::storage::transactions::draining;
use crate::tasks;
use catalog::{Setting, State};
use consensus::{FollowerProgress, FollowerState};
use model::{Code, Error, RaftId, Result};
use std::time::{Duration, Instant};
use wire::message::encode;

/// The timeouts for handing over the replicaset and the Raft leadership.
const REPLICASET_MS: u64 = 3_000;
const RAFT_MS: u64 = 1_000;
/// The minimum time for each later shutdown step, even when `role_drain_s` is used up.
const STEP: Duration = Duration::from_secs(1);
const ROLES_MS: u64 = 2_000;
const RELEASE_MS: u64 = 3_000;
/// The part of the shutdown timeout that no setting decides; more than all later shutdown steps take.
/// docs/operating.md and the systemd unit depend on it.
const MARGIN_S: usize = 20;

/// Starts tracking running work, and keeps Tarantool's timeout for shutdown triggers above the time that a shutdown may
/// take. Since 2.8 that timeout is 3 s by default, and it is read before the first trigger runs.
pub fn prepare(node: &'static Node) -> Result<()> {
    drain::start()?;
    let follow = move || -> Result<()> {
        loop {
            let known_s = timeout_s(&node.state());
            internal::BOX_CFG.call_msgpack("set_shutdown_timeout", &encode(&[known_s])?)?;
            node.wait_for(Deadline::NEVER, "role_drain_s", |state| (timeout_s(state) != known_s).then_some(()))?;
        }
    };
    let run = move || {
        if let Some(error) = follow().err().filter(|error| error.code != Code::Cancelled) {
            log::error!("Tarantool's shutdown timeout does not follow role_drain_s: {error}");
        }
    };
    fiber::spawn("pico_shutdown_timeout", run).map(drop)
}

fn timeout_s(state: &State) -> usize {
    drain_s(state) + draining::duration_ms_max(state).div_ceil(1_000) as usize + MARGIN_S
}

fn drain_s(state: &State) -> usize {
    state.settings.integer_as_usize(Setting::RoleDrainS)
}

/// Runs the shutdown; returns when the process may exit. Calls `end_idle_sessions` when the time for open transactions
/// is over. Yields.
pub fn run(end_idle_sessions: fn()) -> Result<()> {
    let node = node::get()?;
    // An offline or expelled instance does not wait for running work: the cluster has given that to others.
    let drain_s = if node.is_online(&node.state()) { drain_s(&node.state()) } else { 0 };
    let deadline = Deadline::after_ms(drain_s as u64 * 1_000);
    log::info!("stopping: running work has {drain_s} s to finish");
    drain::set_phase(Phase::Draining);
    tasks::wake();
    interactive::stopping::drain(deadline.min(Deadline::after_ms(draining::timeout_ms(&node.state()))));
    end_idle_sessions();
    if let Some(computes) = tasks::compute::pool().filter(|pool| pool.is_busy(Deadline::after(STEP))) {
        // Step down before waiting for compute tasks: a process supervisor may kill the process before they finish.
        step_down(node, deadline);
        drain::set_phase(Phase::Draining);
        tasks::wake();
        computes.await_idle(deadline);
        computes.interrupt_and_requeue_all(Deadline::after_ms(RELEASE_MS));
    }
    step_down(node, deadline);

    let notify = || stopping::notify_online_instances(node, Deadline::after(STEP));
    let notified = if node.master_term().is_some() { draining::drain_and_close(deadline, notify) } else { notify() };
    drain::set_phase(Phase::Closed);
    if let Err(error) = roles::shut_down(deadline.max(Deadline::after_ms(ROLES_MS))) {
        log::warn!("stopping: {error}");
    }
    watchdog::close_all_program_groups();
    drain::await_running(Deadline::after(STEP), || true);
    if let Err(error) = notifications::close(Deadline::after(STEP)) {
        log::warn!("stopping: {error}");
    }
    node::propose::await_forwarded(deadline);
    hand_raft_over(node);
    stopping::await_responses_delivered(node, notified, Deadline::after(STEP));
    notes::write_number(notes::SHUTDOWN_TIME_KEY, clock::wall_us().unsigned_abs())
}

/// Lets running calls finish, and hands the replicaset and Raft's leadership over. New programs stay refused.
fn step_down(node: &Node, deadline: Deadline) {
    if !finish_calls(deadline.max(Deadline::after(STEP))) {
        log::warn!("stopping: some calls are still running after role_drain_s, and will be interrupted");
    }
    if let Err(error) = hand_replicaset_over(node) {
        log::warn!("this instance is stopping without handing over its replicaset: {error}");
    }
    hand_raft_over(node);
}

/// Waits for a point at which no program is running, and stays paused there. Returns false if the deadline comes first.
///
/// Callers on other instances wait during a pause, so it is kept short: long calls finish while new ones are still
/// accepted, and a pause lasts only a little longer than those took. The limit also prevents a deadlock when a running
/// call waits for a refused one.
fn finish_calls(deadline: Deadline) -> bool {
    loop {
        let (began, fragments) = (Instant::now(), fragments::running_query_keys());
        drain::await_running(deadline, || !fragments.iter().any(fragments::is_fragment_running));
        drain::set_phase(Phase::Paused);
        let has_finished = drain::await_running(deadline.min(Deadline::after(began.elapsed() + STEP)), || true);
        if has_finished || deadline.has_passed() || fiber::is_cancelled() {
            return has_finished;
        }
        drain::set_phase(Phase::Draining);
        tasks::wake();
    }
}

/// Hands the replicaset over, retrying while another online member may soon be in sync, as after a change of master.
fn hand_replicaset_over(node: &Node) -> Result<()> {
    let deadline = Deadline::after_ms(REPLICASET_MS);
    loop {
        match try_to_hand_over(node, deadline) {
            Err(error) if error.code == Code::Conflict && node.raft.changed.wait(deadline) == WaitOutcome::Woken => {}
            outcome => return outcome,
        }
    }
}

fn try_to_hand_over(node: &Node, deadline: Deadline) -> Result<()> {
    let state = node.state();
    let Some(record) = state.topology.instances.get(&node.me.name).filter(|record| record.is_online()) else {
        return Ok(());
    };
    let Some(replicaset) = state.topology.replicasets.get(&record.replicaset) else { return Ok(()) };
    let is_other = |other: &&catalog::Instance| other.name != node.me.name && other.is_online();
    let mut others = state.topology.members(&replicaset.name).filter(is_other).peekable();
    if replicaset.master.as_ref() != Some(&node.me.name) || others.peek().is_none() {
        return Ok(());
    }
    if !others.any(|other| replicaset.in_sync.contains(&other.name)) {
        return Err(Error::new(Code::Conflict, "no other member is in sync"));
    }
    let master = topology::switch_master(node, &replicaset.name, None, topology::SwitchoverCause::Shutdown, deadline)?;
    log::info!("{master} has taken over as master from this stopping instance");
    Ok(())
}

fn hand_raft_over(node: &Node) {
    let deadline = Deadline::after_ms(RAFT_MS);
    let successor = await_successor(node, deadline).inspect(|successor| node.raft.transfer_leader(*successor));
    // Stay until proposals finish, also forwarded ones, because their callers learn the outcome only from here, and
    // until the next leader is known, which the others learn at about the same time.
    let knows_next_leader = || !node.raft.is_leader() && node.raft.status().leader.is_some();
    let is_needed = || node.raft.is_proposing() || successor.is_some() && !knows_next_leader();
    while is_needed() && node.raft.changed.wait(deadline) == WaitOutcome::Woken {}
    // Yield, so that pending responses are sent: that happens at the end of an event loop iteration.
    fiber::sleep_zero();
}

/// Returns the voter that should lead next; None if there is none, or if this instance does not lead.
///
/// Each quorum check marks all followers as inactive until their next responses, so this may wait for one.
fn await_successor(node: &Node, deadline: Deadline) -> Option<RaftId> {
    while node.raft.is_leader() {
        let status = node.raft.status();
        let is_fit = |follower: &&FollowerProgress| {
            follower.state == FollowerState::Replicate && status.membership.voters.contains(&follower.raft_id)
        };
        let best = status.followers.iter().filter(is_fit).max_by_key(|it| (it.is_active, it.matched))?;
        if best.is_active {
            return Some(best.raft_id);
        }
        if node.raft.changed.wait(deadline) != WaitOutcome::Woken {
            break;
        }
    }
    None
}
