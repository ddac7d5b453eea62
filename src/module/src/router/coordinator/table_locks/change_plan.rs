//! Finds the locks without which a schema change outside a transaction would fail open transactions.
//!
//! It applies the masters' own rules to the definitions that the change leads to. A change that passes them needs none.

use catalog::State;
use catalog::schema::Schema;
use catalog::transactions::ChangeStages;
use crud::Layout;
use model::table_lock::{LockTarget, TableLockMode};
use model::temporary::is_temporary;
use model::{RoleId, SchemaChange, Table, TableId, TableState};
use std::collections::BTreeMap;
use std::sync::Arc;
use transactions::held_tables::HeldTable;

pub(super) type Locks = Vec<(LockTarget, TableLockMode)>;

/// When a change needs its locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Span {
    #[default]
    Start,
    StartAndCommit,
    /// Transactions cannot write its tables while it is pending.
    Whole,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ChangePlan {
    pub locks: Locks,
    pub span: Span,
    /// Whether it keeps writers out while masters work on rows, which may take long.
    pub closes_tables: bool,
}

/// Whether a change may alter a table that other sessions can have used.
pub fn may_need_locks(change: &SchemaChange) -> bool {
    use SchemaChange::{Comment, CreateRoutine, CreateSequence, CreateTable, CreateView};
    !change.parts().iter().all(|part| {
        matches!(
            part,
            CreateTable { .. } | CreateView { .. } | CreateRoutine { .. } | CreateSequence { .. } | Comment { .. }
        ) || is_temporary(part.object_name())
    })
}

impl ChangePlan {
    /// An invalid change needs no locks: the catalog refuses it with its own error.
    pub fn new(state: &State, by: RoleId, change: &SchemaChange) -> Self {
        let Ok(ChangeStages { pending, committed, work }) = state.stages_of(by, change) else { return Self::default() };
        let (mut modes, at_commit) = (modes_between(&state.schema, &pending), modes_between(&pending, &committed));
        let mut span = if at_commit.is_empty() { Span::Start } else { Span::StartAndCommit };
        // A transaction cannot be prepared beside the build of a unique index.
        let closed = work.iter().filter(|work| work.adds_unique || work.table.location.is_frozen);
        let closed: Vec<_> = closed.map(|work| (work.table.id, TableLockMode::ShareRowExclusive)).collect();
        let mut changed = pending.tables.changed_since(&state.schema.tables).filter_map(|id| pending.table_by_id(id));
        if !closed.is_empty() || changed.any(|table| table.state == TableState::Dropping) {
            span = Span::Whole;
        }
        let closes_tables = !closed.is_empty();
        for (table, mode) in at_commit.into_iter().chain(closed).chain(modes_between(&state.schema, &committed)) {
            modes.entry(table).and_modify(|known| *known = mode.max(*known)).or_insert(mode);
        }
        Self {
            locks: modes.into_iter().map(|(table, mode)| (LockTarget::Table(table), mode)).collect(),
            span,
            closes_tables,
        }
    }

    /// The locks to take. Those that last through long work admit queries.
    pub fn locks_to_take(&self) -> Locks {
        let mode_max = if self.closes_tables { TableLockMode::Exclusive } else { TableLockMode::AccessExclusive };
        self.locks.iter().map(|(target, mode)| (*target, mode_max.min(*mode))).collect()
    }
}

/// The modes that exclude the transactions which could not go on from one schema to the other.
fn modes_between(before: &Schema, after: &Schema) -> BTreeMap<TableId, TableLockMode> {
    let truncated = before.truncated.keys().chain(after.truncated.keys()).copied();
    let touched = after.tables.changed_since(&before.tables).chain(truncated).filter_map(|id| before.table_by_id(id));
    let modes = touched.filter(|old| old.state == TableState::Operable).filter_map(|old| {
        let mode =
            match after.table_by_id(old.id).filter(|_| before.truncated.get(&old.id) == after.truncated.get(&old.id)) {
                Some(new) if new.version == old.version => return None,
                Some(new) => mode_between(&old.arc(), &new.arc())?,
                None => TableLockMode::AccessExclusive,
            };
        Some((old.id, mode))
    });
    modes.collect()
}

fn mode_between(old: &Arc<Table>, new: &Arc<Table>) -> Option<TableLockMode> {
    // A cursor may be reading an index. One that has failed its validation must go at once, though.
    let mut valid = old.built_indexes().filter(|index| old.global_unique(index).is_none_or(|unique| unique.is_valid));
    let loses_index = valid.any(|index| new.indexes.iter().all(|kept| kept.id != index.id))
        && !old.constraints.may_have_rows_without_parents();
    if loses_index
        || new.name != old.name
        || (HeldTable { table: Arc::clone(old), truncation: 0 }).check(Some(new), 0).is_err()
    {
        return Some(TableLockMode::AccessExclusive);
    }
    // Rows may have been written before `old`, with fewer columns. Masters refuse those after a new `version_min`.
    let refuses_older = new.rewrites.version_min != old.rewrites.version_min && old.rewrites.derived.is_empty();
    // Deferred checks may still need a foreign key.
    let loses_key = old.constraints.foreign_keys.iter().any(|key| key.is_valid && new.foreign_key(&key.name).is_none());
    let accepts_rows = Layout::new(Arc::clone(new)).accepts_tuples_of(&Layout::new(Arc::clone(old)));
    // The catalog accepts the rows of a global table only for its present version.
    (old.is_global() || refuses_older || loses_key || !accepts_rows).then_some(TableLockMode::ShareRowExclusive)
}
