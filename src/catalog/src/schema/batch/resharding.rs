//! Changes of a table's primary key, and of the enum labels in its rows. They can change the primary index and the
//! buckets, so the rows are copied into a *successor*: a table with the new definition and a new id.
//!
//! While the batch is pending, the old table is frozen: it serves reads, and writes wait. The commit gives the successor
//! the old table's place in the catalog, and masters drop the old space. After an abort they drop the successor's.

use crate::access::Object;
use crate::apply::Change;
use crate::schema::batch::interim;
use crate::schema::work::{ExistingRowsAction, PendingTableWork};
use crate::state::State;
use model::{Table, TableId};

/// Whether a batch changes the primary index of a table, or the buckets of its rows.
fn has_new_key(before: &Table, after: &Table) -> bool {
    before.primary_key != after.primary_key || before.sharding_key() != after.sharding_key()
}

pub(crate) fn needs_successor(before: &Table, after: &Table) -> bool {
    has_new_key(before, after) || has_new_labels(after)
}

fn has_new_labels(table: &Table) -> bool {
    table.rewrites.derived.values().any(|program| program.is_relabeling())
}

/// The definition that turns stored rows into those with new labels. Only the new expressions can read these.
fn relabeling_source(before: &Table, after: &Table) -> Table {
    let mut source = Table {
        columns: after.columns.clone(),
        rewrites: after.rewrites.clone(),
        checks: Vec::new(),
        ..before.clone()
    };
    // Each fill value must be renamed once: that of an old column by its program, that of a new one by the catalog.
    source.columns.iter_mut().zip(&before.columns).for_each(|(new, old)| new.added.clone_from(&old.added));
    source.rewrites.derived.retain(|at, program| *at < before.columns.len() || !program.is_relabeling());
    source
}

/// Returns the work on the old table and on its successor, which gets the id `id`.
pub(crate) fn work_for_old_and_successor(
    before: &Table,
    after: &Table,
    id: TableId,
    is_truncated: bool,
) -> [PendingTableWork; 2] {
    // The interim definition only derives the new columns: rows are checked and indexed as rows of the successor.
    let interim = interim::work_for_altered_table(before, after, is_truncated).table;
    let mut frozen = Table { checks: before.checks.clone(), indexes: before.indexes.clone(), ..interim };
    frozen.location.is_frozen = true;
    let mut successor = interim::work_for_new_table(&Table { id, ..after.clone() }, true);
    successor.table.rewrites.derived.clear();
    successor.replaces = Some(before.id);
    successor.read_as = has_new_labels(after).then(|| relabeling_source(before, after));
    if !is_truncated {
        successor.rows = ExistingRowsAction::Reshard;
    }
    [PendingTableWork::new(frozen), successor]
}

impl State {
    /// Aborts the pending changes that copy rows, because a replicaset may have lost those that it has received. Their
    /// senders would not send them again, and the commit would drop the originals. The same goes for drafts.
    pub(crate) fn abort_resharding(&mut self, cause: &str, version: u64) -> Vec<Change> {
        let copies_rows = |id: &_| self.table_work(*id).iter().any(|work| work.rows == ExistingRowsAction::Reshard);
        let copying: Vec<_> = self.schema.pending.iter().map(|pending| pending.id).filter(copies_rows).collect();
        let (reason, mut changes) = (format!("{cause} while rows were being copied"), Vec::new());
        for id in copying {
            changes.extend(self.schema_abort(id, &reason, version).unwrap_or_default());
        }
        for (id, _) in self.transactions.clone().drafts().filter(|(_, draft)| draft.has_copied_rows()) {
            changes.extend(self.release_transaction(id, version));
        }
        changes
    }

    /// Gives a table the id of its successor, and updates everything that refers to it.
    pub(crate) fn replace_table_id(&mut self, old: TableId, new: TableId, version: u64) {
        let schema = self.schema.make_mut();
        schema.table_id_last = schema.table_id_last.max(new);
        schema.truncated.remove(&old);
        if let Some(comments) = schema.comments.remove(&old) {
            schema.comments.insert(new, comments);
        }
        if let Some(comments) = schema.object_comments.remove(&Object::Table(old)) {
            schema.object_comments.insert(Object::Table(new), comments);
        }
        if let Some(last) = schema.index_id_last.make_mut().remove(&old) {
            schema.index_id_last.make_mut().insert(new, last);
        }
        let change = |table: &mut Table| {
            table.version = version;
            if table.id == old {
                (table.location.original_id, table.id) = (Some(table.stable_id()), new);
            }
            let constraints = &mut table.constraints;
            let parents = constraints.foreign_keys.iter_mut().map(|key| &mut key.parent);
            parents.chain(&mut constraints.referenced_by).filter(|id| **id == old).for_each(|id| *id = new);
            constraints.referenced_by.sort_unstable();
        };
        schema.tables.edit_where(|table| refers_to(table, old), change);
        self.transfer_access(Object::Table(old), Object::Table(new));
    }
}

fn refers_to(table: &Table, id: TableId) -> bool {
    let constraints = &table.constraints;
    table.id == id
        || constraints.referenced_by.contains(&id)
        || constraints.foreign_keys.iter().any(|key| key.parent == id)
}
