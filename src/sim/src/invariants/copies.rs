//! Rows have as many copies as possible: no needed replica is transferred away, and no spare idles while a copy is
//! missing.

use super::CheckResult;
use catalog::{Instance, Op, PlacementOp, Replicaset, State};

#[derive(Debug, Default)]
pub struct MaxRedundancy;

fn lacks_copies(state: &State, replicaset: &Replicaset) -> bool {
    let factor = state.topology.tiers.get(&replicaset.tier).map_or(0, |tier| tier.replication_factor as usize);
    replicaset.in_sync.len() < factor && state.placement.owns_buckets(&replicaset.name)
}

impl MaxRedundancy {
    /// Checks the catalog state after an operation was applied.
    pub fn check_after_op(&self, op: &Op, state: &State) -> CheckResult {
        let Op::Placement(PlacementOp::Transfer { instance, .. }) = op else { return Ok(()) };
        let home =
            state.topology.instances.get(instance).and_then(|one| state.topology.replicasets.get(&one.replicaset));
        match home.filter(|home| lacks_copies(state, home)) {
            Some(home) => Err(format!("copies: {} is left with {:?} for {instance}", home.name, home.in_sync)),
            None => Ok(()),
        }
    }

    /// Checks the catalog state once the governor has nothing left to do.
    pub fn check_when_governor_idle(&self, state: &State) -> CheckResult {
        let topology = &state.topology;
        let is_spare = |one: &&Instance| {
            one.is_online() && one.is_staying_in_replicaset() && !state.placement.holds_rows(&one.replicaset)
        };
        for short in
            topology.replicasets.values().filter(|of| lacks_copies(state, of) && !topology.is_draining(&of.name))
        {
            if let Some(spare) = topology.instances_of(&short.tier).find(is_spare) {
                return Err(format!("copies: {} has only {:?}, and {} is idle", short.name, short.in_sync, spare.name));
            }
        }
        Ok(())
    }
}
