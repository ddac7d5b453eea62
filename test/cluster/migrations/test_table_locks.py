"""LOCK TABLE holds across the cluster, against every kind of client."""

import itertools

import psycopg
import pytest

from harness import pg
from harness.errors import expect_error
from harness.placement import add_tier
from migrations.sessions import connect, sqlstate
from pg.waits import Background, value

MODES = [
    "ACCESS SHARE", "ROW SHARE", "ROW EXCLUSIVE", "SHARE UPDATE EXCLUSIVE",
    "SHARE", "SHARE ROW EXCLUSIVE", "EXCLUSIVE", "ACCESS EXCLUSIVE",
]  # fmt: skip
STATEMENTS = [
    "SELECT v FROM t WHERE id = 1",
    "SELECT stddev(v) FROM seen",
    "SELECT v FROM t WHERE id = 1 FOR UPDATE",
    "INSERT INTO t VALUES (100, 1)",
    "UPDATE t SET v = 0 WHERE id < 0",
    "DO $$ BEGIN DELETE FROM t WHERE id = 1; END $$",
    "INSERT INTO w VALUES (1)",
    "COMMENT ON TABLE t IS 'locked'",
    "ALTER TABLE t ADD x INT",
    "TRUNCATE t CASCADE",
    "GRANT SELECT ON t TO PUBLIC",
]


def conflicts(first, second, pairs):
    found = {}
    for held, wanted in pairs:
        first.execute(f"BEGIN; {held}")
        found[held, wanted] = sqlstate(second, f"BEGIN; SET LOCAL lock_timeout = 20; {wanted}")
        second.execute("ROLLBACK")
        first.execute("ROLLBACK")
        # Let its instance learn of the release.
        second.execute("BEGIN; LOCK u IN ACCESS SHARE MODE; COMMIT")
    return found


@pytest.mark.slow
def test_modes_and_statements_conflict_as_in_postgresql(sessions, server):
    locks = [f"LOCK t IN {mode} MODE NOWAIT" for mode in MODES]
    pairs = [*itertools.product(locks + STATEMENTS, locks), *itertools.product(locks, STATEMENTS)]
    related = "CREATE VIEW seen AS TABLE t; CREATE TABLE w (id INT PRIMARY KEY REFERENCES t)"
    sessions[0].execute(related)
    with server.connect("locks") as first, server.connect() as second:
        second.execute("SET search_path = locks")
        first.execute(f"CREATE TABLE t (id INT PRIMARY KEY, v INT); CREATE TABLE u (); {related}")
        first.execute("INSERT INTO t VALUES (1, 1)")
        assert conflicts(sessions[0], sessions[2], pairs) == conflicts(first, second, pairs)


def test_a_request_holds_back_later_statements_but_not_its_blocker(sessions):
    reader, locker, later, observer = sessions
    reader.execute("BEGIN; TABLE t")
    lock = Background(locker, "BEGIN; LOCK t", observer, "relation")
    query = Background(later, "SELECT count(*) FROM t", observer, "relation")
    listed = "SELECT pid, mode, granted, pg_blocking_pids(pid) FROM pg_locks WHERE relation = 't'::regclass"
    assert sorted(observer.execute(listed)) == sorted([
        (reader.info.backend_pid, "AccessShareLock", True, []),
        (lock.pid, "AccessExclusiveLock", False, [reader.info.backend_pid]),
        (query.pid, "AccessShareLock", False, [lock.pid]),
    ])  # fmt: skip
    reader.execute("DELETE FROM t WHERE id = 1; LOCK t; COMMIT")
    lock.result()
    locker.execute("DELETE FROM t WHERE id = 2; COMMIT")
    assert query.result().fetchall() == [(18,)]


def test_an_error_names_the_idle_holder(sessions):
    holder, other = sessions[:2]
    holder.execute("BEGIN; TABLE t")
    for text in "LOCK t NOWAIT", "SET LOCAL lock_timeout = 30; TRUNCATE t":
        with (
            pytest.raises(psycopg.errors.LockNotAvailable, match=f"pid {holder.info.backend_pid}"),
            other.transaction(),
        ):
            other.execute(text)


def test_a_cancelled_request_and_a_savepoint_release_only_their_own_locks(sessions):
    first, second, observer, _ = sessions
    first.execute("BEGIN; TABLE t")
    second.execute("BEGIN; LOCK u IN SHARE MODE; SAVEPOINT s; LOCK u")
    lock = Background(second, "LOCK t", observer, "relation")
    second.cancel()
    assert lock.sqlstate() == "57014"
    second.execute("ROLLBACK TO s")
    assert value(observer, "SELECT count(*) FROM t JOIN u USING (id)") == 20
    assert sqlstate(first, "LOCK u IN ROW EXCLUSIVE MODE NOWAIT") == "55P03"


@pytest.mark.parametrize(
    "taken, event",
    [("LOCK u", "relation"), ("UPDATE u SET v = 0", "transactionid"), ("SELECT pg_advisory_xact_lock(1)", "advisory")],
)
@pytest.mark.parametrize("last", ["TABLE t", "LOCK t"])
def test_a_deadlock_fails_the_latest_wait_for_a_table(sessions, taken, event, last):
    first, second, observer, _ = sessions
    first.execute("BEGIN; LOCK t")
    second.execute(f"BEGIN; {taken}")
    waiting = Background(first, taken, observer, event)
    assert sqlstate(second, last) == "40P01"
    waiting.result()


