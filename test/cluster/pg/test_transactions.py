"""Transactions over the PostgreSQL port. `both` compares each answer with PostgreSQL's."""

import psycopg
import pytest

from harness import pg
from harness.waiting import wait_until
from pg.conversation import summaries
from pg.waits import Background, value

ALL = "SELECT id, v FROM t ORDER BY id"
DUPLICATE = "INSERT INTO t VALUES (1, 'again')"
LOCK = "UPDATE t SET v = 'locked' WHERE id = 1"


def insert(key):
    return f"INSERT INTO t VALUES ({key}, 'new')"


def keys(connection):
    return [key for (key,) in connection.execute("SELECT id FROM t ORDER BY id")]


@pytest.fixture
def other(pg_cluster, both):
    """A session on the second instance."""
    with pg.connect(pg_cluster[1]) as connection:
        yield connection


def test_changes_are_visible_to_others_after_commit(both, other):
    both.query("BEGIN", insert(4), insert(5), "DELETE FROM t WHERE id = 1", ALL)
    assert keys(other) == [1, 2, 3]
    both.query("END", "START TRANSACTION", insert(6), "ABORT")
    assert keys(other) == [2, 3, 4, 5]


def test_misplaced_control_statements_warn_or_fail(both):
    both.query("COMMIT", "ROLLBACK", "SAVEPOINT a", "RELEASE a", "ROLLBACK TO a", "SET TRANSACTION READ ONLY")
    both.query("SET LOCAL lock_timeout = 1", "SET CONSTRAINTS ALL DEFERRED", "COMMIT AND CHAIN", insert(4))
    assert both.query("BEGIN", "BEGIN") == ["N WARNING 25001", "C BEGIN", "Z T"]
    both.query("RELEASE a", "ROLLBACK TO a", "COMMIT")


@pytest.mark.parametrize("mistake", [DUPLICATE, "SELEC", "SELECT 1 / (id - id) FROM t", "SET nothing = 1", "EXECUTE a"])
def test_a_failed_transaction_accepts_only_its_end(both, other, mistake):
    both.query("BEGIN", insert(4), LOCK)
    for client in (both.ours, both.theirs):
        assert summaries(client.query(mistake))[-1] == "Z E"
    assert both.query(ALL) == ["E ERROR 25P02", "Z E"]
    both.query("", "BEGIN", "SAVEPOINT a", "SHOW TimeZone", "DROP TABLE t")
    both.run(ALL)
    both.sync()
    # Its locks are free before it ends.
    other.execute("SET lock_timeout = '10s'; UPDATE t SET v = 'a' WHERE id = 1")
    both.run("COMMIT")
    assert both.sync()[-2:] == ["C ROLLBACK", "Z I"]
    assert keys(other) == [1, 2, 3]


@pytest.mark.parametrize(
    "statements",
    [
        [insert(4), "COMMIT", insert(5), DUPLICATE],
        [insert(4), "ROLLBACK", insert(5)],
        [insert(4), "BEGIN", insert(5)],
        ["BEGIN", insert(4), "COMMIT", insert(5), DUPLICATE],
        ["BEGIN", insert(4), DUPLICATE, "ROLLBACK"],
        [insert(4), "SAVEPOINT a"],
        ["SET application_name = 'undone'", DUPLICATE],
        ["SET application_name = 'kept'", insert(4)],
    ],
    ids=lambda statements: " ".join(text.split()[0] for text in statements),
)
@pytest.mark.parametrize("is_pipeline", [False, True], ids=["query", "pipeline"])
def test_implicit_transactions_mix_with_explicit_ones(both, statements, is_pipeline):
    if is_pipeline:
        for text in statements:
            both.run(text)
        both.sync()
    else:
        both.query("; ".join(statements))
    both.query("ROLLBACK", ALL, "SHOW application_name")


def test_savepoints_undo_rows_settings_and_errors(both, other):
    both.query("BEGIN", insert(4), "SAVEPOINT a", insert(5), "SET application_name = 'a'", "SAVEPOINT b", insert(6))
    both.query(DUPLICATE, "RELEASE b", "ROLLBACK TO b", ALL, "ROLLBACK TO SAVEPOINT a", ALL, "RELEASE b")
    both.query("ROLLBACK TO a", 'SAVEPOINT "A"', "SAVEPOINT a", insert(7), "RELEASE a", ALL, "ROLLBACK TO a")
    both.query(insert(8), "SELEC", "ROLLBACK TO a", insert(9), "COMMIT", "SHOW application_name")
    assert keys(other) == [1, 2, 3, 4, 9]


