"""The expressions of PL/pgSQL have PostgreSQL's types and values, and those without a subquery are never planned."""

import itertools

import psycopg
import pytest

from harness import pg
from pg.comparison import assert_same, outcome, sessions
from pg.waits import value

SCHEMA = """
CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy');
CREATE TABLE stock (id INT PRIMARY KEY, amount NUMERIC, price NUMERIC(30, 25), code CHAR(4));
INSERT INTO stock VALUES (1, 1.5, 1, 'ab');
CREATE FUNCTION third(n NUMERIC) RETURNS NUMERIC LANGUAGE plpgsql AS 'BEGIN RETURN n / 3; END';
CREATE FUNCTION halved(n NUMERIC) RETURNS NUMERIC LANGUAGE sql IMMUTABLE RETURN n / 2;
CREATE FUNCTION as_owner(n NUMERIC) RETURNS NUMERIC LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN RETURN n * n; END';
CREATE FUNCTION in_tokyo(at TIMESTAMPTZ) RETURNS TEXT LANGUAGE plpgsql SET TIME ZONE 'Asia/Tokyo' AS
    'BEGIN RETURN at::text; END';
CREATE FUNCTION doubled(n INT, OUT twice NUMERIC) LANGUAGE plpgsql AS 'BEGIN twice := n * 2.00; END';
CREATE FUNCTION kind(v INT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN 'int'; END $$;
CREATE FUNCTION kind(v NUMERIC) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN 'numeric'; END $$;
CREATE FUNCTION kind(v TEXT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN 'text'; END $$;
CREATE FUNCTION kind(v mood) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN 'mood'; END $$;
CREATE FUNCTION listed(a INT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN 'one'; END $$;
CREATE FUNCTION listed(VARIADIC a INT[]) RETURNS TEXT LANGUAGE plpgsql AS 'BEGIN RETURN a::text; END';
CREATE FUNCTION padded(a TEXT, b TEXT DEFAULT upper('x'), VARIADIC c INT[] DEFAULT '{7}') RETURNS TEXT
    LANGUAGE plpgsql AS 'BEGIN RETURN a || b || c::text; END';
CREATE FUNCTION strictly(n INT) RETURNS INT LANGUAGE plpgsql STRICT AS 'BEGIN RETURN 1; END';
CREATE FUNCTION counted(n INT) RETURNS INT LANGUAGE plpgsql AS
    'DECLARE k INT; BEGIN k := coalesce(k, 0) + n; RETURN k; END';
CREATE FUNCTION endless(n INT) RETURNS INT LANGUAGE plpgsql AS 'BEGIN RETURN endless(n + 1); END';
CREATE FUNCTION spread(n INT) RETURNS INT LANGUAGE plpgsql AS
    'BEGIN RETURN CASE WHEN n = 0 THEN 0 ELSE spread(n - 1) + spread(n - 1) + spread(n - 1) END; END';
CREATE FUNCTION either(c BOOL, a INT, b INT) RETURNS INT LANGUAGE sql RETURN CASE WHEN c THEN a ELSE b END;
CREATE FUNCTION former(a INT, b INT) RETURNS INT LANGUAGE sql RETURN a;
CREATE FUNCTION framed(c CHAR(8) DEFAULT 'x') RETURNS TEXT LANGUAGE sql STABLE RETURN concat('[', c, ']');
CREATE FUNCTION unfinished() RETURNS INT LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION sneaky() RETURNS INT LANGUAGE plpgsql STABLE AS 'BEGIN DELETE FROM stock; RETURN 1; END';
CREATE FUNCTION fib(n INT) RETURNS BIGINT LANGUAGE plpgsql AS
    'BEGIN IF n < 2 THEN RETURN n; END IF; RETURN fib(n - 1) + fib(n - 2); END'
"""
FUNCTION = """
CREATE OR REPLACE FUNCTION computed() RETURNS TEXT LANGUAGE plpgsql AS $$
DECLARE
    t TEXT := ''; n NUMERIC := 19.90; k INT := 7; cents NUMERIC(8, 2); f FLOAT8; c CHAR(4) := 'ab'; b BYTEA := 'A';
    tags TEXT[] := '{{old}}'; numbers NUMERIC[] := '{{1.5,2}}'; m mood := 'ok'; r RECORD;
    ids UUID[] := '{{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}}'; codes CHAR(3)[] := '{{x}}';
    d DATE := '2025-04-15'; at TIMESTAMPTZ := '2025-10-26 00:30Z'; doc JSONB := '{{"count": 3}}';
BEGIN {}; RETURN t; END $$"""
WITHOUT_QUERY = [
    # A NUMERIC has its own scale.
    "t := n / 3",
    "n := k::numeric / 4; t := n",
    "n := round(n, 10); t := n || ' ' || n * n",
    "n := 0.000000000000000000000025; t := n * 2",
    "n := 1; FOR i IN 1..60 LOOP n := n * i; END LOOP; t := n",
    "n := '1e-50'; t := n + 1",
    "n := 'NaN'; t := n + 1 || ' ' || (n > 1e100)",
    "n := '-Infinity'; f := n; t := f",
    "n := 2.5 + 1e-45; k := n; cents := n / 3; f := n; t := concat_ws(' ', k, cents, f)",
    "f := 1e-30; n := f; t := n; f := 'Infinity'; n := f; t := t || n; n := '0.10'::jsonb; t := t || n",
    "cents := 10::numeric ^ 50",
    "k := 10::numeric ^ 50",
    "t := floor(1.15 * power(10::numeric, 2)) || ' ' || sqrt(2::numeric) || ' ' || div(k, 1) / 2",
    "doc := jsonb_set(doc, '{count}', to_jsonb((doc ->> 'count')::numeric + 1)); t := doc",
    "doc['third'] := to_jsonb(n / 3); t := doc",
    "numbers := numbers || 0.25; t := numbers::text || numbers[1] * 2 || cardinality(numbers) / 2",
    # A literal takes the type of its neighbour, and a variable keeps its own.
    "t := coalesce(tags, '{}') || '{new,hot}'",
    "t := '{a,b}'; tags := tags || t; t := tags",
    r"b := b || '\x00'; t := b",
    "t := CASE WHEN k > 9 THEN k ELSE '10' END + 1",
    "t := (coalesce(c, 'none') = 'ab  ') || '/' || c || '/' || concat(c, '/') || octet_length(c)",
    "t := (m < 'happy') || ' ' || greatest(m, 'sad') || ' ' || 'happy'::mood",
    "t := ceil(extract(month FROM d) / 3) || ' ' || date_part('day', d) / 2",
    "t := at < 'infinity' AND d > '-infinity'",
    "t := coalesce(NULL, d, at) + interval '1 day'",
    "k := array_length(tags, 1) * 2147483647 * 2",
    "t := '[a'; t := regexp_replace('x[ay', t, '-', 'q') || ('a.c' ~ ('***=' || 'a.'))",
    "t := (random() BETWEEN 0 AND 1) AND gen_random_uuid() <> gen_random_uuid() AND clock_timestamp() >= now()",
    "ids := ids || ids[1]; t := ids::text || (ids[2] = ANY(ids)) || array_position(ids, ids[k / 7])",
    "t := codes::text || concat(codes[1], '/') || (codes @> '{x}') || (codes[k / 7] = 'x ')",
    # Calls.
    "t := third(third(n)) || ' ' || as_owner(n / 7) || ' ' || doubled(k)",
    "t := halved(n) || ' ' || halved(1e60)",
    "t := concat_ws(' ', kind(k), kind(k / 2.0), kind('x'), kind(m), kind(k::bigint), kind(kind(1)))",
    "t := listed(1) || listed(1, k) || listed(VARIADIC ARRAY[k])",
    "t := padded('a') || padded('a', 'b', 1, 2) || padded('a', 'c')",
    "t := (counted(k) BETWEEN 1 AND counted(9)) AND k IN (counted(1), counted(7))",
    "t := CASE counted(2) WHEN counted(1) THEN counted(1 / (k - 7)) WHEN 2 THEN counted(3) END",
    "FOR i IN 1..3 LOOP t := t || counted(i) || coalesce(strictly(nullif(i, 2)), 0); END LOOP",
    "t := in_tokyo(at) || ' ' || at",
    "t := halved(k + 1) + fib(15) + either(true, k, 0)",
    "t := counted((random() * 0)::int + 1) + counted(2)",
    "SELECT n / 3 INTO t; t := t || FOUND",
    "PERFORM third(n); GET DIAGNOSTICS k = ROW_COUNT; t := k",
    "k := unfinished()",
    "BEGIN k := counted(1 / (k - 7)); EXCEPTION WHEN division_by_zero THEN t := counted(1); END",
    "RAISE EXCEPTION USING ERRCODE = '22' || lpad(counted(12)::text, 3, '0')",
    "k := endless(1)",
]
WITH_QUERY = [
    "SELECT amount, code INTO r FROM stock; t := r.amount * r.amount || '/' || r.code || '/' || (r.code = 'ab ')",
    "n := (SELECT amount * amount FROM stock); t := n",
    "n := n / 4; UPDATE stock SET amount = amount * n RETURNING amount INTO n; t := round(n, 6)",
    "n := n / 4; EXECUTE 'SELECT round($1 * $1, 6)' INTO t USING n",
    "DECLARE s stock; BEGIN SELECT * INTO s FROM stock; s.price := 1 / 3.00000000000000000000000000; t := s.price; END",
    "n := 'NaN'; UPDATE stock SET amount = n RETURNING amount INTO t",
    "n := 1e40; UPDATE stock SET amount = n RETURNING amount INTO t",
    "at := 'infinity'::timestamptz + interval '1 day'; t := at",
    # A variable keeps its sign and its type in a statement.
    "k := -k; n := -n; SELECT concat_ws(' ', -k, - -k, -n, id - k) INTO t FROM stock",
    "k := -k; UPDATE stock SET amount = -k; SELECT amount INTO t FROM stock",
    "DECLARE w BIGINT := 5; BEGIN SELECT coalesce(w, 0) * 2000000000 + greatest(w, id) INTO t FROM stock; END",
    "DECLARE w BIGINT := 5; BEGIN SELECT v * 2000000000 INTO t FROM (SELECT w AS v FROM stock LIMIT w) s; END",
    "DECLARE s SMALLINT := 17; BEGIN SELECT (s << 12) || ' ' || pg_typeof(s) INTO t FROM stock; END",
    "SELECT concat(c, '/', to_jsonb(c), c LIKE 'ab') INTO t FROM stock",
    "SELECT framed('ab') || framed(code) || framed() INTO t FROM stock",
    "k := sneaky()",
    "t := either(k = 7, 0, 1 / (k - 7))",
    "t := former(k, 1 / (k - 7))",
    "SET LOCAL IntervalStyle = iso_8601; t := kind((at - d)::text) || (at - d)",
    "FOR i IN 1..2 LOOP t := t || '1/2/2025'::text::date; SET LOCAL DateStyle = 'ISO, DMY'; END LOOP",
]


