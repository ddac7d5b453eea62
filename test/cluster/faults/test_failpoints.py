"""A process is killed at each failpoint: in a failover, a schema change, a Raft entry, a snapshot, an
acknowledgement, a move or a join. No acknowledged write may be lost, and the cluster must keep serving.

The failpoints are collected from the module's sources. Each is reached by repeating its trigger under load.
"""

import contextlib
import itertools
import pathlib
import re
import threading
import time

import pytest
import tarantool

from harness import ROOT, wait_until
from harness.waiting import ClusterNotReady

pytestmark = pytest.mark.default_timers

POINT = re.compile(r'failpoint::trigger\("([a-z_.]+)"\)')
SOURCES = pathlib.Path(ROOT) / "src" / "module" / "src"
POINTS = sorted({point for file in SOURCES.rglob("*.rs") for point in POINT.findall(file.read_text())})
# These need a lost majority, a lost log, or the first member of a replicaset: see test_majority_lost.py,
# test_power_loss.py and test_bootstrap.py.
POINTS = [p for p in POINTS if not p.startswith("recover.") and p not in ("start.log_cleared", "start.storage_empty")]
# These are covered by test_program_faults.py and test_tiers.py.
POINTS = [p for p in POINTS if not p.startswith(("task.", "migration.", "relocation."))]
# These are covered by test_atomicity.py.
POINTS = [p for p in POINTS if not p.startswith(("commit.", "participant.", "home."))]
# These are covered by test_backup_chaos.py, test_cluster_backup.py and test_import_faults.py.
POINTS = [p for p in POINTS if not p.startswith(("export.", "restore.", "import."))]
# This is covered by test_add_primary_key.py.
POINTS = [p for p in POINTS if not p.startswith("reshard.")]
# These are covered by migrations/test_crashes.py.
POINTS = [p for p in POINTS if not p.startswith("draft.")]
# This one only pauses a search, for test_cascades.py.
POINTS = [p for p in POINTS if p != "probe.searching"]
POINTS_MIN = 30
REACH_S = 60
SETTLE_S = 60
# Rows of a global table go through Raft's log, which is compacted at 16 MiB.
BIG_ROWS, BIG_BYTES = 30, 200_000
FAULTS = (tarantool.error.Error, OSError, AssertionError, ClusterNotReady)


class Writer(threading.Thread):
    """Inserts rows through any running instance, and records which were acknowledged."""

    def __init__(self, cluster, first):
        super().__init__(daemon=True)
        self.cluster, self.keys = cluster, itertools.count(first)
        self.acknowledged, self.done = [], threading.Event()

    def run(self):
        connections = {}
        while not self.done.is_set():
            instance = next(iter(self.cluster.running()), None)
            if instance is None:
                time.sleep(0.01)
                continue
            key = next(self.keys)
            try:
                connection = connections.get(instance.name) or instance.connect(timeout_s=20)
                connections[instance.name] = connection
                connection.call("picodata.crud.insert", ("t", [key, key]))
                self.acknowledged.append(key)
            except (tarantool.error.Error, OSError):
                connections.pop(instance.name, None)
                time.sleep(0.005)

    def end(self):
        self.done.set()
        self.join()


