"""A query whose reader stops early calls functions for the same rows as in PostgreSQL."""

import itertools

import pytest

from harness import pg
from pg.comparison import assert_same, execute_in_both

DEFINITIONS = """CREATE TABLE item (id int PRIMARY KEY, name text);
INSERT INTO item VALUES (1, 'a'), (2, 'b'), (3, 'c');
CREATE TABLE log (id serial PRIMARY KEY, seen int);
CREATE SEQUENCE numbers;
CREATE FUNCTION seen(n int) RETURNS int LANGUAGE plpgsql AS
    $$ BEGIN INSERT INTO log (seen) VALUES (n); RETURN n; END $$"""
EFFECTS = ["SELECT seen FROM log ORDER BY id", "SELECT nextval('numbers')"]
QUERIES = [
    "SELECT seen(id) FROM item ORDER BY id DESC",
    "SELECT seen(7) FROM item",
    "SELECT seen(seen(id) + 10) FROM item ORDER BY name",
    "SELECT seen(id) FROM item ORDER BY id LIMIT 2",
    "SELECT seen(id) FROM item WHERE id > 5",
    "SELECT nextval('numbers')::int FROM item",
    "SELECT k + 1 FROM (SELECT seen(4) AS k FROM item) called",
    "SELECT max(seen(1)) FROM item",
    "SELECT seen(count(*)::int) FROM item GROUP BY name",
    "SELECT seen(1) FROM item ORDER BY 1",
    "SELECT id FROM item WHERE id = 2 UNION ALL SELECT seen(9)",
    "SELECT id FROM item WHERE id = 5 UNION ALL SELECT seen(9) UNION ALL SELECT seen(10)",
    "SELECT id FROM item WHERE id = 2 AND seen(id) > 0",
    "SELECT id FROM item WHERE seen(7) > 0 AND name = 'b'",
    "SELECT n FROM generate_series(1, 9) n WHERE seen(n) > 3",
    "SELECT id FROM (SELECT * FROM item ORDER BY name DESC OFFSET 0) sorted WHERE seen(id) < 3",
    "SELECT k FROM (SELECT seen(id) AS k FROM item ORDER BY name DESC) called WHERE k < 3",
]


@pytest.mark.parametrize("query", QUERIES)
def test_into_and_a_scalar_function_read_one_row(pair, query):
    execute_in_both(pair, DEFINITIONS)
    into = (
        f"DECLARE n int; rows int; BEGIN {query} INTO n; GET DIAGNOSTICS rows = ROW_COUNT; RETURN ARRAY[n, rows]; END"
    )
    assert_same(
        pair,
        [
            f"CREATE FUNCTION by_into() RETURNS int[] LANGUAGE plpgsql AS $$ {into} $$",
            f"CREATE FUNCTION by_result() RETURNS int LANGUAGE sql AS $$ SELECT seen(0); {query} $$",
            "SELECT by_into()",
            "SELECT by_result()",
            *EFFECTS,
        ],
    )


@pytest.mark.parametrize("clause", ["FOR UPDATE", "FOR UPDATE SKIP LOCKED", "LIMIT 2 FOR SHARE"])
def test_into_locks_one_row(pg_cluster, pair, clause):
    execute_in_both(pair, DEFINITIONS)
    ours = pair[0]
    with ours.transaction(), pg.connect(pg_cluster[1]) as other:
        ours.execute(f"DO $$ DECLARE n int; BEGIN SELECT id INTO n FROM item ORDER BY name DESC {clause}; END $$")
        free = other.execute("SELECT id FROM compared.item ORDER BY id FOR UPDATE SKIP LOCKED")
        assert free.fetchall() == [(1,), (2,)]


@pytest.mark.parametrize("statement", ["PERFORM seen(1) FROM item", "EXECUTE 'SELECT seen(1) FROM item' INTO n"])
def test_other_statements_read_all_rows(pair, statement):
    execute_in_both(pair, DEFINITIONS)
    body = f"DECLARE n int; BEGIN {statement}; GET DIAGNOSTICS n = ROW_COUNT; PERFORM seen(n); END"
    assert_same(pair, [f"DO $$ {body} $$", *EFFECTS])


