"""ADD PRIMARY KEY on a table with rows, and the statements that tools for PostgreSQL send around it."""

import concurrent.futures
import contextlib
import itertools
import threading

import pytest
import tarantool

from harness import wait_until
from harness.errors import expect_error

pytestmark = pytest.mark.default_timers

ROWS = 3000
PASSWORD = "a good password"


@pytest.fixture(scope="module")
def failpoint(shared_factory):
    return shared_factory.folder / "failpoint"


@pytest.fixture(scope="module")
def cluster(shared_factory, failpoint):
    cluster = shared_factory.cluster(4, 2, env={"PICODATA_FAILPOINTS": str(failpoint)}).start().wait_balanced()
    cluster.wait_in_sync()
    return cluster


@pytest.fixture
def db(cluster):
    """An instance with a table t that has rows and no key."""
    db = cluster[0]
    db.sql("DROP TABLE IF EXISTS child, t CASCADE; CREATE TABLE t (id INT, v INT)")
    db.sql(f"INSERT INTO t SELECT n, -n FROM generate_series(1, {ROWS}) AS g (n)")
    return db


def assert_rows_are_found_by_key(db, ids):
    assert db.sql("SELECT id FROM t ORDER BY id") == [[id] for id in sorted(ids)]
    for id in sorted(ids)[:: len(ids) // 20]:
        assert db.call("crud.get", "t", id)["rows"][0][:2] == [id, -id]


def space_of(instance):
    return instance.eval("return box.space.t and box.space.t.id or 0")[0]


def has_one_space(instance):
    names = [space[2] for space in instance.eval("return box.space._space:select(1024, {iterator = 'GE'})")[0]]
    return names == ["t", "_pico_table_ids_end"]


def test_rows_move_to_the_buckets_of_the_new_key(cluster, db):
    db.sql("ALTER TABLE t ADD PRIMARY KEY (id)")
    for instance in cluster:
        assert_rows_are_found_by_key(instance, range(1, ROWS + 1))
    assert "by the primary key" in str(db.sql("EXPLAIN SELECT v FROM t WHERE id = 7"))
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO t VALUES (7, 0)")
    expect_error("NULL_VIOLATION", db.sql, "INSERT INTO t VALUES (NULL, 0)")
    cluster.wait_one_schema()
    assert all(has_one_space(instance) for instance in cluster)


@pytest.mark.parametrize(("id", "code"), [("NULL", "NULL_VIOLATION"), ("1234", "DUPLICATE_KEY")])
def test_a_null_or_a_duplicate_changes_nothing(cluster, db, id, code):
    db.sql(f"INSERT INTO t VALUES ({id}, 0)")
    assert f"({id})" in expect_error(code, db.sql, "ALTER TABLE t ADD PRIMARY KEY (id)")
    assert db.sql("INSERT INTO t VALUES (1, 1)") == 1
    assert db.sql("SELECT count(*) FROM t") == [[ROWS + 2]]
    wait_until(lambda: all(has_one_space(instance) for instance in cluster), "the copy to be dropped")


def test_nan_cannot_be_a_key(db):
    db.sql("DROP TABLE t; CREATE TABLE t (x DOUBLE PRECISION)")
    db.sql("INSERT INTO t VALUES (1), (CAST('NaN' AS DOUBLE PRECISION))")
    assert "NaN is not allowed" in expect_error("SCHEMA_ABORTED", db.sql, "ALTER TABLE t ADD PRIMARY KEY (x)")


def test_the_table_keeps_what_belongs_to_it_and_refers_to_it(db):
    db.sql(f"CREATE USER reader PASSWORD '{PASSWORD}'")
    db.sql(f"CREATE USER keeper PASSWORD '{PASSWORD}'")
    db.sql("""DROP TABLE t;
        CREATE TABLE t (id SERIAL, code TEXT UNIQUE, parent TEXT REFERENCES t (code), v INT CHECK (v > 0));
        CREATE INDEX by_v ON t (v); CREATE VIEW codes AS SELECT code FROM t; COMMENT ON TABLE t IS 'kept';
        CREATE TABLE child (id INT PRIMARY KEY, code TEXT REFERENCES t (code))""")
    db.sql("GRANT SELECT ON t TO reader")
    db.sql("ALTER TABLE t OWNER TO keeper")
    db.sql("INSERT INTO t (code, parent, v) VALUES ('a', NULL, 1), ('b', 'a', 2), ('c', NULL, 3)")
    db.sql("INSERT INTO child VALUES (1, 'c')")
    with contextlib.closing(db.connect("keeper", PASSWORD)) as keeper:
        keeper.call("picodata.sql", ["ALTER TABLE t ADD PRIMARY KEY (id)"])
        keeper.call("picodata.sql", ["ALTER TABLE t ALTER v SET DEFAULT 5"])
    assert db.sql("INSERT INTO t (code) VALUES ('d') RETURNING id > 3, v") == [[True, 5]]
    assert db.sql("SELECT * FROM codes ORDER BY 1") == [["a"], ["b"], ["c"], ["d"]]
    assert db.call("crud.select", "t", [["==", "by_v", 2]])["rows"] == [[2, "b", "a", 2]]
    assert db.sql("SELECT comment FROM _pico_table WHERE name = 't'") == [["kept"]]
    for code, text in [
        ("DUPLICATE_KEY", "INSERT INTO t (code) VALUES ('a')"),
        ("CHECK_VIOLATION", "INSERT INTO t (v) VALUES (0)"),
        ("FOREIGN_KEY_VIOLATION", "INSERT INTO child VALUES (2, 'z')"),
        ("FOREIGN_KEY_VIOLATION", "DELETE FROM t WHERE code = 'c'"),
        ("FOREIGN_KEY_VIOLATION", "DELETE FROM t WHERE code = 'a'"),
    ]:
        expect_error(code, db.sql, text)
    with contextlib.closing(db.connect("reader", PASSWORD)) as reader:
        assert reader.call("picodata.sql", ["SELECT count(*) FROM t"])[0]["rows"] == [[4]]
        expect_error("ACCESS_DENIED", reader.call, "picodata.sql", ["DELETE FROM t"])


def test_the_key_can_come_with_other_changes(db):
    db.sql("ALTER TABLE t ADD kind TEXT DEFAULT 'x'")
    db.sql("ALTER TABLE t ALTER v TYPE TEXT, ADD zone INT DEFAULT 9, ADD PRIMARY KEY (kind, zone, id), ADD UNIQUE (v)")
    assert db.call("crud.get", "t", ["x", 9, 5])["rows"] == [[5, "-5", "x", 9]]
    assert db.sql("SELECT count(*) FROM t") == [[ROWS]]
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO t (id, v) VALUES (0, '-5')")


def test_a_declared_sharding_key_stays_and_truncated_rows_are_not_copied(db):
    db.sql("CREATE TABLE child (a INT, b INT) DISTRIBUTED BY (a)")
    db.sql("INSERT INTO child VALUES (1, 1), (1, 2)")
    db.sql("INSERT INTO t VALUES (1, 1)")
    db.sql("ALTER TABLE child ADD PRIMARY KEY (a, b); TRUNCATE t; ALTER TABLE t ADD PRIMARY KEY (id)")
    assert db.sql("SELECT b FROM child WHERE a = 1 ORDER BY b") == [[1], [2]]
    assert db.sql("SELECT count(*) FROM t") == [[0]]


@pytest.mark.no_errors
def test_no_concurrent_write_is_lost(cluster, db, failpoint):
    ids, is_done = set(range(1, ROWS + 1)), threading.Event()

    def write(number):
        """Inserts new rows and deletes old ones."""
        with contextlib.closing(cluster[number].connect()) as connection:
            for old in itertools.takewhile(lambda _: not is_done.is_set(), range(1 + number, ROWS, 4)):
                connection.call("picodata.sql", ["INSERT INTO t VALUES (?, ?)", [ROWS + old, -ROWS - old]])
                ids.add(ROWS + old)
                assert connection.call("picodata.sql", ["DELETE FROM t WHERE id = ?", [old]])[0]["row_count"] == 1
                ids.remove(old)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, number) for number in range(4)]
        try:
            wait_until(lambda: ROWS + 4 in ids, "the writers to begin")
            failpoint.write_text("reshard.stored park 300\n")
            db.sql("ALTER TABLE t ADD PRIMARY KEY (id)")
        finally:
            is_done.set()
        for writer in writers:
            writer.result()
    assert not failpoint.exists()
    assert_rows_are_found_by_key(db, ids)


