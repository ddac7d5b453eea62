//! Tells when a schema change need no longer wait for the pending ones, and whether these have outdated it.

use super::standard_bodies::has_same_bodies;
use catalog::State;
use catalog::transactions::{DraftChange, QueuedChange, StepRequest};
use model::{Alteration, Code, Column, DatabaseId, Error, Result, SchemaChange, TableId};
use std::cell::Cell;

pub struct Turn<'c> {
    database: DatabaseId,
    change: QueuedChange<'c>,
    /// The catalog version at which it had to wait. Finding that out tries the change.
    refused_at: Cell<u64>,
}

impl<'c> Turn<'c> {
    pub fn new(database: DatabaseId, change: QueuedChange<'c>) -> Self {
        Self { database, change, refused_at: Cell::new(0) }
    }

    /// A table that the change names and that a pending one works on.
    pub fn contested_table(&self, state: &State) -> Option<TableId> {
        let change = match self.change {
            QueuedChange::Online { change, .. } => change,
            QueuedChange::Step { request: StepRequest { change: DraftChange::Schema(change), .. }, .. } => change,
            QueuedChange::Step { .. } => return None,
        };
        let tables = &state.schema_in(self.database).tables;
        let mut named = change.parts().iter().filter_map(|part| tables.get(part.object_name())).map(|table| table.id);
        named.find(|id| state.pending_change_of(*id).is_some())
    }

    pub fn has_come(&self, state: &State) -> bool {
        let has_come = state.schema.pending.is_empty()
            || self.refused_at.get() != state.version && state.in_database(self.database).has_turn(self.change);
        self.refused_at.set(if has_come { 0 } else { state.version });
        has_come
    }
}

/// The relations whose columns a change has by position or in a text, so that the catalog cannot check them.
pub(super) fn relations_compiled_into(change: &SchemaChange) -> impl Iterator<Item = &String> {
    change.parts().iter().flat_map(|part| match part {
        SchemaChange::CreateView { view, .. } => &view.uses[..],
        SchemaChange::CreateIndex { table, .. }
        | SchemaChange::AlterTable {
            table,
            alteration: Alteration::AddCheck { .. } | Alteration::SetDefault { .. } | Alteration::Trigger(_),
        } => std::slice::from_ref(table),
        _ => &[],
    })
}

/// Checks that the columns and the bodies are still there for which a change was compiled.
///
/// Errors: `SchemaChanged`, on which its statement is compiled again.
pub fn check_columns(change: &SchemaChange, compiled_for: &State, now: &State) -> Result<()> {
    if !has_same_bodies(change, compiled_for, now) {
        return Err(Error::new(Code::SchemaChanged, "a routine was changed while a rename waited"));
    }
    let tables = &now.schema_in(compiled_for.database()).tables;
    let is_kept = |(old, new): (&Column, &Column)| old.hidden || (&old.name, old.ty) == (&new.name, new.ty);
    for name in relations_compiled_into(change) {
        if let Some((old, new)) = compiled_for.schema.tables.get(name).zip(tables.get(name))
            && (old.stable_id() != new.stable_id() || !old.columns.iter().zip(&new.columns).all(is_kept))
        {
            return Err(Error::new(Code::SchemaChanged, format!("table \"{name}\" was changed meanwhile")));
        }
    }
    Ok(())
}
