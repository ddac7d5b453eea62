"""Several pending schema changes, where they meet other features."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import wait_until
from migrations import test_crashes
from migrations.sessions import connect, sqlstate, wait_nothing_left
from migrations.test_interrupted_changes import moving, soak
from pg.waits import value

pytestmark = [pytest.mark.default_timers, pytest.mark.timeout(120)]
cluster, crashing, failpoint = test_crashes.cluster, test_crashes.crashing, test_crashes.failpoint

PASSWORD = "long enough"
LONG = "CREATE INDEX ON t (v)"
HAS_PASSED = "SELECT 1 FROM _pico_schema_change WHERE id > ? AND (phase LIKE 'waiting%' OR phase = 'copying rows')"
THREE = [
    "CREATE INDEX ON a (v)",
    "ALTER TABLE b ALTER v TYPE bigint USING v + 1",
    "SELECT 1; ALTER TABLE c ALTER v TYPE bigint USING v + 1",
]


def pending(db):
    return dict(db.execute("SELECT DISTINCT object_name, id FROM _pico_schema_change").fetchall())


def fill(db, tables, rows=100, clause=""):
    for table in tables:
        db.execute(f"DROP TABLE IF EXISTS {table} CASCADE")
        db.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, v INT, n INT) {clause}")
        db.execute(f"INSERT INTO {table} SELECT g, g, 0 FROM generate_series(1, {rows}) g")


def shifts(db, table):
    return db.execute(f"SELECT v - id, count(*) FROM {table} GROUP BY 1").fetchall()


class Sessions:
    def __init__(self, instance, failpoint, stack, pool):
        self.instance, self.failpoint, self.stack, self.pool = instance, failpoint, stack, pool

    def open(self, **options):
        db = self.stack.enter_context(contextlib.closing(connect(self.instance, **options)))
        db.execute("SET statement_timeout = 40000")
        return db

    def start(self, text, db=None):
        return self.pool.submit(sqlstate, db or self.open(), text)

    def park(self, text, pause_ms, db=None):
        """Starts a change, which one master holds up."""
        db, [[last]] = db or self.open(), self.instance.sql("SELECT coalesce(max(id), 0) FROM _pico_schema_change")
        self.failpoint.write_text(f"schema.rows_prepared park {pause_ms}\n")
        running = self.start(text, db)
        wait_until(lambda: not self.failpoint.exists() or running.done(), text)
        assert not running.done(), (text, running.result())
        # The other master must pass the failpoint before it is armed again.
        wait_until(lambda: running.done() or self.instance.sql(HAS_PASSED, last), "the other master")
        return running


@pytest.fixture
def run(cluster, failpoint):
    """Sessions on a replica that is not the leader."""
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(16) as pool:
        yield Sessions(cluster.pick()[2], failpoint, stack, pool)
        failpoint.unlink(missing_ok=True)


def settle(cluster):
    with connect(cluster.running()[0]) as db:
        wait_until(lambda: not pending(db), "the end of all changes")
    wait_nothing_left(cluster)
    cluster.wait_one_schema()


@pytest.mark.parametrize(
    "setup, second, third",
    [
        ("CREATE TYPE mood AS ENUM ('ok')", "ALTER TABLE g ADD m mood", "DROP TYPE mood"),
        (
            "CREATE FUNCTION noop() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$",
            "CREATE TRIGGER noop BEFORE INSERT ON g FOR EACH ROW EXECUTE FUNCTION noop()",
            "DROP FUNCTION noop",
        ),
        ("SELECT 1", "ALTER TABLE a DROP COLUMN n", "CREATE VIEW of_a AS SELECT n FROM a"),
    ],
    ids=["type", "function", "view"],
)
def test_a_third_change_does_not_break_a_short_pending_one(run, setup, second, third):
    db = run.open()
    fill(db, "a")
    fill(db, "g", clause="DISTRIBUTED GLOBALLY")
    db.execute(setup)
    long, short = run.park(LONG, 2500), run.park(second, 1500)
    outcomes = [sqlstate(db, third), short.result()]
    assert long.result() is None
    db.execute("DROP TABLE a, g CASCADE")
    assert outcomes in (["2BP01", None], ["42703", None])


@pytest.mark.parametrize("protocol", ["postgresql", "iproto"])
def test_a_change_that_has_waited_uses_the_new_columns(run, protocol):
    db = run.open()
    fill(db, "a")
    texts = ["CREATE UNIQUE INDEX k ON a (id, v)", "ALTER TABLE a ADD CHECK (v <> 1)"]
    for text in texts:
        conversion = run.park("ALTER TABLE a ALTER v TYPE int USING v + 1", 500)
        (db.execute if protocol == "postgresql" else run.instance.sql)(text)
        assert conversion.result() is None
    assert value(db, "SELECT pg_get_indexdef('k'::regclass)").endswith("(id, v)")
    assert sqlstate(db, "INSERT INTO a VALUES (0, 1)") == "23514"


@pytest.mark.soak
def test_a_running_change_is_in_no_deadlock_with_a_held_one(run):
    db, user = run.open(), run.open()
    fill(db, "ab")
    unique = run.park("CREATE UNIQUE INDEX ON b (id, v)", 6500)
    conversion = run.park("ALTER TABLE a ALTER v TYPE text", 1000)
    attempts = set()
    user.execute("BEGIN; UPDATE a SET n = 1")
    write = run.start("UPDATE b SET n = 1; COMMIT", user)
    wait_until(lambda: attempts.add(pending(db).get("a")) or conversion.done(), "the conversion")
    assert [it.result() for it in (unique, conversion, write)] == [None] * 3
    assert len(attempts - {None}) == 1, "the conversion was undone"


def test_a_cancelled_change_does_not_undo_the_others(cluster, run):
    db, cancelled = run.open(), run.open()
    fill(db, "abc")
    first = run.park(THREE[0], 4000, cancelled)
    others = [run.park(text, 1200) for text in THREE[1:]]
    cancelled.cancel()
    assert [it.result() for it in others] == [None, None]
    assert first.result() == "57014"
    assert [shifts(db, it) for it in "abc"] == [[(0, 100)], [(1, 100)], [(1, 100)]]
    settle(cluster)


@pytest.mark.soak
def test_more_changes_than_places_while_buckets_move(cluster, run):
    db, tables = run.open(), [f"many{n}" for n in range(10)]
    fill(db, tables)
    texts = [
        "ALTER TABLE {} ALTER id TYPE bigint USING id - 1",
        "SELECT 1; ALTER TABLE {} ALTER v TYPE int8 USING v + 1",
    ]
    sessions = [run.open() for _ in tables]
    with moving(cluster):
        running = [run.park(LONG, 2000)]
        running += [run.start(texts[n % 2].format(it), sessions[n]) for n, it in enumerate(tables)]
        running.append(run.start("CREATE TABLE w AS TABLE u"))
        assert [it.result() for it in running] == [None] * 12
    assert [shifts(db, it) for it in tables] == [[(1, 100)]] * 10
    assert value(db, "SELECT count(*) FROM w") == test_crashes.ROWS
    settle(cluster)
    db.execute(f"DROP TABLE {', '.join(tables)}")


@pytest.mark.soak
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_template_is_copied_beside_a_new_primary_key(cluster, run, is_cancelled):
    db, migrator = run.open(), run.open()
    fill(db, "a")
    db.execute("CREATE DATABASE origin")
    try:
        with connect(run.instance, dbname="origin") as origin:
            fill(origin, "ab")
        key = run.park("ALTER TABLE a ALTER id TYPE bigint USING id - 1", 2000, migrator)
        copy = run.park("CREATE DATABASE twin TEMPLATE origin", 2000)
        third = run.start("CREATE TABLE w AS TABLE u")
        if is_cancelled:
            migrator.cancel()
        assert [it.result() for it in (key, copy, third)] == ["57014" if is_cancelled else None, None, None]
        assert shifts(db, "a") == [(0 if is_cancelled else 1, 100)]
        with connect(run.instance, dbname="twin") as twin:
            assert [shifts(twin, it) for it in "ab"] == [[(0, 100)]] * 2
    finally:
        for name in ("twin", "origin"):
            db.execute(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
    settle(cluster)


def test_create_table_as_and_superuser_for_an_ordinary_user(cluster, run):
    db = run.open()
    db.execute(f"CREATE USER maker PASSWORD '{PASSWORD}'")
    db.execute("GRANT CREATE ON SCHEMA public TO maker; GRANT SELECT ON t TO maker")
    maker = run.open(user="maker", password=PASSWORD)
    maker.execute("CREATE SEQUENCE numbers")
    maker.execute("CREATE TEMP TABLE scratch AS TABLE t")
    fill(maker, ["own_global"], 200, "DISTRIBUTED GLOBALLY")
    found = {}
    for rest in [
        "AS TABLE scratch",
        "AS TABLE own_global",
        "USING vinyl AS TABLE t",
        "distributed globally AS TABLE t",
        "DISTRIBUTED BY (id) WITH (durability = 'local') AS TABLE t",
        "AS SELECT nextval('numbers') AS n, current_user::text AS who FROM t",
    ]:
        found[rest] = sqlstate(maker, f"CREATE TABLE w {rest}") or value(db, "SELECT count(*) FROM w")
        maker.execute("DROP TABLE IF EXISTS w")
    assert found == dict.fromkeys(found, 200)
    assert sqlstate(maker, "CREATE TABLE w AS SELECT 1 / (id - 7) AS x FROM t") == "22012"
    assert maker.execute("CREATE TABLE w AS SELECT * FROM t WHERE id <= %s", [5]).rowcount == 5
    for text in ["CREATE TABLE x AS TABLE u", "ALTER ROLE maker SUPERUSER", "CREATE ROLE boss SUPERUSER"]:
        assert [sqlstate(maker, prefix + text) for prefix in ("", "SELECT 1; ")] == ["42501"] * 2, text
    db.execute("BEGIN; ALTER ROLE maker SUPERUSER; ROLLBACK")
    assert sqlstate(maker, "TABLE u") == "42501"
    maker.execute("DROP TABLE scratch")
    settle(cluster)


def test_racing_copies_with_if_not_exists(run):
    sessions = [run.open() for _ in range(4)]
    running = [run.start("CREATE TABLE IF NOT EXISTS w AS TABLE t", it) for it in sessions]
    assert [it.result() for it in running] == [None] * 4
    assert value(sessions[0], "SELECT count(*) FROM w") == test_crashes.ROWS


@pytest.mark.soak
@pytest.mark.parametrize("victim", ["master", "leader", "all"])
def test_a_kill_with_three_pending_changes(cluster, run, victim):
    db, rows = run.open(), 12_000
    fill(db, "a", rows)
    fill(db, "bc")
    killed = {"master": [cluster.pick()[1]], "leader": [cluster.leader()], "all": list(cluster)}[victim]
    sessions = [run.open() for _ in THREE]
    running = [run.park(text, 3500, it) for text, it in zip(THREE, sessions, strict=True)]
    assert set(pending(db)) == set("abc")
    for instance in killed:
        instance.kill()
    outcomes = [it.result() for it in running]
    for instance in killed:
        instance.disconnect()
        instance.start()
    cluster.wait_ready().wait_in_sync()
    settle(cluster)
    db = run.open()
    assert set(outcomes) <= ({"disconnected"} if victim == "all" else {None, "40001", "40003"})
    for table, outcome in zip("bc", outcomes[1:], strict=True):
        added = int(value(db, f"SELECT pg_typeof(v)::text FROM {table} LIMIT 1") == "bigint")
        assert shifts(db, table) == [(added, 100)]
        assert added == {None: 1, "40001": 0}.get(outcome, added)
    assert value(db, "SELECT count(*) FROM a WHERE v > 0") == rows
    assert all(it.eval("return box.cfg.checkpoint_interval > 0")[0] for it in cluster)


@pytest.mark.slow
@pytest.mark.parametrize(
    "clause, rows", [("", 12_000), soak("DISTRIBUTED GLOBALLY", 1_000), soak("USING vinyl", 12_000)]
)
def test_three_tables_change_under_writes(cluster, run, clause, rows):
    db, stop = run.open(), threading.Event()
    fill(db, "abc", rows, clause)
    for instance in cluster:
        instance.eval("pcall(box.snapshot)")

    def write(session, table):
        outcomes = []
        while not stop.wait(0.01):
            outcomes.append(
                sqlstate(session, f"UPDATE {table} SET n = n + 1 WHERE id = {len(outcomes) * 37 % rows + 1}")
            )
        return outcomes

    def migrate(session, table, first):
        texts = [
            "CREATE INDEX ON {} (n)",
            "ALTER TABLE {} ALTER v TYPE int8 USING v + 1",
            "CREATE UNIQUE INDEX ON {} (id, n)",
        ]
        return [sqlstate(session, it.format(table)) for it in texts[first:] + texts[:first]]

    try:
        writers = [run.pool.submit(write, run.open(), it) for it in "abc"]
        changes = [run.pool.submit(migrate, run.open(), it, n) for n, it in enumerate("abc")]
        assert [it.result() for it in changes] == [[None] * 3] * 3
    finally:
        stop.set()
    for table, writer in zip("abc", writers, strict=True):
        assert set(writer.result()) == {None}
        assert value(db, f"SELECT sum(n) FROM {table} WHERE n > 0") == len(writer.result())
        assert shifts(db, table) == [(1, rows)]
    assert len(cluster.running()) == 4
    settle(cluster)
