"""Routines run within their caller's transaction, with their own privileges, settings and notices."""

import psycopg
import pytest

from harness import pg
from harness.errors import expect_error
from harness.programs import deploy
from harness.waiting import wait_until
from pg.waits import Background, value

ADD = """CREATE FUNCTION add(n INT) RETURNS INT LANGUAGE plpgsql AS
    $$ BEGIN INSERT INTO items VALUES (n, 0); RETURN n; END $$"""
ADD_CHECK = """DO $$ BEGIN
    IF NOT EXISTS (SELECT 1 FROM pg_catalog.pg_constraint WHERE conname = '{0}') THEN
        ALTER TABLE items ADD CONSTRAINT {0} CHECK (v >= 0);
    END IF; END $$"""
ENDLESS = "DO $$ BEGIN PERFORM add(1); LOOP END LOOP; END $$"


@pytest.fixture(scope="module")
def db(pg_cluster):
    pg_cluster[0].sql("CREATE TABLE items (id INT PRIMARY KEY, v INT)")
    pg_cluster[0].sql("CREATE TABLE parts (id INT PRIMARY KEY, item INT REFERENCES items, CHECK (id > 0))")
    pg_cluster[0].sql(ADD)
    return pg_cluster[0]


@pytest.fixture(autouse=True)
def empty_tables(db):
    db.sql("DELETE FROM parts")
    db.sql("DELETE FROM items")


@pytest.fixture
def other(pg_cluster):
    with pg.connect(pg_cluster[1]) as connection:
        yield connection


def ids(connection):
    return [row[0] for row in connection.execute("SELECT id FROM items ORDER BY id")]


def sqlstate_of(connection, text):
    with pytest.raises(psycopg.Error) as raised:
        connection.execute(text)
    return raised.value.sqlstate


def collect_notices(connection):
    notices = []
    connection.add_notice_handler(
        lambda it: notices.append((it.severity, it.message_primary, it.message_detail, it.message_hint))
    )
    return notices


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_the_writes_of_a_function_belong_to_the_transaction_but_not_to_its_query(conn, other, level):
    conn.execute(f"BEGIN ISOLATION LEVEL {level}")
    conn.execute("SELECT add(n) FROM generate_series(1, 10) AS s (n)")
    assert value(conn, "SELECT count(*) FROM add(11), items") == 10
    assert (len(ids(conn)), ids(other)) == (11, [])
    conn.execute("COMMIT")
    assert len(ids(other)) == 11


def test_a_read_only_transaction_refuses_a_function_that_writes(conn):
    conn.execute("BEGIN READ ONLY")
    assert sqlstate_of(conn, "SELECT add(1)") == "25006"
    conn.execute("ROLLBACK")


@pytest.mark.parametrize(
    ("statement", "condition"),
    [
        ("INSERT INTO items VALUES (2, 0)", "unique_violation"),
        ("INSERT INTO parts VALUES (1, 99)", "foreign_key_violation"),
        ("INSERT INTO parts VALUES (0, 2)", "check_violation"),
        ("PERFORM 1 FROM items WHERE id = 1 FOR UPDATE NOWAIT", "lock_not_available"),
        ("SET LOCAL lock_timeout = 20; DELETE FROM items WHERE id = 1", "lock_not_available"),
    ],
)
def test_a_caught_error_leaves_the_transaction_usable(conn, other, statement, condition):
    conn.execute("SELECT add(1), add(5)")
    other.execute("BEGIN; SELECT * FROM items WHERE id = 1 FOR UPDATE")
    conn.execute("BEGIN")
    conn.execute(f"""DO $$ BEGIN PERFORM add(2);
        BEGIN PERFORM add(3); DELETE FROM items WHERE id = 5; {statement};
        EXCEPTION WHEN {condition} THEN PERFORM add(4); END; END $$""")
    other.execute("SELECT * FROM items WHERE id = 5 FOR UPDATE NOWAIT; ROLLBACK")
    assert value(conn, "SHOW lock_timeout") == "0"
    conn.execute("COMMIT")
    assert ids(other) == [1, 2, 4, 5]


def test_a_statement_that_waits_for_a_row_keeps_the_writes_of_one_pass(conn, other, db):
    conn.execute("INSERT INTO items VALUES (1, 0)")
    other.execute("BEGIN; UPDATE items SET v = 1 WHERE id = 1")
    with pg.connect(db) as observer:
        update = Background(conn, "UPDATE items SET v = v + add(7) WHERE id = 1", observer, "transactionid")
    other.execute("COMMIT")
    update.result()
    assert conn.execute("SELECT id, v FROM items ORDER BY id").fetchall() == [(1, 8), (7, 0)]


