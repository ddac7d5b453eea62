//! A schema change from the asking to the answer: proposed, carried out by the governor, and known to every instance
//! that is online before the answer is given.

use crate::host::side_by_side::{self, Task};
use crate::host::{Call, Deadline, failpoint};
use crate::net::CallError;
use crate::node::{self, Node, Recipient};
use catalog::{Instance, Op, SchemaId, Setting};
use model::msgpack::{Reader, write_array_len, write_double, write_uint};
use model::{Code, Engine, Error, InstanceName, Result, RoleId, SchemaChange, Table};
use std::time::Duration;

pub const CATCH_UP_DOOR: &str = "picodata.peer.catch_up";
pub const APPLIED_DOOR: &str = "picodata.peer.schema_applied";

/// How long an instance that is online may take to apply the change before it is asked whether it still is.
const ROUND_MS: u64 = 1_000;
/// How much of the time for a call the other instance may wait, so that its reason for being late arrives too.
const WAITED_SHARE: f64 = 0.9;
/// How often the log names the instances that a change is waiting for.
const QUIET_MS: u64 = 5_000;
/// The pause before those that could not be reached are asked again.
const PAUSE_MS: u64 = 20;
/// Instances that are asked at the same time.
const FIBERS_MAX: usize = 32;

/// Carries out a change that a role asks for. Returns when every online instance has it, or has undone it.
///
/// Errors: what the catalog refuses; `SchemaAborted` with the reason; `Timeout` before anything was proposed; `Unknown`
/// when it was, and the deadline passed first.
pub fn change(change: SchemaChange, by: RoleId, deadline: Deadline) -> Result<()> {
    for part in change.parts() {
        check_engine(part)?;
        catalog::system::check_names(part)?;
        node::names::check_schema_change(part, &node::get()?.state())?;
    }
    carry_out(change, by, deadline)
}

/// The same for a table of picodata's own.
pub fn create_own(table: Table, deadline: Deadline) -> Result<()> {
    carry_out(SchemaChange::CreateTable { table }, model::access::ADMIN, deadline)
}

fn carry_out(change: SchemaChange, by: RoleId, deadline: Deadline) -> Result<()> {
    let node = node::get()?;
    // A batch may drop indexes that would refuse the rows of the next statement.
    let is_batch = change.is_batch();
    let (index, id) = prepare(node, change, by, deadline)?;
    let over = node.wait_for(deadline, "the schema change", |state| {
        state.schema.finished.get(&id).cloned().map(|reason| (reason, state.index))
    });
    let Ok((reason, finished_at)) = over else {
        return Err(Error::new(Code::Unknown, "the schema change goes on, but was not finished in time")
            .with_hint("it will be finished or undone everywhere; look at the table in a moment"));
    };
    failpoint::reach("schema.finished");
    let everywhere = Everywhere {
        door: if is_batch { APPLIED_DOOR } else { CATCH_UP_DOOR },
        what: "the schema change",
        includes: Instance::is_online,
        here: if is_batch { conformed } else { applied },
    };
    let everywhere = wait_everywhere(node, &everywhere, finished_at.max(index), deadline);
    match reason {
        // An instance that has not heard of it yet refuses what the change would have refused.
        Some(reason) => Err(Error::new(Code::SchemaAborted, format!("the schema change was undone: {reason}"))),
        None => everywhere,
    }
}

/// Rows of global tables are written together with the cluster's log, and no transaction of Tarantool spans two
/// engines. Not a rule of the catalog, which has to read the logs of older versions as they did.
fn check_engine(change: &SchemaChange) -> Result<()> {
    match change {
        SchemaChange::CreateTable { table, .. } if table.is_global() && table.engine == Engine::Vinyl => Err(
            Error::new(Code::InvalidStatement, "a global table can not be on vinyl: all instances have it in memory")
                .with_hint("leave USING vinyl out, or make the table sharded"),
        ),
        _ => Ok(()),
    }
}