class Scenario:
    """Two replicasets of two whose processes share one failpoint file, with the actions that reach failpoints."""

    def __init__(self, cluster, file):
        self.cluster, self.file = cluster, file
        self.first, self.turn = 1, itertools.count()

    def is_reached(self):
        return not self.file.exists()

    def wait_or_reach(self, condition, what, timeout_s):
        """Waits for a condition or for the failpoint: the condition may never hold once a process has died."""
        wait_until(lambda: self.is_reached() or condition(), what, timeout_s)

    def any_instance(self):
        return next(iter(self.cluster.running()))

    def record(self, name):
        return next(r for r in self.any_instance().status()["replicasets"] if r["name"] == name)

    def wait_for_crash(self):
        """Waits for the process that claimed the failpoint file to exit."""
        for taken in self.file.parent.glob(f"{self.file.name}.*"):
            for instance in self.cluster:
                if taken.suffix == f".{instance.process.pid}":
                    instance.process.wait(SETTLE_S)
            taken.unlink()

    def restart_stopped(self):
        for instance in self.cluster:
            if not instance.is_running():
                instance.disconnect()
                instance.start()

    def revive(self):
        self.restart_stopped()
        self.cluster.wait_ready(SETTLE_S)
        wait_until(self.are_in_sync, "all to be in sync", SETTLE_S)

    def revive_or_reach(self):
        """The failpoint may be reached during the restart, in which case the cluster does not recover yet."""
        self.restart_stopped()
        wait_until(
            lambda: self.is_reached() or (self.cluster.is_ready() and self.are_in_sync()),
            "all to be back, or the point to be reached",
            SETTLE_S,
        )

    def are_in_sync(self):
        return all(len(r["in_sync"]) == 2 for r in self.any_instance().status()["replicasets"])

    def pair(self):
        """Returns a replicaset's name, master and replica, alternating between the replicasets."""
        status = self.any_instance().status()
        names = sorted(r["name"] for r in status["replicasets"])
        name = names[next(self.turn) % len(names)]
        master = self.cluster.master_of(name)
        members = [i["name"] for i in status["instances"] if i["replicaset"] == name]
        return name, master, self.cluster.by_name(next(m for m in members if m != master.name))

    def switch_over(self):
        name, _, _ = self.pair()
        self.any_instance().call("switchover", name)

    def pause_a_master(self):
        name, master, replica = self.pair()
        master.pause()
        try:
            wait_until(lambda: self.master_seen_by(replica, name) == replica.name, "another master")
        finally:
            master.resume()

    @staticmethod
    def master_seen_by(instance, name):
        return next(r["master"] for r in instance.status()["replicasets"] if r["name"] == name)

    def kill_the_leader(self):
        self.restart(self.cluster.leader())

    def restart(self, instance):
        instance.kill()
        instance.start()

    def restart_a_replica(self):
        _, _, replica = self.pair()
        self.restart(replica)
        self.wait_or_reach(self.are_in_sync, "the replica to be in sync", 10)

    def change_schema(self):
        gateway = self.any_instance()
        name = f"x{next(self.turn)}"
        gateway.sql(f"CREATE TABLE {name} (id INT PRIMARY KEY, v INT)")
        gateway.sql(f"INSERT INTO {name} VALUES (1, 1), (2, 2)")
        gateway.sql(f"CREATE INDEX i ON {name} (v)")
        gateway.sql(f"ALTER TABLE {name} ALTER v TYPE TEXT")
        gateway.sql(f"TRUNCATE TABLE {name}")
        gateway.sql(f"DROP TABLE {name}")

    def create_global_table_while_replica_is_down(self):
        """The stopped replica gets the rows through the Raft log, possibly before replication creates the table."""
        _, master, replica = self.pair()
        replica.kill()
        table = f"g{next(self.turn)}"
        try:
            master.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
            master.sql(f"INSERT INTO {table} VALUES (1, 1), (2, 2)")
        finally:
            replica.start()
        self.wait_or_reach(self.are_in_sync, "the one that was away to be in sync", 20)
        master.sql(f"DROP TABLE {table}")

    def change_a_setting(self):
        self.any_instance().call("set_setting", "sql_timeout_s", 30 + next(self.turn) % 10)

    def change_rights(self):
        name = f"role{next(self.turn)}"
        self.any_instance().sql(f"CREATE ROLE {name}")
        self.any_instance().sql(f"GRANT SELECT ON t TO {name}")
        self.any_instance().sql(f"DROP ROLE {name}")

    def fill_the_log(self):
        gateway = self.any_instance()
        for i in range(BIG_ROWS):
            gateway.call("crud.replace", "big", [i % 3, "x" * BIG_BYTES])

    def force_raft_snapshot(self):
        leader = self.cluster.leader()
        behind = next(i for i in self.cluster if i is not leader)
        behind.kill()
        try:
            for _ in range(4):
                self.fill_the_log()
        finally:
            behind.start()
        self.wait_or_reach(self.are_in_sync, "the one that was behind to be in sync", 10)

    def diverge_master_without_followed_file(self):
        """Without `picodata.followed`, the old master detects its divergence only from its rows."""
        self.diverge_master(is_noted=False)

    def diverge_master(self, is_noted=True):
        """Kills a master that has an unreplicated row; on restart it discards its data."""
        name, master, replica = self.pair()
        replica.eval("box.cfg{replication = {}}")
        master.eval(
            """
            local before = box.info.lsn
            require('fiber').create(function() box.space._pico_probe:insert{box.NULL, 1} end)
            while box.info.lsn == before do require('fiber').sleep(0.001) end"""
        )
        master.kill()
        if not is_noted:
            (master.folder / "data" / "picodata.followed").unlink()
        wait_until(lambda: self.record(name)["master"] == replica.name, "the replica to be master")
        master.start()
        self.wait_or_reach(self.are_in_sync, "the old master to be in sync", 20)

    def move_buckets(self):
        names = sorted(r["name"] for r in self.any_instance().status()["replicasets"])
        for weight in (0, 1):
            self.any_instance().call("set_weight", names[0], weight)
            self.wait_or_reach(self.are_moved, "the buckets to be where they belong", 20)

    def are_moved(self):
        status = self.any_instance().status()
        wanted = {r["name"]: r["weight"] for r in status["replicasets"]}
        is_even = all((r["buckets"] > 0) == (wanted[r["name"]] > 0) for r in status["replicasets"])
        return not status["moves"] and is_even


