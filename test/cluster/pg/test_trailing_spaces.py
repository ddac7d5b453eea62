"""In the statements of a routine, a CHAR variable treats trailing spaces as its type does."""

import pytest

from pg.comparison import assert_same, execute_in_both

TYPES = ["char(4)", "varchar(4)", "varchar", "text"]
VALUES = ["'a'", "'a '", "'a'", "''", "' '", "NULL"]
TABLE = """CREATE TABLE t (id int PRIMARY KEY, s {0}, hits int DEFAULT 0);
CREATE INDEX ON t (s);
CREATE TABLE keyed (s {0} PRIMARY KEY, hits int DEFAULT 0);
CREATE VIEW v AS SELECT id, s AS hits FROM t;
INSERT INTO t (id, s) VALUES (1, 'a'), (2, 'a '), (3, ''), (4, ' '), (5, 'b'), (6, NULL);
INSERT INTO keyed (s) VALUES ('a'), (' ')"""
CONDITIONS = [
    *(f"s {operator} x" for operator in ["=", "<>", "<", "<=", ">", ">=", "IS DISTINCT FROM", "LIKE"]),
    "x = t.s",
    "s BETWEEN x AND x",
    "s IN (x, 'b')",
    "x IN (s, 'b')",
    "s = ANY (ARRAY[x])",
    "s IN (SELECT x)",
    "(s, 1) = (x, 1)",
    "nullif(s, x) IS NULL",
    "CASE s WHEN x THEN true END",
    "coalesce(s, s) = x",
    "s::varchar = x",
    "x >= 'a '",
    "x = y",
]
STATEMENTS = [
    *(f"SELECT array_agg(id ORDER BY id) INTO r FROM t WHERE {condition}" for condition in CONDITIONS),
    "SELECT count(*) INTO r FROM (SELECT s AS id FROM t) AS renamed WHERE id = x",
    "SELECT count(*) INTO r FROM t AS renamed (s, id) WHERE id = x",
    "SELECT count(*) INTO r FROM v JOIN t USING (id) WHERE v.hits = x",
    "SELECT s INTO r FROM keyed WHERE s = x",
    "UPDATE keyed SET hits = hits + 1 WHERE s = x RETURNING s INTO r",
    "EXECUTE 'SELECT count(*) FROM t WHERE s = $1' INTO r USING x",
]


@pytest.mark.parametrize("column", TYPES)
def test_comparisons_with_a_column(pair, column):
    execute_in_both(pair, TABLE.format(column))
    steps = " ".join(f"{statement}; RETURN NEXT r;" for statement in STATEMENTS)
    body = f"DECLARE x char(4) := given; y varchar(4) := 'a '; r text; BEGIN {steps} END"
    execute_in_both(pair, f"CREATE FUNCTION f(given text) RETURNS SETOF text LANGUAGE plpgsql AS $$ {body} $$")
    assert_same(pair, [f"SELECT f({value})" for value in VALUES])


@pytest.mark.parametrize("column", TYPES)
def test_writes_by_key_in_a_procedure(pair, column):
    execute_in_both(pair, TABLE.format(column))
    body = "BEGIN UPDATE keyed SET hits = hits + 1 WHERE s = x; END"
    execute_in_both(pair, f"CREATE PROCEDURE p(x char(4)) LANGUAGE plpgsql AS $$ {body} $$")
    assert_same(pair, [text for value in VALUES for text in (f"CALL p({value})", "SELECT * FROM keyed ORDER BY s")])


def test_a_char_variable_is_still_read_as_the_type_of_a_column(conn):
    conn.execute("CREATE TABLE numbered (id int PRIMARY KEY, name varchar(4)); INSERT INTO numbered VALUES (7, 'a')")
    body = "DECLARE x char(2) := '7'; BEGIN RETURN (SELECT name FROM numbered WHERE id = x); END"
    conn.execute(f"CREATE FUNCTION name_of_seven() RETURNS text LANGUAGE plpgsql AS $$ {body} $$")
    assert conn.execute("SELECT name_of_seven()").fetchall() == [("a",)]


@pytest.mark.parametrize(
    "condition", ["count(*) = x", "x = (SELECT 1)", "max(length(name)) IN (x, x)", "min(id) - 6 BETWEEN x AND count(*)"]
)
def test_a_char_variable_is_still_read_as_the_type_of_a_computed_value(conn, condition):
    rows = "(VALUES (7, 'a'::varchar)) AS v (id, name)"
    conn.execute(f"DO $$ DECLARE x char(2) := '1'; BEGIN ASSERT (SELECT {condition} FROM {rows}); END $$")
