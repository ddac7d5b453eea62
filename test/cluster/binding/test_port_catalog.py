"""The catalog's relations, types and functions on a port that plans with the binder, beside PostgreSQL."""

import pytest

from binding.servers import answer_as_text
from harness import pg

OBJECTS = [
    "CREATE TYPE grade AS ENUM ('low', 'high')",
    "CREATE TABLE shelf (id INT PRIMARY KEY, label TEXT, kind TEXT, level grade)",
    'CREATE TABLE "Odd Box" (a INT, b INT, c INT, PRIMARY KEY (c, a))',
    "CREATE DOMAIN share AS int CHECK (VALUE >= 0)",
    "CREATE TABLE part (id INT PRIMARY KEY, size share, price NUMERIC(5,2))",
    "INSERT INTO part VALUES (1, 2, 1.25)",
    "CREATE SEQUENCE ticket START 7",
    "CREATE FUNCTION nothing() RETURNS int LANGUAGE sql AS 'SELECT 1'",
    "CREATE FUNCTION pair(int, text) RETURNS int LANGUAGE sql AS 'SELECT 2'",
    """INSERT INTO shelf VALUES (1, 'shelf', 'int', 'low'), (2, '"Odd Box"', 'text[]', 'high')""",
    "INSERT INTO shelf (id) VALUES (3)",
]
BOX_KEY = """FROM pg_index WHERE indrelid = '"Odd Box"'::regclass"""
ROUTINES = "FROM pg_proc WHERE proname IN ('nothing', 'pair') ORDER BY proname"
QUERIES = {
    "relations": [
        "SELECT tableoid::regclass, n.tableoid, nspname FROM pg_catalog.pg_namespace n WHERE oid = 11",
        "SELECT * FROM pg_am WHERE amname = 'btree'",
        "SELECT pg_catalog.pg_class.relname, relkind FROM pg_class WHERE relname LIKE 'she%' ORDER BY 1",
        "SELECT column_name, ordinal_position FROM information_schema.columns WHERE table_name = 'shelf' ORDER BY 2",
        "SELECT last_value, is_called FROM ticket",
        "SELECT k.w, catcode FROM pg_get_keywords() AS k (w) WHERE w = 'select'",
        "SELECT * FROM pg_options_to_table('{a=1,b,c=x=y,d=}')",
        "SELECT count(*) FROM pg_partition_ancestors('shelf')",
    ],
    "names": [
        "SELECT label::regclass, kind::regtype, kind::regtype::oid, label::regclass::name FROM shelf ORDER BY id",
        "SELECT ARRAY[[kind], ['bool']]::regtype[], ARRAY[kind::regtype]::varchar[] FROM shelf ORDER BY id",
        "SELECT ROW(id, label::regclass)::text, to_jsonb(ROW(ARRAY[kind::regtype])) FROM shelf ORDER BY id",
        "SELECT to_json(array_agg(t)) FROM (SELECT kind::regtype AS k, id FROM shelf ORDER BY id) t",
        "SELECT json_agg(label::regclass ORDER BY id), string_agg(kind::regtype::text, '+' ORDER BY id) FROM shelf",
        "SELECT quote_nullable(label::regclass), array_to_string(ARRAY[kind::regtype], '') FROM shelf ORDER BY id",
        "SELECT id FROM shelf WHERE label::regclass IN ('shelf', 'pg_class') ORDER BY 1",
        "SELECT id FROM shelf WHERE kind::varchar::regtype = ANY ('{1009}')",
        "SELECT CASE WHEN id > 5 THEN (label || 'x')::regclass END FROM shelf",
        "SELECT 'pair'::regproc::regprocedure, 'public'::regnamespace::int8, 0::regtype, (-1)::regclass",
        "SELECT pg_typeof(level), pg_typeof(id / 2.0), pg_typeof('a'), pg_typeof(pg_typeof(id)) FROM shelf LIMIT 1",
        "SELECT pg_typeof(p.size), pg_typeof(size::int), pg_typeof(least(size, 1::share)) FROM part p",
        "SELECT price::numeric, price::numeric(3,1)::numeric, price::varchar(2)::varchar FROM part GROUP BY price",
        "SELECT format_type(kind::regtype, NULL), pg_size_pretty(id * 10240.0) FROM shelf ORDER BY id",
        "SELECT relname[0], relname[70] FROM pg_class WHERE oid = 1259",
        "SELECT '5'::xid = 5, '{1,2}'::oid[], '{r}'::\"char\"[], to_regclass('absent')",
    ],
    "vectors": [
        f"SELECT indkey, indkey[0], indkey[2], indkey[2147483647], indkey[1:] {BOX_KEY}",
        f"SELECT indkey = '3 1', 3 = ANY (indkey), indkey::text {BOX_KEY}",
        f"SELECT generate_subscripts(indkey, 1, true), unnest(indkey), array_position(indkey, 1::int2) {BOX_KEY}",
        f"SELECT (information_schema._pg_expandarray(indkey)).*, to_json(indkey) {BOX_KEY}",
        f"SELECT array_lower(proargtypes, 1), array_upper(proargtypes, 1), array_length(proargtypes, 1) {ROUTINES}",
        f"SELECT array_dims(proargtypes), oidvectortypes(proargtypes), ARRAY[proargtypes] {ROUTINES}",
        "SELECT v, oidvectortypes(v) FROM (VALUES ('25 16'::oidvector), ('1700'), (NULL), ('23 23')) t (v) ORDER BY v",
        "SELECT DISTINCT v FROM (VALUES ('2'::int2vector), ('1 300'), ('2'), ('-1')) t (v) ORDER BY v",
    ],
    "errors": [
        "SELECT 'absent'::regclass FROM shelf WHERE false",
        "SELECT kind::regclass FROM shelf",
        "SELECT '{int,absent}'::regtype[]",
        "SELECT true::regclass",
        "SELECT '1 x'::int2vector",
        "SELECT pg_get_indexdef('shelf'::regclass, 1)",
        "SELECT label[0] FROM shelf",
        "SELECT tableoid FROM pg_tables",
    ],
}


