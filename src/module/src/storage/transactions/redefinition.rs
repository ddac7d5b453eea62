//! Lets the snapshot of a transaction read a table whose definition has changed since.
//!
//! The schema change has checked and completed the stored rows, but not the old versions that the snapshot keeps. They
//! get the same treatment here, in slices. If one does not fit the new definition, the snapshot cannot read the table.

use super::commit::next_slice;
use crate::host::{Space, TimeSlice};
use crud::layout::keeps_values;
use crud::ordered_key::KeyFormat;
use crud::overlay::{SharedOverlay, Version};
use crud::{Key, Layout, RowWriter};
use model::{Column, Engine, Index, Table, TableLocation};
use std::sync::Arc;

/// Whether the rows are where they were, and each column that both definitions show has the same values.
pub fn has_same_rows(old: &Table, new: &Table) -> bool {
    let place = |table: &Table| TableLocation { is_frozen: false, ..table.location.clone() };
    (old.id, old.engine, &old.primary_key, &old.distribution)
        == (new.id, new.engine, &new.primary_key, &new.distribution)
        && old.version <= new.version
        && place(old) == place(new)
        && old
            .columns
            .iter()
            .zip(&new.columns)
            .all(|(old, new)| old.hidden || !new.hidden && keeps_values(old.ty, new.ty))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Unfinished,
    Done,
    Impossible,
}

/// The adaptation of one table's old versions to a later definition.
pub(super) struct Redefinition {
    /// The definition at the time of the snapshot.
    old: Arc<Table>,
    pub new: Arc<Layout>,
    pub progress: Progress,
    last: Key,
}

impl Redefinition {
    /// `has_moved_rows` says that the snapshot reads rows which a move has left behind. Schema changes pass over those.
    pub fn new(old: Arc<Table>, new: Arc<Layout>, has_moved_rows: bool) -> Self {
        let mut it = Self { old, new, progress: Progress::Unfinished, last: Key::default() };
        let is_rewritten =
            it.has_new_not_null() || (0..it.new.width()).any(|at| it.must_be_stored(at) || it.is_unknown(at));
        if !has_same_rows(&it.old, &it.new.table) || is_rewritten && has_moved_rows {
            it.progress = Progress::Impossible;
        } else if !is_rewritten && it.new_indexes().all(|index| !index.unique) {
            it.progress = Progress::Done;
        }
        it
    }

    fn new_indexes(&self) -> impl Iterator<Item = &Index> {
        self.new.table.indexes.iter().filter(|index| !self.old.indexes.contains(index))
    }

    fn has_new_not_null(&self) -> bool {
        let could_be_null = |at, new: &Column| match self.old.columns.get(at) {
            Some(Column { nullable, .. }) => *nullable,
            None => new.added.as_ref().is_none_or(|value| value.is_null()),
        };
        self.new.table.columns.iter().enumerate().any(|(at, column)| !column.nullable && could_be_null(at, column))
    }

    /// Whether a tuple that ends before this column would be misread.
    fn must_be_stored(&self, at: usize) -> bool {
        let column = &self.new.table.columns[at];
        column.expression.is_some() && self.old.columns.get(at).is_none_or(|old| old.expression.is_none())
            || column.added.as_ref().is_some_and(|it| !it.is_null())
                && self.new_indexes().any(|it| it.columns.contains(&at))
    }

    /// Whether the column may have been filled by an expression that the definition does not keep.
    fn is_unknown(&self, at: usize) -> bool {
        let (table, is_new) = (&self.new.table, self.old.columns.get(at).is_none_or(|old| old.hidden));
        let is_plain = !table.columns[at].hidden && table.columns[at].expression.is_none();
        is_new && is_plain && table.rewrites.version_min > self.old.version
    }

    /// Adapts the next old versions. The snapshot must be attached. Versions that it records later fit already.
    pub fn advance(&mut self, versions: &SharedOverlay) {
        let mut time = TimeSlice::default();
        while self.progress == Progress::Unfinished {
            let slice = next_slice(versions.borrow().after(&self.last));
            if slice.is_empty() {
                self.progress = Progress::Done;
            }
            for (key, version) in slice {
                let Some(adapted) = (if version.exists { self.adapted(version) } else { Some(version) }) else {
                    self.progress = Progress::Impossible;
                    return;
                };
                versions.borrow_mut().set(key.clone(), Some(adapted));
                self.last = key;
                if time.is_over() {
                    return;
                }
            }
        }
    }

    fn adapted(&self, mut version: Version) -> Option<Version> {
        let (layout, fields) = (&self.new, model::msgpack::Reader::new(&version.tuple).array_len().ok()?);
        let mut missing = fields.saturating_sub(layout.table.first_column_field())..layout.width();
        if missing.clone().any(|at| self.is_unknown(at)) {
            return None;
        }
        if missing.any(|at| self.must_be_stored(at)) {
            version.tuple = layout.prepare_tuple(&version.tuple).ok()?.into_owned().into();
        }
        let mut required = (0..layout.width()).filter(|at| !layout.table.columns[*at].nullable);
        let fits = required.all(|at| layout.column(&version.tuple, at) != Some(&[0xc0]))
            && self
                .new_indexes()
                .filter(|it| it.unique)
                .all(|it| self.has_stored_key(it, &version.tuple) == Some(true));
        fits.then_some(version)
    }

    /// Whether the stored row has the same key in an index, which shows that the old version is no duplicate.
    fn has_stored_key(&self, index: &Index, tuple: &[u8]) -> Option<bool> {
        let (format, mut key) = (KeyFormat::of_columns(&self.new, &index.columns), Vec::new());
        // Reading vinyl would yield.
        let table = Some(&self.new.table).filter(|table| table.engine == Engine::Memtx)?;
        RowWriter::new(&self.new, 0).key_of_stored(tuple, &mut key).ok()?;
        Some(format.encode_tuple(&Space(table.id).get(0, &key).ok()??.to_vec()) == format.encode_tuple(tuple))
    }
}
