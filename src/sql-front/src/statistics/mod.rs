//! Statement statistics: counters for each user and redacted text, in bounded memory.
//!
//! Redacting a text takes a tokenizer, which is too slow for every execution. So an execution is looked up by the hash
//! of its key in the plan cache, which the light executor needs anyway, and only an unknown key is redacted. Several
//! keys can lead to one entry.

mod slow_log;
#[cfg(test)]
mod tests;

pub use slow_log::SlowLogLimit;

use crate::parse::redact::{RedactedText, redact};
use crate::prepared::NormalizedText;
use foldhash::HashMap;
use model::{Code, RoleId, Value};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The limits on the number of entries, and on the total size of their texts.
const ENTRIES_MAX: usize = 5_000;
const TEXT_BYTES_MAX: usize = 4 << 20;
/// The number of keys at which all are forgotten. Their entries stay.
const KEYS_MAX: usize = 4 * ENTRIES_MAX;
/// The errors that refuse a statement before all its names are resolved. Any of its words may then be a wrongly quoted
/// value, as in `WHERE token = "abc"`, so only the error is shown.
const REFUSALS: [Code; 10] = [
    Code::Syntax,
    Code::Argument,
    Code::AccessDenied,
    Code::Unsupported,
    Code::NoSuchTable,
    Code::NoSuchColumn,
    Code::NoSuchFunction,
    Code::InvalidStatement,
    Code::TransactionAborted,
    Code::NoSuchTransaction,
];

/// One finished execution of a statement.
pub struct Execution<'e> {
    pub user: RoleId,
    pub text: &'e str,
    /// None for a text that the plan cache does not accept.
    pub normalized: Option<&'e NormalizedText<'e>>,
    /// The number of rows returned or changed, or the code of the error.
    pub outcome: Result<u64, Code>,
    pub duration_ns: u64,
    pub is_slow: bool,
    pub path: PathCounts,
    /// The statements that create the indexes which its plan lacks.
    pub suggested_indexes: Option<&'e str>,
}

/// Counts the costly turns that executions have taken, and the rows that they have read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PathCounts {
    /// The plans that were compiled for the light executor, because the cache had none that was current.
    pub compilations: u64,
    /// The executions that turned out too large for the light executor.
    pub hand_overs: u64,
    /// The executions on worker threads.
    pub worker_calls: u64,
    #[serde(default)]
    pub rows_read: u64,
}

impl PathCounts {
    fn add(&mut self, other: Self) {
        self.compilations += other.compilations;
        self.hand_overs += other.hand_overs;
        self.worker_calls += other.worker_calls;
        self.rows_read += other.rows_read;
    }
}

/// The counters of one user and text. Instances send them to each other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    pub user: RoleId,
    fingerprint: u64,
    pub text: String,
    calls: u64,
    errors: u64,
    rows: u64,
    total_ns: u64,
    max_ns: u64,
    slow_calls: u64,
    #[serde(default)]
    path: PathCounts,
    /// Those of the last execution.
    #[serde(default)]
    suggested_indexes: Option<Box<str>>,
    /// The total time, reduced at each eviction. The entries with the least are evicted, so that both frequent and slow
    /// statements stay.
    #[serde(skip)]
    weight_ns: u64,
}

type EntryId = (RoleId, u64);

/// The statistics of one instance.
#[derive(Default)]
pub struct Statistics {
    entries: HashMap<EntryId, Entry>,
    /// The fingerprint of the redacted text for each hash of a user and a key.
    fingerprints: HashMap<u64, u64>,
    text_bytes: usize,
    /// The version of the schema for which indexes were suggested.
    schema_version: u64,
}

impl Execution<'_> {
    /// The text without its values.
    pub fn redacted(&self) -> RedactedText {
        let of_error = |code: Code| RedactedText { text: format!("<error {}>", code.name()), fingerprint: code as u64 };
        self.refusal().map_or_else(|| redact(self.text).unwrap_or_else(|| of_error(Code::Syntax)), of_error)
    }

    fn refusal(&self) -> Option<Code> {
        self.outcome.err().filter(|code| REFUSALS.contains(code))
    }

    fn key_hash(&self) -> Option<u64> {
        let normalized = self.normalized.filter(|_| self.refusal().is_none())?;
        Some(xxh3_64_with_seed(normalized.key().as_bytes(), self.user.into()))
    }
}

impl Entry {
    fn count(&mut self, execution: &Execution<'_>) {
        self.calls += 1;
        match execution.outcome {
            Ok(rows) => self.rows += rows,
            Err(_) => self.errors += 1,
        }
        self.total_ns = self.total_ns.saturating_add(execution.duration_ns);
        self.weight_ns = self.weight_ns.saturating_add(execution.duration_ns);
        self.max_ns = self.max_ns.max(execution.duration_ns);
        self.slow_calls += u64::from(execution.is_slow);
        self.path.add(execution.path);
        if self.suggested_indexes.as_deref() != execution.suggested_indexes {
            self.suggested_indexes = execution.suggested_indexes.map(Box::from);
        }
    }

