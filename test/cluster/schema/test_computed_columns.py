"""Partial and expression indexes and generated columns: plans, crud, concurrency, faults, and PostgreSQL's clients."""

import concurrent.futures
import threading

import psycopg
import pytest

from harness import backups, pg, wait_until
from harness.errors import expect_error

ROWS = 600
KINDS = ["DISTRIBUTED BY (org)", "USING vinyl DISTRIBUTED BY (org)", "DISTRIBUTED GLOBALLY", ""]
JOBS = f"""
CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(20), state TEXT, n INT, done BOOLEAN, data JSONB,
    twice INT GENERATED ALWAYS AS (n * 2) STORED);
INSERT INTO t SELECT n, 'Job' || n::text, CASE WHEN n % 100 = 0 THEN 'new' ELSE 'old' END, n, n > 3
    FROM generate_series(1, {ROWS}) AS g (n);
CREATE UNIQUE INDEX by_name ON t (lower(name));
CREATE INDEX due ON t (n DESC) INCLUDE (name) WHERE state = 'new';
CREATE INDEX undone ON t (twice) WHERE NOT done;
CREATE INDEX by_sum ON t ((n + 1), name varchar_pattern_ops NULLS FIRST) WHERE name IS NOT NULL;
CREATE INDEX by_data ON t USING gin (data jsonb_path_ops)
""".split(";")


@pytest.fixture(scope="module")
def cluster(shared_factory):
    return pg.start(shared_factory.cluster(2)).wait_balanced()


@pytest.fixture
def db(cluster):
    cluster[0].sql("DROP TABLE IF EXISTS t")
    return cluster[0]


def create_jobs(run):
    for statement in JOBS:
        run(statement)


@pytest.mark.parametrize("executor", ["light", "datafusion"])
def test_queries_use_the_indexes(db, executor):
    create_jobs(db.sql)
    for condition, params, index, ids in [
        ("lower(name) = $1", ["job7"], "by_name", [7]),
        ("lower(name) IN ('job7', 'job8')", [], "by_name", [7, 8]),
        ("state = 'old' AND n < 3", [], None, [1, 2]),
        ("state = 'new' AND n < 300", [], "due", [100, 200]),
        ("state = $1 AND n < $2", ["new", 200], "due", [100]),
        ("state = $1 AND n < $2", ["old", 3], None, [1, 2]),
        ("state = 'new' AND lower(name) = 'job100'", [], "by_name", [100]),
        ("done = $1 AND twice > 4", [False], "undone", [3]),
        ("n + 1 = 8 AND name = $1", ["Job7"], "by_sum", [7]),
        ("n + 2 = 8 AND name = $1", ["Job6"], "by_sum", [6]),
    ]:
        query = f"SELECT id FROM t WHERE {condition}"
        plan = str(db.sql(f"EXPLAIN {query}", *params, executor=executor))
        assert index in plan if index else "due" not in plan, (condition, plan)
        assert sorted(db.sql(query, *params, executor=executor)) == [[id] for id in ids], condition


def test_pages_joins_and_writes_use_the_indexes(db):
    create_jobs(db.sql)
    for text, index in [
        ("SELECT id FROM t ORDER BY lower(name) LIMIT 3", "by_name"),
        ("SELECT id FROM t WHERE state = 'new' ORDER BY n LIMIT 1", "due"),
        ("SELECT b.id FROM t a JOIN t b ON lower(b.name) = a.state WHERE a.id = 1", "by_name"),
        ("UPDATE t SET n = 0 WHERE lower(name) = 'job1'", "by_name"),
    ]:
        assert index in str(db.sql(f"EXPLAIN {text}")), text
    assert db.sql("SELECT id FROM t WHERE state = 'new' ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED") == [[100]]


