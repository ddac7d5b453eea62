//! Enforces foreign keys and cluster-wide unique indexes at the end of each statement.
//!
//! The masters report the rows that a statement has changed in tables with such constraints. From them follow searches,
//! and for referential actions further changes, which are reported in turn.
//!
//! - A new child shares the lock on its parent's key, so the parent cannot be deleted before the child is visible.
//! - A parent that loses its key has that lock exclusively, and then looks for children.
//! - A value of a unique index is locked on one master that its hash selects, and then looked for on all.

mod actions;
mod groups;
mod spellings;
mod triggered;

use super::StatementScope;
use super::locking::yield_between_chunks;
use super::probes::Search;
use crate::host::Deadline;
use crate::host::failpoint::BatchSize;
use crate::router::{self, RoutingSnapshot};
use actions::Actions;
use crud::Layout;
use crud::ordered_key::KeyFormat;
use crud::references::{NEWER_DUPLICATE_HINT, missing_parent_error};
use model::constraints::check_settable;
use model::{Code, Deferral, Error, ForeignKey, KeyFault, LockMode, Result, TableId, Value, ViolatedKey};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use transactions::cascade::{NetChanges, convert_exactly};
use transactions::intents::serialization_error;
use transactions::protocol::ChangedRow;

/// The number of changed rows whose related rows are searched together.
const ROWS_PER_CHUNK: BatchSize = BatchSize(512);
const ROWS_PER_YIELD: BatchSize = BatchSize(4_096);
/// Requests to this instance do not yield, so a chain of cascades must do so itself to learn of a cancellation.
const ROUNDS_PER_YIELD: BatchSize = BatchSize(16);

/// The checks of foreign keys and cluster-wide unique indexes that a transaction still owes.
#[derive(Default)]
pub(super) struct ConstraintChecks {
    /// The changed rows whose constraints are not handled yet, each with its command.
    changed: RefCell<std::collections::VecDeque<(u32, ChangedRow)>>,
    deferred: RefCell<Vec<(u32, Reference)>>,
    /// The deferred checks that were made before a change of their table: its command, and those of `deferred`.
    settled: RefCell<Vec<(u32, (u32, Reference))>>,
    settings: RefCell<Vec<Setting>>,
    groups: groups::WriteGroups,
}

/// A SET CONSTRAINTS: its command, the names or None for all, and whether they are deferred.
type Setting = (u32, Option<Vec<String>>, bool);

/// Values of a foreign key that must have a parent if they have a child.
#[derive(Clone)]
struct Reference {
    child: TableId,
    name: String,
    /// The child's `Constraints::key_added_at`. After a change the name may be that of another key.
    key_added_at: u64,
    values: Vec<Value>,
    cause: Cause,
}

/// The change for which a reference is checked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    NewChild,
    /// A child has kept its values in a key that is not valid, and may stay an orphan. A parent that it has is locked
    /// all the same: on its way to another replicaset, the child could escape the search of the parent's deletion.
    RekeyedChild,
    LostParent,
}

/// What the rounds of one statement's checks have in common.
#[derive(Default)]
struct Rounds {
    /// The references to check after the last action.
    references: Vec<Reference>,
    actions: Actions,
}

/// A foreign key with the layouts of both its tables.
struct Relation<'r> {
    key: &'r ForeignKey,
    child: &'r Arc<Layout>,
    parent: &'r Arc<Layout>,
}

/// The old and the new values of a row in some columns; None where the row does not exist.
type Transition = (Option<Vec<Value>>, Option<Vec<Value>>);

impl ConstraintChecks {
    pub fn rollback_to(&self, command: u32) {
        self.changed.borrow_mut().retain(|(of, _)| *of < command);
        let mut settled = self.settled.borrow_mut();
        self.deferred.borrow_mut().extend(settled.extract_if(.., |(by, _)| *by >= command).map(|(_, check)| check));
        self.deferred.borrow_mut().retain(|(of, _)| *of < command);
        self.settings.borrow_mut().retain(|(of, ..)| *of < command);
        self.groups.rollback_to(command);
    }

