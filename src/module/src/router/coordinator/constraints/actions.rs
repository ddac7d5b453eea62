//! Runs the referential actions of a foreign key on the children of parents that have lost their keys.

use super::triggered::TriggeredAction;
use super::{ROWS_PER_CHUNK, ROWS_PER_YIELD, Relation, is_complete, transitions};
use crate::host::{Deadline, fiber};
use crate::router;
use crate::router::changes::encode_changes;
use crate::router::coordinator::StatementScope;
use crate::router::coordinator::locking::yield_between_chunks;
use crud::change::{RowChange, coerce_to_column};
use model::{Code, Error, LockMode, ReferentialAction, Result, TableId, Value};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use transactions::protocol::ChangedRow;

/// The most children of deleted parents that are fetched from a replicaset at a time.
const CHILDREN_MAX: usize = 65_536;

pub(super) struct LostKey {
    pub old: Vec<Value>,
    /// None if the parent is deleted.
    pub new: Option<Vec<Value>>,
    pub action: ReferentialAction,
}

/// The state of one statement's actions.
#[derive(Default)]
pub(super) struct Actions {
    pub followed: FollowedUpdates,
    /// Whether the statement has a write group, so that the front end takes the actions in `triggered`.
    pub can_fire_triggers: bool,
    pub triggered: VecDeque<TriggeredAction>,
}

/// The updates of keys that a statement has passed on to children, by foreign key. If one comes again, the actions form
/// a cycle: with ON UPDATE CASCADE in both directions, two keys that change places would do so for ever.
#[derive(Default)]
pub(super) struct FollowedUpdates(BTreeMap<(TableId, String), BTreeSet<u128>>);

/// A statement may change millions of keys, so sets of them hold hashes.
fn hash_of<'v>(values: impl IntoIterator<Item = &'v Value>) -> u128 {
    let mut stored = Vec::new();
    values.into_iter().for_each(|value| value.write_key(&mut stored));
    xxhash_rust::xxh3::xxh3_128(&stored)
}

impl FollowedUpdates {
    /// Records a cascaded update of a key, so that a cycle of cascades is detected.
    ///
    /// Errors: `ForeignKeyViolation` for an update that was followed before.
    pub(super) fn add(&mut self, relation: &Relation<'_>, lost: &LostKey) -> Result<()> {
        let (child, name) = (&relation.child.table, &relation.key.name);
        let Some(new) = &lost.new else { return Ok(()) };
        if self.0.entry((child.id, name.clone())).or_default().insert(hash_of(lost.old.iter().chain(new))) {
            return Ok(());
        }
        let message = format!("ON UPDATE of foreign key \"{name}\" of table \"{}\" causes itself again", child.name);
        Err(Error::new(Code::ForeignKeyViolation, message)
            .with_hint("exchange the keys in several statements, through an unused value")
            .with_table(&child.name)
            .with_constraint(name))
    }
}

