//! Runs a schema change for its caller: proposes it, waits for the governor to carry it out, and returns once every
//! online instance has applied it.

use super::turn::{Turn, check_columns, relations_compiled_into};
use crate::host::concurrently::{self, Task};
use crate::host::{Call, Deadline, failpoint};
use crate::net::CallError;
use crate::node::{self, Node, Recipient, propose};
use catalog::transactions::{QueuedChange, is_temporary_change};
use catalog::{CasGuard, Instance, Op, SchemaChangeId, Setting};
use model::msgpack::{Reader, write_array_len, write_double, write_uint};
use model::{Code, Engine, Error, InstanceName, Result, RoleId, SchemaChange, Table};
use std::time::Duration;

pub const CATCH_UP_RPC: &str = "picodata.peer.catch_up";
pub const SCHEMA_APPLIED_RPC: &str = "picodata.peer.schema_applied";

/// How long to wait for an instance to apply the change before rechecking that it is still online.
const ROUND_MS: u64 = 1_000;
/// The share of a call's timeout that the other instance may spend waiting, so that its error still arrives in time.
const WAITED_SHARE: f64 = 0.9;
/// How often the log names the instances that a change is waiting for.
const WARN_INTERVAL_MS: u64 = 5_000;
/// The pause before unreachable instances are tried again.
const PAUSE_MS: u64 = 20;
/// The most instances that are queried concurrently.
const FIBERS_MAX: usize = 32;

/// Runs a change on behalf of the role `by`. Returns when every online instance has applied it, or rolled it back.
///
/// Errors: the catalog's rejections; `SchemaAborted` with the reason; `Timeout` before anything was proposed; `Unknown`
/// when the deadline passed after that.
pub fn propose_and_wait(change: SchemaChange, by: RoleId, deadline: Deadline) -> Result<()> {
    check(&change, &node::get()?.state().in_database(propose::current_database()))?;
    carry_out(change, by, deadline)
}

/// Makes the checks of a change that the catalog leaves to its proposer.
pub fn check(change: &SchemaChange, state: &catalog::State) -> Result<()> {
    change.parts().iter().try_for_each(|part| {
        check_engine(part)?;
        catalog::system::check_names(part)?;
        node::names::check_schema_change(part, state)
    })
}

/// Like `propose_and_wait`, but creates one of picodata's system tables.
pub fn create_system_table(table: Table, deadline: Deadline) -> Result<()> {
    let create = || carry_out(SchemaChange::CreateTable { table }, model::access::ADMIN, deadline);
    propose::in_database(model::DatabaseId::MAIN, create)
}

/// Drops a table, provided that the catalog still has the version in which the caller has found its name.
///
/// Errors: `Conflict` if it has another, or a change is in progress; those of `propose_and_wait`.
pub fn drop_table_at(node: &'static Node, version: u64, table: String, deadline: Deadline) -> Result<()> {
    let (change, guard) = (SchemaChange::DropTable { table, cascade: false }, Some(CasGuard::Catalog(version)));
    let (index, id) = propose::with_cas_guard(guard, || try_prepare(node, change, model::access::ADMIN, deadline))?;
    await_outcome(node, index, id, false, deadline)
}

fn carry_out(change: SchemaChange, by: RoleId, deadline: Deadline) -> Result<()> {
    let node = node::get()?;
    // After a DDL batch, also wait for the masters to update their spaces: a dropped index could still reject the next
    // statement's rows.
    let is_batch = change.is_batch();
    let (index, id) = prepare(node, change, by, deadline)?;
    await_outcome(node, index, id, is_batch, deadline)
}

pub(super) fn await_outcome(
    node: &'static Node,
    index: u64,
    id: SchemaChangeId,
    is_batch: bool,
    deadline: Deadline,
) -> Result<()> {
    let over = node.wait_for(deadline, "the schema change", |state| {
        state.schema.finished.get(&id).cloned().map(|reason| (reason, state.index))
    });
    let Ok((reason, finished_at)) = over else {
        return Err(Error::new(Code::Unknown, "the schema change did not finish in time and is still running")
            .with_hint("it will be finished or undone everywhere; check the table again shortly"));
    };
    failpoint::trigger("schema.finished");
    let needs_spaces = is_batch || node.state().schema.may_have_overtaken(id);
    let everywhere = ClusterWait {
        rpc: if needs_spaces { SCHEMA_APPLIED_RPC } else { CATCH_UP_RPC },
        what: "the schema change",
        includes: Instance::is_online,
        local: if needs_spaces { wait_reconciled } else { wait_applied },
    };
    let everywhere = wait_everywhere(node, &everywhere, finished_at.max(index), deadline);
    match reason {
        // Wait in this case too: an instance that has not seen the rollback still enforces the change's constraints.
        Some(reason) => Err(model::abort_reason::to_error(&reason)),
        None => everywhere,
    }
}

