"""With the binder, statements use the same indexes as without it."""

import re

import pytest

from harness import pg
from sql import test_plans

ROUTES = """
CREATE TYPE route_state AS ENUM ('new', 'done');
CREATE TABLE route (id INT PRIMARY KEY, doc JSONB UNIQUE, tags VARCHAR(9)[], pause INTERVAL, state route_state,
    kind VARCHAR(9), gone DATE, n INT, name TEXT);
INSERT INTO route SELECT n, jsonb_build_object('a', n, 'b', 'v' || n::text), ARRAY['t' || n::text],
    n * INTERVAL '1 hour', CASE WHEN n < 4 THEN 'new' ELSE 'done' END::route_state,
    CASE WHEN n < 6 THEN 'rare' ELSE 'usual' END, CASE WHEN n > 8 THEN DATE '2025-01-01' END, nullif(n, 2),
    CASE WHEN n = 1 THEN 'İ' ELSE 'x' || n::text END FROM generate_series(1, 600) AS g (n);
CREATE INDEX by_tags ON route (tags); CREATE INDEX by_pause ON route (pause); CREATE INDEX by_a ON route ((doc -> 'a'));
CREATE INDEX by_b ON route ((doc ->> 'b')); CREATE INDEX by_number ON route (coalesce(n, 0));
CREATE INDEX of_new ON route (n) WHERE state = 'new'; CREATE INDEX by_name ON route (lower(name));
CREATE INDEX of_rare ON route (name) WHERE (kind)::text = 'rare'::text;
CREATE INDEX of_present ON route ((n + 1)) WHERE gone IS NULL;
ANALYZE route
"""
# Each condition comes with its index, and with the rows that meet it.
CONDITIONS = [
    ('doc = \'{"b": "v7", "a": 7.0}\'', "route_doc_key", [7]),
    ("'8.00' = doc -> 'a'", "by_a", [8]),
    ("doc -> 'a' IN ('1.0', '2')", "by_a", [1, 2]),
    ("tags = '{t4}'", "by_tags", [4]),
    ("pause = INTERVAL '1 day'", "by_pause", [24]),
    ("doc ->> 'b' = 'v9'", "by_b", [9]),
    ("coalesce(n, 0) < 2", "by_number", [1, 2]),
    ("state = 'new' AND n > 1", "of_new", [3]),
    ("kind = 'rare' AND name >= 'x4' AND name < 'x9'", "of_rare", [4, 5]),
    ("gone IS NULL AND n + 1 IN (4, 40)", "of_present", [3]),
]
LATER_QUERIES = {"an expression in an OR"}


@pytest.fixture(scope="module")
def db(shared_factory):
    cluster = pg.start(shared_factory.cluster(2), tls=False)
    test_plans.fill(cluster.wait_balanced()[0])
    with pg.connect(cluster[0]) as connection:
        for statement in ROUTES.split(";"):
            connection.execute(statement)
        yield connection


def rows(db, text, executor):
    db.execute(f"SET picodata.executor = {executor}")
    return db.execute(text, prepare=False).fetchall()


def plan(db, text, executor):
    return "\n".join(line for (line,) in rows(db, f"EXPLAIN ANALYZE {text}", executor))


@pytest.mark.parametrize("name", [name for name in test_plans.QUERIES if name not in LATER_QUERIES])
def test_a_query_reads_few_rows(db, name):
    text = test_plans.QUERIES[name]
    found, expected = (rows(db, text, executor) for executor in ("light", "datafusion"))
    assert expected and (found == expected if "ORDER BY" in text else sorted(found) == sorted(expected))
    explained = plan(db, text, "light")
    assert 0 < int(re.search(r"rows read: (\d+)", explained)[1]) <= test_plans.FEW_ROWS, explained


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
@pytest.mark.parametrize(("condition", "index", "ids"), CONDITIONS)
def test_a_condition_uses_the_key_columns_of_its_index(db, executor, condition, index, ids):
    query = f"SELECT id FROM route WHERE {condition}"
    assert sorted(rows(db, query, executor)) == [(id,) for id in ids]
    assert index in plan(db, query, executor)
    assert sorted(rows(db, f"UPDATE route SET id = id WHERE {condition} RETURNING id", executor)) == [
        (id,) for id in ids
    ]


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
@pytest.mark.parametrize(
    ("query", "ids"),
    [
        ("SELECT id FROM route WHERE n + 1 = 40", [39]),
        ("SELECT id FROM route WHERE (gone IS NULL OR id = 39) AND n + 1 IN (4, 40)", [3, 39]),
        ("SELECT id FROM route WHERE lower(name) = lower('İ')", [1]),
        ("SELECT l.id FROM label l LEFT JOIN route r ON r.id = l.id WHERE coalesce(r.n, 0) = 0", [0, 2]),
        ("SELECT l.id FROM route r RIGHT JOIN label l ON r.id = l.id WHERE coalesce(r.n, 0) = 0", [0, 2]),
        ("SELECT r.id FROM route r LEFT JOIN label l ON r.id = l.id AND r.state = 'new' WHERE r.id IN (1, 5)", [1, 5]),
        ("SELECT l.id FROM label l LEFT JOIN route r ON r.id = l.id AND r.state = 'new' WHERE r.id > 1", [2, 3]),
    ],
)
def test_an_index_loses_no_rows(db, executor, query, ids):
    assert sorted(rows(db, query, executor)) == [(id,) for id in ids]
