//! A cache of statements keyed by SQL text, so that each is parsed and compiled once.
//!
//! An entry is valid for one catalog version and is removed when it is looked up at another. The cache is limited by
//! the number of entries and their total size. Eviction uses the clock algorithm: a hand sweeps over
//! the entries and evicts the first that was not used since the last sweep, so a hit costs one lookup and setting a
//! flag.

use foldhash::HashMap;
use std::hash::Hash;
use std::sync::Arc;

/// Longer statements are not cached: they are rarely sent twice.
pub const TEXT_BYTES_MAX: usize = 16 * 1024;

pub type StatementCache<T> = ClockCache<str, T>;

#[derive(Debug)]
pub struct ClockCache<K: ?Sized, T> {
    indexes: HashMap<Arc<K>, usize>,
    entries: Vec<Entry<K, T>>,
    hand: usize,
    bytes: usize,
    entries_max: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct Entry<K: ?Sized, T> {
    key: Arc<K>,
    version: u64,
    was_used: bool,
    bytes: usize,
    value: Arc<T>,
}

impl<T> StatementCache<T> {
    /// Adds an entry that counts with the size of its text.
    pub fn insert(&mut self, text: &str, version: u64, value: Arc<T>) {
        if text.len() <= TEXT_BYTES_MAX {
            self.insert_sized(text, version, value, 0);
        }
    }
}

impl<K: ?Sized + Eq + Hash + ToOwned, T> ClockCache<K, T>
where
    Arc<K>: From<K::Owned>,
{
    /// A cache of at most `entries_max` statements that have at most `bytes_max` bytes together.
    pub fn new(entries_max: usize, bytes_max: usize) -> Self {
        Self { indexes: HashMap::default(), entries: Vec::new(), hand: 0, bytes: 0, entries_max, bytes_max }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the cached value for a key at this catalog version.
    pub fn get(&mut self, key: &K, version: u64) -> Option<&Arc<T>> {
        let index = *self.indexes.get(key)?;
        if self.entries[index].version != version {
            self.remove(index);
            return None;
        }
        let entry = &mut self.entries[index];
        entry.was_used = true;
        Some(&entry.value)
    }

    /// Adds an entry that counts with the size of its key and `value_bytes`.
    pub fn insert_sized(&mut self, key: &K, version: u64, value: Arc<T>, value_bytes: usize) {
        let bytes = size_of_val(key) + value_bytes;
        if bytes > self.bytes_max || self.entries_max == 0 {
            return;
        }
        if let Some(index) = self.indexes.get(key) {
            self.remove(*index);
        }
        while self.entries.len() >= self.entries_max || self.bytes + bytes > self.bytes_max {
            self.evict();
        }
        let key: Arc<K> = key.to_owned().into();
        self.bytes += bytes;
        self.indexes.insert(key.clone(), self.entries.len());
        self.entries.push(Entry { key, version, was_used: false, bytes, value });
    }

    fn evict(&mut self) {
        loop {
            self.hand = if self.hand + 1 < self.entries.len() { self.hand + 1 } else { 0 };
            if !std::mem::take(&mut self.entries[self.hand].was_used) {
                return self.remove(self.hand);
            }
        }
    }

    fn remove(&mut self, index: usize) {
        let entry = self.entries.swap_remove(index);
        self.indexes.remove(&entry.key);
        self.bytes -= entry.bytes;
        if let Some(moved) = self.entries.get(index) {
            self.indexes.insert(moved.key.clone(), index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_lookup_at_another_version_removes_the_entry() {
        let mut cache = StatementCache::new(8, 1000);
        cache.insert("a", 1, Arc::new(1));
        assert_eq!(cache.get("a", 1).map(|v| **v), Some(1));
        assert_eq!(cache.get("a", 2), None);
        assert_eq!(cache.get("a", 1), None);
    }

    #[test]
    fn a_recently_used_entry_is_not_evicted() {
        let mut cache = StatementCache::new(3, 1000);
        for text in ["a", "b", "c"] {
            cache.insert(text, 1, Arc::new(text.to_owned()));
        }
        for round in 0..20 {
            assert!(cache.get("b", 1).is_some(), "round {round}");
            cache.insert(&format!("new {round}"), 1, Arc::new(String::new()));
        }
    }

    proptest! {
        #[test]
        fn limits_hold_and_lookups_return_the_inserted_value(texts in proptest::collection::vec((0u32..40, 0u64..3, any::<bool>()), 0..400)) {
            let mut cache = StatementCache::new(10, 60);
            for (n, version, insert) in texts {
                let text = format!("{n:0width$}", width = 1 + n as usize % 12);
                if insert {
                    cache.insert(&text, version, Arc::new((text.clone(), version)));
                } else if let Some(found) = cache.get(&text, version) {
                    prop_assert_eq!(&**found, &(text, version));
                }
                prop_assert!(cache.len() <= 10 && cache.bytes <= 60);
                prop_assert_eq!(cache.indexes.len(), cache.entries.len());
                prop_assert_eq!(cache.bytes, cache.entries.iter().map(|e| e.key.len()).sum::<usize>());
            }
        }
    }
}