/// Waits until every online instance has this one's catalog, and the masters have updated their spaces.
///
/// Errors: `Unknown`.
pub fn await_spaces(node: &'static Node, deadline: Deadline) -> Result<()> {
    let includes = Instance::is_online;
    let all = ClusterWait { rpc: SCHEMA_APPLIED_RPC, what: "the schema change", includes, local: wait_reconciled };
    wait_everywhere(node, &all, node.state().index, deadline)
}

/// Waits until every online instance has this one's catalog.
///
/// Errors: `Unknown`.
pub fn await_catalog(node: &'static Node, deadline: Deadline) -> Result<()> {
    let all = ClusterWait {
        rpc: CATCH_UP_RPC,
        what: "the schema change",
        includes: Instance::is_online,
        local: wait_applied,
    };
    wait_everywhere(node, &all, node.state().index, deadline)
}

/// Like `await_spaces`, but only like `await_catalog` while the masters may be busy with another change.
pub fn await_definitions(node: &'static Node, deadline: Deadline) -> Result<()> {
    if !node.state().schema.pending.is_empty() { await_catalog(node, deadline) } else { await_spaces(node, deadline) }
}

/// Rejects global tables on vinyl: their rows are written in one transaction with the Raft log, and a Tarantool
/// transaction cannot span two engines. The check is not in the catalog, which must apply older logs unchanged.
fn check_engine(change: &SchemaChange) -> Result<()> {
    match change {
        SchemaChange::CreateTable { table, .. } if table.is_global() && table.engine == Engine::Vinyl => Err(
            Error::new(Code::InvalidStatement, "a global table cannot be on vinyl: all instances have it in memory")
                .with_hint("leave USING vinyl out, or make the table sharded"),
        ),
        _ => Ok(()),
    }
}

/// Proposes the change, waiting for any other to finish first. Returns its log index and its id.
fn prepare(node: &Node, change: SchemaChange, by: RoleId, deadline: Deadline) -> Result<(u64, SchemaChangeId)> {
    let compiled_for = node.state().in_database(propose::current_database());
    let turn = Turn::new(compiled_for.database(), QueuedChange::Online { by, change: &change });
    // The other change's own timeout limits the wait.
    let await_turn = || {
        node.wait_for(deadline, "another schema change to end", |state| {
            (state.schema.pending.is_empty() || is_temporary_change(&change) && turn.has_come(state)).then_some(())
        })?;
        check_columns(&change, &compiled_for, &node.state())
    };
    // A pending change could be committed just ahead of the proposal, and take such columns away.
    if relations_compiled_into(&change).next().is_some() {
        await_turn()?;
    }
    loop {
        match try_prepare(node, change.clone(), by, deadline) {
            Err(error) if error.code == Code::Conflict && error != catalog::transactions::lost_error() => await_turn()?,
            prepared => return prepared,
        }
    }
}

fn try_prepare(node: &Node, change: SchemaChange, by: RoleId, deadline: Deadline) -> Result<(u64, SchemaChangeId)> {
    let timeout_ms = timeout_ms(node, &change, deadline);
    propose_prepare(node, Op::SchemaPrepare { change, timeout_ms, by }, deadline)
}

pub(super) fn propose_prepare(node: &Node, prepare: Op, deadline: Deadline) -> Result<(u64, SchemaChangeId)> {
    let index = node.propose(prepare, deadline)?.index;
    // The entry has been applied locally, so the schema change is pending or already finished.
    let id = node.state().schema.prepared.get(&index).copied();
    id.map(|id| (index, id)).ok_or_else(|| Error::internal("the prepared schema change is not in the catalog"))
}

/// Returns the time after which the change is rolled back: the cluster's setting, or less, so that the caller gets the
/// result.
fn timeout_ms(node: &Node, change: &SchemaChange, deadline: Deadline) -> u64 {
    const MARGIN: f64 = 0.8;
    let left_ms = (deadline.left_s() * 1e3 * MARGIN) as u64;
    // Replicas build a unique index after their master, and get as much time.
    let is_unique = |part: &SchemaChange| matches!(part, SchemaChange::CreateIndex { index, .. } if index.unique);
    let has_replicas = || node.state().topology.replicasets.values().any(|it| it.in_sync.len() > 1);
    let builds = if change.parts().iter().any(is_unique) && has_replicas() { 2 } else { 1 };
    left_ms.min(builds * node.state().settings.integer_as_usize(Setting::SchemaTimeoutS) as u64 * 1_000).max(1)
}

/// A function that waits until the log entry with the given index has had some effect on this instance.
pub type WaitFn = fn(&Node, u64, Deadline) -> Result<()>;

