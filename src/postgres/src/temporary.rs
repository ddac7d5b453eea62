//! A session's temporary schema, and the work that the end of each transaction has to do in it.
//!
//! The catalog is not transactional, so a temporary object exists from its creation on. The session remembers those
//! that its transaction has created, and drops them after a rollback. It also keeps the clauses ON COMMIT. Ending a
//! transaction only makes that work *due*; the module carries it out, before the next statement at the latest.

use model::TableId;
use model::temporary::{self, OnCommit, TemporaryObject};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Debug)]
pub struct TemporarySchema {
    name: String,
    /// Set before the schema is created, and cleared before it is discarded.
    is_in_use: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The objects that the transaction has created, in their order.
    created: Vec<TemporaryObject>,
    /// The stored names of the tables in which it may have written or locked rows.
    written: BTreeSet<String>,
    on_commit: BTreeMap<TableId, OnCommit>,
    due: Cleanup,
}

/// The work that ended transactions and savepoints have left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cleanup {
    pub drops: BTreeSet<TemporaryObject>,
    pub truncations: BTreeSet<TableId>,
}

/// A point in a transaction, from which on the creation of objects can be undone. The default is its beginning.
#[derive(Clone, Copy, Debug, Default)]
pub struct CreationMark(usize);

impl TemporarySchema {
    pub fn new(pid: i32) -> Self {
        let name = temporary::schema_name(pid, crate::session::now_us().rem_euclid(1_000_000_000) as u32);
        Self { name, is_in_use: AtomicBool::new(false), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The name that the schema has, or will have.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the schema may exist. If not, the session's statements mean the same as those of any other.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    pub fn set_in_use(&self, is_in_use: bool) {
        self.is_in_use.store(is_in_use, Ordering::Release);
    }

    /// Forgets all objects, after the schema was dropped.
    pub fn clear(&self) {
        *self.state() = State::default();
    }

    pub fn note_created(&self, objects: impl IntoIterator<Item = TemporaryObject>) {
        self.state().created.extend(objects);
    }

    pub fn note_written(&self, table: &str) {
        self.state().written.insert(table.to_owned());
    }

    pub fn note_dropped(&self, name: &str, object: &TemporaryObject) {
        let mut state = self.state();
        state.written.remove(name);
        if let TemporaryObject::Table(id) = object {
            state.on_commit.remove(id);
        }
    }

    /// Whether the transaction may hold rows of the table that has this stored name.
    pub fn is_written(&self, table: &str) -> bool {
        self.state().written.contains(table)
    }

    pub fn on_commit(&self, table: TableId) -> Option<OnCommit> {
        self.state().on_commit.get(&table).copied()
    }

    pub fn set_on_commit(&self, table: TableId, action: OnCommit) {
        self.state().on_commit.insert(table, action);
    }

    pub fn mark(&self) -> CreationMark {
        CreationMark(if self.is_in_use() { self.state().created.len() } else { 0 })
    }

    /// Makes the drops of the objects that were created since a mark due. Returns whether any work is due.
    pub fn roll_back_to(&self, mark: CreationMark) -> bool {
        if !self.is_in_use() {
            return false;
        }
        let state = &mut *self.state();
        state.due.drops.extend(state.created.drain(mark.0.min(state.created.len())..));
        state.due != Cleanup::default()
    }

    /// Makes the work of ON COMMIT due, and after a rollback also the drops of the new objects. A rollback may leave
    /// rows too, if a schema change has committed them. Returns whether any work is due.
    #[inline]
    pub fn end_transaction(&self, is_committed: bool) -> bool {
        if !self.is_in_use() {
            return false;
        }
        let state = &mut *self.state();
        let (created, written) = (std::mem::take(&mut state.created), std::mem::take(&mut state.written));
        state.due.drops.extend(created.into_iter().filter(|_| !is_committed));
        for (table, action) in &state.on_commit {
            match action {
                OnCommit::Drop => state.due.drops.extend([TemporaryObject::Table(*table)]),
                OnCommit::DeleteRows => state.due.truncations.extend((!written.is_empty()).then_some(*table)),
            }
        }
        state.due != Cleanup::default()
    }

    /// The work that is due, if there is any. It stays due until `finish_cleanup`.
    #[inline]
    pub fn due_cleanup(&self) -> Option<Cleanup> {
        self.is_in_use().then(|| self.state().due.clone()).filter(|due| *due != Cleanup::default())
    }

    pub fn finish_cleanup(&self, done: &Cleanup) {
        let mut state = self.state();
        state.due.drops.retain(|object| !done.drops.contains(object));
        state.due.truncations.retain(|table| !done.truncations.contains(table));
        state.on_commit.retain(|table, _| !done.drops.contains(&TemporaryObject::Table(*table)));
    }
}
