"""A joining instance copies its master's snapshot file in chunks, without the master's instance-local state."""

import os
import threading
import time

import pytest
import tarantool

from harness import wait_until

# Incompressible rows, so that the snapshot takes several chunks.
ROWS, ROW_BYTES = 60, 100_000


class Writer(threading.Thread):
    """Inserts rows until `done` is set."""

    def __init__(self, instance):
        super().__init__(daemon=True)
        self.connection, self.ids, self.done = instance.connect(), [], threading.Event()

    def run(self):
        key = 1_000
        while not self.done.is_set():
            self.connection.call("picodata.crud.insert", ("t", [key, b"new"]))
            self.ids.append(key)
            key += 1


def test_a_joining_replica_gets_all_rows_but_not_the_masters_local_state(factory):
    cluster = factory.cluster(1, replication_factor=2).start()
    master = cluster[0]
    master.sql("CREATE TABLE t (id INT PRIMARY KEY, v VARBINARY)")
    for key in range(ROWS):
        master.call("crud.insert", "t", [key, os.urandom(ROW_BYTES)])
    writer = Writer(master)
    writer.start()
    wait_until(lambda: len(writer.ids) > 20, "rows before the new instance joins")
    replica = cluster.add().start()
    cluster.wait_ready()
    cluster.wait_in_sync()
    before = len(writer.ids)
    wait_until(lambda: len(writer.ids) > before + 20, "rows after it")
    writer.done.set()
    writer.join()
    count = "return box.space.t:count()"
    wait_until(lambda: replica.eval(count) == master.eval(count), "the last rows")
    assert master.eval(count)[0] == ROWS + len(writer.ids)
    assert replica.call("crud.get", "t", 0) == master.call("crud.get", "t", 0)
    states = [{row[0]: row[1] for row in i.eval("return box.space._pico_raft_state:select()")[0]} for i in cluster]
    assert states[0] and states[1] and states[0] != states[1]
    uuids = [i.eval("return box.info.uuid")[0] for i in cluster]
    assert uuids[0] != uuids[1]
    assert sorted(row[1] for row in replica.eval("return box.space._cluster:select()")[0]) == sorted(uuids)
    # After a restart the replica recovers from its own files and does not copy again.
    replica.kill()
    replica.start()
    cluster.wait_ready()
    assert "copying:" not in replica.log().split("recovery start")[-1]
    wait_until(lambda: replica.eval(count) == master.eval(count), "all rows")


@pytest.mark.parametrize(
    "name",
    [
        "",
        "picodata.identity",
        "../i1.log",
        "0000000000000000000x.snap",
        "00000000000000000000.xlog",
        "1.snap",
        "../0/1.run",
    ],
)
def test_copy_read_refuses_files_other_than_snapshots(cluster, name):
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        cluster[0].call("peer.copy_read", name, 0)
    assert "is not the name of a snapshot" in raised.value.args[1]


def test_a_missing_snapshot_or_wrong_master_is_refused(cluster):
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        cluster[0].call("peer.copy_read", "9" * 20 + ".snap", 0)
    assert "cannot be read" in raised.value.args[1]
    for uuid in ["", "x", cluster[0].eval("return require('uuid').str()")[0]]:
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            cluster[0].call("peer.copy_begin", uuid)
        assert "is not the master" in raised.value.args[1]


def test_an_instance_that_lost_its_data_never_uses_its_masters_raft_log(factory):
    """The instance keeps its identity file, and crashes while its copy still holds the master's Raft state.

    Raft relies on the log that belonged to the old Raft id, so the instance must take a new id.
    """
    failpoint = factory.folder / "failpoint"
    cluster = factory.cluster(2, replication_factor=2, env={"PICODATA_FAILPOINTS": str(failpoint)}).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].call("crud.insert_many", "t", [[key, key] for key in range(ROWS)])
    cluster.wait_in_sync()
    name = cluster[0].status()["replicasets"][0]["name"]
    replica = next(i for i in cluster if i is not cluster.master_of(name))
    numbers = {i["name"]: i["raft_id"] for i in cluster[0].status()["instances"]}
    replica.kill()
    for file in (replica.folder / "data").iterdir():
        if file.suffix in (".snap", ".xlog"):
            file.unlink()
    failpoint.write_text("copy.kept exit")
    replica.start()
    assert replica.exit_code() == 137
    replica.disconnect()
    replica.start()
    cluster.wait_ready()
    cluster.wait_in_sync()
    assert replica.log().count("bytes came from") == 3
    now = {i["name"]: i["raft_id"] for i in replica.status()["instances"]}
    assert now[replica.name] != numbers[replica.name]
    assert replica.eval("return box.space.t:count()")[0] == ROWS


