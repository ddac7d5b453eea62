//! Versions of rows that a reader sees in place of those in box: the old versions of a snapshot, or the uncommitted
//! rows of a transaction.
//!
//! A `MergeCursor` walks an index of box as if the overlay were applied to it. Cursors nest, so a transaction reads
//! its own rows over its snapshot over box.

use crate::key::Key;
use crate::layout::Layout;
use crate::ordered_key::{AFTER_ALL, KeyFormat};
use crate::scan::{Direction, IndexCursor, ROWS_PER_YIELD};
use model::Result;
use sharding::BucketRange;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;
use std::sync::Arc;

/// The approximate overhead of one entry, in bytes.
const ENTRY_BYTES: usize = 96;

pub type SharedOverlay = Rc<RefCell<Overlay>>;

/// One version of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The stored tuple. If the row does not exist, this is any tuple with its primary key.
    pub tuple: Rc<[u8]>,
    pub exists: bool,
}

impl Version {
    pub fn row(&self) -> Option<&Rc<[u8]>> {
        self.exists.then_some(&self.tuple)
    }
}

/// Versions of the rows of one table, by primary key.
#[derive(Debug)]
pub struct Overlay {
    layout: Arc<Layout>,
    primary: KeyFormat,
    rows: BTreeMap<Key, Version>,
    /// The secondary indexes that have been used. Each is built on its first use.
    indexes: Vec<SecondaryIndex>,
    bytes: usize,
    /// Whether any version was ever one of a row that does not exist.
    had_absent_rows: bool,
}

#[derive(Debug)]
struct SecondaryIndex {
    id: u32,
    format: KeyFormat,
    entries: BTreeMap<Key, Rc<[u8]>>,
}

impl Overlay {
    pub fn new(layout: Arc<Layout>) -> Self {
        Self {
            primary: KeyFormat::of_primary_key(&layout),
            layout,
            rows: BTreeMap::new(),
            indexes: Vec::new(),
            bytes: 0,
            had_absent_rows: false,
        }
    }

    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    /// Switches to a later definition of the table, which must accept the same tuples.
    pub fn set_layout(&mut self, layout: Arc<Layout>) {
        // The id of an index that was rolled back is used again.
        let kept = layout.table.indexes.iter().filter(|index| self.layout.table.indexes.contains(index));
        self.indexes.retain(|built| kept.clone().any(|index| index.id == built.id));
        self.layout = layout;
    }

    /// The format of the keys of the table's primary index.
    pub fn primary(&self) -> &KeyFormat {
        &self.primary
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The approximate memory of the versions.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// False if all versions are of rows that exist.
    pub fn may_have_absent_rows(&self) -> bool {
        self.had_absent_rows
    }

    pub fn get(&self, key: &[u8]) -> Option<&Version> {
        self.rows.get(&key.into())
    }

    /// Whether the overlay has a version of this tuple's row.
    pub fn replaces(&self, tuple: &[u8]) -> bool {
        !self.rows.is_empty() && self.rows.contains_key(&self.primary.encode_tuple(tuple).into())
    }

    /// Whether the overlay has a version of a row in these buckets of a sharded table.
    pub fn has_rows_in(&self, buckets: BucketRange) -> bool {
        let prefix = |bucket: u32| {
            let mut stored = Vec::new();
            model::msgpack::write_uint(&mut stored, bucket.into());
            self.primary.encode_values(1, &stored).unwrap_or_default()
        };
        self.after(&prefix(buckets.first)).next().is_some_and(|(key, _)| **key < *prefix(buckets.last + 1))
    }

    /// The versions with keys above `after`, in the order of their keys. An empty key gives all of them.
    pub fn after<'o>(&'o self, after: &[u8]) -> impl Iterator<Item = (&'o Key, &'o Version)> + use<'o> {
        self.rows.range((Bound::Excluded(Key::from(after)), Bound::Unbounded))
    }

    /// Sets the version of a row, or removes it from the overlay. Returns the previous one.
    pub fn set(&mut self, key: Key, version: Option<Version>) -> Option<Version> {
        let size = |version: &Version| ENTRY_BYTES + key.len() + version.tuple.len();
        self.bytes += version.as_ref().map_or(0, size);
        self.had_absent_rows |= version.as_ref().is_some_and(|version| !version.exists);
        let added = version.as_ref().and_then(Version::row).cloned();
        let previous = match version {
            Some(version) => self.rows.insert(key.clone(), version),
            None => self.rows.remove(&key),
        };
        self.bytes -= previous.as_ref().map_or(0, size);
        for index in &mut self.indexes {
            if let Some(tuple) = previous.as_ref().and_then(Version::row) {
                index.entries.remove(&index.format.encode_tuple(tuple).into());
            }
            index.entries.extend(added.iter().map(|tuple| (index.format.encode_tuple(tuple).into(), Rc::clone(tuple))));
        }
        previous
    }

    /// Removes up to `count` entries; returns whether any remain. A large overlay is freed in such steps.
    pub fn shrink(&mut self, count: usize) -> bool {
        for _ in 0..count {
            self.rows.pop_first();
            self.indexes.iter_mut().for_each(|index| drop(index.entries.pop_first()));
        }
        !self.rows.is_empty()
    }

    /// Returns the first entry of an index at or beyond a bound, and its row unless that does not exist.
    ///
    /// Errors: `NoSuchIndex`.
    pub fn first_from(&mut self, index: u32, from: Bound<&[u8]>, descending: bool) -> Result<Option<IndexEntry>> {
        fn first<'m, V>(map: &'m BTreeMap<Key, V>, from: Bound<&[u8]>, descending: bool) -> Option<(&'m Key, &'m V)> {
            let from = from.map(Key::from);
            match descending {
                false => map.range((from, Bound::Unbounded)).next(),
                true => map.range((Bound::Unbounded, from)).next_back(),
            }
        }
        if index == 0 {
            return Ok(first(&self.rows, from, descending).map(|(key, row)| (key.clone(), row.row().cloned())));
        }
        let at = match self.indexes.iter().position(|built| built.id == index) {
            Some(at) => at,
            None => self.build_index(index)?,
        };
        Ok(first(&self.indexes[at].entries, from, descending).map(|(key, row)| (key.clone(), Some(Rc::clone(row)))))
    }

    fn build_index(&mut self, id: u32) -> Result<usize> {
        let format = KeyFormat::of_index(&self.layout, id)?;
        let tuples = self.rows.values().filter_map(Version::row);
        let entries = tuples.map(|tuple| (format.encode_tuple(tuple).into(), Rc::clone(tuple))).collect();
        self.indexes.push(SecondaryIndex { id, format, entries });
        Ok(self.indexes.len() - 1)
    }
}

