"""Bucket moves, switchovers and orderly stops do not fail the transactions that end in time."""

import signal

import pytest
import tarantool

from harness import pg, wait_until
from harness.errors import expect_error
from harness.transactions import (
    REPEATABLE_READ,
    REPLICASETS,
    SERIALIZABLE,
    move_all_buckets,
    outcome,
    wait_blocked,
)

pytestmark = pytest.mark.no_errors

ADD = "UPDATE t SET v = v + 1 WHERE id = ?"
ALL = "SELECT v FROM t ORDER BY id"
LOCK = "SELECT v FROM t WHERE id = ? FOR KEY SHARE"


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = pg.start(shared_factory.cluster(4, replication_factor=2), tls=False)
    cluster.wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].sql("CREATE TABLE g (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    # No test depends on the speed of the machine.
    cluster[0].call("set_setting", "drain_timeout_ms", 60_000)
    return cluster


@pytest.fixture(autouse=True)
def _in_sync(cluster):
    cluster.wait_ready().wait_in_sync()


def wait_refused(probe, level, key):
    """Waits until the master of a key lets no new transaction of a level begin."""

    def is_refused():
        result = outcome(probe.begin(level).sql, LOCK, key, timeout=0.5)
        probe.sql("ROLLBACK")
        return result == "TIMEOUT"

    wait_until(is_refused, "the master to refuse new transactions")


def test_a_switchover_waits_for_snapshots_while_writers_go_on(cluster, db, keys, connect):
    old, operator = cluster.master_of(REPLICASETS[0]), connect()
    reader = connect().begin(REPEATABLE_READ)
    assert reader.sql(ALL) == [[10], [20]]
    switched = operator.start(operator.call, "switchover", REPLICASETS[0])
    wait_refused(connect(), REPEATABLE_READ, keys[0])
    writer = connect().begin()
    assert (writer.sql(ADD, keys[0]), writer.sql("COMMIT")) == (1, 0)
    # These wait for the next master, which is the coordinator of one of them.
    later = [connect(instance).begin(SERIALIZABLE) for instance in cluster]
    reads = [session.start(session.sql, "SELECT v FROM t WHERE id = ?", keys[0]) for session in later]
    assert reader.sql(ALL) == [[10], [20]]
    assert (reader.sql("INSERT INTO t VALUES (?, 30)", keys[2]), reader.sql("COMMIT")) == (1, 0)
    assert switched() in {instance.name for instance in cluster} - {old.name}
    assert [read() for read in reads] == [[[11]]] * 4
    assert [session.sql("SELECT count(*) FROM g") for session in later] == [[[0]]] * 4


def test_a_switchover_admits_a_transaction_that_an_awaited_one_waits_for(db, keys, connect):
    awaited, blocker, operator = connect().begin(), connect().begin(), connect()
    awaited.sql(ADD, keys[0])
    blocker.sql(ADD, keys[1])
    waited = awaited.start(awaited.sql, ADD, keys[1])
    wait_blocked(db)
    switched = operator.start(operator.call, "switchover", REPLICASETS[0])
    wait_refused(connect(), "READ COMMITTED", keys[0])
    assert (blocker.sql("INSERT INTO t VALUES (?, 30)", keys[2]), blocker.sql("COMMIT")) == (1, 0)
    assert (waited(), awaited.sql("COMMIT")) == (1, 0)
    assert switched() == operator.call("status")["replicasets"][0]["master"]
    assert db.sql(ALL) == [[11], [22], [30]]


@pytest.mark.parametrize("function", ["pg_advisory_xact_lock", "pg_advisory_lock"])
def test_a_switchover_admits_the_holder_of_an_advisory_lock_that_is_awaited(cluster, db, keys, connect, function):
    awaited, operator = connect().begin(), connect()
    with pg.connect(cluster[2]) as blocker:
        blocker.execute(f"BEGIN; SELECT {function}(1)")
        awaited.sql(ADD, keys[0])
        waited = awaited.start(awaited.sql, "SELECT pg_advisory_xact_lock(1)")
        wait_until(lambda: db.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), "the wait for the advisory lock")
        switched = operator.start(operator.call, "switchover", REPLICASETS[0])
        wait_refused(connect(), "READ COMMITTED", keys[0])
        blocker.execute(f"SET statement_timeout = '20s'; INSERT INTO t VALUES ({keys[2]}, 30); COMMIT")
    assert (waited(), awaited.sql("COMMIT")) == ([[""]], 0)
    assert switched() == operator.call("status")["replicasets"][0]["master"]
    assert db.sql(ALL) == [[11], [20], [30]]


