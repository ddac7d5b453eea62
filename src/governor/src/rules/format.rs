//! Raises the cluster's format once every instance, including offline ones, has reported a build that reads it.

use crate::{Step, View};
use catalog::{CasGuard, Entry, InstanceState, Op};

pub(super) fn format_upgrade_steps(view: &View<'_>) -> Vec<Step> {
    let state = view.state;
    let members = state.topology.instances.values().filter(|instance| instance.state != InstanceState::Expelled);
    // Use only reports of the current incarnation: an instance may have restarted with another build.
    let reads = members
        .map(|instance| view.current_incarnation_report(instance).map_or(state.format, |observed| observed.max_format));
    match reads.min() {
        Some(format) if format > state.format => {
            // Guard on the catalog version, so that no instance with an older build joins before the format is raised.
            let guard = CasGuard::Catalog(state.version);
            vec![Step::Propose(Box::new(Entry::guarded(Op::RaiseFormat { format }, guard)))]
        }
        _ => vec![],
    }
}