TRIGGERS = {
    "access": Scenario.change_rights,
    "ack": Scenario.restart_a_replica,
    "apply": Scenario.change_a_setting,
    "compact": Scenario.fill_the_log,
    "copy": Scenario.diverge_master,
    "depose": Scenario.pause_a_master,
    "early": Scenario.diverge_master,
    "fence": Scenario.switch_over,
    "follow": Scenario.switch_over,
    "governor": Scenario.kill_the_leader,
    "held": Scenario.create_global_table_while_replica_is_down,
    "history": Scenario.diverge_master,
    "join": Scenario.diverge_master,
    "lead": Scenario.switch_over,
    "move": Scenario.move_buckets,
    "raft": Scenario.change_a_setting,
    "rejoin": Scenario.diverge_master_without_followed_file,
    "schema": Scenario.change_schema,
    "snapshot": Scenario.force_raft_snapshot,
    "start": Scenario.restart_a_replica,
    "start.cleared": Scenario.diverge_master,
    "start.copy_cleared": Scenario.diverge_master,
    "truncate": Scenario.change_schema,
}


@pytest.fixture(scope="module")
def scenario(shared_factory):
    file = shared_factory.folder / "failpoint"
    env = {"PICODATA_FAILPOINTS": str(file)}
    cluster = shared_factory.cluster(4, replication_factor=2, env=env).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].sql("CREATE TABLE big (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
    scenario = Scenario(cluster, file)
    wait_until(scenario.are_in_sync, "all to be in sync")
    for name in {r["name"] for r in cluster[0].status()["replicasets"]}:
        make = "box.schema.space.create('_pico_probe', {id = 601}):create_index('primary', {sequence = true})"
        cluster.master_of(name).eval(make)
    return scenario


def test_every_failpoint_has_a_trigger():
    assert len(POINTS) >= POINTS_MIN
    assert {point.split(".")[0] for point in POINTS} <= set(TRIGGERS)


@pytest.fixture
def writer(scenario):
    scenario.revive()
    writer = Writer(scenario.cluster, scenario.first)
    writer.start()
    yield writer
    writer.end()
    scenario.first = next(writer.keys)


@pytest.mark.sampled(every=5)
@pytest.mark.parametrize("point", POINTS)
def test_no_acknowledged_write_is_lost_after_a_crash_at_a_failpoint(scenario, writer, point):
    wait_until(lambda: len(writer.acknowledged) > 5, "writes before", SETTLE_S)
    trigger = TRIGGERS.get(point) or TRIGGERS[point.split(".")[0]]
    (scenario.file.parent / "next").write_text(f"{point} exit\n")
    (scenario.file.parent / "next").rename(scenario.file)
    deadline = time.monotonic() + REACH_S
    while not scenario.is_reached() and time.monotonic() < deadline:
        # A process may reach the failpoint during any of these steps.
        with contextlib.suppress(*FAULTS):
            trigger(scenario)
        with contextlib.suppress(*FAULTS):
            scenario.revive_or_reach()
    is_reached = scenario.is_reached()
    scenario.file.unlink(missing_ok=True)
    assert is_reached, f"{point} is not reached by {trigger.__name__}"
    scenario.wait_for_crash()
    try:
        scenario.revive()
        before = len(writer.acknowledged)
        wait_until(lambda: len(writer.acknowledged) > before + 5, "writes after", SETTLE_S)
    finally:
        writer.end()
        found = {row[0] for row in scenario.any_instance().sql("SELECT id FROM t WHERE id >= ?", scenario.first)}
        assert [key for key in writer.acknowledged if key not in found] == []
    scenario.change_schema()
