"""Advisory locks exclude each other across the cluster, as they do within one PostgreSQL server."""

import concurrent.futures

import psycopg
import pytest

from harness import pg
from harness.errors import expect_error
from harness.placement import wait_settled
from harness.settings import changed_settings
from harness.waiting import wait_until
from pg.waits import Background, value

HELD = """SELECT classid, objid, objsubid, mode FROM pg_locks
    WHERE locktype = 'advisory' AND pid = pg_backend_pid() ORDER BY 1, 2, 3, 4"""
# Steps of two sessions, a and b. None of them waits.
SCRIPTS = {
    "reentrant": """a pg_advisory_lock(1); a pg_advisory_lock(1), pg_advisory_lock(1); a pg_advisory_unlock(1);
        a pg_advisory_unlock(1); b pg_try_advisory_lock(1); b pg_advisory_unlock(1); a pg_advisory_unlock(1);
        a pg_advisory_unlock(1); b pg_try_advisory_lock(1)""",
    "shared": """a pg_advisory_lock_shared(1); b pg_try_advisory_lock_shared(1); b pg_try_advisory_lock(1);
        a pg_advisory_unlock(1); a pg_advisory_unlock_shared(1); b pg_try_advisory_lock(1); b HELD;
        a pg_try_advisory_lock_shared(1); b pg_advisory_unlock_all(); a pg_try_advisory_xact_lock_shared(1)""",
    "keys": """a pg_advisory_lock(0, 1); b pg_try_advisory_lock(1); b pg_try_advisory_lock(0, 1);
        a pg_advisory_lock(-9223372036854775807); a pg_advisory_lock(-1, -2); a pg_advisory_lock('5');
        a pg_try_advisory_lock(NULL); a HELD; a pg_advisory_xact_lock(hashtext('a name of twelve bytes or more'));
        a hashtext(''), hashtext('é'), hashtext('twelve bytes'), hashtext('eleven byte'), hashtextextended('a', -7)""",
    "transaction": """a BEGIN; a pg_advisory_xact_lock(1); a pg_advisory_lock(2); a pg_advisory_unlock(1);
        a SAVEPOINT s; a pg_advisory_xact_lock(1), pg_advisory_xact_lock(3); a ROLLBACK TO s; a HELD;
        b pg_try_advisory_xact_lock(1), pg_try_advisory_xact_lock(3); a ROLLBACK; b pg_try_advisory_lock(1);
        b pg_try_advisory_lock(2); a BEGIN; a pg_advisory_xact_lock(2); a pg_advisory_unlock_all(); a HELD; a COMMIT;
        b pg_try_advisory_lock(2)""",
    "schema change": """a BEGIN; a pg_advisory_xact_lock(1); a DROP TABLE IF EXISTS absent;
        b pg_try_advisory_xact_lock(1); a pg_advisory_xact_lock(2); a DROP TABLE IF EXISTS absent;
        a pg_advisory_unlock_all(); a HELD; a COMMIT; a HELD; b pg_try_advisory_xact_lock(1);
        a BEGIN; a pg_advisory_xact_lock(1); a DROP TABLE IF EXISTS absent; a HELD; a ROLLBACK; a HELD""",
    "expressions": """a CASE WHEN false THEN pg_try_advisory_lock(1) ELSE pg_try_advisory_lock(2) END;
        a false AND pg_try_advisory_lock(3), coalesce(true, pg_try_advisory_lock(4)), NOT pg_try_advisory_lock(5);
        a count(pg_try_advisory_lock(n)) FROM generate_series(10, 12) s (n);
        a 1 FROM (SELECT pg_advisory_lock(6)) s; a pg_advisory_lock(7) WHERE false;
        a pg_advisory_lock(n) FROM (SELECT n FROM generate_series(20, 29) s (n) ORDER BY n LIMIT 2) s; a HELD;
        b n FROM generate_series(9, 13) s (n) WHERE pg_try_advisory_lock(n) ORDER BY n; a DISCARD ALL; a HELD""",
}


@pytest.fixture
def sessions(pg_cluster):
    """Three sessions, of which the first is on another instance than the others."""
    opened = [pg.connect(pg_cluster[at]) for at in (0, 1, 1)]
    yield opened
    for connection in opened:
        connection.close()
    wait_until(lambda: pg_cluster[0].sql("SELECT count(*) FROM pg_catalog.pg_locks") == [[0]], "all locks to go")


def play(script, a, b):
    for step in script.split(";"):
        name, text = step.split(None, 1)
        text = HELD if text == "HELD" else text if text.split()[0].isupper() and "(" not in text else f"SELECT {text}"
        cursor = (a if name == "a" else b).execute(text)
        yield step, cursor.description and cursor.fetchall()


