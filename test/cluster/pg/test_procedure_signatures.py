"""The lengths and scales in the signature of a procedure change no argument and no result, as in PostgreSQL."""

import psycopg
import pytest

from pg.comparison import assert_same, execute_in_both

TABLE = "CREATE TABLE t (id int PRIMARY KEY, s text, n numeric, cents numeric(12,2))"
SHOWN = "INSERT INTO t VALUES (1, concat('<', x, '>'))"
ARGUMENTS = {
    "numeric(4,1)": ["1.5", "2", "1.25", "1.50", "12345.678", "1e40", "'NaN'", "NULL", "0.5 * 0.5"],
    "numeric(38,2)": ["1.5", "1.125"],
    "varchar(3)": ["'ab'", "'abc'", "'abc  '", "'abcdefg'", "NULL"],
    "char(3)": ["'ab'", "'abc'", "'ab '", "'abc  '", "'abcdefg'", "''", "NULL", "'a'::char(2)"],
    "numeric(4,1)[]": ["'{1.5}'", "'{2,1.25}'", "ARRAY[12345.678]"],
    "varchar(3)[]": ["'{ab}'", "'{abcdefg}'"],
    "char(3)[]": ["'{abc}'", "'{ab,abcdefg}'"],
}


@pytest.fixture
def pair(pair):
    """Only a procedure in the schema public can run on the master of its rows."""
    pair[0].execute("SET search_path = public")
    yield pair
    pair[0].execute("DROP PROCEDURE IF EXISTS p, shown, same, standard, drops_rows, has_rows")
    pair[0].execute("DROP TABLE IF EXISTS t")


def plpgsql(body, declarations=""):
    return f"LANGUAGE plpgsql AS $$ DECLARE {declarations} BEGIN {body}; END $$"


def calls(template, arguments):
    """Each call is followed by the rows that it has written."""
    texts = [template.format(argument) for argument in arguments]
    return [it for text in texts for it in (text, f"SELECT * FROM t ORDER BY id -- {text}", "DELETE FROM t")]


@pytest.mark.parametrize("declared", ARGUMENTS)
def test_arguments(pair, declared):
    execute_in_both(pair, TABLE)
    bodies = [
        f"LANGUAGE sql AS $$ {SHOWN} $$",
        plpgsql(SHOWN),
        plpgsql(f"FOR i IN 1..1 LOOP {SHOWN}; END LOOP"),
        plpgsql(f"{SHOWN}; UPDATE t SET n = 1 WHERE s IS NOT NULL"),
    ]
    statements = []
    for body in bodies:
        statements += [f"CREATE OR REPLACE PROCEDURE p(x {declared}) {body}", *calls("CALL p({})", ARGUMENTS[declared])]
    assert_same(pair, statements)


@pytest.mark.parametrize("declared", ARGUMENTS)
def test_outputs_defaults_assignments_and_nested_calls(pair, declared):
    execute_in_both(pair, f"{TABLE}; CREATE PROCEDURE shown(x {declared}) {plpgsql(SHOWN)}")
    execute_in_both(pair, f"CREATE PROCEDURE same(INOUT x {declared}) {plpgsql('x := x')}")
    statements, first = [], ARGUMENTS[declared][0]
    for value in ARGUMENTS[declared]:
        statements += [f"CALL same({value})"]
        for definition, call in [
            (f"p(x {declared} DEFAULT {value}) {plpgsql(SHOWN)}", "CALL p()"),
            (f"p(x {declared}) {plpgsql(f'x := {value}; {SHOWN}')}", f"CALL p({first})"),
            (f"p() {plpgsql(f'CALL shown({value})')}", "CALL p()"),
        ]:
            statements += [f"CREATE PROCEDURE {definition}", *calls("{}", [call]), "DROP PROCEDURE p"]
    assert_same(pair, statements)


