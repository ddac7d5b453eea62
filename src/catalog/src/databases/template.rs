//! Copies the definitions of a template. Only tables and sequences get new ids: all others are local to a database.

use super::Definitions;
use crate::access::Object;
use crate::schema::owned_sequences::OwningColumn;
use crate::{Schema, Sequences, Shared, State};
use model::{DatabaseId, Error, Generated, Result, SequenceId, Table, TableId, TableLocation};
use std::collections::BTreeMap;

/// The ids of a copy's objects, by those in the template.
pub(super) struct NewIds {
    pub database: DatabaseId,
    pub sequence_last: SequenceId,
    version: u64,
    /// Has both the id and the `Table::stable_id` of each table.
    tables: BTreeMap<TableId, TableId>,
    sequences: BTreeMap<SequenceId, SequenceId>,
}

impl State {
    /// The state with only those objects in the current database that a copy inherits.
    pub(super) fn as_template(&self) -> Result<State> {
        let mut template = self.clone();
        template.drop_temporary_schemas()?;
        for internal in self.schema.tables.values().filter(|table| table.is_internal()) {
            template.schema.make_mut().tables.remove(&internal.name);
        }
        Ok(template)
    }
}

impl NewIds {
    /// Chooses the next free ids. They stay free while a change is pending.
    pub fn for_copy_of(template: &State, version: u64) -> Result<Self> {
        let next = |id: u32| id.checked_add(1).ok_or_else(|| Error::internal("the ids of objects are used up"));
        let database = DatabaseId(next(template.databases.id_last.max(DatabaseId::EMPTY_TEMPLATE).0)?);
        let (mut tables, mut table_last) = (BTreeMap::new(), template.schema.table_id_last);
        for table in template.schema.tables.values() {
            table_last = next(table_last)?;
            tables.extend([(table.id, table_last), (table.stable_id(), table_last)]);
        }
        let Sequences { running, id_last, .. } = &*template.sequences;
        let sequences: BTreeMap<_, _> = running.keys().copied().zip(id_last + 1..).collect();
        let sequence_last = *sequences.values().next_back().unwrap_or(id_last);
        Ok(Self { database, sequence_last, version, tables, sequences })
    }

    /// An id that the template lacks becomes 0, which no object has.
    fn table(&self, id: TableId) -> TableId {
        self.tables.get(&id).copied().unwrap_or(0)
    }

    fn sequence(&self, id: SequenceId) -> SequenceId {
        self.sequences.get(&id).copied().unwrap_or(0)
    }

    pub fn object(&self, object: &Object) -> Object {
        match object {
            Object::Table(id) => Object::Table(self.table(*id)),
            Object::Sequence(id) => Object::Sequence(self.sequence(*id)),
            other => other.clone(),
        }
    }

    pub fn copy_table(&self, table: &Table) -> Table {
        let location = TableLocation {
            present: table.location.present.clone(),
            database: self.database,
            ..TableLocation::default()
        };
        let mut copy = Table { id: self.table(table.id), version: self.version, location, ..table.clone() };
        let parents = copy.constraints.foreign_keys.iter_mut().map(|key| &mut key.parent);
        parents.chain(&mut copy.constraints.referenced_by).for_each(|id| *id = self.table(*id));
        copy.constraints.referenced_by.sort_unstable();
        for column in &mut copy.columns {
            if let Some(Generated::Identity { sequence, .. } | Generated::NextOf { sequence, .. }) =
                &mut column.generated
            {
                sequence.id = self.sequence(sequence.id);
            }
        }
        copy
    }

    pub fn copy_definitions(&self, template: &State) -> Definitions {
        let mut schema = Schema::clone(&template.schema);
        schema.swap_cluster_fields(&mut Schema::default());
        schema.tables =
            schema.tables.iter().map(|(name, it)| (name.clone(), Shared::new(self.copy_table(it)))).collect();
        schema.routines.values_mut().for_each(|routine| routine.make_mut().version = self.version);
        schema.comments = self.by_new_table(&schema.comments);
        schema.index_id_last = Shared::new(self.by_new_table(&schema.index_id_last));
        schema.object_comments = schema.object_comments.into_iter().map(|(on, all)| (self.object(&on), all)).collect();
        Definitions { schema: Shared::new(schema), sequences: Shared::new(self.copy_sequences(&template.sequences)) }
    }

    fn by_new_table<T: Clone>(&self, entries: &BTreeMap<TableId, T>) -> BTreeMap<TableId, T> {
        entries.iter().filter_map(|(id, entry)| Some((*self.tables.get(id)?, entry.clone()))).collect()
    }

    fn copy_sequences(&self, source: &Sequences) -> Sequences {
        let mut copy = Sequences::default();
        for mut state in source.running.values().cloned() {
            state.sequence.id = self.sequence(state.sequence.id);
            copy.running.insert(state.sequence.id, state);
        }
        copy.named.extend(source.named.iter().map(|(name, id)| (name.clone(), self.sequence(*id))));
        for (id, column) in &source.owners {
            copy.owners.insert(self.sequence(*id), OwningColumn { table: self.table(column.table), ..*column });
        }
        copy
    }
}
