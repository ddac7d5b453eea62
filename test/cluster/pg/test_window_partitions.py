"""The window calls that DataFusion lacks, and that the router computes over whole partitions."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both

# The times pass the change to summer time in New York, and the ends of months. Each key has ties and NULLs.
TABLE = """CREATE TABLE t (id int PRIMARY KEY, g int, n numeric, f float8, at timestamptz, day date, clock time,
    span interval, s text, codes char(3)[]);
INSERT INTO t SELECT i, i % 4, (i * 37 % 23) / 4.0, i % 9 / 2.0,
    timestamptz '2024-02-27 05:00Z' + i / 2 * 2 * interval '11 hours', date '2024-01-20' + i / 3 * 4,
    time '19:00' + i / 2 * interval '19 minutes', i / 2 * interval '9 days', 'x' || i, ARRAY['a', i::text]
    FROM generate_series(1, 40) i;
UPDATE t SET g = NULL, n = NULL, f = NULL, at = NULL, day = NULL, clock = NULL, span = NULL WHERE id % 11 = 3;
SET TIME ZONE 'America/New_York'"""

# Peers come in any order, so these results do not depend on it.
AGGREGATES = (
    "count(*) OVER w, sum(id) OVER w, sum(n) OVER w, avg(n) OVER w, min(s) OVER w, max(span) OVER w, sum(f) OVER w,"
    " stddev(id) OVER w, bool_and(g > 0) OVER w, bit_xor(id) OVER w, count(g) FILTER (WHERE id % 3 = 0) OVER w,"
    " cardinality(array_agg(id) OVER w), rank() OVER w"
)
ORDERS = ["", "DESC", "NULLS FIRST", "DESC NULLS LAST"]
FRAMES = [
    "{far} PRECEDING AND CURRENT ROW",
    "{near} PRECEDING AND {far} FOLLOWING",
    "{far} PRECEDING AND {near} PRECEDING",
    "{near} FOLLOWING AND UNBOUNDED FOLLOWING",
    "UNBOUNDED PRECEDING AND {near} PRECEDING",
    "{near} PRECEDING AND {far} PRECEDING",
    "{far} FOLLOWING AND {near} FOLLOWING",
]


def over(calls, window):
    return f"SELECT id, {calls} FROM t WINDOW w AS ({window}) ORDER BY id"


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(
    "key, units, near, far",
    [
        ("at", "RANGE", "'1 day'", "'3 days 2 hours'"),
        ("at", "RANGE", "'0'", "'1 month'"),
        ("clock", "RANGE", "'1 day 20 minutes'", "'5 hours'"),
        ("span", "RANGE", "'9 days'", "'1 month'"),
        ("day", "RANGE", "'4 days'", "'1 month'"),
        ("day", "RANGE", "'30 days'", "'1 month'"),
        ("day", "RANGE", "'1 month -30 days'", "'48 hours'"),
        ("clock", "RANGE", "'-1 day 1 hour'", "'1 day -1 hour'"),
        ("g", "RANGE", 1, 2),
        ("n", "RANGE", 0.25, 1.5),
        ("f", "RANGE", 0.5, 2),
        ("g", "GROUPS", 1, 2),
        ("id", "ROWS", 1, 3),
    ],
)
def test_each_frame_in_each_order(pair, key, units, near, far):
    execute_in_both(pair, TABLE)
    frames = [f"{units} BETWEEN {frame.format(near=near, far=far)}" for frame in FRAMES]
    windows = [f"ORDER BY {key} {order} {frame}" for order, frame in itertools.product(ORDERS, frames)]
    assert_same(pair, [over(AGGREGATES, window) for window in windows])
    values = f"first_value({key}) OVER w, last_value({key}) OVER w, nth_value({key}, id % 3 + 1) OVER w"
    assert_same(pair, [over(values, window) for window in windows])


def test_counts_that_vary_by_row(pair):
    execute_in_both(pair, TABLE)
    counts = ["g", "g - 2", "id / 10 + 1", "nullif(id, 1) + 2", "(SELECT 2)"]
    calls = [
        "lag(s, {})",
        "lead(n, {})",
        "lag(n, {}, -id)",
        "lead(codes, {}, '{{z}}')",
        "nth_value(at, {})",
        "ntile({})",
    ]
    windows = ["ORDER BY id", "PARTITION BY g ORDER BY id DESC ROWS BETWEEN 2 PRECEDING AND 3 FOLLOWING"]
    cases = itertools.product(calls, counts, windows)
    assert_same(pair, [over(f"{call.format(count)} OVER w", window) for call, count, window in cases])


def test_no_storage_gets_such_a_window(pair):
    execute_in_both(pair, TABLE)
    pair[0].execute("SET picodata.shuffle = always")
    rolling = "ORDER BY at RANGE '7 days' PRECEDING"
    assert_same(pair, [over(AGGREGATES, f"PARTITION BY {key} {rolling}") for key in ("id", "g")])
    correlated = f"SELECT max(c) FROM (SELECT count(*) OVER ({rolling}) AS c FROM t u WHERE u.g = t.g) q"
    assert_same(pair, [f"SELECT id, ({correlated}) FROM t ORDER BY id"])
    assert_same(pair, [f"SELECT count(*) OVER ({rolling}) FROM t WHERE id < 0"])


def test_an_array_of_char_keeps_its_padding(pair):
    execute_in_both(pair, TABLE)
    calls = ["first_value(codes)", "last_value(codes)", "nth_value(codes, 2)", "lag(codes)", "lead(codes, 2)"]
    assert_same(pair, [over(f"{call} OVER w", "ORDER BY id") for call in calls])


@pytest.mark.parametrize(
    "frame",
    [
        "'1 month' PRECEDING AND '28 days' PRECEDING",
        "'1 year' PRECEDING AND '360 days' PRECEDING",
        "'1 month' PRECEDING AND '30 days' PRECEDING",
        "'1 month' PRECEDING AND '32 days' PRECEDING",
        "'30 days' FOLLOWING AND '1 month' FOLLOWING",
        "CURRENT ROW AND '1 month -30 days' FOLLOWING",
    ],
)
def test_iproto_computes_a_frame_that_is_reversed_in_some_months(pg_cluster, pair, frame):
    days = "SELECT i AS id, i % 2 AS g, date '2023-01-01' + nullif(i, 9) AS day FROM generate_series(1, 150) i"
    execute_in_both(pair, f"CREATE TABLE t AS {days}")
    calls = [
        "count(*)",
        "sum(id)",
        "max(id) FILTER (WHERE id % 3 = 0)",
        "first_value(id)",
        "nth_value(id, 2)",
        "rank()",
    ]
    calls = ", ".join([*(f"{call} OVER w" for call in calls), "cardinality(array_agg(id) OVER w)"])
    for keys in "ORDER BY day", "ORDER BY day DESC", "PARTITION BY g ORDER BY day::timestamp NULLS FIRST":
        query = f"SELECT {calls} FROM compared.t WINDOW w AS ({keys} RANGE BETWEEN {frame}) ORDER BY id"
        expected = pair[1].execute(query.replace("compared.", "")).fetchall()
        assert [tuple(row) for row in pg_cluster[0].sql(query)] == expected, keys
