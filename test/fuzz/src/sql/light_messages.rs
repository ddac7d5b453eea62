//! Fuzzes the light executor's messages: a request with its fragments as a storage decodes it, and a response as a
//! router does.

use light::planner::PlanningContext;
use light::protocol::{Request, read_response, write_response};
use light::{Abort, FragmentTarget, Outcome, Transport};
use model::{BucketId, Code, Error, Table};
use sharding::BucketRange;
use sql::engine::{Engine, decode_light_fragment};
use sql::front::{Statement, parse};
use sql::syntax::parameter::Parameters;
use std::cell::RefCell;
use std::sync::Arc;

const BUCKET_COUNT: u32 = 16;

pub fn run(data: &[u8]) {
    _ = read_response(data.to_vec());
    let decode =
        |_, bytes: Option<&[u8]>| bytes.map(|bytes| decode_light_fragment(bytes, None).map(Arc::new)).transpose();
    _ = Request::decode(data, &decode);
}

const QUERIES: [&str; 10] = [
    "SELECT * FROM t WHERE a = 1",
    "SELECT upper(b), c * 2 + a, d + INTERVAL '1' DAY FROM t WHERE a IN (1, 2)",
    "SELECT a FROM t WHERE b LIKE 'x%' AND e < 1 ORDER BY c DESC LIMIT 2",
    "SELECT a FROM t WHERE a > 1 ORDER BY a LIMIT 2 OFFSET 1",
    "SELECT b, count(*), sum(c), max(d) FROM t GROUP BY b",
    "SELECT t.a, g.d FROM t LEFT JOIN g ON g.a = t.a AND g.b = t.b",
    "SELECT a FROM t WHERE EXISTS (SELECT 1 FROM t u WHERE u.a = t.a AND u.f)",
    "SELECT CASE WHEN f THEN c ELSE 0 END, coalesce(b, CAST(a AS TEXT)) FROM t WHERE b = 'x'",
    "SELECT a FROM t WHERE a = 1 OR b = 'x' OR b IS NULL",
    "SELECT a, string_agg(b, ',' ORDER BY c) FROM t GROUP BY a",
];

/// A cluster of one replicaset that records each request, and refuses it.
#[derive(Default)]
struct Recorder(RefCell<Vec<Vec<u8>>>);

impl Transport for Recorder {
    fn bucket_count(&self, _: &Table) -> Outcome<u32> {
        Ok(BUCKET_COUNT)
    }

    fn owner(&self, _: &Table, _: BucketId) -> Outcome<FragmentTarget> {
        Ok(FragmentTarget::Replicaset(0))
    }

    fn owners(&self, _: &Table) -> Outcome<Vec<(FragmentTarget, Vec<BucketRange>)>> {
        Ok(vec![(FragmentTarget::Replicaset(0), vec![BucketRange::new(1, BUCKET_COUNT)])])
    }

    fn send(&self, requests: &[(FragmentTarget, Request)]) -> Outcome<Vec<Vec<u8>>> {
        self.0.borrow_mut().extend(requests.iter().map(|(_, request)| request.encode(1, true)));
        Err(Abort::TooLarge)
    }
}

/// Returns the first requests of some sample queries, and a response of each kind.
pub fn seeds() -> Vec<Vec<u8>> {
    let (schema, engine, recorder) = (super::cluster().node(0).schema(), Engine::new(1 << 20), Recorder::default());
    for text in QUERIES {
        let Ok(Statement::Query(query)) = parse(text).map(|parsed| parsed.statement) else { panic!("{text}") };
        let plan = engine.lower_query(&schema, &query, &Parameters::default());
        let plan = plan.and_then(|(query, _)| light::planner::plan(query, &PlanningContext::default()));
        let plan = plan.unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(plan.execute(&[], &recorder, &mut |_| Ok(())), Err(Abort::TooLarge), "{text}");
    }
    let error = || Error::new(Code::DivisionByZero, "division by zero");
    let responses = [Ok(vec![0; 8]), Err(Abort::RowsChanged), Err(Abort::evaluation(error())), Err(error().into())];
    let encoded = responses.iter().map(|response| {
        let mut out = Vec::new();
        write_response(response, 1, &mut out);
        out
    });
    recorder.0.take().into_iter().chain(encoded).collect()
}
