//! Decides when an operator spills: it may keep only a share of the memory that the rest of the query, and the other
//! queries, leave free. So some memory always remains for the next operator, however many there are.
//!
//! DataFusion's operators spill when a request for memory is refused, but only at certain points; anywhere else a
//! refusal fails the query. Its `FairSpillPool` cannot tell these requests apart. This pool can, because it observes
//! the operator's input and files. It applies the share to the former, and only the query's limit to the latter.

use crate::run::spill::OperatorKind;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};
use futures::StreamExt;
use futures::stream::{BoxStream, poll_fn};
use sql_functions::limits::memory::QueryPool;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, ready};

/// The share of the query's memory that an operator may take, in percent. A sort needs the other half to merge its
/// batches.
const SHARE_PERCENT: usize = 50;
/// The share of a final aggregate. It is larger because spilling does not help if there are only a few large groups.
const AGGREGATE_SHARE_PERCENT: usize = 85;
/// Sorting a batch may enlarge it by up to this much padding, and the sort cannot do without that memory.
const PADDING_BYTES_MAX: usize = 16 << 10;

/// The memory of one operator, as a part of its query's pool.
#[derive(Debug)]
pub struct OperatorPool {
    query: Arc<QueryPool>,
    kind: OperatorKind,
    state: Mutex<State>,
    /// Counts the batches that were read from files. DataFusion reserves an estimate for them, which a merge exceeds
    /// without bound if the widest rows are adjacent. They have a separate account, so as not to count twice.
    read_batches: MemoryReservation,
}

#[derive(Debug, Default)]
struct State {
    bytes: usize,
    step: Step,
    has_runs: bool,
    is_input_over: bool,
}

/// The purpose of the operator's next request for memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    /// Keeping a batch of the input. If refused, the operator spills.
    AddBatch,
    /// Including one more run in a merge. If refused, the merge takes more passes.
    AddRun,
    #[default]
    Other,
}

impl OperatorPool {
    pub fn new(query: Arc<QueryPool>, kind: OperatorKind) -> Self {
        let read_batches = MemoryConsumer::new("spilled rows").register(&query.empty_with_same_limit());
        Self { query, kind, state: Mutex::default(), read_batches }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wraps the operator's input, to learn of each batch and of its end.
    pub fn observe(
        self: Arc<Self>,
        mut input: BoxStream<'static, DfResult<RecordBatch>>,
    ) -> BoxStream<'static, DfResult<RecordBatch>> {
        let observed = poll_fn(move |context| {
            let batch = ready!(input.poll_next_unpin(context));
            let mut state = self.state();
            state.is_input_over = batch.is_none();
            state.step = match batch {
                Some(_) => Step::AddBatch,
                // An aggregate may have no last run to write. A sort always has one, and needs memory for it.
                None if state.has_runs && self.kind != OperatorKind::Sort => Step::AddRun,
                None => Step::Other,
            };
            Poll::Ready(batch)
        });
        observed.boxed()
    }

    pub fn on_run_written(&self) {
        let mut state = self.state();
        state.has_runs = true;
        if state.is_input_over {
            state.step = Step::AddRun;
        }
    }

    pub fn on_run_opened(&self) {
        self.state().step = Step::Other;
    }

    /// Reserves memory for a batch that is about to be read from a file.
    pub fn reserve_for_reading(&self, bytes: usize) -> DfResult<MemoryReservation> {
        let reservation = self.read_batches.new_empty();
        reservation.try_grow(bytes).map(|()| reservation)
    }

    /// Returns the share that applies to a request; None if the operator could not continue after a refusal.
    fn share_percent(&self, step: Step, reservation: &MemoryReservation, additional: usize) -> Option<usize> {
        match (step, self.kind) {
            (Step::AddRun, _) => Some(SHARE_PERCENT),
            // There is nothing to spill yet.
            _ if reservation.size() == 0 => None,
            (Step::AddBatch, OperatorKind::Aggregate) => Some(AGGREGATE_SHARE_PERCENT),
            (Step::AddBatch, _) => Some(SHARE_PERCENT),
            // While a sort writes a run, it buffers the sorted batches until it is refused memory.
            (Step::Other, OperatorKind::Sort) => {
                (reservation.consumer().can_spill() && additional > PADDING_BYTES_MAX).then_some(SHARE_PERCENT)
            }
            (Step::Other, _) => None,
        }
    }
}

impl fmt::Display for OperatorPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operator({} bytes) of {}", self.reserved(), self.query)
    }
}

impl MemoryPool for OperatorPool {
    fn name(&self) -> &str {
        "operator"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.query.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.query.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.query.grow(reservation, additional);
        self.state().bytes += additional;
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.query.shrink(reservation, shrink);
        self.state().bytes -= shrink;
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> DfResult<()> {
        let mut state = self.state();
        let percent = self.share_percent(state.step, reservation, additional);
        if state.step == Step::AddBatch {
            state.step = Step::Other;
        }
        let available = self.query.free_bytes().saturating_add(state.bytes);
        if percent.is_some_and(|percent| state.bytes.saturating_add(additional) > available / 100 * percent) {
            let message = "its rows or groups are too large to be merged from disk";
            return Err(DataFusionError::ResourcesExhausted(message.into()));
        }
        self.query.try_grow(reservation, additional)?;
        state.bytes += additional;
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.state().bytes
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.query.memory_limit()
    }
}
