//! Cancels the unfinished restore, and holds the next one back until no instance has anything left of it.
//!
//! A cancellation needs only the Raft log: masters drop the spaces when they learn of it. But the next whole restore
//! uses the same table ids. An instance that missed the time between the two would take the old spaces for new ones.

use crate::host::{Call, Deadline};
use crate::node::Node;
use crate::node::schema_change::{self, ClusterWait};
use crate::replication::acks;
use crate::storage::{spaces, watching};
use catalog::restore::{RestoreOp, RestoreRequest};
use catalog::schema::TABLE_ID_FIRST;
use catalog::{Instance, InstanceState, Op, State};
use model::{Code, Error, Result};

pub const RESTORE_CLEARED_RPC: &str = "picodata.peer.restore_cleared";

/// Returns the options of the cancelled restore, when no online instance has its tables.
///
/// Errors: `Argument` if no restore is unfinished; `NotReady` before format 12; those of DROP TABLE for a single table.
pub(super) fn cancel(node: &'static Node, deadline: Deadline) -> Result<RestoreRequest> {
    node.catch_up(deadline)?;
    let state = node.state();
    let restore = state.restores.unfinished().ok_or_else(no_restore_error)?;
    let mut request = restore.request.clone();
    match &mut request.table {
        Some((_, name)) => *name = drop_table(node, restore.id, deadline)?,
        None => drop(node.propose(Op::Restore(RestoreOp::Cancel { id: restore.id }), deadline)?),
    }
    schema_change::await_spaces(node, deadline).map(|()| request)
}

/// Drops the table of a restore, and returns its last name. Meanwhile, another table may get that name.
fn drop_table(node: &'static Node, restore: u64, deadline: Deadline) -> Result<String> {
    loop {
        node.wait_for(deadline, "another schema change to end", |state| state.schema.pending.is_empty().then_some(()))?;
        let state = node.state();
        let table = state.restores.require_in_progress(restore).ok().and_then(|it| state.table_by_id(it.table?));
        let table = table.ok_or_else(no_restore_error)?;
        let drop = || schema_change::drop_table_at(node, state.version, table.name.clone(), deadline);
        match crate::node::propose::in_database(table.location.database, drop) {
            Err(error) if error.code == Code::Conflict && !deadline.has_passed() => node.catch_up(deadline)?,
            outcome => return outcome.map(|()| state.table_path(table).into_owned()),
        }
    }
}

fn no_restore_error() -> Error {
    Error::new(Code::Argument, "there is no unfinished restore to cancel")
}

/// Waits until the table ids of the cancelled restores are free on all instances.
///
/// Errors: `InUse` while an instance is offline; `Unknown` with the cause of the delay.
pub(super) fn await_cleared(node: &'static Node, state: &State, deadline: Deadline) -> Result<()> {
    if let Some(offline) = state.topology.instances.values().find(|it| it.state == InstanceState::Offline) {
        let message = format!("instance \"{}\" is offline, and may have rows of the cancelled restore", offline.name);
        return Err(Error::new(Code::InUse, message).with_hint("start it or expel it, and run the command again"));
    }
    let everywhere = ClusterWait {
        rpc: RESTORE_CLEARED_RPC,
        what: "the cancellation of the last restore",
        includes: |instance: &Instance| instance.state != InstanceState::Expelled,
        local: wait_cleared,
    };
    schema_change::wait_everywhere(node, &everywhere, state.index, deadline)
}

/// `picodata.peer.restore_cleared(index, seconds)`: succeeds if this instance has applied the entry and has no tables.
pub fn serve_restore_cleared(call: &mut Call<'_>) -> Result<()> {
    schema_change::serve_wait(call, wait_cleared)
}

fn wait_cleared(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    let ensure = |holds: bool, cause: &str| if holds { Ok(()) } else { Err(Error::new(Code::NotReady, cause)) };
    schema_change::wait_reconciled(node, index, deadline)?;
    // A replica without spaces may have yet to receive their creation, which only its master can rule out.
    let topology = &node.state().topology;
    let replicaset = topology.replicaset(&topology.instance(&node.me.name)?.replicaset)?;
    ensure(replicaset.master.is_some(), "its replicaset has no master")?;
    if node.master_term().is_some() {
        let mut members = topology.members(&replicaset.name);
        ensure(members.all(|member| replicaset.in_sync.contains(&member.name)), "one of its replicas is not in sync")?;
        acks::await_visible_rows_replicated()?;
    }
    for (space, _) in spaces::existing_indexes(TABLE_ID_FIRST)? {
        ensure(!spaces::is_table_space(space)?, "it still has the spaces of the tables")?;
    }
    ensure(!watching::has_triggers(), "a transaction, a query or a move of buckets still uses the tables")
}
