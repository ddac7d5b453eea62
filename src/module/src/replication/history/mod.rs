//! Whether this instance's rows are a part of its replicaset's history, and which members it may follow for that.
//!
//! An instance notes the last term whose master it followed or was. Before it follows the master of a later term it
//! stops following any member, and compares its rows with what the changes of master since then have kept. When it has
//! others it has diverged (`stray`): it follows no member, is never ready, and rejoins without data as soon as it has
//! no vote (`rejoin`). At a start it asks the others for the changes of master before it reads its rows (`question`,
//! `start::early`).
//!
//! Following can also end because a row could not be read or applied. Tarantool leaves it at that; here it is started
//! again, and an instance that fails again and again rejoins without data too.

mod follow;
mod question;
mod rejoin;

use crate::host::setup;
use crate::host::{Deadline, Due, Exclusive, clock, failpoint, fiber};
use crate::local::notes;
use crate::local::{folder, restart};
use crate::node::Node;
use boot::Followed;
use catalog::{Replicaset, State};
use model::{Code, Error, Result};
use replication::Kept;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use follow::follow_nobody;
pub use follow::{
    FENCE_DOOR, FOLLOW_DOOR, ROOM_DOOR, SPACE_OF_MEMBERS, fence_args, follow_args, make_room, numbers, serve_fence,
    serve_follow, serve_make_room,
};
pub use question::{HISTORY_DOOR, HistoryAnswer, HistoryRequest, serve_history};

/// How often following is started again in a row, with which pause, before the instance rejoins without data.
const REPAIRS_MAX: u32 = 5;
const REPAIR_PAUSE_S: f64 = 0.5;
/// What Tarantool says where there is no room for a row: a copy of all rows would not find any either.
const OUT_OF_ROOM: [&str; 2] = ["Failed to write to disk", "Failed to allocate"];
/// What it says when the master's log does not reach back to the rows that are here: no other attempt finds more.
const LOG_GAP: &str = "Missing .xlog file";
/// A pause after something went wrong.
const REST_S: f64 = 0.1;

struct Lineage {
    /// The last term whose master this instance followed or was.
    seen: Cell<u64>,
    /// Why its rows are not of the replicaset's history.
    stray: RefCell<Option<String>>,
    /// Whether that is so because of rows in its log, which the next incarnation would find too.
    has_tail: Cell<bool>,
    /// How many instances the catalog knew at its last change.
    members: Cell<usize>,
    /// How many rows it had written itself at its last report as a replica.
    own_rows: Cell<u64>,
    /// What the note beside the storage says.
    followed: RefCell<Option<Followed>>,
    /// Changes of which members it follows, one at a time.
    work: Rc<Exclusive>,
    /// Why following has ended, while it should go on; how often in a row that was, and when it is started again.
    failure: RefCell<Option<String>>,
    repairs: Cell<u32>,
    repair_at_s: Cell<f64>,
    due: Due,
}

thread_local! {
    static LINEAGE: OnceCell<&'static Lineage> = const { OnceCell::new() };
}

/// Reads the note. `joined_in` is the term of the master that the data was copied from, if it was.
pub fn open(joined_in: u64) -> Result<()> {
    let lineage = Lineage {
        seen: Cell::new(notes::read_number(notes::SEEN_KEY)?.max(joined_in)),
        stray: RefCell::new(None),
        has_tail: Cell::new(false),
        members: Cell::new(0),
        own_rows: Cell::new(0),
        followed: RefCell::new(None),
        work: Exclusive::new("another change of replication")?,
        failure: RefCell::new(None),
        repairs: Cell::new(0),
        repair_at_s: Cell::new(0.0),
        due: Due::new()?,
    };
    LINEAGE
        .with(|cell| cell.set(Box::leak(Box::new(lineage))))
        .map_err(|_| Error::internal("the instance is started twice"))
}

fn get() -> Result<&'static Lineage> {
    LINEAGE
        .with(|cell| cell.get().copied())
        .ok_or_else(|| Error::new(Code::NotReady, "this instance has no history yet"))
}

/// Whether this instance has rows that are not of its replicaset's history.
pub fn is_stray() -> bool {
    get().is_ok_and(Lineage::is_stray)
}

