//! Sequences that belong to columns: those of SERIAL and identity columns, and those with OWNED BY.
//!
//! Since format 11 each has a name, which stays when its table or column is renamed. It has its table's owner, and is
//! dropped with its column. The sequence of a hidden key has no name.

use crate::access::Object;
use crate::op::FORMAT_WITH_POSTGRES;
use crate::schema::{owned_sequence, sequences_of};
use crate::state::State;
use model::namespace::stored_name;
use model::sequence::column_sequence_name;
use model::{Alteration, Code, Column, Error, Generated, Result, SchemaChange, SequenceId, Table, TableId, TableState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The column that owns a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwningColumn {
    /// The table's `Table::stable_id`.
    pub table: TableId,
    pub position: usize,
}

/// Whether the column takes its default from the sequence.
pub(super) fn defaults_to_sequence(column: &Column, id: SequenceId) -> bool {
    column.generated.as_ref().and_then(Generated::sequence).is_some_and(|sequence| sequence.id == id)
}

impl State {
    /// The named sequences, except those of SERIAL and identity columns.
    pub fn standalone_sequences(&self) -> impl Iterator<Item = (&String, &SequenceId)> {
        let columns = self.schema.tables.values().flat_map(|table| &table.columns);
        let of_columns: BTreeSet<SequenceId> = columns.filter_map(owned_sequence).map(|it| it.id).collect();
        self.sequences.named.iter().filter(move |(_, id)| !of_columns.contains(*id))
    }

    /// Each owned sequence, with the current id of its table.
    pub(crate) fn tables_of_sequences(&self) -> Vec<(SequenceId, TableId)> {
        let ids: BTreeMap<TableId, TableId> = self.schema.tables.values().map(|it| (it.stable_id(), it.id)).collect();
        self.sequences.owners.iter().filter_map(|(id, column)| Some((*id, *ids.get(&column.table)?))).collect()
    }

    /// Names the sequences of columns that come from an older format or from a backup.
    pub(crate) fn name_all_column_sequences(&mut self) {
        let tables: Vec<_> = self.schema.tables.values().cloned().collect();
        tables.iter().for_each(|table| self.name_column_sequences(table));
    }

    /// Names those sequences of a table's SERIAL and identity columns that have no name yet.
    pub(crate) fn name_column_sequences(&mut self, table: &Table) {
        if self.format < FORMAT_WITH_POSTGRES || table.is_internal() || table.state == TableState::Preparing {
            return;
        }
        for (position, column) in table.columns.iter().enumerate().filter(|(_, column)| !column.hidden) {
            let Some(id) = owned_sequence(column).map(|sequence| sequence.id) else { continue };
            if self.sequences.owners.contains_key(&id) {
                continue;
            }
            let name = self.free_sequence_name(table, column);
            let sequences = self.sequences.make_mut();
            let Some(running) = sequences.running.get_mut(&id) else { continue };
            running.sequence.set_type_of_column(column.ty);
            // End the existing leases of values, because instances treat those of a named sequence differently.
            running.epoch += 1;
            sequences.named.insert(name, id);
            self.attach_sequence(id, table, position);
        }
    }

    pub(super) fn free_sequence_name(&self, table: &Table, column: &Column) -> String {
        let (schema, table) = self.schema.namespaces.split_name(&table.name);
        let mut names =
            (0..u32::MAX).map(|number| stored_name(schema, &column_sequence_name(table, &column.name, number)));
        names.find(|name| self.check_new_name(name).is_ok()).unwrap_or_default()
    }

    /// Makes a column the owner of a sequence.
    pub(super) fn attach_sequence(&mut self, id: SequenceId, table: &Table, position: usize) {
        self.sequences.make_mut().owners.insert(id, OwningColumn { table: table.stable_id(), position });
        self.give_sequence_to_owner_of(id, table.id);
    }

    /// Errors: `InUse` if a change would drop a sequence from which a column that stays takes its default.
    pub(super) fn check_owned_sequences_unused(&self, change: &SchemaChange) -> Result<()> {
        let Some(table) = self.schema.tables.get(change.object_name()) else { return Ok(()) };
        let dropped: Vec<usize> = match change {
            SchemaChange::DropTable { cascade: false, .. } => (0..table.columns.len()).collect(),
            SchemaChange::AlterTable { alteration: Alteration::DropColumn { column, .. }, .. } => {
                table.column_position(column).into_iter().collect()
            }
            _ => return Ok(()),
        };
        for (id, position) in self.sequences.owned_by(table) {
            if dropped.contains(&position) {
                self.check_sequence_unused(id, |user, at| user.id == table.id && dropped.contains(&at))?;
            }
        }
        Ok(())
    }

    /// Errors: `InUse` if a column takes its default from the sequence, unless its table and position are exempt.
    pub(super) fn check_sequence_unused(
        &self,
        id: SequenceId,
        is_exempt: impl Fn(&Table, usize) -> bool,
    ) -> Result<()> {
        let uses = |table: &Table| {
            table
                .columns
                .iter()
                .enumerate()
                .any(|(at, column)| defaults_to_sequence(column, id) && !is_exempt(table, at))
        };
        let Some(table) = self.schema.tables.values().map(|table| &**table).find(|table| uses(table)) else {
            return Ok(());
        };
        let name = self.sequences.name_of(id).unwrap_or_default();
        let message = format!("sequence \"{name}\" is used in a default of table \"{}\"", table.name);
        Err(Error::new(Code::InUse, message).with_hint("drop the default or the table first"))
    }

    /// Changes every column that takes its default from a sequence.
    pub(super) fn edit_sequence_users(&mut self, id: SequenceId, version: u64, edit: impl Fn(&mut Column)) {
        let users =
            self.schema.tables.values().filter(|table| table.columns.iter().any(|it| defaults_to_sequence(it, id)));
        let users: Vec<String> = users.map(|table| table.name.clone()).collect();
        for name in users {
            self.schema.make_mut().edit(&name, version, |table| {
                table.columns.iter_mut().filter(|column| defaults_to_sequence(column, id)).for_each(&edit);
            });
        }
    }

    /// Updates the sequences of a table after a committed change of it. `stopped` lists the sequences to drop.
    /// Afterwards it has an owned sequence if and only if its column is gone.
    pub(super) fn update_owned_sequences(
        &mut self,
        before: &Table,
        change: &SchemaChange,
        stopped: &mut Vec<SequenceId>,
        version: u64,
    ) {
        let after = self.schema.table_by_id(before.id).cloned();
        for (id, position) in self.sequences.owned_by(before) {
            stopped.retain(|other| *other != id);
            let kept = after.as_ref().and_then(|after| match after.columns.get(position) {
                Some(column) if !column.hidden => Some((after, position)),
                // A change of type gives the column a new position, so find it by name.
                _ => Some((after, after.column_position(&before.columns.get(position)?.name)?)),
            });
            match kept {
                Some((after, at)) if at != position => self.attach_sequence(id, after, at),
                Some(_) => {}
                None => {
                    stopped.push(id);
                    self.edit_sequence_users(id, version, |column| column.generated = None);
                }
            }
        }
        let Some(after) = after else { return };
        let mut created = sequences_of(&after);
        created.retain(|id| !self.sequences.owners.contains_key(id));
        self.name_column_sequences(&after);
        for id in created {
            if self.sequences.owners.contains_key(&id) {
                self.grant_default_privileges(&Object::Sequence(id), &after.name);
            }
        }
        if let SchemaChange::AlterTable { alteration: Alteration::SetType { column, ty, .. }, .. } = change
            && let Some(sequence) = after.column_position(column).and_then(|at| owned_sequence(&after.columns[at]))
            && self.sequences.owners.contains_key(&sequence.id)
            && let Some(running) = self.sequences.make_mut().running.get_mut(&sequence.id)
        {
            running.sequence.set_type_of_column(*ty);
        }
    }

    /// Adds the sequences of tables to the objects that get a new owner.
    ///
    /// Errors: `Unsupported` if an owned sequence would get another owner than its table.
    pub(crate) fn add_owned_sequences(&self, objects: &mut BTreeSet<Object>, owner: model::RoleId) -> Result<()> {
        for (id, table) in self.tables_of_sequences() {
            if objects.contains(&Object::Table(table)) {
                objects.insert(Object::Sequence(id));
            } else if objects.contains(&Object::Sequence(id)) && self.access.owner(&Object::Table(table)) != owner {
                let name = self.sequences.name_of(id).unwrap_or_default();
                let message = format!("sequence \"{name}\" belongs to a column, and has the owner of its table");
                return Err(Error::new(Code::Unsupported, message).with_hint("change the owner of the table"));
            }
        }
        Ok(())
    }
}
