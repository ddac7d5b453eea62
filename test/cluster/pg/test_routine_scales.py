"""A NUMERIC keeps its scale on each way into and out of a routine, and the padding of an older column never shows."""

import pytest

from pg.comparison import assert_same, execute_in_both

# Statements that have the value of the column {c} in the row 1, by each way in which they can be executed.
STATEMENTS = [
    "SELECT {c} FROM t WHERE id = 1",
    "SELECT {c} FROM t WHERE id = 1 FOR UPDATE",
    "SELECT {c} FROM t WHERE id < 2",
    "SELECT {c} FROM t WHERE id < 2 FOR UPDATE",
    "SELECT {c} * 1 FROM t WHERE id = 1",
    "SELECT max({c}) FROM t",
    "SELECT first_value({c}) OVER (ORDER BY id) FROM t",
    "SELECT {c} FROM t UNION SELECT {c} FROM t",
    "SELECT round({c}, 10) FROM t",
    "UPDATE t SET v = v + 1 WHERE id = 1 RETURNING {c}",
    "UPDATE t SET v = v + 1 WHERE id < 2 RETURNING {c} + 0",
    "INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET v = 0 RETURNING {c}",
    "WITH u AS (UPDATE t SET v = v + 1 RETURNING {c}) SELECT {c} FROM u",
]
BODIES = [
    "{0} INTO n; RETURN NEXT n",
    "EXECUTE '{0}' INTO n; RETURN NEXT n",
    "{0} INTO s; RETURN NEXT s::numeric",
    "FOR n IN {0} LOOP RETURN NEXT n; END LOOP",
    "RETURN QUERY {0}",
]
QUERY_BODIES = [
    "FOR r IN SELECT * FROM ({0}) q (x) LOOP RETURN NEXT r.x; END LOOP",
    "OPEN c FOR {0}; FETCH c INTO n; CLOSE c; RETURN NEXT n",
    "n := ({0}); RETURN NEXT n",
]
VARIABLES = "DECLARE n numeric; s text; r record; c refcursor;"


@pytest.fixture
def scales(pg_cluster, pair):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, v int, plain numeric, ten numeric(20,10))")
    execute_in_both(pair, "ALTER TABLE t ADD widest numeric(38,10)")
    pg_cluster[0].sql("ALTER TABLE compared.t ADD padded NUMERIC")
    pair[1].execute("ALTER TABLE t ADD padded numeric")
    execute_in_both(pair, "INSERT INTO t VALUES (1, 0, 1.5000000000, 1.5, 1.5, 1.5)")
    return pair


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("column", ["plain", "ten", "widest", "padded"])
def test_the_rows_of_a_statement(scales, column):
    statements = [it.format(c=column) for it in STATEMENTS]
    steps = [body.format(it) for body in BODIES for it in statements]
    steps += [body.format(it) for body in QUERY_BODIES for it in statements if it.startswith("SELECT")]
    steps += [f"DECLARE w t; BEGIN SELECT * INTO w FROM t WHERE id = 1; n := w.{column}; RETURN NEXT n; END"]
    create = "CREATE FUNCTION f{}() RETURNS SETOF numeric LANGUAGE plpgsql AS $$ {} BEGIN {}; END $$"
    execute_in_both(scales, ";\n".join(create.format(at, VARIABLES, step) for at, step in enumerate(steps)))
    assert_same(scales, [*statements, *(f"SELECT * FROM f{at}() -- {step}" for at, step in enumerate(steps))])


@pytest.mark.parametrize("declared", ["(20,10)", "(38,10)", "(30,25)", "(60,2)", "(3,-1)", "(2,4)"])
def test_variables_with_a_declared_scale(pair, declared):
    variables = (
        f"DECLARE x numeric{declared}; a numeric{declared}[]; y numeric; BEGIN x := {{0}}; y := x; a[1] := {{0}};"
    )
    write = "INSERT INTO t VALUES (1, y, concat_ws(' ', x, y, a, ROW(x))), (2, x, x); END"
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, n numeric, s text)")
    statements = [f"CREATE PROCEDURE p(v text) LANGUAGE plpgsql AS $$ {variables.format('v')} {write} $$"]
    for value in ["0.005", "1.005", "155", "1e50"]:
        for call in [f"DO $$ {variables.format(value)} {write} $$", f"CALL p('{value}')"]:
            statements += [call, f"SELECT * FROM t ORDER BY id -- {call}", "DELETE FROM t"]
    assert_same(pair, statements)


