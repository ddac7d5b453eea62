"""On a full disk writes fail with the reason and reads continue; writes resume automatically once space is freed."""

import pytest
import tarantool

from harness import wait_until
from harness.errors import expect_error
from harness.waiting import WAIT_S

STORAGE = 20400
# How often a replica restarts replication before it rejoins without data, unless the cause is a lack of space.
REPAIRS_MAX = 5


def expect_disk_full(instance, function, *args):
    """Asserts that a call fails for lack of disk space."""
    assert "data_dir" in expect_error(STORAGE, instance.call, function, *args)


def test_a_full_disk_refuses_writes_until_space_is_freed(factory, disk):
    instance = factory.cluster(1, data_dir=str(disk.path / "data")).start()[0]
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
    instance.sql("CREATE TABLE v (id INT PRIMARY KEY, v TEXT) USING vinyl")
    instance.sql("CREATE TABLE g (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
    for table in "tvg":
        instance.sql(f"INSERT INTO {table} VALUES (1, 'a'), (2, 'b')")
    disk.fill(instance)
    text = "x" * 100
    for table in "tv":
        expect_disk_full(instance, "crud.replace", table, [1, text])
        expect_disk_full(instance, "crud.replace_many", table, [[1, text], [3, text]])
        expect_disk_full(instance, "sql", f"INSERT INTO {table} VALUES (3, ?)", [text])
        expect_disk_full(instance, "sql", f"UPDATE {table} SET v = v || ?", [text])
        expect_disk_full(instance, "sql", f"DELETE FROM {table} WHERE v = 'a'")
    # Operations that need Raft fail quickly once Raft has noticed the full disk.
    for _ in range(2):
        with pytest.raises(tarantool.error.DatabaseError):
            instance.call("crud.replace", "g", [1, text])
    # A call that waited for this timeout would outlast its socket.
    long_timeout = {"timeout": 5 * WAIT_S}
    expect_disk_full(instance, "crud.replace", "g", [1, text], long_timeout)
    expect_disk_full(instance, "sql", "CREATE TABLE more (id INT PRIMARY KEY)", [], long_timeout)
    expect_disk_full(instance, "set_setting", "sql_rows_max", 1000)
    for table in "tvg":
        assert instance.sql(f"SELECT * FROM {table} ORDER BY id") == [[1, "a"], [2, "b"]]
        assert instance.call("crud.get", table, 1)["rows"] == [[1, "a"]]
        assert instance.call("crud.len", table) == 2
    assert instance.status()["leader"] is None
    disk.free()
    wait_until(lambda: instance.call("crud.replace", "g", [3, "c"]), "Raft to go on")
    instance.sql("CREATE TABLE more (id INT PRIMARY KEY)")
    for table in "tv":
        assert instance.sql(f"INSERT INTO {table} VALUES (3, 'c')") == 1
    for table in "tv":
        assert instance.sql(f"SELECT * FROM {table} ORDER BY id") == [[1, "a"], [2, "b"], [3, "c"]]
    instance.kill()
    instance.start()
    wait_until(lambda: instance.sql("SELECT count(*) FROM more") == [[0]], "the instance to be back")
    for table in "tv":
        assert instance.sql(f"SELECT * FROM {table} ORDER BY id") == [[1, "a"], [2, "b"], [3, "c"]]


def test_a_cluster_elects_a_new_leader_when_the_leaders_disk_is_full(factory, disk):
    cluster = factory.cluster(3)
    cluster[0].config["data_dir"] = str(disk.path / "data")
    full = cluster[0]
    cluster.start()
    others = [cluster[1], cluster[2]]
    full.sql("CREATE TABLE g (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
    wait_until(lambda: all(i["voter"] for one in cluster for i in one.status()["instances"]), "three voters")
    assert cluster.leader() is full, "the instance with the smallest address founds the cluster, and leads it"
    disk.fill(full)
    text = "x" * 100

    def is_raft_blocked():
        try:
            full.call("crud.replace", "g", [0, text])
        except tarantool.error.DatabaseError as error:
            return error.args[0] == STORAGE
        return False

    wait_until(is_raft_blocked, "Raft to stand still on the full disk")
    wait_until(lambda: all(i.status()["leader"] not in (None, full.name) for i in others), "another leader")
    for i in range(1, 20):
        assert others[i % 2].sql("INSERT INTO g VALUES (?, ?)", i, text) == 1
    others[0].call("set_setting", "sql_rows_max", 1000)
    expect_disk_full(full, "set_setting", "sql_rows_max", 2000)
    disk.free()
    wait_until(lambda: full.sql("SELECT count(*) FROM g WHERE id > 0") == [[19]], "the rows to arrive")
    cluster.wait_ready()
    assert full.sql("INSERT INTO g VALUES (20, 'z')") == 1
    cluster.wait_global_writes(full)
    rows = [i.sql("SELECT id, v FROM g ORDER BY id") for i in cluster]
    assert rows[0] == rows[1] == rows[2]


def test_a_replica_with_a_full_disk_leaves_the_in_sync_set_and_returns_with_its_data(factory, disk):
    cluster = factory.cluster(3, replication_factor=3)
    full, others = cluster[2], [cluster[0], cluster[1]]
    full.config["data_dir"] = str(disk.path / "data")
    cluster.start()

    def in_sync():
        return set(others[0].status()["replicasets"][0]["in_sync"])

    others[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
    wait_until(lambda: len(in_sync()) == 3, "all to be in sync")
    master = cluster.by_name(others[0].status()["replicasets"][0]["master"])
    assert master is not full, "the founder is the master"
    master.eval("box.schema.space.create('filler', {id = 600, is_local = true}):create_index('primary')")
    wait_until(lambda: full.eval("return box.space.filler ~= nil")[0], "the space to be there")
    before = full.eval("return box.info.uuid")[0]
    disk.fill(full)
    for i in range(100):
        master.call("crud.replace", "t", [i, "x" * 1000])
    assert in_sync() == {i.name for i in others}, "writes did not wait for it any longer"
    wait_until(
        lambda: full.log().count("has stopped; restarting it") > REPAIRS_MAX, "it to keep trying while its disk is full"
    )
    disk.free()
    wait_until(lambda: len(in_sync()) == 3, "it to be in sync again")
    assert full.eval("return box.info.uuid")[0] == before, "its data was good"
    assert full.eval("return box.space.t:count()")[0] == 100


def test_a_master_with_a_full_disk_is_replaced_by_a_replica(factory, disk):
    cluster = factory.cluster(3, replication_factor=3)
    full, others = cluster[0], [cluster[1], cluster[2]]
    full.config["data_dir"] = str(disk.path / "data")
    cluster.start().wait_in_sync()
    name = full.status()["replicasets"][0]["name"]
    assert cluster.master_of(name) is full, "the founder is the master"
    full.sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
    assert full.sql("INSERT INTO t VALUES (1, 'a')") == 1
    disk.fill(full)
    wait_until(lambda: others[0].call("crud.replace", "t", [2, "x" * 100]), "writes to be taken again")
    master = others[0].replicaset(name)["master"]
    assert master != full.name
    assert others[1].sql("SELECT id FROM t ORDER BY id") == [[1], [2]]
    for number in range(3, 50):
        others[number % 2].call("crud.insert", "t", [number, "x" * 100])

    def is_reported():
        seen = next(i for i in others[1].status()["instances"] if i["name"] == full.name)
        return "disk" in (seen["raft_error"] or "") and seen["log_behind"]

    wait_until(is_reported, "the leader's report of the full disk and the lag")
    disk.free()
    cluster.wait_ready()
    wait_until(lambda: others[0].in_sync(name) == {i.name for i in cluster}, "it to be in sync again")
    assert {i.replicaset(name)["master"] for i in cluster} == {master}, "nothing changed when there was free space"
    assert full.eval("return box.space.t:count()")[0] == 49


# Updates a row repeatedly, directly in the space or through picodata, while other fibers read it. Returns the number of
# accepted updates, and the number of results that include a refused update.
REFUSED_WRITES = """
    local by_hand, expected = ...
    local fiber, picodata = require('fiber'), require('picodata')
    local row = box.space.t:select({}, {limit = 1})[1]
    local function sum() return picodata.sql('SELECT sum(v) FROM t', {}, {executor = 'datafusion'}).rows[1][1] end
    local taken, wrong, running, readers = 0, 0, true, {}
    for at = 1, 8 do
        readers[at] = fiber.new(function() while running do pcall(sum) end end)
        readers[at]:set_joinable(true)
    end
    for _ = 1, 100 do
        local is_taken
        if by_hand then
            is_taken = pcall(box.space.t.update, box.space.t, {row[1], row[2]}, {{'+', 3, 1000000}})
        else
            is_taken = pcall(picodata.crud.update, 't', row[2], {{'+', 'v', 1000000}})
        end
        if is_taken then taken = taken + 1 end
        if sum() ~= expected then wrong = wrong + 1 end
    end
    running = false
    for _, reader in ipairs(readers) do reader:join() end
    return taken, wrong
"""


def start_with_full_disk_and_columnar_copy(factory, disk):
    instance = factory.cluster(1, data_dir=str(disk.path / "data")).start()[0]
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    for first in range(0, 12_000, 3000):
        instance.call("crud.insert_many", "t", [[id, 1] for id in range(first, first + 3000)])
    disk.fill(instance)

    def is_copied():
        assert instance.sql("SELECT sum(v) FROM t", executor="datafusion") == [[12_000]]
        return instance.call("queries")["instances"][0]["columnar_bytes"] > 0

    wait_until(is_copied, "the copy")
    return instance


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("by_hand", [True, False], ids=["by hand", "by picodata"])
def test_writes_rolled_back_by_a_full_disk_are_not_in_the_columnar_copy(factory, disk, by_hand):
    instance = start_with_full_disk_and_columnar_copy(factory, disk)
    assert instance.eval(REFUSED_WRITES, by_hand, 12_000) == [0, 0]
    disk.free()
    wait_until(lambda: instance.call("crud.update", "t", 7, [["=", "v", 2]]), "writes to be taken again")
    assert instance.sql("SELECT sum(v) FROM t", executor="datafusion") == [[12_001]]


# Keeps failing writes in flight, so that Tarantool is often in a cascading rollback. Runs until `is_writing` is false.
OTHER_REFUSED_WRITES = """
    local fiber = require('fiber')
    rawset(_G, 'is_writing', true)
    for at = 1, 2 do
        fiber.new(function()
            while _G.is_writing do
                pcall(box.space.filler.replace, box.space.filler, {at, string.rep('x', 100)})
                fiber.yield()
            end
        end)
    end
"""


@pytest.mark.slow
def test_a_cascading_rollback_leaves_no_row_in_the_columnar_copy(factory, disk):
    instance = start_with_full_disk_and_columnar_copy(factory, disk)
    instance.eval(OTHER_REFUSED_WRITES)
    assert instance.eval(REFUSED_WRITES, True, 12_000) == [0, 0]
    instance.eval("_G.is_writing = false")
