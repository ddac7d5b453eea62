//! Drives each pending schema change: all masters apply it, the online replicas receive it, and then it is committed. It
//! is aborted if a master reports a failure or it times out.

use super::propose;
use crate::{Step, View};
use catalog::schema::UNTIL_CANCELLED;
use catalog::{Instance, Op, PendingChange, StatePart};
use model::{InstanceName, ReplicasetName};
use std::collections::BTreeSet;

pub(super) fn pending_change_steps(view: &View<'_>) -> Vec<Step> {
    view.state.schema.pending.iter().flat_map(|pending| steps_of(view, pending)).collect()
}

fn steps_of(view: &View<'_>, pending: &PendingChange) -> Vec<Step> {
    let (id, pending_ms) = (pending.id, view.pending_ms.get(&pending.id).copied().unwrap_or(0));
    if let Some(reason) = failure(view, pending) {
        return vec![propose(view, Op::SchemaAbort { id, reason }, StatePart::Schema)];
    }
    let unready = wait_reasons(view, pending);
    let have_masters = have_masters(view);
    let is_stalled = pending.timeout_ms == UNTIL_CANCELLED && !have_masters;
    let timeout_ms = if is_stalled { view.state.schema_timeout_ms(0) } else { pending.timeout_ms };
    if let Some(waits_for) = unready.first().filter(|_| pending_ms >= timeout_ms) {
        let reason = format!("it was not done after {timeout_ms} ms: {waits_for}");
        return vec![propose(view, Op::SchemaAbort { id, reason }, StatePart::Schema)];
    }
    let masters = behind(view, pending, |i| view.live_master(&i.replicaset).is_some_and(|m| m.name == i.name));
    if !masters.is_empty() {
        return vec![Step::ApplySchema { id, instances: masters }];
    }
    let replicas = behind(view, pending, |i| i.is_online() && !is_exempt(view, &i.replicaset));
    // Contact replicas only when every replicaset has a master. Otherwise a replica could report success, be promoted,
    // and count as done although no master has validated the rows.
    if have_masters && !replicas.is_empty() {
        return vec![Step::ApplySchema { id, instances: replicas }];
    }
    if unready.is_empty() && !view.state.is_held_change_built(id) {
        return vec![propose(view, Op::SchemaCommit { id }, StatePart::Schema)];
    }
    vec![]
}

fn have_masters(view: &View<'_>) -> bool {
    view.state.topology.replicasets.keys().all(|name| view.live_master(name).is_some() || is_exempt(view, name))
}

/// Whether time does not count against a pending change: it has no timeout of its own, and lacks no master.
pub(crate) fn is_untimed(view: &View<'_>, pending: &PendingChange) -> bool {
    pending.timeout_ms == UNTIL_CANCELLED && have_masters(view)
}

/// Whether a change need not wait for a masterless replicaset of spares or witnesses. It has no rows to check, and
/// catches up when it returns.
fn is_exempt(view: &View<'_>, replicaset: &ReplicasetName) -> bool {
    let has_no_rows =
        || !view.state.placement.owns_buckets(replicaset) || view.state.topology.has_no_members(replicaset);
    view.state.has_tiers() && view.live_master(replicaset).is_none() && has_no_rows()
}

/// The error of the first instance, by name, on which the change failed.
fn failure(view: &View<'_>, pending: &PendingChange) -> Option<String> {
    view.state.topology.instances.values().find_map(|instance| {
        let error = view.current_incarnation_report(instance)?.schema.get(&pending.id)?.as_ref()?;
        Some(format!("instance \"{}\": {error}", instance.name))
    })
}

/// Describes everything that the change waits for, masters first.
fn wait_reasons(view: &View<'_>, pending: &PendingChange) -> Vec<String> {
    let topology = &view.state.topology;
    let masterless =
        topology.replicasets.keys().filter(|name| view.live_master(name).is_none() && !is_exempt(view, name));
    let mut waits: Vec<String> = masterless.map(|name| format!("replicaset \"{name}\" has no master online")).collect();
    let behind = behind(view, pending, |i| i.is_online() && !is_exempt(view, &i.replicaset));
    // The wait may be legitimate, as for an index on many rows, so tell the user how to allow more time.
    let hint = "if it works on many rows, raise the setting schema_timeout_s and the statement's own timeout";
    waits.extend(behind.iter().map(|name| format!("instance \"{name}\" has not finished it; {hint}")));
    waits
}

/// The instances among `which` that have not reported the change done.
fn behind(view: &View<'_>, pending: &PendingChange, which: impl Fn(&Instance) -> bool) -> BTreeSet<InstanceName> {
    let done =
        |i: &Instance| view.current_incarnation_report(i).is_some_and(|report| report.schema.contains_key(&pending.id));
    let instances = view.state.topology.instances.values();
    instances.filter(|i| which(i) && !done(i)).map(|i| i.name.clone()).collect()
}
