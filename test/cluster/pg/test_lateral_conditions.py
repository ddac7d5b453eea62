"""The right side of a LATERAL join is not computed for the rows that the conditions on its left side exclude."""

import itertools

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
