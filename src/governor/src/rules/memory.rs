//! Records each instance's `memtx_memory` in the catalog, so that weights do not change while it is offline.

use super::propose;
use crate::{Step, View};
use catalog::{Instance, Op, PlacementOp, StatePart};

pub(super) fn memory_size_update_steps(view: &View<'_>) -> Vec<Step> {
    let step = |instance: &Instance| {
        let bytes = view
            .current_incarnation_report(instance)?
            .memory_bytes
            .filter(|bytes| Some(*bytes) != instance.memory_bytes)?;
        let op = Op::Placement(PlacementOp::SetMemory { instance: instance.name.clone(), bytes });
        Some(propose(view, op, StatePart::Instance(instance.name.clone())))
    };
    view.state.topology.instances.values().filter(|_| view.state.has_tiers()).filter_map(step).collect()
}
