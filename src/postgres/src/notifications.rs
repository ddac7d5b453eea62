//! LISTEN and NOTIFY as a session sees them: the limits of a notification, the session's channels, and the queue of
//! notifications that its client has not received yet.
//!
//! The tx thread adds to the queue, and the connection's task takes from it. Sessions share each `Batch`, and skip the
//! notifications of other channels when they send it.

use model::{Code, Error, Result, sqlstate};
use std::collections::{BTreeMap, VecDeque};
use std::future::{Future, poll_fn};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

pub const CHANNEL_BYTES_MAX: usize = 63;
const PAYLOAD_BYTES_MAX: usize = 7_999;
/// The size that limits count for a notification, in addition to its texts.
const OVERHEAD_BYTES: usize = 128;
/// The limit on the batches that all sessions of a process have in their queues.
pub const QUEUED_BYTES_MAX: usize = 64 << 20;

static QUEUED_BYTES: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Notification {
    pub channel: String,
    pub payload: String,
}

/// The effect that LISTEN, UNLISTEN or NOTIFY has when its transaction commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChannelAction {
    Listen(String),
    /// None stands for all channels.
    Unlisten(Option<String>),
    Notify(Arc<Notification>),
}

impl ChannelAction {
    /// Errors: `Argument` for an empty or long channel name, a long payload, or a zero byte in either.
    pub fn notify(channel: &str, payload: &str) -> Result<Self> {
        let invalid = |message: &str| Error::precise(Code::Argument, sqlstate::INVALID_PARAMETER_VALUE, message);
        if channel.is_empty() {
            return Err(invalid("channel name cannot be empty"));
        }
        if channel.len() > CHANNEL_BYTES_MAX {
            return Err(invalid("channel name too long").with_hint(format!("use at most {CHANNEL_BYTES_MAX} bytes")));
        }
        if payload.len() > PAYLOAD_BYTES_MAX {
            let hint = format!("a payload has at most {PAYLOAD_BYTES_MAX} bytes: send the key of a row instead");
            return Err(invalid("payload string too long").with_hint(hint));
        }
        if channel.contains('\0') || payload.contains('\0') {
            let message = "a notification cannot contain a zero byte";
            return Err(Error::precise(Code::Argument, sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message));
        }
        Ok(Self::Notify(Arc::new(Notification { channel: channel.to_owned(), payload: payload.to_owned() })))
    }

    /// The name of the statement.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Listen(_) => "LISTEN",
            Self::Unlisten(_) => "UNLISTEN",
            Self::Notify(_) => "NOTIFY",
        }
    }

    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Listen(channel) | Self::Unlisten(Some(channel)) => OVERHEAD_BYTES + channel.len(),
            Self::Unlisten(None) => OVERHEAD_BYTES,
            Self::Notify(notification) => notification.size_bytes(),
        }
    }
}

impl Notification {
    pub fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.channel.len() + self.payload.len()
    }
}

/// A notification that has reached this instance.
#[derive(Debug)]
pub struct Received {
    pub notification: Arc<Notification>,
    /// The sender's session; 0 for a client of another protocol.
    pub pid: i32,
    /// The latest time at which it may have been committed, on this instance's monotonic clock.
    pub committed_by_ns: u64,
}

/// Notifications in their order. They count towards `QUEUED_BYTES_MAX` until the last session has sent them.
#[derive(Debug)]
pub struct Batch {
    notifications: Vec<Received>,
    bytes: usize,
}

impl Batch {
    pub fn new(notifications: Vec<Received>) -> Arc<Self> {
        let bytes = notifications.iter().map(|it| it.notification.size_bytes()).sum();
        QUEUED_BYTES.fetch_add(bytes, Relaxed);
        Arc::new(Self { notifications, bytes })
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        QUEUED_BYTES.fetch_sub(self.bytes, Relaxed);
    }
}

