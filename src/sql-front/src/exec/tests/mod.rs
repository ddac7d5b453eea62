//! Tests of the executor's calls to the engine and the cluster, using a mock engine with scripted results.

mod locking;

use crate::exec::{Executor, Limits, StatementContext};
use crate::queries::{QueryEngine, QueryRequest, RowStream};
use async_trait::async_trait;
use futures::executor::block_on;
use light::Projection;
use light::planner::{Query as LightQuery, unsupported};
use model::{Code, Error, Result, SchemaChange, Value, View};
use sql::testing::MemoryCluster;
use sql_cluster::result::{ResultColumn, ResultType, StatementResult};
use sql_cluster::{Cluster, Schema};
use sql_syntax::parameter::Parameters;
use sqlparser::ast::Query;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

type Rows = Vec<Vec<Value>>;

/// A mock engine that records its queries and returns the scripted results in order.
#[derive(Default)]
struct MockEngine {
    asked: Mutex<Vec<String>>,
    answers: Mutex<VecDeque<Result<Rows>>>,
}

struct CannedRows {
    columns: Vec<ResultColumn>,
    rows: Option<Rows>,
}

#[async_trait]
impl RowStream for CannedRows {
    fn columns(&self) -> &[ResultColumn] {
        &self.columns
    }

    async fn next_encoded(&mut self, out: &mut Vec<u8>) -> Result<Option<usize>> {
        Ok(self.rows.take().map(|rows| {
            rows.iter().for_each(|row| Value::Array(row.clone()).write_external(out));
            rows.len()
        }))
    }

    async fn next_values(&mut self) -> Result<Option<Rows>> {
        Ok(self.rows.take())
    }
}

#[async_trait]
impl QueryEngine for MockEngine {
    async fn stream(
        &self,
        _: &Arc<dyn Cluster>,
        _: QueryRequest<'_>,
        _: &dyn sql_cluster::result::RowSink,
    ) -> Result<sql_cluster::result::RowSet> {
        unreachable!("these tests have no sink")
    }

    async fn query(&self, _: &Arc<dyn Cluster>, input: QueryRequest<'_>) -> Result<Box<dyn RowStream>> {
        self.asked.lock().unwrap().push(input.query.to_string());
        let rows = self.answers.lock().unwrap().pop_front().unwrap_or(Ok(Vec::new()))?;
        let width = rows.first().map_or(1, Vec::len);
        let column = |at| ResultColumn { name: format!("c{at}"), ty: ResultType::BigInt };
        Ok(Box::new(CannedRows { columns: (0..width).map(column).collect(), rows: Some(rows) }))
    }

    fn resolve(&self, _: &dyn Schema, _: &mut Query) -> Result<Vec<(String, String)>> {
        Ok(Vec::new())
    }

    fn qualify(&self, _: &dyn Schema, _: &mut Query) -> Result<sql_syntax::qualified::QualifiedQuery> {
        Err(unsupported("the engine is a mock"))
    }

    fn fields(&self, _: &Arc<dyn Schema>, _: &Query) -> Result<Vec<postgres::types::Field>> {
        Err(unsupported("the engine is a mock"))
    }

    fn record_types(&self, _: &dyn Schema, _: &Query) -> Result<Vec<Option<sqlparser::ast::DataType>>> {
        Ok(Vec::new())
    }

    fn describe(
        &self,
        _: &dyn Schema,
        _: &Query,
        _: &mut [postgres::types::Type],
    ) -> Result<Vec<postgres::types::Field>> {
        Err(unsupported("the engine is a mock"))
    }

    fn check_view(&self, _: &Arc<dyn Schema>, _: &Query) -> Result<()> {
        Ok(())
    }

    fn lower_query(&self, _: &Arc<dyn Schema>, _: &Query, _: &Parameters) -> Result<(LightQuery, Vec<ResultColumn>)> {
        Err(unsupported("the engine is a mock"))
    }

