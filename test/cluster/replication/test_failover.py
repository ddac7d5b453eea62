"""Failover keeps every acknowledged write, and writes that the new master lacks never reappear."""

import concurrent.futures
import re
import time

import msgpack
import pytest
import tarantool

from harness import network, wait_until

TIMEOUT = 20201
ROWS = 1000
BULK = 20_000


def uuid(instance):
    return instance.eval("return box.info.uuid")[0]


@pytest.fixture
def cluster(factory):
    return factory.pairs()


def key_of(instance, name):
    """Returns a key stored on replicaset `name`, whose master is `instance`."""
    rows = instance.eval("""
        for id = 1, 10000 do
            if box.space.t:get({require('picodata').bucket_id('t', id), id}) ~= nil then return id end
        end""")
    assert rows, f"no row of t is on {name}"
    return rows[0]


def write_unreplicated_row(master, replicas, key, value):
    """Makes the master write a row that these replicas never receive."""
    for replica in replicas:
        replica.eval("box.cfg{replication = {}}")
    master.eval(
        """
        local key, value = ...
        local before = box.info.lsn
        require('fiber').create(function() require('picodata').crud.replace('t', {key, value}) end)
        while box.info.lsn == before do require('fiber').sleep(0.001) end
        """,
        key,
        value,
    )


def test_an_unacknowledged_write_never_overwrites_a_later_acknowledged_one(cluster):
    rows = [[i, 0] for i in range(1, ROWS)]
    cluster[0].call("crud.insert_many", "t", rows)
    name, a, b, gateway = cluster.pick()
    key, old_uuid = key_of(a, name), uuid(a)
    write_unreplicated_row(a, [b], key, 1)
    a.kill()
    gateway.wait_for_failover(name, a)
    gateway.call("crud.replace", "t", [key, 2])
    a.start()
    wait_until(lambda: gateway.in_sync(name) == {a.name, b.name}, "the old master to be in sync again")
    assert uuid(a) != old_uuid, "its data was thrown away"
    b.kill()
    gateway.wait_for_failover(name, b)
    assert gateway.call("crud.get", "t", key)["rows"] == [[key, 2]]
    b.start()
    wait_until(lambda: gateway.in_sync(name) == {a.name, b.name}, "both to be in sync again")
    assert gateway.call("crud.get", "t", key)["rows"] == [[key, 2]]
    counts = [i.eval("return box.space.t:count()")[0] for i in (a, b)]
    assert counts[0] == counts[1]
    voters = [i["name"] for i in gateway.status()["instances"] if i["voter"]]
    assert len(voters) == 3, voters


def with_values(note, **values):
    """Returns the contents of `picodata.followed`, the record of the last followed master, with some values
    changed."""
    return msgpack.packb({**msgpack.unpackb(note), **values})


# Changes to the `picodata.followed` file of a diverged old master, each with whether the divergence is then detected
# before recovery reads its rows.
NOTES = {
    "kept": (lambda note: note, True),
    "of a later term": (lambda note: with_values(note, term=1000), False),
    "of another start of the machine": (lambda note: with_values(note, machine=1), False),
    "of nobody, so that the peers are asked": (lambda note: with_values(note, members=[]), True),
    "cut off": (lambda note: note[:-2], False),
    "missing": (lambda note: None, False),
}


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("change", NOTES)
def test_an_old_master_detects_divergence_before_recovering_its_rows(factory, change):
    """If `picodata.followed` is unusable, it detects the divergence after recovery instead."""
    cluster = factory.cluster(3, replication_factor=3).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster.wait_in_sync()
    name = cluster[0].status()["replicasets"][0]["name"]
    old = cluster.master_of(name)
    others = [i for i in cluster if i is not old]
    write_unreplicated_row(old, others, 1, 1)
    old.kill()
    note = old.folder / "data" / "picodata.followed"
    edit, is_early = NOTES[change]
    edited = edit(note.read_bytes())
    note.unlink()
    if edited is not None:
        note.write_bytes(edited)
    wait_until(lambda: others[0].in_sync(name) == {i.name for i in others}, "another master")
    before = len(old.log())
    old.start()
    wait_until(lambda: others[0].in_sync(name) == {i.name for i in cluster}, "the old master to be in sync again")
    log_before_discard = old.log()[before:].split("discards its data")[0]
    assert ("recovery start" not in log_before_discard) == is_early
    assert old.sql("SELECT count(*) FROM t") == [[0]]
    wait_until(lambda: all(i["voter"] for i in old.status()["instances"]), "all to vote again")


