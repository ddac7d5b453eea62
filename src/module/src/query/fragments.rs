//! Runs query fragments on other instances: a router sends an encoded plan to a replicaset's master, and pulls the
//! result frames, as many per call as fit.
//!
//! A storage keeps a running fragment until it is fully read, cancelled, or past its deadline, or until its caller's
//! connection closes. The consumers of a shuffle pull their partitions with the same calls.

use super::cluster::{ClusterAdapter, UnreplicatedReads};
use super::databases;
use super::replicas::{ReplicaChoice, reader_of};
use super::{SqlRuntime, read_views, schema};
use crate::bridge;
use crate::host::{Call, Deadline, fiber, inbox, session};
use crate::net::CallError;
use crate::node::{self, Recipient};
use crate::router;
use async_trait::async_trait;
use futures::future::{AbortHandle, AbortRegistration, Abortable};
use model::DatabaseId;
use model::msgpack::{Reader, write_array_len, write_bin, write_bool, write_double, write_nil, write_str, write_uint};
use model::{Code, Error, ReplicasetName, Result};
use sql::cluster::{FRAME_BYTES_MAX, FragmentFrames, QueryKey};
use sql::stop::StopFlag;
use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use transactions::protocol::{self, Context};

pub const FRAGMENT_RPC: &str = "picodata.peer.fragment";
pub const NEXT_FRAMES_RPC: &str = "picodata.peer.fragment_next";
pub const CANCEL_RPC: &str = "picodata.peer.fragment_cancel";

/// The size at which a response takes no more frames.
const RESPONSE_BYTES: usize = 1 << 20;
const _: () = assert!(RESPONSE_BYTES + FRAME_BYTES_MAX < wire::FRAME_BYTES_MAX - (64 << 10));
/// The timeout for telling a storage to cancel a fragment.
const CANCEL_TIMEOUT_MS: u64 = 1_000;
/// The number of cancellations that are remembered for fragments that have not arrived.
const EARLY_CANCELLATIONS_MAX: usize = 1_024;

/// Identifies a fragment: the name of the calling instance, and a number that is unique there.
type Key = QueryKey;

/// A fragment that has not been fully read.
struct Fragment {
    state: State,
    /// The task that ends the fragment at its deadline.
    expiry: tokio::task::AbortHandle,
    /// The session in which it was started.
    connection: u64,
    has_read: UnreplicatedReads,
    stop: StopFlag,
}

enum State {
    /// A worker thread is collecting a response.
    Working(AbortHandle),
    /// The remaining frames wait for the next request.
    Waiting(Box<dyn FragmentFrames>),
}

impl Drop for Fragment {
    fn drop(&mut self) {
        self.expiry.abort();
        self.stop.set();
        if let State::Working(abort) = &self.state {
            abort.abort();
        }
    }
}

static FRAGMENTS: Mutex<Option<HashMap<Key, Fragment>>> = Mutex::new(None);

tx_local! {
    /// A cancellation can overtake a large request, which would then run with nobody to end it.
    static EARLY_CANCELLATIONS: RefCell<VecDeque<Key>> = RefCell::default();
}

fn fragments<T>(f: impl FnOnce(&mut HashMap<Key, Fragment>) -> T) -> T {
    f(FRAGMENTS.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_default())
}

/// The number of fragments that this instance is running for other instances.
pub fn running_count() -> usize {
    fragments(|fragments| fragments.len())
}

/// Returns the keys of the fragments that this instance is running for other instances.
pub fn running_query_keys() -> Vec<QueryKey> {
    fragments(|fragments| fragments.keys().cloned().collect())
}

/// Whether the fragment is still running: not fully read, cancelled or timed out.
pub fn is_fragment_running(key: &Key) -> bool {
    fragments(|fragments| fragments.contains_key(key))
}

/// Ends a fragment in whatever state it is.
fn end(key: &Key) {
    // Dropped after the lock is released, because closing its scans does further work.
    drop(fragments(|fragments| fragments.remove(key)));
}

/// Ends the fragments of a connection that was closed, and their read views.
pub fn on_disconnect(connection: u64) {
    let is_orphan = |_: &Key, it: &mut Fragment| it.connection == connection;
    let orphans: Vec<_> = fragments(|fragments| fragments.extract_if(is_orphan).collect());
    orphans.iter().for_each(|(key, _)| read_views::end_after_lost_fragment(key));
}

