"""TRUNCATE is atomic even if a master dies, and removes no row written after it."""

import os
import random
import threading
import time

import pytest
import tarantool

from harness import wait_until

ROWS = 200
ROUNDS = 6
UNKNOWN, SCHEMA_ABORTED, NO_SUCH_TABLE, SCHEMA_CHANGED = 20202, 20311, 20101, 20306


@pytest.fixture
def cluster(factory):
    return factory.pairs()


def fill(instance):
    instance.call("crud.replace_many", "t", [[i, i] for i in range(ROWS)])


def stored_counts(cluster):
    """The sorted numbers of rows in the instances' spaces. A restarted instance may still be catching up."""
    return sorted(instance.eval("return box.space.t:count()")[0] for instance in cluster)


def forget_truncation(master):
    """Puts the master in the state of a crash between the catalog commit and the truncation of its rows."""
    master.eval("box.space._pico_truncations:delete(box.space.t.id)")


def test_rows_written_after_a_truncate_are_kept(cluster):
    for round_number in range(30):
        gateway, other = cluster[round_number % 4], cluster[(round_number + 1) % 4]
        fill(gateway)
        gateway.sql("TRUNCATE t")
        other.call("crud.insert_many", "t", [[i, round_number] for i in range(20)])
        assert gateway.sql("SELECT count(*), min(v), max(v) FROM t") == [[20, round_number, round_number]]


@pytest.mark.parametrize("engine", ["memtx", "vinyl"])
def test_a_restarted_master_applies_a_missed_truncate_before_it_serves(factory, engine):
    cluster = factory.cluster(1).start()
    instance = cluster[0]
    instance.sql(f"CREATE TABLE t (id INT PRIMARY KEY, v INT) USING {engine}")
    fill(instance)
    instance.sql("TRUNCATE t")
    forget_truncation(instance)
    fill(instance)
    instance.kill()
    instance.start()

    def first_answer():
        return instance.sql("SELECT count(*) FROM t")

    assert wait_until(first_answer, "an answer") == [[0]]
    assert instance.call("crud.get", "t", 7)["rows"] == []
    fill(instance)
    instance.kill()
    instance.start()
    assert wait_until(first_answer, "an answer") == [[ROWS]], "it is not done a second time"


def test_a_promoted_replica_applies_a_missed_truncate_before_it_serves(cluster):
    _, master, replica, _ = cluster.pick()
    gateway = cluster.leader()
    fill(gateway)
    gateway.sql("TRUNCATE t")
    fill(gateway)
    elsewhere = ROWS - master.eval("return box.space.t:count()")[0]
    forget_truncation(master)
    # A later acknowledged write proves that the deletion of the mark is in the replica's WAL, not merely applied.
    fill(gateway)
    assert replica.eval("return box.space._pico_truncations:count(box.space.t.id)") == [0]
    # Restart the replica, which may have cached the mark.
    replica.kill()
    replica.start()
    cluster.wait_ready()
    cluster.wait_in_sync()
    master.kill()
    assert gateway.sql("SELECT count(*) FROM t") == [[elsewhere]]
    master.start()
    cluster.wait_ready()
    cluster.wait_in_sync()
    wait_until(lambda: stored_counts(cluster) == [0, 0, elsewhere, elsewhere], "only one replicaset to have rows")


def truncate(connection, outcome):
    """Runs TRUNCATE and appends its error code, or None, to `outcome`."""
    try:
        connection.call("picodata.sql", ("TRUNCATE t", [], {"timeout": 10}))
        outcome.append(None)
    except tarantool.error.DatabaseError as error:
        outcome.append(error.args[0])


def test_a_truncate_is_atomic_when_a_master_dies_during_it(cluster):
    seed = int(os.environ.get("PICODATA_TEST_SEED", random.randrange(1 << 32)))
    print(f"PICODATA_TEST_SEED={seed}")
    rng = random.Random(seed)
    for _ in range(ROUNDS):
        _, master, _, _ = cluster.pick()
        gateway = cluster.leader()
        fill(gateway)
        outcome = []
        thread = threading.Thread(target=truncate, args=(gateway.connect(), outcome))
        thread.start()
        # The delay randomizes the time of the crash; it does not wait for anything.
        time.sleep(rng.random() * 0.02)
        master.kill()
        thread.join()
        left = gateway.sql("SELECT count(*) FROM t")[0][0]
        allowed = {None: [0], UNKNOWN: [0, ROWS], SCHEMA_ABORTED: [ROWS]}[outcome[0]]
        assert left in allowed, (outcome, left)
        master.start()
        cluster.wait_ready()
        cluster.wait_in_sync()
        wait_until(lambda left=left: sum(stored_counts(cluster)) == 2 * left, f"two copies of {left} rows")


@pytest.mark.parametrize("where", ["", "DISTRIBUTED GLOBALLY"])
def test_a_count_concurrent_with_truncate_or_drop_sees_all_rows_or_none(factory, where):
    """The count takes a while and yields to other fibers."""
    instance = factory.cluster(1, memtx_memory=256 << 20).start()[0]
    rows = 60_000
    for change in ("TRUNCATE TABLE t", "DROP TABLE t"):
        instance.sql(f"CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY, v INT) {where}")
        for first in range(0, rows, 20_000):
            instance.call(
                "crud.insert_many", "t", [[key, 1] for key in range(first, first + 20_000)], {"noreturn": True}
            )
        results, connection = [], instance.connect()

        def count(results=results, connection=connection):
            while not results or results[-1] == rows:
                try:
                    results.append(connection.call("picodata.crud.count", ("t", [[">=", "v", 0]]))[0])
                except tarantool.error.DatabaseError as error:
                    results.append(error.args[0])

        counting = threading.Thread(target=count)
        counting.start()
        wait_until(lambda results=results: len(results) > 3, "some counts")
        instance.sql(change)
        counting.join()
        assert results[-1] in ([0] if change.startswith("TRUNCATE") else [NO_SUCH_TABLE, SCHEMA_CHANGED]), set(results)
