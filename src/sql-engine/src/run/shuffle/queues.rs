//! The frames that a producer has made for its consumers, until they read them.
//!
//! A producer runs while some consumer waits for rows, and never waits for room. Otherwise shuffles could deadlock: a
//! consumer may stop reading until another has made progress, as below a merge, or for good, as below a LIMIT. So the
//! frames of a consumer that lags behind go to a temporary file, and if no consumer reads, the producer pauses.

use crate::run::frames::{FragmentSummary, ReadPartitionRequest, end_frame, error_frame};
use crate::run::site::ExecutionSite;
use crate::run::spill::{ResultFile, SpillFolder};
use async_trait::async_trait;
use datafusion::error::Result as DfResult;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use model::{Code, Error, ReplicasetName, Result};
use sql_cluster::{DataReader, FragmentFrames, QueryKey};
use sql_functions::errors::to_datafusion_error;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// The limit on a producer's queues in memory, and on their fraction of the stage's memory.
const QUEUED_BYTES_MAX: usize = 8 << 20;
const QUEUES_IN_MEMORY: usize = 8;
/// The size of the responses to all consumers together. While one is filled, the other queues grow by as much.
const RESPONSES_BYTES: usize = 2 << 20;

/// The queues of the producers on this instance, by the execution of their shuffle and by their replicaset.
#[derive(Default)]
pub struct ShuffleOutputs(Mutex<HashMap<OutputKey, Arc<PartitionQueues>>>);

type OutputKey = (QueryKey, ReplicasetName);

/// Keeps the queues of a producer available to its consumers.
pub(super) struct Registration {
    outputs: Arc<ShuffleOutputs>,
    key: OutputKey,
}

impl ShuffleOutputs {
    fn all(&self) -> MutexGuard<'_, HashMap<OutputKey, Arc<PartitionQueues>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn register(
        self: &Arc<Self>,
        execution: QueryKey,
        source: ReplicasetName,
        queues: Arc<PartitionQueues>,
    ) -> Registration {
        let key = (execution, source);
        self.all().insert(key.clone(), queues);
        Registration { outputs: self.clone(), key }
    }

    /// Begins to read a partition, for a consumer that reads the cluster through `cluster`.
    ///
    /// Errors: `Unreachable` if the producer is not here; `Argument` if the partition is unknown or was read before.
    pub fn open(&self, request: ReadPartitionRequest, cluster: Arc<dyn DataReader>) -> Result<Box<dyn FragmentFrames>> {
        let ReadPartitionRequest { execution, source, partition, wants_summary } = request;
        let queues = self.all().get(&(execution, source)).cloned().ok_or_else(stopped_error)?;
        let partition = partition as usize;
        match queues.state().queues.get_mut(partition).filter(|queue| queue.reader == ReaderState::Absent) {
            Some(queue) => queue.reader = ReaderState::Busy,
            None => return Err(Error::new(Code::Argument, "a partition of a shuffle is unknown, or was read before")),
        }
        Ok(Box::new(PartitionReader { queues, partition, wants_summary, cluster, is_over: false }))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let removed = self.outputs.all().remove(&self.key);
        removed.inspect(|queues| queues.finish(Err(stopped_error())));
    }
}

fn stopped_error() -> Error {
    Error::new(Code::Unreachable, "a stage of the query has stopped, or its replicaset has a new master")
}

/// The unread frames of one producer.
pub(super) struct PartitionQueues {
    state: Mutex<State>,
    /// Wakes the producer.
    demand: Notify,
    /// Wakes the reader of each partition.
    supply: Vec<Notify>,
    bytes_max: usize,
    folder: Option<Arc<SpillFolder>>,
    /// The producer's access to the cluster.
    cluster: Arc<dyn DataReader>,
}

struct State {
    queues: Vec<Queue>,
    memory: MemoryReservation,
    /// The file for further frames. It is deleted when the producer has ended and its frames are read.
    file: Option<Arc<ResultFile>>,
    outcome: Option<Result<FragmentSummary>>,
}

