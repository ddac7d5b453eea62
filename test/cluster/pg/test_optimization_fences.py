"""MATERIALIZED and OFFSET 0 keep a condition that can fail from the rows that their query removes."""

import itertools

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

SCHEMA = """CREATE TABLE setting (id int PRIMARY KEY, kind text, value text);
CREATE TABLE numeric_kind (kind text PRIMARY KEY);
INSERT INTO setting VALUES (1, 'size', '7'), (2, 'name', 'x'), (3, 'size', '3');
INSERT INTO numeric_kind VALUES ('size')"""
NUMBERS = [
    "SELECT s.* FROM setting s JOIN numeric_kind USING (kind)",
    "SELECT * FROM setting WHERE kind IN (SELECT kind FROM numeric_kind)",
    "SELECT * FROM setting s WHERE EXISTS (SELECT FROM numeric_kind k WHERE k.kind = s.kind)",
    "SELECT * FROM setting WHERE value ~ '^[0-9]+$'",
]
FENCES = [
    "WITH s AS MATERIALIZED ({}) SELECT s.id FROM s",
    "SELECT s.id FROM ({} OFFSET 0) s",
    "SELECT s.id FROM ({} LIMIT NULL) s",
    "SELECT s.id FROM ({} ORDER BY id DESC OFFSET 0) s",
]
USES = ["WHERE value::int > 5", "WHERE id = 1 AND value::int > 5", "JOIN setting o ON o.id = s.value::int"]


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_a_cast_sees_only_the_result(pair, executor):
    execute_in_both(pair, SCHEMA)
    pair[0].execute(f"SET picodata.executor = {executor}")
    queries = [
        f"{fence.format(rows)} {use} ORDER BY 1" for fence, rows, use in itertools.product(FENCES, NUMBERS, USES)
    ]
    assert all(isinstance(outcome(pair[1], query), list) for query in queries)
    assert_same(pair, queries)


def test_the_rows_keep_their_order(pair):
    execute_in_both(pair, SCHEMA)
    pair[0].execute("SET picodata.executor = datafusion")
    rows = "SELECT id FROM setting ORDER BY value DESC"
    queries = [f"{rows} OFFSET 0", f"WITH s AS MATERIALIZED ({rows}) SELECT array_agg(id) FROM s"]
    assert_same(pair, [*queries, f"SELECT * FROM ({rows} OFFSET 0) s LIMIT 2"])
