"""The right side of a LATERAL join is not computed for the rows that the conditions on its left side exclude."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

SCHEMA = """CREATE TABLE event (id int PRIMARY KEY, kind text, data jsonb);
CREATE TABLE source (kind text PRIMARY KEY, is_list boolean);
CREATE TABLE copy (id int, n int);
INSERT INTO event VALUES (1, 'list', '[{"n": 1}, {"n": 2}]'), (2, 'text', '[{"n": "x"}]'), (3, 'list', '[]'),
    (4, NULL, '5');
INSERT INTO source VALUES ('list', true), ('text', false), ('none', true)"""
# Each fails for some of the events that are no lists.
CALLS = [
    "jsonb_to_recordset(e.data) r (n int)",
    "jsonb_to_record(e.data -> 0) r (n int)",
    "(SELECT (value ->> 'n')::int AS n FROM jsonb_array_elements(e.data)) r",
    "(SELECT sum((value ->> 'n')::int)::int AS n FROM jsonb_array_elements(e.data)) r",
]
JOINS = [
    "event e, LATERAL {} WHERE e.kind = 'list'",
    "event e, LATERAL {} WHERE e.id = 1 AND r.n > 0 AND random() < 2",
    "event e LEFT JOIN LATERAL {} ON r.n > 1 WHERE e.id IN (1, 3)",
    "event e LEFT JOIN LATERAL {} ON e.id = 1 WHERE e.kind = 'list' AND (e.id = 1 OR r.n IS NULL)",
    "event e JOIN LATERAL {} ON e.kind LIKE 'l%'",
    "event e, LATERAL {}, source s WHERE s.kind = e.kind AND e.kind = 'list'",
    "source s, event e JOIN LATERAL {} ON true WHERE s.kind = e.kind AND e.kind = 'list'",
    "event e, LATERAL {}, generate_series(1, r.n) g WHERE e.kind = 'list' AND r.n > 1",
]


def test_excluded_rows_cause_no_error(pair):
    execute_in_both(pair, SCHEMA)
    cases = itertools.product(JOINS, CALLS)
    assert_same(pair, [f"SELECT e.id, r.n FROM {join.format(call)} ORDER BY 1, 2" for join, call in cases])


def test_a_condition_on_another_table_and_in_a_write(pair):
    execute_in_both(pair, SCHEMA)
    rows = f"SELECT e.id, r.n FROM event e JOIN source s USING (kind), {CALLS[0]} WHERE s.is_list"
    pair[0].execute(f"INSERT INTO copy {rows}")
    assert outcome(pair[0], "SELECT * FROM copy ORDER BY n") == [[b"1", b"1"], [b"1", b"2"]]


def test_conditions_stay_above_the_nullable_side(pair):
    execute_in_both(pair, SCHEMA)
    inner = "(event e CROSS JOIN LATERAL generate_series(1, e.id) g)"
    sides = [f"source s {kind} JOIN {inner}" for kind in ["LEFT", "FULL"]] + [f"{inner} RIGHT JOIN source s"]
    cases = itertools.product(sides, ["e.id IS NULL", "coalesce(e.id, 1) = 1", "e.id > 1"])
    query = "SELECT s.kind, e.id, g FROM {} ON s.kind = e.kind WHERE {} ORDER BY 1, 2, 3"
    assert_same(pair, [query.format(*it) for it in cases])


# Each has the columns id, kind and n, and fails for the events that are no lists.
SOURCES = [
    *(f"SELECT e.id, e.kind, r.n FROM event e, LATERAL {call}" for call in CALLS),
    "SELECT id, kind, (SELECT max((value ->> 'n')::int) FROM jsonb_array_elements(data)) AS n FROM event",
    "SELECT id, kind, 1 AS n FROM event WHERE EXISTS (SELECT FROM jsonb_to_recordset(data) r (n int) WHERE n > 1)",
]
OUTER_QUERIES = [
    "SELECT id, n FROM ({}) s WHERE kind = 'list'",
    "WITH s AS ({}) SELECT id, n FROM s WHERE id = 1",
    "SELECT id, n FROM (SELECT id, kind, sum(n) AS n FROM ({}) s GROUP BY id, kind) g WHERE kind = 'list'",
    "SELECT id, n FROM (SELECT id, sum(n) OVER (PARTITION BY id) AS n FROM ({}) s) w WHERE id IN (1, 3)",
    "SELECT id, n FROM (SELECT DISTINCT * FROM ({}) s) d WHERE kind = 'list'",
    "SELECT id, n FROM ({} UNION ALL SELECT 9, 'list', 9) u WHERE kind = 'list'",
    "SELECT s.id, n FROM source LEFT JOIN ({}) s ON s.kind = 'list' WHERE source.kind = 'none'",
    "SELECT s.id, n FROM ({}) s RIGHT JOIN source ON s.kind = source.kind AND s.id IN (1, 3)",
    "SELECT s.id, n FROM source JOIN ({}) s ON s.kind = 'list' AND s.kind = source.kind",
    "SELECT 0, (SELECT sum(n) FROM ({}) s WHERE s.kind = 'list' AND s.kind = source.kind) FROM source",
    "SELECT id, 0 FROM event WHERE id IN (SELECT n FROM ({}) s WHERE kind = 'list')",
]


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_the_conditions_of_outer_queries(pair, executor):
    execute_in_both(pair, SCHEMA)
    pair[0].execute(f"SET picodata.executor = {executor}")
    cases = itertools.product(OUTER_QUERIES, SOURCES)
    assert_same(pair, [f"{query.format(source)} ORDER BY 1, 2" for query, source in cases])


def test_conditions_that_must_not_move(pair):
    execute_in_both(pair, SCHEMA)
    rows = "SELECT e.id, e.kind, g FROM event e, generate_series(1, e.id) g"
    queries = [
        "SELECT * FROM (SELECT id, count(*) AS n FROM ({}) s GROUP BY id) q WHERE n > 2",
        "SELECT * FROM (SELECT id, count(*) AS n FROM ({}) s GROUP BY ROLLUP (id)) q WHERE id IS NULL",
        "SELECT * FROM (SELECT 1, count(*) FROM ({}) s) q WHERE (SELECT count(*) FROM source) = 0",
        "SELECT * FROM (SELECT id, count(*) OVER (PARTITION BY kind) FROM ({}) s) q WHERE id = 1",
        "SELECT * FROM (SELECT id, count(*) OVER (PARTITION BY id) a, count(*) OVER () b FROM ({}) s) q WHERE id = 2",
        "SELECT * FROM (SELECT id, g FROM ({}) s ORDER BY id, g LIMIT 4) q WHERE id > 2",
        "SELECT * FROM (SELECT DISTINCT ON (kind) id, g FROM ({}) s ORDER BY kind, id, g) q WHERE id = 3",
        "SELECT * FROM (SELECT id, g FROM ({}) s EXCEPT SELECT 1, 1) q WHERE 10 / (id - 1) > 4",
    ]
    assert_same(pair, [f"{query.format(rows)} ORDER BY 1, 2" for query in queries])


def test_conditions_with_subqueries_and_functions(pair):
    execute_in_both(pair, SCHEMA)
    for name, volatility in [("stable_test", "STABLE"), ("volatile_test", "VOLATILE")]:
        body = "BEGIN FOR i IN 1..2 LOOP IF $1 = 'list' THEN RETURN true; END IF; END LOOP; RETURN false; END"
        execute_in_both(pair, f"CREATE FUNCTION {name}(text) RETURNS bool {volatility} LANGUAGE plpgsql AS $${body}$$")
    conditions = [
        "stable_test(e.kind)",
        "volatile_test(e.kind) AND e.id < 9",
        "e.kind = (SELECT min(kind) FROM source)",
        "coalesce((SELECT is_list FROM source s WHERE s.kind = e.kind), false)",
    ]
    cases = itertools.product(CALLS, conditions)
    assert_same(pair, ["SELECT e.id, r.n FROM event e, LATERAL {} WHERE {} ORDER BY 1, 2".format(*it) for it in cases])


def test_a_function_in_the_condition_of_a_left_join(pair):
    execute_in_both(pair, SCHEMA)
    body = "BEGIN FOR i IN 1..2 LOOP IF $1 + $2 = 2 * i THEN RETURN true; END IF; END LOOP; RETURN false; END"
    execute_in_both(pair, f"CREATE FUNCTION fits(int, int) RETURNS bool LANGUAGE plpgsql AS $${body}$$")
    sides = ["generate_series(1, e.id) r (n)", "(SELECT o.id AS n FROM event o WHERE o.id <= e.id) r"]
    cases = itertools.product(sides, ["fits(e.id, r.n)", "fits(r.n, 1)", "fits(e.id, 1) AND r.n > 1"])
    query = "SELECT e.id, r.n FROM event e LEFT JOIN LATERAL {} ON {} ORDER BY 1, 2"
    assert_same(pair, [query.format(*it) for it in cases])


def test_both_readings_get_the_same_rows_of_a_limit(pair):
    pair[0].execute("CREATE TABLE number (n int PRIMARY KEY); INSERT INTO number SELECT generate_series(1, 500)")
    chosen = "n IN (SELECT n FROM number ORDER BY random() LIMIT 5)", "n IN (SELECT n FROM number LIMIT 5)"
    for condition in chosen:
        query = f"SELECT count(*) FROM number, generate_series(n, n + 1) g WHERE {condition}"
        assert outcome(pair[0], query) == [[b"10"]], condition
