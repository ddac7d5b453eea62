"""`rank(x) WITHIN GROUP (ORDER BY ...)` and its kin give PostgreSQL's results."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

FUNCTIONS = ["rank", "dense_rank", "percent_rank", "cume_dist"]
ORDERS = ["", "DESC", "NULLS FIRST", "DESC NULLS LAST"]


@pytest.fixture
def rows(pair):
    values = itertools.product(["1", "2", "2", "NULL"], ["'a'", "'b'", "NULL"], ["1.0", "1.00", "'NaN'"])
    listed = ", ".join(f"({at}, {at % 4}, {', '.join(row)})" for at, row in enumerate(values))
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, g int, a int, s text, n numeric)")
    execute_in_both(pair, f"INSERT INTO t VALUES {listed}")
    return pair


def calls(arguments, keys, clause=""):
    return ", ".join(f"{name}({arguments}) WITHIN GROUP (ORDER BY {keys}) {clause}" for name in FUNCTIONS)


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_each_order_and_place_of_the_added_row(rows, executor):
    rows[0].execute(f"SET picodata.executor = {executor}")
    lists = [calls(value, f"a {order}") for value in ["0", "2", "1.5", "'3'", "NULL"] for order in ORDERS]
    lists += [calls(value, "n") for value in ["1", "2", "'NaN'"]]
    for first, second in itertools.product(ORDERS, repeat=2):
        lists += [calls(value, f"a {first}, s {second}") for value in ["2, 'b'", "NULL, 'a'", "1, NULL"]]
    assert_same(rows, [f"SELECT {it} FROM t" for it in lists])


def test_groups_filters_views_and_outer_queries(rows):
    both = calls("2, 'b'", "a, s")
    assert_same(
        rows,
        [
            f"SELECT {both} FROM t WHERE false",
            f"SELECT g, {both} FROM t GROUP BY ROLLUP (g) ORDER BY 1",
            f"SELECT g, {calls('2', 'a', 'FILTER (WHERE id > 30)')} FROM t GROUP BY g ORDER BY 1",
            "SELECT g FROM t GROUP BY g HAVING rank(20) WITHIN GROUP (ORDER BY id * g) > 4 ORDER BY 1",
            "SELECT (SELECT cume_dist(2) WITHIN GROUP (ORDER BY t.a)) FROM t",
            "SELECT x, (SELECT rank(x) WITHIN GROUP (ORDER BY a) FROM t) FROM generate_series(1, 3) x ORDER BY 1",
            ("SELECT percent_rank(%s) WITHIN GROUP (ORDER BY a) FROM t", [2]),
            f"CREATE VIEW places AS SELECT g, {both} FROM t GROUP BY g",
            "SELECT * FROM places ORDER BY 1",
            "CREATE FUNCTION f(x int) RETURNS bigint LANGUAGE sql AS 'SELECT rank(x) WITHIN GROUP (ORDER BY a) FROM t'",
            "SELECT f(id) FROM t WHERE id < 4 ORDER BY id",
        ],
    )


def test_invalid_and_unsupported_calls(rows):
    invalid = [
        "rank(1, 2) WITHIN GROUP (ORDER BY a)",
        "rank(true) WITHIN GROUP (ORDER BY a)",
        "rank('x') WITHIN GROUP (ORDER BY a)",
        "rank(1) WITHIN GROUP (ORDER BY max(a))",
        "rank(1) WITHIN GROUP (ORDER BY a) OVER ()",
    ]
    assert_same(rows, [f"SELECT {it} FROM t" for it in invalid])
    for call in ["rank(g) WITHIN GROUP (ORDER BY a)", "rank(0.5) WITHIN GROUP (ORDER BY random())"]:
        assert outcome(rows[0], f"SELECT {call} FROM t GROUP BY g") == "0A000"