def test_a_transaction_that_wrote_before_the_change_cannot_commit(cluster, db):
    transaction = db.call("sql", "BEGIN")["transaction"]
    db.sql("INSERT INTO t VALUES (1, 0)", transaction=transaction)
    cluster[1].sql("ALTER TABLE t ADD PRIMARY KEY (id)")
    expect_error("CONFLICT", db.sql, "COMMIT", transaction=transaction)
    assert db.sql("SELECT v FROM t WHERE id = 1") == [[-1]]


def test_an_earlier_snapshot_does_not_see_later_rows(cluster, db):
    transaction = db.call("sql", "BEGIN ISOLATION LEVEL REPEATABLE READ")["transaction"]
    assert db.sql("SELECT count(*) FROM t", transaction=transaction) == [[ROWS]]
    cluster[1].sql("ALTER TABLE t ADD PRIMARY KEY (id)")
    cluster[1].sql("DELETE FROM t WHERE id = 1")
    expect_error("CONFLICT", db.sql, "SELECT count(*) FROM t", transaction=transaction)
    db.sql("ROLLBACK", transaction=transaction)


def test_writes_through_box_are_refused_during_the_copy(cluster, db, failpoint):
    master = cluster.master_of(db.status()["replicasets"][0]["name"])
    delete = "local row = box.space.t.index[0]:min() box.space.t:delete{row[1], row[4]}"
    failpoint.write_text("reshard.stored park 1000\n")
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.closing(db.connect()) as other:
        altered = pool.submit(other.call, "picodata.sql", ["ALTER TABLE t ADD PRIMARY KEY (id)"])
        wait_until(lambda: not failpoint.exists() and master.trigger_count("t"), "the copy to begin")
        assert "getting a primary key" in expect_error("BUCKET_LOCKED", master.eval, delete)
        assert db.sql("SELECT v FROM t WHERE id = 5") == [[-5]]
        altered.result()


