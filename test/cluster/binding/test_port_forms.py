"""The names and forms that the port accepts with the binder, each beside its counterpart in PostgreSQL."""

import psycopg
import pytest

from harness import pg

TABLES = [
    "CREATE TABLE crate (id INT PRIMARY KEY, kind INT, size BIGINT, weight FLOAT8, price NUMERIC(8,2), label TEXT,"
    " noted TEXT, day DATE, ref UUID, is_full BOOLEAN, marks INT[], doc JSON)",
    """INSERT INTO crate VALUES
    (1, 1, 2, 7.5, 1.50, 'oak.red.old', '2031-04-05', '2031-04-05', NULL, TRUE, '{4,NULL,2,4}', '{"a": 1}'),
    (2, 1, 5, NULL, 2.25, 'Ясень', '2031-01-01', '2031-02-01',
        'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', FALSE, '{}', '[]'),
    (3, 1, 2, 1.25, 9.00, '12', NULL, NULL, NULL, NULL, NULL, NULL),
    (4, 2, NULL, NULL, NULL, NULL, NULL, '2031-03-01', NULL, FALSE, '{7}', '3')""",
]
# PostgreSQL has these, and the manual does not list them.
UNLISTED = "scale(price), trim_scale(price), cosd(size * 30), isfinite(day), trim_array(ARRAY[id, kind], 1)"
# Items of a select list, and PostgreSQL's for the same values.
ITEMS = {
    UNLISTED: UNLISTED,
    "instr(label, 'red'), signum(price), nvl(label, '-'), nvl2(day, 1, 2)": "strpos(label, 'red'), sign(price),"
    " coalesce(label, '-'), CASE WHEN day IS NULL THEN 2 ELSE 1 END",
    "contains(label, 'ед'), ends_with(label, 'old'), substring_index(label, '.', -1)": "label LIKE '%ед%',"
    " label LIKE '%old', split_part(label, '.', -1)",
    "left(label, size), right(label, 9000000000), day + size": "left(label, size::int), label, day + size::int",
    "weight % 2.0, round(weight, 1)": "weight - 2 * trunc(weight / 2), round(weight::numeric, 1)::float8",
    "noted = day, upper(ref), sha256(label)": "noted::date = day, upper(ref::text), sha256(convert_to(label, 'UTF8'))",
    "CASE WHEN is_full THEN 'full' ELSE id END": "CASE WHEN is_full THEN 'full' ELSE id::text END",
    "x'5c'::bit(8), is_full::bigint, size::boolean": "x'5c'::bit(8), is_full::int::bigint, size <> 0",
    "TRY_CAST(label AS INT), TRY_CAST(price AS NUMERIC(1,1))": "CASE id WHEN 3 THEN 12 END, NULL::numeric",
    "datepart('month', day), date_format(day, '%d/%m')": "extract(month FROM day)::int, to_char(day, 'DD/MM')",
    "to_unixtime(day), from_unixtime(size)": "extract(epoch FROM day)::int8, to_timestamp(size) AT TIME ZONE 'UTC'",
    "list_push_back(marks, 1), array_concat(marks, ARRAY[id], marks)": "marks || 1, marks || id || marks",
    "array_compact(marks), array_has(marks, 2), list_max(marks)": "array_remove(marks, NULL), marks @> '{2}',"
    " (SELECT max(m) FROM unnest(marks) m)",
    "array_sum(marks), array_pop_front(marks)": "(SELECT sum(m)::float8 FROM unnest(marks) m), marks[2:]",
    r"label ~ '^\p{Cyrillic}+$', regexp_replace(label, '(?P<x>\pN)', '<\1>', 'g')": "label = 'Ясень',"
    r" regexp_replace(label, '(\d)', '<\1>', 'g')",
    "get_field(struct(id, label), 'c1'), make_map('k', id)['k']": "label, id",
    "last_value(weight) IGNORE NULLS OVER (PARTITION BY kind ORDER BY id)": "(SELECT weight FROM crate c"
    " WHERE c.kind = crate.kind AND c.id <= crate.id AND weight IS NOT NULL ORDER BY id DESC LIMIT 1)",
    "count(DISTINCT size) OVER (PARTITION BY kind)": "(SELECT count(DISTINCT size) FROM crate c"
    " WHERE c.kind = crate.kind)",
    "marks @> ARRAY[size], marks = ARRAY[price], ARRAY[label::varchar] && ARRAY[noted, '12']": "marks::int8[]"
    " @> ARRAY[size], marks::numeric[] = ARRAY[price], ARRAY[label] && ARRAY[noted, '12']",
    "rank() OVER (ORDER BY doc), count(*) OVER (PARTITION BY doc)": 'rank() OVER (ORDER BY doc::text COLLATE "C"),'
    " count(*) OVER (PARTITION BY doc::text)",
    "CASE '0' || kind WHEN 1 THEN 'one' END, CASE size WHEN '0' || id THEN 'id' END": "CASE kind WHEN 1 THEN 'one' END,"
    " CASE size WHEN id THEN 'id' END",
    "random() BETWEEN 0.7 AND 0.3, (floor(random() * 2), 0) <= (1, 0)": "FALSE, TRUE",
    # Statements that differ only in a literal share a cached plan.
    **{
        f"ARRAY[label] || '{literal}', '{literal}' || ARRAY[label::varchar]": f"ARRAY[label] || '{array}',"
        f" '{array}' || ARRAY[label::varchar]"
        for literal, array in [("new", "{new}"), (" {x,y}", "{x,y}"), ("a, {b}", '{"a, {b}"}'), ("", '{""}')]
    },
    "id = ANY (ARRAY['1', '3']), price < ALL (ARRAY['2.5']), is_full = ANY (ARRAY['t']), id = ANY (ARRAY[])": "id IN"
    " (1, 3), price < 2.5, is_full, FALSE",
    "marks @> ARRAY['2'], marks = ARRAY[], marks || ARRAY[NULL], array_append(ARRAY[], id)": "marks @> '{2}',"
    " marks = '{}', marks || NULL::int, ARRAY[id]",
    "coalesce(marks, ARRAY[]), array_fill(id, ARRAY[2::bigint])": "coalesce(marks, '{}'), ARRAY[id, id]",
    "id IN (SELECT NULL), (id, day) IN (VALUES (NULL, NULL)), (SELECT NULL) + id": "NULL::bool, NULL::bool, NULL::int",
    "coalesce(NULL, NULL) + id, CASE WHEN is_full THEN NULL END = day": "NULL::int, NULL::bool",
}
QUERIES = {
    "SELECT id, rank() OVER (PARTITION BY kind ORDER BY price DESC) AS r FROM crate QUALIFY r = 1 ORDER BY id": (
        "SELECT * FROM (SELECT id, rank() OVER (PARTITION BY kind ORDER BY price DESC) AS r FROM crate) c"
        " WHERE r = 1 ORDER BY id"
    ),
    "SELECT kind, count(*) AS n FROM crate GROUP BY kind HAVING n > 0 ORDER BY -n": "SELECT kind, count(*) FROM crate"
    " GROUP BY kind ORDER BY 2 DESC",
    "SELECT mean(size), median(size), max(is_full), approx_distinct(size), count(size, day), any_value(ref)"
    " FROM crate": (
        "SELECT avg(size), percentile_cont(0.5) WITHIN GROUP (ORDER BY size), bool_or(is_full), count(DISTINCT size),"
        " count(size + (day - day)), max(ref::text)::uuid FROM crate"
    ),
    **{
        f"SELECT {rows} ORDER BY doc": 'SELECT doc FROM crate ORDER BY doc::text COLLATE "C"'
        for rows in [
            "DISTINCT doc FROM crate, generate_series(1, 2)",
            "doc FROM crate GROUP BY doc",
            "doc FROM crate UNION SELECT doc FROM crate",
        ]
    },
    "SELECT id FROM crate ORDER BY 'a', NULL, TRUE, id DESC": "SELECT id FROM crate ORDER BY id DESC",
    "SELECT count(*) FROM crate GROUP BY 'a', NULL, 2.5": "SELECT count(*) FROM crate",
    "SELECT count(*) FROM crate WHERE id > 9 GROUP BY 'a'": "SELECT count(*) FROM crate HAVING FALSE",
    "SELECT DISTINCT ON ('a') id FROM crate ORDER BY 'a', id": "SELECT min(id) FROM crate",
    "SELECT a = 1, a + 1.5, coalesce(a, 7), NOT a, a FROM (SELECT NULL AS a) s": "SELECT NULL::bool, NULL::numeric, 7,"
    " NULL::bool, NULL::text",
    "WITH w AS (SELECT NULL AS kind) SELECT count(*) FROM crate JOIN w USING (kind)": "SELECT 0::int8",
    "SELECT count(*) FROM crate, (SELECT NULL AS ids) s WHERE ids IS NULL OR id = ANY (ids)": "SELECT 4::int8",
    "SELECT marks || a, cardinality(a) FROM crate, (SELECT DISTINCT NULL AS a) s WHERE id = 4": "SELECT"
    " ARRAY[7, NULL], NULL::int",
    "SELECT max(a) + 1, bool_or(a), lag(min(a)) OVER () = 1 FROM (SELECT NULL AS a FROM crate GROUP BY 1) s": "SELECT"
    " NULL::int, NULL::bool, NULL::bool",
    **{
        f"SELECT 1 UNION ALL {nulls} ORDER BY 1": "VALUES (1), (NULL)"
        for nulls in ["SELECT DISTINCT NULL FROM crate", "SELECT NULL FROM crate GROUP BY 1", "SELECT max(NULL)"]
    },
    "SELECT NULL UNION ALL SELECT NULL UNION ALL SELECT 1 ORDER BY 1": "VALUES (1), (NULL), (NULL)",
    "SELECT count(DISTINCT doc), count(DISTINCT ARRAY[doc]) FROM crate": "SELECT 3::int8, 4::int8",
    "SELECT approx_percentile_cont_with_weight(size, 0.5) WITHIN GROUP (ORDER BY id) FROM crate": "SELECT 2::float8",
    "SELECT array_sort(marks, 'DESC', 'NULLS LAST'), array_distinct(marks), array_slice(marks, -1, 1, -2),"
    " array_replace_n(marks, 4, 0, 1), array_distance(ARRAY[0, 0], ARRAY[3, 4]) FROM crate WHERE id = 1": "SELECT"
    " ARRAY[4, 4, 2, NULL], ARRAY[4, NULL, 2], ARRAY[4, NULL], ARRAY[0, NULL, 2, 4], 5::float8",
    **{
        f"SELECT {a} FROM crate ORDER BY crate.id": f"SELECT {b} FROM crate ORDER BY crate.id" for a, b in ITEMS.items()
    },
}