@pytest.mark.parametrize(
    "query",
    [
        "SELECT id FROM item WHERE name = 'b' UNION ALL SELECT seen(9) LIMIT 1",
        "SELECT id FROM item WHERE name = 'x' UNION ALL SELECT seen(9) LIMIT 1",
        "SELECT seen(1) UNION ALL SELECT seen(2) UNION ALL SELECT seen(3) UNION ALL SELECT 4 LIMIT 2",
        "SELECT seen(1) UNION ALL SELECT seen(2) UNION ALL SELECT seen(3) LIMIT 1 OFFSET 1",
        "SELECT 1 UNION ALL SELECT seen(2) FROM item LIMIT 3",
        "SELECT 1 UNION ALL SELECT seen(2) LIMIT 0",
        "SELECT seen(1) UNION ALL SELECT seen(2) LIMIT 9223372036854775807 OFFSET 1",
        "SELECT seen(2) UNION ALL SELECT seen(1) ORDER BY 1 LIMIT 1",
        "SELECT (SELECT 5 UNION ALL SELECT seen(2) LIMIT 1)",
        "SELECT n + 1 FROM (SELECT 1.5 AS n UNION ALL SELECT seen(2)) both_branches LIMIT 1",
    ],
)
def test_a_limit_skips_the_later_branches_of_a_union(pair, query):
    execute_in_both(pair, DEFINITIONS)
    assert_same(pair, [query, *EFFECTS])


NUMBERS = "generate_series(1, 12) n"
# Without the OFFSET, PostgreSQL would test the condition before it sorts.
SORTED = "(SELECT n, n * 1.5 AS x FROM generate_series(1, 12) n ORDER BY n * 1.5 DESC OFFSET 0) sorted"
# Each has `{rows}` for its input, which has the column n.
CONDITIONS = [
    "SELECT n FROM {rows} WHERE seen(n) % 3 = 0",
    "SELECT n FROM {rows} WHERE n % 2 = 0 AND seen(n) > 0",
    "SELECT n FROM {rows} WHERE seen(n) % 2 = 0 AND seen(n + 100) % 3 = 0",
    "SELECT n FROM {rows} WHERE n = 2 OR seen(seen(n) + 100) % 4 = 0",
    "SELECT n FROM {rows} WHERE CASE WHEN n % 2 = 0 THEN seen(n) > 0 END",
    "SELECT n FROM {rows} WHERE 12 / (seen(n) - 6) <> 0",
    "SELECT n FROM {rows} WHERE nextval('numbers') % 4 = 0",
    "SELECT n FROM {rows} WHERE seen(n) IN (SELECT id * 3 FROM item)",
    "SELECT n FROM {rows} WHERE (SELECT seen(n) FROM item WHERE id = 1) % 3 = 0",
    "SELECT k FROM (SELECT seen(n) AS k FROM {rows}) called WHERE k % 3 = 0",
    "SELECT n FROM {rows} WHERE seen(n) < 0",
    "SELECT n FROM {rows} WHERE seen(n) > 1 AND EXISTS (SELECT FROM item)",
    "SELECT * FROM (SELECT n FROM {rows} WHERE seen(n) % 2 = 0 LIMIT 5) first_five",
]
LIMITS = ["LIMIT 1", "LIMIT 2 OFFSET 1", "LIMIT 100", "LIMIT (SELECT 2)", "LIMIT 9223372036854775807", "OFFSET 2"]
# A batch of rows goes through one call after the other, so only the calls are the same, and not their order.
CALLS = ["SELECT seen FROM log ORDER BY seen", "SELECT nextval('numbers')", "DELETE FROM log"]


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("query", CONDITIONS)
def test_a_limit_stops_the_calls_of_a_condition(pair, query):
    execute_in_both(pair, DEFINITIONS)
    for rows, limit in itertools.product([NUMBERS, SORTED], LIMITS):
        assert_same(pair, [f"{query.format(rows=rows)} {limit}", *CALLS])
    assert_same(pair, [f"SELECT EXISTS ({query.format(rows=NUMBERS)})", *CALLS])


@pytest.mark.parametrize("limit", LIMITS)
def test_the_rows_that_an_offset_skips_make_their_calls(pair, limit):
    execute_in_both(pair, DEFINITIONS)
    assert_same(pair, [f"SELECT seen(id), nextval('numbers') FROM item ORDER BY name DESC {limit}", *EFFECTS])