@pytest.mark.parametrize("name", SCRIPTS)
def test_the_functions_answer_as_in_postgresql(sessions, server, name):
    with server.connect() as a, server.connect() as b:
        expected = list(play(SCRIPTS[name], a, b))
        for connection in (a, b):
            connection.execute("SELECT pg_advisory_unlock_all()")
    assert list(play(SCRIPTS[name], *sessions[:2])) == expected


def test_a_call_below_a_limit_takes_only_the_locks_of_its_rows(sessions):
    sessions[0].execute("SELECT pg_advisory_lock(n) FROM generate_series(1, 3) s (n) LIMIT 1")
    assert sessions[0].execute("SELECT objid FROM pg_locks WHERE locktype = 'advisory'").fetchall() == [(1,)]
    sessions[0].execute("SELECT pg_advisory_unlock_all()")


JOBS = """DROP TABLE IF EXISTS job;
    CREATE TABLE job (id int PRIMARY KEY, priority numeric, runs int);
    INSERT INTO job SELECT n, n * 0.5, 0 FROM generate_series(1, 50) n;
    CREATE OR REPLACE FUNCTION try_lock(n int) RETURNS bool LANGUAGE sql AS 'SELECT pg_try_advisory_lock(n)'"""
QUEUE = "WITH candidates AS MATERIALIZED (SELECT id FROM job ORDER BY priority DESC LIMIT 100)"
FREE_JOB = f"{QUEUE} SELECT id FROM candidates WHERE pg_try_advisory_lock(id) LIMIT 1"


@pytest.mark.parametrize(
    "claim",
    [
        FREE_JOB,
        f"SELECT id FROM job WHERE id IN ({FREE_JOB}) ORDER BY priority DESC LIMIT 1",
        "SELECT * FROM (SELECT id FROM job WHERE pg_try_advisory_lock(id) ORDER BY priority DESC LIMIT 5) five LIMIT 1",
        "SELECT id FROM job WHERE try_lock(id) ORDER BY priority DESC LIMIT 1 FOR UPDATE SKIP LOCKED",
        f"UPDATE job SET runs = runs + 1 WHERE id = ({FREE_JOB}) RETURNING id",
        "SELECT id FROM job WHERE runs >= 0 AND pg_try_advisory_lock(id) ORDER BY priority DESC LIMIT 1",
        "SELECT id FROM job WHERE pg_try_advisory_xact_lock(id) ORDER BY priority DESC LIMIT 1 FOR UPDATE SKIP LOCKED",
    ],
)
def test_each_worker_of_a_queue_locks_one_job(sessions, claim):
    first, second = sessions[:2]
    first.execute(JOBS)
    locked = "SELECT objid FROM pg_locks WHERE locktype = 'advisory' ORDER BY objid DESC"
    with first.transaction(), second.transaction():
        assert [it.execute(claim).fetchall() for it in (first, second)] == [[(50,)], [(49,)]]
        assert first.execute(locked).fetchall() == [(50,), (49,)]
    for connection in (first, second):
        connection.execute("SELECT pg_advisory_unlock_all()")


@pytest.mark.parametrize(
    "claim",
    [
        f"UPDATE job SET runs = runs + 1 WHERE id = ({FREE_JOB}) RETURNING id",
        f"DELETE FROM job WHERE id IN ({FREE_JOB}) AND runs >= 0 RETURNING id",
        f"SELECT id FROM job WHERE id = ({FREE_JOB}) AND runs >= 0 FOR UPDATE",
        "SELECT id FROM job WHERE runs >= 0 AND pg_try_advisory_lock(id) ORDER BY priority DESC LIMIT 1 FOR UPDATE",
        "UPDATE job SET runs = runs + 1 WHERE id = 50 AND pg_advisory_lock(id)::text = '' RETURNING id",
    ],
)
def test_a_statement_that_waits_for_a_row_takes_its_lock_once(sessions, claim):
    worker, writer = sessions[:2]
    worker.execute(JOBS)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        with writer.transaction():
            writer.execute("UPDATE job SET runs = 5 WHERE id = 50")
            claimed = pool.submit(lambda: worker.execute(claim).fetchall())
            waiting = "SELECT FROM pg_locks WHERE NOT granted"
            wait_until(lambda: writer.execute(waiting).rowcount, "the wait for the row")
        assert claimed.result() == [(50,)]
    assert [worker.execute("SELECT pg_advisory_unlock(50)").fetchone()[0] for _ in range(2)] == [True, False]


