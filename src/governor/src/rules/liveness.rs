//! Marks instances online and offline. An instance goes offline if it is silent for `offline_after_ms` or has diverged.
//! It goes online when an up-to-date report says that it is ready. Offline steps come first, because other rules wait
//! for them.

use super::propose;
use crate::{Step, View};
use catalog::{Instance, InstanceState, Op, StatePart};

pub(super) fn online_offline_steps(view: &View<'_>) -> Vec<Step> {
    let mut offline = vec![];
    let mut online = vec![];
    for instance in view.state.topology.instances.values() {
        let ready =
            view.current_report(instance).is_some_and(|observed| observed.ready && !view.must_discard_data(instance));
        match (instance.state, view.is_responding(instance)) {
            (InstanceState::Online, _) if view.must_discard_data(instance) => {
                offline.push(set(view, instance, InstanceState::Offline));
            }
            (InstanceState::Online, Some(false)) => offline.push(set(view, instance, InstanceState::Offline)),
            (InstanceState::Joining | InstanceState::Offline, Some(true)) if ready => {
                online.push(set(view, instance, InstanceState::Online));
            }
            _ => {}
        }
    }
    offline.extend(online);
    offline
}

fn set(view: &View<'_>, instance: &Instance, state: InstanceState) -> Step {
    let op = Op::SetInstanceState { instance: instance.name.clone(), incarnation: instance.incarnation, state };
    propose(view, op, StatePart::Instance(instance.name.clone()))
}
