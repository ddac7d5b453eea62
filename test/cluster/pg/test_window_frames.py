"""Aggregates over window frames give PostgreSQL's values, in memory that does not grow with the square of the rows."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both

TABLE = """CREATE TABLE t (id int PRIMARY KEY, g int, n numeric, b bigint, span interval, s text, a int[], j jsonb);
INSERT INTO t SELECT i, i % 3, (i * 37 % 101 - 50) / 4.0, i * 7919 % 1009, (i % 17) * interval '1 day 90 minutes',
    'x' || i % 10, ARRAY[i % 5, i % 7], jsonb_build_object('k', i) FROM generate_series(1, {rows}) i;
UPDATE t SET n = NULL, b = NULL, span = NULL, s = NULL WHERE id % 11 < 3"""

SPREADS = ["var_pop", "var_samp", "variance", "stddev_pop", "stddev_samp", "stddev"]
CALLS = [
    *(f"{name}({column})" for name in ("sum", "avg", "min", "max") for column in ("n", "span")),
    *(f"{name}({column})" for name in SPREADS for column in ("n", "b")),
    *("min(a)", "max(a)", "stddev(2)", "string_agg(s, ',')", "string_agg(s::bytea, '-')", "array_agg(n)"),
    *("json_agg(s)", "jsonb_agg(j)", "json_object_agg(id, n)", "jsonb_object_agg(g, s)"),
]
WINDOWS = [
    "ORDER BY id",
    "PARTITION BY g ORDER BY id",
    "ORDER BY id ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING",
    "ORDER BY id ROWS BETWEEN 5 PRECEDING AND 3 PRECEDING",
    "ORDER BY id ROWS BETWEEN 2 FOLLOWING AND UNBOUNDED FOLLOWING",
    "ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING",
    "PARTITION BY g ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING",
    "ORDER BY id GROUPS CURRENT ROW",
    # The frames become empty, and then have rows again.
    "ORDER BY id + id / 5 * 10 RANGE BETWEEN 3 PRECEDING AND 1 PRECEDING",
    "ORDER BY id + id / 5 * 10 RANGE BETWEEN 1 FOLLOWING AND 2 FOLLOWING",
]


def over_frames(calls, windows, filters=("",)):
    cases = itertools.product(calls, filters, windows)
    return [f"SELECT {call} {clause} OVER ({window}) FROM t ORDER BY id" for call, clause, window in cases]


@pytest.mark.slow
def test_each_aggregate_over_each_frame(pair):
    execute_in_both(pair, TABLE.format(rows=30))
    statements = over_frames(CALLS, WINDOWS, ["", "FILTER (WHERE id % 4 > 1)"])
    assert_same(pair, statements)
    pair[0].execute("SET picodata.shuffle = always")
    assert_same(pair, [text for text in statements if "PARTITION BY" in text])


def test_special_numbers_and_scales_leave_a_frame(pair):
    execute_in_both(
        pair,
        """CREATE TABLE t (id int PRIMARY KEY, n numeric);
        INSERT INTO t VALUES (1, 1.0), (2, 1.00), (3, 1), (4, 'NaN'), (5, 2), (6, 3), (7, 1e50), (8, 'Infinity'),
            (9, '-Infinity'), (10, 0.00001), (11, 4), (12, 5), (13, 6), (14, NULL), (15, 7)""",
    )
    calls = [f"{name}(n)" for name in ("sum", "avg", "min", "max", *SPREADS)]
    assert_same(
        pair, over_frames(calls, ["ORDER BY id", "ORDER BY id ROWS 1 PRECEDING", "ORDER BY id ROWS 2 PRECEDING"])
    )


def test_long_frames_fit_in_memory(pair):
    execute_in_both(pair, TABLE.format(rows=20_000))
    pair[0].execute("SET picodata.memory_max = '64MB'")
    calls = ["sum(n)", "avg(n)", "max(n)", "stddev(b)", "sum(span)", "string_agg(s, '') FILTER (WHERE id % 5000 = 4)"]
    assert_same(pair, over_frames(calls, ["ORDER BY id"]))
    assert_same(pair, over_frames(["sum(n)", "stddev(b)"], ["ORDER BY id ROWS 10000 PRECEDING"]))


def test_a_horizontal_line_fits_perfectly(pair):
    rows = "(VALUES (1, 5), (2, 5), (2, 7), (4, NULL)) v (x, y)"
    statements = [
        f"SELECT regr_r2(y, x) FILTER (WHERE {condition}) FROM {rows}"
        for condition in ("y = 5", "x = 2", "x = 1", "x > 9")
    ]
    assert_same(
        pair, [*statements, f"SELECT regr_r2(y, x) OVER (ORDER BY x, y ROWS 1 PRECEDING) FROM {rows} ORDER BY x, y"]
    )


def test_a_sum_of_floats_is_rounded_after_each_addition(pair):
    rows = "(VALUES (1, 16777216::real), (2, 1), (3, 1), (4, 3), (5, NULL), (6, 0.25)) v (id, x)"
    calls = ["sum(x)", "sum(x ORDER BY x)", "sum(DISTINCT x)", "sum(x) FILTER (WHERE id < 4)", "avg(x)"]
    calls += [
        "sum(x::float8 ^ 3 ORDER BY x)",
        "sum(x::float8 ^ 3 ORDER BY x DESC)",
        "sum((x * 2e31)::real + 1e38::real)",
    ]
    statements = [f"SELECT {call} FROM {rows}" for call in calls]
    statements += [f"SELECT sum(x) FROM {rows} GROUP BY id / 4 ORDER BY 1"]
    assert_same(pair, statements + [f"SELECT sum(x) OVER (ORDER BY id) FROM {rows} ORDER BY id"])