@pytest.mark.parametrize(
    "body",
    [
        "INSERT INTO t VALUES (1, NULL, x)",
        "INSERT INTO t VALUES (1, NULL, NULL, x * 3 + 1)",
        "INSERT INTO t VALUES (1, NULL, NULL, length(x::text))",
        "IF x > 1.25 THEN INSERT INTO t VALUES (1); END IF",
        "SELECT 1.25 INTO x; INSERT INTO t VALUES (1, NULL, NULL, x)",
        "y := x; INSERT INTO t VALUES (1, y)",
    ],
)
def test_numbers_in_a_body_that_runs_on_the_master(pair, body):
    execute_in_both(pair, f"{TABLE}; CREATE PROCEDURE p(x numeric(4,1)) {plpgsql(body, 'y text;')}")
    assert_same(pair, calls("CALL p({})", ["1.5", "2", "1.25", "1.50", "12345.678"]))


def test_parameters_of_a_prepared_call(pair):
    execute_in_both(pair, f"CREATE PROCEDURE p(INOUT n numeric(4,1), INOUT c char(3)) {plpgsql('n := n + 1')}")
    ours, theirs = (repr(it.execute("CALL p(%s, %s)", ["12345.250", "abcde "]).fetchall()) for it in pair)
    assert ours == theirs


def test_an_interpreted_call_is_still_atomic(pair):
    body = plpgsql("INSERT INTO t VALUES (1, NULL, x); INSERT INTO t VALUES (1)")
    execute_in_both(pair, f"{TABLE}; CREATE PROCEDURE p(x numeric(4,1)) {body}")
    assert_same(pair, calls("CALL p({})", ["1.5", "1.25"]))


def test_only_calls_that_the_declared_types_change_are_interpreted(pair):
    db, body = pair[0], "IF x > 0 THEN INSERT INTO t VALUES (1, NULL, NULL, x), (1, NULL, NULL, 0); END IF"
    db.execute(f"{TABLE}; CREATE PROCEDURE p(x numeric(4,1)) {plpgsql(body)}")

    def is_interpreted(argument):
        with pytest.raises(psycopg.errors.UniqueViolation) as raised:
            db.execute(f"CALL p({argument})")
        # Only the interpreter knows the line of an error.
        return raised.value.diag.context is not None

    assert [is_interpreted(it) for it in ("1.5", "2", "1.50", "1.25", "12345")] == [False, False, False, True, True]


def test_what_postgresql_lacks_keeps_the_declared_types(pg_cluster, pair):
    db = pair[0]
    db.execute(
        f"""{TABLE}; CREATE PROCEDURE standard(x numeric(4,1)) {plpgsql(SHOWN)};
        CREATE PROCEDURE drops_rows(x numeric(4,1)) {plpgsql(f"SELECT 1; {SHOWN}")};
        CREATE PROCEDURE has_rows(x numeric(4,1)) RETURNS TABLE (s text) LANGUAGE sql AS 'SELECT x::text'"""
    )
    assert db.execute("CALL has_rows(1.25)").fetchall() == [("1.3",)]
    for run, name in [(pg_cluster[0].sql, "standard"), (db.execute, "drops_rows")]:
        run(f"CALL {name}(1.25)")
        assert db.execute("DELETE FROM t RETURNING s").fetchall() == [("<1.3>",)]


def test_a_task_is_submitted_with_the_exact_argument(pair):
    db, submit = pair[0], "INSERT INTO _pico_task (task, args, delay) VALUES ('shown', json_build_array(x), 1000)"
    db.execute(f"{TABLE}; CREATE PROCEDURE shown(x numeric(4,1)) {plpgsql(SHOWN)}")
    db.execute(f"CREATE PROCEDURE p(x numeric(4,1)) {plpgsql(f'{submit}; {SHOWN}')}")
    db.execute("CALL p(1.25)")
    with pytest.raises(psycopg.errors.UniqueViolation):
        db.execute("CALL p(2.5)")
    assert db.execute("SELECT args::text FROM _pico_task WHERE task = 'shown'").fetchall() == [("[1.25]",)]
