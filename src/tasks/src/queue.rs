//! The settings of a queue.

use model::Result;
use model::options::Options;
use serde::{Deserialize, Serialize};

pub const DEFAULT_QUEUE: &str = "default";
/// Limit on the queues with settings in the cluster, and on the queues with tasks on one replicaset.
pub const QUEUES_MAX: usize = 256;

/// The settings of a queue. Limits apply to each replicaset separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The queue's relative share of task starts while other queues also have runnable tasks.
    pub weight: u32,
    /// The maximum number of the queue's tasks that run at once on one replicaset; 0 for no limit.
    pub running_max: usize,
    pub waiting_max: usize,
    /// Whether a task waits for earlier tasks with the same sharding key to finish.
    pub ordered: bool,
    pub paused: bool,
}

impl Default for Queue {
    fn default() -> Self {
        Self { weight: 1, running_max: 0, waiting_max: 1_000_000, ordered: false, paused: false }
    }
}

/// A partial update of a queue's settings; None leaves a setting unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueChange {
    pub weight: Option<u32>,
    pub running_max: Option<usize>,
    pub waiting_max: Option<usize>,
    pub ordered: Option<bool>,
    pub paused: Option<bool>,
}

impl QueueChange {
    /// Reads the options of `set_queue`. Errors: `Argument`.
    pub fn read(map: Option<&[u8]>) -> Result<Self> {
        let options = Options::read(map, &[&["weight", "running_max", "waiting_max", "ordered", "paused"]])?;
        Ok(Self {
            weight: options.integer("weight", 1..=1_000)?,
            running_max: options.integer("running_max", 0..=1_000_000)?,
            waiting_max: options.integer("waiting_max", 1..=1_000_000_000)?,
            ordered: options.flag("ordered")?,
            paused: options.flag("paused")?,
        })
    }

    pub fn applied_to(self, queue: Queue) -> Queue {
        Queue {
            weight: self.weight.unwrap_or(queue.weight),
            running_max: self.running_max.unwrap_or(queue.running_max),
            waiting_max: self.waiting_max.unwrap_or(queue.waiting_max),
            ordered: self.ordered.unwrap_or(queue.ordered),
            paused: self.paused.unwrap_or(queue.paused),
        }
    }
}
