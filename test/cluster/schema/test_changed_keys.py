"""Changes that compute a value for each existing row: a dropped primary key, and a column with a volatile default."""

import concurrent.futures
import contextlib

import pytest

from harness import wait_until
from harness.errors import expect_error

ROWS = 3000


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
    db = cluster[0]
    db.sql("DROP TABLE IF EXISTS child, t; CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    db.sql(f"INSERT INTO t SELECT n, -n FROM generate_series(1, {ROWS}) AS g (n)")
    return db


def alter_with_a_write_meanwhile(db, failpoint, pause, text):
    failpoint.write_text(f"{pause} park 300\n")
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.closing(db.connect()) as other:
        altered = pool.submit(other.call, "picodata.sql", [text])
        wait_until(lambda: not failpoint.exists(), "the change to begin")
        assert db.sql("INSERT INTO t (id, v) VALUES (0, 0)") == 1
        altered.result()


def test_a_dropped_key_loses_no_row_and_allows_duplicates(cluster, db, failpoint):
    alter_with_a_write_meanwhile(db, failpoint, "reshard.stored", "ALTER TABLE t DROP CONSTRAINT t_pkey")
    db.sql("INSERT INTO t VALUES (1, -1)")
    for instance in cluster:
        assert instance.sql("SELECT count(*), count(DISTINCT id) FROM t WHERE v = -id") == [[ROWS + 2, ROWS + 1]]
    assert db.sql("DELETE FROM t WHERE id = 1") == 2
    expect_error("UNSUPPORTED", db.call, "crud.insert", "t", [1, 1])


def test_rows_are_found_by_a_changed_key(cluster, db):
    db.sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (v)")
    for instance in cluster:
        for id in range(1, ROWS, 300):
            assert instance.call("crud.get", "t", -id)["rows"] == [[id, -id]]


def test_the_other_constraints_are_enforced_after_a_rename_and_a_dropped_key(db):
    db.sql("CREATE TABLE child (a INT REFERENCES t, b INT, c INT, PRIMARY KEY (a, b), UNIQUE (b, a, c))")
    db.sql("INSERT INTO child VALUES (1, 1, 1)")
    db.sql("ALTER TABLE child DROP CONSTRAINT child_pkey")
    db.sql("ALTER TABLE child RENAME CONSTRAINT child_a_fkey TO link")
    db.sql("ALTER TABLE child RENAME CONSTRAINT child_b_a_c_key TO once")
    assert db.sql("INSERT INTO child VALUES (1, 1, 2)") == 1
    assert '"once"' in expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO child VALUES (1, 1, 1)")
    assert '"link"' in expect_error("FOREIGN_KEY_VIOLATION", db.sql, "INSERT INTO child VALUES (-1, 1, 1)")
    assert '"link"' in expect_error("FOREIGN_KEY_VIOLATION", db.sql, "DELETE FROM t WHERE id = 1")


def test_a_row_that_is_written_during_a_backfill_gets_a_value_too(db, failpoint):
    text = "ALTER TABLE t ADD token UUID NOT NULL DEFAULT gen_random_uuid()"
    alter_with_a_write_meanwhile(db, failpoint, "schema.backfilling", text)
    assert db.sql("SELECT count(DISTINCT token) FROM t") == [[ROWS + 1]]


def test_all_copies_of_a_global_table_get_the_same_random_values(cluster, db):
    db.sql("DROP TABLE t; CREATE TABLE t (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    db.sql("INSERT INTO t SELECT n FROM generate_series(1, 500) AS g (n)")
    db.sql("ALTER TABLE t ADD share DOUBLE PRECISION DEFAULT random()")
    cluster.wait_global_writes(db)
    first, *others = (instance.sql("SELECT share FROM t ORDER BY id") for instance in cluster)
    assert len({share for (share,) in first}) == 500
    assert all(other == first for other in others)
