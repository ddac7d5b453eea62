//! Checks that this instance's rows belong to its replicaset's history, and controls which members it replicates from.
//!
//! An instance records the last term in which it was master or followed the master. Before it follows the master of a
//! later term, it stops replicating and compares its vector clock with the switch points since then. If it has rows
//! past one of them it has diverged: it follows no member, never becomes ready, and rejoins without data as soon as it
//! is not a Raft voter (`rejoin`). At startup it requests the history from other instances before it loads its rows
//! (`request`, `start::early`).
//!
//! Replication can also stop because a row could not be read or applied. Tarantool does not retry; this module restarts
//! it, and an instance that keeps failing also rejoins without data.

mod follow;
mod rejoin;
mod request;

use crate::host::lua::internal;
use crate::host::{Deadline, FiberMutex, WorkSignal, clock, failpoint, fiber};
use crate::local::notes;
use crate::local::{folder, restart};
use crate::node::Node;
use boot::LastFollowedMaster;
use catalog::{Replicaset, State};
use model::{Code, Error, Result};
use replication::MemberPosition;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use follow::stop_following;
pub use follow::{
    CLUSTER_SPACE, FENCE_RPC, FOLLOW_RPC, FREE_REPLICA_IDS_RPC, encode_fence_args, encode_follow_args,
    free_replica_ids, replica_ids, serve_fence, serve_follow, serve_free_replica_ids,
};
pub use request::{HISTORY_RPC, HistoryRequest, HistoryResponse, serve_history};

/// Maximum consecutive restarts of replication before the instance rejoins without data, and the pause between them.
const REPAIRS_MAX: u32 = 5;
const REPAIR_PAUSE_S: f64 = 0.5;
/// Tarantool's messages for a full disk or full memory. Rejoining would not help: a full copy would not fit either.
/// The second is for a row that reaches the WAL while an earlier failed write is being rolled back.
const OUT_OF_SPACE: [&str; 3] = ["Failed to write to disk", "WAL has a rollback in progress", "Failed to allocate"];
/// Tarantool's message when the master's WAL no longer reaches back to this instance's rows. Retrying cannot help.
const LOG_GAP: &str = "Missing .xlog file";
/// Tarantool's messages, before and from 2.11, when the master refuses a secret that a rotation has replaced. They say
/// nothing about the rows either.
const WRONG_SECRET: [&str; 2] = ["Incorrect password", "credentials are invalid"];
/// A pause after something went wrong.
const ERROR_PAUSE_S: f64 = 0.1;

struct Lineage {
    /// The last term in which this instance was master or followed the master.
    last_term: Cell<u64>,
    /// The reason why this instance has diverged, if it has.
    divergence: RefCell<Option<String>>,
    /// Whether the divergence is caused by rows in the local WAL, and so would be found again after a restart.
    has_diverged_wal: Cell<bool>,
    /// The number of instances in the catalog at its last change.
    members: Cell<usize>,
    /// The number of WAL rows that this instance had written itself, as of its last report to the governor as a
    /// replica.
    own_rows: Cell<u64>,
    /// The content of the file of the last followed master in the data folder.
    followed: RefCell<Option<LastFollowedMaster>>,
    /// Serializes changes to the replication sources.
    work: Rc<FiberMutex>,
    /// The error that stopped replication, the number of consecutive restarts, and the time of the next one.
    failure: RefCell<Option<String>>,
    repairs: Cell<u32>,
    repair_at_s: Cell<f64>,
    due: WorkSignal,
}

tx_local! {
    static LINEAGE: OnceCell<&'static Lineage> = const { OnceCell::new() };
}

/// Initializes divergence tracking with the last master term that this instance saw. `joined_in` is the term of the
/// master that its data was copied from, if any.
pub fn open(joined_in: u64) -> Result<()> {
    let lineage = Lineage {
        last_term: Cell::new(notes::read_number(notes::SEEN_TERM_KEY)?.max(joined_in)),
        divergence: RefCell::new(None),
        has_diverged_wal: Cell::new(false),
        members: Cell::new(0),
        own_rows: Cell::new(0),
        followed: RefCell::new(None),
        work: FiberMutex::new("another change of replication")?,
        failure: RefCell::new(None),
        repairs: Cell::new(0),
        repair_at_s: Cell::new(0.0),
        due: WorkSignal::new()?,
    };
    LINEAGE
        .with(|cell| cell.set(Box::leak(Box::new(lineage))))
        .map_err(|_| Error::internal("the instance is started twice"))
}

fn get() -> Result<&'static Lineage> {
    LINEAGE
        .with(|cell| cell.get().copied())
        .ok_or_else(|| Error::new(Code::NotReady, "this instance has not loaded its history of master changes yet"))
}

