//! `picodata.switchover` and `picodata.set_setting`.

use super::settings::size_in_mib;
use crate::host::{Call, Deadline, logical_clock};
use crate::node::{self, Node, TIMEOUT_DEFAULT};
use crate::storage::transactions::{draining, messages};
use catalog::op::FORMAT_12;
use catalog::{Instance, Op, PlacementOp, Setting};
use model::msgpack::{Reader, write_str, write_uint};
use model::{Code, Error, InstanceName, ReplicasetName, Result};
use transactions::protocol::Request;

/// How long the caller of a switchover drains the master itself, before format 12.
const DRAIN_MS: u64 = 1_000;

/// `picodata.switchover(replicaset[, instance])`: makes another in-sync member, or the named one, the master of a
/// replicaset. Returns the name of the new master.
pub fn serve_switchover(call: &mut Call<'_>) -> Result<()> {
    let usage = || Error::new(Code::Argument, "picodata.switchover takes the name of a replicaset and of an instance");
    let mut reader = Reader::new(call.args());
    let count = reader.array_len()?;
    if !(1..=2).contains(&count) {
        return Err(usage());
    }
    let replicaset: ReplicasetName = reader.str().map_err(|_| usage())?.into();
    let wanted: Option<InstanceName> = match count == 2 && !reader.take_nil() {
        true => Some(reader.str().map_err(|_| usage())?.into()),
        false => None,
    };
    let node = node::get()?;
    let master = switch_master(node, &replicaset, wanted, SwitchoverCause::Operator, Deadline::after(TIMEOUT_DEFAULT))?;
    let mut reply = Vec::new();
    write_str(&mut reply, master.as_str());
    call.reply(&reply)
}

/// The reason for a switchover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchoverCause {
    /// An operator has asked for it, so the governor does not switch back.
    Operator,
    /// The master is stopping.
    Shutdown,
}

/// Switches a replicaset's master to the named member, or to any in-sync member, and waits for it. Returns the new
/// master. The deadline does not include the wait for open transactions.
///
/// Errors: `Conflict` when no member can take over, or the named one did not keep up; `Unknown` when the switchover is
/// in the catalog but did not finish in time.
pub fn switch_master(
    node: &Node,
    name: &ReplicasetName,
    wanted: Option<InstanceName>,
    cause: SwitchoverCause,
    deadline: Deadline,
) -> Result<InstanceName> {
    let state = node.state();
    let replicaset = state.topology.replicaset(name)?;
    let before = replicaset.master_term;
    let can_take_over = |member: &&Instance| {
        let is_other = replicaset.master.as_ref() != Some(&member.name);
        is_other && member.is_online() && member.is_staying_in_replicaset() && replicaset.in_sync.contains(&member.name)
    };
    let any = || state.topology.members(name).filter(can_take_over).min_by_key(|member| member.raft_id);
    let Some(to) = wanted.or_else(|| any().map(|member| member.name.clone())) else {
        let message = format!("replicaset \"{name}\" has no other member that is online and in sync");
        return Err(Error::new(Code::Conflict, message));
    };
    if replicaset.master.as_ref() == Some(&to) {
        return Ok(to);
    }
    // Drain the master from here: the Raft leader may run an older build, whose governor does not.
    if let Some(master) =
        replicaset.master.as_ref().filter(|_| state.format < FORMAT_12 && logical_clock::cluster_has_transactions())
    {
        _ = messages::ask(master, Request::Drain, Deadline::after_ms(DRAIN_MS.min((deadline.left_s() * 500.0) as u64)));
    }
    let op = match cause == SwitchoverCause::Operator && state.has_tiers() {
        true => Op::Placement(PlacementOp::ChooseMaster { replicaset: name.clone(), master: to.clone() }),
        false => Op::HandOver { replicaset: name.clone(), to: to.clone() },
    };
    node.propose(op, deadline)?;
    let deadline = Deadline::after_ms((deadline.left_s() * 1e3) as u64 + draining::duration_ms_max(&state));
    let master = node.wait_for(deadline, "the master to hand over", |state| {
        let replicaset = state.topology.replicasets.get(name)?;
        // Also stop waiting if the switchover is withdrawn, as it is when the successor falls out of sync.
        replicaset.master.clone().filter(|_| replicaset.master_term > before || replicaset.successor.is_none())
    });
    let master = master.map_err(|_| {
        Error::new(Code::Unknown, "the cluster has agreed to the switchover, but it was not carried out in time")
            .with_hint("it may still happen: check the master in picodata.status()")
    })?;
    if master == to {
        return Ok(to);
    }
    let message = format!("switchover failed: instance \"{to}\" did not catch up: \"{master}\" is the master");
    Err(Error::new(Code::Conflict, message))
}

/// `picodata.set_setting(name, value)`; nil resets it to its default.
pub fn serve_set_setting(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    if reader.array_len()? != 2 {
        return Err(Error::new(Code::Argument, "picodata.set_setting takes the name of a setting and a value"));
    }
    let (name, value) = (reader.str()?.to_owned(), reader.value()?);
    let node = node::get()?;
    let version = match Setting::from_name(&name) {
        Ok(Setting::RequireTls) => super::tls::set_required(node, value)?,
        setting => {
            let value = if setting.is_ok_and(Setting::is_in_mib) { size_in_mib(value) } else { value };
            node.propose(Op::PutSetting { name, value }, Deadline::after(TIMEOUT_DEFAULT))?.version
        }
    };
    let mut reply = Vec::new();
    write_uint(&mut reply, version);
    call.reply(&reply)
}
