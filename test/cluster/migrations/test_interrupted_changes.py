"""A schema change is all or nothing when an instance is killed between its steps, also while buckets move."""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import wait_until
from migrations import test_crashes
from migrations.sessions import connect, sqlstate, wait_nothing_left
from migrations.test_crashes import ALL, MIGRATION, MORE_POINTS, NOTHING, POINTS, ROWS, contents
from pg.waits import Background, value

pytestmark = pytest.mark.default_timers
cluster, crashing, failpoint = test_crashes.cluster, test_crashes.crashing, test_crashes.failpoint

CONSTRAINTS = """SELECT convalidated FROM pg_constraint WHERE conname = 'k' AND contype = 'f'
    UNION ALL SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('k')"""
UNIQUE, REFERENCE = "CREATE UNIQUE INDEX k ON t ((id + v))", "ALTER TABLE t ADD x INT CONSTRAINT k REFERENCES u"
RANDOM_KEY = "ALTER TABLE t ALTER id TYPE UUID USING gen_random_uuid()"


def soak(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


@contextlib.contextmanager
def paused(db, text, failpoint, point, pause_ms=1500):
    """Runs a statement up to a failpoint, and yields the future of its SQLSTATE."""
    with ThreadPoolExecutor(1) as pool:
        failpoint.write_text(f"{point} park {pause_ms}\n")
        running = pool.submit(sqlstate, db, text)
        wait_until(lambda: not failpoint.exists(), point)
        yield running


@pytest.mark.parametrize(
    "text, point, expected",
    [
        (REFERENCE, "schema.finished", [(True,)]),
        ("CREATE UNIQUE INDEX k ON t (v)", "schema.finished", []),
        soak(UNIQUE, "schema.finished", [(True,)]),
    ],
)
def test_another_instance_validates_after_a_crash(cluster, failpoint, text, point, expected):
    with contextlib.closing(connect(cluster.pick()[2])) as db:
        db.execute("ALTER TABLE u ADD CONSTRAINT later FOREIGN KEY (v) REFERENCES t NOT VALID")
        failpoint.write_text(f"{point} exit\n")
        assert sqlstate(db, text) == "disconnected"
    wait_until(lambda: len(cluster.running()) == 3, "the crash")
    wait_nothing_left(cluster)
    with connect(cluster.running()[0]) as db:
        wait_until(lambda: db.execute(CONSTRAINTS).fetchall() == expected, "the validation")
        assert not value(db, "SELECT convalidated FROM pg_constraint WHERE conname = 'later'")


@pytest.mark.parametrize("text", [UNIQUE, REFERENCE])
def test_a_cancellation_before_the_validation_undoes_the_change(cluster, failpoint, text):
    with connect(cluster[1]) as db:
        with paused(db, text, failpoint, "schema.finished") as running:
            db.cancel()
        assert running.result() == "57014"
        assert db.execute(CONSTRAINTS).fetchall() == []
        db.execute(text)
    wait_nothing_left(cluster)


def test_a_new_column_is_not_null_from_its_first_step_on(cluster, failpoint):
    with connect(cluster[1]) as db:
        db.execute("CREATE TABLE w (id INT)")
        with paused(db, "ALTER TABLE w ADD n INT NOT NULL", failpoint, "schema.finished", 500):
            db.cancel()
        assert sqlstate(db, "INSERT INTO w VALUES (1, NULL)") == "23502"


def test_nobody_sees_a_serial_column_before_its_rows_have_numbers(cluster, failpoint):
    text = "ALTER TABLE t ADD n SERIAL UNIQUE"
    with connect(cluster[0]) as db, connect(cluster[1]) as writer, connect(cluster[2]) as other:
        with paused(db, text, failpoint, "draft.staged") as running:
            write = Background(writer, "UPDATE t SET v = 2 RETURNING *", other, "relation")
            db.cancel()
        assert (running.result(), len(write.result().fetchone())) == ("57014", 2)
        db.execute(text)
        assert value(writer, "SELECT count(DISTINCT n) FROM t") == ROWS


@pytest.mark.parametrize("text", ["CREATE TABLE w AS TABLE t", "SELECT * INTO w FROM t"])
def test_nobody_sees_a_copied_table_before_its_rows(cluster, failpoint, text):
    with connect(cluster[0]) as db, connect(cluster[1]) as other:
        with paused(db, text, failpoint, "draft.staged", 500) as running:
            db.cancel()
            assert sqlstate(other, "TABLE w") == "42P01"
        assert running.result() == "57014"
        assert db.execute(text).rowcount == value(other, "SELECT count(*) FROM w") == ROWS


def test_a_crash_leaves_no_copied_table_without_its_rows(cluster, failpoint):
    with contextlib.closing(connect(cluster.pick()[2])) as db:
        failpoint.write_text("draft.staged exit\n")
        assert sqlstate(db, "CREATE TABLE w AS TABLE t") == "disconnected"
    wait_until(lambda: len(cluster.running()) == 3, "the crash")
    wait_nothing_left(cluster)
    with connect(cluster.running()[0]) as db:
        assert sqlstate(db, "TABLE w") == "42P01"


@pytest.mark.parametrize("text", [RANDOM_KEY, f"SELECT 1; {RANDOM_KEY}", "ALTER TABLE t DROP CONSTRAINT t_pkey"])
@pytest.mark.soak
def test_a_copy_that_begins_again_stores_each_row_once(cluster, failpoint, text):
    _, master, replica, _ = cluster.pick()
    with connect(replica) as db:
        with paused(db, text, failpoint, "schema.built") as running:
            master.kill()
        assert (running.result(), value(db, "SELECT count(*) FROM t")) == (None, ROWS)
    wait_nothing_left(cluster)


def test_a_failover_does_not_end_a_change_that_is_older_than_the_timeout(cluster, failpoint):
    name, master, replica, outside = cluster.pick()
    age = "SELECT max(clock_timestamp() - started_at) > '4 s' FROM _pico_schema_change"
    outside.call("set_setting", "schema_timeout_s", 4)
    with connect(replica) as db, connect(outside) as reader, connect(outside) as other:
        with paused(db, "ALTER TABLE t ALTER v TYPE TEXT", failpoint, "schema.rows_prepared") as running:
            reader.execute("BEGIN; TABLE t")
            wait_until(lambda: value(other, age), "the timeout to pass")
            master.kill()
            outside.wait_for_failover(name, master)
            reader.execute("COMMIT")
        outside.call("set_setting", "schema_timeout_s", 10)
        assert running.result() is None


@pytest.mark.soak
@pytest.mark.parametrize("held", ["LOCK t", MIGRATION], ids=["lock", "draft"])
def test_an_idle_holder_prevents_no_failover(cluster, held):
    name, master, _, outside = cluster.pick()
    with connect(outside) as db, connect(outside) as waiter, connect(outside) as other:
        db.execute(f"BEGIN; {held}")
        waiting = Background(waiter, "ALTER TABLE t ADD CHECK (id > 0)", other, "relation")
        master.kill()
        outside.wait_for_failover(name, master)
        other.execute("CREATE TEMP TABLE written AS SELECT generate_series(1, 50); DROP TABLE written")
        error = sqlstate(db, "COMMIT")
        waiting.result()
    assert (error, contents(outside)) == ("40001" if held == MIGRATION else None, NOTHING)
    wait_nothing_left(cluster)


@contextlib.contextmanager
def moving(cluster):
    """Buckets move one at a time during the block, and have settled after it."""

    def share():
        return cluster.running()[0].status()["replicasets"][0]["buckets"]

    before = share()
    cluster[0].call("set_setting", "move_buckets_max", 1)
    cluster[0].call("set_weight", "default_1", 2)
    wait_until(lambda: share() != before, "a move")
    try:
        yield
    finally:
        survivor = cluster.wait_ready().running()[0]
        survivor.call("set_weight", "default_1", 1)
        survivor.call("set_setting", "move_buckets_max", 100)
        # Balancing does not start for a small difference, so the shares may stay unequal.
        wait_until(
            lambda: abs(share() - before) <= before / 10 and not survivor.status()["moves"], "the end of the moves"
        )


KILLS = list(itertools.product(POINTS + MORE_POINTS, ["coordinator", "master", "leader"]))


@pytest.mark.parametrize("point, victim", [it if it == ("reshard.stored", "master") else soak(*it) for it in KILLS])
def test_a_kill_during_moves_leaves_all_or_nothing(cluster, failpoint, point, victim):
    _, master, coordinator, _ = cluster.pick()
    killed = {"coordinator": coordinator, "master": master, "leader": cluster.leader()}[victim]
    with moving(cluster), contextlib.closing(connect(coordinator)) as db:
        with paused(db, MIGRATION, failpoint, point, 500) as running:
            killed.kill()
        wait_nothing_left(cluster)
    possible = {None: [ALL], "40001": [NOTHING], "40003": [NOTHING, ALL], "disconnected": [NOTHING, ALL]}
    assert contents(cluster.running()[0]) in possible[running.result()]
    cluster.wait_one_schema()
