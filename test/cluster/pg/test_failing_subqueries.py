"""A subquery fails its statement only if a row needs its value."""

import itertools

from pg.comparison import assert_same, execute_in_both

TABLES = """CREATE TABLE t (id int PRIMARY KEY, n int, s text);
CREATE TABLE empty (id int);
INSERT INTO t SELECT i, i - 1, 'x' || i FROM generate_series(1, 20) i"""

SUBQUERIES = ["(SELECT id FROM t)", "(SELECT 1 / n FROM t WHERE id = 1)", "(SELECT s::int FROM t WHERE id = 2)"]
# With the limit 0 no row reaches the subquery `{q}`, and with 5 some do.
STATEMENTS = [
    "SELECT CASE WHEN id < {limit} THEN {q} ELSE id END FROM t ORDER BY id",
    "SELECT CASE WHEN id >= {limit} THEN id ELSE {q} + {q} END FROM t ORDER BY id",
    "SELECT CASE least(id, {limit}) WHEN 2 THEN {q} END FROM t",
    "SELECT CASE (SELECT min(id) * {limit} FROM t) WHEN 0 THEN 1 WHEN 5 THEN {q} END",
    "SELECT CASE WHEN length(s) < {limit} THEN ARRAY[{q}] END FROM t",
    "SELECT coalesce(nullif(id, {limit}), {q}) FROM t ORDER BY id",
    "SELECT coalesce((SELECT max(id) FROM t HAVING {limit} = 0), {q})",
    "SELECT CASE WHEN (SELECT min(id) FROM t) < {limit} THEN {q} END",
    "SELECT (SELECT CASE WHEN min(id) < {limit} THEN {q} END FROM t)",
    "SELECT (SELECT CASE WHEN i.n < {limit} THEN {q} END FROM t i WHERE i.id = t.id) FROM t",
    "SELECT {q} FROM t WHERE n < {limit}",
    "SELECT count(*) FROM t WHERE n >= {limit} OR n = {q}",
    "SELECT count(*) FROM t WHERE n < {limit} AND n + 1 = {q}",
    "SELECT count(*) FROM t a JOIN t b ON a.id = b.id AND CASE WHEN a.n + b.n < {limit} THEN {q} = 1 ELSE true END",
    "SELECT sum(CASE WHEN id < {limit} THEN {q} END) FROM t",
    "SELECT sum({q}) FILTER (WHERE id < {limit}) FROM t",
    "SELECT sum(CASE WHEN id < {limit} THEN {q} END) OVER () FROM t",
    "SELECT id FROM t ORDER BY CASE WHEN id < {limit} THEN {q} END, id",
    "SELECT n FROM t GROUP BY n HAVING CASE WHEN count(*) < {limit} THEN {q} = 1 END",
    "VALUES (CASE WHEN (SELECT 1) < {limit} THEN {q} END)",
    "UPDATE t SET n = {q} WHERE n < {limit}",
    "UPDATE t SET n = CASE WHEN id < {limit} THEN {q} ELSE n END",
    "INSERT INTO empty SELECT {q} FROM t WHERE n < {limit}",
    "DELETE FROM t WHERE CASE WHEN id < {limit} THEN {q} = 1 END",
]


def test_an_error_needs_a_row_that_reaches_the_subquery(pair):
    execute_in_both(pair, TABLES)
    cases = itertools.product(STATEMENTS, SUBQUERIES, [0, 5])
    assert_same(pair, [text.format(q=subquery, limit=limit) for text, subquery, limit in cases])
    assert_same(pair, [f"SELECT id FROM t {clause} {it}" for it in SUBQUERIES for clause in ("LIMIT", "WHERE id =")])


def test_definitions_and_plans_do_not_fail(pair):
    execute_in_both(pair, TABLES)
    for at, subquery in enumerate(SUBQUERIES):
        execute_in_both(pair, f"CREATE VIEW v{at} AS SELECT {subquery} AS c;\nEXPLAIN SELECT {subquery}")
        assert_same(pair, [f"SELECT * FROM v{at}", f"SELECT {subquery} FROM empty"])


def test_a_condition_protects_a_correlated_subquery(pair):
    execute_in_both(
        pair,
        """CREATE TABLE t (id int PRIMARY KEY, j jsonb, s text, n int);
        INSERT INTO t VALUES (1, '[1, 2]', '1', 1), (2, '{"k": 1}', 'xx', 0),
            (3, NULL, NULL, NULL), (4, '5', 'yy', 0)""",
    )
    guards = ["jsonb_typeof(j) = 'array'", "j -> 0 = '1'", "length(s) = 1", "s ~ '^[0-9]+$'", "n <> 0"]
    conditions = [
        "(SELECT count(*) FROM jsonb_array_elements(j)) = 2",
        "EXISTS (SELECT 1 FROM jsonb_array_elements(j))",
        "s::int IN (SELECT id FROM t)",
        "1 / n > ALL (SELECT id - 9 FROM t)",
    ]
    forms = ["CASE WHEN {0} THEN {1} END", "{0} AND {1}", "NOT {0} OR {1}", "CASE {0} WHEN true THEN {1} END"]
    values = [form.format(guard, condition) for form, guard, condition in itertools.product(forms, guards, conditions)]
    values.append(forms[0].format("s::int = 1", conditions[0]))
    pair[0].execute("SET picodata.executor = datafusion")
    assert_same(pair, [f"SELECT {value} FROM t WHERE j IS NOT NULL ORDER BY id" for value in values])


def test_a_test_of_rows_fails_only_in_a_branch_that_is_taken(pair):
    execute_in_both(pair, TABLES)
    rows = "(SELECT 1 / (n - n) FROM t)"
    tests = [f"id IN {rows}", f"id NOT IN {rows}", f"id < ALL {rows}", "EXISTS (SELECT FROM t WHERE 1 / (n - n) > 0)"]
    tests += ["id IN (SELECT n * 2 FROM t)", f"id IN (SELECT n FROM t WHERE CASE WHEN n < 0 THEN n IN {rows} END)"]
    statements = [
        "SELECT CASE WHEN id < {limit} THEN {q} END FROM t ORDER BY id",
        "SELECT coalesce(nullif(id < {limit}, true), {q}) FROM t ORDER BY id",
        "SELECT count(*) FROM t WHERE CASE WHEN id >= {limit} THEN true ELSE NOT {q} END",
        "SELECT (SELECT bool_or(CASE WHEN id < {limit} THEN {q} END) FROM t)",
        "UPDATE t SET n = n WHERE CASE WHEN id < {limit} THEN {q} END",
    ]
    cases = itertools.product(statements, tests, [0, 5])
    assert_same(pair, [text.format(q=test, limit=limit) for text, test, limit in cases])