/// Describes an effect to wait for on all instances.
pub struct ClusterWait {
    /// The RPC that returns once a log entry has had the effect there. It takes the index and a timeout in seconds.
    pub rpc: &'static str,
    /// The name of the change in error messages.
    pub what: &'static str,
    pub includes: fn(&Instance) -> bool,
    /// The function that waits on this instance, as the RPC does on the others.
    pub local: WaitFn,
}

/// Waits until the log's entry `index` has had its effects on every instance that is included.
///
/// Errors: `Unknown` when the deadline passes first.
pub fn wait_everywhere(node: &'static Node, all: &ClusterWait, index: u64, deadline: Deadline) -> Result<()> {
    let included = || -> Vec<InstanceName> {
        let state = node.state();
        let instances = state.topology.instances.values().filter(|instance| (all.includes)(instance));
        instances.map(|instance| instance.name.clone()).collect()
    };
    let (rpc, here) = (all.rpc, all.local);
    let (mut behind, mut next_warning) = (included(), Deadline::after_ms(WARN_INTERVAL_MS));
    loop {
        let tasks: Vec<Task<Option<(InstanceName, Error)>>> = behind
            .into_iter()
            .map(|name| {
                let round = Deadline::after_ms(ROUND_MS).min(deadline);
                let task = move || {
                    let result = if name == node.me.name {
                        here(node, index, round)
                    } else {
                        call_wait_rpc(node, &name, rpc, index, round)
                    };
                    result.err().map(|error| (name, error))
                };
                Box::new(task) as Task<Option<(InstanceName, Error)>>
            })
            .collect();
        let late: Vec<(InstanceName, Error)> =
            concurrently::run("pico_everywhere", FIBERS_MAX, tasks)?.into_iter().flatten().collect();
        let included = included();
        let late: Vec<(InstanceName, Error)> = late.into_iter().filter(|(name, _)| included.contains(name)).collect();
        let Some((_, error)) = late.last() else { return Ok(()) };
        let names = late.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        if deadline.has_passed() {
            let message = format!("{} is committed, but has not reached {names} in time: {error}", all.what);
            return Err(Error::new(Code::Unknown, message));
        }
        if next_warning.has_passed() {
            log::warn!("{} is committed, but has not reached {names} yet: {error}", all.what);
            next_warning = Deadline::after_ms(WARN_INTERVAL_MS);
        }
        behind = late.into_iter().map(|(name, _)| name).collect();
        // An unreachable instance will soon be either reachable or offline.
        let _ = node.catalog.changed.wait(Deadline::after_ms(PAUSE_MS).min(deadline));
    }
}

/// Waits until an instance has applied the log's entry `index`.
pub fn wait_applied_on(node: &Node, name: &InstanceName, index: u64, deadline: Deadline) -> Result<()> {
    if *name == node.me.name { Ok(()) } else { call_wait_rpc(node, name, CATCH_UP_RPC, index, deadline) }
}

fn call_wait_rpc(node: &Node, name: &InstanceName, rpc: &str, index: u64, deadline: Deadline) -> Result<()> {
    let recipient = Recipient::from(node.state().topology.instance(name)?);
    let mut args = Vec::new();
    write_array_len(&mut args, 2);
    write_uint(&mut args, index);
    write_double(&mut args, deadline.left_s() * WAITED_SHARE);
    node.call(&recipient, rpc, &args, deadline).map(drop).map_err(CallError::into_read_error)
}

/// `picodata.peer.catch_up(index, seconds)`: returns when this instance has applied the entry.
pub fn serve_catalog_catch_up(call: &mut Call<'_>) -> Result<()> {
    serve_wait(call, wait_applied)
}

/// `picodata.peer.schema_applied(index, seconds)`: waits until this instance has applied the Raft entry and, on a
/// master, updated its spaces.
pub fn serve_wait_schema_applied(call: &mut Call<'_>) -> Result<()> {
    serve_wait(call, wait_reconciled)
}

/// Serves the RPC of a `ClusterWait`.
pub fn serve_wait(call: &mut Call<'_>, wait: WaitFn) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let index = reader.uint()?;
    wait(node::get()?, index, Deadline::after(Duration::from_secs_f64(reader.number()?.clamp(0.0, 60.0))))
}

/// Waits until this instance has applied the Raft entry `index`.
///
/// Errors: `Timeout`.
pub fn wait_applied(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    let late = || Error::new(Code::Timeout, format!("entry {index} is not applied on this instance yet"));
    node.raft.wait_applied(index, deadline).then_some(()).ok_or_else(late)
}

/// Like `wait_applied`; a master must also have updated its spaces.
pub fn wait_reconciled(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    wait_applied(node, index, deadline)?;
    let last = node.state().spaces_version();
    let has_followed = || (node.master_term().is_none() || node.status.reconciled.get().1 >= last).then_some(());
    node.storage_changed.wait_until(deadline, "the spaces of this master", has_followed)
}
