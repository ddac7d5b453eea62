"""Planned changes of master are invisible to clients, both on `switchover` and when an instance shuts down."""

import concurrent.futures
import itertools
import threading
import time

import pytest
import tarantool

from harness import wait_until
from harness.errors import error_of
from harness.transactions import Session, outcome

ARGUMENT, CONFLICT, NO_SUCH_REPLICASET = 20002, 20300, 20310
WRITES = 200


class Writers:
    """Clients that replace rows through one instance and record every error."""

    def __init__(self, instance, count=8):
        self.errors, self.written, self.is_over = [], itertools.count(), threading.Event()
        self.total = 0
        self.threads = [threading.Thread(target=self.write, args=(instance.connect(), n)) for n in range(count)]
        for thread in self.threads:
            thread.daemon = True
            thread.start()

    def write(self, connection, number):
        for key in itertools.count(number, len(self.threads)):
            if self.is_over.is_set():
                return
            try:
                connection.call("picodata.crud.replace", ("t", [key % 1000, key]))
                self.total = next(self.written) + 1
            except (tarantool.error.Error, OSError) as error:
                self.errors.append(error)

    def more(self):
        before = self.total
        wait_until(lambda: self.total > before + WRITES, "more writes")

    def end(self):
        self.is_over.set()
        for thread in self.threads:
            thread.join()
        return self.errors


@pytest.fixture
def cluster(factory):
    return factory.pairs()


@pytest.fixture
def lost_acknowledgement(factory):
    """Switches over before the master receives the replica's acknowledgement of its last row. Yields the master, the
    replica, the replicaset's name and the pending write."""
    _, relay, master, replica = factory.pair_behind_relay()
    name = master.status()["replicasets"][0]["name"]
    master.call("set_setting", "offline_after_ms", 600_000)
    relay.acknowledging.clear()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writing = pool.submit(master.connect().call, "picodata.crud.replace", ("t", [1, 1]))
        try:
            wait_until(lambda: replica.eval("return box.space.t:count()") == [1], "the replica to have the row")
            time.sleep(0.3)  # Lets the master report to the leader that its replica lacks the row.
            assert not writing.done()
            assert replica.call("switchover", name) == replica.name
        finally:
            relay.lose_acknowledgements()
        yield master, replica, name, writing


@pytest.mark.no_errors
def test_a_replicated_write_succeeds_although_its_acknowledgement_is_lost_in_a_switchover(lost_acknowledgement):
    _, replica, _, writing = lost_acknowledgement
    writing.result()
    assert replica.sql("SELECT * FROM t") == [[1, 1]]


def test_a_new_master_gives_replicas_time_to_acknowledge_before_removing_them(lost_acknowledgement):
    """Otherwise no member could take over if the new master failed right then."""
    master, replica, name, _ = lost_acknowledgement
    master.call("set_setting", "offline_after_ms", 800)
    time.sleep(1)  # The old master's unacknowledged write is now older than that limit.
    assert replica.call("switchover", name, master.name) == master.name
    wait_until(lambda: replica.in_sync(name) == {master.name, replica.name}, "both to be in sync")
    changes = [line for i in (master, replica) for line in i.log().splitlines() if f"{name} has in sync: " in line]
    assert len(changes) == 1, "the replica was counted in when it joined"


@pytest.mark.no_errors
def test_a_switchover_is_not_seen_by_clients(cluster):
    name, master, replica, gateway = cluster.pick()
    uuids = [i.eval("return box.info.uuid")[0] for i in (master, replica)]
    writers = Writers(gateway)
    writers.more()
    assert gateway.call("switchover", name) == replica.name
    writers.more()
    assert gateway.call("switchover", name, master.name) == master.name
    writers.more()
    assert gateway.call("switchover", name, master.name) == master.name, "it is the master already"
    assert writers.end() == []
    assert [i.eval("return box.info.uuid")[0] for i in (master, replica)] == uuids, "nothing was left behind"


def test_a_switchover_without_a_valid_target_is_refused(cluster):
    name, master, replica, gateway = cluster.pick()

    assert error_of(gateway.call, "switchover", "nowhere").code == NO_SUCH_REPLICASET
    assert error_of(gateway.call, "switchover", name, gateway.name).code == ARGUMENT
    assert error_of(gateway.call, "switchover", 7).code == ARGUMENT
    replica.kill()
    wait_until(
        lambda: next(i for i in gateway.status()["instances"] if i["name"] == replica.name)["state"] == "Offline",
        "the replica to be offline",
    )
    assert error_of(gateway.call, "switchover", name).code == CONFLICT
    assert gateway.replicaset(name)["master"] == master.name


def test_a_switchover_fails_when_its_successor_is_lost_during_the_drain(cluster):
    name, master, replica, gateway = cluster.pick()
    gateway.call("set_setting", "drain_timeout_ms", 60_000)
    holder, probe, operator = Session(master).begin(), Session(master), Session(master)
    holder.sql("INSERT INTO t SELECT i, i FROM generate_series(1, 50) s(i)")
    switched = operator.start(operator.call, "switchover", name)

    def is_draining():
        result = outcome(probe.begin().sql, "INSERT INTO t SELECT i, i FROM generate_series(51, 99) s(i)", timeout=0.5)
        probe.sql("ROLLBACK")
        return result == "TIMEOUT"

    wait_until(is_draining, "the master to refuse new transactions")
    replica.kill()
    assert switched() == "CONFLICT"
    holder.sql("COMMIT")
    assert gateway.replicaset(name)["master"] == master.name


@pytest.mark.parametrize("with_leader", [False, True])
@pytest.mark.no_errors
def test_a_master_that_shuts_down_hands_over_first(cluster, with_leader):
    name, master, replica, gateway = cluster.pick(with_leader)
    writers = Writers(gateway)
    writers.more()
    master.stop()
    writers.more()
    assert writers.end() == []
    assert next(r for r in gateway.status()["replicasets"] if r["name"] == name)["master"] == replica.name
    assert master.exit_code() == 0


def test_an_old_master_that_commits_after_the_switchover_rejoins_without_that_row(factory):
    cluster = factory.pairs()
    name, old, new, gateway = cluster.pick()
    gateway.call("switchover", name, new.name)
    cluster.wait_in_sync()
    # An index build that began before the switchover commits in the same way, whenever it finishes.
    old.eval("box.cfg{read_only = false} box.space.t:replace{1, -1, 0} box.cfg{read_only = true}")
    wait_until(lambda: "discards its data and rejoins" in old.log(), "the row to be noticed")
    cluster.wait_ready().wait_in_sync()
    assert old.eval("return box.space.t:len()") == [0]