def test_a_subquery_that_no_row_needs_takes_no_lock(sessions):
    sessions[0].execute("SELECT CASE WHEN now() IS NULL THEN (SELECT pg_try_advisory_lock(2)) END")
    assert sessions[0].execute(HELD).fetchall() == []


@pytest.mark.parametrize(
    "text",
    [
        "SELECT pg_advisory_lock(1), (SELECT pg_try_advisory_lock(n)) FROM generate_series(1, 2) n",
        "EXPLAIN SELECT pg_advisory_lock(1)",
    ],
)
def test_a_call_that_could_take_too_many_locks_is_refused(sessions, text):
    with pytest.raises(psycopg.errors.FeatureNotSupported):
        sessions[0].execute(text)
    assert sessions[0].execute(HELD).fetchall() == []


def test_waiters_get_the_lock_in_turn_when_it_is_released_or_its_session_ends(sessions):
    a, b, c = sessions
    a.execute("SELECT pg_advisory_lock(%s)", [1])
    first, second = (Background(it, "SELECT pg_advisory_lock(1)", a, "advisory") for it in (b, c))
    assert value(a, "SELECT pg_blocking_pids(%s)", second.pid) == sorted([a.info.backend_pid, first.pid])
    a.execute("SELECT pg_advisory_unlock(1)")
    first.result()
    assert value(a, "SELECT pg_blocking_pids(%s)", second.pid) == [first.pid]
    b.close()
    second.result()


def test_a_wait_obeys_cancel_and_timeouts_and_leaves_the_queue(sessions):
    a, b, _ = sessions
    a.execute("SELECT pg_advisory_lock(1)")
    waiting = Background(b, "SELECT pg_advisory_lock(1)", a, "advisory")
    b.cancel()
    assert waiting.sqlstate() == "57014"
    for setting, error in [("lock", psycopg.errors.LockNotAvailable), ("statement", psycopg.errors.QueryCanceled)]:
        b.execute(f"RESET ALL; SET {setting}_timeout = 300")
        with pytest.raises(error):
            b.execute("SELECT pg_advisory_lock(1)")
    wait_until(lambda: value(a, "SELECT count(*) FROM pg_locks") == 1, "the queue to be empty")


@pytest.mark.parametrize("other", ["SELECT pg_advisory_xact_lock(2)", "UPDATE t SET v = 1 WHERE id = 1"])
def test_a_deadlock_is_broken_even_if_it_runs_through_a_row(sessions, other):
    a, b, observer = sessions
    a.execute("CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY, v INT)")
    a.execute("INSERT INTO t VALUES (1, 0) ON CONFLICT DO NOTHING")
    a.execute("SELECT pg_advisory_lock(1)")
    b.execute(f"BEGIN; {other}")
    waiting = Background(a, other, observer, "advisory" if "advisory" in other else "transactionid")
    with pytest.raises(psycopg.errors.DeadlockDetected):
        b.execute("SELECT pg_advisory_lock(1)")
    waiting.result()


def test_more_waiters_than_query_slots_take_turns(pg_cluster, sessions):
    a, count = sessions[0], 6
    a.execute("CREATE TABLE counter (id INT PRIMARY KEY, n INT)")
    a.execute("INSERT INTO counter VALUES (1, 0)")

    def increment(number):
        # The timeout turns a deadlock into a failure, since the pool would wait for its threads forever.
        with pg.connect(pg_cluster[number % 2], options="-c statement_timeout=60s") as connection:
            for _ in range(5):
                connection.execute("SELECT pg_advisory_lock(1)")
                connection.execute("UPDATE counter SET n = %s", [value(connection, "SELECT n FROM counter") + 1])
                assert value(connection, "SELECT pg_advisory_unlock(1)")

    with changed_settings(pg_cluster[0], sql_concurrent_max=1), concurrent.futures.ThreadPoolExecutor(count) as pool:
        list(pool.map(increment, range(count)))
    assert value(a, "SELECT n FROM counter") == 5 * count


@pytest.mark.parametrize(
    "lock",
    [
        "SELECT pg_advisory_xact_lock(id) FROM tenant, generate_series(1, 1)",
        "UPDATE tenant SET n = n + 1 FROM generate_series(1, 1)",
        "SELECT id FROM tenant, generate_series(1, 1) FOR UPDATE OF tenant",
    ],
)
def test_a_wait_for_a_lock_holds_no_query_slot(pg_cluster, conn, lock):
    db = pg_cluster[0]
    conn.execute("DROP TABLE IF EXISTS tenant; CREATE TABLE tenant (id INT PRIMARY KEY, n INT)")
    conn.execute("INSERT INTO tenant VALUES (1, 0); SET statement_timeout = '30s'")
    pool = concurrent.futures.ThreadPoolExecutor()
    with changed_settings(db, sql_concurrent_max=1), pg.connect(db) as waiter, pool:
        blockers = f"SELECT pg_blocking_pids({waiter.info.backend_pid})"
        with conn.transaction():
            conn.execute(lock)
            waiting = pool.submit(waiter.execute, lock)
            wait_until(lambda: value(conn, blockers), "the wait")
            assert value(conn, "SELECT count(*) FROM tenant, generate_series(1, 3)") == 3
        waiting.result()