def test_a_cycle_through_a_queue_fails_nobody(sessions):
    reader, locker, passer, observer = sessions
    reader.execute("BEGIN; TABLE t")
    passer.execute("BEGIN; LOCK u")
    lock = Background(locker, "BEGIN; LOCK t", observer, "relation")
    query = Background(reader, "TABLE u", observer, "relation")
    assert value(passer, "SELECT count(*) FROM t") == 20
    passer.execute("COMMIT")
    query.result()
    reader.execute("COMMIT")
    lock.result()


def test_a_snapshot_has_what_the_lock_waited_for(sessions):
    writer, reader, observer, _ = sessions
    writer.execute("BEGIN; DELETE FROM t WHERE id > 5")
    lock = Background(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; LOCK t IN SHARE MODE", observer, "relation")
    writer.execute("COMMIT")
    lock.result()
    assert value(reader, "SELECT count(*) FROM t") == 5


@pytest.mark.parametrize("clause", ["USING memtx", "USING vinyl", "DISTRIBUTED GLOBALLY"])
def test_a_lock_holds_against_the_other_protocols(cluster, sessions, clause):
    locker, db = sessions[0], cluster[3]
    locker.execute(f"CREATE TABLE w (id INT PRIMARY KEY) {clause}")
    handle = db.call("sql", "BEGIN")["transaction"]
    db.call("crud.insert", "w", [1], {"transaction": handle})
    lock = Background(locker, "BEGIN; LOCK w IN SHARE MODE", sessions[1], "relation")
    db.sql("COMMIT", transaction=handle)
    lock.result()
    assert db.call("crud.get", "w", 1)["rows"] == [[1]]
    expect_error("TIMEOUT", db.call, "crud.insert", "w", [2], {"timeout": 0.05})
    expect_error("LOCK_NOT_AVAILABLE", db.sql, "INSERT INTO w VALUES (2)", lock_timeout=0.05)
    locker.execute("INSERT INTO w VALUES (3); COMMIT")
    assert db.sql("SELECT id FROM w ORDER BY id") == [[1], [3]]


def test_tarantool_cannot_write_a_locked_table(cluster, sessions):
    write = "local t = box.space.t local done, why = pcall(t.replace, t, t:select()[1]) return done or tostring(why)"
    master = cluster.master_of("default_1")
    with sessions[0].transaction():
        sessions[0].execute("LOCK t IN SHARE MODE")
        assert "is locked" in master.eval(write)[0]
    cluster.wait_on(master, lambda _: master.eval(write) == [True], "the release")


def test_a_cascade_waits_for_the_lock_of_its_table(sessions):
    locker, deleter, observer, _ = sessions
    locker.execute("ALTER TABLE u ADD FOREIGN KEY (v) REFERENCES t ON DELETE CASCADE")
    locker.execute("BEGIN; LOCK u IN SHARE MODE")
    deletion = Background(deleter, "DELETE FROM t WHERE id = 1", observer, "relation")
    locker.execute("COMMIT")
    deletion.result()
    assert value(observer, "SELECT count(*) FROM u") == 19


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK", None])
def test_a_lock_outlasts_the_commit_before_a_schema_change(cluster, sessions, end):
    with pg.connect(cluster[1]) as early:
        early.execute(pg.COMMIT_BEFORE_DDL)
        early.execute("BEGIN; LOCK t")
        query = Background(sessions[0], "SELECT sum(v) FROM t", sessions[2], "relation")
        early.execute("ALTER TABLE t ADD n SERIAL; UPDATE t SET v = 1; DO $$ BEGIN NULL; CREATE INDEX ON t (v); END $$")
        early.execute("UPDATE t SET v = 2")
        early.execute(end) if end else early.close()
        assert query.result().fetchone()[0] == (40 if end == "COMMIT" else 20)


def test_a_cluster_that_is_being_upgraded_keeps_its_two_modes(factory):
    instance = pg.start(factory.cluster(1, env={"PICODATA_FORMAT": "17"}), tls=False)[0]
    with connect(instance) as first, connect(instance) as second:
        first.execute("CREATE TABLE t (id INT PRIMARY KEY)")
        assert sqlstate(first, "SELECT 1; DROP TABLE t") == "25001"
        first.execute("BEGIN; LOCK t IN SHARE UPDATE EXCLUSIVE MODE")
        assert sqlstate(second, "LOCK t IN ACCESS SHARE MODE; LOCK t IN SHARE UPDATE EXCLUSIVE MODE NOWAIT") == "55P03"
        second.execute("TRUNCATE t")
        assert sqlstate(first, "COMMIT") == "40001"


def test_a_locked_table_stays_in_its_tier(factory):
    cluster = pg.start(factory.cluster(1), tls=False)
    add_tier(cluster, "cold", 1)
    with connect(cluster[0]) as first, connect(cluster[0]) as second:
        first.execute("CREATE TABLE t (id INT PRIMARY KEY)")
        first.execute("BEGIN; LOCK t")
        assert sqlstate(second, "ALTER TABLE t SET TIER cold") == "55P03"
        first.execute("INSERT INTO t VALUES (1); COMMIT")
        assert sqlstate(second, "ALTER TABLE t SET TIER cold") is None


def test_a_dump_can_lock_its_tables_on_a_full_disk(factory, disk):
    instance = pg.start(factory.cluster(1, data_dir=str(disk.path / "data")), tls=False)[0]
    with connect(instance) as db:
        db.execute("CREATE TABLE t AS SELECT 1 AS id")
        disk.fill(instance)
        assert sqlstate(db, "INSERT INTO t VALUES (2)") == "53100"
        db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; LOCK t IN ACCESS SHARE MODE")
        assert (value(db, "TABLE t"), sqlstate(db, "COMMIT")) == (1, None)
