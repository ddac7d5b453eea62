"""A query whose reader stops early calls functions for the same rows as in PostgreSQL."""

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
        "SELECT seen(2) UNION ALL SELECT seen(1) ORDER BY 1 LIMIT 1",
        "SELECT (SELECT 5 UNION ALL SELECT seen(2) LIMIT 1)",
        "SELECT n + 1 FROM (SELECT 1.5 AS n UNION ALL SELECT seen(2)) both_branches LIMIT 1",
    ],
)
def test_a_limit_skips_the_later_branches_of_a_union(pair, query):
    execute_in_both(pair, DEFINITIONS)
    assert_same(pair, [query, *EFFECTS])