    fn add(&mut self, other: &Entry) {
        self.calls += other.calls;
        self.errors += other.errors;
        self.rows += other.rows;
        self.total_ns = self.total_ns.saturating_add(other.total_ns);
        self.max_ns = self.max_ns.max(other.max_ns);
        self.slow_calls += other.slow_calls;
        self.path.add(other.path);
        self.suggested_indexes = self.suggested_indexes.take().or_else(|| other.suggested_indexes.clone());
    }

    /// The entry as a row of `_pico_statement`.
    pub fn into_row(self, user_name: Value) -> Vec<Value> {
        let number = |count: u64| Value::Integer(i64::try_from(count).unwrap_or(i64::MAX));
        let ms = |ns: u64| Value::Double(ns as f64 / 1e6);
        vec![
            user_name,
            Value::Text(self.text),
            number(self.calls),
            number(self.errors),
            number(self.rows),
            ms(self.total_ns),
            ms(self.total_ns / self.calls.max(1)),
            ms(self.max_ns),
            number(self.slow_calls),
            number(self.path.compilations),
            number(self.path.hand_overs),
            number(self.path.worker_calls),
            number(self.path.rows_read),
            self.suggested_indexes.map_or(Value::Null, |text| Value::Text(text.into())),
        ]
    }
}

impl Statistics {
    pub fn record(&mut self, execution: &Execution<'_>) {
        let key_hash = execution.key_hash();
        let known = key_hash.and_then(|hash| self.fingerprints.get(&hash));
        match known.and_then(|fingerprint| self.entries.get_mut(&(execution.user, *fingerprint))) {
            Some(entry) => entry.count(execution),
            None => self.record_unknown(execution, key_hash),
        }
    }

    #[cold]
    fn record_unknown(&mut self, execution: &Execution<'_>, key_hash: Option<u64>) {
        let (user, RedactedText { text, fingerprint }) = (execution.user, execution.redacted());
        if self.fingerprints.len() >= KEYS_MAX {
            self.fingerprints.clear();
        }
        self.fingerprints.extend(key_hash.map(|hash| (hash, fingerprint)));
        if !self.entries.contains_key(&(user, fingerprint)) {
            if self.entries.len() >= ENTRIES_MAX || self.text_bytes + text.len() > TEXT_BYTES_MAX {
                self.evict();
            }
            self.text_bytes += text.len();
        }
        let new = || Entry { user, fingerprint, text, ..Entry::default() };
        self.entries.entry((user, fingerprint)).or_insert_with(new).count(execution);
    }

    /// Frees a tenth of both limits, so that evictions are rare.
    fn evict(&mut self) {
        let mut by_weight: Vec<(u64, EntryId)> = self.entries.iter().map(|(id, it)| (it.weight_ns, *id)).collect();
        by_weight.sort_unstable();
        for (_, id) in by_weight {
            if self.entries.len() <= ENTRIES_MAX / 10 * 9 && self.text_bytes <= TEXT_BYTES_MAX / 10 * 9 {
                break;
            }
            self.text_bytes -= self.entries.remove(&id).map_or(0, |entry| entry.text.len());
        }
        self.entries.values_mut().for_each(|entry| entry.weight_ns -= entry.weight_ns / 16);
    }

    /// Drops the suggested indexes if the schema has changed, because they may exist now.
    pub fn set_schema_version(&mut self, version: u64) {
        if std::mem::replace(&mut self.schema_version, version) != version {
            self.entries.values_mut().for_each(|entry| entry.suggested_indexes = None);
        }
    }

    /// The entries of one user, or of all.
    pub fn entries(&self, user_filter: Option<RoleId>) -> Vec<&Entry> {
        self.entries.values().filter(|entry| user_filter.is_none_or(|user| entry.user == user)).collect()
    }
}

/// Adds up the entries of several instances. The result is ordered by total time, the largest first.
pub fn merge(entries: impl IntoIterator<Item = Entry>) -> Vec<Entry> {
    let mut sums: HashMap<EntryId, Entry> = HashMap::default();
    for entry in entries {
        sums.entry((entry.user, entry.fingerprint)).and_modify(|sum| sum.add(&entry)).or_insert(entry);
    }
    let mut sums: Vec<Entry> = sums.into_values().collect();
    sums.sort_unstable_by_key(|sum| std::cmp::Reverse(sum.total_ns));
    sums
}