/// Whether this instance has diverged: it has rows that its replicaset discarded in a change of master.
pub fn is_diverged() -> bool {
    get().is_ok_and(Lineage::is_diverged)
}

/// Wakes the fiber that checks for divergence.
pub fn wake(node: &Node) {
    if let Ok(lineage) = get() {
        lineage.due.wake();
        // Also wake the fiber if it has already found a divergence: it then waits on this event, possibly for the
        // incarnation to be registered.
        node.raft.changed.notify_all();
    }
}

/// Records how many rows this replica has written itself. Called with each report; a change triggers a divergence
/// check.
pub fn record_own_lsn(count: u64) {
    get().into_iter().filter(|lineage| lineage.own_rows.replace(count) != count).for_each(|lineage| lineage.due.wake());
}

/// Records the state of the replication link to the master: connected, or stopped with an error. Called with each
/// report.
pub fn record_upstream_status(is_connected: bool, failure: Option<&str>) {
    let Ok(lineage) = get() else { return };
    if is_connected {
        lineage.repairs.set(0);
        return;
    }
    if let Some(failure) = failure.filter(|_| clock::now_s() >= lineage.repair_at_s.get()) {
        lineage.repair_at_s.set(clock::now_s() + REPAIR_PAUSE_S);
        *lineage.failure.borrow_mut() = Some(failure.to_owned());
        lineage.due.wake();
    }
}

impl Lineage {
    fn is_diverged(&self) -> bool {
        self.divergence.borrow().is_some()
    }
}

/// Durably records that this instance is, or follows, the master of a term. Must precede any write in that term.
fn record_term(node: &Node, term: u64) -> Result<()> {
    let seen = &get()?.last_term;
    if term > seen.get() {
        // Write the file first: at the next start it may have a later term than the data, but not an earlier one.
        save_followed(node, term)?;
        notes::write_number(notes::SEEN_TERM_KEY, term)?;
        seen.set(term);
    }
    Ok(())
}

/// Writes the term and the other members' addresses to the file of the last followed master. If that fails the file is
/// deleted: it only speeds up the next start.
fn save_followed(node: &Node, term: u64) -> Result<()> {
    let state = node.state();
    let others = state
        .topology
        .instances
        .values()
        .filter(|other| other.name != node.me.name && other.is_staying_in_replicaset());
    let members = others.filter_map(|other| other.address.parse().ok()).collect();
    let followed = LastFollowedMaster { term: term.max(get()?.last_term.get()), machine: restart::boot_id()?, members };
    if get()?.followed.borrow().as_ref() == Some(&followed) {
        return Ok(());
    }
    // The file is not synced, so this is fast, and it happens once per change of master.
    let path = restart::data_folder()?;
    if let Err(error) = folder::save_followed_master(&path, &followed) {
        log::warn!("lineage: {error}");
        *get()?.followed.borrow_mut() = None;
        return folder::delete_followed_master(&path);
    }
    *get()?.followed.borrow_mut() = Some(followed);
    Ok(())
}

/// Starts the fiber that looks for diverged rows when the replicaset has changed its master.
pub fn start(node: &'static Node) -> Result<()> {
    let lineage = get()?;
    fiber::spawn("pico_lineage", move || {
        while !fiber::is_cancelled() {
            if let Err(error) = handle_divergence(node) {
                log::error!("lineage: {error}");
                fiber::sleep(ERROR_PAUSE_S);
                continue;
            }
            if lineage.is_diverged() {
                // A diverged instance waits to stop being a Raft voter, which can happen without a catalog change.
                node.raft.changed.wait(Deadline::NEVER);
                continue;
            }
            lineage.due.wait();
        }
    })
    .map(drop)
}

/// Triggers a divergence check if a catalog change requires one.
pub fn on_catalog_change(node: &'static Node, state: &State) {
    let Ok(lineage) = get() else { return };
    let is_past =
        replicaset(node, state).is_some_and(|replicaset| replicaset.history.has_switch_after(lineage.last_term.get()));
    let members = state.topology.instances.len();
    if lineage.members.replace(members) != members || is_past || is_being_transferred(node, state) {
        lineage.due.wake();
    }
}

/// Whether this instance is being transferred to another replicaset, which is handled like divergence. The UUID is
/// compared because a joining instance's catalog may still describe its former data.
fn is_being_transferred(node: &Node, state: &State) -> bool {
    state.topology.instances.get(&node.me.name).is_some_and(|me| me.uuid == node.me.uuid && me.transfer.is_some())
}

