//! A client of an in-memory cluster. It runs statements as the module would, on each node in turn.

use super::cluster::lock;
use super::scratch::ScratchFolder;
use super::{FragmentRunner, MemoryCluster, StatisticsQuality, point};
use crate::bridge::{EngineWithLimits, QueryLimits};
use light::{Abort, Outcome};
use model::{ExecutorChoice, Result, ShuffleChoice, Value};
use sql_cluster::Cluster;
use sql_cluster::result::StatementResult;
use sql_cluster::stop::StopFlag;
use sql_engine::Engine;
use sql_front::prepared::{Lookup, NormalizedText, PlanCache, is_dml_or_query, light_refusal_error, work_limit_error};
use sql_front::{Executor, Limits, StatementContext};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

const MEMORY_BYTES_MAX: usize = 512 << 20;
const PLAN_CACHE_BYTES: usize = 8 << 20;
const SPILLING_JOIN_BYTES: usize = 2 << 10;
const QUERIES_MAX: usize = 16;
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Session {
    pub cluster: MemoryCluster,
    nodes: Vec<Arc<dyn Cluster>>,
    executor: Executor,
    choice: ExecutorChoice,
    statistics: StatisticsQuality,
    plans: Mutex<PlanCache>,
    _scratch: Option<ScratchFolder>,
}

impl Session {
    /// A new cluster without tables.
    pub fn new(replicasets: usize, choice: ExecutorChoice) -> Session {
        Self::with_engine(replicasets, choice, Engine::new(MEMORY_BYTES_MAX))
    }

    /// A new cluster that treats small tables as large ones: it shuffles wherever it can, and its joins spill.
    pub fn with_forced_shuffles(replicasets: usize) -> Session {
        let scratch = ScratchFolder::default();
        let folder = scratch.for_spilling().with_join_bytes_max(SPILLING_JOIN_BYTES);
        let engine = Engine::new(MEMORY_BYTES_MAX).with_spill_folder(Some(folder));
        let session = Self::with_engine(replicasets, ExecutorChoice::DataFusion, engine);
        session.cluster.set_shuffle(ShuffleChoice::Always);
        Session { _scratch: Some(scratch), ..session }
    }

    /// Two clients of a new cluster. The second plans its queries with another planner.
    pub fn pair_with_planner(replicasets: usize, planner: Arc<dyn sql_engine::planning::Planner>) -> [Session; 2] {
        let choice = ExecutorChoice::DataFusion;
        let second =
            Self::with_engine(replicasets, choice, Engine::new(MEMORY_BYTES_MAX).with_planner(planner.clone()));
        second.cluster.set_planner(planner);
        let first =
            Session { cluster: second.cluster.clone(), nodes: second.nodes.clone(), ..Self::new(replicasets, choice) };
        [first, second]
    }

    fn with_engine(replicasets: usize, choice: ExecutorChoice, engine: Engine) -> Session {
        let engine = Arc::new(engine);
        let runner: FragmentRunner = {
            let engine = engine.clone();
            Arc::new(move |cluster, request| {
                let engine = engine.clone();
                Box::pin(async move { engine.run_fragment(cluster, request, StopFlag::default()).await })
            })
        };
        let cluster = MemoryCluster::new(replicasets).with_runner(runner);
        let bounds = QueryLimits::new(usize::MAX, MEMORY_BYTES_MAX, QUERIES_MAX);
        let queries = EngineWithLimits { engine, limits: Arc::new(bounds) };
        let nodes = (0..replicasets).map(|at| cluster.node(at)).collect();
        let executor = Executor::new(Arc::new(queries), Limits::default());
        let plans = Mutex::new(PlanCache::new(PLAN_CACHE_BYTES));
        Session { nodes, cluster, executor, choice, statistics: StatisticsQuality::True, plans, _scratch: None }
    }

    pub fn with_statistics(self, statistics: StatisticsQuality) -> Session {
        Session { statistics, ..self }
    }

    /// Runs a statement on the node selected by `number`. Call it on a worker thread: planning needs a deep stack.
    ///
    /// Errors: the statement's.
    pub async fn run(&self, number: usize, text: &str) -> Result<StatementResult> {
        self.run_with(number, text, &[], self.choice).await
    }

    /// Like `run`, with parameters and another choice of executor.
    pub async fn run_with(
        &self,
        number: usize,
        text: &str,
        params: &[Value],
        choice: ExecutorChoice,
    ) -> Result<StatementResult> {
        let (at, deadline) = (number % self.nodes.len(), Instant::now() + STATEMENT_TIMEOUT);
        self.cluster.refresh_statistics(self.statistics);
        let plan_runner = Some(self.cluster.plan_runner(at));
        let context = StatementContext { executor: choice, plan_runner, ..StatementContext::with_deadline(deadline) };
        let is_dml = is_dml_or_query(text).filter(|_| choice != ExecutorChoice::DataFusion);
        if (is_dml, choice) == (Some(true), ExecutorChoice::Auto)
            && let Some(answer) = point::run(&self.cluster, text, params, deadline).await?
        {
            return Ok(answer);
        }
        if is_dml.is_some() {
            match self.run_prepared(at, text, params, &context) {
                Ok(answer) => return Ok(answer),
                Err(Abort::Failed(failure)) => return Err(failure.error().clone()),
                Err(Abort::Evaluation(reason)) if choice == ExecutorChoice::Light => {
                    return Err(light_refusal_error(*reason));
                }
                Err(_) if choice == ExecutorChoice::Light => return Err(light_refusal_error(work_limit_error())),
                Err(_) => {}
            }
        }
        self.cluster.end_call(self.executor.execute(&self.nodes[at], text, params, &context).await)
    }

    fn run_prepared(
        &self,
        at: usize,
        text: &str,
        params: &[Value],
        context: &StatementContext,
    ) -> Outcome<StatementResult> {
        let normalized = NormalizedText::new(text).map_err(Abort::evaluation)?;
        let now_us = UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_micros() as i64);
        let (arguments, schema) = (normalized.arguments(params.to_vec(), now_us, None), self.nodes[at].schema());
        let mut plans = lock(&self.plans);
        let prepared = match plans.get(&normalized, None, &arguments, schema.definitions_version(), false) {
            Lookup::Hit(prepared) if prepared.has_statistics_of(&|table| schema.statistics(table)) => Ok(prepared),
            Lookup::Refused(reason) => Err(reason),
            Lookup::Hit(_) | Lookup::Miss | Lookup::Skipped => {
                self.executor.prepare(&self.nodes[at], text, &arguments, context).and_then(|compiled| {
                    let statement = compiled.statement.clone();
                    plans.insert(&normalized, None, &arguments, compiled);
                    statement
                })
            }
        };
        prepared.map_err(Abort::evaluation)?.execute(&arguments, &self.cluster.host(at), &mut Default::default())
    }
}