/// Starts a fragment at the master of a replicaset, or at its chosen replica. Called on a worker thread.
pub async fn start(
    to: &ReplicasetName,
    database: DatabaseId,
    request: Vec<u8>,
    context: impl FnOnce() -> Result<Option<Context>> + Send + 'static,
    replicas: Option<Arc<ReplicaChoice>>,
    deadline: Instant,
) -> Result<Box<dyn FragmentFrames>> {
    let (to, chosen) = (to.clone(), replicas.clone());
    let (address, context) = bridge::on_tx_fiber(move || Ok((reader_of(&to, chosen.as_deref())?, context()?))).await?;
    let router = schema::current().map_or_else(|| "".into(), |schema| schema.me.clone());
    let key = Key { router, number: read_views::next_query_number() };
    // From here on, dropping `frames` cancels the fragment, even while the storage works on the first response.
    let mut frames = RemoteFrames { address: address.clone(), deadline, key, is_over: false, ready: VecDeque::new() };
    let mut args = Vec::with_capacity(request.len() + 64);
    let optional = if replicas.is_some() { 2 } else { usize::from(context.is_some()) };
    databases::begin_arguments(&mut args, database, 4 + optional);
    write_key(&mut args, &frames.key);
    write_bin(&mut args, &request);
    // Tarantool's clock must not be used on worker threads.
    write_double(&mut args, deadline.saturating_duration_since(Instant::now()).as_secs_f64());
    match replicas {
        Some(replicas) => {
            write_nil(&mut args);
            args.extend(protocol::encode(&*replicas)?);
        }
        None => args.extend(context.as_ref().map(protocol::encode).transpose()?.unwrap_or_default()),
    }
    frames.fetch(FRAGMENT_RPC, args).await?;
    Ok(Box::new(frames))
}

fn write_key(out: &mut Vec<u8>, key: &Key) {
    write_str(out, key.router.as_str());
    write_uint(out, key.number);
}

fn read_key(reader: &mut Reader<'_>) -> Result<Key> {
    Ok(Key { router: reader.str()?.into(), number: reader.uint()? })
}

fn key_args(key: &Key) -> Vec<u8> {
    let mut args = Vec::with_capacity(64);
    write_array_len(&mut args, 2);
    write_key(&mut args, key);
    args
}

pub(super) fn master_of(replicaset: &ReplicasetName) -> Result<Recipient> {
    router::outage::check_not_down_too_long(replicaset)?;
    let state = node::get()?.state();
    let record = state.topology.replicaset(replicaset)?;
    let master = record
        .master
        .as_ref()
        .ok_or_else(|| Error::new(Code::NoMaster, format!("replicaset \"{replicaset}\" has no master just now")))?;
    state.topology.instance(master).map(Recipient::from)
}

/// The frames of a fragment that runs elsewhere.
struct RemoteFrames {
    address: Recipient,
    deadline: Instant,
    key: Key,
    /// Whether the storage has finished the fragment and dropped its state.
    is_over: bool,
    ready: VecDeque<Vec<u8>>,
}

impl RemoteFrames {
    /// Makes one call and queues the returned frames. After an error, dropping `self` cancels the fragment.
    async fn fetch(&mut self, endpoint: &'static str, args: Vec<u8>) -> Result<()> {
        let (address, deadline) = (self.address.clone(), self.deadline);
        let answer = bridge::on_tx_fiber_for_fragment(move || {
            let answer = node::get()?.call(&address, endpoint, &args, Deadline::at(deadline));
            answer.map_err(|error| call_error(&address, error))
        })
        .await?;
        let mut reader = Reader::new(&answer);
        reader.array_len()?;
        self.is_over = reader.bool()?;
        for _ in 0..reader.array_len()? {
            self.ready.push_back(reader.bin()?.to_vec());
        }
        Ok(())
    }
}

/// Converts a storage's `NotReady` to `Unreachable`: the router itself is ready, and the storage has only just started.
fn call_error(address: &Recipient, error: CallError) -> Error {
    let error = error.into_read_error();
    match error.code {
        Code::NotReady => Error::new(Code::Unreachable, format!("{address} is starting: {}", error.message)),
        _ => error,
    }
}

#[async_trait]
impl FragmentFrames for RemoteFrames {
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        while self.ready.is_empty() && !self.is_over {
            self.fetch(NEXT_FRAMES_RPC, key_args(&self.key)).await?;
        }
        Ok(self.ready.pop_front())
    }
}

impl Drop for RemoteFrames {
    fn drop(&mut self) {
        if self.is_over {
            return;
        }
        let (address, args) = (self.address.clone(), key_args(&self.key));
        inbox::post(move || {
            let cancel = move || {
                let deadline = Deadline::after_ms(CANCEL_TIMEOUT_MS);
                // If the call is lost, the storage ends the fragment at its deadline.
                let _ = node::get().map(|node| node.call(&address, CANCEL_RPC, &args, deadline));
            };
            let _ = fiber::spawn("pico_cancel", cancel);
        });
    }
}

