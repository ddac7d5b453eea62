//! Executes SQL statements on tiers and placement rules.

use crate::host::Deadline;
use crate::node::{self, Node};
use crate::placement;
use crate::placement::plan::Plan;
use crate::router;
use catalog::{Op, State};
use model::{Code, Error, PlacementChange, Result, RoleId};
use sql::cluster::PlacementStatement;

/// The statement stops waiting this long before its deadline, so that its own error can say that rows are still moving.
const MARGIN_MS: u64 = 100;

/// Applies the change and returns its warnings. A dry run returns the plan, followed by the warnings.
///
/// Errors: those of the catalog; `Cancelled`; `Unknown` when the rows have not moved by the deadline.
pub fn execute_statement(statement: &PlacementStatement, by: RoleId, deadline: Deadline) -> Result<Vec<String>> {
    let (node, change) = (node::get()?, &statement.change);
    let op = Op::ChangePlacement { change: change.clone(), by };
    node.catch_up(deadline)?;
    if matches!(change, PlacementChange::Relocate { .. }) {
        node.wait_for(deadline, "another schema change", |state| state.schema.pending.is_empty().then_some(()))?;
    }
    let before = node.state().in_database(node::propose::current_database());
    let after = placement::state_after(&before, op.clone())?;
    let mut warnings = warnings(&before, &after, change);
    match before.check_vshard_ids_after_change(change) {
        Err(error) if node.config.compat.is_empty() => warnings.push(error.message),
        checked => checked?,
    }
    if statement.is_dry_run {
        if !before.database().is_main() {
            return Err(Error::new(Code::Unsupported, "EXPLAIN of a change of placement needs the main database"));
        }
        let warnings = warnings.iter().map(|warning| format!("warning: {warning}"));
        return Ok(Plan::preview(node, Some(&op), deadline)?.lines.into_iter().chain(warnings).collect());
    }
    if after.placement.relocation.is_some() {
        // Tasks submitted during the relocation must move too.
        router::get()?.ensure_task_table(deadline)?;
    }
    let version = node.propose(op, deadline)?.version;
    if statement.waits {
        await_end(
            node,
            change,
            version,
            Deadline::after_ms(((deadline.left_s() * 1e3) as u64).saturating_sub(MARGIN_MS)),
        )?;
    }
    placement::await_report(node.state().version);
    Ok(warnings)
}

fn warnings(before: &State, after: &State, change: &PlacementChange) -> Vec<String> {
    match change {
        PlacementChange::Relocate { tables, change } => before.relocation_warnings(after, tables, change),
        PlacementChange::DropTier { name, .. } => after
            .topology
            .instances_of(name)
            .map(|instance| format!("instance {} is expelled with its tier", instance.name))
            .collect(),
        _ => Vec::new(),
    }
}

fn await_end(node: &Node, change: &PlacementChange, version: u64, deadline: Deadline) -> Result<()> {
    let is_over = |state: &State| match change {
        PlacementChange::CreateTier { .. } => true,
        PlacementChange::AlterTier { name, .. } => state.topology.tiers.get(name).is_none_or(|tier| {
            let mut owners = state.topology.replicasets_of(name).filter(|of| state.placement.owns_buckets(&of.name));
            owners.all(|owner| owner.in_sync.len() == tier.replication_factor as usize)
        }),
        PlacementChange::DropTier { name, .. } => state.topology.tiers.get(name).is_none_or(|tier| !tier.is_dropped),
        PlacementChange::Relocate { .. } | PlacementChange::CancelMove { .. } => {
            state.placement.relocation.as_ref().is_none_or(|relocation| relocation.id > version)
        }
    };
    node.wait_for(deadline, "the rows", |state| is_over(state).then_some(())).map_err(|_| {
        Error::new(Code::Unknown, format!("{change} is committed, and continues after the statement's timeout"))
            .with_hint("follow it with `picodata status`")
    })?;
    match node.state().placement.cancelled.contains(&version) {
        true => Err(Error::new(Code::Cancelled, format!("{change} was cancelled: the rows are where they were"))),
        false => Ok(()),
    }
}
