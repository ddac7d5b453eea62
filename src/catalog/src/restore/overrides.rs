//! Keeps what an operator has configured in the new cluster before a restore, such as the pause of a queue.
//!
//! `Finish` replaces the queues and the users with those of the uploaded catalog, and starts tasks in the same entry. So
//! the overrides are merged into the catalog before its upload: a later entry would come too late.

use crate::access::Object;
use crate::programs::ProgramChange;
use crate::state::State;
use model::access::{ADMIN, PUBLIC};
use model::{AccessChange, PrivilegeTarget, Result, Rights};
use tasks::{Queue, QueueChange};

/// The changes that lead from the defaults to a cluster's queues, auditing and restrictions of PUBLIC.
#[derive(Debug, Default, PartialEq)]
pub struct Overrides {
    queues: Vec<ProgramChange>,
    access: Vec<AccessChange>,
}

impl Overrides {
    pub fn of(state: &State) -> Self {
        let queues = state.programs.queues.iter();
        let queues =
            queues.map(|(name, queue)| ProgramChange::SetQueue { name: name.clone(), change: changes_of(queue) });
        let audited = state.access.roles.values().filter(|role| !role.audited.is_none());
        let audits = audited.map(|role| AccessChange::SetAudit { name: role.name.clone(), audited: role.audited });
        Self { queues: queues.collect(), access: audits.chain(revocations(state)).collect() }
    }

    /// Applies these changes to a backup's catalog. Errors: `LimitExceeded` for too many queues.
    pub(super) fn apply_to(&self, mut backup: State) -> Result<State> {
        for change in &self.queues {
            backup.change_programs(change, backup.version)?;
        }
        for change in &self.access {
            backup.change_access(ADMIN, change, backup.version)?;
        }
        Ok(backup)
    }
}

/// Omits the options that have their defaults, so that a pause does not reset the backup's `ordered`.
fn changes_of(queue: &Queue) -> QueueChange {
    fn changed<T: PartialEq>(value: T, default: T) -> Option<T> {
        (value != default).then_some(value)
    }
    let default = Queue::default();
    QueueChange {
        weight: changed(queue.weight, default.weight),
        running_max: changed(queue.running_max, default.running_max),
        waiting_max: changed(queue.waiting_max, default.waiting_max),
        ordered: changed(queue.ordered, default.ordered),
        paused: changed(queue.paused, default.paused),
    }
}

/// The revocations of the initial privileges that PUBLIC no longer has.
fn revocations(state: &State) -> Vec<AccessChange> {
    let Some(public) = state.access.identity(PUBLIC) else { return Vec::new() };
    [
        (Rights::CONNECT, Object::Database, PrivilegeTarget::Database),
        (Rights::TEMPORARY, Object::Database, PrivilegeTarget::Database),
        (Rights::USAGE, Object::Schema, PrivilegeTarget::Schema),
    ]
    .into_iter()
    .filter(|(rights, object, _)| !state.access.rights(&public, object).has(*rights))
    .map(|(rights, _, target)| AccessChange::Revoke {
        rights,
        on: vec![target],
        from: vec![state.access.name_of(PUBLIC).to_owned()],
        option_only: false,
        cascade: false,
    })
    .collect()
}
