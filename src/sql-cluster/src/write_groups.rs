//! The writes of a statement that fires triggers.
//!
//! Such a statement writes several times, and the statements of its triggers run in between. Its writes form a *group*,
//! whose foreign keys wait for the group's own check, whatever those other statements check meanwhile. That check hands
//! back each referential action that fires triggers, because only the front end can run them.

use async_trait::async_trait;
use crud::change::RowChange;
use model::trigger::{Trigger, TriggerEvent, TriggerLevel, TriggerTiming};
use model::{Code, Error, Result, Table, Value};
use std::sync::Arc;
use std::time::Instant;

/// Identifies a group within its transaction.
#[derive(Clone, Copy, Debug)]
pub struct WriteGroup(pub u32);

/// Writes rows in groups, in the call's transaction. Unlike the other writes, these may change tables with
/// triggers, because their caller fires them.
#[async_trait]
pub trait GroupWriter: Send + Sync {
    /// Errors: `InvalidStatement` in a read-only transaction.
    async fn begin_group(&self, deadline: Instant) -> Result<WriteGroup>;

    /// Applies changes to one table, and checks its unique keys. Returns the number of changed rows.
    ///
    /// Errors: `Conflict` when this transaction has changed a locked row, so that it lacks its expected values; those
    /// of the changes.
    async fn write_in_group(
        &self,
        group: WriteGroup,
        table: &Arc<Table>,
        changes: Vec<RowChange>,
        deadline: Instant,
    ) -> Result<u64>;

    /// Tries insertions and undoes them, but keeps their locks, so that no other transaction can take their keys.
    ///
    /// Errors: `Conflict` and `DuplicateKey` when a key is taken, after which the call may go on.
    async fn reserve_keys(&self, table: &Arc<Table>, insertions: Vec<RowChange>, deadline: Instant) -> Result<()>;

    /// Runs the group's referential actions up to the first that fires triggers. The caller writes that one in the
    /// group, and calls this again. After the last action it checks the foreign keys, ends the group, and returns None.
    ///
    /// Errors: `ForeignKeyViolation`; those of the actions.
    async fn check_group(&self, group: WriteGroup, deadline: Instant) -> Result<Option<ReferentialWrite>>;
}

/// A row before and after a change, with all stored columns. An insertion has no old one, a deletion no new one.
#[derive(Clone, Debug)]
pub struct RowVersions {
    pub old: Option<Vec<Value>>,
    pub new: Option<Vec<Value>>,
}

/// The changes that a referential action makes to a child table.
#[derive(Clone, Debug)]
pub struct ReferentialWrite {
    pub table: Arc<Table>,
    /// The table's owner, with whose privileges the action runs.
    pub owner: String,
    pub event: TriggerEvent,
    /// The columns that an update assigns.
    pub assigned: Vec<usize>,
    /// The children, which are locked. Statement triggers fire even if there are none.
    pub rows: Vec<RowVersions>,
}

/// The triggers that an event fires, each with its position in `Table::triggers`. `assigned` are the columns that an
/// UPDATE sets.
pub fn matching_triggers<'t>(
    table: &'t Table,
    event: TriggerEvent,
    assigned: &'t [usize],
) -> impl Iterator<Item = (usize, &'t Trigger)> {
    let is_before_row = |it: &Trigger| it.timing == TriggerTiming::Before && it.level == TriggerLevel::Row;
    // As in PostgreSQL, all generated columns count as updated if a trigger may change their inputs.
    let may_change_any = table.triggers_on(event).any(is_before_row);
    let is_updated = move |at: usize| match table.columns[at].generation_expression() {
        _ if assigned.contains(&at) => true,
        Some(program) => may_change_any || program.columns().any(|input| assigned.contains(&input)),
        None => false,
    };
    table.triggers.iter().enumerate().filter(move |(_, trigger)| {
        let mut watched = trigger.update_columns.iter().filter_map(|name| table.column_position(name));
        trigger.is_enabled
            && trigger.events.contains(&event)
            && (event != TriggerEvent::Update || trigger.update_columns.is_empty() || watched.any(is_updated))
    })
}

/// Checks that changes may be written outside a group. Only a statement that was planned without a trigger can fail.
///
/// Errors: `SchemaChanged`, after which it is planned again.
pub fn check_fires_no_trigger(table: &Table, changes: &[RowChange]) -> Result<()> {
    if table.triggers.is_empty() {
        return Ok(());
    }
    let [on_insert, on_update, on_delete] =
        [TriggerEvent::Insert, TriggerEvent::Update, TriggerEvent::Delete].map(|event| table.has_triggers_on(event));
    let fires = |change: &RowChange| match change {
        RowChange::Insert { .. } | RowChange::InsertAbsent { .. } | RowChange::InsertOrSkip { .. } => on_insert,
        RowChange::Replace { .. } => on_insert || on_update,
        RowChange::Update { .. } | RowChange::Rekey { .. } => on_update,
        RowChange::Delete { .. } => on_delete,
    };
    if changes.iter().any(fires) {
        let message = format!("table \"{}\" has a trigger that the plan of this write does not fire", table.name);
        return Err(Error::new(Code::SchemaChanged, message));
    }
    Ok(())
}
