"""A schema change outside a transaction waits for open transactions or runs beside them, and fails none."""

import contextlib
import random

import pytest

from harness import pg, wait_until
from harness.placement import Loop
from harness.soak import short_and_long
from migrations.sessions import connect, sqlstate
from pg.waits import Background, value

COMPATIBLE = [
    "ALTER TABLE t ADD note TEXT",
    "ALTER TABLE t ALTER v TYPE BIGINT",
    "ALTER TABLE t ALTER v SET DEFAULT 1",
    "CREATE INDEX ON t (v)",
    "ALTER TYPE stage ADD VALUE 'sold' BEFORE 'new'",
]
AWAIT_WRITERS = [
    "ALTER TABLE t ADD hidden BOOLEAN NOT NULL DEFAULT false",
    "ALTER TABLE t ADD twice INT GENERATED ALWAYS AS (v * 2) STORED",
    "ALTER TABLE t ALTER v SET NOT NULL",
    "ALTER TABLE t ADD CHECK (v > 0)",
    "CREATE INDEX CONCURRENTLY ON t (v) WHERE v > 0",
    "CREATE INDEX ON t ((v + 1))",
    "CREATE UNIQUE INDEX CONCURRENTLY ON t (v)",
    "ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES u NOT VALID",
    "CREATE TABLE w (id INT PRIMARY KEY, t INT REFERENCES t)",
]
AWAIT_READERS = [
    "ALTER TABLE t DROP v",
    "ALTER TABLE t RENAME v TO x",
    "ALTER TABLE t ALTER v TYPE TEXT",
    "ALTER TABLE t RENAME TO w",
    "ALTER TABLE t DROP CONSTRAINT t_pkey",
    "TRUNCATE t",
    "DROP TABLE t, u",
]
SNAPSHOT = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t"


def assert_snapshot_is_kept(reader):
    for condition in ["v = 1", "v + 1 = 2", "v > 0 AND v < 2", "id = 1"]:
        assert reader.execute(f"SELECT id, v FROM t WHERE {condition}").fetchall() == [(1, 1)]
    assert value(reader, "SELECT sum(v) FROM t") == 210
    reader.execute("UPDATE t SET v = 20 WHERE id = 20; COMMIT")


@pytest.mark.parametrize("change", COMPATIBLE)
@pytest.mark.parametrize("setting", ["on", "off"])
def test_transactions_go_on_beside_a_compatible_change(sessions, change, setting):
    migrator, writer, reader, _ = sessions
    migrator.execute("DROP TYPE IF EXISTS stage; CREATE TYPE stage AS ENUM ('new'); ALTER TABLE t ADD s stage")
    migrator.execute(f"SET picodata.autocommit_before_ddl = {setting}")
    writer.execute("BEGIN; UPDATE t SET v = v + 100, s = 'new' WHERE id < 10")
    reader.execute(SNAPSHOT)
    migrator.execute(change)
    assert value(writer, "SELECT id FROM t WHERE v = 101") == 1
    writer.execute("COMMIT")
    assert_snapshot_is_kept(reader)


@pytest.mark.parametrize("change", AWAIT_WRITERS)
def test_a_change_waits_for_a_writer_and_delays_nobody(sessions, change):
    migrator, writer, reader, other = sessions
    writer.execute("BEGIN; UPDATE t SET v = v + 100 WHERE id < 10")
    reader.execute(SNAPSHOT)
    waiting = Background(migrator, change, other, "relation")
    assert value(other, "SELECT pg_blocking_pids(%s)", waiting.pid) == [writer.info.backend_pid]
    assert value(other, "SELECT relation::regclass::text FROM pg_locks WHERE NOT granted") == "t"
    other.execute("UPDATE t SET v = 50 WHERE id = 15")
    other.execute("COMMENT ON TABLE u IS 'free'")
    writer.execute("UPDATE u SET v = 0; COMMIT")
    waiting.result()
    assert_snapshot_is_kept(reader)


@pytest.mark.parametrize("change", AWAIT_READERS)
def test_a_destructive_change_waits_for_a_reader(sessions, change):
    migrator, reader, other, _ = sessions
    reader.execute("BEGIN; TABLE t")
    waiting = Background(migrator, change, other, "relation")
    reader.execute("UPDATE t SET v = 0; TABLE u; COMMIT")
    waiting.result()


