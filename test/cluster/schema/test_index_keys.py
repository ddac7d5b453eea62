"""Indexes on JSONB, arrays and intervals: plans, errors, the catalog, other writers, backups and upgrades."""

import psycopg
import pytest

from harness import FORMAT, backups, pg, wait_until
from harness.errors import expect_error

KINDS = ["DISTRIBUTED BY (org)", "USING vinyl DISTRIBUTED BY (org)", "DISTRIBUTED GLOBALLY", ""]
ROUTES = """
CREATE TABLE route (id INT PRIMARY KEY, doc JSONB UNIQUE, "Tags" VARCHAR(9)[], pause INTERVAL);
INSERT INTO route SELECT n, jsonb_build_object('a', n), ARRAY['t' || n::text], n * INTERVAL '1 hour'
    FROM generate_series(1, 300) AS g (n);
CREATE UNIQUE INDEX by_tags ON route ("Tags" DESC);
CREATE UNIQUE INDEX by_a ON route ((doc -> 'a'));
ALTER TABLE route ADD CONSTRAINT by_pause UNIQUE (pause, id)
"""


@pytest.fixture(scope="module")
def cluster(shared_factory):
    return pg.start(shared_factory.cluster(2)).wait_balanced()


@pytest.fixture
def db(cluster):
    cluster[0].sql("DROP TABLE IF EXISTS route")
    return cluster[0]


def create_routes(run):
    for statement in ROUTES.split(";"):
        run(statement)


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_equalities_use_the_indexes(db, executor):
    create_routes(db.sql)
    for condition, params, index, ids in [
        ("doc = $1", ['{"a": 7.0}'], "route_doc_key", [7]),
        ("doc = $1", ['{"a": 8.0}'], "route_doc_key", [8]),
        ("doc = '{\"a\": 9}'::jsonb", [], "route_doc_key", [9]),
        ("doc -> 'a' IN ('1.0', '2')", [], "by_a", [1, 2]),
        ('"Tags" = $1', [["t3"]], "by_tags", [3]),
        ("\"Tags\" = '{t4}'", [], "by_tags", [4]),
        ("pause = INTERVAL '1 day'", [], "by_pause", [24]),
        ("pause = $1", ["2 days"], "by_pause", [48]),
    ]:
        query = f"SELECT id FROM route WHERE {condition}"
        assert index in str(db.sql(f"EXPLAIN {query}", *params, executor=executor)), condition
        assert sorted(db.sql(query, *params, executor=executor)) == [[id] for id in ids], condition
    assert db.sql('SELECT id FROM route WHERE "Tags" = $1', "{longer_than_the_type}", executor=executor) == []


def test_errors_the_catalog_and_copy_agree_with_postgresql(db, server):
    duplicates = [
        "INSERT INTO route (id, body) VALUES (0, '{\"a\": 1.0}')",
        'INSERT INTO route (id, body) VALUES (0, \'{"a": 1.0, "b": 1}\')',
        "UPDATE route SET \"Tags\" = '{t2}' WHERE id = 1",
    ]
    queries = [
        """SELECT indexrelid::regclass::text, pg_get_indexdef(indexrelid), indkey::text FROM pg_index
        WHERE indrelid = 'route'::regclass AND indexprs IS NULL ORDER BY 1""",
        "SELECT conname, conkey, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'route'::regclass",
        """SELECT attname, attnum, atttypid FROM pg_attribute
        WHERE attrelid IN ('route'::regclass, 'by_tags'::regclass) AND attnum > 0""",
        "SELECT constraint_name, column_name FROM information_schema.key_column_usage WHERE table_name = 'route'",
    ]

    def observe(connection):
        create_routes(connection.execute)
        connection.execute("ALTER TABLE route RENAME doc TO body")
        with connection.cursor().copy("COPY route TO STDOUT") as copy:
            lines = sorted(bytes(line) for line in copy)
        connection.execute("TRUNCATE route")
        with connection.cursor().copy("COPY route FROM STDIN") as copy:
            copy.write(b"".join(lines))
        details = []
        for text in duplicates:
            with pytest.raises(psycopg.errors.UniqueViolation) as raised, connection.transaction():
                connection.execute(text)
            # PostgreSQL prints an expression in its own way.
            details.append(raised.value.diag.message_detail.replace("(body -> 'a'::text)", "body -> 'a'"))
        return [lines, details, *(sorted(connection.execute(query).fetchall()) for query in queries)]

    with pg.connect(db) as ours, server.connect() as admin, psycopg.connect(admin.info.dsn) as theirs:
        # The server is shared, so its transaction is rolled back.
        theirs.execute("DROP TABLE IF EXISTS route CASCADE")
        for own, expected in zip(observe(ours), observe(theirs), strict=True):
            assert own == expected
        theirs.rollback()


