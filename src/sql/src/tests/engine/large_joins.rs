//! Joins of every kind give the same rows when they are shuffled and spill as when they run in one place, in memory.

use crate::testing::Session;
use crate::tests::engine::threads;
use model::ExecutorChoice;

/// The keys of both tables for the row number i: unique, with NULLs, mostly one value, and all one value.
const KEYS: [&str; 4] = ["i", "nullif(i % 40, 7)", "CASE WHEN i % 5 > 0 THEN 1 ELSE i END", "1"];

fn queries() -> Vec<String> {
    let sums = "count(*), count(a.id), count(b.id), sum(a.id * 1000 + coalesce(b.id, 0)), max(a.s), min(b.s)";
    let mut queries = Vec::new();
    for condition in ["a.k = b.k AND (a.id + b.id) % 90 = 0", "a.k < b.k AND a.id - b.id IN (40, 41)"] {
        for kind in ["INNER", "LEFT", "RIGHT", "FULL"] {
            queries.push(format!("SELECT {sums} FROM a {kind} JOIN b ON {condition}"));
        }
        for (outer, inner) in [("a", "b"), ("b", "a")] {
            let exists = format!("EXISTS (SELECT FROM {inner} WHERE {condition})");
            for filter in [exists.clone(), format!("NOT {exists}"), format!("id < 9 OR {exists}")] {
                queries.push(format!("SELECT count(*), sum(id), max(s) FROM {outer} WHERE {filter}"));
            }
        }
    }
    let others = [
        "SELECT count(*), sum(id) FROM a WHERE k NOT IN (SELECT k + 20 FROM b)",
        "SELECT count(*), sum(id) FROM a WHERE k NOT IN (SELECT k + 20 FROM b WHERE k IS NOT NULL)",
        "SELECT count(*), sum(k) FROM (SELECT k, s FROM a EXCEPT SELECT k, s FROM b) q",
        "SELECT count(*), sum(a.id * b.id) FROM a, b",
        "SELECT count(*) FROM (SELECT a.id FROM a JOIN b ON a.k = b.k LIMIT 70) q",
    ];
    queries.into_iter().chain(others.map(String::from)).collect()
}

async fn results(session: Session, key: &str) -> Vec<Vec<u8>> {
    for (table, first, last) in [("a", 1, 150), ("b", 60, 160)] {
        let rows = format!("SELECT i, {key}, 'a text that is stored outside its view ' || i % 9");
        let create = format!("CREATE TABLE {table} (id INT PRIMARY KEY, k INT, s TEXT)");
        for text in [create, format!("INSERT INTO {table} {rows} FROM generate_series({first}, {last}) i")] {
            session.run(0, &text).await.unwrap();
        }
    }
    let mut results = Vec::new();
    for (number, text) in queries().iter().enumerate() {
        results.push(session.run(number, text).await.unwrap_or_else(|error| panic!("{text}: {error}")).into_map());
    }
    assert_eq!(session.cluster.leaked_scans(), 0);
    results
}

#[test]
fn shuffled_and_spilled_joins_return_the_same_rows() {
    for key in KEYS {
        let run = |session| threads().block_on(threads().spawn(results(session, key))).unwrap();
        let (expected, found) =
            (run(Session::new(1, ExecutorChoice::DataFusion)), run(Session::with_forced_shuffles(3)));
        for ((text, expected), found) in queries().iter().zip(expected).zip(found) {
            assert_eq!(found, expected, "{text}, with the keys {key}");
        }
    }
}