    /// Turns the deletions of rows whose primary key a command has changed into updates, so that ON UPDATE applies to
    /// them. `new_tuples` has each new row by its old ordered key. The insertions stay: see `child_references`.
    pub fn mark_rekeyed(&self, command: u32, layout: &Layout, mut new_tuples: BTreeMap<Vec<u8>, Vec<u8>>) {
        let format = KeyFormat::of_primary_key(layout);
        for (_, row) in self.changed.borrow_mut().iter_mut().filter(|(of, row)| *of >= command && row.new.is_none()) {
            row.new = row.old.as_ref().and_then(|old| new_tuples.remove(&format.encode_tuple(old))).map(Into::into);
        }
    }

    /// Takes the next rows that one command has changed in one table. They are handled together, because keys may
    /// change places among them, and apart from later changes of the same rows.
    fn next_round(&self) -> Option<(TableId, Vec<ChangedRow>)> {
        let (command, table) = self.changed.borrow().front().map(|(command, row)| (*command, row.table))?;
        let next = || self.changed.borrow_mut().pop_front_if(|(of, row)| (*of, row.table) == (command, table));
        let mut rows = Vec::new();
        while let Some((_, row)) = next() {
            rows.push(row);
            if rows.len().is_multiple_of(ROWS_PER_YIELD.get()) {
                crate::host::fiber::sleep_zero();
            }
        }
        Some((table, rows))
    }

    fn is_deferred(&self, key: &ForeignKey) -> bool {
        let settings = self.settings.borrow();
        let set =
            settings.iter().rev().find(|(_, names, _)| names.as_ref().is_none_or(|names| names.contains(&key.name)));
        key.deferral != Deferral::NotDeferrable
            && set.map_or(key.deferral == Deferral::InitiallyDeferred, |(.., is_deferred)| *is_deferred)
    }
}

fn values_of(layout: &Layout, tuple: &[u8], columns: &[usize]) -> Result<Vec<Value>> {
    let read = |at: &usize| match layout.column(tuple, *at) {
        Some(bytes) => Value::read_stored(&mut model::msgpack::Reader::new(bytes), layout.codecs[*at].ty),
        None => Ok(Value::Null),
    };
    columns.iter().map(read).collect()
}

/// Returns the transitions of the rows whose values in these columns have changed. Yields if there are many.
fn transitions(layout: &Layout, rows: &[ChangedRow], columns: &[usize]) -> Result<Vec<Transition>> {
    let values =
        |tuple: &Option<serde_bytes::ByteBuf>| tuple.as_ref().map(|it| values_of(layout, it, columns)).transpose();
    let mut changed = Vec::new();
    for chunk in rows.chunks(ROWS_PER_YIELD.get()) {
        for row in chunk {
            changed.extend(Some((values(&row.old)?, values(&row.new)?)).filter(|(old, new)| old != new));
        }
        yield_between_chunks(chunk, rows);
    }
    Ok(changed)
}

/// Returns the values that rows have got in a foreign key. `rows` are net changes, so an insertion has the primary key
/// of an update only after `ConstraintChecks::mark_rekeyed`. Yields if there are many.
fn child_references(layout: &Layout, rows: &[ChangedRow], key: &ForeignKey) -> Result<Vec<(Vec<Value>, Cause)>> {
    let (mut references, mut old_tuples) = (Vec::new(), BTreeMap::new());
    let format = (!key.is_valid).then(|| KeyFormat::of_primary_key(layout));
    if let Some(format) = &format {
        for chunk in rows.chunks(ROWS_PER_YIELD.get()) {
            let updates = chunk.iter().filter_map(|row| row.old.as_ref().zip(row.new.as_ref()));
            old_tuples.extend(updates.map(|(old, new)| (format.encode_tuple(new), old)));
            yield_between_chunks(chunk, rows);
        }
    }
    for chunk in rows.chunks(ROWS_PER_YIELD.get()) {
        for row in chunk {
            let Some(new) = &row.new else { continue };
            let old = row.old.as_ref().or_else(|| old_tuples.get(&format.as_ref()?.encode_tuple(new)).copied());
            let values = values_of(layout, new, &key.columns)?;
            if old.map(|old| values_of(layout, old, &key.columns)).transpose()?.as_ref() != Some(&values) {
                references.push((values, Cause::NewChild));
            } else if row.old.is_none() {
                references.push((values, Cause::RekeyedChild));
            }
        }
        yield_between_chunks(chunk, rows);
    }
    Ok(references)
}