impl StatementScope {
    /// Returns the keys that must still be checked for children.
    pub(super) fn run_actions(
        &self,
        relation: &Relation<'_>,
        rows: &[ChangedRow],
        actions: &mut Actions,
        deadline: Deadline,
    ) -> Result<Vec<Vec<Value>>> {
        let (key, mut unsettled, mut updates) = (relation.key, Vec::new(), Vec::new());
        let (mut updated_keys, mut triggered) = (BTreeSet::new(), Vec::<LostKey>::new());
        for chunk in rows.chunks(ROWS_PER_CHUNK.get()) {
            let (mut restricted, mut deleted, mut updated) = (Vec::new(), Vec::new(), Vec::new());
            let lost = transitions(relation.parent, chunk, &key.parent_columns)?.into_iter();
            let lost: Vec<_> = lost.filter_map(|(old, new)| Some((old.filter(|old| is_complete(old))?, new))).collect();
            self.lock_global_parents(relation, lost.iter().map(|(old, _)| old), LockMode::Update, deadline)?;
            for (old, new) in lost {
                match if new.is_some() { key.on_update } else { key.on_delete } {
                    ReferentialAction::NoAction => unsettled.push(old),
                    ReferentialAction::Restrict => restricted.push(old),
                    action if new.is_none() && action != ReferentialAction::SetDefault => {
                        deleted.push(LostKey { old, new, action });
                    }
                    // Within one command a key can pass from one parent to another. Its children follow the first of
                    // them.
                    _ if !updated_keys.insert(hash_of(&old)) => {}
                    action => {
                        // Check this key again later: SET DEFAULT may assign the very key that the parent has lost.
                        unsettled.extend((action == ReferentialAction::SetDefault).then(|| old.clone()));
                        updated.push(LostKey { old, new, action });
                    }
                }
            }
            let children =
                self.search_children(relation, &relation.children(&restricted, 1, LockMode::KeyShare), deadline)?;
            if let Some((values, _)) = restricted.iter().zip(children).find(|(_, children)| !children.is_empty()) {
                return Err(relation.violation(values, true));
            }
            if actions.can_fire_triggers {
                for parents in [&mut deleted, &mut updated] {
                    triggered.extend(parents.extract_if(.., |lost| relation.first_trigger(lost).is_some()));
                }
            }
            // Keys that are updated may change places, so their children must all be found before any is changed.
            let (changes, counts) = self.follow_parents(relation, &updated, usize::MAX, deadline)?;
            updates.extend(changes);
            let mut with_children = updated.iter().zip(counts).filter(|(_, count)| *count > 0);
            with_children.try_for_each(|(lost, _)| actions.followed.add(relation, lost))?;
            self.follow_deletions(relation, deleted, deadline)?;
            yield_between_chunks(chunk, rows);
        }
        // Check these keys again later: a trigger may keep a child, or its reference.
        unsettled.extend(triggered.iter().map(|lost| lost.old.clone()));
        let (deleted, updated): (Vec<_>, Vec<_>) = triggered.into_iter().partition(|lost| lost.new.is_none());
        for parents in [deleted, updated].into_iter().filter(|parents| !parents.is_empty()) {
            actions.triggered.push_back(relation.triggered_action(parents));
        }
        self.change_children(relation, updates, deadline).map(|()| unsettled)
    }

    fn follow_deletions(&self, relation: &Relation<'_>, mut parents: Vec<LostKey>, deadline: Deadline) -> Result<()> {
        while !parents.is_empty() {
            let rows_max = CHILDREN_MAX / parents.len();
            let (changes, counts) = self.follow_parents(relation, &parents, rows_max, deadline)?;
            self.change_children(relation, changes, deadline)?;
            let with_more = parents.into_iter().zip(counts).filter(|(_, count)| *count >= rows_max);
            parents = with_more.map(|(parent, _)| parent).collect();
        }
        Ok(())
    }

    /// Finds and locks the children of parents. Returns what the actions do to them, and their number for each parent.
    fn follow_parents(
        &self,
        relation: &Relation<'_>,
        parents: &[LostKey],
        rows_max: usize,
        deadline: Deadline,
    ) -> Result<(Vec<RowChange>, Vec<usize>)> {
        let keys: Vec<_> = parents.iter().map(|parent| parent.old.clone()).collect();
        let (found, mut changes) = (
            self.search_children(relation, &relation.children(&keys, rows_max, LockMode::NoKeyUpdate), deadline)?,
            Vec::new(),
        );
        for (parent, children) in parents.iter().zip(&found).filter(|(_, children)| !children.is_empty()) {
            relation.check_fires_no_trigger(parent)?;
            let assignments = relation.assignments(parent)?;
            for tuple in children {
                changes.push(relation.change_of_child(relation.child.values_of_stored(tuple)?, assignments.clone()));
                if changes.len().is_multiple_of(ROWS_PER_YIELD.get()) {
                    fiber::sleep_zero();
                }
            }
        }
        Ok((changes, found.iter().map(Vec::len).collect()))
    }