/// Proposes until it is this change's turn. Returns its index in the log and its number.
fn prepare(node: &Node, change: SchemaChange, by: RoleId, deadline: Deadline) -> Result<(u64, SchemaId)> {
    loop {
        let op = Op::SchemaPrepare { change: change.clone(), timeout_ms: timeout_ms(node, deadline), by };
        match node.propose(op, deadline) {
            Ok(answer) => {
                // The entry is applied here; the change is pending or, with luck, over.
                let id = node.state().schema.prepared.get(&answer.index).copied();
                return id.map(|id| (answer.index, id)).ok_or_else(|| Error::internal("a schema change left no trace"));
            }
            // Another one is under way: it ends within its own time.
            Err(error) if error.code == Code::Conflict => {
                node.wait_for(deadline, "another schema change to end", |state| {
                    state.schema.pending.is_none().then_some(())
                })?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// How long the change may take before it is undone: the cluster's setting, or less, so that the caller hears of it.
fn timeout_ms(node: &Node, deadline: Deadline) -> u64 {
    const MARGIN: f64 = 0.8;
    let left_ms = (deadline.left_s() * 1e3 * MARGIN) as u64;
    left_ms.min(node.state().settings.count(Setting::SchemaTimeoutS) as u64 * 1_000).max(1)
}

/// Waits until an entry of the log, by its index, has had some effect on this instance.
pub type Wait = fn(&Node, u64, Deadline) -> Result<()>;

/// What is waited for on other instances.
pub struct Everywhere {
    /// The RPC that returns when an entry of the log has had its effects there. It takes the index and seconds.
    pub door: &'static str,
    /// What the change is called in errors.
    pub what: &'static str,
    pub includes: fn(&Instance) -> bool,
    /// The same as the RPC, on this instance.
    pub here: Wait,
}

/// Waits until the log's entry `index` has had its effects on every instance that is included.
///
/// Errors: `Unknown` when the deadline passes first.
pub fn wait_everywhere(node: &'static Node, all: &Everywhere, index: u64, deadline: Deadline) -> Result<()> {
    let included = || -> Vec<InstanceName> {
        let state = node.state();
        let instances = state.topology.instances.values().filter(|instance| (all.includes)(instance));
        instances.map(|instance| instance.name.clone()).collect()
    };
    let (door, here) = (all.door, all.here);
    let (mut behind, mut complaint) = (included(), Deadline::after_ms(QUIET_MS));
    loop {
        let tasks: Vec<Task<Option<(InstanceName, Error)>>> = behind
            .into_iter()
            .map(|name| {
                let round = Deadline::after_ms(ROUND_MS).min(deadline);
                let task = move || {
                    let asked = if name == node.me.name {
                        here(node, index, round)
                    } else {
                        ask_at(node, &name, door, index, round)
                    };
                    asked.err().map(|error| (name, error))
                };
                Box::new(task) as Task<Option<(InstanceName, Error)>>
            })
            .collect();
        let late: Vec<(InstanceName, Error)> =
            side_by_side::run("pico_everywhere", FIBERS_MAX, tasks)?.into_iter().flatten().collect();
        let included = included();
        let late: Vec<(InstanceName, Error)> = late.into_iter().filter(|(name, _)| included.contains(name)).collect();
        let Some((_, error)) = late.last() else { return Ok(()) };
        let names = late.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        if deadline.has_passed() {
            let message = format!("{} is made, but has not reached {names} in time: {error}", all.what);
            return Err(Error::new(Code::Unknown, message));
        }
        if complaint.has_passed() {
            log::warn!("{} is made, and has not reached {names} yet: {error}", all.what);
            complaint = Deadline::after_ms(QUIET_MS);
        }
        behind = late.into_iter().map(|(name, _)| name).collect();
        // An instance that can not be reached will be, or is offline soon.
        let _ = node.catalog.changed.wait(Deadline::after_ms(PAUSE_MS).min(deadline));
    }
}

/// Waits until an instance has applied the log's entry `index`.
pub fn ask(node: &Node, name: &InstanceName, index: u64, deadline: Deadline) -> Result<()> {
    if *name == node.me.name { Ok(()) } else { ask_at(node, name, CATCH_UP_DOOR, index, deadline) }
}

fn ask_at(node: &Node, name: &InstanceName, door: &str, index: u64, deadline: Deadline) -> Result<()> {
    let recipient = Recipient::from(node.state().topology.instance(name)?);
    let mut args = Vec::new();
    write_array_len(&mut args, 2);
    write_uint(&mut args, index);
    write_double(&mut args, deadline.left_s() * WAITED_SHARE);
    node.call(&recipient, door, &args, deadline).map(drop).map_err(CallError::for_read)
}

/// `picodata.peer.catch_up(index, seconds)`: returns when this instance has applied the entry.
pub fn serve_catch_up(call: &mut Call<'_>) -> Result<()> {
    serve_wait(call, applied)
}

/// `picodata.peer.schema_applied(index, seconds)`: on a master, when its spaces have followed too.
pub fn serve_applied(call: &mut Call<'_>) -> Result<()> {
    serve_wait(call, conformed)
}

/// The handler of an RPC of `Everywhere`.
pub fn serve_wait(call: &mut Call<'_>, wait: Wait) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    let index = reader.uint()?;
    wait(node::get()?, index, Deadline::after(Duration::from_secs_f64(reader.number()?.clamp(0.0, 60.0))))
}

/// Errors: `Timeout`.
pub fn applied(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    let late = || Error::new(Code::Timeout, format!("entry {index} is not applied on this instance yet"));
    node.raft.wait_applied(index, deadline).then_some(()).ok_or_else(late)
}

fn conformed(node: &Node, index: u64, deadline: Deadline) -> Result<()> {
    applied(node, index, deadline)?;
    let last = node.state().schema.finished_last();
    let has_followed = || (node.master_term().is_none() || node.facts.conformed.get().1 >= last).then_some(());
    node.storage_changed.wait_until(deadline, "the spaces of this master", has_followed)
}