@pytest.mark.parametrize("kind", KINDS)
def test_crud_maintains_computed_columns(db, kind):
    db.sql(f"""CREATE TABLE t (org INT, id INT, name TEXT, live BOOLEAN,
        size INT GENERATED ALWAYS AS (length(name)) STORED NOT NULL, PRIMARY KEY (org, id)) {kind}""")
    assert db.call("crud.insert", "t", [1, 1, "a", True])["rows"] == [[1, 1, "a", True, 1]]
    # A global table with rows needs the key columns before it can get the unique index.
    db.sql("CREATE INDEX first ON t (org, name) WHERE live")
    db.sql("CREATE UNIQUE INDEX once ON t (org, name) WHERE live")
    db.sql("DROP INDEX first")
    db.call("crud.replace", "t", [1, 2, "bb", True, 2])
    expect_error("DUPLICATE_KEY", db.call, "crud.insert", "t", [1, 3, "a", True])
    expect_error("DUPLICATE_KEY", db.call, "crud.update", "t", [1, 2], [["=", "name", "a"]])
    expect_error("NULL_VIOLATION", db.call, "crud.update", "t", [1, 2], [["=", "name", None]])
    leaves_index = [["=", "name", "a"], ["=", "live", False]]
    assert db.call("crud.update", "t", [1, 2], leaves_index)["rows"] == [[1, 2, "a", False, 1]]
    db.call("crud.upsert", "t", [1, 2, "x", True], [["=", "name", "ccc"], ["=", "live", True]])
    assert db.sql("SELECT id, size FROM t WHERE live AND org = 1 AND name = 'ccc'") == [[2, 3]]
    expect_error("INVALID_STATEMENT", db.call, "crud.insert", "t", [1, 4, "d", True, 9])
    expect_error("INVALID_STATEMENT", db.call, "crud.update", "t", [1, 2], [["=", "size", 9]])
    expect_error("UNSUPPORTED", db.call, "crud.select", "t", [["==", "once", [1, "a"]]])


def test_an_index_has_the_rows_that_were_written_during_its_build(cluster, db):
    create_jobs(db.sql)
    stop = threading.Event()

    def write():
        count = 0
        with pg.connect(cluster[1]) as connection:
            while not stop.is_set():
                count += 1
                connection.execute("UPDATE t SET n = n + 1 WHERE id = %s", [count % ROWS])
                connection.execute("INSERT INTO t (id, n) VALUES (%s, 1)", [ROWS + count])

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            db.sql("CREATE INDEX dropped ON t ((n * 3))")
            db.sql("DROP INDEX dropped")
            db.sql("CREATE INDEX kept ON t ((n * 3))")
        finally:
            stop.set()
        writer.result()
    assert db.sql("SELECT count(*) FROM t WHERE n * 3 = twice + n") == db.sql("SELECT count(*) FROM t")


def test_a_transaction_finds_its_own_rows_and_holds_their_keys(cluster, db):
    create_jobs(db.sql)
    with pg.connect(db) as first, pg.connect(cluster[1]) as second:
        second.execute("SET lock_timeout = 100")
        with first.transaction():
            first.execute("UPDATE t SET name = 'Mine', state = 'new' WHERE id = 1")
            assert first.execute("SELECT id FROM t WHERE lower(name) = 'mine'").fetchall() == [(1,)]
            assert first.execute("SELECT id FROM t WHERE state = 'new' AND n < 9").fetchall() == [(1,)]
            with pytest.raises(psycopg.errors.LockNotAvailable):
                second.execute("INSERT INTO t (id, name) VALUES (0, 'MINE')")
        # COMMIT may return before all replicasets have released its locks.
        second.execute("SET lock_timeout = 0")
        with pytest.raises(psycopg.errors.UniqueViolation, match=r"Key \(lower\(name\)\)=\(mine\)"):
            second.execute("INSERT INTO t (id, name) VALUES (0, 'MINE')")
        plan = first.execute("EXPLAIN SELECT id FROM t WHERE state = %s AND n < %s", ["new", 9]).fetchall()
        assert "due" in str(plan)


