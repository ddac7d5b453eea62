"""Calls of users' functions and aggregates on a port that plans with the binder, beside PostgreSQL."""

import psycopg
import pytest

from binding.test_port import result
from harness import pg

DEFINITIONS = [
    "CREATE TABLE parcel (id INT PRIMARY KEY, city TEXT, weight NUMERIC(6,2), tags TEXT[])",
    "INSERT INTO parcel VALUES (1, 'Oslo', 1.50, '{a}'), (2, 'Rome, IT', 2.25, NULL), (3, 'Oslo', NULL, '{b,c}')",
    "CREATE TABLE visit (id INT PRIMARY KEY)",
    "CREATE FUNCTION gross(net NUMERIC, rate NUMERIC DEFAULT 0.25) RETURNS NUMERIC LANGUAGE sql"
    " AS 'SELECT net + net * rate'",
    "CREATE FUNCTION label(n INT) RETURNS TEXT LANGUAGE sql STRICT AS $$ SELECT concat('#', n) $$",
    "CREATE FUNCTION label(t TEXT) RETURNS TEXT LANGUAGE sql AS $$ SELECT upper(t) $$",
    "CREATE FUNCTION city_of(n INT) RETURNS TEXT LANGUAGE sql STABLE AS 'SELECT city FROM parcel WHERE id = n'",
    "CREATE FUNCTION sent_to(place TEXT) RETURNS SETOF parcel LANGUAGE sql STABLE STRICT"
    " AS 'SELECT * FROM parcel WHERE city = place ORDER BY id'",
    "CREATE FUNCTION third(x NUMERIC) RETURNS NUMERIC LANGUAGE plpgsql AS 'BEGIN RETURN x / 3; END'",
    "CREATE FUNCTION same(x NUMERIC) RETURNS NUMERIC LANGUAGE plpgsql AS 'BEGIN RETURN x; END'",
    "CREATE FUNCTION total(VARIADIC items INT[]) RETURNS INT LANGUAGE plpgsql"
    " AS 'DECLARE s INT := 0; i INT; BEGIN FOREACH i IN ARRAY items LOOP s := s + i; END LOOP; RETURN s; END'",
    "CREATE FUNCTION halves(x NUMERIC, OUT low NUMERIC, OUT high NUMERIC) LANGUAGE plpgsql STRICT"
    " AS 'BEGIN low := x * 0.25; high := x - low; END'",
    "CREATE FUNCTION countdown(n INT) RETURNS TABLE (step INT) LANGUAGE plpgsql"
    " AS 'BEGIN FOR i IN REVERSE n..1 LOOP step := i; RETURN NEXT; END LOOP; END'",
    "CREATE FUNCTION any_row() RETURNS SETOF record LANGUAGE plpgsql"
    " AS 'BEGIN RETURN QUERY SELECT id, city FROM parcel ORDER BY id; END'",
    "CREATE FUNCTION summary(p parcel) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN p.city || p.id; END $$",
    "CREATE FUNCTION refuse(n INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN RAISE 'called with %', n; END $$",
    "CREATE FUNCTION visit() RETURNS INT LANGUAGE plpgsql AS $$ DECLARE n INT := (SELECT count(*) + 1 FROM visit);"
    " BEGIN INSERT INTO visit VALUES (n); RETURN n; END $$",
    "CREATE FUNCTION visits() RETURNS BIGINT LANGUAGE sql AS 'SELECT count(*) FROM visit'",
    "CREATE FUNCTION add(a NUMERIC, b NUMERIC) RETURNS NUMERIC LANGUAGE sql IMMUTABLE STRICT AS 'SELECT a + b'",
    "CREATE AGGREGATE load(NUMERIC) (SFUNC = add, STYPE = NUMERIC)",
    "CREATE FUNCTION chain(s TEXT, t TEXT) RETURNS TEXT LANGUAGE sql IMMUTABLE AS $$ SELECT s || '>' || t $$",
    "CREATE AGGREGATE route(TEXT) (SFUNC = chain, STYPE = TEXT, INITCOND = '')",
]
INLINED_QUERIES = [
    "SELECT gross(weight), gross(rate => 0.1, net => weight) FROM parcel ORDER BY id",
    "SELECT chain(city, 'x'), count(*) FROM parcel GROUP BY chain(city, 'x') ORDER BY 1",
    "SELECT id, weight FROM sent_to('Oslo') ORDER BY id",
    "SELECT city_of(2), city_of(9)",
]
OTHER_QUERIES = [
    "SELECT label(id), label(city), label(nullif(id, 2)) FROM parcel ORDER BY id",
    "SELECT label(id % 2), count(*) FROM parcel GROUP BY label(id % 2) ORDER BY 1",
    "SELECT city_of(length(city_of(id)) - 2), gross((SELECT max(weight) FROM parcel)) FROM parcel ORDER BY id",
    "SELECT total(id), (SELECT q.weight FROM parcel q WHERE q.id = p.id + 1) FROM parcel p ORDER BY id DESC",
    "SELECT string_agg(DISTINCT city_of(id), ';' ORDER BY city_of(id)) FROM parcel",
    "SELECT city_of(id + 1) FROM parcel ORDER BY id",
    "SELECT city_of(id % 2 + 1), count(*) FROM parcel GROUP BY id % 2 ORDER BY 1",
    "SELECT p.id, s.id FROM parcel p, sent_to(nullif(p.city, 'Rome, IT')) s ORDER BY 1, 2",
    "SELECT * FROM sent_to('Oslo') WITH ORDINALITY",
    "SELECT third(weight), same(weight), same(1.0000000000), same('NaN')::text FROM parcel ORDER BY id",
    "SELECT total(1, 2, id), total(VARIADIC ARRAY[id, id]) FROM parcel ORDER BY id",
    "SELECT halves(weight)::text, (halves(weight)).high FROM parcel ORDER BY id",
    "SELECT id, h.* FROM parcel, halves(weight) h ORDER BY id",
    "SELECT id, countdown(id) FROM parcel ORDER BY id",
    "SELECT * FROM countdown(2) c",
    "SELECT * FROM any_row() AS r (n INT, place TEXT)",
    "SELECT summary(p), summary(ROW(id, 'x', 1, NULL)::parcel) FROM parcel p ORDER BY id",
    "SELECT CASE id + 1 WHEN 9 THEN refuse(id) ELSE total(id) END FROM parcel ORDER BY id",
    "SELECT city, load(weight), load(weight) FILTER (WHERE id > 1) FROM parcel GROUP BY city ORDER BY city",
    "SELECT load(weight), route(city ORDER BY id DESC), route(DISTINCT city) FROM parcel",
    "SELECT route(city) OVER (ORDER BY id) FROM parcel ORDER BY id",
    "SELECT route(city), load(weight) FROM parcel WHERE id > 5",
]