def test_an_old_master_that_has_not_diverged_keeps_its_data(cluster):
    cluster[0].call("crud.insert_many", "t", [[i, 0] for i in range(1, ROWS)])
    name, a, b, gateway = cluster.pick()
    before = uuid(a)
    a.kill()
    gateway.wait_for_failover(name, a)
    a.start()
    wait_until(lambda: gateway.in_sync(name) == {a.name, b.name}, "the old master to be in sync again")
    assert uuid(a) == before


def test_a_paused_master_that_diverged_rejoins_without_data(cluster):
    """The process is not restarted, so it resumes believing that it is still the master."""
    cluster[0].call("crud.insert_many", "t", [[i, 0] for i in range(1, ROWS)])
    name, a, b, gateway = cluster.pick()
    key, pid = key_of(a, name), a.process.pid
    write_unreplicated_row(a, [b], key, 1)
    a.pause()
    gateway.wait_for_failover(name, a)
    gateway.call("crud.replace", "t", [key, 2])
    a.resume()
    wait_until(lambda: gateway.in_sync(name) == {a.name, b.name}, "the old master to be in sync again")
    assert a.process.pid == pid and a.is_running()
    # It had reported itself ready, so it may have been made a voter without knowing it.
    assert "rejoins without data" in a.log() and "restarts first" in a.log()
    stored = [a.call("bucket_id", "t", key), key]
    assert a.eval("return box.space.t:get(...).v", stored)[0] == 2


def test_a_diverged_instance_copies_all_rows_again(factory):
    """The decision record on failover has the timing; this test checks only that the copy completes."""
    cluster = factory.cluster(3, replication_factor=3, memtx_memory=256 << 20).start()
    gateway = cluster[0]
    gateway.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster.wait_in_sync()
    for start in range(0, BULK, 10_000):
        gateway.call("crud.insert_many", "t", [[i, 0] for i in range(start, start + 10_000)])
    name = gateway.status()["replicasets"][0]["name"]
    old = cluster.master_of(name)
    others = [i for i in cluster if i is not old]
    write_unreplicated_row(old, others, 1, 1)
    old.kill()
    others[0].wait_for_failover(name, old)
    began = time.monotonic()
    old.start()
    wait_until(lambda: old.name in others[0].in_sync(name), "the old master to be in sync again")
    print(f"in sync {time.monotonic() - began:.2f} s after its start")
    assert old.eval("return box.space.t:count()")[0] == BULK
    assert old.call("crud.get", "t", 1)["rows"] == [[1, 0]]


def test_a_replica_with_a_replication_conflict_leaves_the_in_sync_set_and_rejoins(cluster):
    name, master, replica, gateway = cluster.pick()
    cluster[0].call("crud.insert_many", "t", [[i, 0] for i in range(1, ROWS)])
    key = key_of(master, name)
    gateway.call("crud.delete", "t", key)
    stored = [gateway.call("bucket_id", "t", key), key, 7]
    # A row that only the replica has, which conflicts with one that the master writes.
    replica.eval("local row = ... box.cfg{read_only = false} box.space.t:insert(row) box.cfg{read_only = true}", stored)
    before = uuid(replica)
    gateway.call("crud.insert", "t", [key, 1])
    # The master responded, so it knows the new in-sync set; other instances may learn it later.
    assert master.in_sync(name) == {master.name}, "the write did not wait for it any longer"
    wait_until(lambda: uuid(replica) != before, "the replica to rejoin without data")
    wait_until(lambda: gateway.in_sync(name) == {master.name, replica.name}, "the replica to be in sync again")
    assert "has stopped; restarting it" in replica.log()
    assert replica.eval("return box.space.t:get(...)", stored[:2])[0][2] == 1


