"""Balancing by bytes and by load, and how it is reported to operators."""

import random

import pytest

from harness import wait_until
from harness.cli import address, run
from harness.errors import expect_error
from harness.placement import (
    BY_TENANT,
    MIB,
    PLAIN,
    Loop,
    add_tier,
    fill,
    join,
    local_bytes,
    pending_work,
    wait_for_reason,
    wait_settled,
)
from harness.programs import Client, keys_on, user


def imbalance(sizes):
    return (max(sizes) - min(sizes)) * len(sizes) / sum(sizes)


@pytest.mark.long_timers
def test_replicasets_with_equal_buckets_but_unequal_bytes_are_rebalanced(factory):
    cluster = factory.cluster(3, bucket_count=600).start().wait_balanced()
    db = cluster[0]
    db.sql(PLAIN)
    db.call("balance", "off")
    fill(db, 12_000, 1000)
    keys = db.eval("return box.space.t:pairs():map(function(row) return row[2] end):totable()")[0]
    db.call("crud.replace_many", "t", [[key, "y" * 2000] for key in keys], {"noreturn": True})
    wait_for_reason(db, "balance default", "paused")
    assert 2 * MIB < db.call("plan")["bytes"] < 3 * MIB
    db.call("balance", "on")
    wait_settled(db)
    assert (
        imbalance([local_bytes(instance) + 36 * instance.eval("return box.space.t:len()")[0] for instance in cluster])
        < 0.03
    )
    assert db.call("plan")["moves"] == [] and "moves begin above 10%" in db.call("plan")["reasons"][0]


def test_a_weight_follows_memtx_memory_unless_set_explicitly(factory):
    cluster = factory.cluster(1, memtx_memory=128 * MIB).start()
    db = cluster[0]
    join(cluster, memtx_memory=256 * MIB)
    for weight, buckets in [("auto", 2000), (1, 1500), (0, 0), ("auto", 2000)]:
        db.call("set_weight", "default_2", weight)
        wait_settled(db)
        assert db.replicaset("default_2")["buckets"] == buckets


@pytest.mark.slow
@pytest.mark.long_timers
def test_moves_stop_at_85_percent_of_memory_and_an_expel_beyond_it_is_refused(factory):
    cluster = factory.cluster(1, memtx_memory=1024 * MIB).start()
    db = cluster[0]
    db.sql(PLAIN)
    fill(db, 90_000, 4000)
    join(cluster, memtx_memory=320 * MIB)
    wait_settled(db)
    assert "of default_1 would fit nowhere" in expect_error("LIMIT_EXCEEDED", db.call, "expel", db.name)
    db.call("set_weight", "default_1", 0)
    wait_for_reason(db, "balance default", "add a replicaset")
    assert 0.94 < cluster[1].eval("return box.slab.info().arena_used")[0] / ((280 - 16) * MIB) <= 1
    assert db.sql("SELECT count(*) FROM t") == [[90_000]]


@pytest.mark.long_timers
def test_moves_leave_free_memory_for_writes_on_a_small_instance(factory):
    cluster = factory.cluster(2, memtx_memory=64 * MIB).start()
    db = cluster[0]
    db.sql(PLAIN)
    fill(db, 44_000, 1000)
    wait_settled(db)
    assert "would fit nowhere" in expect_error("LIMIT_EXCEEDED", db.call, "expel", "i2")
    assert "will stay on default_2" in db.call("set_weight", "default_2", 0, {"dry_run": True})["lines"][-1]
    (small,) = add_tier(cluster, "small", 1, memtx_memory=64 * MIB)
    db.sql("CREATE TABLE other (id INT PRIMARY KEY, body TEXT) DISTRIBUTED BY (id) IN TIER small")
    assert "small_1 has room for" in str(db.sql("EXPLAIN ALTER TABLE t SET TIER small"))
    db.sql("ALTER TABLE t SET TIER small")
    wait_for_reason(db, "t to tier small", "moves may use 40 of its 64 MiB")
    assert small.sql("INSERT INTO other SELECT n, repeat('x', 1000) FROM generate_series(1, 1000) AS s(n)") == 1000


def test_a_replica_out_of_memory_reports_it_and_copies_again_when_the_rows_fit(factory):
    cluster = factory.cluster(1, replication_factor=2).start()
    db, small = cluster[0], join(cluster, memtx_memory=64 * MIB)
    db.sql(PLAIN)
    cluster.wait_in_sync()
    fill(db, 60_000, 1000)
    wait_until(lambda: "memtx_memory" in (db.status()["instances"][1]["raft_error"] or ""), "the cause")
    wait_until(lambda: "i2 is blocked: its memtx_memory" in run("status", address(db))[1], "the command to print it")
    wait_for_reason(db, "copies of default_1", "i2 has no memory for the rows of its master")
    db.sql("DELETE FROM t WHERE id > 100")
    cluster.wait_in_sync()
    assert small.eval("return box.space.t:len()") == [100] and db.status()["instances"][1]["raft_error"] is None


@pytest.mark.long_timers
def test_hot_buckets_are_spread_and_a_single_hot_bucket_is_reported(factory):
    db = factory.cluster(2, bucket_count=300).start().wait_balanced()[0]
    db.sql(PLAIN)
    fill(db, 3000, 200)
    wait_settled(db)
    keys, client = keys_on(db, "default_1", 7), Client(db)
    get = "require('fiber').sleep(0.05) for _, key in ipairs(...) do require('picodata').crud.get('t', key) end"
    with Loop(lambda _: client.connection.eval(get, [keys[:1] * 300 + keys[1:] * 20])):
        wait_for_reason(db, "load of default_1", f"bucket {db.call('bucket_id', 't', keys[0])} has")
        wait_until(lambda: set(keys) & set(keys_on(db, "default_1", 7)) == {keys[0]}, "the others to leave")


