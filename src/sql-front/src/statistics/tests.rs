//! Counting, merging and eviction of statement statistics, and the rate of the slow-query log.

use super::*;

fn record(statistics: &mut Statistics, user: RoleId, text: &str, outcome: Result<u64, Code>, ms: u64) {
    let normalized = NormalizedText::new(text).ok();
    let (normalized, duration_ns) = (normalized.as_ref(), ms * 1_000_000);
    let is_slow = ms >= 10;
    let path = PathCounts { compilations: ms % 2, hand_overs: is_slow.into(), worker_calls: 1, rows_read: 10 };
    let suggested_indexes = (ms == 5).then_some("CREATE INDEX ON t (b)");
    statistics.record(&Execution { user, text, normalized, outcome, duration_ns, is_slow, path, suggested_indexes });
}

/// The rows of the sum of some instances' statistics, with commas between the values.
fn rows(all: &[&Statistics], user_filter: Option<RoleId>) -> Vec<String> {
    let entries = merge(all.iter().flat_map(|statistics| statistics.entries(user_filter)).cloned());
    let shown = |value: Value| match value {
        Value::Double(ms) => format!("{ms}"),
        other => other.to_string(),
    };
    let row = |entry: Entry| {
        let user = Value::Integer(entry.user.into());
        entry.into_row(user).into_iter().map(shown).collect::<Vec<_>>().join(", ")
    };
    entries.into_iter().map(row).collect()
}

#[test]
fn executions_are_counted_by_user_and_text_and_summed_over_instances() {
    let (mut first, mut second) = (Statistics::default(), Statistics::default());
    record(&mut first, 1, "SELECT a FROM t WHERE b = 1", Ok(2), 1);
    record(&mut first, 1, "SELECT a FROM t WHERE b = 2", Ok(3), 12);
    record(&mut first, 1, "select a from t where b=1e5", Err(Code::Timeout), 2);
    record(&mut second, 1, "SELECT a FROM t WHERE b = $1", Ok(1), 5);
    record(&mut second, 2, "SELECT a FROM t WHERE b = 3", Ok(0), 4);
    let other = "2, 'SELECT a FROM t WHERE b = ?', 1, 0, 0, 4, 4, 4, 0, 0, 0, 1, 10, NULL";
    let own = "1, 'SELECT a FROM t WHERE b = ?', 4, 1, 6, 20, 5, 12, 1, 2, 1, 4, 40, 'CREATE INDEX ON t (b)'";
    assert_eq!(rows(&[&first, &second], None), [own, other]);
    assert_eq!(rows(&[&first, &second], Some(2)), [other]);
}

#[test]
fn statements_with_syntax_errors_share_one_entry_without_text() {
    let mut statistics = Statistics::default();
    record(&mut statistics, 1, "SELECT 'a'hush'b'", Err(Code::Syntax), 1);
    record(&mut statistics, 1, "SELECT 'it's hush'", Err(Code::Timeout), 1);
    assert_eq!(rows(&[&statistics], None), ["1, '<error SYNTAX>', 2, 2, 0, 2, 1, 1, 0, 2, 0, 2, 20, NULL"]);
}

#[test]
fn many_different_texts_evict_neither_frequent_nor_slow_statements() {
    let mut statistics = Statistics::default();
    record(&mut statistics, 1, "SELECT slow", Ok(1), 1_000);
    for at in 0..KEYS_MAX + 10 {
        record(&mut statistics, 1, &format!("SELECT c{at}"), Ok(1), 1);
        record(&mut statistics, 1, "SELECT frequent", Ok(1), 1);
        assert!(statistics.entries.len() <= ENTRIES_MAX && statistics.fingerprints.len() <= KEYS_MAX);
    }
    let calls = |text: &str| statistics.entries.values().find(|entry| entry.text == text).map(|entry| entry.calls);
    assert_eq!((calls("SELECT slow"), calls("SELECT frequent")), (Some(1), Some(KEYS_MAX as u64 + 10)));
}

#[test]
fn the_size_of_all_texts_is_bounded() {
    let (mut statistics, name) = (Statistics::default(), "c".repeat(8_000));
    for at in 0..600 {
        record(&mut statistics, 1, &format!("SELECT {name}{at}"), Ok(1), 1);
    }
    let bytes: usize = statistics.entries.values().map(|entry| entry.text.len()).sum();
    assert_eq!(bytes, statistics.text_bytes);
    assert!((TEXT_BYTES_MAX / 2..=TEXT_BYTES_MAX).contains(&bytes), "{bytes}");
}

#[test]
fn skipped_lines_of_the_slow_log_are_counted_in_the_next_one() {
    let mut limit = SlowLogLimit::default();
    assert_eq!((0..130).filter_map(|at| limit.admit(5_000_000_000 + at)).collect::<Vec<_>>(), [0; 100]);
    assert_eq!([limit.admit(6_000_000_000), limit.admit(6_000_000_001)], [Some(30), Some(0)]);
}