@pytest.fixture(scope="module")
def sessions(shared_factory, server):
    cluster = shared_factory.cluster(2)
    with pg.connect(pg.start(cluster, tls=False).wait_balanced()[0]) as ours, server.connect("bound_forms") as theirs:
        for connection in (ours, theirs):
            for text in TABLES:
                connection.execute(text)
        yield ours, theirs


def result(connection, text):
    """The OID of each column, and the text of each value."""
    found = connection.pgconn.exec_(text.encode())
    assert found.nfields, (text, found.error_message)
    columns = range(found.nfields)
    return [found.ftype(at) for at in columns], [
        [found.get_value(row, at) for at in columns] for row in range(found.ntuples)
    ]


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_forms_mean_their_counterparts_in_postgresql(sessions, executor):
    ours, theirs = sessions
    ours.execute(f"SET picodata.executor = '{executor}'")
    assert {text: result(ours, text) for text in QUERIES} == {a: result(theirs, b) for a, b in QUERIES.items()}


@pytest.mark.parametrize(
    ("text", "sqlstate", "message"),
    [
        ("SELECT uper(label) FROM crate", "42883", 'did you mean "upper"'),
        ("SELECT * FROM unest(ARRAY[1])", "42883", 'did you mean "unnest"'),
        ("SELECT ts_rank(label, label) FROM crate", "42883", "full-text search"),
        ("SELECT plain_digest('a', 'sha1')", "42883", "does not exist"),
        ("SELECT * FROM plain_digest('a', 'sha1')", "42883", "does not exist"),
        ("SELECT label = id FROM crate", "42883", "does not exist"),
        ("SELECT label - 1 FROM crate", "42883", "does not exist"),
        ("SELECT a = 1 FROM (VALUES (NULL), ('1')) v (a)", "42883", "does not exist"),
        ("SELECT marks || '5' FROM crate", "22P02", "malformed array"),
        ("SELECT id = ANY (ARRAY['x']) FROM crate", "22P02", "invalid input"),
        ("SELECT id FROM crate ORDER BY 2.5", "42601", "non-integer constant"),
        ("SELECT (repeat('[', 200) || repeat(']', 200))::json", "22P02", "128 levels"),
        ("SELECT doc @> '{}' FROM crate", "42883", "does not exist"),
        ("SELECT make_date(9000000000, 1, 1)", "22003", "out of range"),
        ("SELECT weight % 0.0 FROM crate", "22012", "division by zero"),
        ("SELECT label ~ '(' FROM crate", "2201B", "invalid regular expression"),
        ("SELECT array_slice(marks, 1, 2, 0) FROM crate", "22023", "step"),
        ("SELECT id FROM crate QUALIFY id = 1", "42601", "needs a window function"),
        ("SELECT rank() OVER () AS r FROM crate GROUP BY id HAVING r = 1", "42703", "does not exist"),
        ("SELECT map_keys(m) FROM (SELECT make_map('a', 1) AS m) maps", "0A000", "same expression"),
    ],
)
def test_refusals(sessions, text, sqlstate, message):
    with pytest.raises(psycopg.Error, match=message) as raised:
        sessions[0].execute(text)
    assert raised.value.sqlstate == sqlstate


