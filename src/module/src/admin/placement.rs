//! Operator functions that move rows (`picodata.expel`, `set_weight` and `balance`), and `picodata.plan`.

use super::settings::size_in_mib;
use crate::host::{Call, Deadline};
use crate::node::{self, Node, TIMEOUT_DEFAULT};
use crate::placement;
use crate::placement::plan::Plan;
use catalog::topology::WEIGHT_MAX;
use catalog::{Op, PlacementOp, Setting};
use crud::request::Args;
use model::msgpack::Reader;
use model::options::Options;
use model::{Code, Error, InstanceName, Result, Value};
use std::collections::BTreeSet;
use wire::message::{decode, encode};

/// `picodata.plan()`
pub fn serve_plan(call: &mut Call<'_>) -> Result<()> {
    Args::new(call.name(), call.args())?.end()?;
    call.reply(&encode(&Plan::preview(node::get()?, None, Deadline::after(TIMEOUT_DEFAULT))?)?)
}

/// `picodata.expel(name or names[, {cancel=, dry_run=}])`
pub fn serve_expel(call: &mut Call<'_>) -> Result<()> {
    let (node, mut args) = (node::get()?, Args::new(call.name(), call.args())?);
    let given = args.required("the name of an instance")?;
    let names = decode(given).map(|name| [name].into()).or_else(|_| decode::<BTreeSet<InstanceName>>(given));
    let usage = || Error::new(Code::Argument, "picodata.expel takes the name of an instance, or a list of names");
    let names = names.ok().filter(|names| !names.is_empty()).ok_or_else(usage)?;
    let [is_dry_run, cancels] = flags(args, ["dry_run", "cancel"])?;
    let op = match names.first() {
        _ if cancels => Op::Placement(PlacementOp::CancelExpel(names)),
        Some(only) if names.len() == 1 && !node.state().has_tiers() => Op::Expel { instance: only.clone() },
        _ => {
            let op = Op::Placement(PlacementOp::Expel(names));
            Plan::preview(node, Some(&op), Deadline::after(TIMEOUT_DEFAULT))?.overflow.map_or(Ok(op), Err)?
        }
    };
    call.reply(&propose_or_plan(node, op, is_dry_run)?)
}

/// `picodata.set_weight(replicaset, weight or 'auto'[, {dry_run=}])`
pub fn serve_set_weight(call: &mut Call<'_>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let replicaset = args.text("the name of a replicaset")?.into();
    let op = match Reader::new(args.required("the weight")?).value()? {
        Value::Integer(weight) if (0..=WEIGHT_MAX.into()).contains(&weight) => {
            Op::SetWeight { replicaset, weight: weight as u32 }
        }
        Value::Text(word) if word == "auto" => Op::Placement(PlacementOp::ResetWeight(replicaset)),
        other => {
            let message =
                format!("the weight of {replicaset} must be an integer from 0 to {WEIGHT_MAX} or 'auto', not {other}");
            return Err(Error::new(Code::Argument, message));
        }
    };
    let [is_dry_run] = flags(args, ["dry_run"])?;
    call.reply(&propose_or_plan(node::get()?, op, is_dry_run)?)
}

/// `picodata.balance('on' or 'off' or MiB a second[, {dry_run=}])`
pub fn serve_balance(call: &mut Call<'_>) -> Result<()> {
    let (node, mut args) = (node::get()?, Args::new(call.name(), call.args())?);
    let put = |setting: Setting, value| Op::PutSetting { name: setting.name().into(), value };
    let limit = match size_in_mib(Reader::new(args.required("'on', 'off' or MiB a second")?).value()?) {
        Value::Text(word) if word == "off" => None,
        Value::Text(word) if word == "on" => Some(Value::Null),
        limit @ Value::Integer(1..) => Some(limit),
        other => {
            return Err(Error::new(
                Code::Argument,
                format!("balance takes on, off, or a positive integer of MiB per second, not {other}"),
            ));
        }
    };
    let ([is_dry_run], switch) = (flags(args, ["dry_run"])?, put(Setting::Balance, Value::Boolean(limit.is_some())));
    match limit
        .filter(|limit| !limit.is_null() || node.state().has_tiers())
        .map(|limit| put(Setting::MoveMibPerS, limit))
    {
        Some(limit) if is_dry_run => return call.reply(&propose_or_plan(node, limit, true)?),
        Some(limit) => _ = node.propose(limit, Deadline::after(TIMEOUT_DEFAULT))?,
        None => {}
    }
    call.reply(&propose_or_plan(node, switch, is_dry_run)?)
}

/// Reads the named boolean options from the last argument.
fn flags<const N: usize>(mut args: Args<'_>, names: [&str; N]) -> Result<[bool; N]> {
    let (options, mut flags) = (Options::read(args.optional()?, &[&names])?, [false; N]);
    for (flag, name) in flags.iter_mut().zip(names) {
        *flag = options.flag(name)?.unwrap_or(false);
    }
    args.end().map(|()| flags)
}

/// Proposes the change and returns the new catalog version; for a dry run, returns its plan instead.
fn propose_or_plan(node: &'static Node, op: Op, is_dry_run: bool) -> Result<Vec<u8>> {
    let deadline = Deadline::after(TIMEOUT_DEFAULT);
    if is_dry_run {
        return encode(&Plan::preview(node, Some(&op), deadline)?);
    }
    let version = node.propose(op, deadline)?.version;
    // An expelled instance may exit before the next placement report.
    if node.instance_record().is_some_and(|me| me.is_staying_in_replicaset()) {
        placement::await_report(version);
    }
    encode(&version)
}
