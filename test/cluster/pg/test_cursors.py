"""Portals with row limits, cursors, and results that are streamed. `both` compares each answer with PostgreSQL's."""

import psycopg
import pytest

from harness import pg
from harness.waiting import wait_until
from pg.conversation import summaries
from pg.waits import value

pytestmark = pytest.mark.default_timers

ALL = "SELECT id, v FROM t ORDER BY id"
# Its 20 MB are more than all buffers between a storage and the client.
ROWS, WIDTH = 20_000, 1_000
LARGE = "SELECT id, v FROM large"
ENDLESS = "SELECT n, repeat('x', 100) FROM generate_series(1, 1000000000000) AS s (n)"


@pytest.fixture(scope="module")
def large(pg_cluster):
    db = pg_cluster[0]
    db.sql("CREATE TABLE large (id INT PRIMARY KEY, v TEXT)")
    db.sql(f"INSERT INTO large SELECT n, repeat('x', {WIDTH}) FROM generate_series(1, {ROWS}) AS s (n)", timeout=60)


def work(cluster):
    """The number of queries, fragments, scans and read views in the cluster."""
    listed = cluster[0].call("queries")
    parts = [instance[name] for instance in listed["instances"] for name in ("fragments", "scans", "moments")]
    return len(listed["queries"]) + sum(parts)


def wait_until_no_work(cluster):
    wait_until(lambda: work(cluster) == 0, "the end of all queries")


def declare(connection, query, options=""):
    """Declares the cursor c, and returns its first ten rows."""
    connection.execute(f"DECLARE c CURSOR {options} FOR {query}")
    return connection.execute("FETCH 10 FROM c").fetchall()


def test_a_portal_is_suspended_at_its_row_limit(both):
    both.parse(ALL, "s")
    for limits in ([2, 2, 2], [3, 3], [1, 0], [-1]):
        both.bind([], "s")
        for rows_max in limits:
            both.execute(rows_max=rows_max)
        both.sync()
    both.bind([], "s", "p")
    both.execute("p", 1)
    assert both.sync() == ["2", "D 1 a", "s", "Z I"]
    both.execute("p", 1)
    assert both.sync() == ["E ERROR 34000", "Z I"]


def test_portals_last_until_the_end_of_their_transaction(both):
    both.query("BEGIN")
    both.parse(ALL, "s")
    for portal in "pqpq":
        if portal not in str(both.query("SELECT name FROM pg_cursors WHERE name <> '' ORDER BY 1")[1:-2]):
            both.bind([], "s", portal)
        both.execute(portal, 1)
        both.describe("P", portal)
        both.sync()
    both.close_object("P", "q")
    both.sync()
    assert both.query("DELETE FROM t", "FETCH p")[1] == "D 3 c"
    both.query("COMMIT", "FETCH p")


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK", "COMMIT AND CHAIN", "ROLLBACK TO a"])
def test_a_portal_that_ends_its_own_transaction_or_savepoint_frees_its_name(both, end):
    both.query("BEGIN; SAVEPOINT a")
    for text in (end, ALL):
        both.parse(text)
        both.bind([], "", "p")
        both.execute("p")
    assert both.sync()[-2] == "C SELECT 3"


def test_a_cursor_moves_forward(both):
    both.query("BEGIN", "DECLARE c NO SCROLL CURSOR FOR SELECT n::int FROM generate_series(1, 20) AS s (n)")
    assert both.query("FETCH 0 c", "MOVE 0 c", "FETCH c") == ["T n:23", "D 1", "C FETCH 1", "Z T"]
    both.query("FETCH NEXT FROM c", "FETCH 2 IN c", "MOVE 2 c", "MOVE 0 c", "FETCH RELATIVE 2 c", "FETCH FORWARD c")
    both.query("FETCH ABSOLUTE 12 c", "MOVE ABSOLUTE 14 c", "SAVEPOINT a", "FETCH ALL c", "FETCH c", "MOVE ALL c")
    both.query("FETCH PRIOR c", "ROLLBACK")


