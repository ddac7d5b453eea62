"""Views, domains, sequences and the functions of the session on a port that plans with the binder."""

import psycopg
import pytest

from harness import pg

DEFINITIONS = [
    "CREATE TABLE part (id INT PRIMARY KEY, parent INT, name TEXT, tags TEXT[], doc JSONB)",
    """INSERT INTO part VALUES (1, NULL, 'frame', '{big,red}', '{"a": 1, "b": [2, 3]}'),
    (2, 1, 'wheel', '{}', '{"a": 2}'), (3, 1, 'seat', NULL, '{}'), (4, 2, '7', '{small}', NULL)""",
    "CREATE DOMAIN percent AS NUMERIC(5,2) NOT NULL CHECK (VALUE BETWEEN 0 AND 100)",
    r"CREATE DOMAIN code AS VARCHAR(5) CONSTRAINT shape CHECK (VALUE ~ '^[a-z]+\d*$')",
    "CREATE SEQUENCE ticket",
    "CREATE SEQUENCE batch START 100",
]
# The stored text of each has another internal form.
VIEWS = [
    "SELECT id, name, upper(name) FROM part WHERE id > 1",
    "SELECT p.id, t.* FROM part p, unnest(p.tags) WITH ORDINALITY t (tag, place)",
    "SELECT id, n FROM part, generate_series(1, id / 2) n",
    "SELECT id, e.key, e.value FROM part, jsonb_each(doc) e",
    "SELECT id, r.a FROM part, jsonb_to_record(doc) AS r (a INT)",
    "SELECT id, ARRAY(SELECT c.name FROM part c WHERE c.parent = p.id ORDER BY c.id DESC) FROM part p",
    "SELECT 7 AS seven, count(*) FROM part GROUP BY 1",
    "SELECT parent AS a, parent AS b, count(*) FROM part GROUP BY ROLLUP (1)",
    "SELECT p::text, to_json(p)::text AS j FROM (SELECT id, name FROM part) p",
    "SELECT json_agg(p ORDER BY id)::text FROM (SELECT id, name FROM part) p",
    "SELECT id, array_to_json(tags, true)::text FROM part",
    "SELECT parent FROM part ORDER BY parent FETCH FIRST 1 ROW WITH TIES",
    "SELECT id FROM part UNION SELECT parent + 10 FROM part",
    "VALUES (1, 'one'), (2, NULL)",
    "WITH two AS (SELECT id FROM part ORDER BY id LIMIT 2) SELECT a.id, b.id AS other FROM two a, two b",
    """WITH RECURSIVE tree (id) AS (SELECT 1 UNION ALL SELECT p.id FROM part p JOIN tree ON p.parent = tree.id)
    SEARCH DEPTH FIRST BY id SET place CYCLE id SET is_cycle USING path
    SELECT id, is_cycle, row_number() OVER (ORDER BY place) FROM tree""",
    "SELECT id, (id * 10)::percent, current_setting('application_name') <> '?' AS named FROM part",
]
DOMAINS = [
    "SELECT 12.345::percent, 'abc12'::code, NULL::code",
    "SELECT (id * 25)::percent FROM part ORDER BY id",
    "SELECT (id * 26)::percent FROM part ORDER BY id",
    "SELECT parent::percent FROM part",
    "SELECT name::code FROM part",
    "SELECT CASE WHEN id < 4 THEN name::code END FROM part ORDER BY id",
]
SEQUENCES = [
    "SELECT currval('ticket')",
    "SELECT nextval('ticket'), currval('ticket'), nextval('ticket'::regclass), lastval(), nextval('batch')",
    "VALUES (nextval('ticket'), currval('ticket')), (nextval('ticket'), currval('ticket'))",
    "SELECT id, nextval('ticket') FROM part ORDER BY id DESC LIMIT 2",
    "SELECT * FROM (SELECT id, nextval('ticket') FROM part ORDER BY name) p ORDER BY id",
    "SELECT id, coalesce(parent, nextval('ticket')) FROM part ORDER BY id",
    "SELECT coalesce(nextval('ticket'), nextval('batch')), nullif(nextval('ticket'), 0)",
    "SELECT id, CASE id % 2 WHEN 0 THEN nextval('ticket') ELSE 0 END FROM part ORDER BY id",
    "SELECT CASE nextval('ticket') % 2 WHEN 5 THEN nextval('batch') WHEN 6 THEN 0 ELSE currval('ticket') END",
    "SELECT (SELECT nextval('ticket')), CASE WHEN false THEN (SELECT nextval('batch')) END",
    "SELECT id, (SELECT nextval('ticket')) FROM part ORDER BY id",
    "SELECT nextval('ticket') LIMIT 0",
    "SELECT currval('ticket'), currval('batch')",
    "SELECT setval('ticket', 2), nextval('tick' || 'et'), setval('batch', 1, false)",
    "SELECT p.id FROM part p JOIN part q ON q.id = currval('ticket') AND p.id <= q.id ORDER BY 1 LIMIT lastval()",
    "SELECT id FROM part ORDER BY id LIMIT nextval('batch')",
    "SELECT setval('ticket', max(id)) FROM part",
    "SELECT nextval(NULL), nextval('ticket')",
    "SELECT nextval('part')",
    "SELECT nextval('nothing')",
]
SESSION = [
    "SELECT current_schemas(true) = ARRAY['pg_catalog', current_schema], current_schemas(NULL)",
    "SELECT current_schemas(id < 0) = ARRAY[current_schema()] FROM part",
    "SELECT user = current_user, current_catalog = current_database(), pg_trigger_depth(), pg_is_in_recovery()",
    "SELECT current_setting('my.x', true), set_config('my.x', '2', false), current_setting('my.x')",
    "SELECT name FROM part WHERE id = current_setting('my.x')::int LIMIT 1",
    "SELECT current_setting('my.' || chr(119 + id), true) FROM part ORDER BY id",
    "SELECT current_setting('my.missing')",
    "SELECT pg_advisory_lock(5), pg_try_advisory_lock(5, 6)",
    "SELECT coalesce(pg_try_advisory_lock(7), pg_try_advisory_lock(8))",
    "SELECT pg_advisory_unlock(k) FROM (VALUES (5), (7), (7), (8)) v (k)",
    "SELECT pg_advisory_unlock_all(), pg_blocking_pids(pg_backend_pid()), pg_notify('news', NULL)",
    "SELECT pg_sleep(0), pg_sleep_for('1 ms'), pg_sleep_until(now()), timeofday()::timestamptz >= now()",
    "SELECT clock_timestamp() >= statement_timestamp(), pg_postmaster_start_time() < now(), version() LIKE 'Post%'",
    "LISTEN gossip",
    "SELECT pg_listening_channels(), c FROM pg_listening_channels() c",
]