def test_modes_are_obeyed_and_shown(both):
    shown = "SHOW transaction_isolation; SHOW transaction_read_only"
    both.query("BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY", shown, ALL)
    assert both.query(insert(4)) == ["E ERROR 25006", "Z E"]
    both.query("ROLLBACK", shown, "BEGIN", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", shown, ALL)
    both.query("SET TRANSACTION READ ONLY", shown, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "ROLLBACK")
    both.query(f"SET TRANSACTION READ ONLY; {insert(4)}", "SET default_transaction_read_only = on", insert(4))
    both.query("DROP TABLE t", f"BEGIN READ WRITE; {insert(4)}; COMMIT", ALL)


def test_a_chained_transaction_keeps_the_modes(both):
    both.query("BEGIN ISOLATION LEVEL REPEATABLE READ", insert(4), "COMMIT AND CHAIN", "SHOW transaction_isolation")
    both.query(insert(5), "ROLLBACK WORK AND CHAIN", DUPLICATE)
    assert both.query("COMMIT AND CHAIN") == ["C ROLLBACK", "Z T"]
    both.query("SHOW transaction_isolation", ALL, "COMMIT AND NO CHAIN")


def test_a_conflict_is_a_serialization_failure(conn, other):
    conn.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    assert keys(conn) == [1, 2, 3]
    other.execute(f"{LOCK}; {insert(4)}")
    assert keys(conn) == [1, 2, 3]
    with pytest.raises(psycopg.errors.SerializationFailure):
        conn.execute("UPDATE t SET v = 'late' WHERE id = 1")


def test_a_commit_that_fails_ends_the_transaction(both):
    both.query("CREATE TABLE child (id INT PRIMARY KEY, parent INT REFERENCES t DEFERRABLE INITIALLY DEFERRED)")
    orphan = "INSERT INTO child VALUES (1, 99)"
    assert both.query("BEGIN", "SET application_name = 'a'", orphan, "COMMIT")[0] == "E ERROR 23503"
    both.query(f"{insert(4)}; {orphan}")
    both.run(insert(4))
    both.run(orphan)
    both.sync()
    both.query(ALL, "DROP TABLE child")


@pytest.mark.parametrize("prepare", [False, True], ids=["query", "prepared"])
def test_an_ordinary_error_never_follows_a_commit(both, other, prepare):
    # The engine computes the sum with 64 bits, and only its conversion for the client fails.
    with pytest.raises(psycopg.Error) as raised:
        other.execute(f"{insert(4)} RETURNING 2147483647 + 1", prepare=prepare)
    assert (raised.value.sqlstate, keys(other)) in [("40003", [1, 2, 3, 4]), ("22003", [1, 2, 3])]


def test_a_schema_change_commits_first_and_the_block_goes_on(both, other):
    both.ours.query(pg.COMMIT_BEFORE_DDL)
    client = both.ours
    client.query(f"BEGIN; {insert(4)}; SAVEPOINT a")
    answer = summaries(client.query("CREATE TABLE made (id INT PRIMARY KEY)"))
    assert answer == ["N NOTICE 00000", "C CREATE TABLE", "Z T"]
    assert keys(other) == [1, 2, 3, 4]
    assert summaries(client.query(f"{insert(5)}; ROLLBACK TO a; INSERT INTO made VALUES (1); {insert(6)}"))[-1] == "Z T"
    client.query("ROLLBACK")
    assert (keys(other), value(other, "SELECT count(*) FROM made")) == ([1, 2, 3, 4], 0)
    assert summaries(client.query(f"{insert(5)}; DROP TABLE made; {DUPLICATE}"))[-2] == "E ERROR 23505"
    assert keys(other) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize(("first", "sqlstate", "kept"), [(insert(4), "40003", [4]), (ALL, "40001", [])])
def test_a_conflict_asks_for_no_retry_once_a_schema_change_has_committed_writes(conn, other, first, sqlstate, kept):
    conn.execute(pg.COMMIT_BEFORE_DDL)
    conn.execute(f"BEGIN ISOLATION LEVEL REPEATABLE READ; {first}; DROP TABLE IF EXISTS absent; {ALL}")
    other.execute(LOCK)
    with pytest.raises(psycopg.Error) as raised:
        conn.execute("UPDATE t SET v = 'late' WHERE id = 1")
    conn.execute("ROLLBACK")
    assert (raised.value.sqlstate, keys(other)) == (sqlstate, [1, 2, 3, *kept])


def test_a_setting_refuses_a_change_of_a_global_table_in_a_transaction(both, other):
    client, create = both.ours, "CREATE TABLE refused (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY"
    client.query("SET picodata.autocommit_before_ddl = off")
    assert summaries(client.query(f"BEGIN; {insert(4)}; {create}"))[-2:] == ["E ERROR 25001", "Z E"]
    client.query("COMMIT")
    assert summaries(client.query(f"{insert(4)}; {create}"))[-2:] == ["E ERROR 25001", "Z I"]
    assert keys(other) == [1, 2, 3]
    assert summaries(client.query(create)) == ["C CREATE TABLE", "Z I"]


def test_statement_timeout_and_lock_timeout_end_a_statement(both, other):
    both.query("SET statement_timeout = 200")
    for client in (both.ours, both.theirs):
        assert summaries(client.query("SELECT pg_sleep(600)"))[-2:] == ["E ERROR 57014", "Z I"]
    both.query("RESET statement_timeout", "BEGIN", LOCK)
    for setting, sqlstate in (("lock_timeout", "55P03"), ("statement_timeout", "57014")):
        for text in (f"BEGIN; {LOCK}", LOCK):
            other.execute(f"RESET ALL; SET {setting} = 200")
            with pytest.raises(psycopg.Error) as raised:
                other.execute(text)
            assert raised.value.sqlstate == sqlstate, (text, raised.value)
            other.execute("ROLLBACK")


def test_idle_timeouts_close_the_connection(both, other, pg_cluster):
    both.query("SET idle_in_transaction_session_timeout = 100", ALL)
    both.ours.query(f"BEGIN; {LOCK}")
    assert both.ours.fatal_error()["C"] == "25P03"
    assert value(other, "SELECT v FROM t WHERE id = 1 FOR UPDATE") == "a"
    with pg.RawClient.logged_in(pg_cluster[0], options="-c idle_session_timeout=100") as client:
        assert client.fatal_error()["C"] == "57P05"


def test_a_client_that_vanishes_releases_its_locks(both, other, conn):
    both.query("BEGIN", LOCK, insert(4))
    waiting = Background(other, "UPDATE t SET v = v || '!' WHERE id = 1", conn, "transactionid")
    both.close()
    waiting.result()
    assert (value(conn, "SELECT v FROM t WHERE id = 1"), keys(conn)) == ("a!", [1, 2, 3])


def test_a_client_that_vanishes_in_a_statement_does_not_commit(both, conn, pg_cluster):
    client, listed = both.ours, "SELECT state FROM pg_stat_activity WHERE pid = %s"
    client.send("Q", pg.string(f"{insert(4)}; SELECT pg_sleep(600)"))
    wait_until(lambda: "SELECT pg_sleep(600)" in str(pg_cluster[0].call("queries")), "the sleep")
    client.close()
    wait_until(lambda: not conn.execute(listed, [client.pid]).fetchall(), "the end of the session")
    conn.execute(insert(4))
    assert keys(conn) == [1, 2, 3, 4]


def test_read_uncommitted_and_deferrable_are_shown(both):
    shown = "SHOW transaction_isolation; SHOW transaction_deferrable"
    both.query("BEGIN ISOLATION LEVEL READ UNCOMMITTED, DEFERRABLE", shown, ALL, "COMMIT AND CHAIN", shown)
    both.query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED NOT DEFERRABLE", shown, "COMMIT", shown)
    both.query(
        "BEGIN", "SET transaction_isolation = 'read uncommitted'", "SET transaction_deferrable = on", shown, "END"
    )
    both.query("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ UNCOMMITTED, DEFERRABLE", shown)
    both.query("BEGIN ISOLATION LEVEL SERIALIZABLE", shown, "COMMIT", "RESET ALL", shown)