def test_the_bootstrap_instance_rejoins_its_cluster_after_losing_its_data(factory):
    cluster = factory.cluster(3, replication_factor=3).start()
    founder, other = cluster[0], cluster[1]
    other.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    other.call("crud.insert_many", "t", [[key, key] for key in range(ROWS)])
    cluster.wait_in_sync()
    founded = other.status()["cluster_id"]
    founder.kill()
    for file in (founder.folder / "data").iterdir():
        if file.suffix in (".snap", ".xlog"):
            file.unlink()
    founder.start()
    cluster.wait_ready().wait_in_sync()
    assert founder.status()["cluster_id"] == founded
    assert founder.eval("return box.space.t:count()")[0] == ROWS


def test_a_retried_copy_reuses_the_same_snapshot(factory):
    failpoint = factory.folder / "failpoint"
    cluster = factory.cluster(1, replication_factor=2, env={"PICODATA_FAILPOINTS": str(failpoint)}).start()
    master = cluster[0]
    master.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    master.call("crud.insert_many", "t", [[key, key] for key in range(ROWS)])
    failpoint.write_text("copy.written exit")
    replica = cluster.add().start()
    assert replica.exit_code() == 137
    replica.disconnect()
    replica.start()
    cluster.wait_ready()
    cluster.wait_in_sync()
    assert master.log().count("copying: created the snapshot") == 1
    assert replica.eval("return box.space.t:count()")[0] == ROWS


VINYL_ROWS = 500