def test_two_switchovers_admit_the_transactions_of_each_other(cluster, db, keys, connect):
    writers, switches = [connect().begin(), connect().begin()], []
    old = {cluster.master_of(name).name for name in REPLICASETS}
    for writer, key, name in zip(writers, keys[:2], REPLICASETS, strict=True):
        writer.sql(ADD, key)
        operator = connect()
        switches.append(operator.start(operator.call, "switchover", name))
        wait_refused(connect(), "READ COMMITTED", key)
    for writer, key in zip(writers, (keys[3], keys[2]), strict=True):
        writer.sql("INSERT INTO t VALUES (?, 0)", key)
    assert [writer.sql("COMMIT") for writer in writers] == [0, 0]
    assert {switched() for switched in switches} == {instance.name for instance in cluster} - old
    assert db.sql(ALL) == [[11], [21], [0], [0]]


def test_a_new_master_keeps_the_global_rows_of_its_clients(cluster, db, connect):
    (replica,) = set(db.replicaset(REPLICASETS[0])["in_sync"]) - {cluster.master_of(REPLICASETS[0]).name}
    session = connect(next(instance for instance in cluster if instance.name == replica)).begin()
    session.sql("INSERT INTO g VALUES (1)")
    db.call("switchover", REPLICASETS[0], replica)
    db.sql("DELETE FROM t")
    assert (session.sql("INSERT INTO g VALUES (2)"), session.sql("COMMIT")) == (1, 0)
    assert db.sql("DELETE FROM g") == 2


def test_a_stopping_instance_lets_the_transactions_of_all_clients_end(cluster, db, keys, connect):
    stopping = cluster.master_of(REPLICASETS[1])
    own, other, probe = connect(stopping).begin(), connect(db).begin(REPEATABLE_READ), connect(stopping)
    assert other.sql(ALL) == [[10], [20]]
    own.sql(ADD, keys[0])
    with pg.connect(stopping) as driver:
        driver.execute(f"BEGIN; INSERT INTO t VALUES ({keys[2]}, 30)")
        stopping.process.send_signal(signal.SIGTERM)
        wait_until(lambda: outcome(probe.sql, "SELECT 1") == "NOT_READY", "the instance to refuse calls")
        expect_error("NOT_READY", own.call, "sql", "BEGIN")
        assert own.crud("update", "t", [keys[1]], [["+", "v", 1]]) == [[keys[1], 21]]
        own.sql("COMMIT")
        driver.execute(f"INSERT INTO t VALUES ({keys[3]}, 40)")
        driver.execute("COMMIT")
    wait_refused(connect(db), REPEATABLE_READ, keys[1])
    assert (other.sql(ALL), other.sql("COMMIT")) == ([[10], [20]], 0)
    assert stopping.exit_code() == 0
    stopping.start()
    assert db.sql(ALL) == [[11], [21], [30], [40]]


def test_a_master_without_a_successor_lets_transactions_end_before_it_stops(cluster, db, keys, connect):
    name = next(name for name in REPLICASETS if db.name not in db.in_sync(name))
    master, key = cluster.master_of(name), keys[REPLICASETS.index(name)]
    (replica,) = (cluster.by_name(member) for member in db.in_sync(name) if member != master.name)
    replica.stop()
    wait_until(lambda: all(replica.name not in it.in_sync(name) for it in (db, master)), "the replica to leave")
    writer = connect(db).begin()
    writer.sql(ADD, key)
    master.process.send_signal(signal.SIGTERM)
    wait_refused(connect(db), "READ COMMITTED", key)
    assert (writer.sql(ADD, key), writer.sql("COMMIT"), master.exit_code()) == (1, 0, 0)
    master.start()
    replica.start()
    cluster.wait_ready()
    assert db.sql("SELECT sum(v) FROM t") == [[32]]