    fn lower_projection(
        &self,
        _: &Arc<dyn Schema>,
        _: &Query,
        _: &Parameters,
    ) -> Result<(Projection, Vec<ResultColumn>)> {
        Err(unsupported("the engine is a mock"))
    }

    fn is_nondeterministic(&self, _: &Query) -> Result<bool> {
        Ok(true)
    }

    fn is_aggregate(&self, _: &str) -> bool {
        false
    }

    async fn explain(&self, _: &Arc<dyn Cluster>, input: QueryRequest<'_>, _: bool) -> Result<Vec<String>> {
        Ok(vec![format!("plan of {}", input.query)])
    }
}

struct Session {
    script: Arc<MockEngine>,
    cluster: Arc<dyn Cluster>,
    executor: Executor,
}

impl Session {
    fn new() -> Session {
        Session::with(Limits::default())
    }

    fn with(limits: Limits) -> Session {
        let script = Arc::new(MockEngine::default());
        let executor = Executor::new(script.clone(), limits);
        let session = Session { script, cluster: MemoryCluster::new(2).node(0), executor };
        session.ok("CREATE TABLE t (id BIGINT PRIMARY KEY, name VARCHAR(5) NOT NULL DEFAULT 'x', n INT)");
        session
    }

    fn answer(&self, rows: Rows) {
        self.script.answers.lock().unwrap().push_back(Ok(rows));
    }

    fn fail(&self, code: Code) {
        self.script.answers.lock().unwrap().push_back(Err(Error::new(code, "on purpose")));
    }

    fn run(&self, text: &str, params: &[Value]) -> Result<StatementResult> {
        block_on(self.executor.execute(
            &self.cluster,
            text,
            params,
            &StatementContext::with_deadline(Instant::now() + Duration::from_secs(60)),
        ))
    }

