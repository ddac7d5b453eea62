"""Writes that exceed a Raft entry or the available memory are refused with the reason, and everything else keeps
working."""

import itertools
import re

import tarantool

from harness import wait_until
from harness.errors import expect_error

LIMIT_EXCEEDED, UNKNOWN, STORAGE = 20200, 20202, 20400
MEMORY_BYTES = 32 << 20
KIB = "x" * 1000
BATCH_ROWS = 500


def test_a_write_larger_than_a_raft_entry_is_refused_without_a_leader_change(factory):
    cluster = factory.cluster(3, replication_factor=3).start()
    gateway = cluster[1]
    gateway.sql("CREATE TABLE g (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
    leader = gateway.status()["leader"]
    for text, params in [
        ("INSERT INTO g VALUES (2, ?)", ["x" * 3_000_000]),
        ("INSERT INTO g VALUES (2, ?)", ["x" * 1_048_500]),
        (f"INSERT INTO g VALUES {', '.join(f'({n}, ?)' for n in range(1500))}", [KIB] * 1500),
        (f"CREATE VIEW w AS SELECT '{'x' * 1_048_400}' AS x", []),
    ]:
        assert "log" in expect_error(LIMIT_EXCEEDED, gateway.call, "sql", text, params), text
    expect_error(LIMIT_EXCEEDED, gateway.call, "crud.insert_many", "g", [[n, KIB] for n in range(1500)])
    gateway.sql("INSERT INTO g VALUES (1, 'a')")
    expect_error(LIMIT_EXCEEDED, gateway.call, "sql", "UPDATE g SET v = repeat('x', 2000000)")
    assert all(i.status()["leader"] == leader for i in cluster)
    for instance in cluster:
        wait_until(lambda i=instance: i.sql("SELECT * FROM g") == [[1, "a"]], "the row everywhere")
    # A write just under the limit succeeds.
    gateway.sql("INSERT INTO g VALUES (2, ?)", "x" * 1_000_000)
    assert gateway.sql("SELECT id, length(v) FROM g ORDER BY id") == [[1, 1], [2, 1_000_000]]


def fill_in_batches(instance, keys):
    """Inserts batches until one fails, and returns how many rows were written."""
    for inserted in itertools.count(0, BATCH_ROWS):
        try:
            instance.call("crud.insert_many", "t", [[next(keys), KIB] for _ in range(BATCH_ROWS)], {"noreturn": True})
        except tarantool.error.DatabaseError as error:
            assert error.args[0] in (STORAGE, UNKNOWN) and "memtx_memory" in error.args[1], error
            failed = re.match(r"(\d+) of \d+ rows were not written", error.args[1])
            return inserted + (BATCH_ROWS - int(failed[1]) if failed else 0)


def fill(instance):
    """Inserts rows until 50 single inserts have failed, and returns how many rows were written."""
    keys = itertools.count(instance.sql("SELECT coalesce(max(id), 0) + 1 FROM t")[0][0])
    inserted, refusals = fill_in_batches(instance, keys), 0
    while refusals < 50:
        try:
            instance.call("crud.insert", "t", [next(keys), KIB])
            inserted += 1
        except tarantool.error.DatabaseError as error:
            assert error.args[0] == STORAGE, error
            assert "memtx_memory" in error.args[1], error
            refusals += 1
    return inserted


def test_an_instance_with_full_memory_refuses_rows_and_keeps_serving(factory):
    cluster = factory.cluster(4, replication_factor=2, memtx_memory=MEMORY_BYTES).start().wait_balanced()
    gateway = cluster[1]
    gateway.sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
    gateway.sql("CREATE TABLE g (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
    cluster.wait_in_sync()
    inserted = fill(gateway)
    assert inserted > 10_000
    wait_until(lambda: any(i["memory_full"] for i in gateway.status()["instances"]), "status to say that one is full")
    wait_until(lambda: any("refuses writes" in item["why"] for item in gateway.status()["work"]), "work to say so")
    leader = gateway.status()["leader"]
    # Every instance must store a global row, so a large one is refused while any of them is full.
    for _ in range(3):
        expect_error(STORAGE, gateway.call, "sql", "INSERT INTO g VALUES (1, ?)", ["x" * 100_000])
    gateway.sql("INSERT INTO g VALUES (2, 'a')")
    gateway.call("set_setting", "sql_rows_max", 999_999)
    assert gateway.sql("SELECT count(*) FROM t") == [[inserted]]
    assert all(i.status()["leader"] == leader for i in cluster)
    assert gateway.sql("DELETE FROM t WHERE id < 3000") > 0
    assert gateway.sql("INSERT INTO t VALUES (-1, 'a')") == 1
    gateway.sql("TRUNCATE t")
    gateway.sql("INSERT INTO g VALUES (1, ?)", "x" * 10_000)
    # Tarantool frees truncated rows gradually.
    wait_until(lambda: fill(gateway) > 10_000, "free memory for rows")
    assert gateway.sql("SELECT id, length(v) FROM g ORDER BY id") == [[1, 10_000], [2, 1]]
