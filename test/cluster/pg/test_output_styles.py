"""The settings for the text of values apply wherever a routine turns a value into text."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both

STYLES = [
    "SET IntervalStyle = postgres",
    "SET IntervalStyle = iso_8601",
    "SET bytea_output = escape",
    "SET extra_float_digits = -3",
]
TABLE = """CREATE TABLE t (id int PRIMARY KEY, span interval, b bytea, d float8, r real, host inet, spans interval[],
    bs bytea[], ds float8[], hosts inet[]);
INSERT INTO t VALUES (1, '1 mon 2 days 03:04:05.6', '\\x615c00ff22', 0.1234567890123456, 1.2345678, '::1',
    '{"1 day",NULL}', ARRAY['\\x615c'::bytea, NULL], '{0.1234567890123456,NULL,1e100}', '{10.0.0.1,10.0.0.0/8,NULL}');
INSERT INTO t (id) VALUES (2);
CREATE TABLE log (id int PRIMARY KEY, line text)"""
SCALARS = ["span", "b", "d", "r", "host"]
ARRAYS = ["spans", "bs", "ds", "hosts"]


def create_in_both(pair, text):
    for session in pair:
        session.execute(text.encode())


def bodies():
    for column in SCALARS + ARRAYS:
        yield f"v := x.{column}"
        yield f"SELECT {column} INTO v FROM t WHERE id = k"
        yield f"short := x.{column}; v := short"
        yield f"RETURN x.{column}"
        yield f"INSERT INTO log VALUES (k, x.{column}::text) RETURNING line INTO v; DELETE FROM log"
        yield f"BEGIN RAISE '%', x.{column}; EXCEPTION WHEN raise_exception THEN v := SQLERRM; END"
    for column in SCALARS:
        yield f"many[1] := x.{column}; v := many"
    for column in ARRAYS:
        yield f"many := x.{column}; v := many"
    for use in ["x", "x::text", "to_jsonb(x)", "row_to_json(x)", "concat(x, '')", "ROW(x.span, x.b, x.d)"]:
        yield f"v := {use}"
    yield "INSERT INTO log VALUES (k, to_jsonb(x)) RETURNING line INTO v; DELETE FROM log"
    yield "v := is_stored(x)"


def test_a_routine_prints_values_in_the_style_of_its_session(pair):
    execute_in_both(pair, TABLE)
    same = " AND ".join(f"x.{column} IS NOT DISTINCT FROM t.{column}" for column in SCALARS + ARRAYS)
    body = f"BEGIN RETURN (SELECT {same} FROM t WHERE id = x.id); END"
    create_in_both(pair, f"CREATE FUNCTION is_stored(x t) RETURNS bool LANGUAGE plpgsql AS $$ {body} $$")
    calls = []
    for number, steps in enumerate(bodies()):
        body = f"""DECLARE x t; v text; short varchar(9); many text[];
            BEGIN SELECT * INTO x FROM t WHERE id = k; {steps}; RETURN v; END"""
        create_in_both(pair, f"CREATE FUNCTION f{number}(k int) RETURNS text LANGUAGE plpgsql AS $$ {body} $$")
        calls += [f"SELECT f{number}({key}) /* {steps} */" for key in (1, 2)]
    for style in STYLES:
        execute_in_both(pair, style)
        assert_same(pair, calls)


@pytest.mark.parametrize("other_step", ["", "INSERT INTO log VALUES (-NEW.id, to_jsonb(NEW));"])
def test_a_trigger_prints_values_in_the_style_of_its_session(pair, other_step):
    execute_in_both(pair, TABLE + ";\nALTER TABLE t ADD whole text, ADD one text, ADD list text[], ADD address text")
    body = f"""BEGIN NEW.whole := NULL; NEW.whole := to_jsonb(NEW); NEW.one := NEW.span; NEW.list := NEW.bs;
        NEW.address := NEW.host; {other_step} RETURN NEW; END"""
    create_in_both(pair, f"CREATE FUNCTION show() RETURNS trigger LANGUAGE plpgsql AS $$ {body} $$")
    execute_in_both(pair, "CREATE TRIGGER show BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION show()")
    for style, key in itertools.product(STYLES, (1, 2)):
        execute_in_both(pair, f"{style};\nDELETE FROM log")
        update = f"UPDATE t SET one = NULL WHERE id = {key} RETURNING whole, one, list, address"
        assert_same(pair, [update, "TABLE log"])


def test_a_short_procedure_prints_values_in_the_style_of_its_session(pair):
    execute_in_both(pair, TABLE)
    for name, steps in [
        ("cast", "INSERT INTO log VALUES (1, x::text)"),
        ("set", "v := x; INSERT INTO log VALUES (1, v)"),
    ]:
        for ty in ("interval", "bytea", "float8"):
            body = f"DECLARE v text; BEGIN {steps}; END"
            create_in_both(pair, f"CREATE PROCEDURE {name}_{ty}(x {ty}) LANGUAGE plpgsql AS $$ {body} $$")
    values = {"interval": "1 day", "bytea": "a\\000", "float8": "0.1234567890123456"}
    for style, name, (ty, value) in itertools.product(STYLES, ("cast", "set"), values.items()):
        execute_in_both(pair, style)
        assert_same(pair, [f"CALL {name}_{ty}('{value}')", f"DELETE FROM log RETURNING line /* {name}_{ty} */"])