@pytest.fixture(scope="module")
def pair(pg_instance, server):
    with sessions(pg_instance, server) as both:
        for db in both:
            db.execute(SCHEMA)
        yield both


def result(db, body):
    db.execute(FUNCTION.format(body))
    with db.transaction(force_rollback=True):
        db.execute("SET LOCAL TIME ZONE 'Europe/Berlin'")
        return outcome(db, "SELECT computed()")


def compilations(db):
    return value(db, "SELECT sum(compilations) FROM _pico_statement WHERE text ILIKE 'SELECT computed%'") or 0


@pytest.mark.parametrize("body", WITHOUT_QUERY + WITH_QUERY)
def test_an_expression_has_the_value_of_postgresql(pair, body):
    ours, theirs = pair
    before = compilations(ours)
    assert result(ours, body) == result(theirs, body)
    if body in WITHOUT_QUERY:
        # Only the client's statement is compiled.
        assert compilations(ours) - before <= 1


@pytest.mark.parametrize(
    ("body", "sqlstate"),
    [
        ("n := 1e40; UPDATE stock SET price = n", "22003"),
        ("d := d + 4000000", "22008"),
    ],
)
def test_a_value_that_no_column_holds_is_refused(pair, body, sqlstate):
    assert result(pair[0], body) == sqlstate


