//! Undoes an accidental second cluster. An instance that has lost its data folder, and whose `peers` names only itself,
//! founds a second cluster if no member of the first one connects in time. The two never serve each other. When a
//! member connects later, the instance drops the second cluster if it is unused, and joins the first one.

use crate::local::restart;
use crate::node;
use boot::Hello;
use catalog::State;
use model::access::ROLE_ID_FIRST;

/// Drops this cluster if it is unused and the caller's cluster expects this instance. Does not return in that case.
pub fn abandon_if_unused(hello: &Hello) {
    let Ok(node) = node::get() else { return };
    if !hello.expects_instance(&node.config.cluster, &node.config.name) || !is_unused(&node.state()) {
        return;
    }
    log::warn!(
        "instance {} already belongs to the cluster of {}; it drops the empty cluster that it has founded, and restarts",
        node.me.name,
        hello.address
    );
    if let Err(error) = restart::restart_as_new_instance(&node.config, hello.address.clone()) {
        log::error!("this instance cannot restart: {error}");
    }
}

/// Whether the cluster has only its founder and has never stored any user data.
fn is_unused(state: &State) -> bool {
    let schema = &state.schema;
    let has_schema = schema.last_finished_change_id() > 0
        || !schema.pending.is_empty()
        || !(schema.tables.is_empty() && schema.views.is_empty() && schema.routines.is_empty());
    let has_users = state.access.roles.keys().any(|role| *role >= ROLE_ID_FIRST);
    let has_programs = !state.programs.roles.is_empty();
    state.cluster.is_some() && state.topology.raft_id_last == 1 && !has_schema && !has_users && !has_programs
}