/// Merges the successive updates of each row, where the checks follow rows. Yields if there are many.
fn net_changes(layout: &Layout, rows: Vec<ChangedRow>) -> Vec<ChangedRow> {
    let is_update = |row: &ChangedRow| row.old.is_some() && row.new.is_some();
    if !layout.table.constraints.needs_primary_key_change_tracking() || !rows.iter().skip(1).any(is_update) {
        return rows;
    }
    let mut net = NetChanges::new(layout);
    for (at, row) in rows.into_iter().enumerate() {
        net.push(row);
        if (at + 1).is_multiple_of(ROWS_PER_YIELD.get()) {
            crate::host::fiber::sleep_zero();
        }
    }
    net.into_rows()
}

fn is_complete(values: &[Value]) -> bool {
    !values.iter().any(Value::is_null)
}

fn violated_key(table: TableId, columns: &[usize], values: &[Value], fault: KeyFault) -> Option<ViolatedKey> {
    let mut stored = vec![Vec::new(); values.len()];
    values.iter().zip(&mut stored).for_each(|(value, out)| value.write_stored(out));
    ViolatedKey::new(table, columns, stored.iter().map(|value| Some(value.as_slice())), fault)
}

impl Relation<'_> {
    fn violation(&self, values: &[Value], is_of_parent: bool) -> Error {
        let (child, parent) = (self.child.table.id, self.parent.table.id);
        let key = match is_of_parent {
            true => violated_key(parent, &self.key.parent_columns, values, KeyFault::ReferencedFrom(child)),
            false => violated_key(child, &self.key.columns, values, KeyFault::MissingFrom(parent)),
        };
        self.violation_without_key(values, is_of_parent).with_key(key.filter(|_| is_complete(values)))
    }

    /// The message has no values: they may be those of a row that the user cannot read.
    fn violation_without_key(&self, values: &[Value], is_of_parent: bool) -> Error {
        let (child, parent, name) = (&self.child.table.name, &self.parent.table.name, &self.key.name);
        let (change, fault) = match is_of_parent {
            true => (
                format!("update or delete on table \"{parent}\""),
                format!("rows of table \"{child}\" still reference it"),
            ),
            false if is_complete(values) => return missing_parent_error(&self.child.table, self.key, parent),
            false => (format!("insert or update on table \"{child}\""), "MATCH FULL needs all values or none".into()),
        };
        Error::new(Code::ForeignKeyViolation, format!("{change} violates foreign key \"{name}\": {fault}"))
            .with_table(child)
            .with_constraint(name)
    }
}

impl StatementScope {
    /// Takes note of rows that a master has changed for this transaction.
    pub(super) fn note_changed_rows(&self, rows: Vec<ChangedRow>) -> Result<()> {
        let (transaction, command) = (&self.transaction, self.transaction.command.get());
        for row in rows {
            let routes = router::get()?.routes();
            let layout = &routes.table_by_id(row.table).map_err(|error| self.fail(error))?.layout;
            if !layout.is_sharded() {
                transaction.global_rows.push(command, Arc::clone(layout), row.clone())?;
            }
            // Queue every row for checks: the master may know of a constraint before this instance does.
            transaction.checks.changed.borrow_mut().push_back((command, row));
        }
        Ok(())
    }