def test_an_instance_whose_copy_fails_tries_again(factory):
    """The master that the instance was assigned to copy dies before the copy begins."""
    failpoint = factory.folder / "failpoint"
    cluster = factory.cluster(3, replication_factor=3, env={"PICODATA_FAILPOINTS": str(failpoint)}).start()
    gateway = cluster[0]
    gateway.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster.wait_in_sync()
    gateway.call("crud.insert_many", "t", [[i, 0] for i in range(1, ROWS)])
    name = gateway.status()["replicasets"][0]["name"]
    old = cluster.master_of(name)
    others = [i for i in cluster if i is not old]
    write_unreplicated_row(old, others, 1, 1)
    old.kill()
    wait_until(lambda: others[0].in_sync(name) == {i.name for i in others}, "the others to be in sync")
    # Of the two remaining instances only the Raft leader votes, so the other one must be the one killed.
    wait_until(lambda: others[0].status()["leader"] in {i.name for i in others}, "a leader of Raft among them")
    rest = cluster.leader()
    donor = next(i for i in others if i is not rest)
    rest.call("switchover", name, donor.name)
    failpoint.write_text("copy.begins stall 3000")
    old.start()
    wait_until(lambda: not failpoint.exists(), "it to have its place, and no copy yet")
    assert "discards its data" in old.log()
    donor.kill()
    wait_until(lambda: rest.replicaset(name)["master"] == rest.name, "a third master")
    wait_until(lambda: rest.in_sync(name) == {rest.name, old.name}, "the old master in sync")
    assert old.eval("return box.space.t:count()")[0] == ROWS - 1
    assert "failed and will be retried" in old.log()


def expel_the_leader(cluster):
    """Makes the Raft leader a master, expels it, and returns another instance."""
    leader = cluster.leader()
    gateway = next(i for i in cluster.running() if i is not leader)
    home = next(i["replicaset"] for i in gateway.status()["instances"] if i["name"] == leader.name)
    if gateway.replicaset(home)["master"] != leader.name:
        gateway.call("switchover", home, leader.name)
    gateway.call("expel", leader.name)
    leader.exit_code()
    wait_until(lambda: gateway.replicaset(home)["master"] not in (None, leader.name), "another master")
    return gateway


def test_the_raft_leader_can_be_expelled_while_it_is_a_master(factory):
    cluster = factory.cluster(6, replication_factor=3).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster.wait_in_sync()
    cluster[0].call("crud.insert_many", "t", [[i, i] for i in range(ROWS)])
    for _ in range(2):
        assert expel_the_leader(cluster).sql("SELECT count(*) FROM t") == [[ROWS]]


def test_a_new_master_hides_rows_that_other_in_sync_members_may_lack(factory):
    """Such a row would be lost if this master failed and one of the others succeeded it."""
    cluster = factory.cluster(3, replication_factor=3).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster.wait_in_sync()
    cluster[0].call("set_setting", "min_in_sync", 3)
    cluster[0].call("set_setting", "ack_timeout_ms", 300)
    name = cluster[0].status()["replicasets"][0]["name"]
    old = cluster.master_of(name)
    successor, other = [i for i in cluster if i is not old]
    write_unreplicated_row(old, [other], 1, 1)
    wait_until(lambda: successor.eval("return box.space.t:count()")[0] == 1, "one of them to have the row")
    old.kill()
    wait_until(lambda: successor.replicaset(name)["master"] == successor.name, "another master")
    for ask in (lambda: successor.call("crud.get", "t", 1), lambda: successor.sql("SELECT v FROM t")):
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            ask()
        assert raised.value.args[0] == TIMEOUT, "the old master is in sync still, and nobody knows what it has"
    successor.call("set_setting", "min_in_sync", 1)
    wait_until(lambda: successor.in_sync(name) == {successor.name, other.name}, "the others to be in sync")
    assert successor.sql("SELECT v FROM t") == [[1]]


def test_a_connected_replica_that_stops_acknowledging_leaves_the_in_sync_set(factory):
    """Writes continue without it, and it returns to the in-sync set when it has caught up."""
    cluster, relay, master, replica = factory.pair_behind_relay()
    name = master.status()["replicasets"][0]["name"]
    for instance in cluster:
        instance.eval("box.cfg{replication_timeout = 600}")
    relay.flowing.clear()
    try:
        master.call("crud.replace", "t", [1, 1])
        assert master.in_sync(name) == {master.name}
        assert replica.eval("return box.space.t:count()") == [0]
        master.call("crud.replace", "t", [2, 2])
        assert master.in_sync(name) == {master.name}
        assert master.eval("return box.info.replication[2].downstream.status") == ["follow"]
    finally:
        relay.flowing.set()
    cluster.wait_in_sync()
    assert replica.eval("return box.space.t:count()") == [2]


