//! The keys of deferred writes: committed writes to a global table that the driver cannot apply yet, and stores as
//! notes (key-value pairs) beside the log. Keys sort by table and then in log order, so a scan returns the writes in
//! the order in which they must be applied. They are stored, so their form cannot change.

use model::{Code, Error, Result, TableId};

/// The key prefix of deferred writes in the local key-value store (`notes`).
pub const PREFIX: &str = "held ";

/// The index of a Raft log entry, and the position of a deferred write among the writes of that entry.
pub type DeferredRecordPosition = (u64, u32);

/// Returns the storage key of a deferred write, or without `position`, of the marker that the table is unreadable. Keys
/// sort in log order, and the marker comes last.
pub fn key(table: TableId, position: Option<DeferredRecordPosition>) -> String {
    match position {
        Some((index, part)) => format!("{PREFIX}{table:010} {index:020} {part:010}"),
        None => format!("{PREFIX}{table:010} unreadable"),
    }
}

/// The prefix of all keys of a table.
pub fn table_prefix(table: TableId) -> String {
    format!("{PREFIX}{table:010} ")
}

/// The inverse of `key`.
///
/// Errors: `Corrupted`.
pub fn read_key(key: &str) -> Result<(TableId, Option<DeferredRecordPosition>)> {
    let mut words = key.strip_prefix(PREFIX).unwrap_or_default().split(' ');
    let table = words.next().and_then(|word| word.parse().ok()).ok_or_else(|| corrupt_record_error(key))?;
    let position = match (words.next(), words.next()) {
        (Some(index), Some(part)) => index.parse().ok().zip(part.parse().ok()),
        _ => None,
    };
    Ok((table, position))
}

/// Returns the error for a deferred write's record in the local key-value store (`notes`) whose key or value cannot be
/// decoded.
pub fn corrupt_record_error(key: &str) -> Error {
    Error::new(Code::Corrupted, format!("the local metadata record \"{key}\" cannot be read"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_deferred_writes_sort_in_log_order() {
        let positions = [Some((9, 0)), Some((9, 1)), Some((10, 0)), Some((u64::MAX, u32::MAX)), None];
        let keys: Vec<String> = positions.iter().map(|position| key(1024, *position)).collect();
        assert!(keys.is_sorted(), "{keys:?}");
        assert!(keys.last() < Some(&key(1025, Some((0, 0)))));
        for (key, position) in keys.iter().zip(positions) {
            assert_eq!(read_key(key).unwrap(), (1024, position));
        }
        assert!(keys.iter().all(|key| key.starts_with(&table_prefix(1024))));
        assert!(read_key("held x").is_err());
    }
}