@pytest.fixture(scope="module")
def sessions(shared_factory, server):
    cluster = shared_factory.cluster(2)
    with pg.connect(pg.start(cluster, tls=False).wait_balanced()[0]) as ours, server.connect("bound_calls") as theirs:
        for connection in (ours, theirs):
            for text in DEFINITIONS:
                connection.execute(text)
        yield ours, theirs


@pytest.mark.parametrize(
    ("executor", "queries"), [("light", INLINED_QUERIES), ("datafusion", INLINED_QUERIES), ("auto", OTHER_QUERIES)]
)
def test_results_are_those_of_postgresql(sessions, executor, queries):
    ours, theirs = sessions
    ours.execute(f"SET picodata.executor = '{executor}'")
    try:
        assert {text: result(ours, text) for text in queries} == {text: result(theirs, text) for text in queries}
    finally:
        ours.execute("RESET picodata.executor")


def test_each_volatile_call_is_made_once(sessions):
    queries = [
        "SELECT visit(), visit(), visits() FROM generate_series(1, 2)",
        "SELECT coalesce(visit(), total(9)), gross(visit()), label(visit())",
        "SELECT count(*) FROM visit",
    ]
    ours, theirs = ([result(connection, text) for text in queries] for connection in sessions)
    assert ours == theirs


@pytest.mark.parametrize(
    "text",
    [
        "SELECT label(1, 2)",
        "SELECT label(true)",
        "SELECT * FROM any_row()",
        "SELECT gross(DISTINCT 1)",
        "SELECT id FROM parcel WHERE load(weight) > 1",
        "SELECT summary(ROW(1, 2))",
        "CREATE FUNCTION broken() RETURNS INT LANGUAGE sql AS 'SELECT missing FROM parcel'",
        "CREATE FUNCTION broken() RETURNS INT LANGUAGE sql AS 'SELECT 1, 2'",
    ],
)
def test_errors_are_those_of_postgresql(sessions, text):
    states = []
    for connection in sessions:
        with pytest.raises(psycopg.Error) as caught:
            connection.execute(text)
        states.append(caught.value.sqlstate)
    assert states[0] == states[1]
