//! Limits the number of open connections without locking new clients out.
//!
//! A connection is *busy* while a handler runs for it. Otherwise it is *idle*: the server waits for the client to send
//! a request or to read a response. At the limit, a new connection replaces the one that has been idle for longest. So
//! clients that connect and stall cannot keep a health check from being answered.

use crate::lock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

/// A connection is closed after it has been idle for this long. Reads have shorter timeouts, so this ends those whose
/// client does not read its response.
const IDLE_MAX: Duration = Duration::from_secs(60);

pub struct Connections {
    limit: usize,
    permits: Arc<Semaphore>,
    /// The signals that close the idle connections, by the time since which they are idle, and their number.
    idle: Mutex<BTreeMap<(Instant, u64), Arc<Notify>>>,
    admitted: AtomicU64,
    shed: AtomicU64,
}

/// Counts as an open connection until it is dropped.
pub struct Connection {
    all: Arc<Connections>,
    number: u64,
    idle_since: Mutex<Option<Instant>>,
    eviction: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

/// Keeps a connection busy until it is dropped.
pub struct BusyGuard<'a>(&'a Connection);

impl Connections {
    pub fn new(limit: usize) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(limit));
        Arc::new(Self { limit, permits, idle: Mutex::default(), admitted: 0.into(), shed: 0.into() })
    }

    /// Makes room for a new connection. Returns None if all others are busy.
    pub async fn admit(self: &Arc<Self>) -> Option<Connection> {
        if self.permits.available_permits() == 0 {
            self.shed.fetch_add(1, Relaxed);
            lock(&self.idle).pop_first()?.1.notify_one();
        }
        let connection = Connection {
            _permit: Arc::clone(&self.permits).acquire_owned().await.ok()?,
            all: Arc::clone(self),
            number: self.admitted.fetch_add(1, Relaxed),
            idle_since: Mutex::default(),
            eviction: Arc::default(),
        };
        connection.set_idle_since(Some(Instant::now()));
        Some(connection)
    }

    pub fn open_count(&self) -> usize {
        self.limit - self.permits.available_permits()
    }

    /// The number of connections that were closed or refused because of the limit.
    pub fn shed_count(&self) -> u64 {
        self.shed.load(Relaxed)
    }
}

impl Connection {
    pub fn mark_busy(&self) -> BusyGuard<'_> {
        self.set_idle_since(None);
        BusyGuard(self)
    }

    /// Completes when the connection must be closed.
    pub async fn expired(&self) {
        let idle_until = || lock(&self.idle_since).unwrap_or_else(Instant::now) + IDLE_MAX;
        while idle_until() > Instant::now() {
            tokio::select! {
                () = self.eviction.notified() => return,
                () = sleep_until(idle_until()) => {}
            }
        }
    }

    fn set_idle_since(&self, since: Option<Instant>) {
        let mut idle = lock(&self.all.idle);
        if let Some(before) = std::mem::replace(&mut *lock(&self.idle_since), since) {
            idle.remove(&(before, self.number));
        }
        if let Some(since) = since {
            idle.insert((since, self.number), Arc::clone(&self.eviction));
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.set_idle_since(None);
    }
}

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.set_idle_since(Some(Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn a_new_connection_replaces_the_one_that_is_idle_for_longest() {
        let connections = Connections::new(3);
        let admit = async || connections.admit().await.unwrap();
        let (busy, old, recent) = (admit().await, admit().await, admit().await);
        let _guard = busy.mark_busy();
        let (_new, ()) = tokio::join!(admit(), async move { old.expired().await });
        assert!(busy.expired().now_or_never().is_none() && recent.expired().now_or_never().is_none());
        assert_eq!((connections.open_count(), connections.shed_count()), (3, 1));
    }

    #[tokio::test]
    async fn a_new_connection_is_refused_while_all_are_busy() {
        let connections = Connections::new(1);
        let only = connections.admit().await.unwrap();
        let guard = only.mark_busy();
        assert!(connections.admit().await.is_none());
        drop(guard);
        drop(only);
        assert!(connections.admit().await.is_some());
        assert!(lock(&connections.idle).is_empty());
    }
}