def test_writes_through_box_are_refused_until_the_old_space_is_dropped(cluster, db, failpoint):
    cluster.wait_one_schema()
    masters = [cluster.master_of(replicaset["name"]) for replicaset in db.status()["replicasets"]]
    old = space_of(db)
    failpoint.write_text("schema.dropping park 2000\n")
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.closing(db.connect()) as other:
        altered = pool.submit(other.call, "picodata.sql", ["ALTER TABLE t ADD PRIMARY KEY (id)"])
        wait_until(lambda: any(space_of(master) != old for master in masters), "one master to drop the old space")
        (late,) = [master for master in masters if space_of(master) == old]
        wait_until(lambda: not failpoint.exists(), "the other master to begin")
        delete = "local row = box.space.t.index[0]:min() box.space.t:delete{row[1], row[4]}"
        assert "new space" in expect_error("BUCKET_LOCKED", late.eval, delete)
        altered.result()
    assert_rows_are_found_by_key(db, range(1, ROWS + 1))


@pytest.mark.no_errors
def test_writes_of_a_user_wait_for_the_key_also_in_a_transaction(cluster, db, failpoint):
    db.sql(f"CREATE USER writer PASSWORD '{PASSWORD}'")
    db.sql("GRANT ALL ON t TO writer")

    def write(text):
        with contextlib.closing(db.connect("writer", PASSWORD)) as writer:
            writer.call("picodata.sql", [text])

    masters = [cluster.master_of(replicaset["name"]) for replicaset in db.status()["replicasets"]]
    failpoint.write_text("reshard.stored park 1000\n")
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.closing(db.connect()) as other:
        altered = pool.submit(other.call, "picodata.sql", ["ALTER TABLE t ADD PRIMARY KEY (id)"])
        wait_until(lambda: not failpoint.exists() and all(it.trigger_count("t") for it in masters), "the copy to begin")
        texts = ["INSERT INTO t VALUES (0, 0)", "BEGIN; DELETE FROM t WHERE id = 1; DELETE FROM t WHERE id = 2; COMMIT"]
        for done in [altered, *(pool.submit(write, text) for text in texts)]:
            done.result()
    assert_rows_are_found_by_key(db, [0, *range(3, ROWS + 1)])


