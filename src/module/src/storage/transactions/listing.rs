//! Describes this master's locks for the system table `_pico_lock`.

use super::Transactions;
use crate::{node, storage};
use crud::ordered_key;
use model::Result;
use transactions::locks::LockName;
use transactions::protocol::LockInfo;

/// The most granted locks that are listed for one transaction on one master. Locks with waiters are always listed.
pub const LOCKS_PER_TRANSACTION_MAX: usize = 1_000;

impl Transactions {
    pub(super) fn list_locks(&self) -> Result<Vec<LockInfo>> {
        let (participants, tables, instance) =
            (self.participants.borrow(), storage::get()?.tables(), &node::get()?.me.name);
        let mut names = std::collections::BTreeSet::new();
        for (_, participant) in participants.iter() {
            names.extend(participant.lock_names(0).take(LOCKS_PER_TRANSACTION_MAX).flatten());
            names.extend(participant.waiting.iter().map(|(name, _)| name));
        }
        let mut list = Vec::new();
        for (name, lock) in
            names.into_iter().filter_map(|name| Some((LockName::decode(name), participants.locks.get(name)?)))
        {
            let Some(layout) = tables.get(name.table) else { continue };
            let key = ordered_key::describe(layout, name.index, name.key);
            let info = |(id, mode), blockers| LockInfo {
                id,
                instance: instance.clone(),
                table: layout.table.name.clone(),
                key: key.clone(),
                mode,
                blockers,
                database: layout.table.location.database,
            };
            list.extend(lock.holders.iter().map(|claim| info(*claim, None)));
            list.extend(
                lock.queue.iter().map(|(id, mode)| info((*id, *mode), Some(lock.nearest_blockers(*id, *mode)))),
            );
        }
        Ok(list)
    }
}
