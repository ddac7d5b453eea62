"""Every instance has the same rows of a global table; its space is created by replication and its rows arrive by
Raft."""

import subprocess
import threading
import time

import pytest
import tarantool

from harness import PASSWORD, ROOT, environment, wait_until
from harness.waiting import WAIT_S

ROWS = 50
SECONDS = 8


def rows_of(instance, table="g"):
    """Returns the rows in the instance's local space."""
    return sorted(tuple(row[:2]) for row in instance.eval(f"return box.space.{table}:select()")[0])


def pick_replica(cluster):
    """Returns a member that is neither the master nor the Raft leader."""
    leader, name = cluster.leader(), cluster[0].status()["replicasets"][0]["name"]
    return next(i for i in cluster if i is not leader and i is not cluster.master_of(name))


@pytest.fixture
def trio(factory):
    cluster = factory.cluster(3, replication_factor=3, memtx_memory=512 << 20).start()
    cluster.wait_in_sync()
    return cluster


def test_an_offline_instance_catches_up_on_a_new_global_table(trio):
    """It receives the rows before their space exists."""
    away = pick_replica(trio)
    other = next(i for i in trio if i is not away)
    away.kill()
    other.sql("CREATE TABLE g (id INT PRIMARY KEY, v INT UNIQUE) DISTRIBUTED GLOBALLY")
    other.sql("CREATE TABLE empty (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    other.sql("CREATE TABLE emptied (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    for key in range(ROWS):
        other.sql("INSERT INTO g VALUES (?, ?)", key, key)
        other.sql("INSERT INTO emptied VALUES (?, ?)", key, key)
    other.sql("TRUNCATE TABLE emptied")
    other.sql("INSERT INTO emptied VALUES (1, 1)")
    other.sql("DELETE FROM g WHERE id < 10")
    away.start()
    # A query waits for all three tables, on any instance.
    counts = "SELECT (SELECT count(*) FROM g), (SELECT count(*) FROM empty), (SELECT count(*) FROM emptied)"
    assert wait_until(lambda: away.sql(counts), "an answer") == [[ROWS - 10, 0, 1]]
    trio.wait_ready()
    assert rows_of(away) == rows_of(other) == [(key, key) for key in range(10, ROWS)]
    with pytest.raises(tarantool.error.DatabaseError):
        away.sql("INSERT INTO g VALUES (0, 10)")
    away.kill()
    away.start()
    trio.wait_ready()
    assert rows_of(away) == rows_of(other)


def test_an_instance_behind_the_compacted_raft_log_gets_global_tables_from_a_snapshot(trio):
    """The Raft snapshot includes tables whose spaces the instance does not have yet."""
    away = pick_replica(trio)
    other = next(i for i in trio if i is not away)
    other.sql("CREATE TABLE before (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    other.sql("INSERT INTO before VALUES (1, 1), (2, 2)")
    away.kill()
    other.sql("DELETE FROM before WHERE id = 1")
    other.sql("CREATE TABLE g (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
    for number in range(160):
        other.call("crud.replace", "g", [number % 20, f"{number} ".ljust(200_000, "x")])
    assert other.status()["raft_first_index"] > 1
    away.start()
    trio.wait_ready()
    wait_until(lambda: away.sql("SELECT count(*) FROM g") == [[20]], "all rows")
    assert rows_of(away) == rows_of(other)
    assert rows_of(away, "before") == [(2, 2)]
    assert away.status()["snapshots_installed"] == 1


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("unique", ["", "UNIQUE"])
@pytest.mark.long_timers
def test_all_instances_keep_the_same_rows_while_an_index_is_created_and_dropped(factory, unique):
    """Replicas get the index by replication, either before or after its Raft entry."""
    cluster = factory.cluster(4, replication_factor=2).start()
    cluster.wait_in_sync()
    gateway = cluster[0]
    gateway.sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    is_over, written, lock = threading.Event(), [0], threading.Lock()

    def write(number):
        connection, key = cluster[number].connect(), number * 1_000_000
        while not is_over.is_set():
            key += 1
            try:
                connection.call("picodata.sql", ("INSERT INTO g VALUES (?, ?)", [key, key % 50]))
                with lock:
                    written[0] += 1
            except tarantool.error.DatabaseError:
                # A duplicate key, or a concurrent schema change.
                pass

    writers = [threading.Thread(target=write, args=(number,)) for number in range(3)]
    for writer in writers:
        writer.start()
    rounds, began = 0, time.monotonic()

    def has_done_enough():
        return rounds > 3 and written[0] > 100

    try:
        while time.monotonic() - began < (SECONDS if has_done_enough() else WAIT_S):
            gateway.sql("DELETE FROM g")
            try:
                gateway.sql(f"CREATE {unique} INDEX gv ON g (v)")
                gateway.sql("DROP INDEX gv")
            except tarantool.error.DatabaseError as error:
                if "Duplicate key" not in str(error):
                    raise
            rounds += 1
    finally:
        is_over.set()
        for writer in writers:
            writer.join()
    gateway.sql("INSERT INTO g VALUES (-1, -1)")
    wait_until(lambda: all((-1, -1) in rows_of(i) for i in cluster), "the last row everywhere")
    rows = [rows_of(i) for i in cluster]
    assert all(other == rows[0] for other in rows), [len(other) for other in rows]
    assert has_done_enough(), (rounds, written)


@pytest.mark.slow
@pytest.mark.long_timers
def test_a_row_written_through_one_instance_can_be_changed_at_once_through_another(trio):
    """A change reads its rows from the local copy, which may lag slightly."""
    trio[0].sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    for key in range(200):
        writer, changer = trio[key % 3], trio[(key + 1) % 3]
        writer.sql("INSERT INTO g VALUES (?, 0)", key)
        if key % 2:
            assert changer.sql("UPDATE g SET v = 1 WHERE id = ?", key) == 1
            assert writer.sql("DELETE FROM g WHERE v = 1") == 1
        else:
            assert changer.call("crud.update", "g", key, [["=", "v", 1]])["rows"] == [[key, 1]]
            assert writer.call("crud.delete", "g", key)["rows"] == [[key, 1]]


def test_status_reports_an_instance_that_lags_behind_the_raft_log(factory, tmp_path):
    """Every instance reports it, while the lagging instance still responds and is Online."""
    cluster = factory.cluster(3, replication_factor=3)
    for instance in cluster:
        instance.env = {"PICODATA_FAILPOINTS": str(tmp_path / instance.name)}
    cluster.start().wait_in_sync()
    stalled, leader = pick_replica(cluster), cluster.leader()
    leader.sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")

    def seen_by(instance):
        return next(i for i in instance.status()["instances"] if i["name"] == stalled.name)

    def is_healthy(instance):
        return all((i["log_behind"], i["raft_error"]) == (0, None) for i in instance.status()["instances"])

    wait_until(lambda: all(is_healthy(i) for i in cluster), "everybody to follow")
    (tmp_path / stalled.name).write_text("raft.written park 8000")
    for key in range(ROWS):
        leader.sql("INSERT INTO g VALUES (?, ?)", key, key)
    for instance in cluster:
        seen = wait_until(lambda i=instance: seen_by(i)["raft_error"] and seen_by(i), "the error to be reported")
        assert seen["state"] == "Online" and seen["log_behind"] >= ROWS - 1, seen
    status = subprocess.run(
        [ROOT / "lua/bin/picodata", "status", f"admin:{PASSWORD}@{leader.address}"],
        env=environment(), capture_output=True, text=True,
    )  # fmt: skip
    assert status.returncode == 3 and f"{stalled.name} does not follow the cluster's log, " in status.stdout, status
    first_answer = wait_until(lambda: stalled.sql("SELECT count(*) FROM g"), "the instance to serve global tables")
    assert first_answer == [[ROWS]], "it refuses its readers until it has the writes"
    wait_until(lambda: all(is_healthy(i) for i in cluster), "everybody to follow again")


def test_a_global_table_cannot_use_vinyl(trio):
    with pytest.raises(tarantool.error.DatabaseError, match="cannot be on vinyl"):
        trio[0].sql("CREATE TABLE g (id INT PRIMARY KEY) USING vinyl DISTRIBUTED GLOBALLY")
    assert trio[0].status()["leader"]


def test_crud_updates_a_column_added_after_the_row_was_written(factory):
    instance = factory.cluster(1).start()[0]
    instance.sql("CREATE TABLE g (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    instance.sql("INSERT INTO g VALUES (1), (2)")
    instance.sql("ALTER TABLE g ADD n INT DEFAULT 5")
    assert instance.call("crud.update", "g", 1, [["+", "n", 1]])["rows"] == [[1, 6]]
    instance.sql("CREATE INDEX by_n ON g (n)")
    assert instance.call("crud.select", "g", [["==", "by_n", 5]])["rows"] == [[2, 5]]
