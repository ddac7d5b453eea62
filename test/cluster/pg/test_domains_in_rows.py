"""A value that becomes the row of a table must satisfy the domains of its columns, and queries pass domains on."""

import itertools

from pg.comparison import assert_same, execute_in_both

SCHEMA = """CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE DOMAIN required AS text NOT NULL;
CREATE TABLE part (id int PRIMARY KEY, count positive, label required);
INSERT INTO part VALUES (1, 1, 'a')"""
OBJECTS = ['{"count": 2, "label": "b"}', '{"count": 0, "label": "b"}', '{"count": 2}']
QUERIES = [
    "SELECT {ty}_populate_record(NULL::part, '{object}')",
    "SELECT ({ty}_populate_record(NULL::part, '{object}')).id",
    "SELECT * FROM {ty}_populate_record(NULL::part, '{object}')",
    "SELECT id FROM {ty}_populate_recordset(NULL::part, '[{object}]')",
    "SELECT * FROM {ty}_populate_recordset(NULL::part, '[{object}]') WITH ORDINALITY",
    "SELECT {ty}_populate_recordset(NULL::part, '[{object}]')",
    "SELECT {ty}_populate_record(p, '{object}') FROM part p",
    "SELECT r.* FROM part p, {ty}_populate_record(p.*, '{object}') r",
]


def test_rows_from_json(pair):
    execute_in_both(pair, SCHEMA)
    cases = itertools.product(QUERIES, ["json", "jsonb"], OBJECTS)
    assert_same(pair, [query.format(ty=ty, object=it) for query, ty, it in cases])


def test_casts_to_rows(pair):
    execute_in_both(pair, SCHEMA)
    rows = ["ROW(1, 1, 'a')", "ROW(1, 0, 'a')", "'(1,1,a)'", "'(1,0,a)'", "'(1,1,)'::text", "NULL"]
    assert_same(pair, [f"SELECT {row}::part" for row in rows])
    assert_same(pair, [f"SELECT ARRAY[{row}]::text[]::part[]" for row in rows[2:]])
    assert_same(pair, [f"SELECT ARRAY[{row}]::part[]" for row in rows[:2]])


def test_fields_that_have_their_domains_are_not_checked_again(pair):
    execute_in_both(pair, SCHEMA)
    rows = ["ROW(p.*)", "ROW(p.id, p.count, coalesce(p.label, p.label))", "jsonb_populate_record(ROW(p.*)::part, '{}')"]
    cases = [("p", "part"), *itertools.product(rows, ["part", "(SELECT * FROM part)"])]
    assert_same(pair, [f"SELECT {row}::part FROM (VALUES (1)) v LEFT JOIN {rows} p ON false" for row, rows in cases])


def test_columns_without_the_domain_are_checked(pair):
    execute_in_both(pair, SCHEMA)
    source = "(SELECT id, count - 1 AS count, label FROM part) p"
    assert_same(pair, [f"SELECT {row}::part FROM {source}" for row in ["p", "ROW(p.*)"]])


def test_pg_typeof_follows_a_domain(pair):
    execute_in_both(pair, f"{SCHEMA};\nCREATE VIEW parts AS SELECT * FROM part")
    values = [
        "count",
        "count + 0",
        "count::int",
        "2::positive",
        "coalesce(count, 1::positive)",
        "coalesce(count, 1)",
        "CASE WHEN id = 1 THEN count ELSE 1::positive END",
        "CASE id WHEN 1 THEN count WHEN 2 THEN count ELSE count END",
        "CASE WHEN id = 1 THEN count END",
        "(SELECT count FROM part)",
        "ARRAY[count, count]",
        "ARRAY[count, id]",
    ]
    queries = [
        "SELECT pg_typeof({0}) FROM part",
        "SELECT pg_typeof({0}) FROM parts",
        "SELECT pg_typeof(v) FROM (SELECT * FROM (SELECT {0} AS v FROM part ORDER BY 1) a) b",
        "WITH w (v) AS (SELECT {0} FROM part GROUP BY id) SELECT pg_typeof(v) FROM w",
        "SELECT pg_typeof(v) FROM (SELECT {0} AS v FROM part UNION SELECT {0} FROM part) s",
        "SELECT DISTINCT pg_typeof(v)::text FROM (SELECT {0} AS v FROM part UNION ALL SELECT NULL) s",
    ]
    assert_same(pair, [query.format(value) for query, value in itertools.product(queries, values)])


def test_a_row_that_is_not_found_breaks_no_domain(pair):
    execute_in_both(pair, SCHEMA)
    query = "SELECT * FROM part WHERE false"
    searches = [
        f"{query} INTO r",
        f"EXECUTE '{query}' INTO r",
        f"OPEN c FOR {query}; FETCH c INTO r",
        f"FOR r IN {query} LOOP NULL; END LOOP",
    ]
    for number, search in enumerate(searches):
        body = f"DECLARE r part; c refcursor; BEGIN {search}; RETURN concat(FOUND, r.label IS NULL); END"
        execute_in_both(pair, f"CREATE FUNCTION f{number}() RETURNS text LANGUAGE plpgsql AS $$ {body} $$")
        assert_same(pair, [f"SELECT f{number}()"])