def test_a_task_keeps_its_idempotency_key(db):
    db.sql("CREATE TABLE child (owner INT, n INT) DISTRIBUTED BY (owner)")
    db.sql("INSERT INTO child VALUES (1, 1)")
    db.sql("CREATE OR REPLACE PROCEDURE later() LANGUAGE plpgsql AS $$ BEGIN NULL; END $$")
    task = {"task": "later", "table": "child", "key": [1], "idempotency_key": "once", "delay": 3600}
    first = db.call("task.submit", task)
    db.sql("ALTER TABLE child ADD PRIMARY KEY (owner, n)")
    assert db.call("task.submit", task) == first
    assert db.sql("SELECT count(*) FROM _pico_task WHERE idempotency_key = 'once'") == [[1]]


def test_storage_parameters_and_maintenance_are_accepted_with_a_warning(db):
    for text, subject in [
        ("CREATE TABLE child (a INT) WITH (fillfactor=100, durability='local')", "fillfactor"),
        ("CREATE INDEX ON child (a) WITH (fillfactor = 70)", "fillfactor"),
        ("ALTER TABLE child SET (autovacuum_enabled = false)", "autovacuum_enabled"),
        ("VACUUM", "VACUUM"),
        ("vacuum analyze t", "VACUUM"),
        ("VACUUM (FULL, PARALLEL 2) t, child", "VACUUM"),
    ]:
        (warning,) = db.call("sql", text)["warnings"]
        assert subject in warning and "has no effect" in warning
    assert db.sql("ANALYZE t (id, v)") == 0
    assert db.sql("SELECT durability FROM _pico_table WHERE name = 'child'") == [["local"]]
    for code, text in [
        ("NO_SUCH_TABLE", "VACUUM missing"),
        ("NO_SUCH_TABLE", "ALTER TABLE missing SET (fillfactor = 50)"),
        ("NO_SUCH_COLUMN", "ANALYZE t (missing)"),
        ("SYNTAX", "ANALYZE (FULL) t"),
        ("INVALID_STATEMENT", "ALTER TABLE t SET (fill_factor = 50)"),
        ("UNSUPPORTED", "COPY t FROM STDIN"),
    ]:
        expect_error(code, db.sql, text)


def test_the_change_is_atomic_when_a_master_dies(cluster, db, failpoint):
    masters = {replicaset["master"] for replicaset in db.status()["replicasets"]}
    client = next(instance for instance in cluster if instance.name not in masters)
    failpoint.write_text("reshard.stored exit\n")
    # The outcome is unknown if the dead master was the Raft leader.
    with contextlib.suppress(tarantool.error.DatabaseError):
        client.sql("ALTER TABLE t ADD PRIMARY KEY (id)")
    (dead,) = wait_until(lambda: [instance for instance in cluster if not instance.is_running()], "a master to exit")
    wait_until(lambda: client.call("crud.get", "t", 1), "the key")
    assert_rows_are_found_by_key(client, range(1, ROWS + 1))
    dead.disconnect()
    dead.start()
    cluster.wait_ready().wait_in_sync()
    cluster.wait_one_schema()
    # The new key may leave the replicasets uneven, and a bucket that is moving has its rows on both.
    wait_until(lambda: sum(it.eval("return box.space.t:len()")[0] for it in cluster) == 2 * ROWS, "each row twice")
