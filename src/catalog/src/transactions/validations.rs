//! Remembers the schema changes outside transactions whose statements have yet to validate their constraints.
//!
//! Without this, the foreign key of a statement that has crashed would look like one that was added as NOT VALID. The
//! records decide the outcome of no entry, so a build that lacks them applies the log in the same way.

use crate::op::{CasGuard, Entry, Op};
use crate::{SchemaChangeId, Shared, State};
use model::validation::Validation;
use model::{DatabaseId, RoleId, SchemaChange, Table, TransactionId};
use serde::{Deserialize, Serialize};

/// Beyond this, the oldest record is forgotten.
const UNVALIDATED_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UnvalidatedChange {
    pub id: SchemaChangeId,
    pub database: DatabaseId,
    pub change: SchemaChange,
    pub by: RoleId,
    /// The constraints that it adds or converts.
    pub validations: Vec<Validation>,
    pub statement: TransactionId,
    /// The pid of its session.
    pub session: i32,
    /// That of its coordinator.
    incarnation: u64,
}

impl UnvalidatedChange {
    pub fn is_pending(&self, state: &State) -> bool {
        state.schema.pending.has(self.id)
    }

    /// Whether its coordinator is offline or has restarted.
    pub fn is_orphan(&self, state: &State) -> bool {
        state.online_incarnation(self.statement) != Some(self.incarnation)
    }

    /// The table of one of its constraints, if that exists and is not valid.
    pub fn table_awaiting<'s>(&self, validation: &Validation, state: &'s State) -> Option<&'s Table> {
        let table: &Table = state.schema_in(self.database).tables.get(&validation.table)?;
        let index = table.indexes.iter().find(|index| index.name == validation.constraint);
        let is_valid = match table.foreign_key(&validation.constraint) {
            Some(key) => key.is_valid,
            None => table.global_unique(index?)?.is_valid,
        };
        (!is_valid).then_some(table)
    }

    fn is_settled(&self, state: &State) -> bool {
        let is_aborted = state.schema.finished.get(&self.id).is_some_and(Option::is_some);
        let is_awaited = |validation| self.table_awaiting(validation, state).is_some();
        is_aborted || !self.is_pending(state) && !self.validations.iter().any(is_awaited)
    }
}

impl State {
    /// Updates the records after an entry that has changed the catalog.
    pub(crate) fn track_validations(&mut self, entry: &Entry) {
        let (known, added) = (&self.transactions.unvalidated, self.unvalidated_change_of(entry).map(Shared::new));
        if added.is_none() && !known.iter().any(|it| it.is_settled(self)) {
            return;
        }
        let mut kept: Vec<_> = known.iter().cloned().chain(added).filter(|it| !it.is_settled(self)).collect();
        kept.drain(..kept.len().saturating_sub(UNVALIDATED_MAX));
        self.transactions.make_mut().unvalidated = kept;
    }

    /// Only a change that has taken locks names its statement.
    fn unvalidated_change_of(&self, entry: &Entry) -> Option<UnvalidatedChange> {
        let (Op::SchemaPrepare { change, by, .. }, CasGuard::LockHolder(holder)) = (&entry.op, &entry.guard) else {
            return None;
        };
        let (open, id) = (self.transactions.find(*holder)?, *self.schema.prepared.get(&self.index)?);
        let mut validations = change.requested_validations();
        validations.retain(|it| it.is_new || it.is_converted);
        (!validations.is_empty()).then(|| UnvalidatedChange {
            id,
            database: entry.database,
            change: change.clone(),
            by: *by,
            validations,
            statement: open.id,
            session: open.session,
            incarnation: open.incarnation,
        })
    }
}
