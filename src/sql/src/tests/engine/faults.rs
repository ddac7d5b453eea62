//! Queries whose storages hang, disconnect, send garbage or fail, and queries that their callers abandon.

use crate::tests::engine::{Fixture, input, threads};
use async_trait::async_trait;
use model::{Code, Error, ReplicasetName, Result, Table, Value};
use sql_cluster::stop::StopFlag;
use sql_cluster::{DataReader, FragmentFrames, ReadView, Scan, ScanRequest, Schema};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The way in which the other replicaset fails to run fragments.
#[derive(Clone, Copy)]
enum Fault {
    Silent,
    Disconnects,
    SendsGarbage,
    Refuses,
    DisconnectsLate,
}

/// A node of a healthy cluster, with faulty connections to the others.
struct Faulty {
    inner: Arc<dyn DataReader>,
    fault: Fault,
    open: Arc<AtomicUsize>,
    waiting: Arc<Notify>,
}

/// A faulty stream of frames, counted in `open` until it is dropped.
struct FaultyFrames {
    inner: Option<Box<dyn FragmentFrames>>,
    fault: Fault,
    open: Arc<AtomicUsize>,
    waiting: Arc<Notify>,
    taken: usize,
}

impl Drop for FaultyFrames {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::SeqCst);
        self.waiting.notify_one();
    }
}

#[async_trait]
impl FragmentFrames for FaultyFrames {
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        self.taken += 1;
        match (self.fault, &mut self.inner) {
            (Fault::Silent, _) => {
                self.waiting.notify_one();
                std::future::pending().await
            }
            (Fault::Disconnects, _) => Ok(None),
            (Fault::SendsGarbage, _) => Ok(Some(vec![1; 40])),
            (Fault::DisconnectsLate, Some(inner)) if self.taken == 1 => inner.next().await,
            (Fault::DisconnectsLate, _) => Ok(None),
            (Fault::Refuses, _) => Err(Error::new(Code::WrongBucket, "the bucket moved")),
        }
    }
}

crate::testing::serves_admin!(Faulty);

#[async_trait]
impl DataReader for Faulty {
    crate::testing::scans_in_one_step!();

    fn schema(&self) -> Arc<dyn Schema> {
        self.inner.schema()
    }

    fn is_read_here(&self, replicaset: &ReplicasetName) -> bool {
        self.inner.is_read_here(replicaset)
    }

    async fn scan(&self, request: ScanRequest, read_view: Arc<ReadView>) -> Result<Box<dyn Scan>> {
        self.inner.scan(request, read_view).await
    }

    async fn fragment(
        &self,
        to: &ReplicasetName,
        request: Vec<u8>,
        deadline: Instant,
    ) -> Result<Box<dyn FragmentFrames>> {
        let inner = match self.fault {
            Fault::DisconnectsLate => Some(self.inner.fragment(to, request, deadline).await?),
            _ => None,
        };
        self.open.fetch_add(1, Ordering::SeqCst);
        let (open, waiting) = (self.open.clone(), self.waiting.clone());
        Ok(Box::new(FaultyFrames { inner, fault: self.fault, open, waiting, taken: 0 }))
    }

    async fn rows(&self, _: &Arc<Table>, _: Vec<Vec<Value>>, _: Instant) -> Result<Vec<Option<Vec<Value>>>> {
        unreachable!("queries look up no rows by key")
    }

    fn applied_index(&self) -> u64 {
        self.inner.applied_index()
    }

    async fn catch_up(&self, deadline: Instant) -> Result<()> {
        self.inner.catch_up(deadline).await
    }

    async fn wait_for_change(&self, attempt: u32, deadline: Instant) -> Result<()> {
        self.inner.wait_for_change(attempt, deadline).await
    }
}

struct FaultyFixture {
    fixture: Fixture,
    cluster: Arc<dyn DataReader>,
    open: Arc<AtomicUsize>,
    waiting: Arc<Notify>,
}

fn scene(fault: Fault) -> FaultyFixture {
    let fixture = Fixture::with_data(2);
    let (open, waiting) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    let inner = fixture.cluster.node(0);
    let cluster = Arc::new(Faulty { inner, fault, open: open.clone(), waiting: waiting.clone() });
    FaultyFixture { fixture, cluster, open, waiting }
}

impl FaultyFixture {
    fn run(&self, sql: &str, time: Duration) -> Result<usize> {
        let mut input = input(sql);
        input.limits.deadline = Instant::now() + time;
        let (engine, cluster) = (self.fixture.engine.clone(), self.cluster.clone());
        let run = async move { engine.query(cluster, input).await.map(|output| output.row_count()) };
        threads().block_on(async { threads().spawn(run).await.unwrap() })
    }

