"""Snapshots bound the log that a start has to read."""

import os

from harness import TARANTOOL, wait_until

MIB = 1 << 20
TURNS = """for _, one in pairs(require('fiber').info()) do
    if one.name == 'pico_checkpoints' then return one.csw end
end"""


def write(instance, mib, keys=1):
    """Logs this much in bytes that can not be compressed, over so many rows of 256 KiB."""
    for number in range(mib * 4):
        instance.call("crud.replace", "t", [number % keys, os.urandom(MIB // 4)])


def started(workshop, size=1):
    cluster = workshop.cluster(size, replication_factor=size).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v VARBINARY)")
    cluster.wait_in_sync()
    return cluster


def last_snapshot(instance):
    return max(instance.folder.rglob("*.snap"))


def log_mib(instance):
    """What a start would read after the last snapshot."""
    first = last_snapshot(instance).stem
    return sum(file.stat().st_size for file in instance.folder.rglob("*.xlog") if file.stem >= first) / MIB


def threshold(instance):
    return instance.eval("return box.cfg.checkpoint_wal_threshold")[0]


def test_each_member_writes_a_snapshot_when_its_log_has_grown(workshop):
    cluster = started(workshop, 2)
    write(cluster[0], 40)
    for instance in cluster:
        wait_until(lambda instance=instance: log_mib(instance) < 32, f"a snapshot on {instance.name}")


def test_the_log_may_grow_as_large_as_the_last_snapshot(workshop):
    instance = started(workshop)[0]
    write(instance, 40, keys=160)
    wait_until(lambda: log_mib(instance) < 32, "a snapshot")
    instance.call("backup", str(workshop.folder / "backup"))
    size = last_snapshot(instance).stat().st_size
    assert size > 40 * MIB
    wait_until(lambda: threshold(instance) == size, "the threshold to follow")


def test_a_threshold_that_the_operator_has_set_stays(workshop):
    instance = started(workshop)[0]
    instance.eval("box.cfg{checkpoint_wal_threshold = ...}", 4 * MIB)
    write(instance, 6)
    wait_until(lambda: log_mib(instance) < 4, "a snapshot")
    (turns,) = instance.eval(TURNS)
    wait_until(lambda: instance.eval(TURNS)[0] >= turns + 2, "the snapshot to be noticed")
    assert threshold(instance) == 4 * MIB


def test_restarts_do_not_let_the_log_grow_without_end(workshop):
    cluster = started(workshop)
    write(cluster[0], 20)
    cluster.kill()
    assert log_mib(cluster[0]) > 20
    cluster.start()
    wait_until(lambda: log_mib(cluster[0]) < 1, "a snapshot")


def test_a_replica_that_was_away_for_longer_than_the_log_takes_a_copy(workshop):
    cluster = started(workshop, 3)
    name = cluster[0].status()["replicasets"][0]["name"]
    master = cluster.master_of(name)
    away, heir = (instance for instance in cluster if instance is not master)
    away.stop()
    for _ in range(2):
        write(master, 34, keys=10)
        wait_until(lambda: log_mib(heir) < 32, "a snapshot")
    master.call("switchover", name, heir.name)
    away.start()
    cluster.wait_whole()
    cluster.wait_in_sync()
    # From 3.3 on, Tarantool keeps the log on every member until all members have read it.
    assert ("can not follow its master" in away.log()) == (TARANTOOL < (3, 3))
    rows = "return box.space.t:select()"
    assert away.eval(rows) == heir.eval(rows)
