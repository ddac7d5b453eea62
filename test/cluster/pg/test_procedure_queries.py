"""A procedure that writes may have any query, also one that cannot run on the master of its rows."""

import psycopg
import pytest

from pg.waits import value

CREATE = """CREATE PROCEDURE p(x int) LANGUAGE plpgsql AS $$
    DECLARE v int; BEGIN {}; INSERT INTO t VALUES (100, v); END $$"""


@pytest.fixture
def db(conn):
    conn.execute("CREATE TABLE t (id int PRIMARY KEY, n int)")
    conn.execute("INSERT INTO t VALUES (1, 10), (2, 20)")
    yield conn
    conn.execute("DROP PROCEDURE IF EXISTS p")
    conn.execute("DROP TABLE t")


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT count(*) INTO v FROM t", 2),
        ("SELECT sum(n) INTO v FROM t WHERE id = x", 20),
        ("SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY n) INTO v FROM t", 10),
        ("SELECT row_number() OVER () INTO v FROM t WHERE id = x", 1),
        ("SELECT (t).n INTO v FROM t WHERE id = x", 20),
        ("SELECT (row_to_json(t.*) ->> 'n')::int INTO v FROM t WHERE id = x", 20),
    ],
)
def test_aggregates_windows_and_whole_rows(db, query, expected):
    db.execute(CREATE.format(query))
    db.execute("CALL p(2)")
    assert value(db, "SELECT n FROM t WHERE id = 100") == expected


@pytest.mark.parametrize(
    ("statement", "sqlstate"),
    [
        ("SELECT missing INTO v FROM t WHERE id = x", "42703"),
        ("SELECT n INTO v FROM missing", "42P01"),
        ("UPDATE t SET missing = 1 WHERE id = x", "42703"),
        ("UPDATE t SET n = count(*) WHERE id = x", "42803"),
        ("DELETE FROM t WHERE id = row_number() OVER ()", "42P20"),
        ("v := missing", "42703"),
    ],
)
def test_a_wrong_statement_is_refused_at_the_creation(db, statement, sqlstate):
    with pytest.raises(psycopg.Error) as raised:
        db.execute(CREATE.format(statement))
    assert raised.value.sqlstate == sqlstate