def test_a_cursor_has_the_rows_of_its_declaration(both):
    both.query("BEGIN", "INSERT INTO t VALUES (4, 'd')", f"DECLARE c CURSOR FOR {ALL}", "DELETE FROM t")
    assert both.query("FETCH ALL c")[-2] == "C FETCH 4"


def test_cursors_end_with_their_savepoint_or_transaction_unless_held(both):
    listed = "SELECT name, statement, is_holdable, is_binary FROM pg_cursors ORDER BY name"
    both.query(f"DECLARE c CURSOR FOR {ALL}", f"DECLARE c CURSOR FOR {ALL}; FETCH c", "FETCH c", "CLOSE c")
    both.query("BEGIN", f"DECLARE c CURSOR FOR {ALL}", f"DECLARE h BINARY CURSOR WITH HOLD FOR {ALL}", "SAVEPOINT a")
    both.query(f"DECLARE d CURSOR FOR {ALL}", "FETCH c", listed, f"DECLARE c CURSOR FOR {ALL}", "FETCH c")
    both.query("ROLLBACK TO a", "FETCH c", "FETCH d", "ROLLBACK TO a", "FETCH h", "COMMIT", listed, "FETCH c")
    assert both.query("BEGIN", "FETCH h", "ROLLBACK", "FETCH h")[-2] == "C FETCH 1"
    both.query("BEGIN", f"DECLARE undone CURSOR WITH HOLD FOR {ALL}", "ROLLBACK", listed, "CLOSE ALL", listed)


def test_a_cursor_takes_parameters_and_the_formats_of_bind(both):
    both.query("BEGIN")
    both.run("DECLARE c CURSOR FOR SELECT id FROM t WHERE id > $1 ORDER BY id", "1")
    both.describe("P", "c")
    both.parse("FETCH 1 c")
    both.describe("S")
    both.bind(result_formats=[1])
    both.describe()
    both.execute()
    both.execute("c")
    assert both.sync()[-3:] == ["D 3", "C SELECT 1", "Z T"]


def test_a_cursor_cannot_scroll(conn):
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="SCROLL"):
        conn.execute("DECLARE c SCROLL CURSOR WITH HOLD FOR SELECT 1")


@pytest.mark.parametrize("is_binary", [False, True])
def test_a_large_result_arrives_whole(large, conn, is_binary):
    rows = conn.execute(LARGE, binary=is_binary).fetchall()
    assert sorted(rows) == [(key, "x" * WIDTH) for key in range(1, ROWS + 1)]


def test_a_paused_query_does_not_see_later_changes(large, conn, pg_cluster):
    conn.execute("BEGIN")
    rows = declare(conn, LARGE)
    assert work(pg_cluster) > 0
    pg_cluster[1].sql("UPDATE large SET v = 'y' WHERE id % 100 = 0")
    rows += conn.execute("FETCH 5000 FROM c").fetchall()
    # From here on the rows come from a temporary file.
    conn.execute("DELETE FROM large WHERE id % 100 = 1")
    wait_until_no_work(pg_cluster)
    rows += conn.execute("FETCH ALL FROM c").fetchall()
    conn.execute("ROLLBACK")
    pg_cluster[1].sql(f"UPDATE large SET v = repeat('x', {WIDTH}) WHERE id % 100 = 0")
    assert sorted(rows) == [(key, "x" * WIDTH) for key in range(1, ROWS + 1)]


def test_a_held_cursor_keeps_no_query_running(large, conn, pg_cluster):
    declare(conn, LARGE, "WITH HOLD")
    wait_until_no_work(pg_cluster)
    assert conn.execute("MOVE ALL IN c").statusmessage == f"MOVE {ROWS - 10}"


@pytest.mark.parametrize("end", ["CLOSE c", "COMMIT", "ROLLBACK", "ROLLBACK TO a", None])
@pytest.mark.parametrize("query", [LARGE, ENDLESS], ids=["table", "endless"])
def test_a_query_ends_with_its_cursor(large, both, conn, pg_cluster, query, end):
    conn.execute("BEGIN; INSERT INTO t VALUES (4, 'd'); SAVEPOINT a")
    assert len(declare(conn, query)) == 10
    if end:
        conn.execute(end)
        wait_until_no_work(pg_cluster)
        conn.execute("COMMIT")
    conn.close()
    wait_until_no_work(pg_cluster)
    assert ("D 4 d" in summaries(both.ours.query(ALL))) == (end not in ("ROLLBACK", None))


