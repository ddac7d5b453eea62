//! Shuffles: exchanges of rows between replicasets, after which equal keys are on one replicaset.
//!
//! A row goes to the owner of its key's bucket, as if it were stored in a table that is sharded by that key. So it also
//! meets the stored rows with that key, which need not move.
//!
//! The plan below a `ShuffleExec` is a *stage* of its own. The router sets it up as a `Producer` on each source. In the
//! stage above, a `ShuffleReadExec` takes the node's place, and pulls its replicaset's partition from all producers.
//!
//! | module     | provides                                                       |
//! |------------|----------------------------------------------------------------|
//! | `routing`  | the replicaset of each row                                     |
//! | `producer` | the task that runs a stage and divides its rows                |
//! | `queues`   | the partitions of a producer, in memory and in a file          |
//! | `consumer` | the plan node that reads them                                  |
//! | `codec`    | the encoding of both nodes                                     |

pub mod codec;
mod consumer;
mod producer;
mod queues;
mod routing;

use crate::run::gather::GatherTarget;
pub use consumer::ShuffleReadExec;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result as DfResult;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use generics::Tree;
use model::{Error, ReplicasetName};
pub use producer::Producer;
pub use queues::ShuffleOutputs;
pub use routing::{Destinations, ShuffleKey, hashed_type};
use sql_cluster::{DataReader, QueryKey};
use sql_functions::errors::to_datafusion_error;
use std::fmt;
use std::sync::Arc;

/// Sends the rows of its input to the owners of their keys.
#[derive(Clone, Debug)]
pub struct ShuffleExec {
    /// The number of this shuffle in its plan, from 1.
    number: u32,
    input: Arc<dyn ExecutionPlan>,
    keys: Vec<ShuffleKey>,
    /// The replicasets that run the input. Only the router knows them.
    sources: Arc<Vec<GatherTarget>>,
    pub destinations: Arc<Destinations>,
    /// Identifies one execution in the cluster; None until its gather starts.
    execution: Option<QueryKey>,
    properties: Arc<PlanProperties>,
}

impl ShuffleExec {
    pub fn new(
        number: u32,
        input: Arc<dyn ExecutionPlan>,
        keys: Vec<ShuffleKey>,
        sources: Vec<GatherTarget>,
        destinations: Arc<Destinations>,
    ) -> Self {
        let properties = unordered_rows(input.schema());
        Self { number, input, keys, sources: Arc::new(sources), destinations, execution: None, properties }
    }

    fn with_execution(self, execution: QueryKey) -> Self {
        Self { execution: Some(execution), ..self }
    }

    pub fn sources(&self) -> Arc<Vec<GatherTarget>> {
        self.sources.clone()
    }
}

fn unordered_rows(schema: SchemaRef) -> Arc<PlanProperties> {
    let (known, partitioning) = (EquivalenceProperties::new(schema), Partitioning::UnknownPartitioning(1));
    Arc::new(PlanProperties::new(known, partitioning, EmissionType::Incremental, Boundedness::Bounded))
}

/// Splits a fragment at its shuffles, for one execution. Returns the last stage, and the roots of the others.
pub fn split_into_stages(
    fragment: Arc<dyn ExecutionPlan>,
    cluster: &dyn DataReader,
) -> DfResult<(Arc<dyn ExecutionPlan>, Vec<ShuffleExec>)> {
    let mut stages = Vec::new();
    let last = fragment.transform_up(&mut |node| {
        let Some(shuffle) = node.downcast_ref::<ShuffleExec>() else { return Ok(Transformed::no(node)) };
        let execution = cluster.query_key();
        let sources = shuffle.sources.iter().map(|source| source.replicaset.clone()).collect();
        let destinations = shuffle.destinations.replicasets.clone();
        let read = ShuffleReadExec::new(shuffle.number, execution.clone(), shuffle.schema(), sources, destinations);
        stages.push(shuffle.clone().with_execution(execution));
        Ok(Transformed::yes(Arc::new(read) as Arc<dyn ExecutionPlan>))
    })?;
    Ok((last.data, stages))
}

impl DisplayAs for ShuffleExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<String> = self.keys.iter().map(|key| key.expr.to_string()).collect();
        let sources: Vec<&str> = self.sources.iter().map(|source| source.replicaset.as_str()).collect();
        let destinations: Vec<&str> = self.destinations.replicasets.iter().map(ReplicasetName::as_str).collect();
        let (keys, sources, destinations) = (keys.join(", "), sources.join(", "), destinations.join(", "));
        write!(f, "Shuffle {}: by [{keys}], from [{sources}] to [{destinations}]", self.number)
    }
}

impl ExecutionPlan for ShuffleExec {
    fn name(&self) -> &str {
        "ShuffleExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DfResult<TreeNodeRecursion>,
    ) -> DfResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let input = children.pop().unwrap_or_else(|| self.input.clone());
        Ok(Arc::new(Self { input, ..Self::clone(&self) }))
    }

    fn execute(&self, _: usize, _: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
        Err(to_datafusion_error(Error::internal("a shuffle was executed within another stage")))
    }
}
