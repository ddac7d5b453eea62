"""Snapshots limit how much WAL a restart has to replay."""

import os

import pytest

from harness import TARANTOOL, wait_until

MIB = 1 << 20
CONTEXT_SWITCHES = """for _, one in pairs(require('fiber').info()) do
    if one.name == 'pico_checkpoints' then return one.csw end
end"""


def write(instance, mib, keys=1):
    """Writes `mib` MiB of incompressible data to the WAL, as rows of 256 KiB spread over `keys` keys."""
    for number in range(mib * 4):
        instance.call("crud.replace", "t", [number % keys, os.urandom(MIB // 4)])


def start_cluster(factory, size=1):
    cluster = factory.cluster(size, replication_factor=size).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v VARBINARY)")
    cluster.wait_in_sync()
    return cluster


def last_snapshot(instance):
    return max(instance.folder.rglob("*.snap"))


def log_mib(instance):
    """Returns the MiB of WAL that a restart would replay after the last snapshot."""
    first = last_snapshot(instance).stem
    return sum(file.stat().st_size for file in instance.folder.rglob("*.xlog") if file.stem >= first) / MIB


def threshold(instance):
    return instance.eval("return box.cfg.checkpoint_wal_threshold")[0]


@pytest.mark.long_timers
def test_each_member_writes_a_snapshot_when_its_log_has_grown(factory):
    cluster = start_cluster(factory, 2)
    write(cluster[0], 40)
    for instance in cluster:
        wait_until(lambda instance=instance: log_mib(instance) < 32, f"a snapshot on {instance.name}")


def test_the_log_may_grow_as_large_as_the_last_snapshot(factory):
    instance = start_cluster(factory)[0]
    write(instance, 40, keys=160)
    wait_until(lambda: log_mib(instance) < 32, "a snapshot")
    instance.call("backup", str(factory.folder / "backup"))
    size = last_snapshot(instance).stat().st_size
    assert size > 40 * MIB
    wait_until(lambda: threshold(instance) == size, "the threshold to follow")


def test_a_threshold_set_by_the_operator_is_kept(factory):
    instance = start_cluster(factory)[0]
    instance.eval("box.cfg{checkpoint_wal_threshold = ...}", 4 * MIB)
    write(instance, 6)
    wait_until(lambda: log_mib(instance) < 4, "a snapshot")
    (turns,) = instance.eval(CONTEXT_SWITCHES)
    wait_until(lambda: instance.eval(CONTEXT_SWITCHES)[0] >= turns + 2, "the snapshot to be noticed")
    assert threshold(instance) == 4 * MIB


def test_restarts_do_not_let_the_wal_grow_without_limit(factory):
    cluster = start_cluster(factory)
    write(cluster[0], 20)
    cluster.kill()
    assert log_mib(cluster[0]) > 20
    cluster.start()
    wait_until(lambda: log_mib(cluster[0]) < 1, "a snapshot")


@pytest.mark.slow
def test_a_replica_behind_the_retained_wal_copies_its_master(factory):
    cluster = start_cluster(factory, 3)
    name = cluster[0].status()["replicasets"][0]["name"]
    master = cluster.master_of(name)
    away, successor = (instance for instance in cluster if instance is not master)
    away.stop()
    for _ in range(2):
        write(master, 34, keys=10)
        wait_until(lambda: log_mib(successor) < 32, "a snapshot")
    master.call("switchover", name, successor.name)
    away.start()
    cluster.wait_ready()
    cluster.wait_in_sync()
    # Later versions of Tarantool keep the log on every member until all members have read it.
    assert ("cannot follow its master" in away.log()) == (TARANTOOL < (2, 11))
    rows = "return box.space.t:select()"
    assert away.eval(rows) == successor.eval(rows)