    fn change_children(&self, relation: &Relation<'_>, changes: Vec<RowChange>, deadline: Deadline) -> Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let table = &relation.child.table;
        let encoded = encode_changes(&*router::get()?.route_of(table)?, changes);
        let staged = encoded.and_then(|encoded| self.stage(table, encoded, deadline));
        staged.map(drop).map_err(|error| match error.code {
            Code::Conflict => self.fail(error),
            _ => relation.without_values(error),
        })
    }
}

impl Relation<'_> {
    /// Returns the values that an action assigns to the children of a parent; None if it deletes them.
    pub(super) fn assignments(&self, lost: &LostKey) -> Result<Option<Vec<(usize, Value)>>> {
        let LostKey { old, new, action } = lost;
        if *action == ReferentialAction::Cascade && new.is_none() {
            return Ok(None);
        }
        let table = &self.child.table;
        let assignment = |(part, at): (usize, &usize)| {
            let (column, assign) = (&table.columns[*at], |value| coerce_to_column(table, *at, value));
            let value = match (action, new) {
                (ReferentialAction::Cascade, Some(new)) => {
                    // With a key that the assignment has altered, a child would reference another parent or none.
                    let exact = self.child_spellings(part, &new[part]).into_iter().next();
                    let assigned = assign(exact.clone().unwrap_or_else(|| new[part].clone()))?;
                    exact.filter(|it| hash_of([it]) == hash_of([&assigned])).ok_or_else(|| self.violation(old, true))?
                }
                (ReferentialAction::SetDefault, _) => assign(column.default.clone().unwrap_or(Value::Null))?,
                _ => assign(Value::Null)?,
            };
            Ok((*at, value))
        };
        self.assigned_parts(lost).into_iter().map(assignment).collect::<Result<_>>().map(Some)
    }

    /// Returns the columns that the action for a parent assigns, each after its position in the foreign key.
    pub(super) fn assigned_parts(&self, lost: &LostKey) -> Vec<(usize, &usize)> {
        let only = &self.key.delete_set_parts;
        let is_set = |(part, _): &(usize, &usize)| lost.new.is_some() || only.is_empty() || only.contains(part);
        self.key.columns.iter().enumerate().filter(is_set).collect()
    }

    fn change_of_child(&self, mut row: Vec<Value>, assignments: Option<Vec<(usize, Value)>>) -> RowChange {
        let table = &self.child.table;
        let key = table.primary_key.iter().map(|at| row[*at].clone()).collect();
        // A row of a global table has no lock, and may have changed since it was found.
        let unlocked = table.visible_positions().filter(|_| table.is_global());
        let expected = unlocked.map(|at| (at, row[at].clone())).collect();
        let Some(set) = assignments else { return RowChange::Delete { key, expected } };
        if !set.iter().any(|(column, _)| table.primary_key.contains(column)) {
            return RowChange::Update { key, expected, set };
        }
        set.into_iter().for_each(|(column, value)| row[column] = value);
        RowChange::Rekey { key, expected, row }
    }

    /// Replaces the message of an expression that has failed on a child. It may quote a value, and an action needs no
    /// privilege to read the child.
    fn without_values(&self, error: Error) -> Error {
        use Code::{Cancelled, CheckViolation, DuplicateKey, ForeignKeyViolation, NullViolation, TransactionAborted};
        let is_of_constraint =
            matches!(error.code, CheckViolation | DuplicateKey | ForeignKeyViolation | NullViolation);
        let is_of_transaction = matches!(error.code, Cancelled | TransactionAborted | Code::LimitExceeded);
        if is_of_constraint || is_of_transaction || error.code.is_retryable() {
            return error;
        }
        let (name, child) = (&self.key.name, &self.child.table.name);
        let message = format!("the action of foreign key \"{name}\" has failed on a row of table \"{child}\"");
        Error { message, ..error }.with_hint("make the same change to that table with UPDATE to see the cause")
    }
}
