"""A replica goes on applying its master's writes while it builds an index, and can replace its master meanwhile."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import wait_until
from harness.errors import error_of

ROWS = 30_000
# Slows the next build of an index of t down until `is_released`, because nothing can suspend it.
SLOW_BUILD = """
    local fiber, clock = require('fiber'), require('clock')
    rawset(_G, 'is_released', false)
    rawset(_G, 'is_building', function()
        local t = box.space.t
        return box.space._index:get{t.id, 1} ~= nil and t.index[1] == nil
    end)
    fiber.create(function()
        while not is_released do
            local until_s = clock.monotonic() + 0.1
            while is_building() and clock.monotonic() < until_s do end
            fiber.sleep(is_building() and 0 or 0.001)
        end
    end)
"""
INDEXES = "return box.space._index:select{box.space.t.id}"
CHECKPOINT = "local gc = box.info.gc() return gc.checkpoint_is_in_progress, gc.checkpoints[#gc.checkpoints].signature"
KEYS = "local index = box.space.t.index[1] return index:count(2000, 'LE'), index:min().v"


def start(factory):
    cluster = factory.cluster(3, replication_factor=3).start()
    if not cluster[0].eval("return _TARANTOOL")[0].startswith("2.6."):
        pytest.skip("the layout of spaces is known only for Tarantool 2.6")
    cluster.wait_in_sync()
    cluster[0].call("set_setting", "schema_timeout_s", 100)
    master = cluster.master_of("default_1")
    return cluster, master, [it for it in cluster if it is not master]


@pytest.fixture(scope="module")
def members(shared_factory):
    return start(shared_factory)


def fill(db, engine="memtx"):
    db.sql("DROP TABLE IF EXISTS t")
    db.sql(f"CREATE TABLE t (id INT PRIMARY KEY, part INT, v INT) USING {engine}")
    db.sql(f"INSERT INTO t SELECT n, 1, n FROM generate_series(1, {ROWS}) g (n)", timeout=100)


def begin_build(pool, db, replica, text):
    replica.eval(SLOW_BUILD)
    built = pool.submit(db.connect().call, "picodata.sql", [text, [], {"timeout": 100}])
    wait_until(lambda: replica.eval("return is_building()")[0], "the replica's build")
    return built


@pytest.mark.parametrize(("engine", "kind"), [("memtx", "INDEX"), ("memtx", "UNIQUE INDEX"), ("vinyl", "INDEX")])
def test_a_replica_acknowledges_writes_during_its_build(members, engine, kind):
    cluster, master, (replica, _) = members
    fill(master, engine)
    with ThreadPoolExecutor() as pool:
        built = begin_build(pool, master, replica, f"CREATE {kind} by_v ON t (v, id)")
        master.call("crud.replace", "t", [1, 1, -1])
        assert replica.eval("is_released = true return is_building()") == [True]
        built.result()
    assert len(master.in_sync("default_1")) == 3
    for instance in cluster:
        assert instance.eval(KEYS) == [2000, -1]
        assert instance.eval(INDEXES) == master.eval(INDEXES)
    assert replica.eval("return box.info.lsn") == [0]


def test_an_undone_build_leaves_no_index_on_any_member(members):
    cluster, master, (replica, _) = members
    fill(master)
    replica.eval(SLOW_BUILD)
    error_of(master.sql, "CREATE INDEX by_v ON t (v) OPTION (TIMEOUT = 1)")
    replica.eval("is_released = true")
    wait_until(lambda: all(len(it.eval(INDEXES)[0]) == 1 for it in cluster), "the indexes to be dropped")
    master.sql("DROP TABLE t")
    wait_until(lambda: replica.eval("return box.space.t == nil")[0], "the replica to follow")


@pytest.mark.slow
def test_the_master_is_replaced_during_a_build(factory):
    cluster, master, replicas = start(factory)
    fill(master)
    cluster.wait_in_sync()
    with ThreadPoolExecutor() as pool:
        built = begin_build(pool, replicas[1], replicas[0], "CREATE UNIQUE INDEX by_v ON t (v, id)")
        master.kill()
        replicas[1].wait_for_failover("default_1", master)
        replicas[0].eval("is_released = true")
        built.result()
    master.start()
    cluster.wait_ready()
    cluster.wait_in_sync()
    master.sql("UPDATE t SET v = -1 WHERE id = 1")
    cluster.wait_one_schema()
    wait_until(lambda: all(it.eval(KEYS) == [2000, -1] for it in cluster), "the same keys on all members")


@pytest.mark.sampled(every=3)
@pytest.mark.long_timers
@pytest.mark.parametrize(
    "checkpoint", ["automatic", "manual", "signal and crash", pytest.param("signal", marks=pytest.mark.soak)]
)
def test_an_instance_starts_after_a_checkpoint_was_due_during_a_vinyl_build(factory, checkpoint):
    cluster = factory.cluster(1).start()
    db = cluster[0]
    db.call("set_setting", "schema_timeout_s", 100)
    fill(db, "vinyl")
    db.sql("CREATE TABLE other (id INT PRIMARY KEY, body VARBINARY)")
    db.eval("box.snapshot() box.cfg{checkpoint_wal_threshold = 100000}")
    with ThreadPoolExecutor() as pool:
        built = begin_build(pool, db, db, "CREATE INDEX by_v ON t (v)")
        before = db.eval(CHECKPOINT)
        if checkpoint == "automatic":
            db.call("crud.insert", "other", [1, os.urandom(200_000)])
            assert db.eval(CHECKPOINT) == before
        elif checkpoint == "manual":
            assert db.eval(f"require('fiber').create(box.snapshot) is_released = true {CHECKPOINT}") == before
            during = before[1]
        else:
            db.process.send_signal(signal.SIGUSR1)
            wait_until(lambda: db.eval(CHECKPOINT)[1] > before[1], "a checkpoint")
            _, during = db.eval(CHECKPOINT)
            assert db.eval("return is_building()") == [True]
        if checkpoint in ("manual", "signal"):
            db.eval("is_released = true")
            built.result()
            wait_until(lambda: db.eval(CHECKPOINT)[1] > during, "another checkpoint")
            assert db.eval("return box.cfg.checkpoint_wal_threshold, box.cfg.checkpoint_interval") == [100_000, 3600]
        db.kill()
    assert cluster.start()[0].sql("SELECT count(*) FROM t") == [[ROWS]]