/// Checks whether this instance has diverged; if so, stops replication and rejoins when possible.
fn handle_divergence(node: &'static Node) -> Result<()> {
    // Until the cluster has registered this incarnation, the catalog on disk may be far out of date.
    if node.status.incarnation.get() == 0 {
        return Ok(());
    }
    if is_being_transferred(node, &node.state()) && !get()?.is_diverged() {
        log::warn!("the cluster wants instance {} in another replicaset", node.me.name);
        get()?.divergence.replace(Some("it was set free".into()));
    }
    if !get()?.is_diverged() {
        get()?.work.run(Deadline::NEVER, || save_followed(node, 0))?;
        repair(node)?;
    }
    if !get()?.is_diverged() {
        match check(node) {
            // Divergence is handled below.
            Err(error) if error.code == Code::Conflict => {}
            other => drop(other?),
        }
    }
    if get()?.is_diverged() {
        get()?.work.run(Deadline::NEVER, || stop_following(node, 0))?;
        rejoin::begin_if_possible(node)?;
    }
    Ok(())
}

/// Restarts replication if it has stopped with an error.
fn repair(node: &'static Node) -> Result<()> {
    let lineage = get()?;
    let Some(failure) = lineage.failure.take() else { return Ok(()) };
    // Only an error from the actual master says anything about the local rows.
    match follow::is_master_address_current(node) {
        Some(true) => {}
        // The address is no longer the master's, so stop replicating; the leader will send `follow` again.
        Some(false) => return lineage.work.run(Deadline::NEVER, || stop_following(node, 0)),
        // The master's identity is unknown, so do nothing; the next report to the governor records the replication
        // error again.
        None => return Ok(()),
    }
    // A change of a space fails while this replica builds an index of it, and succeeds afterwards.
    if !node.schema_work.is_busy() && !OUT_OF_SPACE.iter().chain(&WRONG_SECRET).any(|words| failure.contains(words)) {
        lineage.repairs.set(lineage.repairs.get() + 1);
    }
    if lineage.repairs.get() > REPAIRS_MAX || failure.contains(LOG_GAP) {
        return force_rejoin(node, failure);
    }
    log::warn!("replication from the master has stopped; restarting it: {failure}");
    lineage.work.run(Deadline::NEVER, || follow::restart_following(node))
}

/// Makes this instance rejoin without data, because it cannot replay its master's WAL.
pub fn force_rejoin(node: &Node, failure: String) -> Result<()> {
    log::error!("this instance cannot follow its master: {failure}; it rejoins without data");
    get()?.divergence.replace(Some(failure));
    node.status.changed.notify_all();
    wake(node);
    Ok(())
}

/// Returns this instance's vector clock, after checking it against the replicaset's history.
///
/// Errors: `Conflict` when the instance has diverged; it stays marked as diverged.
fn check(node: &Node) -> Result<MemberPosition> {
    let kept = local_position()?;
    let state = node.state();
    let Some(replicaset) = replicaset(node, &state) else { return Ok(kept) };
    let is_master = replicaset.master.as_ref() == Some(&node.me.name);
    let (history, seen) = (&replicaset.history, get()?.last_term.get());
    let divergence = history.divergence(seen, &kept.clock).or_else(|| history.writes_after_demotion(seen, &kept));
    match divergence.filter(|_| !is_master) {
        None => Ok(kept),
        Some(divergence) => {
            if !get()?.is_diverged() {
                log::error!(
                    "this instance has diverged, with rows that were never acknowledged: {divergence}; \
                     it rejoins without data"
                );
            }
            Err(mark_diverged(node, divergence.to_string()))
        }
    }
}

/// Marks this instance as diverged because of rows in its WAL, which the next incarnation would find too. Returns the
/// error to report.
fn mark_diverged(node: &Node, reason: String) -> Error {
    let error = Error::new(Code::Conflict, format!("instance \"{}\" has diverged: {reason}", node.me.name));
    if let Ok(lineage) = get() {
        *lineage.divergence.borrow_mut() = Some(reason);
        lineage.has_diverged_wal.set(true);
        node.status.changed.notify_all();
        wake(node);
    }
    error
}

fn replicaset<'a>(node: &Node, state: &'a State) -> Option<&'a Replicaset> {
    let record = state.topology.instances.get(&node.me.name)?;
    state.topology.replicasets.get(&record.replicaset)
}

/// This instance's replica id and vector clock.
pub fn local_position() -> Result<MemberPosition> {
    let answer = internal::REPLICATION.call_msgpack("clock", &[0x90])?;
    let (number, clock) =
        rmp_serde::from_slice(&answer).map_err(|e| Error::internal(format!("cannot decode box.info.vclock: {e}")))?;
    Ok(MemberPosition::new(number, clock))
}

/// Prepares this instance to accept writes as the master of a term: stops replication and records the term.
pub fn become_master(node: &Node, term: u64) -> Result<()> {
    get()?.work.run(Deadline::NEVER, || {
        failpoint::trigger("lead.begins");
        stop_following(node, term)?;
        record_term(node, term)?;
        failpoint::trigger("lead.noted");
        Ok(())
    })
}