    /// Runs the referential actions of the rows that have changed, and checks the constraints that are not deferred.
    ///
    /// Errors: `ForeignKeyViolation`, `DuplicateKey`; those of the actions' changes.
    pub fn check_constraints(&self, deadline: Deadline) -> Result<()> {
        let checks = &self.transaction.checks;
        if checks.changed.borrow().is_empty() {
            return Ok(());
        }
        let (node, mut rounds) = (crate::node::get()?, Rounds::default());
        node.raft.wait_written(crate::host::logical_clock::now().index, deadline);
        for (number, (table, rows)) in std::iter::from_fn(|| checks.next_round()).enumerate() {
            let routes = router::get()?.routes();
            let layout = &routes.table_by_id(table)?.layout;
            let rows = net_changes(layout, rows);
            self.check_unique_indexes(layout, &rows, deadline)?;
            self.follow_references(&routes, table, &rows, &mut rounds, deadline)?;
            if (number + 1).is_multiple_of(ROUNDS_PER_YIELD.get()) {
                crate::host::fiber::sleep_zero();
                self.check()?;
            }
        }
        self.check_references(rounds.references, deadline)
    }

    fn check_unique_indexes(&self, layout: &Layout, rows: &[ChangedRow], deadline: Deadline) -> Result<()> {
        for index in layout.table.indexes.iter().filter(|index| layout.table.global_unique(index).is_some()) {
            for chunk in rows.chunks(ROWS_PER_CHUNK.get()) {
                self.check_unique(layout, index, chunk, deadline)?;
                yield_between_chunks(chunk, rows);
            }
        }
        Ok(())
    }

