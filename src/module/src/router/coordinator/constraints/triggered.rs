//! The referential actions that fire triggers of their child table.
//!
//! The coordinator cannot run a trigger. In a write group it finds and locks the children, and hands their changes to
//! the front end. Any other write is refused if it would change such a child.

use super::actions::{Actions, LostKey};
use super::{ROWS_PER_CHUNK, ROWS_PER_YIELD, Relation};
use crate::host::{Deadline, fiber};
use crate::router;
use crate::router::coordinator::StatementScope;
use crate::router::coordinator::locking::yield_between_chunks;
use model::trigger::TriggerEvent;
use model::{Code, Error, LockMode, ReferentialAction, Result, TableId, Value};
use sql::cluster::{ReferentialWrite, RowVersions, matching_triggers};
use std::sync::Arc;
use transactions::protocol::ChangedRow;

/// The most children that one action hands over. It is the number of rows that a statement may change.
const CHILDREN_MAX: usize = 1_000_000;

/// An action that waits for the front end. Its children are found only then, because earlier actions may change them.
pub(super) struct TriggeredAction {
    child: TableId,
    key: String,
    /// The parents were all deleted, or all updated.
    parents: Vec<LostKey>,
}

impl Relation<'_> {
    /// Returns the event that the action for a parent causes in the child table, and the columns that it assigns.
    fn event_of(&self, lost: &LostKey) -> (TriggerEvent, Vec<usize>) {
        match lost.action == ReferentialAction::Cascade && lost.new.is_none() {
            true => (TriggerEvent::Delete, Vec::new()),
            false => (TriggerEvent::Update, self.assigned_parts(lost).into_iter().map(|(_, at)| *at).collect()),
        }
    }

    /// Returns the name of the first trigger that the action for a parent fires.
    pub(super) fn first_trigger(&self, lost: &LostKey) -> Option<String> {
        if self.child.table.triggers.is_empty() {
            return None;
        }
        let (event, assigned) = self.event_of(lost);
        matching_triggers(&self.child.table, event, &assigned).next().map(|(_, trigger)| trigger.name.clone())
    }

    /// Checks that the coordinator may change the children of a parent by itself.
    ///
    /// Errors: `Unsupported`.
    pub(super) fn check_fires_no_trigger(&self, lost: &LostKey) -> Result<()> {
        let Some(trigger) = self.first_trigger(lost) else { return Ok(()) };
        let (name, child) = (&self.key.name, &self.child.table.name);
        let message = format!(
            "the action of foreign key \"{name}\" would fire the trigger \"{trigger}\" of table \"{child}\", which \
             only SQL can do"
        );
        Err(Error::new(Code::Unsupported, message).with_hint("change the parent with SQL").with_table(child))
    }

    /// Returns the action for parents that were all deleted or all updated.
    pub(super) fn triggered_action(&self, parents: Vec<LostKey>) -> TriggeredAction {
        TriggeredAction { child: self.child.table.id, key: self.key.name.clone(), parents }
    }
}

impl StatementScope {
    /// Finds and locks the children of the next action that waits. Returns None if there is none.
    ///
    /// Errors: `LimitExceeded`; `ForeignKeyViolation` for a cycle of updates.
    pub(super) fn next_triggered_action(
        &self,
        actions: &mut Actions,
        deadline: Deadline,
    ) -> Result<Option<ReferentialWrite>> {
        while let Some(action) = actions.triggered.pop_front() {
            let routes = router::get()?.routes();
            // A foreign key that has been dropped needs no action.
            let Ok(child) = routes.table_by_id(action.child).map(|route| &route.layout) else { continue };
            let (Some(key), Some(first)) = (child.table.foreign_key(&action.key), action.parents.first()) else {
                continue;
            };
            let relation = Relation { key, child, parent: &routes.table_by_id(key.parent)?.layout };
            let mut rows = Vec::new();
            for chunk in action.parents.chunks(ROWS_PER_CHUNK.get()) {
                self.add_children(&relation, chunk, actions, &mut rows, deadline)?;
                yield_between_chunks(chunk, &action.parents);
            }
            let (event, assigned) = relation.event_of(first);
            let owner = crate::node::get()?.state().owner_of_table(child.table.id).to_owned();
            return Ok(Some(ReferentialWrite { table: Arc::clone(&child.table), owner, event, assigned, rows }));
        }
        Ok(None)
    }

    fn add_children(
        &self,
        relation: &Relation<'_>,
        parents: &[LostKey],
        actions: &mut Actions,
        rows: &mut Vec<RowVersions>,
        deadline: Deadline,
    ) -> Result<()> {
        let child = relation.child;
        let keys: Vec<_> = parents.iter().map(|parent| parent.old.clone()).collect();
        let found = self.search_children(
            relation,
            &relation.children(&keys, CHILDREN_MAX + 1, LockMode::NoKeyUpdate),
            deadline,
        )?;
        if rows.len() + found.iter().map(Vec::len).sum::<usize>() > CHILDREN_MAX {
            let (name, table) = (&relation.key.name, &child.table.name);
            let message = format!("foreign key \"{name}\" changes more than {CHILDREN_MAX} rows of table \"{table}\"");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("change those rows first, in parts"));
        }
        for (parent, tuples) in parents.iter().zip(found).filter(|(_, tuples)| !tuples.is_empty()) {
            actions.followed.add(relation, parent)?;
            let assignments = relation.assignments(parent)?;
            for tuple in tuples {
                let old = child.values_of_stored(&tuple)?;
                let new = assignments.as_ref().map(|set| with_assignments(&old, set));
                rows.push(RowVersions { old: Some(old), new });
                if !child.is_sharded() {
                    // Record the row as locked, so that a change by another transaction is not blamed on a trigger.
                    let row =
                        ChangedRow { table: child.table.id, old: Some(tuple.clone().into()), new: Some(tuple.into()) };
                    self.transaction.global_rows.push(self.transaction.command.get(), Arc::clone(child), row)?;
                }
                if rows.len().is_multiple_of(ROWS_PER_YIELD.get()) {
                    fiber::sleep_zero();
                }
            }
        }
        Ok(())
    }
}

fn with_assignments(old: &[Value], assignments: &[(usize, Value)]) -> Vec<Value> {
    let mut row = old.to_vec();
    assignments.iter().for_each(|(at, value)| row[*at] = value.clone());
    row
}