def test_a_snapshot_reads_moved_rows_until_a_schema_change_needs_them_gone(cluster, db, keys, connect):
    moved, kept, inserted, _ = keys
    rows = [[moved, 10], [kept, 20]]
    db.sql("CREATE TABLE pairs (id INT, n INT, PRIMARY KEY (id, n)) DISTRIBUTED BY (id)")
    db.sql("INSERT INTO pairs VALUES (?, 1), (?, 2)", moved, moved)
    readers = [connect(instance).begin(REPEATABLE_READ, idle_timeout=300) for instance in cluster]
    db.sql("CREATE TABLE other (id INT PRIMARY KEY, v INT)")
    for reader in readers:
        reader.sql("SELECT 1 FROM t")
    db.sql(ADD, moved)
    try:
        db.call("set_weight", REPLICASETS[0], 0)
        wait_until(lambda: not db.replicaset(REPLICASETS[0])["buckets"], "the buckets to move", 120)
        db.sql("DELETE FROM t WHERE id = ?", moved)
        db.sql("INSERT INTO t VALUES (?, 0)", inserted)
        for number, reader in enumerate(readers):
            reader.sql("INSERT INTO g VALUES (?)", number)
            for executor in ("light", "datafusion"):
                assert reader.sql("SELECT * FROM t ORDER BY id", executor=executor) == rows
                assert reader.sql("SELECT count(*) FROM t", executor=executor) == [[2]]
            assert reader.sql("SELECT sum(v) FROM t JOIN g ON g.id < t.v") == [[30]]
            assert reader.sql("SELECT v FROM t WHERE id = ?", moved) == [[10]]
            assert [reader.crud("get", "t", [key]) for key in (moved, inserted)] == [rows[:1], []]
            assert (reader.crud("select", "t", []), reader.crud("count", "t", [])) == (rows, 2)
        expect_error("CONFLICT", readers[0].sql, ADD, moved)
        expect_error("CONFLICT", readers[1].sql, LOCK, moved)
        assert (readers[2].sql(ADD, kept), readers[2].sql(ALL)) == (1, [[10], [21]])
        db.sql("ALTER TABLE other ALTER COLUMN v TYPE TEXT")
        assert readers[3].sql(ALL) == [[10], [20]]
        # Only the rows that the move has left behind violate this index.
        db.sql("DELETE FROM pairs WHERE n = 2")
        db.sql("CREATE UNIQUE INDEX ON pairs (id)")
        expect_error("CONFLICT", readers[3].sql, ALL)
    finally:
        for reader in readers:
            reader.sql("ROLLBACK")
        move_all_buckets(db, REPLICASETS[0], 1)


def test_a_query_and_an_export_that_have_sent_rows_outlive_moves(db, keys, connect):
    # Each level opens new scans, and the size of the rows makes the query wait for its client.
    chain = """WITH RECURSIVE chain (depth, v) AS (SELECT 1, 0 UNION ALL
        SELECT depth + 1, t.v FROM chain, t WHERE t.v = 10 AND depth < 40)
        SELECT v, repeat('x', 1000000 + v) FROM chain"""
    exporter = connect().begin(REPEATABLE_READ, idle_timeout=300)
    options = {"transaction": exporter.handle}
    pages = [exporter.call("export_rows", "t", options)]
    try:
        with pg.connect(db) as driver:
            driver.execute(f"BEGIN; DECLARE c CURSOR FOR {chain}; FETCH c")
            db.call("set_weight", REPLICASETS[0], 0)
            wait_until(lambda: not db.replicaset(REPLICASETS[0])["buckets"], "the buckets to move", 120)
            db.sql("DELETE FROM t")
            assert [v for v, _ in driver.execute("FETCH ALL c")] == [10] * 39
        while pages[-1].get("cursor"):
            pages.append(exporter.call("export_rows", "t", {**options, "cursor": pages[-1]["cursor"]}))
        assert sum(page["row_count"] for page in pages) == 2
    finally:
        exporter.sql("ROLLBACK")
        move_all_buckets(db, REPLICASETS[0], 1)


@pytest.mark.soak
def test_a_move_ends_only_the_transactions_that_have_delayed_it(db, keys, connect):
    old, young = connect().begin(idle_timeout=300), connect().begin(idle_timeout=300)
    old.sql(LOCK, keys[0])

    def is_paused():
        try:
            db.sql("UPDATE t SET v = 10 WHERE id = ?", keys[0], timeout=0.01)
        except tarantool.error.DatabaseError as error:
            return "is being moved" in str(error)
        return False

    try:
        db.call("set_weight", REPLICASETS[0], 0)
        wait_until(is_paused, "the move to pause writes")
        young.sql(ADD, keys[0])
        wait_until(lambda: outcome(old.sql, LOCK, keys[0]) == "CONFLICT", "the move to end the old transaction")
        assert (young.sql(ADD, keys[0]), young.sql("COMMIT")) == (1, 0)
        assert db.sql(ALL) == [[12], [20]]
    finally:
        move_all_buckets(db, REPLICASETS[0], 1)