    fn ok(&self, text: &str) -> StatementResult {
        self.run(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn fails(&self, text: &str) -> Error {
        self.run(text, &[]).expect_err(text)
    }

    fn asked(&self) -> Vec<String> {
        std::mem::take(&mut self.script.asked.lock().unwrap())
    }
}

fn integers(values: &[i64]) -> Vec<Value> {
    values.iter().map(|i| Value::Integer(*i)).collect()
}

#[test]
fn an_insert_of_constant_rows_bypasses_the_query_engine() {
    let session = Session::new();
    let inserted = session.run("INSERT INTO t (n, id) VALUES (?, ?), (3, 4)", &integers(&[1, 2])).unwrap();
    assert_eq!(inserted, StatementResult::Count(2));
    assert_eq!(session.asked(), Vec::<String>::new());
    assert_eq!(session.fails("INSERT INTO t VALUES (4, 'a', 1)").code, Code::DuplicateKey);
    assert_eq!(session.ok("INSERT INTO t VALUES (4, 'a', 1) ON CONFLICT DO NOTHING"), StatementResult::Count(0));
    assert_eq!(session.ok("INSERT INTO t VALUES (4, 'a', 1) ON CONFLICT (id) DO REPLACE"), StatementResult::Count(1));
}

#[test]
fn rows_that_do_not_fit_are_refused_before_anything_is_written() {
    let session = Session::new();
    for (text, code) in [
        ("INSERT INTO t DEFAULT VALUES", Code::NullViolation),
        ("INSERT INTO t (id, name) VALUES (1, NULL)", Code::NullViolation),
        ("INSERT INTO t (id, name) VALUES (1, 'too long')", Code::ValueOutOfRange),
        ("INSERT INTO t (id, n) VALUES (1, 'x')", Code::WrongType),
        ("INSERT INTO t (id, n) VALUES (1)", Code::InvalidStatement),
        ("INSERT INTO t (id, id) VALUES (1, 2)", Code::InvalidStatement),
        ("INSERT INTO t (id, nn) VALUES (1, 2)", Code::NoSuchColumn),
        ("INSERT INTO tt VALUES (1)", Code::NoSuchTable),
        ("INSERT INTO t VALUES (1, 'a', 1) ON CONFLICT (n) DO NOTHING", Code::InvalidStatement),
        ("UPDATE t SET n = 1, n = 2", Code::InvalidStatement),
        ("INSERT INTO t VALUES (1, 'a', 1), (2, NULL, 1)", Code::NullViolation),
    ] {
        assert_eq!(session.fails(text).code, code, "{text}");
    }
    session.ok("CREATE TABLE j (id INT PRIMARY KEY, doc JSON)");
    assert_eq!(session.fails("INSERT INTO j VALUES (1, '{\"a\": ')").code, Code::WrongType);
    session.ok("INSERT INTO j VALUES (1, '{\"a\": 1}'), (2, NULL)");
    assert_eq!(session.fails("INSERT INTO tt VALUES (1)").hint.as_deref(), Some("did you mean \"t\"?"));
    assert_eq!(session.fails("SELECT ?").code, Code::Argument);
    assert_eq!(session.ok("INSERT INTO t VALUES (1, 'a', 1)"), StatementResult::Count(1), "nothing was left behind");
}

#[test]
fn update_and_delete_select_the_old_values_that_they_check() {
    let session = Session::new();
    session.ok("INSERT INTO t VALUES (1, 'a', 10)");
    session.answer(vec![vec![Value::Integer(1), Value::Integer(10), Value::Integer(11), Value::Text("x".into())]]);
    let updated = session.run("UPDATE t AS u SET n = u.n + ?, name = DEFAULT WHERE u.id < 5", &integers(&[1])).unwrap();
    assert_eq!(updated, StatementResult::Count(1));
    assert_eq!(
        session.asked(),
        [r#"SELECT "u"."id" AS "c0", "u"."n" AS "c1", u.n + 1 AS "c2", 'x' AS "c3" FROM "t" AS "u" WHERE u.id < 5"#]
    );
    session.answer(vec![vec![Value::Integer(1), Value::Integer(11)]]);
    assert_eq!(session.ok("DELETE FROM t WHERE n IN (SELECT 11)"), StatementResult::Count(1));
    assert_eq!(session.asked(), [r#"SELECT "t"."id" AS "c0", "t"."n" AS "c1" FROM "t" WHERE n IN (SELECT 11)"#]);
}

#[test]
fn a_concurrent_row_change_causes_a_retry() {
    let session = Session::new();
    session.ok("INSERT INTO t VALUES (1, 'a', 10)");
    // The first result is outdated by the time of the write.
    session.answer(vec![integers(&[1, 9, 10])]);
    session.answer(vec![integers(&[1, 10, 11])]);
    assert_eq!(session.ok("UPDATE t SET n = n + 1"), StatementResult::Count(1));
    assert_eq!(session.asked().len(), 2);
    for _ in 0..20 {
        session.answer(vec![integers(&[1, 9, 10])]);
    }
    assert_eq!(session.fails("UPDATE t SET n = n + 1").code, Code::Conflict);
    assert_eq!(session.asked().len(), 11, "it gives up in the end");
}

#[test]
fn a_change_is_limited_and_all_or_nothing() {
    let mut limits = Limits::default();
    limits.change.rows_max = 6;
    let session = Session::with(limits);
    let rows = |range: std::ops::Range<i64>| range.map(|i| vec![Value::Integer(i)]).collect::<Rows>();
    session.answer(rows(0..5));
    assert_eq!(session.ok("INSERT INTO t (id) SELECT a FROM u"), StatementResult::Count(5));
    session.answer(rows(10..20));
    assert_eq!(session.fails("INSERT INTO t (id) SELECT a FROM u").code, Code::LimitExceeded);
    session.ok("INSERT INTO t (id) VALUES (33)");
    session.answer(rows(30..34));
    let error = session.fails("INSERT INTO t (id) SELECT a FROM u");
    assert_eq!(error.code, Code::DuplicateKey);
    session.answer(rows(30..33));
    assert_eq!(session.ok("INSERT INTO t (id) SELECT a FROM u"), StatementResult::Count(3), "nothing was left behind");
}

#[test]
fn the_parts_of_a_statement_share_the_limit_on_changes() {
    let mut limits = Limits::default();
    limits.change.rows_max = 3;
    let session = Session::with(limits);
    let first = "WITH a AS (INSERT INTO t (id) VALUES (1), (2)) INSERT INTO t (id) VALUES (3)";
    assert_eq!(session.fails(&format!("{first}, (4)")).code, Code::LimitExceeded);
    assert_eq!(session.ok(first), StatementResult::Count(1));
}

#[test]
fn a_retry_changes_only_the_rows_of_the_first_pass() {
    let session = Session::new();
    session.ok("INSERT INTO t VALUES (1, 'a', 10), (2, 'b', 10)");
    session.answer(vec![integers(&[1, 9, 10])]);
    session.answer(vec![integers(&[1, 10, 11]), integers(&[2, 10, 11])]);
    assert_eq!(session.ok("UPDATE t SET n = n + 1"), StatementResult::Count(1));
}

#[test]
fn results_are_limited_and_unknown_names_are_retried_once() {
    let session = Session::with(Limits { result_rows_max: 2, ..Limits::default() });
    session.answer(vec![integers(&[1]), integers(&[2]), integers(&[3])]);
    assert_eq!(session.fails("SELECT a FROM u").code, Code::LimitExceeded);
    session.asked();
    session.fail(Code::NoSuchTable);
    session.answer(vec![integers(&[1])]);
    let StatementResult::Rows(set) = session.ok("SELECT a FROM u") else { panic!() };
    assert_eq!((set.count, set.rows), (1, vec![0x91, 1]));
    assert_eq!(session.asked().len(), 2);
}

#[test]
fn transient_errors_are_retried_until_the_deadline() {
    let session = Session::new();
    for code in [Code::WrongBucket, Code::BucketLocked, Code::NoMaster, Code::Unreachable, Code::SchemaChanged] {
        session.fail(code);
    }
    session.answer(vec![integers(&[1])]);
    assert!(matches!(session.ok("SELECT a FROM u"), StatementResult::Rows(_)));
    assert_eq!(session.asked().len(), 6);
    for code in [Code::Unknown, Code::Timeout, Code::LimitExceeded, Code::Storage] {
        session.fail(code);
        assert_eq!(session.fails("SELECT a FROM u").code, code);
        assert_eq!(session.asked().len(), 1, "{code:?}");
    }
    session.fail(Code::NoMaster);
    let late = block_on(session.executor.execute(
        &session.cluster,
        "SELECT a FROM u",
        &[],
        &StatementContext::with_deadline(Instant::now()),
    ));
    assert_eq!(late.expect_err("no time is left").code, Code::NoMaster);
    assert_eq!(session.asked().len(), 1);
}

#[test]
fn a_timeout_during_a_retry_names_the_last_failure() {
    let error_after = |attempts: &[&Error]| {
        let session = Session::new();
        session.script.answers.lock().unwrap().extend(attempts.iter().map(|&error| Err(error.clone())));
        let context = StatementContext::with_deadline(Instant::now() + Duration::from_secs(600));
        let result = block_on(session.executor.execute(&session.cluster, "SELECT a FROM u", &[], &context));
        context.retry_cause.explain(result.expect_err("every attempt fails"))
    };
    let moved = Error::new(Code::WrongBucket, "the bucket has moved");
    let down = Error::new(Code::Unreachable, "i2 is down").with_hint("start it");
    let (timeout, full) = (Error::new(Code::Timeout, "timed out"), Error::new(Code::Storage, "no memory"));
    assert_eq!(
        error_after(&[&moved, &down, &timeout]),
        Error::new(Code::Timeout, "timed out; an earlier attempt failed: i2 is down").with_hint("start it")
    );
    assert_eq!(error_after(&[&timeout]), timeout);
    assert_eq!(error_after(&[&down, &full]), full);
}

#[test]
fn schema_statements_honour_if_exists() {
    let session = Session::new();
    assert_eq!(session.fails("CREATE TABLE t (a INT PRIMARY KEY)").code, Code::AlreadyExists);
    session.ok("CREATE TABLE IF NOT EXISTS t (a INT PRIMARY KEY)");
    session.ok("CREATE INDEX by_n ON t (n)");
    assert_eq!(session.fails("CREATE INDEX by_n ON t (n)").code, Code::AlreadyExists);
    session.ok("CREATE INDEX IF NOT EXISTS by_n ON t (n)");
    assert_eq!(session.fails("CREATE INDEX i ON t (nn)").hint.as_deref(), Some("did you mean \"n\"?"));
    assert_eq!(session.fails("CREATE UNIQUE INDEX by_n ON t (n)").code, Code::AlreadyExists);
    assert_eq!(session.fails("DROP INDEX by_m").code, Code::NoSuchIndex);
    session.ok("DROP INDEX IF EXISTS by_m");
    session.ok("DROP INDEX by_n");
    session.ok("TRUNCATE t");
    session.ok("DROP TABLE t");
    assert_eq!(session.fails("DROP TABLE t").code, Code::NoSuchTable);
    session.ok("DROP TABLE IF EXISTS t");
    assert_eq!(session.fails("TRUNCATE t").code, Code::NoSuchTable);
    session.ok("TRUNCATE IF EXISTS t");
}

#[test]
fn explain_shows_the_execution_path() {
    let session = Session::new();
    let lines = |text: &str| {
        let StatementResult::Rows(set) = session.ok(text) else { panic!() };
        String::from_utf8_lossy(&set.rows).into_owned()
    };
    assert!(lines("EXPLAIN SELECT * FROM t WHERE id = 1").contains("statement on keys"));
    assert!(!lines("EXPLAIN SELECT * FROM t").contains("statement on keys"));
    assert!(lines("EXPLAIN INSERT INTO t VALUES (1, 'a', 2)").contains("1 constant rows"));
    assert!(lines("EXPLAIN UPDATE t SET n = 1 WHERE n = 2").contains("plan of SELECT"));
    assert_eq!(session.fails("EXPLAIN ANALYZE DELETE FROM t").code, Code::Unsupported);
    assert_eq!(session.asked(), Vec::<String>::new());
}

#[test]
fn results_are_encoded_as_messagepack() {
    let session = Session::new();
    session.answer(vec![integers(&[7])]);
    let out = session.ok("SELECT 7").into_map();
    assert_eq!(out, b"\x82\xa8metadata\x91\x82\xa4name\xa2c0\xa4type\xa6bigint\xa4rows\x91\x91\x07");
}

#[test]
fn the_future_of_a_statement_can_be_sent_between_threads() {
    fn is_send<T: Send>(_: &T) {}
    let session = Session::new();
    is_send(&session.executor.execute(
        &session.cluster,
        "SELECT 1",
        &[],
        &StatementContext::with_deadline(Instant::now()),
    ));
}

#[test]
fn the_total_size_of_expanded_views_is_limited() {
    let session = Session::new();
    let text = format!("SELECT '{}' AS x", "x".repeat(1_000_000));
    let view = View {
        name: "v".into(),
        columns: vec![("x".into(), "x".into())],
        text,
        uses: vec![],
        calls: vec![],
        rules: None,
        version: 0,
    };
    let change = SchemaChange::CreateView { view, replace: false };
    block_on(session.cluster.change_schema(change, Instant::now() + Duration::from_secs(60))).unwrap();
    session.ok("SELECT a.x FROM v a, v b, v c");
    assert_eq!(session.fails("SELECT a.x FROM v a, v b, v c, v d, v e").code, Code::LimitExceeded);
}
