//! Limits the automatic undo of a failed deploy to the objects that the deploy has created.
//!
//! The Raft leader compares the catalog before and after each up step, so `CREATE TABLE IF NOT EXISTS` counts only if
//! it created the table. The record is in the leader's memory: a new leader does not know the objects created before
//! its term, and drops none of them.

use crate::steps::{Action, MigrationStep, ObjectName, StatementKind};
use catalog::State;
use model::{RoleId, RoutineId, SequenceId, Table, TableId};
use std::collections::BTreeSet;

/// An object of the catalog, identified so that it stays the same when it is renamed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Object {
    Table(TableId),
    Column(TableId, usize),
    Index(TableId, u32),
    Check(TableId, String),
    Trigger(TableId, String),
    View(String),
    Sequence(SequenceId),
    Routine(RoutineId),
    Role(RoleId),
}

/// The objects that one roll-out has created in one Raft term.
#[derive(Default)]
pub struct CreatedObjects {
    rollout_and_term: (u64, u64),
    objects: BTreeSet<Object>,
    /// Whether the rollout's migrations have removed pre-existing rows or columns. The tables and columns that they
    /// created may then hold the only copy of that data.
    has_removed_data: bool,
}

impl CreatedObjects {
    /// Clears the list of created objects if it belongs to another rollout, or another Raft leader may have run
    /// migration steps since.
    pub fn reset_if_stale(&mut self, rollout: u64, term: u64) {
        if self.rollout_and_term != (rollout, term) {
            *self = CreatedObjects { rollout_and_term: (rollout, term), ..CreatedObjects::default() };
        }
    }

    /// Records an up step, given the catalog before and after it. A step on rows may have failed halfway.
    pub fn record_step(&mut self, step: &MigrationStep, before: &State, after: &State, has_succeeded: bool) {
        if has_succeeded || step.effect == StatementKind::Rows {
            let mut renamed = Vec::new();
            for action in &step.actions {
                self.has_removed_data |= match action {
                    Action::Drops { name, .. } | Action::Erases(name) | Action::Overwrites(name) => {
                        holds_data(name) && !self.may_remove(before, name, &renamed)
                    }
                    Action::RenamesTo(name) => {
                        renamed.push(name.as_str());
                        false
                    }
                    other => matches!(other, Action::Unknown),
                };
            }
        }
        if has_succeeded && matches!(step.effect, StatementKind::Schema | StatementKind::Rights) {
            let older = objects(before);
            let is_new = |object: &Object| !older.contains(object) && !is_renamed_trigger(object, step);
            self.objects.extend(objects(after).into_iter().filter(is_new));
        }
    }

    /// Returns the reason why these down steps must not run automatically, as the end of a sentence that begins with
    /// "it".
    pub fn reason_not_to_undo(&self, state: &State, steps: &[MigrationStep]) -> Option<String> {
        let mut renamed = Vec::new();
        for action in steps.iter().flat_map(|step| &step.actions) {
            let (verb, name, cascade) = match action {
                Action::Drops { name, cascade } => ("drop", name, *cascade),
                Action::Erases(name @ ObjectName::Table(_)) => ("delete rows of", name, false),
                Action::Erases(name) => ("convert", name, false),
                Action::Overwrites(name) => ("overwrite", name, false),
                Action::Unknown => return Some("may drop objects that this deploy did not create".into()),
                Action::RenamesTo(name) => {
                    renamed.push(name.as_str());
                    continue;
                }
                Action::Creates(_) | Action::Writes(_) | Action::Reads => continue,
            };
            let mut others = if cascade { dependent_views(state, name) } else { Vec::new() };
            others.extend(dependent_triggers(state, name));
            if let Some(older) = [name].into_iter().chain(&others).find(|name| !self.may_remove(state, name, &renamed))
            {
                return Some(format!("would {verb} {older}, which may be older than this deploy"));
            }
            if self.has_removed_data && holds_data(name) && find(state, name).is_some() {
                return Some(format!("would {verb} {name}, which may hold data that this deploy removed elsewhere"));
            }
        }
        None
    }

    /// Whether the undo may drop the named object: it does not exist, or this deploy created it. False for names in
    /// `renamed`, which may refer to any object by then.
    fn may_remove(&self, state: &State, name: &ObjectName, renamed: &[&str]) -> bool {
        !renamed.iter().any(|new| mentions(name, new))
            && find(state, name).is_none_or(|object| self.objects.contains(&object))
    }
}

/// Whether any of the steps changes this kind of thing.
pub fn has_effect(steps: &[MigrationStep], effect: StatementKind) -> bool {
    steps.iter().any(|step| step.effect == effect)
}

/// Selects the down steps for a file that failed at up step `failed`. Down statements cannot be matched to up
/// statements, so those that change rows run only if all up statements that change rows ran; likewise for privileges.
pub fn select_partial_down_steps(
    up: &[MigrationStep],
    failed: usize,
    mut down: Vec<MigrationStep>,
) -> Vec<MigrationStep> {
    let (done, left) = up.split_at(failed.min(up.len()));
    down.retain(|MigrationStep { effect, .. }| {
        *effect == StatementKind::Schema || has_effect(done, *effect) && !has_effect(left, *effect)
    });
    down
}

