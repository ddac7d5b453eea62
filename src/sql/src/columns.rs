//! The column cache: Arrow arrays that the storage keeps beside its rows, so that the next query need not decode the
//! rows again.
//!
//! The storage decides which rows an entry covers and when it becomes invalid; a scan adds the columns that it decoded.
//! All entries in a process share one memory budget. A column that does not fit is not cached, which only costs time.

use datafusion::arrow::array::{Array, ArrayRef};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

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
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The cached columns of a batch of rows, by position in the table. A column stays cached until this is dropped.
pub struct ColumnCacheEntry {
    pub rows: usize,
    arrays: Mutex<BTreeMap<usize, ArrayRef>>,
    budget: Arc<ColumnCacheBudget>,
}

impl ColumnCacheEntry {
    pub fn new(rows: usize, budget: Arc<ColumnCacheBudget>) -> Self {
        Self { rows, arrays: Mutex::default(), budget }
    }

    pub fn has(&self, columns: &[usize]) -> bool {
        let arrays = self.arrays.lock().unwrap_or_else(PoisonError::into_inner);
        columns.iter().all(|column| arrays.contains_key(column))
    }

    /// Returns the columns in the given order; None when any of them is not cached.
    pub fn get(&self, columns: &[usize]) -> Option<Vec<ArrayRef>> {
        let arrays = self.arrays.lock().unwrap_or_else(PoisonError::into_inner);
        columns.iter().map(|column| arrays.get(column).cloned()).collect()
    }

    /// Caches a column, unless it is cached already or exceeds the budget.
    pub fn put(&self, column: usize, array: &ArrayRef) {
        let mut arrays = self.arrays.lock().unwrap_or_else(PoisonError::into_inner);
        if array.len() == self.rows
            && !arrays.contains_key(&column)
            && self.budget.reserve(array.get_array_memory_size())
        {
            arrays.insert(column, array.clone());
        }
    }
}

impl Drop for ColumnCacheEntry {
    fn drop(&mut self) {
        let arrays = self.arrays.get_mut().unwrap_or_else(PoisonError::into_inner);
        self.budget.release(arrays.values().map(|array| array.get_array_memory_size()).sum());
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