def test_over_iproto_a_transaction_can_hold_a_lock(pg_cluster, sessions):
    db = pg_cluster[1]
    handle = db.call("sql", "BEGIN")["transaction"]
    db.sql("SELECT pg_advisory_xact_lock(1)", transaction=handle)
    assert not value(sessions[0], "SELECT pg_try_advisory_xact_lock(1)")
    db.sql("COMMIT", transaction=handle)
    assert value(sessions[0], "SELECT pg_try_advisory_xact_lock(1)")
    expect_error("UNSUPPORTED", db.sql, "SELECT pg_advisory_lock(1)")


def test_a_lock_that_has_outlasted_a_schema_change_ends_with_its_session(sessions):
    a, b, _ = sessions
    a.execute("BEGIN; SELECT pg_advisory_xact_lock(1); DROP TABLE IF EXISTS absent")
    assert value(b, "SELECT pg_try_advisory_xact_lock(1)") is False
    a.close()
    wait_until(lambda: value(b, "SELECT pg_try_advisory_xact_lock(1)"), "the lock to be free")


def test_a_held_lock_delays_neither_schema_changes_nor_bucket_moves(pg_cluster, sessions):
    a, b, _ = sessions
    a.execute("SELECT pg_advisory_lock(1)")
    a.execute("CREATE TABLE migrated (id INT PRIMARY KEY)")
    a.execute("BEGIN; SELECT pg_advisory_xact_lock(2)")
    db = pg_cluster[0]
    before = db.status()["replicasets"][0]
    db.call("set_weight", before["name"], 2)
    wait_until(lambda: db.status()["replicasets"][0]["buckets"] > before["buckets"], "a move")
    wait_settled(db)
    assert b.execute("SELECT pg_try_advisory_lock(1), pg_try_advisory_lock(2)").fetchone() == (False, False)


def test_a_lock_outlives_the_leader_and_ends_with_its_own_instance(factory):
    cluster = pg.start(factory.cluster(3, replication_factor=3))
    cluster.wait_in_sync()
    wait_until(lambda: all(it["voter"] for it in cluster[0].status()["instances"]), "three voters")
    wait_settled(cluster[0])
    leader = cluster.leader()
    first, second = (instance for instance in cluster if instance is not leader)
    on_leader, a, b = map(pg.connect, (leader, first, second))
    on_leader.execute("SELECT pg_advisory_lock(1)")
    a.execute("SELECT pg_advisory_lock(2)")

    # The suspended leader still believes that it leads, and that its session holds a lock.
    leader.pause()
    b.execute("SELECT pg_advisory_lock(1)")
    assert not value(b, "SELECT pg_try_advisory_lock(2)")
    leader.resume()
    with pytest.raises(psycopg.OperationalError):
        on_leader.execute("SELECT 1")
    assert value(a, "SELECT pg_advisory_unlock(2) AND pg_try_advisory_lock(3)")

    first.kill()
    b.execute("SELECT pg_advisory_lock(3)")


def test_a_basic_procedure_waits_for_its_lock_and_holds_it_until_the_commit(sessions):
    a, b, _ = sessions
    a.execute("CREATE TABLE turns (id INT PRIMARY KEY, n INT)")
    a.execute("INSERT INTO turns VALUES (1, 0)")
    create = (
        "CREATE PROCEDURE take_turn(k INT) LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock({}); {}; END $$"
    )
    with pytest.raises(psycopg.errors.UndefinedColumn):
        a.execute(create.format("absent", "NULL"))
    a.execute(create.format("k", "UPDATE turns SET n = n + 1 WHERE id = k"))
    a.execute("BEGIN")
    a.execute("CALL take_turn(1)")
    waiter = Background(b, "CALL take_turn(1)", sessions[2], "advisory")
    a.execute("COMMIT")
    waiter.result()
    assert value(a, "SELECT n FROM turns") == 2
    assert b.execute(HELD).fetchall() == []
    a.execute("DROP PROCEDURE take_turn")
    a.execute("DROP TABLE turns")
