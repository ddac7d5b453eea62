"""A correlated subquery gets exactly the outer rows that its query returns, and may be part of a recursive term."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

TABLE = """CREATE TABLE t (id int PRIMARY KEY, parent int, g int, f float8);
INSERT INTO t SELECT i, nullif(i / 3, 0), i % 2, 1.0 / i FROM generate_series(1, 60) i"""
# Which replicaset answers first is a matter of chance.
RUNS = 10


@pytest.fixture
def tree(pair):
    execute_in_both(pair, TABLE)
    pair[0].execute("SET picodata.executor = datafusion")
    return pair


# Each gives a value `v` that depends on the order of the rows.
UNSTABLE = [
    "SELECT array_agg(id) AS v FROM t GROUP BY g",
    "SELECT json_agg(id)::text AS v FROM t GROUP BY g",
    "SELECT string_agg(id::text, ',' ORDER BY g) AS v FROM t",
    "SELECT sum(f * 1e15) AS v FROM t GROUP BY g",
    "SELECT id AS v FROM t LIMIT 5",
    "SELECT id AS v FROM t ORDER BY g LIMIT 5 OFFSET 2",
    "SELECT DISTINCT ON (g) id AS v FROM t",
    "SELECT id * 100 + row_number() OVER (ORDER BY g) AS v FROM t",
    "SELECT id AS v FROM (SELECT id, row_number() OVER (PARTITION BY g) AS n FROM t) q WHERE n < 3",
    "SELECT u.id AS v FROM t u JOIN (SELECT id FROM t LIMIT 3) q USING (id)",
]
# Each counts the rows for which a subquery has missed `v`.
READERS = [
    "SELECT count(*) FROM ({}) z WHERE (SELECT min(z.v::text || id) FROM t WHERE id > 58) IS NULL",
    "SELECT count(*) - count(x) FROM ({}) z LEFT JOIN LATERAL (SELECT z.v AS x FROM t ORDER BY id LIMIT 1) l ON true",
    "SELECT count(*) - count(t.id) FROM ({}) z"
    " LEFT JOIN t ON t.id = 1 AND EXISTS (SELECT 1 FROM t u WHERE u.id::text <> z.v::text)",
]


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("reader", READERS)
def test_a_subquery_finds_rows_that_a_second_reading_could_miss(tree, reader):
    for rows in UNSTABLE:
        text = reader.format(rows)
        assert [outcome(tree[0], text) for _ in range(RUNS)] == [[[b"0"]]] * RUNS, text


def test_a_collected_array_is_taken_apart_again(tree):
    collected = "(SELECT g, array_agg(id % 7) AS l FROM t GROUP BY g) z"
    statements = [
        f"SELECT g, (SELECT count(*) FROM unnest(l)) FROM {collected} ORDER BY g",
        f"SELECT g, ARRAY(SELECT DISTINCT x FROM unnest(l) x ORDER BY 1) FROM {collected} ORDER BY g",
        "SELECT g, (SELECT sum(x) FROM unnest(array_agg(id)) x) FROM t GROUP BY ROLLUP (g) ORDER BY g",
    ]
    assert_same(tree, statements * RUNS)


VALUES = [
    "EXISTS (SELECT 1 FROM t x WHERE x.parent = t.id)::int",
    "(SELECT x.g FROM t x WHERE x.id = r.id)",
    "(SELECT count(*) FROM t x WHERE x.parent <= t.id)::int",
    "(SELECT x.id FROM t x WHERE x.parent = t.id ORDER BY x.id DESC LIMIT 1)",
    "cardinality(ARRAY(SELECT x.id FROM t x WHERE x.parent = t.id))",
    "(SELECT max(x.id) FROM t x WHERE x.parent = t.id) + (SELECT min(x.id) FROM t x WHERE x.parent > r.id)",
]
CONDITIONS = [
    "true",
    "t.id NOT IN (SELECT unnest(path))",
    "NOT EXISTS (SELECT 1 FROM unnest(path) p WHERE p = t.id)",
    "t.g = 0 OR EXISTS (SELECT 1 FROM t x WHERE x.parent = t.id)",
]
RECURSION = (
    "WITH RECURSIVE r AS (SELECT id, ARRAY[id] AS path, 0 AS v FROM t WHERE parent IS NULL {union} {term})"
    " SELECT * FROM r ORDER BY id"
)


@pytest.mark.slow
def test_subqueries_in_a_recursive_term(tree):
    term = "SELECT t.id, path || t.id, {} FROM r JOIN t ON t.parent = r.id WHERE {}"
    terms = [term.format(*case) for case in itertools.product(VALUES, CONDITIONS)]
    terms += [
        "SELECT x.id, path || x.id, v + 1 FROM r, LATERAL (SELECT id FROM t WHERE parent = r.id) x",
        "SELECT x.id, path, v FROM r, LATERAL (SELECT id FROM t WHERE parent = r.id ORDER BY id LIMIT 2) x",
        "SELECT n, path, v FROM r CROSS JOIN LATERAL (SELECT id + 2 AS n) x WHERE n < 9",
        "SELECT t.id, path, c::int FROM r JOIN t ON t.parent = r.id"
        " LEFT JOIN LATERAL (SELECT count(*) AS c FROM t x WHERE x.parent = t.id) l ON true",
    ]
    cases = itertools.product(["UNION ALL", "UNION"], terms)
    assert_same(tree, [RECURSION.format(union=union, term=term) for union, term in cases])


def test_a_loose_index_scan_is_read_twice_and_for_each_outer_row(tree):
    scan = (
        "WITH RECURSIVE r AS (SELECT min(parent) AS p FROM t WHERE {}"
        " UNION ALL SELECT (SELECT min(parent) FROM t WHERE parent > r.p) FROM r WHERE p IS NOT NULL)"
    )
    statements = [
        f"{scan.format('true')} SELECT p FROM r ORDER BY p",
        f"{scan.format('true')} SELECT a.p, b.p FROM r a JOIN r b ON b.p = a.p + 1 ORDER BY a.p",
        f"SELECT id, ({scan.format('parent > o.id')} SELECT count(p) FROM r) FROM t o WHERE id < 9 ORDER BY id",
    ]
    assert_same(tree, statements)


def test_the_outer_rows_come_from_a_recursion_with_an_order(tree):
    terms = [
        "SELECT t.id, row_number() OVER (ORDER BY t.id) FROM r JOIN t ON t.parent = r.id",
        "SELECT (SELECT id FROM t WHERE id > r.id ORDER BY id LIMIT 1), n FROM r WHERE id < 4",
    ]
    readers = [
        "SELECT id, n, (SELECT count(*) FROM t WHERE parent = r.id) FROM r ORDER BY id",
        "SELECT r.id, x FROM r, LATERAL (SELECT max(id) + n AS x FROM t WHERE parent = r.id) l ORDER BY id",
    ]
    cases = itertools.product(terms, readers)
    assert_same(
        tree, [f"WITH RECURSIVE r (id, n) AS (SELECT 1, 1::bigint UNION ALL {it}) {main}" for it, main in cases]
    )


def test_unused_columns_of_the_outer_rows_are_not_computed(tree):
    rows = "(SELECT id, g, 1 / (id - 1) AS unused FROM t ORDER BY id LIMIT 3) z"
    counted = "(SELECT count(*) FROM t WHERE parent <= z.id)"
    twice = f"(SELECT id, g, unused, {counted} AS c FROM {rows} ORDER BY c, id LIMIT 2) z"
    assert_same(tree, [f"SELECT g, {counted} FROM {source} ORDER BY id" for source in (rows, twice)])