def marked_offline(leader):
    """Returns the instances that this one marked Offline while it was the leader."""
    return set(re.findall(r"governor: liveness: propose: (\w+) is Offline", leader.log()))


def test_a_new_leader_does_not_mark_live_instances_offline(factory):
    cluster = factory.cluster(5, replication_factor=5).start()
    cluster.wait_in_sync()
    old = cluster.leader()
    old.kill()
    rest = [i for i in cluster if i is not old]
    wait_until(lambda: rest[0].state_of(old) == "Offline", "the old leader to be offline")
    wait_until(lambda: rest[0].status()["leader"] in {i.name for i in rest}, "a leader")
    assert {old.name} == set().union(*(marked_offline(i) for i in rest))


def test_a_leader_that_was_paused_does_not_mark_others_offline(factory):
    """It is the only voter, so no other instance becomes leader during the pause."""
    cluster = factory.cluster(2, replication_factor=2).start()
    cluster.wait_in_sync()
    leader = cluster.leader()
    other = next(i for i in cluster if i is not leader)
    leader.pause()
    time.sleep(2)  # The pause must be longer than `offline_after_ms`.
    leader.resume()
    # DDL needs a catalog change and a governor step, so the governor has run since the pause.
    other.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    assert marked_offline(leader) == set()


def test_a_write_waits_until_min_in_sync_members_have_it(cluster):
    """The only replica is the diverged old master, which leaves the in-sync set while it rejoins without data."""
    cluster[0].call("crud.insert_many", "t", [[i, 0] for i in range(1, ROWS)])
    name, a, b, gateway = cluster.pick()
    key = key_of(a, name)
    gateway.call("set_setting", "min_in_sync", 2)
    gateway.call("set_setting", "ack_timeout_ms", 60_000)
    write_unreplicated_row(a, [b], key, 1)
    a.kill()
    wait_until(lambda: gateway.replicaset(name)["master"] == b.name, "the replica to be master")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writing = pool.submit(gateway.connect().call, "picodata.crud.replace", ("t", [key, 2]))
        row = f"local row = box.space.t:get{{require('picodata').bucket_id('t', {key}), {key}}} return row[#row]"
        wait_until(lambda: b.eval(row) == [2], "the write to be in the log of its master")
        a.start()
        writing.result()
        assert b.in_sync(name) == {a.name, b.name}


# Reads a row on its master in a loop until a read fails, recording each read's start time and value.
READ_LOOP = """
    local fiber, clock, crud = require('fiber'), require('clock'), require('picodata').crud
    _G.reads, _G.is_refused = {}, false
    fiber.create(function()
        while not _G.is_refused do
            local began = clock.monotonic()
            local ok, answer = pcall(crud.get, 't', 1, {timeout = 0.1})
            if ok then table.insert(_G.reads, {began, answer.rows[1][2]}) end
            _G.is_refused = not ok
            fiber.sleep(0.001)
        end
    end)
"""


def test_a_master_behind_a_rejecting_firewall_keeps_its_lease(factory):
    """It is alive and serves reads until its lease expires; the next master must accept no write before then."""
    reason = network.no_firewall_reason()
    if reason:
        pytest.skip(reason)
    net = network.Network(3)
    try:
        cluster = factory.cluster(3, replication_factor=3, network=net).start()
        cluster.wait_in_sync()
        cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
        cluster[0].sql("INSERT INTO t VALUES (1, 0)")
        leader = cluster.leader()
        master = next(i for i in cluster if i is not leader)
        name = leader.status()["replicasets"][0]["name"]
        leader.call("switchover", name, master.name)
        # The loop ends at its first slow read, and a new master may not serve yet when the leader knows of it.
        assert master.call("crud.get", "t", 1)["rows"] == [[1, 0]]
        master.eval(READ_LOOP)
        wait_until(lambda: master.eval("return #_G.reads > 20")[0], "reads")
        net.reject(cluster.instances.index(master))

        def write():
            leader.sql("UPDATE t SET v = 1 WHERE id = 1")
            return time.monotonic()

        written = wait_until(write, "the next master")
        assert leader.replicaset(name)["master"] != master.name
        wait_until(lambda: master.eval("return _G.is_refused")[0], "the end of its lease")
        reads = master.eval("return _G.reads")[0]
        assert [value for began, value in reads if began > written] == [], "an answer that was not true any more"
    finally:
        net.close()