def test_the_catalog_and_copy_agree_with_postgresql(db, server):
    queries = [
        """SELECT pg_get_indexdef(c.oid), pg_get_indexdef(c.oid, 0, true), pg_get_indexdef(c.oid, 1, true), amname,
            relnatts, indnkeyatts, indkey::text, indoption::text, pg_get_expr(indexprs, indrelid),
            pg_get_expr(indpred, indrelid, true)
        FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_am a ON a.oid = relam
        WHERE indrelid = 't'::regclass ORDER BY relname""",
        """SELECT attname, attnum, attgenerated, atthasdef FROM pg_attribute
        WHERE attrelid IN ('t'::regclass, 'by_sum'::regclass) AND attnum > 0 ORDER BY 1, 2""",
        """SELECT column_default, is_generated, generation_expression FROM information_schema.columns
        WHERE table_name = 't' AND table_schema = 'public' ORDER BY ordinal_position""",
        """SELECT oid, opcname, opcfamily, opcintype FROM pg_opclass WHERE opcmethod IN (403, 2742)
        AND (opcname LIKE '%pattern_ops' OR opcname IN ('varchar_ops', 'jsonb_path_ops')) ORDER BY 1""",
        "SELECT id, twice FROM t ORDER BY id",
    ]

    def observe(connection):
        create_jobs(connection.execute)
        with connection.cursor().copy("COPY t TO STDOUT") as copy:
            lines = sorted(bytes(line) for line in copy)
        connection.execute("TRUNCATE t")
        with connection.cursor().copy("COPY t FROM STDIN") as copy:
            copy.write(b"".join(lines))
        answers = [connection.execute(query).fetchall() for query in queries]
        connection.execute("DROP TABLE t")
        return [*answers, lines]

    with pg.connect(db) as ours, server.connect() as admin, psycopg.connect(admin.info.dsn) as theirs:
        # The server is shared, so its transaction is rolled back.
        theirs.execute("DROP TABLE IF EXISTS t CASCADE")
        notices = []
        ours.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        for own, expected in zip(observe(ours), observe(theirs), strict=True):
            assert own == expected
        theirs.rollback()
    assert notices == ["a gin index is recorded but not built: queries use only btree indexes"]


def check_jobs(db):
    assert db.sql("SELECT count(*) FROM t WHERE lower(name) >= 'job' AND twice = n + n") == [[ROWS]]
    assert db.sql("UPDATE t SET n = n + 1 WHERE state = 'new' AND n > 0") == ROWS // 100
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO t (id, name) VALUES (0, 'JOB77')")


def test_indexes_survive_moves_failover_restart_and_restore(factory, tmp_path):
    cluster = factory.cluster(2, 2).start().wait_balanced()
    create_jobs(cluster[0].sql)
    for _ in range(2):
        cluster.add().start()
    cluster.wait_ready().wait_in_sync()
    wait_until(lambda: cluster[0].replicaset("default_2")["buckets"] > 1000, "buckets to move")
    check_jobs(cluster[0])
    master = cluster.master_of("default_2")
    master.kill()
    cluster[0].wait_for_failover("default_2", master)
    check_jobs(cluster[0])
    cluster.stop()
    cluster.start().wait_in_sync()
    check_jobs(cluster[0])
    backups.back_up(cluster[0], tmp_path / "backup")
    cluster.kill()
    restored = factory.cluster(1, bucket_count=101).start().wait_balanced()[0]
    backups.restore(restored, tmp_path / "backup")
    check_jobs(restored)


def test_an_older_format_takes_only_the_options_of_keys(factory):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "10"}).start().wait_balanced()[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, name TEXT)")
    db.sql("CREATE INDEX ON t (name text_pattern_ops DESC, id)")
    for text in [
        "CREATE INDEX ON t (lower(name))",
        "CREATE UNIQUE INDEX ON t (name) WHERE id > 0",
        "CREATE INDEX ON t USING hash (name)",
        "CREATE TABLE u (a INT, b INT GENERATED ALWAYS AS (a) STORED)",
    ]:
        assert "upgraded" in expect_error("NOT_READY", db.sql, text)
