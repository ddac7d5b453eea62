"""A table is used while masters work on its schema change, whose commit then waits for those users."""

import contextlib

import pytest

from harness import pg, wait_until
from harness.placement import is_balanced
from migrations.sessions import connect, sqlstate
from pg.waits import Background, value

CONVERSION = "ALTER TABLE t ALTER v TYPE TEXT"
TYPE = "SELECT pg_typeof(v)::text FROM t WHERE id = 1 AND v::int = 101"


@pytest.fixture(scope="module")
def failpoint(shared_factory):
    return shared_factory.folder / "failpoint"


@pytest.fixture(scope="module")
def cluster(shared_factory, failpoint):
    cluster = shared_factory.cluster(4, replication_factor=2, env={"PICODATA_FAILPOINTS": str(failpoint)})
    return pg.start(cluster, tls=False).wait_balanced()


def phases(connection):
    return {phase for [phase] in connection.execute("SELECT phase FROM _pico_schema_change WHERE object_name = 't'")}


@pytest.fixture
def change(sessions, failpoint):
    """A conversion in the last session. Its commit waits for the first, which began during the work."""
    writer, other, _, migrator = sessions
    failpoint.write_text("schema.rows_prepared park 1500")
    running = Background(migrator, CONVERSION, other)
    wait_until(lambda: not failpoint.exists(), "the change to begin")
    writer.execute("BEGIN; UPDATE t SET v = v + 100 WHERE id < 10")
    assert "rewriting rows" in phases(other)
    wait_until(lambda: value(other, "SELECT pg_blocking_pids(%s)", running.pid), "the wait before the commit")
    return running


def test_the_commit_waits_and_shows_its_progress(sessions, change):
    writer, other, *_ = sessions
    assert phases(other) == {"waiting for transactions"}
    assert other.execute("SELECT sum(rows_done), sum(rows_total) FROM _pico_schema_change").fetchone() == (20, 20)
    other.execute("UPDATE t SET v = 0 WHERE id = 20")
    writer.execute("COMMIT")
    change.result()
    assert (value(other, TYPE), phases(other)) == ("text", set())


def test_a_second_change_of_the_table_obeys_lock_timeout(sessions, change):
    writer, other, *_ = sessions
    other.execute("SET lock_timeout = 50")
    assert {sqlstate(other, f"{prefix}ALTER TABLE t ADD x INT") for prefix in ("", "SELECT 1; ")} == {"55P03"}
    writer.execute("ALTER TABLE t ADD x INT; COMMIT")
    change.result()


def test_a_cancellation_spares_the_writer(sessions, change):
    sessions[3].cancel()
    assert change.sqlstate() == "57014"
    sessions[0].execute("COMMIT")
    assert value(sessions[1], TYPE) == "integer"


@pytest.mark.parametrize("statement", ["CREATE TABLE w (id INT)", "LOCK t"])
def test_it_gives_way_to_a_writer_that_waits_for_it(sessions, change, statement):
    sessions[0].execute(f"{statement}; COMMIT")
    change.result()
    assert value(sessions[1], TYPE) == "text"


def test_the_loss_of_its_instance_undoes_it(cluster, sessions, change):
    cluster[3].kill()
    wait_until(lambda: not phases(sessions[1]), "the change to be undone")
    cluster[3].start()
    # The instance may have been a master.
    assert sqlstate(sessions[0], "COMMIT") in (None, "40001")
    assert value(sessions[1], "SELECT pg_typeof(v)::text FROM t LIMIT 1") == "integer"


@pytest.mark.slow
def test_rows_that_a_cursor_keeps_after_a_move_delay_no_change(factory):
    cluster = pg.start(factory.cluster(2), tls=False).wait_balanced()
    with connect(cluster[0]) as db, contextlib.closing(connect(cluster[0])) as report:
        db.execute("CREATE TABLE big AS SELECT repeat('x', 1000) FROM generate_series(1, 40000)")
        db.execute("CREATE TABLE t (id INT PRIMARY KEY, v INT); INSERT INTO t SELECT generate_series(1, 300)")
        report.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; DECLARE c CURSOR FOR TABLE big")
        cluster[0].call("set_weight", "default_1", 2)
        wait_until(lambda: cluster[0].status()["replicasets"][0]["buckets"] > 1700, "moves")
        db.execute("UPDATE t SET v = id")
        db.execute("ALTER TABLE t ALTER v SET NOT NULL")
        assert sqlstate(db, "ALTER TABLE t ADD CHECK (v < 300)") == "23514"
        db.execute(CONVERSION)
        db.execute("ALTER TABLE t DROP CONSTRAINT t_pkey")
        assert report.execute("MOVE ALL c").rowcount == value(report, "SELECT count(*) FROM big") == 40000
        report.execute("COMMIT")
        cluster[0].call("set_weight", "default_1", 1)
        wait_until(lambda: is_balanced(cluster[0], 2), "equal sizes")
        assert value(db, "SELECT sum(v::int) FROM t") == 45150