def test_a_users_function_hides_an_unlisted_one(sessions):
    ours, _ = sessions
    ours.execute("CREATE FUNCTION min_scale(n NUMERIC) RETURNS INT LANGUAGE sql RETURN 77")
    assert ours.execute("SELECT min_scale(1.5)").fetchone() == (77,)
    ours.execute("DROP FUNCTION min_scale")
    assert ours.execute("SELECT min_scale(1.5)").fetchone() == (1,)


@pytest.mark.parametrize(
    ("extension", "items"),
    [
        ("pgcrypto", "digest(label, 'sha1')"),
        ("pgcrypto", "hmac(label, 'key', 'sha384'), length(gen_random_bytes(id))"),
        ("uuid-ossp", "uuid_generate_v5(uuid_ns_oid(), label), uuid_nil(), substr(uuid_generate_v1()::text, 15, 1)"),
    ],
)
def test_functions_of_an_extension_need_it(sessions, extension, items):
    text = f"SELECT {items} FROM crate WHERE label IS NOT NULL ORDER BY id"
    for connection in sessions:
        connection.execute(f'CREATE EXTENSION "{extension}"')
    assert result(sessions[0], text) == result(sessions[1], text)
    for connection in sessions:
        connection.execute(f'DROP EXTENSION "{extension}"')
    with pytest.raises(psycopg.errors.UndefinedFunction, match="not installed"):
        sessions[0].execute(text)


def test_a_whole_row_in_a_write_has_only_the_columns_of_its_table(sessions):
    for key in ["PRIMARY KEY", ""]:
        found = []
        for connection in sessions:
            connection.execute(f"CREATE TABLE shelf (id INT {key}, a INT)")
            connection.execute("INSERT INTO shelf VALUES (1, 20)")
            found.append(result(connection, "UPDATE shelf s SET a = length(s::text) RETURNING to_jsonb(s), s::text"))
            connection.execute("DROP TABLE shelf")
        assert found[0] == found[1]
