"""Instances serve only members of their cluster, and verify the identity of each peer that they call."""

import shutil

import pytest
import tarantool

from harness import PASSWORD, ports, wait_until
from harness.errors import CODES, expect_error
from harness.instance import START

ROWS = 300
NAME_TAKEN = f"refused with {CODES['NAME_TAKEN']}"
CONFIG = f"refused with {CODES['CONFIG']}"


def start_with_single_peer(factory, size, replication_factor=1, **config):
    """Returns a cluster with rows, in which `peers` lists only the first instance, as in the README."""
    cluster = factory.cluster(size, replication_factor, **config)
    for instance in cluster:
        instance.config["peers"] = [cluster[0].address]
    cluster.start().wait_balanced().wait_in_sync()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY)")
    cluster[0].call("crud.insert_many", "t", [[n] for n in range(ROWS)])
    if size > 2:
        wait_until(lambda: sum(i["voter"] for i in cluster[-1].status()["instances"]) == 3, "three voters")
    return cluster


def lose_folder(instance):
    instance.kill()
    shutil.rmtree(instance.config["data_dir"])


def entry(gateway, instance):
    return {i["name"]: i for i in gateway.status()["instances"]}[instance.name]


def bootstrap_second_cluster(cluster):
    """The first instance loses its folder and bootstraps a second cluster while the others are paused."""
    founder, *others = cluster
    for other in others:
        other.pause()
    lose_folder(founder)
    founder.start()
    wait_until(lambda: founder.status()["replicasets"][0]["buckets"], "a second cluster")


def assert_rows_are_refused(gateway):
    with pytest.raises(tarantool.error.DatabaseError):
        gateway.call("sql", "SELECT count(*) FROM t", [], {"timeout": 1})


def test_the_first_instance_without_its_folder_is_refused_and_its_buckets_are_unserved(factory):
    cluster = start_with_single_peer(factory, 3)
    founder, gateway = cluster[0], cluster[1]
    lose_folder(founder)
    assert founder.start().exit_code() == 1
    assert NAME_TAKEN in founder.log()
    wait_until(lambda: gateway.status()["unserved_buckets"] == 1000, "its buckets to count as not served")
    assert gateway.status()["unserved"] == ["1000 buckets of default_1 are not served: its master i1 is offline"]
    assert_rows_are_refused(gateway)


def test_an_empty_second_cluster_is_dropped_when_the_original_one_connects(factory):
    cluster = start_with_single_peer(factory, 3, replication_factor=3)
    founder, *others = cluster
    bootstrap_second_cluster(cluster)
    for other in others:
        other.resume()
    assert founder.exit_code() == 1
    assert "drops the empty cluster" in founder.log() and NAME_TAKEN in founder.log()
    wait_until(lambda: others[0].replicaset("default_1")["master"] in ("i2", "i3"), "another master")
    founder.config["replaces"] = founder.name
    founder.start()
    cluster.wait_ready().wait_in_sync()
    assert founder.sql("SELECT count(*) FROM t") == [[ROWS]]


@pytest.mark.parametrize("old", [None, "the founder", "the others"])
def test_a_second_cluster_with_data_stays_separate(factory, old):
    """Also when one side runs an older build that sends no identity in its handshake."""
    older = {"PICODATA_FORMAT": "6"}
    cluster = start_with_single_peer(factory, 3, env=older if old else None)
    founder, *others = cluster
    if old == "the founder":
        for other in others:
            other.stop()
            other.env = {}
            other.start()
            cluster.wait_ready()
    founder.env = older if old == "the founder" else {}
    bootstrap_second_cluster(cluster)
    founder.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    founder.sql("INSERT INTO t VALUES (-1)")
    for other in others:
        other.resume()
    wait_until(lambda: others[0].state_of(founder) == "Offline", "the founder to be missed")
    for other in others:
        assert_rows_are_refused(other)
        assert other.state_of(founder) == "Offline"
        if old != "the others":
            wait_until(
                lambda i=other: "is in the cluster" in (entry(i, founder)["connection_error"] or ""), "the reason"
            )
    assert founder.sql("SELECT id FROM t") == [[-1]]
    assert [i["name"] for i in founder.status()["instances"]] == [founder.name]


def test_an_instance_with_replaces_never_bootstraps_a_cluster(factory):
    cluster = start_with_single_peer(factory, 3, replication_factor=3)
    founder, cluster_id = cluster[0], cluster[0].status()["cluster_id"]
    lose_folder(founder)
    wait_until(lambda: cluster[1].state_of(founder) == "Offline", "the founder to be missed")
    founder.config["replaces"] = founder.name
    founder.start()
    cluster.wait_ready().wait_in_sync()
    assert founder.status()["cluster_id"] == cluster_id
    assert founder.sql("SELECT count(*) FROM t") == [[ROWS]]

    alone = factory.instance(name="new", replaces="old", join_timeout=1)
    assert alone.start().exit_code() == 1
    assert "`peers` names no member" in alone.log()


def test_a_new_member_at_a_dead_members_address_is_not_mistaken_for_it(factory):
    cluster = start_with_single_peer(factory, 3)
    gateway, dead = cluster[0], cluster[2]
    key = dead.eval("return box.space.t:select()[1][2]")[0]
    dead.kill()
    wait_until(lambda: gateway.state_of(dead) == "Offline", "it to be missed")
    other = cluster.add(listen=dead.address, peers=[gateway.address]).start()
    wait_until(lambda: gateway.state_of(other) == "Online", "the joining instance")
    message = expect_error("TIMEOUT", gateway.call, "crud.get", "t", key, {"timeout": 0.5})
    assert "is not the one in the catalog" in message or "has no master" in message
    assert gateway.state_of(dead) == "Offline"


def test_peer_functions_refuse_a_caller_without_a_handshake(cluster):
    wait_until(lambda: cluster[0].status()["format"] >= 7, "the format")
    connection = cluster[0].connect("pico_service", PASSWORD)
    for function in ("raft", "batch", "report", "propose", "copy_begin", "log_end"):
        assert "serves only callers" in expect_error("NOT_READY", connection.call, f"picodata.peer.{function}", ())


def test_joining_with_the_address_of_a_running_member_is_refused(cluster, factory, monkeypatch):
    """Also when the script runs longer than the check's timeout before it calls `picodata.start`."""
    monkeypatch.setattr("harness.instance.START", "while os.clock() < 1 do end " + START)
    options = {"cluster": "test", "peers": cluster.peers, "advertise": cluster[1].address}
    joiner = factory.instance(name="new", **options)
    assert joiner.start().exit_code() == 1
    assert CONFIG in joiner.log() and f'instance "{cluster[1].name}" runs at that address' in joiner.log()
    assert len(cluster[0].status()["instances"]) == len(cluster)


@pytest.mark.parametrize("size", [1, 2])
def test_peers_may_use_another_name_for_the_same_address(factory, size):
    numbers = [ports.take() for _ in range(size)]
    cluster = factory.cluster(0)
    cluster.peers = [f"127.0.0.1:{port}" for port in numbers]
    for port in numbers:
        cluster.add(listen=f"127.0.0.1:{port}", advertise=f"localhost:{port}")
    assert len({instance.status()["cluster_id"] for instance in cluster.start()}) == 1
