"""Cancel requests, pg_stat_activity, pg_locks, and the functions that signal sessions."""

import psycopg
import pytest

from harness import pg
from harness.users import PASSWORD
from harness.waiting import wait_until
from pg.waits import Background, value

SLEEP = "SELECT pg_sleep(600)"
CANCELLED, TERMINATED = "57014", "57P01"


@pytest.fixture(scope="module", autouse=True)
def schema(pg_cluster):
    db = pg_cluster[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    db.sql("INSERT INTO t SELECT n, 0 FROM generate_series(1, 8) AS s (n)")
    for user in ("ann", "bob", "watcher", "operator"):
        db.sql(f"CREATE USER {user} PASSWORD ?", PASSWORD)
    db.sql("GRANT pg_monitor TO watcher")
    db.sql("GRANT pico_operator TO operator")


@pytest.fixture
def far(pg_cluster):
    """A session on the other instance than `conn`."""
    with pg.connect(pg_cluster[1], application_name="far away") as connection:
        yield connection


def login(instance, user):
    return pg.connect(instance, user=user, password=PASSWORD)


def activity(connection, pid, columns):
    return connection.execute(f"SELECT {columns} FROM pg_stat_activity WHERE pid = %s", [pid]).fetchone()


def test_the_state_and_the_query_of_a_session_are_visible_on_other_instances(pg_cluster, conn, far):
    pid, columns = far.info.backend_pid, "state, query, xact_start IS NOT NULL"
    assert pid != conn.info.backend_pid
    assert activity(conn, pid, "usename, application_name, backend_type") == ("admin", "far away", "client backend")
    far.execute("SELECT 1")
    assert activity(conn, pid, columns) == ("idle", "SELECT 1", False)
    far.execute("BEGIN")
    assert activity(conn, pid, columns) == ("idle in transaction", "BEGIN", True)
    with pytest.raises(psycopg.errors.DivisionByZero):
        far.execute("SELECT 1 / 0")
    assert activity(conn, pid, "state") == ("idle in transaction (aborted)",)
    far.rollback()
    far.execute(f"ALTER USER ann PASSWORD '{PASSWORD}'")
    assert PASSWORD not in activity(conn, pid, "query")[0]
    far.close()
    wait_until(lambda: activity(conn, pid, "pid") is None, "the session to disappear")


def test_only_its_user_and_monitors_see_what_a_session_does(pg_cluster):
    with login(pg_cluster[1], "ann") as ann:
        ann.execute("SELECT 'private'")
        for user, is_visible in [("ann", True), ("watcher", True), ("bob", False)]:
            with login(pg_cluster[0], user) as other:
                seen = activity(other, ann.info.backend_pid, "usename, state, query")
            hidden = (None, "<insufficient privilege>")
            assert seen == ("ann", *(("idle", "SELECT 'private'") if is_visible else hidden)), user


@pytest.mark.parametrize("text", [SLEEP, "SELECT count(*) FROM generate_series(1, 100000000000) s (n) WHERE n % 7 = 9"])
def test_a_cancel_request_works_through_any_instance_and_only_with_its_key(pg_cluster, conn, text):
    with pg.RawClient.logged_in(pg_cluster[0]) as client:
        for instance in pg_cluster:
            client.send("Q", pg.string(text))
            wait_until(lambda: activity(conn, client.pid, "state") == ("active",), "the statement")
            pg.send_cancel(instance, client.pid, client.secret ^ 1)
            assert activity(conn, client.pid, "state") == ("active",)
            pg.send_cancel(instance, client.pid, client.secret)
            assert [it.fields["C"] for it in client.until_ready() if it.type == "E"] == [CANCELLED]
            # This one comes too late.
            pg.send_cancel(instance, client.pid, client.secret)
            assert [it.type for it in client.query("SELECT pg_sleep(0.01)")] == ["T", "D", "C", "Z"]


@pytest.mark.parametrize(
    "text",
    [
        "UPDATE t SET v = 7 WHERE id = {}",
        "UPDATE t SET v = v + length(md5(CAST(random() AS TEXT))) WHERE id + 0 = {}",
        "SELECT * FROM t WHERE id = {} FOR UPDATE",
    ],
)
def test_a_statement_that_waits_for_a_row_is_cancelled_without_effect(conn, far, text):
    with conn.transaction(force_rollback=True):
        conn.execute("UPDATE t SET v = 1 WHERE id <= 4")
        for key in range(1, 5):
            waiting = Background(far, text.format(key), conn, "transactionid")
            far.cancel()
            assert waiting.sqlstate() == CANCELLED
    assert value(far, "SELECT sum(v) FROM t") == 0


def test_a_cancelled_wait_keeps_the_work_before_a_savepoint(conn, far):
    with conn.transaction(force_rollback=True), far.transaction(force_rollback=True):
        conn.execute("UPDATE t SET v = 1 WHERE id <= 4")
        far.execute("UPDATE t SET v = 5 WHERE id > 4")
        far.execute("SAVEPOINT s")
        for key in range(1, 5):
            waiting = Background(far, f"DELETE FROM t WHERE id = {key}", conn, "transactionid")
            assert value(conn, "SELECT pg_cancel_backend(%s)", waiting.pid)
            assert waiting.sqlstate() == CANCELLED
            far.execute("ROLLBACK TO s")
        assert value(far, "SELECT sum(v) FROM t") == 20


def test_pg_locks_and_pg_blocking_pids_name_the_holder_of_a_row(conn, far):
    holder = conn.info.backend_pid
    with conn.transaction():
        conn.execute("SELECT * FROM t WHERE id = 1 FOR UPDATE")
        waiting = Background(far, "UPDATE t SET v = 0 WHERE id = 1", conn, "transactionid")
        locks = conn.execute("SELECT locktype, pid, granted FROM pg_locks WHERE relation = 't'::regclass").fetchall()
        on_table = [("relation", holder, True), ("relation", waiting.pid, True)]
        assert sorted(locks) == sorted([*on_table, ("tuple", holder, True), ("tuple", waiting.pid, False)])
        pairs = """SELECT w.pid, h.pid FROM pg_stat_activity w
            JOIN pg_stat_activity h ON h.pid = ANY (pg_blocking_pids(w.pid))"""
        assert conn.execute(pairs).fetchall() == [(waiting.pid, holder)]
        assert value(conn, "SELECT pg_blocking_pids(%s)", holder) == []
    assert waiting.result().rowcount == 1


def test_terminating_a_session_rolls_it_back_whether_it_is_idle_or_busy(pg_cluster, conn):
    idle, busy = (pg.connect(instance, application_name="doomed") for instance in pg_cluster)
    idle.execute("BEGIN; UPDATE t SET v = 9 WHERE id = 1")
    sleeping = Background(busy, SLEEP, conn)
    ended = "SELECT pg_terminate_backend(pid, 20000) FROM pg_stat_activity WHERE application_name = 'doomed'"
    assert conn.execute(ended).fetchall() == [(True,), (True,)]
    assert sleeping.sqlstate() == TERMINATED
    with pytest.raises(psycopg.OperationalError):
        idle.execute("COMMIT")
    assert value(conn, "SELECT v FROM t WHERE id = 1 FOR UPDATE") == 0


def test_a_call_in_where_is_made_only_for_the_rows_that_pass_the_rest(pg_cluster, conn, far):
    with pg.connect(pg_cluster[0], application_name="doomed") as doomed:
        ended = "SELECT pid FROM pg_stat_activity WHERE pg_terminate_backend(pid) AND application_name = 'doomed'"
        assert conn.execute(ended).fetchall() == [(doomed.info.backend_pid,)]
    assert value(far, "SELECT 1") == 1


def test_a_statement_ends_when_its_client_vanishes(pg_cluster, conn):
    with pg.RawClient.logged_in(pg_cluster[1]) as client:
        client.send("Q", pg.string(SLEEP))
        wait_until(lambda: pg_cluster[0].call("queries")["queries"], "the statement")
    wait_until(lambda: not pg_cluster[0].call("queries")["queries"], "the end of the statement")


@pytest.mark.parametrize("function", ["pg_cancel_backend", "pg_terminate_backend"])
@pytest.mark.parametrize(
    ("user", "target", "is_allowed"),
    [
        ("ann", "ann", True),
        ("bob", "ann", False),
        ("watcher", "ann", False),
        ("operator", "ann", True),
        ("operator", "admin", False),
    ],
)
def test_signalling_needs_the_privileges_of_the_target(pg_cluster, function, user, target, is_allowed):
    other = pg.connect(pg_cluster[1]) if target == "admin" else login(pg_cluster[1], target)
    with other, login(pg_cluster[0], user) as caller:
        if is_allowed:
            assert value(caller, f"SELECT {function}(%s)", other.info.backend_pid)
            return
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            caller.execute(f"SELECT {function}(%s)", [other.info.backend_pid])
        assert value(other, "SELECT 1") == 1


def test_an_unknown_pid_gives_false_and_a_warning(conn):
    warnings = []
    conn.add_notice_handler(lambda notice: warnings.append(notice.severity))
    for pid in (-1, 0, 2**31 - 1):
        assert value(conn, "SELECT pg_cancel_backend(%s)", pid) is False
    assert warnings == ["WARNING"] * 3
