"""PG_CONTEXT and the context of an error name the running routines as PostgreSQL does."""

import re

import psycopg
import pytest

from pg.comparison import assert_same, execute_in_both, outcome

FUNCTIONS = """CREATE TABLE entry (id int PRIMARY KEY, note text);
CREATE FUNCTION stack() RETURNS text LANGUAGE plpgsql AS $$ DECLARE s text; BEGIN
    GET DIAGNOSTICS s = PG_CONTEXT; RETURN s; END $$;
CREATE FUNCTION fail(n int, VARIADIC t varchar[] DEFAULT '{}') RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    RAISE 'failed'; END $$;
CREATE FUNCTION in_sql() RETURNS int LANGUAGE sql AS 'DELETE FROM entry; SELECT fail(1)'"""
# Each calls `fail` in another kind of statement.
STATEMENTS = [
    "n := fail(1)",
    "PERFORM fail(1)",
    "SELECT fail(1) INTO n",
    "INSERT INTO entry VALUES (fail(1))",
    "EXECUTE 'SELECT fail(1)'",
    "IF fail(1) = 1 THEN NULL; END IF",
    "CASE fail(1) WHEN 1 THEN NULL; END CASE",
    "WHILE n = 0 OR fail(n) = 1 LOOP\n n := 1; END LOOP",
    "FOR i IN 1..fail(1) LOOP NULL; END LOOP",
    "FOR n IN SELECT fail(1) LOOP NULL; END LOOP",
    "FOR n IN EXECUTE 'SELECT fail(1)' LOOP NULL; END LOOP",
    "FOREACH n IN ARRAY ARRAY[fail(1)] LOOP NULL; END LOOP",
    "LOOP\n EXIT WHEN fail(1) = 1; END LOOP",
    "ASSERT fail(1) = 1",
    "RAISE NOTICE '%', fail(1)",
    "RETURN NEXT fail(1)",
    "RETURN QUERY SELECT fail(1)",
    "DECLARE\n m int := fail(1);\n BEGIN END",
    "PERFORM in_sql()",
    "BEGIN\n PERFORM fail(1);\n EXCEPTION WHEN OTHERS THEN\n RAISE; END",
]


def calls_in(context):
    """PostgreSQL also quotes statements."""
    return re.findall(r"(?m)^(?:PL/pgSQL|SQL) function .*", context)


def context_of_error(connection, text):
    with pytest.raises(psycopg.errors.RaiseException) as raised:
        connection.execute(text.encode())
    return calls_in(raised.value.diag.context)


def test_an_error_names_each_kind_of_statement(pair):
    execute_in_both(pair, FUNCTIONS)
    for number, statement in enumerate(STATEMENTS):
        body = f"DECLARE n int := 0; BEGIN\n{statement}; END"
        for connection in pair:
            connection.execute(
                f"CREATE FUNCTION f{number}() RETURNS SETOF int LANGUAGE plpgsql AS $$ {body} $$".encode()
            )
        ours, theirs = (context_of_error(connection, f"SELECT * FROM f{number}()") for connection in pair)
        assert ours == theirs, statement
    ours, theirs = (context_of_error(connection, "DO $$ BEGIN PERFORM f0(); END $$") for connection in pair)
    assert ours == theirs


def test_diagnostics_show_the_whole_stack(pair):
    script = f"""{FUNCTIONS};
CREATE FUNCTION direct(a numeric, b timestamptz) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN stack(); END';
CREATE FUNCTION as_owner() RETURNS text LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN RETURN direct(1, now()); END';
CREATE FUNCTION per_row() RETURNS SETOF text LANGUAGE plpgsql AS $$ BEGIN
    RETURN QUERY SELECT as_owner() FROM generate_series(1, 2); END $$;
CREATE FUNCTION caught() RETURNS text LANGUAGE plpgsql AS $$ DECLARE s text; BEGIN
    PERFORM fail(1); EXCEPTION WHEN OTHERS THEN
    GET STACKED DIAGNOSTICS s = PG_EXCEPTION_CONTEXT; RETURN s; END $$;
CREATE FUNCTION around() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN caught(); END';
CREATE FUNCTION noted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.note := stack(); RETURN NEW; END';
CREATE TRIGGER noted BEFORE INSERT ON entry FOR EACH ROW EXECUTE FUNCTION noted();
DO $$ BEGIN INSERT INTO entry VALUES (1); END $$"""
    execute_in_both(pair, script)
    for value in ["stack()", "direct(1, now())", "per_row()", "caught()", "around()", "note FROM entry"]:
        ours, theirs = ([calls_in(text.decode()) for [text] in outcome(it, f"SELECT {value}")] for it in pair)
        assert ours == theirs, value


def test_a_signature_is_the_text_of_its_regprocedure(pair):
    own = "substring(s FROM 'function (.*?) line')"
    body = f"DECLARE s text; BEGIN GET DIAGNOSTICS s = PG_CONTEXT; RETURN {own}; END"
    signatures = {'"myFn"(mood, mood[])': "\"myFn\"('ok', NULL)", '"order"(regclass, code)': "\"order\"(NULL, 'a')"}
    execute_in_both(pair, "CREATE TYPE mood AS ENUM ('ok');\nCREATE DOMAIN code AS text")
    for signature, call in signatures.items():
        execute_in_both(pair, f"CREATE FUNCTION {signature} RETURNS text LANGUAGE plpgsql AS $$ {body} $$")
        assert_same(pair, [f"SELECT {call}"])
