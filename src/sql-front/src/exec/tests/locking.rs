//! Tests of the rewriting of locking queries, and of their steps with scripted rows and locks.

use super::MockEngine;
use crate::exec::{Executor, Limits, StatementContext};
use crate::locking::{Locking, LockingText, Step};
use model::{ColumnType, LockMode, LockWait, Value};
use sql::testing::MemoryCluster;
use sql_cluster::result::{ResultColumns, RowSet, StatementResult};
use sql_cluster::{Cluster, RowLock};
use std::sync::Arc;
use std::time::{Duration, Instant};

fn rewrite(text: &str) -> LockingText {
    let cluster: Arc<dyn Cluster> = MemoryCluster::new(1).node(0);
    let executor = Executor::new(Arc::new(MockEngine::default()), Limits::default());
    let context = StatementContext::with_deadline(Instant::now() + Duration::from_secs(60));
    let create = "CREATE TABLE t (id BIGINT PRIMARY KEY, n BIGINT, other TEXT)";
    let created = futures::executor::block_on(executor.execute(&cluster, create, &[], &context));
    assert_eq!(created, Ok(StatementResult::Count(0)));
    executor.prepare_locking(text, &*cluster.schema()).unwrap()
}

/// Starts a query whose rewritten form returns `n`, `id` and `n`; returns its first LIMIT too.
fn start(clauses: &str) -> (Locking, Option<usize>) {
    let (locking, Step::Query(limit)) = rewrite(&format!("SELECT n FROM t {clauses}")).start(&[]).unwrap() else {
        panic!("{clauses}")
    };
    (locking, limit)
}

fn set_of(width: usize, rows: Vec<Vec<i64>>) -> RowSet {
    let columns = ResultColumns::of_declared(&vec![("n".to_owned(), ColumnType::BigInt); width]);
    let mut set = RowSet { columns, rows: Vec::new(), count: rows.len() };
    for row in rows {
        Value::Array(row.into_iter().map(Value::Integer).collect()).write_result(&mut set.rows);
    }
    set
}

fn read(locking: &mut Locking, rows: &[(i64, i64)]) -> Step {
    locking.on_rows(set_of(3, rows.iter().map(|&(id, n)| vec![n, id, n]).collect())).unwrap()
}

fn locked(id: i64, n: i64) -> RowLock {
    RowLock::Locked(vec![Value::Integer(id), Value::Integer(n), Value::Text("not read".into())])
}

fn assert_locks(step: Step, ids: &[i64], count_max: usize) {
    let Step::Lock(request) = step else { panic!("{step:?}") };
    let keys: Vec<_> = ids.iter().map(|id| vec![Value::Integer(*id)]).collect();
    assert_eq!((request.keys, request.count_max), (keys, count_max));
}

fn assert_returns(step: Step, values: &[i64]) {
    let Step::Done(set) = step else { panic!("{step:?}") };
    assert_eq!(set, set_of(1, values.iter().map(|n| vec![*n]).collect()));
}

#[test]
fn the_rewritten_text_returns_keys_and_takes_the_limit_last() {
    let query = rewrite("SELECT n FROM t WHERE n > $2 FOR NO KEY UPDATE OF t SKIP LOCKED LIMIT $1");
    let added = r#""t"."id" AS "pico$lock0", "t"."n" AS "pico$lock1""#;
    assert_eq!(query.text, format!("SELECT n, {added} FROM t WHERE n > $1 LIMIT $2"));
    assert_eq!((query.targets[0].mode, query.targets[0].wait), (LockMode::NoKeyUpdate, LockWait::SkipLocked));
    assert_eq!(query.encode_params(&query.split_params(&[0x92, 5, 7]).unwrap(), Some(9)), [0x92, 7, 9]);
}

#[test]
fn for_key_share_keeps_the_values_that_it_read() {
    let (mut locking, _) = start("FOR KEY SHARE");
    assert_locks(read(&mut locking, &[(1, 10)]), &[1], 1);
    assert_returns(locking.on_locks(vec![locked(1, 11)]).unwrap(), &[10]);
}

#[test]
fn the_strongest_clause_for_a_table_applies() {
    let query = rewrite("SELECT 1 FROM t a, t b, t c FOR KEY SHARE OF a, b NOWAIT FOR UPDATE OF b");
    let targets: Vec<_> = query.targets.iter().map(|it| (it.qualifier.as_str(), it.mode, it.wait)).collect();
    assert_eq!(targets, [("a", LockMode::KeyShare, LockWait::NoWait), ("b", LockMode::Update, LockWait::NoWait)]);
}

#[test]
fn unchanged_rows_need_one_query_and_rows_before_the_offset_are_locked() {
    let (mut locking, limit) = start("LIMIT 1 OFFSET 1 FOR UPDATE");
    assert_eq!(limit, Some(2));
    assert_locks(read(&mut locking, &[(1, 10), (2, 20)]), &[1, 2], 2);
    assert_returns(locking.on_locks(vec![locked(1, 10), locked(2, 20)]).unwrap(), &[20]);
}

#[test]
fn a_changed_row_is_read_again_and_keeps_its_place() {
    let (mut locking, _) = start("ORDER BY n FOR UPDATE");
    assert_locks(read(&mut locking, &[(1, 10), (2, 20), (3, 30)]), &[1, 2, 3], 3);
    let step = locking.on_locks(vec![locked(1, 25), locked(2, 20), RowLock::Deleted]).unwrap();
    assert!(matches!(step, Step::Query(None)), "{step:?}");
    assert_returns(read(&mut locking, &[(4, 5), (2, 20), (1, 25)]), &[25, 20]);
}

#[test]
fn a_row_that_no_longer_matches_is_replaced_by_the_next() {
    let (mut locking, _) = start("WHERE n = 0 LIMIT 1 FOR UPDATE");
    assert_locks(read(&mut locking, &[(1, 0)]), &[1], 1);
    assert!(matches!(locking.on_locks(vec![locked(1, 1)]).unwrap(), Step::Query(Some(1))));
    assert_locks(read(&mut locking, &[(2, 0)]), &[2], 1);
    assert_returns(locking.on_locks(vec![locked(2, 0)]).unwrap(), &[0]);
}

#[test]
fn more_candidates_are_read_when_all_are_skipped() {
    let (mut locking, limit) = start("LIMIT 1 FOR UPDATE SKIP LOCKED");
    let count = limit.unwrap();
    let rows: Vec<(i64, i64)> = (0..count as i64 + 2).map(|id| (id, id)).collect();
    assert_locks(read(&mut locking, &rows[..count]), &Vec::from_iter(0..count as i64), 1);
    let step = locking.on_locks(vec![RowLock::Skipped; count]).unwrap();
    assert!(matches!(step, Step::Query(Some(larger)) if larger > count), "{step:?}");
    let next = count as i64;
    assert_locks(read(&mut locking, &rows), &[next, next + 1], 1);
    assert_returns(locking.on_locks(vec![locked(next, next)]).unwrap(), &[next]);
}

#[test]
fn a_row_that_is_joined_twice_is_locked_once() {
    let (mut locking, _) = start("LIMIT 2 FOR SHARE SKIP LOCKED");
    assert_locks(read(&mut locking, &[(1, 10), (1, 10), (2, 20)]), &[1], 1);
    assert_returns(locking.on_locks(vec![locked(1, 10)]).unwrap(), &[10, 10]);
}
