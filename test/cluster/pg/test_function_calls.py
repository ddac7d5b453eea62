"""Calls of interpreted functions from queries: under contention, without free slots, and across privileges."""

import concurrent.futures

import psycopg
import pytest

from harness import pg
from harness.settings import changed_settings
from pg.waits import Background, value

PASSWORD = "a long password"
DEFINITIONS = [
    "CREATE TABLE counters (id INT PRIMARY KEY, n INT)",
    "CREATE TABLE watched (id INT PRIMARY KEY, n INT)",
    "CREATE TABLE calls (id BIGSERIAL PRIMARY KEY, seen INT)",
    "CREATE TABLE wanted (id INT PRIMARY KEY)",
    "INSERT INTO wanted VALUES (1), (2)",
    """CREATE FUNCTION bump(old INT) RETURNS INT LANGUAGE plpgsql AS
    $$ BEGIN INSERT INTO calls (seen) VALUES (old); RETURN old + 1; END $$""",
    "CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$",
    "CREATE TRIGGER pass BEFORE UPDATE ON watched FOR EACH ROW EXECUTE FUNCTION pass()",
]


@pytest.fixture(scope="module")
def db(pg_cluster):
    for statement in [*DEFINITIONS, f"CREATE USER clerk PASSWORD '{PASSWORD}'"]:
        pg_cluster[0].sql(statement)
    return pg_cluster[0]


@pytest.fixture(autouse=True)
def first_rows(db):
    db.sql("DELETE FROM calls")
    for table in ("counters", "watched"):
        db.sql(f"INSERT INTO {table} VALUES (1, 0), (2, 100) ON CONFLICT (id) DO UPDATE SET n = excluded.n")


def column(connection, text):
    return sorted(row[0] for row in connection.execute(text))


@pytest.mark.parametrize("table", ["counters", "watched"])
@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE {} SET n = bump(n)",
        "UPDATE {} SET n = bump(n) WHERE id IN (SELECT id FROM wanted)",
        "UPDATE {} SET n = n + 1 WHERE id IN (SELECT id FROM wanted) RETURNING bump(n - 1)",
        "WITH changed AS (UPDATE {} SET n = bump(n) RETURNING id) SELECT count(*) FROM changed",
        "INSERT INTO {0} VALUES (1, 0), (2, 0) ON CONFLICT (id) DO UPDATE SET n = bump({0}.n)",
        "DO $$ BEGIN UPDATE {} SET n = bump(n); END $$",
        "SELECT bump(n) FROM {} FOR UPDATE",
        "SELECT bump(n) FROM {} WHERE id IN (SELECT id FROM wanted) FOR UPDATE",
    ],
)
def test_a_statement_that_waits_for_a_row_keeps_one_call_for_each_row(pg_cluster, conn, table, statement):
    with pg.connect(pg_cluster[1]) as holder, pg.connect(pg_cluster[0]) as observer:
        holder.execute(f"BEGIN; UPDATE {table} SET n = 10 WHERE id = 1")
        conn.execute("BEGIN; SELECT bump(-1)")
        waiting = Background(conn, statement.format(table), observer, "transactionid")
        holder.execute("COMMIT")
        waiting.result()
    conn.execute("COMMIT")
    assert column(conn, "SELECT seen FROM calls") == [-1, 10, 100]
    assert column(conn, f"SELECT n FROM {table}") == ([10, 100] if statement.startswith("SELECT") else [11, 101])


@pytest.mark.parametrize("table", ["counters", "watched"])
def test_concurrent_updates_neither_repeat_nor_lose_writes_with_one_slot(pg_cluster, db, conn, table):
    clients, rounds = 4, 5

    def increment(client):
        with pg.connect(pg_cluster[client % 2]) as connection:
            for _ in range(rounds):
                connection.execute(f"UPDATE {table} SET n = bump(n) WHERE id = 1")

    with changed_settings(db, sql_concurrent_max=1), concurrent.futures.ThreadPoolExecutor(clients) as pool:
        list(pool.map(increment, range(clients)))
    assert value(conn, f"SELECT n FROM {table} WHERE id = 1") == clients * rounds
    assert column(conn, "SELECT seen FROM calls") == list(range(clients * rounds))