    /// Waits until all fragments and scans are closed. Tasks stop shortly after their query.
    fn assert_closed(&self) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while self.open.load(Ordering::SeqCst) + self.fixture.cluster.leaked_scans() > 0 {
            assert!(Instant::now() < deadline, "a fragment or a scan is still open");
            std::thread::yield_now();
        }
    }
}

const ALL: &str = "SELECT id FROM item";
const LONG: Duration = Duration::from_secs(60);

#[test]
fn an_unresponsive_storage_causes_a_timeout() {
    let scene = scene(Fault::Silent);
    for sql in [
        ALL,
        "SELECT count(*) FROM item",
        "SELECT id FROM item ORDER BY id",
        "SELECT * FROM item i JOIN tag t ON i.kind = t.kind",
    ] {
        let error = scene.run(sql, Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.code, Code::Timeout, "{error}");
        scene.assert_closed();
    }
}

#[test]
fn an_abandoned_query_is_cancelled() {
    let scene = scene(Fault::Silent);
    let (engine, cluster) = (scene.fixture.engine.clone(), scene.cluster.clone());
    threads().block_on(async {
        let query = threads().spawn(async move { engine.query(cluster, input("SELECT id FROM item")).await });
        scene.waiting.notified().await;
        query.abort();
        assert!(query.await.unwrap_err().is_cancelled());
    });
    scene.assert_closed();
}

#[test]
fn a_failed_fragment_gives_an_error_not_a_partial_result() {
    for (fault, code) in [
        (Fault::Disconnects, Code::Unreachable),
        (Fault::DisconnectsLate, Code::Unreachable),
        (Fault::SendsGarbage, Code::Argument),
        (Fault::Refuses, Code::WrongBucket),
    ] {
        let scene = scene(fault);
        for sql in [ALL, "SELECT id FROM item ORDER BY id", "SELECT kind, count(*) FROM item GROUP BY kind"] {
            let error = scene.run(sql, LONG).unwrap_err();
            assert_eq!(error.code, code, "{sql}: {error}");
            scene.assert_closed();
        }
    }
}

#[test]
fn a_fragment_planned_on_another_schema_is_rejected() {
    let fixture = Fixture::with_data(2);
    let other = Fixture::new(2);
    let mut tables = crate::tests::engine::tables();
    tables.reverse();
    tables.into_iter().for_each(|(table, rows)| other.cluster.create(table, rows));
    // The router and the storage have different catalogs.
    struct Crossed(Arc<dyn DataReader>, Arc<dyn DataReader>);
    crate::testing::serves_admin!(Crossed);

    #[async_trait]
    impl DataReader for Crossed {
        crate::testing::scans_in_one_step!();

        fn schema(&self) -> Arc<dyn Schema> {
            self.0.schema()
        }
        fn is_read_here(&self, _: &ReplicasetName) -> bool {
            false
        }
        async fn scan(&self, request: ScanRequest, read_view: Arc<ReadView>) -> Result<Box<dyn Scan>> {
            self.0.scan(request, read_view).await
        }
        async fn fragment(
            &self,
            to: &ReplicasetName,
            request: Vec<u8>,
            by: Instant,
        ) -> Result<Box<dyn FragmentFrames>> {
            self.1.fragment(to, request, by).await
        }
        async fn rows(&self, _: &Arc<Table>, _: Vec<Vec<Value>>, _: Instant) -> Result<Vec<Option<Vec<Value>>>> {
            unreachable!("queries look up no rows by key")
        }

        fn applied_index(&self) -> u64 {
            0
        }

        async fn catch_up(&self, _: Instant) -> Result<()> {
            Ok(())
        }
        async fn wait_for_change(&self, _: u32, _: Instant) -> Result<()> {
            Ok(())
        }
    }
    let crossed = Arc::new(Crossed(fixture.cluster.node(0), other.cluster.node(0)));
    let engine = fixture.engine.clone();
    let run = async move { engine.query(crossed, input(ALL)).await };
    let error = threads().block_on(async { threads().spawn(run).await.unwrap() }).unwrap_err();
    assert_eq!(error.code, Code::SchemaChanged, "{error}");
}

#[test]
fn arbitrary_bytes_are_rejected_as_a_request() {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, TestRunner};
    let fixture = Fixture::with_data(1);
    let mut runner = TestRunner::new(Config { failure_persistence: None, ..Config::default() });
    runner
        .run(&proptest::collection::vec(any::<u8>(), 0..200), |bytes| {
            let (engine, cluster) = (fixture.engine.clone(), fixture.cluster.node(0));
            let run = async move { engine.run_fragment(cluster, bytes, StopFlag::default()).await.map(|_| ()) };
            prop_assert!(threads().block_on(run).is_err());
            Ok(())
        })
        .unwrap();
}