/// The key of an index entry, and its row unless that is deleted.
pub type IndexEntry = (Key, Option<Rc<[u8]>>);

/// Returns the key at which a seek starts: every entry that it can return is at or beyond that key.
///
/// Errors: `Argument` for broken MessagePack.
pub fn seek_position(format: &KeyFormat, direction: Direction, parts: usize, values: &[u8]) -> Result<Vec<u8>> {
    let mut key = format.encode_values(parts, values)?;
    let is_after_prefix = match direction {
        Direction::Greater => parts > 0,
        Direction::Less => parts == 0,
        Direction::GreaterOrEqual => false,
        Direction::LessOrEqual => true,
    };
    if is_after_prefix {
        key.push(AFTER_ALL);
    }
    Ok(key)
}

/// A cursor over an index with an overlay applied. The overlay may grow between two steps.
pub struct MergeCursor<C> {
    base: C,
    overlay: SharedOverlay,
    index: u32,
    format: KeyFormat,
    descending: bool,
    /// The bound of the entries that are still to come.
    from: Bound<Key>,
    /// The next entry of `base`, once it has been read.
    ahead: Option<(Key, Vec<u8>)>,
    is_base_exhausted: bool,
    /// The cursor ends at the first entry whose key does not begin with this.
    prefix: Vec<u8>,
}

impl<C: IndexCursor> MergeCursor<C> {
    /// Creates a cursor over this index. Errors: `NoSuchIndex`.
    pub fn new(base: C, overlay: SharedOverlay, index: u32) -> Result<Self> {
        let format = KeyFormat::of_index(&overlay.borrow().layout, index)?;
        let from = Bound::Unbounded;
        Ok(Self {
            base,
            overlay,
            index,
            format,
            descending: false,
            from,
            ahead: None,
            is_base_exhausted: true,
            prefix: Vec::new(),
        })
    }

    /// Limits the cursor to the entries whose keys begin with a prefix. Without that, it passes any number of deleted
    /// rows beyond them before its caller can tell that they have ended.
    pub fn within(self, prefix: &[u8]) -> Self {
        Self { prefix: prefix.to_vec(), ..self }
    }

    /// Consumes the next entry of either source. The inner None is an entry that has no visible row.
    fn step(&mut self) -> Result<Option<Option<Rc<[u8]>>>> {
        if self.ahead.is_none() && !self.is_base_exhausted {
            let mut tuple = Vec::new();
            self.is_base_exhausted = !self.base.next_into(&mut tuple)?;
            self.ahead = (!self.is_base_exhausted).then(|| (self.format.encode_tuple(&tuple).into(), tuple));
        }
        let mut overlay = self.overlay.borrow_mut();
        let own = overlay.first_from(self.index, self.from.as_ref().map(|key| &**key), self.descending)?;
        let is_before = |key: &Key, other: &Key| if self.descending { key > other } else { key < other };
        let is_base_first = |(key, _): &mut (Key, Vec<u8>)| own.as_ref().is_none_or(|(own, _)| is_before(key, own));
        let (key, row) = match (self.ahead.take_if(is_base_first), own) {
            (Some((key, _)), _) | (None, Some((key, _))) if !key.starts_with(&self.prefix) => return Ok(None),
            (Some((_, tuple)), _) if overlay.replaces(&tuple) => return Ok(Some(None)),
            (Some((key, tuple)), _) => (key, Some(tuple.into())),
            (None, Some(entry)) => entry,
            (None, None) => return Ok(None),
        };
        self.from = Bound::Excluded(key);
        Ok(Some(row))
    }
}

impl<C: IndexCursor> IndexCursor for MergeCursor<C> {
    fn seek(&mut self, direction: Direction, parts: usize, key: &[u8]) -> Result<()> {
        let position: Key = seek_position(&self.format, direction, parts, key)?.into();
        self.descending = direction.is_descending();
        self.from = if self.descending { Bound::Excluded(position) } else { Bound::Included(position) };
        (self.ahead, self.is_base_exhausted) = (None, false);
        self.base.seek(direction, parts, key)
    }

    fn next_into(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        let mut skipped = 0usize;
        while let Some(row) = self.step()? {
            if let Some(tuple) = row {
                out.extend_from_slice(&tuple);
                return Ok(true);
            }
            skipped += 1;
            if skipped.is_multiple_of(ROWS_PER_YIELD) {
                self.base.pause()?;
            }
        }
        Ok(false)
    }

    fn pause(&mut self) -> Result<()> {
        self.base.pause()
    }
}
