"""The catalog keeps the attributes of a function, and a function that returns `void` has PostgreSQL's value."""

from pg.comparison import assert_same, execute_in_both

ATTRIBUTES = [
    "PARALLEL SAFE",
    "PARALLEL RESTRICTED COST 0.5",
    "PARALLEL UNSAFE COST 100 ROWS 1000",
    "STABLE STRICT LEAKPROOF SECURITY DEFINER ROWS 7 COST 2500 PARALLEL SAFE",
    "NOT LEAKPROOF",
]
DESCRIPTION = """SELECT proname, proparallel, proleakproof, procost, prorows,
    substring(pg_get_functiondef(oid) FROM 'LANGUAGE.*')
    FROM pg_proc WHERE pronamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema) ORDER BY 1"""
CREATE = "CREATE OR REPLACE FUNCTION f{}() RETURNS SETOF int LANGUAGE sql {} AS 'SELECT 1'"


def test_create_replace_and_alter(pair):
    execute_in_both(pair, ";\n".join(CREATE.format(*it) for it in enumerate(ATTRIBUTES)))
    assert_same(pair, [DESCRIPTION])
    for change in [*(f"ALTER FUNCTION f3() {it}" for it in ATTRIBUTES), CREATE.format(0, "")]:
        execute_in_both(pair, change)
        assert_same(pair, [DESCRIPTION])


def test_invalid_attributes_are_refused(pair):
    assert_same(pair, [CREATE.format(0, it) for it in ["COST 0", "COST -1", "ROWS 0", "COST much", "PARALLEL maybe"]])


def test_the_value_of_void(pair):
    bodies = [
        "LANGUAGE plpgsql AS 'BEGIN END'",
        "LANGUAGE sql AS 'SELECT 1'",
        "LANGUAGE sql AS 'DELETE FROM t'",
        "LANGUAGE sql AS 'SELECT pg_sleep(0)'",
        "LANGUAGE sql AS 'SELECT v0()'",
        "LANGUAGE sql AS 'SELECT v1()'",
        "LANGUAGE sql AS 'SELECT (v3())'",
        "LANGUAGE sql AS 'SELECT 1; SELECT v0()'",
        "LANGUAGE sql STABLE AS 'SELECT v0()'",
        "LANGUAGE sql AS 'SELECT pg_sleep((SELECT 0))'",
        "LANGUAGE sql SECURITY DEFINER AS 'SELECT pg_sleep(0)'",
    ]
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY)")
    for number, body in enumerate(bodies):
        call = f"v{number}()"
        test = f"CREATE FUNCTION is_null{number}() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN {call} IS NULL; END'"
        execute_in_both(pair, f"CREATE FUNCTION {call} RETURNS void {body};\n{test}")
        assert_same(pair, [f"SELECT {call}", f"SELECT 1, {call} IS NULL", f"SELECT is_null{number}()"])