def test_the_largest_counts_do_not_overflow(pair):
    execute_in_both(pair, DEFINITIONS)
    both, most = "SELECT id FROM item WHERE id = 1 UNION ALL SELECT id FROM item WHERE id = 1", 2**63 - 1
    inner = f"SELECT * FROM ({both} LIMIT {most} OFFSET 1) limited"
    queries = [f"{rows} LIMIT {a} OFFSET {b}" for rows in (both, inner) for a in (1, most) for b in (0, 1, most)]
    pair[0].execute("SET picodata.executor = datafusion")
    assert_same(pair, queries)


def test_into_with_a_volatile_call_locks_one_row(pg_cluster, pair):
    execute_in_both(pair, DEFINITIONS)
    ours = pair[0]
    with ours.transaction(), pg.connect(pg_cluster[1]) as other:
        ours.execute("DO $$ DECLARE n int; BEGIN SELECT id INTO n FROM item WHERE seen(id) > 0 FOR UPDATE; END $$")
        assert len(other.execute("SELECT id FROM compared.item FOR UPDATE SKIP LOCKED").fetchall()) == 2
        assert ours.execute("SELECT count(*) FROM log").fetchall() == [(1,)]


def test_a_setting_is_read_after_the_function_that_makes_it(pair):
    setter = "BEGIN PERFORM set_config('app.n', n::text, false); RETURN n; END"
    execute_in_both(pair, f"CREATE FUNCTION put(n int) RETURNS int LANGUAGE plpgsql AS $$ {setter} $$")
    read = "current_setting('app.n', true)"
    assert_same(
        pair,
        [
            f"SELECT put(1), {read}",
            f"SELECT {read}, put(n), {read} FROM generate_series(2, 5) n",
            f"SELECT put(n), {read} FROM generate_series(6, 9) n LIMIT 2 OFFSET 1",
            f"WITH first AS (SELECT put(10)) SELECT {read} FROM first",
            f"SELECT {read} FROM put(11)",
        ],
    )


@pytest.mark.parametrize(
    "test", ["NOT EXISTS (SELECT FROM log WHERE seen = n + 100)", "n NOT IN (SELECT -id FROM item)"]
)
def test_a_subquery_beside_a_call_keeps_the_order(pair, test):
    execute_in_both(pair, DEFINITIONS)
    rows = "WITH sorted AS MATERIALIZED (SELECT n FROM generate_series(1, 50) n ORDER BY n % 7, n)"
    assert_same(pair, [f"{rows} SELECT n FROM sorted WHERE {test} AND seen(n) > 7 LIMIT 3"])


def test_a_function_without_effects_may_stand_anywhere_below_a_limit(pair):
    execute_in_both(pair, DEFINITIONS)
    execute_in_both(pair, "CREATE FUNCTION same(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN n; END'")
    assert_same(
        pair,
        [
            "SELECT id FROM item WHERE same(id) IN (SELECT id + 2 FROM item) LIMIT 1",
            "SELECT count(*) OVER () FROM item WHERE same(id) > 1 LIMIT 1",
            "SELECT (SELECT 1 FROM item WHERE same(id) >= o.id LIMIT 1) FROM item o",
        ],
    )


def test_no_state_of_a_function_outlasts_its_row(pair):
    bodies = {
        "fresh": "DECLARE total int := 0; r record; BEGIN total := total + n; RETURN total || ' ' || FOUND; END",
        "zoned": "BEGIN RETURN timestamptz '2020-01-01 00:00Z' + n * interval '1 hour'; END",
        "moved": """BEGIN
            IF n % 3 = 0 THEN PERFORM set_config('TimeZone', 'Etc/GMT-' || n, false); END IF; RETURN n; END""",
    }
    for name, body in bodies.items():
        execute_in_both(pair, f"CREATE FUNCTION {name}(n int) RETURNS text STRICT LANGUAGE plpgsql AS $${body}$$")
    assert_same(pair, ["SELECT fresh(nullif(n, 4)), zoned(n), moved(n), zoned(n) FROM generate_series(1, 12) n"])
