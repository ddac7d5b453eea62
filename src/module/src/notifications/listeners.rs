//! The sessions of this instance that listen. Puts notifications into their queues, and disconnects those that have
//! missed any. Nothing here yields.

use super::{BATCH_BYTES, Published};
use crate::host::clock;
use model::{Code, DatabaseId, Error, sqlstate};
use postgres::notifications::{Batch, Received, queue_usage};
use postgres::session::ClientSession;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

struct Listening {
    client: Arc<ClientSession>,
    /// The time since which it has had a channel without a break.
    since_ns: u64,
}

tx_local! {
    /// The sessions that have a channel, by pid.
    static SESSIONS: RefCell<BTreeMap<i32, Listening>> = const { RefCell::new(BTreeMap::new()) };
    /// The pids of the sessions of each channel.
    static CHANNELS: RefCell<BTreeMap<String, BTreeSet<i32>>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn exist() -> bool {
    SESSIONS.with_borrow(|sessions| !sessions.is_empty())
}

/// Whether a session was already listening at this time.
pub fn existed_at(time_ns: u64) -> bool {
    SESSIONS.with_borrow(|sessions| sessions.values().any(|it| it.since_ns <= time_ns))
}

pub fn listen(client: &Arc<ClientSession>, channel: &str) {
    // A session that has been closed meanwhile would never be removed again.
    if client.activity.termination().is_some() {
        return;
    }
    let (pid, since_ns) = (client.identity.pid, clock::since_boot_ns());
    client.listener.add_channel(channel, since_ns);
    SESSIONS.with_borrow_mut(|sessions| {
        sessions.entry(pid).or_insert_with(|| Listening { client: Arc::clone(client), since_ns });
    });
    CHANNELS.with_borrow_mut(|channels| channels.entry(channel.to_owned()).or_default().insert(pid));
}

pub fn unlisten(client: &ClientSession, channel: &str) {
    let pid = client.identity.pid;
    client.listener.remove_channel(channel);
    CHANNELS.with_borrow_mut(|channels| {
        let Some(pids) = channels.get_mut(channel) else { return };
        pids.remove(&pid);
        if pids.is_empty() {
            channels.remove(channel);
        }
    });
    if client.listener.channel_count() == 0 {
        // None of the queue is meant for a later LISTEN either.
        client.listener.clear_queue();
        SESSIONS.with_borrow_mut(|sessions| sessions.remove(&pid));
    }
}

pub fn unlisten_all(client: &ClientSession) {
    client.listener.channels().iter().for_each(|channel| unlisten(client, channel));
}

/// Ends a session because it may have missed notifications.
pub fn disconnect(client: &ClientSession, cause: &str) {
    log::warn!("notifications: disconnecting session {}, because {cause}", client.identity.pid);
    let message = format!("terminating connection because it may have missed notifications: {cause}");
    let error = Error::precise(Code::Cancelled, sqlstate::ADMIN_SHUTDOWN, message);
    client.activity.terminate(error.with_hint("connect again, run LISTEN, and then read the current state"));
    unlisten_all(client);
}

/// Disconnects the sessions that were already listening at this time.
pub fn disconnect_older(time_ns: u64, cause: &str) {
    let older: Vec<_> = SESSIONS.with_borrow(|sessions| {
        sessions.values().filter(|it| it.since_ns <= time_ns).map(|it| Arc::clone(&it.client)).collect()
    });
    older.iter().for_each(|client| disconnect(client, cause));
}

/// The sessions of a database that listen on any of these channels.
fn sessions_of(database: DatabaseId, names: &HashSet<&str>) -> Vec<Arc<ClientSession>> {
    let pids: BTreeSet<i32> = CHANNELS
        .with_borrow(|channels| names.iter().filter_map(|name| channels.get(*name)).flatten().copied().collect());
    SESSIONS.with_borrow(|sessions| {
        let clients = pids.iter().filter_map(|pid| sessions.get(pid)).map(|it| &it.client);
        clients.filter(|client| client.identity.database_id == database).cloned().collect()
    })
}

/// Queues notifications for the sessions of their channels.
pub fn deliver(published: &[Published]) {
    if exist() {
        published.chunk_by(|a, b| a.database == b.database).for_each(|run| deliver_in(run[0].database, run));
        disconnect_slowest();
    }
}

fn deliver_in(database: DatabaseId, published: &[Published]) {
    let (mut batch, mut bytes, mut doubtful) = (Vec::new(), 0, BTreeMap::new());
    for item in published {
        let channel = item.notification.channel.as_str();
        if item.is_in_doubt {
            doubtful.insert(channel, item.committed_by_ns);
        } else if CHANNELS.with_borrow(|channels| channels.contains_key(channel)) {
            bytes += item.notification.size_bytes();
            batch.push(item);
        }
        if bytes >= BATCH_BYTES {
            enqueue(database, &batch);
            (batch, bytes) = (Vec::new(), 0);
        }
    }
    enqueue(database, &batch);
    for (channel, time_ns) in doubtful {
        for client in sessions_of(database, &HashSet::from([channel])) {
            if client.listener.since_ns(channel).is_some_and(|since_ns| since_ns <= time_ns) {
                disconnect(&client, "the outcome of a transaction that notified one of its channels is unknown");
            }
        }
    }
}

fn enqueue(database: DatabaseId, items: &[&Published]) {
    if items.is_empty() {
        return;
    }
    let received = |item: &&Published| Received {
        notification: Arc::clone(&item.notification),
        pid: item.pid,
        committed_by_ns: item.committed_by_ns,
    };
    let batch = Batch::new(items.iter().map(received).collect());
    for client in sessions_of(database, &items.iter().map(|item| item.notification.channel.as_str()).collect()) {
        client.listener.push(Arc::clone(&batch));
    }
}

/// Brings the queues back within their limit.
fn disconnect_slowest() {
    while queue_usage() > 1.0 {
        let slowest = SESSIONS.with_borrow(|sessions| {
            sessions.values().map(|it| &it.client).max_by_key(|client| client.listener.queued_bytes()).cloned()
        });
        let Some(client) = slowest.filter(|client| client.listener.queued_bytes() > 0) else { return };
        disconnect(&client, "the queue is full, as the session reads too slowly or stays in a transaction");
    }
}
