"""Real instances whose PostgreSQL port plans with the binder, beside PostgreSQL."""

import pytest

from harness import pg

TABLES = [
    "CREATE TABLE bound_event (id INT PRIMARY KEY, at TIMESTAMPTZ, day DATE, doc JSONB, code CHAR(4), tags TEXT[],"
    " price NUMERIC(8,2), amount NUMERIC, ref UUID, period INTERVAL)",
    """INSERT INTO bound_event VALUES
    (1, '2025-10-26 00:30+00', '2025-01-01', '{"a": 1}', 'ab', '{old}', 1.15, 19.9, NULL, '1 day'),
    (2, '2025-10-26 01:30+00', '2025-10-26', '{"a": 1.0}', NULL, NULL, 2.50, 3, NULL, '24 hours'),
    (3, NULL, NULL, '[]', 'abcd', '{}', NULL, NULL, 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '2 hours')""",
    "SET TIME ZONE 'Europe/Berlin'",
]
SHORT_QUERIES = [
    "SELECT coalesce(tags, '{}') || '{new,hot}' FROM bound_event ORDER BY id",
    "SELECT max(CASE WHEN id > 1 THEN id ELSE '10' END) FROM bound_event",
    "SELECT amount || ' pieces', price / 3, (price * amount)::text FROM bound_event ORDER BY id",
    "SELECT x FROM (SELECT at AS x FROM bound_event UNION SELECT day FROM bound_event) u ORDER BY 1",
    "SELECT id FROM bound_event WHERE day < at AND at < now() ORDER BY id",
    "SELECT id FROM bound_event WHERE coalesce(code, 'none') = 'ab  ' OR code IN ('abcd', 'x') ORDER BY id",
    "SELECT ref, upper(ref::text) FROM bound_event WHERE ref = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'",
    "SELECT count(DISTINCT doc), count(DISTINCT period), avg(price), sum(amount) FROM bound_event",
    "SELECT json_agg(json_build_object('id', id, 'day', day) ORDER BY id) FROM bound_event",
    "SELECT sum(n) / 2 FROM (SELECT row_number() OVER () AS n FROM bound_event) r",
    "SELECT id, div(id, 1) / 2, round(price, 1), cos(id) FROM bound_event ORDER BY period, id",
]
OTHER_QUERIES = [
    "SELECT (array_agg(doc ORDER BY id))[1] = '{\"a\":1.00}' FROM bound_event",
    "SELECT floor(price * power(10::numeric, 2))::int FROM bound_event ORDER BY id",
    "SELECT ARRAY[[id, 1], [2, 3]], ROW(id, code)::text FROM bound_event ORDER BY id",
    "SELECT (price * 1e60)::text, (price + 'NaN')::text FROM bound_event ORDER BY id",
]


@pytest.fixture(scope="module")
def sessions(shared_factory, server):
    cluster = shared_factory.cluster(2)
    with pg.connect(pg.start(cluster, tls=False).wait_balanced()[0]) as ours, server.connect("bound_port") as theirs:
        for connection in (ours, theirs):
            for text in TABLES:
                connection.execute(text)
        yield ours, theirs


def result(connection, text):
    """The OID of each column, and the text of each value."""
    found = connection.pgconn.exec_(text.encode())
    assert found.nfields, found.error_message
    columns = range(found.nfields)
    return [found.ftype(at) for at in columns], [
        [found.get_value(row, at) for at in columns] for row in range(found.ntuples)
    ]


@pytest.mark.parametrize(
    ("executor", "queries"),
    [("light", SHORT_QUERIES), ("datafusion", SHORT_QUERIES + OTHER_QUERIES), ("auto", OTHER_QUERIES)],
)
def test_results_are_those_of_postgresql(sessions, executor, queries):
    ours, theirs = sessions
    ours.execute(f"SET picodata.executor = '{executor}'")
    assert {text: result(ours, text) for text in queries} == {text: result(theirs, text) for text in queries}


@pytest.mark.parametrize("executor", ["light", "datafusion"])
def test_writes_store_the_values_of_postgresql(sessions, executor):
    statements = [
        "CREATE TABLE bound_note (id INT PRIMARY KEY, tags TEXT[], body BYTEA, n INT)",
        r"INSERT INTO bound_note VALUES (1, '{old}', '\x41', 1 + 1), (2, NULL, '\x41', NULL)",
        "UPDATE bound_note SET tags = coalesce(tags, '{}') || '{new,hot}'",
        r"UPDATE bound_note SET body = body || '\x00' WHERE id = ANY('{1,5}')",
        "INSERT INTO bound_note (id, n) VALUES (1, 7) ON CONFLICT (id) DO UPDATE SET n = bound_note.n * excluded.n",
    ]
    found = []
    for connection in sessions:
        connection.execute(statements[0])
        if connection is sessions[0]:
            connection.execute(f"SET picodata.executor = '{executor}'")
        for text in statements[1:]:
            connection.execute(text)
        found.append(result(connection, "DELETE FROM bound_note WHERE id = 1 RETURNING tags, body, n / 4.0"))
        found.append(result(connection, "SELECT * FROM bound_note"))
        if connection is sessions[0]:
            connection.execute("RESET picodata.executor")
        connection.execute("DROP TABLE bound_note")
    assert found[:2] == found[2:]