def test_functions_that_only_the_port_has(pair):
    body = "BEGIN RETURN trim_array(a, 1) || lcm(a[1], a[2]) || min_scale(a[1])::numeric; END"
    create = f"CREATE FUNCTION f(a numeric[]) RETURNS numeric[] LANGUAGE plpgsql AS '{body}'"
    assert_same(pair, [create, "SELECT f('{1.50,1e50,3}')"])


def test_a_signature_may_declare_any_digits(pair):
    assert_same(
        pair,
        [
            "CREATE FUNCTION f(v numeric(78,0), a numeric(3,-1)[]) RETURNS numeric(60,2) RETURN v + a[1]",
            "CREATE PROCEDURE p(INOUT v numeric(78,0)) LANGUAGE plpgsql AS 'BEGIN v := v + 0.5; END'",
            "CREATE FUNCTION g(v numeric(1001)) RETURNS int RETURN 1",
            "SELECT f(1e70, '{0.125}'), pg_get_function_arguments('compared.f'::regproc)",
            "CALL p(1e70)",
            "DROP FUNCTION f(numeric(78,0), numeric[])",
            "SELECT f(1, '{}')",
        ],
    )


@pytest.mark.parametrize("declared", ["numeric", "numeric(10,2)"])
def test_the_defaults_of_functions(pair, declared):
    defaults = ["1.50", "2", "1.5000000000", "0.123456789012345", "1.5 * 2.0", "'NaN'", "1e40", "-0.50", "NULL"]
    bodies = ["LANGUAGE sql AS 'SELECT n'", "LANGUAGE plpgsql AS 'BEGIN RETURN n; END'"]
    statements = []
    for default in defaults:
        for body in bodies:
            statements += [f"CREATE FUNCTION f(n {declared} DEFAULT {default}) RETURNS numeric {body}"]
            statements += [f"SELECT f(), $${default}$$", "DROP FUNCTION f"]
    assert_same(pair, statements)


def test_the_defaults_of_procedures_and_arrays(pair):
    execute_in_both(
        pair,
        """CREATE PROCEDURE p(INOUT a numeric DEFAULT 1.50, INOUT b numeric DEFAULT 'NaN',
            INOUT c numeric DEFAULT 0.1234567890120) LANGUAGE plpgsql AS 'BEGIN END';
        CREATE FUNCTION f(a numeric[] DEFAULT '{1.50,NaN}', b numeric[] DEFAULT ARRAY[2.0], c numeric[] DEFAULT '{}',
            d numeric DEFAULT 1.50) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN concat(a, b, c, d); END'""",
    )
    printed = "SELECT parameter_default FROM information_schema.parameters WHERE parameter_name = 'd'"
    assert_same(pair, ["CALL p()", "SELECT f()", printed])


def test_a_basic_procedure_keeps_an_exact_default_like_an_argument(pair):
    pair[0].execute(
        """CREATE TABLE t (id int PRIMARY KEY, n numeric);
        CREATE PROCEDURE put(k int, n numeric(4,1) DEFAULT 1.25) LANGUAGE sql AS 'INSERT INTO t VALUES (k, n)';
        CREATE PROCEDURE nested(k int) LANGUAGE plpgsql AS 'BEGIN CALL put(k); END';
        CALL put(1, 1.25); CALL put(2); CALL nested(3)"""
    )
    assert pair[0].execute("SELECT n::text FROM t").fetchall() == [("1.25",)] * 3


def test_iproto_rounds_an_exact_default_like_an_argument(pg_cluster, pair):
    pair[0].execute(
        "CREATE FUNCTION f(n numeric DEFAULT 0.123456789012345) RETURNS numeric LANGUAGE sql AS 'SELECT n';"
        "CREATE PROCEDURE p(INOUT n numeric DEFAULT 0.123456789012345) LANGUAGE plpgsql AS 'BEGIN END'"
    )
    for call in ["SELECT compared.f({})", "CALL compared.p({})"]:
        omitted, given = (list(pg_cluster[0].sql(call.format(it))) for it in ("", "0.123456789012345"))
        assert omitted == given
