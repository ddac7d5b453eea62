"""A view on the port means what its query means, also after its tables have changed."""

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

TABLES = """CREATE TABLE t (id int PRIMARY KEY, a int, s text, tags int[], j jsonb, spare int);
CREATE TABLE u (id bigint PRIMARY KEY, a numeric, b text);
INSERT INTO t VALUES (1, 10, 'x', '{1,2}', '{"k": 1}'), (2, 20, 'y', '{3}', '{"k": 2}'), (3, NULL, NULL, NULL, NULL);
INSERT INTO u VALUES (1, 10.0, 'p'), (2, 30, 'r'), (4, 40, 'q')"""
TREE = "WITH RECURSIVE r (n) AS (SELECT id FROM t WHERE id = 1 UNION ALL SELECT n % 3 + 1 FROM r)"
# IPROTO can read the views with these queries too.
COMMON_QUERIES = [
    "SELECT to_jsonb(t) AS j FROM t",
    "SELECT t::text AS whole, t IS NULL AS is_null FROM t",
    "SELECT t FROM t",
    "SELECT u.id, to_json(t) FROM u LEFT JOIN t ON t.id = u.id",
    "SELECT id, s, to_json(t) FROM t GROUP BY id",
    "SELECT (t).a, (t.*).s, t.tags[1], tags[2] AS second FROM t",
    "SELECT id, a, s, b FROM t JOIN u USING (id, a)",
    "SELECT id, a FROM t LEFT JOIN u USING (id, a)",
    "SELECT id, a FROM t FULL JOIN u USING (id, a)",
    "SELECT * FROM (SELECT id, s FROM t) x NATURAL RIGHT JOIN u",
    "SELECT * FROM (SELECT s FROM t) x NATURAL JOIN u",
    "SELECT j.id, j.b FROM (t JOIN u USING (id)) j",
    "SELECT to_json(j) FROM ((SELECT id, s FROM t) x NATURAL JOIN (SELECT id, b FROM u) y) j",
    "SELECT w.s, to_json(w) FROM (u JOIN (SELECT id, s FROM t) x USING (id)) w (n)",
    "SELECT x, y FROM t AS q (x, y)",
    "SELECT (SELECT max(a) FROM t WHERE t.id < x.id), EXISTS (SELECT FROM u x WHERE x.b > s) FROM t x",
    "SELECT count(*) FROM u WHERE EXISTS (SELECT * FROM (SELECT t.id, w.id FROM t, u w WHERE w.id = u.id) d)",
    "SELECT a + 1 AS k, 7 AS c, count(*) FROM t GROUP BY k, c",
    "SELECT a AS k, s, count(*) FROM t GROUP BY ROLLUP (1, s)",
    "SELECT (SELECT b FROM u WHERE u.id = t.id), count(*) FROM t GROUP BY (SELECT b FROM u WHERE u.id = t.id)",
    "SELECT DISTINCT ON (id % 2) id % 2 AS k, s FROM t ORDER BY id % 2, id DESC",
    "SELECT a FROM t UNION SELECT id FROM u ORDER BY a LIMIT 3",
    "(SELECT id FROM t ORDER BY id LIMIT 2)",
    "((SELECT id FROM t ORDER BY id OFFSET 1) FETCH FIRST 1 ROW ONLY)",
    "SELECT id, sum(a) OVER w FROM t WINDOW w AS (ORDER BY id)",
    "SELECT id, g, e.* FROM t, generate_series(1, id) g, jsonb_each(j) WITH ORDINALITY e",
    """SELECT * FROM jsonb_populate_record(NULL::u, '{"id": 1, "b": "z"}')""",
    """SELECT * FROM json_populate_recordset(NULL::u, '[{"id": 1, "b": "z"}]') r (x, y)""",
    f"{TREE} CYCLE n SET mark TO 'y' DEFAULT 'n' USING path SELECT n, mark FROM r",
    "SELECT t.id, u.b FROM t LEFT JOIN u ON u.id >= t.id AND NOT EXISTS (SELECT FROM u w WHERE w.id > u.id + t.id)",
    "SELECT t.id, u.b FROM u RIGHT JOIN t ON u.id IN (SELECT w.id FROM u w WHERE w.a > t.a ORDER BY id LIMIT 1)",
]
QUERIES = [
    *COMMON_QUERIES,
    "SELECT json_agg(t ORDER BY id)::text, array_agg(t ORDER BY id)::text, count(DISTINCT t) FROM t",
    "SELECT ROW(t, 1)::text AS nested, (u.*, 1)::text AS flat FROM t, u",
    "SELECT x, (q).y, to_json(q) FROM t q (x, y)",
    "SELECT (q).* FROM u q (x, y)",
    "SELECT to_json(w) FROM t, (u JOIN generate_series(1, t.id) g ON g = u.id) w",
    "SELECT to_json(g.*) FROM generate_series(1, 2) g",
    "SELECT x.*, y.column1::text AS whole FROM u, LATERAL (VALUES (0, u.*)) x, LATERAL (VALUES (u)) y",
    "SELECT (s).* FROM (SELECT id, a FROM t) s",
    "SELECT current_user = session_user AS is_same, current_role = user AS is_user",
]
# The new columns have names that the queries use for other things.
CHANGES = [
    "ALTER TABLE t ADD k int DEFAULT 7, ADD t int, ADD b text, ADD x int, ADD g int",
    "ALTER TABLE u ADD s text",
    "ALTER TABLE t DROP spare",
    "ALTER TABLE t RENAME a TO amount",
    "ALTER TABLE t RENAME s TO a",
    "ALTER TABLE t RENAME tags TO list",
    "ALTER TABLE t RENAME id TO number",
    "ALTER TABLE t RENAME TO renamed",
]


