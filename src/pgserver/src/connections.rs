//! Limits the connections.
//!
//! Sessions and *pending* connections, which have not logged in yet, have separate limits. So clients without a
//! password cannot take the place of a session. They cannot keep others from logging in either: at the limit, a new
//! connection replaces the oldest pending one. That one first gets `GRACE` to finish, while new connections wait in the
//! kernel's queue, so that a burst of honest clients is served and not dropped.
//!
//! *Lingering* connections, whose session has ended but whose client may still be reading, have a third limit. They
//! delay neither a login nor a stop.

use model::{Code, Error, Result, sqlstate};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, timeout_at};

const GRACE: Duration = Duration::from_secs(1);
/// `admin` may exceed the limit by this many sessions, in order to end others.
const ADMIN_RESERVE: usize = 3;

/// The signals that close the pending connections, by their time of arrival and their number.
type Pending = BTreeMap<(Instant, u64), Arc<Notify>>;

/// The pending connections and the sessions of a server, with their limits.
pub struct Connections {
    sessions_max: usize,
    sessions: watch::Sender<usize>,
    pending_permits: Arc<Semaphore>,
    pending: Mutex<Pending>,
    lingering_permits: Semaphore,
    admitted: AtomicU64,
    shed: AtomicU64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionCounts {
    pub sessions: usize,
    pub sessions_max: usize,
    pub pending: usize,
    /// The connections that were refused or closed because of a limit.
    pub shed: u64,
}

/// Counts as a pending connection until it is dropped.
pub struct PendingSlot {
    all: Arc<Connections>,
    key: (Instant, u64),
    eviction: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

/// Counts as a session until it is dropped.
pub struct SessionSlot(Arc<Connections>);

impl Connections {
    /// `pending_max` also limits the lingering connections.
    pub fn new(sessions_max: usize, pending_max: usize) -> Arc<Self> {
        Arc::new(Self {
            sessions_max,
            sessions: watch::Sender::new(0),
            pending_permits: Arc::new(Semaphore::new(pending_max)),
            pending: Mutex::default(),
            lingering_permits: Semaphore::new(pending_max),
            admitted: 0.into(),
            shed: 0.into(),
        })
    }

    /// Makes room for a new connection. One task calls it.
    pub async fn admit(self: &Arc<Self>) -> Option<PendingSlot> {
        let acquire = || Arc::clone(&self.pending_permits).acquire_owned();
        let oldest = self.pending().keys().next().map_or_else(Instant::now, |(arrival, _)| *arrival);
        let permit = match timeout_at(oldest + GRACE, acquire()).await {
            Ok(permit) => permit,
            Err(_) => {
                self.evict_oldest();
                acquire().await
            }
        };
        let key = (Instant::now(), self.admitted.fetch_add(1, Relaxed));
        let slot = PendingSlot { all: Arc::clone(self), key, eviction: Arc::default(), _permit: permit.ok()? };
        self.pending().insert(key, Arc::clone(&slot.eviction));
        Some(slot)
    }

    fn evict_oldest(&self) {
        if let Some((_, eviction)) = self.pending().pop_first() {
            self.shed.fetch_add(1, Relaxed);
            eviction.notify_one();
        }
    }

    /// Reserves a slot for a session.
    ///
    /// Errors: `LimitExceeded` if the instance has too many sessions.
    pub fn add_session(self: &Arc<Self>, is_admin: bool) -> Result<SessionSlot> {
        let limit = self.sessions_max + if is_admin { ADMIN_RESERVE } else { 0 };
        let add = |count: &mut usize| (*count < limit).then(|| *count += 1).is_some();
        if self.sessions.send_if_modified(add) {
            return Ok(SessionSlot(Arc::clone(self)));
        }
        self.shed.fetch_add(1, Relaxed);
        let message = format!("too many clients: this instance takes {} connections", self.sessions_max);
        Err(Error::precise(Code::LimitExceeded, sqlstate::TOO_MANY_CONNECTIONS, message)
            .with_hint("connect to another instance, or raise the option pg.connections_max"))
    }

    /// Counts a lingering connection until the permit is dropped; None at the limit.
    pub fn add_lingering(&self) -> Option<SemaphorePermit<'_>> {
        self.lingering_permits.try_acquire().ok()
    }

    /// Completes when there is no session.
    pub async fn sessions_ended(&self) {
        // The sender lives as long as `self`.
        let _ = self.sessions.subscribe().wait_for(|count| *count == 0).await;
    }

    pub fn counts(&self) -> ConnectionCounts {
        let (sessions, pending) = (*self.sessions.borrow(), self.pending().len());
        ConnectionCounts { sessions, sessions_max: self.sessions_max, pending, shed: self.shed.load(Relaxed) }
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PendingSlot {
    /// Completes when the connection must make room for a new one.
    pub async fn evicted(&self) {
        self.eviction.notified().await;
    }
}

impl Drop for PendingSlot {
    fn drop(&mut self) {
        self.all.pending().remove(&self.key);
    }
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        self.0.sessions.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn a_new_connection_replaces_the_oldest_pending_one_after_its_grace() {
        let (connections, began) = (Connections::new(1, 2), Instant::now());
        let admit = async || connections.admit().await.unwrap();
        let (old, recent) = (admit().await, admit().await);
        let (_new, ()) = tokio::join!(admit(), async move { old.evicted().await });
        assert!(began.elapsed() >= GRACE && recent.evicted().now_or_never().is_none());
        assert_eq!(connections.counts(), ConnectionCounts { sessions: 0, sessions_max: 1, pending: 2, shed: 1 });
    }

    #[tokio::test]
    async fn lingering_connections_are_limited_and_delay_neither_a_login_nor_a_stop() {
        let connections = Connections::new(1, 1);
        let lingering = connections.add_lingering().unwrap();
        assert!(connections.add_lingering().is_none());
        assert!(connections.sessions_ended().now_or_never().is_some());
        assert!(connections.admit().now_or_never().flatten().is_some() && connections.add_session(false).is_ok());
        drop(lingering);
        assert!(connections.add_lingering().is_some());
    }

    #[test]
    fn only_admin_exceeds_the_limit_on_sessions() {
        let connections = Connections::new(1, 1);
        let user = connections.add_session(false).unwrap();
        assert_eq!(connections.add_session(false).err().unwrap().sqlstate(), "53300");
        let admins: Vec<_> = std::iter::from_fn(|| connections.add_session(true).ok()).collect();
        assert_eq!(admins.len(), ADMIN_RESERVE);
        assert!(connections.sessions_ended().now_or_never().is_none());
        drop((user, admins));
        assert!(connections.sessions_ended().now_or_never().is_some());
    }
}