@pytest.mark.parametrize("change", ["ALTER TABLE w ADD x INT", "ALTER TABLE w ADD UNIQUE (v)", "TRUNCATE w"])
def test_the_writer_of_a_global_table_is_spared(sessions, change):
    migrator, writer, *_ = sessions
    migrator.execute("CREATE TABLE w (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    migrator.execute("SET lock_timeout = 50")
    writer.execute("BEGIN; INSERT INTO w VALUES (1, 1)")
    assert sqlstate(migrator, change) == "55P03"
    writer.execute("COMMIT")
    migrator.execute(change)


def test_a_wait_can_be_stopped(sessions):
    migrator, writer, other, _ = sessions
    writer.execute("BEGIN; UPDATE t SET v = 0")
    for setting, expected in [("lock_timeout", "55P03"), ("statement_timeout", "57014")]:
        migrator.execute(f"SET {setting} = 100")
        assert sqlstate(migrator, "TRUNCATE t") == expected
        migrator.execute(f"RESET {setting}")
    waiting = Background(migrator, "TRUNCATE t", other, "relation")
    migrator.cancel()
    assert waiting.sqlstate() == "57014"
    migrator.execute("SELECT pg_advisory_lock(1)")
    waiting = Background(writer, "SELECT pg_advisory_xact_lock(1)", other, "advisory")
    assert sqlstate(migrator, "TRUNCATE t") == "40P01"
    migrator.execute("SELECT pg_advisory_unlock(1)")
    waiting.result()
    writer.execute("COMMIT")
    assert value(other, "SELECT count(*) FROM t WHERE v = 0") == 20


def test_older_programs_do_not_wait(cluster, sessions):
    with pg.connect(cluster[0], options="-c picodata.autocommit_before_ddl=on") as old:
        for run in [old.execute, cluster[0].sql]:
            sessions[1].execute("BEGIN; INSERT INTO t VALUES (0, 0)")
            run("TRUNCATE t")
            assert sqlstate(sessions[1], "COMMIT") == "40001"


@pytest.mark.parametrize("change", ["ALTER v SET NOT NULL", "ADD r FLOAT DEFAULT random()", "ADD UNIQUE (id, v)"])
def test_a_snapshot_whose_rows_may_not_fit_gets_a_conflict(sessions, change):
    migrator, reader, *_ = sessions
    migrator.execute("UPDATE t SET v = NULL")
    reader.execute(SNAPSHOT)
    migrator.execute("UPDATE t SET v = 1")
    migrator.execute(f"ALTER TABLE t {change}")
    assert sqlstate(reader, "TABLE t") == "40001"


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
@pytest.mark.parametrize(
    "rest", ["", "WHERE v BETWEEN 1 AND 99999", "WHERE id > 1 UNION ALL SELECT * FROM w WHERE v + 0 = 1"]
)
def test_a_cursor_outlives_changes(sessions, level, rest):
    migrator, reader, *_ = sessions
    migrator.execute("CREATE TABLE w (id INT PRIMARY KEY, v INT NOT NULL, body TEXT, UNIQUE (v, id))")
    migrator.execute("INSERT INTO w SELECT g, g, repeat('x', 1000) FROM generate_series(1, 30000) g")
    reader.execute(f"BEGIN ISOLATION LEVEL {level}; DECLARE c CURSOR FOR SELECT * FROM w {rest}")
    for change in ["ADD x INT DEFAULT 1", "ALTER v DROP NOT NULL", "ALTER v TYPE BIGINT"]:
        migrator.execute(f"ALTER TABLE w {change}")
    migrator.execute("CREATE INDEX ON w ((v + x))")
    migrator.execute("UPDATE w SET v = 1e10 WHERE id % 100 = 0")
    assert sorted(v for _, v, _ in reader.execute("FETCH ALL c")) == list(range(1, 30001))


MIGRATIONS = [
    "ALTER TABLE t ADD a TEXT",
    "ALTER TABLE t ADD b INT NOT NULL DEFAULT 1",
    "CREATE INDEX CONCURRENTLY i ON t (v) WHERE v > 0",
    "CREATE UNIQUE INDEX CONCURRENTLY ON t (a)",
    "CREATE UNIQUE INDEX ON t (a, id)",
    "ALTER TABLE t ADD CONSTRAINT k FOREIGN KEY (b) REFERENCES u NOT VALID",
    "ALTER TABLE t VALIDATE CONSTRAINT k",
    "ALTER TABLE t ADD CHECK (b > 0)",
    "CREATE TABLE w (id INT PRIMARY KEY, t INT REFERENCES t)",
    "DROP TABLE w",
    "ALTER TABLE t DROP CONSTRAINT k",
    "ALTER TABLE t ALTER a TYPE INT USING length(a)",
    "DROP INDEX i",
    "ALTER TABLE t DROP a, DROP b",
]


@pytest.mark.slow
@pytest.mark.no_errors
@pytest.mark.timeout(1_800)
@short_and_long("rows", 10_000, 300_000)
def test_no_transaction_of_a_steady_load_fails(cluster, sessions, rows):
    migrator, done = sessions[0], []
    migrator.execute(f"INSERT INTO t SELECT g, g FROM generate_series(21, {rows}) g")

    def client(connection, own):
        def run(_):
            with connection.transaction():
                for table in random.sample("tu", 2):
                    connection.execute(f"SELECT v FROM {table} WHERE id = %s", [own])
                    connection.execute(f"UPDATE {table} SET v = v + 1 WHERE id = %s", [own])
                connection.execute("UPDATE t SET v = v + 1 WHERE id = %s", [random.randint(10, 20)])
                connection.execute("SELECT count(*) FROM t WHERE v > 0 AND v < 9")
            done.append(own)

        return run

    with contextlib.ExitStack() as stack:
        for own, instance in enumerate([*cluster, *cluster], 1):
            stack.enter_context(Loop(client(stack.enter_context(connect(instance)), own)))
        for migration in MIGRATIONS:
            before = len(done)
            wait_until(lambda before=before: len(done) > before, "a transaction")
            migrator.execute(migration)
    assert value(migrator, "SELECT sum(v - id) FROM t") == 2 * len(done)
