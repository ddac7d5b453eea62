//! Decides which instances may still trust their own catalogs. A table lock, a change of privileges and a write of a
//! global table must wait for all of them.

use catalog::{Instance, InstanceState, Setting, State};
use model::InstanceName;
use std::collections::BTreeMap;

/// The margins added to the lease of an instance that went offline: 1/20 of the lease for clock drift, and the time
/// that the leader and this instance need to learn of the change.
const DRIFT: u64 = 20;
const PROPAGATION_MS: u64 = 200;

/// The time at which each offline instance's lease expires, in nanoseconds of this instance's clock. It holds for
/// one version of the instance's record, because the instance may have been online between two states.
#[derive(Default)]
pub struct OfflineLeases(BTreeMap<InstanceName, (u64, u64)>);

impl OfflineLeases {
    /// Follows a change of the catalog.
    pub fn update(&mut self, state: &State, now_ns: u64) {
        let instances = &state.topology.instances;
        let lease_ms = state.settings.integer_as_usize(Setting::LeaseMs) as u64;
        let end_ns = now_ns + (lease_ms + lease_ms / DRIFT + PROPAGATION_MS) * 1_000_000;
        self.0.retain(|name, (version, _)| {
            instances.get(name).is_some_and(|it| it.state == InstanceState::Offline && it.version == *version)
        });
        for instance in instances.values().filter(|it| it.state == InstanceState::Offline) {
            self.0.entry(instance.name.clone()).or_insert((instance.version, end_ns));
        }
    }

    pub fn may_have_lease(&self, instance: &Instance, now_ns: u64) -> bool {
        match instance.state {
            InstanceState::Offline => self.0.get(&instance.name).is_none_or(|(_, end_ns)| now_ns < *end_ns),
            _ => instance.is_online(),
        }
    }
}