/// `picodata.peer.fragment(router, number, request, seconds[, context[, replicas]])`: returns `[is over, [frame, ...]]`.
pub fn serve_start_fragment(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    let (database, key) = (databases::read_leading(&mut reader)?, read_key(&mut reader)?);
    if EARLY_CANCELLATIONS.with_borrow(|keys| keys.contains(&key)) {
        return Err(Error::new(Code::Cancelled, "the fragment was cancelled"));
    }
    let request = reader.bin()?.to_vec();
    let deadline = Deadline::after(Duration::from_secs_f64(reader.number()?.clamp(0.0, 86_400.0)));
    let (context, replicas) = match reader.is_empty() {
        true => (None, None),
        false if reader.take_nil() => (None, Some(protocol::decode(reader.rest())?)),
        false => (Some(protocol::decode(reader.rest())?), None),
    };
    let sql = SqlRuntime::get()?;
    let (ending, until, connection) = (key.clone(), deadline.instant(), session::id());
    let expiry = bridge::spawn(async move {
        tokio::time::sleep_until(until.into()).await;
        end(&ending);
    })?;
    let cluster = ClusterAdapter::for_fragment(key.clone(), database, context, replicas);
    let has_read = cluster.unreplicated_reads();
    let stop = StopFlag::default();
    let stops = stop.clone();
    let first = async move { sql.engine.run_fragment(Arc::new(cluster), request, stops).await };
    let (abort, registration) = AbortHandle::new_pair();
    fragments(|fragments| {
        let state = State::Working(abort);
        let has_read = has_read.clone();
        fragments.insert(key.clone(), Fragment { state, expiry, connection, has_read, stop })
    });
    respond(call, key, registration, has_read, first)
}

/// `picodata.peer.fragment_next(router, number)`: the next frames, in the same form.
pub fn serve_next_frames(call: &mut Call<'_>) -> Result<()> {
    let key = argument(call)?;
    let (abort, registration) = AbortHandle::new_pair();
    let frames = fragments(|fragments| {
        let fragment = fragments.get_mut(&key)?;
        match std::mem::replace(&mut fragment.state, State::Working(abort)) {
            State::Waiting(frames) => Some((frames, fragment.has_read.clone())),
            // A duplicate request: the work continues, and the first call gets its response.
            working => {
                fragment.state = working;
                None
            }
        }
    });
    let (frames, has_read) = frames.ok_or_else(|| {
        Error::new(Code::Unreachable, "the fragment is not running any more")
            .with_hint("it timed out, its connection was lost, or the storage restarted")
    })?;
    respond(call, key, registration, has_read, async move { Ok(frames) })
}

/// `picodata.peer.fragment_cancel(router, number)`.
pub fn serve_cancel(call: &mut Call<'_>) -> Result<()> {
    let key = argument(call)?;
    if is_fragment_running(&key) {
        end(&key);
        return Ok(());
    }
    EARLY_CANCELLATIONS.with_borrow_mut(|keys| {
        keys.truncate(EARLY_CANCELLATIONS_MAX - 1);
        keys.push_front(key);
    });
    Ok(())
}

fn argument(call: &Call<'_>) -> Result<Key> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    read_key(&mut reader)
}

/// Collects the fragment's next frames on a worker thread and sends them. Remaining frames are kept under the key.
fn respond(
    call: &mut Call<'_>,
    key: Key,
    registration: AbortRegistration,
    has_read: UnreplicatedReads,
    frames: impl Future<Output = Result<Box<dyn FragmentFrames>>> + Send + 'static,
) -> Result<()> {
    let under = key.clone();
    let work = Abortable::new(async move { collect(frames.await?, &under).await }, registration);
    let done = bridge::run(Deadline::NEVER, async move {
        let cancelled = |_| Err(Error::new(Code::Cancelled, "the fragment was cancelled, or timed out"));
        work.await.unwrap_or_else(cancelled)
    });
    if done.as_ref().map_or(true, |(_, is_over)| *is_over) {
        end(&key);
    }
    let (answer, _) = done?;
    has_read.await_replication()?;
    call.reply(&answer)
}

/// Reads frames until they fill a response or run out. Returns the response, and whether all frames were read.
async fn collect(mut frames: Box<dyn FragmentFrames>, key: &Key) -> Result<(Vec<u8>, bool)> {
    let (mut batch, mut bytes, mut is_over) = (Vec::new(), 0, false);
    while bytes < RESPONSE_BYTES.min(frames.response_bytes()) {
        match frames.next().await? {
            Some(frame) => {
                bytes += frame.len();
                batch.push(frame);
            }
            None => {
                is_over = true;
                break;
            }
        }
    }
    let mut answer = Vec::with_capacity(bytes + batch.len() * 5 + 16);
    write_array_len(&mut answer, 2);
    write_bool(&mut answer, is_over);
    write_array_len(&mut answer, batch.len());
    batch.iter().for_each(|frame| write_bin(&mut answer, frame));
    if !is_over {
        // The entry is missing if the fragment was cancelled meanwhile.
        fragments(|fragments| {
            if let Some(fragment) = fragments.get_mut(key) {
                fragment.state = State::Waiting(frames);
            }
        });
    }
    Ok((answer, is_over))
}