/// The share of `QUEUED_BYTES_MAX` that is in use.
pub fn queue_usage() -> f64 {
    QUEUED_BYTES.load(Relaxed) as f64 / QUEUED_BYTES_MAX as f64
}

/// The channels of one session, and its queue.
#[derive(Debug, Default)]
pub struct Listener {
    /// Lets the sessions that have never run LISTEN skip all the rest.
    is_used: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Each channel, with the time at which its LISTEN took effect.
    channels: BTreeMap<String, u64>,
    queue: VecDeque<Arc<Batch>>,
    queued_bytes: usize,
    waker: Option<Waker>,
}

impl Listener {
    /// Whether the session has ever run LISTEN, even in a transaction that has not committed.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    pub fn mark_used(&self) {
        self.is_used.store(true, Relaxed);
    }

    /// Adds a channel, unless the session has it already.
    pub fn add_channel(&self, channel: &str, now_ns: u64) {
        self.lock().channels.entry(channel.to_owned()).or_insert(now_ns);
    }

    pub fn remove_channel(&self, channel: &str) {
        self.lock().channels.remove(channel);
    }

    pub fn channel_count(&self) -> usize {
        self.lock().channels.len()
    }

    /// The channels, in the order in which they were added.
    pub fn channels(&self) -> Vec<String> {
        let mut channels: Vec<_> = self.lock().channels.iter().map(|(name, since)| (*since, name.clone())).collect();
        channels.sort_unstable();
        channels.into_iter().map(|(_, name)| name).collect()
    }

    /// The time since which the session listens on a channel; None if it does not.
    pub fn since_ns(&self, channel: &str) -> Option<u64> {
        self.lock().channels.get(channel).copied()
    }

    pub fn push(&self, batch: Arc<Batch>) {
        let mut state = self.lock();
        state.queued_bytes += batch.bytes;
        state.queue.push_back(batch);
        state.waker.take().into_iter().for_each(Waker::wake);
    }

    pub fn queued_batches(&self) -> usize {
        self.lock().queue.len()
    }

    pub fn queued_bytes(&self) -> usize {
        self.lock().queued_bytes
    }

    pub fn clear_queue(&self) {
        let mut state = self.lock();
        (state.queue, state.queued_bytes) = (VecDeque::new(), 0);
    }

    /// Removes the oldest batch, and passes on those of its notifications that are meant for this session.
    pub fn take_batch(&self, send: impl FnMut(&Received)) {
        let mut state = self.lock();
        let Some(batch) = state.queue.pop_front() else { return };
        state.queued_bytes -= batch.bytes;
        let is_wanted = |it: &&Received| {
            state.channels.get(&it.notification.channel).is_some_and(|since_ns| *since_ns <= it.committed_by_ns)
        };
        let wanted: Vec<&Received> = batch.notifications.iter().filter(is_wanted).collect();
        drop(state);
        wanted.into_iter().for_each(send);
    }

    /// Completes when the queue is not empty. It is cancel-safe.
    pub fn arrived(&self) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            let mut state = self.lock();
            if !state.queue.is_empty() {
                return Poll::Ready(());
            }
            state.waker = Some(context.waker().clone());
            Poll::Pending
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(channel: &str, committed_by_ns: u64) -> Received {
        let notification = Arc::new(Notification { channel: channel.into(), payload: String::new() });
        Received { notification, pid: 0, committed_by_ns }
    }

    #[test]
    fn a_session_gets_only_the_notifications_of_its_channels_since_its_listen() {
        let (listener, mut sent) = (Listener::default(), Vec::new());
        listener.add_channel("a", 10);
        listener.add_channel("a", 30);
        listener.push(Batch::new(vec![received("a", 9), received("b", 15), received("a", 20)]));
        listener.take_batch(|it| sent.push(it.committed_by_ns));
        assert_eq!(sent, [20]);
        assert_eq!(listener.queued_bytes(), 0);
    }
}