def test_a_query_that_outlives_an_error_ends_with_its_client(conn, pg_cluster):
    # After its first rows it finds no more, so no limit on its temporary file ends it.
    sparse = f"{ENDLESS} WHERE n % 1000000000000 < 100000"
    with pg.RawClient.logged_in(pg_cluster[0]) as client:
        client.query("BEGIN")
        client.parse(sparse)
        client.bind(portal="p")
        client.query("SAVEPOINT a")
        client.execute("p", 1)
        client.sync()
        assert summaries(client.until_ready())[-2:] == ["s", "Z T"]
        client.send("Q", pg.string("CLOSE nothing"))
        listed = "SELECT query FROM pg_stat_activity WHERE pid = %s"
        wait_until(lambda: value(conn, listed, client.pid) == "CLOSE nothing", "the error")
    wait_until_no_work(pg_cluster)


def test_the_timeout_applies_to_each_fetch_and_not_to_the_pauses(conn, pg_cluster):
    conn.execute("BEGIN; SET LOCAL statement_timeout = '1s'")
    declare(conn, ENDLESS)
    wait_until(lambda: pg_cluster[0].call("queries")["queries"][0]["seconds"] > 1.1, "the timeout to pass")
    assert conn.execute("MOVE 5000 IN c").statusmessage == "MOVE 5000"
    with pytest.raises(psycopg.errors.QueryCanceled, match="statement timeout"):
        conn.execute("MOVE ALL IN c")
    wait_until_no_work(pg_cluster)


def test_the_timeout_applies_while_an_open_cursor_is_read_to_its_end(conn, pg_cluster):
    conn.execute("BEGIN; SET LOCAL statement_timeout = '1s'")
    declare(conn, ENDLESS)
    with pytest.raises(psycopg.errors.QueryCanceled, match="statement timeout"):
        conn.execute("SELECT 1")
    wait_until_no_work(pg_cluster)


def test_an_error_follows_the_rows_that_were_sent(conn, pg_cluster):
    failing = "SELECT repeat('x', 100), 1 / (n - 50000) FROM generate_series(1, 100000) AS s (n)"
    with pg.RawClient.logged_in(pg_cluster[0]) as client:
        answer = summaries(client.query(f"BEGIN; {failing}"))
        assert answer[-2:] == ["E ERROR 22012", "Z E"] and answer[-3].startswith("D ")
    conn.execute("BEGIN")
    declare(conn, failing)
    with pytest.raises(psycopg.errors.DivisionByZero):
        conn.execute("FETCH ALL FROM c")


def test_a_client_that_does_not_read_pauses_only_its_own_query(conn, pg_cluster):
    instance = pg_cluster[0]
    before = instance.resident_bytes()
    with pg.RawClient.logged_in(instance) as client:
        client.send("Q", pg.string(ENDLESS))
        assert [client.receive().type for _ in range(2)] == ["T", "D"]
        # The query is paused once it has used no processor time for a while.
        used_s = [0.0]

        def is_paused():
            used_s.append(instance.cpu_s())
            return len(used_s) > 10 and used_s[-1] - used_s[-10] < 0.05

        wait_until(is_paused, "the query to pause")
        assert instance.resident_bytes() - before < 64 << 20
        assert value(conn, "SELECT count(*) FROM generate_series(1, 10000)") == 10_000
        assert [int(client.receive().values[0]) for _ in range(50_000)] == list(range(2, 50_002))
    wait_until_no_work(pg_cluster)


def test_a_storage_ends_the_queries_of_an_instance_that_has_died(large, pg_cluster):
    router, storage = pg_cluster
    connection = pg.connect(router)
    connection.execute("BEGIN")
    declare(connection, "SELECT a.id, a.v FROM large AS a UNION ALL SELECT b.id, b.v FROM large AS b")
    assert work(pg_cluster) > 0
    router.kill()
    connection.close()
    router.start()
    pg.wait_ready(router)
    wait_until_no_work([storage])