@pytest.mark.long_timers
def test_a_running_move_can_be_throttled_paused_and_resumed(factory):
    cluster = factory.cluster(1).start()
    db = cluster[0]
    db.sql(BY_TENANT)
    fill(db, 30_000, 1000, tenant=1)
    other = join(cluster)
    wait_for_reason(db, "balance default", f"bucket {db.call('bucket_id', 't', [1, 1])} alone has")
    plan = db.call("set_weight", "default_1", 0, {"dry_run": True})
    assert [(move["from"], move["to"], move["bytes"] // MIB) for move in plan["moves"]] == [
        ("default_1", "default_2", 29)
    ]
    assert db.replicaset("default_1")["weight"] == 1
    db.call("balance", 1)
    db.call("set_weight", "default_1", 0)
    wait_until(lambda: local_bytes(other) > MIB, "the move to begin")
    db.call("balance", "off")
    wait_for_reason(db, "balance default", "paused")
    db.call("crud.delete", "t", [1, 1])
    wait_until(lambda: not db.status()["moves"], "a time for a backup")
    assert pending_work(db)["balance default"]["waits"] and local_bytes(other) < 29 * MIB
    db.call("balance", "on")
    wait_settled(db)
    assert (local_bytes(db), db.sql("SELECT count(*) FROM t")) == (0, [[29_999]])


@pytest.mark.parametrize("engine", ["memtx", "vinyl"])
@pytest.mark.long_timers
def test_rows_that_swap_unique_keys_during_a_move_arrive_intact(factory, engine):
    db = factory.cluster(2, bucket_count=2).start().wait_balanced()[0]
    columns = "tenant INT, id INT, seat INT, body TEXT, PRIMARY KEY (tenant, id), UNIQUE (tenant, seat)"
    db.sql(f"CREATE TABLE t ({columns}) USING {engine} DISTRIBUTED BY (tenant)")
    seats, client, rng = {n: n for n in range(3000)}, Client(db), random.Random(1)
    db.call("crud.insert_many", "t", [[1, n, n, "x" * 500] for n in seats])

    def reassign_seat(number):
        old, new = rng.choice(list(seats)), (number + 3000) * rng.choice([-1, 1])
        client.call("crud.delete", "t", [1, old])
        seats[new] = seats.pop(old)
        client.call("crud.insert", "t", [1, new, seats[new], "x" * 500])

    db.call("balance", 3)
    with Loop(reassign_seat):
        for full, empty in [("default_1", "default_2"), ("default_2", "default_1")] * 2:
            db.call("set_weight", full, 1)
            db.call("set_weight", empty, 0)
            wait_settled(db)
    assert dict(db.sql("SELECT id, seat FROM t")) == seats


@pytest.mark.slow
@pytest.mark.long_timers
def test_a_300_mib_bucket_moves_under_writes(factory):
    cluster = factory.cluster(2, bucket_count=1, memtx_memory=1024 * MIB).start()
    db, client = cluster[0], Client(cluster[0])
    db.sql(BY_TENANT)
    fill(db, 75_000, 4200, tenant=1)
    db.call("set_setting", "move_timeout_s", 1)
    with Loop(lambda number: client.call("crud.insert", "t", [1, -number, ""])) as writer:
        db.call("set_weight", "default_1", 0)
        wait_settled(db)
    assert local_bytes(cluster.master_of("default_1")) == 0
    assert db.sql("SELECT count(*) FROM t") == [[75_000 + writer.count]]


def test_bucket_sizes_survive_a_restart_of_the_replicaset(factory):
    cluster = factory.cluster(2, replication_factor=2, bucket_count=30).start()
    cluster[0].sql(PLAIN)
    fill(cluster[0], 5000, 1000)
    wait_until(lambda: all(list(i.folder.rglob("picodata.sizes")) for i in cluster), "both to keep the sizes")
    cluster.kill()
    cluster.start()
    wait_until(lambda: 4.9 * MIB < (cluster[0].replicaset("default_1")["bytes"] or 0) < 5.1 * MIB, "the sizes")


def test_invalid_placement_requests_change_nothing(cluster):
    db = cluster[0]
    nobody = user(db, "nobody")
    wait_settled(db)
    version = db.status()["catalog_version"]
    for weight in [-1, 0.5, "much", float("nan"), 10**7, [1]]:
        assert "default_1" in expect_error("ARGUMENT", db.call, "set_weight", "default_1", weight)
    for speed in [0, -1, "fast", True]:
        expect_error("ARGUMENT", db.call, "balance", speed)
    assert "dry_run" in expect_error("ARGUMENT", db.call, "expel", "i1", {"dryrun": True})
    expect_error("ARGUMENT", db.call, "expel", [])
    assert "i9" in expect_error("NO_SUCH_INSTANCE", db.call, "expel", ["i1", "i9"])
    assert "last" in expect_error("ARGUMENT", db.call, "expel", [instance.name for instance in cluster])
    for call in [("balance", "off"), ("expel", "i1"), ("set_weight", "default_1", 2), ("sql", "CREATE TIER x")]:
        assert "pico_operator" in expect_error("ACCESS_DENIED", nobody.call, *call)
    assert db.status()["catalog_version"] == version
