//! The rule that makes locks hold against schema changes and moves between tiers.
//!
//! Such operations do not look at locks. Instead a transaction remembers each table as it was when it first locked a
//! row of it, and fails as soon as the catalog shows that those rows were moved, rewritten, renamed or removed. The
//! rule compares definitions, so it also covers an operation that knows nothing of it.

use crate::intents::serialization_error;
use crud::layout::keeps_values;
use model::{Column, Result, Table, TableId, TableLocation};
use std::sync::Arc;

/// A table, as it was when a transaction came to rely on its rows.
#[derive(Clone, Debug)]
pub struct HeldTable {
    pub table: Arc<Table>,
    /// The id of the schema change that last truncated the table.
    pub truncation: u64,
}

impl HeldTable {
    /// Checks that the table is unchanged. `now` is the table that has this one's name now, and `truncation` identifies
    /// this one's last TRUNCATE.
    ///
    /// Errors: `Conflict` when the rows are no longer those that the transaction has locked.
    pub fn check(&self, now: Option<&Table>, truncation: u64) -> Result<()> {
        let change = match now {
            None => Some("dropped or renamed"),
            Some(_) if truncation != self.truncation => Some("truncated"),
            Some(now) => change_of_rows(&self.table, now),
        };
        let Some(change) = change else { return Ok(()) };
        let name = &self.table.name;
        Err(serialization_error(&format!("table \"{name}\" was {change} after the transaction locked or wrote rows")))
    }
}

/// The patterns name every field, so that a new one does not compile until it is classified here.
fn change_of_rows(held: &Table, now: &Table) -> Option<&'static str> {
    let Table {
        id,
        version,
        state,
        engine,
        columns,
        primary_key,
        location: TableLocation { switched, present: _, shadow: _, alike: _, is_frozen: _, original_id: _, database: _ },
        distribution,
        // The name is not compared, because the caller has found the table by it.
        name: _,
        // A finished conversion shows in `columns`, because it hides the old one.
        rewrites: _,
        // These leave stored rows as they are. `Layout::accepts_tuples_of` checks uncommitted ones against them.
        primary_key_name: _,
        indexes: _,
        checks: _,
        durability: _,
        constraints: _,
        // Triggers apply to the statements that begin after their creation.
        triggers: _,
    } = now;
    let is_kept = |(at, old): (usize, &Column)| {
        old.hidden
            || columns.get(at).is_some_and(|new| !new.hidden && new.name == old.name && keeps_values(old.ty, new.ty))
    };
    if (*id, *state) != (held.id, held.state) {
        Some("dropped or replaced")
    } else if *version == held.version {
        None
    } else if *switched != held.location.switched || *distribution != held.distribution {
        Some("moved between tiers")
    } else if *engine != held.engine || *primary_key != held.primary_key {
        Some("rebuilt")
    } else {
        (!held.columns.iter().enumerate().all(is_kept)).then_some("altered")
    }
}

/// The tables in which a transaction has locks on one master, each with the number of locks that the transaction had
/// once it first locked a row of that table.
#[derive(Debug, Default)]
pub struct HeldTables(Vec<(HeldTable, usize)>);

impl HeldTables {
    pub fn iter(&self) -> impl Iterator<Item = &HeldTable> {
        self.0.iter().map(|(held, _)| held)
    }

    pub fn contains(&self, table: TableId) -> bool {
        self.iter().any(|held| held.table.id == table)
    }

    pub(crate) fn add(&mut self, held: HeldTable, lock_count: usize) {
        self.0.push((held, lock_count));
    }

    /// Forgets the selected tables, and returns their ids.
    pub fn remove(&mut self, is_selected: impl Fn(&HeldTable) -> bool) -> Vec<TableId> {
        self.0.extract_if(.., |(held, _)| is_selected(held)).map(|(held, _)| held.table.id).collect()
    }

    /// Forgets the tables that none of the first `lock_count` locks is in.
    pub fn truncate(&mut self, lock_count: usize) {
        self.0.retain(|(_, count)| *count <= lock_count);
    }
}
