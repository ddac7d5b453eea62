//! The actions that the governor returns for the module to execute.

use catalog::{Entry, SchemaChangeId};
use model::{InstanceName, RaftId, ReplicasetName};
use replication::Vclock;
use std::collections::BTreeSet;
use std::fmt;

/// One step for the module to carry out.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// The name of the governor rule that produced this action, for the log.
    pub rule: &'static str,
    pub step: Step,
    /// The catalog version that it was planned on.
    pub planned_on: u64,
}

/// An action of the governor. Every step is idempotent. A step that calls instances ends when they have responded or
/// timed out; its result shows in the next `View`.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Propose to the log, and plan again when it has been applied.
    Propose(Box<Entry>),
    /// Change Raft's configuration to this membership.
    ChangeMembership { voters: BTreeSet<RaftId>, learners: BTreeSet<RaftId> },
    /// Transfer Raft leadership.
    TransferLeadership { to: RaftId },
    /// Make the instance replicate from exactly these addresses, as the master of this term. The instance refuses if it
    /// has diverged from the replicaset's history.
    ConfigureReplication { replicaset: ReplicasetName, term: u64, instance: InstanceName, peers: BTreeSet<String> },
    /// Make these members stop replicating from the old master and report their vector clocks. With `reach`, the final
    /// vector clock of the old master, they first wait briefly to catch up with it.
    Fence { replicaset: ReplicasetName, term: u64, instances: BTreeSet<InstanceName>, reach: Option<Vclock> },
    /// Make these masters apply, or these replicas wait for, a pending schema change.
    ApplySchema { id: SchemaChangeId, instances: BTreeSet<InstanceName> },
}

impl Step {
    /// Identifies the step. The module never runs two steps with the same key at once.
    pub fn key(&self) -> String {
        self.to_string()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Propose(entry) => write!(f, "propose: {}", entry.op),
            Step::ChangeMembership { voters, learners } => {
                write!(f, "raft: voters {}, learners {}", list(voters), list(learners))
            }
            Step::TransferLeadership { to } => write!(f, "raft: leadership to {to}"),
            Step::ConfigureReplication { replicaset, instance, peers, .. } => {
                write!(f, "replication of {replicaset}: {instance} with {}", list(peers))
            }
            Step::Fence { replicaset, term, instances, reach } => {
                write!(f, "fence {replicaset} for term {term}: {}", list(instances))?;
                reach.as_ref().map_or(Ok(()), |reach| write!(f, " at {reach}"))
            }
            Step::ApplySchema { id, instances } => write!(f, "schema change {id} on {}", list(instances)),
        }
    }
}

fn list<T: fmt::Display>(items: &BTreeSet<T>) -> String {
    match items.len() {
        0 => "none".into(),
        _ => items.iter().map(T::to_string).collect::<Vec<_>>().join(" "),
    }
}
