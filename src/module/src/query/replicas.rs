//! Runs analytical queries on replicas, for sessions with `picodata.replica_staleness_max`.
//!
//! The router chooses a replica for each replicaset, and sends its choice with every fragment, so that the stages of a
//! query find each other. A replica remembers when its master last confirmed that it has all committed rows. If that is
//! longer ago than the session allows, it asks again before it reads. The bound thus needs no synchronised clocks, and
//! costs nothing while no query runs.
//!
//! A replica that cannot serve the query fails it with a transient error, and the router runs it again on the masters.

use super::fragments::master_of;
use crate::host::{Call, Deadline};
use crate::node::{self, Node, Recipient};
use crate::replication::{acks, lease};
use crate::router::replicas;
use crate::storage;
use crate::storage::replica::PlacementVersions;
use crate::storage::transactions::reads::Visibility;
use catalog::op::FORMAT_WITH_SHUFFLES;
use crud::replica::ReadPreference;
use model::msgpack::{Reader, write_array_len, write_str};
use model::{Code, Error, InstanceName, ReplicasetName, Result};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use transactions::participant::ReadScope;

pub const CONFIRM_RPC: &str = "picodata.peer.confirm_replicated";

/// The longest wait for a master's confirmation.
const CONFIRM_TIMEOUT_MS: u64 = 5_000;

tx_local! {
    /// This replica has all rows that were committed before this time.
    static CONFIRMED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The replicas that run one query. Replicasets that have none run it on their masters.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReplicaChoice {
    instances: BTreeMap<ReplicasetName, InstanceName>,
    staleness_max: Duration,
    /// The placement that the query was planned for.
    placement: PlacementVersions,
}

impl ReplicaChoice {
    /// Returns None if no replica can be read, as while rows move.
    pub fn new(node: &Node, staleness_max: Duration) -> Option<Self> {
        let state = node.state();
        if state.format < FORMAT_WITH_SHUFFLES || !state.placement.moves.is_empty() {
            return None;
        }
        let preference = ReadPreference { prefers_replica: true, ..ReadPreference::default() };
        let choose = |name: &ReplicasetName| {
            replicas::choose(node, &state, name, preference).map(|replica| (name.clone(), replica.name.clone()))
        };
        let instances: BTreeMap<_, _> = state.topology.replicasets.keys().filter_map(choose).collect();
        (!instances.is_empty()).then(|| Self { instances, staleness_max, placement: PlacementVersions::of(&state) })
    }

    pub fn replica_of(&self, replicaset: &ReplicasetName) -> Option<&InstanceName> {
        self.instances.get(replicaset)
    }

    pub fn includes(&self, instance: &InstanceName) -> bool {
        self.instances.values().any(|chosen| chosen == instance)
    }

    /// Waits until this replica's rows are recent enough, and returns the placement that they must keep. Must precede
    /// the query's read view here. May yield.
    ///
    /// Errors: `Unreachable` if the masters must run the query.
    pub fn prepare_reading(&self) -> Result<PlacementVersions> {
        let (node, asked) = (node::get()?, Instant::now());
        if CONFIRMED.get().is_none_or(|confirmed| confirmed.elapsed() > self.staleness_max) {
            ask_master(node).map_err(|error| {
                Error::new(Code::Unreachable, format!("this replica may lack recent rows: {}", error.message))
            })?;
            CONFIRMED.set(CONFIRMED.get().max(Some(asked)));
        }
        Ok(self.placement)
    }
}

/// Returns the instance that runs a replicaset's fragments.
pub fn reader_of(replicaset: &ReplicasetName, choice: Option<&ReplicaChoice>) -> Result<Recipient> {
    let Some(replica) = choice.and_then(|choice| choice.replica_of(replicaset)) else { return master_of(replicaset) };
    let recipient = node::get()?.state().topology.instance(replica).map(Recipient::from);
    recipient.map_err(|error| Error::new(Code::Unreachable, error.message))
}

fn ask_master(node: &Node) -> Result<()> {
    let master = master_of(&node.state().topology.instance(&node.me.name)?.replicaset)?;
    let mut args = Vec::new();
    write_array_len(&mut args, 1);
    write_str(&mut args, node.me.name.as_str());
    let answer = node.call(&master, CONFIRM_RPC, &args, Deadline::after_ms(CONFIRM_TIMEOUT_MS));
    answer.map(drop).map_err(|error| error.into_read_error())
}

/// `picodata.peer.confirm_replicated(replica)`: returns once the replica has all rows that were committed before the
/// call.
pub fn serve_confirm(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let (replica, node): (InstanceName, _) = (reader.str()?.into(), node::get()?);
    check_awaited(node, &replica)?;
    // A transaction is acknowledged before all its masters have written its rows.
    let (visibility, deadline) = (Visibility::stored(), Deadline::after_ms(CONFIRM_TIMEOUT_MS));
    if !visibility.is_latest_without_commits() {
        let tables = storage::get()?.tables();
        tables.iter().try_for_each(|layout| visibility.await_commits(layout, ReadScope::Table, deadline))?;
    }
    acks::await_visible_rows_replicated()?;
    check_awaited(node, &replica)
}

/// Errors: `NoMaster` unless this is the master, and it waits for the replica's acknowledgements.
fn check_awaited(node: &Node, replica: &InstanceName) -> Result<()> {
    let state = node.state();
    let replicaset = state.topology.replicaset(&state.topology.instance(replica)?.replicaset)?;
    let is_master = replicaset.master.as_ref() == Some(&node.me.name) && storage::get()?.serves_as_master();
    if is_master && lease::is_valid() && replicaset.in_sync.contains(replica) {
        return Ok(());
    }
    Err(Error::new(Code::NoMaster, format!("instance \"{replica}\" is not in sync with this one")))
}