/// Has the fiber look whether the rows are still of the history.
pub fn wake(node: &Node) {
    if let Ok(lineage) = get() {
        lineage.due.wake();
        // Where it waits once the instance has diverged, which may be found before the incarnation is known.
        node.raft.changed.notify_all();
    }
}

/// How many rows a replica has written itself, seen with each report. More than before have to be looked at.
pub fn saw_own_rows(count: u64) {
    get().into_iter().filter(|lineage| lineage.own_rows.replace(count) != count).for_each(|lineage| lineage.due.wake());
}

/// How the link to the master is, seen with each report: whether it stands, or why it has ended for good.
pub fn saw_link(stands: bool, failure: Option<&str>) {
    let Ok(lineage) = get() else { return };
    if stands {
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
    fn is_stray(&self) -> bool {
        self.stray.borrow().is_some()
    }
}

/// Notes that this instance follows, or is, the master of a term; on disk before anything comes of it.
fn note(node: &Node, term: u64) -> Result<()> {
    let seen = &get()?.seen;
    if term > seen.get() {
        // The next start may know of a later term than the data does, not of an earlier one.
        keep_followed(node, term)?;
        notes::write_number(notes::SEEN_KEY, term)?;
        seen.set(term);
    }
    Ok(())
}

/// Has the note beside the storage say this term, and where the other members are now. Where it can not be written
/// there is none: it is a shortcut of the next start.
fn keep_followed(node: &Node, term: u64) -> Result<()> {
    let state = node.state();
    let others = state.topology.instances.values().filter(|other| other.name != node.me.name && other.stays());
    let members = others.filter_map(|other| other.address.parse().ok()).collect();
    let followed = Followed { term: term.max(get()?.seen.get()), machine: restart::machine()?, members };
    if get()?.followed.borrow().as_ref() == Some(&followed) {
        return Ok(());
    }
    // Not synced, so it takes no longer than the calls; once for each change of master.
    let path = restart::data_folder()?;
    if let Err(error) = folder::keep_followed(&path, &followed) {
        log::warn!("lineage: {error}");
        *get()?.followed.borrow_mut() = None;
        return folder::forget_followed(&path);
    }
    *get()?.followed.borrow_mut() = Some(followed);
    Ok(())
}

/// Starts the fiber that looks for diverged rows when the replicaset has changed its master.
pub fn start(node: &'static Node) -> Result<()> {
    let lineage = get()?;
    fiber::spawn("pico_lineage", move || {
        while !fiber::is_cancelled() {
            if let Err(error) = look(node) {
                log::error!("lineage: {error}");
                fiber::sleep(REST_S);
                continue;
            }
            if lineage.is_stray() {
                // Whether it has a vote changes without a change of the catalog.
                node.raft.changed.wait(Deadline::NEVER);
                continue;
            }
            lineage.due.wait();
        }
    })
    .map(drop)
}

/// The catalog changed.
pub fn on_change(node: &'static Node, state: &State) {
    let Ok(lineage) = get() else { return };
    let is_past = replicaset(node, state).is_some_and(|replicaset| replicaset.history.is_past(lineage.seen.get()));
    let members = state.topology.instances.len();
    if lineage.members.replace(members) != members || is_past || is_set_free(node, state) {
        lineage.due.wake();
    }
}

/// Such an instance goes the way of one that has diverged. A newcomer's catalog may still be about its former data.
fn is_set_free(node: &Node, state: &State) -> bool {
    state.topology.instances.get(&node.me.name).is_some_and(|me| me.uuid == node.me.uuid && me.transfer.is_some())
}

/// Looks whether this instance has diverged, and does what is to be done about it then.
fn look(node: &'static Node) -> Result<()> {
    // Before the cluster has counted this incarnation, the catalog on disk may be long past.
    if node.facts.incarnation.get() == 0 {
        return Ok(());
    }
    if is_set_free(node, &node.state()) && !get()?.is_stray() {
        log::warn!("the cluster wants instance {} in another replicaset", node.me.name);
        get()?.stray.replace(Some("it was set free".into()));
    }
    if !get()?.is_stray() {
        get()?.work.run(Deadline::NEVER, || keep_followed(node, 0))?;
        repair(node)?;
    }
    if !get()?.is_stray() {
        match check(node) {
            // What is to be done about it follows.
            Err(error) if error.code == Code::Conflict => {}
            other => drop(other?),
        }
    }
    if get()?.is_stray() {
        get()?.work.run(Deadline::NEVER, || follow_nobody(node, 0))?;
        rejoin::begin_if_possible(node)?;
    }
    Ok(())
}

/// Starts following again where that has ended.
fn repair(node: &'static Node) -> Result<()> {
    let lineage = get()?;
    let Some(failure) = lineage.failure.take() else { return Ok(()) };
    // Only a failure with the master itself says something about the rows here.
    match follow::is_master_there(node) {
        Some(true) => {}
        // The leader names the master again.
        Some(false) => return lineage.work.run(Deadline::NEVER, || follow_nobody(node, 0)),
        // The next report brings the failure back.
        None => return Ok(()),
    }
    if !OUT_OF_ROOM.iter().any(|words| failure.contains(words)) {
        lineage.repairs.set(lineage.repairs.get() + 1);
    }
    if lineage.repairs.get() > REPAIRS_MAX || failure.contains(LOG_GAP) {
        return give_up(node, failure);
    }
    log::warn!("following the master has ended and is begun again: {failure}");
    lineage.work.run(Deadline::NEVER, || follow::again(node))
}

/// Has this instance rejoin without data, because it can not get through its master's log.
pub fn give_up(node: &Node, failure: String) -> Result<()> {
    log::error!("this instance can not follow its master: {failure}; it rejoins without data");
    get()?.stray.replace(Some(failure));
    node.facts.changed.notify_all();
    wake(node);
    Ok(())
}

/// Returns the rows that are here, or refuses when they are not of the replicaset's history.
///
/// Errors: `Conflict` for a diverged instance, which is known to be one from then on.
fn check(node: &Node) -> Result<Kept> {
    let kept = clock()?;
    let state = node.state();
    let Some(replicaset) = replicaset(node, &state) else { return Ok(kept) };
    let is_master = replicaset.master.as_ref() == Some(&node.me.name);
    let (history, seen) = (&replicaset.history, get()?.seen.get());
    let stray = history.stray(seen, &kept.clock).or_else(|| history.late(seen, &kept));
    match stray.filter(|_| !is_master) {
        None => Ok(kept),
        Some(stray) => {
            if !get()?.is_stray() {
                log::error!(
                    "this instance has diverged, with rows that were never acknowledged: {stray}; \
                     it rejoins without data"
                );
            }
            Err(diverged(node, stray.to_string()))
        }
    }
}

/// Notes that the rows in this instance's log do not go with the replicaset's history, which the next incarnation would
/// find too. Returns the error that says so.
fn diverged(node: &Node, reason: String) -> Error {
    let error = Error::new(Code::Conflict, format!("instance \"{}\" has diverged: {reason}", node.me.name));
    if let Ok(lineage) = get() {
        *lineage.stray.borrow_mut() = Some(reason);
        lineage.has_tail.set(true);
        node.facts.changed.notify_all();
        wake(node);
    }
    error
}

fn replicaset<'a>(node: &Node, state: &'a State) -> Option<&'a Replicaset> {
    let record = state.topology.instances.get(&node.me.name)?;
    state.topology.replicasets.get(&record.replicaset)
}

/// This instance's number, and the rows that it has.
pub fn clock() -> Result<Kept> {
    let answer = setup::call("clock", &[0x90])?;
    let (number, clock) =
        rmp_serde::from_slice(&answer).map_err(|e| Error::internal(format!("box.info.vclock: {e}")))?;
    Ok(Kept::new(number, clock))
}

/// This instance is to take writes as the master of a term: it stops following others, and notes the term first.
pub fn lead(node: &Node, term: u64) -> Result<()> {
    get()?.work.run(Deadline::NEVER, || {
        failpoint::reach("lead.begins");
        follow_nobody(node, term)?;
        note(node, term)?;
        failpoint::reach("lead.noted");
        Ok(())
    })
}
