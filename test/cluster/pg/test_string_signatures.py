"""The CHAR and VARCHAR of a function's signature keep their types, and neither pad nor cut a value."""

import pytest

from pg.comparison import assert_same, execute_in_both

SHOWN = "concat_ws('|', x, octet_length(x), length(x), to_json(x), x = 'ab ', x || '.', x ~ 'b ', pg_typeof(x))"
PLPGSQL = "LANGUAGE plpgsql AS $$ DECLARE r text; BEGIN {}; END $$"
TEXT_BODIES = [
    f"LANGUAGE sql AS $$ SELECT {SHOWN} $$",
    f"LANGUAGE sql AS $$ SELECT 1; SELECT {SHOWN} FROM t $$",
    PLPGSQL.format(f"RETURN {SHOWN}"),
    PLPGSQL.format(f"SELECT {SHOWN} INTO r FROM t; RETURN r"),
    PLPGSQL.format(f"x := x || '  '; RETURN {SHOWN}"),
    PLPGSQL.format(f"x := (SELECT c FROM t); RETURN {SHOWN}"),
    PLPGSQL.format(f"RETURN {SHOWN} || current_setting('DateStyle')"),
    PLPGSQL.format("EXECUTE 'SELECT concat($1, ''.'')' INTO r USING x; RETURN r"),
    PLPGSQL.format("UPDATE t SET s = concat(x, '.') WHERE id = 1 RETURNING s INTO r; RETURN r"),
    PLPGSQL.format("UPDATE t SET s = x WHERE id = 1 RETURNING s INTO r; RETURN r || '.'"),
    PLPGSQL.format("RETURN (SELECT concat(count(*) FILTER (WHERE c = x), count(*) FILTER (WHERE 'ab' = x)) FROM t)"),
    PLPGSQL.format("RETURN ROW(x, ARRAY[x])::text"),
]
CHAR_BODIES = [
    "LANGUAGE sql AS 'SELECT x'",
    "LANGUAGE sql AS 'SELECT 1; SELECT x FROM t'",
    PLPGSQL.format("RETURN x"),
    PLPGSQL.format("RETURN x || '  '"),
]
ARGUMENTS = ["'ab'", "'ab  '", "c", "'abcdefg'", "''", "' '", "NULL"]


@pytest.fixture
def table(pair):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, c char(5), s text);\nINSERT INTO t VALUES (1, 'ab')")
    return pair


@pytest.mark.parametrize("declared", ["char(5)", "character"])
def test_char(table, declared):
    functions = [f"RETURNS text {body}" for body in TEXT_BODIES] + [f"RETURNS {declared} {it}" for it in CHAR_BODIES]
    statements = []
    for at, function in enumerate(functions):
        statements.append(f"CREATE FUNCTION f{at}(x {declared}) {function}")
        statements += [f"SELECT f{at}({it}), ROW(f{at}({it}))::text FROM t -- {function}" for it in ARGUMENTS]
    assert_same(table, statements)


def test_char_in_outputs_sets_and_nested_calls(table):
    execute_in_both(
        table,
        """CREATE FUNCTION pair(x char(3), OUT a char(3), OUT b char(3)) LANGUAGE plpgsql AS 'BEGIN a := x; END';
        CREATE FUNCTION rows_of(x char) RETURNS TABLE (a char) LANGUAGE plpgsql AS $$ BEGIN a := x; RETURN NEXT; RETURN
            QUERY SELECT c FROM t; END $$;
        CREATE FUNCTION nested(x char DEFAULT 'ab') RETURNS text LANGUAGE plpgsql AS $$ BEGIN
            RETURN concat(pair(x), x); END $$""",
    )
    calls = ["* FROM pair('abcd ')", "* FROM rows_of('a ')", "nested()", "nested(c) FROM t", "nested('')"]
    assert_same(table, [f"SELECT {it}" for it in calls])


def test_iproto_passes_a_char_of_any_length(pg_cluster, table):
    body = PLPGSQL.format("RETURN (SELECT x || id FROM compared.t)")
    table[0].execute(f"CREATE FUNCTION f(x char) RETURNS text {body}")
    rows = pg_cluster[0].sql(
        "SELECT compared.f('abc'), compared.f(c), compared.f(''), compared.f(NULL) FROM compared.t"
    )
    assert [list(row) for row in rows] == [["abc1", "ab1", "1", None]]


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_a_char_without_a_length_loses_its_padding_as_text(table, executor):
    table[0].execute(f"SET picodata.executor = {executor}")
    execute_in_both(table, "CREATE TABLE copied (id int PRIMARY KEY, s text, v varchar(3), c char(6))")
    value = "coalesce(c, 'x')"
    statements = [
        f"INSERT INTO copied SELECT 1, {value}, {value}, {value} FROM t",
        "INSERT INTO copied SELECT 2, c FROM t UNION ALL SELECT 3, 'a'::char(2)",
        f"INSERT INTO copied SELECT 4, v FROM (SELECT {value} FROM t FOR UPDATE) q (v)",
        f"SELECT v, v || '.', v = 'ab' FROM (SELECT {value} FROM t FOR UPDATE) q (v)",
        "SELECT * FROM copied ORDER BY id",
    ]
    assert_same(table, statements)


def test_a_string_variable_has_its_type_in_a_statement(table):
    body = "DECLARE v varchar(3) := x; BEGIN RETURN (SELECT concat(pg_typeof(x), pg_typeof(v)) FROM t); END"
    assert_same(table, [f"CREATE FUNCTION f(x text) RETURNS text LANGUAGE plpgsql AS '{body}'", "SELECT f('a')"])


def test_varchar(pair):
    execute_in_both(
        pair,
        """CREATE FUNCTION f(x varchar, a character varying[]) RETURNS varchar LANGUAGE sql AS 'SELECT x';
        CREATE FUNCTION g(x varchar DEFAULT 'a') RETURNS TABLE (v varchar, a varchar[]) LANGUAGE plpgsql AS
            'BEGIN v := x; a := ARRAY[x]; RETURN NEXT; END'""",
    )
    printed = "SELECT pg_get_function_arguments('{0}'::regproc), pg_get_function_result('{0}'::regproc)"
    statements = ["SELECT pg_typeof(f('a', NULL))", "SELECT v, a, pg_typeof(v), pg_typeof(a) FROM g()"]
    assert_same(pair, [*statements, printed.format("f"), printed.format("g"), "DROP FUNCTION f(varchar, varchar[])"])