@pytest.mark.parametrize("kind", KINDS)
def test_crud_maintains_the_keys(db, kind):
    db.sql(f"""CREATE TABLE route (org INT, id INT, doc JSONB, pauses INTERVAL[], PRIMARY KEY (org, id),
        CONSTRAINT once UNIQUE (org, doc), UNIQUE (org, pauses)) {kind}""")
    assert db.call("crud.insert", "route", [1, 1, "[1]", ["1 day"]])["rows"] == [[1, 1, "[1]", ["1 day"]]]
    db.call("crud.replace", "route", [1, 2, "[2]", None])
    expect_error("DUPLICATE_KEY", db.call, "crud.insert", "route", [1, 3, "[1.0]", None])
    expect_error("DUPLICATE_KEY", db.call, "crud.update", "route", [1, 2], [["=", "pauses", ["24 hours"]]])
    db.call("crud.update", "route", [1, 2], [["=", "doc", "[3]"]])
    assert db.sql("SELECT id FROM route WHERE org = 1 AND doc = '[3.0]'") == [[2]]
    expect_error("UNSUPPORTED", db.call, "crud.select", "route", [["==", "once", [1, "[1]"]]])
    with pg.connect(db) as connection, pytest.raises(psycopg.errors.UniqueViolation) as raised:
        connection.execute("INSERT INTO route VALUES (1, 3, '[3.00]')")
    assert raised.value.diag.message_detail == "Key (org, doc)=(1, [3.00]) already exists."


def test_keys_follow_a_renamed_label(db):
    db.sql("CREATE TYPE stop AS ENUM ('near', 'far')")
    db.sql("CREATE TABLE route (id INT PRIMARY KEY, stops stop[] UNIQUE)")
    db.sql("INSERT INTO route VALUES (1, '{near,far}')")
    db.sql("ALTER TYPE stop RENAME VALUE 'near' TO 'close'")
    db.sql("ALTER TYPE stop ADD VALUE 'near'")
    db.sql("INSERT INTO route VALUES (2, '{near,far}')")
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO route VALUES (3, '{close,far}')")
    assert db.sql("SELECT id FROM route WHERE stops = '{close,far}'") == [[1]]


def test_a_transaction_uses_its_new_index_and_can_undo_it(db):
    db.sql("CREATE TABLE route (id INT PRIMARY KEY, doc TEXT)")
    db.sql("CREATE INDEX by_doc ON route (doc)")
    db.sql("INSERT INTO route VALUES (1, '[1]')")
    with pg.connect(db) as connection:
        with connection.transaction(force_rollback=True):
            connection.execute("ALTER TABLE route ALTER doc TYPE JSONB USING doc::jsonb")
            connection.execute("INSERT INTO route VALUES (2, '[2]')")
            connection.execute("ALTER TABLE route ADD UNIQUE (doc)")
            upsert = "INSERT INTO route VALUES (3, %s) ON CONFLICT (doc) DO UPDATE SET doc = excluded.doc RETURNING id"
            assert [connection.execute(upsert, [doc]).fetchall() for doc in ("[1.0]", "[2.0]")] == [[(1,)], [(2,)]]
        connection.execute("INSERT INTO route VALUES (2, '[1]')")
        assert connection.execute("SELECT count(*) FROM route WHERE doc = '[1]'").fetchall() == [(2,)]


def test_the_indexes_wait_for_their_format_and_survive_a_backup(factory, tmp_path):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "20"}).start().wait_balanced()[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, doc JSONB)")
    for text in ["CREATE TABLE u (tags TEXT[] UNIQUE)", "CREATE INDEX ON t (doc)", "ALTER TABLE t ADD UNIQUE (doc)"]:
        assert "upgraded" in expect_error("NOT_READY", db.sql, text)
    db.stop()
    db.env = {}
    db.start()
    wait_until(lambda: db.status()["format"] == FORMAT, "the new format")
    create_routes(db.sql)
    db.call("create_index", "t", {"name": "by_doc", "columns": ["doc"]})
    backups.back_up(db, tmp_path / "backup")
    restored = factory.cluster(1, bucket_count=101).start().wait_balanced()[0]
    backups.restore(restored, tmp_path / "backup")
    expect_error("DUPLICATE_KEY", restored.sql, "INSERT INTO route (id, doc) VALUES (0, '{\"a\": 5.0}')")
    assert restored.sql("SELECT id FROM route WHERE pause = '1 day'") == [[24]]