    /// Runs the referential actions for the net changes of a round, and notes the references to check.
    fn follow_references(
        &self,
        routes: &RoutingSnapshot,
        table: TableId,
        rows: &[ChangedRow],
        rounds: &mut Rounds,
        deadline: Deadline,
    ) -> Result<()> {
        let layout = &routes.table_by_id(table)?.layout;
        let (constraints, layout_of) =
            (&layout.table.constraints, |id| routes.table_by_id(id).ok().map(|it| &it.layout));
        let mut refer = |relation: &Relation<'_>, values, cause| {
            let (child, name) = (&relation.child.table, relation.key.name.clone());
            let key_added_at = child.constraints.key_added_at;
            let reference = Reference { child: child.id, name, key_added_at, values, cause };
            match self.transaction.checks.is_deferred(relation.key) {
                true => self.transaction.checks.deferred.borrow_mut().push((self.transaction.command.get(), reference)),
                false => rounds.references.push(reference),
            }
        };
        let enforced = constraints.foreign_keys.iter().filter(|key| constraints.enforces(key));
        for (key, parent) in enforced.filter_map(|key| Some((key, layout_of(key.parent)?))) {
            let relation = Relation { key, child: layout, parent };
            for (values, cause) in child_references(layout, rows, key)? {
                if is_complete(&values) {
                    refer(&relation, values, cause);
                } else if key.is_match_full && !values.iter().all(Value::is_null) {
                    return Err(relation.violation(&values, false));
                }
            }
        }
        for child in constraints.referenced_by.iter().filter_map(|child| layout_of(*child)) {
            for key in child
                .table
                .constraints
                .foreign_keys
                .iter()
                .filter(|key| key.parent == table && constraints.enforces(key))
            {
                let relation = Relation { key, child, parent: layout };
                let unsettled = self.run_actions(&relation, rows, &mut rounds.actions, deadline)?;
                unsettled.into_iter().for_each(|values| refer(&relation, values, Cause::LostParent));
            }
        }
        Ok(())
    }

    fn check_unique(
        &self,
        layout: &Layout,
        index: &model::Index,
        rows: &[ChangedRow],
        deadline: Deadline,
    ) -> Result<()> {
        let (table, format) = (&layout.table, KeyFormat::of_columns(layout, &index.columns));
        let value = |tuple: &Option<serde_bytes::ByteBuf>| {
            tuple.as_ref().filter(|it| !format.has_null(it)).map(|it| format.encode_tuple(it))
        };
        // The old value is locked too, so that a transaction which wants it waits for the outcome of this one.
        let changed = rows.iter().map(|row| [value(&row.old), value(&row.new)]).filter(|[old, new]| old != new);
        self.lock_values(table.id, index.id, changed.flatten().flatten().collect(), LockMode::Update, deadline)?;
        let new = transitions(layout, rows, &index.columns)?.into_iter().filter_map(|(_, new)| new);
        let values: Vec<_> = new.filter(|values| is_complete(values)).collect();
        let find_duplicate = |requires_rows| {
            let search =
                Search { table, columns: &index.columns, values: &values, rows_max: 2, lock: None, requires_rows };
            self.search(&search, deadline).map(|found| found.iter().position(|rows| rows.len() > 1))
        };
        let Some(at) = find_duplicate(false)? else { return Ok(()) };
        let key = match index.sort_keys().next() {
            None => values.get(at).and_then(|it| violated_key(table.id, &index.columns, it, KeyFault::Duplicate)),
            // Only the row has the values that its sort keys stand for.
            Some(_) => {
                let has_key = |row: &&[u8]| values_of(layout, row, &index.columns).ok().as_ref() == values.get(at);
                let row = rows.iter().rev().filter_map(|row| row.new.as_ref().map(|it| &it[..])).find(has_key);
                row.and_then(|row| layout.violated_key(row, &index.columns, KeyFault::Duplicate))
            }
        };
        let error = crud::batch::duplicate_key_error(&table.name, Some(&index.name)).with_key(key);
        let is_newer = self.transaction.has_snapshot() && find_duplicate(true)?.is_none();
        Err(match is_newer {
            true if self.transaction.is_serializable() => self.fail(serialization_error(NEWER_DUPLICATE_HINT)),
            true => error.with_hint(NEWER_DUPLICATE_HINT),
            false => error,
        })
    }

    /// Locks the keys of parents in a global table. Its rows have no locks, so each key is locked as a value on one
    /// master.
    fn lock_global_parents<'v>(
        &self,
        relation: &Relation<'_>,
        keys: impl Iterator<Item = &'v Vec<Value>>,
        mode: LockMode,
        deadline: Deadline,
    ) -> Result<()> {
        if relation.parent.is_sharded() {
            return Ok(());
        }
        let (parent, columns) = (relation.parent, &relation.key.parent_columns);
        let name = |values: &Vec<Value>| {
            let mut name = Vec::new();
            for (column, value) in columns.iter().zip(values) {
                let (ty, mut stored) = (parent.codecs[*column].ty, Vec::new());
                convert_exactly(value, ty).unwrap_or(Value::Null).write_stored(&mut stored);
                crud::ordered_key::append(ty, &stored, &mut name);
            }
            name
        };
        self.lock_values(parent.table.id, 0, keys.map(name).collect(), mode, deadline)
    }

    fn check_references(&self, references: Vec<Reference>, deadline: Deadline) -> Result<()> {
        let mut groups: BTreeMap<_, Vec<Vec<Value>>> = BTreeMap::new();
        for Reference { child, name, key_added_at, values, cause } in references {
            let group = groups.entry((child, name, key_added_at, cause)).or_default();
            if group.last() != Some(&values) {
                group.push(values);
            }
        }
        let routes = router::get()?.routes();
        for ((child, name, key_added_at, cause), all) in groups {
            // A constraint that has been dropped needs no check.
            let Ok(child) = routes.table_by_id(child).map(|route| &route.layout) else { continue };
            let Some(key) = child.table.foreign_key(&name) else { continue };
            if child.table.constraints.key_added_at != key_added_at {
                let cause = format!("table \"{}\" has got a new foreign key", child.table.name);
                return Err(self.fail(serialization_error(&cause)));
            }
            let relation = Relation { key, child, parent: &routes.table_by_id(key.parent)?.layout };
            for values in all.chunks(ROWS_PER_CHUNK.get()) {
                let keys = relation.referenced_keys(values, cause)?;
                self.lock_global_parents(&relation, keys.iter(), LockMode::KeyShare, deadline)?;
                let (table, lock) = (&relation.parent.table, Some(LockMode::KeyShare));
                let parents = self.search(
                    &Search {
                        table,
                        columns: &key.parent_columns,
                        values: &keys,
                        rows_max: 1,
                        lock,
                        requires_rows: cause == Cause::NewChild,
                    },
                    deadline,
                )?;
                let needs_parent = cause != Cause::RekeyedChild || key.is_valid;
                let missing: Vec<_> = values
                    .iter()
                    .zip(parents)
                    .filter(|(_, it)| needs_parent && it.is_empty())
                    .map(|(it, _)| it.clone())
                    .collect();
                // A missing parent is a violation only if its child still exists: that may have changed or gone since.
                let search = relation.children(&missing, 1, LockMode::KeyShare);
                let children = match cause {
                    Cause::LostParent => self.search_children(&relation, &search, deadline)?,
                    Cause::NewChild | Cause::RekeyedChild => self.search(&search, deadline)?,
                };
                if let Some((values, _)) = missing.iter().zip(children).find(|(_, children)| !children.is_empty()) {
                    // A global child has no lock, so the parent's action may have changed it since it was read.
                    if !relation.child.is_sharded() {
                        self.check_locked_global_rows(deadline).map_err(|error| self.fail(error))?;
                    }
                    return Err(relation.violation(values, cause == Cause::LostParent));
                }
                yield_between_chunks(values, &all);
            }
        }
        Ok(())
    }

    /// Checks the deferred constraints with these names, or all of them.
    pub(super) fn check_deferred_constraints(&self, names: Option<&[String]>, deadline: Deadline) -> Result<()> {
        let deferred = self.transaction.checks.deferred.borrow().clone();
        let is_named = |reference: &Reference| names.is_none_or(|names| names.contains(&reference.name));
        // The checked references stay in the list, because ROLLBACK TO can undo the change that has satisfied them.
        let due: Vec<Reference> = deferred.into_iter().map(|(_, reference)| reference).filter(is_named).collect();
        if due.is_empty() { Ok(()) } else { self.check_references(due, deadline) }
    }

    /// Makes the deferred checks that would not find their foreign keys after a schema change of the transaction.
    ///
    /// Errors: `InUse` if one fails, since a later statement may still have satisfied it.
    pub(super) fn settle_deferred_checks(
        &self,
        before: &catalog::Schema,
        after: &catalog::Schema,
        deadline: Deadline,
    ) -> Result<()> {
        let checks = &self.transaction.checks;
        let mut children: BTreeSet<TableId> = checks.deferred.borrow().iter().map(|(_, it)| it.child).collect();
        children.retain(|child| {
            let [old, new] = [before, after]
                .map(|it| it.table_by_id(*child).map(|it| (&it.constraints.foreign_keys, it.constraints.key_added_at)));
            old != new
        });
        let due: Vec<_> = checks.deferred.borrow_mut().extract_if(.., |(_, it)| children.contains(&it.child)).collect();
        let (references, command) = (due.iter().map(|(_, it)| it.clone()).collect(), self.transaction.next_command());
        checks.settled.borrow_mut().extend(due.into_iter().map(|check| (command, check)));
        self.check_references(references, deadline).map_err(|error| match error.code {
            Code::ForeignKeyViolation => {
                let message = format!("cannot change a table that has pending trigger events: {}", error.message);
                Error::precise(Code::InUse, model::sqlstate::OBJECT_IN_USE, message)
                    .with_hint("add the missing rows first")
            }
            _ => error,
        })
    }

    /// Executes SET CONSTRAINTS.
    ///
    /// Errors: those of `check_settable`; violations.
    pub fn set_constraints(&self, names: Option<Vec<String>>, is_deferred: bool, deadline: Deadline) -> Result<()> {
        let tables = crate::storage::get()?.tables();
        for name in names.iter().flatten() {
            check_settable(tables.iter().map(|layout| &*layout.table), name, is_deferred)?;
        }
        if !is_deferred {
            self.check_deferred_constraints(names.as_deref(), deadline)?;
        }
        self.transaction.checks.settings.borrow_mut().push((self.transaction.command.get(), names, is_deferred));
        Ok(())
    }
}

impl Relation<'_> {
    fn children<'s>(&'s self, values: &'s [Vec<Value>], rows_max: usize, lock: LockMode) -> Search<'s> {
        Search {
            table: &self.child.table,
            columns: &self.key.columns,
            values,
            rows_max,
            lock: Some(lock),
            requires_rows: false,
        }
    }
}