@pytest.mark.parametrize(
    "expression",
    [
        r"'é' ~ '\p{L}'",
        r"'a b' ~ '(?u)a\b' AND counted(1) = 1",
        "jsonb_build_object(ARRAY[1], 2)",
        "jsonb_build_object('[1]'::jsonb, 2) || to_jsonb(counted(2))",
        "round(1.25::float8, 1) + counted(1)",
    ],
)
def test_a_form_that_postgresql_rejects_has_the_value_of_a_query(pair, expression):
    ours, theirs = pair
    assert isinstance(outcome(theirs, f"SELECT {expression}"), str)
    assert result(ours, f"t := ({expression})::text") == [[value(ours, f"SELECT ({expression})::text").encode()]]


def test_array_dims_is_an_array_as_in_a_query(pair):
    assert result(pair[0], "numbers := array_dims(tags || tags); t := numbers[1]") == [[b"2"]]


@pytest.mark.parametrize("body", ["k := spread(30)", "LOOP k := counted(1); END LOOP", "LOOP n := n * 1.1; END LOOP"])
def test_expressions_stop_at_the_timeout(pg_instance, pair, body):
    with pg.connect(pg_instance) as db:
        db.execute(FUNCTION.format(body))
        db.execute("SET statement_timeout = 50")
        with pytest.raises(psycopg.errors.QueryCanceled):
            db.execute("SELECT computed()")