#[derive(Default)]
struct Queue {
    frames: VecDeque<QueuedFrame>,
    reader: ReaderState,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ReaderState {
    #[default]
    Absent,
    Busy,
    Waiting,
    Gone,
}

enum QueuedFrame {
    InMemory(Vec<u8>),
    InFile(Arc<ResultFile>, Range<u64>),
}

impl PartitionQueues {
    pub fn new(partitions: usize, site: &ExecutionSite, context: &TaskContext) -> Self {
        let memory = MemoryConsumer::new("shuffled rows").register(context.memory_pool());
        let queues = std::iter::repeat_with(Queue::default).take(partitions).collect();
        Self {
            state: Mutex::new(State { queues, memory, file: None, outcome: None }),
            demand: Notify::new(),
            supply: std::iter::repeat_with(Notify::new).take(partitions).collect(),
            bytes_max: QUEUED_BYTES_MAX.min(site.memory_bytes_max / QUEUES_IN_MEMORY),
            folder: site.spill_folder.clone(),
            cluster: site.cluster.clone(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a consumer waits for a frame.
    pub async fn wait_for_demand(&self) {
        let is_starved = |queue: &Queue| queue.reader == ReaderState::Waiting && queue.frames.is_empty();
        while !self.state().queues.iter().any(is_starved) {
            self.demand.notified().await;
        }
    }

    /// Adds a frame to a partition.
    ///
    /// Errors: `LimitExceeded` if there is no room for it.
    pub fn push(&self, partition: usize, bytes: Vec<u8>) -> DfResult<()> {
        let mut state = self.state();
        if state.outcome.is_some() || state.queues[partition].reader == ReaderState::Gone {
            return Ok(());
        }
        let frame = match &self.folder {
            None => state.memory.try_grow(bytes.len()).map(|()| QueuedFrame::InMemory(bytes))?,
            Some(_) if state.memory.size() < self.bytes_max && state.memory.try_grow(bytes.len()).is_ok() => {
                QueuedFrame::InMemory(bytes)
            }
            Some(folder) => {
                // The tx thread takes the lock when it cancels a fragment, and must not wait for the disk.
                let file = state.file.clone();
                drop(state);
                let (file, place) = append(file, folder, &bytes).map_err(to_datafusion_error)?;
                state = self.state();
                state.file = Some(file.clone());
                QueuedFrame::InFile(file, place)
            }
        };
        state.queues[partition].frames.push_back(frame);
        self.supply[partition].notify_one();
        Ok(())
    }

    /// Ends all partitions. After an error, their unread frames are dropped. The first error stays.
    pub fn finish(&self, outcome: Result<FragmentSummary>) {
        let mut state = self.state();
        if outcome.is_err() {
            (0..state.queues.len()).for_each(|partition| state.clear(partition));
        }
        if !matches!(state.outcome, Some(Err(_))) {
            state.outcome = Some(outcome);
        }
        state.file = None;
        self.supply.iter().for_each(Notify::notify_one);
    }
}

fn append(
    file: Option<Arc<ResultFile>>,
    folder: &Arc<SpillFolder>,
    bytes: &[u8],
) -> Result<(Arc<ResultFile>, Range<u64>)> {
    let file = file.map_or_else(|| ResultFile::create(folder.clone()).map(Arc::new), Ok)?;
    file.append(bytes).map(|place| (file, place))
}

impl State {
    fn pop(&mut self, partition: usize) -> Option<QueuedFrame> {
        let frame = self.queues[partition].frames.pop_front()?;
        if let QueuedFrame::InMemory(bytes) = &frame {
            self.memory.shrink(bytes.len());
        }
        Some(frame)
    }

    fn clear(&mut self, partition: usize) {
        while self.pop(partition).is_some() {}
    }
}

/// The frames of one partition. Ends with an end frame or an error frame.
struct PartitionReader {
    queues: Arc<PartitionQueues>,
    partition: usize,
    wants_summary: bool,
    cluster: Arc<dyn DataReader>,
    is_over: bool,
}

impl PartitionReader {
    /// Takes the next frame, or else asks the producer for one.
    fn try_next(&mut self) -> Option<QueuedFrame> {
        let mut state = self.queues.state();
        let frame = state.pop(self.partition).or_else(|| {
            let last = match state.outcome.as_ref()? {
                Ok(summary) if self.wants_summary => end_frame(summary),
                Ok(_) => end_frame(&FragmentSummary::default()),
                Err(error) => error_frame(error),
            };
            self.is_over = true;
            Some(QueuedFrame::InMemory(last))
        });
        state.queues[self.partition].reader = if frame.is_some() { ReaderState::Busy } else { ReaderState::Waiting };
        if frame.is_none() {
            self.queues.demand.notify_one();
        }
        frame
    }
}

#[async_trait]
impl FragmentFrames for PartitionReader {
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        if self.is_over {
            return Ok(None);
        }
        let frame = loop {
            match self.try_next() {
                Some(frame) => break frame,
                None => self.queues.supply[self.partition].notified().await,
            }
        };
        if self.queues.cluster.has_unreplicated_reads() {
            self.cluster.note_unreplicated_reads();
        }
        match frame {
            QueuedFrame::InMemory(bytes) => Ok(Some(bytes)),
            QueuedFrame::InFile(file, place) => file.read(place).map(Some),
        }
    }

    fn response_bytes(&self) -> usize {
        RESPONSES_BYTES.min(self.queues.bytes_max / 2) / self.queues.supply.len() + 1
    }
}

impl Drop for PartitionReader {
    fn drop(&mut self) {
        let mut state = self.queues.state();
        state.clear(self.partition);
        state.queues[self.partition].reader = ReaderState::Gone;
    }
}