@pytest.fixture(scope="module")
def sessions(shared_factory, server):
    cluster = shared_factory.cluster(2)
    with pg.connect(pg.start(cluster, tls=False).wait_balanced()[0]) as ours, server.connect("bound_catalog") as theirs:
        for connection in (ours, theirs):
            for text in OBJECTS:
                connection.execute(text)
        yield ours, theirs


@pytest.mark.parametrize("group", QUERIES)
def test_answers_are_those_of_postgresql(sessions, group):
    answers = {text: [answer_as_text(connection, text) for connection in sessions] for text in QUERIES[group]}
    assert not {text: pair for text, pair in answers.items() if pair[0] != pair[1]}
    assert all(isinstance(theirs, bytes) == (group == "errors") for _, theirs in answers.values()), answers


def test_own_system_tables_can_be_joined_with_the_catalog(sessions):
    text = "SELECT c.relkind FROM _pico_table t JOIN pg_class c ON c.relname = t.name WHERE t.name = 'shelf'"
    assert sessions[0].execute(text).fetchall() == [("r",)]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("oid + 1", "1260"),
        ("oid::numeric / 2 > 629", "true"),
        ("relfrozenxid >= 5::xid", "false"),
        ("relname || relkind || '!'", "pg_classr!"),
        ("coalesce(relkind, 'none'::text)", "r"),
        ("ARRAY[relname] = ARRAY['pg_class']", "true"),
        ("ARRAY[1, 2]::int2vector", "1 2"),
        ("pg_size_pretty(5)", "5 bytes"),
        ("pg_table_size(relname) >= 0", "true"),
        ("has_column_privilege('shelf', 1, 'SELECT')", "true"),
        ("pg_get_expr(relname::text, 0)", "pg_class"),
    ],
)
def test_forms_that_postgresql_rejects_keep_working(sessions, value, text):
    assert sessions[0].execute(f"SELECT ({value})::text FROM pg_class WHERE oid = 1259").fetchall() == [(text,)]