def test_a_literal_of_the_current_time_is_read_in_each_transaction(pair):
    ours, _ = pair
    ours.execute(FUNCTION.format("t := 'now'::timestamptz = now() AND 'today'::date = current_date"))
    assert [value(ours, "SELECT computed()") for _ in range(2)] == ["true", "true"]


def test_a_loop_calls_the_function_that_it_has_replaced(pair):
    replace = "format('CREATE OR REPLACE FUNCTION version_of() RETURNS INT LANGUAGE sql RETURN %s', i)"
    body = f"FOR i IN 1..3 LOOP EXECUTE {replace}; t := t || version_of(); END LOOP"
    assert result(pair[0], body) == result(pair[1], body) == [[b"123"]]


def test_each_call_needs_the_privilege_for_its_overload(pg_instance, pair):
    admin, _ = pair
    admin.execute(FUNCTION.format("t := kind(k)"))
    admin.execute("CREATE USER visitor PASSWORD 'long enough'")
    admin.execute("GRANT EXECUTE ON FUNCTION computed, kind(int), kind(text) TO visitor")
    with pg.connect(pg_instance, user="visitor", password="long enough") as visitor:
        assert outcome(visitor, "SELECT computed()") == [[b"int"]]
        admin.execute("REVOKE EXECUTE ON FUNCTION kind(int) FROM visitor, PUBLIC")
        assert outcome(visitor, "SELECT computed()") == "42501"
        assert outcome(admin, "SELECT computed()") == [[b"int"]]


def test_integer_operators_at_the_ends_of_their_types(pair):
    values = {"int2": [-32768, 32767, 0], "int4": [-(2**31), 2**31 - 1, -1], "int8": [-(2**63), 2**63 - 1, 7, "NULL"]}
    operators = ["+", "-", "*", "/", "%", "=", "<>", "<", "<=", ">", ">="]
    calls = []
    for left, right in itertools.product(values, repeat=2):
        steps = [
            f"BEGIN small := 0; large := 0; {step}; r := concat(r, small, ' ', large, ', ');"
            " EXCEPTION WHEN OTHERS THEN r := concat(r, SQLSTATE, ', '); END;"
            for operator in operators
            for step in (
                [f"large := (a {operator} b) - 1", f"small := a::int4 {operator} b::int8"]
                if operator in "+-*/%"
                else [f"IF a {operator} b THEN small := 1; END IF"]
            )
        ]
        body = f"DECLARE small int; large int8; r text; BEGIN {' '.join(steps)} RETURN r; END"
        name = f"apply_{left}_{right}"
        for session in pair:
            session.execute(
                f"CREATE FUNCTION {name}(a {left}, b {right}) RETURNS text LANGUAGE plpgsql AS $$ {body} $$"
            )
        operands = itertools.product(values[left], values[right])
        calls += [f"SELECT {name}(({a})::{left}, ({b})::{right})" for a, b in operands]
    assert_same(pair, calls)
