"""Views whose stored queries have internal calls. Their dumps must load into both servers and give the same rows."""

import subprocess

import psycopg
import pytest

from harness import pg

SETUP = """
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE t (id INT PRIMARY KEY, parent INT, j JSON, b JSONB, a INT[]);
INSERT INTO t VALUES
    (1, NULL, '{"x": 1, "m": "sad"}', '{"k": [1, {"x": 2}]}', '{3,4}'), (2, 1, '{}', '{"k": []}', '{}'),
    (3, 1, '{"x": 5}', '{"k": [{"x": 6}]}', '{5}'), (4, 2, NULL, NULL, NULL);
CREATE FUNCTION twice(n INT) RETURNS INT LANGUAGE sql AS 'SELECT 2 * n';
CREATE FUNCTION twice(s TEXT) RETURNS TEXT LANGUAGE sql AS 'SELECT s || s';
CREATE FUNCTION upto(n INT) RETURNS TABLE (k INT) LANGUAGE sql AS 'SELECT generate_series(1, n)'
"""
TREE = """WITH RECURSIVE r (id, parent) AS (SELECT id, parent FROM t WHERE parent IS NULL
    UNION ALL SELECT t.id, t.parent FROM t JOIN r ON t.parent = r.id)"""
QUERIES = [
    "SELECT id, key, value FROM t, json_each(j)",
    "SELECT twice, twice('a') AS s, upto.* FROM twice(1), upto(twice) WITH ORDINALITY",
    "SELECT id, u.k, upto(2) AS selected FROM t LEFT JOIN LATERAL upto(id) u ON true",
    "SELECT 'sad'::mood AS m, ARRAY['glad']::mood[] AS moods",
    "SELECT id, e.* FROM t, jsonb_each_text(b) WITH ORDINALITY e",
    "SELECT id, e.* FROM t LEFT JOIN jsonb_array_elements(b -> 'k') WITH ORDINALITY e ON true",
    "SELECT id, e.* FROM t, jsonb_path_query(b, '$.k[*]') WITH ORDINALITY e",
    "SELECT id, r.* FROM t, json_to_record(j) AS r (x INT, m mood)",
    'SELECT r.id, r.a FROM jsonb_populate_recordset(NULL::t, \'[{"id": 1, "a": [2]}]\') r',
    "SELECT id, u.* FROM t, unnest(a, a[2:]) WITH ORDINALITY u (x, y, n)",
    "SELECT id, s, g.* FROM t, generate_subscripts(a, 1) s, generate_series(1, id) WITH ORDINALITY g",
    "SELECT * FROM pg_options_to_table(ARRAY['a=b']), information_schema._pg_expandarray(ARRAY[7, 8]) e",
    "SELECT id, ARRAY(SELECT c.id FROM t c WHERE c.parent = t.id ORDER BY -c.id) FROM t",
    "SELECT 'inv-' || id AS a, id || '-' AS b, b || '{}' || '[1]' AS c, (id > 1) || '!' AS d FROM t",
    "SELECT '2024-01-01'::timestamp + '1 day' AS later FROM t",
    "SELECT id / 1e3 > 0 AS is_exact FROM t",
    "SELECT 7 AS a, 'x' AS b, true AS c, count(*) FROM (SELECT id FROM t) s GROUP BY a, b, c ORDER BY a",
    "SELECT 7 AS k, 'x' AS l, count(*) FROM t GROUP BY ROLLUP (k, l)",
    "SELECT 7 AS k, 1.5 AS l, true AS m, count(*) FROM t GROUP BY GROUPING SETS ((k, l), (k, m), ())",
    "SELECT DISTINCT 1 AS k, parent FROM t ORDER BY k, parent",
    "SELECT DATE '2024-01-31' + INTERVAL '3' MONTH - INTERVAL '1 2:03' DAY TO MINUTE AS due FROM t",
    "SELECT 'w' AS k, 'x' AS l, count(*) FROM t GROUP BY ROLLUP (k, l)",
    "SELECT id, (jsonb_each(b)).* FROM t",
    "SELECT id, (json_each_text(j)).* FROM t",
    r'SELECT DISTINCT "a""""b" AS "y\"", 2 AS z --" FROM t AS "c\""d" ("a""""b")',
    "SELECT t::text AS whole, to_jsonb(t) FROM t",
    f"{TREE} SEARCH DEPTH FIRST BY id SET place SELECT ARRAY(SELECT id FROM r ORDER BY place)",
    f"{TREE} SEARCH BREADTH FIRST BY id SET place SELECT ARRAY(SELECT id FROM r ORDER BY place)",
    """WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n % 3 + 1 FROM r)
    CYCLE n SET mark USING path SELECT n, mark FROM r""",
]


@pytest.fixture(scope="module")
def addresses(shared_factory, server):
    instance = pg.start(shared_factory.cluster(1), tls=False).wait_balanced()[0]
    with server.connect() as connection:
        connection.execute("CREATE DATABASE dumped_views")
        info = connection.info
        theirs = f"host={info.host} port={info.port} user={info.user} dbname=dumped_views"
        yield {"picodata": pg.uri(instance), "postgresql": theirs}
        connection.execute("DROP DATABASE dumped_views")


def run(*command, script=None):
    done = subprocess.run(command, input=script, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def load(address, schema, script):
    """Replaces the schema with that of a script, and returns the rows of its views."""
    run("psql", "-X", "-v", "ON_ERROR_STOP=1", address, script=f"DROP SCHEMA IF EXISTS {schema} CASCADE;\n{script}")
    with psycopg.connect(address) as connection:
        texts = (f"SELECT v::text FROM {schema}.v{number} v" for number in range(len(QUERIES)))
        return [sorted(connection.execute(text).fetchall()) for text in texts]


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("schema", ["shop", "public"])
@pytest.mark.parametrize("source", ["picodata", "postgresql"])
def test_both_servers_load_a_dump_of_views(addresses, source, schema):
    views = (f"CREATE VIEW v{number} AS {query}" for number, query in enumerate(QUERIES))
    script = ";\n".join([f"CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}", SETUP, *views])
    expected = load(addresses[source], schema, script)
    assert all(expected)
    dump = run("pg_dump", "--no-owner", "--no-privileges", f"--schema={schema}", addresses[source])
    for name, address in addresses.items():
        assert load(address, schema, dump) == expected, name


def test_a_view_that_appends_a_string_to_bytes_equals_its_definition(addresses):
    with psycopg.connect(addresses["picodata"], autocommit=True) as connection:
        connection.execute("CREATE TABLE bytes AS SELECT 'x'::bytea AS b")
        connection.execute("CREATE VIEW longer AS SELECT b || 'y' AS b FROM bytes")
        (definition,) = connection.execute("SELECT pg_get_viewdef('longer')").fetchone()
        assert connection.execute(definition).fetchall() == connection.execute("TABLE longer").fetchall()


@pytest.mark.parametrize(
    ("ty", "bound"), [("date", "-3"), *((ty, "03:00:00") for ty in ("time", "timestamp", "timestamptz"))]
)
def test_a_literal_beside_a_difference_has_the_type_of_the_difference(addresses, ty, bound):
    printed = []
    for address in addresses.values():
        with psycopg.connect(address, autocommit=True) as connection:
            connection.execute(f"CREATE TABLE span (a {ty}, b {ty}, CONSTRAINT brief CHECK (b - a < '{bound}'))")
            query = "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'brief'"
            (definition,) = connection.execute(query).fetchone()
            connection.execute(f"ALTER TABLE span ADD {definition}")
            connection.execute("DROP TABLE span")
            printed.append(definition)
    assert printed[0] == printed[1]
