"""Sessions share the plans of routines, but each keeps its own user, settings, snapshot and locks."""

import concurrent.futures

import pytest
from psycopg import errors

from harness import pg
from harness.waiting import WAIT_S
from pg.waits import Background, value

USERS, PASSWORD = ("ann", "bob"), "long enough"
SCHEMA = """
CREATE TABLE counter (id INT PRIMARY KEY, kind INT, n INT);
CREATE FUNCTION by_key(k INT) RETURNS INT LANGUAGE plpgsql AS
    $$ DECLARE x INT; BEGIN UPDATE counter SET n = n + 1 WHERE id = k RETURNING n INTO x; RETURN x; END $$;
CREATE FUNCTION by_scan(k INT) RETURNS INT LANGUAGE sql AS 'UPDATE counter SET n = n + 1 WHERE kind = k RETURNING n';
CREATE FUNCTION by_upsert(k INT) RETURNS INT LANGUAGE sql AS
    'INSERT INTO counter VALUES (k, k, 1) ON CONFLICT (id) DO UPDATE SET n = counter.n + 1 RETURNING n';
CREATE FUNCTION total() RETURNS BIGINT LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT sum(n) FROM counter); END $$;
CREATE FUNCTION fib(n INT) RETURNS BIGINT LANGUAGE plpgsql AS
    $$ BEGIN RETURN CASE WHEN n < 2 THEN n ELSE fib(n - 1) + fib(n - 2) END; END $$
"""
INCREMENTS = ["by_key", "by_scan", "by_upsert"]


@pytest.fixture(scope="module")
def admin(pg_cluster):
    with pg.connect(pg_cluster[0]) as admin:
        admin.execute(SCHEMA)
        for user in USERS:
            admin.execute(f"CREATE USER {user} PASSWORD '{PASSWORD}'")
            admin.execute(f"CREATE SCHEMA {user} AUTHORIZATION {user}")
            admin.execute(f"CREATE TABLE {user}.own AS SELECT '{user}' AS name")
            admin.execute(f"GRANT SELECT ON counter, {user}.own TO {user}")
        yield admin


@pytest.fixture(autouse=True)
def _counters(admin):
    admin.execute("DELETE FROM counter; INSERT INTO counter VALUES (1, 1, 0), (2, 2, 0)")


@pytest.fixture
def other(pg_cluster):
    """A second session on the instance of `conn`, and so with the same plans."""
    with pg.connect(pg_cluster[0]) as connection:
        yield connection


def define_probe(admin, body, options=""):
    admin.execute(f"""CREATE OR REPLACE FUNCTION probe() RETURNS TEXT LANGUAGE plpgsql {options} AS
        $$ DECLARE x TEXT; BEGIN {body}; RETURN x; END $$""")
    admin.execute("GRANT EXECUTE ON FUNCTION probe TO PUBLIC")


@pytest.mark.parametrize(
    ("expression", "security", "expected"),
    [
        ("current_user", "INVOKER", USERS),
        ("current_user", "DEFINER", ("admin", "admin")),
        ("session_user", "DEFINER", USERS),
        ("current_setting('application_name')", "INVOKER", USERS),
        ("(SELECT name FROM own)", "INVOKER", USERS),
    ],
)
def test_each_user_gets_their_own_result(pg_cluster, admin, expression, security, expected):
    define_probe(admin, f"SELECT {expression} INTO x FROM counter WHERE kind = 1", f"SECURITY {security}")
    for user, result in zip(USERS, expected, strict=True):
        with pg.connect(pg_cluster[0], user=user, password=PASSWORD, application_name=user) as session:
            assert value(session, "SELECT probe()") == result


def test_each_session_reads_its_own_temporary_table(admin, conn, other):
    define_probe(admin, "SELECT max(n) INTO x FROM scratch")
    conn.execute("CREATE TEMP TABLE scratch AS SELECT 1 AS n")
    other.execute("CREATE TEMP TABLE scratch AS SELECT 2 AS n")
    assert [value(session, "SELECT probe()") for session in (conn, other, conn)] == ["1", "2", "1"]
    with pytest.raises(errors.UndefinedTable):
        admin.execute("SELECT probe()")


def test_concurrent_increments_are_not_lost(pg_cluster):
    def increment(function):
        with pg.connect(pg_cluster[0]) as session:
            return [value(session, f"SELECT {function}(1)") for _ in range(20)]

    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        seen = [n for results in pool.map(increment, INCREMENTS * 2) for n in results]
    assert sorted(seen) == list(range(1, 121))


@pytest.mark.parametrize(("change", "expected"), [("n = 10", 11), ("kind = 3", None)])
def test_a_write_that_waited_checks_the_new_row(admin, conn, other, change, expected):
    with conn.transaction():
        conn.execute(f"UPDATE counter SET {change} WHERE id = 1")
        waiting = Background(other, "SELECT by_scan(1)", admin, "transactionid")
    assert waiting.result().fetchone() == (expected,)


@pytest.mark.parametrize("function", INCREMENTS)
@pytest.mark.parametrize("lock", ["SELECT by_key(1)", "LOCK counter IN SHARE MODE"])
def test_a_handler_catches_a_lock_timeout(admin, conn, other, function, lock):
    define_probe(admin, f"x := {function}(1); RETURN x; EXCEPTION WHEN lock_not_available THEN x := 'busy'")
    assert value(other, "SELECT probe()") == "1"
    other.execute("SET lock_timeout = 20")
    with conn.transaction():
        conn.execute(lock)
        assert value(other, "SELECT probe()") == "busy"


def test_a_cached_query_locks_its_table(conn, other):
    other.execute("SELECT total()")
    with conn.transaction():
        conn.execute("SELECT total()")
        with pytest.raises(errors.LockNotAvailable), other.transaction():
            other.execute("LOCK counter NOWAIT")


def test_a_deadlock_has_one_victim(conn, other):
    conn.execute("BEGIN; SELECT by_scan(1)")
    other.execute("BEGIN; SELECT by_scan(2)")
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        calls = [pool.submit(conn.execute, "SELECT by_scan(2)"), pool.submit(other.execute, "SELECT by_scan(1)")]
        assert [error.sqlstate for call in calls if (error := call.exception(WAIT_S))] == ["40P01"]


@pytest.mark.parametrize("function", INCREMENTS)
def test_repeatable_read_loses_no_update(conn, other, function):
    conn.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT total()")
    other.execute(f"SELECT {function}(1)")
    with pytest.raises(errors.SerializationFailure):
        conn.execute(f"SELECT {function}(1); COMMIT")


def test_serializable_refuses_a_write_skew(conn, other):
    conn.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT total()")
    other.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT total(); SELECT by_key(2); COMMIT")
    with pytest.raises(errors.SerializationFailure):
        conn.execute("SELECT by_key(1); COMMIT")


@pytest.mark.parametrize("body", ["LOOP x := 'a'; END LOOP", "LOOP PERFORM by_key(1); END LOOP", "x := fib(30)"])
def test_a_long_call_can_be_cancelled(admin, conn, body):
    define_probe(admin, body)
    running = Background(conn, "SELECT probe()", admin)
    conn.cancel()
    assert running.sqlstate() == "57014"
    assert value(conn, "SELECT total()") == 0