@pytest.fixture(scope="module")
def sessions(shared_factory, server):
    cluster = shared_factory.cluster(1)
    with pg.connect(pg.start(cluster, tls=False).wait_balanced()[0]) as ours, server.connect("bound_session") as theirs:
        for connection in (ours, theirs):
            for text in DEFINITIONS:
                connection.execute(text)
        yield ours, theirs


def outcome(connection, text):
    """The SQLSTATE, or the OID of each column and the text of each value."""
    found = connection.pgconn.exec_(text.encode())
    if state := found.error_field(psycopg.pq.DiagnosticField.SQLSTATE):
        return state
    columns = range(found.nfields)
    rows = [[found.get_value(row, at) for at in columns] for row in range(found.ntuples)]
    return [found.ftype(at) for at in columns], rows


@pytest.mark.parametrize("query", VIEWS, ids=range(len(VIEWS)))
def test_a_view_has_the_rows_of_its_query(sessions, query):
    found = []
    for connection in sessions:
        connection.execute(f"CREATE VIEW shown AS {query}")
        try:
            # A WITH query of the reader must not capture the view's table.
            types, rows = outcome(connection, "WITH part AS (SELECT 1) SELECT * FROM shown")
            found.append((types, sorted(rows, key=repr)))
        finally:
            connection.execute("DROP VIEW shown")
    assert found[0] == found[1]


@pytest.mark.parametrize("statements", [DOMAINS, SEQUENCES, SESSION], ids=["domains", "sequences", "session"])
def test_results_are_those_of_postgresql(sessions, statements):
    outcomes = [(text, *(outcome(connection, text) for connection in sessions)) for text in statements]
    assert [(text, ours, theirs) for text, ours, theirs in outcomes if ours != theirs] == []


def test_definitions_and_plans_take_no_values(sessions):
    ours, _ = sessions
    ours.execute("CREATE SEQUENCE unused")
    ours.execute("CREATE VIEW next_unused AS SELECT nextval('unused') AS n")
    ours.execute("CREATE VIEW last_unused AS SELECT id FROM part WHERE id = currval('unused')")
    for explain in ["EXPLAIN", "EXPLAIN ANALYZE"]:
        ours.execute(f"{explain} SELECT nextval('unused') FROM part")
        ours.execute(f"{explain} SELECT * FROM next_unused")
    assert ours.execute("SELECT * FROM next_unused").fetchall() == [(1,)]
    assert ours.execute("SELECT * FROM last_unused").fetchall() == [(1,)]


def test_a_write_reads_a_volatile_view_in_its_with_query_once(sessions):
    ours, _ = sessions
    ours.execute("CREATE TABLE drawn (x FLOAT8); CREATE VIEW chance AS SELECT random() AS x")
    text = """WITH c AS (SELECT x FROM chance), kept AS (INSERT INTO drawn SELECT x FROM c RETURNING x)
        SELECT c.x = kept.x FROM c, kept"""
    assert ours.execute(text).fetchall() == [(True,)]


def test_calls_that_would_get_the_values_of_other_rows_are_refused(sessions):
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="for each row"):
        sessions[0].execute("SELECT nextval('ticket'), currval('ticket') FROM part")


def test_the_light_executor_computes_random_values_for_each_row(sessions):
    ours, _ = sessions
    with ours.transaction():
        ours.execute("SET LOCAL picodata.executor = 'light'")
        rows = [row for _ in range(2) for row in ours.execute("SELECT random(), gen_random_uuid() FROM part")]
    assert [len(set(column)) for column in zip(*rows, strict=True)] == [8, 8]