def test_commit_needs_a_call_outside_a_transaction(conn, db):
    block = "DO $$ BEGIN FOR n IN 1..6 LOOP PERFORM add(n); END LOOP; COMMIT; PERFORM add(7); PERFORM add(1); END $$"
    conn.execute("BEGIN")
    assert sqlstate_of(conn, block) == "2D000"
    conn.execute("ROLLBACK")
    conn.execute("SET default_transaction_isolation = serializable")
    assert (sqlstate_of(conn, block), ids(conn)) == ("23505", [1, 2, 3, 4, 5, 6])
    db.sql("DELETE FROM items")
    expect_error("DUPLICATE_KEY", db.sql, block)
    assert len(ids(conn)) == 6


@pytest.mark.parametrize("level", ["READ COMMITTED", "SERIALIZABLE"])
def test_a_schema_change_in_a_block_commits_first_and_keeps_savepoints(conn, other, level):
    conn.execute(pg.COMMIT_BEFORE_DDL)
    notices, block = collect_notices(conn), ADD_CHECK.format("not_negative")
    conn.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT add(1); SAVEPOINT s; SELECT add(2)")
    for _ in range(2):
        conn.execute(block)
    assert ([notice[0] for notice in notices], ids(other)) == (["NOTICE"], [1, 2])
    assert sqlstate_of(conn, "SELECT add(3); INSERT INTO items VALUES (4, -1)") == "23514"
    conn.execute("ROLLBACK TO s; SELECT add(5); COMMIT")
    assert ids(other) == [1, 2, 5]
    conn.execute("ALTER TABLE items DROP CONSTRAINT not_negative")
    conn.execute("SET picodata.autocommit_before_ddl = off; BEGIN")
    conn.execute(f"SELECT add(6); {block}; ROLLBACK; INSERT INTO items VALUES (4, -1)")
    assert ids(other) == [1, 2, 4, 5]


def test_the_transaction_of_a_handle_goes_on_after_a_schema_change_in_a_block(conn, db):
    handle = db.call("sql", "BEGIN")["transaction"]
    for text in ["SELECT add(1)", ADD_CHECK.format("of_handle"), "SELECT add(2)", "ROLLBACK"]:
        db.sql(text, transaction=handle)
    assert ids(conn) == [1]


def test_a_migration_runs_blocks_and_functions(conn, db):
    steps = [ADD_CHECK.format("of_role"), "DO $$ BEGIN PERFORM add(1); PERFORM add(2); END $$", "SELECT add(3)"]
    deploy(db, "blocks", more={"migrations/001_items.sql": ";\n".join(steps)})
    assert ids(conn) == [1, 2, 3]
    assert value(conn, "SELECT count(*) FROM pg_constraint WHERE conname = 'of_role'") == 1


def test_an_endless_loop_ends_with_a_timeout_or_a_cancel_request(conn, other, db):
    expect_error("TIMEOUT", db.sql, ENDLESS, timeout=0.3)
    loop = Background(conn, ENDLESS, other)
    assert value(other, "SELECT pg_cancel_backend(%s)", loop.pid)
    assert loop.sqlstate() == "57014"
    conn.execute("SET statement_timeout = 300")
    assert sqlstate_of(conn, ENDLESS) == "57014"
    assert ids(other) == []


def test_notices_have_their_levels_and_fields(conn, db):
    block = """DO $$ BEGIN RAISE DEBUG 'd'; RAISE INFO 'i'; RAISE NOTICE 'n';
        RAISE WARNING 'low on %', 'paper' USING DETAIL = 'tray 2', HINT = 'refill'; END $$"""
    notices = collect_notices(conn)
    for level, expected in [("debug1", "DINW"), ("notice", "INW"), ("error", "I"), ("warning", "IW")]:
        conn.execute(f"SET client_min_messages = {level}")
        notices.clear()
        conn.execute(block)
        assert "".join(notice[0][0] for notice in notices) == expected
    assert notices[-1] == ("WARNING", "low on paper", "tray 2", "refill")
    db.sql(block)
    wait_until(lambda: 'WARNING: "low on paper' in db.log(), "the warning in the log")


def test_a_function_has_its_own_privileges_and_settings(conn, db):
    conn.execute("""CREATE FUNCTION tenant() RETURNS TEXT LANGUAGE plpgsql SECURITY DEFINER SET app.tenant = 'own' AS
        $$ BEGIN PERFORM add(1); RETURN current_setting('app.tenant'); END $$""")
    conn.execute("CREATE USER clerk PASSWORD 'a long password'")
    conn.execute("GRANT EXECUTE ON FUNCTION tenant TO clerk; GRANT EXECUTE ON FUNCTION add TO clerk")
    conn.execute("GRANT SELECT ON parts TO clerk")
    with pg.connect(db, user="clerk", password="a long password") as clerk:
        clerk.execute("SET app.tenant = 'caller'")
        assert sqlstate_of(clerk, "SELECT add(2)") == "42501"
        assert value(clerk, "SELECT name FROM tenant() AS name LEFT JOIN parts ON true") == "own"
        assert value(clerk, "SHOW app.tenant") == "caller"
    assert ids(conn) == [1]