def create_views(pair, queries):
    execute_in_both(pair, TABLES)
    execute_in_both(pair, ";\n".join(f"CREATE VIEW v{at} AS {query}" for at, query in enumerate(queries)))


@pytest.mark.slow
def test_views_have_the_rows_of_postgresql_after_each_change(pair):
    create_views(pair, QUERIES)
    reads = [f"SELECT v::text FROM v{at} v ORDER BY 1" for at in range(len(QUERIES))]
    assert_same(pair, reads)
    for change in CHANGES:
        execute_in_both(pair, change)
        assert_same(pair, reads)


def test_postgresql_gets_the_same_rows_from_a_printed_definition(pair):
    create_views(pair, QUERIES)
    for at in range(len(QUERIES)):
        (text,) = pair[0].execute(f"SELECT pg_get_viewdef('v{at}')").fetchone()
        text = text.replace("compared.", "").rstrip(";")
        printed = outcome(pair[1], f"SELECT d::text FROM ({text}) d ORDER BY 1".encode())
        assert printed == outcome(pair[1], f"SELECT v::text FROM v{at} v ORDER BY 1"), text


def test_iproto_reads_the_views_of_the_port(pg_cluster, pair):
    create_views(pair, COMMON_QUERIES)
    for at, query in enumerate(COMMON_QUERIES):
        expected = pair[1].execute(f"TABLE v{at}").rowcount
        assert len(pg_cluster[0].sql(f"SELECT * FROM compared.v{at}")) == expected, query
    # A change over IPROTO rewrites them in the same way.
    pg_cluster[0].sql("ALTER TABLE compared.t RENAME a TO amount")
    pair[1].execute("ALTER TABLE t RENAME a TO amount")
    assert_same(pair, [f"SELECT v::text FROM v{at} v ORDER BY 1" for at in range(len(COMMON_QUERIES))])


def test_outputs_with_one_name_can_be_named_by_the_view(pair):
    execute_in_both(pair, f"{TABLES};\nCREATE VIEW v (x, y) AS SELECT t.id, u.id FROM t, u ORDER BY 1 DESC, 2 LIMIT 4")
    assert_same(pair, ["TABLE v", "CREATE VIEW w AS SELECT t.id, u.id FROM t, u"])


def test_a_view_outlasts_the_primary_key_that_it_has_grouped_by(pair):
    execute_in_both(pair, f"{TABLES};\nCREATE VIEW v AS SELECT id, s, count(*) FROM t GROUP BY id")
    pair[0].execute("ALTER TABLE t DROP CONSTRAINT t_pkey")
    assert_same(pair, ["SELECT * FROM v ORDER BY id"])


def test_the_primary_key_stays_while_a_view_groups_whole_rows_by_it(pair):
    create_views(pair, ["SELECT id, to_json(t)::text FROM t GROUP BY id"])
    assert_same(pair, ["ALTER TABLE t DROP CONSTRAINT t_pkey", "SELECT * FROM v0 ORDER BY id"])


