//! The execution context of a plan in this process, which its leaves get from DataFusion's task context.

use crate::run::read_views::{self, SharedReadViews};
use crate::run::shuffle::ShuffleOutputs;
use crate::run::spill::SpillFolder;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::error::Result as DfResult;
use datafusion::execution::TaskContext;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::SessionConfig;
use model::budget::Budget;
use model::{Error, ReplicasetName, Result};
use sql_cluster::stop::StopFlag;
use sql_cluster::{BucketRange, DataReader, ReadView, Schema};
use sql_functions::errors::to_datafusion_error;
use sql_functions::limits::memory::QueryPool;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

/// The context in which a plan runs: the router's for a whole query, or a storage's for one fragment.
pub struct ExecutionSite {
    pub cluster: Arc<dyn DataReader>,
    pub schema: Arc<dyn Schema>,
    pub deadline: Instant,
    pub memory_bytes_max: usize,
    /// Where operators spill; None if this instance does not allow it.
    pub spill_folder: Option<Arc<SpillFolder>>,
    /// The rows that this instance has for the consumers of shuffles.
    pub shuffle_outputs: Arc<ShuffleOutputs>,
    /// The buckets that each scan of a sharded table reads here, by scan id.
    pub buckets: BTreeMap<u32, Vec<BucketRange>>,
    /// The rows that the router broadcast, by id.
    pub broadcasts: BTreeMap<u32, Arc<Vec<RecordBatch>>>,
    /// Whether fragments must return their plans with metrics.
    pub analyze: bool,
    /// The read view that all scans of this plan use; None for a plan that scans nothing here.
    pub read_view: Option<Arc<ReadView>>,
    /// Set if the query has several parts, which must use one read view on each replicaset.
    pub shared_read_views: Option<Arc<SharedReadViews>>,
    /// Set if a broadcast input turned out too large. The query is then planned again without broadcasting.
    pub broadcast_failed: Arc<AtomicBool>,
    /// The rows that scans have read, here and in the fragments that have ended elsewhere.
    pub rows_read: Arc<AtomicU64>,
    /// Set when the query is cancelled or finished.
    pub stop: StopFlag,
}

impl std::fmt::Debug for ExecutionSite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Site").field("buckets", &self.buckets).finish_non_exhaustive()
    }
}

impl ExecutionSite {
    pub fn budget(&self) -> Budget {
        Budget { stop: self.stop.clone(), deadline: self.deadline, memory_bytes_max: self.memory_bytes_max }
    }

    pub fn of(context: &TaskContext) -> DfResult<Arc<ExecutionSite>> {
        let site = context.session_config().get_extension::<ExecutionSite>();
        site.ok_or_else(|| to_datafusion_error(Error::internal("the query's session config has no ExecutionSite")))
    }

    /// Returns the replicaset for which a fragment runs in this process.
    pub fn replicaset(&self) -> Result<ReplicasetName> {
        self.schema.local_replicaset().ok_or_else(|| Error::internal("a fragment runs outside any replicaset"))
    }

    /// Creates the execution context for one fragment in this process.
    pub fn for_fragment(
        &self,
        buckets: BTreeMap<u32, Vec<BucketRange>>,
        shipped: BTreeMap<u32, Arc<Vec<RecordBatch>>>,
    ) -> Self {
        Self {
            cluster: self.cluster.clone(),
            schema: self.schema.clone(),
            deadline: self.deadline,
            memory_bytes_max: self.memory_bytes_max,
            spill_folder: self.spill_folder.clone(),
            shuffle_outputs: self.shuffle_outputs.clone(),
            buckets,
            broadcasts: shipped,
            analyze: self.analyze,
            read_view: None,
            shared_read_views: self.shared_read_views.clone(),
            broadcast_failed: self.broadcast_failed.clone(),
            rows_read: self.rows_read.clone(),
            stop: self.stop.clone(),
        }
    }

    /// Returns a copy of the site with a read view opened for `plan`.
    pub fn with_read_view(&self, plan: &Arc<dyn ExecutionPlan>) -> Self {
        let read_view = read_views::open_read_view(self, plan);
        Self { read_view, ..self.for_fragment(self.buckets.clone(), self.broadcasts.clone()) }
    }
}

/// Returns DataFusion's task context with another `ExecutionSite`, and without functions.
pub fn context_with_site(context: &TaskContext, site: ExecutionSite) -> Arc<TaskContext> {
    let config = context.session_config().clone().with_extension(Arc::new(site));
    Arc::new(context_without_functions(config, context.runtime_env()))
}

/// Returns the memory pool of the query or fragment that runs in this context.
pub fn query_pool(context: &TaskContext) -> DfResult<Arc<QueryPool>> {
    let pool = context.session_config().get_extension::<QueryPool>();
    pool.ok_or_else(|| to_datafusion_error(Error::internal("the query's session config has no QueryPool")))
}

/// Returns DataFusion's task context for a stage, whose memory is counted apart, within the pool of its query.
pub fn context_for_stage(context: &TaskContext, query: Arc<QueryPool>) -> Arc<TaskContext> {
    let pool = Arc::new(query.for_stage());
    let runtime = RuntimeEnv { memory_pool: pool.clone(), ..RuntimeEnv::clone(&context.runtime_env()) };
    Arc::new(context_without_functions(context.session_config().clone().with_extension(pool), Arc::new(runtime)))
}

/// Only the decoding of a plan finds functions by their names, and copying their lists takes longer than a short scan.
pub fn context_without_functions(config: SessionConfig, runtime: Arc<RuntimeEnv>) -> TaskContext {
    let (scalar, higher_order, aggregate, window) = Default::default();
    TaskContext::new(None, String::new(), config, scalar, higher_order, aggregate, window, runtime)
}
