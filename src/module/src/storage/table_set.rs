//! The layouts of all tables, by id.

use super::{get, relocating};
use catalog::{SchemaChangeId, Shared, State};
use crud::Layout;
use crud::batch::{Tables, no_such_table};
use foldhash::{HashMap, HashMapExt};
use model::{Code, Distribution, Error, Result, Table, TableId, TableState, TierName};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The tables of one catalog version, ready for use.
#[derive(Debug, Default)]
pub struct TableSet {
    source: State,
    /// Where a draft has changed a table, that definition is here, because only its transaction can write the table.
    by_id: HashMap<TableId, Arc<Layout>>,
    /// The tables that drafts have changed or created, with their committed definitions.
    pub(super) drafted: HashMap<TableId, Option<Arc<Layout>>>,
    bucket_counts: Vec<(TierName, u32)>,
    /// The tables whose writes need checks: those with constraints between rows or with triggers, and frozen ones.
    pub(super) guarded: Vec<TableId>,
    /// The names of the tables that are not served because this replicaset has lost their spaces and rows.
    lost: HashMap<TableId, String>,
}

impl TableSet {
    pub fn get(&self, id: TableId) -> Option<&Arc<Layout>> {
        self.by_id.get(&id)
    }

    pub fn is_drafted(&self, id: TableId) -> bool {
        self.drafted.contains_key(&id)
    }

    pub fn committed(&self, id: TableId) -> Option<&Arc<Layout>> {
        self.get(id).and_then(|layout| self.drafted.get(&id).map_or(Some(layout), Option::as_ref))
    }

    /// Like `get`, for a reader that has planned with this version. That may be the committed one.
    pub fn for_reader(&self, id: TableId, version: u64) -> Option<&Arc<Layout>> {
        let newest = self.get(id)?;
        Some(if newest.table.version == version { newest } else { self.committed(id).unwrap_or(newest) })
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Layout>> {
        self.by_id.values()
    }

    /// The number of buckets in a table's own tier; 0 for a global table.
    pub(super) fn bucket_count(&self, id: TableId) -> u32 {
        let Some(Distribution::Sharded { tier, .. }) = self.get(id).map(|it| &it.table.distribution) else { return 0 };
        self.bucket_counts.iter().find(|(name, _)| name == tier).map_or(0, |(_, count)| *count)
    }

    pub(super) fn count_with_lost(&self) -> usize {
        self.by_id.len() + self.lost.len()
    }

    /// Whether any table has a foreign key or a global unique index.
    pub fn has_constraints(&self) -> bool {
        self.guarded.iter().filter_map(|id| self.get(*id)).any(|layout| !layout.table.constraints.is_empty())
    }

    /// The tables that were added, removed or redefined since an earlier set, and those of drafts in either.
    pub fn changed_since(&self, before: &TableSet) -> BTreeSet<TableId> {
        let mut changed = self.source.tables_changed_since(&before.source);
        changed.extend(self.drafted.keys().chain(before.drafted.keys()));
        changed
    }

    /// The layout for a committed definition, which is reused if that has not changed.
    fn layout_for(&self, table: &Shared<Table>) -> Arc<Layout> {
        match self.committed(table.id) {
            Some(layout) if layout.table.version == table.version => Arc::clone(layout),
            _ if table.is_internal() && table.is_relocating() => {
                let mut layout = Layout::new(table.arc());
                layout.hidden_filter = Some(relocating::is_task_hidden);
                Arc::new(layout)
            }
            Some(layout) => Arc::new(Layout::from_previous(layout, table.arc())),
            None => Arc::new(Layout::new(table.arc())),
        }
    }

    /// Returns the set of operable tables in a later state.
    pub(super) fn updated(self: Rc<Self>, state: &State) -> Rc<TableSet> {
        if self.source.version == state.version {
            return self;
        }
        let mut changed = state.tables_changed_since(&self.source);
        changed.extend(self.drafted.keys());
        let (mut by_id, mut guarded) = (self.by_id.clone(), self.guarded.clone());
        guarded.retain(|id| !changed.contains(id));
        for id in changed {
            by_id.remove(&id);
            let Some(table) = state.table_by_id(id).filter(|table| table.state == TableState::Operable) else {
                continue;
            };
            by_id.insert(table.id, self.layout_for(table));
            if !table.constraints.is_empty() || !table.triggers.is_empty() || table.location.is_frozen {
                guarded.push(table.id);
            }
        }
        let mut drafted = HashMap::default();
        for (id, table) in state.transactions.drafts().flat_map(|(_, draft)| draft.tables()) {
            let is_same = |layout: &&Arc<Layout>| layout.table.version == table.version;
            if by_id.get(&id).filter(is_same).is_none() {
                let layout = self.get(id).filter(is_same).cloned().unwrap_or_else(|| Layout::new(table.arc()).into());
                drafted.insert(id, by_id.insert(id, layout));
            }
        }
        guarded.extend(drafted.keys());
        let bucket_counts =
            state.placement.maps.iter().map(|(tier, it)| (tier.clone(), it.map.bucket_count())).collect();
        Rc::new(TableSet { source: state.clone(), by_id, drafted, bucket_counts, guarded, lost: HashMap::new() })
    }

    /// Returns the set without sharded tables that await truncation, global tables whose rows are incomplete, and lost
    /// tables.
    pub(super) fn without(
        &self,
        due: &[(TableId, SchemaChangeId)],
        unreadable: &BTreeSet<TableId>,
        lost: &BTreeSet<TableId>,
    ) -> TableSet {
        let stays = |layout: &&Arc<Layout>| match layout.is_sharded() {
            _ if lost.contains(&layout.table.id) => false,
            true => due.iter().all(|(table, _)| *table != layout.table.id),
            false => !unreadable.contains(&layout.table.id),
        };
        TableSet {
            by_id: self.iter().filter(stays).map(|layout| (layout.table.id, Arc::clone(layout))).collect(),
            source: self.source.clone(),
            guarded: self.guarded.clone(),
            drafted: self.drafted.clone(),
            bucket_counts: self.bucket_counts.clone(),
            lost: lost.iter().filter_map(|id| Some((*id, self.get(*id)?.table.name.clone()))).collect(),
        }
    }
}

impl Tables for TableSet {
    fn layout(&self, id: TableId) -> Option<&Layout> {
        self.get(id).map(Arc::as_ref).filter(|layout| relocating::check_not_sealed(layout).is_ok())
    }

    fn check_present(&self, original: &Layout) -> Result<()> {
        get()?
            .tables()
            .get(original.table.id)
            .map_or(Ok(()), |now| now.table.check_request_version(original.table.version))
    }

    fn missing_table_error(&self, id: TableId) -> Error {
        let sealed = self.get(id).and_then(|layout| relocating::check_not_sealed(layout).err());
        sealed.or_else(|| self.lost.get(&id).map(|name| lost_table_error(name))).unwrap_or_else(|| no_such_table(id))
    }
}

/// The error for requests to a table whose space was dropped outside picodata.
pub fn lost_table_error(table: &str) -> Error {
    Error::new(Code::Corrupted, format!("table \"{table}\" has lost its space and its rows on a replicaset"))
        .with_hint("picodata.status() says where; restore a backup, or accept the loss of all rows with TRUNCATE")
}