fn holds_data(name: &ObjectName) -> bool {
    matches!(name, ObjectName::Table(_) | ObjectName::Column(..))
}

fn mentions(name: &ObjectName, word: &str) -> bool {
    use ObjectName::*;
    match name {
        Column(table, name) | Constraint(table, name) | Trigger(table, name) => table == word || name == word,
        Table(name) | Index(name) | View(name) | Sequence(name) | Role(name) => name == word,
        // The catalog's name of an overload continues with its types.
        Routine(name, _) => {
            word.strip_prefix(name.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('('))
        }
    }
}

/// The views that CASCADE drops with an object.
fn dependent_views(state: &State, name: &ObjectName) -> Vec<ObjectName> {
    let (mut found, mut next) = (vec![name.clone()], 0);
    while let Some(used) = found.get(next).cloned() {
        for view in state.schema.views.values() {
            let dependent = ObjectName::View(view.name.clone());
            if view.uses.iter().chain(&view.calls).any(|word| mentions(&used, word)) && !found.contains(&dependent) {
                found.push(dependent);
            }
        }
        next += 1;
    }
    found.split_off(1)
}

/// The triggers that keep a column or a function from being dropped, or that CASCADE drops with it.
fn dependent_triggers(state: &State, name: &ObjectName) -> Vec<ObjectName> {
    let dependents = state.schema.triggers().filter(|(table, trigger)| match name {
        ObjectName::Column(of, column) => table.name == *of && trigger.uses_column(column),
        ObjectName::Routine(..) => trigger.functions().any(|function| mentions(name, function)),
        _ => false,
    });
    dependents.map(|(table, trigger)| ObjectName::Trigger(table.name.clone(), trigger.name.clone())).collect()
}

/// A trigger has no id, so after a rename it would look like a new one.
fn is_renamed_trigger(object: &Object, step: &MigrationStep) -> bool {
    let Object::Trigger(_, name) = object else { return false };
    step.actions.iter().any(|action| matches!(action, Action::RenamesTo(to) if to == name))
}

fn find(state: &State, name: &ObjectName) -> Option<Object> {
    let schema = &state.schema;
    let index = |table: &Table, name: &str| {
        table.indexes.iter().find(|index| index.name == name).map(|index| Object::Index(table.id, index.id))
    };
    match name {
        ObjectName::Table(name) => schema.tables.get(name).map(|table| Object::Table(table.id)),
        ObjectName::Column(table, name) => {
            let table = schema.tables.get(table)?;
            table.column_position(name).map(|position| Object::Column(table.id, position))
        }
        ObjectName::Constraint(table, name) => {
            let table = schema.tables.get(table)?;
            let is_check = table.checks.iter().any(|check| check.name == *name);
            is_check.then(|| Object::Check(table.id, name.clone())).or_else(|| index(table, name))
        }
        ObjectName::Trigger(table, name) => {
            let table = schema.tables.get(table)?;
            table.require_trigger(name).is_ok().then(|| Object::Trigger(table.id, name.clone()))
        }
        ObjectName::Index(name) => {
            // Several tables may have an index of this name. Take the oldest, which this deploy is least likely to have
            // created.
            schema.tables.values().filter_map(|table| index(table, name)).min()
        }
        ObjectName::View(name) => schema.views.contains_key(name).then(|| Object::View(name.clone())),
        ObjectName::Sequence(name) => state.sequences.named.get(name).copied().map(Object::Sequence),
        ObjectName::Routine(name, inputs) => {
            let named = schema.routines_named(name);
            let exact = named.iter().find(|routine| inputs.as_ref() == Some(&routine.input_types()));
            // Without a match, take the oldest, which this deploy is least likely to have created.
            let meant = exact.or_else(|| named.iter().min_by_key(|routine| routine.id)).copied();
            meant.or_else(|| schema.routines.get(name)).map(|routine| Object::Routine(routine.id))
        }
        ObjectName::Role(name) => {
            state.access.roles.values().find(|role| role.name == *name).map(|role| Object::Role(role.id))
        }
    }
}

fn objects(state: &State) -> BTreeSet<Object> {
    let schema = &state.schema;
    let mut all = BTreeSet::new();
    for table in schema.tables.values() {
        all.insert(Object::Table(table.id));
        all.extend((0..table.columns.len()).map(|position| Object::Column(table.id, position)));
        all.extend(table.indexes.iter().map(|index| Object::Index(table.id, index.id)));
        all.extend(table.checks.iter().map(|check| Object::Check(table.id, check.name.clone())));
        all.extend(table.triggers.iter().map(|trigger| Object::Trigger(table.id, trigger.name.clone())));
    }
    all.extend(schema.views.keys().cloned().map(Object::View));
    all.extend(state.sequences.named.values().copied().map(Object::Sequence));
    all.extend(schema.routines.values().map(|routine| Object::Routine(routine.id)));
    all.extend(state.access.roles.keys().copied().map(Object::Role));
    all
}
