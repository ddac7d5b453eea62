//! The column cache: Arrow arrays that the storage keeps beside its rows, so that the next query need not decode the
//! rows again.
//!
//! The storage decides which rows an entry covers and when it becomes invalid; a scan adds the columns that it decoded.
//! All entries in a process share one memory budget. A column that does not fit is not cached, which only costs time.

mod packed;

use datafusion::arrow::array::{Array, ArrayRef};
use model::{Error, Result};
use packed::PackedColumn;
use sql_cluster::CachedColumns;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The memory limit of the column cache and its current usage, in bytes.
#[derive(Debug, Default)]
pub struct ColumnCacheBudget {
    used: AtomicUsize,
    max: AtomicUsize,
}

impl ColumnCacheBudget {
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub fn max(&self) -> usize {
        self.max.load(Ordering::Relaxed)
    }

    /// Sets the limit. A limit below the current usage evicts nothing: the storage has to do that.
    pub fn set_max(&self, bytes: usize) {
        self.max.store(bytes, Ordering::Relaxed);
    }

    fn reserve(&self, bytes: usize) -> bool {
        let more = |used: usize| used.checked_add(bytes).filter(|used| *used <= self.max());
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The cached columns of a batch of rows, by position in the table. A column stays cached until this is dropped.
pub struct ColumnCacheEntry {
    pub rows: usize,
    arrays: Mutex<BTreeMap<usize, PackedColumn>>,
    budget: Arc<ColumnCacheBudget>,
}

impl ColumnCacheEntry {
    pub fn new(rows: usize, budget: Arc<ColumnCacheBudget>) -> Self {
        Self { rows, arrays: Mutex::default(), budget }
    }

    /// Returns the entry that the storage has attached to a batch.
    pub(crate) fn downcast(columns: &dyn CachedColumns) -> Result<&Self> {
        (columns as &dyn Any).downcast_ref().ok_or_else(|| Error::internal("cached columns have an unknown format"))
    }

    /// The tx thread takes this lock too, so columns are packed and unpacked without it.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, PackedColumn>> {
        self.arrays.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn has(&self, columns: &[usize]) -> bool {
        let arrays = self.lock();
        columns.iter().all(|column| arrays.contains_key(column))
    }

    /// Returns the columns in the given order; None when any of them is not cached.
    pub fn get(&self, columns: &[usize]) -> Option<Vec<ArrayRef>> {
        let packed = |column: &usize| self.lock().get(column).cloned();
        columns.iter().map(|column| packed(column)?.unpack()).collect()
    }

    /// Caches a column, unless it is cached already or exceeds the budget.
    pub fn put(&self, column: usize, array: &ArrayRef) {
        // When the cache is full, every scan would otherwise pack its columns in vain.
        let has_room = self.budget.used() + array.get_array_memory_size() <= self.budget.max();
        if array.len() != self.rows || !has_room || self.has(&[column]) {
            return;
        }
        let packed = PackedColumn::new(array);
        let mut arrays = self.lock();
        if !arrays.contains_key(&column) && self.budget.reserve(packed.bytes()) {
            arrays.insert(column, packed);
        }
    }
}

impl CachedColumns for ColumnCacheEntry {
    fn rows(&self) -> usize {
        self.rows
    }
}

impl Drop for ColumnCacheEntry {
    fn drop(&mut self) {
        let arrays = self.arrays.get_mut().unwrap_or_else(PoisonError::into_inner);
        self.budget.release(arrays.values().map(PackedColumn::bytes).sum());
    }
}

impl fmt::Debug for ColumnCacheEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Columns of {} rows", self.rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::arrow::array::Int64Array;

    #[test]
    fn columns_are_cached_within_the_budget_and_released_on_drop() {
        let budget = Arc::new(ColumnCacheBudget::default());
        let array: ArrayRef = Arc::new(Int64Array::from_iter_values(0..100));
        let bytes = array.get_array_memory_size();
        budget.set_max(bytes * 2);
        let columns = ColumnCacheEntry::new(100, Arc::clone(&budget));
        for column in [3, 1, 3, 2] {
            columns.put(column, &array);
        }
        assert!(columns.has(&[]) && columns.has(&[1, 3]) && !columns.has(&[1, 2]));
        assert_eq!(columns.get(&[3, 1]).map(|arrays| arrays.len()), Some(2));
        assert!(columns.get(&[2]).is_none());
        columns.put(4, &array.slice(0, 50));
        assert!(!columns.has(&[4]), "the row count differs");
        assert_eq!(budget.used(), bytes * 2);
        drop(columns);
        assert_eq!(budget.used(), 0);
    }
}
