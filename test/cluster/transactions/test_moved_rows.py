"""The outdated rows that the source of a move keeps for a snapshot do not fail or delay other operations."""

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.placement import add_tier
from harness.transactions import REPEATABLE_READ, REPLICASETS, move_all_buckets

ALL = "SELECT v FROM t ORDER BY id"


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.cluster(2, compat=["vshard"]).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].call("set_setting", "move_buckets_max", 1000)
    add_tier(cluster, "eu", 1)
    return cluster


@pytest.fixture
def reader(db, keys, connect):
    """A transaction whose snapshot keeps all rows of the first replicaset, among them two of the table `lines`."""
    db.sql("CREATE TABLE lines (id INT, n INT, v INT, PRIMARY KEY (id, n)) DISTRIBUTED BY (id)")
    db.sql(f"INSERT INTO lines VALUES ({keys[0]}, 1, 0), ({keys[0]}, 2, 0)")
    reader = connect().begin(REPEATABLE_READ, idle_timeout=300)
    reader.sql(ALL)
    db.call("set_weight", REPLICASETS[0], 0)
    wait_until(lambda: not db.replicaset(REPLICASETS[0])["buckets"], "the buckets to move", 120)
    yield reader
    reader.sql("ROLLBACK")
    db.sql("DROP TABLE lines")
    move_all_buckets(db, REPLICASETS[0], 1)


def test_a_unique_index_ignores_duplicates_that_are_deleted(db, keys, reader):
    db.sql("CREATE UNIQUE INDEX ON lines (n, id)")
    assert reader.sql(ALL) == [[10], [20]]
    db.sql("DELETE FROM lines WHERE n = 2")
    db.sql("CREATE UNIQUE INDEX ON lines (id, v)")
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO lines VALUES (?, 2, 0)", keys[0])
    expect_error("CONFLICT", reader.sql, ALL)


def test_map_callrw_does_not_wait_for_a_snapshot(cluster, db, reader):
    for instance in cluster:
        instance.eval("function count_rows() return box.space.t:len() end")
    [counts] = db.connection.call("vshard.router.map_callrw", ["count_rows", [], {"timeout": 20}])
    assert list(counts.values()) == [[2]]


def test_a_move_between_tiers_does_not_wait_for_a_snapshot(cluster, db, reader):
    db.sql("ALTER TABLE lines SET TIER eu WAIT APPLIED GLOBALLY", timeout=20)
    assert cluster[2].eval("return box.space.lines:len()")[0] == 2


def test_a_procedure_reads_the_moved_rows_of_a_snapshot(db, keys, reader):
    db.sql("UPDATE t SET v = 11 WHERE id = ?", keys[0])
    read = f"SELECT v INTO STRICT old FROM t WHERE id = {keys[0]}"
    reader.sql(f"DO $$ DECLARE old INT; BEGIN {read}; INSERT INTO lines VALUES ({keys[1]}, 1, old); END $$")
    assert reader.sql("SELECT v FROM lines WHERE id = ?", keys[1]) == [[10]]
    # A procedure that writes a table locks the rows that it reads there.
    write = f"DO $$ DECLARE old INT; BEGIN {read}; UPDATE t SET v = old WHERE id = {keys[1]}; END $$"
    expect_error("CONFLICT", reader.sql, write)
