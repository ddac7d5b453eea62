//! The labels of instances, by which roles are placed.

use crate::host::{Call, Deadline, fiber};
use crate::node::{Node, TIMEOUT_DEFAULT, propose};
use catalog::op::FORMAT_WITH_PROGRAMS;
use catalog::programs::ProgramChange;
use catalog::{Entry, Op};
use crud::request::Args;
use model::Result;
use model::options::string_map;

/// `picodata.set_labels(instance, labels)`: replaces all labels of an instance.
pub fn serve_set_labels(call: &mut Call<'_>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let (instance, labels) = (args.text("the name of an instance")?.into(), string_map(args.required("the labels")?)?);
    args.end()?;
    super::propose_and_await_change(
        ProgramChange::SetLabels { instance, labels, are_given: false },
        Deadline::after(TIMEOUT_DEFAULT),
    )
}

/// Applies the `labels` option if it has changed since this instance last started. Otherwise the labels set by
/// `set_labels` since then are kept.
pub(super) fn apply_configured_labels(node: &'static Node) {
    let (instance, labels) = (node.me.name.clone(), node.config.labels.clone());
    if node.state().programs.configured_labels.get(&instance).map_or(labels.is_empty(), |given| *given == labels) {
        return;
    }
    let entry = Entry::new(Op::Programs(ProgramChange::SetLabels { instance, labels, are_given: true }));
    let set = move || propose::propose_idempotent(node, &entry, Deadline::after(TIMEOUT_DEFAULT)).map(drop);
    let report = |error| log::error!("the labels of this instance were not set: {error}");
    if set().is_err() {
        // During an upgrade the catalog format may not support labels yet, so retry once it does.
        let upgraded = move || {
            node.wait_for(Deadline::NEVER, "the format", |now| (now.format >= FORMAT_WITH_PROGRAMS).then_some(()))
        };
        let later = fiber::spawn("pico_labels", move || upgraded().and_then(|()| set()).unwrap_or_else(report));
        later.map(drop).unwrap_or_else(report);
    }
}