def test_a_function_that_waits_holds_no_slot_and_can_be_cancelled(db, conn):
    conn.execute("""CREATE FUNCTION locked(wanted_id INT) RETURNS INT LANGUAGE plpgsql AS
        $$ BEGIN PERFORM bump(0); RETURN (SELECT n FROM counters WHERE id = wanted_id FOR UPDATE); END $$""")
    with changed_settings(db, sql_concurrent_max=1), pg.connect(db) as holder, pg.connect(db) as observer:
        holder.execute("BEGIN; UPDATE counters SET n = 1")
        waiting = Background(conn, "SELECT sum(locked(id)) FROM wanted", observer, "transactionid")
        assert value(observer, "SELECT sum(bump(id)) FROM wanted") == 5
        assert value(observer, "SELECT pg_cancel_backend(%s)", waiting.pid)
        assert waiting.sqlstate() == "57014"
    assert column(conn, "SELECT seen FROM calls") == [1, 2]


def test_a_function_that_changes_the_row_of_its_statement_fails_without_effect(conn):
    conn.execute("""CREATE FUNCTION meddle() RETURNS INT LANGUAGE plpgsql AS
        $$ BEGIN PERFORM bump(0); UPDATE counters SET n = n + 5; RETURN 1; END $$""")
    with pytest.raises(psycopg.errors.SerializationFailure):
        conn.execute("UPDATE counters SET n = n + meddle() WHERE id = 1")
    assert (column(conn, "SELECT n FROM counters"), column(conn, "SELECT seen FROM calls")) == ([0, 100], [])


@pytest.mark.parametrize("volatility", ["VOLATILE", "IMMUTABLE"])
def test_a_function_sees_no_row_that_a_security_barrier_hides(db, conn, volatility):
    conn.execute(f"""CREATE OR REPLACE FUNCTION show(n INT) RETURNS BOOLEAN LANGUAGE plpgsql {volatility} AS
        $$ BEGIN RAISE NOTICE '%', n; RETURN true; END $$""")
    conn.execute("""CREATE OR REPLACE FUNCTION is_small(n INT) RETURNS BOOLEAN LANGUAGE plpgsql STABLE AS
        $$ BEGIN RETURN n < 50; END $$""")
    conn.execute("GRANT EXECUTE ON FUNCTION show TO clerk; GRANT EXECUTE ON FUNCTION is_small TO clerk")
    for condition in ["n < 50", "is_small(n)", "id IN (SELECT min(id) FROM wanted)"]:
        conn.execute(f"CREATE VIEW small WITH (security_barrier) AS SELECT * FROM counters WHERE {condition}")
        conn.execute("GRANT SELECT ON small TO clerk")
        with pg.connect(db, user="clerk", password=PASSWORD) as clerk:
            shown = []
            clerk.add_notice_handler(lambda notice, shown=shown: shown.append(notice.message_primary))
            assert (column(clerk, "SELECT id FROM small WHERE show(n)"), shown) == ([1], ["0"]), condition
        conn.execute("DROP VIEW small")


def test_the_functions_that_a_security_definer_calls_run_as_its_owner(db, conn):
    definer = "RETURNS BIGINT LANGUAGE sql SECURITY DEFINER"
    for statement in [
        "CREATE FUNCTION numbers() RETURNS SETOF INT LANGUAGE sql AS 'SELECT n FROM counters'",
        "CREATE VIEW listed AS SELECT numbers() AS n",
        f"CREATE FUNCTION direct() {definer} AS 'SELECT bump(1)'",
        f"CREATE FUNCTION numbered() {definer} AS 'SELECT max(ordinality) FROM numbers() WITH ORDINALITY'",
        f"CREATE FUNCTION through_view() {definer} AS 'SELECT count(*) FROM listed'",
        "CREATE FUNCTION echo(n INT) RETURNS INT LANGUAGE sql SECURITY DEFINER AS 'SELECT n'",
        *(f"GRANT EXECUTE ON FUNCTION {it} TO clerk" for it in ["direct", "numbered", "through_view", "echo", "bump"]),
    ]:
        conn.execute(statement)
    with pg.connect(db, user="clerk", password=PASSWORD) as clerk:
        assert clerk.execute("SELECT direct(), numbered(), through_view()").fetchall() == [(2, 2, 2)]
        for text in ["SELECT echo(bump(1))", "SELECT direct(), bump(1)", "SELECT * FROM numbers() WITH ORDINALITY"]:
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                clerk.execute(text)
    assert column(conn, "SELECT seen FROM calls") == [1]