def make_vinyl_tables(master):
    """Creates four vinyl tables: one with rows in several files, one empty, one truncated and one dropped."""
    for name in ("filled", "empty", "truncated", "dropped"):
        master.sql(f"CREATE TABLE {name} (id INT PRIMARY KEY, v INT) USING vinyl")
    master.sql("CREATE INDEX by_v ON filled (v)")
    for name in ("filled", "truncated", "dropped"):
        for first in range(0, VINYL_ROWS, VINYL_ROWS // 2):
            rows = [[key, key % 10] for key in range(first, first + VINYL_ROWS // 2)]
            master.call("crud.insert_many", name, rows)
            master.eval("box.snapshot()")
    master.sql("TRUNCATE TABLE truncated")
    master.sql("DROP TABLE dropped")


def check_vinyl_tables(cluster, instance, count=VINYL_ROWS):
    """Checks an instance's local rows through the primary and the secondary index."""
    wait_until(lambda: instance.eval("return #box.space.filled:select()")[0] == count, f"all rows on {instance.name}")
    assert instance.eval("return #box.space.filled.index.by_v:select(7)")[0] == VINYL_ROWS // 10
    for name in ("empty", "truncated"):
        assert instance.eval(f"return #box.space.{name}:select()")[0] == 0
    assert instance.eval("return box.space.dropped == nil")[0]
    assert cluster[0].call("crud.get", "filled", 17)["rows"] == [[17, 7]]


@pytest.mark.slow
def test_vinyl_tables_are_copied(factory):
    """Covers a joining instance, a member that lost its data, and a former master with unacknowledged rows."""
    cluster = factory.cluster(1, replication_factor=3).start()
    master = cluster[0]
    make_vinyl_tables(master)
    second, third = cluster.add().start(), cluster.add().start()
    cluster.wait_ready().wait_in_sync()
    master.call("crud.insert", "filled", [VINYL_ROWS, None])
    for replica in (second, third):
        check_vinyl_tables(cluster, replica, VINYL_ROWS + 1)
    second.kill()
    second.start()
    cluster.wait_ready()
    check_vinyl_tables(cluster, second, VINYL_ROWS + 1)
    # Its folder still has vinyl files with the same names as those in the copy.
    third.kill()
    for file in (third.folder / "data").iterdir():
        if file.suffix in (".snap", ".xlog"):
            file.unlink()
    third.start()
    cluster.wait_ready().wait_in_sync()
    assert third.log().count("bytes came from") == 2
    check_vinyl_tables(cluster, third, VINYL_ROWS + 1)
    name = master.status()["replicasets"][0]["name"]
    for replica in (second, third):
        replica.eval("box.cfg{replication = {}}")
    before = master.eval("return box.info.lsn")[0]
    unreplicated_write = "require('fiber').create(function() require('picodata').crud.insert('filled', {-1, 1}) end)"
    master.eval(unreplicated_write)
    wait_until(lambda: master.eval("return box.info.lsn")[0] > before, "a row that nobody else has")
    master.kill()
    second.wait_for_failover(name, master)
    master.start()
    cluster.wait_ready()
    cluster.wait_in_sync()
    assert "discards its data" in master.log()
    check_vinyl_tables(cluster, master, VINYL_ROWS + 1)


def test_a_copy_waits_for_an_operators_backup_of_vinyl_tables(factory):
    """Tarantool allows one backup at a time, so the joining instance copies after that backup ends."""
    cluster = factory.cluster(1, replication_factor=2).start()
    master = cluster[0]
    make_vinyl_tables(master)
    files = master.eval("return box.backup.start()")[0]
    replica = cluster.add().start()
    wait_until(lambda: "Backup is already in progress" in replica.log(), "the joining instance to be notified")
    assert len(files) > 1 and all(os.path.exists(file) for file in files)
    master.eval("box.backup.stop()")
    cluster.wait_ready().wait_in_sync()
    check_vinyl_tables(cluster, replica)


@pytest.mark.slow
def test_a_member_that_cannot_open_its_copy_can_still_be_stopped(factory):
    """Until it is stopped, it keeps retrying with a new copy."""
    failpoint = factory.folder / "failpoint"
    cluster = factory.cluster(2, replication_factor=2, env={"PICODATA_FAILPOINTS": str(failpoint)}).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v VARBINARY)")
    for key in range(8 * ROWS):
        cluster[0].call("crud.insert", "t", [key, os.urandom(ROW_BYTES)])
    cluster.wait_in_sync()
    name = cluster[0].status()["replicasets"][0]["name"]
    replica = next(i for i in cluster if i is not cluster.master_of(name))
    replica.kill()
    for file in (replica.folder / "data").iterdir():
        if file.suffix in (".snap", ".xlog"):
            file.unlink()
    failpoint.write_text("copy.kept exit")
    replica.start()
    assert replica.exit_code() == 137
    replica.disconnect()
    memory = replica.config["memtx_memory"]
    replica.config["memtx_memory"] = 32 << 20
    began = time.monotonic()
    replica.start()
    wait_until(lambda: replica.log().count("can't initialize storage") > 2, "attempts that fail")
    assert time.monotonic() - began > 2, "there is a pause between them"
    replica.stop()
    replica.exit_code()  # The status depends on the step of the attempt that the signal interrupts.
    replica.config["memtx_memory"] = memory
    replica.start()
    cluster.wait_ready().wait_in_sync()


def test_a_vinyl_index_can_be_created_during_a_checkpoint(factory):
    """Covers a checkpoint on the master and on a replica."""
    cluster = factory.cluster(2, replication_factor=2).start()
    make_vinyl_tables(cluster[0])
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v VARBINARY)")
    cluster[0].call("crud.insert_many", "t", [[key, os.urandom(ROW_BYTES)] for key in range(ROWS)])
    for number, instance in enumerate(cluster):
        # Write a row first: Tarantool skips the wait under test if all vinyl rows are already on disk.
        cluster[0].call("crud.replace", "filled", [number, number])
        cluster.wait_in_sync()
        # 6 MB at 2 MB a second.
        instance.eval("box.cfg({snap_io_rate_limit = 2}) require('fiber').new(box.snapshot)")
        wait_until(lambda i=instance: i.eval("return box.info.gc().checkpoint_is_in_progress")[0], "a checkpoint")
        cluster[0].sql(f"CREATE INDEX more_{number} ON filled (v)")
        for member in cluster:
            wait_until(lambda i=member, n=number: i.eval(f"return box.space.filled.index.more_{n} ~= nil")[0], "it")
        cluster.wait_in_sync()


def damage(folder, suffix):
    """Overwrites the middle of an instance's newest file with this suffix."""
    path = max((folder / "data").glob(f"*{suffix}"))
    content = bytearray(path.read_bytes())
    middle = len(content) // 2
    content[middle : middle + 100] = b"\xff" * 100
    path.write_bytes(content)
    return path


@pytest.mark.parametrize("suffix", [".vylog", ".xlog", ".snap"])
def test_a_member_with_damaged_storage_copies_its_master(factory, suffix):
    cluster = factory.cluster(2, replication_factor=2).start()
    make_vinyl_tables(cluster[0])
    cluster.wait_in_sync()
    name = cluster[0].status()["replicasets"][0]["name"]
    replica = next(i for i in cluster if i is not cluster.master_of(name))
    replica.kill()
    damage(replica.folder, suffix)
    replica.start()
    cluster.wait_ready().wait_in_sync()
    assert "cannot read this instance's storage" in replica.log()
    check_vinyl_tables(cluster, replica)


def test_damaged_storage_is_kept_if_it_is_the_only_copy(factory):
    instance = factory.cluster(1).start()[0]
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    instance.sql("INSERT INTO t VALUES (1, 1)")
    instance.kill()
    path = damage(instance.folder, ".xlog")
    kept = path.read_bytes()
    instance.start()
    assert instance.exit_code() == 1
    assert "can't initialize storage" in instance.log()
    assert path.read_bytes() == kept
