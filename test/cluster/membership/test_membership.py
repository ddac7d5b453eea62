"""Instances join, move between replicasets, and leave."""

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.placement import PLAIN, Loop, add_tier, fill, join, local_rows, wait_for_reason, wait_settled


def start_and_fill(cluster):
    cluster.start()
    cluster[0].sql(PLAIN)
    fill(cluster[0], 500, 10)
    return cluster


def in_sync_members(db):
    """Returns the in-sync members of each replicaset that owns buckets."""
    return sorted(r["in_sync"] for r in db.status()["replicasets"] if r["buckets"])


@pytest.mark.slow
def test_six_instances_in_three_zones_form_three_cross_zone_replicasets(factory):
    cluster = start_and_fill(factory.cluster(1, replication_factor=2, failure_domain={"region": "eu", "zone": "a"}))
    for zone in "abbcc":
        join(cluster, failure_domain={"region": "eu", "zone": zone})
        wait_settled(cluster[0])
    zones = [
        {cluster.by_name(name).config["failure_domain"]["zone"] for name in pair}
        for pair in in_sync_members(cluster[0])
    ]
    assert sorted(map(sorted, zones)) == [["a", "b"], ["a", "c"], ["b", "c"]]
    assert cluster[0].sql("SELECT count(*) FROM t") == [[500]]


def test_changing_the_replication_factor_never_drops_below_the_smaller_value(factory):
    cluster = start_and_fill(factory.cluster(1, replication_factor=3))
    db = cluster[0]
    join(cluster), join(cluster)
    wait_settled(db)
    connection = db.connect()

    def check(number):
        connection.call("picodata.crud.insert", "t", [-number, ""])
        assert len(connection.call("picodata.status")[0]["replicasets"][0]["in_sync"]) >= 2

    with Loop(check) as writer:
        for factor in (2, 3):
            db.sql(f"ALTER TIER default SET (replication_factor = {factor}) WAIT APPLIED GLOBALLY")
            assert [len(members) for members in in_sync_members(db)] == [factor]
    cluster[2].disconnect()
    assert len(local_rows(cluster[2], "t")) == 500 + writer.count
    db.sql("ALTER TIER default SET (replication_factor = 4)")
    wait_for_reason(db, "copies of default_1", "no spare")


@pytest.fixture
def pair_and_spare(factory):
    cluster = start_and_fill(factory.cluster(1, replication_factor=2))
    join(cluster), join(cluster)
    wait_settled(cluster[0])
    wait_until(lambda: all(i["voter"] for i in cluster[0].status()["instances"]), "three voters")
    return cluster


def test_a_spare_replaces_a_member_that_stays_offline(pair_and_spare):
    db, member, _ = pair_and_spare
    member.kill()
    wait_for_reason(db, "copies of default_1", "i2 is offline")
    db.call("set_setting", "replace_after_s", 2)
    wait_until(lambda: in_sync_members(db) == [["i1", "i3"]], "the spare to be in sync")
    member.start()
    wait_until(lambda: db.state_of(member) == "Online" and local_rows(member, "t") == [], "i2 to be the spare")
    wait_settled(db)


def test_an_expelled_member_leaves_only_after_the_spare_is_in_sync(pair_and_spare):
    db, member, _ = pair_and_spare
    db.call("expel", member.name)
    member.exit_code()
    assert in_sync_members(db) == [["i1", "i3"]]


def test_a_dead_spare_blocks_neither_ddl_nor_its_expel(pair_and_spare):
    db, _, spare = pair_and_spare
    spare.kill()
    db.sql("CREATE TABLE more (id INT PRIMARY KEY)")
    db.call("expel", spare.name)
    wait_until(lambda: db.state_of(spare) == "Expelled", "the expulsion")


def test_the_replaces_option_accepts_only_a_dead_instance(pair_and_spare):
    db, member, _ = cluster = pair_and_spare
    for name, words in [("i2", "it is online"), ("i22", 'did you mean "i2"')]:
        refused = cluster.add(replaces=name).start()
        assert refused.exit_code() != 0 and words in refused.log()
    member.kill()
    new = join(cluster, replaces="i2")
    wait_settled(db)
    assert (in_sync_members(db), db.state_of(member)) == ([["i1", new.name]], "Expelled")


def test_the_last_copy_is_neither_expelled_nor_replaced(factory):
    cluster = start_and_fill(factory.cluster(3))
    db = cluster[0]
    wait_settled(db)
    cluster[2].kill()
    wait_until(lambda: db.state_of(cluster[2]) == "Offline", "i3 to be missed")
    assert "picodata recover i3" in expect_error("ARGUMENT", db.call, "expel", ["i2", "i3"])
    refused = cluster.add(replaces="i3").start()
    assert refused.exit_code() != 0 and "picodata recover i3" in refused.log()
    # The other instances can still be expelled.
    db.call("expel", "i2")
    wait_until(lambda: local_rows(cluster[1], "t") == [] if cluster[1].is_running() else True, "i2 to be emptied")


def test_several_instances_can_be_expelled_together_and_an_expel_can_be_cancelled(factory):
    cluster = start_and_fill(factory.cluster(3))
    db = cluster[0]
    wait_settled(db)
    db.call("balance", "off")
    db.call("expel", ["i2", "i3"])
    wait_for_reason(db, "expel i2", "paused")
    db.call("expel", "i2", {"cancel": True})
    db.call("balance", "on")
    wait_settled(db)
    assert in_sync_members(db) == [["i1"], ["i2"]] and db.sql("SELECT count(*) FROM t") == [[500]]
    assert "has left" in expect_error("ARGUMENT", db.call, "expel", "i3", {"cancel": True})


@pytest.mark.slow
def test_masters_spread_over_hosts_return_after_restarts_and_follow_the_tier_option(factory):
    cluster = start_and_fill(factory.cluster(1, replication_factor=2, failure_domain={"host": "a"}))
    db = cluster[0]
    for host in "bab":
        join(cluster, failure_domain={"host": host})

    def hosts():
        wait_settled(db)
        return sorted(cluster.by_name(r["master"]).config["failure_domain"]["host"] for r in db.status()["replicasets"])

    assert hosts() == ["a", "b"]
    for instance in (cluster[1], cluster[3]):
        instance.stop()
        instance.start()
        cluster.wait_ready()
    assert hosts() == ["a", "b"]
    db.sql("ALTER TIER default SET (masters = 'host=b')")
    assert hosts() == ["b", "b"]
    db.call("switchover", "default_1")
    wait_for_reason(db, "master of default_1", "a switchover chose i1")


def test_a_witness_votes_and_min_in_sync_is_capped_by_the_replication_factor(factory):
    cluster = start_and_fill(factory.cluster(2, replication_factor=2))
    (witness,) = add_tier(cluster, "witness", 1, "bucket_count = 0")
    wait_until(lambda: all(i["voter"] for i in witness.status()["instances"]), "three voters")
    assert "no buckets" in expect_error("CONFIG", witness.sql, "ALTER TABLE t SET TIER witness")
    witness.call("set_setting", "min_in_sync", 3)
    witness.sql("INSERT INTO t VALUES (0, '')")
    witness.sql("ALTER TIER default SET (min_in_sync = 1)")
    cluster.master_of("default_1").kill()
    wait_until(lambda: witness.call("crud.replace", "t", [-1, ""]), "a write with one copy")
    assert (witness.sql("SELECT count(*) FROM t"), local_rows(witness, "t")) == ([[502]], [])
