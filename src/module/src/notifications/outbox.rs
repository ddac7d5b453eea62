//! The log of the latest notifications that were committed on this instance, and the RPC with which others read it.
//!
//! The log keeps them whether or not anybody reads, because a reader may not have reached this process yet. Messages
//! carry ages instead of times, since the clocks of two instances cannot be compared.

use super::{BATCH_BYTES, Published};
use crate::host::{Call, Deadline, Event, clock, drain, random};
use crate::node;
use model::DatabaseId;
use model::{InstanceName, Result};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use wire::message::{decode, encode};

pub const NOTIFICATIONS_RPC: &str = "picodata.peer.notifications";

const LOG_BYTES_MAX: usize = 64 << 20;
/// The longest time for which a request waits for notifications.
pub const WAIT_MS: u64 = 1_000;
/// The time after its last request at which an instance no longer counts as a reader.
const READER_MS: u64 = 3 * WAIT_MS;

/// A place in the log of one process.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Position {
    /// A random number that differs after a restart.
    pub process: i64,
    /// The number of notifications that precede the place.
    pub number: u64,
}

#[derive(Serialize, Deserialize)]
pub struct Request {
    pub reader: InstanceName,
    /// Without a position in this process's log, the response begins at the end of the log.
    pub from: Option<Position>,
    pub waits: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Response {
    /// The position of the first of `entries`.
    pub start: Position,
    /// The age of the notification before `start`, if the response skips any.
    pub skipped_age_ns: Option<u64>,
    pub entries: Vec<Entry>,
    /// The number at which the log ends.
    pub end: u64,
    /// The incarnation of the instance, if it is stopping and no notification will follow `entries`.
    pub closed_incarnation: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub struct Entry {
    pub channel: String,
    pub payload: String,
    pub pid: i32,
    pub age_ns: u64,
    pub is_in_doubt: bool,
    #[serde(default, skip_serializing_if = "DatabaseId::is_main")]
    pub database: DatabaseId,
}

#[derive(Default)]
struct Log {
    entries: VecDeque<Published>,
    bytes: usize,
    /// The number of notifications that were dropped, and the time of the last of them.
    dropped: u64,
    dropped_ns: Option<u64>,
}

struct Outbox {
    process: i64,
    log: RefCell<Log>,
    /// The number of running commits that have notifications.
    commits: Cell<usize>,
    is_closing: Cell<bool>,
    /// The instances that have not been told that the log is closed, each with the time until which it counts.
    readers: RefCell<BTreeMap<InstanceName, Deadline>>,
    changed: Event,
}

tx_local! {
    static OUTBOX: OnceCell<&'static Outbox> = const { OnceCell::new() };
}

fn get() -> Result<&'static Outbox> {
    if let Some(outbox) = existing() {
        return Ok(outbox);
    }
    let outbox: &'static Outbox = Box::leak(Box::new(Outbox {
        process: random::number(),
        log: RefCell::default(),
        commits: Cell::new(0),
        is_closing: Cell::new(false),
        readers: RefCell::default(),
        changed: Event::new()?,
    }));
    Ok(OUTBOX.with(|cell| *cell.get_or_init(|| outbox)))
}

fn existing() -> Option<&'static Outbox> {
    OUTBOX.with(|cell| cell.get().copied())
}

/// Keeps the log open for the notifications of a running commit.
pub struct Reservation(&'static Outbox);

/// Errors: `NotReady` once the instance has begun to close its log.
pub fn reserve() -> Result<Reservation> {
    let outbox = get()?;
    if outbox.is_closing.get() {
        return Err(drain::stopping_error());
    }
    outbox.commits.update(|count| count + 1);
    Ok(Reservation(outbox))
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.commits.update(|count| count - 1);
        self.0.changed.notify_all();
    }
}

/// Appends notifications. The caller has a `Reservation` if there are any, whose end wakes the readers.
pub fn append(published: Vec<Published>) {
    let Some(outbox) = existing() else { return };
    let mut log = outbox.log.borrow_mut();
    log.bytes += published.iter().map(|it| it.notification.size_bytes()).sum::<usize>();
    log.entries.extend(published);
    while log.bytes > LOG_BYTES_MAX {
        let Some(oldest) = log.entries.pop_front() else { break };
        log.bytes -= oldest.notification.size_bytes();
        log.dropped += 1;
        log.dropped_ns = Some(oldest.committed_by_ns);
    }
}

/// Ends the log of a stopping instance, and waits until its readers have all of it. Their listeners then stay
/// connected when this process exits.
///
/// Errors: `Timeout`.
pub fn close(deadline: Deadline) -> Result<()> {
    let outbox = get()?;
    outbox.is_closing.set(true);
    outbox.changed.notify_all();
    let is_read = || outbox.readers.borrow().values().all(|until| until.has_passed()).then_some(());
    outbox.changed.wait_until(deadline, "other instances to read the last notifications", is_read)
}

/// `picodata.peer.notifications(request)`: returns a `Response`.
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let (request,): (Request,) = decode(call.args())?;
    let (outbox, node) = (get()?, node::get()?);
    outbox.readers.borrow_mut().insert(request.reader.clone(), Deadline::after_ms(READER_MS));
    let from = request.from.filter(|from| from.process == outbox.process).map(|from| from.number);
    if request.waits && from.is_some() {
        let has_news = || (from != Some(outbox.log.borrow().end()) || outbox.is_closed()).then_some(());
        // After a timeout, the empty response tells the reader that this instance is alive.
        _ = outbox.changed.wait_until(Deadline::after_ms(WAIT_MS), "notifications", has_news);
    }
    let mut response = outbox.log.borrow().read(outbox.process, from);
    if outbox.is_closed() && from.is_some() && response.start.number + response.entries.len() as u64 == response.end {
        response.closed_incarnation = Some(node.status.incarnation.get());
        outbox.readers.borrow_mut().remove(&request.reader);
        outbox.changed.notify_all();
    }
    call.reply(&encode(&response)?)
}

impl Outbox {
    fn is_closed(&self) -> bool {
        self.is_closing.get() && self.commits.get() == 0
    }
}

impl Log {
    fn end(&self) -> u64 {
        self.dropped + self.entries.len() as u64
    }

    fn read(&self, process: i64, from: Option<u64>) -> Response {
        let (now_ns, end) = (clock::since_boot_ns(), self.end());
        let number = from.map_or(end, |from| from.clamp(self.dropped, end));
        let at = (number - self.dropped) as usize;
        let before = at.checked_sub(1).and_then(|at| self.entries.get(at));
        let skipped_ns = before.map(|it| it.committed_by_ns).or(self.dropped_ns).filter(|_| from != Some(number));
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for item in self.entries.range(at..) {
            if bytes >= BATCH_BYTES {
                break;
            }
            bytes += item.notification.size_bytes();
            entries.push(Entry {
                database: item.database,
                channel: item.notification.channel.clone(),
                payload: item.notification.payload.clone(),
                pid: item.pid,
                age_ns: now_ns.saturating_sub(item.committed_by_ns),
                is_in_doubt: item.is_in_doubt,
            });
        }
        let skipped_age_ns = skipped_ns.map(|time_ns| now_ns.saturating_sub(time_ns));
        Response { start: Position { process, number }, skipped_age_ns, entries, end, closed_incarnation: None }
    }
}