def test_a_type_stays_while_a_column_definition_of_a_view_names_it(pair):
    execute_in_both(pair, "CREATE TYPE mood AS ENUM ('ok')")
    create_views(pair, ["""SELECT m::text FROM json_to_record('{"m": "ok"}') r (m mood)"""])
    assert_same(pair, ["DROP TYPE mood", "TABLE v0"])


@pytest.mark.parametrize(
    "queries",
    [
        ["SELECT (x.r).a FROM (SELECT t AS r FROM t) x"],
        ["SELECT t AS r FROM t", "SELECT r FROM v0", "SELECT (r).a FROM v1"],
    ],
)
def test_a_column_that_a_view_selects_from_a_row_cannot_change(pair, queries):
    create_views(pair, queries)
    for change in "RENAME a TO amount", "DROP a":
        assert outcome(pair[0], f"ALTER TABLE t {change}") == "2BP01"
    assert_same(pair, [f"SELECT v::text FROM v{len(queries) - 1} v ORDER BY 1"])


@pytest.mark.parametrize(
    "queries",
    [
        ["SELECT x.a FROM (SELECT array_agg(t) AS rs FROM t) g, unnest(rs) x"],
        ["SELECT array_agg(t) AS rs FROM t", "SELECT x.a FROM v0, unnest(rs) x"],
    ],
)
def test_a_column_of_rows_that_a_view_unnests_cannot_be_dropped(pair, queries):
    create_views(pair, queries)
    execute_in_both(pair, "ALTER TABLE t ADD z int")
    assert_same(pair, ["ALTER TABLE t DROP a", f"SELECT * FROM v{len(queries) - 1} ORDER BY 1"])


def test_a_view_follows_the_fields_of_a_function_that_returns_a_row(pair):
    function = "CREATE FUNCTION first_row() RETURNS t LANGUAGE sql AS 'SELECT * FROM t WHERE id = 1'"
    execute_in_both(pair, f"{TABLES};\n{function};\nCREATE VIEW v AS SELECT (first_row()).a, (first_row()).s")
    execute_in_both(pair, "CREATE VIEW w AS SELECT a, s, to_json(f) FROM first_row() f")
    for change in "RENAME a TO amount", "RENAME s TO a", "ADD s int":
        execute_in_both(pair, f"ALTER TABLE t {change}")
        assert_same(pair, ["SELECT a, s FROM v", "SELECT a, s, to_json FROM w"])
    assert_same(pair, ["ALTER TABLE t DROP amount"])


def test_a_view_may_cast_to_the_row_type_of_a_table(pair):
    create_views(pair, ["""SELECT (jsonb_populate_record(NULL::u, '{"id": 1}')).id"""])
    assert_same(pair, ["TABLE v0"])


def test_the_output_of_a_cast_is_named_after_the_type_alone(pair):
    execute_in_both(pair, "CREATE TYPE mood AS ENUM ('ok');\nCREATE DOMAIN pos AS int")
    execute_in_both(pair, "CREATE VIEW v AS SELECT 3::pos, 'ok'::mood")
    assert_same(pair, ["SELECT pos, mood FROM v"])


def test_a_whole_row_has_the_names_of_its_table_and_not_the_aliases(pair):
    create_views(pair, ["SELECT id, s FROM t"])
    values = "to_json(q)::text", "to_json(q.*)::text", "(q).x", "(q.*).y", "(q).id", "(q).*"
    items = "t q (x, y)", "v0 q (x, y)", "(SELECT id, s FROM t) q (x, y)"
    assert_same(pair, [f"SELECT {value} FROM {item} ORDER BY x" for value in values for item in items])


def test_a_query_in_parentheses_may_have_a_limit(pair):
    execute_in_both(pair, f"{TABLES};\nCREATE TABLE copied AS (SELECT id FROM t ORDER BY id LIMIT 2)")
    assert_same(pair, ["SELECT * FROM copied ORDER BY id"])


def test_a_view_may_read_a_setting_that_its_creator_lacks(pair):
    create_views(pair, ["SELECT s FROM t WHERE id = (SELECT current_setting('app.user_id')::int)"])
    unused = "SELECT CASE WHEN id < 0 THEN (SELECT current_setting('app.user_id')) END FROM t"
    assert_same(pair, ["TABLE v0", unused, "SET app.user_id = 2", "TABLE v0"])
