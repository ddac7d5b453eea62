"""Routines take and return domains and the types of the catalog, as in PostgreSQL."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

DOMAINS = """CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE DOMAIN code AS varchar(3) NOT NULL;
CREATE DOMAIN price AS numeric(6, 2);
CREATE TABLE item (id positive PRIMARY KEY, label text);
CREATE TABLE "Odd name" (id int PRIMARY KEY)"""
# The arguments that each type is tried with.
VALUES = {
    "positive": ["1", "0", "NULL", "'7'"],
    "item.id%TYPE": ["1", "0"],
    "code": ["'ab'", "'abcd'", "NULL"],
    "price": ["1.005", "10000", "NULL"],
    "name": ["'ab'", "repeat('x', 70)", "NULL"],
    "name[]": ["'{a,b}'", "NULL"],
    '"char"': ["'r'"],
    "oid": ["12", "4000000000", "NULL"],
    "regclass": ["'item'", """'"Odd name"'""", "'missing'", "'item'::text", "'item'::regclass::oid", "NULL"],
    "regtype": ["'int'", "'positive'", "'text[]'"],
    "regnamespace": ["'public'"],
}
# Each returns its argument, or its text.
FUNCTIONS = [
    "(x {type}) RETURNS {type} LANGUAGE sql AS 'SELECT x'",
    "({type}) RETURNS text LANGUAGE sql AS 'SELECT $1::text'",
    "(x {type}) RETURNS {type} LANGUAGE sql RETURN x",
    "(x {type}) RETURNS SETOF {type} LANGUAGE sql AS 'SELECT x UNION ALL SELECT x'",
    "(x {type}) RETURNS {type} LANGUAGE plpgsql AS 'BEGIN RETURN x; END'",
    "(x {type}) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN x; END'",
    "(x {type}) RETURNS text LANGUAGE plpgsql AS $$ DECLARE y x%TYPE := x; BEGIN RETURN format('<%s>', y); END $$",
    "(x {type}, OUT a {type}, OUT b int) LANGUAGE plpgsql AS 'BEGIN SELECT x, 1 INTO a, b; END'",
    "(x {type}) RETURNS TABLE (a int, b {type}) LANGUAGE plpgsql AS 'BEGIN RETURN QUERY SELECT 1, x; END'",
    "(x {type}) RETURNS text LANGUAGE plpgsql AS $$ DECLARE t text; BEGIN t := f0(x); RETURN t; END $$",
]
DESCRIPTION = """SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid), prorettype::regtype
    FROM pg_proc WHERE pronamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema) ORDER BY 1"""


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("name", VALUES)
def test_arguments_and_results_have_the_declared_type(pair, name):
    execute_in_both(pair, DOMAINS)
    # PostgreSQL sets an output to NULL before the body runs, which a NOT NULL domain allows only in some places.
    functions = [it for it in FUNCTIONS if name != "code" or "OUT" not in it and "TABLE" not in it]
    for number, function in enumerate(functions):
        execute_in_both(pair, f"CREATE FUNCTION f{number}{function.format(type=name)}")
    calls = [f"f{number}({value})" for number, value in itertools.product(range(len(functions)), VALUES[name])]
    assert_same(pair, [f"SELECT {call}" for call in calls] + [f"SELECT * FROM {call}" for call in calls])
    assert_same(pair, [DESCRIPTION, f"DROP FUNCTION f1({name})", "DROP FUNCTION f2(text)", DESCRIPTION])


def test_a_domain_checks_assignments_and_results(pair):
    execute_in_both(pair, DOMAINS)
    assert_same(
        pair,
        [
            "CREATE FUNCTION less(x int) RETURNS positive LANGUAGE sql AS 'SELECT x - 1'",
            "CREATE FUNCTION down(x positive) RETURNS int LANGUAGE plpgsql AS 'BEGIN x := x - 1; RETURN x; END'",
            "CREATE FUNCTION outer_call(x int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN less(x) + down(x); END'",
            "CREATE FUNCTION given(x positive DEFAULT 0) RETURNS int LANGUAGE sql AS 'SELECT x'",
            "CREATE PROCEDURE step(INOUT x positive) LANGUAGE plpgsql AS 'BEGIN x := x - 1; END'",
            *(f"SELECT {name}({value})" for name in ("less", "down", "outer_call", "given") for value in (1, 2)),
            "SELECT given()",
            *(f"CALL step({value})" for value in (0, 1, 2)),
            "ALTER DOMAIN positive ADD CONSTRAINT small CHECK (VALUE < 5)",
            "SELECT less(9)",
            "SELECT down(9)",
            "DROP TABLE item",
            "DROP DOMAIN positive",
            "ALTER DOMAIN positive RENAME TO counted",
            "SELECT down(1)",
            "SELECT down(3)",
            DESCRIPTION,
        ],
    )


def test_a_table_is_passed_by_its_identity(pair):
    execute_in_both(pair, DOMAINS)
    watch = """BEGIN
        EXECUTE format('CREATE TRIGGER stamp BEFORE INSERT ON %s FOR EACH ROW EXECUTE PROCEDURE stamp()', t); END"""
    columns = "SELECT count(*) FROM pg_catalog.pg_attribute WHERE attrelid = t AND attnum > 0"
    rename = "BEGIN EXECUTE 'ALTER TABLE ' || t || ' RENAME TO renamed'; RETURN t; END"
    loop = """DECLARE t regclass; names text := ''; BEGIN
        FOR t IN SELECT oid FROM pg_class WHERE oid IN ('item'::regclass, 'renamed'::regclass) ORDER BY relname LOOP
            names := names || t || ' '; END LOOP;
        t := 'item'; RETURN names || (t = 'item'::regclass); END"""
    assert_same(
        pair,
        [
            "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.label = 'x'; RETURN NEW; END $$",
            f"CREATE FUNCTION watch(t regclass) RETURNS void LANGUAGE plpgsql AS $$ {watch} $$",
            "SELECT watch('item')",
            "INSERT INTO item VALUES (1) RETURNING label",
            "CREATE FUNCTION arity(t regclass DEFAULT 'item'::text) RETURNS bigint"
            f" SET search_path = '' RETURN ({columns})",
            """SELECT arity(), arity('"Odd name"')""",
            ("SELECT arity(%s)", ["item"]),
            f"CREATE FUNCTION rename(t regclass) RETURNS text LANGUAGE plpgsql AS $$ {rename} $$",
            """SELECT rename('"Odd name"')""",
            f"CREATE FUNCTION names() RETURNS text LANGUAGE plpgsql AS $$ {loop} $$",
            "SELECT names()",
            "CREATE PROCEDURE clear(t regclass) LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'DELETE FROM ' || t; END $$",
            ("CALL clear(%s)", ["item"]),
            "CALL clear('missing')",
            "SELECT count(*) FROM item",
        ],
    )


def test_overloads_differ_in_the_types_of_the_catalog(pair):
    execute_in_both(pair, DOMAINS)
    for name in ("name", "oid", "date"):
        execute_in_both(pair, f"CREATE FUNCTION kind(x {name}) RETURNS text LANGUAGE sql AS $$ SELECT '{name}' $$")
    calls = [f"SELECT kind({it})" for it in ("'item'::text", "'item'::name", "'item'::regclass", "current_date")]
    changes = ["DROP FUNCTION kind(pg_catalog.name)", "ALTER FUNCTION kind(oid) RENAME TO other"]
    assert_same(pair, [*calls, *changes, calls[-1], "SELECT other(1)", DESCRIPTION])


def test_a_variable_keeps_its_type_in_execute_and_case(pair):
    execute_in_both(pair, DOMAINS)
    body = """DECLARE n int; BEGIN
        EXECUTE 'SELECT count(*) FROM pg_attribute WHERE attrelid = $1 AND attnum > $2' INTO n USING t, 0;
        CASE t WHEN 'item'::regclass THEN RETURN n; ELSE RETURN -n; END CASE; END"""
    for connection in pair:
        connection.execute(
            f"CREATE FUNCTION f(t pg_catalog.regclass) RETURNS pg_catalog.int4 LANGUAGE plpgsql AS $${body}$$"
        )
    assert_same(pair, ["""SELECT f('item'), f('"Odd name"'), f(NULL)"""])


def test_a_strict_function_checks_its_domains(pair):
    execute_in_both(pair, DOMAINS)
    assert_same(
        pair,
        [
            "CREATE FUNCTION f(c code, p positive) RETURNS int STRICT LANGUAGE plpgsql AS 'BEGIN RETURN p; END'",
            "CREATE FUNCTION g(c text) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN f(c, 1); END'",
            *(f"SELECT {call}" for call in ("f(NULL, 1)", "f('a', NULL)", "g('a')", "g(NULL)")),
            "SELECT f(c, 1) FROM unnest(ARRAY['a', NULL]) c",
        ],
    )


def test_a_view_keeps_its_table_and_a_default_reads_the_session(pair):
    execute_in_both(pair, DOMAINS)
    relation = "SELECT relname FROM pg_catalog.pg_class WHERE oid = t"
    assert_same(
        pair,
        [
            f"CREATE FUNCTION name_of(t regclass) RETURNS name LANGUAGE sql AS '{relation}'",
            "CREATE VIEW v AS SELECT name_of('item') AS a, name_of(t => 'item') AS b, c FROM name_of('item') c",
            "ALTER TABLE item RENAME TO renamed",
            "SELECT * FROM v",
            "CREATE FUNCTION place(s name DEFAULT current_schema()) RETURNS bool RETURN s = current_schema()",
            "SELECT place()",
            "SELECT set_config('search_path', 'pg_catalog,' || current_schema(), false) IS NULL",
            "SELECT place(), * FROM v",
        ],
    )


@pytest.mark.parametrize(
    "text",
    [
        "CREATE FUNCTION twin(x positive) RETURNS int LANGUAGE sql AS 'SELECT 2'",
        "CREATE OR REPLACE FUNCTION twin(x positive) RETURNS int LANGUAGE sql AS 'SELECT 2'",
        "CREATE FUNCTION label(x name) RETURNS int LANGUAGE sql AS 'SELECT 2'",
        "CREATE FUNCTION label(x regclass) RETURNS int LANGUAGE sql AS 'SELECT 2'",
        "CREATE FUNCTION f(t regclass DEFAULT 'item'::regclass) RETURNS int LANGUAGE sql AS 'SELECT 1'",
        "CREATE PROCEDURE p(INOUT t regclass) LANGUAGE plpgsql AS 'BEGIN END'",
        "CREATE PROCEDURE p(x positive) LANGUAGE lua AS 'return'",
        "CREATE FUNCTION f(t regclass[]) RETURNS int LANGUAGE sql AS 'SELECT 1'",
    ],
)
def test_a_type_that_would_be_lost_is_refused(pair, text):
    execute_in_both(pair, DOMAINS)
    for signature in ("twin(x int)", "label(x text)"):
        pair[0].execute(f"CREATE FUNCTION {signature} RETURNS int LANGUAGE sql AS 'SELECT 1'")
    assert outcome(pair[0], text) == "0A000"
