//! Fuzzes query fragments as a storage receives them: decodes a request with a plan and runs it.

use futures::FutureExt;
use sql::cluster::Cluster;
use sql::engine::{Engine, Limits, QueryInput, runtime};
use sql::front::{Statement, parse};
use sql::stop::StopFlag;
use sql::testing::MemoryCluster;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The time limit for a fuzzed plan. Real queries have a deadline too.
const TIME_MAX: Duration = Duration::from_secs(2);
const MEMORY_BYTES_MAX: usize = 64 << 20;

struct Storage {
    cluster: MemoryCluster,
    engine: Arc<Engine>,
    runtime: Runtime,
}

impl Storage {
    fn new(cluster: MemoryCluster) -> Self {
        Self { cluster, engine: Arc::new(Engine::new(MEMORY_BYTES_MAX)), runtime: runtime(1).expect("a thread") }
    }
}

pub fn run(data: &[u8]) {
    thread_local!(static STORAGE: Storage = Storage::new(super::cluster()));
    STORAGE.with(|storage| {
        let (node, engine, stop) = (storage.cluster.node(1), storage.engine.clone(), StopFlag::default());
        let work = run_all(engine, node, data.to_vec(), stop.clone());
        let work = storage.runtime.spawn(async move { tokio::time::timeout(TIME_MAX, work).await.is_ok() });
        let _ = storage.runtime.block_on(work);
        stop.set();
    });
}

async fn run_all(engine: Arc<Engine>, node: Arc<dyn Cluster>, request: Vec<u8>, stop: StopFlag) {
    let Ok(mut frames) = engine.run_fragment(node, request, stop).await else { return };
    while let Ok(Some(_)) = frames.next().await {}
}

const QUERIES: [&str; 10] = [
    "SELECT * FROM t",
    "SELECT b, count(*), sum(c) FROM t GROUP BY b",
    "SELECT a FROM t WHERE b LIKE 'x%' AND e < 1 ORDER BY c DESC LIMIT 2",
    "SELECT max(d), avg(e) FROM t WHERE a BETWEEN 1 AND 2",
    "SELECT t.a, g.d FROM t JOIN g ON t.b = g.b",
    "SELECT t.a, u.c FROM t JOIN t u ON t.a = u.a WHERE u.f",
    "SELECT a FROM t WHERE b IN (SELECT b FROM t WHERE a = 1)",
    "SELECT a, row_number() OVER (PARTITION BY b ORDER BY a) FROM t",
    "SELECT coalesce(upper(b), CAST(a AS TEXT)), CASE WHEN f THEN c ELSE 0 END FROM t",
    "SELECT count(*) FROM t WHERE EXTRACT(year FROM d) = 2013",
];

/// Returns the fragment requests that some sample queries send.
pub fn seeds() -> Vec<Vec<u8>> {
    let requests: Arc<Mutex<Vec<Vec<u8>>>> = Arc::default();
    let (storing, engine) = (requests.clone(), Arc::new(Engine::new(MEMORY_BYTES_MAX)));
    let runner = move |cluster, request: Vec<u8>| {
        storing.lock().unwrap_or_else(PoisonError::into_inner).push(request.clone());
        let engine = engine.clone();
        async move { engine.run_fragment(cluster, request, StopFlag::default()).await }.boxed()
    };
    let storage = Storage::new(super::cluster().with_runner(Arc::new(runner)));
    for text in QUERIES {
        let Ok(Statement::Query(query)) = parse(text).map(|parsed| parsed.statement) else { panic!("{text}") };
        let limits =
            Limits { rows_max: 1000, memory_bytes_max: MEMORY_BYTES_MAX, deadline: Instant::now() + 5 * TIME_MAX };
        let input = QueryInput {
            query: *query,
            params: Vec::new(),
            limits,
            rows_needed: None,
            stop: StopFlag::default(),
            may_use_light: false,
            prefers_exact_products: false,
            caller: None,
        };
        let (engine, node) = (storage.engine.clone(), storage.cluster.node(0));
        let answer = storage.runtime.spawn(async move { engine.query(node, input).await });
        let answer = storage.runtime.block_on(answer).expect("no panic");
        answer.unwrap_or_else(|error| panic!("{text}: {error}"));
    }
    let requests = std::mem::take(&mut *requests.lock().unwrap_or_else(PoisonError::into_inner));
    assert!(requests.len() >= QUERIES.len(), "each query sends a fragment to another replicaset");
    requests
}
