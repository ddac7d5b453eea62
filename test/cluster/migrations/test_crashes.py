"""A migration is all or nothing after the crash of any instance, and leaves no lock or space behind."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import pg, wait_until
from harness.placement import is_balanced, join
from migrations.sessions import connect, sqlstate, wait_nothing_left

pytestmark = pytest.mark.default_timers

ROWS = 200
SETUP = f"""DROP TABLE IF EXISTS t, u, w;
    CREATE TABLE t (id INT PRIMARY KEY, v INT); CREATE TABLE u (id INT PRIMARY KEY, v INT NOT NULL);
    INSERT INTO t SELECT g, 1 FROM generate_series(1, {ROWS}) g; INSERT INTO u TABLE t"""
MIGRATION = """UPDATE t SET v = 2; ALTER TABLE t ALTER v TYPE TEXT; UPDATE t SET v = v || '!';
    ALTER TABLE u ALTER v DROP NOT NULL; CREATE INDEX ON u (v); UPDATE u SET v = NULL; CREATE TABLE w AS TABLE t"""
NOTHING, ALL = [(1, 1, ROWS), "42P01"], [("2!", None, ROWS), ROWS]
POINTS = ["draft.locked", "reshard.stored", "draft.staged", "commit.prepared", "participant.finishing"]
MORE_POINTS = [
    "schema.rows_prepared", "schema.conforming", "commit.preparing",
    "participant.preparing", "participant.prepared", "commit.decided", "schema.dropping", "participant.finished",
]  # fmt: skip


def contents(instance):
    with connect(instance) as db:
        rows = db.execute("SELECT t.v, u.v, count(*) FROM t JOIN u USING (id) GROUP BY 1, 2").fetchall()
        return [*rows, sqlstate(db, "TABLE w") or db.execute("TABLE w").rowcount]


@pytest.fixture(scope="module")
def failpoint(shared_factory):
    return shared_factory.folder / "failpoint"


@pytest.fixture(scope="module")
def crashing(shared_factory, failpoint):
    return pg.start(
        shared_factory.cluster(4, 2, env={"PICODATA_FAILPOINTS": str(failpoint)}), tls=False
    ).wait_balanced()


@pytest.fixture
def cluster(crashing):
    for instance in crashing:
        if not instance.is_running():
            instance.disconnect()
            instance.start()
    crashing.wait_ready().wait_in_sync()
    for instance in crashing:
        pg.wait_ready(instance)
    with connect(crashing[0]) as db:
        db.execute(SETUP)
    wait_nothing_left(crashing)
    return crashing


@pytest.mark.parametrize("point", [*POINTS, *(pytest.param(point, marks=pytest.mark.soak) for point in MORE_POINTS)])
def test_a_crash_between_two_steps_leaves_all_or_nothing(cluster, failpoint, point):
    with contextlib.closing(connect(cluster.pick()[2])) as db:
        failpoint.write_text(f"{point} exit\n")
        error = sqlstate(db, MIGRATION)
    wait_until(lambda: len(cluster.running()) == 3, f"the crash at {point}")
    wait_nothing_left(cluster)
    possible = {None: [ALL], "40001": [NOTHING], "40003": [NOTHING, ALL], "disconnected": [NOTHING, ALL]}
    assert contents(cluster.running()[0]) in possible[error]


def test_a_draft_survives_the_leader_and_a_master_without_its_rows(cluster):
    name, master, _, coordinator = cluster.pick(with_leader=True)
    with connect(coordinator) as db:
        db.execute("BEGIN; ALTER TABLE t ALTER v TYPE BIGINT USING v + 5")
        leader = cluster.leader()
        leader.kill()
        if leader is master:
            coordinator.wait_for_failover(name, master)
        assert db.execute("SELECT sum(v) FROM t").fetchone() == (6 * ROWS,)
        db.execute(f"{MIGRATION}; COMMIT")
    assert contents(coordinator) == ALL


def test_a_draft_that_ends_before_its_coordinator_has_seen_it_fails_the_transaction(cluster, failpoint):
    leader = cluster.leader()
    coordinator = next(it for it in cluster if it is not leader)
    with connect(coordinator) as db, ThreadPoolExecutor() as pool:
        db.execute("BEGIN")
        failpoint.write_text("raft.proposed park 300")
        first = pool.submit(sqlstate, db, "CREATE SCHEMA first_half")
        wait_until(lambda: not failpoint.exists(), "the proposal")
        coordinator.pause()
        try:
            wait_until(lambda: leader.state_of(coordinator) == "Offline", "the end of the draft")
        finally:
            coordinator.resume()
        wait_until(lambda: leader.state_of(coordinator) == "Online", "the coordinator's return")
        error = first.result() or sqlstate(db, "CREATE SCHEMA second_half; COMMIT")
        db.execute("ROLLBACK")
        schemas = db.execute("SELECT nspname FROM pg_namespace WHERE nspname LIKE '%half'").fetchall()
    assert (error, schemas) == ("40001", [])


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("end, expected", [("COMMIT", ALL), ("ROLLBACK", NOTHING)])
def test_buckets_move_beside_a_draft(factory, end, expected):
    cluster = pg.start(factory.cluster(2), tls=False).wait_balanced()
    with connect(cluster[0]) as db:
        db.execute(SETUP)
        db.execute("BEGIN; CREATE TABLE w (id INT); ALTER TABLE u ADD x INT; CREATE INDEX ON u (x)")
        join(cluster)
        wait_until(lambda: is_balanced(cluster[0]), "the moves")
        db.execute(f"DROP TABLE w; {MIGRATION}; {end}")
    assert contents(cluster[1]) == expected
    wait_nothing_left(cluster)
    cluster.wait_one_schema()
