"""EXCLUDE in the frame of a window gives PostgreSQL's results, for each kind of frame and of function."""

import itertools

import pytest

from harness.errors import error_of
from pg.comparison import assert_same, execute_in_both, outcome

TABLE = """CREATE TABLE score (id int PRIMARY KEY, team int, points int, price numeric, day date);
INSERT INTO score SELECT n, n % 2, nullif(n / 3, 2), n * 1.25, date '2025-01-01' + n / 2
    FROM generate_series(1, 14) n"""
EXCLUSIONS = ["CURRENT ROW", "GROUP", "TIES", "NO OTHERS"]
STARTS = ["UNBOUNDED PRECEDING", "2 PRECEDING", "CURRENT ROW", "1 FOLLOWING"]
ENDS = ["1 PRECEDING", "CURRENT ROW", "(1 + 1) FOLLOWING", "UNBOUNDED FOLLOWING"]
FRAMES = STARTS + [f"BETWEEN {start} AND {end}" for start, end in itertools.product(STARTS, ENDS)]
# Their results do not depend on the order of peers.
CALLS_OF_KEY = ["count(*)", "sum(points)", "array_agg(points)", "first_value(points)", "last_value(points)"]
CALLS = [
    "avg(price)",
    "min(day)",
    "max(id::text)",
    "string_agg(id::text, ',')",
    "jsonb_agg(price)",
    "sum(price) FILTER (WHERE id > 3)",
    "bool_or(id > 9)",
    "stddev(id)",
    "nth_value(id, 2)",
    "nth_value(id, 1 + team)",
    "lag(id)",
    "rank()",
]


@pytest.mark.parametrize("units", ["ROWS", "RANGE", "GROUPS"])
def test_each_frame(pair, units):
    execute_in_both(pair, TABLE)
    calls = ", ".join(f"{call} OVER w AS c{at}" for at, call in enumerate(CALLS_OF_KEY))
    query = f"SELECT points, {calls} FROM score WINDOW w AS (ORDER BY points {units} {{}} EXCLUDE {{}})"
    queries = [query.format(*it) for it in itertools.product(FRAMES, EXCLUSIONS)]
    # With TIES, PostgreSQL looks for the current row even outside the frame. So the array tells the frame's ends.
    has_ends = "(c3, c4) IS NOT DISTINCT FROM (c2[1], c2[cardinality(c2)])"
    compared = [f"SELECT points, c0, c1, c2, {{}} FROM ({it}) s ORDER BY 1, 2, 3, 4" for it in queries]
    for text in compared:
        assert outcome(pair[0], text.format(has_ends)) == outcome(pair[1], text.format("true")), text


def test_each_function(pair):
    execute_in_both(pair, TABLE)
    windows = [
        "PARTITION BY team ORDER BY id DESC ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING",
        "ORDER BY id GROUPS 1 PRECEDING",
    ]
    cases = itertools.product(CALLS, windows, EXCLUSIONS)
    assert_same(pair, [f"SELECT {call} OVER ({w} EXCLUDE {kind}) FROM score ORDER BY id" for call, w, kind in cases])


def test_other_windows_and_offsets(pair):
    execute_in_both(pair, TABLE)
    windows = [
        "RANGE CURRENT ROW",
        "ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING",
        "ORDER BY day RANGE BETWEEN '1 day' PRECEDING AND '1 day' FOLLOWING",
        "ORDER BY day RANGE BETWEEN '1 day'::interval PRECEDING AND interval '2 days' FOLLOWING",
        "ORDER BY team, points NULLS FIRST GROUPS BETWEEN 1 PRECEDING AND 1 FOLLOWING",
        "base ORDER BY price DESC RANGE BETWEEN 2.5 PRECEDING AND 5 FOLLOWING",
    ]
    query = "SELECT sum(id) OVER ({} EXCLUDE {}) FROM {} WINDOW base AS (PARTITION BY team) ORDER BY id"
    sources = ["score", "(SELECT * FROM score ORDER BY id) s"]
    assert_same(pair, [query.format(*it) for it in itertools.product(windows, EXCLUSIONS, sources)])
    with_parameter = query.format("ORDER BY id ROWS BETWEEN %s PRECEDING AND %s FOLLOWING", "CURRENT ROW", "score")
    assert_same(pair, [(with_parameter, [1, 2]), (with_parameter, [0, 0]), (with_parameter, [1, -1])])


def test_views_and_routines_keep_the_clause(pair):
    others = "sum(id) OVER (ORDER BY points GROUPS BETWEEN 1 PRECEDING AND {} FOLLOWING EXCLUDE TIES)"
    script = f"""{TABLE};
CREATE VIEW near AS SELECT id, {others.format(11)} AS c, {others.format(1)} AS a, count(*) OVER w AS b FROM score
    WINDOW w AS (ORDER BY points RANGE UNBOUNDED PRECEDING EXCLUDE GROUP);
CREATE FUNCTION in_sql(n int) RETURNS SETOF bigint LANGUAGE sql AS 'SELECT {others.format(2)} + n FROM score';
CREATE FUNCTION in_plpgsql(n int) RETURNS SETOF bigint LANGUAGE plpgsql
    AS 'BEGIN RETURN QUERY SELECT {others.format("n")} FROM score; END';
ALTER TABLE score RENAME points TO goals"""
    before, rename = script.rsplit(";\n", 1)
    execute_in_both(pair, before)
    assert_same(pair, [f"SELECT * FROM {source} ORDER BY 1" for source in ["near", "in_sql(1)", "in_plpgsql(2)"]])
    execute_in_both(pair, rename)
    [[definition]] = outcome(pair[0], "SELECT pg_get_viewdef('near')")
    expected = outcome(pair[1], f"{definition.decode().removesuffix(';')} ORDER BY 1")
    assert outcome(pair[0], "SELECT * FROM near ORDER BY 1") == expected


def test_iproto_refuses_the_clause(pg_cluster):
    query = "SELECT count(*) OVER (ROWS 1 PRECEDING EXCLUDE CURRENT ROW) FROM (VALUES (1)) v"
    assert "EXCLUDE in the frame of a window is not supported" in error_of(pg_cluster[0].sql, query).message
