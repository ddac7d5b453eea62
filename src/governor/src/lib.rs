//! The governor crate: decides the next step that repairs or balances the cluster.
//!
//! The input is the catalog and the leader's observations; the output is one action, or none if all is well. The
//! governor compares the desired state with the actual one and picks the most urgent step. It keeps nothing but the
//! observations (`leader`), so a leader can stop at any time and the next one continues. An action carries the catalog
//! version that it was planned on, and every proposal has a guard, so that a stale step is refused.
//!
//! `instance` has the decisions that every instance makes for itself.

pub mod action;
mod arrangement;
mod balance;
pub mod instance;
pub mod leader;
pub mod placement_plan;
mod rules;
pub mod survey;
pub mod view;

pub use action::{Action, Step};
pub use balance::fill_limit;
pub use leader::{Leader, NoResponse};
pub use view::{CaughtUpReplicas, FenceReport, InstanceReport, RaftMembership, SchemaReport, Upstream, View};

/// Returns the governor's most urgent step that is not already running (`view.busy`).
pub fn plan(view: &View<'_>) -> Option<Action> {
    first_step(view, rules::URGENT_RULES).or_else(|| first_step(view, rules::PLACEMENT_RULES))
}

fn first_step(view: &View<'_>, rules: &[(&'static str, rules::Rule)]) -> Option<Action> {
    let planned_on = view.state.version;
    rules.iter().find_map(|(rule, steps)| {
        let step = steps(view).into_iter().find(|step| !view.busy.contains(&step.key()))?;
        Some(Action { rule, step, planned_on })
    })
}
